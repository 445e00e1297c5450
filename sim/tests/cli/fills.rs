//! Rules at a place in a fill, and the fill snapshot of real runs.

mod exact;
mod generated;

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

/// Replaces a part of the scenario.
fn edit(project: &Project, old: &str, new: &str) {
    let text = std::fs::read_to_string(project.path("scenarios/x.toml")).unwrap();
    assert!(text.contains(old), "{text}");
    project.write("scenarios/x.toml", &text.replace(old, new));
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
    let output = project("fill_chunk_rows = 100", "\"50%\"").sim("run x --seeds 1..1", 14);
    assert!(output.contains("`fill_chunk_rows`"), "{output}");
    let output = project(SMALL_BATCHES, "41").sim("run x --seeds 1..1", 14);
    assert!(output.contains("41 rows") && output.contains("t/0 had"), "{output}");
}

#[test]
fn a_batch_size_is_picked_only_if_the_rule_needs_one() {
    let picked = project("", "\"50%\"");
    for command in ["check x", "run x --seeds 1..1"] {
        assert!(picked.sim(command, 0).contains("picked fill_chunk_rows = 1,"));
    }
    edit(&picked, "VIEW v AS", "VIEW v WITH (fill_rate_limit = 10) AS");
    assert!(picked.sim("check x", 0).contains("picked fill_chunk_rows = 1,"));
    for other in [project("", "\"going live\""), project(SMALL_BATCHES, "\"50%\"")] {
        assert!(!other.sim("check x", 0).contains("picked"));
    }
}

#[test]
fn a_resume_is_printed_and_can_be_bounded() {
    let project = project(SMALL_BATCHES, "\"25%\"");
    let bounds = "'fills resumed within 9s', 'fills resumed between rows 11 and 11 after rule 1', \
        'fills resumed with at most 0 rows resent'";
    edit(&project, "\"a fill was resumed\"", bounds);
    assert!(project.sim("replay x --seed 1", 0).contains("resumed at row 11 of round 1, 0 rows resent, in "));
    assert!(project.sim("run x --seeds 1..2", 0).contains("resumed in 2 runs at row 11 of round 1"));

    edit(&project, "9s", "200ms");
    edit(&project, "11 and 11", "12 and 20");
    assert_eq!(project.sim("replay x --seed 1", 10).matches("does not hold").count(), 2);
}

#[test]
fn a_second_death_at_one_place_hits_the_next_leader_there() {
    let project = project(SMALL_BATCHES, "10");
    edit(&project, "on = [", "on = [{ fill = 'v', progress = 9, do = { crash = 'it', restart_after = '1s' } }, ");
    edit(&project, "was resumed", "was resumed exactly twice");
    assert_eq!(project.sim("replay x --seed 1", 0).matches("resumed at row 11 ").count(), 2);
}

#[test]
fn a_write_that_missed_the_fill_is_not_claimed() {
    let project = project(SMALL_BATCHES, "\"25%\"");
    edit(&project, "a fill was resumed", "rows were written during a fill");
    project.sim("replay x --seed 1", 14);
}

#[test]
fn a_snapshot_of_an_earlier_release_fails_with_the_step() {
    let project = project(SMALL_BATCHES, "\"25%\"");
    let old = "view v <- t/0: 40 rows, batches of 5
  in round 1, with 10 rows stored, up to key (110): crash of the source's leader";
    project.write("snapshots/x.fill.snap", &format!("---\nsource: scenarios/x.toml\ninfo: format 2\n---\n{old}"));
    let output = project.sim("run x --seeds 1..1", 15);
    assert!(output.contains("earlier release") && output.contains("run --update-snapshots"), "{output}");
    project.sim("run x --seeds 1..1 --update-snapshots", 0);
    project.sim("run x --seeds 2..2", 0);
}

#[test]
fn a_claim_counts_the_reads_of_the_scenario_and_not_those_of_the_harness() {
    let project = Project::new();
    let scenario = r#"# Goal: use an index.
        title = "x"
        cluster = { nodes = 1 }
        step = [
            { sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, n BIGINT)" },
            { sql = "INSERT INTO t SELECT value, value + 1 FROM generate_series(1, 40)" },
            { sql = "CREATE INDEX i ON t (n)" },
            { sql = "WAIT FOR INDEX i ON t" },
            { sql = "ADMIN FLUSH TABLE t" },
            { sleep = "1s" },
        ]
        expect = { happened = ["IndexUsed", "PageRead"] }"#;
    project.write("scenarios/x.toml", scenario);
    project.sim("replay x --seed 1", 14);
    edit(&project, "expect = {", "expect = { result = ['SELECT k FROM t WHERE n = 7'],");
    project.sim("replay x --seed 1", 0);
}

#[test]
fn the_batch_size_suits_the_watched_table() {
    let project = project("", "\"50%\"");
    let lookup = "CREATE TABLE u (j BIGINT PRIMARY KEY); INSERT INTO u VALUES (0), (1), (2), (3)";
    edit(&project, "(101, 140)", &format!("(101, 220); {lookup}"));
    edit(&project, "count(*) AS n FROM t", "k, j FROM t JOIN u ON k % 4 = j");
    assert!(project.sim("check x", 0).contains("picked fill_chunk_rows = 4,"));

    edit(&project, "(101, 220)", "(101, 900)");
    edit(&project, "FROM t JOIN u", "FROM u JOIN t");
    assert!(project.sim("check x", 0).contains("v reads t/0 in about 800 batches"));
}

#[test]
fn the_batch_size_comes_from_the_rows_that_the_fill_begins_with() {
    let view = "CREATE MATERIALIZED VIEW v AS SELECT k FROM";
    let table = "CREATE TABLE t (k INT PRIMARY KEY)";
    let insert = "INSERT INTO t SELECT value FROM generate_series(1, 800)";
    for (sql, size) in [
        (format!("{table} PARTITION ON COLUMNS (k) (k <= 400, k > 400); {insert}; {view} t"), 16),
        (format!("{table}; {insert} WHERE value % 8 = 0; {view} t"), 4),
        (format!("{table}; {insert}; DELETE FROM t WHERE k > 200; {view} t"), 8),
        (format!("{table}; {insert}; CREATE MATERIALIZED VIEW u AS SELECT k FROM t WHERE k > 400; {view} u"), 16),
        (format!("{table}; {insert}; {view} t WHERE k < 100"), 8),
    ] {
        let project = Project::new();
        let rule = "{ fill = 'v', progress = '50%', do.transfer_leader = 'it' }";
        project.write("scenarios/x.toml", &format!("# Goal.\nsql = '{sql}'\non = [{rule}]"));
        let told = project.sim("check x", 0);
        assert!(told.contains(&format!("picked fill_chunk_rows = {size},")), "{sql}\n{told}");
    }
}

#[test]
fn a_sweep_of_several_scenarios_prints_the_picked_sizes_only_on_request() {
    let project = project("", "\"50%\"");
    assert!(!project.sim("run x one --seeds 1..1", 0).contains("picked"));
    assert!(project.sim("run x one --seeds 1..1 --verbose", 0).contains("picked"));
}
