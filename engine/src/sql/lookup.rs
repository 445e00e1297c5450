//! Recognises a SELECT by key, which needs no plan: `SELECT .. FROM table WHERE column = literal AND .. [LIMIT n]`. UPDATE and DELETE
//! read their rows with such a query too. Its expressions and further conditions form its [`Shape`].
//!
//! Planning takes many times as long as reading one row. This module accepts only what the planner would run in the same way, with the
//! same columns and types. Everything else, and every mistake, is left to the planner.
//!
//! The key columns must be integers, texts, booleans, dates or timestamps. A SELECT of plain columns may leave out the
//! TIME INDEX. A statement is planned as usual if it has:
//!
//! * a subquery, an aggregate, ORDER BY, `random()`, or `now()` inside an expression;
//! * more than 256 operators and operands, or expressions on a table in append mode.

mod shape;

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Expr, GroupByExpr, Ident, LimitClause, SelectFlavor, SelectItem, SetExpr, TableFactor,
    UnaryOperator, WildcardAdditionalOptions,
};

pub(crate) use self::shape::{Arguments, Shape};
use super::TARGET;
use super::cast::to_column;
use super::parameters::ParameterTypes;
use super::parser::fold;
use super::types::column_type;
use super::values::whole_time;
use crate::catalog::columns::{PART, VALUE, is_hidden};
use crate::types::{Column, ColumnType, MergeMode, Schema, Value};

/// The column of [`TARGET`] that holds the version of each row. It follows the columns of the table.
pub(crate) const SEQUENCE: &str = "__sequence";

/// A query of the right form. Its names are not looked up yet.
#[derive(Debug)]
pub(crate) struct Lookup<'a> {
    /// The table that it reads.
    pub table: String,
    /// The most rows to return. At least 1.
    pub limit: Option<usize>,
    /// What the query calls the table.
    alias: String,
    projection: &'a [SelectItem],
    condition: &'a Expr,
}

/// A [`Lookup`] in a table. Columns are positions in the table.
#[derive(Debug, Default)]
pub(crate) struct Resolved<'a> {
    /// The columns of the result.
    pub outputs: Vec<Selected>,
    /// The columns that must have a value, in the order of the query.
    pub equal: Vec<(usize, Value)>,
    /// The expressions of the result, with their aliases.
    computed: Vec<(&'a Expr, Option<&'a Ident>)>,
    /// The conditions besides `equal`.
    conditions: Vec<&'a Expr>,
}

/// A column of the result.
#[derive(Debug)]
pub(crate) enum Selected {
    /// A column of the table, and its name in the result.
    Stored(usize, String),
    /// A column of [`Shape::query`].
    Computed(usize),
}

impl Resolved<'_> {
    /// Whether it has a [`Shape`].
    pub(crate) fn computes(&self) -> bool {
        !self.computed.is_empty() || !self.conditions.is_empty()
    }
}

impl<'a> Lookup<'a> {
    /// None if `query` has another form.
    pub(crate) fn of(query: &ast::Query) -> Option<Lookup<'_>> {
        // No pattern has `..`, so a clause that a later sqlparser adds does not compile until it is listed.
        let ast::Query {
            with: None,
            body,
            order_by: None,
            limit_clause,
            fetch: None,
            locks,
            for_clause: None,
            settings: None,
            format_clause: None,
            pipe_operators,
        } = query
        else {
            return None;
        };
        let SetExpr::Select(select) = body.as_ref() else { return None };
        let ast::Select {
            select_token: _,
            optimizer_hints,
            distinct: None,
            select_modifiers: None,
            top: None,
            top_before_distinct: _,
            projection,
            exclude: None,
            into: None,
            from,
            lateral_views,
            prewhere: None,
            selection: Some(condition),
            connect_by,
            group_by: GroupByExpr::Expressions(groups, modifiers),
            cluster_by,
            distribute_by,
            sort_by,
            having: None,
            named_window,
            qualify: None,
            window_before_qualify: _,
            value_table_mode: None,
            flavor: SelectFlavor::Standard,
        } = select.as_ref()
        else {
            return None;
        };
        let of_query =
            [locks.len(), pipe_operators.len(), optimizer_hints.len(), lateral_views.len(), connect_by.len()];
        let of_select =
            [groups.len(), modifiers.len(), cluster_by.len(), distribute_by.len(), sort_by.len(), named_window.len()];
        if of_query.into_iter().chain(of_select).any(|clauses| clauses > 0) {
            return None;
        }
        let limit = match limit_clause {
            None => None,
            Some(LimitClause::LimitOffset { limit: Some(limit), offset: None, limit_by }) if limit_by.is_empty() => {
                Some(usize::try_from(i64::try_from(integer(limit)?).ok()?).ok().filter(|limit| *limit > 0)?)
            }
            Some(_) => return None,
        };
        let (table, alias) = only_table(from)?;
        Some(Lookup { table, limit, alias, projection, condition })
    }

    /// None unless the query gives a value for each column of the PRIMARY KEY. A query that computes, and that of an UPDATE or DELETE,
    /// must name a single row.
    pub(crate) fn resolve(&self, schema: &Schema) -> Option<Resolved<'a>> {
        let mut resolved = self.outputs(schema)?;
        let mut compared = Vec::new();
        for condition in self.conditions() {
            let Some((at, other)) = self.equality(condition, schema) else {
                resolved.conditions.push(condition);
                continue;
            };
            // The planner reads nothing if two values contradict each other.
            if compared.contains(&at) {
                return None;
            }
            compared.push(at);
            match literal(other, &schema.columns()[at]) {
                Some(value) => resolved.equal.push((at, value)),
                None => resolved.conditions.push(condition),
            }
        }

        let is_given = |key: &usize| resolved.equal.iter().any(|(at, _)| at == key);
        let mut key = schema.primary_key().iter().filter(|at| !is_hidden(&schema.columns()[**at].name)).peekable();
        key.peek()?;
        if !key.all(is_given) {
            return None;
        }
        if !resolved.computes() && self.table != TARGET {
            return Some(resolved);
        }
        // These two columns of a view tell a group's one row from its state.
        let mut key =
            schema.key().into_iter().filter(|at| ![PART, VALUE].contains(&schema.columns()[*at].name.as_str()));
        (key.all(|at| is_given(&at)) && schema.options().merge_mode != MergeMode::Append).then_some(resolved)
    }

    /// The columns of the result, if the query selects plain columns and compares columns with constants or parameters. Each such
    /// parameter is noted in `types`.
    pub(crate) fn describe(&self, schema: &Schema, types: &mut ParameterTypes) -> Option<Vec<Selected>> {
        let resolved = self.outputs(schema)?;
        let compared = self.conditions().map(|part| self.equality(part, schema)).collect::<Option<Vec<_>>>()?;
        if resolved.computes() || !compared.iter().all(|(_, other)| is_constant(other)) {
            return None;
        }
        for (at, other) in compared {
            types.note(other, schema.columns()[at].column_type);
        }
        Some(resolved.outputs)
    }

    /// Whether the planner would leave these names of a result's columns as they are. It calls `CAST(n AS TEXT)` `t.n`.
    pub(crate) fn are_distinct<'n>(&self, names: impl Iterator<Item = &'n str>) -> bool {
        let unqualified = |name: &'n str| name.strip_prefix(&self.alias)?.strip_prefix('.');
        let mut names: Vec<&str> = names.map(|name| unqualified(name).unwrap_or(name)).collect();
        names.sort_unstable();
        !names.is_empty() && names.windows(2).all(|pair| pair[0] != pair[1])
    }

    /// Resolves the select list.
    fn outputs(&self, schema: &Schema) -> Option<Resolved<'a>> {
        let mut resolved = Resolved::default();
        for item in self.projection {
            let (expr, alias) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, None),
                SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias)),
                SelectItem::Wildcard(options) if *options == WildcardAdditionalOptions::default() => {
                    let all = schema.columns().iter().enumerate().filter(|(_, column)| !is_hidden(&column.name));
                    resolved.outputs.extend(all.map(|(at, column)| Selected::Stored(at, column.name.clone())));
                    continue;
                }
                _ => return None,
            };
            resolved.outputs.push(match self.column(expr, schema) {
                Some((at, column)) => Selected::Stored(at, alias.map_or_else(|| column.name.clone(), fold)),
                None if alias.is_none() && self.is_sequence(expr) => {
                    Selected::Stored(schema.columns().len(), SEQUENCE.to_string())
                }
                None => {
                    resolved.computed.push((expr, alias));
                    Selected::Computed(resolved.computed.len() - 1)
                }
            });
        }
        Some(resolved)
    }

    /// The operands of the ANDs in WHERE, from left to right.
    fn conditions(&self) -> impl Iterator<Item = &'a Expr> {
        let mut pending = vec![self.condition];
        std::iter::from_fn(move || {
            loop {
                match pending.pop()? {
                    Expr::Nested(inner) => pending.push(inner),
                    Expr::BinaryOp { left, op: BinaryOperator::And, right } => pending.extend([&**right, &**left]),
                    condition => return Some(condition),
                }
            }
        })
    }

    /// The column that `condition` compares with `=`, and the other side.
    fn equality(&self, condition: &'a Expr, schema: &Schema) -> Option<(usize, &'a Expr)> {
        let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = condition else { return None };
        match self.column(left, schema) {
            Some((at, _)) => Some((at, right)),
            None => Some((self.column(right, schema)?.0, left)),
        }
    }

    fn is_sequence(&self, expr: &Expr) -> bool {
        let Expr::CompoundIdentifier(parts) = expr else { return false };
        self.table == TARGET && parts.last().is_some_and(|name| name.value == SEQUENCE)
    }

    fn column<'s>(&self, expr: &Expr, schema: &'s Schema) -> Option<(usize, &'s Column)> {
        let name = match expr {
            Expr::Identifier(name) => name,
            Expr::CompoundIdentifier(parts) if parts.len() == 2 && fold(&parts[0]) == self.alias => &parts[1],
            _ => return None,
        };
        // The planner takes `@name` for a variable.
        schema.visible_column(&fold(name)).filter(|_| !name.value.starts_with('@'))
    }
}

/// `SELECT projection FROM table AS alias [WHERE selection]`
pub(crate) fn select_from(
    table: &str,
    alias: &str,
    projection: Vec<SelectItem>,
    selection: Option<Expr>,
) -> ast::Query {
    let alias = ast::TableAlias { explicit: true, name: Ident::with_quote('"', alias), columns: Vec::new(), at: None };
    let relation = TableFactor::Table {
        name: vec![Ident::new(table)].into(),
        alias: Some(alias),
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints: Vec::new(),
    };
    let select = ast::Select {
        projection,
        from: vec![ast::TableWithJoins { relation, joins: Vec::new() }],
        selection,
        select_token: ast::helpers::attached_token::AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        exclude: None,
        into: None,
        lateral_views: Vec::new(),
        prewhere: None,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    };
    ast::Query {
        with: None,
        body: Box::new(SetExpr::Select(Box::new(select))),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// The name and the alias of the table, if `from` is one table without a schema.
fn only_table(from: &[ast::TableWithJoins]) -> Option<(String, String)> {
    let [ast::TableWithJoins { relation, joins }] = from else { return None };
    let TableFactor::Table {
        name,
        alias,
        args: None,
        with_hints,
        version: None,
        with_ordinality: false,
        partitions,
        json_path: None,
        sample: None,
        index_hints,
    } = relation
    else {
        return None;
    };
    let [part] = name.0.as_slice() else { return None };
    let table = fold(part.as_ident()?);
    let alias = match alias {
        None => table.clone(),
        Some(ast::TableAlias { explicit: _, name, columns, at: None }) if columns.is_empty() => fold(name),
        Some(_) => return None,
    };
    let is_plain = joins.is_empty() && with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty();
    (is_plain && !table.contains('.') && !alias.contains('.')).then_some((table, alias))
}

/// The cell of `column` that equals the literal `expr`. None if that takes more than reading the literal.
fn literal(expr: &Expr, column: &Column) -> Option<Value> {
    use ColumnType::*;
    let expr = without_casts(expr, column.column_type)?;
    let written = if let Expr::Value(value) = expr { Some(&value.value) } else { None };
    let value = match (column.column_type, written) {
        (Int8 | Int16 | Int32 | Int64, _) => Value::Int(integer(expr)?.try_into().ok()?),
        (UInt8 | UInt16 | UInt32 | UInt64, _) => Value::UInt(integer(expr)?.try_into().ok()?),
        (Boolean, Some(ast::Value::Boolean(value))) => Value::Boolean(*value),
        (String, Some(ast::Value::SingleQuotedString(text))) => Value::String(text.clone()),
        (Date | Timestamp(_), Some(ast::Value::SingleQuotedString(text)))
            if is_exact_time(text, column.column_type) =>
        {
            let text: ArrayRef = Arc::new(StringArray::from(vec![text.as_str()]));
            Value::of_cell(&to_column(&text, column, "").ok()?, 0)
        }
        _ => return None,
    };
    value.fits(column.column_type).then_some(value)
}

/// What is inside the casts that drivers put around a parameter. None if a cast could change the comparison with a column of type `of`.
fn without_casts(expr: &Expr, of: ColumnType) -> Option<&Expr> {
    use ast::DataType as Sql;
    let (inner, to) = match expr {
        Expr::Nested(inner) => return without_casts(inner, of),
        Expr::Cast { kind: _, expr: inner, data_type, format: None } => (inner, data_type),
        _ => return Some(expr),
    };
    let inner = without_casts(inner, of)?;
    let is_exact = match (to, of) {
        (Sql::SmallInt(None) | Sql::Int(None) | Sql::Integer(None) | Sql::BigInt(None), _) => {
            of.to_arrow().is_signed_integer()
                && Value::Int(i64::try_from(integer(inner)?).ok()?).fits(column_type(to).ok()?)
        }
        (Sql::Decimal(ast::ExactNumberInfo::PrecisionAndScale(digits @ 1..=38, 0)), _) => {
            of.to_arrow().is_integer() && integer(inner)?.abs() < 10_i128.pow(*digits as u32)
        }
        (Sql::Text | Sql::Varchar(None), ColumnType::String) | (Sql::Date, ColumnType::Date) => true,
        (Sql::Timestamp(..), ColumnType::Timestamp(unit)) => {
            matches!(column_type(to), Ok(ColumnType::Timestamp(finer)) if finer.per_second() >= unit.per_second())
                || whole_time(inner, to).is_some()
        }
        _ => false,
    };
    is_exact.then_some(inner)
}

/// Whether `expr` is a literal or a parameter, perhaps with casts.
fn is_constant(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => is_constant(inner),
        _ => matches!(expr, Expr::Value(_)),
    }
}

fn integer(expr: &Expr) -> Option<i128> {
    let digits = |expr: &Expr| match expr {
        Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. }) => digits.parse::<u64>().ok(),
        _ => None,
    };
    match expr {
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => Some(-i128::from(digits(expr)?)),
        _ => digits(expr).map(i128::from),
    }
}

/// Whether `text` is a date or a time without a zone that has no more digits than the type. Its year must fit any TIMESTAMP.
fn is_exact_time(text: &str, column_type: ColumnType) -> bool {
    const FORM: &[u8] = b"0000-00-00 00:00:00.000000000";
    let longest = match column_type {
        ColumnType::Timestamp(unit) => 20 + unit.per_second().ilog10() as usize,
        _ => 10,
    };
    let fits = |(byte, form): (u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b' ' => byte == b' ' || byte == b'T',
        _ => byte == *form,
    };
    matches!(text.len(), 10 | 19 | 21..)
        && text.len() <= longest
        && text.bytes().zip(FORM).all(fits)
        && ("1700".."2200").contains(&text)
}
