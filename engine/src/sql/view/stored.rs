//! The plan version of a stored view that is planned again. Its query may be older than a refusal, and must go on working.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Value, ValueWithSpan};

use super::CreateView;
use crate::catalog::PlanVersion;
use crate::sql::visit::visit_expressions;

/// The newest version, and the last one that accepts all queries of store format 20.
pub(super) const STORED_VERSIONS: &[PlanVersion] = &[PlanVersion::CURRENT, PlanVersion::LAST_OF_DATAFUSION_55];

impl CreateView {
    /// Makes it the definition of a stored view.
    pub(crate) fn refill(&mut self) {
        self.versions = STORED_VERSIONS;
    }

    /// Makes it the definition of a saved view, which `had` that version. None: the backup does not say.
    ///
    /// `n * 1000` of an INT was a BIGINT, and could overflow on the saved rows now. So such a query keeps that meaning.
    pub(crate) fn restore(&mut self, had: Option<PlanVersion>) {
        let may_overflow = !had.is_some_and(PlanVersion::has_int_constants) && self.has_integer_arithmetic();
        self.versions = &STORED_VERSIONS[usize::from(may_overflow)..];
    }

    /// Whether the query adds, subtracts, multiplies or shifts, with an integer constant in an operand.
    fn has_integer_arithmetic(&self) -> bool {
        let integer = |expr: &Expr| match expr {
            Expr::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) if digits.parse::<i32>().is_ok() => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        };
        let arithmetic = |expr: &Expr| {
            use BinaryOperator::{Minus, Multiply, PGBitwiseShiftLeft, Plus};
            match expr {
                Expr::BinaryOp { op: Plus | Minus | Multiply | PGBitwiseShiftLeft, .. } => {
                    visit_expressions(expr, integer)
                }
                _ => ControlFlow::Continue(()),
            }
        };
        visit_expressions(&*self.query, arithmetic).is_break()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::catalog::{CreateTable, TableDef};
    use crate::sql::{Planner, Statement, parse};
    use crate::types::{TableId, Timestamp};

    fn table(id: u32, sql: &str) -> (String, Arc<TableDef>) {
        let Statement::CreateTable(table) = parse(sql).unwrap() else { panic!("{sql}") };
        let CreateTable { name, schema, partition, .. } =
            table.resolve(&Planner::new().evaluator(Timestamp(0))).unwrap();
        let (id, regions, indexes) = (TableId(id), Vec::new(), BTreeMap::new());
        (name.clone(), Arc::new(TableDef { id, name, schema, partition, regions, view: None, indexes }))
    }

    #[test]
    fn a_restored_view_is_new_unless_that_could_break_it() {
        let feeders = BTreeMap::from([
            table(1, "CREATE TABLE t (k INT PRIMARY KEY, n INT)"),
            table(2, "CREATE TABLE u (n NUMERIC PRIMARY KEY)"),
        ]);
        let [newest, earlier] = [0, 1].map(|at| STORED_VERSIONS[at]);
        for (query, had, version) in [
            ("SELECT k % 10 AS g, count(*) FROM t GROUP BY 1", None, newest),
            ("SELECT sum(coalesce(n, 0) * k) FROM t", None, earlier),
            ("SELECT n * 1000 FROM t", Some(earlier), earlier),
            ("SELECT n * 1000 FROM t", Some(newest), newest),
            ("SELECT k FROM t JOIN u USING (n)", None, earlier),
        ] {
            let Statement::CreateView(mut view) = parse(&format!("CREATE MATERIALIZED VIEW v AS {query}")).unwrap()
            else {
                panic!("{query}")
            };
            view.restore(had);
            let created = view.resolve(&feeders, &Planner::new().evaluator(Timestamp(0))).unwrap();
            assert_eq!(created.view.unwrap().version, version, "{query}");
        }
    }
}
