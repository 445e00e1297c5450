//! The next run of each source of a hunt. It starts no worker.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::schedule::{Source, Turns};
use crate::draw::Draws;
use crate::explore::queue::{Queue, Taken};
use crate::explore::tolerance;
use crate::explore::trial::{Explorer, Found, Trial};
use crate::fuzz::Generator;
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::scenario::Scenario;
use crate::sweep::seeds::{END, Shard};

/// The CPU time that the first faults of one explored run get. Then another run is explored.
const TRIALS_MS: u64 = 4_000;
/// The most first faults of one explored run.
const TRIALS_MAX: u64 = 12;
/// One in so many first faults is followed by second ones.
const DEEPER_EVERY: u64 = 4;
/// The second faults that follow it.
const SECOND_TRIALS: u64 = 2;

/// What a job does next.
#[derive(Debug)]
pub struct Task<'a> {
    /// The run.
    pub run: Run<'a>,
    /// The index of the written scenario that pays for it.
    pub scenario: Option<usize>,
}

/// A run of a hunt.
#[derive(Debug)]
pub enum Run<'a> {
    /// A seed as it is.
    Plain(Origin<'a>, u64),
    /// A seed whose points are listed for trials.
    Base(Origin<'a>, u64),
    /// A trial of such a seed.
    Trial {
        /// The seed's explorer.
        explorer: Arc<Explorer<'a>>,
        /// The faults.
        trial: Trial,
        /// The class of the last one.
        class: String,
        /// Whether its points are listed for second faults.
        goes_deeper: bool,
    },
}

/// Where a scenario comes from.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// A file.
    Written(&'a Scenario),
    /// A generator.
    Generated(Generator),
}

/// The seeds and trials that have not run yet.
#[derive(Debug)]
pub struct Supply<'a> {
    scenarios: &'a [Scenario],
    draws: Draws,
    shard: Shard,
    written: Turns,
    explorable: Turns,
    /// The seeds so far, by the name of the generator.
    generated: BTreeMap<&'static str, u64>,
    bases: u64,
    trials: VecDeque<Task<'a>>,
    planned: u64,
    /// The classes of points that all explorations have tried. Each prefers the others.
    taken: Taken,
}

impl<'a> Supply<'a> {
    /// The runs that follow from `seed`. Different shards get different seeds.
    pub fn new(scenarios: &'a [Scenario], seed: u64, shard: Option<Shard>) -> Supply<'a> {
        let (draws, shard) = (Draws::new(seed), shard.unwrap_or(Shard { part: 1, of: 1 }));
        let mut order: Vec<usize> = (0..scenarios.len()).collect();
        draws.shuffle("hunt/scenarios", &mut order);
        // Each shard begins with other scenarios.
        let start = order.len() as u128 * u128::from(shard.part - 1) / u128::from(shard.of);
        order.rotate_left(start as usize);
        let is_explorable = |at: &usize| {
            let scenario = &scenarios[*at];
            let plan = Plan::resolve(scenario, 0);
            scenario.expect.outcome == Outcome::Pass && tolerance::has_fill(&plan) && !tolerance::damages_disks(&plan)
        };
        // In reverse, so that a short hunt does not explore the scenarios that it runs anyway.
        let explorable: Vec<usize> = order.iter().rev().copied().filter(is_explorable).collect();
        Supply {
            scenarios,
            draws,
            shard,
            written: Turns::new(&order),
            explorable: Turns::new(&explorable),
            generated: BTreeMap::new(),
            bases: 0,
            trials: VecDeque::new(),
            planned: 0,
            taken: Taken::new(),
        }
    }

    /// The next run of `source`. None: the project has no scenario.
    pub fn take(&mut self, source: Source) -> Option<Task<'a>> {
        let generator = match source {
            Source::Scenarios => {
                let (at, earlier) = self.written.take()?;
                let run = Run::Plain(Origin::Written(&self.scenarios[at]), self.seed(earlier));
                return Some(Task { run, scenario: Some(at) });
            }
            Source::Explore => return Some(self.trials.pop_front().unwrap_or_else(|| self.base())),
            Source::Swarm => Generator::Short,
            Source::Fuzz => Generator::Long,
        };
        Some(Task { run: Run::Plain(Origin::Generated(generator), self.seed_of(generator)), scenario: None })
    }

    /// Records the cost of a run of the written `scenario`.
    pub fn charge(&mut self, source: Source, scenario: usize, cpu_ms: u64) {
        let turns = if source == Source::Explore { &mut self.explorable } else { &mut self.written };
        turns.charge(scenario, cpu_ms);
    }

    /// Plans a few of the trials that were `found` in a run that took `cpu_ms`.
    pub fn plan(&mut self, explorer: &Arc<Explorer<'a>>, found: Found, scenario: Option<usize>, cpu_ms: u64) {
        let is_first = found.trials.first().is_some_and(|(_, trial)| trial.depth() == 1);
        let count = (TRIALS_MS / cpu_ms.max(1)).clamp(1, if is_first { TRIALS_MAX } else { SECOND_TRIALS });
        let mut queue = Queue::default();
        queue.extend(found.trials.into_iter().map(|(class, trial)| (class.clone(), (class, trial))));
        for _ in 0..count {
            let Some((class, trial)) = queue.pop(&mut self.taken, &self.draws) else { return };
            self.planned += u64::from(is_first);
            let goes_deeper = is_first && self.planned.is_multiple_of(DEEPER_EVERY);
            let run = Run::Trial { explorer: explorer.clone(), trial, class, goes_deeper };
            self.trials.push_back(Task { run, scenario });
        }
    }

    /// The next run to explore. Written and generated scenarios take turns.
    fn base(&mut self) -> Task<'a> {
        self.bases += 1;
        match if self.bases % 2 == 1 { self.explorable.take() } else { None } {
            Some((at, earlier)) => {
                Task { run: Run::Base(Origin::Written(&self.scenarios[at]), self.seed(earlier)), scenario: Some(at) }
            }
            None => Task {
                run: Run::Base(Origin::Generated(Generator::Short), self.seed_of(Generator::Short)),
                scenario: None,
            },
        }
    }

    fn seed_of(&mut self, generator: Generator) -> u64 {
        let count = self.generated.entry(generator.name()).or_default();
        *count += 1;
        let earlier = *count - 1;
        self.seed(earlier)
    }

    /// The seed after so many `earlier` ones. The first is drawn, so that hunts with neighbouring seeds share no runs.
    fn seed(&self, earlier: u64) -> u64 {
        let first = self.draws.range("hunt/first seed", 0..100_000_000_000);
        first.wrapping_add(earlier.wrapping_mul(self.shard.of)).wrapping_add(self.shard.part - 1) % END
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_seed_runs_twice_in_a_hunt_its_shards_or_the_next_hunt() {
        let mut seen = BTreeSet::new();
        for (seed, part) in [(1, 1), (1, 2), (2, 1)] {
            let mut supply = Supply::new(&[], seed, Some(Shard { part, of: 2 }));
            assert!(supply.take(Source::Scenarios).is_none());
            for source in [Source::Swarm, Source::Explore].repeat(50) {
                let (Run::Plain(_, seed) | Run::Base(_, seed)) = supply.take(source).unwrap().run else { panic!() };
                assert!(seen.insert(seed), "{seed}");
            }
        }
    }
}
