//! Rewrites PostgreSQL's expressions to those that DataFusion plans.
//!
//! | written | planned |
//! |---|---|
//! | `x = ANY (ARRAY[a, b])`, `x <> ALL ('{a,b}')` | `x IN (a, b)`, `x NOT IN ('a', 'b')` |
//! | `date(x)` | `CAST(x AS DATE)` |
//! | `x AT TIME ZONE z` | [`timezone(z, x)`](super::zone) |
//! | `f('hour'::text)` | `f('hour')`, because some functions read their constants before those are folded |
//! | `'01:30:00'::interval` | `'01 hours 30 minutes 00 seconds'::interval` |
//! | `WITH w AS MATERIALIZED (..)` | `WITH w AS (..)`, in each plan version |
//! | `GROUP BY (a, b)` | `GROUP BY a, b` |
//! | `a ^ b` | [`power(a, b)`](super::precedence) |
//! | `1e3` | `1000.`, or a DOUBLE if no DECIMAL can hold it |
//! | `7L`, a `bigint` parameter | `CAST(7 AS BIGINT)`, or `7` where its type does not matter |
//! | `date_part(..)` | `CAST(extract(..) AS DOUBLE)` |
//! | `CHAR 'ab'` | `TEXT 'ab'`, because only a CAST gives CHAR the length 1 |
//!
//! A stored view is rewritten at each open. So a change of a query that already has a plan needs a new plan version.

use std::mem::replace;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentList, FunctionArguments, GroupByExpr, Ident, LimitClause, NamedWindowDefinition, NamedWindowExpr,
    Query, Select, SelectItem, TimezoneInfo, TypedString, Value, ValueWithSpan, VisitMut, VisitorMut, WindowFrameBound,
    WindowSpec, WindowType,
};

use super::casts::is_text;
use super::earlier_instants::mark_instant;
use super::precedence::reorder;
use super::zone::TIMEZONE;
use crate::catalog::PlanVersion;
use crate::error::{Error, Result};
use crate::sql::parameters::is_one_of;
use crate::sql::parser::{fold, unsupported};
use crate::sql::text::{Number, interval_with_units};
use crate::sql::visit::{folded_name, visit_mut};

/// Rewrites a query or an expression.
pub(in crate::sql) fn respelled<T: VisitMut>(mut written: T, version: PlanVersion) -> Result<T> {
    let mut speller = Speller { version, refusal: None };
    visit_mut(&mut written, &mut speller);
    speller.refusal.map_or(Ok(written), Err)
}

struct Speller {
    version: PlanVersion,
    refusal: Option<Error>,
}

impl VisitorMut for Speller {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            table.materialized = None;
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
            limit.iter_mut().chain(offset.iter_mut().map(|offset| &mut offset.value)).for_each(shorten);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if !self.version.reads_postgres_spellings() {
            return ControlFlow::Continue(());
        }
        name_calls(&mut select.projection);
        for NamedWindowDefinition(_, window) in &mut select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = window {
                shorten_offsets(window);
            }
        }
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            let flat = |key| match key {
                Expr::Tuple(parts) if !parts.is_empty() => parts,
                key => vec![key],
            };
            *keys = std::mem::take(keys).into_iter().flat_map(flat).collect();
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        end_escape(expr);
        rewrite_long(expr);
        let rewritten = match self.version.has_postgres_values() {
            true => rewrite_value(expr).and_then(|()| rewrite(expr)),
            false if self.version.reads_postgres_spellings() => rewrite(expr).map(|()| mark_instant(expr)),
            false => Ok(()),
        };
        self.refusal = rewritten.err();
        if self.refusal.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.version.has_postgres_values()
            && matches!(expr, Expr::Function(call) if is_one_of(call, &["date_part", "datepart"]))
        {
            *expr = cast(take(expr), DataType::DoublePrecision);
        }
        if self.version.has_listed_types()
            && let Expr::TypedString(TypedString { data_type: of @ DataType::Char(None), .. }) = expr
        {
            *of = DataType::Text;
        }
        ControlFlow::Continue(())
    }
}

/// Gives a long literal its type. One that is compared needs none, and the later steps know only bare constants.
fn rewrite_long(expr: &mut Expr) {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match expr {
        Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }
        | Expr::Between { low: left, high: right, .. } => [left, right].into_iter().for_each(|side| shorten(side)),
        Expr::InList { list, .. } => list.iter_mut().for_each(shorten),
        Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) => shorten_offsets(window),
        Expr::Value(ValueWithSpan { value: Value::Number(digits, is_long @ true), .. }) => {
            *is_long = false;
            // The least INT has a minus before it.
            if digits.parse::<u32>().is_ok() {
                *expr = cast(take(expr), DataType::BigInt(None));
            }
        }
        _ => {}
    }
}

/// Makes `expr` a bare number if it is a long literal.
fn shorten(expr: &mut Expr) {
    match expr {
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => shorten(inner),
        Expr::Value(ValueWithSpan { value: Value::Number(_, is_long), .. }) => *is_long = false,
        _ => {}
    }
}

fn shorten_offsets(window: &mut WindowSpec) {
    let Some(frame) = &mut window.window_frame else { return };
    for bound in [&mut frame.start_bound].into_iter().chain(&mut frame.end_bound) {
        if let WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset)) = bound {
            shorten(offset);
        }
    }
}

/// The rewrites that only [PostgreSQL's values](PlanVersion::has_postgres_values) need.
fn rewrite_value(expr: &mut Expr) -> Result<()> {
    let too_long = |expr: &Expr| number(expr).filter(|number| number.decimal().is_none());
    match expr {
        Expr::BinaryOp { .. } => reorder(expr),
        Expr::Cast { expr: operand, .. } if too_long(operand).is_some() => **operand = string(&operand.to_string()),
        Expr::Value(ValueWithSpan { value: Value::Number(written, _), .. }) => {
            match Number::parse(written).map(|number| (number.decimal(), number)) {
                Some((Some((plain, _, places)), _)) if written.contains(['e', 'E']) => {
                    *written = if places == 0 { plain + "." } else { plain };
                }
                Some((None, number)) if number.survives_double() => {
                    *expr = cast(string(written), DataType::DoublePrecision)
                }
                Some((None, _)) => {
                    return Err(unsupported("a number of more than 38 digits", "CAST it to DOUBLE, or round it"));
                }
                _ => {}
            }
        }
        Expr::Function(call) if call.to_string().eq_ignore_ascii_case("current_setting('timezone')") => {
            *expr = string("UTC")
        }
        _ => {}
    }
    Ok(())
}

fn number(expr: &Expr) -> Option<Number> {
    let Expr::Value(ValueWithSpan { value: Value::Number(written, _), .. }) = expr else { return None };
    Number::parse(written)
}

/// Gives the columns of PostgreSQL's own functions their names, which GROUP BY and ORDER BY may use.
fn name_calls(items: &mut [SelectItem]) {
    for at in 0..items.len() {
        let SelectItem::UnnamedExpr(expr @ Expr::Function(call)) = &items[at] else { continue };
        let name = folded_name(&call.name);
        let may_have_it = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. } => {
                output_name(item).is_some_and(|other| fold(other) == name)
            }
            _ => true,
        };
        if ["date", "time_bucket", TIMEZONE].contains(&name.as_str()) && !items.iter().any(may_have_it) {
            items[at] = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::new(name) };
        }
    }
}

/// The name of a selected column, unless it is computed and has no alias.
pub(in crate::sql) fn output_name(item: &SelectItem) -> Option<&Ident> {
    match item {
        SelectItem::UnnamedExpr(Expr::Identifier(name)) | SelectItem::ExprWithAlias { alias: name, .. } => Some(name),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last(),
        _ => None,
    }
}

fn rewrite(expr: &mut Expr) -> Result<()> {
    use BinaryOperator::{PGRegexIMatch, PGRegexMatch, PGRegexNotIMatch, PGRegexNotMatch};
    match expr {
        Expr::AnyOp { left, compare_op, right, .. } if !matches!(**right, Expr::Subquery(_)) => {
            *expr = in_list(take(left), compare_op, right, false)?;
        }
        Expr::AllOp { left, compare_op, right } if !matches!(**right, Expr::Subquery(_)) => {
            *expr = in_list(take(left), compare_op, right, true)?;
        }
        Expr::AtTimeZone { timestamp, time_zone } => {
            *expr = timezone(take(time_zone), take(timestamp));
            rewrite(expr)?;
        }
        Expr::Function(call) => {
            if let Some(other) = rewrite_call(call) {
                *expr = other;
            }
        }
        Expr::BinaryOp { op: PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch, right, .. } => {
            uncast(right);
        }
        Expr::Cast { expr, data_type: DataType::Interval { .. }, .. } => name_units(expr),
        Expr::Interval(interval) if interval.leading_field.is_none() => name_units(&mut interval.value),
        Expr::Cast {
            kind: CastKind::DoubleColon, expr, data_type: DataType::Date | DataType::Timestamp(..), ..
        } => {
            if let Some(word @ ("now" | "infinity" | "-infinity")) = constant(expr).and_then(text) {
                let instead = if word == "now" { "write now()" } else { "write a distant date, like '9999-12-31'" };
                return Err(unsupported(format!("the time '{word}'"), instead));
            }
        }
        Expr::Collate { .. } => return Err(unsupported("COLLATE", "remove it; strings are compared by their bytes")),
        Expr::Like { any: true, .. } | Expr::ILike { any: true, .. } => {
            return Err(unsupported("LIKE ANY", "write one LIKE for each pattern, with OR between them"));
        }
        // DataFusion would make the whole text one element.
        Expr::Cast { expr, data_type: to @ DataType::Array(_), .. }
            if text(expr).is_some_and(|of| of.starts_with('{')) =>
        {
            return Err(unsupported(format!("the array {expr}::{to}"), "remove the cast, and keep the array as text"));
        }
        _ => {}
    }
    Ok(())
}

/// Rewrites the arguments of `call`. Returns the expression that replaces it, if there is one.
fn rewrite_call(call: &mut Function) -> Option<Expr> {
    let name = folded_name(&call.name);
    let FunctionArguments::List(list) = &mut call.args else { return None };
    if let ("time_bucket", [_, _, third]) = (name.as_str(), &mut list.args[..]) {
        by_position(third);
    }

    let is_plain = list.duplicate_treatment.is_none() && call.over.is_none() && call.filter.is_none();
    let mut arguments = Vec::new();
    for argument in &mut list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument else { return None };
        uncast(argument);
        arguments.push(argument);
    }
    match (name.as_str(), &mut arguments[..]) {
        ("date", [time]) if is_plain => return Some(cast(take(time), DataType::Date)),
        // The clock counts milliseconds.
        ("current_timestamp", [digits]) if digits.to_string().parse::<u8>().is_ok_and(|digits| digits >= 3) => {
            return Some(Expr::Function(Function { args: FunctionArguments::None, ..call.clone() }));
        }
        ("time_bucket" | "date_bin", [width, ..]) => match text(width) {
            // DataFusion would read months.
            Some(count) if count.trim().parse::<f64>().is_ok() => **width = string(&format!("{count} seconds")),
            _ => name_units(width),
        },
        _ => {}
    }
    None
}

/// Replaces the name of the third argument of `time_bucket` with the type that stands for it.
fn by_position(argument: &mut FunctionArg) {
    let FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } = argument else { return };
    let value = match (fold(name).as_str(), text(value).is_some()) {
        ("origin", true) => cast(take(value), DataType::Timestamp(Some(6), TimezoneInfo::None)),
        ("offset", true) => cast(take(value), DataType::Interval { fields: None, precision: None }),
        ("origin" | "offset" | "timezone", _) => take(value),
        _ => return,
    };
    *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(value));
}

/// `tested = ANY (array)`, or `tested <> ALL (array)` if it `is_all`.
fn in_list(tested: Expr, op: &BinaryOperator, array: &Expr, is_all: bool) -> Result<Expr> {
    let (word, wanted, link) =
        if is_all { ("ALL", BinaryOperator::NotEq, "AND") } else { ("ANY", BinaryOperator::Eq, "OR") };
    let Some(list) = elements(array) else {
        let instead =
            "there is no array type; list the values in ARRAY[..], or select them from a table with a row for each";
        return Err(unsupported(format!("{word} ({array})"), instead));
    };
    if *op != wanted {
        let instead = format!("write one comparison for each element, with {link} between them");
        return Err(unsupported(format!("{op} {word} of an array"), &instead));
    }
    if list.is_empty() {
        return Ok(Expr::value(Value::Boolean(is_all)));
    }
    Ok(Expr::InList { expr: Box::new(tested), list, negated: is_all })
}

/// The elements of an array that the query spells out.
fn elements(array: &Expr) -> Option<Vec<Expr>> {
    match array {
        Expr::Nested(inner) => elements(inner),
        Expr::Array(array) => Some(array.elem.clone()),
        Expr::Cast { expr, data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(of, _)), .. } => {
            Some(elements(expr)?.into_iter().map(|element| cast(element, DataType::clone(of))).collect())
        }
        _ => elements_of_text(text(array)?),
    }
}

/// The elements of `{a,"b c",NULL}`.
fn elements_of_text(text: &str) -> Option<Vec<Expr>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if !elements.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        let (element, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted_element(quoted)?,
            None => {
                let (bare, after) = rest.split_at(rest.find([',', '{', '}', '"', '\\']).unwrap_or(rest.len()));
                match bare.trim_end() {
                    "" => return None,
                    bare if bare.eq_ignore_ascii_case("null") => (Expr::value(Value::Null), after),
                    bare => (string(bare), after),
                }
            }
        };
        elements.push(element);
        rest = after.trim_start();
    }
    Some(elements)
}

/// The element up to its closing quote, and the text after that.
fn quoted_element(text: &str) -> Option<(Expr, &str)> {
    let mut element = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next()? {
            '"' => return Some((string(&element), letters.as_str())),
            '\\' => element.push(letters.next()?),
            letter => element.push(letter),
        }
    }
}

/// Spells out a last part `hh:mm[:ss]` in a constant interval. `pg_dump` writes every time below a day so.
fn name_units(interval: &mut Expr) {
    if let Some(written) = text(interval).filter(|written| written.contains(':')) {
        *interval = string(&interval_with_units(written));
    }
}

/// The string constant that `expr` is, perhaps in casts to a string.
pub(super) fn constant(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Nested(inner) => constant(inner),
        Expr::Cast { expr, data_type, .. } if is_text(data_type) => constant(expr),
        _ => text(expr).map(|_| expr),
    }
}

/// Removes the casts of a string constant to a string.
fn uncast(expr: &mut Expr) {
    match expr {
        Expr::TypedString(TypedString { data_type, value, .. }) if is_text(data_type) => {
            *expr = Expr::Value(value.clone())
        }
        Expr::Nested(_) | Expr::Cast { .. } => {
            if let Some(bare) = constant(expr) {
                *expr = bare.clone();
            }
        }
        _ => {}
    }
}

pub(super) fn timezone(zone: Expr, time: Expr) -> Expr {
    call(TIMEZONE, [zone, time])
}

/// `name(first, second)`
pub(in crate::sql) fn call(name: &str, arguments: [Expr; 2]) -> Expr {
    let args = arguments.map(|argument| FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))).into();
    Expr::Function(Function {
        name: vec![Ident::new(name)].into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// The parser reads `a LIKE b ESCAPE c = d` as `a LIKE b ESCAPE (c = d)`. It means `(a LIKE b ESCAPE c) = d`.
fn end_escape(expr: &mut Expr) {
    let (Expr::Like { escape_char: Some(escape), .. } | Expr::ILike { escape_char: Some(escape), .. }) = expr else {
        return;
    };
    let (Expr::BinaryOp { left: first, .. } | Expr::InList { expr: first, .. } | Expr::Between { expr: first, .. }) =
        escape.as_mut()
    else {
        return;
    };
    let character = std::mem::replace(first.as_mut(), string(""));
    let around = std::mem::replace(escape.as_mut(), character);
    let like = std::mem::replace(expr, around);
    if let Expr::BinaryOp { left: first, .. } | Expr::InList { expr: first, .. } | Expr::Between { expr: first, .. } =
        expr
    {
        **first = like;
    }
}

fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

pub(super) fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_string()))
}

pub(super) fn text(expr: &Expr) -> Option<&str> {
    let Expr::Value(constant) = expr else { return None };
    if let Value::SingleQuotedString(text) = &constant.value { Some(text) } else { None }
}

pub(super) fn take(expr: &mut Expr) -> Expr {
    replace(expr, Expr::value(Value::Null))
}
