//! The parts of a sweep that this crate's runner shares with Seedbed's simulator. A test needs none of them.

pub mod escapes;
pub mod pool;
pub mod process;
pub mod seeds;

/// `text` with `#` for each number, so that failures that differ only in numbers are grouped.
pub fn without_numbers(text: &str) -> String {
    let mut without = String::new();
    for c in text.chars() {
        match c {
            '0'..='9' if without.ends_with('#') => {}
            '0'..='9' => without.push('#'),
            _ => without.push(c),
        }
    }
    without
}

/// The sizes of the chunks that delta debugging removes from `len` items: all, a half, a quarter and so on, down to 1.
pub fn chunk_sizes(len: usize) -> impl Iterator<Item = usize> {
    std::iter::successors((len > 0).then_some(len), |size| (*size > 1).then(|| size.div_ceil(2)))
}
