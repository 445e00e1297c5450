//! Which of the changed lines a hunt has reached.

use serde_json::{Value, json};

use super::annotations;
use crate::text::counted;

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
    pub fn json(&self) -> Value {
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

    pub fn lines(&self) -> Vec<String> {
        let changed =
            counted((self.reached.len() + self.unreached.len() + self.unmeasured.len()) as u64, "changed line");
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

    pub fn annotations(&self) -> Vec<String> {
        let warning =
            |(file, first, last)| annotations::at_lines(file, first, last, "No run of the hunt reached this change.");
        ranges(&self.unreached).into_iter().map(warning).collect()
    }
}

/// The file, the first line and the last line of each sequence of adjacent lines.
fn ranges(lines: &[Line]) -> Vec<(&str, usize, usize)> {
    let sequences = lines.chunk_by(|one, next| one.0 == next.0 && one.1 + 1 == next.1);
    sequences.map(|lines| (lines[0].0.as_str(), lines[0].1, lines[lines.len() - 1].1)).collect()
}
