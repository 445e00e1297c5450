//! Bounds the lists of columns in a query.
//!
//! DataFusion searches a list from its start for each of its members, so a list takes time by the square of its length. Wildcards
//! can double a list in each subquery. The lengths are therefore worked out from the syntax tree, before anything expands them.
//!
//! The bound covers SELECT, VALUES, GROUP BY, ORDER BY, DISTINCT ON, the keys of a window, and the calls of aggregate
//! and window functions. Each list counts by the square of its length, and a statement may have the equal of four of
//! the longest lists.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::error::Result;
use datafusion::sql::sqlparser::ast::{
    self, Distinct, Expr, GroupByExpr, NamedWindowExpr, OrderByKind, PipeOperator, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, SetQuantifier, TableFactor, TableWithJoins, Visitor, WindowSpec,
    WindowType,
};

use crate::error::Invalid;
use crate::sql::compat::exact::refused;
use crate::sql::parser::fold;
use crate::sql::visit::{folded_name, visit};
use crate::sql::{Planner, Tables};

/// How many columns a list can have beyond those of the widest table. So a query can read every table, and update all of one.
const MORE_COLUMNS: usize = 4_096;
/// All lists of a statement may take as long as this many lists of the greatest length.
const LONGEST_LISTS: usize = 4;

/// Fails if the lists of `query` over `tables` are too long.
pub(super) fn check(query: &ast::Query, tables: &Tables, planner: &Planner) -> Result<()> {
    let widths = BTreeMap::from_iter(tables.iter().map(|(name, table)| (name.clone(), table.schema().fields().len())));
    let limit = MORE_COLUMNS + widths.values().max().unwrap_or(&0);
    let mut lists = Lists {
        planner,
        widths,
        names: BTreeMap::new(),
        results: BTreeMap::new(),
        calls: Vec::new(),
        longest: 0,
        squares: 0,
    };
    let _ = visit(query, &mut lists);

    let message = if lists.longest > limit {
        format!(
            "a list of the query has {} columns, and the limit is {limit}: {MORE_COLUMNS} more than its widest table",
            lists.longest
        )
    } else if lists.squares > LONGEST_LISTS * limit * limit {
        format!(
            "the query has too many long lists of columns, the longest with {}; select fewer columns in its subqueries",
            lists.longest
        )
    } else {
        return Ok(());
    };
    Err(refused(Invalid::QueryTooLarge, message))
}

struct Lists<'a> {
    planner: &'a Planner,
    /// The columns of the tables and of the common table expressions. Of several with one name the widest counts.
    widths: BTreeMap<String, usize>,
    /// The names of the common table expressions, by the address of their query.
    names: BTreeMap<usize, String>,
    /// The columns of the queries that have been visited, by their address.
    results: BTreeMap<usize, usize>,
    /// The aggregates and window functions of each query that is being visited, the innermost last. Each becomes a column.
    calls: Vec<usize>,
    longest: usize,
    /// The sum of the squares of all lengths.
    squares: usize,
}

/// What a FROM clause reads: the name of each relation, if it has one, and the number of its columns.
type Relations = Vec<(Option<String>, usize)>;

impl Visitor for Lists<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(address(&named.query), fold(&named.alias.name));
        }
        self.calls.push(0);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        if let Some(WindowType::WindowSpec(window)) = &call.over {
            self.window(window);
        }
        if let Some(calls) = self.calls.last_mut() {
            *calls += usize::from(call.over.is_some() || self.planner.is_aggregate(&folded_name(&call.name)));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        let calls = self.calls.pop().unwrap_or(0);
        self.add(calls);
        let mut width = self.body(&query.body);
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind) {
            self.add(keys.len());
        }
        for step in &query.pipe_operators {
            width = self.step(step, width);
        }

        self.results.insert(address(query), width);
        if let Some(name) = self.names.remove(&address(query)) {
            let known = self.widths.entry(name).or_default();
            *known = width.max(*known);
        }
        ControlFlow::Continue(())
    }
}

impl Lists<'_> {
    /// Counts a list, and returns its length.
    fn add(&mut self, length: usize) -> usize {
        self.longest = self.longest.max(length);
        self.squares = self.squares.saturating_add(length.saturating_mul(length));
        length
    }

    /// Counts the lists of `body`, without those of its subqueries. Returns the number of its columns.
    fn body(&mut self, body: &SetExpr) -> usize {
        match body {
            SetExpr::Select(select) => self.select(select),
            SetExpr::Query(query) => self.result(query),
            SetExpr::SetOperation { left, right, set_quantifier, .. } => {
                use SetQuantifier::{AllByName, ByName, DistinctByName};
                let (left, right) = (self.body(left), self.body(right));
                match set_quantifier {
                    ByName | AllByName | DistinctByName => left.saturating_add(right),
                    _ => left.max(right),
                }
            }
            SetExpr::Values(values) => self.add(values.rows.iter().map(|row| row.len()).max().unwrap_or(0)),
            _ => 0,
        }
    }

    fn select(&mut self, select: &ast::Select) -> usize {
        if let GroupByExpr::Expressions(keys, _) = &select.group_by {
            self.add(keys.iter().map(|key| if let Expr::Tuple(parts) = key { parts.len() } else { 1 }).sum());
        }
        if let Some(Distinct::On(keys)) = &select.distinct {
            self.add(keys.len());
        }
        self.add(select.named_window.len());
        for named in &select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = &named.1 {
                self.window(window);
            }
        }

        let from = Vec::from_iter(select.from.iter().flat_map(|joined| self.joined(joined)));
        // `FROM t` alone selects all columns.
        self.add(if select.projection.is_empty() { total(&from) } else { selected(&select.projection, &from) })
    }

    /// Counts a step behind `|>`, whose input has `width` columns. Returns the number of its own.
    fn step(&mut self, step: &PipeOperator, width: usize) -> usize {
        let input = vec![(None, width)];
        match step {
            PipeOperator::Select { exprs } => self.add(selected(exprs, &input)),
            PipeOperator::Extend { exprs } => self.add(width.saturating_add(selected(exprs, &input))),
            PipeOperator::Aggregate { full_table_exprs, group_by_expr } => {
                self.add(full_table_exprs.len() + group_by_expr.len())
            }
            PipeOperator::Join(join) => width.saturating_add(total(&self.factor(&join.relation))),
            PipeOperator::OrderBy { exprs } => {
                self.add(exprs.len());
                width
            }
            _ => width,
        }
    }

    fn window(&mut self, window: &WindowSpec) {
        self.add(window.partition_by.len() + window.order_by.len());
    }

    fn joined(&self, joined: &TableWithJoins) -> Relations {
        let factors = std::iter::once(&joined.relation).chain(joined.joins.iter().map(|join| &join.relation));
        factors.flat_map(|factor| self.factor(factor)).collect()
    }

    fn factor(&self, factor: &TableFactor) -> Relations {
        let named = |alias: &Option<ast::TableAlias>| alias.as_ref().map(|alias| fold(&alias.name));
        match factor {
            TableFactor::Table { name, alias, .. } => {
                let name = folded_name(name);
                let width = self.widths.get(&name).copied().unwrap_or(1);
                vec![(named(alias).or(Some(name)), width)]
            }
            TableFactor::Derived { subquery, alias, .. } => vec![(named(alias), self.result(subquery))],
            TableFactor::NestedJoin { table_with_joins, alias: None } => self.joined(table_with_joins),
            TableFactor::NestedJoin { table_with_joins, alias } => {
                vec![(named(alias), total(&self.joined(table_with_joins)))]
            }
            TableFactor::UNNEST { alias, array_exprs, .. } => vec![(named(alias), array_exprs.len())],
            _ => vec![(None, 1)],
        }
    }

    fn result(&self, query: &ast::Query) -> usize {
        self.results.get(&address(query)).copied().expect("a subquery is visited before its query ends")
    }
}

/// The most columns that `items` select from `from`.
fn selected(items: &[SelectItem], from: &Relations) -> usize {
    let all = total(from);
    let width = |item: &SelectItem| match item {
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _) => {
            let table = Some(folded_name(table));
            from.iter().find(|(name, _)| *name == table).map_or(all, |(_, width)| *width)
        }
        SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => all,
        _ => 1,
    };
    items.iter().map(width).fold(0, usize::saturating_add)
}

fn total(from: &Relations) -> usize {
    from.iter().map(|(_, width)| *width).fold(0, usize::saturating_add)
}

fn address(query: &ast::Query) -> usize {
    std::ptr::from_ref(query).addr()
}
