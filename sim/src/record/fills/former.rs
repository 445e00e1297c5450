//! Reproduces the fill snapshots of earlier releases. These lines are compared with reviewed files, and never shown.
//!
//! This wording must not change.

use std::collections::BTreeSet;

use super::outline::{Item, Outline, of_statement};
use super::record::{Fired, Record};
use super::snapshot::rounds;
use crate::facts::fills::course::Sequel;
use crate::facts::fills::resumes::Impact;
use crate::plan::Plan;
use crate::scenario::WorkloadKind;
use crate::scenario::fault::Fault;
use crate::scenario::progress::{FillDetail, Progress};
use crate::scenario::steps::{all_steps, fault_of};

/// A statement as commit ddec2ae guessed it from its words. A name or a string could turn exact rows into bounds.
pub(super) fn guessed(sql: &str, start: Option<String>, may_fail: bool) -> Option<Item<'static>> {
    let words = sql.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let words: Vec<String> = words.map(str::to_lowercase).collect();
    let has = |any: &[&str]| words.iter().any(|word| any.contains(&word.as_str()));
    match (words.first()?.as_str(), of_statement(sql, start, may_fail)) {
        ("alter", _) if has(&["rate_limit", "fill_rate_limit"]) => Some(Item::Throttle),
        ("alter", _) if has(&["ttl"]) => words.get(2).cloned().map(Item::Expire),
        (verb, Some(Item::Write(mut write))) => {
            write.is_volatile = has(&["now", "random", "uuid", "current_timestamp", "current_time"]);
            if verb != "insert" || !write.inputs.is_empty() {
                write.inputs = words;
            }
            Some(Item::Write(write))
        }
        ("flush", item) => item,
        (_, item) => item.filter(|item| !matches!(item, Item::Flush | Item::Throttle | Item::Expire(_))),
    }
}

/// Whether the snapshot of format 1 has rows and keys: no table is written while any fill runs.
pub(super) fn is_exact(plan: &Plan, outline: &Outline<'_>) -> bool {
    let resizes = |item: &Item<'_>| matches!(item, Item::Fault(Fault::Option(options)) if options.keys().any(|name| name.starts_with("fill_")));
    let mut of_rules = outline.rules.iter().flat_map(|(_, items)| items);
    let mut races = of_rules.any(|item| resizes(item) || matches!(item, Item::Write(_)));
    races |= plan
        .workloads
        .iter()
        .any(|workload| !matches!(workload.kind, WorkloadKind::Check { .. } | WorkloadKind::Script { .. }));

    let mut filling: BTreeSet<&String> = BTreeSet::new();
    let mut writing: BTreeSet<&str> = BTreeSet::new();
    for item in &outline.steps {
        match item {
            Item::Fill(name) => _ = filling.insert(name),
            Item::Wait { name, .. } => _ = filling.remove(name),
            Item::Write(write) => writing.extend(write.start.as_deref()),
            Item::Join(name) => _ = writing.remove(*name),
            other => races |= resizes(other) || matches!(other, Item::Volatile(_)),
        }
        races |= !filling.is_empty() && (!writing.is_empty() || matches!(item, Item::Write(_)));
    }
    plan.expect.fills.map_or(!races, |detail| detail == FillDetail::Exact)
}

pub(super) fn write(record: &Record<'_>, title: &str, is_exact: bool, lines: &mut Vec<String>) {
    let fill = record.fill;
    let rows = if is_exact { rounds(&fill.course) } else { "written during the fill".to_string() };
    let pages = if fill.is_combined { "several pages of " } else { "" };
    lines.push(format!("{title} <- {}: {rows}, batches of {pages}{}", record.source(), fill.batch_rows));

    let mut all = record.fired();
    all.sort_by_key(|fired| is_exact.then_some(fired.at.position));
    for fired in &all {
        let Fired { at, rule, progress, .. } = *fired;
        let amount = if is_exact { record.stored(&record.round(progress), at.position) } else { record.share(fired) };
        lines.push(format!("  {}, with {amount}{}", record.when(progress), record.cause(rule, ToString::to_string)));

        let is_phase = matches!(progress, Progress::EndOfRound(_) | Progress::GoingLive);
        let sequel = match fill.sequel(fired.at) {
            Some(Sequel { is_seamless: true, .. }) | None if is_phase && !is_exact => {
                "went on from the stored position".to_string()
            }
            Some(Sequel { is_seamless: true, .. }) | None if at.position >= fill.course.len() => {
                "no rows were left to send".to_string()
            }
            Some(resume) => resumed(record, fired, resume, is_exact),
            None if fired.impact == Impact::Uncertain => "the remaining rows had nothing to store".to_string(),
            None => "not resumed".to_string(),
        };
        lines.push(format!("    {sequel}"));
    }
    lines.push(record.totals(&record.sent_again()));
}

fn resumed(record: &Record<'_>, fired: &Fired<'_>, resume: Sequel, is_exact: bool) -> String {
    let Record { plan, fill, .. } = record;
    let fires_once = fired.rule.each.is_none() || record.table().is_some_and(|table| table.regions.len() == 1);
    let has_steps_with_faults =
        all_steps(&plan.steps).into_iter().filter_map(fault_of).any(|fault| !fault.properties().keeps_fills_exact);
    let is_alone = fires_once && plan.rules.len() == 1 && plan.faults.is_empty() && !has_steps_with_faults;
    let who = match fired.impact {
        Impact::Uncertain => "went on",
        Impact::Moves if is_alone => fired.successor(resume),
        Impact::Moves | Impact::Ends => "resumed by the next leader",
    };
    if !resume.is_seamless {
        return format!("{who} at {}, NOT at the stored position", record.row(resume.at));
    }
    if !is_exact {
        return format!("{who} at the stored position");
    }

    let position = fired.at.position;
    let is_between_rounds = (0..=fill.course.rounds.len()).any(|round| fill.course.start_of(round) == position);
    let in_flight = if is_between_rounds { 0 } else { (fill.window - 1).saturating_mul(fill.batch_rows) };
    match fired.kills_at_once() && (in_flight == 0 || fill.course.destinations.len() == 1 && !fill.is_combined) {
        true => format!("{who} at {}", record.row_within(resume, position, in_flight)),
        false => format!("{who} at the stored position: {} or later", record.row(position)),
    }
}
