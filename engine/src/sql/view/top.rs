//! Plans a top-N of a view: `ORDER BY .. LIMIT n`, or a filter on `row_number()`.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    BinaryExpr, Expr, Limit, LogicalPlan, Operator as Compare, Sort, SortExpr, Window, WindowFrame, lit,
};

use super::plan::{Walk, column, stages_as};
use super::refuse::{LATER, limit_without_order, unsupported};
use super::rewrite::without_idle_sorts;
use super::stages::{Leg, Relation, Select, Stage, Work, key_types, shown_keys, types_of};
use super::{KeyedPlan, Operator};
use crate::catalog::ViewDef;
use crate::error::{Error, Result};
use crate::sql::error::invalid;
use crate::sql::tree::PlanTree;

/// A top-N whose limit may not be known yet.
#[derive(Clone)]
pub(super) struct Top {
    /// Its place in `Stages::ties`.
    number: usize,
    partition: Vec<Expr>,
    sorted: Vec<Expr>,
    order: Vec<SortOptions>,
    limit: Option<u64>,
    /// Whether its last column is `row_number()`.
    has_rank: bool,
}

impl Walk<'_> {
    pub(super) fn sort(&mut self, sort: &Sort) -> Result<Relation> {
        self.top(&sort.input, sort.input.schema(), &[], &sort.expr)
    }

    pub(super) fn limit(&mut self, limit: &Limit) -> Result<Relation> {
        let mut relation = self.relation(&limit.input)?;
        let Relation::Stage(Stage { work: Work::Top(top @ Top { limit: None, has_rank: false, .. }), .. }) =
            &mut relation
        else {
            return Err(limit_without_order());
        };
        let fetch = limit.fetch.as_deref().ok_or_else(no_limit)?;
        top.limit = match self.simplified(fetch.clone(), &Arc::new(DFSchema::empty()))? {
            Expr::Literal(ScalarValue::Int64(Some(rows @ 0..)), _) => Some(rows.unsigned_abs()),
            other => return Err(unsupported(format!("LIMIT {}", other.human_display()), "write a number of rows")),
        };
        Ok(relation)
    }

    pub(super) fn window(&mut self, window: &Window) -> Result<Relation> {
        let calls: Vec<Expr> = window.window_expr.iter().map(|call| call.clone().unalias_nested().data).collect();
        match &calls[..] {
            [Expr::WindowFunction(call)] if call.fun.name() == "row_number" => {
                self.top(&window.input, &window.schema, &call.params.partition_by, &call.params.order_by)
            }
            [Expr::WindowFunction(call)] => {
                let is_total =
                    call.params.order_by.is_empty() && ["avg", "count", "max", "min", "sum"].contains(&call.fun.name());
                let instead = if is_total { "compute it in a WITH query with GROUP BY, and join that" } else { LATER };
                Err(unsupported(format!("the window function {}()", call.fun.name()), instead))
            }
            _ => Err(unsupported("more than one window function in a SELECT", LATER)),
        }
    }

    /// `schema` has the columns of `input`, and then the rank if there is one.
    fn top(&mut self, input: &LogicalPlan, schema: &DFSchema, partition: &[Expr], by: &[SortExpr]) -> Result<Relation> {
        let legs = self.legs(input)?;
        let select = Select::of_stored(schema)?;
        let sorted: Vec<Expr> = by.iter().map(|key| key.expr.clone()).collect();
        let top = Top {
            number: self.stages.ties.len(),
            partition: self.all_written_out(partition, schema, &select.outputs)?,
            sorted: self.all_written_out(&sorted, schema, &select.outputs)?,
            order: by.iter().map(|key| SortOptions::new(!key.asc, key.nulls_first)).collect(),
            limit: None,
            has_rank: schema.fields().len() > input.schema().fields().len(),
        };
        self.stages.ties.push(Vec::new());
        Ok(Relation::Stage(Stage { legs, work: Work::Top(top), select }))
    }

    pub(super) fn finish_top(&mut self, mut top: Top, legs: &mut [Leg], mut select: Select) -> Result<KeyedPlan> {
        let input = select.input.clone();
        let limit = if top.has_rank { self.take_limit(&mut select)? } else { top.limit.ok_or_else(no_limit)? };
        let keys = key_types(&mut top.partition, &input)?;
        key_types(&mut top.sorted, &input)?;
        self.stages.ties[top.number] = select.prune(self.shared.get(top.number).map_or(&[], Vec::as_slice))?;

        let kept = select.input.fields().iter().map(|field| column(field.name()));
        let outputs: Vec<Expr> = top.partition.iter().cloned().chain(top.sorted).chain(kept).collect();
        for Leg { select: leg, .. } in legs {
            leg.cast_to(types_of(&input))?;
            leg.outputs = self.all_written_out(&outputs, &input, &leg.outputs)?;
        }

        let shown_keys = shown_keys(&keys, &[top.partition], &select.outputs);
        let operator = Operator::Top { order: top.order, limit };
        Ok(KeyedPlan { operator, keys, shown_keys, result: self.planned(select)? })
    }

    /// Removes the rank from `select`, and returns the greatest one that its filters let through.
    fn take_limit(&mut self, select: &mut Select) -> Result<u64> {
        let mut columns: Vec<Expr> = select.input.fields().iter().map(|field| column(field.name())).collect();
        let rank = columns.pop().expect("the rank is the last column");
        let has_rank = |expr: &Expr| expr.column_refs().into_iter().any(|one| Some(one) == rank.try_as_col());

        let mut limit = u64::MAX;
        for filter in take(&mut select.filters).into_iter().flat_map(split_conjunction_owned) {
            let filter = if has_rank(&filter) { self.simplified(filter, &select.input)? } else { filter };
            for part in split_conjunction_owned(filter) {
                match greatest_rank(&part, &rank) {
                    Some(greatest) => limit = limit.min(greatest),
                    None => select.filters.push(part),
                }
            }
        }
        if limit == u64::MAX {
            let instead = "name it in a subquery, and keep the first rows with WHERE name <= n; to number all rows, do that where you SELECT from the view";
            return Err(unsupported("the window function row_number() without a limit", instead));
        }

        // One new winner would change the rank of every row after it.
        if limit > 1 && select.filters.iter().chain(&select.outputs).any(has_rank) {
            let instead = "list the other columns, and number the rows where you SELECT from the view";
            return Err(unsupported("selecting row_number(), or using it other than as a limit,", instead));
        }
        columns.push(lit(1_u64));
        select.filters = self.all_written_out(&select.filters, &select.input, &columns)?;
        select.outputs = self.all_written_out(&select.outputs, &select.input, &columns)?;
        Ok(limit)
    }
}

fn no_limit() -> Error {
    unsupported("a top-N without a number of rows", "write LIMIT n")
}

/// The n for which `filter` means `rank <= n`, if there is one.
fn greatest_rank(filter: &Expr, rank: &Expr) -> Option<u64> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else { return None };
    let (operand, op, bound) = match (&**left, &**right) {
        (operand, Expr::Literal(bound, _)) => (operand, *op, bound),
        (Expr::Literal(bound, _), operand) => (operand, op.swap()?, bound),
        _ => return None,
    };
    let is_rank = operand == rank || matches!(operand, Expr::Cast(cast) if *cast.expr == *rank);
    if !is_rank || !bound.data_type().is_numeric() {
        return None;
    }
    let ScalarValue::Float64(Some(bound)) = bound.cast_to(&DataType::Float64).ok()? else { return None };
    match op {
        Compare::LtEq if bound.is_finite() => Some(bound.floor() as u64),
        Compare::Lt if bound.is_finite() => Some((bound.ceil() - 1.0) as u64),
        Compare::Eq if bound == 1.0 => Some(1),
        Compare::GtEq if bound <= 1.0 => Some(u64::MAX),
        Compare::Gt if bound < 1.0 => Some(u64::MAX),
        _ => None,
    }
}

/// Makes each top-N of `plan` choose among tied rows as `view` does. `plan` is the view's query, and is not optimized yet.
pub fn break_ties(view: &ViewDef, plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = without_idle_sorts(plan).map_err(invalid)?;
    if tops(&plan).is_empty() {
        return Ok(plan);
    }
    with_order(plan, stages_as(view, view.version)?.written_ties)
}

/// For each of `wanted`: the columns that any copy of it among `tops` has in `ties`. A WITH query is copied for each reader.
pub(super) fn shared_ties(wanted: &[LogicalPlan], tops: &[LogicalPlan], ties: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let of_copies = |top: &LogicalPlan| {
        let copies = tops.iter().zip(ties).filter(|(other, _)| *other == top);
        Vec::from_iter(BTreeSet::from_iter(copies.flat_map(|(_, columns)| columns.iter().copied())))
    };
    wanted.iter().map(of_copies).collect()
}

/// The top-Ns of `plan`, from the scans upwards. A node's subqueries come before its inputs.
pub(super) fn tops(plan: &LogicalPlan) -> Vec<LogicalPlan> {
    let mut all = Vec::new();
    let visited = plan.each_subquery(|subquery| {
        all.extend(tops(subquery));
        Ok(TreeNodeRecursion::Continue)
    });
    visited.expect("no visit fails");
    all.extend(plan.inputs().into_iter().flat_map(tops));
    all.extend(matches!(plan, LogicalPlan::Sort(_) | LogicalPlan::Window(_)).then(|| plan.clone()));
    all
}

/// Appends the columns in `ties` to the order of each top-N. It also gives `row_number()` a frame of ROWS: the function
/// ignores its frame, and DataFusion has no RANGE over BINARY.
pub(super) fn with_order(plan: LogicalPlan, ties: Vec<Vec<usize>>) -> Result<LogicalPlan> {
    let mut ties = ties.into_iter();
    let mut next_keys = |input: &LogicalPlan| {
        let columns = input.schema().columns();
        ties.next().into_iter().flatten().map(move |at| Expr::Column(columns[at].clone()).sort(true, true))
    };
    let broken = plan.rewrite_nodes_up(|node| match node {
        LogicalPlan::Sort(mut sort) => {
            sort.expr.extend(next_keys(&sort.input));
            Ok(Transformed::yes(LogicalPlan::Sort(sort)))
        }
        LogicalPlan::Window(Window { input, mut window_expr, .. }) if window_expr.len() == 1 => {
            let name = window_expr[0].schema_name().to_string();
            let mut call = window_expr.remove(0).unalias_nested().data;
            if let Expr::WindowFunction(call) = &mut call {
                call.params.order_by.extend(next_keys(&input));
                call.params.window_frame = WindowFrame::new(Some(true));
            }
            Ok(Transformed::yes(LogicalPlan::Window(Window::try_new(vec![call.alias(name)], input)?)))
        }
        other => Ok(Transformed::no(other)),
    });
    broken.data().map_err(invalid)
}
