//! `sim list`, `sim check`, `sim schema`

use std::fmt::Display;
use std::io::{self, IsTerminal};

use clap::Args;

use super::{Ended, Failure, cores, project_for, say};
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::report::text::counted;
use crate::scenario::period::Period;
use crate::scenario::{PLAN_BYTES_MAX, Scenario, file, warnings, within_limit};
use crate::sweep::orphans::{self, Unread};
use crate::sweep::project::{Project, in_order};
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
        let scenarios = project.read_scenarios(&files, cores()).map_err(Failure::usage)?;
        in_order(&scenarios, cores(), &|scenario| check_plans(&project, scenario))
            .into_iter()
            .try_for_each(|checked| checked)?;
        scenarios.iter().flat_map(|scenario| scenario.picked_options()).for_each(say);
        for scenario in &scenarios {
            warnings::of(scenario, &project.shown(&scenario.file()), self.wall).iter().for_each(say);
        }
        let mut summary = super::empty_summary(&project, &[], false)?;
        let unread = if self.scenarios.is_empty() { Unread::Opened } else { Unread::Trusted };
        summary.unused = orphans::messages(&project, &scenarios, unread);
        summary.stale_entries().iter().for_each(|expiry| say(format!("warning: {expiry}")));
        orphans::skipped(&project, &self.scenarios).iter().for_each(say);
        let are = if scenarios.len() == 1 { "is" } else { "are" };
        say(format!("{} {are} well-formed", counted(scenarios.len() as u64, "scenario")));
        Ok(Outcome::Pass)
    }
}

/// Writes the plan of each cell, and reads it back. A plan that does not survive that could not be replayed.
fn check_plans(project: &Project, scenario: &Scenario) -> Result<(), Failure> {
    let broken = |why: &dyn Display| Failure::harness(format!("{}: {why}", scenario.name));
    let shown = project.shown(&scenario.file());
    for seed in 1..=scenario.cells.len().max(1) as u64 {
        let plan = Plan::resolve(scenario, seed);
        let text = plan.to_toml().map_err(|err| broken(&err))?;
        within_limit(text.len(), &shown, "scenario's plan", PLAN_BYTES_MAX).map_err(Failure::usage)?;
        if Plan::read(&text, "plan.toml").map_err(|err| broken(&err))? != plan {
            return Err(broken(&"its plan changes when it is written and read back"));
        }
    }
    Ok(())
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
