//! What a CI system needs: sweeps in parts that are added up, reports that it can read, and an end that says what was found
//! however it comes.

use std::fs;

use serde_json::Value;

use super::command::{Project, all};

/// Seeds 1 to 6 of both scenarios in three parts, one of which finds something.
fn in_parts(project: &Project) {
    for part in 1..=3 {
        let code = if part == 2 { 10 } else { 0 };
        let arguments = "run --seeds 1..6 --self-test safety@2";
        project.sim(&format!("{arguments} --shard {part}/3 --out parts/machine-{part}"), code);
    }
}

#[test]
fn parts_add_up_to_the_whole_sweep_wherever_they_are_copied() {
    let project = Project::new();
    // Of each scenario seed 2: both in the second part, as (one, 2) and (two, 2) are the 2nd and the 8th.
    in_parts(&project);
    let (_, whole) = project.json("run --seeds 1..6 --self-test safety@2", 10);
    fs::rename(project.path("parts"), project.path("copied")).unwrap();
    let (failures, merged) = project.json("merge copied", 10);
    for key in ["seeds", "outcomes", "marks", "oracles", "effects", "virtual_ms", "build"] {
        assert_eq!(merged[key], whole[key], "{key}");
    }
    assert_eq!(merged["command"], "cargo sim run --seeds 1..6 --self-test safety@2");
    let failed = &failures[0];
    assert_eq!((failures.len(), &failed["signature"]), (1, &Value::from("clients: a row is gone")));
    let run_dir = failed["run_dir"].as_str().unwrap();
    assert!(run_dir.starts_with("copied/machine-2/") && project.path(run_dir).join("events").is_file(), "{run_dir}");
    let replay = failed["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap();
    project.sim(replay, 10);
    let parts = "copied/machine-1 copied/machine-3 copied/machine-2 copied/machine-1";
    let text = project.sim(&format!("merge {parts} --html copied/all.html"), 10);
    let (cut_short, rest) = text.split_once('\n').unwrap();
    assert!(cut_short.starts_with("  two: fault \"storm 1\""), "{text}");
    let (unchecked, total) = rest.split_once('\n').unwrap();
    let (unchecked, _edit) = unchecked.split_once(". Leave out `--seeds`").unwrap();
    assert_eq!(unchecked, "  one: no seed checked snapshot story (seed 8123): the sweep has no seed for it");
    assert!(total.lines().last().unwrap().starts_with("12 seeds in "), "{text}");
    assert!(text.contains("2 failed in this way"), "{text}");
    let page = fs::read_to_string(project.path("copied/all.html")).unwrap();
    assert!(page.contains(r#""one":{"2":"machine-2/one@2/timeline.html"}"#), "{page}");
}

#[test]
fn a_part_that_is_missing_or_has_no_end_is_no_pass() {
    let project = Project::new();
    in_parts(&project);
    let merge = |arguments: &str, code: i32| {
        let output = project.command(&format!("merge {arguments}")).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", all(&output));
        all(&output)
    };
    let told = merge("parts/machine-1 parts/machine-3", 16);
    assert!(told.contains("missing: part 2/3 of cargo sim run --seeds 1..6 --self-test safety@2"), "{told}");
    let run = fs::read_to_string(project.path("parts/machine-3/run.json")).unwrap();
    let mut run: Value = serde_json::from_str(&run).unwrap();
    run["summary"] = Value::Null;
    project.write("parts/machine-3/run.json", &run.to_string());
    let told = merge("parts", 10);
    assert!(told.contains("machine-3 has no end"), "{told}");
    run["build"] = Value::from("0123456789ab-00000000");
    project.write("parts/machine-3/run.json", &run.to_string());
    let told = merge("parts", 2);
    assert!(told.contains("different code") && told.contains("--any-build"), "{told}");
    merge("parts --any-build", 10);
    assert!(merge("scenarios", 2).contains("run.json"));
    assert!(merge("nowhere", 2).contains("nowhere cannot be read"));
}

#[test]
fn a_run_and_a_merge_write_what_ci_systems_show() {
    let project = Project::new();
    let page = project.path("page.md");
    let arguments =
        "run --seeds 1..2 --shard 1/2 --self-test panic@1 --junit reports/a.xml --format github --jobs 1 --out part";
    let output = project.command(arguments).env("GITHUB_STEP_SUMMARY", &page).output().unwrap();
    assert_eq!(output.status.code(), Some(12), "{}", all(&output));
    let output = project.command("merge part --junit b.xml --format github").env("GITHUB_STEP_SUMMARY", &page).output();
    let output = output.unwrap();
    assert_eq!(output.status.code(), Some(12), "{}", all(&output));
    assert!(all(&output).contains("::error file=scenarios/one.toml"), "{}", all(&output));
    let read = |name: &str| fs::read_to_string(project.path(name)).unwrap();
    let (a, b, page) = (read("reports/a.xml"), read("b.xml"), read("page.md"));
    assert!(a.contains("tests=\"2\" failures=\"2\" errors=\"0\""), "{a}");
    assert!(a.contains("<testcase name=\"one\" classname=\"scenarios\" file=\"scenarios/one.toml\""), "{a}");
    assert!(b.contains("tests=\"3\" failures=\"2\" errors=\"1\""), "{b}");
    // Each step adds its own.
    assert_eq!(page.matches("### 2 seeds: 2 failed (panic)").count(), 2, "{page}");
    assert!(page.lines().count() <= 2 * 60, "{page}");
    assert!(page.contains("| panic | 2 | ") && page.contains("cargo sim replay one --seed 1"), "{page}");
    let output = project.command("run one --seeds 1..1 --junit part").output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", all(&output));
}

/// A scenario with three cells, each of which has four demands.
pub(super) const MATRIX: &str = r#"# Three cells.
sql = "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES ($id)"
cluster.nodes = 1
matrix = { id = [1, 2, 3] }
expect.holds = [
    "SELECT * FROM t WHERE id = 4",
    "SELECT * FROM t WHERE id = 5",
    "SELECT * FROM t WHERE id = 6",
    "SELECT * FROM t WHERE id = 7",
]
"#;

#[test]
fn a_sweep_that_lacks_cells_is_red_until_it_runs_them_and_then_has_a_short_summary() {
    let project = Project::new();
    project.write("scenarios/x.toml", MATRIX);
    let summary = |flags: &str, code: i32| {
        let page = project.path(&format!("{code}.md"));
        let mut sweep = project.command(&format!("run x --seeds 1..1 --deny unchecked --format github {flags}"));
        let output = sweep.env("GITHUB_STEP_SUMMARY", &page).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", all(&output));
        fs::read_to_string(page).unwrap()
    };
    assert_eq!(summary("", 14).lines().next(), Some("### 1 seed: 1 passed; the sweep failed (vacuous)"));
    project.sim("run --failed", 2);

    let page = summary("--cells", 0);
    assert_eq!(page.lines().next(), Some("### 3 seeds: 3 passed"));
    assert!(page.lines().count() <= 40 && page.contains(" more are in index.html"), "{page}");
    project.sim("run --failed", 0);
}

#[test]
fn a_full_disk_ends_a_sweep_that_says_what_it_found() {
    let project = Project::new();
    let full = |name: &str| {
        fs::create_dir_all(project.path(name).parent().unwrap()).unwrap();
        std::os::unix::fs::symlink("/dev/full", project.path(name)).unwrap();
    };
    let run = |out: &str| {
        let arguments = format!("run one --seeds 1..9 --jobs 1 --self-test safety@3 --out {out}");
        let output = project.command(&arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(16), "{}", all(&output));
        assert!(all(&output).contains("No space left on device"), "{}", all(&output));
        all(&output)
    };
    // Where the events of the failure go.
    full("a/one@3/events");
    let told = run("a");
    assert!(told.contains("3 seeds in ") && told.contains("2 passed, 1 failed (safety)"), "{told}");
    assert!(told.contains("a row is gone") && told.contains("cargo sim replay one --seed 3"), "{told}");
    assert!(told.contains("no further seed was started; make room"), "{told}");
    // Where the sum goes.
    full("b/summary.json");
    let told = run("b");
    assert!(told.contains("9 seeds in ") && told.contains("a row is gone"), "{told}");
    // And where nothing can be written, nothing is run.
    full("c/run.json");
    assert!(!run("c").contains("seeds in"));
}
