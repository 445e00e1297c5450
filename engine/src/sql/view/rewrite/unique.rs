//! Proves that a part of a query has at most one row.
//!
//! Each node gets a *key*: columns in which no two of its rows agree. An equality with a constant or an outer column
//! removes a column from the key. A node with an empty key has at most one row.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable, FetchType, Join, JoinType, Limit, LogicalPlan, Operator,
};

use super::order::{conditions_of, tables};
use crate::catalog::columns;
use crate::sql::compat::exact::NARROW_CAST;
use crate::sql::scalar::Op;
use crate::sql::view::condition::{always_fits, factors};
use crate::types::{MergeMode, Schema};

/// The keys of the tables that have one.
#[derive(Default)]
pub(in crate::sql::view) struct Keys(BTreeMap<String, Vec<String>>);

/// The first columns determine the second ones.
type Dependency = (Vec<Column>, Vec<Column>);

impl Keys {
    pub(crate) fn of(schemas: &BTreeMap<&str, &Schema>) -> Keys {
        Keys(schemas.iter().filter_map(|(name, schema)| Some((name.to_string(), row_key(schema)?))).collect())
    }

    /// Whether `plan` has at most one row for each outer row.
    pub(crate) fn is_single(&self, plan: &LogicalPlan) -> bool {
        self.key(plan).is_some_and(|key| key.is_empty())
    }

    /// The positions of the columns in which no two rows of `plan` agree.
    pub(crate) fn positions(&self, plan: &LogicalPlan) -> Option<Vec<usize>> {
        self.key(plan)?.iter().map(|column| plan.schema().maybe_index_of_column(column)).collect()
    }

    /// Whether `plan` ends in groups that its `given` columns do not determine. In doubt, the answer is no.
    pub(crate) fn has_finer_groups(&self, plan: &LogicalPlan, given: &[bool]) -> bool {
        let used = |outputs: &[Expr]| {
            let outputs = outputs.iter().zip(given).filter(|(_, is_given)| **is_given);
            Vec::from_iter(outputs.flat_map(|(output, _)| output.column_refs()).cloned())
        };
        match plan {
            LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => self.has_finer_groups(plan.inputs()[0], given),
            LogicalPlan::Projection(projection) => {
                let used = used(&projection.expr);
                let given = Vec::from_iter(projection.input.schema().columns().iter().map(|one| used.contains(one)));
                self.has_finer_groups(&projection.input, &given)
            }
            LogicalPlan::Distinct(Distinct::All(_)) => {
                self.positions(plan).is_some_and(|key| key.into_iter().any(|at| !given[at]))
            }
            LogicalPlan::Aggregate(groups) if !given[groups.group_expr.len()..].contains(&true) => {
                let known = determined(&used(&groups.group_expr), &self.dependencies(&groups.input));
                groups.group_expr.iter().flat_map(Expr::column_refs).any(|column| !known.contains(column))
            }
            _ => false,
        }
    }

    /// What the keys and the equalities in `plan` imply.
    fn dependencies(&self, plan: &LogicalPlan) -> Vec<Dependency> {
        let conditions = match plan {
            LogicalPlan::Filter(filter) => vec![filter.predicate.clone()],
            LogicalPlan::Join(join) => conditions_of(join),
            _ => return Vec::from_iter(self.key(plan).map(|key| (key, plan.schema().columns()))),
        };
        let below = plan.inputs().into_iter().flat_map(|input| self.dependencies(input));
        below.chain(equated(conditions, plan.schema())).collect()
    }

    fn key(&self, plan: &LogicalPlan) -> Option<Vec<Column>> {
        let columns = plan.schema().columns();
        let named = |name: &String| columns.iter().find(|column| column.name == *name).cloned();
        match plan {
            LogicalPlan::TableScan(scan) => self.0.get(scan.table_name.table())?.iter().map(named).collect(),
            LogicalPlan::Limit(limit) if matches!(row_limit(limit), Some(0 | 1)) => Some(Vec::new()),
            LogicalPlan::Limit(_) | LogicalPlan::Sort(_) => self.key(plan.inputs()[0]),
            LogicalPlan::Distinct(Distinct::All(input)) => self.key(input).or(Some(columns)),
            LogicalPlan::SubqueryAlias(alias) => {
                let renamed = |column| columns.get(alias.input.schema().maybe_index_of_column(&column)?).cloned();
                self.key(&alias.input)?.into_iter().map(renamed).collect()
            }
            LogicalPlan::Projection(projection) => {
                let selected = |column: Column| {
                    let shows_it = |output: &Expr| shown(output, projection.input.schema()) == Some(&column);
                    columns.get(projection.expr.iter().position(shows_it)?).cloned()
                };
                self.key(&projection.input)?.into_iter().map(selected).collect()
            }
            LogicalPlan::Aggregate(groups) if !matches!(groups.group_expr[..], [Expr::GroupingSet(_)]) => {
                Some(columns[..columns.len() - groups.aggr_expr.len()].to_vec())
            }
            LogicalPlan::Filter(filter) => self.key_of_inner(&filter.input, vec![filter.predicate.clone()]),
            LogicalPlan::Join(join) => match join.join_type {
                JoinType::Inner => self.key_of_inner(plan, Vec::new()),
                JoinType::Left => self.key_of_outer(join, &join.left, &join.right),
                JoinType::Right => self.key_of_outer(join, &join.right, &join.left),
                _ => None,
            },
            _ => None,
        }
    }

    /// The key of the rows of `plan` that pass `conditions`. It may have inner joins at its top.
    fn key_of_inner(&self, plan: &LogicalPlan, mut conditions: Vec<Expr>) -> Option<Vec<Column>> {
        let mut key = Vec::new();
        let mut dependencies = Vec::new();
        for table in tables(plan, &mut conditions) {
            let own = self.key(table)?;
            key.extend(own.clone());
            dependencies.push((own, table.schema().columns()));
        }
        dependencies.extend(equated(conditions, plan.schema()));

        for at in (0..key.len()).rev() {
            let column = key.remove(at);
            if !determined(&key, &dependencies).contains(&column) {
                key.insert(at, column);
            }
        }
        Some(key)
    }

    /// The key of `kept`, if each of its rows has at most one match.
    fn key_of_outer(&self, join: &Join, kept: &LogicalPlan, padded: &LogicalPlan) -> Option<Vec<Column>> {
        let known = determined(&kept.schema().columns(), &equated(conditions_of(join), &join.schema));
        if self.key(padded)?.iter().all(|column| known.contains(column)) { self.key(kept) } else { None }
    }
}

/// The columns that tell the visible rows of a table or view apart. They may be hidden.
pub(crate) fn row_key(schema: &Schema) -> Option<Vec<String>> {
    if schema.options().merge_mode == MergeMode::Append {
        return None;
    }
    let names = schema.key().into_iter().map(|at| schema.columns()[at].name.clone());
    Some(names.filter(|name| name != columns::PART && name != columns::VALUE).collect())
}

/// The `n` of a plain `LIMIT n`.
pub(super) fn row_limit(limit: &Limit) -> Option<usize> {
    match limit.get_fetch_type() {
        Ok(FetchType::Literal(rows)) if limit.skip.is_none() => rows,
        _ => None,
    }
}

fn equated(conditions: Vec<Expr>, schema: &DFSchema) -> Vec<Dependency> {
    let mut dependencies = Vec::new();
    for condition in conditions.into_iter().flat_map(factors) {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = &condition else { continue };
        for (one, other) in [(left, right), (right, left)] {
            if let Some(column) = shown(one, schema)
                && !other.is_volatile()
            {
                dependencies.push((other.column_refs().into_iter().cloned().collect(), vec![column.clone()]));
            }
        }
    }
    dependencies
}

/// All columns that `given` determines.
fn determined(given: &[Column], dependencies: &[Dependency]) -> BTreeSet<Column> {
    let mut known: BTreeSet<Column> = given.iter().cloned().collect();
    let mut waiting: Vec<&Dependency> = dependencies.iter().collect();
    while let Some(at) = waiting.iter().position(|(from, _)| from.iter().all(|column| known.contains(column))) {
        known.extend(waiting.swap_remove(at).1.iter().cloned());
    }
    known
}

/// The column that `expr` shows without merging any of its values.
fn shown<'a>(expr: &'a Expr, schema: &DFSchema) -> Option<&'a Column> {
    let operand = match expr {
        Expr::Column(column) => return Some(column),
        Expr::Alias(alias) => &*alias.expr,
        Expr::Cast(cast) => &*cast.expr,
        Expr::ScalarFunction(call) if call.name() == NARROW_CAST => call.args.first()?,
        _ => match Op::of(expr)? {
            (Op::Convert(_), [operand]) => operand,
            _ => return None,
        },
    };
    let from = operand.get_type(schema).ok()?;
    let to = expr.get_type(schema).ok()?;
    let keeps_values = match (&from, &to) {
        (DataType::Timestamp(from, None), DataType::Timestamp(to, None)) => from <= to,
        (DataType::Timestamp(from, _), DataType::Timestamp(to, _)) if Op::of(expr).is_some() => from <= to,
        (DataType::Date32, DataType::Timestamp(_, None)) => true,
        _ => from == to || always_fits(&from, &to),
    };
    if keeps_values { shown(operand, schema) } else { None }
}
