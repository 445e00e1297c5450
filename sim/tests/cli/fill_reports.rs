//! What a run says about a fill is true, and its snapshot has each written fault.

use std::fs::read_to_string;

use crate::breakpoints::{VIEW, project, unwrapped};
use crate::command::Project;

const TRANSFER: &str = "do.transfer_leader = 'leader of it'";

/// The fill snapshot that these seeds of the scenario `x` agree on.
fn snapshot(project: &Project, seeds: &str) -> String {
    project.sim(&format!("run x --seeds {seeds} --update-snapshots"), 0);
    read_to_string(project.path("snapshots/x.fill.snap")).unwrap()
}

#[test]
fn removing_or_reordering_a_fault_changes_the_snapshot() {
    let (flush, transfer) = ("{ sql = 'ADMIN FLUSH TABLE t' }, ", "{ transfer_leader = 'leader of it' }, ");
    let at_event = "{ event = 'RoundStarted', do = { pause = 'it', for = '100ms' } }, ";
    let of_step = "{ crash = 'n3', restart_after = '1s' }, ";
    let keys = format!(
        "on = [{at_event}{{ fill = 'v', progress = '50%', do = [{flush}{transfer}{{ sleep = '1s' }}] }}]
        step = [{of_step}{{ wait.ready = 'v' }}]
        cluster.options.fill_chunk_rows = 8"
    );
    let project = project(VIEW, &keys);
    snapshot(&project, "1..1");

    let text = read_to_string(project.path("scenarios/x.toml")).unwrap();
    let (in_order, swapped) = ([flush, transfer].concat(), [transfer, flush].concat());
    for (old, new) in [(transfer, ""), (at_event, ""), (of_step, ""), (&in_order, &swapped)] {
        project.write("scenarios/x.toml", &text.replace(old, new));
        project.sim("run x --seeds 1..1", 15);
    }
}

#[test]
fn a_fill_goes_on_at_the_next_row_if_the_victim_leads_nothing() {
    let keys = "on = [{ fill = 'v', progress = 12, do = { crash = 'n3', restart_after = '500ms' } }]
        cluster.options.fill_chunk_rows = 2";
    let known =
        format!("{keys}\nexpect.happened = ['fills resumed between rows 13 and 13']\ncluster.first_leaders.'*' =");
    for (keys, line) in [
        (format!("{known} 'n1'"), " went on at row 13 of round 1\n"),
        (format!("{known} 'n3'"), " resumed at row 13 of round 1\n"),
        (keys.to_string(), " went on or resumed at row 13 of round 1\n"),
    ] {
        let snapshot = snapshot(&project(VIEW, &keys), "1..2");
        assert!(snapshot.contains(&format!("  {line}")), "{snapshot}");
    }
}

#[test]
fn the_receipt_keeps_two_fills_of_one_name_apart() {
    let on = format!(
        "on = [{{ fill = 'v', progress = 16, {TRANSFER} }}, {{ fill = 'v', nth = 2, progress = 56, {TRANSFER} }}]
        cluster.options.fill_chunk_rows = 8"
    );
    let told = project(&format!("{VIEW}; WAIT FOR MATERIALIZED VIEW v; REFILL MATERIALIZED VIEW v"), &on)
        .sim("replay x --seed 1", 0);
    let ranges = told.lines().filter_map(|line| line.split_once(" rows, ")?.1.split_once(" of round 1, sent by"));
    assert_eq!(
        Vec::from_iter(ranges.map(|(range, _)| range)),
        ["1 to 16", "17 to 80", "1 to 56", "57 to 80"],
        "{told}"
    );
}

#[test]
fn the_snapshot_keeps_two_indexes_of_one_name_apart() {
    let sql = "CREATE INDEX i ON t (g); DELETE FROM t WHERE k > 24; CREATE MATERIALIZED VIEW v AS SELECT k, g FROM t; \
               WAIT FOR MATERIALIZED VIEW v; CREATE INDEX i ON v (g)";
    let on = format!("on = [{{ fill = 'i', region = 'v/0', progress = '50%', {TRANSFER} }}]");
    let snapshot = snapshot(&project(sql, &format!("{on}\ncluster.options.fill_chunk_rows = 4")), "1..1");
    for part in ["index i on t: ready", "index i on v <- v/0: 24 rows", "at row 13 of round 1\n"] {
        assert!(snapshot.contains(part), "{part}\n{snapshot}");
    }
}

#[test]
fn an_index_of_a_view_that_still_fills_has_one_snapshot() {
    let sql = "CREATE MATERIALIZED VIEW v AS SELECT k, g FROM t; CREATE INDEX i ON v (g)";
    let on = format!("on = [{{ fill = 'v', progress = '75%', {TRANSFER} }}]\ncluster.options.fill_chunk_rows = 2");
    let snapshot = snapshot(&project(sql, &on), "1..4");
    for part in ["index i <- v/0: any rows, because its view still fills", "view v <- t/0: 80 rows"] {
        assert!(snapshot.contains(part), "{part}\n{snapshot}");
    }
}

#[test]
fn the_timeout_of_a_slow_fill_blames_no_leader() {
    let slow = "CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 10) AS SELECT k FROM t";
    let wait = "step = [{ sql = 'WAIT FOR MATERIALIZED VIEW v', within = '1s' }]";
    let told = unwrapped(&project(slow, wait).sim("run x --seeds 1..1", 11));
    assert!(told.contains("waits for") && !told.contains("no leader"), "{told}");
}

#[test]
fn a_script_that_writes_stops_an_index_at_an_exact_row() {
    let keys = "cluster.options.fill_chunk_rows = 8
        on = [{ fill = 'i', progress = '50%', do = [
            { sql = 'DELETE FROM t WHERE k IN (1, 41, 70)' }, { pause = 'it' }, { sleep = '10s' }, { resume = 'it' },
        ] }]";
    let snapshot = snapshot(&project("CREATE INDEX i ON t (g)", keys), "1..3");
    for part in ["with 40 rows stored", " the node that led t/0 goes on\n", "at row 41 of round 1\n"] {
        assert!(snapshot.contains(part), "{part}\n{snapshot}");
    }
}
