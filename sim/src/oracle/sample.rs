//! Chooses which of the comparisons run that are too large to run each time.

/// A larger comparison never runs.
const MOST_KEYS: usize = 100_000;
/// The work that each skipped comparison contributes to the next one that runs.
const KEYS_PER_SKIP: usize = 500;

/// It takes the first comparison, and then one in `keys / 500`. So the mean cost does not grow with the tables.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    owed: usize,
}

impl Sample {
    /// Whether this comparison over `keys` runs.
    pub(crate) fn takes(&mut self, keys: usize) -> bool {
        self.owed = self.owed.saturating_sub(KEYS_PER_SKIP);
        let takes = self.owed == 0 && keys <= MOST_KEYS;
        if takes {
            self.owed = keys;
        }
        takes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_comparisons_run_less_often() {
        let taken = |keys| {
            let mut sample = Sample::default();
            Vec::from_iter((0..25).filter(|_| sample.takes(keys)))
        };
        assert_eq!(taken(5_000), [0, 10, 20]);
        assert_eq!(taken(10_000), [0, 20]);
        assert!(taken(MOST_KEYS + 1).is_empty());
    }
}
