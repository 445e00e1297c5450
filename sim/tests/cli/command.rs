//! The command line, in a project of its own.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

/// The least that judges everything: one node, one table, three rows.
const SCENARIO: &str = r#"# Goal: try the harness.
title = "one"
seeds = [1, 8123]
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT)"
[[step]]
sql = "INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)"
[expect]
result = ["SELECT sum(v) AS v FROM t"]
"#;

/// Three nodes that crash and stand still while two clients write.
const STORM: &str = r#"# Goal: try a storm.
title = "two"
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT)"
unknown = "retry"
[[step]]
sleep = "9s"
[[workload]]
kind = "mutate"
table = "t"
clients = 2
ops = 30
mix = { insert = 2, update = 2, read = 1 }
[[storm]]
kinds = ["crash", "pause"]
from = "1s"
until = "9s"
[expect]
may_idle = true
holds = ["SELECT k FROM t WHERE k < 0"]
"#;

/// A project with two scenarios.
pub(super) struct Project {
    root: TempDir,
    /// Whether its sweeps get `--allow unreviewed`.
    is_lax: bool,
}

impl Project {
    /// Most tests review no snapshot, so its sweeps may lack them.
    pub(super) fn new() -> Project {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("scenarios")).unwrap();
        let project = Project { root, is_lax: true };
        project.write("scenarios/one.toml", SCENARIO);
        project.write("scenarios/two.toml", STORM);
        project
    }

    /// The same project, whose commands run exactly as they are written.
    pub(super) fn strict(self) -> Project {
        Project { is_lax: false, ..self }
    }

    /// With these scenarios of the repository's folder `resume`, and their snapshots.
    pub(super) fn with_resumes(names: &[&str]) -> Project {
        let project = Project::new();
        let of_scenario = |name| {
            [
                format!("scenarios/resume/{name}.toml"),
                format!("snapshots/resume/{name}.snap"),
                format!("snapshots/resume/{name}.fill.snap"),
            ]
        };
        let data = ["scenarios/data/orders.csv", "scenarios/data/revenue.sql"].map(String::from);
        for file in names.iter().flat_map(of_scenario).chain(data) {
            project.write(
                &file,
                &std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(&file)).unwrap(),
            );
        }
        project
    }

    /// Runs a wrong command, and returns its error.
    pub(super) fn refusal(&self, arguments: &str) -> String {
        let output = self.command(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "sim {arguments}\n{}", all(&output));
        all(&output)
    }

    pub(super) fn path(&self, name: &str) -> std::path::PathBuf {
        self.root.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(super) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let mut words = Vec::from_iter(arguments.split_whitespace());
        if self.is_lax && matches!(words.first().copied(), Some("run" | "merge" | "upgrade")) {
            words.insert(1, "--allow=unreviewed");
        }
        command.args(words).current_dir(self.root.path());
        // As under `cargo sim`, whichever runner starts the tests.
        command.env("CARGO", env!("CARGO")).env("CARGO_PKG_NAME", env!("CARGO_PKG_NAME"));
        command
    }

    /// Runs it; the exit code must be `code`.
    pub(super) fn sim(&self, arguments: &str, code: i32) -> String {
        let output = self.command(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "sim {arguments}\n{}", all(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs it with `--format json`: the lines of seeds, and the summary.
    pub(super) fn json(&self, arguments: &str, code: i32) -> (Vec<Value>, Value) {
        let output = self.sim(&format!("{arguments} --format json"), code);
        let lines = output.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|err| panic!("{line}: {err}")));
        let mut lines: Vec<Value> = lines.collect();
        let summary = lines.pop().unwrap();
        assert_eq!((&summary["v"], &summary["type"]), (&Value::from(1), &Value::from("summary")));
        assert!(lines.iter().all(|line| line["v"] == 1 && line["type"] == "seed"));
        (lines, summary)
    }
}

pub(super) fn all(output: &Output) -> String {
    format!("{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn keys(value: &Value) -> Vec<&str> {
    value.as_object().unwrap().keys().map(String::as_str).collect()
}

#[test]
fn a_run_without_arguments_takes_pinned_seeds_and_a_few_fresh_ones() {
    let project = Project::new();
    let (seeds, summary) = project.json("run", 0);
    let of = |name: &str| seeds.iter().filter(|line| line["scenario"] == name).count();
    assert_eq!((of("one"), of("two")), (4, 2));
    assert!([1, 8123].iter().all(|seed| seeds.iter().any(|line| line["seed"] == *seed)));
    assert_eq!(summary["seeds"], 6);
    assert_eq!(summary["outcomes"]["pass"], 6);
    // The command repeats the fresh ones.
    let command = summary["command"].as_str().unwrap();
    let range = command.strip_prefix("cargo sim run --seeds ").unwrap();
    let (again, _) = project.json(&format!("run two --seeds {range}"), 0);
    let fingerprints = |lines: &[Value]| {
        let mut of: Vec<_> =
            lines.iter().filter(|line| line["scenario"] == "two").map(|line| line["fingerprint"].clone()).collect();
        of.sort_by_key(ToString::to_string);
        of
    };
    assert_eq!(fingerprints(&again), fingerprints(&seeds));
}

#[test]
fn the_long_lists_are_printed_only_when_asked_for() {
    let project = Project::new();
    let lists = |output: &str| ["oracles: ", "effects: ", "marks: "].map(|list| output.contains(list));
    let brief = project.sim("run two --seeds 1..2 --out brief", 0);
    assert_eq!(lists(&brief), [false; 3], "{brief}");
    assert!(brief.contains("two: 2 passed") && brief.contains("Details: brief/index.html\n"), "{brief}");
    assert_eq!(lists(&project.sim("merge brief", 0)), [false; 3]);
    assert_eq!(lists(&project.sim("merge brief --verbose", 0)), [true; 3]);
    assert_eq!(lists(&project.sim("run two --seeds 1..2 --verbose", 0)), [true; 3]);
}

#[test]
fn a_line_of_json_has_these_keys_and_no_others() {
    let project = Project::new();
    let (seeds, summary) = project.json("run one --seeds 1..2 --jobs 1 --self-test safety@2", 10);
    let common = [
        "checks",
        "cpu_ms",
        "effects",
        "fingerprint",
        "ops",
        "oracles",
        "outcome",
        "scenario",
        "seed",
        "type",
        "v",
        "virtual_ms",
    ];
    assert_eq!(keys(&seeds[0]), common);
    let mut failed: Vec<&str> =
        common.iter().copied().chain(["replay", "run_dir", "signature", "virtual_at_ms"]).collect();
    failed.sort_unstable();
    assert_eq!(keys(&seeds[1]), failed);
    assert_eq!(
        keys(&summary),
        [
            "build",
            "checks",
            "command",
            "coverage",
            "cpu_ms",
            "effects",
            "marks",
            "oracles",
            "outcomes",
            "resumed",
            "seeds",
            "type",
            "v",
            "virtual_ms"
        ]
    );
    // What it says to run does what it says.
    let replay = seeds[1]["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap();
    let (again, _) = project.json(replay, 10);
    assert_eq!((&again[0]["signature"], &again[0]["fingerprint"]), (&seeds[1]["signature"], &seeds[1]["fingerprint"]));
    let run_dir = seeds[1]["run_dir"].as_str().unwrap();
    for file in ["repro.json", "plan.toml", "story.txt", "events", "log.txt", "timeline.html", "trace.json"] {
        assert!(project.path(run_dir).join(file).is_file(), "{file}");
    }
    for file in ["run.json", "index.html"] {
        assert!(project.path(run_dir).join("..").join(file).is_file(), "{file}");
    }
}

#[test]
fn each_outcome_has_its_exit_code_and_the_runner_goes_on() {
    let project = Project::new();
    for (test, code) in [
        ("panic", 12),
        ("caught_panic", 12),
        ("abort", 12),
        ("overflow", 12),
        ("exit", 16),
        ("memory", 16),
        ("safety", 10),
        ("liveness", 11),
        ("vacuous", 14),
        ("flaky", 0),
    ] {
        // A flaky seed fails nowhere by itself: only a doctor sees it.
        let (_, summary) = project.json(&format!("run one --seeds 1..3 --memory-mb 1024 --self-test {test}@2"), code);
        assert_eq!(summary["seeds"], 3, "{test}");
        assert_eq!(summary["outcomes"]["pass"], if code == 0 { 3 } else { 2 }, "{test}");
    }
    project.json("run one --seeds 1..3 --wall 500ms --self-test hang@2", 16);
    project.json("run one --seeds 1..4 --self-test vacuous@1,panic@2,safety@3", 10);
}

#[test]
fn a_failure_that_is_another_one_the_second_time_is_nondeterminism() {
    let project = Project::new();
    project.write("snapshots/one.snap", "---\nsource: x\n---\nanother result\n");
    // Any failure is run twice; this one has another event each time. A flaky seed has no result, hence differs.
    let (seeds, _) = project.json("run one --seeds 5..5 --self-test flaky@5", 13);
    assert_eq!(seeds[0]["outcome"], "nondeterminism");
}

#[test]
fn the_screen_of_a_failure_is_short_and_ends_with_the_command() {
    let project = Project::new();
    let output = project.sim("run one --seeds 1..6 --self-test safety@2,safety@3,panic@5", 10);
    let screen: Vec<&str> = output
        [output.find("FAILED one with seed 2").or(output.find("FAILED one with seed 3")).unwrap()..]
        .lines()
        .take_while(|line| !line.is_empty())
        .collect();
    assert!(output.ends_with(": 3 passed, 3 failed (2 safety, 1 panic)\n"), "{output}");
    assert!(screen.len() <= 40, "{output}");
    assert!(screen.iter().any(|line| line.contains("key (JFK, UA, 1)")), "{output}");
    assert!(screen.iter().any(|line| line.contains("ReplicaCreated")), "{output}");
    assert!(screen.iter().any(|line| line.contains("2 failed in this way")), "{output}");
    let last = screen.last().unwrap();
    assert!(last.contains("replay") && last.contains("cargo sim replay one --seed"), "{output}");
    assert!(output.contains("panic: sim/src/run/self_test.rs"), "{output}");
    let shown = project.sim("show", 0);
    assert!(shown.contains("FAILED one with seed"), "{shown}");
    let output = project.sim("run one --seeds 1..2 --format github --self-test panic@2", 12);
    assert!(output.contains("::error file=scenarios/one.toml,title=panic in one with seed 2::FAILED"), "{output}");
}

#[test]
fn a_plan_repeats_the_fingerprint_also_when_it_is_run_elsewhere() {
    let project = Project::new();
    let (first, _) = project.json("replay two --seed 7 --out kept", 0);
    let (again, _) = project.json("replay kept/two@7/plan.toml", 0);
    assert_eq!(first[0]["fingerprint"], again[0]["fingerprint"]);
    let (directory, _) = project.json("replay kept", 0);
    assert_eq!(first[0]["fingerprint"], directory[0]["fingerprint"]);
    let replayed = || all(&project.command("replay kept").output().unwrap());
    assert!(!replayed().contains("is gone or differs"), "{}", replayed());
    project.write("scenarios/two.toml", &STORM.replace("ops = 30", "ops = 31"));
    assert!(replayed().contains("scenarios/two.toml is gone or differs"), "{}", replayed());
    // A fault less is another run; what is left of the plan is what it was.
    let text = std::fs::read_to_string(project.path("kept/two@7/plan.toml")).unwrap();
    let cut = text.rfind("[[faults]]").unwrap();
    project.write("edited.toml", &text[..cut]);
    let (edited, _) = project.json("replay edited.toml", 0);
    assert_ne!(first[0]["fingerprint"], edited[0]["fingerprint"]);
    project.write("broken.toml", &text.replace("budget = ", "bugdet = "));
    let output = project.command("replay broken.toml").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(all(&output).contains("broken.toml:"), "{}", all(&output));
    assert!(all(&output).contains("did you mean \"budget\""), "{}", all(&output));
}

#[test]
#[ignore = "repeat: a rare tool"]
fn a_generated_scenario_is_printed_and_runs_by_itself_as_the_same() {
    let project = Project::new();
    let (seeds, summary) = project.json("fuzz --seeds 4..4", 0);
    assert_eq!(summary["command"], "cargo sim fuzz --seeds 4..4");
    let text = project.sim("fuzz --print 4", 0);
    project.write("elsewhere/swarm.toml", &text);
    project.sim("check elsewhere/swarm.toml", 0);
    let (by_itself, _) = project.json("run elsewhere/swarm.toml --seeds 4..4", 0);
    let (replayed, _) = project.json("replay swarm --seed 4 --out kept", 0);
    let (again, _) = project.json("replay kept", 0);
    for same in [&by_itself, &replayed, &again] {
        assert_eq!(same[0]["fingerprint"], seeds[0]["fingerprint"]);
    }
    // A failure keeps it.
    let (failed, _) = project.json("fuzz --seeds 5..6 --self-test safety@5,safety@6", 10);
    assert_eq!(failed.len(), 2);
    for line in failed {
        let kept = project.path(line["run_dir"].as_str().unwrap()).join("swarm.toml");
        assert_eq!(std::fs::read_to_string(kept).unwrap(), project.sim(&format!("fuzz --print {}", line["seed"]), 0));
        assert_eq!(
            line["replay"].as_str().unwrap().split(" --self-test").next().unwrap(),
            format!("cargo sim replay swarm --seed {}", line["seed"])
        );
    }
    assert!(project.command("fuzz one").output().unwrap().status.code() == Some(2));
}

#[test]
fn two_runs_are_the_same_or_part_at_an_event() {
    let project = Project::new();
    project.sim("replay two --seed 7 --out a", 0);
    project.sim("replay two --seed 7 --out b", 0);
    project.sim("replay two --seed 8 --out c", 0);
    assert!(project.sim("diff a b", 0).contains("every event is the same"));
    assert!(project.sim("diff a c --events", 1).contains("is the first that differs"));
    project.sim("replay one --seed 3 --self-test flaky@3 --out d", 0);
    project.sim("replay one --seed 3 --self-test flaky@3 --out e", 0);
    let output = project.sim("diff d e", 1);
    let (before, differs) = output.split_once("is the first that differs").unwrap();
    assert!(!before.contains("flaky") && differs.contains("- ") && differs.contains("+ "), "{output}");
    assert_eq!(differs.matches("flaky").count(), 2, "{output}");
}

#[test]
fn a_doctor_finds_nothing_in_sound_runs_and_the_event_of_a_flaky_one() {
    let project = Project::new();
    let (seeds, _) = project.json("doctor --seeds 1..4", 0);
    let of = |name: &str| seeds.iter().filter(|line| line["scenario"] == name).count();
    assert_eq!((of("one"), of("two")), (2, 2));
    let output = project.sim("doctor one --seeds 1..3 --self-test flaky@2", 13);
    assert!(output.contains("nondeterminism"), "{output}");
    assert!(output.contains("they part after event 0"), "{output}");
    let (_, differs) = output.split_once("is the first that differs").unwrap();
    assert!(differs.matches("flaky").count() >= 2, "{output}");
}

#[test]
fn shards_are_parts_of_the_same_seeds() {
    let project = Project::new();
    let mut seen = Vec::new();
    for part in 1..=3 {
        let (seeds, _) = project.json(&format!("run --seeds 1..5 --shard {part}/3"), 0);
        seen.extend(seeds.iter().map(|line| format!("{}@{}", line["scenario"], line["seed"])));
    }
    seen.sort();
    assert_eq!(seen.len(), 10);
    seen.dedup();
    assert_eq!(seen.len(), 10);
}

#[test]
fn a_time_limit_ends_a_sweep_and_takes_all_scenarios_in_turn() {
    let project = Project::new();
    let started = Instant::now();
    let (seeds, summary) = project.json("run --for 700ms", 0);
    assert!(started.elapsed() < Duration::from_secs(30));
    let of = |name: &str| seeds.iter().filter(|line| line["scenario"] == name).count() as i64;
    assert!(of("one") > 0 && (of("one") - of("two")).abs() <= 8, "{summary}");
}

#[test]
fn ctrl_c_ends_the_run_with_a_report() {
    let project = Project::new();
    let mut command = project.command("run one --seeds 1..9 --jobs 2 --format json --self-test hang@5");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // All but the one that hangs.
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for _ in 0..8 {
        lines.next().unwrap().unwrap();
    }
    assert!(child.try_wait().unwrap().is_none(), "it ended by itself");
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    let started = Instant::now();
    let summary: Value = serde_json::from_str(&lines.last().unwrap().unwrap()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(started.elapsed() < Duration::from_secs(20));
    assert_eq!(output.status.code(), Some(130), "{}", all(&output));
    assert_eq!((&summary["type"], &summary["seeds"]), (&Value::from("summary"), &Value::from(8)));
}

/// Who asks for more than replicas can repair gets it: disks that lie are caught, and of what is damaged nothing wrong is said.
#[test]
#[ignore = "repeat: a rare tool"]
fn a_profile_reaches_disks_that_lie_and_damage_beyond_repair() {
    let project = Project::new();
    // It begins while the clients write.
    let early = STORM.replace("from = \"1s\"", "from = \"0ms\"\nevery = \"300ms\"").replace("ops = 30", "ops = 300");
    let storm = |kinds: &str| early.replace(r#"["crash", "pause"]"#, kinds);
    project.write("scenarios/lies.toml", &storm(r#"["lying_disk"]"#));
    // The clients read rows before the damage, so a run that loses every replica is not vacuous.
    project.write("scenarios/rots.toml", &storm(r#"["crash", "rot"]"#).replace("\"0ms\"", "\"3s\""));
    let effect =
        |arguments: &str, code: i32, name: &str| project.json(arguments, code).1["effects"][name].as_u64().unwrap_or(0);
    assert_eq!(effect("run lies --seeds 1..1", 0, "syncs_lied"), 0);
    // What was acknowledged would be gone after a power loss.
    assert!(effect("run lies --seeds 1..1 --profile lying", 10, "syncs_lied") > 0);
    assert!(effect("run rots --seeds 1..4 --profile unbounded", 0, "bytes_rotted") > 0);
    project.json("run rots --seeds 1..1 --profile unbounded --self-test safety@1", 10);
}

/// A fault that finds no connection waits for the next one, but not for those of who looks at the end.
#[test]
fn no_connection_is_forgotten_once_all_is_calm() {
    let project = Project::new();
    let others: String =
        (0..20).map(|n| format!("[[step]]\nsql = \"CREATE TABLE t{n} (k INT PRIMARY KEY)\"\n")).collect();
    let last = "[[step]]\nreset = \"n1\"\n[[step]]\nhalf_open = \"n1\"\n[[step]]\nsleep = \"30ms\"\n[expect]\nmay_idle = true\n";
    project.write("scenarios/late.toml", &SCENARIO.replace("[expect]\n", &(others + last)));
    let effects = &project.json("run late --seeds 1..3", 0).1["effects"];
    assert_eq!((effects["connections_cut"].as_u64(), effects["connections_forgotten"].as_u64()), (Some(3), None));
}

#[test]
fn a_rule_that_meets_an_event_of_a_client_has_no_target() {
    let project = Project::new();
    let rule = "[[on]]\nevent = \"RouteRefreshed\"\nat_once = true\ndo = { crash = \"it\", restart_after = \"1s\" }\n";
    let scenario = SCENARIO.replace("[expect]\n", &format!("{rule}[expect]\nmay_idle = true\n"));
    project.write("scenarios/client.toml", &scenario);
    project.json("run client --seeds 1..1 --allow vacuous", 0);
}

#[test]
fn a_reviewed_snapshot_decides_and_a_missing_one_is_named() {
    let project = Project::new();
    let run = |code| project.json("run one --seeds 3..3", code);
    run(0);
    assert!(!project.path("snapshots").exists());
    let says_so = || project.sim("run one --seeds 3..3", 0).contains("snapshots/one.snap");
    assert!(says_so());
    project.write("snapshots/one.snap", "---\nsource: x\n---\nSELECT sum(v) AS v FROM t\n  v\n  --\n  60\n");
    run(0);
    assert!(!says_so());
    project.write("snapshots/one.snap", "---\nsource: x\n---\nSELECT sum(v) AS v FROM t\n  v\n  --\n  61\n");
    let (seeds, _) = run(15);
    assert_eq!(seeds[0]["signature"], "snapshot: result of one");
    project.write(
        "scenarios/one.toml",
        &SCENARIO.replace("result = [\"SELECT sum(v) AS v FROM t\"]", "outcome = \"safety\""),
    );
    // A run that must fail has no result, so its reviewed file is compared with nothing.
    run(15);
    std::fs::remove_file(project.path("snapshots/one.snap")).unwrap();
    let (seeds, _) = run(14);
    assert_eq!(seeds[0]["outcome"], "vacuous");
    project.json("run one --seeds 3..3 --self-test safety@3", 0);
}

#[test]
fn a_run_that_does_not_end_says_what_it_waits_for() {
    let project = Project::new();
    let text = STORM.replace("title = \"two\"", "title = \"two\"\nbudget = \"3s\"");
    // The step begins in the line before it.
    let line = text.lines().position(|line| line.starts_with("sleep")).unwrap();
    project.write("scenarios/two.toml", &text.replace("ops = 30", "ops = 3000"));
    let output = project.sim("run two --seeds 1..1", 11);
    let what = format!("used up: it waits for the step of line {line}, the workload ");
    assert!(output.contains(&what), "{what}\n{output}");
}

#[test]
fn a_statement_that_is_refused_and_a_rule_that_never_strikes_are_told_by_their_lines() {
    let project = Project::new();
    let with = |section: &str| SCENARIO.replace("[expect]", &format!("{section}\n[expect]"));
    let line = 1 + SCENARIO.lines().position(|line| line == "[expect]").unwrap();
    project.write("scenarios/one.toml", &with("[[step]]\nsql = \"INSERT INTO t SELECT k, v / (k - 1) FROM t\""));
    let output = project.sim("run one --seeds 1..1", 16);
    assert!(output.contains(&format!("line {line}: ")) && output.contains("[evaluation]"), "{output}");
    let rule = "[[on]]\nname = \"never\"\nevent = \"SnapshotInstalled\"\ndo = { crash = \"it\" }";
    project.write("scenarios/one.toml", &with(rule));
    let output = project.sim("run one --seeds 1..1", 14);
    assert!(output.contains(&format!("rule \"never\" (line {line}) never fired")), "{output}");
}

#[test]
fn a_replay_keeps_what_is_asked_for() {
    let project = Project::new();
    let (plain, _) = project.json("replay one --seed 1 --out plain", 0);
    let command = project.command("replay one --seed 1 --trace engine=debug --node n1 --show-log --disks --out kept");
    let output = { command }.output().unwrap();
    let run = project.path("kept/one@1");
    let log = std::fs::read_to_string(run.join("n1.log")).unwrap();
    // Virtual time, the node, and what it is about.
    assert!(log.lines().any(|line| line.contains(" n1 DEBUG engine::event: BecameLeader region=t1/0")), "{log}");
    assert!(all(&output).contains(log.lines().next().unwrap()), "{}", all(&output));
    assert!(run.join("disks/n1/log/00000000000000000001.seg").is_file());
    let repro: Value = serde_json::from_slice(&std::fs::read(run.join("repro.json")).unwrap()).unwrap();
    assert_eq!(repro["report"]["fingerprint"], plain[0]["fingerprint"], "tracing changes nothing");
    let trace: Value = serde_json::from_slice(&std::fs::read(run.join("trace.json")).unwrap()).unwrap();
    assert!(trace["traceEvents"].as_array().unwrap().len() > 10);
    // Of two builds only the first difference is told, and that they are two.
    let other = std::fs::read_to_string(run.join("repro.json")).unwrap();
    let build = repro["build"].as_str().unwrap();
    std::fs::write(run.join("repro.json"), other.replace(build, "another-build")).unwrap();
    assert!(all(&project.command("diff plain kept").output().unwrap()).contains("another-build"));
}

#[test]
fn an_unknown_scenario_among_many_gets_the_nearest_names() {
    let project = Project::new();
    project.write("scenarios/resume_after_a_crash.toml", "");
    for number in 0..50 {
        project.write(&format!("scenarios/s{number}.toml"), "");
    }
    let output = project.command("run crash").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let told = all(&output);
    assert!(told.contains("(resume_after_a_crash, ") && told.contains(" and 48 more)"), "{told}");
}

#[test]
fn usage_errors_exit_with_two_and_say_what_would_be_right() {
    let project = Project::new();
    project.write("scenarios/three.toml", "# Goal.\ntitle = \"three\"\n[[step]]\nslepe = \"1s\"\n");
    for (arguments, hint) in [
        ("run ones", "did you mean \"one\""),
        ("run --seeds x", "\"git\""),
        ("run --shard 5/4", "1/4"),
        ("run one --shard 1/4", "--seeds a..b"),
        ("run scenarios/three.toml", "scenarios/three.toml:4:1: expected a key"),
        ("run", "did you mean \"sleep\""),
        ("check", "scenarios/three.toml:4:1"),
        ("run one --profile unbound", "did you mean \"unbounded\""),
        ("run one --seeds git", "--seeds git"),
        ("replay one", "--seed S"),
        ("replay nothing", "no directory, plan or scenario"),
        ("replay one --seed 1 --node n2", "--trace"),
        ("show 99", "no run 99"),
        ("fuzz --seeds x", "\"git\""),
    ] {
        let output = project.command(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "sim {arguments}\n{}", all(&output));
        assert!(all(&output).contains(hint), "sim {arguments}\n{}", all(&output));
    }
    let nowhere = tempfile::tempdir().unwrap();
    let output = project.command("run").current_dir(nowhere.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(all(&output).contains("scenarios"));
}

#[test]
fn scenarios_are_found_from_below_and_listed() {
    let project = Project::new();
    assert_eq!(project.sim("list", 0), "one\ntwo\n");
    assert_eq!(project.sim("check", 0), "2 scenarios are well-formed\n");
    let schema: Value = serde_json::from_str(&project.sim("schema", 0)).unwrap();
    assert_eq!(schema["title"], "Seedbed scenario");
    project.write("deep/below/x", "");
    let below = project.path("deep/below");
    let output = project.command("list").current_dir(Path::new(&below)).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "one\ntwo\n");
}
