//! Walks syntax trees through one dynamic visitor.
//!
//! sqlparser's walk is generic, so each visitor and each closure would compile its own copy for hundreds of node types.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, Visit, VisitMut, Visitor,
};

/// The only visitor that the walk is compiled for.
struct Erased<'a>(&'a mut dyn Visitor<Break = ()>);

/// Keeps the value that `visitor` breaks with.
struct Keeping<'a, V: Visitor> {
    visitor: &'a mut V,
    broke: Option<V::Break>,
}

macro_rules! forward {
    ($($node:ty: $($method:ident),+;)+) => {
        impl Visitor for Erased<'_> {
            type Break = ();

            $($(fn $method(&mut self, node: &$node) -> ControlFlow<()> {
                self.0.$method(node)
            })+)+
        }

        impl<V: Visitor> Visitor for Keeping<'_, V> {
            type Break = ();

            $($(fn $method(&mut self, node: &$node) -> ControlFlow<()> {
                self.visitor.$method(node).map_break(|value| self.broke = Some(value))
            })+)+
        }
    };
}

forward! {
    Statement: pre_visit_statement, post_visit_statement;
    Query: pre_visit_query, post_visit_query;
    Select: pre_visit_select, post_visit_select;
    TableFactor: pre_visit_table_factor, post_visit_table_factor;
    ObjectName: pre_visit_relation, post_visit_relation;
    Expr: pre_visit_expr, post_visit_expr;
    ValueWithSpan: pre_visit_value, post_visit_value;
}

/// As [`Visit::visit`].
pub(crate) fn visit<V: Visitor>(tree: &impl Visit, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut keeping = Keeping { visitor, broke: None };
    let _ = tree.visit(&mut Erased(&mut keeping));
    keeping.broke.map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

/// Calls a function for each node of one type.
struct Each<'a, Node>(&'a mut dyn FnMut(&Node) -> ControlFlow<()>);

impl Visitor for Each<'_, Expr> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0(expr)
    }
}

impl Visitor for Each<'_, ObjectName> {
    type Break = ();

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        self.0(name)
    }
}

/// As [`ast::visit_expressions`].
pub(crate) fn visit_expressions(tree: &impl Visit, mut each: impl FnMut(&Expr) -> ControlFlow<()>) -> ControlFlow<()> {
    tree.visit(&mut Erased(&mut Each::<Expr>(&mut each)))
}

/// As [`ast::visit_relations`].
pub(crate) fn visit_relations(
    tree: &impl Visit,
    mut each: impl FnMut(&ObjectName) -> ControlFlow<()>,
) -> ControlFlow<()> {
    tree.visit(&mut Erased(&mut Each::<ObjectName>(&mut each)))
}

/// As [`ast::visit_expressions_mut`].
pub(crate) fn visit_expressions_mut(
    tree: &mut impl VisitMut,
    mut each: impl FnMut(&mut Expr) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let each: &mut dyn FnMut(&mut Expr) -> ControlFlow<()> = &mut each;
    ast::visit_expressions_mut(tree, each)
}
