//! A rule's place is where its fill resumes, whatever becomes of the batches in flight.

use std::fs::read_to_string;

use crate::command::Project;

/// A view of 40 rows in batches of 4. Its leader is on another node than the table's, so batches cross the network.
fn project(rules: &str) -> Project {
    let project = Project::new();
    let scenario = format!(
        r#"# Goal: interrupt a fill with batches in flight.
sql = """
CREATE TABLE t (k INT PRIMARY KEY);
INSERT INTO t SELECT value FROM generate_series(1, 40);
CREATE MATERIALIZED VIEW v AS SELECT k FROM t"""
cluster.options = {{ fill_chunk_rows = 4, fill_window = 4 }}
cluster.first_leaders = {{ "t/0" = "n1", "v/0" = "n2" }}
on = [{rules}]"#
    );
    project.write("scenarios/x.toml", &scenario);
    project
}

/// The lines of the snapshot that these seeds agree on, and the output of their sweep.
fn snapshot(project: &Project, seeds: &str) -> (Vec<String>, String) {
    let output = project.sim(&format!("run x --seeds {seeds} --update-snapshots --out out"), 0);
    let text = read_to_string(project.path("snapshots/x.fill.snap")).unwrap();
    (text.lines().skip_while(|line| !line.starts_with("view ")).map(|line| line.trim().to_string()).collect(), output)
}

#[test]
fn batches_in_flight_are_unsent_lost_or_late_and_the_row_is_the_same() {
    let project = project("{ fill = 'v', progress = '25%', do.power_loss = 'leader of it' }");
    let (lines, _) = snapshot(&project, "1..1");
    assert_eq!(lines[1], "1. in round 1, with 12 rows stored, up to key (12): power loss of the leader of t/0");
    assert_eq!(lines[2], "resumed by another node at row 13 of round 1");
    assert!(read_to_string(project.path("out/index.html")).unwrap().contains("at row 13 of round 1"));

    let mut fates = vec![None, Some("lost"), Some("delivered after the next fence")];
    for seed in 1..=12 {
        let output = project.sim(&format!("replay x --seed {seed}"), 0);
        assert!(output.contains("v <- t/0: stored 12 rows, 1 to 12 of round 1, sent by n1"), "{output}");
        let fate = output.lines().find_map(|line| Some(line.split_once(" in flight, ")?.1));
        fates.retain(|other| *other != fate);
        if fates.is_empty() {
            return;
        }
    }
    panic!("no seed has drawn {fates:?}");
}

#[test]
fn faults_are_numbered_as_they_act_and_a_race_says_why_it_has_a_bound() {
    let project = project(
        "{ fill = 'v', progress = '50%', race = true, do.transfer_leader = 'leader of it' }, \
         { fill = 'v', progress = '25%', do = { crash = 'leader of v/0', restart_after = '1s' } }",
    );
    let (lines, _) = snapshot(&project, "1..3");
    assert_eq!(lines[1], "1. in round 1, with 12 rows stored, up to key (12): crash of the leader of v/0");
    assert_eq!(lines[2], "resumed at row 13 of round 1");
    assert!(lines[3].starts_with("2. in round 1, with at least 20 rows stored"), "{lines:?}");
    assert_eq!(lines[4], "resumed at row 21 of round 1 or later, because the batches in flight race the fault");
}

#[test]
fn seeds_move_a_drawn_place_and_share_one_snapshot() {
    let project = project("{ fill = 'v', progress = '20%..40%', do.transfer_leader = 'leader of it' }");
    let (lines, output) = snapshot(&project, "1..4");
    assert_eq!(lines[2], "resumed by another node at the row after the last stored one");
    assert!(output.contains("at row 9 to 17 of round 1") && output.contains("hit 3 of 3 batches"), "{output}");
}

#[test]
fn a_drawn_place_can_be_at_rows_that_the_view_drops() {
    let project = project("{ fill = 'v', progress = '20%..40%', do.transfer_leader = 'leader of it' }");
    let scenario = read_to_string(project.path("scenarios/x.toml")).unwrap();
    project.write("scenarios/x.toml", &scenario.replace("SELECT k FROM t", "SELECT k FROM t WHERE k > 30"));
    let (_, output) = snapshot(&project, "1..4");
    assert!(output.contains("at row 9 to 17 of round 1"), "{output}");
}

#[test]
fn a_snapshot_says_when_the_seed_decides_the_order() {
    let project = project(
        "{ fill = 'v', progress = 'any', do.transfer_leader = 'leader of it' }, \
         { fill = 'v', progress = '50%', do = { crash = 'leader of v/0', restart_after = '1s' } }",
    );
    let (lines, _) = snapshot(&project, "1..3");
    assert_eq!(lines[5], "the seed decides the order of these faults");
}
