use std::collections::BTreeSet;
use std::path::Path;

use super::*;
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Part};
use crate::outcome::report::Report;
use crate::plan::Leeway;
use crate::scenario::Scenario;

const TEXT: &str = r#"# Goal.
sql = """
CREATE TABLE t (k INT PRIMARY KEY, a INT, b STRING NOT NULL);
INSERT INTO t VALUES (1, 1, 'x');
CREATE MATERIALIZED VIEW v AS SELECT a, count(*) AS n FROM t GROUP BY a;
CREATE MATERIALIZED VIEW w AS SELECT n FROM v;
"""
expect.holds = ["SELECT a FROM t WHERE a IS NULL"]
[[step]]
sql = "SELECT count(*) FROM t"
returns = [[1]]
"#;

fn plan(more: &str) -> Plan {
    let scenario = Scenario::parse(&format!("{TEXT}{more}"), "x.toml", "x", Path::new("."));
    Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{err}")), 1)
}

fn companies(plan: &Plan) -> Vec<Company> {
    (0..100).filter_map(|seed| Company::draw(plan, 1, &Draws::new(seed))).collect()
}

fn statements(company: &Company) -> Vec<String> {
    let beside = company.beside.iter().flat_map(|(_, sql)| crate::scenario::rule_sql::statements(sql));
    company.before.iter().cloned().chain(beside).collect()
}

fn kinds(company: &Company) -> Vec<Kind> {
    statements(company).iter().map(|sql| facts(sql).unwrap_or_else(|| panic!("{sql}")).kind).collect()
}

/// A statement that the engine refuses fails no hunt. It only wastes the run.
#[test]
fn the_planner_accepts_each_statement() {
    for company in companies(&plan("")).iter().take(30) {
        let mode = company.merge_mode.as_deref().unwrap_or("last_row");
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, a INT, b STRING NOT NULL) WITH (merge_mode = {mode})");
        let sql = statements(company).join(";\n");
        let text = format!("# Goal.\nsql = \"\"\"\n{create};\n{sql}\n\"\"\"\nexpect.happened = ['Applied']");
        Scenario::dry_run(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"));
    }
}

#[test]
fn each_part_is_drawn_and_only_a_table_without_a_reader_is_altered() {
    let all = companies(&plan(""));
    let drawn = Vec::from_iter(all.iter().flat_map(kinds));
    for kind in [Kind::Insert, Kind::Update, Kind::Delete, Kind::AlterTable, Kind::CreateIndex, Kind::CreateView] {
        assert!(drawn.contains(&kind), "{kind:?}");
    }
    let modes = BTreeSet::from_iter(all.iter().map(|company| company.merge_mode.as_deref()));
    assert_eq!(modes, [None, Some("append"), Some("last_non_null")].into());

    let altered = all.iter().filter(|company| kinds(company).contains(&Kind::AlterTable));
    assert_eq!(BTreeSet::from_iter(altered.map(|company| company.fill.as_str())), ["v"].into());
    assert!(all.iter().any(|company| company.fill == "w" && company.table == "t"));
}

#[test]
fn no_expected_row_survives_a_company_and_its_plan_replays() {
    let written = plan("");
    for company in companies(&written).into_iter().take(10) {
        let mut plan = written.clone();
        company.join(&mut plan);
        plan.loosen();

        let expects_rows = |step: &Step| matches!(&step.action, Action::Sql(one) if one.returns.is_some());
        assert!(
            plan.expect.holds.is_empty() && !plan.steps.iter().any(expects_rows) && Leeway(&plan).has_fragile_steps()
        );
        assert!(plan.has_company);
        assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").ok(), Some(plan));
    }
}

#[test]
fn a_company_explains_only_the_failures_of_steps() {
    let mut plan = plan("");
    companies(&plan)[0].join(&mut plan);
    plan.loosen();
    let is_inconclusive = |outcome, cause| {
        Leeway(&plan).is_inconclusive(&Report { cause: Some(cause), ..Report::failed(outcome, "", "") })
    };
    assert!(is_inconclusive(Outcome::Harness, Cause::Step(3)));
    assert!(!is_inconclusive(Outcome::Safety, Cause::Oracle("views".into(), "a view has failed".into())));
    assert!(!is_inconclusive(Outcome::Safety, Cause::Other("n1 stopped by itself".into())));
    assert!(!is_inconclusive(Outcome::Harness, Cause::Other("wall limit".into())));
    assert!(!is_inconclusive(Outcome::Liveness, Cause::Other("the ending settle does not finish".into())));
    assert!(!is_inconclusive(Outcome::Liveness, Cause::Convergence(Part::Replicas)));
}

#[test]
fn a_workload_keeps_its_rows_and_a_table_that_changes_gets_no_company() {
    let all = companies(&plan("[[workload]]\nkind = 'mutate'\ntable = 't'\nops = 1\nmix = { insert = 1 }"));
    let changes_rows = |kind: Kind| kind.is_write() || kind == Kind::AlterTable;
    assert!(!all.is_empty() && !all.iter().flat_map(kinds).any(changes_rows));
    assert!(all.iter().all(|company| company.merge_mode.is_none()));

    let altered = plan("[[step]]\nsql = 'ALTER TABLE t ADD COLUMN c INT'");
    assert!(companies(&altered).is_empty());
}

#[test]
fn a_table_keeps_its_other_options() {
    let front = "CREATE TABLE t (k INT PRIMARY KEY, s STRING DEFAULT 'with')";
    assert_eq!(with_merge_mode(front, "append"), Some(format!("{front}\nWITH (merge_mode = 'append')")));
    assert_eq!(
        with_merge_mode(&format!("{front} with (replicas = 1, merge_mode = 'last_row')"), "append"),
        Some(format!("{front}\nWITH (merge_mode = 'append', replicas = '1')"))
    );
}
