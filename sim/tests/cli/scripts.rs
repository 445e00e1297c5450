//! A rule runs a script while its fill waits, and `wait.fired` waits for that.

use std::fs::read_to_string;

use crate::breakpoints::{VIEW, project, unwrapped};
use crate::command::Project;

const LOOK: &str = "{ sql = 'SELECT rows_done FROM sys.fills', returns = [[40]] }";
const TRANSFER: &str = "{ transfer_leader = 'leader of it' }";

/// The scenario `x`, with a rule `half` that runs these steps halfway through the fill of `v`.
fn with_script(steps: &[&str], keys: &str) -> Project {
    let rule = format!("{{ name = 'half', fill = 'v', progress = '50%', do = [\n{}] }}", steps.join(",\n"));
    project(VIEW, &format!("cluster.options.fill_chunk_rows = 8\non = [{rule}]\n{keys}"))
}

#[test]
fn the_fill_stays_at_its_row_through_minutes_and_leaders() {
    let steps =
        [LOOK, "{ sleep = '3m' }", LOOK, "{ crash = 'it' }", "{ wait.leader = 't/0' }", "{ sleep = '2m' }", LOOK];
    let wait = "step = [{ sql = 'WAIT FOR MATERIALIZED VIEW v', within = '30s' }]";
    with_script(&steps, &format!("{wait}\nexpect.happened = ['fills resumed between rows 41 and 41']"))
        .sim("run x --seeds 1..2", 0);
}

#[test]
fn a_wrong_answer_fails_at_the_line_of_its_step_also_under_vary() {
    let project = with_script(&[LOOK, TRANSFER, &LOOK.replace("40", "48")], "");
    for flags in ["", "--vary"] {
        let told = project.sim(&format!("run x --seeds 1..1 {flags}"), 10);
        assert!(told.contains("line 7 of x"), "{told}");
    }
}

#[test]
fn a_step_has_its_own_timeout_and_only_the_last_may_wait_for_the_fill() {
    let wait = "{ sql = 'WAIT FOR MATERIALIZED VIEW v', within = '5s' }";
    with_script(&[&wait.replace("within", "error = 'deadline', within"), LOOK, wait], "").sim("run x --seeds 1..1", 0);
    let told = unwrapped(&with_script(&[wait, LOOK], "").refusal("check x"));
    assert!(told.contains("x.toml:5:1") && told.contains("Make it the last step"), "{told}");
}

#[test]
fn a_script_after_the_last_batch_gets_a_warning() {
    let on = format!("on = [{{ fill = 'v', progress = 'going live', do = [{{ sleep = '1s' }}, {TRANSFER}] }}]");
    let told = unwrapped(&project(VIEW, &on).sim("check x", 0));
    assert!(told.contains("v may become ready while this script runs"), "{told}");
}

#[test]
fn a_wait_for_a_rule_returns_after_its_last_step() {
    let steps = "step = [{ wait.fired = 'half' }, { sql = 'SELECT count(*) FROM t', returns = [[79]] }]";
    let delete = "{ sql = 'DELETE FROM t WHERE k = 1' }";
    with_script(&["{ sleep = '2s' }", delete], steps).sim("run x --seeds 1..1", 0);
    with_script(&[delete], steps).sim("run x --seeds 1..1", 0);
}

#[test]
fn a_refused_statement_of_a_rule_is_the_failure() {
    let steps = "step = [{ wait.ready = 'v' }, { sql = 'SELECT count(*) FROM t', returns = [[0]] }]";
    let project = with_script(&["{ sql = 'ALTER TABLE t SET (colour = 2); DELETE FROM t' }"], steps);
    let told = project.sim("run x --seeds 1..1", 16);
    assert!(told.contains("unknown_option"), "{told}");
}

#[test]
fn a_script_shrinks_to_the_steps_that_fail() {
    let steps = [LOOK, "{ sleep = '1s' }", TRANSFER, "{ check = 'SELECT k FROM t WHERE k = 1' }", "{ sleep = '2s' }"];
    let project = with_script(&steps, "");
    project.sim("replay x --seed 1 --out o", 10);
    project.sim("shrink o/x@1 --jobs 1 --for 20s", 0);
    let shrunk = read_to_string(project.path("o/x@1/shrunk.toml")).unwrap();
    assert!(shrunk.contains("check = ") && !shrunk.contains("sleep") && !shrunk.contains("transfer"), "{shrunk}");
}

#[test]
fn real_processes_cannot_hold_a_fill_for_a_script() {
    let told = with_script(&[LOOK, TRANSFER], "").refusal("run x --seeds 1..1 --real /bin/false");
    assert!(told.contains("a script that holds its fill"), "{told}");
}
