//! Rewords the recorded text of faults for people. Pure.
//!
//! The recorded text cannot change: fingerprints, reviewed snapshots and the names in JSON contain it. Reports keep only
//! that text, so it is read back here. Never reword a signature or the lines of a snapshot.

/// The text with each fault of a disk, each lost message and each unnamed rule in plain words.
pub(crate) fn plain(text: &str) -> String {
    let mut words = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        if let Some((reworded, after)) = disk(rest).or_else(|| cut(rest)).or_else(|| unnamed_rule(rest)) {
            words += &reworded;
            rest = after;
        } else {
            words.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    words
}

/// The text of an event of this kind, for the file `events`. None if it is plain already.
pub(crate) fn of_event(kind: &str, text: impl ToString) -> Option<String> {
    match kind {
        "fault" | "muted" => Some(plain(&text.to_string())),
        "disk_fault.begins" => armed_disk(&text.to_string()),
        _ => None,
    }
}

/// Reads `fsync of log: Stall(None)`.
fn armed_disk(text: &str) -> Option<String> {
    let (what, effect) = text.rsplit_once(": ")?;
    let effect = match effect {
        "Fail(Io)" => "I/O error",
        "Fail(Full)" => "no space",
        "BadSector" => "bad sector",
        "Stall(None)" => "stall",
        effect => &effect.replace("Stall(Some(", "stall of ").replace(')', "").to_lowercase(),
    };
    Some(format!("{what}: {effect}"))
}

/// Reads `disk of n2: fsync of log files: slow` at the start of the text. Returns its words, and the rest.
fn disk(text: &str) -> Option<(String, &str)> {
    let (node, rest) = text.strip_prefix("disk of ")?.split_once(": ")?;
    let (operation, rest) = word(rest);
    let (files, rest) = word(rest.strip_prefix(" of ")?);
    let (effect, rest) = word(rest.strip_prefix(" files: ")?);

    let files = if files == "sst" { "SST" } else { files };
    let work = match (operation, files) {
        ("any", "any") => None,
        ("any", _) => Some(format!("operations on {files} files")),
        (_, "any") => Some(format!("{operation}s")),
        _ => Some(format!("{operation}s of {files} files")),
    };
    if let Some((death, when @ ("before" | "after"))) = effect.rsplit_once('_') {
        let work = work.as_deref().unwrap_or("disk operations");
        return Some((format!("{} of {node} {when} one of its {work}", death.replace('_', " ")), rest));
    }

    let trouble = match effect {
        "eio" => "returns I/O errors",
        "full" => "is full",
        "slow" => "is slow",
        "stall" => "hangs",
        "rot" => "damages a byte",
        "bad_sector" => "has a bad sector",
        "misdirect" => "misplaces data",
        "lie" => "feigns success",
        _ => return None,
    };
    let work = work.map(|work| format!(" in {work}")).unwrap_or_default();
    Some((format!("the disk of {node} {trouble}{work}"), rest))
}

/// Reads `request of write lost, from #1, 1 times`.
fn cut(text: &str) -> Option<(String, &str)> {
    let side = ["request", "answer"].into_iter().find(|side| text.starts_with(side))?;
    let (kind, rest) = word(text[side.len()..].strip_prefix(" of ")?);
    let (fate, rest) = rest.strip_prefix(' ')?.split_once(',')?;
    let (first, rest) = number(rest.strip_prefix(" from #")?)?;
    let (times, rest) = number(rest.strip_prefix(", ")?)?;

    let subject = match (first, times) {
        (1, 1) => format!("the next {kind} {side} is"),
        (1, _) => format!("the next {times} {kind} {side}s are"),
        (_, 1) => format!("{kind} {side} number {first} is"),
        _ => format!("{times} {kind} {side}s from number {first} on are"),
    };
    Some((format!("{subject} {fate}"), rest.strip_prefix(" times")?))
}

/// Reads `the rule "rule 2"`. A rule without a name is named after its number.
fn unnamed_rule(text: &str) -> Option<(String, &str)> {
    let (number, rest) = number(text.strip_prefix("the ").unwrap_or(text).strip_prefix("rule \"rule ")?)?;
    Some((format!("rule {number}"), rest.strip_prefix('"')?))
}

/// Whether a rule has this name because its file gives it none.
pub(crate) fn is_unnamed(rule: &str) -> bool {
    is_numbered("rule", rule)
}

/// `rule 2`, or `rule "lights out"`
pub(crate) fn rule_words(rule: &str) -> String {
    if is_unnamed(rule) { rule.to_string() } else { format!("rule {rule:?}") }
}

/// Whether `name` is only the `noun` and a number.
pub(crate) fn is_numbered(noun: &str, name: &str) -> bool {
    name.split_once(' ').is_some_and(|(first, number)| first == noun && number.parse::<u64>().is_ok())
}

fn word(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

fn number(text: &str) -> Option<(u64, &str)> {
    let (digits, rest) = word(text);
    Some((digits.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_faults_are_reworded_and_other_text_stays() {
        for (recorded, words) in [
            ("disk of n2: any of any files: slow for 2s", "the disk of n2 is slow for 2s"),
            ("ä (disk of it: read of sst files: stall)", "ä (the disk of it hangs in reads of SST files)"),
            ("disk of n1: fsync of any files: power_loss_after", "power loss of n1 after one of its fsyncs"),
            ("request of write lost, from #1, 1 times", "the next write request is lost"),
            ("answer of scan late by 1s, from #3, 2 times", "2 scan answers from number 3 on are late by 1s"),
            ("the rule \"rule 2\" and rule \"rule of 3\"", "rule 2 and rule \"rule of 3\""),
            ("disk of n1: a bit flips in one log file", "disk of n1: a bit flips in one log file"),
        ] {
            assert_eq!(plain(recorded), words);
            assert_eq!(plain(words), words);
        }
    }
}
