//! Puts the curve of each fill on its track, with the moments at which it was interrupted and resumed.

use super::names::Names;
use super::{Bar, Curve, Group, Timeline, Tone, Track, Turn};
use crate::outcome::curve::{FillCurve, Resume};
use crate::outcome::report::Report;
use crate::text::counted;

/// The group of the fills' tracks.
const FILLS: &str = "views";

/// Adds the curves of `report`. An index gets a track of its own.
pub(super) fn add(timeline: &mut Timeline, report: &Report) {
    let names = Names::new(&report.tables);
    for fill in &report.curves {
        let curve = curve(timeline, &names, fill);
        let source = names.readable(&fill.source);
        let version = version(report, fill).map_or(String::new(), |version| format!(" ({version})"));
        let name = match (fill.is_index, fill.leg) {
            (true, _) => format!("{source} > index {}", fill.name),
            (false, 0) => format!("{source} > {}{version}", fill.name),
            (false, leg) => format!("{source} > {}{version} #{leg}", fill.name),
        };
        let groups = &mut timeline.groups;
        let group = groups.iter().position(|group| group.name == FILLS).unwrap_or_else(|| {
            let after = groups.iter().position(|group| group.name == "regions").map_or(groups.len(), |at| at + 1);
            groups.insert(after, Group { name: FILLS.to_string(), tracks: Vec::new() });
            after
        });
        let tracks = &mut groups[group].tracks;
        match tracks.iter_mut().find(|track| track.name == name) {
            Some(track) => track.curves.push(curve),
            None => tracks.push(Track { name, curves: vec![curve], ..Track::default() }),
        }
    }
}

fn curve(timeline: &Timeline, names: &Names, fill: &FillCurve) -> Curve {
    let start = fill.points.first().map_or(0, |(at, _)| *at);
    let end = fill.done_us.unwrap_or(timeline.end).max(start);
    let mut turns: Vec<Turn> = Vec::new();
    for region in [&fill.source].into_iter().chain(&fill.destinations).map(|region| names.readable(region)) {
        for bar in bars(timeline, "regions", &region).filter(|bar| (start..end).contains(&bar.to)) {
            let Tone::Leader(node) = bar.tone else { continue };
            let (at, what) = end_of_lead(timeline, node, bar, start);
            // One node may have led both sides.
            if turns.iter().all(|known| known.at != at) {
                // A rule may fire within the microsecond of the batch that it waited for.
                let rows = fill.stored_before(at + 1);
                let label = format!("n{node} {what} at {}", counted(rows, "row"));
                let text = format!("n{node}, the leader of {region}, {what}, with {} stored", counted(rows, "row"));
                turns.push(Turn { at, node, rows, is_resume: false, label, text });
            }
        }
    }
    for &Resume { at_us: at, node, round, row } in &fill.resumes {
        let (label, text) = match round {
            0 => (format!("n{node} resumed"), format!("n{node} resumed the fill")),
            1 => (format!("n{node} resumed at row {row}"), format!("n{node} resumed at row {row} of round 1")),
            _ => {
                let words = format!("n{node} resumed at row {row} of round {round}");
                (words.clone(), words)
            }
        };
        turns.push(Turn { at, node, rows: fill.stored_before(at), is_resume: true, label, text });
    }
    turns.sort_by_key(|turn| turn.at);
    Curve { points: fill.points.clone(), rows: fill.rows, end, is_done: fill.done_us.is_some(), turns }
}

/// When and why `node` stopped leading. A leader that is paused or cut off stops working before another one is elected.
fn end_of_lead(timeline: &Timeline, node: u64, lead: &Bar, not_before: u64) -> (u64, &'static str) {
    let name = format!("n{node}");
    let faults =
        bars(timeline, "run", &name).filter(|fault| fault.from.max(not_before) <= lead.to && lead.to <= fault.to);
    let what = |fault: &Bar| match timeline.kinds.get(fault.kind)?.name.as_str() {
        "down.begins" if fault.text.contains("power") => Some("lost power"),
        "down.begins" if fault.text.contains("crash") => Some("crashed"),
        "down.begins" => Some("stopped"),
        "pause.begins" => Some("was paused"),
        "network.begins" => Some("had a network fault"),
        _ => None,
    };
    let causes = faults.filter_map(|fault| Some((fault.from.max(lead.from).max(not_before), what(fault)?)));
    causes.max().unwrap_or((lead.to, "lost the lead"))
}

fn bars<'a>(timeline: &'a Timeline, group: &'a str, track: &'a str) -> impl Iterator<Item = &'a Bar> {
    let tracks = timeline.groups.iter().filter(move |one| one.name == group).flat_map(|group| &group.tracks);
    tracks.filter(move |one| one.name == track).flat_map(|track| &track.bars)
}

/// Which of the views with its name the fill belongs to. None for the first.
fn version(report: &Report, fill: &FillCurve) -> Option<usize> {
    let own: u32 = fill.destinations.first()?.split_once('/')?.0.trim_start_matches('t').parse().ok()?;
    let version = report.tables.range(..=own).filter(|(_, name)| **name == fill.name).count();
    (version > 1).then_some(version)
}
