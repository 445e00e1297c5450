//! A scenario does what its author wrote, or `sim check` says why not.

use crate::account::{CRASH, HOLDS, TABLE, VIEW, project, read};

#[test]
fn a_script_begins_after_the_first_rows_of_each_table() {
    let other = "DROP TABLE IF EXISTS a; CREATE TABLE a (k INT); INSERT INTO a VALUES (1); DROP TABLE IF EXISTS t";
    let slow = TABLE.replace("; INSERT", "; CREATE TABLE b (k INT); ALTER TABLE b ADD COLUMN n INT; INSERT");
    let lines = [
        r#"workload = [{ ops = 3, sql = "DELETE FROM t WHERE k = :op" }]"#,
        r#"expect.holds = ["SELECT k FROM t WHERE k <= 3"]"#,
    ];
    project(&[other, &slow], &lines).sim("run x --seeds 1..1", 0);
}

#[test]
fn an_upper_bound_cannot_name_nothing() {
    for (filter, code) in [("with view = 'v'", 10), ("with view = w", 2), ("on n4", 2)] {
        let claim = format!("expect.happened = [\"FillResumed {filter} at most 0 times\"]");
        project(&[TABLE, VIEW], &[CRASH, &claim]).sim("run x --seeds 1..1", code);
    }
}

#[test]
fn a_step_takes_a_file_and_reports_name_its_lines() {
    let steps = r#"step = [{ measure = "m" }, { sql = "v.sql" }, { sql = "WAIT FOR MATERIALIZED VIEW v; FLUSH" }]"#;
    let project = project(&[TABLE], &[steps, r#"workload = [{ ops = 1, sql = "SELECT :op" }]"#]);
    project.write("scenarios/v.sql", &format!("-- A view.\n{VIEW}"));
    project.sim("replay x --seed 1 --out out", 0);
    assert!(read(&project, "out/x@1/events").contains("step of v.sql:2 done"));

    let plan: toml::Table = read(&project, "out/x@1/plan.toml").parse().unwrap();
    assert_eq!(plan["steps"][2]["do"]["measure"].as_str(), Some("m"));
    assert_eq!(plan["workloads"][0]["kind"]["script"]["sql"].as_str(), Some("SELECT :op"));
}

#[test]
fn a_scenario_names_the_newest_option_and_events() {
    let replace = "WAIT FOR MATERIALIZED VIEW v; REFILL MATERIALIZED VIEW CONCURRENTLY v";
    let lines = [
        "cluster.options.view_switch_ms = 9000",
        r#"on = [{ event = "ViewGated", is_closed = true, do = { crash = "it", restart_after = "1s" } }]"#,
        r#"step = [{ wait.event = "ViewGated" }, { sql = "WAIT FOR MATERIALIZED VIEW v" }]"#,
        r#"expect.happened = ["FillPageRead with region = t/0"]"#,
    ];
    let project = project(&[TABLE, VIEW, replace], &lines);
    project.sim("replay x --seed 1 --out out", 0);
    let events = read(&project, "out/x@1/events");
    assert!(events.contains(" ViewGated ") && events.contains(" bytes: gate "));
    assert!(read(&project, "out/x@1/timeline.html").contains(" v (2)"), "the successor has its own lane");
}

#[test]
fn check_names_the_mistakes_of_a_script() {
    let long = format!("\\set a one_of(1{})\nSELECT :a", "+1".repeat(200_000));
    for (script, code, message) in [
        ("\\set a random(1, 2)\nSELECT 'x:a'", 0, "the parameter :a is not replaced"),
        ("\\set a value_of(t.k)\nINSERT INTO t VALUES (:a, 1)", 0, "well-formed"),
        ("\\set a value_of(t.k)\nINSERT INTO tt VALUES (:a, 1)", 2, "did you mean"),
        (&long, 2, "expected `\\set NAME`"),
    ] {
        let project = project(&[TABLE], &[&format!("workload = [{{ ops = 1, sql = {script:?} }}]")]);
        let output = if code == 0 { project.sim("check", 0) } else { project.refusal("check") };
        assert!(output.contains(message), "{output}");
    }
}

#[test]
fn a_shared_dump_gets_one_message() {
    let project = project(&["dump.sql"], &[HOLDS]);
    project.write("scenarios/y.toml", &read(&project, "scenarios/x.toml"));
    project.write("scenarios/dump.sql", "SET row_security = off;\nCOPY public.t (k) FROM stdin;\nO'Hare\n\\.\n");
    let output = project.refusal("check");
    assert_eq!((output.matches("dump.sql:").count(), output.matches("dumps are not read").count()), (1, 1), "{output}");
}

#[test]
fn reports_say_served_and_resumed_only_if_that_happened() {
    let slow = VIEW.replace(" AS SELECT", " WITH (fill_rate_limit = 1) AS SELECT");
    let replaced = project(&[TABLE, &slow, &VIEW.replace("CREATE", "CREATE OR REPLACE")], &[CRASH]);
    replaced.sim("replay x --seed 1 --out out", 0);
    assert!(read(&replaced, "out/x@1/fill.txt").contains("replaced before it was ready"));

    let hang = CRASH.replace(r#"crash = "leader of it""#, r#"disk = { node = "leader of it", effect = "stall" }"#);
    let output = project(&[&TABLE.replace("40", "41 - 1"), VIEW], &[&hang]).sim("run x --seeds 1..1", 0);
    assert!(output.contains(": went on in 1 run"), "{output}");
}

#[test]
fn a_wrong_count_shows_its_statement_and_rows() {
    let steps = r#"step = [{ sql = "SELECT k + 700 FROM t WHERE k = 7", rows = 0 }]"#;
    let output = project(&[TABLE], &[steps]).sim("run x --seeds 1..1", 10);
    assert!(output.contains("SELECT k + 700 FROM t") && output.contains("| 707"), "{output}");
}
