//! The search: it applies the edits of each pass in turn and keeps those after which the scenario still fails.
//!
//! It runs nothing itself. Its decisions depend only on what [`Test`] answers, and not on time or the number of jobs.

use std::collections::{BTreeSet, VecDeque};

use super::goal::Goal;
use super::parts::{Size, remove_orphans};
use super::passes::{self, Edit};
use crate::hash::Hash128;
use crate::outcome::injected::InjectedFault;
use crate::reduce::trials::Halt;
use crate::run::script::Script;
use crate::scenario::period::Period;
use crate::scenario::{Scenario, write};

/// Other schedules that are tried to learn how often the best scenario fails.
const SAMPLES: usize = 4;

/// By the number of those that failed: the schedules that a candidate gets before it is rejected.
const SCHEDULES: [usize; SAMPLES + 1] = [4, 3, 2, 2, 1];

/// The schedules that a candidate gets in the first round, before anything is measured.
const FIRST_SCHEDULES: usize = 2;

/// A scenario of this size is easy to read. It is not made smaller at the cost of failing less often.
const SMALL: Size = Size { faults: 3, statements: 12 };

/// A candidate is stopped when it has not failed by twice the time of the best one and this many milliseconds.
const SLACK_MS: u64 = 10_000;

/// What a failing run showed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Seen {
    /// The virtual time of the failure.
    pub at_ms: u64,
    /// The steps and statements up to it.
    pub script: Script,
    /// The faults up to it.
    pub faults: Vec<InjectedFault>,
}

/// A scenario that has the failure.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// The scenario.
    pub scenario: Scenario,
    /// The seed at which it fails.
    pub seed: u64,
    /// How it failed.
    pub seen: Seen,
}

/// One run to be made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt<'a> {
    /// What is run.
    pub scenario: &'a Scenario,
    /// The schedule.
    pub seed: u64,
    /// The virtual time at which it counts as passed.
    pub until: Option<Period>,
}

/// Runs candidates.
pub(crate) trait Test {
    /// The position of the first attempt that has the failure, and what it showed.
    fn first(&self, attempts: &[Attempt<'_>]) -> Result<Option<(usize, Seen)>, Halt>;

    /// How many candidates are worth preparing at a time.
    fn width(&self) -> usize {
        1
    }

    /// Hears which pass runs, and the best scenario so far.
    fn progress(&self, _pass: &str, _best: &Found) {}
}

/// The state of a search.
pub(crate) struct Search<'a> {
    /// The smallest scenario so far.
    pub best: Found,
    goal: &'a Goal,
    test: &'a dyn Test,
    /// Runs that did not fail: the hash of the scenario's text, and the seed.
    passed: BTreeSet<(u128, u64)>,
    /// The hashes of all scenarios that were the best one. The search never returns to one, so it ends.
    visited: BTreeSet<u128>,
    /// Seeds other than the best one's. Those that failed before come first.
    seeds: Vec<u64>,
    schedules: usize,
    /// The best scenario failed under at least half of the schedules that were last sampled.
    is_robust: bool,
}

impl<'a> Search<'a> {
    /// A search that starts from `best`.
    pub(crate) fn new(best: Found, goal: &'a Goal, test: &'a dyn Test) -> Search<'a> {
        let visited = write::to_toml(&best.scenario).iter().map(|text| Hash128::of(text.as_bytes())).collect();
        let seeds = (1..=4 * SAMPLES as u64).collect();
        Search {
            best,
            goal,
            test,
            passed: BTreeSet::new(),
            visited,
            seeds,
            schedules: FIRST_SCHEDULES,
            is_robust: false,
        }
    }

    /// Runs rounds of all passes, each with smaller bites, until one changes nothing. After a halt `best` is valid.
    pub(crate) fn run(&mut self) -> Result<(), Halt> {
        let mut insists = false;
        for round in 0.. {
            let before = self.visited.len();
            for pass in passes::ALL.iter().filter(|pass| pass.from_round <= round && (pass.counts || !insists)) {
                self.test.progress(pass.name, &self.best);
                self.apply(pass.name, (pass.edits)(&self.best, self.goal, round).into())?;
            }
            if self.visited.len() > before {
                insists = false;
                self.measure()?;
            } else if round >= passes::LAST_ROUND {
                // A failure that depends on the schedule gets one more round with more schedules.
                if insists || self.schedules == 1 {
                    break;
                }
                (insists, self.schedules) = (true, 2 * self.schedules);
            }
        }
        Ok(())
    }

    /// Tries each edit once, on what is the best scenario at its turn.
    fn apply(&mut self, pass: &str, mut edits: VecDeque<Edit>) -> Result<(), Halt> {
        while !edits.is_empty() {
            let made = edits.iter().enumerate().filter_map(|(at, edit)| Some((at, self.candidate(edit)?)));
            let candidates: Vec<(usize, (Scenario, u128))> = made.take(self.test.width().max(1)).collect();
            let Some((last, _)) = candidates.last() else { break };
            let (mut attempts, mut origins) = (Vec::new(), Vec::new());
            for (at, (scenario, hash)) in &candidates {
                for seed in self.untried(*hash) {
                    attempts.push(Attempt { scenario, seed, until: Some(self.until()) });
                    origins.push((*at, *hash));
                }
            }
            let found = self.test.first(&attempts)?;
            // Only what a single job would have run is remembered.
            let passed = found.as_ref().map_or(attempts.len(), |(at, _)| *at);
            self.passed.extend((0..passed).map(|at| (origins[at].1, attempts[at].seed)));
            let Some((at, seen)) = found else {
                edits.drain(..=*last);
                continue;
            };
            edits.drain(..=origins[at].0);
            if self.must_stay_robust() && !self.fails_again(attempts[at])? {
                self.passed.extend(self.untried(origins[at].1).into_iter().map(|seed| (origins[at].1, seed)));
                continue;
            }
            self.visited.insert(origins[at].1);
            self.best = Found { scenario: attempts[at].scenario.clone(), seed: attempts[at].seed, seen };
            self.test.progress(pass, &self.best);
        }
        Ok(())
    }

    fn must_stay_robust(&self) -> bool {
        let size = Size::of_scenario(&self.best.scenario, self.best.seed, self.goal.profile);
        self.is_robust && size.faults <= SMALL.faults && size.statements <= SMALL.statements
    }

    /// Whether a candidate that has failed does so under one of two other schedules too.
    fn fails_again(&self, failed: Attempt<'_>) -> Result<bool, Halt> {
        let others = self.seeds.iter().copied().filter(|seed| *seed != failed.seed).take(2);
        Ok(self.test.first(&others.map(|seed| Attempt { seed, ..failed }).collect::<Vec<_>>())?.is_some())
    }

    /// The best scenario after `edit`, with the hash of its text. None if it is not worth a run.
    fn candidate(&self, edit: &Edit) -> Option<(Scenario, u128)> {
        let before = &self.best.scenario;
        let mut after = before.clone();
        edit(&mut after, &self.best);
        if after == *before {
            return None;
        }
        remove_orphans(before, &mut after);
        let text = write::to_toml(&after).ok()?;
        let hash = Hash128::of(text.as_bytes());
        let is_new = !self.visited.contains(&hash) && !self.untried(hash).is_empty();
        let is_valid = || Scenario::parse(&text, &after.name, &after.name, &after.directory).is_ok();
        (is_new && self.goal.allows(before, &after) && is_valid()).then_some((after, hash))
    }

    /// The seeds that a candidate is to be run with.
    fn untried(&self, hash: u128) -> Vec<u64> {
        let others = self.seeds.iter().copied().filter(|seed| *seed != self.best.seed);
        let seeds = std::iter::once(self.best.seed).chain(others).take(self.schedules);
        seeds.filter(|seed| !self.passed.contains(&(hash, *seed))).collect()
    }

    fn until(&self) -> Period {
        Period::ms(2 * self.best.seen.at_ms + SLACK_MS)
    }

    /// Learns how much the failure depends on the schedule.
    fn measure(&mut self) -> Result<(), Halt> {
        self.test.progress("trying other schedules", &self.best);
        let others = self.seeds.iter().copied().filter(|seed| *seed != self.best.seed).take(SAMPLES);
        let attempt = |seed| Attempt { scenario: &self.best.scenario, seed, until: Some(self.until()) };
        let attempts: Vec<Attempt<'_>> = others.map(attempt).collect();
        let (mut failed, mut rest) = (Vec::new(), attempts.as_slice());
        while let Some((at, _)) = self.test.first(rest)? {
            failed.push(rest[at].seed);
            rest = &rest[at + 1..];
        }
        (self.schedules, self.is_robust) = (SCHEDULES[failed.len()], 2 * failed.len() >= SAMPLES);
        self.seeds.sort_by_key(|seed| !failed.contains(seed));
        Ok(())
    }
}
