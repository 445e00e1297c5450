//! Prepares the values of a Parquet file for a cast, so that each keeps its meaning or is refused.
//!
//! The `parquet` crate and Arrow's casts would change some values without an error:
//!
//! | In the file | Here |
//! |---|---|
//! | UUID | Its text, or its 16 bytes for a BINARY column. |
//! | INTERVAL | Refused. The crate drops the months, and no column has this type. |
//! | A time outside the calendar, such as DuckDB's `infinity` | Refused. No query could show it. |
//! | A day before 1582-10-15 in Spark's former calendar | Refused. It would be read as another day. |
//! | A decimal of 32, 64 or 256 bits; a float of 16 | Converted to a type that the casts of SQL round correctly. |
//! | A list of strings | Refused if its text would not show where an element ends. |
//!
//! Not here: INT96 timestamps (`parquet_file`), and the cast itself.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array, make_array};
use arrow::compute::{CastOptions, cast_with_options, take};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use parquet::basic::{ConvertedType, LogicalType};
use parquet::file::metadata::ParquetMetaData;

use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::sql::text::hex;
use crate::types::ColumnType;

/// The calendar of queries ends about 262,000 years from 1970. This leaves room for a time zone.
const DAYS_MAX: u64 = 95_000_000;

/// 1582-10-15, in days since 1970.
const FIRST_GREGORIAN_DAY: i64 = -141_427;

/// What the footer of a Parquet file says about its values, beyond their Arrow types.
#[derive(Debug)]
pub struct ParquetValues {
    /// By position in the file.
    columns: Vec<(String, Meaning)>,
    /// In pandas, the last nanosecond of 64 bits is a time. Other writers mean infinity by it.
    is_from_pandas: bool,
    /// Its days before [`FIRST_GREGORIAN_DAY`] are Julian, as in Spark 2 and in the legacy mode of later versions.
    has_julian_days: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Plain,
    Uuid,
    /// With the name of its type.
    Unsupported(&'static str),
}

impl ParquetValues {
    /// For the file with this footer.
    pub fn of(footer: &ParquetMetaData) -> ParquetValues {
        let schema = footer.file_metadata().schema_descr();
        let roots = schema.root_schema().get_fields();
        let mut columns = Vec::from_iter(roots.iter().map(|root| (root.name().to_string(), Meaning::Plain)));
        for (at, leaf) in schema.columns().iter().enumerate() {
            let is_nested = leaf.path().parts().len() > 1 || leaf.max_rep_level() > 0;
            columns[schema.get_column_root_idx(at)].1 = match (leaf.logical_type_ref(), leaf.converted_type()) {
                (_, ConvertedType::INTERVAL) => Meaning::Unsupported("INTERVAL"),
                (Some(LogicalType::Uuid), _) if is_nested => Meaning::Unsupported("nested UUID"),
                (Some(LogicalType::Uuid), _) => Meaning::Uuid,
                _ => continue,
            };
        }

        let entries = || footer.file_metadata().key_value_metadata().into_iter().flatten();
        let has_julian_days = entries().any(|entry| match entry.key.as_str() {
            "org.apache.spark.legacyDateTime" | "org.apache.spark.legacyINT96" => true,
            "org.apache.spark.version" => entry.value.as_deref().is_some_and(|version| version.starts_with("2.")),
            _ => false,
        });
        ParquetValues { columns, is_from_pandas: entries().any(|entry| entry.key == "pandas"), has_julian_days }
    }

    /// `cells` of the file's column `at`, ready for a cast to `to`. An error names the column, and not the file or the
    /// row.
    pub fn castable(&self, at: usize, cells: &ArrayRef, to: ColumnType) -> Result<ArrayRef> {
        let (name, meaning) = &self.columns[at];
        let refused = |code, why: &str| Error::invalid(code, format!("column {name:?} {why}"));
        let failed = |err: ArrowError| refused(Invalid::WrongType, &format!("cannot be converted: {err}"));
        if let Meaning::Unsupported(kind) = meaning {
            let why = format!("has the type {kind}, which no column can hold; export it as text");
            return Err(refused(Invalid::WrongType, &why));
        }
        if let Some((code, why)) = self.unfit(&compact(cells).map_err(failed)?, false).map_err(failed)? {
            return Err(refused(code, why));
        }
        converted(cells, *meaning, to).map_err(failed)
    }

    /// The same for all `rows` of the file. A column that `table` lacks stays as it is.
    pub(in crate::frontend) fn castable_rows(&self, rows: &RecordBatch, table: &TableDef) -> Result<RecordBatch> {
        let mut columns = Vec::new();
        for (at, (field, cells)) in rows.schema_ref().fields().iter().zip(rows.columns()).enumerate() {
            let cells = match table.schema.visible_column(field.name()) {
                Some((_, column)) => {
                    let castable = self.castable(at, cells, column.column_type)?;
                    super::keys::check_key(cells, &castable, column, table)?;
                    castable
                }
                None => cells.clone(),
            };
            columns.push((field.name(), cells));
        }
        RecordBatch::try_from_iter(columns).map_err(|err| crate::sql::invalid(err.into()))
    }

    /// Why one of `cells`, or of the values within them, cannot be stored.
    fn unfit(&self, cells: &ArrayRef, is_element: bool) -> Result<Option<(Invalid, &'static str)>, ArrowError> {
        if is_element && cells.logical_null_count() > 0 {
            return Ok(Some((Invalid::WrongType, "has a nested NULL; export the column as JSON text")));
        }
        if let Some(most) = self.count_max(cells.data_type()) {
            let counts = cast(cells, &DataType::Int64)?;
            let counts = || counts.as_primitive::<Int64Type>().iter().flatten();
            let why = if counts().any(|count| count.unsigned_abs() > most) {
                "has a time that is infinite or outside the calendar; export it as NULL or as a date like 9999-12-31"
            } else if self.has_julian_days && counts().any(|count| is_julian(count, cells.data_type())) {
                "has a Julian date before 1582-10-15; write the file with Spark 3 or later, in the rebase mode CORRECTED"
            } else {
                return Ok(None);
            };
            return Ok(Some((Invalid::OutOfRange, why)));
        }
        if is_element && cells.data_type().is_string() {
            let texts = cast(cells, &DataType::Utf8)?;
            let is_unclear = |text: &str| text.is_empty() || text.contains([',', '[', ']']);
            let why = "has a nested string that is empty or has a comma or a bracket; export the column as JSON text";
            return Ok(texts.as_string::<i32>().iter().flatten().any(is_unclear).then_some((Invalid::WrongType, why)));
        }

        let is_element = is_element || !matches!(cells.data_type(), DataType::Dictionary(..));
        for child in cells.to_data().child_data() {
            if let Some(unfit) = self.unfit(&make_array(child.clone()), is_element)? {
                return Ok(Some(unfit));
            }
        }
        Ok(None)
    }

    /// The greatest magnitude of a finite time of this type. None: it is no time.
    fn count_max(&self, data_type: &DataType) -> Option<u64> {
        const SECONDS_MAX: u64 = DAYS_MAX * 86_400;
        Some(match data_type {
            DataType::Date32 => DAYS_MAX,
            DataType::Timestamp(TimeUnit::Second, _) | DataType::Duration(TimeUnit::Second) => SECONDS_MAX,
            DataType::Timestamp(TimeUnit::Millisecond, _)
            | DataType::Duration(TimeUnit::Millisecond)
            | DataType::Date64 => SECONDS_MAX * 1_000,
            DataType::Timestamp(TimeUnit::Microsecond, _) => SECONDS_MAX * 1_000_000,
            DataType::Timestamp(TimeUnit::Nanosecond, _) => i64::MAX.unsigned_abs() - u64::from(!self.is_from_pandas),
            _ => return None,
        })
    }
}

/// Whether the time `count` is before the Gregorian calendar began. Nanoseconds do not reach back so far.
fn is_julian(count: i64, data_type: &DataType) -> bool {
    let per_day: i64 = match data_type {
        DataType::Date32 => 1,
        DataType::Timestamp(TimeUnit::Second, _) => 86_400,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 86_400_000,
        DataType::Timestamp(TimeUnit::Microsecond, _) => 86_400_000_000,
        _ => return false,
    };
    count < FIRST_GREGORIAN_DAY * per_day
}

fn converted(cells: &ArrayRef, meaning: Meaning, to: ColumnType) -> Result<ArrayRef, ArrowError> {
    let target = to.to_arrow();
    match *cells.data_type() {
        DataType::Dictionary(_, ref values) => converted(&cast(cells, values)?, meaning, to),
        DataType::FixedSizeBinary(16) if meaning == Meaning::Uuid && to != ColumnType::Binary => {
            let texts = cells.as_fixed_size_binary().iter().map(|cell| cell.map(uuid_text));
            Ok(Arc::new(texts.collect::<StringArray>()))
        }
        DataType::FixedSizeBinary(_) => cast(cells, &DataType::Binary),
        DataType::Float16 => cast(cells, &DataType::Float32),
        DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) => {
            converted(&cast(cells, &DataType::Decimal128(38, scale))?, meaning, to)
        }
        DataType::Decimal256(..) if target.is_integer() => {
            cast(&cast(cells, &DataType::Decimal256(76, 0))?, &DataType::Utf8)
        }
        // A CAST would keep only 15 digits of a float, and would write bytes as hex digits.
        DataType::Float32 | DataType::Float64 if target.is_decimal() => cast(cells, &DataType::Utf8),
        DataType::Binary if to == ColumnType::String => cast(cells, &DataType::LargeBinary),
        DataType::Decimal256(..) if target.is_numeric() => cast(cells, &DataType::Utf8),
        _ => Ok(cells.clone()),
    }
}

/// `cells` without the nested values of other rows, which a slice keeps.
fn compact(cells: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if !cells.data_type().is_nested() {
        return Ok(cells.clone());
    }
    take(cells, &UInt32Array::from_iter_values(0..cells.len() as u32), None)
}

/// Like `0a1b2c3d-0000-4000-8000-00000000ffff`.
fn uuid_text(bytes: &[u8]) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part])).join("-")
}

fn cast(cells: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(cells, to, &CastOptions { safe: false, ..CastOptions::default() })
}
