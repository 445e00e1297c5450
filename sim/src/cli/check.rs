//! `sim list`, `sim check`, `sim schema`

use std::io::{self, IsTerminal};

use clap::Args;

use super::{Ended, Failure, project_for, say};
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::report::text::counted;
use crate::scenario::period::Period;
use crate::scenario::{PLAN_BYTES_MAX, Scenario, file, warnings, within_limit};
use crate::sweep::orphans;
use crate::text::printable_line;

#[derive(Debug, Args)]
pub(super) struct Check {
    /// Scenarios by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Warn of a scenario with too many rows for a run of this much real time.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    wall: Period,
}

#[derive(Debug, Args)]
pub(super) struct List {
    /// Scenarios by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
}

impl Check {
    pub(super) fn run(self) -> Ended {
        let project = project_for(&self.scenarios)?;
        let files = project.select(&self.scenarios).map_err(Failure::usage)?;
        let scenarios = project.read_scenarios(&files).map_err(Failure::usage)?;
        let cells = |scenario: &Scenario| (1..=scenario.cells.len().max(1) as u64).collect::<Vec<_>>();
        for (scenario, seed) in scenarios.iter().flat_map(|one| cells(one).into_iter().map(move |seed| (one, seed))) {
            // A plan that cannot be printed and read again could not be replayed.
            let plan = Plan::resolve(scenario, seed);
            let text = plan.to_toml().map_err(|err| Failure::harness(format!("{}: {err}", scenario.name)))?;
            within_limit(text.len(), &project.shown(&scenario.file()), "scenario's plan", PLAN_BYTES_MAX)
                .map_err(Failure::usage)?;
            let again = Plan::read(&text, "plan.toml");
            if again.map_err(|err| Failure::harness(format!("{}: {err}", scenario.name)))? != plan {
                return Err(Failure::harness(format!(
                    "{}: its plan changes when it is written and read back",
                    scenario.name
                )));
            }
        }
        scenarios.iter().flat_map(|scenario| scenario.picked_options()).for_each(say);
        for scenario in &scenarios {
            warnings::of(scenario, &project.shown(&scenario.file()), self.wall).iter().for_each(say);
        }
        let mut summary = super::empty_summary(&project, &[], false)?;
        summary.unused = orphans::messages(&project, &scenarios);
        summary.stale_entries().iter().for_each(|expiry| say(format!("warning: {expiry}")));
        orphans::skipped(&project).iter().for_each(say);
        let are = if scenarios.len() == 1 { "is" } else { "are" };
        say(format!("{} {are} well-formed", counted(scenarios.len() as u64, "scenario")));
        Ok(Outcome::Pass)
    }
}

impl List {
    pub(super) fn run(self) -> Ended {
        let project = project_for(&self.scenarios)?;
        let files = project.select(&self.scenarios).map_err(Failure::usage)?;
        let names: Vec<String> =
            files.iter().map(|file| printable_line(&file.file_stem().unwrap_or_default().to_string_lossy())).collect();
        if !io::stdout().is_terminal() {
            names.iter().for_each(say);
            return Ok(Outcome::Pass);
        }
        let width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0);
        for (name, file) in names.iter().zip(&files) {
            let scenario = Scenario::of_file(file, name, file::Check::Syntax, file::Cells::All).ok();
            let title =
                scenario.map_or_else(|| "(the file has mistakes, which `check` names)".to_string(), |one| title(&one));
            say(format!("{name:width$}  {}", printable_line(&title)));
        }
        Ok(Outcome::Pass)
    }
}

/// The scenario's title, and its pinned seeds if it has any.
fn title(scenario: &Scenario) -> String {
    let seeds: Vec<String> = scenario.seeds.iter().map(u64::to_string).collect();
    if seeds.is_empty() { scenario.title.clone() } else { format!("{} (seeds {})", scenario.title, seeds.join(", ")) }
}

pub(super) fn schema() -> Ended {
    say(schema_text()?);
    Ok(Outcome::Pass)
}

pub(super) fn schema_text() -> Result<String, Failure> {
    serde_json::to_string_pretty(&crate::scenario::schema::schema()).map_err(Failure::harness)
}
