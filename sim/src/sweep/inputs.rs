//! The copies that let a run directory replay without its project: the scenario, its SQL, data and reviewed snapshots.
//!
//! `inputs/` in a seed's directory is laid out as a project with one scenario. A [`DataIndex`] leads from the names in
//! the plan to the copies, so the plan stays as it ran. Large files are stored once, in the sweep's directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::project::{Project, absolute};
use crate::hash::Hash128;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::{LARGE_INPUTS, PLAN, Repro, RunDirectory};
use crate::report::snapshot::Kind;
use crate::scenario::Scenario;
use crate::scenario::file::{Cells, Check};
use crate::scenario::folders::{DATA_INDEX, DataIndex, KeptFile, SCENARIOS, data_file};
use crate::text::near;

const INPUTS: &str = "inputs";
/// A larger file is shared by the seeds of a sweep.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// What a kept seed needs to run again.
#[derive(Debug)]
pub(crate) struct Inputs {
    /// The absolute path of the folder that the plan's data files are relative to.
    pub data: PathBuf,
    /// The scenario that gives exactly this plan: the project's, or else the copy. Its snapshots apply.
    /// Only the plan's cell can be run.
    pub scenario: Option<Scenario>,
    /// A warning for each file that differs from what the recorded run read. With any, the runs cannot be compared.
    pub changed: Vec<String>,
    /// The scenario's folder in the project, if it still has the same data.
    pub original: Option<PathBuf>,
}

/// The copy of a scenario in the directory of a seed.
pub(crate) fn scenario_copy(directory: &Path, name: &str) -> PathBuf {
    absolute(&directory.join(INPUTS).join(SCENARIOS).join(format!("{name}.toml")))
}

/// Finds the inputs of the seed in `directory`. The project's data replaces copies that are missing or changed.
pub(crate) fn find(project: &Project, directory: &Path, repro: &Repro, plan: &Plan) -> Result<Inputs, String> {
    let source = absolute(&project.locate(&repro.source));
    let home = source.parent().unwrap_or(&project.root);
    let kept = &absolute(&directory.join(INPUTS).join(SCENARIOS));
    let index = DataIndex::read(kept);

    // The files of a folder that are missing, and those that differ. The directories of older programs have no index.
    let faults = |folder: &Path| -> (Vec<PathBuf>, Vec<PathBuf>) {
        let wrong = files(plan).into_iter().filter_map(|file| {
            let path = data_file(folder, &file);
            let recorded = index.as_ref().and_then(|index| index.files.get(&file));
            let is_right = path.is_file() && recorded.is_none_or(|recorded| has_digest(&path, &recorded.digest));
            (!is_right).then_some(path)
        });
        wrong.partition(|path| !path.is_file())
    };
    let at_home = faults(home);
    let is_home_intact = at_home.0.is_empty() && at_home.1.is_empty();
    let candidates = index.iter().map(|_| (kept.as_path(), faults(kept))).chain([(home, at_home)]);
    let best = candidates.min_by_key(|(_, (missing, differing))| (missing.len(), differing.len()));
    let (data, (missing, mut differing)) = best.expect("the project is a candidate");
    if let Some(path) = missing.first() {
        let hint =
            if is_shared(path) { "; large files are kept once, so copy the whole sweep's directory" } else { "" };
        return Err(format!("there is no file {}, which {} reads{hint}", near(&absolute(path)), repro.source));
    }

    let plan_file = directory.join(PLAN);
    differing.extend(index.as_ref().filter(|index| !has_digest(&plan_file, &index.plan)).map(|_| plan_file));
    let warning = |path: &PathBuf| format!("warning: {} has changed, so this is not the recorded run", near(path));
    let mut changed: Vec<String> = differing.iter().map(warning).collect();
    if index.is_none() && !files(plan).is_empty() {
        changed.push(format!("warning: {} has no copy of its data, so the project's files are used", near(directory)));
    }

    // The project's snapshots describe the project's data.
    let copy = scenario_copy(directory, &plan.scenario);
    let sources = (is_home_intact || data == home).then_some(&source).into_iter().chain([&copy]);
    let scenario = sources
        .filter_map(|file| Scenario::read_cells(file, &repro.source, Check::Syntax, Cells::OfSeeds(&[plan.seed])).ok())
        .find(|scenario| crate::search::vary::resolve_like(scenario, plan).is_stored_as(plan));
    let original = (is_home_intact && home.is_dir()).then(|| home.to_path_buf());
    Ok(Inputs { data: data.to_path_buf(), scenario, changed, original })
}

/// Creates the directory of a seed, with copies of the scenario and of the files that `plan` reads from `data`.
pub(crate) fn seed_directory(
    run: &RunDirectory,
    plan: &Plan,
    variant: Option<&str>,
    data: &Path,
    scenario: Option<&Scenario>,
) -> Result<PathBuf, String> {
    keep(run, plan, data, scenario, &|| run.variant(&plan.scenario, plan.seed, variant))
}

/// [`seed_directory`], in the directory that `create` makes in `run`.
pub(crate) fn keep(
    run: &RunDirectory,
    plan: &Plan,
    data: &Path,
    scenario: Option<&Scenario>,
    create: &dyn Fn() -> Result<PathBuf, String>,
) -> Result<PathBuf, String> {
    let unwritten = |err: io::Error| format!("{} cannot be written: {err}", run.path.display());

    // The copies come first, because a replay may replace the directory that it reads.
    let staging = tempfile::tempdir_in(&run.path).map_err(unwritten)?;
    let inputs = staging.path().join(INPUTS);
    let mut index = DataIndex { plan: hex(Hash128::of(plan.to_toml()?.as_bytes())), ..DataIndex::default() };
    let cells = scenario.iter().flat_map(|scenario| &scenario.cells).filter(|(_, cell)| !cell.is_skipped);
    let of_cells = cells.clone().flat_map(|(_, cell)| files(&Plan::resolve(cell, plan.seed)));
    let shared_sql = scenario.into_iter().chain(cells.map(|(_, cell)| cell)).flat_map(|cell| cell.sql_files.clone());
    for file in of_cells.chain(files(plan)).chain(shared_sql).collect::<BTreeSet<_>>() {
        // The run itself reports a missing file.
        let Some(path) = Some(data_file(data, &file)).filter(|path| path.is_file()) else { continue };
        index.files.insert(file, keep_data(&path, &inputs, &run.path).map_err(unwritten)?);
    }
    let index = serde_json::to_string_pretty(&index).map_err(|err| err.to_string())?;
    fs::create_dir_all(inputs.join(SCENARIOS)).map_err(unwritten)?;
    fs::write(inputs.join(SCENARIOS).join(DATA_INDEX), index + "\n").map_err(unwritten)?;
    scenario.map_or(Ok(()), |scenario| keep_scenario(scenario, plan.seed, &inputs)).map_err(unwritten)?;

    let directory = create()?;
    // An interrupted run leaves its copies behind.
    let _ = fs::remove_dir_all(directory.join(INPUTS));
    fs::rename(inputs, directory.join(INPUTS)).map_err(unwritten)?;
    Ok(directory)
}

/// A data file of the plan that was changed or removed after `started`.
pub(crate) fn changed_since(plan: &Plan, data: &Path, started: SystemTime) -> Option<PathBuf> {
    let is_older = |file: fs::Metadata| {
        UNIX_EPOCH + Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec() as u32) < started
    };
    files(plan).iter().map(|file| data_file(data, file)).find(|path| !fs::metadata(path).is_ok_and(is_older))
}

/// Replaces a verdict of nondeterminism if the data changed after `started`: the two runs may have read different rows.
pub(crate) fn unless_data_changed(report: Report, plan: &Plan, data: &Path, started: SystemTime) -> Report {
    match changed_since(plan, data, started).filter(|_| report.outcome == Outcome::Nondeterminism) {
        Some(file) => {
            let what = format!("{} changed while the seeds were running; run them again", near(&file));
            report.turned(Outcome::Harness, "harness: a data file changed", what)
        }
        None => report,
    }
}

/// The data files and the store that a plan reads, as it names them.
fn files(plan: &Plan) -> BTreeSet<String> {
    let stores = plan.cluster.store.iter().map(|store| store.file.clone());
    stores.chain(plan.loads().into_iter().map(|(_, file)| file.to_string())).collect()
}

/// Copies a data file to `inputs`, or a large one to the directory of the sweep. Its name stays: it tells the format.
fn keep_data(file: &Path, inputs: &Path, sweep: &Path) -> io::Result<KeptFile> {
    let digest = digest_of(file)?;
    let name = Path::new(&digest).join(file.file_name().unwrap_or_default());
    if fs::metadata(file)?.len() <= SMALL_BYTES_MAX {
        copy(file, &inputs.join("data").join(&name))?;
        return Ok(KeptFile { path: format!("../data/{}", name.display()), digest });
    }

    let shared = sweep.join(LARGE_INPUTS).join(&name);
    if !has_digest(&shared, &digest) {
        // Another seed may store the same file at this moment. A user's file is never linked: an edit would reach it.
        let staged = inputs.with_file_name(&digest);
        if !is_shared(file) || fs::hard_link(file, &staged).is_err() {
            copy(file, &staged)?;
        }
        fs::create_dir_all(sweep.join(LARGE_INPUTS).join(&digest))?;
        fs::rename(staged, shared)?;
    }
    Ok(KeptFile { path: format!("../../../{LARGE_INPUTS}/{}", name.display()), digest })
}

/// Copies the scenario's file, if it has one, and the reviewed snapshots of the seed.
fn keep_scenario(scenario: &Scenario, seed: u64, inputs: &Path) -> io::Result<()> {
    let project = scenario.project();
    let snapshot = |kind: Kind| Some((kind.path(&project.as_ref()?.snapshots(), scenario, seed)?, "snapshots"));
    let all = Kind::ALL.into_iter().filter_map(snapshot).chain([(scenario.file(), SCENARIOS)]);
    for (file, folder) in all.filter(|(file, _)| file.is_file()) {
        copy(&file, &inputs.join(folder).join(file.file_name().unwrap_or_default()))?;
    }
    Ok(())
}

fn is_shared(file: &Path) -> bool {
    file.ancestors().nth(2).is_some_and(|folder| folder.ends_with(LARGE_INPUTS))
}

/// Unlike `fs::copy`, it leaves a copy of a read-only file writable.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    io::copy(&mut File::open(from)?, &mut File::create(to)?).map(drop)
}

fn has_digest(file: &Path, digest: &str) -> bool {
    digest_of(file).is_ok_and(|own| own == digest)
}

fn digest_of(file: &Path) -> io::Result<String> {
    let mut file = File::open(file)?;
    let mut hash = Hash128::default();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(hash.finish())),
            read => hash.write(&buffer[..read]),
        }
    }
}

fn hex(hash: u128) -> String {
    format!("{:016x}", (hash >> 64) as u64 ^ hash as u64)
}
