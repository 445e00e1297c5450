//! Turns the best scenario into a regression test: a file that fails now, and passes once the bug is fixed.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use super::goal::Goal;
use super::parts::{Size, faults, retain_everywhere};
use super::passes::without_faults;
use super::search::Found;
use super::{Error, Lab, safety_oracles};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::reduce::trials::Halt;
use crate::run::Setup;
use crate::scenario::fault::{Death, Fault, Profile};
use crate::scenario::folders::move_to;
use crate::scenario::steps::{all_steps, fault_of};
use crate::scenario::target::Target;
use crate::scenario::{self, Action, Exempt, Scenario};
use crate::text::printable_line;

/// The result is run with the seeds from 1 to this.
pub(crate) const SCHEDULES: u64 = 20;

/// A scenario file that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shrunk {
    /// The size of the seed's plan.
    pub before: Size,
    /// The size of the file.
    pub after: Size,
    /// The seed that the file pins.
    pub seed: u64,
    /// The profile that the file must be run with.
    pub profile: Profile,
    /// How it ended under other schedules.
    pub tally: Tally,
    /// Why the search or the last runs stopped early.
    pub halt: Option<Halt>,
    /// What the user should know about the file.
    pub notes: Vec<String>,
    /// It names data files, by paths relative to its folder.
    pub has_data: bool,
}

/// How the runs with the seeds from 1 on ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// The runs that were made. Fewer than 20 if the time was over.
    pub runs: u64,
    /// Those that had the failure.
    pub failed: u64,
    /// Those that had another failure.
    pub failed_differently: u64,
}

/// Writes `best` to `file`, which must not exist, and runs that file. The other schedules get `time`.
pub(crate) fn write(
    lab: &Lab<'_>,
    best: Found,
    mut halt: Option<Halt>,
    time: Duration,
    file: &Path,
) -> Result<Shrunk, Error> {
    let Found { mut scenario, mut seed, .. } = best;
    let goal = Goal { profile: needed_profile(&scenario, lab.goal.profile), ..lab.goal.clone() };
    let mut notes = kept_for_the_expectation(&goal, &scenario);
    scenario.expect.may_idle = without_faults(&scenario) != scenario || !scenario.rules.is_empty();
    claim_deaths(&mut scenario);
    lab.trials.allow(None);
    lab.trials.status("checking that the scenario can pass");
    let doubt = probe(lab, &mut scenario, seed).map_err(|stopped| halt.get_or_insert(stopped).clone());

    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    move_to(&mut scenario, folder).map_err(Halt::Broken)?;
    scenario.name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    scenario.title = title(lab);
    let text = |scenario: &Scenario, seed, tally| {
        let goal = header(lab, tally, goal.profile);
        scenario::write::to_toml(&Scenario { goal, seeds: [seed].into(), ..scenario.clone() }).map_err(Halt::Broken)
    };
    let shown = file.display().to_string();
    let unread = |problems: scenario::position::Problems| Halt::Broken(problems.to_string());
    let parsed =
        Scenario::parse(&text(&scenario, seed, Tally::default())?, &shown, &scenario.name, &scenario.directory);
    let parsed = parsed.map_err(unread)?;
    let line = goal.line.and_then(|line| Some(lines(&parsed)[lines(&scenario).iter().position(|own| *own == line)?]));
    let profile = goal.profile;
    let allows_slow = lab.kept.plan.allows_slow;
    let run = |scenario: &Scenario, seed| {
        let setup = lab.kept.setup(Plan { allows_slow, ..Plan::resolve_as(scenario, seed, profile) }, None);
        Setup { directory: parsed.directory.clone(), ..setup }
    };

    lab.trials.allow(Some(time));
    lab.trials.status(format!("running the result under {SCHEDULES} schedules"));
    let reports = lab.trials.run_some((1..=SCHEDULES).map(|seed| run(&parsed, seed)).collect());
    let in_file = Goal { line, ..goal.clone() };
    let mut tally = Tally::default();
    let mut others: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (report, other) in reports.into_iter().zip(1..) {
        let Ok(report) = report.map_err(|stopped| halt.get_or_insert(stopped).clone()) else { break };
        tally.runs += 1;
        if in_file.is_met(&report) {
            seed = if tally.failed == 0 { other } else { seed };
            tally.failed += 1;
        } else if !matches!(report.outcome, Outcome::Pass | Outcome::Vacuous) {
            tally.failed_differently += 1;
            others.entry(report.signature).or_default().push(other);
        }
    }
    notes.extend(likelier_failure(&others, tally));
    create(file, &text(&scenario, seed, tally)?)?;

    lab.trials.allow(None);
    let written = Scenario::read(file, &shown).map_err(unread)?;
    match lab.trials.run_one(run(&written, seed)) {
        Ok(report) if in_file.is_met(&report) => {}
        Ok(report) => {
            let ended = if report.signature.is_empty() { "pass" } else { &report.signature };
            return Err(Halt::Broken(format!("{shown} was written, but its run ends with \"{ended}\"")).into());
        }
        Err(stopped) => halt = Some(stopped),
    }
    if tally.failed + tally.failed_differently == tally.runs {
        notes.extend(doubt.ok().flatten());
    }
    let (before, after) = (Size::of_resolved(&lab.kept.plan), Size::of_scenario(&written, seed, profile));
    let plan = Plan::resolve_as(&written, seed, profile);
    let has_data = !plan.loads().is_empty() || plan.cluster.store.is_some();
    Ok(Shrunk { before, after, seed, profile, tally, halt, notes, has_data })
}

/// Points to a signature that is more frequent than the wanted one. `others` has the seeds of each.
pub(super) fn likelier_failure(others: &BTreeMap<String, Vec<u64>>, tally: Tally) -> Option<String> {
    let (signature, seeds) = others.iter().max_by_key(|(_, seeds)| seeds.len())?;
    let seed = seeds.first().filter(|_| seeds.len() as u64 > tally.failed)?;
    Some(format!(
        "more schedules end with \"{signature}\". That may shrink further: replay the file with --seed {seed}"
    ))
}

/// A profile matters only to storms, and `unbounded` also to what the cluster need not survive.
fn needed_profile(scenario: &Scenario, profile: Profile) -> Profile {
    let has_damage = faults(scenario).into_iter().any(|fault| fault.properties().needs_replicas());
    let matters = !scenario.storms.is_empty() || profile == Profile::Unbounded && has_damage;
    if matters { profile } else { Profile::Default }
}

fn kept_for_the_expectation(goal: &Goal, scenario: &Scenario) -> Vec<String> {
    let grounds = goal.grounds(scenario);
    let relations = Vec::from_iter(grounds.relations).join(", ");
    let kept = match (grounds.needs_faults, grounds.is_monotone) {
        (true, _) => "the faults and writes before the failure were kept".to_string(),
        (false, false) if !relations.is_empty() => format!("the statements that change {relations} were kept"),
        _ => return Vec::new(),
    };
    vec![format!("{kept}: without them a correct engine might not meet the expectation that failed")]
}

/// Claims the deaths that are certain, so that the test turns vacuous if they stop happening.
fn claim_deaths(scenario: &mut Scenario) {
    let is_certain = |death: &Death| matches!(death.target, Target::Node(_) | Target::EveryNode | Target::RandomNode);
    let first = all_steps(&scenario.steps).into_iter().find_map(fault_of);
    let claim = match first.filter(|_| scenario.rules.is_empty() && scenario.storms.is_empty()) {
        Some(Fault::PowerLoss(death)) if is_certain(death) => "a node lost power",
        Some(Fault::Crash(death)) if is_certain(death) => "a process crashed",
        _ => "",
    };
    scenario.expect.happened.extend(claim.parse().ok());
}

/// Runs the scenario past its failure, and exempts the oracles that would then have nothing to check.
///
/// Returns a doubt if that run does not reach its end: then nothing shows that a fixed engine passes.
fn probe(lab: &Lab<'_>, scenario: &mut Scenario, seed: u64) -> Result<Option<String>, Halt> {
    let oracles = safety_oracles();
    let has_ended = |report: &Report| matches!(report.outcome, Outcome::Pass | Outcome::Vacuous);
    let mut probed = scenario.clone();
    probed.expect.holds.clear();
    probed.expect.happened.retain(|claim| Some(claim.text.as_str()) != lab.goal.claim());
    retain_everywhere(&mut probed, &|step| Some(step.id()) != lab.goal.line);
    let (mut report, mut doubt) = (lab.run_without(&oracles, &probed, seed)?, None);
    if !has_ended(&report) {
        doubt = (!lab.goal.is_expectation() && !lab.goal.is_met(&report)).then(|| {
            format!(
                "no run of this scenario passed. With the oracles off it ends with \"{}\", which the same bug may \
                 cause. Check that the scenario passes once the bug is fixed",
                report.signature
            )
        });
        probed = without_faults(&probed);
        report = lab.run_without(&oracles, &probed, seed)?;
    }
    // The run says which of the oracles without a finding were due and checked nothing.
    let idle = match has_ended(&report) {
        true => {
            let has_found = |oracle: &&str| report.exempted.get(*oracle).is_some_and(|one| one.findings > 0);
            let found: Vec<&str> = oracles.iter().copied().filter(has_found).collect();
            let report = lab.run_without(&found, &probed, seed)?;
            report.failure.filter(|_| report.outcome == Outcome::Vacuous).unwrap_or_default().what
        }
        false => String::new(),
    };
    let failed = lab.kept.repro.report.failure.as_ref().map_or("", |failure| failure.oracle.as_str());
    let idle = oracles.iter().filter(|oracle| **oracle != failed && idle.contains(&format!("the oracle {oracle} ")));
    let reason = "this scenario gives it nothing to check";
    scenario.expect.exempt.extend(idle.map(|oracle| Exempt { oracle: oracle.to_string(), reason: reason.to_string() }));
    Ok(doubt)
}

/// The lines of all steps and `holds` queries, in order.
fn lines(scenario: &Scenario) -> Vec<u32> {
    // Steps inside of a `repeat` may share its line, and the `repeat` itself never fails.
    let steps = scenario.listed_steps().into_iter().filter(|step| !matches!(step.action, Action::Repeat { .. }));
    steps.map(|step| step.id()).chain(scenario.expect.holds.iter().map(|held| held.line)).collect()
}

/// What failed, without the line and the name of the original scenario.
fn title(lab: &Lab<'_>) -> String {
    let report = &lab.kept.repro.report;
    let what = report.failure.as_ref().and_then(|failure| failure.what.split_once(": ")?.1.lines().next());
    printable_line(&match what.filter(|_| lab.goal.line.is_some()) {
        Some(what) => format!("{}: {what}", report.outcome),
        None => report.signature.clone(),
    })
    .to_string()
}

/// The first comment. It has the same number of lines for every tally, so that no step moves.
fn header(lab: &Lab<'_>, tally: Tally, profile: Profile) -> String {
    let repro = &lab.kept.repro;
    let schedules = match tally {
        Tally { runs: 0, .. } => "Other schedules were not tried.".to_string(),
        Tally { runs, failed, .. } => {
            format!("With the bug it fails under {failed} of {runs} schedules (--seeds 1..{runs}).")
        }
    };
    let profile =
        if profile == Profile::Default { String::new() } else { format!(" Run it with --profile {profile}.") };
    format!(
        "A regression test that `sim shrink` made of {} with seed {}.\nGoal: the run passes, without the failure in \
         the title.\n{schedules}{profile}",
        printable_line(&repro.scenario),
        repro.seed
    )
}

fn create(file: &Path, text: &str) -> Result<(), Halt> {
    let written = std::fs::File::create_new(file).and_then(|mut new| new.write_all(text.as_bytes()));
    // The result took minutes to find: it is printed rather than lost.
    written.map_err(|err| Halt::Broken(format!("{text}\nerror: {} cannot be written: {err}", file.display())))
}
