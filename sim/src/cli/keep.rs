//! `sim keep`: pins a failed seed in its scenario, or else shrinks the run into a scenario of its own.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;

use super::reduce::Limits;
use super::shrink::Shrink;
use super::{Ended, Failure, note, project, project_for, say, scenario, show};
use crate::outcome::Outcome;
use crate::plan::{Origin, Plan};
use crate::report::directory::{PLAN, Repro, only_seed, read_repro};
use crate::report::known;
use crate::report::snapshot::Kind;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::folders::{REGRESSIONS, SCENARIOS};
use crate::scenario::period::Period;
use crate::scenario::pin::with_seed;
use crate::search::generate;
use crate::sweep::inputs;
use crate::sweep::project::{Project, absolute};
use crate::sweep::seeds::END;
use crate::text::{command, near, without_program};

const SHRINK_TIME: Period = Period::ms(60_000);
const TIME_HELP: &str = "Real time for shrinking a run that no scenario of the project repeats [default: 1m]";

#[derive(Debug, Args)]
#[command(mut_arg("time", |arg| arg.help(TIME_HELP)))]
pub(super) struct Keep {
    /// The run directory of a failed seed, or a scenario with --seed.
    #[arg(value_name = "RUN-DIR | SCENARIO")]
    what: String,
    /// The seed of a scenario.
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(..END))]
    seed: Option<u64>,
    #[command(flatten)]
    limits: Limits,
}

impl Keep {
    pub(super) fn run(mut self) -> Ended {
        // The test belongs in the user's project, wherever the run came from.
        let project = project().or_else(|none| {
            let found = project_for(std::slice::from_ref(&self.what))?;
            if found.root.join(SCENARIOS).is_dir() { Ok(found) } else { Err(none) }
        })?;
        if let Some(seed) = self.seed {
            if self.what == generate::NAME {
                let replay = command(&["replay", &self.what, "--seed", &seed.to_string()]);
                return Err(Failure::usage(format!("name the seed's run directory; `{replay}` writes one")));
            }
            return pin(&project, scenario(&project, &self.what)?, seed);
        }

        let found =
            show::directory(&project, Some(&self.what)).map_err(|err| format!("{err}; a scenario needs --seed"));
        let directory = found.and_then(|path| only_seed(&path)).map_err(Failure::usage)?;
        let repro = read_repro(&directory).map_err(Failure::usage)?;
        if let Some(file) = repeating_scenario(&project, &directory, &repro)? {
            let scenario = Scenario::read(&file, &project.shown(&file)).map_err(Failure::usage)?;
            return pin(&project, scenario, repro.seed);
        }

        let file =
            project.root.join(SCENARIOS).join(REGRESSIONS).join(format!("{}_{}.toml", repro.scenario, repro.seed));
        let directory = near(&directory);
        if file.exists() {
            let shrink = command(&["shrink", &directory, "--out", "FILE"]);
            return Err(Failure::usage(format!("{} exists; for another name: {shrink}", near(&file))));
        }
        self.limits.time.get_or_insert(SHRINK_TIME);
        Shrink { directory, out: Some(file), limits: self.limits }.run()
    }
}

/// The file of the project's scenario, if the failure came from a plain run of it.
fn repeating_scenario(project: &Project, directory: &Path, repro: &Repro) -> Result<Option<PathBuf>, Failure> {
    let plan = Plan::open(&directory.join(PLAN)).map_err(Failure::usage)?;
    let file = absolute(&project.locate(&repro.source));
    let has_failed =
        matches!(repro.report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic | Outcome::Snapshot);
    // Real processes, upgrades and tests in Rust are repeated by other commands.
    let is_simulated = without_program(&repro.command).starts_with("replay ");
    let is_plain = plan.origin != Origin::Varied && plan.profile == Profile::Default && plan.stir == 0;
    let is_own = file.is_file() && file.starts_with(project.root.join(SCENARIOS));
    if !(has_failed && is_simulated && is_plain && is_own) {
        return Ok(None);
    }

    // The kept copy counts too, because the fix may have edited the scenario. A search's plan has no scenario.
    let inputs = inputs::find(project, directory, repro, &plan).map_err(Failure::usage)?;
    Ok(inputs.scenario.map(|_| file))
}

/// Replaces the file's text in one step, so that a full disk cannot empty it. Links and permissions stay.
fn replace(file: &Path, text: &str) -> io::Result<()> {
    let file = fs::canonicalize(file)?;
    let draft = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(Path::new(".")))?;
    fs::write(draft.path(), text)?;
    fs::set_permissions(draft.path(), fs::metadata(&file)?.permissions())?;
    draft.persist(&file)?;
    Ok(())
}

fn pin(project: &Project, mut scenario: Scenario, seed: u64) -> Ended {
    let file = scenario.file();
    let shown = project.shown(&file);
    if scenario.seeds.contains(&seed) {
        say(format!("{shown} pins seed {seed} already"));
    } else {
        let refused =
            |why: String| Failure::usage(format!("{shown} cannot be edited: {why}; add {seed} to its `seeds`"));
        let old = fs::read_to_string(&file).map_err(|err| refused(err.to_string()))?;
        let new = with_seed(&old, seed).map_err(refused)?;
        scenario = Scenario::parse(&new, &shown, &scenario.name, &scenario.directory).map_err(Failure::usage)?;
        scenario = scenario.with_batches();
        replace(&file, &new).map_err(|err| Failure::harness(format!("{shown} cannot be written: {err}")))?;
        say(format!("pinned seed {seed} in {shown}"));

        let have_lines_moved = new.lines().count() > old.lines().count() && !new.starts_with(&old);
        if have_lines_moved && project.root.join(known::FILE).exists() {
            note(format!("warning: its steps have moved down a line; check the signatures in {}", known::FILE));
        }
    }

    say(format!("to run it: {}", command(&["run", &project.selector(&scenario), "--seed", &seed.to_string()])));
    let story = scenario.project().and_then(|own| Kind::Story.path(&own.snapshots(), &scenario, seed));
    if story.is_some_and(|story| !story.exists()) {
        say(format!("once it passes, accept its story, a snapshot of each step's outcome: {}", command(&["review"])));
    }
    Ok(Outcome::Pass)
}
