//! Events as a table: time runs downwards, and each node has a column. Pure.

use engine::types::NodeId;

use crate::outcome::history::heaviest;
use crate::outcome::report::StoryLine;
use crate::run::cluster::CLIENTS;
use crate::text::seconds;

/// A line is cut at this width. It has room for two regions and a key.
const WIDTH: usize = 160;

/// The `room` heaviest lines, in their order. Of equal weights the later lines are kept.
pub(super) fn shown(lines: &[StoryLine], room: usize) -> Vec<&StoryLine> {
    heaviest(lines.iter().map(|line| line.weight), room).into_iter().map(|at| &lines[at]).collect()
}

/// A line with the names of the nodes, then at most `room` events. Each begins in its node's column.
pub(crate) fn columns(lines: &[StoryLine], room: usize) -> Vec<String> {
    let shown = shown(lines, room);
    if shown.is_empty() {
        return Vec::new();
    }
    let mut nodes: Vec<u64> = shown.iter().map(|line| line.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let name = |node: &u64| match NodeId(*node) {
        NodeId(0) => "sim ".to_string(),
        CLIENTS => "clients ".to_string(),
        node => format!("{:<3} ", node.to_string()),
    };
    let indent = |node: u64| nodes.iter().take_while(|other| **other < node).map(|other| name(other).len()).sum();
    let row = |time: &str, indent: usize, text: &str| {
        let room = WIDTH.saturating_sub(14 + indent).max(40);
        format!("  {time:>10}  {:indent$}{}", "", clipped(text, room)).trim_end().to_string()
    };
    let heading = row("", 0, &nodes.iter().map(name).collect::<String>());
    let events = shown.iter().map(|line| row(&seconds(line.at_ms), indent(line.node), &line.text));
    [heading].into_iter().chain(events).collect()
}

pub(super) fn clipped(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_string();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(node: u64, text: &str, weight: u8) -> StoryLine {
        StoryLine { at_ms: 1_500, node, text: text.to_string(), weight }
    }

    #[test]
    fn a_line_begins_in_its_column_and_is_cut_at_the_margin() {
        let lines = columns(&[line(0, "a fault", 0), line(1, "one", 0), line(3, &"long ".repeat(50), 0)], 9);
        assert_eq!(lines[..3], ["              sim n1  n3", "     1.500 s  a fault", "     1.500 s      one"]);
        assert!(lines[3].starts_with("     1.500 s          long") && lines[3].ends_with('…'));
        assert_eq!(lines[3].chars().count(), WIDTH);
    }

    #[test]
    fn the_heaviest_lines_are_kept_in_their_order() {
        let lines = [line(1, "cause", 9), line(1, "noise", 0), line(1, "last noise", 0), line(1, "effect", 5)];
        let texts: Vec<&str> = shown(&lines, 3).iter().map(|line| line.text.as_str()).collect();
        assert_eq!(texts, ["cause", "last noise", "effect"]);
    }
}
