//! A run does what its file says, or the sweep says in one line what was missing.

use crate::account::{HOLDS, KAFKA, SINK, SOURCE, TABLE, VIEW, project, read};
use crate::command::all;

const RUN: &str = "run x --seeds 1..1";
const READY: &str = "WAIT FOR MATERIALIZED VIEW v";
const ALONE: &str = "cluster.nodes = 1";

/// Runs one seed of a scenario with the table t and a `holds` query.
fn run(sql: &[&str], lines: &[&str], code: i32) -> String {
    project(&[&[TABLE], sql].concat(), &[lines, &[HOLDS]].concat()).sim(RUN, code)
}

#[track_caller]
fn assert_lines(output: &str, words: &str, count: usize) {
    assert_eq!(output.lines().filter(|line| line.contains(words)).count(), count, "{words}\n{output}");
}

#[test]
fn a_check_lasts_until_the_steps_and_the_writers_end() {
    let check = r#"{ kind = "check", ops = 1, query = "SELECT k FROM t WHERE k = 0" }"#;
    let blip = "INSERT INTO t VALUES (0, 0); SELECT * FROM t; DELETE FROM t WHERE k = 0";
    let steps = format!(r#"step = [{{ sleep = "1s" }}, {{ sql = "{blip}" }}]"#);
    run(&[], &[ALONE, &steps, &format!("workload = [{check}]")], 10);
    run(&[], &[ALONE, &format!(r#"workload = [{check}, {{ ops = 1, sleep = "1s", sql = "{blip}" }}]"#)], 10);
}

#[test]
fn forbid_lasts_as_long() {
    let steps = format!(r#"step = [{{ sleep = "1s" }}, {{ sql = "DROP MATERIALIZED VIEW v; {VIEW} {READY}" }}]"#);
    let forbid = r#", forbid = ["unknown_table"]"#;
    for (key, forbid, code) in
        [("kind = 'check', query", forbid, 10), ("sql", forbid, 10), ("kind = 'check', query", "", 0)]
    {
        let workload = format!(r#"workload = [{{ ops = 1, {key} = "SELECT * FROM v WHERE c < 0"{forbid} }}]"#);
        run(&[VIEW, READY], &[ALONE, &steps, &workload], code);
    }
}

#[test]
fn a_lasting_reader_is_cheap_and_does_not_hold_the_calm_up() {
    let check = r#"workload = [{ kind = "check", ops = 1, query = "SELECT k FROM t WHERE k = 0" }]"#;
    let steps = r#"step = [{ sleep = "60s" }, { crash = "n1" }, { sleep = "200s" }, { sleep = "1s" }]"#;
    let (seeds, _) = project(&[TABLE], &[ALONE, check, steps]).json(RUN, 0);
    assert!(seeds[0]["ops"].as_u64().unwrap() < 30, "{}", seeds[0]);
}

#[test]
fn a_fault_that_is_cut_short_gets_a_line_unless_the_run_waits() {
    let steps = r#"step = [
        { isolate = "follower of t/0", for = "9s" }, { sql = "DELETE FROM t WHERE k = 1" },
        { crash = "n1", restart_after = "8s" }, { crash_loop = "n2", times = 10 }, { sleep = "500ms" },
    ]"#;
    let storm = r#"storm = [{ kinds = ["reset"], from = "0s", until = "4s", every = "200ms" }]"#;
    let output = run(&[], &[steps, storm], 0);
    for figure in [" of 9s: ", " of 8s: ", " of 10 crashes: ", " of its 20 faults: "] {
        assert_lines(&output, &format!("{figure}add `wait_for_faults = true`"), 1);
    }

    let crashes = r#"expect.happened = ["a process crashed exactly 11 times"]"#;
    assert_lines(&run(&[], &["wait_for_faults = true", steps, storm, crashes], 0), "wait_for_faults", 0);
}

#[test]
fn an_unreached_count_gets_a_line_and_a_written_restart_gets_none() {
    let steps = r#"step = [
        { crash = "n1", restart_after = "1m" }, { restart = "n1" },
        { disk = { node = "n1", op = "fsync", effect = "slow", delay = "1ms", times = 900 } },
        { sql = "DELETE FROM t WHERE k = 1" },
    ]"#;
    let output = run(&[], &[ALONE, steps], 0);
    assert_lines(&output, "it was lifted after", 1);
    assert_lines(&output, " of 900 hits: add work", 1);
}

#[test]
fn an_item_without_its_effect_gets_a_line_and_the_others_get_none() {
    let sql = [
        TABLE,
        "CREATE MATERIALIZED VIEW broken WITH (on_error = 'heal') AS SELECT k, 1 / n AS r FROM t",
        "CREATE MATERIALIZED VIEW empty AS SELECT k FROM t WHERE n = 7",
        VIEW,
    ];
    let lines = [
        r#"workload = [{ ops = 2, sql = "UPDATE t SET n = 1 WHERE k = 1; UPDATE t SET n = 1 WHERE k = 900 + :op" }]"#,
        r#"on = [{ event = "ViewReady", do.sql = "DELETE FROM t WHERE k = 900" }]"#,
        r#"step = [
            { sql = "WAIT FOR MATERIALIZED VIEW v; WAIT FOR MATERIALIZED VIEW empty" },
            { repeat = 2, steps = [{ isolate = "n3" }, { sleep = "1s" }, { heal = true }] },
            { repeat = 3, steps = [{ crash = "n3" }] },
            { heal = true },
            { resume = "n1" },
            { sql = "DELETE FROM t WHERE k = 901" },
            { sql = "DELETE FROM t WHERE k = 902", rows = 0 },
            { load = { table = "t", file = "a.csv", content = "k,amount\n50,1\n" } },
            { load = { table = "t", file = "b.csv", content = "k,amount\n51,1\n", columns.n = "" } },
        ]"#,
    ];
    let output = project(&sql, &lines).sim(RUN, 0);
    let expected = [
        "statement 2 changed no row",
        "statement 1 changed no row",
        "1 of 3 injections had an effect",
        "`heal` ends no other",
        "`resume` ends no other",
        "it changed no row",
        r#"the file lacks "n", and "amount" is not loaded"#,
        "view broken has an error: ",
        r#"view "empty""#,
    ];
    expected.iter().for_each(|words| assert_lines(&output, words, 1));
    assert_lines(&output, "; it changed", 1);
    assert_lines(&output, "had an effect", 3);
    assert_lines(&output, "to read", 2);
}

#[test]
fn mostly_idle_writes_an_idle_truncate_and_a_dropped_broken_view_get_lines() {
    let sql = [
        TABLE,
        "CREATE MATERIALIZED VIEW broken WITH (on_error = 'heal') AS SELECT k, 1 / n AS r FROM t",
        VIEW,
        READY,
        "CREATE TABLE u (k INT PRIMARY KEY); INSERT INTO u VALUES (1); TRUNCATE TABLE u",
    ];
    let lines = [
        ALONE,
        r#"workload = [{ ops = 4, sql = "DELETE FROM t WHERE k = 2; INSERT INTO t VALUES (70, 0)" }]"#,
        r#"step = [
            { repeat = 3, steps = [{ sql = "DELETE FROM t WHERE k = 1" }, { sql = "INSERT INTO t VALUES (71, 1)" }] },
            { sql = "TRUNCATE TABLE u" },
            { sleep = "1s" },
            { sql = "DROP MATERIALIZED VIEW broken; DROP MATERIALIZED VIEW v" },
        ]"#,
    ];
    let output = project(&sql, &lines).sim(RUN, 0);
    for words in [
        "a row 1 of 3 times",
        "statement 1 changed a row 1 of 4 times",
        "changed no row",
        "dropped with an error",
        "to read",
    ] {
        assert_lines(&output, words, 1);
    }
    assert_lines(&output, "changed a row", 2);
}

#[test]
fn a_file_may_rely_on_the_oracles_if_they_check_something() {
    project(&[TABLE], &[ALONE]).sim(RUN, 0);
    project(&["CREATE TABLE t (k INT PRIMARY KEY)"], &[ALONE]).sim(RUN, 14);

    let exempt =
        Vec::from_iter(sim::internal::ORACLES.iter().map(|name| format!("{{ oracle = '{name}', reason = 'a test' }}")));
    let output = project(&[TABLE], &[ALONE, &format!("expect.exempt = [{}]", exempt.join(", "))]).sim(RUN, 14);
    assert_lines(&output, "no oracle checked anything", 1);
}

#[test]
fn a_stopped_source_passes_only_if_the_file_expects_that() {
    let produce = r#"{ produce = { topic = "topic", messages = [{ value = '{"k": 1}' }, { value = '{"k": 1.5}' }] } }"#;
    for (step, claims, code) in [
        ("", "", 14),
        (r#"{ check = "SELECT * FROM sys.sources WHERE lag < 0" }"#, "", 14),
        (r#"{ check = "SELECT * FROM sys.sources WHERE state = 'failed'" }"#, "", 14),
        ("", r#"expect.happened = ["SourceStopped at most 5 times"]"#, 14),
        (r#"{ sql = "DROP SOURCE s" }"#, "", 14),
        (r#"{ sql = "WAIT FOR SOURCE s", error = "source_stopped" }"#, "", 0),
        (r#"{ sql = "SELECT state FROM sys.sources", returns = [["stopped"]] }"#, "", 0),
        (r#"{ check = "SELECT * FROM sys.sources WHERE state <> 'stopped'" }"#, "", 0),
        ("", r#"expect.happened = ["SourceStopped"]"#, 0),
    ] {
        let output =
            run(&[SOURCE], &[KAFKA, &format!(r#"step = [{produce}, {{ sleep = "2s" }}, {step}]"#), claims], code);
        assert_eq!(output.contains("source s has stopped"), code == 14, "{output}");
    }
}

#[test]
fn a_health_check_does_not_excuse_a_source_without_rows() {
    run(&[SOURCE], &[KAFKA, r#"step = [{ check = "SELECT * FROM sys.sources WHERE state = 'stopped'" }]"#], 14);
}

#[test]
fn a_file_can_expect_that_nothing_moves() {
    let claims = r#"expect.happened = [
        "DeliveryStored with region = s/* and rows > 0 exactly 0 times",
        "SinkAcknowledged with region = feed/* exactly 0 times",
    ]"#;
    run(&[SOURCE, &SINK.replace(')', ", paused = true)")], &[KAFKA, claims], 0);
}

#[test]
fn a_sink_behind_an_error_passes_only_if_the_file_expects_that() {
    let sql = [
        "CREATE MATERIALIZED VIEW v AS SELECT a.k, 1 / (b.n - 2) AS r FROM t a JOIN t b ON a.k = b.k",
        "CREATE SINK feed FROM v WITH (broker = 'kafka', topic = 'topic', key = 'k'); WAIT FOR SINK feed",
        "INSERT INTO t VALUES (0, 2)",
    ];
    assert_lines(&run(&sql, &[KAFKA], 14), "sink feed cannot send: view v has an error", 1);
    run(&sql, &[KAFKA, r#"expect.happened = ["ViewErrors"]"#], 0);
}

#[test]
fn a_fill_snapshot_tells_what_the_topic_still_has() {
    for (step, words) in [
        ("", "topic ends with"),
        (r#"{ broker = { effect = "expire_all" } }"#, "topic lacks"),
        (r#"{ produce = { topic = "topic", messages = [{ key = '{"k":1}', value = "{}" }] } }"#, "topic lacks"),
    ] {
        let lines = [KAFKA, &format!("step = [{step}]"), r#"expect = { fills = "bounds", may_idle = true }"#];
        let project = project(&[TABLE, SINK, "WAIT FOR SINK feed"], &lines);
        project.sim("replay x --seed 1 --out out", 0);
        assert_lines(&read(&project, "out/x@1/fill.txt"), words, 1);
    }
}

#[test]
fn a_check_step_follows_set_and_its_failure_shows_the_cut() {
    let sql = [TABLE, VIEW, READY, "SET view_reads = 'consistent'"];
    let output = project(&sql, &[ALONE, r#"step = [{ check = "SELECT * FROM v" }]"#]).sim("replay x --seed 1", 10);
    assert_lines(&output, "CutTaken", 1);
}

#[test]
fn outlast_needs_a_fault_that_stays() {
    for (fault, code) in [
        (r#"slow_cpu = { node = "n1", per_row = "1ms" }"#, 14),
        (r#"slow = "n1", percent = 90"#, 14),
        (r#"crash = "n1", restart_after = "10ms""#, 14),
        (r#"disk = { node = "n1", op = "fsync", effect = "slow", delay = "1ms" }"#, 0),
    ] {
        let steps =
            format!(r#"step = [{{ {fault} }}, {{ sql = "DELETE FROM t WHERE k = 1" }}, {{ ending = "outlast" }}]"#);
        let output = run(&[], &[ALONE, &steps], code);
        assert_eq!(output.contains("is left to outlast"), code == 14, "{output}");
        assert_lines(&output, "it lifts", usize::from(fault.starts_with("slow")));
    }
}

#[test]
fn a_sweep_names_what_no_seed_has_done() {
    let lines = [
        "cluster.options.scrub_period_ms = 900000",
        r#"step = [{ sleep = "3s" }, { sql = "SELECT k, random() FROM t" }]"#,
        r#"storm = [{ kinds = ["crash", "rot", "lying_disk"], from = "0s", until = "1s", every = "1s" }]"#,
        r#"on = [{ event = "CompactionStarted", do.crash = "it" }]"#,
        "expect.may_idle = true",
        "wait_for_faults = true",
    ];
    let output = run(&[], &lines, 0);
    for words in
        ["storm 1/rot", "storm 1/lying_disk", "the rule on line 6", "no scrub has run", "SELECT k, random() FROM t"]
    {
        assert_lines(&output, words, 1);
    }
    assert_lines(&output, "storm 1/crash", 0);
}

#[test]
fn a_harsh_environment_is_named_with_its_limit() {
    for (key, value) in [("round_trip", "'600ms'"), ("fsync", "'340ms'"), ("loss_percent", "6")] {
        let cluster = format!("cluster = {{ server_defaults = true, environment.{key} = {value} }}");
        let project = project(&[TABLE], &[&cluster, r#"step = [{ ending = "settle" }]"#]);
        for output in [project.sim("check", 0), project.sim(RUN, 14)] {
            assert_lines(&output, &format!("`{key}` is {}, and its limit is", value.trim_matches('\'')), 1);
            assert_lines(&output, "sick node", 0);
        }
    }
}

#[test]
fn a_filter_that_can_match_nothing_is_refused() {
    let bound = |filter: &str| format!("expect.happened = [\"{filter} at most 0 times\"]");
    for (line, hint) in [
        (bound("CutStep with step = drained"), "did you mean \"drain\""),
        (bound("ProcedureStep with kind = drop_veiw"), "did you mean \"drop_view\""),
        (bound("a fill was resumed in v/*"), "that a fill reads (t), found v"),
        (bound("a view failed in t/0"), "a view (v), found t"),
        (bound("SinkRetried with region = v/*"), "a sink (there is none)"),
        (bound("ViewReady with region = meta"), "found meta"),
        (bound("ViewReady with region = it"), "regions by name"),
        (bound("FlushFinished with rows < 0"), "can match nothing"),
        (bound("FlushFinished with rows > 5 and rows <= 5"), "can match nothing"),
        (bound("CutStep with step = hold and step = drain"), "can match nothing"),
        (bound("PeerLost with peer = 4"), "can match nothing"),
        (r#"on = [{ event = "VersionSwapped", why = "flushed", do.crash = "it" }]"#.into(), "\"flush\""),
        (r#"step = [{ wait = { event = "LegLive with view = w" } }]"#.into(), "that a step creates"),
    ] {
        let output = project(&[TABLE, VIEW], &[&line, HOLDS]).command("check").output().unwrap();
        assert!(output.status.code() == Some(2) && all(&output).contains(hint), "{line}\n{}", all(&output));
    }
    let above = "CREATE MATERIALIZED VIEW w AS SELECT * FROM v";
    project(&[TABLE, VIEW, above], &[&bound("a fill was resumed in v/*")]).sim("check", 0);
}

#[test]
fn two_queries_on_one_line_have_different_signatures() {
    for (line, signature) in [
        (r#"expect.holds = ["SELECT 1", "SELECT 1 WHERE false"]"#, "safety: line 3 of x"),
        (r#"expect.holds = ["SELECT 1 WHERE false", "SELECT 1"]"#, "safety: line 3 (query 2) of x"),
        (r#"step = [{ sql = "SELECT 1", rows = 1 }, { check = "SELECT 2" }]"#, "safety: line 3 (query 2) of x"),
    ] {
        assert_eq!(project(&[TABLE], &[line, ALONE]).json(RUN, 10).0[0]["signature"], signature);
    }
}

#[test]
fn a_load_says_how_many_of_its_rows_replaced_each_other() {
    let sql = ["CREATE TABLE log (k INT PRIMARY KEY) WITH (merge_mode = 'append'); CREATE TABLE heap (k INT)"];
    let load = |table: &str| {
        format!(r#"{{ load = {{ table = "{table}", file = "a.csv", content = "k\n1\n2\n1\n1\n", batch = 2 }} }}"#)
    };
    let output = run(&sql, &[ALONE, &format!("step = [{}]", ["t", "log", "heap"].map(load).join(",\n"))], 0);
    assert_lines(&output, "replaced", 1);
    assert_lines(&output, "2 of its 4 rows replaced an earlier one, because they have 2 keys", 1);
}

#[test]
fn a_failure_names_a_rule_and_a_workload_by_their_lines() {
    let workload = r#"workload = [{ kind = "check", ops = 1, query = "SELECT k FROM t" }]"#;
    assert_lines(&run(&[], &[ALONE, workload], 10), "workload 1 is on line 4", 1);

    let rule = r#"{ event = "WriteAnswered", do.restart = "old leader" }"#;
    let output = run(&[], &[ALONE, &format!("on = [{rule}, {rule}]")], 14);
    assert_lines(&output, "x: the rule on line 4 (number 2) (", 1);
}
