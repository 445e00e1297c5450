//! Names a rule or a workload by its line in a report, if its file gives it no name. Pure.
//!
//! A run calls it `rule 2` or `workload 1`. Its draws, signatures, events and claims depend on that name, so it stays there.

use std::collections::BTreeMap;

use crate::outcome::account::Kind;
use crate::outcome::injected::Source;
use crate::outcome::report::Report;
use crate::outcome::resumed::Resumed;
use crate::outcome::wording::is_numbered;
use crate::scenario::Scenario;

/// A rule or a workload without a name.
struct Unnamed<'a> {
    kind: Kind,
    /// `rule 2`
    name: &'a str,
    /// `line 7`
    place: String,
}

/// Rewords the failure and the account of a run of `scenario`, which is a single cell.
pub(super) fn locate(report: &mut Report, scenario: &Scenario) {
    let rules = scenario.rules.iter().map(|drawn| (drawn.rule.name.as_str(), drawn.rule.line));
    let workloads = scenario.workload_lines.iter().map(|(name, line)| (name.as_str(), *line));
    let mut items = unnamed(Kind::Rule, rules.collect());
    items.extend(unnamed(Kind::Workload, workloads.collect()));
    let reword = |text: &str| items.iter().fold(report.wording.plain(text), |text, item| item.reword(&text));

    let account = &mut report.checks;
    items.iter().for_each(|item| account.place(item.kind, item.name, &item.place));
    account.reword(&reword);
    scenario.counted_lines.iter().for_each(|line| account.merge_rounds(&line.to_string()));

    let place = |resumed: &Resumed| {
        let rule = items.iter().find(|item| item.kind == Kind::Rule && Some(item.name) == resumed.rule_name());
        rule.map(|rule| rule.place.clone())
    };
    for resumed in &mut report.resumes {
        resumed.place = place(resumed);
        resumed.shared.iter_mut().for_each(|shared| shared.place = place(shared));
    }

    let Some(failure) = &mut report.failure else { return };
    if items.iter().any(|item| item.is_in(&failure.what)) {
        failure.what = reword(&failure.what);
    }

    // The rest of the screen keeps the numbers, so the evidence explains them.
    let mut texts = vec![&report.signature, &failure.what];
    texts.extend(failure.evidence.iter().chain(failure.around.iter().map(|line| &line.text)));
    texts.extend(failure.stall.iter().flat_map(|stall| &stall.statements));
    let has_hit = |item: &Unnamed<'_>| {
        report.faults.iter().any(|fault| fault.hit && matches!(&fault.source, Source::Rule(name) if name == item.name))
    };
    let shown = items.iter().filter(|item| has_hit(item) || texts.iter().any(|text| item.is_in(text)));
    let legend: Vec<String> = shown.map(|item| format!("{} is on {}", item.name, item.place)).collect();
    let legend = legend.join(", ");
    if !legend.is_empty() && !failure.evidence.contains(&legend) {
        failure.evidence.push(legend);
    }
}

/// Those of `lines` that have no name. Items that share a line are told apart by their order in it.
fn unnamed(kind: Kind, lines: Vec<(&str, u32)>) -> Vec<Unnamed<'_>> {
    let mut by_line: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
    lines
        .into_iter()
        .filter(|(_, line)| *line > 0)
        .for_each(|(name, line)| by_line.entry(line).or_default().push(name));

    let mut items = Vec::new();
    for (line, names) in by_line {
        for (number, name) in (1..).zip(&names).filter(|(_, name)| is_numbered(&kind.to_string(), name)) {
            let place = if names.len() > 1 { format!("line {line} (number {number})") } else { format!("line {line}") };
            items.push(Unnamed { kind, name, place });
        }
    }
    items
}

impl Unnamed<'_> {
    /// The text before and after each use of the name. `rule 12` is no use of `rule 1`.
    fn uses<'a>(&self, text: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let around = text.match_indices(self.name).map(|(at, name)| (&text[..at], &text[at + name.len()..]));
        around.filter(|(_, after)| !after.starts_with(|next: char| next.is_ascii_digit()))
    }

    fn is_in(&self, text: &str) -> bool {
        self.uses(text).next().is_some()
    }

    /// Leaves the name in a quoted claim, and in a client's name such as `workload 1/2`.
    fn reword(&self, text: &str) -> String {
        let words = format!("the {} on {}", self.kind, self.place);
        let mut text = text.replace(&format!("{} \"{}\"", self.kind, self.name), &words);
        loop {
            let bare = self.uses(&text).find(|(_, after)| !after.starts_with(['"', '/']));
            let Some((before, after)) = bare else { return text };
            text = format!("{before}{words}{after}");
        }
    }
}
