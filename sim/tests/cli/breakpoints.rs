//! A `progress` rule holds its fill, and a script that misses or stalls its fill is told why.

use std::fs::read_to_string;

use crate::command::Project;

pub(crate) const VIEW: &str = "CREATE MATERIALIZED VIEW v AS SELECT g, sum(k) AS total FROM t GROUP BY g";

/// A table of 80 rows, the statement `fill`, and the other `keys` of the scenario `x`.
pub(crate) fn project(fill: &str, keys: &str) -> Project {
    let project = Project::new();
    let table =
        "CREATE TABLE t (k INT PRIMARY KEY, g INT); INSERT INTO t SELECT value, value % 5 FROM generate_series(1, 80)";
    project.write("scenarios/x.toml", &format!("# Goal.\nsql = '{table}; {fill}'\n{keys}\n"));
    project
}

/// The key `on`, with a rule in the fill `v` for each percentage and action.
fn rules(rules: &[(u32, &str)]) -> String {
    let rule = |(at, action): &(u32, &str)| format!("{{ fill = 'v', progress = '{at}%', do = {{ {action} }} }}");
    format!("on = [{}]", Vec::from_iter(rules.iter().map(rule)).join(", "))
}

pub(crate) fn unwrapped(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn a_hold_shows_in_the_story_and_counts_against_no_bound() {
    let on = "on = [{ fill = 'v', progress = '50%', after = '15s', do.transfer_leader = 'it' }]";
    let project = project(
        VIEW,
        &format!("{on}\nexpect.happened = ['a fill was resumed exactly 1 times', 'fills resumed within 5s']"),
    );
    project.sim("replay x --seed 1 --out o", 0);
    let story = read_to_string(project.path("o/x@1/story.txt")).unwrap();
    assert!(story.contains("v waits before row 79 of t/0 for rule 1, for 1"), "{story}");
}

#[test]
fn a_statement_that_waits_for_the_fill_does_not_hold_it() {
    let on = rules(&[(50, "sql = \"DELETE FROM t WHERE k = 1; WAIT FOR MATERIALIZED VIEW v TIMEOUT '5s'\"")]);
    project(VIEW, &on).sim("run x --seeds 1..1", 0);
}

#[test]
fn rules_at_one_place_act_in_the_order_of_the_file() {
    let on = rules(&[(50, "crash = 'leader of it'"), (50, "restart = 'old leader'")]);
    project(VIEW, &format!("{on}\nexpect.happened = ['a process crashed exactly 1 times']"))
        .sim("run x --seeds 1..4", 0);
}

#[test]
fn rules_of_two_fills_act_in_the_order_of_the_file_or_say_why_not() {
    let on = "on = [{ fill = 'i', progress = '90%', do.crash = 'leader of it' },
        { fill = 'v', progress = '10%', do.restart = 'old leader' }]";
    let index = "CREATE INDEX i ON t (g)";
    let told = project(&format!("{VIEW}; {index}"), on).sim("run x --seeds 1..2", 0);
    assert!(!told.contains("against the order"), "{told}");

    let on = rules(&[(50, "transfer_leader = 'it'")])
        .replace("[", "[{ fill = 'i', progress = 9, do.transfer_leader = 'it' },\n");
    let impossible = project(&format!("{VIEW}; WAIT FOR MATERIALIZED VIEW v; {index}"), &on);
    for command in ["check x", "run x --seeds 1..1"] {
        let told = unwrapped(&impossible.sim(command, 0));
        assert!(told.contains("on line 3, against the order of the file: the step of line 2 may need v"), "{told}");
    }
}

#[test]
fn a_rule_with_each_stops_one_node_at_a_time() {
    let table = "CREATE TABLE u (k INT PRIMARY KEY, g INT) WITH (regions = 3); INSERT INTO u SELECT * FROM t";
    let on = "on = [{ fill = 'i', progress = '50%', each = 'region', do = { stop = 'it', restart_after = '1s' } }]";
    let keys = format!("{on}\nexpect.happened = ['fills resumed within 3s', 'a node was restarted at least 2 times']");
    project(&format!("{table}; CREATE INDEX i ON u (g)"), &keys).sim("run x --seeds 1..1", 0);
}

#[test]
fn a_fill_ends_beside_a_stopped_node_and_waits_for_a_hand_back() {
    let on = rules(&[(30, "stop = 'leader of it', restart_after = '15s'")]);
    let steps = "step = [{ sql = 'WAIT FOR MATERIALIZED VIEW v' }, { wait = { down = 'n1', within = '100ms' } }]";
    project(VIEW, &format!("{on}\n{steps}\ncluster.first_leaders = {{ 't/0' = 'n1' }}")).sim("run x --seeds 1..1", 0);

    // The hold is longer than the budget.
    let on = rules(&[(50, "transfer_leader = 'it', back_after = '15s'")]);
    let keys = format!("{on}\nbudget = '10s'\nexpect.happened = ['a fill was resumed exactly 2 times']");
    let told = unwrapped(&project(VIEW, &keys).sim("run x --seeds 1..1", 0));
    assert!(told.contains("after the rule on line 3: resumed 2 times"), "{told}");
}

#[test]
fn a_stall_names_the_hold_and_not_a_clean_stop() {
    let on = "on = [{ fill = 'v', progress = '20%', do.stop = 'leader of it' },
        { fill = 'v', progress = '60%', after = '30s', do.transfer_leader = 'it' }]";
    let steps = "step = [{ wait.fired = 'rule 1' }, { sleep = '5s' }, { stop = 'every node' }]";
    let told = unwrapped(&project(VIEW, &format!("{on}\n{steps}\nbudget = '20s'")).sim("run x --seeds 1..1", 11));
    assert!(told.contains("breakpoint from") && told.contains("stored its last batch"), "{told}");
}

#[test]
fn a_rule_with_nth_fires_in_a_refill() {
    let sql = format!("{VIEW}; WAIT FOR MATERIALIZED VIEW v; DELETE FROM t WHERE k > 40; REFILL MATERIALIZED VIEW v");
    let on = "on = [{ fill = 'v', nth = 2, progress = '50%', do.transfer_leader = 'it' }]";
    let project = project(&sql, on);
    project.sim("replay x --seed 1 --out o", 0);
    let snapshot = read_to_string(project.path("o/x@1/fill.txt")).unwrap();
    assert!(snapshot.contains("40 rows, batches of 1\n  1. in round 1, with 20 rows stored"), "{snapshot}");
}

#[test]
fn a_statement_that_moves_the_leader_may_resume() {
    let on = rules(&[(50, "sql = 'ADMIN TRANSFER LEADER OF TABLE t REGION 0 TO NODE 2'")]);
    let project = project(VIEW, &format!("{on}\ncluster.first_leaders = {{ 't/0' = 'n1' }}"));
    let told = unwrapped(&project.sim("run x --seeds 1..1 --update-snapshots", 0));
    assert!(told.contains("after the rule on line 3: resumed"), "{told}");
    let snapshot = read_to_string(project.path("snapshots/x.fill.snap")).unwrap();
    assert!(snapshot.contains("went on or resumed at"), "{snapshot}");
}

#[test]
fn a_resume_is_counted_once_for_the_fault_that_caused_it() {
    let once = "expect.happened = ['a fill was resumed exactly 1 times']";
    let by_name = format!("{}\ncluster.first_leaders = {{ '*' = 'n1' }}", rules(&[(50, "crash = 'n1'")]));
    let after_another = rules(&[(45, "transfer_leader = 'meta leader'"), (50, "crash = 'leader of it'")]);
    for keys in [by_name, after_another] {
        project(VIEW, &format!("{keys}\n{once}")).sim("run x --seeds 1..3", 0);
    }
}

#[test]
fn a_fault_after_the_fill_is_named_unless_a_step_has_waited_for_it() {
    for (first, is_named) in [("sleep = '1s'", true), ("sql = 'WAIT FOR MATERIALIZED VIEW v'", false)] {
        let steps = format!("step = [{{ {first} }}, {{ crash = 'leader of t/0' }}]");
        let told = unwrapped(&project(VIEW, &steps).sim("run x --seeds 1..1", 0));
        assert_eq!(told.contains("no fault met an unfinished fill"), is_named, "{told}");
    }
}

#[test]
fn a_stall_names_the_paused_and_the_isolated_node() {
    let on = rules(&[(25, "pause = 'n1'"), (60, "isolate = 'n2'")]);
    let told = unwrapped(&project(VIEW, &format!("budget = '1m'\n{on}")).sim("run x --seeds 1..1", 11));
    assert!(told.contains("no quorum of 3 replicas, because n1 is paused, n2 is cut off"), "{told}");
}

#[test]
fn a_shrunk_file_keeps_its_broken_claim() {
    let keys =
        format!("{}\nexpect.happened = ['fills resumed within 100ms']", rules(&[(50, "crash = 'leader of it'")]));
    let project = project("CREATE INDEX v ON t (g)", &keys);
    project.sim("replay x --seed 1 --out o", 10);
    project.sim("shrink o/x@1 --jobs 1 --for 2s", 0);
    let shrunk = read_to_string(project.path("o/x@1/shrunk.toml")).unwrap();
    assert!(shrunk.contains("fills resumed within 100ms"), "{shrunk}");
}

#[test]
fn the_idle_rounds_of_a_statement_share_one_line() {
    let steps = "step = [{ repeat = 4, counter = 'day', steps = [{ sql = 'DELETE FROM t WHERE k = $day - 3' }] }]";
    let told = unwrapped(&project("SELECT 1", steps).sim("run x --seeds 1..1", 0));
    assert_eq!(told.matches("DELETE FROM t").count(), 1, "{told}");
}
