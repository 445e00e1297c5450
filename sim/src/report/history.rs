//! The history of a failure as text. Pure.

use engine::types::NodeId;

use super::events::clipped;
use super::screen::{labelled, paragraph};
use crate::outcome::history::{History, HistoryLine, Role};
use crate::text::{command, counted, seconds};

/// A history has at most this many lines on the failure screen.
pub(crate) const HISTORY_LINES: usize = 20;

/// The screen cuts the text of a line without a role at this width. Sources line up behind it.
const WIDTH: usize = 100;

/// At most `room` lines: the item, its heaviest events, the verdict, and the command that stops at the first bad state.
pub(crate) fn lines(history: &History, room: usize, directory: Option<&str>) -> Vec<String> {
    let mut tail = paragraph("verdict", Some(&history.verdict).filter(|verdict| !verdict.is_empty()), 2);
    if let Some((bad, directory)) = history.line(Role::FirstBad).or(history.lines.last()).zip(directory) {
        tail.extend(labelled("inspect", [command(&["replay", directory, "--until", &format!("event {}", bad.event)])]));
    }

    let shown = history.heaviest(room.saturating_sub(1 + tail.len()));
    let rest = if shown.len() < history.lines.len() || history.omitted > 0 { " (more in story.txt)" } else { "" };
    let mut lines = labelled("history", [format!("of {}{rest}", history.item)]);
    let text = |line: &HistoryLine| clipped(&line.text, if line.role == Role::Step { WIDTH } else { 2 * WIDTH });
    let width = shown.iter().map(|line| line.text.chars().count()).filter(|width| *width <= WIDTH).max().unwrap_or(0);
    lines.extend(shown.iter().map(|line| row(line, "", &format!("{:width$}", text(line)))));
    lines.extend(tail);
    lines
}

/// All lines in full, each with the number of its event.
pub(crate) fn whole(history: &History) -> Vec<String> {
    let rows = history.lines.iter().map(|line| row(line, &format!("event {:<7}", line.event), &line.text));
    let omitted = match history.omitted {
        0 => String::new(),
        count => format!(", without {} that only the file `events` has", counted(count, "routine event")),
    };
    [format!("history of {}{omitted}:", history.item)]
        .into_iter()
        .chain(rows)
        .chain([history.verdict.clone()])
        .collect()
}

fn row(line: &HistoryLine, event: &str, text: &str) -> String {
    let node = if line.node == 0 { "sim".to_string() } else { NodeId(line.node).to_string() };
    let source = line.source.as_deref().map_or("", |source| source.strip_prefix("engine/src/").unwrap_or(source));
    let (label, time) = (line.role.label(), seconds(line.at_us / 1_000));
    format!("    {label:<9} {time:>8} {event}{node:<3} {text}  {source}").trim_end().to_string()
}
