//! Copies a filter on a join key to the other side: `a.k = b.k AND a.k < 5` also gives `b.k < 5`.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::fallible::can_fail;
use super::graph::{Graph, Input, Term};
use crate::error::Result;
use crate::sql::error::invalid;
use crate::sql::tree::Tree;
use crate::sql::view::plan::Walk;
use crate::sql::view::stages::{Leg, Select};

impl Walk<'_> {
    /// Returns whether an input has a new filter.
    pub(super) fn transfer_filters(&mut self, graph: &mut Graph) -> Result<bool> {
        let mut has_new = false;
        for equality in &graph.equalities {
            // A left join keeps its left rows whatever the right side has.
            let sources = if equality.pads { &equality.terms[..1] } else { &equality.terms };
            for from in sources.iter().filter(|from| from.needs & graph.padded == 0) {
                for to in equality.terms.iter().filter(|to| *to != from) {
                    if equality.pads || to.needs & graph.padded == 0 {
                        has_new |= self.transfer(from, to, &mut graph.inputs)?;
                    }
                }
            }
        }
        Ok(has_new)
    }

    fn transfer(&mut self, from: &Term, to: &Term, inputs: &mut [Input]) -> Result<bool> {
        let Some((source, target)) = input_of(from).zip(input_of(to)) else { return Ok(false) };
        let [Leg { select, .. }] = &inputs[source].legs[..] else { return Ok(false) };
        let key = self.written_out(&from.expr, &inputs[source].columns, &select.outputs)?;
        let filters = filters_on(&key, select);

        let mut has_new = false;
        let Input { legs, columns, .. } = &mut inputs[target];
        for filter in filters {
            let filter = replaced(filter, &key, &to.expr)?;
            for Leg { select, .. } in legs.iter_mut() {
                let filter = self.written_out(&filter, columns, &select.outputs)?;
                if !can_fail(&filter, &select.input, self.version.has_int_constants())
                    && !select.filters.contains(&filter)
                {
                    select.filters.push(filter);
                    has_new = true;
                }
            }
        }
        Ok(has_new)
    }
}

/// The only input of `term`.
fn input_of(term: &Term) -> Option<usize> {
    (term.needs.is_power_of_two() && term.expr.any_column_refs()).then_some(term.needs.trailing_zeros() as usize)
}

/// The filters of `select` that depend on `key` alone.
fn filters_on(key: &Expr, select: &Select) -> Vec<Expr> {
    // Equal float keys can differ: -0.0 and 0.0.
    if key.get_type(&select.input).is_ok_and(|of| of.is_floating()) {
        return Vec::new();
    }
    let is_on_key = |filter: &Expr| {
        filter.any_column_refs()
            && replaced(filter.clone(), key, &Expr::default()).is_ok_and(|rest| !rest.any_column_refs())
    };
    select.filters.iter().flat_map(split_conjunction).filter(|filter| is_on_key(filter)).cloned().collect()
}

fn replaced(expr: Expr, old: &Expr, new: &Expr) -> Result<Expr> {
    let replace = |part: Expr| {
        Ok(if part == *old {
            Transformed::new(new.clone(), true, TreeNodeRecursion::Jump)
        } else {
            Transformed::no(part)
        })
    };
    expr.transform_down(replace).data().map_err(invalid)
}
