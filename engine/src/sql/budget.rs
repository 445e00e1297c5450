//! Bounds the time and memory that planning takes.
//!
//! Planning never awaits, so no timer can interrupt it. It checks the statement's deadline itself: at each node of the plan, in
//! each rule of the logical optimizer, and before and after physical planning. One such step cannot be interrupted, and DataFusion
//! copies subtrees within a step, so a short text can grow exponentially. [`Budget::check_plan`] therefore refuses a plan that
//! would grow too much, before anything expands it. [`Budget::check_query`] does so for what grows while the plan is built.

mod lists;
mod reads;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use datafusion::common::Column;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use datafusion::sql::sqlparser::ast;

use super::compat::exact::refused;
use super::{Planner, Tables};
use crate::error::{Error, Invalid};
use crate::sql::tree::{PlanTree, Tree};

/// The most operators and operands that copying may add to a statement.
const COPIES: u64 = 250_000;
/// What a node of a plan counts as, beside its expressions.
const PLAN_NODE: u64 = 10;

/// What planning one statement may take. The default has no bounds: a stored view must always open.
#[derive(Clone, Default)]
pub struct Budget {
    is_over: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

impl Budget {
    /// The budget of a statement whose deadline has passed when `is_over` returns true.
    pub fn until(is_over: impl Fn() -> bool + Send + Sync + 'static) -> Budget {
        Budget { is_over: Some(Arc::new(is_over)) }
    }

    /// Fails with `Deadline` if the deadline has passed.
    pub(super) fn check_time(&self) -> Result<()> {
        if !self.is_over.as_ref().is_some_and(|is_over| is_over()) {
            return Ok(());
        }
        Err(DataFusionError::External(Box::new(Error::Deadline { waiting_for: "the plan of the statement".into() })))
    }

    /// Fails with `QueryTooLarge` if `query` reads its common table expressions too often, or has too many grouping sets or
    /// columns. DataFusion expands these while it builds the plan, so they are checked on the syntax tree.
    pub(super) fn check_query(&self, query: &ast::Query, tables: &Tables, planner: &Planner) -> Result<()> {
        match self.is_over {
            Some(_) => reads::check(query).and_then(|()| lists::check(query, tables, planner)),
            None => Ok(()),
        }
    }

    /// Fails with `QueryTooLarge` if `plan` would grow too much.
    pub(super) fn check_plan(&self, plan: &LogicalPlan) -> Result<()> {
        match self.is_over {
            Some(_) => Growth::default().plan(plan, false).map(drop),
            None => Ok(()),
        }
    }

    /// Fails if the deadline has passed, or if `expr` would grow too much.
    pub(super) fn check_expression(&self, expr: &Expr) -> Result<()> {
        self.check_time()?;
        match self.is_over {
            Some(_) => Growth::default().add_expression(expr, &|_| 1, false),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget").finish_non_exhaustive()
    }
}

/// Estimates how many operators and operands planning adds by copying.
#[derive(Default)]
struct Growth {
    copies: u64,
    /// The addresses of the nodes seen so far. All readers of a common table expression share its nodes.
    seen: BTreeSet<usize>,
}

impl Growth {
    /// Counts `plan`. Returns the size of each of its columns, written out over the columns of the tables.
    fn plan(&mut self, plan: &LogicalPlan, is_copy: bool) -> Result<Vec<u64>> {
        let is_copy = !self.seen.insert(std::ptr::from_ref(plan).addr()) || is_copy;
        let width = plan.schema().fields().len();
        if is_copy {
            self.add(PLAN_NODE + width as u64)?;
        }
        let inputs = plan.inputs();
        let sizes = inputs.iter().map(|input| self.plan(input, is_copy)).collect::<Result<Vec<_>>>()?;
        let is_plain = sizes.iter().flatten().all(|size| *size == 1);
        let column_size = |column: &Column| {
            let size = |(input, sizes): (&&LogicalPlan, &Vec<u64>)| {
                sizes.get(input.schema().maybe_index_of_column(column)?).copied()
            };
            if is_plain { 1 } else { inputs.iter().zip(&sizes).find_map(size).unwrap_or(1) }
        };
        plan.each_expression(|expr| {
            match plan {
                // A condition is pushed down through projections, which replaces its columns by their expressions.
                LogicalPlan::Filter(_) | LogicalPlan::Join(_) => self.add_expression(expr, &column_size, is_copy)?,
                _ => self.add_expression(expr, &|_| 1, is_copy)?,
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let mut columns: Vec<u64> = match plan {
            LogicalPlan::Projection(of) => of.expr.iter().map(|expr| expanded(expr, &column_size)).collect(),
            LogicalPlan::Aggregate(of) => of.group_expr.iter().map(|expr| expanded(expr, &column_size)).collect(),
            LogicalPlan::Union(_) => {
                let sum =
                    |at: usize| sizes.iter().filter_map(|sizes| sizes.get(at)).fold(0, |a, b| b.saturating_add(a));
                (0..width).map(sum).collect()
            }
            _ => sizes.concat(),
        };
        columns.resize(width, 1);
        Ok(columns)
    }

    fn add_expression(&mut self, expr: &Expr, column_size: &dyn Fn(&Column) -> u64, is_copy: bool) -> Result<()> {
        let mut written = 0;
        expr.apply(|part| {
            written += 1;
            if let Expr::ScalarSubquery(subquery)
            | Expr::Exists(Exists { subquery, .. })
            | Expr::InSubquery(InSubquery { subquery, .. })
            | Expr::SetComparison(SetComparison { subquery, .. }) = part
            {
                self.plan(&subquery.subquery, is_copy)?;
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        // Growth in proportion to the text is no concern: the text is bounded.
        let free = if is_copy { 0 } else { 3 * written };
        self.add(expanded(expr, column_size).saturating_sub(free))
    }

    fn add(&mut self, copies: u64) -> Result<()> {
        self.copies = self.copies.saturating_add(copies);
        if self.copies <= COPIES { Ok(()) } else { Err(too_large()) }
    }
}

fn too_large() -> DataFusionError {
    let message = format!(
        "planning would copy more than {COPIES} operators and operands of the statement; nest COALESCE, NULLIF, BETWEEN, \
         CASE and WITH less deeply, use fewer grouping sets, or use several statements"
    );
    refused(Invalid::QueryTooLarge, message)
}

/// The operators and operands of `expr` once it is rewritten into comparisons and CASE.
fn expanded(expr: &Expr, column_size: &dyn Fn(&Column) -> u64) -> u64 {
    if let Expr::Column(column) = expr {
        return column_size(column);
    }
    let is_literal = |expr: &Expr| matches!(expr, Expr::Literal(..));
    // How often the child at this position occurs in the rewritten expression.
    let occurs = |at: usize| match expr {
        Expr::ScalarFunction(call) => match call.name() {
            "coalesce" | "nvl" if at + 1 < call.args.len() => 2,
            "nullif" if at == 0 => 2,
            _ => 1,
        },
        Expr::Between(_) if at == 0 => 2,
        Expr::InList(list) if at == 0 => list.list.iter().filter(|one| !is_literal(one)).count() + 1,
        Expr::BinaryExpr(binary) if binary.op == Operator::IsNotDistinctFrom => 3,
        Expr::Case(case) if case.expr.is_some() && at == 0 => case.when_then_expr.len(),
        Expr::Case(case) if case.expr.is_none() && at == 0 && is_literal(&case.when_then_expr[0].1) => 2,
        _ => 1,
    };
    let (mut size, mut at) = (1_u64, 0);
    // The visit itself never fails.
    let _ = expr.apply_children(|child| {
        size = size.saturating_add(expanded(child, column_size).saturating_mul(occurs(at) as u64));
        at += 1;
        Ok(TreeNodeRecursion::Continue)
    });
    size
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::datasource::empty::EmptyTable;

    use super::*;
    use crate::sql::{Statement, parse};
    use crate::types::Timestamp;

    /// `pattern` for each number below `count`, which replaces its `#`.
    fn list(pattern: &str, count: usize) -> String {
        Vec::from_iter((0..count).map(|at| pattern.replace('#', &at.to_string()))).join(", ")
    }

    /// Checks that each query is accepted, or refused with this cause. The table `w` has 5,000 columns.
    fn assert_checks(cases: &[(String, &str)]) {
        let fields = Vec::from_iter((0..5_000).map(|at| Field::new(format!("c{at}"), DataType::Int32, true)));
        let wide = Tables::from([("w".to_string(), Arc::new(EmptyTable::new(Arc::new(Schema::new(fields)))) as _)]);
        for (sql, cause) in cases {
            let Ok(Statement::Query(query)) = parse(sql) else { panic!("{sql:.200}") };
            let tables = if sql.contains("FROM w") { wide.clone() } else { Tables::new() };
            match Budget::until(|| false).check_query(&query, &tables, &Planner::new()).map_err(crate::sql::invalid) {
                Ok(()) => assert_eq!(*cause, "", "{sql:.200}"),
                Err(err) => {
                    let is_expected = !cause.is_empty() && err.to_string().contains(cause);
                    assert!(is_expected && err.code() == "query_too_large", "{sql:.200}: {err}");
                }
            }
            Budget::default().check_query(&query, &tables, &Planner::new()).expect("a stored view has no bounds");
        }
    }

    #[test]
    fn grouping_sets_are_counted_before_they_are_listed() {
        let by = |items: &str| format!("SELECT count(*) FROM t GROUP BY {items}");
        let cube = |keys| format!("CUBE ({})", list("k + #", keys));
        let long = format!("k IN ({})", list("#", 100));
        let doubled = (1..8).map(|at| format!(", q{at} AS (FROM q{0} UNION ALL FROM q{0})", at - 1));
        assert_checks(&[
            (by(&cube(12)), ""),
            (by(&format!("s, {}, ROLLUP (a, b, c), GROUPING SETS (a, ())", cube(9))), ""),
            (by(&cube(13)), "4096 grouping sets"),
            (by(&cube(64)), "4096 grouping sets"),
            (by(&format!("{0}, {0}", cube(7))), "4096 grouping sets"),
            (by(&list("ROLLUP (c#)", 13)), "4096 grouping sets"),
            (by(&format!("GROUPING SETS ({})", list("k", 4_097))), "4096 grouping sets"),
            (format!("SELECT 1 WHERE EXISTS ({})", by(&cube(30))), "4096 grouping sets"),
            (by(&format!("ROLLUP ({})", list("c#", 64))), ""),
            (by(&format!("ROLLUP ({})", list("c#", 65))), "65 keys"),
            (by(&format!("{long}, {}", cube(12))), "would copy"),
            (by(&format!("'{}', {}", "x".repeat(10_000), cube(12))), "would copy"),
            (format!("SELECT {long} AS x FROM t GROUP BY x, {}", cube(12)), "would copy"),
            (format!("SELECT {long} FROM t GROUP BY 1, {}", cube(12)), "would copy"),
            (format!("WITH q0 AS ({}){} FROM q7", by(&cube(12)), String::from_iter(doubled)), "would copy"),
        ]);
    }

    #[test]
    fn lists_of_columns_are_counted_before_wildcards_expand() {
        let many = list("c#", 4_097);
        let doubled = (1..14).map(|at| format!(", q{at} AS (SELECT * FROM q{0} a, q{0} b)", at - 1));
        let nested = |depth| format!("{}w{}", "SELECT * FROM (".repeat(depth) + "SELECT * FROM ", ")".repeat(depth));
        assert_checks(&[
            (format!("SELECT {} FROM t", list("c#", 4_096)), ""),
            (format!("SELECT {many} FROM t"), "4097 columns"),
            (format!("SELECT 1 FROM t GROUP BY {many}"), "4097 columns"),
            (format!("SELECT 1 FROM t ORDER BY {many}"), "4097 columns"),
            (format!("SELECT DISTINCT ON ({many}) 1 FROM t"), "4097 columns"),
            (format!("SELECT rank() OVER (ORDER BY {many}) FROM t"), "4097 columns"),
            (format!("SELECT greatest({}) FROM t", list("SUM(k + #)", 4_097)), "4097 columns"),
            (format!("VALUES ({})", list("#", 4_097)), "4097 columns"),
            (format!("SELECT 1 |> EXTEND {}", list("#", 4_096)), "4097 columns"),
            (format!("WITH q0 AS (SELECT 1){} SELECT 1 FROM q13", String::from_iter(doubled)), "8192 columns"),
            ("SELECT a.*, b.c1 FROM w a, w b".to_string(), ""),
            ("SELECT * FROM w a JOIN w b ON true".to_string(), "10000 columns"),
            (nested(12), ""),
            (nested(13), "too many long lists"),
        ]);
    }

    /// Time is counted in checks here, because planning takes no simulated time.
    #[test]
    fn planning_stops_at_the_first_check_after_the_deadline() {
        let sql = "SELECT value % 2, count(*) FROM generate_series(1, 9) WHERE value IN (SELECT 1 + 1) GROUP BY 1";
        let Ok(Statement::Query(query)) = parse(sql) else { panic!("it is a query") };
        let planner = Planner::new();
        let state = planner.at(Timestamp(0));
        let plan = |allowed: u64| {
            let checks = Arc::new(AtomicU64::new(0));
            let counted = checks.clone();
            let budget = Budget::until(move || counted.fetch_add(1, Ordering::Relaxed) >= allowed);
            let planned = planner
                .plan(&state, &query, &Tables::new(), &budget)
                .and_then(|plan| futures::executor::block_on(planner.optimized(&state, &plan, &budget)));
            (planned.map(drop), checks.load(Ordering::Relaxed))
        };
        let (planned, all) = plan(u64::MAX);
        planned.unwrap();
        assert!(all > state.optimizers().len() as u64, "each rule checks: {all}");
        for allowed in (0..all).step_by(17).chain([all - 1]) {
            let (planned, checks) = plan(allowed);
            assert_eq!((planned.unwrap_err().code(), checks), ("deadline", allowed + 1));
        }
    }
}
