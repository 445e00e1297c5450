//! Run number N of a hunt, from the hunt's seed and N alone. Pure.

use crate::draw::Draws;
use crate::sweep::seeds::{END, Shard};

/// The kinds of run, in the order of their turns. A generated scenario costs about three written ones, so these two kinds
/// get similar parts of the time.
const ROTATION: [Source; 12] = {
    use Source::*;
    [Scenarios, Swarm, Scenarios, Vary, Scenarios, Swarm, Scenarios, Explore, Scenarios, Swarm, Scenarios, Vary]
};

/// A kind of run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Source {
    /// Generated scenarios.
    Swarm,
    /// The project's scenarios, at fresh seeds.
    Scenarios,
    /// Those scenarios under other options and leaders, and with more statements around a fill.
    Vary,
    /// A written or generated run with one more fault, at a drawn point.
    Explore,
}

/// One run of a hunt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Turn<'a> {
    /// From 0.
    pub number: u64,
    pub source: Source,
    /// The name of a written scenario. None: the seed generates one.
    pub scenario: Option<&'a str>,
    pub seed: u64,
}

/// The endless list of a hunt's runs.
#[derive(Debug)]
pub(crate) struct Rotation {
    draws: Draws,
    sources: Vec<Source>,
    /// The written scenarios, in the order of their turns.
    scenarios: Vec<String>,
    /// Those of them that a diff has changed. They get every second turn.
    changed: Vec<String>,
    explores_generated: bool,
}

impl Source {
    pub(crate) const ALL: [Source; 4] = [Source::Swarm, Source::Scenarios, Source::Vary, Source::Explore];

    /// The name in reports and on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Source::Swarm => "swarm",
            Source::Scenarios => "scenarios",
            Source::Vary => "vary",
            Source::Explore => "explore",
        }
    }
}

impl Rotation {
    /// The runs of the `wanted` sources that have a scenario to run. None: there is no such source.
    pub(crate) fn new(
        seed: u64,
        wanted: &[Source],
        mut scenarios: Vec<String>,
        mut changed: Vec<String>,
        may_generate: bool,
    ) -> Option<Rotation> {
        let has_scenario = |source: &Source| match source {
            Source::Swarm => may_generate,
            Source::Scenarios | Source::Vary => !scenarios.is_empty(),
            Source::Explore => may_generate || !scenarios.is_empty(),
        };
        let sources =
            Vec::from_iter(ROTATION.into_iter().filter(|source| wanted.contains(source) && has_scenario(source)));

        let draws = Draws::new(seed);
        draws.shuffle("hunt/scenarios", &mut scenarios);
        draws.shuffle("hunt/changed", &mut changed);
        let rotation = Rotation { draws, sources, scenarios, changed, explores_generated: may_generate };
        (!rotation.sources.is_empty()).then_some(rotation)
    }

    /// The sources that have turns, each once.
    pub(crate) fn sources(&self) -> impl Iterator<Item = Source> {
        Source::ALL.into_iter().filter(|source| self.sources.contains(source))
    }

    /// The turns of a shard. Shards take whole rounds of the rotation, so that each has every kind of run.
    pub(crate) fn turns(&self, shard: Shard) -> impl Iterator<Item = Turn<'_>> {
        let length = self.sources.len() as u64;
        let rounds = (0..).map_while(move |nth: u64| nth.checked_mul(shard.of)?.checked_add(shard.part - 1));
        let starts = rounds.map_while(move |round| round.checked_mul(length));
        starts.flat_map(move |start| start..start.saturating_add(length)).map(|number| self.turn(number))
    }

    fn turn(&self, number: u64) -> Turn<'_> {
        let length = self.sources.len() as u64;
        let (round, slot) = (number / length, (number % length) as usize);
        let source = self.sources[slot];
        let count = |sources: &[Source]| sources.iter().filter(|other| **other == source).count() as u64;
        let earlier = round * count(&self.sources) + count(&self.sources[..slot]);

        let scenario = match source {
            Source::Swarm => None,
            Source::Scenarios | Source::Vary => self.written(source, earlier),
            // Written and generated scenarios take turns.
            Source::Explore if self.explores_generated => {
                self.written(source, earlier / 2).filter(|_| earlier.is_multiple_of(2))
            }
            Source::Explore => self.written(source, earlier),
        };

        // Consecutive seeds deal the generator's kinds of run in their proportions. A written scenario draws its seed,
        // because a fixed step between its seeds could miss cells of its matrix.
        let seed = match scenario {
            None => {
                self.draws.range(format_args!("hunt/first seed/{}", source.name()), 0..FIRST_SEED_MAX)
                    + earlier % FIRST_SEED_MAX
            }
            Some(_) => self.draws.range(format_args!("hunt/seed/{number}"), 0..FIRST_SEED_MAX),
        };
        Turn { number, source, scenario, seed }
    }

    /// The written scenario of a source's turn after so many `earlier` ones.
    fn written(&self, source: Source, earlier: u64) -> Option<&str> {
        let (names, nth) = match self.changed.is_empty() {
            true => (&self.scenarios, earlier),
            false if earlier.is_multiple_of(2) => (&self.changed, earlier / 2),
            false => (&self.scenarios, earlier / 2),
        };
        // Each source begins elsewhere, so that a short hunt reaches more scenarios.
        let start = names.len() as u64 * source as u64 / Source::ALL.len() as u64;
        let at = (start + nth).checked_rem(names.len() as u64)?;
        Some(&names[at as usize])
    }
}

/// Seeds are drawn below this, so that they are short to type.
const FIRST_SEED_MAX: u64 = 100_000_000_000;
const _: () = assert!(2 * FIRST_SEED_MAX < END);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const WHOLE: Shard = Shard { part: 1, of: 1 };

    fn rotation(seed: u64, changed: &[&str], may_generate: bool) -> Rotation {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        Rotation::new(seed, &Source::ALL, names(&["a", "b", "c", "d"]), names(changed), may_generate).unwrap()
    }

    #[test]
    fn the_shards_together_have_the_runs_of_the_whole_hunt() {
        let rotation = rotation(1, &[], true);
        let of_shard = |part| rotation.turns(Shard { part, of: 3 }).take(24);
        let mut together = Vec::from_iter([1, 2, 3].into_iter().flat_map(of_shard));
        together.sort_by_key(|turn| turn.number);
        assert_eq!(together, Vec::from_iter(rotation.turns(WHOLE).take(72)));

        let count = |source| of_shard(2).filter(|turn| turn.source == source).count();
        assert_eq!(Source::ALL.map(count), [6, 12, 4, 2]);
    }

    #[test]
    fn no_seed_runs_twice_in_a_hunt_or_the_next_one() {
        let mut seen = BTreeSet::new();
        for seed in [1, 2] {
            assert!(rotation(seed, &[], true).turns(WHOLE).take(500).all(|turn| seen.insert(turn.seed)));
        }
    }

    #[test]
    fn each_scenario_has_its_turns_and_a_changed_one_has_every_second() {
        let count = |rotation: &Rotation, source, name| {
            let turns = rotation.turns(WHOLE).filter(|turn| turn.source == source).take(16);
            turns.filter(|turn| turn.scenario == name).count()
        };
        for source in [Source::Scenarios, Source::Vary, Source::Explore] {
            assert_eq!(count(&rotation(1, &[], false), source, Some("c")), 4);
            assert_eq!(count(&rotation(1, &["c"], false), source, Some("c")), 10);
        }
        assert_eq!(count(&rotation(1, &[], true), Source::Explore, None), 8);
    }

    #[test]
    fn a_source_without_a_scenario_has_no_turn() {
        let sources = |may_generate| {
            Rotation::new(1, &Source::ALL, Vec::new(), Vec::new(), may_generate).map(|it| Vec::from_iter(it.sources()))
        };
        assert_eq!([true, false].map(sources), [Some(vec![Source::Swarm, Source::Explore]), None]);
    }
}
