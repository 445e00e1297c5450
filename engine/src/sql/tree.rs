//! DataFusion's walks over plans and expressions, compiled once.
//!
//! Those walks are generic over their closure, so each caller would compile one again for every kind of node. These
//! pass the closure as `dyn`. [`visit`](super::visit) does the same for syntax trees.
#![expect(clippy::disallowed_methods, reason = "all other code walks through this module")]

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// The methods of [`TreeNode`], under their own names. Import this trait in its place.
pub(crate) trait Tree: TreeNode {
    fn apply<'n>(&'n self, mut each: impl FnMut(&'n Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        TreeNode::apply(self, &mut each as &mut dyn FnMut(&'n Self) -> _)
    }

    fn apply_children<'n>(
        &'n self,
        mut each: impl FnMut(&'n Self) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        TreeNode::apply_children(self, &mut each as &mut dyn FnMut(&'n Self) -> _)
    }

    fn exists(&self, mut each: impl FnMut(&Self) -> Result<bool>) -> Result<bool> {
        TreeNode::exists(self, &mut each as &mut dyn FnMut(&Self) -> _)
    }

    fn map_children(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::map_children(self, &mut each as &mut dyn FnMut(Self) -> _)
    }

    fn transform_down(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::transform_down(self, &mut each as &mut dyn FnMut(Self) -> _)
    }

    fn transform_up(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::transform_up(self, &mut each as &mut dyn FnMut(Self) -> _)
    }
}

impl<T: TreeNode> Tree for T {}

/// The walks of a [`LogicalPlan`]. Its *nodes* include those of its subqueries.
pub(crate) trait PlanTree: Sized {
    fn each_expression(&self, each: impl FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;
    fn each_subquery(&self, each: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;
    fn each_node(&self, each: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;
    fn rewrite_expressions(self, each: impl FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<Self>>;
    fn rewrite_subqueries(self, each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;
    fn rewrite_nodes_down(self, each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;
    fn rewrite_nodes_up(self, each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;
}

impl PlanTree for LogicalPlan {
    fn each_expression(&self, mut each: impl FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        LogicalPlan::apply_expressions(self, &mut each as &mut dyn FnMut(&Expr) -> _)
    }

    fn each_subquery(&self, mut each: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        LogicalPlan::apply_subqueries(self, &mut each as &mut dyn FnMut(&Self) -> _)
    }

    fn each_node(&self, mut each: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        LogicalPlan::apply_with_subqueries(self, &mut each as &mut dyn FnMut(&Self) -> _)
    }

    fn rewrite_expressions(self, mut each: impl FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<Self>> {
        LogicalPlan::map_expressions(self, &mut each as &mut dyn FnMut(Expr) -> _)
    }

    fn rewrite_subqueries(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        LogicalPlan::map_subqueries(self, &mut each as &mut dyn FnMut(Self) -> _)
    }

    fn rewrite_nodes_down(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        LogicalPlan::transform_down_with_subqueries(self, &mut each as &mut dyn FnMut(Self) -> _)
    }

    fn rewrite_nodes_up(self, mut each: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        LogicalPlan::transform_up_with_subqueries(self, &mut each as &mut dyn FnMut(Self) -> _)
    }
}
