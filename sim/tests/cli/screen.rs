//! The failure screens of real runs.

use super::command::Project;

/// A scenario with 40 rows in one region, whose keys are names and dates, followed by `$rest`.
macro_rules! scenario {
    ($rest:literal) => {
        concat!(
            r#"# Goal: try the screen.
title = "x"
[cluster]
nodes = 3
options = { fill_chunk_rows = 4, fill_window = 1 }
[[step]]
sql = "CREATE TABLE t (city STRING, day DATE, n BIGINT, PRIMARY KEY (city, day)) WITH (regions = 1)"
[[step]]
sql = """INSERT INTO t SELECT c, CAST(d AS DATE), 1
    FROM (VALUES ('Bern'), ('Graz'), ('Lyon'), ('Oslo'), ('Riga'), ('Rome'), ('Sion'), ('York')) AS cities (c),
    (VALUES ('2024-03-01'), ('2024-03-02'), ('2024-03-03'), ('2024-03-04'), ('2024-03-05')) AS days (d)"""
"#,
            $rest
        )
    };
}

/// The source's leader loses power in the middle of a view's fill.
pub(super) const VIEW_FILL: &str = scenario!(
    r#"[[on]]
name = "lights out"
event = "BatchAcknowledged"
nth = 3
do = { power_loss = "leader of t/0", restart_after = "300ms" }
[[step]]
sql = "CREATE MATERIALIZED VIEW v WITH (regions = 1) AS SELECT city, day, n FROM t"
unknown = "retry"
[[step]]
sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '60s'"
unknown = "retry"
[expect]
holds = ["SELECT n FROM v WHERE n < 0"]
"#
);

/// The same for an index.
pub(super) const INDEX_FILL: &str = scenario!(
    r#"[[on]]
event = "IndexBackfilled"
nth = 7
do = { power_loss = "leader of t/0", restart_after = "300ms" }
[[step]]
sql = "CREATE INDEX by_n ON t (n)"
unknown = "retry"
[[step]]
sql = "WAIT FOR INDEX by_n ON t TIMEOUT '60s'"
unknown = "retry"
[expect]
holds = ["SELECT n FROM t WHERE n < 0"]
"#
);

/// All nodes lose power for good in the middle of a fill.
pub(super) const STALLED_FILL: &str = scenario!(
    r#"[[on]]
name = "lights out"
event = "BatchAcknowledged"
nth = 3
do = { power_loss = "every node" }
[[step]]
sql = "CREATE MATERIALIZED VIEW v WITH (regions = 1) AS SELECT city, day, n FROM t"
[[step]]
sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '20s'"
within = "30s"
[expect]
holds = ["SELECT n FROM v WHERE n < 0"]
"#
);

/// The lines of the screen that belong to `label`, as one text.
fn section(output: &str, label: &str) -> String {
    let start = output.find(&format!("\n  {label} ")).unwrap_or_else(|| panic!("no {label} in\n{output}"));
    let mut lines = output[start + 1..].lines();
    let first = lines.next().into_iter();
    first.chain(lines.take_while(|line| line.starts_with("   "))).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_stall_shows_the_open_statement_what_it_waits_for_and_the_events_where_progress_stopped() {
    let project = Project::new();
    project.write("scenarios/x.toml", STALLED_FILL);
    let output = project.sim("run x --seeds 1..1 --out out", 11);
    for (label, wanted) in [
        ("open", "WAIT FOR MATERIALIZED VIEW v"),
        ("waits for", "view v: the fill from t/0 is in round 1"),
        ("waits for", "no quorum, 3 of 3 replicas are down"),
        ("stalled", "v/0 stored its last batch from t/0"),
        ("faults", "power loss of every node [n1, n2, n3] (rule lights out)"),
        ("events", "BatchAbsorbed t/0 -> v/0, up to just after key ('Lyon', 2024-03-02) of s40"),
        ("events", "n1 lost power"),
        ("shrink", "sim shrink out/x@1"),
        ("why", "sim why out/x@1"),
    ] {
        assert!(section(&output, label).contains(wanted), "no {wanted:?} under {label}:\n{output}");
    }
    let events = section(&output, "events");
    assert!(events.matches("RouteRefreshed").count() <= 2, "repeats are not folded:\n{output}");
    assert_eq!(section(&project.sim("show out", 0), "events"), events);
    let recorded = std::fs::read_to_string(project.path("out/x@1/events")).unwrap();
    assert!(recorded.contains("position=just after key ('Bern', 2024-03-04) of s40") && !recorded.contains("=Some("));
}

#[test]
fn a_fault_is_listed_however_long_before_the_failure_it_was() {
    let project = Project::new();
    project.write("scenarios/x.toml", &VIEW_FILL.replace("n < 0", "city = 'Bern'"));
    let output = project.sim("run x --seeds 1..1", 10);
    assert!(section(&output, "faults").contains("power loss of leader of t/0, back after 300ms [n"), "{output}");
}

#[test]
fn a_failure_of_a_sweep_has_the_position_of_each_region_of_its_view_and_the_curve_of_the_fill() {
    let project = Project::new();
    project.write("scenarios/x.toml", &STALLED_FILL.replace("v WITH (regions = 1)", "v WITH (regions = 2)"));
    let output = project.sim("run x --seeds 1..1 --out out", 11);
    let positions = output.lines().find(|line| line.contains("from t/0 (at s40): ")).unwrap_or_default();
    assert!(["v/0", "v/1", " at just after key ('"].iter().all(|wanted| positions.contains(wanted)), "{output}");

    let report = sim::internal::read_repro(&project.path("out/x@1")).unwrap().report;
    assert!(matches!(&report.curves[..], [curve] if (4..40).contains(&curve.stored())), "{:?}", report.curves);
}

#[test]
fn rows_that_look_like_a_region_keep_their_text() {
    let project = Project::new();
    let step = r#"{ sql = "SELECT 't1/0'", returns = [["t/0"]] }"#;
    project.write("scenarios/x.toml", &format!("# Goal.\nsql = 'CREATE TABLE t (k INT)'\nstep = [{step}]"));
    let screen = project.sim("run x --seeds 1..1", 10);
    assert!(screen.contains(r#"- ["t/0"]"#) && screen.contains(r#"+ ["t1/0"]"#), "{screen}");
}

#[test]
fn a_failure_has_a_history_whose_lines_name_their_events_and_the_engine() {
    let project = Project::new();
    project.write("scenarios/x.toml", STALLED_FILL);
    let output = project.sim("run x --seeds 1..1 --out out", 11);
    let shown = section(&output, "history");
    assert!(shown.lines().count() <= 20 && shown.contains("fill/"), "{output}");

    let report = sim::internal::read_repro(&project.path("out/x@1")).unwrap().report;
    let history = report.failure.unwrap().history.unwrap();
    let recorded = std::fs::read_to_string(project.path("out/x@1/events")).unwrap();
    for (text, kind, call) in
        [(" reads 4 rows ", " FillPageRead ", "fill_page_read("), (": batch of ", " Applied ", "finish(")]
    {
        let line =
            history.lines.iter().rfind(|line| line.text.contains(text)).unwrap_or_else(|| panic!("{history:#?}"));
        assert!(recorded.lines().nth(line.event as usize - 1).unwrap().contains(kind), "{line:?}");
        let (file, number) = line.source.as_ref().unwrap().split_once(':').unwrap();
        let source = std::fs::read_to_string(format!("{}/../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(source.lines().nth(number.parse::<usize>().unwrap() - 1).unwrap().contains(call), "{line:?}");
    }
    assert!(
        recorded.contains(" bytes at ") && recorded.contains(" commit 1."),
        "the writes of the log are not decoded"
    );

    // Without `--samples`, `why` gives that history and samples nothing.
    let answer: serde_json::Value = serde_json::from_str(&project.sim("why out/x@1 --format json", 0)).unwrap();
    assert_eq!(answer["history"], serde_json::to_value(&history).unwrap());
    assert!(!project.path("out/x@1/why.json").exists());
}
