//! `VALUES (..), (..)`: literals become the cells of a column without a plan.
//!
//! A literal is read as DataFusion reads it (`12` is a BIGINT, `1.5` a DOUBLE) and cast to the column as DataFusion casts,
//! a whole column at a time. Anything else in a cell is an expression that DataFusion evaluates. One thing differs, for
//! exactness: a number for a DECIMAL column is taken digit by digit and not by way of a DOUBLE.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, NullArray, StringArray, UInt64Array,
};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, DataType, Expr, TimezoneInfo, UnaryOperator};

use super::cast::to_column;
use super::compat::literals::cast_of_text;
use super::planner::Evaluator;
use super::text::{DateTime, Number, hex, parse_bytea};
use crate::error::{Error, Invalid, Result};
use crate::types::{Column, ColumnType};

/// From here on, a DOUBLE is too coarse to give the integer that a number with a point stands for.
const LARGE: u64 = 1 << 48;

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
                Cell::Expression(expr) => {
                    // With all digits where there is room for them.
                    let exact = for_column((*expr).clone(), column.column_type);
                    super::cast::repeat(&evaluator.scalar(&exact).or_else(|_| evaluator.scalar(expr))?, 1)
                }
                literal => literals(std::slice::from_ref(literal)).expect("one literal is of one kind"),
            };
            let array = to_column(&array, column, table).map_err(|err| err.in_row(row, cells.len()))?;
            let scalar = ScalarValue::try_from_array(&array, 0).map_err(super::invalid)?;
            scalars.push(scalar);
        }
        ScalarValue::iter_to_array(scalars).map_err(super::invalid)
    }
}

/// `expr` as the new value of a column of `column_type`: one that is read as text, see the module on DECIMAL, is a text.
pub fn for_column(expr: Expr, column_type: ColumnType) -> Expr {
    match Cell::of(&expr, column_type) {
        _ if matches!(expr, Expr::Cast { .. }) => expr,
        Cell::Text(text) => Expr::Value(ast::Value::SingleQuotedString(text.into_owned()).into()),
        Cell::Bytes(bytes) => Expr::value(ast::Value::HexStringLiteral(hex(&bytes))),
        Cell::Int(number) if number.unsigned_abs() >= LARGE => {
            Expr::value(ast::Value::Number(number.to_string(), false))
        }
        _ if matches!(column_type, ColumnType::Decimal { .. }) => by_digits(expr),
        _ => expr,
    }
}

/// Turns the numbers in the sum, difference or product `expr` into DECIMALs. As DOUBLEs, they would round the result.
fn by_digits(expr: Expr) -> Expr {
    let inner = |expr: Box<Expr>| Box::new(by_digits(*expr));
    match expr {
        Expr::BinaryOp {
            left,
            op: op @ (BinaryOperator::Plus | BinaryOperator::Minus | BinaryOperator::Multiply),
            right,
        } => Expr::BinaryOp { left: inner(left), op, right: inner(right) },
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
            Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner(expr) }
        }
        Expr::Nested(expr) => Expr::Nested(inner(expr)),
        Expr::Value(value) => match &value.value {
            ast::Value::Number(digits, _) if digits.parse::<u64>().is_err() => {
                let Some((text, precision, scale)) = Number::parse(digits).and_then(|number| number.decimal()) else {
                    return Expr::Value(value);
                };
                let size = ast::ExactNumberInfo::PrecisionAndScale(precision.into(), scale.into());
                cast_of_text(text, DataType::Decimal(size))
            }
            _ => Expr::Value(value),
        },
        expr => expr,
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
    let DataType::Timestamp(Some(places @ (6 | 9)), TimezoneInfo::None) = to else { return None };
    (DateTime::parse(text)?.places() as u64 <= *places).then_some(text)
}

/// As `SqlToRel::parse_sql_number` reads it, but for digits that a DOUBLE has no room for. What that would not read at all is left to it,
/// for its error.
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
    let is_whole = digits.bytes().all(|digit| digit.is_ascii_digit());
    match signed.parse::<f64>() {
        // Whoever makes a DOUBLE of the text sees that it is too large for one, and whoever makes an integer of it, that it is that.
        Ok(value) if value.is_infinite() || is_whole && column_type != ColumnType::Binary => {
            Some(Cell::Text(signed.into()))
        }
        Ok(value) if value.abs() >= LARGE as f64 => large(&signed, column_type).or(Some(Cell::Float(value))),
        value => value.ok().map(Cell::Float),
    }
}

/// The cell of a column of 64-bit integers for a number with a point or an exponent.
fn large<'a>(text: &str, column_type: ColumnType) -> Option<Cell<'a>> {
    let number = Number::parse(text)?;
    match column_type {
        ColumnType::Int64 | ColumnType::UInt64 => Some(Cell::Text(number.rounded()?.to_string().into())),
        ColumnType::Timestamp(_) => number.truncated()?.try_into().ok().map(Cell::Int),
        _ => None,
    }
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
