//! The next run of each source of a hunt. It starts no worker.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::guide::{Guide, Order};
use super::schedule::{Source, Turns};
use crate::draw::Draws;
use crate::explore::queue::{Queue, Taken};
use crate::explore::trial::{Explorer, Found, Trial};
use crate::fuzz::Generator;
use crate::scenario::overlap::{self, Row};
use crate::sweep::seeds::{END, Shard};

/// The CPU time that the first faults of one explored run get. Then another run is explored.
const TRIALS_MS: u64 = 4_000;
/// The most first faults of one explored run.
const TRIALS_MAX: u64 = 12;
/// One in so many first faults is followed by second ones.
const DEEPER_EVERY: u64 = 4;
/// The second faults that follow it.
const SECOND_TRIALS: u64 = 2;

/// The seeds of changed scenarios start this far after those of their usual turns.
const AIMED_SEEDS: u64 = 1 << 24;

/// What a job does next.
#[derive(Debug)]
pub(crate) struct Task {
    /// The run.
    pub run: Run,
    /// The index of the written scenario that pays for it.
    pub scenario: Option<usize>,
}

/// A run of a hunt.
#[derive(Debug)]
pub(crate) enum Run {
    /// A seed as it is.
    Plain(Origin, u64),
    /// A seed whose points are listed for trials.
    Base(Origin, u64),
    /// An entry of the corpus, or a variation of it.
    Entry(Order),
    /// A trial of a base.
    Trial {
        /// The seed's explorer.
        explorer: Arc<Explorer<'static>>,
        /// The faults.
        trial: Trial,
        /// Whether its points are listed for second faults.
        goes_deeper: bool,
    },
}

/// Where a scenario comes from.
#[derive(Debug)]
pub(crate) enum Origin {
    /// A file.
    Written(String),
    /// A generator.
    Generated(Generator),
    /// The short generator, aimed at a cell of the overlap table.
    Cell(Row, &'static str),
}

/// The seeds and trials that have not run yet.
#[derive(Debug)]
pub(crate) struct Supply {
    scenarios: Vec<String>,
    /// The scenarios that a diff has changed.
    changed: Vec<String>,
    /// The runs so far that were aimed at the diff.
    aimed: u64,
    /// The cells of the overlap table.
    cells: Vec<Cell>,
    draws: Draws,
    shard: Shard,
    written: Turns,
    explorable: Turns,
    /// The seeds so far, by the name of the generator.
    generated: BTreeMap<&'static str, u64>,
    bases: u64,
    explores_generated: bool,
    trials: VecDeque<Task>,
    planned: u64,
    /// The classes of points that all explorations have tried. Each prefers the others.
    taken: Taken,
}

#[derive(Debug)]
struct Cell {
    row: Row,
    column: &'static str,
    feature: String,
    /// The runs that were aimed at it.
    tries: u32,
}

impl Supply {
    /// The runs that follow from `seed`. Different shards get different seeds.
    pub(crate) fn new(scenarios: Vec<String>, changed: Vec<String>, guide: &Guide, seed: u64, shard: Shard) -> Supply {
        let draws = Draws::new(seed);
        let mut order: Vec<usize> = (0..scenarios.len()).collect();
        draws.shuffle("hunt/scenarios", &mut order);
        // Each shard begins with other scenarios.
        let start = order.len() as u128 * u128::from(shard.part - 1) / u128::from(shard.of);
        order.rotate_left(start as usize);
        // In reverse, so that a short hunt does not explore the scenarios that it runs anyway.
        let explorable: Vec<usize> = order.iter().rev().copied().collect();
        // The scenarios that the corpus does not know come first.
        order.sort_by_key(|at| guide.knows(&scenarios[*at]));

        let untried = |(row, column): (Row, _)| Cell { row, column, feature: row.cell(column), tries: 0 };
        let mut cells = Vec::from_iter(overlap::table().into_iter().map(untried));
        draws.shuffle(format_args!("hunt/cells/{}", shard.part), &mut cells);
        Supply {
            scenarios,
            changed,
            aimed: 0,
            cells,
            draws,
            shard,
            written: Turns::new(&order),
            explorable: Turns::new(&explorable),
            generated: BTreeMap::new(),
            bases: 0,
            explores_generated: true,
            trials: VecDeque::new(),
            planned: 0,
            taken: Taken::new(),
        }
    }

    /// Explores only written scenarios. There must be one.
    pub(crate) fn exclude_generated(&mut self) {
        assert!(!self.scenarios.is_empty(), "a hunt without generated scenarios needs a written one");
        self.explores_generated = false;
    }

    /// The next run of `source`. None: it has none at the moment.
    pub(crate) fn take(&mut self, source: Source, guide: &mut Guide) -> Option<Task> {
        let run = match source {
            Source::Scenarios => {
                let (at, earlier) = self.written.take()?;
                let run = Run::Plain(Origin::Written(self.scenarios[at].clone()), self.seed(earlier));
                return Some(Task { run, scenario: Some(at) });
            }
            Source::Explore => return Some(self.trials.pop_front().unwrap_or_else(|| self.base())),
            Source::Swarm => Run::Plain(Origin::Generated(Generator::Short), self.seed_of(Generator::Short)),
            Source::Fuzz => Run::Plain(Origin::Generated(Generator::Long), self.seed_of(Generator::Long)),
            Source::Overlap => self.fill_a_cell(guide)?,
            Source::Corpus => Run::Entry(guide.replay()?),
            Source::Vary => Run::Entry(guide.vary()?),
            Source::Shrink => Run::Entry(guide.shrink()?),
            Source::Diff => self.aim(guide)?,
        };
        Some(Task { run, scenario: None })
    }

    /// Records the cost of a run of the written `scenario`.
    pub(crate) fn charge(&mut self, source: Source, scenario: usize, cpu_ms: u64) {
        let turns = if source == Source::Explore { &mut self.explorable } else { &mut self.written };
        turns.charge(scenario, cpu_ms);
    }

    /// Plans a few of the trials that were `found` in a run that took `cpu_ms`.
    pub(crate) fn plan(
        &mut self,
        explorer: &Arc<Explorer<'static>>,
        found: Found,
        scenario: Option<usize>,
        cpu_ms: u64,
    ) {
        let is_first = found.trials.first().is_some_and(|(_, trial)| trial.depth() == 1);
        let count = (TRIALS_MS / cpu_ms.max(1)).clamp(1, if is_first { TRIALS_MAX } else { SECOND_TRIALS });
        let mut queue = Queue::default();
        queue.extend(found.trials);
        for _ in 0..count {
            let Some(trial) = queue.pop(&mut self.taken, &self.draws) else { return };
            self.planned += u64::from(is_first);
            let goes_deeper = is_first && self.planned.is_multiple_of(DEEPER_EVERY);
            let run = Run::Trial { explorer: explorer.clone(), trial, goes_deeper };
            self.trials.push_back(Task { run, scenario });
        }
    }

    /// A run for the diff. The changed scenarios get every fourth one, or all if nothing reaches changed code.
    fn aim(&mut self, guide: &mut Guide) -> Option<Run> {
        let turn = self.aimed;
        self.aimed += 1;
        let entry = (self.changed.is_empty() || !turn.is_multiple_of(4)).then(|| guide.aim()).flatten();
        entry.map(Run::Entry).or_else(|| {
            let name = self.changed.first()?.clone();
            self.changed.rotate_left(1);
            Some(Run::Plain(Origin::Written(name), self.seed(AIMED_SEEDS + turn)))
        })
    }

    /// A run for the cell with the fewest tries and entries. The corpus knows how to cause a command.
    fn fill_a_cell(&mut self, guide: &mut Guide) -> Option<Run> {
        let holders = |name: &str| guide.corpus.features.find(name).map_or(0, |feature| guide.corpus.holders(feature));
        let is_possible =
            |cell: &&mut Cell| !matches!(cell.row, Row::Command(kind) if holders(&overlap::proposed(kind)) == 0);
        let cell = self.cells.iter_mut().filter(is_possible).min_by_key(|cell| cell.tries + holders(&cell.feature))?;
        cell.tries += 1;
        let column = cell.column;
        match cell.row {
            Row::Command(kind) => guide.meet(kind, column).map(Run::Entry),
            row => Some(Run::Plain(Origin::Cell(row, column), self.seed_of(Generator::Short))),
        }
    }

    /// The next run to explore. Written and generated scenarios take turns.
    fn base(&mut self) -> Task {
        self.bases += 1;
        match if self.bases % 2 == 1 || !self.explores_generated { self.explorable.take() } else { None } {
            Some((at, earlier)) => Task {
                run: Run::Base(Origin::Written(self.scenarios[at].clone()), self.seed(earlier)),
                scenario: Some(at),
            },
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
            let shard = Shard { part, of: 2 };
            let mut guide = Guide::new(Default::default(), Default::default(), seed, shard, &|_| true);
            let mut supply = Supply::new(Vec::new(), Vec::new(), &guide, seed, shard);
            assert!(supply.take(Source::Scenarios, &mut guide).is_none());
            for source in [Source::Swarm, Source::Explore].repeat(50) {
                let (Run::Plain(_, seed) | Run::Base(_, seed)) = supply.take(source, &mut guide).unwrap().run else {
                    panic!()
                };
                assert!(seen.insert(seed), "{seed}");
            }
        }
    }
}
