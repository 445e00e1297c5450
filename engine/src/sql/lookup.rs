//! Recognises a SELECT by key, which needs no plan: `SELECT columns FROM table WHERE column = literal AND .. [LIMIT n]`.
//!
//! Planning takes many times as long as reading one row. This module accepts only what the planner would run in the same way, with the
//! same columns and types. Everything else, and every mistake, is left to the planner.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Expr, GroupByExpr, LimitClause, SelectFlavor, SelectItem, SetExpr, TableFactor,
    UnaryOperator, WildcardAdditionalOptions,
};

use super::cast::to_column;
use super::parameters::ParameterTypes;
use super::parser::fold;
use super::types::column_type;
use super::values::whole_time;
use crate::catalog::columns::is_hidden;
use crate::types::{Column, ColumnType, Schema, Value};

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
#[derive(Debug)]
pub(crate) struct Resolved {
    /// The columns of the result, with their names.
    pub outputs: Vec<(usize, String)>,
    /// The columns that must have a value, in the order of the query.
    pub equal: Vec<(usize, Value)>,
}

impl Lookup<'_> {
    /// None if `query` has another form.
    pub fn of(query: &ast::Query) -> Option<Lookup<'_>> {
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

    /// None unless the query selects plain columns of `schema` and gives a value for each column of its PRIMARY KEY.
    pub fn resolve(&self, schema: &Schema) -> Option<Resolved> {
        let (mut compared, mut equal) = (Vec::new(), Vec::new());
        self.equalities(self.condition, schema, &mut compared)?;
        for (at, other) in compared {
            equal.push((at, literal(other, &schema.columns()[at])?));
        }
        let mut key = schema.primary_key().iter().filter(|at| !is_hidden(&schema.columns()[**at].name)).peekable();
        key.peek()?;
        if !key.all(|key| equal.iter().any(|(at, _)| at == key)) {
            return None;
        }
        Some(Resolved { outputs: self.outputs(schema)?, equal })
    }

    /// The columns of the result, if the query selects plain columns and compares columns with constants or parameters. Each such
    /// parameter is noted in `types`.
    pub fn describe(&self, schema: &Schema, types: &mut ParameterTypes) -> Option<Vec<(usize, String)>> {
        let mut compared = Vec::new();
        self.equalities(self.condition, schema, &mut compared)?;
        let outputs = self.outputs(schema).filter(|_| compared.iter().all(|(_, other)| is_constant(other)))?;
        for (at, other) in compared {
            types.note(other, schema.columns()[at].column_type);
        }
        Some(outputs)
    }

    fn outputs(&self, schema: &Schema) -> Option<Vec<(usize, String)>> {
        let mut outputs: Vec<(usize, String)> = Vec::new();
        for item in self.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => {
                    outputs.push(self.column(expr, schema).map(|(at, column)| (at, column.name.clone()))?)
                }
                SelectItem::ExprWithAlias { expr, alias } => outputs.push((self.column(expr, schema)?.0, fold(alias))),
                SelectItem::Wildcard(options) if *options == WildcardAdditionalOptions::default() => {
                    let all = schema.columns().iter().enumerate().filter(|(_, column)| !is_hidden(&column.name));
                    outputs.extend(all.map(|(at, column)| (at, column.name.clone())));
                }
                _ => return None,
            }
        }
        let mut names: Vec<&str> = outputs.iter().map(|(_, name)| name.as_str()).collect();
        names.sort_unstable();
        let is_distinct = !names.is_empty() && names.windows(2).all(|pair| pair[0] != pair[1]);
        is_distinct.then_some(outputs)
    }

    /// Adds each column that `expr` compares to `equal`, with the other side of its comparison.
    fn equalities<'e>(&self, expr: &'e Expr, schema: &Schema, equal: &mut Vec<(usize, &'e Expr)>) -> Option<()> {
        match expr {
            Expr::Nested(inner) => self.equalities(inner, schema, equal),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                self.equalities(left, schema, equal)?;
                self.equalities(right, schema, equal)
            }
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                let ((at, _), other) = match self.column(left, schema) {
                    Some(column) => (column, right),
                    None => (self.column(right, schema)?, left),
                };
                let other: &'e Expr = other;
                equal.iter().all(|(known, _)| *known != at).then(|| equal.push((at, other)))
            }
            _ => None,
        }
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
        Expr::Cast { kind: _, expr: inner, data_type, array: false, format: None } => (inner, data_type),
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
        Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. }) => digits.parse::<u64>().ok(),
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
