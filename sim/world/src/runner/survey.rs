//! Runs all seeds, groups their failures, and decides whether the test passes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use super::launch::{Ended, Launcher, Tally};
use super::program::Program;
use super::recipe::Recipe;
use super::report::{self, Passed};
use super::settings::Settings;
use super::shrink::shrink;
use crate::sweep::pool;

/// One of this many passing runs is repeated, starting with the first.
const REPEAT_EVERY: usize = 50;
/// The default sweep stops after this many failing runs.
const FAILURES_MAX: u64 = 3;
/// Further kinds of failures are reported as they were found.
const SHRUNK_KINDS_MAX: usize = 5;
/// The replays of a failure, if runs need not repeat.
const REPLAYS: usize = 5;

#[derive(Default)]
struct Survey {
    runs: u64,
    failures: u64,
    tally: Tally,
    /// The failures by their signature.
    groups: BTreeMap<String, Group>,
    /// The difference of the first passing run that did not repeat.
    unrepeatable: Option<String>,
    /// Why the later seeds did not run.
    stop: Option<String>,
}

struct Group {
    seeds: Vec<u64>,
    shortest: Ended,
}

/// Sweeps the calling test. The error is the report.
pub(super) fn run(settings: &Settings) -> Result<Passed, String> {
    let program = Program::current("check")?;
    let launcher =
        Launcher { program: &program, timeout: settings.timeout, records_events: false, updates_snapshots: false };
    let mut survey = Survey::take(launcher, settings, settings.jobs)?;

    // One whole run proposes each snapshot. Others would overwrite it.
    let updating = Launcher { updates_snapshots: true, ..launcher };
    let mut is_accepted = false;
    for group in survey.groups.values().filter(|group| group.shortest.is_snapshot_difference()) {
        is_accepted |= !updating.run(group.shortest.recipe.clone())?.is_snapshot_difference();
    }

    // The user has told insta to accept differences. The runs that stopped at one still have to finish.
    if is_accepted {
        survey = Survey::take(updating, settings, 1)?;
    }
    survey.verdict(launcher, settings)
}

impl Survey {
    fn take(launcher: Launcher<'_>, settings: &Settings, jobs: usize) -> Result<Survey, String> {
        let must_stop = AtomicBool::new(false);
        let recipes = settings.recipes()?.enumerate().take_while(|_| !must_stop.load(Ordering::Relaxed));
        let work = |position: usize, recipe: Recipe| {
            let ended = launcher.run(recipe)?;
            // Each further endless run would take the whole timeout.
            if ended.timed_out {
                must_stop.store(true, Ordering::Relaxed);
            }
            let is_repeated =
                !settings.allows_unrepeatable && position.is_multiple_of(REPEAT_EVERY) && ended.told.failure.is_none();
            let difference = if is_repeated { repeat(launcher, &ended)? } else { None };
            Ok((ended, difference))
        };

        // Results are added in the order of the seeds, so the number of jobs does not change the report.
        let mut survey = Survey::default();
        let mut early = BTreeMap::new();
        let mut error = None;
        let hear = |(position, result)| {
            early.insert(position as u64, result);
            while survey.stop.is_none()
                && let Some(result) = early.remove(&survey.runs)
            {
                match result {
                    Ok((ended, difference)) => survey.add(ended, difference, settings),
                    Err(err) => error = Some(err),
                }
            }
            must_stop.fetch_or(survey.stop.is_some() || error.is_some(), Ordering::Relaxed);
        };
        pool::each(jobs, recipes, |(position, recipe)| (position, work(position, recipe)), hear);
        error.map_or(Ok(survey), Err)
    }

    fn add(&mut self, ended: Ended, difference: Option<String>, settings: &Settings) {
        self.runs += 1;
        self.tally.add(ended.told.tally.clone());
        self.unrepeatable = self.unrepeatable.take().or(difference);

        self.failures += u64::from(ended.told.failure.is_some() && !ended.is_snapshot_difference());
        if ended.timed_out {
            self.stop = Some("The sweep stopped at the run that did not end.".to_string());
        } else if self.failures == FAILURES_MAX && settings.seeds.is_none() {
            self.stop =
                Some(format!("The sweep stopped after {FAILURES_MAX} failures. With SEEDBED_SEEDS it continues."));
        }

        let Some(signature) = ended.signature() else { return };
        let group =
            self.groups.entry(signature).or_insert_with(|| Group { seeds: Vec::new(), shortest: ended.clone() });
        group.seeds.push(ended.recipe.seed);
        // A pinned run may lack steps, so it must not be the one that proposes a snapshot.
        let rank = |run: &Ended| (run.recipe.kept.is_some(), run.told.steps.len(), run.recipe.clone());
        if rank(&ended) < rank(&group.shortest) {
            group.shortest = ended;
        }
    }

    fn verdict(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Passed, String> {
        let mut groups = Vec::from_iter(self.groups.into_values());
        groups.iter_mut().for_each(|group| group.seeds.sort_unstable());
        groups.sort_by_key(|group| group.seeds[0]);

        let mut sections = Vec::new();
        for (position, Group { seeds, shortest }) in groups.into_iter().enumerate() {
            let (ended, mut account) = if shortest.timed_out {
                (shortest, "an endless run is not shrunk".to_string())
            } else if shortest.is_snapshot_difference() {
                (shortest, "a snapshot difference is not shrunk".to_string())
            } else if position >= SHRUNK_KINDS_MAX {
                (shortest, format!("only the first {SHRUNK_KINDS_MAX} kinds of failures are shrunk"))
            } else {
                shrink(launcher, shortest, settings.shrink_runs)?
            };
            if settings.allows_unrepeatable {
                account += &recurrence(launcher, &ended)?;
            }
            sections.push(report::failure(launcher.program, &ended, &account, &seeds, self.runs));
            if !ended.timed_out && !settings.allows_unrepeatable {
                sections.extend(repeat(launcher, &ended)?);
            }
        }
        sections.extend(self.unrepeatable);
        sections.extend(self.stop);

        if sections.is_empty() && !settings.allows_vacuous {
            sections.extend(report::missed_goals(&self.tally, self.runs));
        }
        if sections.is_empty() { Ok(Passed::of_sweep(self.runs, self.tally)) } else { Err(sections.join("\n\n")) }
    }
}

/// A further line for the report, which says how often a failure comes back.
fn recurrence(launcher: Launcher<'_>, failed: &Ended) -> Result<String, String> {
    let mut replays = 0;
    let mut same = 0;
    while replays < REPLAYS {
        let replay = launcher.run(failed.recipe.clone())?;
        replays += 1;
        same += usize::from(replay.signature() == failed.signature());
        // Each further endless run would take the whole timeout.
        if replay.timed_out {
            break;
        }
    }
    Ok(format!("\nthe failure came back in {same} of {replays} replays"))
}

/// Runs a recipe again. Describes the difference, if there is one.
fn repeat(launcher: Launcher<'_>, first: &Ended) -> Result<Option<String>, String> {
    const ATTEMPTS: usize = 8;
    let outcome = |run: &Ended| (run.told.fingerprint.clone(), run.signature());
    let second = launcher.run(first.recipe.clone())?;
    if outcome(&second) == outcome(first) {
        return Ok(None);
    }

    // Neither run has its events. Two recorded ones may agree by chance.
    if !second.timed_out {
        let recording = Launcher { records_events: true, ..launcher };
        let one = recording.run(first.recipe.clone())?;
        for _ in 0..ATTEMPTS {
            let other = recording.run(first.recipe.clone())?;
            if outcome(&one) != outcome(&other) {
                return Ok(Some(report::difference(launcher.program, &one, &other)));
            }
        }
    }
    Ok(Some(report::difference(launcher.program, first, &second)))
}
