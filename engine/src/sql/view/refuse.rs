//! Refuses by name what a view cannot have.

use std::ops::ControlFlow;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Volatility};
use datafusion::sql::sqlparser::ast::{self, LimitClause, SetExpr, SetOperator, TableFactor, Visitor};

use crate::error::{Error, Invalid, Reason, Result};
use crate::sql::error::invalid;
use crate::sql::postgres::functions::BY_RANK;
use crate::sql::tree::Tree;
use crate::sql::visit::visit;

/// The advice for most refusals.
pub(super) const LATER: &str = "write it where you SELECT from the view";

const BY_ROW: &str = "store each element as a row of a table, and join that";

/// The edit for the current time.
const BY_CLOCK: &str = "write that part where you SELECT from the view, or keep the time in a table of one row: CREATE TABLE \
    clock (id INT PRIMARY KEY, instant TIMESTAMP(6)), write (SELECT instant::TIMESTAMPTZ FROM clock WHERE id = 1) for now(), and \
    move the view on with INSERT INTO clock VALUES (1, now())";

pub(super) fn unsupported(construct: impl std::fmt::Display, instead: &str) -> Error {
    Error::invalid(Invalid::Unsupported, format!("{construct} is not supported in a materialized view; {instead}"))
}

/// A view's columns need distinct names. Without a join, an ambiguous name has the same cause.
pub(super) fn named_twice(err: Error, has_join: bool) -> Error {
    let name = match err.reason() {
        Some(Reason::RepeatedName(name)) => name,
        Some(Reason::AmbiguousColumn(name)) if !has_join => name,
        _ => return err,
    };
    Error::invalid(Invalid::DuplicateColumn, format!("column {name:?} occurs twice; rename one with AS"))
}

/// Refuses what DataFusion would leave out of the plan, or turn into something that is called differently.
/// Returns whether the query has a join, or a subquery that becomes one.
pub(super) fn refuse_by_name(query: &ast::Query) -> Result<bool> {
    let mut visitor = ByName { has_join: false };
    match visit(query, &mut visitor) {
        ControlFlow::Continue(()) => Ok(visitor.has_join),
        ControlFlow::Break(err) => Err(*err),
    }
}

struct ByName {
    has_join: bool,
}

impl ByName {
    fn body(body: &SetExpr) -> Result<()> {
        match body {
            SetExpr::SetOperation { op: SetOperator::Union, left, right, .. } => {
                ByName::body(left)?;
                ByName::body(right)
            }
            SetExpr::SetOperation { op, .. } => Err(unsupported(op, "write SELECT DISTINCT with EXISTS or NOT EXISTS")),
            SetExpr::Values(_) => Err(unsupported("VALUES", "INSERT the rows into a table and read that")),
            // A query in parentheses is visited by itself.
            _ => Ok(()),
        }
    }

    fn factor(factor: &TableFactor) -> Result<()> {
        match factor {
            TableFactor::Table { args: Some(_), .. }
            | TableFactor::Function { .. }
            | TableFactor::TableFunction { .. } => {
                Err(unsupported(format!("the table function {factor}"), "INSERT its rows into a table and read that"))
            }
            TableFactor::Table { version: Some(_), name, .. } => {
                Err(unsupported(format!("a version of {name}"), "a view reads only the current rows"))
            }
            TableFactor::Table { name, .. } => match name.0.as_slice() {
                [_] => Ok(()),
                _ => Err(unsupported(format!("reading {name}"), "a view reads only tables that store rows")),
            },
            TableFactor::Derived { .. } | TableFactor::NestedJoin { .. } => Ok(()),
            TableFactor::UNNEST { .. } => Err(unsupported("UNNEST", BY_ROW)),
            other => Err(unsupported(other, "a view reads tables and other views")),
        }
    }

    fn query(query: &ast::Query) -> Result<()> {
        if !matches!(query.limit_clause, None | Some(LimitClause::LimitOffset { offset: None, .. })) {
            return Err(unsupported("OFFSET", LATER));
        }
        if query.fetch.is_some() {
            return Err(unsupported("FETCH", "write ORDER BY with LIMIT"));
        }
        if !query.pipe_operators.is_empty() {
            return Err(unsupported("|>", "write a subquery in FROM"));
        }
        if query.with.as_ref().is_some_and(|with| with.recursive) {
            return Err(unsupported(
                "WITH RECURSIVE",
                "no edit keeps a recursion; if no WITH query reads itself, leave RECURSIVE out",
            ));
        }
        ByName::body(&query.body)
    }
}

impl Visitor for ByName {
    type Break = Box<Error>;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Box<Error>> {
        ByName::query(query).map_or_else(|err| ControlFlow::Break(Box::new(err)), ControlFlow::Continue)
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<Box<Error>> {
        let is_join = |table: &ast::TableWithJoins| {
            !table.joins.is_empty() || matches!(table.relation, TableFactor::NestedJoin { .. })
        };
        self.has_join |= select.from.len() > 1 || select.from.iter().any(is_join);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<Box<Error>> {
        self.has_join |=
            matches!(expr, ast::Expr::Subquery(_) | ast::Expr::Exists { .. } | ast::Expr::InSubquery { .. });
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Box<Error>> {
        ByName::factor(factor).map_or_else(|err| ControlFlow::Break(Box::new(err)), ControlFlow::Continue)
    }
}

/// Refuses what does not give the same for the same row at all times, and what a row alone does not decide.
pub(super) fn allowed(expr: &Expr) -> Result<()> {
    let refuse = |err: Error| Err(DataFusionError::External(Box::new(err)));
    expr.apply(|part| match part {
        Expr::ScalarFunction(function) if function.func.signature().volatility != Volatility::Immutable => {
            let instead = match function.func.name() {
                "now" => BY_CLOCK.to_string(),
                "current_date" => format!("it is now()::DATE; {BY_CLOCK}"),
                "current_time" => format!("it is now()::TIME; {BY_CLOCK}"),
                _ => "its result is not deterministic; store it in a column when the row is written".to_string(),
            };
            refuse(unsupported(format!("{}()", function.func.name()), &instead))
        }
        Expr::ScalarSubquery(_)
        | Expr::InSubquery(_)
        | Expr::Exists(_)
        | Expr::SetComparison(_)
        | Expr::OuterReferenceColumn(..) => refuse(unsupported("a subquery in an expression", LATER)),
        Expr::GroupingSet(_) => refuse(unsupported(
            "GROUPING SETS, ROLLUP or CUBE",
            "write a UNION ALL with one SELECT for each way to GROUP BY",
        )),
        Expr::WindowFunction(_) => refuse(unsupported("a window function", LATER)),
        Expr::HigherOrderFunction(_) | Expr::Lambda(_) | Expr::LambdaVariable(_) => {
            refuse(unsupported("a lambda function", LATER))
        }
        Expr::Unnest(_) => refuse(unsupported("UNNEST", BY_ROW)),
        Expr::ScalarVariable(..) | Expr::Placeholder(_) => refuse(unsupported(part, "write the value")),
        _ => Ok(TreeNodeRecursion::Continue),
    })
    .map(drop)
    .map_err(invalid)
}

/// The error for an aggregate that a view cannot keep up to date.
pub(super) fn refused_aggregate(name: &str) -> Error {
    let squares = "sum(x * x) - sum(x) * avg(x)";
    let sample = format!("greatest({squares}, 0) / nullif(count(x) - 1, 0)");
    let population = format!("greatest({squares}, 0) / nullif(count(x), 0)");
    let instead = match name {
        "var" | "var_samp" => format!("with x as a DOUBLE, write {sample}"),
        "var_pop" => format!("with x as a DOUBLE, write {population}"),
        "stddev" => format!("with x as a DOUBLE, write sqrt({sample})"),
        "stddev_pop" => format!("with x as a DOUBLE, write sqrt({population})"),
        "first_value" | "last_value" => BY_RANK.to_string(),
        "approx_distinct" => "write count(DISTINCT ..)".to_string(),
        _ => format!("no aggregate of a view replaces it, so keep its input rows in the view, and {LATER}"),
    };
    unsupported(format!("{name}()"), &instead)
}

pub(super) fn limit_without_order() -> Error {
    unsupported("LIMIT without ORDER BY", "add an ORDER BY that chooses the rows")
}

/// What DataFusion plans and a view cannot be filled by.
pub(super) fn refused(plan: &LogicalPlan) -> Error {
    match plan {
        LogicalPlan::EmptyRelation(_) => {
            unsupported("SELECT without FROM", "read a table of one row, or select from one of its subqueries")
        }
        LogicalPlan::Distinct(Distinct::On(_)) => unsupported(
            "DISTINCT ON",
            "select row_number() OVER (PARTITION BY .. ORDER BY ..) in a subquery, and keep the rows where it is 1",
        ),
        LogicalPlan::Values(_) => unsupported("VALUES", "INSERT the rows into a table and read that"),
        LogicalPlan::Unnest(_) => unsupported("UNNEST", BY_ROW),
        LogicalPlan::RecursiveQuery(_) => unsupported("WITH RECURSIVE", LATER),
        LogicalPlan::Subquery(_) => unsupported(
            "LATERAL",
            "write a scalar subquery, or JOIN a subquery that has GROUP BY for an aggregate, or row_number() for a LIMIT",
        ),
        other => {
            let text = other.display().to_string();
            let operator = text.split([':', ' ']).next().unwrap_or_default().to_string();
            unsupported(operator, "a view has WHERE, JOIN, GROUP BY, HAVING, UNION and ORDER BY with LIMIT")
        }
    }
}
