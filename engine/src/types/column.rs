//! Column types and table schemas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Metadata, Schema as ArrowSchema, SchemaRef, TimeUnit as ArrowTimeUnit};
use serde::{Deserialize, Serialize};

use super::alter::AlterError;
use super::options::{OptionError, TableOptions};
use super::settings::Settings;
use super::sink::SinkDef;
use super::source::{Reading, SourceControl, SourceDef};
use super::{IndexDef, IndexId, Value};

/// Names a column for its whole life: a column dropped and added again under the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ColumnId(pub u32);

/// The unit of a TIMESTAMP column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TimeUnit {
    /// TIMESTAMP(0)
    Second,
    /// TIMESTAMP(3)
    Millisecond,
    /// TIMESTAMP(6)
    Microsecond,
    /// TIMESTAMP(9)
    Nanosecond,
}

impl TimeUnit {
    /// How many of them a second has.
    pub fn per_second(self) -> i64 {
        match self {
            TimeUnit::Second => 1,
            TimeUnit::Millisecond => 1_000,
            TimeUnit::Microsecond => 1_000_000,
            TimeUnit::Nanosecond => 1_000_000_000,
        }
    }

    /// How many of them so many milliseconds are; less than one is one.
    pub(crate) fn of_ms(self, ms: u64) -> i64 {
        let units = u128::from(ms) * self.per_second() as u128 / 1_000;
        i64::try_from(units).unwrap_or(i64::MAX).max(1)
    }

    fn to_arrow(self) -> ArrowTimeUnit {
        match self {
            TimeUnit::Second => ArrowTimeUnit::Second,
            TimeUnit::Millisecond => ArrowTimeUnit::Millisecond,
            TimeUnit::Microsecond => ArrowTimeUnit::Microsecond,
            TimeUnit::Nanosecond => ArrowTimeUnit::Nanosecond,
        }
    }
}

/// The types that a column can have. Closed: everything that encodes a value matches on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant is the Arrow and SQL type of its name")]
pub enum ColumnType {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    UInt8,
    UInt16,
    UInt32,
    UInt64,
    Float32,
    Float64,
    /// DECIMAL(precision 1 to 38, scale 0 to precision).
    Decimal {
        precision: u8,
        scale: i8,
    },
    String,
    Binary,
    Date,
    Timestamp(TimeUnit),
}

impl ColumnType {
    /// The Arrow type that columns of this type have in memory, on the wire and in files.
    pub fn to_arrow(self) -> DataType {
        match self {
            ColumnType::Boolean => DataType::Boolean,
            ColumnType::Int8 => DataType::Int8,
            ColumnType::Int16 => DataType::Int16,
            ColumnType::Int32 => DataType::Int32,
            ColumnType::Int64 => DataType::Int64,
            ColumnType::UInt8 => DataType::UInt8,
            ColumnType::UInt16 => DataType::UInt16,
            ColumnType::UInt32 => DataType::UInt32,
            ColumnType::UInt64 => DataType::UInt64,
            ColumnType::Float32 => DataType::Float32,
            ColumnType::Float64 => DataType::Float64,
            ColumnType::Decimal { precision, scale } => DataType::Decimal128(precision, scale),
            ColumnType::String => DataType::Utf8,
            ColumnType::Binary => DataType::Binary,
            ColumnType::Date => DataType::Date32,
            ColumnType::Timestamp(unit) => DataType::Timestamp(unit.to_arrow(), None),
        }
    }

    /// The column type that is stored as `data_type`; none for an Arrow type that no column has.
    pub fn from_arrow(data_type: &DataType) -> Option<ColumnType> {
        Some(match data_type {
            DataType::Boolean => ColumnType::Boolean,
            DataType::Int8 => ColumnType::Int8,
            DataType::Int16 => ColumnType::Int16,
            DataType::Int32 => ColumnType::Int32,
            DataType::Int64 => ColumnType::Int64,
            DataType::UInt8 => ColumnType::UInt8,
            DataType::UInt16 => ColumnType::UInt16,
            DataType::UInt32 => ColumnType::UInt32,
            DataType::UInt64 => ColumnType::UInt64,
            DataType::Float32 => ColumnType::Float32,
            DataType::Float64 => ColumnType::Float64,
            DataType::Decimal128(precision, scale) => ColumnType::Decimal { precision: *precision, scale: *scale },
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => ColumnType::String,
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => ColumnType::Binary,
            DataType::Date32 => ColumnType::Date,
            DataType::Timestamp(ArrowTimeUnit::Second, _) => ColumnType::Timestamp(TimeUnit::Second),
            DataType::Timestamp(ArrowTimeUnit::Millisecond, _) => ColumnType::Timestamp(TimeUnit::Millisecond),
            DataType::Timestamp(ArrowTimeUnit::Microsecond, _) => ColumnType::Timestamp(TimeUnit::Microsecond),
            DataType::Timestamp(ArrowTimeUnit::Nanosecond, _) => ColumnType::Timestamp(TimeUnit::Nanosecond),
            _ => return None,
        })
    }
}

impl fmt::Display for ColumnType {
    /// The type as SQL writes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ColumnType::Boolean => f.write_str("BOOLEAN"),
            ColumnType::Int8 => f.write_str("TINYINT"),
            ColumnType::Int16 => f.write_str("SMALLINT"),
            ColumnType::Int32 => f.write_str("INT"),
            ColumnType::Int64 => f.write_str("BIGINT"),
            ColumnType::UInt8 => f.write_str("TINYINT UNSIGNED"),
            ColumnType::UInt16 => f.write_str("SMALLINT UNSIGNED"),
            ColumnType::UInt32 => f.write_str("INT UNSIGNED"),
            ColumnType::UInt64 => f.write_str("BIGINT UNSIGNED"),
            ColumnType::Float32 => f.write_str("REAL"),
            ColumnType::Float64 => f.write_str("DOUBLE"),
            ColumnType::Decimal { precision, scale } => write!(f, "DECIMAL({precision}, {scale})"),
            ColumnType::String => f.write_str("STRING"),
            ColumnType::Binary => f.write_str("BINARY"),
            ColumnType::Date => f.write_str("DATE"),
            ColumnType::Timestamp(TimeUnit::Second) => f.write_str("TIMESTAMP(0)"),
            ColumnType::Timestamp(TimeUnit::Millisecond) => f.write_str("TIMESTAMP(3)"),
            ColumnType::Timestamp(TimeUnit::Microsecond) => f.write_str("TIMESTAMP(6)"),
            ColumnType::Timestamp(TimeUnit::Nanosecond) => f.write_str("TIMESTAMP(9)"),
        }
    }
}

/// What a column holds when a statement does not name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ColumnDefault {
    /// The same value for every row.
    Constant(Value),
    /// An expression that differs from call to call (`now()`): the frontend evaluates it once per statement, before
    /// the write is proposed. The text is SQL.
    Impure(String),
}

/// The type of a NUMERIC without a precision.
pub const PLAIN_NUMERIC: ColumnType = ColumnType::Decimal { precision: 38, scale: 10 };

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredColumn", into = "StoredColumn")]
pub struct Column {
    /// Never reused within the table.
    pub id: ColumnId,
    /// Unique within the table, as written (case is kept, lookups are exact).
    pub name: String,
    /// What it holds.
    pub column_type: ColumnType,
    /// Whether NULL is allowed. Never for key columns of a table; a view that groups by a column has a row for NULL.
    pub nullable: bool,
    /// What an INSERT that does not name the column writes; without one: NULL, or an error where NULL is not allowed.
    pub default: Option<ColumnDefault>,
    /// Whether its type was declared without a precision. Such a NUMERIC refuses a value that it would have to round,
    /// and such a TIMESTAMP reads a number as milliseconds.
    pub is_plain: bool,
}

impl Column {
    /// About how many bytes the column takes in a row that omits it.
    pub(crate) fn default_bytes(&self) -> usize {
        let text = match &self.default {
            Some(ColumnDefault::Constant(Value::String(text))) => text.len(),
            Some(ColumnDefault::Constant(Value::Binary(bytes))) => bytes.len(),
            _ => 0,
        };
        self.column_type.to_arrow().primitive_width().unwrap_or(size_of::<i32>()) + text
    }

    /// Its type, as a CREATE TABLE declares it.
    pub fn declared_type(&self) -> String {
        match self.column_type {
            ColumnType::Timestamp(_) if self.is_plain => "TIMESTAMP".to_string(),
            ColumnType::Decimal { .. } if self.is_plain => "NUMERIC".to_string(),
            other => other.to_string(),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Column")]
struct StoredColumn {
    id: ColumnId,
    name: String,
    column_type: ColumnType,
    nullable: bool,
    default: Option<StoredDefault>,
}

/// A struct cannot get a field, so a variant of the default marks a plain column. The others are those of
/// [`ColumnDefault`].
#[derive(Serialize, Deserialize)]
enum StoredDefault {
    Constant(Value),
    Impure(String),
    Plain(Option<ColumnDefault>),
}

impl From<StoredColumn> for Column {
    fn from(StoredColumn { id, name, column_type, nullable, default }: StoredColumn) -> Column {
        let is_plain = matches!(default, Some(StoredDefault::Plain(_)));
        let default = default.and_then(|default| match default {
            StoredDefault::Constant(value) => Some(ColumnDefault::Constant(value)),
            StoredDefault::Impure(text) => Some(ColumnDefault::Impure(text)),
            StoredDefault::Plain(default) => default,
        });
        Column { id, name, column_type, nullable, default, is_plain }
    }
}

impl From<Column> for StoredColumn {
    fn from(Column { id, name, column_type, nullable, default, is_plain }: Column) -> StoredColumn {
        let default = match default {
            default if is_plain => Some(StoredDefault::Plain(default)),
            Some(ColumnDefault::Constant(value)) => Some(StoredDefault::Constant(value)),
            Some(ColumnDefault::Impure(text)) => Some(StoredDefault::Impure(text)),
            None => None,
        };
        StoredColumn { id, name, column_type, nullable, default }
    }
}

/// The columns of a table, its row key (PRIMARY KEY columns, then the TIME INDEX, if any), its options and its indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// Grows by one with each change of columns or options. Counts from 1.
    pub version: u64,
    columns: Vec<Column>,
    /// Positions in `columns` of the PRIMARY KEY, in key order.
    primary_key: Vec<usize>,
    /// Position in `columns` of the TIME INDEX.
    time_index: Option<usize>,
    /// The least id that no column ever had.
    next_column: ColumnId,
    /// Of columns that were added later: what rows that are older than the column read in it, unless that is NULL.
    absent: BTreeMap<ColumnId, Value>,
    options: Box<Settings>,
    /// Ascending by id.
    indexes: Vec<IndexDef>,
    /// The least id that no index ever had.
    next_index: IndexId,
}

/// Why some columns are no schema. The message names the column.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("column {0:?} is defined twice")]
    DuplicateColumn(String),
    #[error("key column {0:?} is not defined")]
    UnknownKeyColumn(String),
    #[error("column {0:?} is named twice in the row key")]
    DuplicateKeyColumn(String),
    #[error("a table needs a PRIMARY KEY or a TIME INDEX")]
    NoKey,
    #[error("TIME INDEX {0:?} is not a TIMESTAMP")]
    TimeIndexType(String),
    #[error("column name {0:?} is reserved: names that start with two underscores belong to the engine")]
    ReservedName(String),
    #[error("a table needs at least one column")]
    NoColumns,
}

/// What the schema of an index calls the column that it is ordered by at this place.
pub fn index_column(at: usize) -> String {
    format!("__i{at}")
}

/// What the schema of an index calls the column at this place of the row key.
pub(crate) fn key_column(at: usize) -> String {
    format!("__k{at}")
}

/// The hidden row key of a table that has neither a PRIMARY KEY nor a TIME INDEX. The frontend assigns its values.
pub(crate) const ROW_ID: &str = "__row_id";

/// The key in the metadata of a field that [holds instants](Schema::marked).
pub(crate) const INSTANT: &str = "instant";

/// The type of [`ROW_ID`].
pub(crate) const ROW_ID_TYPE: ColumnType = ColumnType::Decimal { precision: 38, scale: 0 };

/// `row_id` is the position of the one column that may have a reserved name.
fn check_names(columns: &[Column], row_id: Option<usize>) -> Result<(), SchemaError> {
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].iter().any(|other| other.name == column.name) {
            return Err(SchemaError::DuplicateColumn(column.name.clone()));
        }
        if column.name.starts_with("__") && row_id != Some(at) {
            return Err(SchemaError::ReservedName(column.name.clone()));
        }
    }
    Ok(())
}

impl Schema {
    /// Columns, the names of the PRIMARY KEY in key order, and the name of the TIME INDEX. Key columns become NOT NULL.
    pub fn new(
        version: u64,
        mut columns: Vec<Column>,
        primary_key: &[String],
        time_index: Option<&str>,
    ) -> Result<Schema, SchemaError> {
        check_names(&columns, None)?;
        let position = |name: &str| {
            columns
                .iter()
                .position(|column| column.name == name)
                .ok_or_else(|| SchemaError::UnknownKeyColumn(name.to_string()))
        };
        let primary_key = primary_key.iter().map(|name| position(name)).collect::<Result<Vec<_>, _>>()?;
        let time_index = time_index.map(position).transpose()?;
        let key: Vec<usize> = primary_key.iter().copied().chain(time_index).collect();
        if key.is_empty() {
            return Err(SchemaError::NoKey);
        }
        for (at, column) in key.iter().enumerate() {
            if key[..at].contains(column) {
                return Err(SchemaError::DuplicateKeyColumn(columns[*column].name.clone()));
            }
            columns[*column].nullable = false;
        }
        if let Some(at) = time_index
            && !matches!(columns[at].column_type, ColumnType::Timestamp(_))
        {
            return Err(SchemaError::TimeIndexType(columns[at].name.clone()));
        }
        let last = columns.iter().map(|column| column.id.0).max().unwrap_or(0);
        let next_column = ColumnId(last.saturating_add(1));
        let (absent, options) = (BTreeMap::new(), Box::default());
        let (indexes, next_index) = (Vec::new(), IndexId(1));
        Ok(Schema { version, columns, primary_key, time_index, next_column, absent, options, indexes, next_index })
    }

    /// A new table without a key of its own: `columns`, then the hidden key [`ROW_ID`].
    pub(crate) fn with_row_id(mut columns: Vec<Column>) -> Result<Schema, SchemaError> {
        check_names(&columns, None)?;
        let last = columns.iter().map(|column| column.id.0).max().ok_or(SchemaError::NoColumns)?;
        let (id, name) = (ColumnId(last.saturating_add(1)), ROW_ID.to_string());
        columns.push(Column { id, name, column_type: ROW_ID_TYPE, nullable: false, default: None, is_plain: false });
        Ok(Schema::of_view(columns, &[ROW_ID.to_string()]))
    }

    /// The columns of a view: the engine's own ones may be among them, whose names begin with two underscores, and key
    /// columns stay nullable.
    ///
    /// # Panics
    /// If a name is there twice, or a key column is not there: views are made by `sql`.
    pub fn of_view(columns: Vec<Column>, key: &[String]) -> Schema {
        let position = |name: &String| columns.iter().position(|column| column.name == *name).expect("a key column");
        let primary_key: Vec<usize> = key.iter().map(position).collect();
        let names: BTreeSet<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        assert!(names.len() == columns.len() && !key.is_empty(), "{names:?}, key {key:?}");
        let next_column = ColumnId(columns.iter().map(|column| column.id.0).max().unwrap_or(0) + 1);
        let (absent, options) = (BTreeMap::new(), Box::default());
        let (indexes, next_index) = (Vec::new(), IndexId(1));
        let (version, time_index) = (1, None);
        Schema { version, columns, primary_key, time_index, next_column, absent, options, indexes, next_index }
    }

    /// The columns of an index: those that it is ordered by, called [`index_column`], then those of the row key, called
    /// [`key_column`]. All of them are its row key, so an entry is there or not, and has no fields. As the columns of
    /// an index keep their types, this is the same for as long as the index is there.
    pub fn of_index(&self, index: &IndexDef) -> Schema {
        let ordered =
            self.indexed_columns(index).enumerate().map(|(at, column)| (index_column(at), column.column_type));
        let key = self.key();
        let key = key.iter().enumerate().map(|(at, column)| (key_column(at), self.columns[*column].column_type));
        let column = |(at, (name, column_type)): (usize, (String, ColumnType))| Column {
            id: ColumnId(at as u32 + 1),
            name,
            column_type,
            nullable: true,
            default: None,
            is_plain: false,
        };
        let columns: Vec<Column> = ordered.chain(key).enumerate().map(column).collect();
        let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        let mut schema = Schema::of_view(columns, &names);
        if self.time_index.is_some() {
            schema.time_index = schema.primary_key.pop();
        }
        schema
    }

    /// The indexes, ascending by id.
    pub fn indexes(&self) -> &[IndexDef] {
        &self.indexes
    }

    /// The index called `name`.
    pub fn index(&self, name: &str) -> Option<&IndexDef> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// The columns of `index`, in its order.
    pub fn indexed_columns<'a>(&'a self, index: &'a IndexDef) -> impl Iterator<Item = &'a Column> {
        index.columns.iter().filter_map(|id| self.columns.iter().find(|column| column.id == *id))
    }

    pub(super) fn add_index(&mut self, name: &str, columns: Vec<ColumnId>, is_unique: bool) {
        let (id, name) = (self.next_index, name.to_string());
        self.next_index = IndexId(id.0.saturating_add(1));
        self.indexes.push(IndexDef { id, name, columns, is_unique, is_paused: false, rate_limit: None });
    }

    /// Whether the table has had an index that it no longer has.
    pub(crate) fn has_lost_an_index(&self) -> bool {
        self.next_index.0 as usize > self.indexes.len() + 1
    }

    pub(super) fn indexes_mut(&mut self) -> &mut Vec<IndexDef> {
        &mut self.indexes
    }

    /// The same with these options.
    pub(crate) fn with_options(mut self, options: TableOptions) -> Result<Schema, OptionError> {
        if options.ttl_ms.is_some() && self.time_index.is_none() {
            return Err(OptionError::NoTime);
        }
        self.options.options = options;
        Ok(self)
    }

    /// The table's options.
    pub fn options(&self) -> &TableOptions {
        &self.options.options
    }

    /// The same as a source.
    pub fn with_source(mut self, source: SourceDef) -> Result<Schema, AlterError> {
        self.options.source = Some(source);
        self.checked()
    }

    /// The topic that feeds the table. None: statements write its rows.
    pub fn source(&self) -> Option<&SourceDef> {
        self.options.source.as_ref()
    }

    /// The number of regions since the table's last split. None: it has never split.
    pub fn split_regions(&self) -> Option<u32> {
        self.options.split_regions
    }

    /// The next version, with the same columns. With `regions` it completes a split, and without it ends an attempt.
    pub(crate) fn after_split(&self, regions: Option<u32>) -> Schema {
        let mut next = Schema { version: self.version + 1, ..self.clone() };
        next.options.split_regions = regions.or(self.split_regions());
        next
    }

    /// The further settings of a source. Any other table has the default.
    pub fn source_reading(&self) -> Reading {
        self.options.reading
    }

    pub(crate) fn with_source_reading(mut self, reading: Reading) -> Schema {
        self.options.reading = reading;
        self
    }

    /// The topic that gets the rows of this view. None: it is not a sink.
    pub fn sink(&self) -> Option<&SinkDef> {
        self.options.sink.as_ref()
    }

    /// As [`Schema::sink`], to change its options.
    pub fn sink_mut(&mut self) -> Option<&mut SinkDef> {
        self.options.sink.as_mut()
    }

    pub(crate) fn with_sink(mut self, sink: SinkDef) -> Schema {
        self.options.sink = Some(sink);
        self.options.instants.clear();
        self
    }

    /// The same view, whose columns at these positions hold instants. Each is stored as its time in UTC.
    pub(crate) fn with_instants(mut self, positions: &[usize]) -> Schema {
        self.options.instants = positions.iter().map(|at| self.columns[*at].id).collect();
        self
    }

    /// The `field` of a column as the planner needs it: with the mark [`INSTANT`] if it holds instants.
    pub fn marked(&self, field: Field) -> Field {
        let instants = &self.options.instants;
        if instants.is_empty() || self.column(field.name()).is_none_or(|(_, column)| !instants.contains(&column.id)) {
            return field;
        }
        field.with_metadata(Metadata::from([(INSTANT, "")]))
    }

    pub(super) fn control_source(&mut self, control: SourceControl) -> Result<(), AlterError> {
        self.options.control(control).ok_or(AlterError::NoSource)
    }

    pub(super) fn source_mut(&mut self) -> Option<&mut SourceDef> {
        self.options.source.as_mut()
    }

    /// Changes an option, as far as rows that are there already allow it.
    pub(super) fn set_option(&mut self, name: &str, value: Option<&str>) -> Result<(), OptionError> {
        let mut options = self.options().clone();
        options.set(name, value)?;
        self.options().may_become(&options)?;
        *self = self.clone().with_options(options)?;
        Ok(())
    }

    /// What a row that is older than the column reads in it.
    pub fn absent(&self, column: ColumnId) -> Value {
        self.absent.get(&column).cloned().unwrap_or(Value::Null)
    }

    /// The id of the next column to add.
    pub(super) fn next_column(&mut self) -> ColumnId {
        let id = self.next_column;
        self.next_column = ColumnId(id.0.saturating_add(1));
        id
    }

    /// Puts a new column at `at`.
    pub(super) fn insert(&mut self, at: usize, column: Column, absent: Value) {
        if !absent.is_null() {
            self.absent.insert(column.id, absent);
        }
        self.columns.insert(at, column);
        self.key_positions().filter(|key| **key >= at).for_each(|key| *key += 1);
    }

    /// Takes out the column at `at`, which is no key column.
    pub(super) fn remove(&mut self, at: usize) {
        let column = self.columns.remove(at);
        self.absent.remove(&column.id);
        self.key_positions().filter(|key| **key > at).for_each(|key| *key -= 1);
    }

    /// Changes the column at `at`; its id stays.
    pub(super) fn change(&mut self, at: usize, change: impl FnOnce(&mut Column)) {
        change(&mut self.columns[at]);
    }

    /// Gives the column at `at` the wider type `to`, and its constants too.
    pub(super) fn widen(&mut self, at: usize, to: ColumnType) {
        let column = &mut self.columns[at];
        column.is_plain = false;
        let from = std::mem::replace(&mut column.column_type, to);
        if let Some(ColumnDefault::Constant(value)) = &mut column.default {
            *value = value.widened(from, to);
        }
        if let Some(value) = self.absent.get_mut(&column.id) {
            *value = value.widened(from, to);
        }
    }

    /// The same, if its names are those of a table.
    pub(super) fn checked(self) -> Result<Schema, AlterError> {
        check_names(&self.columns, self.row_id())?;
        if self.visible_columns().next().is_none() {
            return Err(SchemaError::NoColumns.into());
        }
        // Every reader must make the same row of a message, and send it to the same region.
        let varies = |(at, column): &(usize, &Column)| match column.default {
            Some(ColumnDefault::Constant(_)) => self.is_key(*at),
            Some(ColumnDefault::Impure(_)) => true,
            None => false,
        };
        if let Some((_, column)) = self.columns.iter().enumerate().find(varies).filter(|_| self.source().is_some()) {
            return Err(AlterError::SourceDefault(column.name.clone()));
        }
        Ok(self)
    }

    fn key_positions(&mut self) -> impl Iterator<Item = &mut usize> {
        self.primary_key.iter_mut().chain(self.time_index.as_mut())
    }

    /// All columns, in the order of the table.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The columns that statements can name, in the order of the table.
    pub fn visible_columns(&self) -> impl Iterator<Item = &Column> + Clone {
        self.columns.iter().filter(|column| !column.name.starts_with("__"))
    }

    /// As [`Schema::column`], for a name in a statement: it does not find a hidden column.
    pub fn visible_column(&self, name: &str) -> Option<(usize, &Column)> {
        self.column(name).filter(|_| !name.starts_with("__"))
    }

    /// Position of [`ROW_ID`], if the table has no key of its own.
    pub fn row_id(&self) -> Option<usize> {
        self.primary_key.first().copied().filter(|at| self.columns[*at].name == ROW_ID)
    }

    /// Position and definition of the column called `name`.
    pub fn column(&self, name: &str) -> Option<(usize, &Column)> {
        self.columns.iter().enumerate().find(|(_, column)| column.name == name)
    }

    /// Positions of the PRIMARY KEY columns, in key order.
    pub fn primary_key(&self) -> &[usize] {
        &self.primary_key
    }

    /// Position of the TIME INDEX column.
    pub fn time_index(&self) -> Option<usize> {
        self.time_index
    }

    /// The unit of the TIME INDEX.
    pub(crate) fn time_unit(&self) -> Option<TimeUnit> {
        match self.columns[self.time_index?].column_type {
            ColumnType::Timestamp(unit) => Some(unit),
            _ => None,
        }
    }

    /// Positions of the row key's columns: PRIMARY KEY, then TIME INDEX.
    pub fn key(&self) -> Vec<usize> {
        self.primary_key.iter().copied().chain(self.time_index).collect()
    }

    /// Whether the column at `position` is part of the row key.
    pub fn is_key(&self, position: usize) -> bool {
        self.primary_key.contains(&position) || self.time_index == Some(position)
    }

    /// The shape of a batch of whole rows of this table, in the order of the table.
    ///
    /// Fields outside the key are nullable here whatever the table says: a tombstone carries NULL in them.
    pub fn to_arrow(&self) -> SchemaRef {
        let field = |(at, column): (usize, &Column)| {
            Field::new(&column.name, column.column_type.to_arrow(), column.nullable || !self.is_key(at))
        };
        Arc::new(ArrowSchema::new(self.columns.iter().enumerate().map(field).collect::<Vec<_>>()))
    }
}
