//! Walks syntax trees through one dynamic visitor.
//!
//! sqlparser's walk is generic, so each visitor and each closure would compile its own copy for hundreds of node types.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

use super::parser::fold;
use super::{Insert, Source};

/// The only visitor that the walk is compiled for.
struct Erased<'a>(&'a mut dyn Visitor<Break = ()>);

/// The same for a walk that changes the tree.
struct ErasedMut<'a>(&'a mut dyn VisitorMut<Break = ()>);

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

        impl VisitorMut for ErasedMut<'_> {
            type Break = ();

            $($(fn $method(&mut self, node: &mut $node) -> ControlFlow<()> {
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

/// As [`VisitMut::visit`].
pub(crate) fn visit_mut(tree: &mut impl VisitMut, visitor: &mut dyn VisitorMut<Break = ()>) {
    let _ = tree.visit(&mut ErasedMut(visitor));
}

impl super::Statement {
    /// Walks the queries and expressions that the statement evaluates over rows, until `visitor` breaks.
    pub fn visit(&self, visitor: &mut dyn Visitor<Break = ()>) -> ControlFlow<()> {
        let visitor = &mut Erased(visitor);
        match self {
            Self::Query(query) | Self::Insert(Insert { source: Source::Query(query), .. }) => query.visit(visitor),
            Self::CreateView(view) | Self::ReplaceView(view) => view.query.visit(visitor),
            Self::Explain(statement) => statement.visit(visitor),
            Self::Insert(Insert { source: Source::Values(values), .. }) => {
                values.cells().flatten().try_for_each(|cell| cell.visit(visitor))
            }
            Self::Change(change) => {
                let values = change.set.iter().flatten().map(|(_, value)| value);
                values.chain(&change.selection).try_for_each(|expr| expr.visit(visitor))
            }
            _ => ControlFlow::Continue(()),
        }
    }

    /// The names after FROM and JOIN, in their order. WITH queries and table functions are among them.
    pub fn relations(&self) -> Vec<String> {
        let mut names = Vec::new();
        let _ = self.visit(&mut Each::<ObjectName>(&mut |name| {
            names.push(folded_name(name));
            ControlFlow::Continue(())
        }));
        names
    }
}

/// `name` or `schema.name`, as the planner looks it up.
pub(super) fn folded_name(name: &ObjectName) -> String {
    let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(fold).collect();
    parts[parts.len().saturating_sub(2)..].join(".")
}

/// Follows the WITH queries that are visible during a walk.
///
/// For each open query, it has the names of its WITH queries, and how many of its subqueries have ended. The WITH queries
/// are the first of those, and each hides a table only after its own end.
#[derive(Default)]
pub(super) struct WithScopes(Vec<(Vec<String>, usize)>);

impl WithScopes {
    pub(crate) fn enter(&mut self, query: &Query) {
        let defined = query.with.iter().flat_map(|with| &with.cte_tables);
        self.0.push((defined.map(|with| fold(&with.alias.name)).collect(), 0));
    }

    pub(crate) fn leave(&mut self) {
        self.0.pop();
        if let Some((_, ended)) = self.0.last_mut() {
            *ended += 1;
        }
    }

    pub(crate) fn hides(&self, table: &str) -> bool {
        self.0.iter().any(|(defined, ended)| defined.iter().take(*ended).any(|one| one == table))
    }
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
