//! The expressions of a statement by key, without the constants that vary between its executions.
//!
//! Such a constant is *lifted*: it becomes a column of the row. The planner gives some constants another type or meaning
//! than a column, as in `round(d, 2)` or `ts < '2024-01-01'`. So a constant is lifted only in these places:
//!
//! * It is a whole column of the result, as in `SET n = 7`.
//! * It is a branch of such a column's CASE or COALESCE, and all branches are of one [`Kind`].
//! * It is an operand, and the other operand reads the row and is of a suitable [`Kind`].
//!
//! Any other constant stays in the shape.

use std::ops::ControlFlow;

use arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, SelectItem, UnaryOperator,
};

use super::{Lookup, Resolved, select_from};
use crate::sql::Planner;
use crate::sql::parameters::is_one_of;
use crate::sql::parser::fold;
use crate::sql::text::Number;
use crate::sql::visit::{visit_expressions, visit_expressions_mut};
use crate::types::{Schema, Timestamp};

/// The most operators and operands of a shape.
const PARTS: usize = 256;

/// All that the compiled expressions depend on. It names no table, so it stays valid after ALTER and DROP.
#[derive(Debug, PartialEq)]
pub(crate) struct Shape {
    /// What the expressions call the row.
    alias: String,
    /// The columns that they read: those of the table, then the lifted constants.
    pub input: Vec<Field>,
    items: Vec<SelectItem>,
    conditions: Vec<Expr>,
}

/// What one execution puts into [`Shape::input`].
#[derive(Debug, Default)]
pub(crate) struct Arguments {
    /// Positions in the table.
    pub columns: Vec<usize>,
    pub constants: Vec<ScalarValue>,
}

impl Shape {
    /// The shape of what `resolved` computes at the time `now`. None: it is too large, or depends on more than the row.
    pub(crate) fn of(
        lookup: &Lookup,
        resolved: &Resolved,
        schema: &Schema,
        planner: &Planner,
        now: Timestamp,
    ) -> Option<(Shape, Arguments)> {
        let mut lifter = Lifter { planner, now, input: Vec::new(), arguments: Arguments::default() };

        // Find the columns, before anything is copied.
        let mut parts = 0;
        let computed = resolved.computed.iter().filter(|(expr, alias)| alias.is_none() || !is_now(expr));
        for expr in computed.map(|(expr, _)| expr).chain(&resolved.conditions) {
            let checked = visit_expressions(*expr, |part| {
                parts += 1;
                match lifter.admit(part, lookup, schema) {
                    Some(()) if parts <= PARTS => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                }
            });
            checked.continue_value()?;
        }

        let mut items = Vec::with_capacity(resolved.computed.len());
        for (expr, alias) in &resolved.computed {
            let mut expr = (*expr).clone();
            items.push(match alias {
                // Its name spells out its constants.
                None => SelectItem::UnnamedExpr(expr),
                Some(alias) => {
                    lifter.lift_result(&mut expr)?;
                    SelectItem::ExprWithAlias { expr, alias: (*alias).clone() }
                }
            });
        }
        let mut conditions: Vec<Expr> = resolved.conditions.iter().copied().cloned().collect();
        for condition in &mut conditions {
            lifter.lift_operands(condition, true);
        }
        Some((Shape { alias: lookup.alias.clone(), input: lifter.input, items, conditions }, lifter.arguments))
    }

    /// The query that computes the shape over `table`, which has the columns of [`Shape::input`].
    pub(crate) fn query(&self, table: &str) -> ast::Query {
        let and =
            |left, right| Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::And, right: Box::new(right) };
        let mut items = self.items.clone();
        if items.is_empty() {
            items.push(SelectItem::UnnamedExpr(Expr::value(ast::Value::Boolean(true))));
        }
        select_from(table, &self.alias, items, self.conditions.iter().cloned().reduce(and))
    }
}

/// Types that treat the constants beside them alike.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Integer,
    Double,
    /// The common type of two such numbers holds both.
    Decimal,
    Text,
}

impl Kind {
    fn of(data_type: &DataType) -> Option<Kind> {
        match *data_type {
            // Its common type with a BIGINT is a DECIMAL.
            DataType::UInt64 => Some(Kind::Decimal),
            DataType::Decimal128(digits, scale @ 0..=18) if digits <= 20 + scale as u8 => Some(Kind::Decimal),
            DataType::Float64 => Some(Kind::Double),
            DataType::Utf8 => Some(Kind::Text),
            _ => data_type.is_integer().then_some(Kind::Integer),
        }
    }

    /// Whether a constant operand of kind `constant` means the same beside this kind as a column does.
    fn accepts(self, constant: Kind) -> bool {
        use Kind::{Decimal, Double, Integer};
        self == constant
            || matches!((self, constant), (Double | Decimal, Integer) | (Integer, Double) | (Integer | Double, Decimal))
    }
}

struct Lifter<'a> {
    planner: &'a Planner,
    now: Timestamp,
    input: Vec<Field>,
    arguments: Arguments,
}

impl Lifter<'_> {
    /// Notes `part` if it is a column. None: it depends on more than the row.
    fn admit(&mut self, part: &Expr, lookup: &Lookup, schema: &Schema) -> Option<()> {
        match part {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                let (at, column) = lookup.column(part, schema)?;
                if !self.arguments.columns.contains(&at) {
                    self.arguments.columns.push(at);
                    let field = Field::new(&column.name, column.column_type.to_arrow(), column.nullable);
                    self.input.push(schema.marked(field));
                }
                Some(())
            }
            Expr::Function(call) => {
                let [name] = call.name.0.as_slice() else { return None };
                let name = fold(name.as_ident()?);
                // The width of a hexadecimal number depends on the constants in it.
                (name != "to_hex" && self.planner.is_immutable(&name)).then_some(())
            }
            Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. } => None,
            // The parser has not given a power its precedence yet.
            Expr::BinaryOp { op: BinaryOperator::BitwiseXor | BinaryOperator::PGExp, .. } => None,
            // The width of a shift depends on its constants.
            Expr::BinaryOp { op: BinaryOperator::PGBitwiseShiftLeft | BinaryOperator::PGBitwiseShiftRight, .. } => None,
            _ => Some(()),
        }
    }

    /// Lifts the constants of a column of the result. None: the current time would stay in it.
    fn lift_result(&mut self, expr: &mut Expr) -> Option<()> {
        if let Some(value) = self.constant(expr) {
            self.lift(expr, value);
            return Some(());
        }
        self.lift_operands(expr, false);
        self.lift_branches(expr);
        (!is_now(expr)).then_some(())
    }

    fn lift_operands(&mut self, expr: &mut Expr, is_condition: bool) {
        use BinaryOperator::*;
        let _ = visit_expressions_mut(expr, |part| {
            let Expr::BinaryOp { left, op, right } = part else { return ControlFlow::Continue(()) };
            let (operand, kind) = match (self.kind(left), self.kind(right)) {
                (Some(kind), None) => (right, kind),
                (None, Some(kind)) => (left, kind),
                _ => return ControlFlow::Continue(()),
            };
            let is_suitable = match op {
                Eq | NotEq | Lt | LtEq | Gt | GtEq => true,
                Plus | Minus | Multiply => kind != Kind::Text,
                // A constant divisor decides in which order conditions are checked.
                Divide | Modulo => matches!(kind, Kind::Integer | Kind::Double) && !is_condition,
                StringConcat => kind == Kind::Text,
                _ => false,
            };
            if is_suitable
                && let Some(value) = self.constant(operand)
                && !value.is_null()
                && Kind::of(&value.data_type()).is_some_and(|constant| kind.accepts(constant))
            {
                // Beside a DECIMAL, the planner gives an integer the digits of a BIGINT.
                let value = match value {
                    ScalarValue::Int32(int) if kind != Kind::Integer => ScalarValue::Int64(int.map(i64::from)),
                    value => value,
                };
                self.lift(operand, value);
            }
            ControlFlow::Continue(())
        });
    }

    fn lift_branches(&mut self, expr: &mut Expr) {
        let branches = branches(expr).unwrap_or_default();
        let values: Vec<Option<ScalarValue>> = branches.iter().map(|branch| self.constant(branch)).collect();
        let has_double = branches.iter().any(|branch| self.kind(branch) == Some(Kind::Double));
        let mut kinds = branches.iter().zip(&values).map(|(branch, value)| match value {
            Some(ScalarValue::Decimal128(..)) if has_double => Some(Kind::Double),
            Some(value) => Kind::of(&value.data_type()),
            None => self.kind(branch),
        });
        let first = kinds.next().flatten();
        if matches!(first, None | Some(Kind::Decimal)) || kinds.any(|kind| kind != first) {
            return;
        }
        for (branch, value) in branches.into_iter().zip(values) {
            if let Some(value) = value {
                self.lift(branch, value);
            }
        }
    }

    fn lift(&mut self, expr: &mut Expr, value: ScalarValue) {
        let name = format!("__constant_{}", self.arguments.constants.len());
        self.input.push(Field::new(&name, value.data_type(), value.is_null()));
        self.arguments.constants.push(value);
        *expr = Expr::Identifier(Ident::new(name));
    }

    /// The kind of a column, or of a simple expression over columns. None for all others, and for a constant.
    fn kind(&self, expr: &Expr) -> Option<Kind> {
        use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus, StringConcat};
        use Kind::{Double, Integer, Text};
        let name = match expr {
            Expr::Identifier(name) => fold(name),
            Expr::CompoundIdentifier(parts) => fold(parts.last()?),
            Expr::Nested(inner) => return self.kind(inner),
            Expr::BinaryOp { left, op, right } => {
                return match (self.kind(left)?, op, self.kind(right)?) {
                    (Integer, Plus | Minus | Multiply | Divide | Modulo, Integer) => Some(Integer),
                    (Integer | Double, Plus | Minus | Multiply | Divide | Modulo, Integer | Double) => Some(Double),
                    (Text, StringConcat, Text) => Some(Text),
                    _ => None,
                };
            }
            Expr::Function(call) if is_one_of(call, &["coalesce"]) => return self.kind_with_default(&call.args),
            _ => return None,
        };
        Kind::of(self.input.iter().find(|field| *field.name() == name)?.data_type())
    }

    /// The kind of `coalesce(n, 0)`.
    fn kind_with_default(&self, arguments: &FunctionArguments) -> Option<Kind> {
        use FunctionArg::Unnamed;
        let FunctionArguments::List(list) = arguments else { return None };
        let [Unnamed(FunctionArgExpr::Expr(value)), Unnamed(FunctionArgExpr::Expr(default))] = &list.args[..] else {
            return None;
        };
        let kind = self.kind(value)?;
        let default = Kind::of(&self.constant(default)?.data_type())?;
        (kind.accepts(default) && (kind == default || kind != Kind::Integer)).then_some(kind)
    }

    /// The value of `expr`, if it is the current time or has the form of a bound parameter.
    fn constant(&self, expr: &Expr) -> Option<ScalarValue> {
        use ast::DataType::{Date, Decimal, Double, Timestamp};
        let evaluated = || self.planner.evaluator(self.now).scalar(expr).ok();
        match expr {
            Expr::Nested(inner) => self.constant(inner),
            Expr::Value(value) => match &value.value {
                ast::Value::Number(digits, is_long) => number(digits, *is_long),
                ast::Value::SingleQuotedString(text) => Some(text.as_str().into()),
                ast::Value::Boolean(value) => Some((*value).into()),
                ast::Value::HexStringLiteral(_) => evaluated(),
                _ => None,
            },
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match expr.as_ref() {
                Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, is_long), .. }) => {
                    number(&format!("-{digits}"), *is_long)
                }
                _ => None,
            },
            Expr::Cast {
                kind: ast::CastKind::Cast,
                expr,
                data_type: Date | Decimal(_) | Double(_) | Timestamp(..),
                ..
            } if matches!(**expr, Expr::Value(_)) => evaluated(),
            _ if is_now(expr) => evaluated(),
            _ => None,
        }
    }
}

/// The values among which `expr` chooses.
fn branches(expr: &mut Expr) -> Option<Vec<&mut Expr>> {
    match expr {
        Expr::Case { conditions, else_result, .. } => {
            Some(conditions.iter_mut().map(|when| &mut when.result).chain(else_result.as_deref_mut()).collect())
        }
        Expr::Function(call) => {
            let is_choosing = is_one_of(call, &["coalesce", "greatest", "least"]);
            let (FunctionArguments::List(list), true) = (&mut call.args, is_choosing) else { return None };
            let values = list.args.iter_mut().map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
                _ => None,
            });
            values.collect()
        }
        _ => None,
    }
}

fn is_now(expr: &Expr) -> bool {
    let Expr::Function(call) = expr else { return false };
    is_one_of(call, &["now", "current_timestamp"])
        && ["now()", "current_timestamp"].contains(&call.to_string().to_ascii_lowercase().as_str())
}

/// A number in the type that the planner gives it beside an integer. None: no DECIMAL can hold it.
fn number(text: &str, is_long: bool) -> Option<ScalarValue> {
    if !is_long && let Ok(int) = text.parse::<i32>() {
        return Some(int.into());
    }
    let whole = text.parse::<i64>().map(ScalarValue::from).or_else(|_| text.parse::<u64>().map(ScalarValue::from));
    whole.ok().or_else(|| Number::parse(text)?.scalar())
}
