//! What users of other test runners expect: a quiet pass, chosen seeds and scenarios, regression tests, and help.

use std::fs;

use crate::account::{HOLDS, TABLE, edit, project, read};
use crate::command::{Project, all};

const ALONE: &str = "cluster.nodes = 1";
const FAILS: &str = r#"step = [{ check = "SELECT k FROM t WHERE k = 1" }]"#;

#[test]
fn a_passing_run_or_hunt_is_short_and_ends_with_its_verdict() {
    let project = project(&[TABLE], &[ALONE, HOLDS]);
    for command in ["run --seed 1", "hunt --sources scenarios --for 1s --jobs 1"] {
        let output = project.sim(command, 0);
        let own = output.lines().filter(|line| !line.starts_with("  x: ") && !line.starts_with("warning: "));
        assert!(own.count() <= 5 && output.ends_with(" passed\n"), "{output}");
    }
}

#[test]
fn the_named_seeds_run_without_the_excluded_scenarios() {
    let project = Project::new();
    project.write("scenarios/torn.toml", "not a scenario");
    for (flags, repeated, seeds) in [
        ("--seed 7", "--seed 7", &[7][..]),
        ("--seeds 9,3..4 --shard 1/2", "--seed 3..4,9 --shard 1/2", &[3, 9]),
        ("--seed 5 --seed 1 --pinned", "--seed 1,5 --pinned", &[1, 5, 8123]),
    ] {
        let (runs, summary) = project.json(&format!("run --exclude t* {flags} --jobs 1"), 0);
        assert_eq!(Vec::from_iter(runs.iter().map(|run| run["seed"].as_u64().unwrap())), seeds);
        assert_eq!(summary["command"], format!("cargo sim run --exclude 't*' {repeated} --allow unreviewed"));
    }
    for (command, cause) in [
        ("run --seed 1 --seeds 2", "cannot be used with"),
        ("run --seed x", "--seed: expected"),
        ("run --exclude tow", "did you mean \"two\""),
        ("run one --exclude o*", "leaves no scenario"),
        ("fuzz --exclude one", "takes no names"),
    ] {
        assert!(project.refusal(command).contains(cause), "{command}");
    }
}

#[test]
fn the_snapshot_of_a_lost_scenario_fails_unless_it_is_allowed() {
    let project = project(&[TABLE], &[ALONE]);
    project.write("snapshots/lost.snap", "");
    for command in ["run --seed 1 --out part", "merge part"] {
        let output = project.sim(&format!("{command} --junit report.xml"), 15);
        assert!(output.ends_with(": 1 passed; the sweep failed (snapshot)\n"), "{output}");
        assert!(read(&project, "report.xml").contains("failures=\"1\""));
    }
    assert!(project.sim("show part", 0).contains("1 passed; the sweep failed (snapshot)"));
    let output = project.sim("merge part --allow unused --format github", 0);
    assert!(output.contains("::warning::the snapshot snapshots/lost.snap has no scenario"), "{output}");
}

#[test]
fn a_kept_seed_runs_until_and_after_its_fix() {
    let project = project(&[TABLE], &[ALONE, FAILS]);
    let output = project.sim("run --seed 7 --out found --format github", 10);
    assert!(output.contains("::error file=scenarios/x.toml,line=4,") && output.contains("keep found/x@7"), "{output}");
    assert!(project.sim("keep found/x@7", 0).contains("pinned seed 7"));
    assert!(project.sim("keep x --seed 7", 0).contains("already"));

    edit(&project, "scenarios/x.toml", "k = 1", "k = 0");
    project.sim("run x --seed 7", 0);
    project.sim("review --accept", 0);
    assert_eq!(project.json("run --seed 1 --pinned --deny unreviewed", 0).1["seeds"], 2);
}

#[test]
fn a_varied_failure_is_kept_as_a_scenario_of_its_own() {
    let project = project(&[TABLE], &[ALONE, FAILS]);
    project.sim("run --seed 7 --vary --out found", 10);
    project.sim("keep found --for 0ms", 0);
    assert!(!read(&project, "scenarios/x.toml").contains("seeds"));
    assert!(!read(&project, "scenarios/regressions/x_7.toml").contains("NodeStarted"));
    project.sim("run x_7 --seed 7", 10);
    assert!(project.refusal("keep found").contains("x_7.toml exists"));
}

#[test]
fn faults_are_in_words_on_the_screen_and_in_the_files() {
    let steps = r#"step = [
        { link = { node = "n1", latency = "1ms" } },
        { disk = { node = "n1", effect = "slow", delay = "1ms" } },
        { cut = { kind = "truncate", side = "request" } },
        { sql = "DELETE FROM t WHERE k = 1" },
    ]"#;
    let project = project(&[TABLE], &[ALONE, steps]);
    let output = project.sim("run --seed 1 --out out", 14);
    assert!(
        output.contains("the disk of n1 is slow") && output.contains("the next truncate request is lost"),
        "{output}"
    );

    let files = ["x@1/events", "x@1/story.txt", "x@1/timeline.html", "x@1/trace.json", "index.html"];
    for text in files.map(|file| read(&project, &format!("out/{file}"))).iter().chain([&output]) {
        for raw in ["any of any", "from #", "slowness", "Some("] {
            assert_eq!(text.lines().find(|line| line.contains(raw)), None, "{raw}");
        }
    }
    // Reviewed files keep the recorded words.
    assert!(read(&project, "out/x@1/reviewed-story.txt").contains("disk of n1: any of any files: slow"));
}

#[test]
fn help_has_every_page_its_sections_and_the_commands() {
    let project = Project::new();
    let index = project.sim("help", 0);
    let listed = Vec::from_iter(index.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()));
    assert_eq!(listed[..3], ["run", "replay", "review"]);
    for page in ["docs", "../engine/docs"].into_iter().flat_map(|folder| fs::read_dir(folder).unwrap()) {
        if let Some(topic) = page.unwrap().file_name().to_str().unwrap().strip_suffix(".md") {
            assert_eq!(listed.iter().filter(|name| **name == topic).count(), 1, "list {topic} once in sim/src/main.rs");
        }
    }

    let page = project.sim("help oracles", 0);
    assert!(page.contains("(`sim help events`)") && !page.contains("<!--"), "{page}");
    let section = project.sim("help oracles vacuous-runs", 0);
    assert!(section.starts_with("## Vacuous runs\n") && !section.contains("\n## "), "{section}");
    assert_eq!(project.sim("help sim/docs/oracles.md#vacuous-runs", 0), section);
    assert_eq!(project.sim("help run", 0), project.sim("run --help", 0));
    assert!(project.refusal("help oracels").contains("did you mean \"oracles\""));
    assert!(project.refusal("help oracles vacous-runs").contains("vacuous-runs"));
    assert!(all(&project.command("").output().unwrap()).contains("Run tests:"));
}

#[test]
fn a_check_adds_up_the_sleeps() {
    for (times, warns) in [(2, false), (3, true)] {
        let steps = format!(r#"step = [{{ repeat = {times}, steps = [{{ sleep = "20s" }}] }}]"#);
        assert_eq!(project(&[TABLE], &["budget = '1m'", &steps]).sim("check", 0).contains("`budget`"), warns);
    }
}
