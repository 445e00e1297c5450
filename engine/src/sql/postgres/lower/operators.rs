//! The binary operators.

use std::mem::{swap, take};

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, binary_expr};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::{Lowering, Purpose};
use crate::sql::scalar::Op;
use crate::sql::scalar::decimal::{DIGITS, Size};
use crate::sql::scalar::interval::INTERVAL;
use crate::sql::scalar::time::nanoseconds;

impl Lowering<'_> {
    pub(super) fn operator(&self, BinaryExpr { left, op, right }: &mut BinaryExpr) -> Result<Option<Expr>> {
        use Operator::*;
        let (left, op, right) = (left.as_mut(), *op, right.as_mut());
        match op {
            Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => {
                self.unify(vec![left, right], Purpose::Compared);
            }
            Plus | Minus if self.type_of(left).is_temporal() || self.type_of(right).is_temporal() => {
                return Ok(Some(self.of_times(take(left), op, take(right))));
            }
            Plus | Minus | Multiply | Divide | Modulo => return Ok(self.of_numbers(left, op, right)),
            // The result has the width of the left operand, and loses the bits beyond it.
            BitwiseShiftLeft | BitwiseShiftRight if self.type_of(left).is_signed_integer() => {
                self.narrow(vec![&mut *left]);
                let own = self.type_of(left);
                let width = if self.is_bigint(left) { DataType::Int64 } else { DataType::Int32 };
                let shifted = binary_expr(self.converted(take(left), &width), op, self.converted(take(right), &width));
                return Ok(Some(self.converted(shifted, &own)));
            }
            BitwiseAnd | BitwiseOr | BitwiseXor => {
                self.make_integer(left);
                self.make_integer(right);
                self.narrow(vec![left, right]);
            }
            StringConcat if !self.type_of(left).is_binary() && !self.type_of(right).is_binary() => {
                (*left, *right) = (self.text(take(left))?, self.text(take(right))?);
            }
            _ => {}
        }
        Ok(None)
    }

    /// None: DataFusion's operator is right.
    pub(super) fn of_numbers(&self, left: &mut Expr, op: Operator, right: &mut Expr) -> Option<Expr> {
        self.make_signed(left);
        self.make_signed(right);
        self.narrow(vec![&mut *left, &mut *right]);
        let types = [self.type_of(left), self.type_of(right)];
        if types.iter().any(DataType::is_floating) && types.iter().all(|of| of.is_numeric() || of.is_null()) {
            let to =
                if types == [DataType::Float32, DataType::Float32] { DataType::Float32 } else { DataType::Float64 };
            let operands = [left, right].map(|side| self.converted(take(side), &to));
            return Some(Op::Arithmetic(op).call(to, operands.into()));
        }
        if op == Operator::Modulo || !types.iter().any(DataType::is_decimal) {
            return None;
        }

        // An exact result keeps all its decimals, and fails if it is too large for that.
        let size = self.size(left)?.with(op, self.size(right)?);
        let size = match op {
            Operator::Divide => size,
            _ if self.is_rounded(left) || self.is_rounded(right) => size.rounded(),
            _ => return None,
        };
        Some(Op::Arithmetic(op).call(size.data_type(), vec![take(left), take(right)]))
    }

    /// A sum or a difference with a time or an interval.
    fn of_times(&self, mut left: Expr, op: Operator, mut right: Expr) -> Expr {
        use DataType::{Date32, Duration, Interval, Timestamp};
        let is_instant = self.drop_zone(&mut left) | self.drop_zone(&mut right);
        if op == Operator::Plus && matches!(self.type_of(&right), Date32 | Timestamp(..)) {
            swap(&mut left, &mut right);
        }
        let microseconds = Timestamp(TimeUnit::Microsecond, None);
        match (self.type_of(&left), self.type_of(&right)) {
            (Date32, Date32) if op == Operator::Minus && self.version.has_int_constants() => {
                return self.converted(left - right, &DataType::Int32);
            }
            (Date32, Date32) => {}
            (Duration(_), Duration(_)) if self.version.measures_intervals() => {
                [&mut left, &mut right].into_iter().for_each(|side| self.convert(side, &INTERVAL));
            }
            (Date32, days) if days.is_numeric() => self.make_integer(&mut right),
            // `exact` gives a time the unit that a constant needs.
            (Timestamp(..), Interval(_)) if right.as_literal().is_some() => {}
            (time @ (Date32 | Timestamp(..)), Interval(_)) if nanoseconds(&time) > 1 => {
                self.convert(&mut left, &microseconds);
            }
            (one @ (Date32 | Timestamp(..) | Duration(_)), other @ (Date32 | Timestamp(..) | Duration(_))) => {
                let finest = if nanoseconds(&one) < nanoseconds(&other) { &one } else { &other };
                let (Timestamp(unit, _) | Duration(unit)) = *finest else { unreachable!("a DATE is the coarsest") };
                for (side, of) in [(&mut left, &one), (&mut right, &other)] {
                    self.convert(side, &if matches!(of, Duration(_)) { Duration(unit) } else { Timestamp(unit, None) });
                }
            }
            (one @ Duration(_), other @ Interval(_)) | (one @ Interval(_), other @ Duration(_)) => {
                let interval = if matches!(one, Interval(_)) { one } else { other };
                [&mut left, &mut right].into_iter().for_each(|side| self.convert(side, &interval));
            }
            _ => {}
        }
        let result = binary_expr(left, op, right);
        if is_instant { self.with_zone(result) } else { result }
    }

    /// Lets a whole DECIMAL, such as a field of a time, stand where only an integer can.
    pub(super) fn make_integer(&self, value: &mut Expr) {
        if let DataType::Decimal128(_, 0) = self.type_of(value) {
            self.convert(value, &DataType::Int64);
        }
    }

    /// Makes a rank or a count a BIGINT. DataFusion computes with an unsigned one as with a DECIMAL.
    pub(super) fn make_signed(&self, value: &mut Expr) {
        if self.is_counted(value) {
            self.convert(value, &DataType::Int64);
        }
    }
}

/// Plans a product that has no type in DataFusion, because its factors have more than 38 decimals. [`Lowering`] rounds or
/// refuses it.
#[derive(Debug)]
pub(in crate::sql) struct LongProducts;

impl ExprPlanner for LongProducts {
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let size = |factor: &Expr| Size::of(&factor.get_type(schema).ok()?).filter(|size| size.places > 0);
        let long =
            || Some(size(&raw.right)?.with(Operator::Multiply, size(&raw.left)?)).filter(|of| of.places > DIGITS);
        Ok(match (raw.op == BinaryOperator::Multiply).then(long).flatten() {
            Some(size) => PlannerResult::Planned(
                Op::Arithmetic(Operator::Multiply).call(size.rounded().data_type(), vec![raw.left, raw.right]),
            ),
            None => PlannerResult::Original(raw),
        })
    }
}
