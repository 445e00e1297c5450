//! The final outcome of a seed: its report is checked against the scenario's `outcome` and the reviewed snapshots.

use std::path::Path;

use crate::outcome::Outcome;
use crate::outcome::account::{Need, Skip};
use crate::outcome::report::{FailedCheck, Report};
use crate::plan::{Origin, Plan};
use crate::report::diff::{bounded, diff, is_same};
use crate::report::snapshot::{self, Kind, Snapshot, Stored};
use crate::run::invariant;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::text::near;

/// The most lines of one snapshot's diff in a report.
pub(crate) const EVIDENCE_LINES: usize = 200;

/// Checks a report against the expected outcome and the snapshots. Under the unbounded profile, a run need not reach its end.
pub(crate) fn judge_seed(report: Report, scenario: &Scenario, seed: u64, profile: Profile) -> Report {
    judge_only(report, scenario, seed, if profile == Profile::Unbounded { &[] } else { &Kind::ALL })
}

/// [`judge_seed`] for a plan of the scenario, which may be varied.
pub(crate) fn judge_plan(report: Report, scenario: &Scenario, plan: &Plan) -> Report {
    if plan.origin != Origin::Varied || plan.profile == Profile::Unbounded {
        return judge_seed(report, scenario, plan.seed, plan.profile);
    }
    let kinds: &[Kind] = if crate::search::vary::has_same_result(plan, &report) { &[Kind::Result] } else { &[] };
    judge_only(report, scenario, plan.seed, kinds)
}

/// [`judge`] with some kinds of the snapshots in the scenario's own project.
pub(super) fn judge_only(report: Report, scenario: &Scenario, seed: u64, kinds: &[Kind]) -> Report {
    judge_kinds(report, scenario, seed, scenario.project().map(|project| project.snapshots()).as_deref(), kinds)
}

/// For a run that resumes at other rows than its fill snapshot: compares the result, and checks the fills' totals.
pub(super) fn judge_totals(report: Report, scenario: &Scenario, seed: u64) -> Report {
    if report.outcome == Outcome::Pass && report.misapplied_rows.is_some() {
        let what = format!("a fill skipped rows or applied them twice\n{}", report.fills.join("\n"));
        return report.turned(Outcome::Snapshot, format!("snapshot: fill of {}", scenario.name), what);
    }
    judge_only(report, scenario, seed, &[Kind::Result])
}

/// Compares the snapshots of these `kinds` with their files in the folder `snapshots`, and accounts for all of them.
pub(crate) fn judge_kinds(
    mut report: Report,
    scenario: &Scenario,
    seed: u64,
    snapshots: Option<&Path>,
    kinds: &[Kind],
) -> Report {
    super::lines::locate(&mut report, scenario.of_seed(seed).0);
    let expected = scenario.expect.outcome;
    if expected != Outcome::Pass {
        report.checks.waive();
        return canary(report, expected);
    }

    let folder = snapshots.unwrap_or(Path::new(""));
    let produced = if kinds.is_empty() { Vec::new() } else { snapshot::to_compare(folder, scenario, seed, &report) };
    let mut differences = Vec::new();
    for kind in snapshot::demanded(folder, scenario, seed) {
        let reviewed = produced.iter().find(|one| one.kind == kind && snapshots.is_some() && one.file.exists());
        let compared = match (report.outcome, reviewed) {
            _ if !kinds.contains(&kind) => Err(Skip::OtherMode),
            (_, None) => Err(Skip::Unreviewed),
            (Outcome::Pass, Some(one)) => Ok(difference(one, &report)),
            (Outcome::Vacuous, _) => Err(Skip::Vacuous),
            _ => Err(Skip::EarlierFailure),
        };
        let entry = report.checks.list(kind.demand(seed), Need::SomeRun);
        match compared {
            Ok(None) => entry.checked = 1,
            Ok(Some(evidence)) => {
                entry.failed = 1;
                differences.push((kind.to_string(), evidence));
            }
            Err(skip) => entry.skip(skip, 1),
        }
    }

    let (kinds, evidence): (Vec<String>, Vec<Vec<String>>) = differences.into_iter().unzip();
    let what = match kinds.as_slice() {
        [] => return report,
        [kind] => format!("the {kind} differs from its reviewed snapshot"),
        [others @ .., last] => format!("the {} and the {last} differ from their snapshots", others.join(", the ")),
    };
    let signature = |kind| format!("snapshot: {kind} of {}", scenario.name);
    report.further = kinds[1..]
        .iter()
        .map(|kind| FailedCheck { signature: signature(kind), cause: None, statement: None })
        .collect();
    let mut report = report.turned(Outcome::Snapshot, signature(&kinds[0]), what);
    report.failure.get_or_insert_default().evidence = evidence.concat();
    report
}

/// How a snapshot differs from its reviewed file. A file that cannot be read differs.
fn difference(snapshot: &Snapshot, report: &Report) -> Option<Vec<String>> {
    let reviewed = match Stored::read(&snapshot.file) {
        Ok(reviewed) => reviewed.filter(|reviewed| !is_same(&reviewed.text, &snapshot.text))?,
        Err(err) => return Some(vec![err]),
    };

    if snapshot.kind == Kind::Fill && reviewed.is_outdated(Kind::Fill) && !reviewed.header.is_empty() {
        let update = crate::text::command(&["run", "--update-snapshots"]);
        return Some(vec![format!(
            "{} has the wording of an earlier release; rewrite it with `{update}`",
            near(&snapshot.file)
        )]);
    }

    // An earlier format has another order of rows, which would hide the row that changed.
    let former = snapshot.kind.former_text(report, &reviewed);
    let found = former.as_ref().unwrap_or(&snapshot.text);
    let mut lines = vec![format!("{} (- reviewed, + this run)", near(&snapshot.file))];
    lines.extend(bounded(diff(&reviewed.text, found, 0), EVIDENCE_LINES));
    Some(lines)
}

/// Checks a report against the expected outcome, and against no snapshot.
pub fn judge_alone(report: Report, expected: Outcome) -> Report {
    if expected == Outcome::Pass { report } else { canary(report, expected) }
}

fn canary(report: Report, expected: Outcome) -> Report {
    // A safety failure counts only if an oracle found it. Any other is a mistake in the scenario.
    let is_found = report.failure.as_ref().is_some_and(|failure| !failure.oracle.is_empty());
    match report.outcome {
        _ if invariant::has_failed(&report) => report,
        outcome if outcome == expected && (is_found || expected != Outcome::Safety) => {
            Report { outcome: Outcome::Pass, signature: String::new(), cause: None, ..report }
        }
        Outcome::Pass => {
            let what = format!(
                "the scenario must fail with {expected}, but it passed: no oracle saw the failure. Strengthen the \
                 fault, or remove `expect.outcome`"
            );
            report.turned(Outcome::Vacuous, "vacuous: the canary lives", what)
        }
        _ => report,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::report::ResultRows;

    fn scenario(outcome: &str) -> Scenario {
        let expect = match outcome {
            "pass" => "result = [\"SELECT 1\"]".to_string(),
            _ => format!("outcome = \"{outcome}\""),
        };
        let text = format!("# Goal.\ntitle = \"x\"\nseeds = [1]\n[expect]\n{expect}\n");
        Scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"))
    }

    fn judge(report: Report, scenario: &Scenario, seed: u64, snapshots: &Path) -> Report {
        judge_kinds(report, scenario, seed, Some(snapshots), &Kind::ALL)
    }

    fn passed() -> Report {
        let rows = ResultRows { query: "SELECT 1".into(), columns: vec!["1".into()], rows: vec![vec!["1".into()]] };
        Report { result: vec![rows], story: vec!["a".into()], ..Report::new(Outcome::Pass) }
    }

    #[test]
    fn a_canary_passes_when_it_fails_as_declared() {
        let nowhere = Path::new("/nowhere");
        let judged = |outcome| judge(Report::failed(outcome, "s", "w"), &scenario("safety"), 1, nowhere).outcome;
        assert_eq!(judged(Outcome::Safety), Outcome::Safety, "nobody but the scenario itself found it");
        let mut found = Report::failed(Outcome::Safety, "s", "w");
        found.failure.as_mut().unwrap().oracle = "clients".into();
        assert_eq!(judge(found, &scenario("safety"), 1, nowhere).outcome, Outcome::Pass);
        assert_eq!(judged(Outcome::Pass), Outcome::Vacuous);
        assert_eq!(judged(Outcome::Panic), Outcome::Panic);
    }

    #[test]
    fn a_reviewed_snapshot_must_be_met_and_a_missing_one_is_no_failure() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        let judged = |seed| judge(passed(), &scenario("pass"), seed, directory.path());
        assert_eq!(judged(1).outcome, Outcome::Pass);
        file("x.snap", "---\nsource: a\n---\nSELECT 1\n  1\n  -\n  1\n");
        assert_eq!(judged(1).outcome, Outcome::Pass, "{:?}", judged(1));
        file("x@seed-1.snap", "---\nsource: a\n---\nb\n");
        assert_eq!(judged(1).signature, "snapshot: story of x");
        assert_eq!(judged(2).outcome, Outcome::Pass);
        file("x.snap", "---\nsource: a\n---\nSELECT 1\n  1\n  -\n  2\n");
        let differs = judged(2);
        assert_eq!(differs.signature, "snapshot: result of x");
        assert_eq!(differs.failure.unwrap().evidence[1..], ["line 4, under: SELECT 1", "-   2", "+   1"]);
    }

    #[test]
    fn a_fill_that_differs_or_is_gone_fails() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("x.fill.snap"), "---\nsource: a\n---\nv\n  resumed at row 9\n").unwrap();
        let signature = |fills: &[&str]| {
            let report = Report { fills: fills.iter().map(ToString::to_string).collect(), ..passed() };
            judge(report, &scenario("pass"), 7, directory.path()).signature
        };
        assert_eq!(signature(&["v", "  resumed at row 9"]), "");
        assert_eq!(signature(&["v", "  resumed at row 1"]), "snapshot: fill of x");
        assert_eq!(signature(&[]), "snapshot: fill of x");
    }
}
