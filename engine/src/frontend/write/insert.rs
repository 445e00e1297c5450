//! INSERT: rows of literals, of a query, or of Arrow batches become whole rows of the table.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, concat_batches};
use arrow::datatypes::{DataType, Schema as ArrowSchema};
use bytes::Bytes;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::file::metadata::ParquetMetaDataReader;

use super::budget::cell_bytes;
use super::row_id;
use super::{Images, Written, another_table};
use crate::access::Role;
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::ddl::view::refuse_view;
use crate::frontend::deadline::Deadline;
use crate::frontend::ingest::file_checksum::IngestedFile;
use crate::frontend::ingest::keys::check_key;
use crate::frontend::ingest::parquet_file::parquet_reader;
use crate::frontend::ingest::parquet_size::decoded_bytes;
use crate::frontend::ingest::parquet_values::ParquetValues;
use crate::frontend::session::Session;
use crate::options::Options;
use crate::sql::{Evaluator, Insert, Source, invalid, result_to_column, suggest, to_column};
use crate::types::{Column, Op, ROW_ID, ViewReads};

impl Session {
    /// Inserts or replaces the rows of `batch`, with the default timeout. Returns their number.
    ///
    /// Columns are matched by name and cast. Missing ones get their default. No query is planned, so this is the fast
    /// way to load rows.
    pub async fn insert(&self, table: &str, batch: RecordBatch) -> Result<u64> {
        let within = Duration::from_millis(self.frontend().options().statement_timeout_ms);
        self.insert_within(table, batch, within).await
    }

    /// As [`Session::insert`], with the timeout `within`.
    pub async fn insert_within(&self, table: &str, batch: RecordBatch, within: Duration) -> Result<u64> {
        let deadline = Deadline::after(within);
        self.again_if_changed(deadline, || self.insert_batch(table, &batch, None, deadline)).await
    }

    /// Inserts the rows of `batch` as the file called `file`, within `within`: all that belong to a region as one
    /// write, and only where rows of that name were not written before. Says how many rows the file has, also if they
    /// were there.
    ///
    /// # Errors
    /// `partial` if some regions have their part: ingest it again. `out_of_range` if a region's part is larger than
    /// half of [`Options::rpc_frame_bytes`](crate::options::Options::rpc_frame_bytes).
    pub async fn ingest_within(&self, table: &str, file: &str, batch: RecordBatch, within: Duration) -> Result<u64> {
        self.ingest(table, file, &batch, &batch, None, within).await
    }

    /// The same for the content of a Parquet file. [`ingest::Loader`](crate::frontend::ingest::Loader) takes files of
    /// any size.
    pub async fn ingest_parquet(&self, table: &str, file: &str, content: Bytes, within: Duration) -> Result<u64> {
        let most = self.frontend().options().query_memory_bytes;
        check_decoded_size(file, &content, most)?;
        let reader = parquet_reader(content.clone());
        let values = reader.as_ref().ok().map(|reader| ParquetValues::of(reader.metadata()));
        let rows = read_rows(file, reader, most)?;
        // A release of format 1 wrapped INT96 timestamps, and its checksum covers the wrapped values.
        let format_1_rows = match ParquetRecordBatchReaderBuilder::try_new(content) {
            Ok(wrapping) if wrapping.schema().fields() == rows.schema().fields() => rows.clone(),
            wrapping => read_rows(file, wrapping, most)?,
        };
        self.ingest(table, file, &rows, &format_1_rows, values, within).await
    }

    async fn ingest(
        &self,
        table: &str,
        file: &str,
        rows: &RecordBatch,
        format_1_rows: &RecordBatch,
        values: Option<ParquetValues>,
        within: Duration,
    ) -> Result<u64> {
        check_file_name(file)?;
        let batch = without_dictionaries(rows)?;
        // The checksum covers only the given columns, because a default may differ between attempts.
        let file = IngestedFile::new(file, &batch, &without_dictionaries(format_1_rows)?)?;
        let deadline = Deadline::after(within);
        let batch = match values {
            Some(values) => {
                values.castable_rows(&batch, &*self.frontend().routes().table_now(table, deadline).await?)?
            }
            None => batch,
        };
        self.again_if_changed(deadline, || self.insert_batch(table, &batch, Some(&file), deadline)).await
    }

    pub(in crate::frontend) async fn insert_batch(
        &self,
        table: &str,
        batch: &RecordBatch,
        file: Option<&IngestedFile>,
        deadline: Deadline,
    ) -> Result<u64> {
        self.frontend().require(Role::ReadWrite, "loading rows", deadline).await?;
        let table = self.frontend().routes().table(table, deadline).await?;
        refuse_view(&table, "INSERT INTO")?;
        if file.and_then(|file| file.piece.as_ref()).is_some_and(|(_, id)| *id != table.id) {
            return Err(another_table(&table.name));
        }
        let names: Vec<String> = batch.schema().fields().iter().map(|field| field.name().clone()).collect();
        let positions = positions(&names, &table)?;
        let mut given = vec![None; table.schema.columns().len()];
        for (at, cells) in positions.iter().zip(batch.columns()) {
            let column = &table.schema.columns()[*at];
            if file.is_some() {
                check_key(cells, cells, column, &table)?;
            }
            given[*at] = Some(to_column(cells, column, &table.name)?);
        }
        // Each region remembers the file, so a row must go to the same region in every attempt. A default could change
        // that.
        let places = table.partition.columns();
        let is_open = |(column, cells): (&Column, &Option<ArrayRef>)| {
            cells.is_none() && places.contains(&column.name) && column.name != ROW_ID
        };
        let open = table.schema.columns().iter().zip(&given).position(|(column, cells)| is_open((column, cells)));
        if let Some(at) = open.filter(|_| file.is_some() && table.regions.len() > 1) {
            let message = format!(
                "the file lacks column {:?}, which is a partition column of table {}",
                table.schema.columns()[at].name,
                table.name
            );
            return Err(Error::invalid(Invalid::Request, message));
        }
        let bytes = cell_bytes(given.iter().flatten()) + omitted_bytes(&table, &positions, batch.num_rows());
        let _sending = self.frontend().reserve_write(table.id, bytes, 0, deadline).await?;
        let evaluator = self.frontend().planner().evaluator(self.frontend().shared.clock.now());
        let rows = complete(&table, given, batch.num_rows(), &evaluator)?;
        self.put(&table, rows, file, deadline).await
    }

    pub(in crate::frontend) async fn insert_statement(
        &self,
        insert: &Insert,
        reads: ViewReads,
        deadline: Deadline,
    ) -> Result<u64> {
        let table = self.frontend().routes().table(&insert.table, deadline).await?;
        refuse_view(&table, "INSERT INTO")?;
        let all = || table.schema.visible_columns().map(|column| column.name.clone()).collect();
        let positions = positions(&insert.columns.clone().unwrap_or_else(all), &table)?;
        let columns = table.schema.columns();
        let snapshot = match &insert.source {
            Source::Values(_) => self.frontend().snapshot(),
            Source::Query(query) => self.snapshot_for(query, reads, Duration::ZERO, deadline).await?,
        };
        let mut given: Vec<Option<ArrayRef>> = vec![None; columns.len()];
        let _sending;
        let rows = match &insert.source {
            Source::Values(values) => {
                let positions = first(positions, values.width(), insert, &table)?;
                let omitted = check_omitted(&table, &positions, values.rows(), self.frontend().options())?;
                let evaluator = self.frontend().planner().evaluator(snapshot.now()).within(deadline.budget());
                for (at, position) in positions.iter().enumerate() {
                    given[*position] = Some(values.column(at, &columns[*position], &table.name, &evaluator)?);
                }
                let computed = cell_bytes(given.iter().flatten());
                _sending = self.frontend().reserve_write(table.id, computed + omitted, computed, deadline).await?;
                complete(&table, given, values.rows(), &evaluator)?
            }
            Source::Query(query) => {
                let (schema, batches) = self.frontend().query(query, &snapshot, Duration::ZERO, deadline).await?;
                let positions = first(positions, schema.fields().len(), insert, &table)?;
                let rows = batches.iter().map(RecordBatch::num_rows).sum();
                let omitted = check_omitted(&table, &positions, rows, self.frontend().options())?;
                let computed = cell_bytes(batches.iter().flat_map(RecordBatch::columns));
                _sending = self.frontend().reserve_write(table.id, computed + omitted, computed, deadline).await?;
                let frontend = self.frontend().clone();
                let table = table.clone();
                let completing = move || {
                    let batch = concat_batches(&schema, &batches).map_err(|err| invalid(err.into()))?;
                    for (cells, position) in batch.columns().iter().zip(positions) {
                        given[position] =
                            Some(result_to_column(cells, &table.schema.columns()[position], &table.name)?);
                    }
                    let evaluator = frontend.planner().evaluator(snapshot.now()).within(deadline.budget());
                    complete(&table, given, rows, &evaluator)
                };
                self.frontend().convert(rows, deadline, completing).await?
            }
        };
        self.put(&table, rows, None, deadline).await
    }

    async fn put(
        &self,
        table: &Arc<TableDef>,
        rows: RecordBatch,
        file: Option<&IngestedFile>,
        deadline: Deadline,
    ) -> Result<u64> {
        if rows.num_rows() == 0 {
            return Ok(0);
        }
        let open = self.begin(deadline).await?;
        let rows = match table.schema.row_id() {
            None => rows,
            Some(at) => {
                let (schema, mut columns, count) = rows.into_parts();
                columns[at] =
                    file.map_or_else(|| row_id::of_statement(open.name(), count), |file| file.row_ids(count))?;
                RecordBatch::try_new(schema, columns).map_err(|err| invalid(err.into()))?
            }
        };
        let mut written = Written::default();
        let images = Images { rows, op: Op::Put, expected: None, file: file.cloned() };
        self.frontend().write(&open, table, images, None, &mut written, deadline).await?;
        Ok(written.rows)
    }
}

/// Refuses a name that cannot identify a file. NUL separates the parts of a piece's name.
pub(in crate::frontend) fn check_file_name(name: &str) -> Result<()> {
    let message = match name {
        "" => "a file to ingest needs a name, which identifies it for deduplication".to_string(),
        _ if name.contains('\0') => format!("the file name {name:?} contains a NUL character"),
        _ => return Ok(()),
    };
    Err(Error::invalid(Invalid::Request, message))
}

/// The checksum that store format 1 has for a Parquet file. None: that format cannot have taken it within `most` bytes.
pub(in crate::frontend) fn format_1_checksum(file: &str, content: Bytes, most: u64) -> Option<u32> {
    let rows = read_rows(file, ParquetRecordBatchReaderBuilder::try_new(content), most).ok()?;
    let rows = without_dictionaries(&rows).ok()?;
    Some(IngestedFile::new(file, &rows, &rows).ok()?.named_in_format_1()?.checksum)
}

/// All rows of the Parquet file called `file`, unless they take more than `most` bytes: a short file may have many
/// rows.
pub(in crate::frontend) fn read_rows(
    file: &str,
    reader: parquet::errors::Result<ParquetRecordBatchReaderBuilder<Bytes>>,
    most: u64,
) -> Result<RecordBatch> {
    let unreadable = |err: &dyn std::fmt::Display| {
        Error::invalid(Invalid::Evaluation, format!("file {file:?} is not a readable Parquet file: {err}"))
    };
    let reader = reader.map_err(|err| unreadable(&err))?;
    let schema = reader.schema().clone();
    let (mut batches, mut bytes) = (Vec::new(), 0);
    for batch in reader.build().map_err(|err| unreadable(&err))? {
        let batch = batch.map_err(|err| unreadable(&err))?;
        bytes += batch.get_array_memory_size() as u64;
        if bytes > most {
            return Err(too_many_rows(file, most));
        }
        batches.push(batch);
    }
    concat_batches(&schema, &batches).map_err(|err| unreadable(&err))
}

/// Refuses a file whose rows take more than `most` bytes, before one batch of them does. [`read_rows`] reports a
/// damaged file.
pub(in crate::frontend) fn check_decoded_size(file: &str, content: &Bytes, most: u64) -> Result<()> {
    let footer = ParquetMetaDataReader::new().parse_and_finish(content);
    match footer.and_then(|footer| decoded_bytes(content, &footer, &ProjectionMask::all(), u64::MAX, most)) {
        Ok(bytes) if bytes > most => Err(too_many_rows(file, most)),
        _ => Ok(()),
    }
}

fn too_many_rows(file: &str, most: u64) -> Error {
    let message =
        format!("file {file:?} has more than {most} bytes of rows (query_memory_bytes): use `seedbed ingest`");
    Error::invalid(Invalid::OutOfRange, message)
}

/// `batch` with its dictionary-encoded columns decoded.
fn without_dictionaries(batch: &RecordBatch) -> Result<RecordBatch> {
    let (mut columns, mut fields) = (Vec::new(), Vec::new());
    for (column, field) in batch.columns().iter().zip(batch.schema().fields()) {
        let column = match column.data_type() {
            DataType::Dictionary(_, values) => cast(column, values).map_err(|err| invalid(err.into()))?,
            _ => column.clone(),
        };
        fields.push(field.as_ref().clone().with_data_type(column.data_type().clone()));
        columns.push(column);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    let plain = RecordBatch::try_new_with_options(Arc::new(ArrowSchema::new(fields)), columns, &options);
    plain.map_err(|err| invalid(err.into()))
}

/// The positions in `table` of the columns called `names`.
fn positions(names: &[String], table: &TableDef) -> Result<Vec<usize>> {
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let Some((at, _)) = table.schema.visible_column(name) else {
            let known = suggest(name, table.schema.visible_columns().map(|column| column.name.as_str()));
            let message = format!("table {} has no column {name:?}{known}", table.name);
            return Err(Error::invalid(Invalid::UnknownColumn, message));
        };
        if positions.contains(&at) {
            let message = format!("column {name:?} of table {} is given twice", table.name);
            return Err(Error::invalid(Invalid::DuplicateColumn, message));
        }
        positions.push(at);
    }
    Ok(positions)
}

/// The `positions` that rows of `given` values fill. Without a list of columns, the last ones may be left out.
fn first(mut positions: Vec<usize>, given: usize, insert: &Insert, table: &TableDef) -> Result<Vec<usize>> {
    let columns = positions.len();
    if given == columns || insert.columns.is_none() && (1..columns).contains(&given) {
        positions.truncate(given);
        return Ok(positions);
    }
    let message = format!(
        "each row has {given} values for {columns} columns of table {}; give one value for each column",
        table.name
    );
    Err(Error::invalid(Invalid::Syntax, message))
}

/// The bytes that [`complete`] adds to `rows` that give only the columns at `positions`.
fn omitted_bytes(table: &TableDef, positions: &[usize], rows: usize) -> usize {
    let columns = table.schema.columns();
    let given: usize = positions.iter().map(|at| columns[*at].default_bytes()).sum();
    (table.schema.visible_columns().map(Column::default_bytes).sum::<usize>() - given).saturating_mul(rows)
}

/// As [`omitted_bytes`], but refuses more than a query may take.
fn check_omitted(table: &TableDef, positions: &[usize], rows: usize, options: &Options) -> Result<usize> {
    let bytes = omitted_bytes(table, positions, rows);
    if bytes as u64 <= options.query_memory_bytes {
        return Ok(bytes);
    }
    let message = format!(
        "the omitted columns of {rows} rows take {bytes} bytes, and the limit is {} (query_memory_bytes): insert fewer \
         rows at a time, or use COPY",
        options.query_memory_bytes
    );
    Err(Error::invalid(Invalid::QueryTooLarge, message))
}

/// Completes the given columns with the defaults of the others.
fn complete(table: &TableDef, given: Vec<Option<ArrayRef>>, rows: usize, evaluator: &Evaluator) -> Result<RecordBatch> {
    let mut columns = Vec::with_capacity(given.len());
    for (at, (column, cells)) in table.schema.columns().iter().zip(given).enumerate() {
        if table.schema.row_id() == Some(at) {
            // Placeholders. The ids are assigned when the statement has a name.
            columns.push(row_id::consecutive(0, rows));
            continue;
        }
        let missing = cells.is_none();
        let cells = match cells {
            Some(cells) => cells,
            None => evaluator.default(column, &table.name, rows)?,
        };
        if missing && column.default.is_none() && !column.nullable {
            let (code, what) = match table.schema.is_key(at) {
                true => (Invalid::MissingKey, "key column"),
                false => (Invalid::NotNull, "NOT NULL column"),
            };
            let message = format!("{what} {:?} of table {} has no default; give its value", column.name, table.name);
            return Err(Error::invalid(code, message));
        }
        columns.push(cells);
    }
    check_nulls(table, &columns)?;
    RecordBatch::try_new(table.schema.to_arrow(), columns).map_err(|err| invalid(err.into()))
}

/// Refuses NULL in a NOT NULL column.
pub(in crate::frontend) fn check_nulls(table: &TableDef, columns: &[ArrayRef]) -> Result<()> {
    for (column, cells) in table.schema.columns().iter().zip(columns) {
        if column.nullable || cells.null_count() == 0 {
            continue;
        }
        let row = (0..cells.len()).find(|row| cells.is_null(*row)).unwrap_or(0);
        let message = format!("NULL in column {:?} of table {}, which is NOT NULL", column.name, table.name);
        return Err(Error::invalid(Invalid::NotNull, message).in_row(row, cells.len()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use arrow::array::{DictionaryArray, Int64Array, StringArray, StringViewArray, TimestampMicrosecondArray};
    use arrow::datatypes::{Field, Int32Type};
    use arrow::util::pretty::pretty_format_batches;
    use parquet::arrow::ArrowWriter;

    use super::*;
    use crate::frontend::testing::Cluster;
    use crate::frontend::{Output, Session};

    fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
        let fields: Vec<Field> =
            columns.iter().map(|(name, cells)| Field::new(*name, cells.data_type().clone(), true)).collect();
        let cells = columns.into_iter().map(|(_, cells)| cells).collect();
        RecordBatch::try_new(Arc::new(ArrowSchema::new(fields)), cells).unwrap()
    }

    async fn session() -> Session {
        let session = Cluster::new().session();
        let sql = "CREATE TABLE t (a INT, at TIMESTAMP, n INT NOT NULL DEFAULT 7, s STRING, PRIMARY KEY (a)) \
                   PARTITION ON COLUMNS (a) (a < 3, a >= 3)";
        session.execute(sql).await.unwrap();
        session
    }

    async fn rows(session: &Session) -> String {
        match session.execute("SELECT * FROM t ORDER BY a").await.unwrap() {
            Output::Rows { batches, .. } => pretty_format_batches(&batches).unwrap().to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn arrow_batches_are_inserted_by_the_names_of_their_columns() {
        let session = session().await;
        // Other types than the table's, another order, a column missing: as a file would have them.
        let batch = batch(vec![
            ("s", Arc::new(StringViewArray::from(vec![Some("x"), None, Some("z")]))),
            ("at", Arc::new(TimestampMicrosecondArray::from(vec![1_000_000, 2_000, 0]).with_timezone("UTC"))),
            ("a", Arc::new(Int64Array::from(vec![5, 1, 3]))),
        ]);
        assert_eq!(session.insert("t", batch.clone()).await.unwrap(), 3);
        assert_eq!(session.insert("t", batch.slice(0, 0)).await.unwrap(), 0);
        assert_eq!(
            rows(&session).await,
            "+---+-------------------------+---+---+\n\
             | a | at                      | n | s |\n\
             +---+-------------------------+---+---+\n\
             | 1 | 1970-01-01T00:00:00.002 | 7 |   |\n\
             | 3 | 1970-01-01T00:00:00     | 7 | z |\n\
             | 5 | 1970-01-01T00:00:01     | 7 | x |\n\
             +---+-------------------------+---+---+"
        );
    }

    #[tokio::test]
    async fn a_parquet_file_is_ingested() {
        let session = session().await;
        let texts: DictionaryArray<Int32Type> = ["x", "x"].into_iter().collect();
        let rows_of_file = batch(vec![("a", Arc::new(Int64Array::from(vec![5, 1]))), ("s", Arc::new(texts))]);
        let mut file = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut file, rows_of_file.schema(), None).unwrap();
        writer.write(&rows_of_file).unwrap();
        writer.close().unwrap();
        let (file, within) = (Bytes::from(file), Duration::from_secs(5));
        assert_eq!(session.ingest_parquet("t", "a file", file.clone(), within).await.unwrap(), 2);
        assert!(rows(&session).await.contains("| 5 |    | 7 | x |"));
        let err = session.ingest_parquet("t", "half", file.slice(..file.len() / 2), within).await.unwrap_err();
        assert!(err.to_string().starts_with("[evaluation] file \"half\" is not a readable Parquet file"), "{err}");

        // Its rows would be in other regions the next time, if the default was another one by then.
        let sql = "CREATE TABLE p (a INT, b INT DEFAULT 0, s STRING, PRIMARY KEY (a, b)) PARTITION ON COLUMNS (b) (b < 5, b >= 5)";
        session.execute(sql).await.unwrap();
        let err = session.ingest_parquet("p", "a file", file, within).await.unwrap_err();
        assert!(
            err.to_string()
                .starts_with("[request] the file lacks column \"b\", which is a partition column of table p"),
            "{err}"
        );
    }

    #[tokio::test]
    async fn int96_timestamps_keep_their_dates() {
        let session = Cluster::new().session();
        let file = Bytes::from_static(include_bytes!("../../../../scenarios/data/int96_year9999.parquet"));
        let ingest = async |table: &str, time: &str| {
            let sql = format!("CREATE TABLE {table} (id INT PRIMARY KEY, name STRING, n INT, x DOUBLE, ts {time})");
            session.execute(&sql).await.unwrap();
            session.ingest_parquet(table, "a file", file.clone(), Duration::from_secs(5)).await
        };
        for (table, time) in
            [("s", "TIMESTAMP(0)"), ("ms", "TIMESTAMP(3)"), ("us", "TIMESTAMP(6)"), ("d", "DATE"), ("t", "STRING")]
        {
            ingest(table, time).await.unwrap();
            let Output::Rows { batches, .. } = session.execute(&format!("SELECT ts FROM {table}")).await.unwrap()
            else {
                panic!("a query has rows")
            };
            let rows = pretty_format_batches(&batches).unwrap().to_string();
            assert!(rows.contains("| 9999-12-31") && rows.contains("| 0001-01-01"), "{time}: {rows}");
        }
        assert_eq!(ingest("ns", "TIMESTAMP(9)").await.unwrap_err().code(), "out_of_range");
    }

    #[tokio::test]
    async fn a_batch_that_is_no_rows_of_the_table_writes_nothing() {
        let session = session().await;
        let refused = async |table: &str, columns| session.insert(table, batch(columns)).await.unwrap_err().to_string();
        let a = |values: Vec<Option<i64>>| Arc::new(Int64Array::from(values)) as ArrayRef;
        let one = || a(vec![Some(1)]);
        assert!(refused("tt", vec![("a", one())]).await.starts_with("[unknown_table] there is no table \"tt\""));
        assert!(refused("t", vec![("a", one()), ("b", one())]).await.starts_with("[unknown_column]"));
        assert!(refused("t", vec![("a", one()), ("a", one())]).await.starts_with("[duplicate_column]"));
        assert!(refused("t", vec![("n", one())]).await.starts_with("[missing_key]"));
        assert!(refused("t", vec![("a", a(vec![Some(1), None]))]).await.starts_with("[not_null] row 2: NULL"));
        assert!(refused("t", vec![("a", a(vec![Some(1), Some(1 << 40)]))]).await.starts_with("[out_of_range] row 2: "));
        let text: ArrayRef = Arc::new(StringArray::from(vec!["one"]));
        assert!(refused("t", vec![("a", text)]).await.starts_with("[wrong_type] 'one' is not a valid INT"));
        assert_eq!(rows(&session).await, "++\n++");
    }

    #[tokio::test]
    async fn rows_that_are_too_many_for_a_frame_are_cut() {
        let cluster = Cluster::new();
        let session = cluster.session();
        session.execute("CREATE TABLE t (a INT PRIMARY KEY, s STRING)").await.unwrap();
        cluster.take_calls();
        // A frame has 64 KiB here.
        let long = |len: usize| Arc::new(StringArray::from(vec!["x".repeat(len); 4])) as ArrayRef;
        let a = || Arc::new(Int64Array::from(vec![1, 2, 3, 4])) as ArrayRef;
        assert_eq!(session.insert("t", batch(vec![("a", a()), ("s", long(12_000))])).await.unwrap(), 4);
        let writes = cluster.take_calls().iter().filter(|call| call.contains("put")).count();
        assert_eq!(writes, 2);
        let err = session.insert("t", batch(vec![("a", a()), ("s", long(40_000))])).await.unwrap_err();
        assert!(err.to_string().contains("exceeds the limit"), "{err}");
    }
}
