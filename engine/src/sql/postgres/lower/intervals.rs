//! Intervals in comparisons, orders and aggregates.
//!
//! Arrow compares intervals field by field, and PostgreSQL by their length: 36 hours are more than a day. So an order
//! uses the lengths. An operation that merges equal intervals is refused.
//!
//! A difference of times is a count of one unit, which Arrow compares rightly. It becomes an interval before it is added up.

use std::mem::take;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::{AggregateFunction, Sort, WindowFunction};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, WindowFunctionDefinition};

use super::Lowering;
use crate::sql::compat::exact::unsupported;
use crate::sql::postgres::interval_sums::total_of_intervals;
use crate::sql::scalar::Op;
use crate::sql::scalar::interval::{INTERVAL, LENGTH};

/// Whether values of these types are spans of time, and one of them is an interval.
pub(super) fn are_intervals(types: &[DataType]) -> bool {
    types.iter().any(is_interval)
        && types.iter().all(|of| matches!(of, DataType::Interval(_) | DataType::Duration(_) | DataType::Null))
}

pub(super) fn length(span: Expr) -> Expr {
    Op::Length.call(LENGTH, vec![span])
}

fn is_interval(of: &DataType) -> bool {
    matches!(of, DataType::Interval(_))
}

impl Lowering<'_> {
    /// Orders the rows of a node by the lengths of its intervals.
    pub(super) fn with_lengths(&self, mut node: Transformed<LogicalPlan>) -> Result<Transformed<LogicalPlan>> {
        let mut keys = &mut [][..];
        match &mut node.data {
            _ if !self.version.measures_intervals() => {}
            LogicalPlan::Sort(sort) => keys = &mut sort.expr,
            LogicalPlan::Distinct(Distinct::On(on)) => {
                self.refuse_intervals(&on.on_expr, "DISTINCT ON")?;
                keys = on.sort_expr.as_deref_mut().unwrap_or_default();
            }
            LogicalPlan::Distinct(Distinct::All(input)) => refuse_columns(input)?,
            LogicalPlan::RecursiveQuery(query) if query.is_distinct => refuse_columns(&query.static_term)?,
            LogicalPlan::Aggregate(of) => {
                self.refuse_intervals(grouping_set_to_exprlist(&of.group_expr)?, "GROUP BY")?
            }
            LogicalPlan::Join(join) => {
                self.refuse_intervals(
                    join.on.iter().flat_map(|(left, right)| [left, right]),
                    "USING, INTERSECT or EXCEPT",
                )?;
            }
            _ => {}
        }
        let has_changed = self.measure(keys.iter_mut().map(|key| &mut key.expr));
        node.transformed |= has_changed;
        Ok(node)
    }

    pub(super) fn aggregate_of_intervals(&self, call: &mut AggregateFunction) -> Result<()> {
        let AggregateFunction { func, params } = call;
        self.measure(params.order_by.iter_mut().map(|key| &mut key.expr));
        match (func.name(), &mut params.args[..]) {
            (name @ ("max" | "min"), [span]) if is_interval(&self.type_of(span)) => {
                params.order_by = vec![Sort::new(length(span.clone()), name == "min", false)];
                (params.distinct, *func) = (false, first_value_udaf());
            }
            (name @ ("avg" | "sum"), [span]) => {
                let total = self.make_interval(span).then(|| total_of_intervals(name == "avg"));
                *func = total.unwrap_or_else(|| func.clone());
            }
            _ => {}
        }
        if params.distinct { self.refuse_intervals(&params.args, "DISTINCT") } else { Ok(()) }
    }

    pub(super) fn window_of_intervals(&self, call: &mut WindowFunction) -> Result<()> {
        let WindowFunction { fun, params } = call;
        if self.version.measures_intervals() {
            self.measure(params.order_by.iter_mut().map(|key| &mut key.expr).chain(&mut params.partition_by));
        }
        let WindowFunctionDefinition::AggregateUDF(func) = fun else { return Ok(()) };
        match (func.name(), &mut params.args[..]) {
            ("max" | "min", [span]) => self.refuse_intervals([&*span], "min or max with OVER")?,
            (name @ ("avg" | "sum"), [span]) => {
                let total = self.make_interval(span).then(|| total_of_intervals(name == "avg"));
                *func = total.unwrap_or_else(|| func.clone());
            }
            _ => {}
        }
        if params.distinct { self.refuse_intervals(&params.args, "DISTINCT") } else { Ok(()) }
    }

    /// Refuses `operation` if one of its `keys` is an interval.
    pub(super) fn refuse_intervals<'e>(&self, keys: impl IntoIterator<Item = &'e Expr>, operation: &str) -> Result<()> {
        refuse(
            self.version.measures_intervals() && keys.into_iter().any(|key| is_interval(&self.type_of(key))),
            operation,
        )
    }

    /// Makes a difference of times an interval. Returns whether `span` is an interval now.
    fn make_interval(&self, span: &mut Expr) -> bool {
        let is_span = matches!(self.type_of(span), DataType::Interval(_) | DataType::Duration(_));
        if is_span {
            self.convert(span, &INTERVAL);
        }
        is_span
    }

    /// Replaces each interval among `keys` with its length. Returns whether there was one.
    fn measure<'e>(&self, keys: impl Iterator<Item = &'e mut Expr>) -> bool {
        let intervals = keys.filter(|key| is_interval(&self.type_of(key)));
        let mut has_interval = false;
        for key in intervals {
            (*key, has_interval) = (length(take(key).unalias()), true);
        }
        has_interval
    }
}

fn refuse_columns(rows: &LogicalPlan) -> Result<()> {
    refuse(rows.schema().fields().iter().any(|field| is_interval(field.data_type())), "DISTINCT or a set operation")
}

fn refuse(has_interval: bool, operation: &str) -> Result<()> {
    if !has_interval {
        return Ok(());
    }
    Err(unsupported(&format!("{operation} on an INTERVAL"), "use its seconds: extract(epoch FROM ..)"))
}
