//! The faults of a run as lines of text. Pure.

use std::collections::BTreeMap;

use engine::types::NodeId;

use super::events::clipped;
use crate::oracle::evidence::list;
use crate::outcome::injected::InjectedFault;
use crate::outcome::report::Report;
use crate::text::{seconds, with_region_names};

const WIDTH: usize = 146;

/// A line that counts the injected faults, then a line for each. Where `room` is too short for all, the first line counts each
/// kind, and the faults just before the failure or the stall are listed.
pub(crate) fn lines(report: &Report, room: usize) -> Vec<String> {
    let injected: Vec<&InjectedFault> = report.faults.iter().filter(|fault| fault.hit).collect();
    if injected.is_empty() {
        return vec![without_a_list(report)];
    }
    let room = room.saturating_sub(1).min(injected.len());
    let stall = report.failure.as_ref().and_then(|failure| failure.stall.as_ref());
    let before = injected.partition_point(|fault| stall.is_none_or(|stall| fault.at_us / 1000 <= stall.since_ms));
    // The first fault after the last progress may be the one that stopped it.
    let end = (before + 1).clamp(room, injected.len());
    let listed = &injected[end - room..end];
    let mut heading = format!("{} injected", injected.len());
    if listed.len() < injected.len() {
        let mut kinds: BTreeMap<String, u64> = BTreeMap::new();
        injected.iter().for_each(|fault| *kinds.entry(fault.verb.replace('_', " ")).or_default() += 1);
        let kinds = list(kinds.iter().map(|(kind, count)| format!("{count} {kind}")));
        let which = if end == injected.len() { "last" } else { "nearest" };
        heading += &format!(" ({kinds}); the {which} {room} are below, all are in story.txt");
    }
    let line = |fault: &&InjectedFault| format!("{}  {}", seconds(fault.at_us / 1000), describe(fault, report));
    let width = |fault: &&InjectedFault| seconds(fault.at_us / 1000).len();
    let widest = listed.iter().map(width).max().unwrap_or_default();
    let aligned = |fault| clipped(&format!("{}{}", " ".repeat(widest - width(fault)), line(fault)), WIDTH);
    [heading].into_iter().chain(listed.iter().map(aligned)).collect()
}

/// A fault with the region or node that a rule's `it` stood for.
pub(crate) fn describe(fault: &InjectedFault, report: &Report) -> String {
    let mut fault = InjectedFault { what: report.wording.plain(&fault.what), ..fault.clone() };
    if let Some(region) = &fault.region {
        for role in ["leader", "follower", "followers", "replica"] {
            fault.what = replace_words(&fault.what, &format!("{role} of it"), &format!("{role} of {region}"));
        }
    }
    match fault.victims[..] {
        _ if fault.verb == "sql" => {}
        [node] => fault.what = replace_words(&fault.what, "of it", &format!("of {}", NodeId(node))),
        [from, to] if fault.verb == "transfer_leader" => {
            fault.what += &format!(", from {} to {}", NodeId(from), NodeId(to))
        }
        _ => {}
    }
    let is_named = |node: &u64| fault.what.split([' ', ',', ':']).any(|word| word == NodeId(*node).to_string());
    if fault.victims.iter().all(is_named) {
        fault.victims.clear();
    }
    with_region_names(&report.tables, &fault.line(&report.wording))
}

/// Replaces `words` where no further letter follows them: `of it`, but not `of items`.
fn replace_words(text: &str, words: &str, with: &str) -> String {
    let ends_there = |(at, _): &(usize, &str)| {
        !text[at + words.len()..].starts_with(|next: char| next.is_alphanumeric() || "_/".contains(next))
    };
    match text.match_indices(words).find(ends_there) {
        Some((at, _)) => format!("{}{with}{}", &text[..at], &text[at + words.len()..]),
        None => text.to_string(),
    }
}

/// An older program kept only the effects of faults, and a worker that was killed leaves nothing.
fn without_a_list(report: &Report) -> String {
    let effects: Vec<_> = report.effects.iter().filter(|(_, count)| **count > 0).collect();
    match (report.faults.len(), report.events) {
        (0, 0) => "unknown: the run left no report; plan.toml has the planned ones".to_string(),
        (0, _) if !effects.is_empty() => {
            format!(
                "not recorded; their effects: {}",
                list(effects.iter().map(|(name, count)| format!("{name} {count}")))
            )
        }
        (0, _) => "none injected".to_string(),
        (idle, _) => format!("none injected ({idle} muted or without a target)"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::outcome::injected::Source;
    use crate::outcome::report::Stall;

    pub(in crate::report) fn fault(at_ms: u64, verb: &str, what: &str) -> InjectedFault {
        InjectedFault {
            source: Source::Rule("lights out".into()),
            nth: 1,
            verb: verb.into(),
            what: what.into(),
            at_us: at_ms * 1000,
            events_before: 0,
            events_after: 0,
            victims: vec![2],
            victim_states: Default::default(),
            region: Some("t1/0".into()),
            hit: true,
            muted: false,
            disrupts: true,
            anchor: None,
        }
    }

    #[test]
    fn it_is_replaced_by_what_it_stood_for() {
        let report = Report { tables: [(1, "items".to_string())].into(), ..Report::default() };
        let text = |what| describe(&fault(0, "crash", what), &report);
        assert_eq!(text("crash of it, back after 1s"), "crash of n2, back after 1s (rule lights out)");
        assert_eq!(text("crash of leader of it"), "crash of leader of items/0 [n2] (rule lights out)");
        assert_eq!(text("crash of leader of items/1"), "crash of leader of items/1 [n2] (rule lights out)");
    }

    #[test]
    fn every_effect_on_a_disk_has_plain_words() {
        use crate::scenario::fault::{DiskEffect, Fault};

        for effect in DiskEffect::WORDS {
            let keys = serde_json::json!({ "node": "n2", "files": "any", "op": "any", "nth": 1, "effect": effect });
            let words = Fault::Disk(serde_json::from_value(keys).unwrap()).plain();
            assert!(!words.contains("any") && !words.contains('_'), "{words}");
        }
    }

    #[test]
    fn of_many_faults_all_are_counted_and_those_at_the_stall_are_listed() {
        let mut report = Report::failed(Outcome::Liveness, "", "");
        report.faults = (0..20).map(|at| fault(at * 1000, ["crash", "power_loss"][at as usize % 2], "x")).collect();
        let times =
            |report: &Report| lines(report, 3)[1..].iter().map(|line| line[..8].to_string()).collect::<Vec<_>>();
        assert!(lines(&report, 3)[0].starts_with("20 injected (10 crash, 10 power loss); the last 2 "));
        assert_eq!(times(&report), ["18.000 s", "19.000 s"]);
        report.failure.as_mut().unwrap().stall = Some(Stall { since_ms: 9_500, ..Stall::default() });
        assert_eq!(times(&report), [" 9.000 s", "10.000 s"]);
        assert_eq!(lines(&report, usize::MAX).len(), 21);
    }

    #[test]
    fn a_report_without_a_list_does_not_claim_that_nothing_was_injected() {
        let mut report = Report::new(Outcome::Panic);
        assert!(lines(&report, 5)[0].starts_with("unknown"));
        report.events = 9;
        assert_eq!(lines(&report, 5), ["none injected"]);
        report.effects.insert("crashes".into(), 2);
        assert_eq!(lines(&report, 5), ["not recorded; their effects: crashes 2"]);
    }
}
