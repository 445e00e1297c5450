//! The short form of a scenario: `sql`, shared SQL files, scripts, and what a rule implies.

use std::fs;

use sim::internal::{Action, Scenario, Unknown};

use super::command::Project;
use super::project::installed;

const SCHEMA: &str = "-- Caf\u{e9}; a comment\nCREATE TABLE t (k INT PRIMARY KEY,\n  v STRING DEFAULT ';');\n\
    COPY T FROM 't.csv' (FORMAT csv, HEADER);\nCREATE MATERIALIZED VIEW v AS SELECT k FROM t;\n";
const RULE: &str = "on = [{ fill = 'v', progress = '50%', do.transfer_leader = 'leader of it' }]";

/// A project with `schema.sql`, and the scenario `x` with these keys.
fn project(keys: &str) -> Project {
    let project = Project::new();
    project.write("scenarios/t.csv", "k\n1\n2\n3\n");
    project.write("scenarios/schema.sql", SCHEMA);
    project.write("scenarios/x.toml", &format!("# A short\n# one. It has a goal.\n{keys}\n"));
    project
}

fn scenario(project: &Project) -> Scenario {
    Scenario::read(&project.path("scenarios/x.toml"), "x").unwrap_or_else(|problems| panic!("{problems}"))
}

#[test]
fn a_rule_implies_a_wait_and_a_result_while_its_view_is_left() {
    for (last, steps, result) in [
        ("DELETE FROM t", 5, &["SELECT * FROM v"][..]),
        ("WAIT FOR MATERIALIZED VIEW v", 4, &["SELECT * FROM v"]),
        ("DROP MATERIALIZED VIEW v", 4, &[]),
        ("CANCEL JOB OF v", 4, &[]),
    ] {
        let scenario = scenario(&project(&format!("sql = ['schema.sql', '{last}']\n{RULE}")));
        assert_eq!((scenario.title.as_str(), scenario.steps.len()), ("A short one", steps), "{last}");
        assert_eq!(scenario.expect.result, result, "{last}");
    }
}

#[test]
fn a_rule_implies_nothing_for_a_view_that_ends_failed() {
    for (last, steps, results) in [("SELECT 1", 5, 0), ("DELETE FROM t", 6, 1)] {
        let own = format!("{{ sql = 'WAIT FOR MATERIALIZED VIEW v', error = 'view_failed' }}, {{ sql = '{last}' }}");
        let scenario = scenario(&project(&format!("sql = 'schema.sql'\n{RULE}\nstep = [{own}]")));
        assert_eq!((scenario.steps.len(), scenario.expect.result.len()), (steps, results), "{last}");
    }
}

#[test]
fn the_files_unknown_goes_to_each_step_that_can_take_it() {
    use Unknown::{Fail, Ignore, Retry};
    let steps = "step = [{ sql = 'SELECT 1', unknown = 'fail' }, { sql = 'SELECT 1', node = 'n1' }]";
    for (key, expected) in
        [("", [Retry, Retry, Retry, Fail, Fail]), ("unknown = 'ignore'", [Ignore, Retry, Ignore, Fail, Ignore])]
    {
        let scenario = scenario(&project(&format!("{key}\nsql = 'schema.sql'\n{steps}\nexpect.fills = 'exact'")));
        let found = scenario.steps.iter().map(|step| match &step.action {
            Action::Sql(statement) => statement.unknown,
            Action::Load(load) => load.unknown,
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(found), expected);
    }
}

#[test]
fn a_sql_file_from_windows_gives_the_same_scenario() {
    let project = project(&format!("sql = 'schema.sql'\n{RULE}"));
    let plain = scenario(&project);
    let text = format!("\u{feff}{}", SCHEMA.replace('\n', "\r\n"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.into_bytes(), utf16] {
        fs::write(project.path("scenarios/schema.sql"), bytes).unwrap();
        assert_eq!(scenario(&project), plain);
    }

    fs::write(project.path("scenarios/schema.sql"), b"SELECT 1;\n-- caf\xe9\n").unwrap();
    let refusal = project.refusal("check x");
    assert!(refusal.contains("schema.sql:2:") && refusal.contains("0xe9"), "{refusal}");
}

#[test]
fn mistakes_name_the_sql_file_and_a_run_directory_carries_it() {
    let project = project("sql = ['schema.sql', 'more.sql']\ncluster.nodes = 1\nexpect.fills = 'bounds'");
    project.write("scenarios/more.sql", "SELECT 1;\n  SELECT kk FROM t;");
    assert!(project.refusal("check x").contains("scenarios/more.sql:2:3: the engine will refuse"));

    project.write("scenarios/more.sql", "SELECT 1;\nSELECT 1 / (k - 1) FROM t;");
    let code = sim::internal::Outcome::Harness.exit_code().into();
    assert!(installed(&project.path(""), &["replay", "x", "--seed=1", "--out=out"], code).contains("more.sql:2: "));
    fs::remove_dir_all(project.path("scenarios")).unwrap();
    assert!(installed(&project.path(""), &["replay", "out", "--out=again"], code).contains("more.sql:2: "));
}

#[test]
fn check_warns_of_a_missing_wait_and_of_too_many_rows() {
    let steps = "{ sql = 'CREATE TABLE t (k INT PRIMARY KEY, a INT)' }, \
        { sql = 'INSERT INTO t SELECT value, 1 FROM generate_series(1, 1000000)' }, { sql = 'CREATE INDEX v ON t (a)' }";
    let said = project(&format!("step = [{steps}]\n{RULE}")).sim("check x --wall 1m", 0);
    assert!(said.contains("x.toml:4: the steps may end") && said.contains("rows take about 100 s"), "{said}");

    let said = project(&format!("step = [{steps}, {{ wait.ready = 'v' }}]\n{RULE}")).sim("check x", 0);
    assert!(!said.contains("warning"), "{said}");
}

#[test]
fn the_reference_checks_each_statement_of_a_script() {
    let compared = |ops: u64| {
        let workload = format!("workload = [{{ ops = {ops}, sql = 'script.sql' }}]");
        let project = project(&format!("sql = 'schema.sql'\ncluster.nodes = 1\n{workload}\nexpect.fills = 'bounds'"));
        let script =
            "\\set k value_of(t.k)\r\nUPDATE t SET v = v || 'x' WHERE k = :k;\r\nSELECT v FROM t WHERE k = :k;";
        project.write("scenarios/script.sql", script);
        let (_, summary) = project.json("run x --seeds 1..1", 0);
        summary["marks"]["a result was compared with the reference"].as_u64().unwrap_or_default()
    };
    assert_eq!(compared(4) - compared(1), 6);
}
