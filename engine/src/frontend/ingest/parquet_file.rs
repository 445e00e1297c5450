//! Opens a user's Parquet file.
//!
//! An INT96 timestamp (Spark, Hive, Impala) holds a day and the nanoseconds within it. The `parquet` crate converts it
//! to 64 bits of nanoseconds, which wrap outside the years 1677 to 2262 without an error. Each INT96 column is
//! therefore read in the finest unit that holds all of its values.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef, Schema, TimeUnit};
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::Type;
use parquet::column::reader::get_typed_column_reader;
use parquet::data_type::Int96Type;
use parquet::errors::Result;
use parquet::file::reader::{ChunkReader, FileReader, SerializedFileReader};

/// Values of an INT96 column that are examined at a time.
const RECORDS: usize = 8_192;

/// A reader of the Parquet file `content` that keeps the dates of INT96 timestamps.
pub fn parquet_reader(content: Bytes) -> Result<ParquetRecordBatchReaderBuilder<Bytes>> {
    let footer = footer(&content)?;
    Ok(ParquetRecordBatchReaderBuilder::new_with_metadata(content, footer))
}

/// The footer of the Parquet file `content`, with types that keep the dates of INT96 timestamps.
pub(in crate::frontend) fn footer<R: ChunkReader + Clone + 'static>(content: &R) -> Result<ArrowReaderMetadata> {
    let reader = ArrowReaderMetadata::load(content, ArrowReaderOptions::new())?;
    let mut units = Vec::new();
    for (leaf, column) in reader.parquet_schema().columns().iter().enumerate() {
        let is_int96 = column.physical_type() == Type::INT96;
        units.push(if is_int96 { finest_unit(content, leaf)? } else { TimeUnit::Nanosecond });
    }
    if units.iter().all(|unit| *unit == TimeUnit::Nanosecond) {
        return Ok(reader);
    }
    let mut units = units.into_iter();
    let fields: Vec<FieldRef> = reader.schema().fields().iter().map(|field| coarsened(field, &mut units)).collect();
    let schema = Schema::new_with_metadata(fields, reader.schema().metadata().clone());
    ArrowReaderMetadata::try_new(reader.metadata().clone(), ArrowReaderOptions::new().with_schema(Arc::new(schema)))
}

/// The finest unit in which each value of the INT96 column `leaf` fits 64 bits. Seconds always do.
fn finest_unit<R: ChunkReader + Clone + 'static>(content: &R, leaf: usize) -> Result<TimeUnit> {
    let file = SerializedFileReader::new(content.clone())?;
    let (mut least, mut greatest) = (0, 0);
    for group in 0..file.num_row_groups() {
        let mut column = get_typed_column_reader::<Int96Type>(file.get_row_group(group)?.get_column_reader(leaf)?);
        loop {
            let (mut values, mut definitions, mut repetitions) = (Vec::new(), Vec::new(), Vec::new());
            let (_, _, levels) =
                column.read_records(RECORDS, Some(&mut definitions), Some(&mut repetitions), &mut values)?;
            if levels == 0 {
                break;
            }
            for value in values {
                // The wrapped parts cancel, which leaves the fraction of the second.
                let fraction = value.to_nanos().wrapping_sub(value.to_seconds().wrapping_mul(1_000_000_000));
                let nanoseconds = i128::from(value.to_seconds()) * 1_000_000_000 + i128::from(fraction);
                (least, greatest) = (nanoseconds.min(least), nanoseconds.max(greatest));
            }
        }
    }
    let fits = |per_unit: i128| [least, greatest].iter().all(|time| i64::try_from(time.div_euclid(per_unit)).is_ok());
    let units = [(TimeUnit::Nanosecond, 1), (TimeUnit::Microsecond, 1_000), (TimeUnit::Millisecond, 1_000_000)];
    Ok(units.into_iter().find(|(_, per_unit)| fits(*per_unit)).map_or(TimeUnit::Second, |(unit, _)| unit))
}

/// `field` with no timestamp finer than `units` allows. Each of its leaves takes one unit, in the order of the file's
/// columns.
fn coarsened(field: &FieldRef, units: &mut dyn Iterator<Item = TimeUnit>) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(coarsened(item, units)),
        DataType::LargeList(item) => DataType::LargeList(coarsened(item, units)),
        DataType::ListView(item) => DataType::ListView(coarsened(item, units)),
        DataType::LargeListView(item) => DataType::LargeListView(coarsened(item, units)),
        DataType::FixedSizeList(item, len) => DataType::FixedSizeList(coarsened(item, units), *len),
        DataType::Map(entries, is_sorted) => DataType::Map(coarsened(entries, units), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|field| coarsened(field, units)).collect()),
        leaf => {
            let values = if let DataType::Dictionary(_, values) = leaf { values.as_ref() } else { leaf };
            match (values, units.next()) {
                // Units are ordered from seconds to nanoseconds.
                (DataType::Timestamp(unit, zone), Some(finest)) if finest < *unit => {
                    DataType::Timestamp(finest, zone.clone())
                }
                _ => leaf.clone(),
            }
        }
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, RecordBatch};
    use arrow::compute::cast;
    use arrow::datatypes::{Field, Int64Type};
    use parquet::arrow::add_encoded_arrow_schema_to_metadata;
    use parquet::data_type::Int96;
    use parquet::file::properties::WriterProperties;
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    use super::*;

    const DAY: i128 = 86_400_000_000_000;
    /// 9999-12-31 and 0001-01-01 in nanoseconds.
    const LAST_DAY: i128 = 2_932_896 * DAY;
    const FIRST_DAY: i128 = -719_162 * DAY;

    /// A file of the INT96 columns in `message`, with a row group for each row. `hint`: the Arrow schema in its
    /// metadata.
    fn file(message: &str, hint: Option<Schema>, rows: &[&[i128]]) -> Bytes {
        let mut properties = WriterProperties::default();
        hint.iter().for_each(|hint| add_encoded_arrow_schema_to_metadata(hint, &mut properties));
        let schema = Arc::new(parse_message_type(&format!("message m {{ {message} }}")).unwrap());
        let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties)).unwrap();
        for row in rows {
            let mut group = writer.next_row_group().unwrap();
            for time in *row {
                let (julian_day, within) = (time.div_euclid(DAY) + 2_440_588, time.rem_euclid(DAY));
                let value = Int96::from(vec![within as u32, (within >> 32) as u32, julian_day as u32]);
                let mut column = group.next_column().unwrap().unwrap();
                let defined = column.typed::<Int96Type>().get_descriptor().max_def_level();
                column.typed::<Int96Type>().write_batch(&[value], Some(&[defined]), Some(&[0])).unwrap();
                column.close().unwrap();
            }
            group.close().unwrap();
        }
        writer.into_inner().unwrap().into()
    }

    fn rows(reader: Result<ParquetRecordBatchReaderBuilder<Bytes>>) -> RecordBatch {
        reader.unwrap().build().unwrap().next().unwrap().unwrap()
    }

    #[test]
    fn each_int96_column_gets_the_finest_unit_that_holds_it() {
        let (least, greatest) = (i128::from(i64::MIN), i128::from(i64::MAX));
        for (times, unit, per_unit) in [
            ([least, greatest], TimeUnit::Nanosecond, 1),
            ([0, greatest + 1], TimeUnit::Microsecond, 1_000),
            ([0, least - 1], TimeUnit::Microsecond, 1_000),
            ([FIRST_DAY, LAST_DAY + DAY - 1], TimeUnit::Microsecond, 1_000),
            ([0, 1_000_000_000 * DAY], TimeUnit::Millisecond, 1_000_000),
        ] {
            let content = file("required int96 near; optional int96 far;", None, &[&[7, times[0]], &[7, times[1]]]);
            let rows = rows(parquet_reader(content));
            assert_eq!(rows.column(0).data_type(), &DataType::Timestamp(TimeUnit::Nanosecond, None));
            assert_eq!(rows.column(1).data_type(), &DataType::Timestamp(unit, None));
            let counts = cast(rows.column(1), &DataType::Int64).unwrap();
            assert_eq!(
                counts.as_primitive::<Int64Type>().values(),
                &times.map(|time| time.div_euclid(per_unit) as i64)
            );
        }
    }

    #[test]
    fn nested_and_hinted_int96_columns_keep_their_dates() {
        let nested = "required group s { required int96 near; } optional group l (LIST) { repeated group list { optional int96 element; } }";
        let listed = rows(parquet_reader(file(nested, None, &[&[7, LAST_DAY]])));
        let text = cast(listed.column(1), &DataType::Utf8).unwrap();
        assert_eq!(text.as_string::<i32>().value(0), "[9999-12-31T00:00:00]");

        let zoned = |unit| DataType::Timestamp(unit, Some("+02:00".into()));
        for (hinted, read) in [(TimeUnit::Nanosecond, TimeUnit::Microsecond), (TimeUnit::Second, TimeUnit::Second)] {
            let hint = Schema::new(vec![Field::new("t", zoned(hinted), false)]);
            let rows = rows(parquet_reader(file("required int96 t;", Some(hint), &[&[LAST_DAY]])));
            assert_eq!(rows.column(0).data_type(), &zoned(read));
        }
    }

    /// When this fails, the `parquet` crate keeps these dates by itself and this module can go.
    #[test]
    fn the_parquet_crate_still_wraps_int96() {
        let rows = rows(ParquetRecordBatchReaderBuilder::try_new(file("required int96 t;", None, &[&[LAST_DAY]])));
        assert!(cast(rows.column(0), &DataType::Utf8).unwrap().as_string::<i32>().value(0).starts_with("1816-03-29"));
    }
}
