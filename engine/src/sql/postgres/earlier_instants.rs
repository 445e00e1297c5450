//! How the stored views of the plan versions 12 and 13 tell an instant from a TIMESTAMP: by its spelling.
//!
//! Their rows depend on it. In later plans, an instant [has its own type](super::lower).

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
};

use super::spelling::{constant, string, take, text, timezone};
use super::zone::{TIMEZONE, UTC};
use crate::sql::parameters::is_instant;
use crate::sql::parser::fold;
use crate::sql::visit::folded_name;

/// Gives the zone UTC to an instant before AT TIME ZONE. The added call is visited next, and stays as it is.
pub(super) fn mark_instant(expr: &mut Expr) {
    use FunctionArg::Unnamed;
    if let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr
        && let [Unnamed(FunctionArgExpr::Expr(zone)), Unnamed(FunctionArgExpr::Expr(time))] = &mut list.args[..]
        && folded_name(name) == TIMEZONE
        && text(zone) != Some(UTC)
        && (keeps_instant(time) || text(time).is_some())
    {
        *time = timezone(string(UTC), take(time));
    }
}

/// Whether `time` is an instant that is planned as a TIMESTAMP. It may be shifted, or cut to the start of a period.
fn keeps_instant(time: &Expr) -> bool {
    use FunctionArg::Unnamed;
    match time {
        Expr::Nested(inner) => keeps_instant(inner),
        Expr::BinaryOp { left, op, right } => {
            keeps_instant(left) || *op == BinaryOperator::Plus && keeps_instant(right)
        }
        Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) => {
            match (folded_name(name).as_str(), &list.args[..]) {
                // With a zone, its type says that it is an instant.
                ("time_bucket", [_, _, Unnamed(FunctionArgExpr::Expr(zone))]) if constant(zone).is_some() => false,
                ("time_bucket", [_, _, FunctionArg::Named { name, .. }]) if fold(name) == "timezone" => false,
                ("date_trunc" | "date_bin" | "time_bucket", [_, Unnamed(FunctionArgExpr::Expr(inner)), ..]) => {
                    keeps_instant(inner)
                }
                _ => is_instant(time),
            }
        }
        _ => is_instant(time),
    }
}
