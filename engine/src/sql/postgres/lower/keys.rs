//! The columns of USING, INTERSECT and EXCEPT. DataFusion gives them the type of the left side, and PostgreSQL the common one.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::NullEquality;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, JoinConstraint, LogicalPlan, Projection};

use super::origin::is_instant;
use super::{Lowering, common};
use crate::sql::compat::exact::{unsupported, with_all_casts};
use crate::sql::scalar::decimal::Size;
use crate::sql::scalar::time::instant;

impl Lowering<'_> {
    /// Converts the left side of INTERSECT or EXCEPT. USING is refused, because a query can still name that side's column.
    pub(super) fn with_common_keys(&self, mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let (LogicalPlan::Join(join), true) = (&mut node, self.version.unifies_keys()) else {
            return Ok(Transformed::no(node));
        };
        let mut wider = Vec::new();
        for (left, right) in &join.on {
            let own = key_type(left, &join.left)?;
            wider.push(common_key(&own, &key_type(right, &join.right)?).filter(|to| *to != own));
        }

        if join.join_constraint == JoinConstraint::Using {
            // A wider integer, or a time for a DATE or for a time in UTC, has the same value.
            if wider.iter().flatten().any(|to| !to.is_integer() && !matches!(to, DataType::Timestamp(..))) {
                let what = "USING or NATURAL with a wider type on the right side, such as an INT and a NUMERIC,";
                return Err(unsupported(what, "CAST the left one, or write ON"));
            }
            return Ok(Transformed::no(node));
        }
        if join.null_equality != NullEquality::NullEqualsNull || wider.iter().all(Option::is_none) {
            return Ok(Transformed::no(node));
        }

        let left = Lowering { schema: join.left.schema(), inputs: &[], ..*self };
        let columns = left.schema.columns().into_iter().zip(wider).map(|(column, to)| match to {
            Some(to) => left.converted(Expr::Column(column.clone()), &to).alias_qualified(column.relation, column.name),
            None => Expr::Column(column),
        });
        let converted = Projection::try_new(columns.collect(), join.left.clone())?;
        join.left = Arc::new(with_all_casts(LogicalPlan::Projection(converted))?);
        Ok(Transformed::yes(node))
    }
}

/// The type of `key`, with the zone that a view does not store.
fn key_type(key: &Expr, input: &LogicalPlan) -> Result<DataType> {
    let at = key.try_as_col().and_then(|column| input.schema().maybe_index_of_column(column));
    Ok(match key.get_type(input.schema())? {
        DataType::Timestamp(unit, None) if at.is_some_and(|at| is_instant(input, at)) => instant(unit),
        of => of,
    })
}

/// The type in which PostgreSQL computes with a value of the left side. None: its own type is as good.
fn common_key(left: &DataType, right: &DataType) -> Option<DataType> {
    use DataType::{Date32, Timestamp};
    match (left, right) {
        _ if left.is_integer() && right.is_decimal() => Some(Size::of(left)?.data_type()),
        _ if left.is_signed_integer() && right.is_signed_integer() => common(vec![left.clone(), right.clone()]),
        _ if left.is_numeric() && right.is_floating() => common(vec![left.clone(), right.clone()]),
        (Date32, Timestamp(..)) => Some(right.clone()),
        (Timestamp(unit, None), Timestamp(_, zone @ Some(_))) => Some(Timestamp(*unit, zone.clone())),
        _ => None,
    }
}
