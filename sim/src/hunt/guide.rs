//! Chooses the entry of the corpus that runs next, and learns from each run. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::command_kind::CommandKind;

use super::code::CodeMap;
use super::corpus::{Corpus, Entry};
use super::diff::{CHANGED, Change, IN_FUNCTION};
use super::recipe::Recipe;
use super::vary::Trail;
use crate::bits::Bits;
use crate::draw::Draws;
use crate::outcome::report::Report;
use crate::record::marks::Mark;
use crate::scenario::overlap;
use crate::sweep::seeds::Shard;

/// An entry that costs less is not shrunk.
const CHEAP_MS: u64 = 250;
/// A run that reaches a changed line is kept until this many entries do.
const AIMED_ENTRIES: u32 = 12;
/// The shares of the variations that are reserved for written scenarios with these marks.
const RESERVED: [(Mark, f64); 2] = [(Mark::ResumedFirstRound, 0.6), (Mark::ResumedLaterRound, 0.2)];

#[derive(Debug)]
pub(crate) struct Guide {
    pub corpus: Corpus,
    pub change: Change,
    /// The features that the runs of this hunt have reached.
    reached: Bits,
    /// The written scenarios that have an entry.
    written: BTreeSet<String>,
    /// By entry.
    uses: Vec<Use>,
    /// By block. A block is looked up when a run first reaches it.
    features: Vec<Option<Box<[usize]>>>,
    /// The features near the change with their closeness, among the first `examined` ones.
    targets: Vec<(usize, f32)>,
    examined: usize,
    shard: Shard,
    draws: Draws,
    drawn: u64,
}

/// What this hunt has done with an entry.
#[derive(Debug, Default)]
struct Use {
    is_excluded: bool,
    has_run: bool,
    variations: u32,
    cuts: u32,
    trail: Option<Arc<Trail>>,
}

/// A run that starts from an entry.
#[derive(Debug)]
pub(crate) struct Order {
    pub entry: usize,
    pub recipe: Arc<Recipe>,
    pub how: How,
    /// The first of these features that has code is watched.
    pub watch: Vec<Arc<str>>,
    /// See [`Corpus::rows`].
    pub rows: u64,
    /// The choices of a variation follow from it.
    pub seed: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum How {
    Replay,
    Reseed,
    Branch(Arc<Trail>),
    /// Holds a command of this kind, and adds the intrusion of this column.
    Meet(Arc<Trail>, CommandKind, &'static str),
    Shrink,
}

/// A run that has passed.
#[derive(Debug)]
pub(crate) struct Lesson {
    pub run: Entry,
    /// Whether its coverage includes the engine's code.
    pub is_measured: bool,
    pub trail: Option<Arc<Trail>>,
}

impl Guide {
    /// `takes_part` selects the written scenarios.
    pub(crate) fn new(
        corpus: Corpus,
        change: Change,
        seed: u64,
        shard: Shard,
        takes_part: &dyn Fn(&str) -> bool,
    ) -> Guide {
        let recipes = || corpus.entries().iter().map(|entry| &*entry.recipe);
        let unused = |it: &Recipe| Use { is_excluded: it.text.is_none() && !takes_part(&it.name), ..Use::default() };
        Guide {
            uses: recipes().map(unused).collect(),
            written: recipes().filter(|recipe| recipe.is_as_written()).map(|recipe| recipe.name.clone()).collect(),
            corpus,
            change,
            reached: Bits::default(),
            features: Vec::new(),
            targets: Vec::new(),
            examined: 0,
            shard,
            draws: Draws::new(Draws::new(seed).u64(format_args!("hunt/guide/{}", shard.part))),
            drawn: 0,
        }
    }

    /// The entries of generated scenarios stay in the corpus, and do not run.
    pub(crate) fn exclude_generated(&mut self) {
        for (entry, used) in self.corpus.entries().iter().zip(&mut self.uses) {
            used.is_excluded |= entry.recipe.text.is_some();
        }
    }

    /// The best entry of this shard that has not run yet.
    pub(crate) fn replay(&mut self) -> Option<Order> {
        let is_own = |at: usize| at as u64 % self.shard.of == self.shard.part - 1;
        let (at, ..) = self.usable().find(|(at, entry, used)| is_own(*at) && !entry.is_reserve && !used.has_run)?;
        Some(self.order(at, How::Replay, None))
    }

    /// A variation. Most are of written scenarios that resume a fill. Otherwise rare features and a low cost count.
    pub(crate) fn vary(&mut self) -> Option<Order> {
        if let Some(at) = self.draw_resume() {
            return Some(self.variation(at, None));
        }
        let worths = self.corpus.worths();
        let weights = self.usable().map(|(at, entry, used)| (at, worths[at].sqrt() * used.appeal(entry)));
        let at = self.draw(weights.collect())?;
        Some(self.variation(at, None))
    }

    /// A run in which `column` meets such a command. If no run has shown yet where one is proposed, a run that will.
    pub(crate) fn meet(&mut self, kind: CommandKind, column: &'static str) -> Option<Order> {
        let feature = self.corpus.features.find(&overlap::proposed(kind))?;
        let trail = |used: &Use| used.trail.clone().filter(|trail| trail.proposals.iter().any(|(of, _)| *of == kind));
        let holders = || self.usable().filter(|(_, entry, _)| entry.reached.contains(feature));
        let is_known = holders().any(|(.., used)| trail(used).is_some());
        let fitting = holders().filter(|(.., used)| !is_known || trail(used).is_some());
        let at = self.draw(fitting.map(|(at, entry, used)| (at, used.appeal(entry))).collect())?;
        let how = trail(&self.uses[at]).map_or(How::Reseed, |trail| How::Meet(trail, kind, column));
        Some(self.order(at, how, None))
    }

    /// A cut of a costly entry that is the cheapest way to rare features.
    pub(crate) fn shrink(&mut self) -> Option<Order> {
        let worths = self.corpus.worths();
        let costly = self.usable().filter(|(_, entry, _)| entry.recipe.text.is_some() && entry.cpu_ms > CHEAP_MS);
        let weights =
            costly.map(|(at, entry, used)| (at, worths[at] / entry.cost().sqrt() / (1.0 + used.cuts as f32).powi(2)));
        let at = self.draw(weights.collect())?;
        Some(self.order(at, How::Shrink, None))
    }

    /// A run that reaches the change: an entry that has not run yet, or a variation of one.
    pub(crate) fn aim(&mut self) -> Option<Order> {
        let target = self.draw_target()?;
        let holders = || self.usable().filter(|(_, entry, _)| entry.reached.contains(target));
        // The rank counts too, because the cheapest runs do little with what they reach.
        let fresh = holders().filter(|(.., used)| !used.has_run);
        let fresh = fresh.min_by_key(|(at, entry, _)| (entry.cpu_ms + 300) * (*at as u64 + 100)).map(|(at, ..)| at);
        let known = holders().filter(|(.., used)| used.has_run).map(|(at, entry, used)| (at, used.appeal(entry)));

        let known = self.draw(known.collect());
        match fresh.filter(|_| known.is_none() || self.fraction() < 0.5) {
            Some(at) => Some(self.order(at, How::Replay, Some(target))),
            None => Some(self.variation(known?, Some(target))),
        }
    }

    /// The features of a run. They count as reached, whatever its outcome.
    pub(crate) fn observe(&mut self, report: &Report, code: Option<(&CodeMap, &Bits)>) -> Bits {
        let mut reached = self.corpus.features.of_report(report);
        if let Some((map, blocks)) = code {
            blocks.each(|block| {
                if self.features.len() <= block {
                    self.features.resize(block + 1, None);
                }
                let look_up = || map.names(block).iter().map(|name| self.corpus.features.number(name)).collect();
                self.features[block].get_or_insert_with(look_up).iter().for_each(|feature| reached.insert(*feature));
            });
        }
        reached.each(|feature| self.reached.insert(feature));
        reached
    }

    /// Keeps a run if it adds to the corpus. Returns the number of features that no entry had reached.
    pub(crate) fn learn(&mut self, order: Option<&Order>, Lesson { run, is_measured, trail }: Lesson) -> u64 {
        let gain = self.corpus.gain(&run.reached, run.cpu_ms);
        if let Some(order) = order {
            // Branches start from the last run that has none of its own, so that they do not pile up.
            if trail.is_some() && matches!(order.how, How::Replay | How::Reseed) {
                self.uses[order.entry].trail = trail.clone();
            }
            if matches!(order.how, How::Replay) {
                let mut reached = run.reached;
                if !is_measured {
                    self.corpus.entries()[order.entry].reached.each(|feature| reached.insert(feature));
                }
                self.corpus.update(order.entry, reached, run.cpu_ms);
                return gain.new;
            }
        }

        let is_wanted = |&(feature, closeness): &(usize, f32)| {
            closeness == CHANGED && run.reached.contains(feature) && self.corpus.holders(feature) < AIMED_ENTRIES
        };
        let adds_variety = order.is_none() && (gain.is_second_witness || self.targets.iter().any(is_wanted));
        let is_first = run.recipe.is_as_written() && self.written.insert(run.recipe.name.clone());
        if gain.is_worth_keeping || adds_variety || is_first {
            self.corpus.add(run);
            self.uses.push(Use { has_run: true, trail, ..Use::default() });
        }
        gain.new
    }

    /// Stops using an outdated entry.
    pub(crate) fn discard(&mut self, entry: usize) {
        self.corpus.discard(entry);
        self.uses[entry].is_excluded = true;
    }

    /// Whether a written scenario has an entry.
    pub(crate) fn knows(&self, scenario: &str) -> bool {
        self.written.contains(scenario)
    }

    pub(crate) fn has_reached(&self, feature: &str) -> bool {
        self.corpus.features.find(feature).is_some_and(|feature| self.reached.contains(feature))
    }

    /// Draws a written scenario that resumes a fill. None: this variation is not reserved, or there is no such entry.
    fn draw_resume(&mut self) -> Option<usize> {
        let mut left = self.fraction();
        let (mark, _) = RESERVED.into_iter().find(|(_, share)| {
            left -= share;
            left < 0.0
        })?;
        let feature = self.corpus.features.of_mark(mark)?;
        let resuming =
            self.usable().filter(|(_, entry, _)| entry.recipe.text.is_none() && entry.reached.contains(feature));
        // Drawn options multiply the cost of a run, so it counts twice.
        self.draw(resuming.map(|(at, entry, used)| (at, used.appeal(entry) / entry.cost())).collect())
    }

    /// Draws a feature near the change. Close and rare ones are likelier.
    fn draw_target(&mut self) -> Option<usize> {
        let names = &self.corpus.features.names;
        let new = (self.examined..names.len()).map(|feature| (feature, self.change.closeness(&names[feature])));
        self.targets.extend(new.filter(|(_, closeness)| *closeness > 0.0));
        self.examined = names.len();

        // Features of one function with equally many holders mostly lie on one path. The closest stands for them all.
        let mut paths: BTreeMap<(&str, u32), (usize, f32)> = BTreeMap::new();
        let held = || self.targets.iter().filter(|(feature, _)| self.corpus.holders(*feature) > 0);
        let least = if held().any(|(_, closeness)| *closeness >= IN_FUNCTION) { IN_FUNCTION } else { 0.0 };
        for &(feature, closeness) in held().filter(|(_, closeness)| *closeness >= least) {
            let holders = self.corpus.holders(feature);
            let weight = closeness * self.corpus.features.weights[feature].sqrt() / (holders as f32 + 3.0).sqrt();
            let function = names[feature].rsplit_once(' ').map_or("", |(function, _)| function);
            let best = paths.entry((function, holders)).or_default();
            if weight > best.1 {
                *best = (feature, weight);
            }
        }
        let weights = paths.into_values().collect();
        self.draw(weights)
    }

    fn variation(&mut self, at: usize, target: Option<usize>) -> Order {
        let trail = self.uses[at].trail.clone().filter(|_| self.fraction() < 0.65);
        self.order(at, trail.map_or(How::Reseed, How::Branch), target)
    }

    fn order(&mut self, entry: usize, how: How, target: Option<usize>) -> Order {
        let used = &mut self.uses[entry];
        match how {
            How::Replay => used.has_run = true,
            How::Reseed | How::Branch(_) | How::Meet(..) => used.variations += 1,
            How::Shrink => used.cuts += 1,
        }

        // The target may be a removed line, and a rare feature may have no code. So there are several candidates.
        let reached = &self.corpus.entries()[entry].reached;
        let mut weights: Vec<(usize, f32)> = self.targets.clone();
        weights.retain(|(feature, closeness)| *closeness >= IN_FUNCTION && reached.contains(*feature));
        if weights.is_empty() {
            reached.each(|feature| {
                let holders = self.corpus.holders(feature) as f32;
                weights.push((feature, self.corpus.features.weights[feature] / (holders * holders)));
            });
        }
        let drawn = [(); 3].map(|()| self.draw(weights.clone()));
        let watch =
            target.iter().chain(drawn.iter().flatten()).map(|it| self.corpus.features.names[*it].clone()).collect();
        let (recipe, rows) = (self.corpus.entries()[entry].recipe.clone(), self.corpus.rows(entry));
        Order { entry, recipe, how, watch, rows, seed: self.number() }
    }

    fn usable(&self) -> impl Iterator<Item = (usize, &Entry, &Use)> {
        let all = self.corpus.entries().iter().zip(&self.uses).enumerate();
        all.filter(|(_, (_, used))| !used.is_excluded).map(|(at, (entry, used))| (at, entry, used))
    }

    /// One of the items, by its weight.
    fn draw(&mut self, weights: Vec<(usize, f32)>) -> Option<usize> {
        let mut left = self.fraction() * weights.iter().map(|(_, weight)| f64::from(*weight)).sum::<f64>();
        weights.into_iter().find_map(|(item, weight)| {
            left -= f64::from(weight);
            (left < 0.0).then_some(item)
        })
    }

    fn fraction(&mut self) -> f64 {
        (self.number() >> 32) as f64 / 2_f64.powi(32)
    }

    fn number(&mut self) -> u64 {
        self.drawn += 1;
        self.draws.u64(self.drawn)
    }
}

impl Use {
    /// How much the entry deserves the next variation, apart from what it reaches.
    fn appeal(&self, entry: &Entry) -> f32 {
        let readiness = if self.trail.is_some() { 3.0 } else { 1.0 };
        readiness / (entry.cost() + 100.0) / (2.0 + self.variations as f32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hunt::corpus::tests::corpus;

    fn guide(entries: &[(u64, &[&str])], change: Change, part: u64) -> Guide {
        Guide::new(corpus(entries), change, 1, Shard { part, of: 2 }, &|_| true)
    }

    #[test]
    fn shards_share_the_replay() {
        let replayed = |part| {
            let mut guide = guide(&[(1, &["a"]), (2, &["b"]), (3, &["c"])], Change::default(), part);
            Vec::from_iter(std::iter::from_fn(|| guide.replay()).map(|order| order.entry))
        };
        assert_eq!([1, 2].map(replayed), [vec![0, 2], vec![1]]);
    }

    #[test]
    fn most_variations_are_of_written_scenarios_that_resume_a_fill() {
        let marks = ["mark:a fill was resumed in its first round", "mark:a fill was resumed in a later round"];
        // The generated entry is the cheapest way to every feature.
        let mut corpus = corpus(&[(10, &marks)]);
        for mark in marks {
            let reached = crate::hunt::corpus::tests::reached(&mut corpus, &[mark]);
            corpus.add(Entry { recipe: Arc::new(Recipe::written(mark, 1)), cpu_ms: 900, reached, is_reserve: true });
        }
        let mut guide = Guide::new(corpus, Change::default(), 1, Shard { part: 1, of: 1 }, &|_| true);
        let mut runs = [0; 3];
        (0..1_000).for_each(|_| runs[guide.vary().unwrap().entry] += 1);
        assert!(matches!(runs, [150..250, 550..650, 150..250]), "{runs:?}");
    }

    #[test]
    fn a_diff_replays_and_then_varies_the_entries_that_reach_its_function() {
        let (change, names) = crate::hunt::diff::tests::change();
        let mut guide = guide(&[(10, &[&names[4]]), (10, &[&names[1]]), (900, &[&names[1], &names[3]])], change, 1);
        let orders: Vec<Order> = (0..100).map(|_| guide.aim().unwrap()).collect();
        let runs = [0, 1, 2].map(|entry| orders.iter().filter(|order| order.entry == entry).count());
        assert!(matches!(runs, [0, (1..), (70..)]), "{runs:?}");
        assert_eq!(orders.iter().filter(|order| matches!(order.how, How::Replay)).count(), 2);
    }
}
