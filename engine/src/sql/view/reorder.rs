//! Orders the joins of a view so that filters and subqueries apply before the large tables meet.
//!
//! 1. The conditions of the written joins move to where they run first. Subqueries are joins by now.
//! 2. Joins that read each other are taken apart into a [`graph`] of inputs, equalities and filters.
//! 3. [`search`] looks for a tree of joins that stores fewer rows, by the [`guess`]es for the inputs.
//! 4. A filter on a join key is copied to the other side, see [`transfer`].
//! 5. If either step has found something, the joins are rebuilt. Their number stays the same.
//!
//! The written order is that of the FROM clause, with each table postponed until it has an equality with those before
//! it. So `FROM a, b, c WHERE a.x = c.x AND b.y = c.y` joins `a` with `c`, and then with `b`. That order stays if:
//!
//! * no other order is estimated to save more than a fifth of the rows that pass between joins;
//! * a key or a condition between tables can fail, such as `a.n / b.n > 1`;
//! * `PARTITION ON COLUMNS` names a key that only the last written join has.
//!
//! No join moves into or out of an aggregate, a UNION, a top-N, or the padded side of an outer join.
//!
//! The result depends only on the query and on the keys of its tables. An expression that [can fail](fallible) sees no
//! row that the written order hides from it. Any change here, also of a guess, needs a new plan version.

mod fallible;
mod graph;
mod guess;
mod search;
mod transfer;

use std::sync::Arc;

use datafusion::common::DFSchema;

use self::graph::{Graph, Tree};
use super::join::Pairing;
use super::plan::{Walk, column, unqualified};
use super::stages::{Feeder, Leg, Select, Stage, Work};
use crate::error::{Error, Invalid, Result};

impl Walk<'_> {
    /// Turns the join `stage` into a [`Pairing`] with the same rows.
    pub(super) fn with_ordered_joins(&mut self, mut stage: Stage) -> Result<Stage> {
        self.sort_conditions(&mut stage)?;
        let Work::Pairing(pairing) = &stage.work else { return Ok(stage) };
        if !self.version.reorders_joins() {
            return Ok(stage);
        }

        let (mut graph, written, outputs) = Graph::of(self, &stage, pairing)?;
        let cheaper = search::cheaper(&graph, &written);
        let has_new_filters = self.transfer_filters(&mut graph)?;
        if (cheaper.is_some() || has_new_filters)
            && let Tree::Join(sides) = cheaper.unwrap_or(written)
        {
            stage = join_of(&graph, &sides)?;
            stage.select.outputs = outputs;
        }
        Ok(stage)
    }

    /// Sorts the conditions of a join, and of the joins below it that can change places with it.
    fn sort_conditions(&mut self, stage: &mut Stage) -> Result<()> {
        let Work::Join(join) = &stage.work else { return Ok(()) };
        let pairing = self.pairing(join.clone(), &mut stage.legs, &mut stage.select)?;
        let (left, right) = stage.legs.split_at_mut(pairing.left_legs);
        for side in [left, right].into_iter().take(if pairing.pads { 1 } else { 2 }) {
            if let [Leg { feeder: Feeder::Stage(below), select }] = side
                && matches!(below.work, Work::Join(_))
            {
                self.push_filters(select, below)?;
                self.sort_conditions(below)?;
            }
        }
        stage.work = Work::Pairing(pairing);
        Ok(())
    }
}

/// The stage that joins two trees. It selects all their columns, and its reader removes the unused ones.
fn join_of(graph: &Graph, [left, right]: &[Tree; 2]) -> Result<Stage> {
    let step = graph.step(left.inputs(), right.inputs());
    let step = step.ok_or_else(|| Error::invalid(Invalid::Unsupported, "the view's joins cannot be reordered"))?;
    let (mut legs, left) = side_of(graph, left)?;
    let (right_legs, right) = side_of(graph, right)?;
    let left_legs = legs.len();
    legs.extend(right_legs);

    let mut select = all_of(unqualified(left.fields().iter().chain(right.fields()).cloned().collect())?);
    select.filters = step.filters.iter().map(|at| graph.filters[*at].term.expr.clone()).collect();
    let keys = [0, 1].map(|side| step.keys.iter().map(|(_, terms)| terms[side].expr.clone()).collect());
    let pads = step.pads;
    let pairing = Pairing { left_legs, sides: [left, right], keys, unique: [None, None], keeps_left: pads, pads };
    Ok(Stage { legs, work: Work::Pairing(pairing), select })
}

/// The legs that give the rows of `tree`, and their columns.
fn side_of(graph: &Graph, tree: &Tree) -> Result<(Vec<Leg>, Arc<DFSchema>)> {
    match tree {
        Tree::Input(at) => Ok((graph.inputs[*at].legs.clone(), graph.inputs[*at].columns.clone())),
        Tree::Join(sides) => {
            let stage = Box::new(join_of(graph, sides)?);
            let columns = stage.select.input.clone();
            Ok((vec![Leg { feeder: Feeder::Stage(stage), select: all_of(columns.clone()) }], columns))
        }
    }
}

fn all_of(input: Arc<DFSchema>) -> Select {
    let outputs = input.fields().iter().map(|field| column(field.name())).collect();
    Select { input, filters: Vec::new(), outputs }
}
