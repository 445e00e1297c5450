//! The random choices of one generated scenario, as one stream.

use std::cell::Cell;

use crate::draw::Draws;

/// Each call takes the next draw. The walk is stateful, so names would not keep its later choices stable anyway.
pub(super) struct Dice {
    draws: Draws,
    drawn: Cell<u64>,
}

impl Dice {
    pub(super) fn new(seed: u64) -> Dice {
        Dice { draws: Draws::new(seed), drawn: Cell::new(0) }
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
        let mut rest = self.range(1, items.iter().map(|(_, weight)| weight).sum());
        for (item, weight) in items {
            if rest <= *weight {
                return item.clone();
            }
            rest -= weight;
        }
        unreachable!("the draw is at most the sum of the weights")
    }

    pub(super) fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.range(0, last as u64) as usize);
        }
        items
    }
}
