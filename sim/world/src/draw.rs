//! Keyed draws: every random decision is a function of the seed and of the decision's name.
//!
//! `draws.range("disk/n2/manifest/fsync/17/delay", 1..4)` does not take the next value of a stream. It computes ChaCha8
//! under the key (seed, name). One more fsync or one fault fewer therefore changes no other decision, and the same name
//! always returns the same value. For repeated draws, number the names or take a stream ([`Draws::rng`]). Only the
//! order of tasks is not drawn here: madsim draws it from a single stream.
//!
//! Names are paths from the general to the particular. Passing `format_args!(..)` avoids allocating them.
//!
//! [`Draws::decide`] records the decisions that depend on the course of the run, such as which unsynced writes a power
//! loss kept.

use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::hash::Hash128;

/// The random decisions of one run. Clones return the same values and share the recorded decisions.
#[derive(Clone, Debug)]
pub struct Draws {
    seed: u64,
    /// 0 until [`Draws::reseed`] is called.
    salt: Arc<AtomicU64>,
    /// Whether every draw is recorded as a decision.
    every: bool,
    decisions: Arc<Mutex<Vec<Decision>>>,
}

/// A decision made during the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The name of the decision.
    pub name: String,
    /// The result as text, for reports and for comparing runs.
    pub value: String,
}

impl Draws {
    /// The draws of `seed`.
    pub fn new(seed: u64) -> Draws {
        Draws { seed, salt: Arc::default(), every: false, decisions: Arc::default() }
    }

    /// Like [`Draws::new`], but records every draw as a decision, so that two runs can be compared by name.
    pub fn recording(seed: u64) -> Draws {
        Draws { every: true, ..Draws::new(seed) }
    }

    /// The seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Changes every later draw, also those of clones. Salt 0 gives the seed's own values.
    pub fn reseed(&self, salt: u64) {
        self.salt.store(salt, Ordering::Relaxed);
    }

    /// 64 uniform bits.
    pub fn u64(&self, name: impl Display) -> u64 {
        let value = self.stream(&name).next_u64();
        self.drawn(&name, value);
        value
    }

    /// A uniform value in `range`, or its start if it is empty.
    pub fn range(&self, name: impl Display, range: Range<u64>) -> u64 {
        let width = range.end.saturating_sub(range.start);
        let value = range.start + below(&mut self.stream(&name), width);
        self.drawn(&name, value);
        value
    }

    /// A value in `range` whose number of bits is uniform, so small and large sizes are both common. Returns the start of
    /// an empty range.
    pub fn size(&self, name: impl Display, range: Range<u64>) -> u64 {
        let last = range.end.saturating_sub(1).max(range.start);
        let bits_of = |value: u64| u64::from(u64::BITS - value.leading_zeros());
        let mut stream = self.stream(&name);
        let bits = bits_of(range.start) + below(&mut stream, bits_of(last) - bits_of(range.start) + 1);

        let end = 1_u128 << bits;
        let least = range.start.max((end / 2) as u64);
        let most = last.min((end - 1) as u64);
        let value = least + below(&mut stream, most - least + 1);
        self.drawn(&name, value);
        value
    }

    /// Independent draws with their own names and decisions, such as those of one row of a batch.
    pub fn split(&self, name: impl Display) -> Draws {
        Draws::new(self.u64(name))
    }

    /// A uniform duration from `least` to `most` inclusive, in nanoseconds. Returns `least` if `most` is smaller.
    pub fn duration(&self, name: impl Display, least: Duration, most: Duration) -> Duration {
        let width = u64::try_from(most.saturating_sub(least).as_nanos()).unwrap_or(u64::MAX - 1);
        let value = least + Duration::from_nanos(below(&mut self.stream(&name), width + 1));
        self.drawn(&name, format_args!("{value:?}"));
        value
    }

    /// True with probability `p`: never at 0 or less, always at 1 or more.
    pub fn chance(&self, name: impl Display, p: f64) -> bool {
        let value = uniform(&mut self.stream(&name)) < p;
        self.drawn(&name, value);
        value
    }

    /// One of `items`, or `None` if the slice is empty.
    pub fn pick<'a, T>(&self, name: impl Display, items: &'a [T]) -> Option<&'a T> {
        let index = below(&mut self.stream(&name), items.len() as u64);
        self.drawn(&name, index);
        items.get(index as usize)
    }

    /// `len` uniform bytes.
    pub fn bytes(&self, name: impl Display, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.stream(&name).fill_bytes(&mut bytes);
        self.drawn(&name, format_args!("{:032x}", Hash128::of(&bytes)));
        bytes
    }

    /// Shuffles `items`. All orders are equally likely.
    pub fn shuffle<T>(&self, name: impl Display, items: &mut [T]) {
        let mut stream = self.stream(&name);
        for last in (1..items.len()).rev() {
            items.swap(last, below(&mut stream, last as u64 + 1) as usize);
        }
        self.drawn(&name, "shuffled");
    }

    /// A stream of many values under one name, such as a workload's rows. Its values are not recorded.
    pub fn rng(&self, name: impl Display) -> ChaCha8Rng {
        self.drawn(&name, "stream");
        self.stream(&name)
    }

    /// Records a decision.
    pub fn decide(&self, name: impl Display, value: impl Display) {
        let decision = Decision { name: name.to_string(), value: value.to_string() };
        self.decisions.lock().unwrap_or_else(PoisonError::into_inner).push(decision);
    }

    /// The decisions so far, in order.
    pub fn decisions(&self) -> Vec<Decision> {
        self.decisions.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The key: the seed, the salt, the hash of the name.
    fn stream(&self, name: impl Display) -> ChaCha8Rng {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&self.seed.to_le_bytes());
        key[8..16].copy_from_slice(&self.salt.load(Ordering::Relaxed).to_le_bytes());
        key[16..].copy_from_slice(&Hash128::of_display(name).to_le_bytes());
        ChaCha8Rng::from_seed(key)
    }

    fn drawn(&self, name: impl Display, value: impl Display) {
        if self.every {
            self.decide(name, value);
        }
    }
}

/// An unbiased value below `width`, or 0 for a width of 0. Uses multiplication with rejection (Lemire 2019).
pub fn below(rng: &mut impl Rng, width: u64) -> u64 {
    if width == 0 {
        return 0;
    }
    let refused_below = width.wrapping_neg() % width;
    loop {
        let product = u128::from(rng.next_u64()) * u128::from(width);
        if product as u64 >= refused_below {
            return (product >> 64) as u64;
        }
    }
}

/// A uniform value from 0 up to, but excluding, 1.
pub fn uniform(rng: &mut impl Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draw_depends_on_seed_and_name_and_on_nothing_else() {
        let draws = Draws::new(7);
        let alone = draws.u64("disk/n2/fsync/17");
        for other in 0..100 {
            draws.u64(format_args!("disk/n1/fsync/{other}"));
        }
        assert_eq!(draws.u64("disk/n2/fsync/17"), alone);
        assert_eq!(Draws::new(7).u64(format!("disk/n{}/fsync/{}", 2, 17)), alone);
        assert_ne!(draws.u64("disk/n2/fsync/18"), alone);
        assert_ne!(Draws::new(8).u64("disk/n2/fsync/17"), alone);
    }

    #[test]
    fn a_salt_changes_the_draws_of_every_clone() {
        let draws = Draws::new(1);
        let salted = |salt| {
            draws.clone().reseed(salt);
            draws.u64("a")
        };
        assert!(salted(1) != VALUE && salted(1) != salted(2));
        assert_eq!(salted(0), VALUE);
    }

    #[test]
    fn values_never_change() {
        // A seed in a bug report must mean the same years later.
        assert_eq!(Draws::new(1).u64("a"), VALUE);
    }

    const VALUE: u64 = 0xf5a41033dd08dbe5;

    #[test]
    fn values_are_spread_evenly() {
        let draws = Draws::new(3);
        let mut counts = [0; 7];
        for at in 0..7000 {
            counts[draws.range(format_args!("even/{at}"), 10..17) as usize - 10] += 1;
        }
        assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
        // Three quarters of 2^64: without rejection, every third value would be twice as likely as the others.
        let thirds =
            (0..3000).filter(|at| draws.range(format_args!("wide/{at}"), 0..3 << 62).is_multiple_of(3)).count();
        assert!((850..1150).contains(&thirds), "{thirds}");
        let heads = (0..10_000).filter(|at| draws.chance(format_args!("coin/{at}"), 0.25)).count();
        assert!((2300..2700).contains(&heads), "{heads}");
        let mut firsts = [0; 4];
        for at in 0..4000 {
            let mut items = [0, 1, 2, 3];
            draws.shuffle(format_args!("cards/{at}"), &mut items);
            firsts[items[0]] += 1;
        }
        assert!(firsts.iter().all(|count| (850..1150).contains(count)), "{firsts:?}");
    }

    #[test]
    fn sizes_cover_their_range_and_favour_no_magnitude() {
        let sizes = |range: Range<u64>| (0..200).map(move |name| Draws::new(1).size(name, range.clone()));
        assert!(std::collections::BTreeSet::from_iter(sizes(0..6)).into_iter().eq(0..6));
        assert!(sizes(5..5).all(|size| size == 5));
        assert!((70..130).contains(&sizes(3..u64::MAX).filter(|size| *size < 1 << 32).count()));
    }

    #[test]
    fn edges_are_values_and_not_panics() {
        let draws = Draws::new(0);
        assert_eq!(draws.range("empty", 5..5), 5);
        assert_eq!(draws.range("reversed", std::ops::Range { start: 9, end: 3 }), 9);
        assert_eq!(draws.pick::<u8>("none", &[]), None);
        assert!(!draws.chance("never", 0.0) && draws.chance("always", 1.0) && !draws.chance("nan", f64::NAN));
        assert_eq!(draws.duration("none", Duration::from_secs(2), Duration::from_secs(1)), Duration::from_secs(2));
        draws.duration("all", Duration::ZERO, Duration::MAX);
        draws.range("all", 0..u64::MAX);
        draws.shuffle::<u8>("none", &mut []);
        assert!(draws.bytes("none", 0).is_empty());
    }

    #[test]
    fn decisions_are_kept_in_order_and_draws_only_when_asked_for() {
        let quiet = Draws::new(1);
        quiet.u64("x");
        quiet.clone().decide("leader of flights/2", "n3");
        assert_eq!(quiet.decisions(), [Decision { name: "leader of flights/2".into(), value: "n3".into() }]);
        let loud = Draws::recording(1);
        let value = loud.u64("x");
        assert_eq!(loud.decisions(), [Decision { name: "x".into(), value: value.to_string() }]);
    }
}
