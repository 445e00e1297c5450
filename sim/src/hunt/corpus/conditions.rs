//! Which lines have been reached under which conditions, such as a merge mode or a paused view. Pure.
//!
//! The combinations follow from the features of the entries, so a corpus does not store them.

use std::collections::BTreeMap;

use super::features::Features;
use crate::bits::Bits;

/// By condition: the features of the runs that had it.
#[derive(Debug, Default)]
pub(super) struct Combinations(BTreeMap<usize, Bits>);

impl Combinations {
    /// The weight of the combinations that a run would add.
    pub(crate) fn gain(&self, features: &Features, reached: &Bits) -> f32 {
        let mut gain = 0.0;
        for (condition, weight) in features.conditions.iter().filter(|(condition, _)| reached.contains(*condition)) {
            let lines = reached.count_except(&features.lines, self.0.get(condition).unwrap_or(&Bits::default()));
            gain += weight * lines as f32;
        }
        gain
    }

    pub(crate) fn add(&mut self, features: &Features, reached: &Bits) {
        for (condition, _) in features.conditions.iter().filter(|(condition, _)| reached.contains(*condition)) {
            self.0.entry(*condition).or_default().insert_all(reached);
        }
    }
}
