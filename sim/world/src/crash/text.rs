//! Short forms of commands and contents, which may have megabytes.

use std::fmt::Debug;

const WIDTH: usize = 160;

/// The start of a value.
pub(super) fn brief(value: &impl Debug) -> String {
    excerpt(&format!("{value:?}"), 0)
}

/// Two lines that show where two values start to differ.
pub(super) fn contrast(expected: &impl Debug, found: &impl Debug) -> String {
    let expected = format!("{expected:?}");
    let found = format!("{found:?}");
    let same = expected.bytes().zip(found.bytes()).take_while(|(one, other)| one == other).count();
    let start = same.saturating_sub(WIDTH / 2);
    format!("expected {}\nfound    {}", excerpt(&expected, start), excerpt(&found, start))
}

fn excerpt(text: &str, start: usize) -> String {
    let start = text.floor_char_boundary(start);
    let end = text.floor_char_boundary(start + WIDTH);
    let dots = |is_cut: bool| if is_cut { "..." } else { "" };
    format!("{}{}{}", dots(start > 0), &text[start..end], dots(end < text.len()))
}
