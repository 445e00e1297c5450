//! From a message to a row. Pure: the row depends only on the message and the table's definition, so every reader routes a message
//! to the same region.

use super::cell;
use super::json::Document;
use crate::catalog::TableDef;
use crate::kafka::Message;
use crate::options::Options;
use crate::types::{Column, ColumnDefault, MergeMode, Op, ROW_BYTES, Schema, Selector, Value};

/// Decodes the messages of one source.
pub struct Decoder<'a> {
    schema: &'a Schema,
    /// By column.
    selectors: Vec<Selector>,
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

/// A message, and its JSON documents once a column has needed them.
struct Parts<'m> {
    partition: u32,
    message: &'m Message,
    key: Option<Document<'m>>,
    value: Option<Document<'m>>,
}

impl<'a> Decoder<'a> {
    /// A decoder for `table`.
    ///
    /// # Panics
    /// If the table is not a source.
    pub fn new(table: &'a TableDef, options: &Options) -> Decoder<'a> {
        let schema = &table.schema;
        let source = schema.source().expect("only a source has messages");
        let selectors = schema.columns().iter().map(|column| source.selector(column)).collect();
        Decoder { schema, selectors, row_bytes_max: (options.rpc_frame_bytes / 4).min(ROW_BYTES as u64) }
    }

    /// The row of a message of `partition`, or the cause why it has none.
    pub fn decode(&self, partition: u32, message: &Message) -> Result<Decoded, String> {
        let op = if message.value.is_some() { Op::Put } else { Op::Delete };
        if op == Op::Delete && self.schema.options().merge_mode == MergeMode::Append {
            return Err("the value is null, and a table with merge_mode = append cannot delete rows".to_string());
        }
        let mut parts = Parts { partition, message, key: None, value: None };
        let mut cells = Vec::with_capacity(self.selectors.len());
        for (at, (column, selector)) in self.schema.columns().iter().zip(&self.selectors).enumerate() {
            let found = match op {
                Op::Put => parts.select(selector, column)?,
                Op::Delete if self.schema.is_key(at) => self.deleted_key(&mut parts, selector, column)?,
                Op::Delete => {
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
        let row = Decoded { op, cells };
        match row.bytes() {
            bytes if bytes <= self.row_bytes_max => Ok(row),
            bytes => Err(format!("the row has {bytes} bytes, and the limit is {}", self.row_bytes_max)),
        }
    }

    /// A key column of a message whose value is null. What would come from the value comes from the message's key.
    fn deleted_key(&self, parts: &mut Parts, selector: &Selector, column: &Column) -> Result<Option<Value>, String> {
        let cannot = |why: &str| format!("the value is null, and key column {:?} {why}", column.name);
        let find = |key: &Document<'_>| match selector {
            Selector::Named(name) => key.named(name).map(|json| cell::of_json(json, column)),
            Selector::Value(path) => key.at(&path.0).map(|json| cell::of_json(json, column)),
            _ => None,
        };
        match selector {
            Selector::Timestamp | Selector::Offset => {
                Err(cannot(&format!("comes from the {selector}, so the message names no earlier row")))
            }
            Selector::Named(_) | Selector::Value(_) => {
                let bytes =
                    parts.message.key.as_deref().ok_or_else(|| cannot("needs the message's key, which is null"))?;
                let cell = match Document::parse(bytes) {
                    Ok(key) if key.is_object() => find(&key),
                    _ if self.schema.key().len() > 1 => None,
                    Ok(key) if bytes.starts_with(b"\"") => key.at(&[]).map(|json| cell::of_json(json, column)),
                    _ => Some(cell::of_bytes(bytes, column)),
                };
                cell.ok_or_else(|| cannot("is not a field of the message's key"))?.map(Some)
            }
            _ => parts.select(selector, column),
        }
    }
}

impl Decoded {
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
    /// The cell that `selector` names. None: the message lacks it.
    fn select(&mut self, selector: &Selector, column: &Column) -> Result<Option<Value>, String> {
        let message = self.message;
        let json = match selector {
            Selector::Named(name) => match parsed(&mut self.value, message.value.as_deref(), "value")? {
                Some(value) if !value.is_object() => return Err("the value is not a JSON object".to_string()),
                value => value.and_then(|value| value.named(name)),
            },
            Selector::Value(path) => {
                parsed(&mut self.value, message.value.as_deref(), "value")?.and_then(|value| value.at(&path.0))
            }
            Selector::KeyField(path) => {
                parsed(&mut self.key, message.key.as_deref(), "key")?.and_then(|key| key.at(&path.0))
            }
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
        json.map(|json| cell::of_json(json, column)).transpose()
    }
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
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::*;
    use crate::sql::{Planner, Statement, parse, show_value};
    use crate::types::{TableId, Timestamp};

    /// The row as SQL writes it, or the cause.
    fn decoded(columns: &str, key: Option<&str>, value: Option<&[u8]>) -> String {
        let sql = format!("CREATE SOURCE s ({columns}) WITH (broker = 'b', topic = 't')");
        let Statement::CreateTable(written) = parse(&sql).unwrap() else { panic!("{sql}") };
        let made = written.resolve(&Planner::new().evaluator(Timestamp(0))).unwrap();
        let (name, schema, partition, indexes) = (made.name, made.schema, made.partition, BTreeMap::new());
        let table = TableDef { id: TableId(1), name, schema, partition, regions: Vec::new(), view: None, indexes };
        let message = Message {
            offset: 7,
            timestamp: Some(1_500),
            key: key.map(|key| Bytes::copy_from_slice(key.as_bytes())),
            value: value.map(Bytes::copy_from_slice),
            headers: vec![("h".into(), Some("old".into())), ("h".into(), Some("12".into()))],
        };
        match Decoder::new(&table, &Options::default()).decode(2, &message) {
            Err(cause) => cause,
            Ok(Decoded { op, cells }) => {
                let cells = cells.iter().zip(table.schema.columns()).map(|(cell, of)| show_value(cell, of.column_type));
                format!("{op:?} {}", cells.collect::<Vec<_>>().join(" "))
            }
        }
    }

    #[test]
    fn each_selector_finds_its_part() {
        let columns = "k INT FROM KEY '$.id' PRIMARY KEY, orderId INT, dest STRING FROM '$.legs[1].to', \
            raw STRING FROM KEY, h INT FROM HEADER 'h', at TIMESTAMP(0) FROM TIMESTAMP, p INT FROM PARTITION, \
            o BIGINT FROM OFFSET, absent INT DEFAULT 5, nothing INT DEFAULT 5, deep INT FROM 'orderId.x'";
        let value = "\u{feff} {\"orderId\": 3, \"legs\": [{}, {\"t\\u006f\": \"a\\\"b\"}], \"nothing\": null}\r\n";
        assert_eq!(
            decoded(columns, Some("{\"id\":1}"), Some(value.as_bytes())),
            "Put 1 3 'a\"b' '{\"id\":1}' 12 '1970-01-01T00:00:01' 2 7 5 NULL NULL"
        );
    }

    #[test]
    fn a_value_converts_exactly_or_not_at_all() {
        for (of, json, expected) in [
            ("BIGINT", "9007199254740993.0", Some("9007199254740993")),
            ("INT", "1.2e3", Some("1200")),
            ("INT", "\"-12\"", Some("-12")),
            ("INT", "1.5", None),
            ("INT", "1e99", None),
            ("INT", "true", None),
            ("INT", "\"\"", None),
            ("TINYINT", "128", None),
            ("BIGINT UNSIGNED", "18446744073709551615", Some("18446744073709551615")),
            ("DOUBLE", "-0.0", Some("0.0")),
            ("FLOAT", "1e39", None),
            ("FLOAT", "\"NaN\"", Some("NaN")),
            ("DECIMAL(30, 2)", "1234567890123456789012.34", Some("1234567890123456789012.34")),
            ("DECIMAL(5, 2)", "1.5e1", Some("15.00")),
            ("DECIMAL(3, 2)", "10", None),
            ("BOOLEAN", "false", Some("false")),
            ("STRING", "{\"a\": [1]}", Some("'{\"a\": [1]}'")),
            ("STRING", "\"\\ud800\"", None),
            ("BINARY", "\"AQI=\"", Some("x'0102'")),
            ("DATE", "\"2013-01-31\"", Some("'2013-01-31'")),
            ("DATE", "1981", None),
            ("TIMESTAMP(3)", "1500", Some("'1970-01-01T00:00:01.500'")),
            ("TIMESTAMP(3)", "\"2013-01-01T10:00:00+01:00\"", Some("'2013-01-01T09:00:00'")),
            ("TIMESTAMP(0)", "1357034400000000", None),
        ] {
            let value = format!("{{\"k\": 1, \"v\": {json}}}");
            let found = decoded(&format!("k INT PRIMARY KEY, v {of}"), None, Some(value.as_bytes()));
            match expected {
                Some(cell) => assert_eq!(found, format!("Put 1 {cell}"), "{of} {json}"),
                None => assert_eq!(found, format!("{json} does not fit column \"v\", which is {of}")),
            }
        }
    }

    #[test]
    fn a_null_value_deletes_the_row_of_its_key() {
        let (one, two) = ("k STRING PRIMARY KEY, v INT NOT NULL", "a INT, b INT, PRIMARY KEY (a, b)");
        for key in ["x", "\"x\"", "{\"k\": \"x\"}"] {
            assert_eq!(decoded(one, Some(key), None), "Delete 'x' NULL");
        }
        assert_eq!(decoded(two, Some("{\"b\": 2, \"a\": 1}"), None), "Delete 1 2");
        assert!(decoded(two, Some("1"), None).contains("is not a field of the message's key"));
        assert!(decoded(one, None, None).contains("needs the message's key"));
        assert!(decoded("o BIGINT FROM OFFSET PRIMARY KEY", None, None).contains("names no earlier row"));
    }

    #[test]
    fn a_message_without_a_row_names_its_cause() {
        let (large, deep) = (format!("{{\"k\": \"{}\"}}", "x".repeat(ROW_BYTES)), "[".repeat(100_000));
        for (value, cause) in [
            (&b""[..], "is not JSON"),
            (b"{\"k\": \"a\"} x", "is not JSON"),
            (deep.as_bytes(), "is not JSON"),
            (b"\xff\xfe{\0", "is not UTF-8"),
            (b"\0\0\0\0\x01{}", "schema registry"),
            (b"[1]", "not a JSON object"),
            (b"{}", "column \"k\" is NOT NULL, and the message has no value at FIELD 'k'"),
            (large.as_bytes(), "the limit is 1048576"),
        ] {
            let found = decoded("k STRING PRIMARY KEY", None, Some(value));
            assert!(found.contains(cause), "{cause}: {found}");
        }
    }
}
