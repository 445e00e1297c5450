//! `known-failures.toml` and `--deny known`.

use std::fs;

use serde_json::json;

use super::command::Project;

const FILE: &str = "known-failures.toml";
/// The failure of the self-test `safety`.
const LIST: &str = "[[failure]]\nsignature = 'clients: a row is gone'\nreason = 'bug 7'\nuntil = 2999-01-31\n";

fn project() -> Project {
    let project = Project::new();
    project.write(FILE, LIST);
    project
}

#[test]
fn a_known_failure_is_reported_and_fails_only_if_it_is_denied_or_expired() {
    let project = project();
    let run = "run one --seeds 2..3 --self-test safety --fail-fast --jobs 1";
    for command in [&format!("{run} --out part"), "merge part"] {
        for (flag, code, level, failures) in [("--deny known", 10, "error", 1), ("", 0, "warning", 0)] {
            let output = project.sim(&format!("{command} {flag} --format github --junit report.xml"), code);
            assert!(output.contains("0 new failures, 1 known") && output.contains(&format!("::{level} ")), "{output}");
            let junit = fs::read_to_string(project.path("report.xml")).unwrap();
            assert!(junit.contains(&format!("failures=\"{failures}\"")) && junit.contains("bug 7"), "{junit}");
            assert!(junit.contains("<property name=\"seedbed\""), "{junit}");
        }
    }
    let (_, summary) = project.json("merge part", 0);
    assert_eq!([&summary["outcomes"]["safety"], &summary["known"][0]["runs"]], [2, 2]);
    assert_eq!(summary["new"], json!([]));
    project.sim(&format!("{run} --update-snapshots").replace("--fail-fast", ""), 10);

    project.write(FILE, &LIST.replace("2999", "2020"));
    assert!(project.sim(run, 10).contains("was 2020-01-31"));
}

#[test]
fn a_new_failure_comes_first_and_gives_the_exit_code() {
    let output = project().sim("run one --seeds 2..3 --self-test safety@2,vacuous@3", 14);
    assert!(output.contains("1 new failure, 1 known\n  NEW    vacuous"), "{output}");
    assert!(output.contains("FAILED one with seed 3") && !output.contains("FAILED one with seed 2"), "{output}");
}

#[test]
fn a_hunt_passes_with_a_known_failure() {
    let project = project();
    let hunt = "hunt one --sources scenarios --for 1s --jobs 1 --self-test safety --fail-fast";
    assert!(project.sim(hunt, 0).contains("KNOWN after"));
    project.sim(&format!("{hunt} --deny known --no-shrink"), 10);
}

#[test]
fn a_wrong_list_is_refused_with_its_line() {
    let project = project();
    for (text, error) in [
        (LIST.replace("bug 7", " "), ":3: expected a text"),
        (LIST.replace("2999-01-31", "'01/02/2999'"), ":4: expected the last day"),
        (LIST.replace("until", "# until"), ":1: missing field `until`"),
        (LIST.repeat(2), ":5: an earlier entry"),
        (format!("{LIST}{}", "#".repeat(1 << 20)), " cannot be read: it is larger than the limit of 1 MiB"),
    ] {
        project.write(FILE, &text);
        for command in ["run one", "check"] {
            let refusal = project.refusal(command);
            assert!(refusal.contains(&format!("{FILE}{error}")), "{refusal}");
        }
    }
}
