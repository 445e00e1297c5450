//! Which lines have been reached under which conditions, such as a merge mode or a paused view. Pure.
//!
//! The combinations follow from the features of the entries, so a corpus does not store them.

use std::collections::BTreeMap;

use super::features::{Features, LINE};
use crate::bits::Bits;

/// The weight of a line under one condition. A run has about five conditions.
const COMBINATION: f32 = LINE / 5.0;

/// By condition: the features of the runs that had it.
#[derive(Debug, Default)]
pub(super) struct Combinations(BTreeMap<usize, Bits>);

impl Combinations {
    /// The weight of the combinations that a run would add.
    pub fn gain(&self, features: &Features, reached: &Bits) -> f32 {
        let mut count = 0_u32;
        for condition in features.conditions.iter().filter(|condition| reached.contains(**condition)) {
            let count_line = |feature: usize| count += u32::from(features.weights[feature] == LINE);
            reached.each_except(self.0.get(condition).unwrap_or(&Bits::default()), count_line);
        }
        count as f32 * COMBINATION
    }

    pub fn add(&mut self, features: &Features, reached: &Bits) {
        for condition in features.conditions.iter().filter(|condition| reached.contains(**condition)) {
            self.0.entry(*condition).or_default().insert_all(reached);
        }
    }
}
