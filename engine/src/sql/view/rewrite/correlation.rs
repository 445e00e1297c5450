//! Separates a subquery into rows that need no outer row, and the conditions that tie them to one.

use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::{BinaryExpr, Distinct, Expr, LogicalPlan, Operator};

use super::{columns, filtered, refusal};
use crate::catalog::columns::is_hidden;
use crate::sql::tree::Tree;
use crate::sql::view::condition::factors;

/// A subquery without its outer columns.
#[derive(Clone)]
pub(super) struct Separated {
    pub rows: LogicalPlan,
    /// What the subquery selects, over `rows`.
    pub values: Vec<Expr>,
    pub equalities: Vec<Link>,
    pub inequalities: Vec<Link>,
    /// Conditions on the outer row alone. If one fails, the subquery has no rows.
    pub guards: Vec<Expr>,
}

/// The condition `outer op inner`.
#[derive(Clone)]
pub(super) struct Link {
    pub outer: Expr,
    pub op: Operator,
    pub inner: Expr,
}

/// Whether the reader of a subquery tells one row from two equal ones.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Duplicates {
    Count,
    Ignore,
}

impl Separated {
    /// `values` are over the columns of `plan`, and `outer` has the columns of the query around it.
    pub(crate) fn new(
        plan: &LogicalPlan,
        values: Vec<Expr>,
        outer: &DFSchema,
        duplicates: Duplicates,
    ) -> Result<Separated> {
        let (plan, values) = below_projections(plan, values)?;
        match plan {
            _ if values.iter().any(Expr::contains_outer) => Err(misplaced()),
            _ if !is_correlated(plan)? => {
                let rows = plan.clone();
                Ok(Separated { rows, values, equalities: Vec::new(), inequalities: Vec::new(), guards: Vec::new() })
            }
            LogicalPlan::Distinct(Distinct::All(input)) if duplicates == Duplicates::Ignore => {
                Separated::new(input, values, outer, duplicates)
            }
            LogicalPlan::Filter(filter) if !is_correlated(&filter.input)? => {
                let (correlated, own) = factors(filter.predicate.clone()).into_iter().partition(Expr::contains_outer);
                let rows = filtered(LogicalPlan::clone(&filter.input), own)?;
                let mut separated = Separated::new(&rows, values, outer, duplicates)?;
                correlated.into_iter().try_for_each(|condition| separated.add(condition, outer))?;
                Ok(separated)
            }
            _ => Err(misplaced()),
        }
    }

    pub(crate) fn link(&mut self, link: Link) {
        if link.op == Operator::Eq { &mut self.equalities } else { &mut self.inequalities }.push(link);
    }

    fn add(&mut self, condition: Expr, outer: &DFSchema) -> Result<()> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        if !condition.any_column_refs() {
            self.guards.push(resolved(condition, outer)?);
            return Ok(());
        }
        if let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right }) = &condition
        {
            for (a, op, b) in [(left, *op, right), (right, op.swap().expect("it is a comparison"), left)] {
                if !a.any_column_refs() && !b.contains_outer() {
                    self.link(Link { outer: resolved(Expr::clone(a), outer)?, op, inner: Expr::clone(b) });
                    return Ok(());
                }
            }
        }
        let what = format!("the condition {} in a subquery", resolved(condition, outer)?.human_display());
        Err(refusal(what, "compare its own columns on one side with outer columns on the other, or write a JOIN"))
    }
}

pub(super) fn is_correlated(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| Ok(node.contains_outer_reference()))
}

/// Skips the correlated projections at the top of `plan`, and writes `values` over the node below them.
pub(super) fn below_projections(plan: &LogicalPlan, values: Vec<Expr>) -> Result<(&LogicalPlan, Vec<Expr>)> {
    let (input, outputs) = match plan {
        _ if !is_correlated(plan)? => return Ok((plan, values)),
        LogicalPlan::Projection(projection) => (&projection.input, projection.expr.clone()),
        // Only ANY and ALL put an alias here. Subqueries in FROM could double the size of a value with each level.
        LogicalPlan::SubqueryAlias(alias) if is_hidden(alias.alias.table()) => {
            (&alias.input, columns(alias.input.schema()))
        }
        _ => return Ok((plan, values)),
    };
    let values = values.into_iter().map(|value| substituted(value, plan.schema(), &outputs));
    below_projections(input, values.collect::<Result<_>>()?)
}

/// `expr` with `outputs` in place of the columns of `schema`.
pub(super) fn substituted(expr: Expr, schema: &DFSchema, outputs: &[Expr]) -> Result<Expr> {
    expr.transform_up(|part| match &part {
        Expr::Column(column) => {
            Ok(Transformed::yes(outputs[schema.index_of_column(column)?].clone().unalias_nested().data))
        }
        _ => Ok(Transformed::no(part)),
    })
    .data()
}

/// `expr` with its outer columns as ordinary columns of `outer`.
pub(super) fn resolved(expr: Expr, outer: &DFSchema) -> Result<Expr> {
    expr.transform_up(|part| match part {
        Expr::OuterReferenceColumn(_, column) if outer.has_column(&column) => Ok(Transformed::yes(column.into())),
        Expr::OuterReferenceColumn(_, column) => Err(refusal(
            format!("the outer column {column}"),
            "name only columns of the query directly around the subquery",
        )),
        part => Ok(Transformed::no(part)),
    })
    .data()
}

fn misplaced() -> DataFusionError {
    let what = "an outer column outside the WHERE of a subquery, or below its GROUP BY, UNION or LIMIT,";
    refusal(what, "move the rest of the subquery to a WITH query, and compare its columns in WHERE")
}
