//! The random choices of one generated scenario, as one stream.

use std::cell::Cell;

use crate::draw::Draws;

/// 0.618.. of 2^64.
const GOLDEN_SECTION: u64 = 0x9E37_79B9_7F4A_7C15;

/// Each call takes the next draw, so a new draw changes all later ones.
///
/// Named draws would not prevent that, because each choice of the generator depends on its earlier choices.
pub(super) struct Dice {
    seed: u64,
    draws: Draws,
    drawn: Cell<u64>,
}

impl Dice {
    pub(super) fn new(seed: u64) -> Dice {
        Dice { seed, draws: Draws::new(seed), drawn: Cell::new(0) }
    }

    /// Another stream. Its draws move no choice of this one.
    pub(super) fn fork(&self) -> Dice {
        Dice::new(self.draws.u64(format_args!("fork/{}", self.drawn.get())))
    }

    /// Uniform from `least` to `most`, both included. Returns `least` if `most` is smaller.
    pub(super) fn range(&self, least: u64, most: u64) -> u64 {
        let number = self.drawn.replace(self.drawn.get() + 1);
        self.draws.range(format_args!("swarm/{number}"), least..most + 1)
    }

    /// From `least` to `most`. Each order of magnitude above `least` is equally likely.
    pub(super) fn spread(&self, least: u64, most: u64) -> u64 {
        let width = most.saturating_sub(least);
        let bits = self.range(0, u64::from(u64::BITS - width.leading_zeros()));
        least + self.range(0, width.min((1 << bits) - 1))
    }

    pub(super) fn percent(&self, percent: u64) -> bool {
        self.range(0, 99) < percent
    }

    /// One of `items`, which must not be empty.
    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.range(0, items.len() as u64 - 1) as usize].clone()
    }

    /// One of `items`, or `None` if there is none.
    pub(super) fn any<T: Clone>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| self.pick(&items))
    }

    /// One of `items` by its weight. At least one weight must be positive.
    pub(super) fn weighted<T: Clone>(&self, items: &[(T, u64)]) -> T {
        at_place(items, self.range(0, total(items) - 1))
    }

    /// Like [`Dice::weighted`], but the seed alone decides. Each seed is a golden section further than the one before, so a few
    /// consecutive seeds already get each item in its proportion. Independent draws would skip some for a long time.
    pub(super) fn dealt<T: Clone>(&self, items: &[(T, u64)]) -> T {
        let fraction = self.seed.wrapping_mul(GOLDEN_SECTION);
        at_place(items, ((u128::from(fraction) * u128::from(total(items))) >> u64::BITS) as u64)
    }

    pub(super) fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.range(0, last as u64) as usize);
        }
        items
    }
}

fn total<T>(items: &[(T, u64)]) -> u64 {
    items.iter().map(|(_, weight)| weight).sum()
}

/// The item at `place`, if each takes as many places as its weight.
fn at_place<T: Clone>(items: &[(T, u64)], mut place: u64) -> T {
    for (item, weight) in items {
        if place < *weight {
            return item.clone();
        }
        place -= weight;
    }
    unreachable!("the place is below the sum of the weights")
}
