//! The failure screen: what broke, the evidence, the faults, its history or events, and what to run next. Pure.

use super::events::{columns, shown};
use super::faults;
use super::history::{self, HISTORY_LINES};
use super::timeline::TIMELINE;
use crate::outcome::Outcome;
use crate::outcome::item::Part;
use crate::outcome::report::{DRAWN, Failure, Report, Stall};
use crate::run::invariant;
use crate::text::{command, printable, seconds};

/// A shorter time without progress is no stall. A fill with a rate limit may store only one batch a second.
const STALL_MS: u64 = 1_100;

/// A failure screen has at most this many lines, beside its history.
pub(crate) const SCREEN_LINES: usize = 40;
const SCREEN_WIDTH: usize = 118;
/// The column in which the text of a labelled line begins.
const INDENT: usize = 14;
/// Faults and events keep this many lines, however long the evidence is.
const FAULT_LINES: usize = 5;
const EVENT_LINES: usize = 8;
const DRAWN_LINES: usize = 4;

/// A failed seed, as the last thing on the screen.
#[derive(Clone, Debug)]
pub(crate) struct FailureScreen<'a> {
    /// Name of the scenario.
    pub scenario: &'a str,
    /// The seed.
    pub seed: u64,
    /// The cell of the scenario's matrix, if it has one.
    pub cell: Option<&'a str>,
    /// What is known.
    pub report: &'a Report,
    /// Where its files are.
    pub directory: Option<&'a str>,
    /// The command that runs it again.
    pub replay: &'a str,
    /// Seeds that failed in the same way, this one among them.
    pub alike: u64,
}

impl FailureScreen<'_> {
    /// At most [`SCREEN_LINES`] lines and a history. The last one is the replay command.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut failure = self.report.failure.clone().unwrap_or_default();
        // No event explains why something did not happen.
        if self.report.outcome == Outcome::Vacuous {
            failure.around.clear();
        }

        // The history of a wrong item replaces the recent events. That of a mere place shares their room.
        let has_part = failure.item.as_ref().is_some_and(|item| item.part != Part::Whole);
        let history_room = if has_part { HISTORY_LINES } else { HISTORY_LINES / 2 };
        let history = failure.history.as_ref().map(|history| history::lines(history, history_room, self.directory));
        if has_part && history.is_some() {
            failure.around.clear();
        }

        let (mut lines, tail) = (self.head(&failure), self.tail());
        let mut room = SCREEN_LINES - lines.len() - tail.len();

        let events_need = if failure.around.is_empty() { 0 } else { (failure.around.len() + 2).min(EVENT_LINES) };
        let faults_need = faults::lines(self.report, FAULT_LINES).len();
        let evidence: Vec<String> = failure.evidence.iter().flat_map(|line| wrapped(line, SCREEN_WIDTH - 4)).collect();
        if !evidence.is_empty() {
            let evidence = cut(evidence, room.saturating_sub(events_need + faults_need + 1).max(2));
            room -= evidence.len() + 1;
            lines.push("  evidence".to_string());
            lines.extend(evidence.iter().map(|line| format!("    {line}")));
        }
        // Faults and events share what is left.
        let for_events = (failure.around.len() + 2).min(room * 2 / 3).max(events_need);
        let faults = faults::lines(self.report, room.saturating_sub(for_events).max(FAULT_LINES));
        room -= faults.len();
        // A cost snapshot has no single run.
        if self.report.events > 0 || self.report.outcome != crate::outcome::Outcome::Snapshot {
            lines.extend(labelled("faults", faults));
        }
        lines.extend(history.unwrap_or_default());
        lines.extend(events(&failure, room));
        lines.extend(tail);
        lines.iter().map(|line| printable(&line.replace('\n', " "))).collect()
    }

    fn head(&self, failure: &Failure) -> Vec<String> {
        let report = self.report;
        let mut head = vec![format!("FAILED {} with seed {}: {}", self.scenario, self.seed, report.outcome)];
        head.extend(labelled("cell", self.cell));
        let drawn = cut(drawn(report), DRAWN_LINES);
        head.extend(labelled("drawn", &drawn));
        head.extend(labelled("signature", [&report.signature]));
        let at = failure.at_ms.or((report.virtual_ms > 0).then_some(report.virtual_ms));
        head.extend(labelled("when", at.map(|ms| format!("{} of virtual time", seconds(ms)))));
        head.extend(labelled("oracle", Some(&failure.oracle).filter(|oracle| !oracle.is_empty())));
        // A sentence, and maybe a statement and rows below it.
        let room: usize = if failure.stall.is_some() { 5 } else { 15 };
        head.extend(paragraph("what", failure.what.lines(), (room - drawn.len()).max(2)));
        if let Some(Stall { statements, waits_for, since_ms, last_progress }) = &failure.stall {
            head.extend(paragraph("open", statements, 3));
            head.extend(paragraph("waits for", waits_for, 5));
            let idle_ms = at.unwrap_or_default().saturating_sub(*since_ms);
            let (since, idle) = (seconds(*since_ms), seconds(idle_ms));
            head.extend(match idle_ms < STALL_MS {
                true => paragraph("slow", [format!("it still moved at {since}, when {last_progress}")], 2),
                false => paragraph("stalled", [format!("at {since}, when {last_progress}; no progress for {idle}")], 2),
            });
        }
        head.extend(labelled("seeds", (self.alike > 1).then(|| format!("{} failed in this way", self.alike))));
        head
    }

    fn tail(&self) -> Vec<String> {
        let mut tail = Vec::new();
        if let Some(directory) = self.directory {
            tail.extend(labelled("files", [directory]));
            // A run that the harness could not make has no recorded events to draw.
            if self.report.outcome != Outcome::Harness {
                tail.extend(labelled("timeline", [format!("{directory}/{TIMELINE}")]));
            }
            if matches!(self.report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic)
                && !invariant::has_failed(self.report)
            {
                tail.extend(
                    ["keep", "shrink", "why"]
                        .into_iter()
                        .flat_map(|tool| labelled(tool, [command(&[tool, directory])])),
                );
            }
        }
        tail.extend(labelled("replay", [self.replay]));
        tail
    }
}

/// The drawn settings, as many in a line as fit.
fn drawn(report: &Report) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for decision in &report.decisions {
        let Some(name) = decision.name.strip_prefix(DRAWN) else { continue };
        let setting = format!("{name} = {}", decision.value);
        match lines.last_mut() {
            Some(line) if line.len() + setting.len() + 2 <= SCREEN_WIDTH - INDENT => line.extend([", ", &setting]),
            _ => lines.extend(wrapped(&setting, SCREEN_WIDTH - INDENT)),
        }
    }
    lines
}

/// A heading, the names of the nodes, and the events that fit into the rest of `room`.
fn events(failure: &Failure, room: usize) -> Vec<String> {
    let room = room.saturating_sub(2);
    if failure.around.is_empty() || room == 0 {
        return Vec::new();
    }
    let about = if failure.about.is_empty() { "the whole cluster" } else { &failure.about };
    let moment = if failure.stall.is_some() { ", around the stall" } else { "" };
    let rest = if shown(&failure.around, room).len() < failure.around.len() { " (more in story.txt)" } else { "" };
    [labelled("events", [format!("of {about}{moment}{rest}")]), columns(&failure.around, room)].concat()
}

/// The first line has the label, and the others are indented as far.
pub(super) fn labelled(label: &str, lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("  {label:width$}{}", line.as_ref(), width = INDENT - 2)).collect()
}

pub(super) fn paragraph(label: &str, lines: impl IntoIterator<Item = impl AsRef<str>>, room: usize) -> Vec<String> {
    let lines = lines.into_iter().flat_map(|line| wrapped(line.as_ref(), SCREEN_WIDTH - INDENT));
    labelled(label, cut(lines.collect(), room))
}

/// The first lines, and how many more there are.
fn cut(mut lines: Vec<String>, room: usize) -> Vec<String> {
    if lines.len() > room {
        let more = lines.split_off(room.saturating_sub(1)).len();
        lines.push(format!(".. {more} more lines in repro.json"));
    }
    lines
}

/// The text in lines of at most `width` characters, cut between words where that is possible.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut length = 0;
    for word in text.split_inclusive(' ') {
        let mut word: Vec<char> = word.chars().collect();
        if length > 0 && length + word.len() > width {
            lines.push(String::new());
            length = 0;
        }
        while word.len() > width {
            let rest = word.split_off(width);
            lines.extend([word.into_iter().collect(), String::new()]);
            word = rest;
        }
        length += word.len();
        if let Some(line) = lines.last_mut() {
            line.extend(word);
        }
    }
    lines.retain(|line| !line.is_empty());
    lines.into_iter().map(|line| line.trim_end().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::report::StoryLine;
    use crate::report::faults::tests::fault;

    fn lines(report: &Report) -> Vec<String> {
        let (directory, replay) = (Some("target/my runs/x@5"), "cargo sim replay x --seed 5");
        FailureScreen { scenario: "x", seed: 5, cell: Some("a"), report, directory, replay, alike: 3 }.lines()
    }

    fn numbered(text: &str, count: u64) -> Vec<String> {
        (0..count).map(|at| format!("{text} {at}")).collect()
    }

    #[test]
    fn a_screen_fits_and_always_has_the_last_fault_and_the_commands() {
        for case in 0..3u32.pow(5) {
            let [what, evidence, around, faults, waits] =
                [0, 1, 2, 3, 4].map(|at| [0, 3, 100][(case / 3u32.pow(at) % 3) as usize]);
            let event = |at| StoryLine { at_ms: at, node: at % 6, text: format!("event {at}"), weight: 0 };
            let stall = Stall {
                statements: numbered("statement", waits),
                waits_for: numbered("region", waits),
                since_ms: 12_000,
                last_progress: "word ".repeat(waits as usize),
            };
            let mut report = Report::failed(Outcome::Safety, "clients: a row is gone", "");
            report.faults = (0..faults).map(|at| fault(at, "crash", &format!("crash number {at}"))).collect();
            let decision = |name| crate::draw::Decision { name, value: "1".into() };
            report.decisions = numbered(DRAWN, what).into_iter().map(decision).collect();
            report.failure = Some(Failure {
                oracle: "clients".into(),
                what: numbered("what", what).join("\n"),
                at_ms: Some(12_345),
                evidence: numbered("evidence", evidence),
                around: (0..around).map(event).collect(),
                stall: (waits > 0).then_some(stall),
                ..Failure::default()
            });
            let lines = lines(&report);
            let has = |text: String| lines.iter().any(|line| line.contains(&text));
            assert!(lines.len() <= SCREEN_LINES, "{lines:#?}");
            assert_eq!(lines[0], "FAILED x with seed 5: safety");
            assert!(lines[lines.len() - 3].ends_with(" shrink 'target/my runs/x@5'"), "{lines:#?}");
            assert!(lines[lines.len() - 2].ends_with(" why 'target/my runs/x@5'"), "{lines:#?}");
            assert_eq!(lines[lines.len() - 1], "  replay      cargo sim replay x --seed 5");
            assert!(
                has("  faults ".into()) && (faults == 0 || has(format!("crash number {}", faults - 1))),
                "{lines:#?}"
            );
            assert!(around == 0 || has(format!("event {}", around - 1)), "{lines:#?}");
            assert!(evidence == 0 || has("evidence 0".into()), "{lines:#?}");
        }
    }

    #[test]
    fn control_characters_do_not_reach_the_screen() {
        let mut report = Report::failed(Outcome::Safety, "a\u{1b}[2J", "b\u{7}");
        report.failure.as_mut().unwrap().evidence = vec!["c\r\nd".into()];
        assert!(lines(&report).iter().all(|line| !line.contains(char::is_control)), "{:?}", lines(&report));
    }

    #[test]
    fn what_is_too_long_for_a_line_goes_on_in_the_next() {
        assert_eq!(wrapped("one two three four", 9), ["one two", "three", "four"]);
        assert_eq!(wrapped("abcdefghijk lm", 4), ["abcd", "efgh", "ijk", "lm"]);
        assert_eq!(wrapped("  | a | b |", 20), ["  | a | b |"]);
        assert!(wrapped("", 9).is_empty());
    }
}
