//! Rules at a place in a fill, and the fill snapshot of real runs.

use super::command::Project;

/// A project whose scenario `x` fills a view from 40 rows with the keys 101 to 140, and crashes the leader at `progress`.
fn project(options: &str, progress: &str) -> Project {
    let project = Project::new();
    write(&project, options, progress);
    project
}

fn write(project: &Project, options: &str, progress: &str) {
    let scenario = format!(
        r#"# Goal: interrupt a fill.
        title = "x"
        cluster = {{ nodes = 1, options = {{ {options} }} }}
        step = [
            {{ sql = "CREATE TABLE t (k BIGINT PRIMARY KEY)" }},
            {{ sql = "INSERT INTO t SELECT value FROM generate_series(101, 140)" }},
            {{ sql = "CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM t", unknown = "retry" }},
            {{ sql = "WAIT FOR MATERIALIZED VIEW v", unknown = "retry" }},
        ]
        on = [{{ fill = "v", progress = {progress}, do = {{ crash = "it", restart_after = "300ms" }} }}]
        expect = {{ happened = ["a fill was resumed"] }}"#
    );
    project.write("scenarios/x.toml", &scenario);
}

const SMALL_BATCHES: &str = "fill_chunk_rows = 5, fill_window = 1";

#[test]
fn the_snapshot_holds_for_other_seeds_and_schedules_and_follows_the_progress() {
    let project = project(SMALL_BATCHES, "\"25%\"");
    project.sim("run x --seeds 1..2 --update-snapshots", 0);
    let snapshot = std::fs::read_to_string(project.path("snapshots/x.fill.snap")).unwrap();
    assert!(snapshot.contains("with 10 rows stored, up to key (110)") && snapshot.contains("at row 11 "), "{snapshot}");
    project.sim("replay x --seed 3 --stir 5", 0);
    write(&project, SMALL_BATCHES, "\"75%\"");
    let output = project.sim("run x --seeds 1..1", 15);
    assert!(output.contains("with 30 rows stored, up to key (130)") && output.contains("at row 31 "), "{output}");
}

#[test]
fn a_fill_with_nothing_left_to_send_does_not_count_as_resumed() {
    let output = project(SMALL_BATCHES, "\"100%\"").sim("run x --seeds 1..1", 14);
    assert!(output.contains("\"a fill was resumed\": 0 of 1"), "{output}");
}

#[test]
fn a_rule_that_cannot_interrupt_the_fill_says_why() {
    let output = project("", "\"50%\"").sim("run x --seeds 1..1", 14);
    assert!(output.contains("`fill_chunk_rows`"), "{output}");
    let output = project(SMALL_BATCHES, "41").sim("run x --seeds 1..1", 14);
    assert!(output.contains("41 rows") && output.contains("t/0 had"), "{output}");
}
