//! `VALUES (..), (..)`: literals become the cells of a column without a plan.
//!
//! A literal is read for its column's type, and a whole column is cast at a time. Anything else in a cell is an expression
//! that DataFusion evaluates.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, NullArray, StringArray, UInt64Array,
};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{self, DataType, Expr, TimezoneInfo, UnaryOperator};

use super::cast::to_column;
use super::planner::Evaluator;
use super::text::{DateTime, Number, hex, parse_bytea};
use crate::error::{Error, Invalid, Result};
use crate::types::{Column, ColumnType};

/// Rows of expressions, all of the same length.
#[derive(Clone, Debug)]
pub struct Values {
    rows: Vec<Vec<Expr>>,
    width: usize,
}

impl Values {
    /// The rows of `values`; an error if their lengths differ.
    pub(super) fn new(values: ast::Values) -> Result<Values> {
        let rows: Vec<Vec<Expr>> = values.rows.into_iter().map(|row| row.content).collect();
        let width = rows.first().map_or(0, Vec::len);
        if let Some(at) = rows.iter().position(|row| row.len() != width) {
            let message = format!("row {} of VALUES has {} values, row 1 has {width}", at + 1, rows[at].len());
            return Err(Error::invalid(Invalid::Syntax, message));
        }
        Ok(Values { rows, width })
    }

    /// How many rows.
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    /// How many values each row has.
    pub fn width(&self) -> usize {
        self.width
    }

    /// The expressions of each row.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &Vec<Expr>> {
        self.rows.iter()
    }

    /// The expressions of all rows.
    pub(crate) fn cells_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.rows.iter_mut().flatten()
    }

    /// The values at position `at` of each row, as `column` of `table` stores them.
    pub fn column(&self, at: usize, column: &Column, table: &str, evaluator: &Evaluator) -> Result<ArrayRef> {
        let cells: Vec<Cell> = self.rows.iter().map(|row| Cell::of(&row[at], column.column_type)).collect();
        match literals(&cells) {
            Some(array) => to_column(&array, column, table),
            None => self.mixed(&cells, column, table, evaluator),
        }
    }

    /// Cell by cell: literals of several kinds, expressions, DEFAULT.
    fn mixed(&self, cells: &[Cell], column: &Column, table: &str, evaluator: &Evaluator) -> Result<ArrayRef> {
        let mut scalars = Vec::with_capacity(cells.len());
        for (row, cell) in cells.iter().enumerate() {
            let array = match cell {
                Cell::Expression(expr) if is_default(expr) => evaluator.default(column, table, 1)?,
                Cell::Expression(expr) => super::cast::repeat(&evaluator.scalar(expr)?, 1),
                literal => literals(std::slice::from_ref(literal)).expect("one literal is of one kind"),
            };
            let array = to_column(&array, column, table).map_err(|err| err.in_row(row, cells.len()))?;
            let scalar = ScalarValue::try_from_array(&array, 0).map_err(super::invalid)?;
            scalars.push(scalar);
        }
        ScalarValue::iter_to_array(scalars).map_err(super::invalid)
    }
}

/// `expr` as the new value of a column of `column_type`: a literal is read as an INSERT reads it.
pub fn for_column(expr: Expr, column_type: ColumnType) -> Expr {
    match Cell::of(&expr, column_type) {
        _ if matches!(expr, Expr::Cast { .. }) => expr,
        Cell::Text(text) => Expr::Value(ast::Value::SingleQuotedString(text.into_owned()).into()),
        Cell::Bytes(bytes) => Expr::value(ast::Value::HexStringLiteral(hex(&bytes))),
        _ => expr,
    }
}

/// Whether `expr` is the word DEFAULT, which the parser takes for a name.
pub fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(ident) if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default"))
}

/// A cell as the text gives it.
enum Cell<'a> {
    Null,
    Boolean(bool),
    Int(i64),
    UInt(u64),
    Float(f64),
    Text(std::borrow::Cow<'a, str>),
    Bytes(Vec<u8>),
    Expression(&'a Expr),
}

impl<'a> Cell<'a> {
    fn of(expr: &'a Expr, column_type: ColumnType) -> Cell<'a> {
        match expr {
            Expr::Value(value) => match &value.value {
                ast::Value::Null => Cell::Null,
                ast::Value::Boolean(value) => Cell::Boolean(*value),
                ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text)
                    if column_type == ColumnType::Binary =>
                {
                    parse_bytea(text).map_or(Cell::Text(text.into()), Cell::Bytes)
                }
                ast::Value::SingleQuotedString(text) => Cell::Text(text.into()),
                ast::Value::Number(digits, _) => number(digits, false, column_type).unwrap_or(Cell::Expression(expr)),
                ast::Value::HexStringLiteral(hex) => {
                    parse_bytea(&format!("\\x{hex}")).map_or(Cell::Expression(expr), Cell::Bytes)
                }
                _ => Cell::Expression(expr),
            },
            Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } => match inner.as_ref() {
                Expr::Value(value) => match &value.value {
                    ast::Value::Number(digits, _) => {
                        number(digits, true, column_type).unwrap_or(Cell::Expression(expr))
                    }
                    _ => Cell::Expression(expr),
                },
                _ => Cell::Expression(expr),
            },
            // A parameter. Its CAST changes nothing if it has room for all digits.
            Expr::Cast { kind: ast::CastKind::Cast, expr: inner, data_type: DataType::Double(_), .. } => {
                let Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) =
                    inner.as_ref()
                else {
                    return Cell::Expression(expr);
                };
                text.parse().ok().filter(|value: &f64| value.is_finite()).map_or(Cell::Expression(expr), Cell::Float)
            }
            Expr::Cast { kind: ast::CastKind::Cast, expr: inner, data_type, .. }
                if matches!(column_type, ColumnType::Timestamp(_)) =>
            {
                whole_time(inner, data_type).map_or(Cell::Expression(expr), |text| Cell::Text(text.into()))
            }
            // DATE '2013-01-01' for a DATE, TIMESTAMP '..' for a TIMESTAMP: the text says it all.
            Expr::TypedString(typed) => match (&typed.data_type, column_type, &typed.value.value) {
                (DataType::Date, ColumnType::Date, ast::Value::SingleQuotedString(text))
                | (
                    DataType::Timestamp(None, TimezoneInfo::None),
                    ColumnType::Timestamp(_),
                    ast::Value::SingleQuotedString(text),
                ) => Cell::Text(text.into()),
                _ => Cell::Expression(expr),
            },
            _ => Cell::Expression(expr),
        }
    }
}

/// The text of the literal `expr`, if `to` is a TIMESTAMP that keeps all its decimals.
pub(super) fn whole_time<'a>(expr: &'a Expr, to: &DataType) -> Option<&'a str> {
    let Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) = expr else { return None };
    let DataType::Timestamp(Some(places @ (6 | 9)), _) = to else { return None };
    (DateTime::parse(text)?.places() as u64 <= *places).then_some(text)
}

/// None: it is left to DataFusion.
fn number<'a>(digits: &str, negative: bool, column_type: ColumnType) -> Option<Cell<'a>> {
    if digits.contains('_') {
        return None;
    }
    let signed = if negative { format!("-{digits}") } else { digits.to_string() };
    if matches!(column_type, ColumnType::Decimal { .. }) {
        return Some(Cell::Text(signed.into()));
    }
    if let Ok(value) = signed.parse::<i64>() {
        return Some(Cell::Int(value));
    }
    if let (false, Ok(value)) = (negative, signed.parse::<u64>()) {
        return Some(Cell::UInt(value));
    }
    let number = || Number::parse(&signed);
    Some(match column_type {
        ColumnType::Float64 | ColumnType::Float32 => match signed.parse::<f64>() {
            Ok(value) if value.is_finite() && column_type == ColumnType::Float64 => Cell::Float(value),
            _ => Cell::Text(signed.into()),
        },
        ColumnType::String => Cell::Text(number()?.decimal().map_or(signed.clone(), |(plain, ..)| plain).into()),
        ColumnType::Timestamp(_) => Cell::Int(number()?.truncated()?.try_into().ok()?),
        other if other.to_arrow().is_integer() => {
            match number()?.rounded().map(|whole| (i64::try_from(whole), whole)) {
                Some((Ok(whole), _)) => Cell::Int(whole),
                Some((_, whole)) => Cell::Text(whole.to_string().into()),
                None => Cell::Text(signed.into()),
            }
        }
        _ => return None,
    })
}

/// One array of all cells, if all (that are not NULL) are literals of one kind.
fn literals(cells: &[Cell]) -> Option<ArrayRef> {
    macro_rules! all {
        ($kind:ident, $array:ty, $value:expr) => {{
            let values: Option<Vec<_>> = cells
                .iter()
                .map(|cell| match cell {
                    Cell::Null => Some(None),
                    Cell::$kind(value) => Some(Some($value(value))),
                    _ => None,
                })
                .collect();
            Some(Arc::new(<$array>::from_iter(values?)))
        }};
    }
    match cells.iter().find(|cell| !matches!(cell, Cell::Null)) {
        None => Some(Arc::new(NullArray::new(cells.len()))),
        Some(Cell::Boolean(_)) => all!(Boolean, BooleanArray, |value: &bool| *value),
        Some(Cell::Int(_)) => all!(Int, Int64Array, |value: &i64| *value),
        Some(Cell::UInt(_)) => all!(UInt, UInt64Array, |value: &u64| *value),
        Some(Cell::Float(_)) => all!(Float, Float64Array, |value: &f64| *value),
        Some(Cell::Text(_)) => {
            let values: Option<Vec<Option<&str>>> = cells
                .iter()
                .map(|cell| match cell {
                    Cell::Null => Some(None),
                    Cell::Text(text) => Some(Some(text.as_ref())),
                    _ => None,
                })
                .collect();
            Some(Arc::new(StringArray::from(values?)))
        }
        Some(Cell::Bytes(_)) => {
            let values: Option<Vec<Option<&[u8]>>> = cells
                .iter()
                .map(|cell| match cell {
                    Cell::Null => Some(None),
                    Cell::Bytes(bytes) => Some(Some(bytes.as_slice())),
                    _ => None,
                })
                .collect();
            Some(Arc::new(BinaryArray::from(values?)))
        }
        Some(Cell::Expression(_)) => None,
        Some(Cell::Null) => unreachable!("the first cell that is not NULL"),
    }
}
