//! Lists the demands of `sim run` that no single plan has: cells, pinned stories, costs and reviewed files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Mode, Profile, Project, Run, Scenario, Summary, costs};
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::wording::Wording;
use crate::report::accounts::{Accounts, Key};
use crate::report::policy::Scope;
use crate::report::snapshot;
use crate::scenario::fault::storm::StormKind;
use crate::sweep::orphans;
use crate::text::command;

impl Run {
    pub(super) fn list_demands(&self, scenarios: &[Scenario], summary: &mut Summary) {
        // The seeds that failed are only a part of their sweep.
        summary.unchecked = if self.failed.is_some() { Scope::Nothing } else { self.strictness.unchecked() };
        summary.unused_scope = match self.strictness.unused() {
            // An update compares nothing, and removing a file takes a review.
            Scope::Selected if self.update_snapshots => Scope::Nothing,
            scope => scope,
        };
        summary.is_shard = self.shard.is_some_and(|shard| shard.of > 1);
        summary.is_search = self.is_generated;
        summary.totals.has_generated = self.is_generated;
        summary.is_varied = self.vary;
        if summary.is_search || self.failed.is_some() {
            return;
        }

        let has_all_snapshots =
            matches!(self.mode, Mode::Simulated) && self.work.profile == Profile::Default && !self.vary;
        summary.has_all_scenarios = has_all_snapshots && self.scenarios.is_empty() && self.exclude.is_empty();
        for scenario in scenarios {
            let mut list = |cell: Option<&str>, demand| {
                summary.ledger.list(Key {
                    scenario: Some(scenario.name.clone()),
                    cell: cell.map(String::from),
                    demand,
                });
            };
            for cell in scenario.seeds_of_cells().map(|seed| scenario.of_seed(seed).1) {
                list(cell, Demand::new(Kind::Cell, cell.unwrap_or_default()));
            }
            if !has_all_snapshots {
                continue;
            }
            let story = snapshot::Kind::Story;
            for seed in scenario.seeds.iter().filter(|seed| story.path(Path::new(""), scenario, **seed).is_some()) {
                list(scenario.of_seed(*seed).1, story.demand(*seed));
            }
            if scenario.is_measured() {
                list(None, costs::demand());
            }
        }
        scenarios.iter().for_each(|scenario| list_unplanned_kinds(scenario, self.work.profile, &mut summary.ledger));
        if has_all_snapshots && !self.update_snapshots {
            list_unused_files(scenarios, &mut summary.ledger);
        }
    }
}

/// No plan has a storm's lying disks, except under their profile.
fn list_unplanned_kinds(scenario: &Scenario, profile: Profile, ledger: &mut Accounts) {
    let kind = StormKind::LyingDisk;
    let storms = scenario.seeds_of_cells().flat_map(|seed| &scenario.of_seed(seed).0.storms);
    let mut account = Account::default();
    for storm in storms.filter(|storm| profile != Profile::Lying && storm.kinds.contains(&kind)) {
        let entry = account.list(Demand::new(Kind::Fault, format!("{}/{kind}", storm.name)), Need::Optional);
        entry.remark = Some(format!("it needs `--profile {}`", Profile::Lying));
    }
    ledger.add(Some(&scenario.name), None, account.iter(), &Wording::default());
}

/// A reviewed file is a demand, also if an edit has made its scenario stop producing it.
fn list_unused_files(scenarios: &[Scenario], ledger: &mut Accounts) {
    let mut projects: BTreeMap<PathBuf, (Project, Vec<&Scenario>)> = BTreeMap::new();
    for (scenario, project) in scenarios.iter().filter_map(|scenario| Some((scenario, scenario.project()?))) {
        projects.entry(project.root.clone()).or_insert((project, Vec::new())).1.push(scenario);
    }

    let detail =
        format!("{}. Restore that, or remove the file with `{}`", Skip::Unused, command(&["review", "--unused"]));
    for (project, scenarios) in projects.values() {
        for (file, source) in orphans::unused(project, scenarios, orphans::Unread::Trusted) {
            let Some(scenario) = scenarios.iter().find(|scenario| Some(scenario.file()) == source) else { continue };
            let demand = Demand::new(Kind::Snapshot, project.relative(&file));
            let mut account = Account::default();
            account.list(demand.clone(), Need::SomeRun);
            account.void(&demand, Skip::Unused, detail.clone());
            ledger.add(Some(&scenario.name), None, account.iter(), &Wording::default());
        }
    }
}
