//! Which of the changed lines a hunt has reached.
//!
//! The counts come from optimized code, so a line has `no counter` if the compiler removed or moved it. A counter has
//! eight bits, so a run that executes a line an exact multiple of 256 times does not count for it. `.ci/coverage` is
//! exact.
//!
//! In JSON, the line of type `diff` has `reached`, `unreached` and `unmeasured`.

use serde_json::{Value, json};

use super::annotations;
use crate::text::counted;

/// GitHub shows this many warnings of a step.
const WARNINGS_MAX: usize = 10;

/// A file and the number of a line.
pub(crate) type Line = (String, usize);

/// The changed lines in functions of the engine, in order.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    pub reached: Vec<Line>,
    pub unreached: Vec<Line>,
    /// The build has no counter for these.
    pub unmeasured: Vec<Line>,
}

impl Reach {
    pub(crate) fn json(&self) -> Value {
        let list =
            |lines: &[Line]| Value::from_iter(lines.iter().map(|(file, line)| json!({"file": file, "line": line})));
        json!({
            "v": 1,
            "type": "diff",
            "reached": list(&self.reached),
            "unreached": list(&self.unreached),
            "unmeasured": list(&self.unmeasured),
        })
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let changed = match self.reached.len() + self.unreached.len() + self.unmeasured.len() {
            0 => return Vec::new(),
            count => counted(count as u64, "changed line"),
        };
        let mut lines =
            vec![format!("{changed}: {} reached, {} not reached", self.reached.len(), self.unreached.len())];
        for (what, which) in [("not reached", &self.unreached), ("no counter", &self.unmeasured)] {
            for (file, first, last) in ranges(which) {
                let end = if last > first { format!("-{last}") } else { String::new() };
                lines.push(format!("  {what:11}  {file}:{first}{end}"));
            }
        }
        lines
    }

    pub(crate) fn annotations(&self) -> Vec<String> {
        let ranges = ranges(&self.unreached);
        let mut warnings = Vec::new();
        for (number, (file, first, last)) in (1..=WARNINGS_MAX).zip(&ranges) {
            let mut message = "No run of the hunt reached this change.".to_string();
            if number == WARNINGS_MAX && ranges.len() > number {
                message += &format!(" The log lists {} more.", ranges.len() - number);
            }
            warnings.push(annotations::at_lines(file, *first, *last, &message));
        }
        warnings
    }
}

/// The file, the first line and the last line of each sequence of adjacent lines.
fn ranges(lines: &[Line]) -> Vec<(&str, usize, usize)> {
    let sequences = lines.chunk_by(|one, next| one.0 == next.0 && one.1 + 1 == next.1);
    sequences.map(|lines| (lines[0].0.as_str(), lines[0].1, lines[lines.len() - 1].1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tenth_warning_counts_the_rest() {
        let warnings = |ranges: usize| {
            let unreached = (1..=ranges).map(|range| ("a.rs".to_string(), range * 2)).collect();
            Reach { unreached, ..Reach::default() }.annotations()
        };
        assert_eq!(warnings(13)[9..], [warnings(10)[9].clone() + " The log lists 3 more."]);
    }
}
