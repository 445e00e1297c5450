//! Decides whether a run goes on after it has missed a bound on time or work. Pure.
//!
//! Such a bound predicts the engine's timing, so a miss may be the prediction's fault. Under `--allow slow` the run goes
//! on with the same faults. It is *slow* if the demand is met within the [limit](Overrun::limit), and otherwise *stuck*.
//!
//! # Invariants
//!
//! * Nothing here acts before a bound is missed. Up to that moment, a seed runs the same with and without the flag.
//! * A wrong result, a broken invariant and a bound that a user wrote never come here.

use std::collections::BTreeMap;

use crate::outcome::overrun::Overrun;

/// The default tolerates nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bounds {
    allows_slow: bool,
    /// The worst overrun of each measure.
    missed: BTreeMap<String, Overrun>,
}

impl Bounds {
    pub(crate) fn new(allows_slow: bool) -> Bounds {
        Bounds { allows_slow, missed: BTreeMap::new() }
    }

    /// Records a missed bound. Returns whether the run goes on.
    pub(crate) fn tolerate(&mut self, overrun: Overrun) -> bool {
        if !self.allows_slow {
            return false;
        }
        let goes_on = !overrun.is_stuck();
        if !goes_on || self.missed.get(&overrun.what).is_none_or(|worst| worst.severity() <= overrun.severity()) {
            self.missed.insert(overrun.what.clone(), overrun);
        }
        goes_on
    }

    pub(crate) fn missed(&self) -> impl Iterator<Item = &Overrun> {
        self.missed.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_bound_gets_ten_times_itself_and_only_on_request() {
        let of = |figure| Overrun::of_work("x", figure, 7, 1);
        let mut strict = Bounds::default();
        assert!(!strict.tolerate(of(8)));
        assert_eq!(strict.missed().count(), 0);

        let mut bounds = Bounds::new(true);
        assert!(bounds.tolerate(of(77)) && bounds.tolerate(of(8)));
        assert_eq!(Vec::from_iter(bounds.missed()), [&of(77)]);
        assert!(!bounds.tolerate(of(78)));
    }

    #[test]
    fn a_bound_of_zero_gets_ten_pieces() {
        let goes_on = |figure| Bounds::new(true).tolerate(Overrun::of_work("x", figure, 0, 20));
        assert_eq!([200, 201].map(goes_on), [true, false]);
    }
}
