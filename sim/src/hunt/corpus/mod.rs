//! The corpus: runs that are worth repeating, each with its cost and the features that it reached.
//!
//! A hunt keeps a run that reaches a new feature, or a rare one clearly more cheaply than any entry does. Features are:
//!
//! * the lines and branches of the engine and of openraft, also combined with states such as a merge mode or a paused
//!   view;
//! * each power of two that writes, batches and files exceeded in rows or KiB;
//! * how the terms and logs of two replicas compare at each vote, truncation, purge and change of members;
//! * each kind of command that a recovery loses, and the states of the replicas when a repair is due;
//! * the cells of the table of overlaps, marks, events, commands, endings, and faults by the state of their victim.
//!
//! Entries are ranked by the coverage that each adds, per CPU second. Lines are stored by file, function and text, so
//! entries outlive edits.

mod conditions;
mod features;
pub(crate) mod store;

use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use self::conditions::Combinations;
use self::features::{Features, LINE};
use super::code::source::OPENRAFT;
use super::recipe::Recipe;
use crate::bits::Bits;

/// A feature is rare while at most this many entries reach it.
const RARE: u32 = 6;
/// A run is cheaper than another at this percentage of its cost. Smaller differences are noise.
const CHEAPER_PERCENT: u64 = 75;
/// What the hunt itself spends on a run, beside the worker.
const OVERHEAD_MS: u64 = 30;

/// A feature counts for this many entries of the ranking, because a run can reach a bug without suffering from it.
const WITNESSES: u8 = 4;
/// Each of them gets this part of the weight that the one before got.
const DISCOUNT: f32 = 0.4;

#[derive(Debug)]
pub(crate) struct Entry {
    pub recipe: Arc<Recipe>,
    pub cpu_ms: u64,
    pub reached: Bits,
    /// A hunt varies it and aims with it, but does not replay it otherwise.
    pub is_reserve: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Corpus {
    pub features: Features,
    entries: Vec<Entry>,
    /// By feature.
    holders: Vec<Holders>,
    discarded: Bits,
    combinations: Combinations,
}

/// The entries that reach a feature.
#[derive(Clone, Copy, Debug, Default)]
struct Holders {
    count: u32,
    cheapest: usize,
}

/// What a run would add to the corpus.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gain {
    /// The features that no entry reaches.
    pub new: u64,
    /// Whether it has such a feature, reaches a line under a new condition, or reaches a rare one more cheaply.
    pub is_worth_keeping: bool,
    /// Whether it reaches a line or a cell that only one entry does.
    pub is_second_witness: bool,
}

impl Entry {
    pub(crate) fn cost(&self) -> f32 {
        self.cpu_ms.saturating_add(OVERHEAD_MS) as f32
    }
}

impl Corpus {
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The number of entries that reach a feature.
    pub(crate) fn holders(&self, feature: usize) -> u32 {
        self.holders.get(feature).map_or(0, |holders| holders.count)
    }

    /// The size of an entry's largest write, batch or file, rounded down to a power of two. 0: a few dozen rows at most.
    pub(crate) fn rows(&self, entry: usize) -> u64 {
        let reached = self.features.sizes.iter().filter(|(feature, _)| self.entries[entry].reached.contains(*feature));
        reached.map(|(_, rows)| *rows).max().unwrap_or(0)
    }

    pub(crate) fn gain(&self, reached: &Bits, cpu_ms: u64) -> Gain {
        let is_worth_keeping = self.combinations.gain(&self.features, reached) > 0.0;
        let mut gain = Gain { is_worth_keeping, ..Gain::default() };
        reached.each(|feature| match self.holders(feature) {
            0 => gain = Gain { new: gain.new + 1, is_worth_keeping: true, ..gain },
            count @ 1..=RARE => {
                let cheapest = &self.entries[self.holders[feature].cheapest];
                gain.is_worth_keeping |= cpu_ms * 100 < cheapest.cpu_ms.saturating_mul(CHEAPER_PERCENT);
                gain.is_second_witness |= count == 1 && self.features.weights[feature] >= LINE;
            }
            _ => {}
        });
        gain
    }

    pub(crate) fn add(&mut self, entry: Entry) {
        self.entries.push(entry);
        self.count(self.entries.len() - 1);
    }

    /// Replaces the stored cost and coverage of an entry by those in this build.
    pub(crate) fn update(&mut self, at: usize, reached: Bits, cpu_ms: u64) {
        let before = std::mem::replace(&mut self.entries[at].reached, reached);
        self.entries[at].cpu_ms = cpu_ms;
        before.each(|feature| self.holders[feature].count -= 1);
        before.each_except(&self.entries[at].reached, |lost| {
            if self.holders[lost].cheapest == at {
                let others = (0..self.entries.len()).filter(|other| self.entries[*other].reached.contains(lost));
                self.holders[lost].cheapest = others.min_by_key(|other| self.entries[*other].cpu_ms).unwrap_or(0);
            }
        });
        self.count(at);
    }

    /// Takes an entry out of the ranking.
    pub(crate) fn discard(&mut self, at: usize) {
        self.update(at, Bits::default(), self.entries[at].cpu_ms);
        self.discarded.insert(at);
    }

    /// The number, cost and coverage of some entries.
    pub(crate) fn describe(&self, entries: &[&Entry]) -> String {
        let names = self.features.names.iter().enumerate();
        let reached =
            Vec::from_iter(names.filter(|(feature, _)| entries.iter().any(|it| it.reached.contains(*feature))));
        let lines =
            reached.iter().filter(|(_, name)| !name.contains([':', '+']) && !name.starts_with(OPENRAFT)).count();
        let cost = entries.iter().map(|entry| entry.cpu_ms).sum::<u64>() / 1000;
        let runs = crate::text::counted(entries.len() as u64, "run");
        format!("{runs} of {cost} CPU s, with {lines} lines of the engine and {} other features", reached.len() - lines)
    }

    /// For each entry, the weight of the features that it reaches most cheaply. Rare ones count more.
    pub(crate) fn worths(&self) -> Vec<f32> {
        let mut worths = vec![0.0; self.entries.len()];
        for (holders, weight) in self.holders.iter().zip(&self.features.weights) {
            if (1..=4 * RARE).contains(&holders.count) {
                worths[holders.cheapest] += weight / holders.count as f32;
            }
        }
        worths
    }

    /// The entries to keep. Each is the one that adds most to those before it, for its cost.
    ///
    /// One run of each written scenario stays in any case, because it tells `--diff` what that scenario reaches.
    pub(crate) fn ranked(&self) -> Vec<&Entry> {
        let mut weights = self.features.weights.clone();
        let mut witnesses = vec![0_u8; weights.len()];
        let mut combinations = Combinations::default();
        let mut settled = Bits::default();
        let mut written = BTreeSet::new();
        let mut ranked = Vec::new();

        // Yields only fall, so an entry is the best if its yield still tops the older ones of the others.
        // Positive floats have the order of their bits.
        let mut queue: BinaryHeap<(u32, usize)> = (0..self.entries.len()).map(|at| (u32::MAX, at)).collect();
        queue.retain(|(_, at)| !self.discarded.contains(*at));
        while let Some((_, at)) = queue.pop() {
            let entry = &self.entries[at];
            let mut weight = combinations.gain(&self.features, &entry.reached);
            let mut is_needed = weight > 0.0;
            entry.reached.each_except(&settled, |feature| {
                weight += weights[feature];
                is_needed |= witnesses[feature] == 0 || self.features.weights[feature] >= LINE;
            });
            let current = (weight / entry.cost()).to_bits();
            if queue.peek().is_some_and(|(next, _)| *next > current) {
                queue.push((current, at));
                continue;
            }

            // Without its line of names, a file gives entries whose coverage is unknown until they run.
            is_needed |= entry.reached.is_empty();
            if (entry.recipe.is_as_written() && written.insert(&entry.recipe.name)) || is_needed {
                entry.reached.each_except(&settled.clone(), |feature| {
                    weights[feature] *= DISCOUNT;
                    witnesses[feature] += 1;
                    if witnesses[feature] == WITNESSES {
                        settled.insert(feature);
                    }
                });
                combinations.add(&self.features, &entry.reached);
                ranked.push(entry);
            }
        }
        ranked
    }

    fn count(&mut self, at: usize) {
        self.combinations.add(&self.features, &self.entries[at].reached);
        self.holders.resize(self.features.names.len(), Holders::default());
        let entries = self.entries.as_slice();
        let all = self.holders.as_mut_slice();
        entries[at].reached.each(|feature| {
            let holders = &mut all[feature];
            if holders.count == 0 || entries[at].cpu_ms < entries[holders.cheapest].cpu_ms {
                holders.cheapest = at;
            }
            holders.count += 1;
        });
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn reached(corpus: &mut Corpus, names: &[&str]) -> Bits {
        let mut reached = Bits::default();
        names.iter().for_each(|name| reached.insert(corpus.features.number(name)));
        reached
    }

    /// A corpus of entries with these costs and features. The seed of each is its cost.
    pub(crate) fn corpus(entries: &[(u64, &[&str])]) -> Corpus {
        let mut corpus = Corpus::default();
        for &(cpu_ms, names) in entries {
            let recipe = Arc::new(Recipe::generated("swarm", "# Goal.\n", cpu_ms));
            let reached = reached(&mut corpus, names);
            corpus.add(Entry { recipe, cpu_ms, reached, is_reserve: false });
        }
        corpus
    }

    #[test]
    fn a_run_is_kept_for_a_new_feature_or_a_cheaper_way_to_a_rare_one() {
        let mut corpus = corpus(&[(100, &["a"]), (900, &["a"])]);
        let old = reached(&mut corpus, &["a"]);
        let new = reached(&mut corpus, &["b"]);
        assert!(corpus.gain(&new, 5_000).is_worth_keeping && corpus.gain(&old, 50).is_worth_keeping);
        assert!(!corpus.gain(&old, 90).is_worth_keeping);

        corpus.update(0, new, 100);
        assert!(corpus.gain(&old, 500).is_worth_keeping, "the cheap entry no longer reaches it");
    }

    #[test]
    fn an_entry_has_the_rows_of_its_largest_magnitude() {
        let large = ["magnitude:A over 64 rows", "magnitude:B over 128 rows", "magnitude:A over 512 KiB"];
        let corpus = corpus(&[(100, &["a"]), (100, &large)]);
        assert_eq!([0, 1].map(|entry| corpus.rows(entry)), [0, 128]);
    }

    #[test]
    fn a_known_line_counts_again_under_a_known_condition_that_it_has_not_met() {
        let mut corpus = corpus(&[(100, &["a"]), (100, &["b", "condition:x"])]);
        let met = reached(&mut corpus, &["b", "condition:x"]);
        let unmet = reached(&mut corpus, &["a", "condition:x"]);
        assert!(corpus.gain(&unmet, 900).is_worth_keeping && !corpus.gain(&met, 900).is_worth_keeping);
    }

    #[test]
    fn entries_are_ranked_by_new_coverage_for_their_cost_and_redundant_ones_go() {
        let corpus = corpus(&[(900, &["a+0", "b+0", "c+0"]), (110, &["a+0"]), (100, &["a+0", "b+0"]), (200, &["d+0"])]);
        assert_eq!(Vec::from_iter(corpus.ranked().iter().map(|entry| entry.cpu_ms)), [100, 200, 900]);
    }
}
