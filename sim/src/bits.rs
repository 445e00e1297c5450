//! A set of small numbers, as a bitmap with a text form.

use base64::prelude::{BASE64_STANDARD, Engine};

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Bits(Vec<u64>);

impl Bits {
    pub(crate) fn insert(&mut self, number: usize) {
        if self.0.len() <= number / 64 {
            self.0.resize(number / 64 + 1, 0);
        }
        self.0[number / 64] |= 1 << (number % 64);
    }

    pub(crate) fn insert_all(&mut self, other: &Bits) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word |= other);
    }

    pub(crate) fn contains(&self, number: usize) -> bool {
        word_at(&self.0, number / 64) & (1 << (number % 64)) != 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Visits the members in ascending order.
    pub(crate) fn each(&self, visit: impl FnMut(usize)) {
        self.each_except(&Bits::default(), visit);
    }

    /// Visits the members that `other` lacks.
    pub(crate) fn each_except(&self, other: &Bits, mut visit: impl FnMut(usize)) {
        let (own, other) = (self.0.as_slice(), other.0.as_slice());
        for at in 0..own.len() {
            let mut word = word_at(own, at) & !word_at(other, at);
            while word != 0 {
                visit(at * 64 + word.trailing_zeros() as usize);
                word &= word - 1;
            }
        }
    }

    /// The number of members that `within` has too, and that `other` lacks.
    pub(crate) fn count_except(&self, within: &Bits, other: &Bits) -> u32 {
        let (own, within, other) = (self.0.as_slice(), within.0.as_slice(), other.0.as_slice());
        (0..own.len()).map(|at| (own[at] & word_at(within, at) & !word_at(other, at)).count_ones()).sum()
    }

    /// The set of `numbers[member]` for each member. Members beyond `numbers` are left out. All numbers are below `end`.
    pub(crate) fn renumbered(&self, numbers: &[usize], end: usize) -> Bits {
        let mut renumbered = vec![0; end.div_ceil(64)];
        let words = renumbered.as_mut_slice();
        self.each(|member| {
            if member < numbers.len() {
                words[numbers[member] / 64] |= 1 << (numbers[member] % 64);
            }
        });
        Bits(renumbered)
    }

    pub(crate) fn encode(&self) -> String {
        BASE64_STANDARD.encode(Vec::from_iter(self.0.iter().map(|word| word.to_le_bytes())).as_flattened())
    }

    pub(crate) fn decode(text: &str) -> Option<Bits> {
        let bytes = BASE64_STANDARD.decode(text).ok()?;
        let (words, rest) = bytes.as_chunks::<8>();
        rest.is_empty().then(|| Bits(words.iter().copied().map(u64::from_le_bytes).collect()))
    }
}

/// The default build would call the unoptimized `get` of a dependency.
fn word_at(words: &[u64], at: usize) -> u64 {
    if at < words.len() { words[at] } else { 0 }
}
