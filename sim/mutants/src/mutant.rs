//! A mutant, the draw of a sample, and the source text with switches.

use std::cmp::Reverse;
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};

/// Stands for the call of the switch in [`Mutant::before`].
pub const ON: &str = "$on";

/// One small change of a function. Its switch only inserts text, so mutants nest and every line keeps its number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mutant {
    /// A hash of the file, the function and the change. It stays when the code moves within its file.
    pub id: String,
    /// Relative to the repository.
    pub file: String,
    pub function: String,
    pub function_lines: RangeInclusive<usize>,
    /// The change in words, with the whole text that it replaces.
    pub change: String,
    pub lines: RangeInclusive<usize>,
    /// The bytes that the switch encloses.
    pub range: Range<usize>,
    pub before: String,
    pub after: String,
}

/// FNV-1a with a final mix. Ids are stored, and the standard library's hash may change.
pub fn hash(text: &str) -> u64 {
    let sum =
        text.bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    (0..2).fold(sum, |sum, _| (sum ^ (sum >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Orders the mutants by `seed`. Adding or removing one does not change the order of the others.
pub fn shuffle(mutants: &mut [Mutant], seed: u64) {
    mutants.sort_by_cached_key(|mutant| hash(&format!("{seed} {}", mutant.id)));
}

/// The `source` of `file`, with a switch for each of the `mutants` that is in it.
pub fn switched(file: &str, source: &str, mutants: &[Mutant]) -> String {
    let mut outer_first: Vec<_> = mutants.iter().enumerate().filter(|(_, mutant)| mutant.file == file).collect();
    outer_first.sort_by_key(|(_, one)| (one.range.start, !one.range.is_empty(), Reverse(one.range.end)));

    // At one offset, inner switches close first, and then outer ones open first.
    let mut insertions = Vec::new();
    for (rank, (slot, mutant)) in (1_i64..).zip(outer_first) {
        let call = format!("crate::switch::on({slot}, {:?})", mutant.id);
        insertions.push((mutant.range.start, rank, mutant.before.replacen(ON, &call, 1)));
        insertions.push((mutant.range.end, -rank, mutant.after.clone()));
    }
    insertions.sort();

    let mut text = source.to_string();
    for (offset, _, insertion) in insertions.iter().rev() {
        text.insert_str(*offset, insertion);
    }
    text
}
