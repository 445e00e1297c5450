//! The sum of the [accounts](crate::outcome::account) of a sweep's runs, and the demands that none of them checked. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::oracle::{LAST_COPY, READS, REGIONS, REGIONS_BESIDE_FAULTS, ledger};
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Entry, Kind, Need, Skip};
use crate::outcome::edits::with_edits;
use crate::outcome::effect::{Effect, Effects};
use crate::outcome::wording::Wording;
use crate::text::{counted, printable_line};

/// The skips that the terminal names although other checks of their demand ran. An edit of the scenario can end them.
const NOTABLE: &[Skip] = &[
    Skip::TooLarge,
    Skip::OverBudget,
    Skip::Uncomputable,
    Skip::ViewNotReady,
    Skip::UnknownTable,
    Skip::ReliesOnSickNode,
    Skip::GivenUp,
];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Accounts(#[serde(with = "super::totals::pairs")] BTreeMap<Key, Sum>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    /// None for the runs of a search. They have different scenarios, so their demands are summed by kind.
    pub scenario: Option<String>,
    pub cell: Option<String>,
    pub demand: Demand,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sum {
    sum: Entry,
    /// The runs that had the demand.
    runs: u64,
    /// Those among them that skipped it at least once, by the reason.
    runs_skipped: BTreeMap<Skip, u64>,
    /// The name of a fault in plain words, if they differ from the recorded ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    words: Option<String>,
}

/// A required demand that no run has checked.
pub(crate) struct Zero<'a> {
    pub scenario: &'a str,
    pub why: Why,
    /// The outcome whose exit code it gives.
    pub outcome: Outcome,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// Each run that could check it skipped it.
    Skipped,
    /// The sweep's seeds lack its cell, or its pinned seed.
    NotSelected,
    /// Each run failed before it.
    Failed,
}

impl Accounts {
    /// Lists a demand that only some seeds have, before any of them runs.
    pub(crate) fn list(&mut self, key: Key) {
        self.0.entry(key).or_default().sum.need = Need::SomeRun;
    }

    /// Adds the account of one run.
    pub(crate) fn add<'a>(
        &mut self,
        scenario: Option<&str>,
        cell: Option<&str>,
        account: impl Iterator<Item = (&'a Demand, &'a Entry)>,
        wording: &Wording,
    ) {
        let mut run: BTreeMap<Demand, Entry> = BTreeMap::new();
        for (demand, entry) in account {
            let demand = match demand.kind {
                _ if scenario.is_some() => demand.clone(),
                Kind::Oracle | Kind::Ending | Kind::Snapshot => Demand::new(demand.kind, &demand.name),
                Kind::Write | Kind::View | Kind::Fill => continue,
                kind => Demand::new(kind, ""),
            };
            add(run.entry(demand).or_default(), entry);
        }
        for (demand, mut sum) in run {
            if scenario.is_none() {
                sum.effects = Effects::default();
            }
            let words = wording.of(&demand.name).cloned();
            sum.remark = sum.remark.map(|remark| wording.plain(&remark));
            let key = Key { scenario: scenario.map(String::from), cell: scenario.and(cell).map(String::from), demand };
            let runs_skipped = sum.skipped.keys().map(|skip| (*skip, 1)).collect();
            self.0.entry(key).or_default().merge(Sum { sum, runs: 1, runs_skipped, words });
        }
    }

    /// Adds a shard.
    pub(crate) fn merge(&mut self, other: Accounts) {
        other.0.into_iter().for_each(|(key, totals)| self.0.entry(key).or_default().merge(totals));
    }

    pub(crate) fn zeros(&self) -> Vec<Zero<'_>> {
        let mut zeros: Vec<Zero<'_>> = Vec::new();
        for (key, totals @ Sum { sum, runs, .. }) in &self.0 {
            let Some(scenario) = &key.scenario else { continue };
            let why = match () {
                () if sum.need == Need::Optional || !sum.is_zero() => continue,
                () if *runs == 0 => Why::NotSelected,
                () if sum.skipped.is_empty() || !sum.skipped.keys().all(|skip| skip.is_excuse()) => Why::Skipped,
                () if sum.skipped.contains_key(&Skip::EarlierFailure) => Why::Failed,
                () => continue,
            };
            // The line of the skipped demand says more.
            let is_named =
                zeros.iter().rev().take_while(|zero| zero.scenario == scenario).any(|zero| zero.why == Why::Skipped);
            if is_named && key.cell.is_none() && key.demand.kind == Kind::Cell {
                continue;
            }
            let reasons = match &sum.detail {
                Some(detail) if key.demand.kind == Kind::Snapshot && why != Why::NotSelected => detail.clone(),
                _ => {
                    let entry = totals.entry();
                    with_edits(&entry.reasons(), &key.demand, entry.skipped.keys().copied())
                }
            };
            let outcome = if sum.skipped.contains_key(&Skip::Unused) { Outcome::Snapshot } else { Outcome::Vacuous };
            let what = match &sum.detail {
                // The detail of a rule has its line, and what it waited for.
                Some(detail) if key.demand.kind == Kind::Rule && sum.skipped.len() == 1 => detail.clone(),
                _ => format!("no seed checked {}: {reasons}", totals.named(&key.demand)),
            };
            let message = printable_line(&format!("{}: {what}", key.subject()));
            zeros.push(Zero { scenario, why, outcome, message });
        }
        zeros
    }

    /// A line for each demand of a written scenario that was checked less than it could be.
    pub(crate) fn notes(&self, is_varied: bool) -> Vec<String> {
        // These two only add up the other parts of their oracle, for a search.
        let sums = [REGIONS, REGIONS_BESIDE_FAULTS].map(Demand::oracle);
        let written = self.0.iter().filter(|(key, _)| key.scenario.is_some() && !sums.contains(&key.demand));
        let notable = written.filter(|(key, totals)| is_notable(key.demand.kind, &totals.sum, is_varied));
        let note = |(key, totals): (&Key, &Sum)| {
            let skips = totals.sum.skipped.keys().copied().filter(|skip| can_be_ended(*skip, is_varied));
            with_edits(&line((key, totals)), &key.demand, skips)
        };
        notable.map(note).collect()
    }

    /// For each check of a search that was skipped: the share of runs for each reason.
    pub(crate) fn shares(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, totals) in
            self.0.iter().filter(|(key, totals)| key.scenario.is_none() && !totals.runs_skipped.is_empty())
        {
            let share =
                |(skip, runs): (&Skip, &u64)| format!("{} % ({skip})", (100 * runs).div_ceil(totals.runs.max(1)));
            let shares = Vec::from_iter(totals.runs_skipped.iter().map(share)).join(", ");
            lines.push(format!("  {}, of {}: {shares}", key.demand, counted(totals.runs, "run")));
        }
        if !lines.is_empty() {
            lines.insert(0, "runs that skipped a check at least once:".to_string());
        }
        for (part, what) in [
            (REGIONS, "regions that were judged on serving, healing and resting"),
            (REGIONS_BESIDE_FAULTS, "regions beside a lasting fault that were judged on serving, healing and resting"),
            (LAST_COPY, "removals of a replica that were checked for the last copy"),
            (ledger::NAME, "acknowledged rows that the ledger decided"),
            (READS, "decided rows whose table was read before a TRUNCATE or a DROP"),
        ] {
            let share = self.of_search(part).and_then(Entry::share);
            lines.extend(share.map(|(percent, all)| format!("{what}: {percent} % of {all}")));
        }
        lines.extend(self.given_up());
        lines
    }

    /// The rows that the runs of a search have lost with an excuse. A written scenario has a note instead.
    pub(crate) fn given_up(&self) -> Option<String> {
        let rows = self.of_search(ledger::NAME)?.skipped.get(&Skip::GivenUp)?;
        Some(format!("warning: remedies and recoveries gave up {} unasked", counted(*rows, "acknowledged row")))
    }

    /// The sum of an oracle over the runs of a search.
    fn of_search(&self, part: &str) -> Option<&Entry> {
        Some(&self.0.get(&Key { scenario: None, cell: None, demand: Demand::oracle(part) })?.sum)
    }

    /// A line for each demand.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.0.iter().map(line).collect()
    }

    /// A line for each demand that a scenario's file makes.
    pub(crate) fn written_lines(&self) -> Vec<String> {
        let is_written = |key: &Key| key.scenario.is_some() && !matches!(key.demand.kind, Kind::Oracle | Kind::Cell);
        self.0.iter().filter(|(key, _)| is_written(key)).map(line).collect()
    }

    /// A line for each demand of one scenario, or of the search.
    pub(crate) fn lines_of(&self, scenario: Option<&str>) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key.scenario.as_deref() == scenario).map(line).collect()
    }

    /// An object for each demand.
    pub(crate) fn json(&self) -> Value {
        let object = |(Key { scenario, cell, demand }, totals): (&Key, &Sum)| {
            let sum = totals.entry();
            let shortfall = sum.effects.shown().find(|effect| effect.falls_short());
            let remark = sum.remark.clone().or(shortfall.map(Effect::to_string));
            json!({
                "scenario": scenario, "cell": cell, "kind": demand.kind, "name": demand.name, "place": demand.place,
                "need": sum.need, "checked": sum.checked, "failed": sum.failed, "skipped": sum.skipped,
                "runs": totals.runs, "runs_skipped": totals.runs_skipped, "remark": remark, "effects": sum.effects,
            })
        };
        self.0.iter().map(object).collect()
    }
}

impl Key {
    fn subject(&self) -> String {
        let scenario = self.scenario.as_deref().unwrap_or("all runs");
        match self.cell.as_ref().filter(|_| self.demand.kind != Kind::Cell) {
            Some(cell) => format!("{scenario} ({cell})"),
            None => scenario.to_string(),
        }
    }
}

impl Sum {
    /// Its demand, named in plain words.
    fn named(&self, demand: &Demand) -> Demand {
        Demand { name: self.words.clone().unwrap_or_else(|| demand.name.clone()), ..demand.clone() }
    }

    fn merge(&mut self, other: Sum) {
        self.words = self.words.take().or(other.words);
        add(&mut self.sum, &other.sum);
        self.runs += other.runs;
        other.runs_skipped.into_iter().for_each(|(skip, runs)| *self.runs_skipped.entry(skip).or_default() += runs);
    }

    /// The sum, with a reason if no run had the demand.
    fn entry(&self) -> Entry {
        let mut sum = self.sum.clone();
        sum.skip(Skip::NotSelected, u64::from(self.runs == 0));
        sum
    }
}

/// `--vary` itself limits the scans, and no edit of the file ends that.
fn can_be_ended(skip: Skip, is_varied: bool) -> bool {
    NOTABLE.contains(&skip) && !(is_varied && skip == Skip::OverBudget)
}

fn is_notable(kind: Kind, sum: &Entry, is_varied: bool) -> bool {
    // A single run may miss such a demand. If all runs do, the file tests less than it says.
    let is_idle = sum.need == Need::Optional && sum.is_zero() && !sum.skipped.keys().all(|skip| skip.is_excuse());
    let is_written = matches!(
        kind,
        Kind::Rule | Kind::Fault | Kind::Write | Kind::Source | Kind::Sink | Kind::Environment | Kind::Ending
    );
    let lacks_answers = kind == Kind::Workload && sum.skipped.contains_key(&Skip::Refused);
    let never_held = kind == Kind::Claim
        && sum.is_zero()
        && [Skip::Varied, Skip::NoResume].iter().any(|skip| sum.skipped.contains_key(skip));
    is_idle && is_written
        // A demand that no run has checked has its own message.
        || sum.effects.fall_short() && !sum.is_zero()
        || never_held
        || lacks_answers
        || sum.remark.is_some()
        || sum.skipped.keys().any(|skip| can_be_ended(*skip, is_varied))
}

fn line((key, totals): (&Key, &Sum)) -> String {
    let share = match (key.demand.kind, totals.sum.share()) {
        (Kind::Oracle, Some((percent, _))) => format!(" ({percent} % checked)"),
        _ => String::new(),
    };
    printable_line(&format!("  {}: {}: {}{share}", key.subject(), totals.named(&key.demand), totals.entry().text()))
}

fn add(sum: &mut Entry, part: &Entry) {
    sum.need = sum.need.max(part.need);
    sum.checked += part.checked;
    sum.failed += part.failed;
    sum.effects.merge(&part.effects);
    part.skipped.iter().for_each(|(skip, times)| sum.skip(*skip, *times));
    // The order in which runs end must not select the example.
    sum.detail = sum.detail.take().max(part.detail.clone());
    sum.remark = sum.remark.take().max(part.remark.clone());
}
