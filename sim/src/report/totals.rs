//! The totals of some runs: counts, and of each kind of failure the first. Flat in memory however many seeds there are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::coverage::Coverage;
use super::policy::{Finding, Policy};
use super::search::{self, Explored, Hunted};
use super::text::FailureScreen;
use super::verdict::Tally;
use crate::outcome::Outcome;
use crate::outcome::account::Account;
use crate::outcome::overrun::Overrun;
use crate::outcome::report::{DRAWN, Report};
use crate::outcome::resumed::Resumed;
use crate::scenario::Scenario;

/// One seed that is over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Done {
    /// Name of the scenario.
    pub scenario: String,
    /// Its file, as people read it.
    pub file: String,
    /// The seed.
    pub seed: u64,
    /// The cell of the scenario's matrix, if it has one.
    pub cell: Option<String>,
    /// What came of it, judged.
    pub report: Report,
    /// Where its files are, if they were kept.
    pub directory: Option<PathBuf>,
    /// The command that runs it again.
    pub replay: String,
}

/// The sum so far. What several machines have summed up is added by [`Totals::merge`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    /// Seeds that are over.
    pub seeds: u64,
    /// Seeds by outcome.
    pub outcomes: BTreeMap<Outcome, u64>,
    /// By scenario. Those that no seed ran are there.
    pub scenarios: BTreeMap<String, OfScenario>,
    /// By scenario with a matrix and by cell: seeds by outcome. Cells that no seed ran are there.
    pub cells: BTreeMap<String, BTreeMap<String, BTreeMap<Outcome, u64>>>,
    /// Situations reached.
    pub marks: BTreeMap<String, u64>,
    /// Evaluations by oracle.
    pub oracles: BTreeMap<String, u64>,
    /// By scenario and oracle: what exemptions excused.
    #[serde(with = "pairs")]
    pub exemptions: BTreeMap<(String, String), Exemption>,
    /// What faults did.
    pub effects: BTreeMap<String, u64>,
    /// Faults by state of the victim, and the features that met.
    pub coverage: Coverage,
    /// The totals of an exploration, by depth.
    pub explored: Vec<Explored>,
    /// The totals of a hunt, by source.
    pub hunted: BTreeMap<String, Hunted>,
    /// Whether each seed has its own, generated scenario.
    #[serde(default)]
    pub has_generated: bool,
    /// Virtual time.
    pub virtual_ms: u64,
    /// Time of processor.
    pub cpu_ms: u64,
    /// Rows committed.
    pub rows: u64,
    /// The most memory that one worker had.
    pub peak_memory_kb: u64,
    /// The first of each signature, and how many there were.
    #[serde(with = "pairs")]
    pub failures: BTreeMap<(Outcome, String), (Done, u64)>,
    /// Failures with a signature beyond [`SIGNATURES`]: counted, not kept.
    pub unlisted: u64,
    /// Seeds that were asked for and did not run: the time was over, or the run was interrupted.
    pub unrun: u64,
    /// What belongs to the sum and is not in it: parts of a sweep that are missing.
    pub gaps: Vec<String>,
    /// The entries of `failures` that the policy allows. [`Totals::apply`] moves them here.
    #[serde(with = "pairs")]
    pub allowed: BTreeMap<(Outcome, String), (Done, u64)>,
    /// What fails the sweep. It is not stored: a merge has its own.
    #[serde(skip)]
    pub policy: Policy,
}

/// What the seeds of one scenario came to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OfScenario {
    /// Its file, as people read it; empty until a seed ran.
    pub file: String,
    /// Seeds by outcome.
    pub outcomes: BTreeMap<Outcome, u64>,
    /// Time of processor.
    pub cpu_ms: u64,
    /// Of each outcome but `pass` the lowest seed that had it.
    pub examples: BTreeMap<Outcome, Example>,
    /// Its pinned seeds.
    pub pinned: BTreeSet<u64>,
    /// The lowest pinned seed that was vacuous.
    pub vacuous_pinned: Option<Example>,
    /// The snapshot files that it needs and that do not exist.
    pub unreviewed: BTreeSet<String>,
    /// Those among them that a passing run would have been compared with.
    pub uncompared: BTreeSet<String>,
}

/// A seed that failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Example {
    /// The seed.
    pub seed: u64,
    /// What kind of failure.
    pub signature: String,
    /// The command that runs it again.
    pub replay: String,
}

/// The exemption of an oracle from a scenario, over all its seeds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Exemption {
    /// Why, as the scenario says it.
    pub reason: String,
    /// Seeds that came to an end.
    pub seeds: u64,
    /// Seeds among them that needed it.
    pub needed: u64,
}

/// Different signatures that a summary keeps an example of.
pub(crate) const SIGNATURES: usize = 100;

/// Scenarios that a brief summary lists one by one.
pub(crate) const LISTED_SCENARIOS: usize = 12;
/// Exemptions that a brief summary lists one by one.
const LISTED_EXEMPTIONS: usize = 4;

/// `{"v":1,"type":"seed",..}`
///
/// Each demand in `checks` has `kind`, `name`, `place`, `need`, `checked`, `failed`, and `skipped` by reason. A slow
/// seed has `overruns`, each with `what`, `unit`, `figure`, `bound` and `limit`. A hunt adds `source` and `faults`. A
/// run that was cut off has no line.
#[derive(Debug, Serialize)]
struct SeedLine<'a> {
    v: u32,
    r#type: &'static str,
    scenario: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cell: Option<&'a str>,
    seed: u64,
    outcome: Outcome,
    fingerprint: &'a str,
    virtual_ms: u64,
    cpu_ms: u64,
    ops: u64,
    oracles: &'a BTreeMap<String, u64>,
    effects: &'a BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resumes: Vec<Resumed>,
    #[serde(skip_serializing_if = "Account::is_empty")]
    checks: &'a Account,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overruns: Vec<Overrun>,
    #[serde(flatten)]
    failure: Option<FailureFields<'a>>,
}

#[derive(Debug, Serialize)]
struct FailureFields<'a> {
    signature: &'a str,
    virtual_at_ms: Option<u64>,
    run_dir: Option<String>,
    replay: &'a str,
}

/// `{"v":1,"type":"summary",..}`
///
/// `more` adds these fields:
///
/// * `checks`: as for a seed. Each demand also has `scenario`, `cell`, `runs` and `runs_skipped`.
/// * `resumed`: `runs` counts the runs that resumed a fill, and `half_done` those that resumed one after its first row.
/// * `slow` and `cut_off`: the number of `runs`, and the worst 100 as `listed`.
/// * `new`, `known` and `expired`, if the project lists known failures.
#[derive(Debug, Serialize)]
struct SummaryLine<'a> {
    v: u32,
    r#type: &'static str,
    seeds: u64,
    outcomes: &'a BTreeMap<Outcome, u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    cells: &'a BTreeMap<String, BTreeMap<String, BTreeMap<Outcome, u64>>>,
    marks: &'a BTreeMap<String, u64>,
    oracles: &'a BTreeMap<String, u64>,
    effects: &'a BTreeMap<String, u64>,
    virtual_ms: u64,
    cpu_ms: u64,
    build: &'a str,
    command: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<Finding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explored: Vec<Explored>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hunted: &'a BTreeMap<String, Hunted>,
    #[serde(flatten)]
    more: Option<serde_json::Value>,
}

impl Done {
    /// The screen of a failure, of which there were `alike`.
    pub(crate) fn screen(&self, alike: u64) -> FailureScreen<'_> {
        FailureScreen {
            scenario: &self.scenario,
            seed: self.seed,
            cell: self.cell.as_deref(),
            report: &self.report,
            directory: self.directory.as_deref().and_then(Path::to_str),
            replay: &self.replay,
            alike,
        }
    }

    /// The line of `--format json`.
    pub(crate) fn json(&self) -> Result<String, serde_json::Error> {
        let report = &self.report;
        let failure = (report.outcome != Outcome::Pass).then(|| FailureFields {
            signature: &report.signature,
            virtual_at_ms: report.failure.as_ref().and_then(|failure| failure.at_ms).or(Some(report.virtual_ms)),
            run_dir: self.directory.as_ref().map(|path| path.display().to_string()),
            replay: &self.replay,
        });
        serde_json::to_string(&SeedLine {
            v: 1,
            r#type: "seed",
            scenario: &self.scenario,
            cell: self.cell.as_deref(),
            seed: self.seed,
            outcome: report.outcome,
            fingerprint: &report.fingerprint,
            virtual_ms: report.virtual_ms,
            cpu_ms: report.cpu_ms,
            ops: report.ops,
            oracles: &report.oracles,
            effects: &report.effects,
            resumes: report.resumes.clone(),
            checks: &report.checks,
            overruns: report.overruns.clone(),
            failure,
        })
    }
}

impl Totals {
    /// Nothing yet, of a sweep over `scenarios`.
    pub(crate) fn of(scenarios: &[Scenario]) -> Totals {
        let named = |(name, _): &(String, Scenario)| (name.clone(), BTreeMap::new());
        let cells = |scenario: &Scenario| (scenario.name.clone(), scenario.cells.iter().map(named).collect());
        let cells = scenarios.iter().filter(|scenario| !scenario.cells.is_empty()).map(cells).collect();
        let totals = |scenario: &Scenario| OfScenario { pinned: scenario.seeds.clone(), ..OfScenario::default() };
        let scenarios = scenarios.iter().map(|scenario| (scenario.name.clone(), totals(scenario))).collect();
        Totals { cells, scenarios, ..Totals::default() }
    }

    /// Adds a seed.
    pub(crate) fn add(&mut self, done: Done) {
        let report = &done.report;
        self.seeds += 1;
        *self.outcomes.entry(report.outcome).or_default() += 1;
        if let (Some(cells), Some(cell)) = (self.cells.get_mut(&done.scenario), &done.cell) {
            *cells.entry(cell.clone()).or_default().entry(report.outcome).or_default() += 1;
        }
        self.scenarios.entry(done.scenario.clone()).or_default().add(&done);
        add(&mut self.marks, &report.marks);
        add(&mut self.oracles, &report.oracles);
        add(&mut self.effects, &report.effects);
        self.coverage.add(report);
        for (oracle, exempted) in &report.exempted {
            let key = (done.scenario.clone(), oracle.clone());
            let sum = self.exemptions.entry(key).or_default();
            sum.reason.clone_from(&exempted.reason);
            sum.seeds += 1;
            sum.needed += u64::from(exempted.was_needed());
        }
        self.virtual_ms += report.virtual_ms;
        self.cpu_ms += report.cpu_ms;
        self.rows += report.rows;
        self.peak_memory_kb = self.peak_memory_kb.max(report.peak_memory_kb);
        if matches!(report.outcome, Outcome::Pass | Outcome::Interrupted) {
            return;
        }
        self.keep(done, 1);
    }

    /// Adds a failure that belongs to no seed of the sweep.
    pub(super) fn add_failure(&mut self, done: Done) {
        let example =
            Example { seed: done.seed, signature: done.report.signature.clone(), replay: done.replay.clone() };
        let totals = self.scenarios.entry(done.scenario.clone()).or_default();
        totals.file.clone_from(&done.file);
        totals.note(done.report.outcome, example);
        self.keep(done, 1);
    }

    /// Adds what another machine has summed up.
    pub(crate) fn merge(&mut self, other: Totals) {
        self.seeds += other.seeds;
        self.has_generated |= other.has_generated;
        add(&mut self.outcomes, &other.outcomes);
        for (scenario, part) in other.scenarios {
            self.scenarios.entry(scenario).or_default().merge(part);
        }
        for (scenario, cells) in other.cells {
            let known = self.cells.entry(scenario).or_default();
            cells.iter().for_each(|(cell, outcomes)| add(known.entry(cell.clone()).or_default(), outcomes));
        }
        add(&mut self.marks, &other.marks);
        add(&mut self.oracles, &other.oracles);
        add(&mut self.effects, &other.effects);
        self.coverage.merge(other.coverage);
        self.explored.resize(self.explored.len().max(other.explored.len()), Explored::default());
        self.explored.iter_mut().zip(other.explored).for_each(|(own, part)| own.merge(part));
        other.hunted.into_iter().for_each(|(source, part)| self.hunted.entry(source).or_default().merge(part));
        for (key, Exemption { reason, seeds, needed }) in other.exemptions {
            let sum = self.exemptions.entry(key).or_default();
            *sum = Exemption { reason, seeds: sum.seeds + seeds, needed: sum.needed + needed };
        }
        self.virtual_ms += other.virtual_ms;
        self.cpu_ms += other.cpu_ms;
        self.rows += other.rows;
        self.peak_memory_kb = self.peak_memory_kb.max(other.peak_memory_kb);
        other
            .failures
            .into_values()
            .chain(other.allowed.into_values())
            .for_each(|(done, count)| self.keep(done, count));
        self.unlisted += other.unlisted;
        self.unrun += other.unrun;
        self.gaps.extend(other.gaps);
    }

    /// Sets the policy, after the last seed was added.
    pub(crate) fn apply(&mut self, policy: Policy) {
        self.policy = policy;
        let is_allowed = |(_, (done, _)): &(_, (Done, u64))| {
            let totals = self.scenarios.get(&done.scenario);
            done.report.outcome == Outcome::Vacuous && totals.is_some_and(|totals| policy.allows_vacuous(totals))
        };
        (self.allowed, self.failures) = std::mem::take(&mut self.failures).into_iter().partition(is_allowed);
    }

    /// The warnings and errors of the policy.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.scenarios.iter().flat_map(|(name, one)| self.policy.findings(name, one)).collect()
    }

    /// Counts `count` failures like `done`; of the first of a kind what a screen needs is kept.
    fn keep(&mut self, done: Done, count: u64) {
        let key = (done.report.outcome, done.report.signature.clone());
        if let Some((first, known)) = self.failures.get_mut(&key) {
            *known += count;
            // A failure that is kept runs twice, so one without files may end before it.
            if first.directory.is_none() && done.directory.is_some() {
                *first = Done { report: for_screen(done.report), ..done };
            }
        } else if self.failures.len() < SIGNATURES {
            self.failures.insert(key, (Done { report: for_screen(done.report), ..done }, count));
        } else {
            self.unlisted += count;
        }
    }

    /// The failures in the order in which their outcomes decide the exit code, then the most frequent first.
    pub(super) fn worst_first(&self) -> Vec<&(Done, u64)> {
        let rank =
            |outcome| Outcome::ALL.iter().filter(|(other, ..)| Outcome::worst([outcome, *other]) != outcome).count();
        let mut failures: Vec<_> = self.failures.values().collect();
        failures.sort_by_key(|(done, count)| (rank(done.report.outcome), Reverse(*count)));
        failures
    }

    /// Seeds that did not pass.
    pub(crate) fn failed(&self) -> u64 {
        self.seeds - self.outcomes.get(&Outcome::Pass).copied().unwrap_or(0)
    }

    /// The outcome that names the exit code.
    pub(crate) fn worst(&self) -> Outcome {
        let gap = (!self.gaps.is_empty()).then_some(Outcome::Harness);
        let of_seeds =
            self.outcomes.keys().copied().filter(|outcome| *outcome != Outcome::Vacuous || !self.policy.allow_vacuous);
        let of_scenarios = self.scenarios.values().map(|one| self.policy.outcome(one));
        let idle = self.is_idle_exploration().then_some(Outcome::Vacuous);
        Outcome::worst(of_seeds.chain(of_scenarios).chain(gap).chain(idle))
    }

    /// Whether no added fault has had an effect, in too many runs for chance.
    fn is_idle_exploration(&self) -> bool {
        let runs: u64 = self.explored.iter().map(|depth| depth.runs).sum();
        let idle: u64 = self.explored.iter().map(|depth| depth.without_effect).sum();
        self.hunted.is_empty() && runs >= super::policy::ALL_VACUOUS_MIN && idle == runs
    }

    /// The line of `--format json`, with the fields of the object `more`.
    pub(super) fn json(
        &self,
        build: &str,
        command: &str,
        findings: Vec<Finding>,
        more: Option<serde_json::Value>,
    ) -> Result<String, serde_json::Error> {
        serde_json::to_string(&SummaryLine {
            v: 1,
            r#type: "summary",
            seeds: self.seeds,
            outcomes: &self.outcomes,
            cells: &self.cells,
            marks: &self.marks,
            oracles: &self.oracles,
            effects: &self.effects,
            virtual_ms: self.virtual_ms,
            cpu_ms: self.cpu_ms,
            build,
            command,
            findings,
            coverage: (!self.coverage.is_empty()).then(|| self.coverage.json()),
            explored: self.explored.clone(),
            hunted: &self.hunted,
            more,
        })
    }

    /// A line for each scenario that ran.
    pub(crate) fn by_scenario(&self) -> Vec<String> {
        let ran = self.scenarios.iter().filter(|(_, one)| one.seeds() > 0);
        ran.map(|(name, one)| one.line(name, self.policy)).collect()
    }

    /// [`Totals::by_scenario`] for one screen: of more than [`LISTED_SCENARIOS`], only those with a seed that did not pass.
    pub(crate) fn by_scenario_briefly(&self) -> Vec<String> {
        let all = self.by_scenario();
        if all.len() <= LISTED_SCENARIOS {
            return all;
        }
        let failed = self.scenarios.iter().filter(|(_, one)| one.failed() > 0);
        let mut lines: Vec<String> = failed.map(|(name, one)| one.line(name, self.policy)).collect();
        lines.push(format!("  {} of {} scenarios passed at every seed", all.len() - lines.len(), all.len()));
        lines
    }

    /// The lines of `--verbose`.
    pub(crate) fn details(&self) -> Vec<String> {
        [self.speed(), self.counts(), self.exempted(), self.reached(), self.coverage.lines(), self.missing()].concat()
    }

    /// The details that qualify the verdict.
    pub(crate) fn brief_details(&self) -> Vec<String> {
        // A hunt runs each scenario too seldom to say anything about its exemptions.
        let mut exempted = if self.hunted.is_empty() { self.exempted() } else { Vec::new() };
        if exempted.len() > LISTED_EXEMPTIONS {
            exempted = vec![format!("{} exemptions of oracles; --verbose lists them", exempted.len())];
        }
        exempted.iter_mut().for_each(|line| line.insert_str(0, "  "));
        [exempted, search::lines(&self.explored, &BTreeMap::new()), self.missing()].concat()
    }

    /// `5 seeds`, or `40 runs (3 vacuous)` of a hunt, in which such runs pass.
    pub(crate) fn extent(&self) -> String {
        let all = super::text::counted(self.seeds, self.unit());
        match self.hunted.values().map(|source| source.vacuous).sum::<u64>() {
            0 => all,
            vacuous => format!("{all} ({vacuous} vacuous)"),
        }
    }

    fn unit(&self) -> &'static str {
        if self.explored.is_empty() && self.hunted.is_empty() { "seed" } else { "run" }
    }

    fn speed(&self) -> Vec<String> {
        let unit = self.unit();
        let mut lines = Vec::new();
        let cpu_s = self.cpu_ms.max(1) as f64 / 1000.0;
        let passed = self.outcomes.get(&Outcome::Pass).copied().unwrap_or(0);
        if self.seeds > 0 {
            lines.push(format!(
                "{:.0} virtual s and {:.0} committed rows per CPU s, {:.0} passing {unit}s per core-hour, {} MB at most",
                self.virtual_ms as f64 / 1000.0 / cpu_s,
                self.rows as f64 / cpu_s,
                passed as f64 * 3600.0 / cpu_s,
                self.peak_memory_kb.div_ceil(1024),
            ));
        }
        lines.extend(search::lines(&self.explored, &self.hunted));
        lines
    }

    fn counts(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (what, counts) in [("oracles", &self.oracles), ("effects", &self.effects), ("marks", &self.marks)] {
            let counts = counts.iter().filter(|(_, count)| **count > 0);
            let counts: Vec<String> = counts.map(|(name, count)| format!("{name} {count}")).collect();
            if !counts.is_empty() {
                lines.push(format!("{what}: {}", counts.join(", ")));
            }
        }
        lines
    }

    fn exempted(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for ((scenario, oracle), Exemption { reason, seeds, needed }) in &self.exemptions {
            lines.push(match needed {
                0 => format!("unused exemption: {oracle} in {scenario} ({reason}); remove it from the scenario"),
                _ => format!("exempted: {oracle} in {needed} of {seeds} seeds of {scenario} ({reason})"),
            });
        }
        lines
    }

    /// The cells that ran, and the marks that no seed reached.
    fn reached(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (scenario, cells) in &self.cells {
            lines.extend(cell_lines(scenario, cells));
        }
        // Only a sweep of several scenarios that reaches some can be blamed for not reaching others.
        let is_of_several = self.scenarios.len() > 1 || self.has_generated;
        if is_of_several && self.marks.values().any(|count| *count > 0) {
            let never = self.marks.iter().filter(|(_, count)| **count == 0);
            let never: Vec<&str> = never.map(|(mark, _)| mark.as_str()).collect();
            if !never.is_empty() {
                lines.push(format!("never reached: {}", never.join("; ")));
            }
        }
        lines
    }

    fn missing(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.unrun > 0 {
            lines.push(format!("{} did not run", super::text::counted(self.unrun, "seed")));
        }
        if self.is_idle_exploration() {
            let why = "vacuous: no added fault met work. Faults end with the last step, so end the file with a WAIT FOR, \
                       or choose other `--faults`";
            lines.push(why.to_string());
        }
        lines.extend(self.gaps.iter().map(|gap| format!("missing: {gap}")));
        lines
    }
}

impl OfScenario {
    fn line(&self, name: &str, policy: Policy) -> String {
        format!("  {}: {}", crate::text::printable_line(name), Tally::of(&self.outcomes, self.allowed(policy)))
    }

    /// The number of its vacuous seeds that fail nothing.
    pub(super) fn allowed(&self, policy: Policy) -> u64 {
        if policy.allows_vacuous(self) { self.vacuous() } else { 0 }
    }

    fn add(&mut self, done: &Done) {
        let Done { report, seed, replay, .. } = done;
        self.file.clone_from(&done.file);
        *self.outcomes.entry(report.outcome).or_default() += 1;
        self.cpu_ms += report.cpu_ms;
        if report.outcome != Outcome::Pass {
            let example = Example { seed: *seed, signature: report.signature.clone(), replay: replay.clone() };
            if report.outcome == Outcome::Vacuous && self.pinned.contains(seed) {
                self.note_pinned(Some(example.clone()));
            }
            self.note(report.outcome, example);
        }
    }

    fn merge(&mut self, other: OfScenario) {
        if self.file.is_empty() {
            self.file = other.file;
        }
        add(&mut self.outcomes, &other.outcomes);
        self.cpu_ms += other.cpu_ms;
        other.examples.into_iter().for_each(|(outcome, example)| self.note(outcome, example));
        if self.pinned.is_empty() {
            self.pinned = other.pinned;
        }
        self.note_pinned(other.vacuous_pinned);
        self.unreviewed.extend(other.unreviewed);
        self.uncompared.extend(other.uncompared);
    }

    fn note_pinned(&mut self, vacuous: Option<Example>) {
        self.vacuous_pinned = self.vacuous_pinned.take().into_iter().chain(vacuous).min_by_key(|example| example.seed);
    }

    fn note(&mut self, outcome: Outcome, example: Example) {
        match self.examples.get(&outcome) {
            Some(known) if known.seed <= example.seed => {}
            _ => drop(self.examples.insert(outcome, example)),
        }
    }

    /// How many seeds ran.
    pub(crate) fn seeds(&self) -> u64 {
        self.outcomes.values().sum()
    }

    /// How many of them did not pass.
    pub(crate) fn failed(&self) -> u64 {
        self.seeds() - self.outcomes.get(&Outcome::Pass).copied().unwrap_or(0)
    }
}

fn add<K: Ord + Clone>(sum: &mut BTreeMap<K, u64>, part: &BTreeMap<K, u64>) {
    for (name, count) in part {
        match sum.get_mut(name) {
            Some(known) => *known += count,
            None => drop(sum.insert(name.clone(), *count)),
        }
    }
}

/// Without what only the files of the seed need.
fn for_screen(mut report: Report) -> Report {
    report.decisions.retain(|decision| decision.name.starts_with(DRAWN));
    Report {
        checkpoints: Vec::new(),
        history: BTreeMap::new(),
        result: Vec::new(),
        quoted_result: None,
        story: Vec::new(),
        fills: Vec::new(),
        receipt: Vec::new(),
        curves: Vec::new(),
        features: BTreeSet::new(),
        checks: Account::default(),
        resumes: Vec::new(),
        overruns: Vec::new(),
        chronicle: None,
        phases: Vec::new(),
        ..report
    }
}

/// A map whose keys are no text is a list of pairs in JSON.
pub(super) mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<K, V, S>(map: &BTreeMap<K, V>, serializer: S) -> Result<S::Ok, S::Error>
    where
        K: Serialize,
        V: Serialize,
        S: Serializer,
    {
        serializer.collect_seq(map)
    }

    pub(crate) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}

/// Cells that are listed one by one; of more only those that did not pass.
const LISTED_CELLS: usize = 24;

fn cell_lines(scenario: &str, cells: &BTreeMap<String, BTreeMap<Outcome, u64>>) -> Vec<String> {
    let seeds = |outcomes: &BTreeMap<Outcome, u64>| outcomes.values().sum::<u64>();
    let ran = cells.values().filter(|outcomes| seeds(outcomes) > 0).count();
    let (least, most) = (cells.values().map(seeds).min().unwrap_or(0), cells.values().map(seeds).max().unwrap_or(0));
    let each = if least == most { least.to_string() } else { format!("{least} to {most}") };
    let mut lines = vec![format!("cells of {scenario}: {ran} of {} ran, seeds of each: {each}", cells.len())];
    // A sweep that cannot have run all is not blamed for those that it did not.
    let could = cells.values().map(seeds).sum::<u64>() >= cells.len() as u64;
    let is_listed = |outcomes: &BTreeMap<Outcome, u64>| {
        let passed = outcomes.get(&Outcome::Pass).copied().unwrap_or(0);
        passed < seeds(outcomes) || (could && (cells.len() <= LISTED_CELLS || seeds(outcomes) == 0))
    };
    for (cell, outcomes) in cells.iter().filter(|(_, outcomes)| is_listed(outcomes)) {
        let told = if outcomes.is_empty() { "never ran".to_string() } else { super::text::outcomes(outcomes) };
        lines.push(format!("  {cell}: {told}"));
    }
    lines
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::outcome::report::Exempted;

    pub(in crate::report) fn done(seed: u64, outcome: Outcome, signature: &str) -> Done {
        let mut report = Report::failed(outcome, signature, "what");
        report.oracles.insert("raft".into(), 10);
        report.effects.insert("crashes".into(), 2);
        report.virtual_ms = 1500;
        report.cpu_ms = 20;
        if outcome == Outcome::Pass {
            report.signature.clear();
        }
        Done {
            scenario: "x".into(),
            file: "scenarios/x.toml".into(),
            seed,
            cell: None,
            report,
            directory: (outcome != Outcome::Pass).then(|| PathBuf::from("target/sim/1/x@3")),
            replay: format!("cargo sim replay x --seed {seed}"),
        }
    }

    #[test]
    fn the_lines_are_the_contract() {
        assert_eq!(
            done(2, Outcome::Pass, "").json().unwrap(),
            "{\"v\":1,\"type\":\"seed\",\"scenario\":\"x\",\"seed\":2,\"outcome\":\"pass\",\"fingerprint\":\"\",\
             \"virtual_ms\":1500,\"cpu_ms\":20,\"ops\":0,\"oracles\":{\"raft\":10},\"effects\":{\"crashes\":2}}"
        );
        assert_eq!(
            done(3, Outcome::Safety, "raft: two leaders").json().unwrap(),
            "{\"v\":1,\"type\":\"seed\",\"scenario\":\"x\",\"seed\":3,\"outcome\":\"safety\",\"fingerprint\":\"\",\
             \"virtual_ms\":1500,\"cpu_ms\":20,\"ops\":0,\"oracles\":{\"raft\":10},\"effects\":{\"crashes\":2},\
             \"signature\":\"raft: two leaders\",\"virtual_at_ms\":1500,\"run_dir\":\"target/sim/1/x@3\",\
             \"replay\":\"cargo sim replay x --seed 3\"}"
        );
        let mut summary = Totals::default();
        summary.add(done(2, Outcome::Pass, ""));
        summary.add(done(3, Outcome::Safety, "raft: two leaders"));
        assert_eq!(
            summary.json("b", "sim run", Vec::new(), None).unwrap(),
            "{\"v\":1,\"type\":\"summary\",\"seeds\":2,\"outcomes\":{\"pass\":1,\"safety\":1},\"marks\":{},\
             \"oracles\":{\"raft\":20},\"effects\":{\"crashes\":4},\"virtual_ms\":3000,\"cpu_ms\":40,\"build\":\"b\",\
             \"command\":\"sim run\"}"
        );
    }

    #[test]
    fn cells_are_counted_and_those_that_failed_or_never_ran_are_told() {
        let cells = |count: usize| (0..count).map(|at| (format!("cell {at:02}"), BTreeMap::new())).collect();
        let mut summary = Totals { cells: BTreeMap::from([("x".into(), cells(30))]), ..Totals::default() };
        let mut add = |seed: u64, outcome| {
            summary.add(Done { cell: Some(format!("cell {:02}", seed % 30)), ..done(seed, outcome, "s") });
            summary.details().into_iter().filter(|line| line.contains("cell")).collect::<Vec<_>>()
        };
        assert_eq!(add(1, Outcome::Pass), ["cells of x: 1 of 30 ran, seeds of each: 0 to 1"]);
        let mut lines = add(2, Outcome::Vacuous);
        assert_eq!(lines[1..], ["  cell 02: 1 failed (vacuous)"]);
        for seed in 3..=31 {
            lines = add(seed, Outcome::Pass);
        }
        assert_eq!(lines, ["cells of x: 30 of 30 ran, seeds of each: 1 to 2", "  cell 02: 1 failed (vacuous)"]);
        let json = summary.json("b", "c", Vec::new(), None).unwrap();
        assert!(json.contains("\"cells\":{\"x\":{\"cell 00\":{\"pass\":1},\"cell 01\":{\"pass\":2},"), "{json}");
        let mut few = Totals { cells: BTreeMap::from([("x".into(), cells(2))]), ..Totals::default() };
        for seed in [0, 30, 60] {
            few.add(Done { cell: Some("cell 00".into()), ..done(seed, Outcome::Pass, "") });
        }
        let lines: Vec<String> = few.details().into_iter().filter(|line| line.starts_with("  cell")).collect();
        assert_eq!(lines, ["  cell 00: 3 passed", "  cell 01: never ran"]);
    }

    #[test]
    fn situations_that_no_seed_came_to_are_told_where_some_were_reached() {
        let mut summary = Totals::default();
        let mut add = |scenario: &str, reached: &str| {
            let mut done = Done { scenario: scenario.into(), ..done(1, Outcome::Pass, "") };
            done.report.marks =
                ["an election", "a resumed fill"].map(|mark| (mark.into(), u64::from(mark == reached))).into();
            summary.add(done);
            summary.details().into_iter().filter(|line| line.starts_with("never reached")).collect::<Vec<_>>()
        };
        assert_eq!(add("x", "an election"), [""; 0], "one scenario need not come to all");
        assert_eq!(add("y", "an election"), ["never reached: a resumed fill"]);
        assert_eq!(add("z", "a resumed fill"), [""; 0]);
    }

    #[test]
    fn exemptions_are_told_and_those_that_excuse_nothing_are_told_apart() {
        let mut summary = Totals::default();
        for seed in 1..=3 {
            let mut done = done(seed, Outcome::Pass, "");
            let exempted = |findings, reason: &str| Exempted { reason: reason.into(), findings, ..Exempted::default() };
            done.report.exempted.insert("liveness".into(), exempted(seed / 3, "the storm has no end"));
            done.report.exempted.insert("raft".into(), exempted(0, "who knows"));
            summary.add(done);
        }
        let lines = summary.details();
        assert!(
            lines.contains(&"exempted: liveness in 1 of 3 seeds of x (the storm has no end)".to_string()),
            "{lines:?}"
        );
        let idle = "unused exemption: raft in x (who knows); remove it from the scenario";
        assert!(lines.contains(&idle.to_string()), "{lines:?}");
    }

    #[test]
    fn parts_that_were_written_and_read_add_up_to_the_whole() {
        let cells = |part: &mut Totals| {
            part.cells.insert("x".into(), [("a".into(), BTreeMap::new()), ("b".into(), BTreeMap::new())].into());
            part.scenarios.insert("never".into(), OfScenario::default());
        };
        let (mut whole, mut parts) = (Totals::default(), [Totals::default(), Totals::default()]);
        cells(&mut whole);
        parts.iter_mut().for_each(cells);
        for seed in (1..=9).rev() {
            let (outcome, signature) = match seed {
                2 | 5 => (Outcome::Safety, "raft: two leaders"),
                7 => (Outcome::Panic, "panic"),
                _ => (Outcome::Pass, ""),
            };
            let mut one = Done { cell: (seed % 3 == 0).then(|| "b".into()), ..done(seed, outcome, signature) };
            one.report.marks.insert("a leader was lost".into(), seed % 2);
            one.report.exempted.insert("liveness".into(), Exempted { reason: "r".into(), ..Exempted::default() });
            parts[(seed % 2) as usize].add(one.clone());
            whole.add(one);
        }
        let mut merged = Totals::default();
        for part in parts {
            let text = serde_json::to_string(&part).unwrap();
            let read: Totals = serde_json::from_str(&text).unwrap();
            assert_eq!(read, part);
            merged.merge(read);
        }
        assert_eq!(merged.scenarios["x"].examples[&Outcome::Safety].seed, 2);
        assert_eq!((merged.scenarios["x"].seeds(), merged.scenarios["x"].failed()), (9, 3));
        // Which one is shown of several that failed alike depends on who came first.
        let counts = |summary: &Totals| summary.failures.values().map(|(_, count)| *count).collect::<Vec<_>>();
        assert_eq!(counts(&merged), counts(&whole));
        let without = |summary: Totals| Totals { failures: BTreeMap::new(), ..summary };
        assert_eq!(without(merged.clone()), without(whole));
        assert_eq!(merged.worst(), Outcome::Safety);
        let gap = Totals { gaps: vec!["part 3/3 of cargo sim run".into()], ..Totals::default() };
        assert_eq!(gap.worst(), Outcome::Harness);
        merged.merge(gap);
        assert_eq!(merged.details().last().unwrap(), "missing: part 3/3 of cargo sim run");
    }

    #[test]
    fn ten_thousand_failures_take_no_more_room_than_a_hundred() {
        let mut summary = Totals::default();
        for seed in 0..10_000 {
            summary.add(done(seed, Outcome::Panic, &format!("panic {}", seed % 150)));
        }
        assert_eq!(summary.failures.len(), SIGNATURES);
        let listed: u64 = summary.failures.values().map(|(_, count)| count).sum();
        assert_eq!(listed + summary.unlisted, 10_000);
        assert_eq!((summary.failed(), summary.worst()), (10_000, Outcome::Panic));
    }

    #[test]
    fn a_brief_summary_of_many_scenarios_names_only_those_that_failed() {
        let mut summary = Totals::default();
        for at in 0..=LISTED_SCENARIOS {
            assert_eq!(summary.by_scenario_briefly(), summary.by_scenario());
            let outcome = if at == 3 { Outcome::Panic } else { Outcome::Pass };
            summary.add(Done { scenario: format!("s{at}"), ..done(1, outcome, "") });
        }
        assert_eq!(
            summary.by_scenario_briefly(),
            ["  s3: 1 failed (panic)", "  12 of 13 scenarios passed at every seed"]
        );
    }
}
