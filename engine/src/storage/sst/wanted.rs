//! Finds the rows of a block that a read wants, by seeking. Only the keys that the search visits are encoded.

use crate::storage::scan::Plan;
use crate::types::Key;

/// The keys that a read wants.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// These, which ascend.
    Keys(&'a [Key]),
    Of(&'a Plan),
}

impl<'a> Wanted<'a> {
    /// All wanted keys, if the read lists them.
    pub(super) fn listed(self) -> Option<&'a [Key]> {
        match self {
            Wanted::Keys(keys) => Some(keys),
            Wanted::Of(plan) => plan.only.as_deref(),
        }
    }

    /// A bound below which no key from `key` on is wanted. It is `key` only if that is wanted. None: no further key is.
    fn seek<'k>(self, key: &'k [u8]) -> Option<&'k [u8]>
    where
        'a: 'k,
    {
        match self {
            Wanted::Keys(keys) => Some(&keys.get(keys.partition_point(|one| one.0[..] < *key))?.0),
            Wanted::Of(plan) => plan.seek(key),
        }
    }

    /// The positions of the wanted rows among `rows` ascending ones, unless there are more than `most`. `put_key` appends
    /// the key of a row.
    pub(super) fn among(self, rows: usize, most: usize, put_key: impl Fn(&mut Vec<u8>, usize)) -> Option<Vec<usize>> {
        let encode = |key: &mut Vec<u8>, row: usize| {
            key.clear();
            put_key(key, row);
        };
        let (mut key, mut probe) = (Vec::new(), Vec::new());
        let mut picked = Vec::new();
        let mut row = 0;
        while row < rows && picked.len() <= most {
            encode(&mut key, row);
            let Some(bound) = self.seek(&key) else { break };
            if *bound == key[..] {
                picked.push(row);
            }
            row += 1;

            // Bisect for the first row at the bound.
            let mut end = if *bound == key[..] { row } else { rows };
            while row < end {
                let middle = row.midpoint(end);
                encode(&mut probe, middle);
                if probe[..] < *bound {
                    row = middle + 1;
                } else {
                    end = middle;
                }
            }
        }
        (picked.len() <= most).then_some(picked)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_seek_finds_all_versions_of_the_wanted_keys_and_visits_few_others() {
        // Each even number is the key of two rows.
        let bytes = |number: u16| number.to_be_bytes();
        let visited = Cell::new(0);
        let find = |numbers: &[u16], most| {
            let keys = Vec::from_iter(numbers.iter().map(|number| Key(bytes(*number).to_vec().into())));
            Wanted::Keys(&keys).among(2_048, most, |key, row| {
                visited.set(visited.get() + 1);
                key.extend(bytes(row as u16 / 2 * 2));
            })
        };
        assert_eq!(find(&[0, 7, 1_000, 2_046, 3_000], 6), Some(vec![0, 1, 1_000, 1_001, 2_046, 2_047]));
        assert!(visited.get() < 64, "{visited:?}");
        assert_eq!(find(&[0, 1_000, 2_046], 5), None);
        assert_eq!(find(&[5], 0), Some(vec![]));
    }
}
