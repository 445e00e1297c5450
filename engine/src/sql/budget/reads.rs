//! Counts the copies that DataFusion makes while it builds a plan: of common table expressions, and of group keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::error::{DataFusionError, Result};
use datafusion::sql::sqlparser::ast::{self, Expr, GroupByExpr, SelectItem, Value, Visitor};

use super::{COPIES, PLAN_NODE, too_large};
use crate::error::Invalid;
use crate::sql::compat::exact::refused;
use crate::sql::parser::fold;
use crate::sql::visit::{visit, visit_expressions};

/// The most grouping sets of one GROUP BY. PostgreSQL has the same limit.
const GROUPING_SETS: u64 = 4_096;
/// The most different keys in them. DataFusion tells the sets apart by one bit for each key.
const GROUPING_KEYS: usize = 64;
/// A text of this length takes the memory of one operand.
const OPERAND_BYTES: u64 = 100;

/// Fails if `query` has too many copies or grouping sets.
pub(super) fn check(query: &ast::Query) -> Result<()> {
    visit(query, &mut Reads::default()).break_value().map_or(Ok(()), Err)
}

/// Counts the copies in a statement, those of a common table expression as often as it is read.
#[derive(Default)]
struct Reads {
    /// The count so far of each query that is being visited, the innermost last.
    open: Vec<u64>,
    /// The names of the common table expressions, by the address of their query.
    names: BTreeMap<usize, String>,
    /// The count of each name. Of several with one name the largest counts.
    counts: BTreeMap<String, u64>,
}

impl Reads {
    fn add(&mut self, copies: u64) -> ControlFlow<DataFusionError> {
        let Some(count) = self.open.last_mut() else { return ControlFlow::Continue(()) };
        *count = count.saturating_add(copies);
        if *count > COPIES { ControlFlow::Break(too_large()) } else { ControlFlow::Continue(()) }
    }
}

impl Visitor for Reads {
    type Break = DataFusionError;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<DataFusionError> {
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(std::ptr::from_ref::<ast::Query>(&named.query).addr(), fold(&named.alias.name));
        }
        self.open.push(PLAN_NODE);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<DataFusionError> {
        match copied_keys(select) {
            Ok(copies) => self.add(copies),
            Err(err) => ControlFlow::Break(err),
        }
    }

    fn pre_visit_relation(&mut self, relation: &ast::ObjectName) -> ControlFlow<DataFusionError> {
        let name = relation.0.last().and_then(|part| part.as_ident()).map(fold);
        self.add(name.and_then(|name| self.counts.get(&name).copied()).unwrap_or(0))
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<DataFusionError> {
        let count = self.open.pop().unwrap_or(0);
        let Some(name) = self.names.remove(&std::ptr::from_ref(query).addr()) else { return self.add(count) };
        let known = self.counts.entry(name).or_default();
        *known = count.max(*known);
        ControlFlow::Continue(())
    }
}

/// One item of a GROUP BY. The grouping sets of the clause are the product of those of its items.
struct Item<'a> {
    keys: Vec<&'a Expr>,
    sets: u64,
    /// The most of those sets that have one written key.
    sets_of_key: u64,
}

impl Item<'_> {
    fn of(item: &Expr) -> Item<'_> {
        let (lists, sets, sets_of_key) = match item {
            Expr::Cube(lists) => {
                let sets = 2_u64.saturating_pow(u32::try_from(lists.len()).unwrap_or(u32::MAX));
                (lists, sets, sets / 2)
            }
            Expr::Rollup(lists) => (lists, lists.len() as u64 + 1, lists.len() as u64),
            Expr::GroupingSets(lists) => (lists, lists.len() as u64, 1),
            Expr::Tuple(keys) => return Item { keys: keys.iter().collect(), sets: 1, sets_of_key: 1 },
            key => return Item { keys: vec![key], sets: 1, sets_of_key: 1 },
        };
        Item { keys: lists.iter().flatten().collect(), sets, sets_of_key }
    }
}

/// The operators and operands that the grouping sets of `select` copy. Fails if it has too many sets or keys.
fn copied_keys(select: &ast::Select) -> Result<u64> {
    let GroupByExpr::Expressions(items, _) = &select.group_by else { return Ok(0) };
    if !items.iter().any(|item| matches!(item, Expr::Cube(_) | Expr::Rollup(_) | Expr::GroupingSets(_))) {
        return Ok(0);
    }

    let items = Vec::from_iter(items.iter().map(Item::of));
    let sets = items.iter().map(|item| item.sets).fold(1, u64::saturating_mul);
    if sets > GROUPING_SETS {
        let message = format!(
            "a GROUP BY can have {GROUPING_SETS} grouping sets, which is a CUBE of {} keys; list the sets that you need in \
             GROUPING SETS",
            GROUPING_SETS.ilog2()
        );
        return Err(refused(Invalid::QueryTooLarge, message));
    }
    let keys = BTreeSet::from_iter(items.iter().flat_map(|item| &item.keys)).len();
    if keys > GROUPING_KEYS {
        let message = format!("a GROUP BY with grouping sets has {keys} keys, and the limit is {GROUPING_KEYS}");
        return Err(refused(Invalid::QueryTooLarge, message));
    }

    // DataFusion writes out only a product.
    if items.len() == 1 {
        return Ok(sets);
    }
    let sizes = Sizes::of(&select.projection);
    let copies = |item: &Item| {
        let written: u64 = item.keys.iter().map(|key| sizes.of_key(key)).sum();
        written.saturating_mul(sets / item.sets.max(1) * item.sets_of_key - 1)
    };
    Ok(items.iter().map(copies).fold(0, u64::saturating_add))
}

/// The operators and operands of the selected expressions, which a key can name.
#[derive(Default)]
struct Sizes {
    by_position: Vec<u64>,
    by_alias: BTreeMap<String, u64>,
}

impl Sizes {
    fn of(projection: &[SelectItem]) -> Sizes {
        let (plain, mut sizes) = (Sizes::default(), Sizes::default());
        for item in projection {
            let size = match item {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => plain.of_expression(expr),
                _ => 1,
            };
            sizes.by_position.push(size);
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                sizes.by_alias.insert(fold(alias), size);
            }
        }
        sizes
    }

    fn of_key(&self, key: &Expr) -> u64 {
        let position = match key {
            Expr::Value(written) if let Value::Number(number, _) = &written.value => number.parse::<usize>().ok(),
            _ => None,
        };
        let selected = position.and_then(|position| self.by_position.get(position.checked_sub(1)?));
        selected.copied().unwrap_or_else(|| self.of_expression(key))
    }

    fn of_expression(&self, expr: &Expr) -> u64 {
        let mut size = 0;
        let _ = visit_expressions(expr, |part| {
            size += match part {
                Expr::Identifier(name) => self.by_alias.get(&fold(name)).copied().unwrap_or(1),
                Expr::Value(_) | Expr::TypedString(_) => 1 + part.to_string().len() as u64 / OPERAND_BYTES,
                _ => 1,
            };
            ControlFlow::Continue(())
        });
        size
    }
}
