//! Gives `^` and the bitwise operators the precedence that they have in PostgreSQL, and makes `^` a power.
//!
//! The parser cannot do that, because it also reads the stored views of earlier plan versions.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Value};

use super::spelling::call;

/// Rearranges the operators of `expr`, as far as they are not in parentheses.
pub(super) fn reorder(expr: &mut Expr) {
    // The parser binds these loosest, so one of them is at the top.
    if !is_misplaced(expr) {
        return;
    }
    let (mut operands, mut operators) = (Vec::new(), Vec::new());
    add(std::mem::replace(expr, Expr::value(Value::Null)), &mut operands, &mut operators);
    apply(0, &mut operands, &mut operators);
    *expr = operands.pop().expect("each operator has joined two operands");
}

fn is_misplaced(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryOp { left, op: BinaryOperator::StringConcat, right } => is_misplaced(left) || is_misplaced(right),
        Expr::BinaryOp { op, .. } => matches!(rank(op), Some(1 | 4)),
        _ => false,
    }
}

/// A higher rank binds tighter. Equal ranks bind from the left.
fn rank(op: &BinaryOperator) -> Option<u8> {
    use BinaryOperator::*;
    match op {
        BitwiseXor => Some(4),
        Multiply | Divide | Modulo => Some(3),
        Plus | Minus => Some(2),
        BitwiseAnd | BitwiseOr | PGBitwiseShiftLeft | PGBitwiseShiftRight | StringConcat => Some(1),
        _ => None,
    }
}

/// Feeds the parts of `expr` to the shunting-yard algorithm, in their written order.
fn add(expr: Expr, operands: &mut Vec<Expr>, operators: &mut Vec<BinaryOperator>) {
    match expr {
        Expr::BinaryOp { left, op, right } if rank(&op).is_some() => {
            add(*left, operands, operators);
            apply(rank(&op).unwrap_or(0), operands, operators);
            operators.push(op);
            add(*right, operands, operators);
        }
        operand => operands.push(operand),
    }
}

/// Applies the waiting operators of at least the rank `least`.
fn apply(least: u8, operands: &mut Vec<Expr>, operators: &mut Vec<BinaryOperator>) {
    while let Some(op) = operators.pop_if(|op| rank(op) >= Some(least)) {
        let (right, left) = operands.pop().zip(operands.pop()).expect("an operator is between two operands");
        operands.push(match op {
            BinaryOperator::BitwiseXor => call("power", [left, right]),
            op => Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) },
        });
    }
}
