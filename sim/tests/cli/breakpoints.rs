//! A `progress` rule holds its fill, and a script that misses or stalls its fill is told why.

use std::fs::read_to_string;

use crate::command::Project;

const VIEW: &str = "CREATE MATERIALIZED VIEW v AS SELECT g, sum(k) AS total FROM t GROUP BY g";

/// A table of 80 rows, the statement `fill`, and the other `keys` of the scenario `x`.
fn project(fill: &str, keys: &str) -> Project {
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

fn unwrapped(text: &str) -> String {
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
