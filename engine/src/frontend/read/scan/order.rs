//! ORDER BY with LIMIT, and `min` and `max`, over a scan that can read in that order.
//!
//! The sort or the aggregate stays in the plan. The scan below it [walks](super::walk) each region from one end, and
//! stops when enough rows have passed the filters between them. So it returns a superset of the first rows.
//!
//! OFFSET adds to the rows that a walk needs, and further sort keys add the ties of the last row. The key's order is
//! not used if WHERE narrows another key more.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::compute::SortOptions;
use arrow::datatypes::Schema as ArrowSchema;
use datafusion::error::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use super::access::{Access, conditions, is_constant};
use super::plans::{Plan, input_column, plain_column, row_by_row};
use super::walk::Walk;
use super::{RegionScan, SEQUENCE, field};
use crate::frontend::read::checkpoint::Checkpoint;
use crate::types::{Column, Condition, Predicate};

/// A column of a scan that rows are sorted by.
#[derive(Clone, Copy)]
struct SortKey<'a> {
    /// Its position in the scan's output.
    at: usize,
    column: &'a Column,
    options: SortOptions,
}

/// Lets the scan below `sort`, which is `plan`, stop early. None: it cannot.
pub(super) fn first_rows(plan: &Plan, sort: &SortExec) -> Result<Option<Plan>> {
    let (Some(rows), Some(scan)) = (sort.fetch(), scan_below(sort.input())) else { return Ok(None) };
    let mut keys = Vec::from_iter(sort.expr().iter().map_while(|key| sort_key(sort.input(), &key.expr, key.options)));
    let has_more = keys.len() < sort.expr().len();
    keys.retain(|key| !is_constant(key.column, &scan.predicates));
    let Some((access, count)) = access_for(scan, &keys) else { return Ok(None) };

    // Keys have NULL first. Another place for it takes a read of its own.
    let SortKey { column, options, .. } = keys[0];
    let parts = match (has_nulls(scan, column), is_null_least(options)) {
        (false, _) => vec![not_null(column)],
        (true, true) => vec![None],
        (true, false) if options.nulls_first => vec![only(column, Condition::IsNull), not_null(column)],
        (true, false) => vec![not_null(column), only(column, Condition::IsNull)],
    };
    let is_partial = has_more || count < keys.len();
    let ties = if is_partial { keys[..count].iter().map(|key| key.at).collect() } else { Vec::new() };
    let walk = Walk { parts, ties, ..Walk::new(&access, &column.name, options.descending, rows) };
    with_walks(plan, scan, vec![walk]).map(Some)
}

/// Lets the scan below `aggregate`, which is `plan`, read only the rows at its ends. None: the aggregate needs others
/// too.
pub(super) fn extremes(plan: &Plan, aggregate: &AggregateExec) -> Result<Option<Plan>> {
    let is_total = matches!(aggregate.mode(), AggregateMode::Single | AggregateMode::Partial)
        && aggregate.group_expr().is_true_no_grouping()
        && aggregate.filter_expr().iter().all(Option::is_none);
    let Some(scan) = scan_below(aggregate.input()).filter(|_| is_total) else { return Ok(None) };

    let walk = |call: &Arc<AggregateFunctionExpr>| {
        let descending = match call.fun().name() {
            "min" => false,
            "max" => true,
            _ => return None,
        };
        let key =
            sort_key(aggregate.input(), call.expressions().first()?, SortOptions { descending, nulls_first: false })?;
        let (access, _) = access_for(scan, &[key])?;
        Some(Walk { parts: vec![not_null(key.column)], ..Walk::new(&access, &key.column.name, descending, 1) })
    };
    match aggregate.aggr_expr().iter().map(walk).collect::<Option<Vec<_>>>() {
        Some(walks) if !walks.is_empty() => with_walks(plan, scan, walks).map(Some),
        _ => Ok(None),
    }
}

/// The scan whose rows `plan` filters and projects, if it may read in any order.
fn scan_below(plan: &Plan) -> Option<&RegionScan> {
    let Some(scan) = plan.downcast_ref::<RegionScan>() else { return scan_below(row_by_row(plan)?) };
    let has_versions = scan.asked.fields().iter().any(|field| field.name() == SEQUENCE);
    let is_special = has_versions || scan.source.keys.is_some() || scan.source.trash.is_some();
    (scan.limit.is_none() && !is_special).then_some(scan)
}

/// None unless `expr`, over the rows of `plan`, is a column of the scan below.
fn sort_key<'a>(mut plan: &'a Plan, expr: &Arc<dyn PhysicalExpr>, options: SortOptions) -> Option<SortKey<'a>> {
    let mut at = plain_column(expr)?;
    while let Some(input) = row_by_row(plan) {
        (plan, at) = (input, input_column(plan, at, plain_column)?);
    }
    Some(SortKey { at, column: plan.downcast_ref::<RegionScan>()?.column(at)?, options })
}

/// The access that is sorted by most of `keys`, and their number. It must be as narrow as the best one, because a walk
/// may have to read all of it.
fn access_for<'a>(scan: &'a RegionScan, keys: &[SortKey]) -> Option<(Access<'a>, usize)> {
    let all = Access::all(&scan.source, &scan.predicates);
    let narrowest = all.iter().map(|access| access.narrowed).max()?;
    let counted = all.into_iter().filter(|access| access.narrowed == narrowest).map(|access| {
        let count = sorted_by(scan, &access, keys);
        (access, count)
    });
    counted.filter(|(_, count)| *count > 0).reduce(|best, other| if other.1 > best.1 { other } else { best })
}

/// The number of leading `keys` by which one direction of `access` is sorted, apart from the first key's NULLs.
fn sorted_by(scan: &RegionScan, access: &Access, keys: &[SortKey]) -> usize {
    let mut seen = BTreeSet::new();
    let varying =
        access.columns.iter().filter(|column| !is_constant(column, &scan.predicates) && seen.insert(column.id));
    let is_next = |(at, (key, column)): &(usize, (&SortKey, &&Column))| {
        key.column.id == column.id
            && key.options.descending == keys[0].options.descending
            && (*at == 0 || is_null_least(key.options) || !has_nulls(scan, column))
    };
    keys.iter().zip(varying).enumerate().take_while(is_next).count()
}

fn is_null_least(options: SortOptions) -> bool {
    options.nulls_first != options.descending
}

/// Whether the scan may return NULL in a column that is not constant. Any condition on such a column rejects NULL.
fn has_nulls(scan: &RegionScan, column: &Column) -> bool {
    column.nullable && conditions(column, &scan.predicates).next().is_none()
}

fn not_null(column: &Column) -> Option<Predicate> {
    if column.nullable { only(column, Condition::IsNotNull) } else { None }
}

fn only(column: &Column, condition: Condition) -> Option<Predicate> {
    Some(Predicate { column: column.name.clone(), condition })
}

/// Gives `walks` to the `scan` below `plan`, and counts the rows that reach `plan`.
fn with_walks(plan: &Plan, scan: &RegionScan, walks: Vec<Walk>) -> Result<Plan> {
    let mut asked = scan.asked.fields().to_vec();
    for name in walks.iter().flat_map(|walk| &walk.entry) {
        if asked.iter().all(|field| field.name() != name) {
            asked.extend(scan.source.table.schema.column(name).map(|(_, column)| Arc::new(field(column))));
        }
    }
    let asked = Arc::new(ArrowSchema::new(asked));
    let scan = RegionScan { asked, index: None, walks, passed: Arc::default(), ..scan.clone() };

    let passed = scan.passed.clone();
    let counted = Checkpoint::after(with_scan(plan.children()[0], scan)?, move |batch| {
        passed.fetch_add(batch.num_rows(), Ordering::Relaxed);
        Ok(())
    });
    replace_children_if_necessary(plan.clone(), vec![counted])
}

/// Replaces the scan below `plan`.
fn with_scan(plan: &Plan, scan: RegionScan) -> Result<Plan> {
    let Some(input) = row_by_row(plan) else { return Ok(Arc::new(scan)) };
    let plan = replace_children_if_necessary(plan.clone(), vec![with_scan(input, scan)?])?;
    match plan.downcast_ref::<FilterExec>() {
        // A filter must not hold rows back to fill a batch. They would be counted late, and for another region.
        Some(filter) => Ok(Arc::new(filter.with_batch_size(1)?)),
        None => Ok(plan),
    }
}
