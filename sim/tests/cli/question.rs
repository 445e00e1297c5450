//! Questions to a replay: `--sql`, the text of `events`, `sim diff` of two seeds, and `--debugger`.

use std::process::{Command, Output};

use serde_json::{Value, json};

use super::command::{Project, all};

/// All nodes lose power in the middle of a fill. Some rows are in files, and `lone` has one replica.
const FILL: &str = r#"# Goal: have a half-filled view to query.
title = "fill"
[cluster]
nodes = 3
options = { fill_chunk_rows = 2, fill_window = 1 }
[[step]]
sql = "CREATE TABLE lone (k INT PRIMARY KEY) WITH (replicas = 1)"
[[step]]
sql = "CREATE TABLE orders (k INT PRIMARY KEY)"
[[step]]
sql = "INSERT INTO orders VALUES (1), (2), (3), (4), (5), (6), (7), (8)"
[[step]]
sql = "ADMIN FLUSH TABLE orders"
[[on]]
fill = "v"
progress = "50%"
do = { power_loss = "every node", restart_after = "300ms" }
[[step]]
sql = "CREATE MATERIALIZED VIEW v AS SELECT k FROM orders"
unknown = "retry"
[[step]]
sql = "WAIT FOR MATERIALIZED VIEW v"
unknown = "retry"
[expect]
result = ["SELECT count(*) AS n FROM v"]
"#;

const EVENTS: &str = "run/fill@1/events";

/// A project with the run directory `run`, and its events.
fn recorded() -> (Project, String) {
    let project = Project::new();
    project.write("scenarios/fill.toml", FILL);
    project.sim("replay fill --seed 1 --out run", 0);
    let events = std::fs::read_to_string(project.path(EVENTS)).unwrap();
    (project, events)
}

fn replay(project: &Project, until: &str, more: &[&str]) -> Output {
    project.command("replay run").args(["--until", until]).args(more).output().unwrap()
}

/// The answer to a count of the rows of `table`.
fn count(project: &Project, until: &str, table: &str, more: &[&str]) -> Value {
    let sql = format!("SELECT count(*) FROM {table}");
    let output = replay(project, until, &[&["--format", "json", "--sql", sql.as_str()][..], more].concat());
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    let line =
        lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).find(|line| line["type"] == "answer");
    let answer = line.unwrap_or_else(|| panic!("{}", all(&output)))["answer"].clone();
    assert_eq!(output.status.code(), Some(if answer["error"].is_null() { 0 } else { 2 }), "{}", all(&output));
    answer
}

#[test]
fn a_query_sees_the_rows_of_exactly_that_event() {
    let (project, _) = recorded();
    let second_batch = "Applied v/0 sequence=s4";
    assert_eq!(count(&project, &format!("before {second_batch}"), "v", &[])["rows"], json!([["2"]]));
    let answer = count(&project, second_batch, "v", &[]);
    assert_eq!(answer["rows"], json!([["4"]]));
    assert_eq!(answer["notes"], json!(["v is still filling"]));

    let follower = format!("n{}", answer["read"][0]["node"].as_u64().unwrap() % 3 + 1);
    let behind = count(&project, second_batch, "v", &["--node", &follower]);
    assert_ne!(behind["rows"], answer["rows"]);
    assert!(behind["notes"].to_string().contains("is behind"), "{behind}");
}

#[test]
fn a_query_needs_no_leader_and_names_what_is_missing() {
    let (project, events) = recorded();
    let answer = count(&project, "before BecameLeader term=2", "orders", &["--node", "n2"]);
    assert_eq!(answer["rows"], json!([["8"]]));
    assert_eq!(count(&project, "disk.power_loss n2", "orders", &["--node", "n2"])["error"], "n2 is down");

    let created = events.lines().find(|line| line.contains("ReplicaCreated") && line.contains("region=lone/0"));
    let host = created.unwrap().split(' ').nth(1).unwrap();
    let other = if host == "n1" { "n2" } else { "n1" };
    let missing = count(&project, "before fault", "lone", &["--node", other]);
    assert_eq!(missing["error"], format!("{other} has no open replica of lone/0; it is on {host}"));
    // The log holds its lock at this event.
    assert_eq!(count(&project, "Durable orders", "sys.metrics WHERE name = 'seedbed_up'", &[])["rows"], json!([["3"]]));
    assert!(all(&replay(&project, "1s", &["--sql", "DELETE FROM orders"])).contains("only reads"));
}

#[test]
fn the_prefix_is_exact_and_checked() {
    let (project, events) = recorded();
    assert!(replay(&project, "event 300", &["--out", "prefix"]).status.success());
    let prefix = std::fs::read_to_string(project.path("prefix/fill@1/events")).unwrap();
    assert!(prefix.lines().eq(events.lines().take(300)));

    project.write(EVENTS, &events.replacen("NodeStarted", "NodeStopped", 1));
    assert_eq!(replay(&project, "event 300", &[]).status.code(), Some(13));
}

#[test]
fn events_and_diffs_name_messages_tables_and_positions() {
    let (project, events) = recorded();
    for text in [": append orders/0 term=1 ", ": reply to vote v/0 term=2 ", ": write orders/0 ", "feeder=orders/0"] {
        assert!(events.contains(text), "{text}");
    }

    project.write("scenarios/fill.toml", &FILL.replace("50%", "25%"));
    project.sim("replay fill --seed 2 --out other", 0);
    let diff = project.sim("diff run other", 1);
    for text in [
        "faults: the same",
        "leaders of orders/0",
        "- fault 1 at just after key (4) of s8",
        "+ fault 1 at just after key (2) of s8",
    ] {
        assert!(diff.contains(text), "{text}\n{diff}");
    }
}

#[test]
#[ignore = "needs gdb, and the right to trace a process"]
fn gdb_stops_in_the_function_that_reports_the_event() {
    assert!(Command::new("gdb").arg("--version").output().is_ok(), "gdb is not installed");
    let (project, _) = recorded();
    let output = all(&replay(&project, "BatchAbsorbed", &["--debugger", "gdb -batch -ex bt"]));
    assert!(output.contains("SIGTRAP") && output.contains("::apply_absorb"), "{output}");
}
