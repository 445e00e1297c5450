//! The final outcome of a seed: its report is checked against the scenario's `outcome` and the reviewed snapshots.

use std::path::{Path, PathBuf};

use super::project::Project;
use crate::outcome::Outcome;
use crate::outcome::full::FullReport;
use crate::outcome::report::SeedReport;
use crate::report::diff::{bounded, diff, is_same};
use crate::report::snapshot::{self, Kind, Snapshot, Stored};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::text::near;

/// The most lines of one snapshot's diff in a report.
pub const EVIDENCE_LINES: usize = 200;

/// [`judge`] with the snapshots of the scenario's own project.
///
/// Nothing is compared if it has no project, or under the unbounded profile, where a run need not reach its end.
pub fn judge_own(report: SeedReport, scenario: &Scenario, seed: u64, profile: Profile) -> SeedReport {
    judge_full(report.into(), scenario, seed, profile).into()
}

pub(crate) fn judge_full(report: FullReport, scenario: &Scenario, seed: u64, profile: Profile) -> FullReport {
    judge_only(report, scenario, seed, if profile == Profile::Unbounded { &[] } else { &Kind::ALL })
}

/// Checks a worker's report. A scenario that must fail passes if it failed as declared. A snapshot that differs from its
/// file in the folder `snapshots` is a failure. A snapshot without a file is not compared.
pub fn judge(report: SeedReport, scenario: &Scenario, seed: u64, snapshots: &Path) -> SeedReport {
    judge_kinds(report.into(), scenario, seed, snapshots, &Kind::ALL).into()
}

/// [`judge`] with some kinds of the snapshots in the scenario's own project.
pub(super) fn judge_only(report: FullReport, scenario: &Scenario, seed: u64, kinds: &[Kind]) -> FullReport {
    let report = report.map(|report| super::inputs::name_sql_file(report, scenario, seed));
    match Project::of(scenario) {
        Some(project) => judge_kinds(report, scenario, seed, &project.snapshots(), kinds),
        None => report.map(|report| judge_alone(report, scenario.expect.outcome)),
    }
}

fn judge_kinds(report: FullReport, scenario: &Scenario, seed: u64, snapshots: &Path, kinds: &[Kind]) -> FullReport {
    let expected = scenario.expect.outcome;
    if expected != Outcome::Pass {
        return report.map(|report| canary(report, expected));
    }
    if report.outcome != Outcome::Pass {
        return report;
    }
    let mut produced = snapshot::to_compare(snapshots, scenario, seed, &report);
    produced.retain(|one| kinds.contains(&one.kind));
    let (kinds, evidence): (Vec<String>, Vec<Vec<String>>) =
        produced.iter().filter_map(|one| Some((one.kind.to_string(), difference(one, &report)?))).unzip();
    let what = match kinds.as_slice() {
        [] => return report,
        [kind] => format!("the {kind} differs from its reviewed snapshot"),
        [others @ .., last] => format!("the {} and the {last} differ from their snapshots", others.join(", the ")),
    };
    let signature = format!("snapshot: {} of {}", kinds[0], scenario.name);
    let mut report = report.map(|report| report.turned(Outcome::Snapshot, signature, what));
    report.failure.get_or_insert_default().evidence = evidence.concat();
    report
}

/// How a snapshot differs from its reviewed file. A file that cannot be read differs.
fn difference(snapshot: &Snapshot, report: &FullReport) -> Option<Vec<String>> {
    let reviewed = match Stored::read(&snapshot.file) {
        Ok(reviewed) => reviewed.filter(|reviewed| !is_same(&reviewed.text, &snapshot.text))?,
        Err(err) => return Some(vec![err]),
    };

    // An earlier format has another order of rows, which would hide the row that changed.
    let former = if snapshot.kind == Kind::Result { snapshot.kind.former_text(report, &reviewed) } else { None };
    let found = former.as_ref().unwrap_or(&snapshot.text);
    let mut lines = vec![format!("{} (- reviewed, + this run)", near(&snapshot.file))];
    lines.extend(bounded(diff(&reviewed.text, found, 0), EVIDENCE_LINES));
    Some(lines)
}

/// Checks a report against the expected outcome, and against no snapshot.
pub fn judge_alone(report: SeedReport, expected: Outcome) -> SeedReport {
    if expected == Outcome::Pass { report } else { canary(report, expected) }
}

fn canary(report: SeedReport, expected: Outcome) -> SeedReport {
    // A safety failure counts only if an oracle found it. Any other is a mistake in the scenario.
    let is_found = report.failure.as_ref().is_some_and(|failure| !failure.oracle.is_empty());
    match report.outcome {
        outcome if outcome == expected && (is_found || expected != Outcome::Safety) => {
            SeedReport { outcome: Outcome::Pass, signature: String::new(), ..report }
        }
        Outcome::Pass => {
            let what = format!("the scenario must fail with {expected}, but it passed: no oracle saw the failure");
            report.turned(Outcome::Vacuous, "vacuous: the canary lives", what)
        }
        _ => report,
    }
}

/// The file of the result snapshot, which all seeds share.
pub fn result_file(snapshots: &Path, scenario: &Scenario) -> Option<PathBuf> {
    Kind::Result.file(snapshots, scenario, 0)
}

/// The file of the story snapshot. Only a pinned seed of a scenario without storms has one.
pub fn story_file(snapshots: &Path, scenario: &Scenario, seed: u64) -> Option<PathBuf> {
    Kind::Story.file(snapshots, scenario, seed)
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
        crate::scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"))
    }

    fn passed() -> SeedReport {
        let rows = ResultRows { query: "SELECT 1".into(), columns: vec!["1".into()], rows: vec![vec!["1".into()]] };
        SeedReport { result: vec![rows], story: vec!["a".into()], ..SeedReport::new(Outcome::Pass) }
    }

    #[test]
    fn a_canary_passes_when_it_fails_as_declared() {
        let nowhere = Path::new("/nowhere");
        let judged = |outcome| judge(SeedReport::failed(outcome, "s", "w"), &scenario("safety"), 1, nowhere).outcome;
        assert_eq!(judged(Outcome::Safety), Outcome::Safety, "nobody but the scenario itself found it");
        let mut found = SeedReport::failed(Outcome::Safety, "s", "w");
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
            let report = SeedReport { fills: fills.iter().map(ToString::to_string).collect(), ..passed() };
            judge(report, &scenario("pass"), 7, directory.path()).signature
        };
        assert_eq!(signature(&["v", "  resumed at row 9"]), "");
        assert_eq!(signature(&["v", "  resumed at row 1"]), "snapshot: fill of x");
        assert_eq!(signature(&[]), "snapshot: fill of x");
    }
}
