//! From a message to a row. Pure: the row depends only on the message and the table's definition, so every reader
//! routes a message to the same region.

mod doubt;

use super::cell;
use super::connect::Typed;
use super::debezium::{Change, Image};
use super::json::Document;
use super::key::{Key, field_of_key};
use crate::catalog::TableDef;
use crate::kafka::Message;
use crate::options::Options;
use crate::types::{
    Column, ColumnDefault, ColumnType, Format, JsonPath, MergeMode, OnError, Op, ROW_BYTES, Reading, Schema, Selector,
    Value,
};

/// The seconds since 1970 of the years 1 to 9999.
const PLAUSIBLE_SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

/// Decodes the messages of one source.
pub struct Decoder<'a> {
    schema: &'a Schema,
    /// By column.
    selectors: Vec<Selector>,
    reading: Reading,
    on_error: OnError,
    /// The key contains the offset, so each message is a new row and none deletes one.
    is_log: bool,
    row_bytes_max: u64,
}

/// The row of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// Whether it is written or deleted.
    pub op: Op,
    /// In the order of the table's columns. A deletion has only its key, and NULL elsewhere.
    pub cells: Vec<Value>,
}

/// The row of a change event that omits large unchanged values. The stored row has them.
#[derive(Clone, Debug)]
pub struct Omitted {
    /// It has NULL for the omitted values.
    pub row: Decoded,
    /// The positions of their columns. There is at least one.
    pub columns: Vec<usize>,
    pub(super) doubt: Option<String>,
}

/// A message, and its JSON documents once a column has needed them.
struct Parts<'m> {
    partition: u32,
    message: &'m Message,
    key: Option<Document<'m>>,
    value: Option<Document<'m>>,
    /// The value, if it is a change event.
    change: Option<Change<'m>>,
    /// The columns that are left NULL.
    omitted: Vec<usize>,
}

impl<'a> Decoder<'a> {
    /// A decoder for `table`.
    ///
    /// # Panics
    /// If the table is not a source.
    pub fn new(table: &'a TableDef, options: &Options) -> Decoder<'a> {
        let schema = &table.schema;
        let source = schema.source().expect("only a source has messages");
        let selectors: Vec<_> = schema.columns().iter().map(|column| source.selector(column)).collect();
        let is_log = selectors.iter().enumerate().any(|(at, from)| *from == Selector::Offset && schema.is_key(at));
        let row_bytes_max = (options.rpc_frame_bytes / 4).min(ROW_BYTES as u64);
        Decoder {
            schema,
            selectors,
            reading: schema.source_reading(),
            on_error: source.on_error,
            is_log,
            row_bytes_max,
        }
    }

    /// The last of the message's [rows](Decoder::rows). With `format = 'json'` that is its only row.
    pub fn decode(&self, partition: u32, message: &Message) -> Result<Decoded, String> {
        self.rows(partition, message)?.pop().ok_or_else(|| "the message changes no row".to_string())
    }

    /// The rows that a message of `partition` writes and deletes, or the cause why it cannot be decoded.
    pub fn rows(&self, partition: u32, message: &Message) -> Result<Vec<Decoded>, String> {
        self.rows_and_doubt(partition, message).map(|(rows, _)| rows)
    }

    /// As [`Decoder::rows`], with the [`doubt`] that `on_error = 'skip'` has let pass.
    pub(super) fn rows_and_doubt(
        &self,
        partition: u32,
        message: &Message,
    ) -> Result<(Vec<Decoded>, Option<String>), String> {
        let (mut parts, doubt) = self.parts(partition, message)?;
        let rows = match self.reading.format {
            Format::Json if message.value.is_some() => vec![self.row(&mut parts, Image::After)?],
            Format::Json => vec![self.row(&mut parts, Image::Before)?],
            Format::Debezium => self.changed_rows(&mut parts)?,
        };
        self.check_size(&rows).map(|()| (rows, doubt))
    }

    /// The row of a message that only lacks values of the stored row. [`Decoder::rows`] refuses such a message, or
    /// gives NULL for those values if the table has `merge_mode = last_non_null`.
    pub fn omitted(&self, partition: u32, message: &Message) -> Option<Omitted> {
        let (mut parts, doubt) = self.parts(partition, message).ok()?;
        // Only a table that replaces its rows has one row for each key. A new key has none.
        let change = parts.change.as_ref().filter(|one| self.can_delete() && !one.is_delete && !self.has_moved(one))?;
        let keeps_nulls = self.schema.options().merge_mode == MergeMode::LastNonNull;
        let is_omitted = |at: &usize| {
            // A doubt is reported anyway.
            let needs_value = doubt.is_none() || !self.schema.columns()[*at].nullable;
            !self.schema.is_key(*at)
                && (needs_value || !keeps_nulls)
                && change.available(Image::After, &self.selectors[*at]).is_some_and(|value| value.is_unavailable())
        };
        let columns = Vec::from_iter((0..self.selectors.len()).filter(is_omitted));
        if columns.is_empty() {
            return None;
        }
        parts.omitted.clone_from(&columns);
        Some(Omitted { row: self.row(&mut parts, Image::After).ok()?, columns, doubt })
    }

    /// Takes the omitted values from the cells of the `stored` row.
    pub(super) fn complete(&self, omitted: Omitted, stored: Option<&[Value]>) -> Result<Decoded, String> {
        let Omitted { mut row, columns, .. } = omitted;
        let Some(stored) = stored else {
            return Err(format!(
                "the change event omits the unchanged value of column {:?}, and the source has no row of its key; the \
                 upstream table needs REPLICA IDENTITY FULL",
                self.schema.columns()[columns[0]].name
            ));
        };
        if let Some(at) = columns.iter().find(|at| self.is_unstored(**at, &stored[**at])) {
            return Err(format!(
                "the change event omits the unchanged value of column {:?}, which the source has not stored for this row; \
                 create the source again, or give the upstream table REPLICA IDENTITY FULL",
                self.schema.columns()[*at].name
            ));
        }
        columns.into_iter().for_each(|at| row.cells[at] = stored[at].clone());
        self.check_size(std::slice::from_ref(&row)).map(|()| row)
    }

    /// Whether `rows` may have a NULL in the place of an omitted value.
    pub(super) fn may_hide_omission(&self, rows: &[Decoded]) -> bool {
        self.reading.format == Format::Debezium
            && self.schema.options().merge_mode == MergeMode::LastNonNull
            && rows.iter().any(|row| row.op == Op::Put && row.cells.iter().any(Value::is_null))
    }

    /// Whether a stored cell cannot be the large value that a placeholder stands for. The row may be older than the
    /// column.
    fn is_unstored(&self, at: usize, cell: &Value) -> bool {
        self.is_whole_field(at) && (cell.is_null() || *cell == self.schema.absent(self.schema.columns()[at].id))
    }

    /// A part of a large value can be NULL. An added column always has a whole field.
    fn is_whole_field(&self, at: usize) -> bool {
        match &self.selectors[at] {
            Selector::Value(path) => path.0.len() == 1,
            selector => matches!(selector, Selector::Named(_)),
        }
    }

    /// Parses a change event. Returns its doubt too, unless that stops the source.
    fn parts<'m>(&self, partition: u32, message: &'m Message) -> Result<(Parts<'m>, Option<String>), String> {
        let mut parts = Parts { partition, message, key: None, value: None, change: None, omitted: Vec::new() };
        if let (Format::Debezium, Some(value)) = (self.reading.format, message.value.as_deref()) {
            parts.change = Change::parse(Document::parse(value).map_err(|cause| format!("the value {cause}"))?)?;
        }
        match (self.on_error, self.doubt(&parts)) {
            (OnError::Stop, Some(doubt)) => Err(format!("{doubt}; on_error = 'skip' applies such an event as it is")),
            (_, doubt) => Ok((parts, doubt)),
        }
    }

    fn check_size(&self, rows: &[Decoded]) -> Result<(), String> {
        match rows.iter().map(Decoded::bytes).sum::<u64>() {
            bytes if bytes <= self.row_bytes_max => Ok(()),
            bytes => Err(format!("the row has {bytes} bytes, and the limit is {}", self.row_bytes_max)),
        }
    }

    fn changed_rows(&self, parts: &mut Parts) -> Result<Vec<Decoded>, String> {
        let Some(change) = &parts.change else {
            // A tombstone repeats the deletion before it, so it need not name a row. After compaction it is all that is
            // left.
            return match self.row(parts, Image::Before) {
                Err(cause) if self.can_delete() && self.is_named_by_key(parts) => Err(cause),
                row => Ok(row.into_iter().filter(|_| !self.is_log).collect()),
            };
        };
        if change.is_delete {
            return Ok(vec![self.row(parts, Image::Before)?]);
        }

        let images: &[Image] = if self.has_moved(change) { &[Image::Before, Image::After] } else { &[Image::After] };
        images.iter().map(|image| self.row(parts, *image)).collect()
    }

    /// If the table's key is not the upstream table's, an update can change it.
    fn has_moved(&self, change: &Change) -> bool {
        let text = |image, at: usize| change.find(image, &self.selectors[at]).map(|found| found.json());
        let differs =
            |at| text(Image::Before, at).is_some_and(|old| old != "null" && Some(old) != text(Image::After, at));
        !self.is_log && (0..self.selectors.len()).any(|at| self.schema.is_key(at) && differs(at))
    }

    fn can_delete(&self) -> bool {
        !self.is_log && self.schema.options().merge_mode != MergeMode::Append
    }

    /// Whether the message's key has every key column.
    fn is_named_by_key(&self, parts: &Parts) -> bool {
        parts.typed_key().is_some_and(|key| self.schema.key().into_iter().all(|at| self.is_in_key(&key, at)))
    }

    fn is_in_key(&self, key: &Typed, at: usize) -> bool {
        match &self.selectors[at] {
            Selector::Key | Selector::KeyField(_) => true,
            selector if key.document.is_object() => field_of_key(key, selector).is_some(),
            selector => matches!(selector, Selector::Named(_) | Selector::Value(_)) && self.schema.key().len() == 1,
        }
    }

    /// The new row, or the deletion of the old one.
    fn row(&self, parts: &mut Parts, image: Image) -> Result<Decoded, String> {
        let op = if image == Image::After || self.is_log { Op::Put } else { Op::Delete };
        if op == Op::Delete && self.schema.options().merge_mode == MergeMode::Append {
            return Err(format!("{}, and a table with merge_mode = append cannot delete rows", parts.deletion()));
        }
        let mut cells = Vec::with_capacity(self.selectors.len());
        for (at, (column, selector)) in self.schema.columns().iter().zip(&self.selectors).enumerate() {
            let found = match op {
                _ if image == Image::Before && self.schema.is_key(at) => self.deleted_key(parts, selector, column)?,
                Op::Put if !parts.omitted.contains(&at) => self.select(parts, image, selector, column)?,
                Op::Put | Op::Delete => {
                    cells.push(Value::Null);
                    continue;
                }
            };
            let cell = found.unwrap_or_else(|| match &column.default {
                Some(ColumnDefault::Constant(value)) => value.clone(),
                _ => Value::Null,
            });
            if cell.is_null() && !column.nullable {
                let name = &column.name;
                return Err(format!("column {name:?} is NOT NULL, and the message has no value at {selector}"));
            }
            cells.push(cell);
        }
        Ok(Decoded { op, cells })
    }

    /// The cell that `selector` names. None: the message lacks it.
    fn select(
        &self,
        parts: &mut Parts,
        image: Image,
        selector: &Selector,
        column: &Column,
    ) -> Result<Option<Value>, String> {
        let found = match (self.reading.format, selector) {
            (Format::Debezium, Selector::KeyField(path)) => {
                let Some(key) = parts.message.key.as_deref() else { return Ok(None) };
                let key = Typed::unwrap(Document::parse(key).map_err(|cause| format!("the key {cause}"))?)?;
                let Some(found) = key.at(&path.0) else { return parts.select(selector, column) };
                Some(found)
            }
            (Format::Debezium, Selector::Named(_) | Selector::Value(_)) => {
                parts.change.as_ref().and_then(|change| change.available(image, selector))
            }
            _ => return parts.select(selector, column),
        };
        found.map(|found| self.convert(&found, column)).transpose()
    }

    fn convert(&self, value: &Typed, column: &Column) -> Result<Value, String> {
        match self.reading.format {
            Format::Json => of_json(value.json(), column),
            Format::Debezium if !value.is_unavailable() => {
                value.logical_cell(column, self.reading.decimals)?.map_or_else(|| of_json(value.json(), column), Ok)
            }
            // NULL keeps the stored value.
            Format::Debezium if self.schema.options().merge_mode == MergeMode::LastNonNull => Ok(Value::Null),
            Format::Debezium => Err(format!(
                "the change event omits the unchanged value of column {:?}; the upstream table needs REPLICA IDENTITY FULL",
                column.name
            )),
        }
    }

    /// A key column of a deleted row. If the value lacks it, it comes from the message's key.
    fn deleted_key(&self, parts: &mut Parts, selector: &Selector, column: &Column) -> Result<Option<Value>, String> {
        let deletion = parts.deletion();
        let cannot = |why: &str| format!("{deletion}, and key column {:?} {why}", column.name);
        if *selector == Selector::Timestamp && !self.is_log {
            return Err(cannot(&format!("comes from the {selector}, so the message names no earlier row")));
        }
        let found = self.select(parts, Image::Before, selector, column)?.filter(|cell| !cell.is_null());
        if found.is_some() || !matches!(selector, Selector::Named(_) | Selector::Value(_)) {
            return Ok(found);
        }

        let bytes = parts.message.key.as_deref().ok_or_else(|| cannot("needs the message's key, which is null"))?;
        let is_only = self.schema.key().len() == 1;
        let cell = match Document::parse(bytes) {
            Ok(key) if key.is_object() => self.key_field(key, selector, column),
            Ok(key) if is_only && bytes.starts_with(b"\"") => Some(of_json(key.text(), column)),
            _ => self
                .struct_field(bytes, selector, column)
                .or(is_only.then_some(bytes))
                .map(|text| cell::of_bytes(text, column)),
        };
        cell.ok_or_else(|| cannot("is not a field of the message's key"))?.map(Some)
    }

    /// A field of a key like `Struct{k=1}`. That text has no units and no escapes, so only plain cases are read.
    fn struct_field<'m>(&self, bytes: &'m [u8], selector: &Selector, column: &Column) -> Option<&'m [u8]> {
        let is_plain = column.column_type == ColumnType::String || column.column_type.to_arrow().is_integer();
        if self.reading.format != Format::Debezium || !is_plain {
            return None;
        }
        let key = Key::parse(Some(bytes));
        match &key {
            Key::Struct(fields) if fields.len() == self.schema.key().len() => key.field(selector).map(str::as_bytes),
            _ => None,
        }
    }

    /// The field of a message's key that corresponds to `selector` in its value.
    fn key_field(&self, key: Document, selector: &Selector, column: &Column) -> Option<Result<Value, String>> {
        let find = |key: Typed| {
            if key.document.is_object() {
                return field_of_key(&key, selector).map(|found| self.convert(&found, column));
            }
            (self.schema.key().len() == 1).then(|| self.convert(&key, column))
        };
        let plain = || find(Typed::plain(Document::of_part(key.text())));
        let unwrapped = || find(Typed::unwrap(Document::of_part(key.text())).ok()?);
        // The converter's wrapper has the fields `schema` and `payload`, and a key column may have such a name too.
        let is_wrapped = key.named("schema").is_some_and(|schema| schema.starts_with('{') || schema == "null");
        if self.reading.format == Format::Debezium && is_wrapped {
            unwrapped().or_else(plain)
        } else {
            plain().or_else(unwrapped)
        }
    }
}

impl Decoded {
    /// The cells of its row key.
    pub(super) fn key(&self, schema: &Schema) -> Vec<Value> {
        schema.key().into_iter().map(|at| self.cells[at].clone()).collect()
    }

    /// At least the bytes that the row takes in a batch.
    pub(super) fn bytes(&self) -> u64 {
        let bytes = |cell: &Value| match cell {
            Value::String(text) => 8 + text.len(),
            Value::Binary(bytes) => 8 + bytes.len(),
            _ => 17,
        };
        self.cells.iter().map(bytes).sum::<usize>() as u64
    }
}

impl<'m> Parts<'m> {
    /// The message's key without its wrapper, if it is JSON and not null.
    fn typed_key(&self) -> Option<Typed<'m>> {
        Typed::unwrap(Document::parse(self.message.key.as_deref()?).ok()?).ok().filter(|key| key.json() != "null")
    }

    /// Why the message deletes a row, for an error.
    fn deletion(&self) -> &'static str {
        if self.change.is_some() { "the change event deletes a row" } else { "the value is null" }
    }

    /// The cell that `selector` names in plain JSON. None: the message lacks it.
    fn select(&mut self, selector: &Selector, column: &Column) -> Result<Option<Value>, String> {
        let message = self.message;
        let json = match selector {
            Selector::Named(name) => match parsed(&mut self.value, message.value.as_deref(), "value")? {
                Some(value) if !value.is_object() => return Err("the value is not a JSON object".to_string()),
                value => value.and_then(|value| value.named(name)),
            },
            Selector::Value(path) => at(&mut self.value, message.value.as_deref(), "value", path)?,
            Selector::KeyField(path) => at(&mut self.key, message.key.as_deref(), "key", path)?,
            Selector::Key => return message.key.as_ref().map(|key| cell::of_bytes(key, column)).transpose(),
            Selector::Header(name) => {
                let header = message.headers.iter().rfind(|(found, _)| found == name.as_bytes());
                let convert =
                    |value: Option<&[u8]>| value.map_or(Ok(Value::Null), |value| cell::of_bytes(value, column));
                return header.map(|(_, value)| convert(value.as_deref())).transpose();
            }
            Selector::Timestamp => return message.timestamp.map(|ms| cell::of_timestamp(ms, column)).transpose(),
            Selector::Partition => return cell::of_json(&self.partition.to_string(), column).map(Some),
            Selector::Offset => return cell::of_json(&message.offset.to_string(), column).map(Some),
        };
        json.map(|json| of_json(json, column)).transpose()
    }
}

/// As [`cell::of_json`]. A number that gives an implausible time counts a finer unit than its column, and is refused.
fn of_json(json: &str, column: &Column) -> Result<Value, String> {
    let cell = cell::of_json(json, column)?;
    let seconds = match (&cell, column.column_type) {
        (Value::Timestamp(count), ColumnType::Timestamp(unit)) => count.div_euclid(unit.per_second()),
        (Value::Date(days), _) => i64::from(*days) * 86_400,
        _ => return Ok(cell),
    };
    if PLAUSIBLE_SECONDS.contains(&seconds) || json.trim_matches('"').parse::<f64>().is_err() {
        return Ok(cell);
    }
    let Column { name, column_type, .. } = column;
    Err(format!("{json:.60} is outside the years 1 to 9999 in the unit of column {name:?}, which is {column_type}"))
}

/// The text at `path` in a document that is [`parsed`].
fn at<'m>(
    cache: &mut Option<Document<'m>>,
    bytes: Option<&'m [u8]>,
    part: &str,
    path: &JsonPath,
) -> Result<Option<&'m str>, String> {
    let Some(document) = parsed(cache, bytes, part)? else { return Ok(None) };
    document.check_root(&path.0).map_err(|cause| format!("the {part} {cause}"))?;
    Ok(document.at(&path.0))
}

/// The document in `bytes`, which is parsed into `cache` once. `part` names it in an error.
fn parsed<'c, 'm>(
    cache: &'c mut Option<Document<'m>>,
    bytes: Option<&'m [u8]>,
    part: &str,
) -> Result<Option<&'c Document<'m>>, String> {
    if let (None, Some(bytes)) = (&cache, bytes) {
        *cache = Some(Document::parse(bytes).map_err(|cause| format!("the {part} {cause}"))?);
    }
    Ok(cache.as_ref())
}

#[cfg(test)]
mod tests;
