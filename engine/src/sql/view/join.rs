//! Plans a join of a view: finds its key, and moves each other condition to the place where it runs first.

use std::mem::take;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{self as logical, BinaryExpr, Case, Expr, ExprSchemable, JoinType, lit};

use super::condition::{factors, implied};
use super::plan::{Walk, column, unqualified};
use super::refuse::unsupported;
use super::stages::{Leg, Relation, Select, Stage, Work, key_types, shown_keys, types_of};
use super::{KeyedPlan, Operator};
use crate::error::Result;
use crate::sql::tree::Tree;

/// A join whose conditions are not sorted yet.
#[derive(Clone)]
pub(super) struct Join {
    left_legs: usize,
    left_columns: usize,
    keeps_left: bool,
    /// See [`Pairing::unique`].
    unique: [Option<Vec<usize>>; 2],
    /// Over the columns of both sides.
    on: Vec<Expr>,
}

/// A join whose other conditions have moved to its legs and to its select. Arrays have the left side first.
#[derive(Clone)]
pub(super) struct Pairing {
    pub left_legs: usize,
    pub sides: [Arc<DFSchema>; 2],
    pub keys: [Vec<Expr>; 2],
    /// The positions of the columns that tell the rows of a side apart, if they are known.
    pub unique: [Option<Vec<usize>>; 2],
    /// Whether it is written as a left join.
    pub keeps_left: bool,
    /// Whether a padded row can pass the filters.
    pub pads: bool,
}

/// The conditions of a join, by where they run. Arrays have the left side first.
#[derive(Default)]
struct Conditions {
    keys: [Vec<Expr>; 2],
    of_rows: [Vec<Expr>; 2],
    /// A left row that fails one of these stays, and matches nothing.
    of_matching: Vec<Expr>,
    of_pairs: Vec<Expr>,
}

impl Walk<'_> {
    pub(super) fn join(&mut self, join: &logical::Join) -> Result<Relation> {
        let keeps_left = match join.join_type {
            JoinType::Inner => false,
            JoinType::Left => true,
            JoinType::Full => {
                return Err(unsupported(
                    "FULL JOIN",
                    "write a UNION ALL of the LEFT JOIN and the right side's rows that have no match",
                ));
            }
            _ => return Err(unsupported("a SEMI or ANTI JOIN", "write EXISTS or NOT EXISTS")),
        };
        let mut legs = self.legs(&join.left)?;
        let left_legs = legs.len();
        legs.extend(self.legs(&join.right)?);

        let select = Select::of_stored(&join.schema)?;
        let left_columns = join.left.schema().fields().len();
        let (left, right) = select.outputs.split_at(left_columns);
        let mut on = self.all_written_out(join.filter.as_slice(), &join.schema, &select.outputs)?;
        for (a, b) in &join.on {
            on.push(self.written_out(a, join.left.schema(), left)?.eq(self.written_out(
                b,
                join.right.schema(),
                right,
            )?));
        }
        let unique = [self.keys.positions(&join.left), self.keys.positions(&join.right)];
        let work = Work::Join(Join { left_legs, left_columns, keeps_left, unique, on });
        Ok(Relation::Stage(Stage { legs, work, select }))
    }

    /// Sorts the conditions of `join` and the filters of its `select`.
    pub(super) fn pairing(&mut self, join: Join, legs: &mut [Leg], select: &mut Select) -> Result<Pairing> {
        let Join { left_legs, left_columns, keeps_left, unique, on } = join;
        let (left, right) = select.input.fields().split_at(left_columns);
        let sides = [unqualified(left.into())?, unqualified(right.into())?];

        let splits_or = self.version.splits_or();
        let mut conditions = Conditions::default();
        for (all, is_on) in [(on, true), (take(&mut select.filters), false)] {
            for condition in all.into_iter().flat_map(split_conjunction_owned) {
                let is_of_pairs = side_of(&condition, &sides).is_none();
                for part in if splits_or && is_of_pairs { factors(condition) } else { vec![condition] } {
                    conditions.add(part, &sides, keeps_left, is_on)?;
                }
            }
        }
        let Conditions { mut keys, mut of_rows, of_matching, mut of_pairs } = conditions;

        // Without padded rows, WHERE can run before the expressions of the right side, and guard them.
        let pads = keeps_left && !of_pairs.iter().any(|filter| self.rejects_padding(filter, &select.input, &sides[1]));
        if keeps_left && !pads {
            let is_of_right = |filter: &mut Expr| filter.column_refs().into_iter().all(|one| sides[1].has_column(one));
            of_rows[1].extend(of_pairs.extract_if(.., is_of_right));
        }

        // A row that no branch of an OR wants is not stored. But a right row may be needed to prevent a padded one.
        if splits_or {
            for (filters, side) in of_rows.iter_mut().zip(&sides).take(if pads { 1 } else { 2 }) {
                filters.extend(of_pairs.iter().filter_map(|filter| implied(filter, side)));
            }
        }

        // A side with at most one row needs no equality.
        if keys[0].is_empty() && unique.iter().flatten().any(Vec::is_empty) {
            keys = [vec![lit(true)], vec![lit(true)]];
        }
        let Some(first) = keys[0].first_mut() else {
            let instead = "equalities must link all tables, as in ON a.k = b.k, unless one side is an aggregate without GROUP BY. Otherwise, join them where you SELECT from the view";
            return Err(unsupported("a JOIN without an equality, or a CROSS JOIN,", instead));
        };
        if let Some(matches) = of_matching.into_iter().reduce(Expr::and) {
            *first = Expr::Case(Case::new(None, vec![(Box::new(matches), Box::new(take(first)))], None));
        }
        let types = key_types(&mut keys[0], &sides[0])?;
        if key_types(&mut keys[1], &sides[1])? != types {
            return Err(unsupported("a JOIN on columns of these two types", "CAST both to one type"));
        }

        select.filters = of_pairs;
        for (number, Leg { select: leg, .. }) in legs.iter_mut().enumerate() {
            let side = usize::from(number >= left_legs);
            leg.cast_to(types_of(&sides[side]))?;
            for filter in &of_rows[side] {
                self.restrict(leg, filter, &sides[side])?;
            }
        }
        Ok(Pairing { left_legs, sides, keys, unique, keeps_left, pads })
    }

    pub(super) fn finish_join(&mut self, pairing: Pairing, legs: &mut [Leg], mut select: Select) -> Result<KeyedPlan> {
        let Pairing { left_legs, sides, mut keys, keeps_left, pads, .. } = pairing;
        let types = key_types(&mut keys[0], &sides[0])?;
        let left_columns = select.prune(&[])?.partition_point(|at| *at < sides[0].fields().len());
        let kept: Vec<Expr> = select.input.fields().iter().map(|field| column(field.name())).collect();
        let kept = [&kept[..left_columns], &kept[left_columns..]];
        for (number, Leg { select: leg, .. }) in legs.iter_mut().enumerate() {
            let side = usize::from(number >= left_legs);
            leg.outputs = self.all_written_out(&[&keys[side], kept[side]].concat(), &sides[side], &leg.outputs)?;
        }

        // The right key is NULL in a padded row.
        let shown_keys = shown_keys(&types, if keeps_left { &keys[..1] } else { &keys }, &select.outputs);
        let operator = Operator::Join { left_legs, left_columns, keeps_left: pads };
        Ok(KeyedPlan { operator, keys: types, shown_keys, result: self.planned(select)? })
    }

    /// Whether `filter` cannot hold if all columns of `right` are NULL.
    fn rejects_padding(&self, filter: &Expr, pair: &Arc<DFSchema>, right: &DFSchema) -> bool {
        if !self.version.drops_rejected_padding() {
            return false;
        }
        let padded = filter.clone().transform_up(|part| match &part {
            Expr::Column(one) if right.has_column(one) => {
                Ok(Transformed::yes(lit(ScalarValue::try_from(part.get_type(right)?)?)))
            }
            _ => Ok(Transformed::no(part)),
        });
        let value = padded.ok().and_then(|padded| self.simplified(padded.data, pair).ok());
        matches!(value, Some(Expr::Literal(ScalarValue::Null | ScalarValue::Boolean(None | Some(false)), _)))
    }
}

/// The first side that has all columns of `expr`.
fn side_of(expr: &Expr, sides: &[Arc<DFSchema>; 2]) -> Option<usize> {
    let columns = expr.column_refs();
    sides.iter().position(|side| columns.iter().all(|column| side.has_column(column)))
}

impl Conditions {
    /// `is_on`: the condition is from ON, and not from WHERE. That matters only in a left join.
    fn add(&mut self, condition: Expr, sides: &[Arc<DFSchema>; 2], keeps_left: bool, is_on: bool) -> Result<()> {
        let side_of = |expr: &Expr| side_of(expr, sides);
        let key = match &condition {
            Expr::BinaryExpr(BinaryExpr { left, op: logical::Operator::Eq, right }) => {
                side_of(left).zip(side_of(right)).map(|(a, b)| [(a, left.clone()), (b, right.clone())])
            }
            _ => None,
        };
        match (side_of(&condition), key) {
            (Some(0), _) if keeps_left && is_on => self.of_matching.push(condition),
            (Some(0), _) => self.of_rows[0].push(condition),
            // WHERE sees the NULLs of a padded row.
            _ if keeps_left && !is_on => self.of_pairs.push(condition),
            (Some(_), _) => self.of_rows[1].push(condition),
            (None, Some(key)) => key.into_iter().for_each(|(side, expr)| self.keys[side].push(*expr)),
            (None, None) if keeps_left => {
                let what = format!("the condition {} in the ON of an outer join", condition.human_display());
                return Err(unsupported(
                    what,
                    "only equalities can compare its two sides. Write the inner join with this condition in a WITH query, and LEFT JOIN that on the key of the kept table",
                ));
            }
            (None, None) => self.of_pairs.push(condition),
        }
        Ok(())
    }
}
