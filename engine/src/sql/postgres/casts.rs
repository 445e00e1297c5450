//! The types that a query can name: those of columns, text, instants, and the ones of [`is_computed`].
//!
//! DataFusion asks here for each type of a statement, also for the parts of an array or a struct.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::ArrayElemTypeDef::{AngleBracket, SquareBracket};
use datafusion::sql::sqlparser::ast::{self, TimezoneInfo};

use crate::catalog::PlanVersion;
use crate::sql::compat::exact::unsupported;
use crate::sql::scalar::time::instant;
use crate::sql::types::{column_type, is_plain};
use crate::sql::visit::folded_name;
use crate::types::ColumnType;

/// The name of the field of a CAST that the query has. A cast that planning adds has no name.
pub(super) const WRITTEN: &str = "written";

/// That name if the type is a TIMESTAMP or a NUMERIC without a precision.
pub(super) const PLAIN: &str = "plain";

/// That name if the type is CHAR, which has one letter.
pub(super) const LETTER: &str = "letter";

#[derive(Debug)]
pub(in crate::sql) struct CastTypes(pub PlanVersion);

impl TypePlanner for CastTypes {
    /// None leaves the type to DataFusion.
    fn plan_type_field(&self, written: &ast::DataType) -> Result<Option<FieldRef>> {
        use ast::DataType::*;
        let is_current = self.0.has_postgres_values();
        let planned = match (written, column_type(written)) {
            (Timestamp(_, _) | Float(_), Ok(_)) if !is_current => return Ok(None),
            (Datetime(None), _) if !is_current => DataType::Timestamp(TimeUnit::Millisecond, None),
            (Timestamp(digits, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone), _) if is_current => {
                match column_type(&Timestamp(*digits, TimezoneInfo::None)).map(ColumnType::to_arrow) {
                    Ok(DataType::Timestamp(unit, _)) => instant(unit),
                    _ => return Ok(None),
                }
            }
            (Char(None), _) if self.0.has_listed_types() => {
                return Ok(Some(Arc::new(Field::new(LETTER, DataType::Utf8, true))));
            }
            (_, Ok(of)) => of.to_arrow(),
            _ if is_text(written) => DataType::Utf8,
            (
                Custom(..)
                | JSON
                | JSONB
                | Uuid
                | Regclass
                | Character(_)
                | TsVector
                | Timestamp(Some(1 | 2 | 4 | 5), _),
                Err(err),
            ) => return Err(DataFusionError::External(Box::new(err))),
            (Array(SquareBracket(_, Some(_))), _) if self.0.has_listed_types() => {
                return Err(unsupported(&format!("the size in the type {written}"), "write [] without a size"));
            }
            (_, Err(err)) if self.0.has_listed_types() && !is_computed(written) => {
                return Err(DataFusionError::External(Box::new(err)));
            }
            _ => return Ok(None),
        };
        let name = match is_current {
            true if is_plain(written) => PLAIN,
            true => WRITTEN,
            false => "",
        };
        Ok(Some(Arc::new(Field::new(name, planned, true))))
    }
}

/// Whether a query may compute with a type that no column can have. A NULL of each takes only a few bytes.
fn is_computed(written: &ast::DataType) -> bool {
    use ast::DataType::*;
    match written {
        Interval { .. } | Time(..) | Struct(..) | Array(AngleBracket(_) | SquareBracket(_, None)) => true,
        // Later steps check their sizes.
        Decimal(_) | Numeric(_) | Float(_) | Char(_) | Varchar(_) | Nvarchar(None) => true,
        // A width of MySQL changes no value.
        TinyInt(_) | SmallInt(_) | Int(_) | Integer(_) | BigInt(_) | Int2(_) | Int4(_) | Int8(_) => true,
        TinyIntUnsigned(_) | SmallIntUnsigned(_) | IntUnsigned(_) | IntegerUnsigned(_) | BigIntUnsigned(_) => true,
        _ => false,
    }
}

/// Whether a CAST to `written` gives a string. `pg_dump` casts a constant beside a CHAR column to `bpchar`.
pub(super) fn is_text(written: &ast::DataType) -> bool {
    match written {
        ast::DataType::Custom(name, length) => length.is_empty() && folded_name(name) == "bpchar",
        _ => column_type(written).is_ok_and(|of| of.to_arrow() == DataType::Utf8),
    }
}
