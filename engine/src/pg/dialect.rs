//! What PostgreSQL clients write, or expect, differently from the engine's SQL.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, OrderBy, OrderByKind, SelectItem, SetExpr,
    Value,
};

use super::settings::{SERVER_VERSION, Settings};
use crate::sql::visit::visit_expressions_mut;

/// The names that PostgreSQL would give the columns of a result.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<String, String>);

impl Names {
    /// The name for the client of the column that the engine calls `name`.
    pub(crate) fn of<'a>(&'a self, name: &'a str) -> &'a str {
        self.0.get(name).map_or(name, String::as_str)
    }
}

/// Prepares `query` for the engine, and returns the names of its computed columns.
pub(super) fn adapt(query: &mut ast::Query, settings: &Settings, connection_id: i32) -> Names {
    let mut names = Names::default();
    alias_computed(&mut query.body, &mut names);
    sort_by_aliases(query, &names);
    let _ = visit_expressions_mut(query, |expr| {
        if let Some(value) = session_value(expr, settings, connection_id) {
            *expr = Expr::Value(value.into());
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Gives each computed or repeated column an alias of its own. DataFusion refuses `SELECT $1, $2` if the values are
/// equal.
fn alias_computed(body: &mut SetExpr, names: &mut Names) {
    match body {
        SetExpr::Select(select) => {
            let mut seen = BTreeSet::new();
            let keys = if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by { &keys[..] } else { &[] };
            for item in &mut select.projection {
                let SelectItem::UnnamedExpr(expr) = item else { continue };
                // The planner gives a call the name by which it is grouped.
                let names_it = |key: &Expr| matches!(key, Expr::Identifier(_)) && column_name(key) == column_name(expr);
                if matches!(expr, Expr::Function(_)) && keys.iter().any(names_it) {
                    continue;
                }
                let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                if is_column && !is_current_schema(expr) && seen.insert(expr.to_string()) {
                    continue;
                }
                let name = column_name(expr);
                let alias = format!("__column_{}", names.0.len() + 1);
                names.0.insert(alias.clone(), name);
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::new(alias) };
            }
        }
        SetExpr::Query(query) => alias_computed(&mut query.body, names),
        SetExpr::SetOperation { left, right, .. } => {
            alias_computed(left, names);
            alias_computed(right, names);
        }
        _ => {}
    }
}

/// Makes ORDER BY use those aliases where it repeats a column's expression, or has the name of a column's function.
fn sort_by_aliases(query: &mut ast::Query, names: &Names) {
    let SetExpr::Select(select) = query.body.as_ref() else { return };
    let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = &mut query.order_by else { return };
    for item in &select.projection {
        let SelectItem::ExprWithAlias { expr, alias } = item else { continue };
        let Some(name) = names.0.get(&alias.value) else { continue };
        for key in keys.iter_mut() {
            let is_meant = match &key.expr {
                // A number is a position.
                Expr::Value(_) => false,
                Expr::Identifier(_) => matches!(expr, Expr::Function(_)) && column_name(&key.expr) == *name,
                other => other == expr,
            };
            if is_meant {
                key.expr = Expr::Identifier(alias.clone());
            }
        }
    }
}

fn column_name(expr: &Expr) -> String {
    let folded = |name: &Ident| if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() };
    let name = match expr {
        Expr::Identifier(name) => Some(folded(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(folded),
        Expr::Function(call) => call.name.0.last().and_then(|part| part.as_ident()).map(folded),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => Some(column_name(expr)),
        Expr::Case { .. } => Some("case".to_string()),
        Expr::Exists { .. } => Some("exists".to_string()),
        _ => None,
    };
    name.unwrap_or_else(|| "?column?".to_string())
}

fn is_current_schema(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name) if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("current_schema"))
}

/// The value of a function that describes the server or the connection.
fn session_value(expr: &Expr, settings: &Settings, connection_id: i32) -> Option<Value> {
    let text = |text: &str| Some(Value::SingleQuotedString(text.to_string()));
    let Expr::Function(call) = expr else { return text("public").filter(|_| is_current_schema(expr)) };
    let arguments = match &call.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    match (column_name(expr).as_str(), arguments) {
        ("version", []) => text(&format!("PostgreSQL {SERVER_VERSION} (Seedbed {})", env!("CARGO_PKG_VERSION"))),
        ("current_schema", []) => text("public"),
        ("current_database" | "current_catalog", []) => text(&settings.database),
        ("current_user" | "session_user" | "user", []) => text(&settings.user),
        ("pg_backend_pid", []) => Some(Value::Number(connection_id.to_string(), false)),
        ("pg_is_in_recovery", []) => Some(Value::Boolean(false)),
        ("pg_advisory_unlock_all", []) => text(""),
        ("current_setting", [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(name)))]) => match &name.value {
            Value::SingleQuotedString(name) => text(settings.show(name).ok()?.1),
            _ => None,
        },
        _ => None,
    }
}
