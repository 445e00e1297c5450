//! Divides CPU time among the sources of runs. Pure.
//!
//! Each source has a weight. A small part of the time goes to the sources in proportion to their recent yield: new coverage per
//! CPU second. The shares are kept as in weighted fair queueing: a source pays for a run with its cost divided by its share, and
//! the source that has paid least runs next. So a source of long runs starts later and runs less often.
//!
//! Fresh short seeds get about two thirds of the time. A hunt that generates no scenarios gives that share to the
//! variations. The source `shrink` runs with `--corpus` or from `--for 10m` on, but never with `--diff`.

use std::collections::BTreeMap;

/// A source's yield counts half after it has used so much more CPU time.
const HALF_LIFE_MS: f64 = 10_000.0;

/// The weight of the last run in a source's expected cost.
const COST_WEIGHT: f64 = 0.25;

/// The weight that the sources share by their yield. It is small, because coverage saturates long before bugs do.
const BY_YIELD: f64 = 8.0;

/// The weight that moves from `Source::Vary` to `Source::Swarm`, whose short scenarios find more bugs in the same time.
/// It moves only in a hunt that has both sources.
const TO_FRESH_SEEDS: f64 = 55.0;

/// Where the runs of a hunt come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// Short generated scenarios.
    Swarm,
    /// The project's scenarios, at fresh seeds.
    Scenarios,
    /// Further faults at the points of a run.
    Explore,
    /// Long generated scenarios.
    Fuzz,
    /// Each entry of the corpus, once.
    Corpus,
    /// Variations of those entries.
    Vary,
    /// Cheaper versions of them.
    Shrink,
    /// Scenarios that are aimed at the empty cells of the overlap table.
    Overlap,
    /// The runs that reach a change, and their variations.
    Diff,
}

/// Chooses the source of each run.
#[derive(Debug)]
pub(crate) struct Scheduler {
    accounts: BTreeMap<Source, Account>,
}

/// A run that has started. Its source has paid for it in advance, so that parallel jobs do not all choose the same source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    /// The source.
    pub source: Source,
    expected_ms: f64,
    share: f64,
}

#[derive(Debug)]
struct Account {
    expected_ms: f64,
    /// Recent new coverage, and the CPU time that it took.
    recent: (f64, f64),
    paid: f64,
}

impl Source {
    /// All sources.
    pub(crate) const EVERY: &[Source] = {
        use Source::*;
        &[Diff, Corpus, Vary, Shrink, Overlap, Swarm, Scenarios, Explore, Fuzz]
    };

    /// The name in reports and on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Source::Swarm => "swarm",
            Source::Scenarios => "scenarios",
            Source::Explore => "explore",
            Source::Fuzz => "fuzz",
            Source::Corpus => "corpus",
            Source::Vary => "vary",
            Source::Shrink => "shrink",
            Source::Overlap => "overlap",
            Source::Diff => "diff",
        }
    }

    /// Its least weight in the division of the time. The corpus has passed before, so new runs get more than half.
    fn floor(self) -> f64 {
        match self {
            Source::Diff => 200.0,
            Source::Vary => 75.0,
            Source::Swarm => 70.0,
            Source::Corpus => 25.0,
            Source::Shrink => 20.0,
            Source::Scenarios | Source::Overlap => 8.0,
            Source::Explore | Source::Fuzz => 2.0,
        }
    }

    /// The expected cost of its first run.
    fn first_cost_ms(self) -> f64 {
        match self {
            Source::Scenarios | Source::Explore => 700.0,
            Source::Fuzz => 4_000.0,
            _ => 600.0,
        }
    }
}

impl Scheduler {
    /// A scheduler over these sources.
    pub(crate) fn new(sources: &[Source]) -> Scheduler {
        let account = |source: &Source| Account { expected_ms: source.first_cost_ms(), recent: (0.0, 0.0), paid: 0.0 };
        Scheduler { accounts: sources.iter().map(|source| (*source, account(source))).collect() }
    }

    /// Chooses the source of the next run, but none that is `idle`. One whose runs take longer than `left_ms` is chosen only if
    /// all do.
    pub(super) fn start(&mut self, idle: &[Source], left_ms: u64) -> Option<Ticket> {
        let tickets = self.accounts.iter().filter(|(source, _)| !idle.contains(source)).map(|(source, account)| {
            let ticket = Ticket { source: *source, expected_ms: account.expected_ms, share: self.share(*source) };
            let excess = (ticket.expected_ms - left_ms as f64).max(0.0);
            (excess, account.paid + ticket.expected_ms / ticket.share, ticket)
        });
        let (_, paid, ticket) = tickets.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)))?;
        self.accounts.get_mut(&ticket.source)?.paid = paid;
        Some(ticket)
    }

    /// Records that a run took `cpu_ms`, and reached new coverage of this `worth`.
    pub(crate) fn finish(&mut self, ticket: Ticket, cpu_ms: u64, worth: u64) {
        let Some(account) = self.accounts.get_mut(&ticket.source) else { return };
        let cost = cpu_ms.max(1) as f64;
        let decay = 0.5_f64.powf(cost / HALF_LIFE_MS);
        account.paid += (cost - ticket.expected_ms) / ticket.share;
        account.expected_ms += COST_WEIGHT * (cost - account.expected_ms);
        account.recent = (account.recent.0 * decay + worth as f64, account.recent.1 * decay + cost);
    }

    fn share(&self, source: Source) -> f64 {
        let rate = |account: &Account| account.recent.0 / account.recent.1.max(1.0);
        let floors: f64 = self.accounts.keys().map(|source| source.floor()).sum();
        let rates: f64 = self.accounts.values().map(rate).sum();
        let part = if rates > 0.0 { rate(&self.accounts[&source]) / rates } else { source.floor() / floors };
        let has_both = [Source::Swarm, Source::Vary].iter().all(|source| self.accounts.contains_key(source));
        let moved = match source {
            Source::Swarm if has_both => TO_FRESH_SEEDS,
            Source::Vary if has_both => -TO_FRESH_SEEDS,
            _ => 0.0,
        };
        source.floor() + moved + BY_YIELD * part
    }
}

/// Takes turns among scenarios: the next one is the one that has used the least CPU time. So cheap ones run more seeds.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// In the order of the first round.
    entries: Vec<Turn>,
}

#[derive(Debug)]
struct Turn {
    item: usize,
    runs: u64,
    cpu_ms: u64,
}

impl Turns {
    /// Turns among `items`. Their first round has this order.
    pub(crate) fn new(items: &[usize]) -> Turns {
        Turns { entries: items.iter().map(|item| Turn { item: *item, runs: 0, cpu_ms: 0 }).collect() }
    }

    /// The next item, and the number of its earlier turns.
    pub(crate) fn take(&mut self) -> Option<(usize, u64)> {
        let turn = self.entries.iter_mut().min_by_key(|turn| (turn.cpu_ms, turn.runs))?;
        turn.runs += 1;
        Some((turn.item, turn.runs - 1))
    }

    /// Records the cost of a run of `item`.
    pub(crate) fn charge(&mut self, item: usize, cpu_ms: u64) {
        self.entries.iter_mut().filter(|turn| turn.item == item).for_each(|turn| turn.cpu_ms += cpu_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of `total_ms` that each source gets. `run` gives a run's cost and worth, from its source and the time so far.
    fn percents(total_ms: u64, run: impl Fn(Source, u64) -> (u64, u64)) -> [u64; 4] {
        let sources = [Source::Swarm, Source::Scenarios, Source::Explore, Source::Fuzz];
        let (mut scheduler, mut used, mut now) = (Scheduler::new(&sources), [0; 4], 0);
        while now < total_ms {
            let ticket = scheduler.start(&[], total_ms - now).unwrap();
            let (cpu_ms, worth) = run(ticket.source, now);
            scheduler.finish(ticket, cpu_ms, worth);
            used[ticket.source as usize] += cpu_ms;
            now += cpu_ms;
        }
        used.map(|ms| (ms * 100 + now / 2) / now)
    }

    #[test]
    fn the_source_that_finds_new_coverage_gets_all_time_above_the_floors() {
        assert_eq!(percents(3_600_000, |source, _| (500, u64::from(source == Source::Explore))), [78, 9, 11, 2]);
    }

    #[test]
    fn new_runs_get_most_of_the_time_even_if_only_the_corpus_finds_coverage() {
        let is_old = |source| matches!(source, Source::Corpus | Source::Shrink);
        let mut sources = Source::EVERY.to_vec();
        sources.retain(|source| !matches!(source, Source::Diff | Source::Scenarios));
        let mut scheduler = Scheduler::new(&sources);
        let mut old = 0;
        for _ in 0..1_000 {
            let ticket = scheduler.start(&[], u64::MAX).unwrap();
            scheduler.finish(ticket, 500, is_old(ticket.source).into());
            old += u32::from(is_old(ticket.source));
        }
        assert!((220..=290).contains(&old), "{old}");
    }

    #[test]
    fn fresh_seeds_take_time_only_from_the_variations_of_a_hunt_that_generates() {
        let percent = |source, sources: &[Source]| {
            let scheduler = Scheduler::new(sources);
            let all: f64 = sources.iter().map(|source| scheduler.share(*source)).sum();
            (100.0 * scheduler.share(source) / all).round()
        };
        let own = [Source::Corpus, Source::Vary, Source::Scenarios, Source::Explore];
        let all = [&own[..], &[Source::Swarm, Source::Overlap, Source::Fuzz]].concat();
        assert_eq!([percent(Source::Swarm, &all), percent(Source::Vary, &all)], [65.0, 12.0]);
        assert_eq!(percent(Source::Vary, &own), 68.0);
    }

    #[test]
    fn yield_is_per_cpu_second_and_not_per_run() {
        let run = |source: Source, _| match source {
            Source::Swarm => (100, 1),
            Source::Fuzz => (4_000, 10),
            _ => (500, 0),
        };
        // The 9 % above the floors split 4 to 1, so fuzz gets 4 %. By the yield of a run it would get 10 %.
        let shares = percents(3_600_000, run);
        assert!(matches!(shares, [85, 9, 2, 4]), "{shares:?}");
    }

    #[test]
    fn a_source_that_has_dried_up_loses_its_extra_time() {
        let run =
            |source, now| (500, u64::from(source == if now < 300_000 { Source::Fuzz } else { Source::Scenarios }));
        let [_, scenarios, _, fuzz] = percents(6_000_000, run);
        assert!(scenarios >= 16 && fuzz <= 4, "{scenarios} {fuzz}");
    }

    #[test]
    fn a_long_run_is_paid_for_and_none_starts_shortly_before_the_end() {
        let [.., fuzz] = percents(600_000, |source, _| (if source == Source::Fuzz { 12_000 } else { 300 }, 0));
        assert!(matches!(fuzz, 2 | 4), "one or two runs: {fuzz}");
        let mut scheduler = Scheduler::new(&[Source::Swarm, Source::Fuzz]);
        assert!((0..1_000).all(|_| scheduler.start(&[], 1_000).unwrap().source == Source::Swarm));
        assert_eq!(scheduler.start(&[], 60_000).unwrap().source, Source::Fuzz);
    }

    #[test]
    fn every_scenario_has_a_turn_and_cheap_ones_have_more() {
        let mut turns = Turns::new(&[7, 3]);
        let mut take = |_| {
            let (item, earlier) = turns.take().unwrap();
            turns.charge(item, if item == 7 { 250 } else { 100 });
            (item, earlier)
        };
        assert_eq!([0; 5].map(&mut take), [(7, 0), (3, 0), (3, 1), (3, 2), (7, 1)]);
    }
}
