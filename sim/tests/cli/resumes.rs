//! A fill snapshot lists only what touched its fill, and a sweep has the resumes that its snapshot names. The timeline
//! marks the resumes that a replay prints.

use serde_json::Value;
use sim::internal::read_repro;

use crate::command::Project;

/// A fill of 40 rows, with `action` at half of them.
fn halfway(action: &str, more: &str) -> Project {
    let project = Project::new();
    let text = format!(
        r#"# Goal.
        sql = """
        CREATE TABLE t (k INT PRIMARY KEY);
        CREATE TABLE other (k INT PRIMARY KEY);
        INSERT INTO t SELECT value FROM generate_series(1, 40);
        CREATE MATERIALIZED VIEW v AS SELECT sum(k) AS total FROM t;
        """
        on = [{{ fill = "v", progress = "50%", do.{action} }}]
        {more}"#
    );
    project.write("scenarios/x.toml", &text);
    project
}

#[test]
fn the_snapshot_the_marks_and_the_summary_agree_on_a_resume() {
    for (batch, code, resumes) in [(2, 0, 1), (10, 0, 1), (40, 14, 0)] {
        let project = halfway("crash = 'leader of it'", &format!("cluster.options.fill_chunk_rows = {batch}"));
        let (seeds, summary) = project.json("run x --seeds 1..1", code);
        assert_eq!(seeds[0]["outcome"], if code == 0 { "pass" } else { "vacuous" });
        assert_eq!(summary["resumed"]["half_done"], resumes);
        assert_eq!(summary["marks"]["a fill was resumed in its first round"], resumes);
    }
}

#[test]
fn a_rule_that_does_not_touch_its_fill_is_named() {
    let late_flush =
        "step = [{ sleep = '2s' }, { sql = 'ADMIN FLUSH TABLE t', one_of = [{ ok = true }, { error = 'io' }] }]";
    for (action, more, code, line) in [
        ("sql = 'DELETE FROM t WHERE k = 99; INSERT INTO other VALUES (1)'", "", 14, "changed no row"),
        (
            "disk = { node = 'leader of it', effect = 'eio', files = 'sst', times = 1 }",
            late_flush,
            14,
            "no effect during",
        ),
        ("transfer_leader = 'other/0'", "", 0, "the fill snapshot omits it"),
        ("sql = 'INSERT INTO other VALUES (1)'", "", 0, "the fill snapshot omits it"),
    ] {
        let told = halfway(action, more).sim("run x --seeds 1..1", code);
        assert!(Vec::from_iter(told.split_whitespace()).join(" ").contains(line), "{told}");
    }
}

#[test]
fn a_run_waits_for_the_rule_that_drops_its_view() {
    halfway("sql = 'DROP MATERIALIZED VIEW v'", "expect.result = ['SELECT count(*) FROM t']")
        .sim("run x --seeds 1..1", 0);
}

/// Replays the scenario `x`. Returns the stored rows at each point of its one curve, and the number of its resumes, after
/// comparing them with the printed ones.
fn curve_and_resumes(project: &Project) -> (Vec<u64>, usize) {
    let printed = project.sim("replay x --seed 1 --out o", 0).matches(": resumed at row ").count();
    let repro: Value = serde_json::from_slice(&std::fs::read(project.path("o/x@1/repro.json")).unwrap()).unwrap();
    let curve = &repro["report"]["curves"][0];
    assert_eq!(curve["resumes"].as_array().unwrap().len(), printed, "{curve}");
    (curve["points"].as_array().unwrap().iter().map(|point| point[1].as_u64().unwrap()).collect(), printed)
}

#[test]
fn the_timeline_marks_a_resend_and_no_takeover_without_rows() {
    for (victim, batch, resumes) in [("v/0", 2, 1), ("it", 40, 0)] {
        let options = format!("cluster.options.fill_chunk_rows = {batch}\nexpect.may_idle = true");
        assert_eq!(curve_and_resumes(&halfway(&format!("crash = 'leader of {victim}'"), &options)).1, resumes);
    }
}

#[test]
fn the_curve_of_an_index_falls_back_at_a_recovery() {
    let project = Project::new();
    let text = r#"# Goal.
        sql = """
        CREATE TABLE t (k INT PRIMARY KEY, n INT);
        INSERT INTO t SELECT value, value % 5 FROM generate_series(1, 32);
        ADMIN TRANSFER LEADER OF TABLE t REGION 0 TO NODE 3;
        CREATE INDEX by_n ON t (n);
        WAIT FOR INDEX by_n ON t;
        """
        cluster.options.fill_chunk_rows = 8
        on = [{ fill = "by_n", progress = "50%", do.power_loss = "leader of it" }]
        step = [
            { wipe = "n1", restart_after = "20s" },
            { wipe = "n2", restart_after = "20s" },
            { restart = "n3" },
            { sleep = "2s" },
            { sql = "ADMIN RECOVER WITHOUT NODES 1, 2 ACCEPT DATA LOSS" },
        ]"#;
    project.write("scenarios/x.toml", text);
    assert_eq!(curve_and_resumes(&project), (vec![0, 8, 16, 24, 32, 16, 24, 32], 1));
}

#[test]
fn a_run_from_stored_data_has_the_curve_that_the_engine_counted() {
    let project = Project::new();
    let text = r#"# Goal.
        sql = """
        CREATE TABLE fresh (k INT PRIMARY KEY);
        INSERT INTO fresh SELECT value FROM generate_series(1, 24);
        CREATE MATERIALIZED VIEW total AS SELECT sum(k) AS k FROM fresh;
        WAIT FOR MATERIALIZED VIEW total;
        """
        [cluster]
        nodes = 1
        options.fill_chunk_rows = 8
        store = { file = "store.tar.gz", folder = "store-v1-ingested" }"#;
    project.write("scenarios/x.toml", text);
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/data/store-v1-ingested.tar.gz");
    std::fs::copy(store, project.path("scenarios/store.tar.gz")).unwrap();
    assert_eq!(curve_and_resumes(&project), (vec![0, 8, 16, 24], 0));
}

#[test]
fn a_stopped_replay_prints_its_resume() {
    let told = halfway("crash = 'leader of it'", "step = [{ sleep = '60s' }]").sim("replay x --seed 1 --until 50s", 0);
    assert_eq!(told.matches(": resumed at row ").count(), 1, "{told}");
}

#[test]
fn a_diff_reads_the_leaders_and_positions_of_an_older_run_from_its_events() {
    let project = halfway("crash = 'leader of it'", "");
    project.sim("replay x --seed 1 --out a", 0);
    project.write(
        "scenarios/x.toml",
        &std::fs::read_to_string(project.path("scenarios/x.toml")).unwrap().replace("50%", "25%"),
    );
    project.sim("replay x --seed 2 --out b", 0);
    let compared = project.sim("diff a b", 1);
    assert!(compared.contains("leaders of t/0") && compared.contains("resumes: moves from"), "{compared}");

    let mut repro: Value = serde_json::from_slice(&std::fs::read(project.path("a/x@1/repro.json")).unwrap()).unwrap();
    repro["report"].as_object_mut().unwrap().remove("chronicle").unwrap();
    project.write("a/x@1/repro.json", &repro.to_string());
    assert_eq!(project.sim("diff a b", 1), compared);
}

fn fill_snapshot(project: &Project) -> String {
    std::fs::read_to_string(project.path("snapshots/x.fill.snap")).unwrap()
}

#[test]
fn a_resume_is_called_one_whichever_leader_failed() {
    for (action, words) in [
        ("crash = 'leader of v/0'", "    resumed at"),
        ("transfer_leader = 'v/0'", "    resumed at"),
        ("pause = 'leader of it', do.for = '7s'", "    resumed at"),
        ("isolate = 'leader of it', do.for = '1s'", "went on or resumed at"),
    ] {
        let project = halfway(action, "");
        let (_, summary) = project.json("run x --seeds 1..1 --update-snapshots", 0);
        assert_eq!(summary["resumed"]["half_done"], u64::from(words.ends_with("  resumed at")), "{action}");

        let snapshot = fill_snapshot(&project);
        assert!(snapshot.contains(words), "{snapshot}");
    }
}

#[test]
fn a_fault_right_after_a_transfer_hits_the_next_leader() {
    for action in ["crash", "isolate"] {
        let more = "cluster.options.fill_chunk_rows = 1\nexpect.happened = ['a fill was resumed at least 2 times']";
        let second =
            format!("transfer_leader = 'it' }}, {{ fill = 'v', progress = '55%', do.{action} = 'leader of it'");
        let project = halfway(&second, more);
        for seed in 1..=2 {
            project.sim(&format!("replay x --seed {seed} --out o{seed}"), 0);
            let faults = read_repro(&project.path(&format!("o{seed}/x@{seed}"))).unwrap().report.faults;
            assert_eq!(faults[1].victims, faults[0].victims[1..], "{action}");
        }
    }
}

#[test]
fn a_bound_on_resumes_says_so_if_no_seed_resumed() {
    for (time, is_told) in [("1s", true), ("10s", false)] {
        let action = format!("isolate = 'leader of it', do.for = '{time}'");
        let told = halfway(&action, "expect.happened = ['fills resumed within 20s']").sim("run x --seeds 1..1", 0);
        assert_eq!(Vec::from_iter(told.split_whitespace()).join(" ").contains("met no resume"), is_told, "{told}");
    }
}

#[test]
fn a_sweep_needs_a_seed_whose_workload_wrote_during_the_fill() {
    for (sleep, code) in [("2s", 0), ("90s", 14)] {
        let insert = "INSERT INTO t VALUES (100 + :op)";
        let more = format!("workload = [{{ name = 'w', ops = 2, sleep = '{sleep}', sql = '{insert}' }}]");
        let (seeds, _) = halfway("sql = 'START WORKLOAD w'", &more).json("run x --seeds 1..1", code);
        assert_eq!(seeds[0]["outcome"], "pass");
    }
}

#[test]
fn a_join_with_a_null_key_has_no_alarm_in_its_snapshot() {
    let project = Project::new();
    let text = r#"# Goal.
        sql = """
        CREATE TABLE t (k INT PRIMARY KEY, n INT);
        INSERT INTO t SELECT value, nullif(value, 3) FROM generate_series(1, 8);
        CREATE MATERIALIZED VIEW v AS SELECT a.k FROM t a JOIN t b ON a.n = b.k;
        """
        cluster = { nodes = 1, options.fill_chunk_rows = 1 }
        expect.fills = 'exact'"#;
    project.write("scenarios/x.toml", text);
    project.sim("run x --seeds 1..1 --update-snapshots", 0);
    assert!(!fill_snapshot(&project).contains("MORE"), "{}", fill_snapshot(&project));
}
