//! Two equal projections in a row are both computed.
//!
//! DataFusion 55 (`optimize_projections`, the fast path of `merge_consecutive_projections_one_level`) drops a projection whose
//! expressions equal those of the projection above it. That is wrong if it redefines a column that it reads: of two `n + 2 AS n`
//! one is lost. The upper one may also become equal only when it is merged with a third.
//!
//! So each projection that redefines a column, below another projection, gets an inner alias that no other has:
//! `n + 2 AS __redefined_1 AS n`. The rule then merges by substitution, which drops inner aliases.

use datafusion::common::alias::AliasGenerator;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::expr::Alias;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::tree::{PlanTree, Tree};

const MARK: &str = "__redefined";

/// DataFusion's rule `optimize_projections`, which drops no projection that computes something.
#[derive(Debug)]
pub(super) struct KeepProjections(pub(super) Rule);

impl OptimizerRule for KeepProjections {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let marked = plan.rewrite_nodes_up(|plan| match &plan {
            LogicalPlan::Projection(upper) if matches!(*upper.input, LogicalPlan::Projection(_)) => {
                plan.map_children(|lower| Ok(mark(lower, config.alias_generator())))
            }
            _ => Ok(Transformed::no(plan)),
        })?;
        marked.transform_data(|plan| self.0.rewrite(plan, config))
    }
}

fn mark(plan: LogicalPlan, aliases: &AliasGenerator) -> Transformed<LogicalPlan> {
    let LogicalPlan::Projection(mut projection) = plan else { return Transformed::no(plan) };
    let Some(at) = redefined(&projection).filter(|_| !projection.expr.iter().any(is_marked)) else {
        return Transformed::no(LogicalPlan::Projection(projection));
    };
    let (relation, field) = projection.schema.qualified_field(at);
    let mut alias = match std::mem::take(&mut projection.expr[at]) {
        Expr::Alias(alias) => alias,
        expr => Alias::new(expr, relation.cloned(), field.name()),
    };
    *alias.expr = Expr::Alias(Alias::new(std::mem::take(&mut *alias.expr), None::<&str>, aliases.next(MARK)));
    projection.expr[at] = Expr::Alias(alias);
    Transformed::yes(LogicalPlan::Projection(projection))
}

/// The position of an output that has the name of a column which `projection` reads, and is not that column.
fn redefined(projection: &Projection) -> Option<usize> {
    let is_read = |name: &str| {
        let names_it = |part: &Expr| Ok(matches!(part, Expr::Column(column) if column.name == name));
        projection.expr.iter().any(|expr| expr.exists(names_it).unwrap_or(true))
    };
    let mut outputs = projection.expr.iter().zip(projection.schema.fields());
    outputs.position(|(expr, field)| !matches!(expr, Expr::Column(_)) && is_read(field.name()))
}

fn is_marked(expr: &Expr) -> bool {
    matches!(expr, Expr::Alias(outer) if matches!(&*outer.expr, Expr::Alias(inner) if inner.name.starts_with(MARK)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::logical_expr::{LogicalPlanBuilder, col, lit};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::optimize_projections::OptimizeProjections;

    use super::*;

    #[test]
    fn datafusion_still_drops_one_of_two_equal_projections() {
        let additions = |rule: &dyn OptimizerRule| {
            let add = || [(col("column1") + lit(2)).alias("column1")];
            let rows = LogicalPlanBuilder::values(vec![vec![lit(10)]]).unwrap();
            let plan = rows.project(add()).unwrap().project(add()).unwrap().build().unwrap();
            rule.rewrite(plan, &OptimizerContext::new()).unwrap().data.to_string().matches('+').count()
        };
        assert_eq!(additions(&OptimizeProjections::new()), 1, "DataFusion keeps both now: remove this module");
        assert_eq!(additions(&KeepProjections(Arc::new(OptimizeProjections::new()))), 2);
    }
}
