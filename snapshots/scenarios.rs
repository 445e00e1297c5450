//! Every scenario at its pinned seeds: one test each, so a new TOML file is a new test. It runs in a process of its own and
//! must pass, and its snapshots must equal the reviewed files. `sim/src/report/snapshot.rs` lists the kinds and their files.
//!
//! `cargo sim review` or `cargo insta review` shows what changed.
//!
//! A test decodes only its own cell of a matrix, and the first. `cargo sim check` checks all. A few fixed seeds of the short
//! generator are tests too. With the variable `ONLY_QUICK`, which `cargo test-quick` sets, the only tests are those and
//! the [quick](quick_files) scenarios, and none is ignored.
//!
//! The ignored tests run the other cells of a large matrix, and repeat runs. `REPEATS_SHARD=3/8` selects a part of them.
//! The repeats show that the files record the product and not the scheduler:
//! every story and fill again under another schedule, one scenario against its snapshots at 20 seeds, and at 17 with `--vary`,
//! and one that gives every client the same answers under all drawn options.

mod states;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use libtest_mimic::{Arguments, Failed, Trial};
use sim::internal::{
    Cells, Check, Job, Keep, Kind, Outcome, Plan, Project, Report, Requests, Scenario, Setup, Shard, Snapshot, Work,
    Workers, judge_alone, read_repro, to_compare,
};
use tempfile::TempDir;

fn main() {
    let arguments = Arguments::from_args();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = Project::find(here).and_then(|project| sharded(tests(&project, &arguments)?));
    let tests = match read {
        Ok(tests) => tests,
        // A scenario that cannot be read is a test that fails, with its line and column.
        Err(message) => vec![Trial::test("scenarios_can_be_read", move || Err(message.into()))],
    };
    // A panic is a failed test and says so there; a backtrace through the harness tells nothing.
    std::panic::set_hook(Box::new(|_| {}));
    libtest_mimic::run(&arguments, tests).exit();
}

/// Leaves out the repeated runs of other shards.
fn sharded(tests: Vec<Trial>) -> Result<Vec<Trial>, String> {
    let Ok(shard) = std::env::var("REPEATS_SHARD") else { return Ok(tests) };
    let shard: Shard = shard.parse().map_err(|err| format!("REPEATS_SHARD: {err}"))?;
    let (repeats, mut kept): (Vec<Trial>, Vec<Trial>) = tests.into_iter().partition(Trial::has_ignored_flag);
    kept.extend(repeats.into_iter().skip(shard.part as usize - 1).step_by(shard.of as usize));
    Ok(kept)
}

/// The end of the name of a test under another schedule.
const STIRRED: &str = "_scheduled_otherwise";

/// Whether the filter may select a test of this file. Their names are `STEM@seed-N`, with or without [`STIRRED`].
fn may_select(filter: &str, file: &Path) -> bool {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let before_seed = filter.split('@').next().unwrap_or_default();
    stem.contains(before_seed) || format!("seed-{STIRRED}").contains(&filter.replace(|c: char| c.is_ascii_digit(), ""))
}

/// The quick tests have the scenarios that interrupt the [states], and those with a fill snapshot that do not only
/// repeat a state. File names decide, so that no other scenario has to be read.
fn quick_files(project: &Project) -> Result<Vec<PathBuf>, String> {
    let stem = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        name.split(['@', '.']).next().unwrap_or_default().to_string()
    };
    let snapshots = glob::Pattern::escape(&project.snapshots().to_string_lossy());
    let fills = glob::glob(&format!("{snapshots}/**/*.fill.snap")).map_err(|err| err.to_string())?;
    let with_fill = BTreeSet::from_iter(fills.flatten().map(|file| stem(&file)));

    let mut files = project.files()?;
    let names = BTreeSet::from_iter(files.iter().map(|file| stem(file)));
    if let Some(gone) = states::SCENARIOS.iter().find(|name| !names.contains(**name)) {
        return Err(format!("snapshots/states.rs names the scenario {gone}, which does not exist"));
    }
    let is_quick =
        |name: &str| states::SCENARIOS.contains(&name) || with_fill.contains(name) && !REPEATS.contains(&name);
    files.retain(|file| is_quick(&stem(file)));
    Ok(files)
}

/// These interrupt a state that another quick scenario has. They differ in the query, the fault or the place.
const REPEATS: &[&str] = &[
    "dead_node_is_removed_during_a_fill",
    "fill_goes_on_beside_a_cut_link",
    "fill_goes_on_beside_a_hung_disk",
    "fill_goes_on_beside_a_lossy_link",
    "fill_goes_on_beside_a_paused_node",
    "fill_goes_on_beside_a_slow_link",
    "fill_goes_on_beside_an_isolated_node",
    "fill_goes_on_beside_hung_reads",
    "fill_resumes_after_all_nodes_lost_power",
    "fill_resumes_after_leader_power_loss",
    "fill_resumes_after_leader_transfer",
    "fill_waits_for_room_on_nearly_full_disks",
    "flights_join_their_carriers",
    "full_disk_halfway_through_a_fill",
    "new_node_gets_its_share_during_a_fill",
    "replicas_grow_and_shrink_during_a_fill",
    "resume_across_two_sites",
    "resume_after_a_follower_crashes",
    "resume_after_the_first_batch",
    "resume_after_two_close_crashes",
    "resume_boolean_aggregates",
    "resume_filtered_aggregates",
    "resume_three_times",
    "resume_under_a_script",
    "rule_names_the_job_of_an_index_at_its_first_batch",
    "sink_fill_follows_leader_transfers",
    "sink_fill_of_a_join_is_read_back",
    "sink_fill_resumes_after_the_feeders_leader_crashes",
    "slow_cpu_halfway_through_a_fill",
    "source_fill_resumes_after_all_nodes_lose_power",
    "source_fill_resumes_after_leader_transfers",
    "source_fill_resumes_beside_an_isolated_reader",
    "standard_fill_resumes_within_a_round",
];

/// Of a matrix, this decodes the first cell and those of `seeds`. A run finds the mistakes in the SQL of its own cell.
fn read(project: &Project, file: &Path, seeds: &[u64]) -> Result<Scenario, String> {
    Scenario::read_cells(file, &project.shown(file), Check::Syntax, Cells::OfSeeds(seeds))
        .map_err(|problems| problems.to_string())
}

fn tests_of_file(project: &Project, file: &Path) -> Result<Vec<Trial>, String> {
    let scenario = &read(project, file, &[])?;
    let mut tests = Vec::new();
    for (seed, has_fill) in seeds(project, scenario) {
        let name = format!("{}@seed-{seed}", scenario.name);
        if has_fill || Kind::Story.path(&project.snapshots(), scenario, seed).is_some() {
            let (project, scenario) = (project.clone(), scenario.name.clone());
            let repeat = Trial::test(format!("{name}{STIRRED}"), move || stirred(&project, &scenario, seed));
            tests.push(repeat.with_ignored_flag(true));
        }
        let (project, file): (Project, PathBuf) = (project.clone(), file.into());
        let is_ignored = !is_sampled(scenario, seed);
        tests.push(Trial::test(name, move || test(&project, &file, seed)).with_ignored_flag(is_ignored));
    }
    Ok(tests)
}

fn tests(project: &Project, arguments: &Arguments) -> Result<Vec<Trial>, String> {
    let is_quick = std::env::var_os("ONLY_QUICK").is_some();
    let files = if is_quick { quick_files(project)? } else { project.files()? };
    let mut tests = Vec::new();
    for file in files {
        if arguments.filter.as_ref().is_none_or(|filter| may_select(filter, &file)) {
            tests.extend(tests_of_file(project, &file)?);
        }
    }
    tests.extend(GENERATED_SEEDS.map(|seed| generated(project, seed)));
    tests.extend(same_answers(project));
    let project = project.clone();
    let name = "the_result_is_one_for_every_seed_and_every_set_of_options";
    tests
        .push(Trial::test(name, move || one_result(&project, "leader_power_loss_during_load")).with_ignored_flag(true));

    // The quick tests list only what they run.
    if is_quick && !arguments.ignored && !arguments.include_ignored {
        tests.retain(|test| !test.has_ignored_flag());
    }
    Ok(tests)
}

/// Generated runs combine statements and faults in ways that no written scenario does.
const GENERATED_SEEDS: RangeInclusive<u64> = 1..=25;

/// A change of the generator gives a seed another scenario, whose faults may miss. Only a found bug fails the test.
fn generated(project: &Project, seed: u64) -> Trial {
    let project = project.clone();
    Trial::test(format!("short_generated_run@seed-{seed}"), move || {
        let out = run_directory(&project)?;
        let (seed, directory) = (seed.to_string(), out.path().to_string_lossy());
        let lines = sim(&project.root, &["fuzz", "--short", "--seed", &seed, "--wall", "5m", "--out", &directory])?;
        match lines[0]["outcome"].as_str() {
            Some("pass" | "vacuous") => Ok(()),
            _ => Err(format!("{:#}\nfiles: {}", lines[0], out.keep().display()).into()),
        }
    })
}

/// The pinned seeds, or seed 1; and a seed for each other cell of a matrix that has a fill snapshot. Each comes with
/// whether it has one.
fn seeds(project: &Project, scenario: &Scenario) -> Vec<(u64, bool)> {
    let has_fill = |seed| Kind::Fill.path(&project.snapshots(), scenario, seed).is_some_and(|file| file.is_file());
    let pinned = if scenario.seeds.is_empty() { &BTreeSet::from([1]) } else { &scenario.seeds };
    let mut seeds = Vec::from_iter(pinned.iter().map(|seed| (*seed, has_fill(*seed))));
    let mut covered = BTreeSet::from_iter(pinned.iter().map(|seed| scenario.cell_name(*seed)));
    for seed in 1..=scenario.cells.len() as u64 {
        if covered.insert(scenario.cell_name(seed)) && has_fill(seed) {
            seeds.push((seed, true));
        }
    }
    seeds
}

/// Of a matrix with more cells than this, the default tests run a sample.
const CELLS_MAX: u64 = 16;

/// The sample has the pinned seeds, and five cells that are spread over the matrix.
fn is_sampled(scenario: &Scenario, seed: u64) -> bool {
    let cells = scenario.cells.len() as u64;
    cells <= CELLS_MAX || scenario.seeds.contains(&seed) || (seed - 1).is_multiple_of(cells / 4)
}

/// Runs `sim` in `directory`; what it said on the standard output, a JSON object a line.
fn sim(directory: &Path, arguments: &[&str]) -> Result<Vec<serde_json::Value>, Failed> {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(arguments)
        .args(["--format", "json"])
        .current_dir(directory)
        .output()?;
    let lines = String::from_utf8_lossy(&output.stdout).lines().map(serde_json::from_str).collect::<Result<_, _>>();
    let lines: Vec<serde_json::Value> = lines?;
    if lines.is_empty() {
        let told = String::from_utf8_lossy(&output.stderr);
        return Err(format!("sim {} said nothing:\n{told}", arguments.join(" ")).into());
    }
    Ok(lines)
}

/// A directory for what a run leaves, below `target/sim`: gone if the test passes, and there to be read if it does not.
fn run_directory(project: &Project) -> Result<TempDir, Failed> {
    let runs = project.root.join("target/sim");
    std::fs::create_dir_all(&runs)?;
    Ok(tempfile::Builder::new().prefix("test-").tempdir_in(runs)?)
}

/// The plan of the seed under another schedule: it must pass, and `sim` compares all its snapshots.
fn stirred(project: &Project, scenario: &str, seed: u64) -> Result<(), Failed> {
    let out = run_directory(project)?;
    let (seed, directory) = (seed.to_string(), out.path().to_string_lossy());
    let lines = sim(&project.root, &["replay", scenario, "--seed", &seed, "--stir", "7", "--out", &directory])?;
    if lines[0]["outcome"] != "pass" {
        return Err(format!("{:#}\nfiles: {}", lines[0], out.keep().display()).into());
    }
    Ok(())
}

/// Options that a file states. `--vary` draws only those of the storage.
type Stated = &'static [(&'static str, i64)];

fn one_result(project: &Project, name: &str) -> Result<(), Failed> {
    let out = run_directory(project)?;
    let mut lines = sim(&project.root, &["run", name, "--seeds", "1..20", "--out", &out.path().to_string_lossy()])?;
    for (stated, seeds) in [(&[("write_batch_bytes", 512)], "1..9"), (&[("write_window", 2)], "10..17")] {
        lines.extend(sim(copy(project, name, stated)?.path(), &["run", name, "--vary", "--seeds", seeds])?);
    }
    lines.retain(|line| line["type"] == "seed");
    lines.iter().try_for_each(passed_whole)?;
    if lines.len() == 20 + EXTREMES { Ok(()) } else { Err(format!("only {} seeds ran", lines.len()).into()) }
}

/// A varied run passes although it skips a claim, a fault or its result. These runs may not.
fn passed_whole(seed: &serde_json::Value) -> Result<(), Failed> {
    let is_needed = |check: &&serde_json::Value| match check["kind"].as_str() {
        Some("oracle") => false,
        Some("snapshot") => check["name"] == "result",
        _ => true,
    };
    let mut needed = seed["checks"].as_array().into_iter().flatten().filter(is_needed);
    if seed["outcome"] == "pass" && needed.all(|check| check["checked"] != 0) {
        Ok(())
    } else {
        Err(format!("{seed:#}").into())
    }
}

/// A new project with the scenario `name` and its reviewed result and fill. It leaves all options open but the `stated` ones.
fn copy(project: &Project, name: &str, stated: Stated) -> Result<TempDir, Failed> {
    let file = project.select(&[name.to_string()])?;
    let mut scenario: toml::Table = std::fs::read_to_string(&file[0])?.parse()?;
    let options = scenario["cluster"]["options"].as_table_mut().ok_or("the scenario has no options")?;
    *options = stated.iter().map(|(option, value)| ((*option).to_string(), toml::Value::Integer(*value))).collect();

    let elsewhere = tempfile::tempdir()?;
    let at = |path: &str| elsewhere.path().join(path);
    std::fs::create_dir(at("scenarios"))?;
    std::fs::create_dir(at("snapshots"))?;
    std::os::unix::fs::symlink(project.root.join("scenarios/data"), at("scenarios/data"))?;
    std::fs::write(at(&format!("scenarios/{name}.toml")), format!("# As the original.\n{scenario}"))?;
    let original = read(project, &file[0], &[1])?;
    let files = [Kind::Result, Kind::Fill].map(|kind| kind.path(&project.snapshots(), &original, 1));
    for reviewed in files.into_iter().flatten().filter(|file| file.is_file()) {
        std::fs::copy(&reviewed, at("snapshots").join(reviewed.file_name().unwrap_or_default()))?;
    }
    Ok(elsewhere)
}

/// So many consecutive seeds of `--vary` have all its extremes.
const EXTREMES: usize = 17;

/// One call at a time, and one write at a time.
const NARROW: [Stated; 2] = [
    &[("rpc_window", 1), ("rpc_frame_bytes", 65_536)],
    &[("write_window", 1), ("write_batch_rows", 1), ("write_batch_bytes", 256)],
];

/// No answer in this scenario may depend on an option.
const HISTORY: &str = "one_history_under_all_options";

/// The checksums of each client's answers.
type History = BTreeMap<String, Vec<u32>>;

/// Every answer to every client, and the tables at the end, are the same under all options. Each seed is a test.
fn same_answers(project: &Project) -> Vec<Trial> {
    let usual = Arc::new(OnceLock::new());
    let trial = |(stated, seed): (Stated, u64)| {
        let (project, usual) = (project.clone(), usual.clone());
        Trial::test(format!("every_set_of_options_gives_the_same_answers@seed-{seed}"), move || {
            let usual = usual.get_or_init(|| history(&project.root, 1, &[])).clone()?;
            let other = history(copy(&project, HISTORY, stated)?.path(), seed, &["--vary"])?;
            first_difference(&usual, &other).map_or(Ok(()), |difference| Err(difference.into()))
        })
    };
    let all = std::iter::repeat_n(Stated::default(), EXTREMES).chain(NARROW);
    all.zip(1..).map(|case| trial(case).with_ignored_flag(true)).collect()
}

/// The answers to the clients, in the project at `root`.
fn history(root: &Path, seed: u64, flags: &[&str]) -> Result<History, Failed> {
    let out = tempfile::tempdir()?;
    let (seed, directory) = (seed.to_string(), out.path().to_string_lossy());
    let lines = sim(root, &[&["replay", HISTORY, "--seed", &seed, "--out", &directory], flags].concat())?;
    passed_whole(&lines[0])?;
    let history = read_repro(&out.path().join(format!("{HISTORY}@{seed}")))?.report.history;
    let answers: usize = history.values().map(Vec::len).sum();
    if answers < 120 { Err(format!("only {answers} answers").into()) } else { Ok(history) }
}

/// The client, and the number of its answer from 1, where two histories part.
fn first_difference(one: &History, other: &History) -> Option<String> {
    if !one.keys().eq(other.keys()) {
        return Some(format!("the clients are {:?}, not {:?}", other.keys(), one.keys()));
    }
    one.iter().zip(other.values()).find_map(|((client, answers), others)| {
        let at = answers.iter().zip(others).position(|(a, b)| a != b);
        let at = at.or_else(|| (answers.len() != others.len()).then(|| answers.len().min(others.len())))?;
        Some(format!("answer {} of {} to client {client} is another one", at + 1, answers.len()))
    })
}

fn test(project: &Project, file: &Path, seed: u64) -> Result<(), Failed> {
    let scenario = &read(project, file, &[seed])?;
    let workers = Workers::new(env!("CARGO_BIN_EXE_sim").into(), Duration::from_secs(300));
    let setup =
        Setup { plan: Plan::resolve(scenario, seed), directory: scenario.directory.clone(), until: None, disks: None };
    let job = Job { work: Work::Run(Box::new(setup)), memory_mb: 4_096, wall_ms: 300_000, record: false, trace: None };
    let report = workers.run(&job, &Requests::default(), &Keep::default(), &AtomicBool::new(false));
    let report = judge_alone(report, scenario.expect.outcome);
    if report.outcome != Outcome::Pass {
        // Only a failure is worth the recording of its events.
        let mut replay = Command::new(env!("CARGO_BIN_EXE_sim"));
        replay.args(["replay", &scenario.name, "--seed", &seed.to_string()]).current_dir(&project.root);
        return Err(format!("{}\n{}", report.signature, String::from_utf8_lossy(&replay.output()?.stdout)).into());
    }
    // Each one is asserted, so that one review shows all that changed.
    let asserted: Vec<_> = to_compare(&project.snapshots(), scenario, seed, &report)
        .iter()
        .map(|one| assert_snapshot(one, &report))
        .collect();
    asserted.into_iter().collect()
}

/// One at a time: two seeds of a scenario have one result, and would both write the file of a new one.
static WRITING: Mutex<()> = Mutex::new(());

fn assert_snapshot(snapshot: &Snapshot, report: &Report) -> Result<(), Failed> {
    let name = snapshot.file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default().to_string();
    let found = &snapshot.text;
    let mut settings = insta::Settings::new();
    settings.set_snapshot_path(snapshot.file.parent().ok_or("a snapshot has no folder")?);
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.set_description(format!("cargo sim {}", snapshot.arguments));
    if let Some(format) = snapshot.kind.format()
        && *found == snapshot.kind.text(report)
    {
        settings.set_raw_info(&format.into());
    }
    let _one = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    // insta says what differs, and how to review it, by a panic.
    let asserted = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        settings.bind(|| insta::assert_snapshot!(name, found));
    }));
    asserted.map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Failed::from(text.unwrap_or_else(|| "the snapshot differs from its reviewed file".to_string()))
    })
}
