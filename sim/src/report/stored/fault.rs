//! Reads a fault from its recorded text, for the reports that lack its plain words.

use serde_json::{Value, json};

use crate::scenario::fault::Fault;

/// The fault that was recorded so. None for a kind whose recorded text is plain. Keys that the text lacks are made up.
pub(super) fn of_text(recorded: &str) -> Option<Fault> {
    serde_json::from_value(disk(recorded).or_else(|| cut(recorded))?).ok()
}

/// Reads `disk of n2: fsync of log files: slow for 2s`.
fn disk(text: &str) -> Option<Value> {
    let (node, rest) = text.strip_prefix("disk of ")?.split_once(": ")?;
    let (op, rest) = rest.split_once(" of ")?;
    let (files, rest) = rest.split_once(" files: ")?;
    let (effect, lasts) = rest.split_once(" for ").map_or((rest, None), |(effect, lasts)| (effect, Some(lasts)));
    Some(json!({ "disk": { "node": node, "files": files, "op": op, "nth": 1, "effect": effect, "for": lasts } }))
}

/// Reads `request of write lost, from #1, 1 times`.
fn cut(text: &str) -> Option<Value> {
    let (side, rest) = text.split_once(" of ")?;
    let (kind, rest) = rest.split_once(' ')?;
    let (fate, rest) = rest.split_once(", from #")?;
    let (nth, times) = rest.strip_suffix(" times")?.split_once(", ")?;
    let (nth, times): (u64, u64) = (nth.parse().ok()?, times.parse().ok()?);
    let late = fate.strip_prefix("late by ");
    Some(json!({ "cut": { "kind": kind, "side": side, "nth": nth, "times": times, "late": late } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_fault_is_read_back_and_has_plain_words() {
        for (recorded, words) in [
            ("disk of n2: any of any files: slow for 2s", "the disk of n2 is slow for 2s"),
            ("disk of it: read of sst files: stall", "the disk of it hangs in reads of SST files"),
            ("disk of n1: fsync of any files: power_loss_after", "power loss of n1 after one of its fsyncs"),
            ("request of write lost, from #1, 1 times", "the next write request is lost"),
            ("answer of scan late by 1s, from #3, 2 times", "2 scan answers from number 3 on are late by 1s"),
        ] {
            let fault = of_text(recorded).expect(recorded);
            assert_eq!((fault.to_string().as_str(), fault.plain().as_str()), (recorded, words));
        }
        assert_eq!(of_text("disk of n1: a bit flips in one log file"), None);
    }
}
