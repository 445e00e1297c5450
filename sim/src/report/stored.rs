//! Upgrades the run directory of an earlier release once, on load. All other code sees only today's form.

mod chronicle;
mod fault;
pub(super) mod signature;

use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::directory::{Part, WHOLE};
use super::summary::Summary;
use super::totals::Totals;
use crate::outcome::injected::Source;
use crate::outcome::report::Report;
use crate::text::quoted;

/// Earlier releases kept some observations among the decisions, as JSON. Their names begin with this.
const OBSERVED: &str = "observed/";

/// An earlier `run.json` has the part of its sweep only in its command.
pub(super) fn part_of(command: &str) -> Result<Part, String> {
    let mut part = Part { whole: command.to_string(), shard: WHOLE, allows_vacuous: false };
    for [flag, value] in shlex::split(command).unwrap_or_default().array_windows() {
        match flag.as_str() {
            "--shard" => part.shard = value.parse()?,
            "--allow" | "--deny" | "--corpus" => part.allows_vacuous |= flag == "--allow" && value == "vacuous",
            _ => continue,
        }
        part.whole = part.whole.replace(&format!(" {flag} {}", quoted(value)), "");
    }
    Ok(part)
}

/// The `summary.json` of any release.
#[derive(Deserialize)]
pub(super) struct Sum {
    wall_ms: u64,
    split: Option<Summary>,
    /// All runs as one sum. The earliest files have nothing else.
    summary: Option<Totals>,
}

impl Sum {
    /// The summary, and the sweep's real time in milliseconds. None if the file has no summary in either form.
    pub(super) fn upgraded(self) -> Option<(Summary, u64)> {
        let mut summary = self.split.or_else(|| self.summary.map(Summary::from))?;
        for totals in summary.parts_mut() {
            for (done, _) in totals.failures.values_mut().chain(totals.allowed.values_mut()) {
                upgrade(&mut done.report);
            }
        }
        Some((summary, self.wall_ms))
    }
}

/// Upgrades the report of a kept seed, whose events may be in the file `events`.
pub(super) fn upgrade_kept(report: &mut Report, events: &Path) {
    upgrade(report);
    if report.chronicle.is_none() {
        report.chronicle = chronicle::of_events(events).ok();
    }
}

fn upgrade(report: &mut Report) {
    if let Some(resumes) = observed(report, "resumes") {
        report.resumes = resumes;
    }
    if let Some(quoted) = observed(report, "quoted result") {
        report.quoted_result = Some(quoted);
    }
    report.decisions.retain(|decision| !decision.name.starts_with(OBSERVED));

    if report.cause.is_none() && !report.signature.is_empty() {
        let what = report.failure.as_ref().map_or("", |failure| &failure.what);
        report.cause = Some(signature::cause(&report.signature, what));
    }
    if report.wording.is_empty() {
        add_wording(report);
    }
}

fn add_wording(report: &mut Report) {
    for injected in &report.faults {
        if let Some(fault) = fault::of_text(&injected.what) {
            report.wording.add(injected.what.clone(), fault.plain());
        }
        if let Source::Rule(name) = &injected.source {
            report.wording.add_rule(name);
        }
    }
    for line in report.failure.iter_mut().flat_map(|failure| &mut failure.around) {
        line.text = report.wording.plain(&line.text);
    }
}

fn observed<T: DeserializeOwned>(report: &Report, name: &str) -> Option<T> {
    let decision = report.decisions.iter().rfind(|decision| decision.name.strip_prefix(OBSERVED) == Some(name))?;
    serde_json::from_str(&decision.value).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::draw::Decision;

    #[test]
    fn observations_leave_the_decisions() {
        let resumes = r#"[{"fill":"v <- t/0","rule":null,"round":1,"row":9,"rows_resent":4,"took_ms":70}]"#;
        let decisions = [("observed/resumes", resumes), ("drawn/x", "1"), ("observed/earlier fills", "[]")];
        let decisions = decisions.map(|(name, value)| Decision { name: name.into(), value: value.into() });
        let mut report = Report { decisions: decisions.to_vec(), ..Report::default() };

        upgrade_kept(&mut report, Path::new("no such file"));
        assert_eq!(report.resumes[0].row, 9);
        assert_eq!(report.decisions, decisions[1..2]);
        assert_eq!(report.chronicle, None);
    }

    #[test]
    fn a_sum_without_split_has_its_summary() {
        let read = |file: serde_json::Value| serde_json::from_value::<Sum>(file).unwrap().upgraded();
        let seeds = |file| read(file).map(|(summary, wall_ms)| (summary.seeds(), wall_ms));
        assert_eq!(seeds(json!({ "wall_ms": 5, "summary": { "seeds": 3 } })), Some((3, 5)));
        assert_eq!(seeds(json!({ "wall_ms": 5, "split": { "base": { "seeds": 2 } } })), Some((2, 5)));
        assert_eq!(seeds(json!({ "wall_ms": 5 })), None);
    }
}
