mod recorded;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::sql::{Planner, Statement, parse};
use crate::types::{TableId, Timestamp, show_value};

/// The row as SQL writes it, or the cause.
fn decoded(columns: &str, key: Option<&str>, value: Option<&[u8]>) -> String {
    decoded_with("", columns, key, value)
}

fn changed(options: &str, columns: &str, key: Option<&str>, value: Option<&str>) -> String {
    decoded_with(&format!(", format = 'debezium'{options}"), columns, key, value.map(str::as_bytes))
}

fn decoded_with(options: &str, columns: &str, key: Option<&str>, value: Option<&[u8]>) -> String {
    let sql = format!("CREATE SOURCE s ({columns}) WITH (broker = 'b', topic = 't'{options})");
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
    let shown = |Decoded { op, cells }: &Decoded| {
        let cells = cells.iter().zip(table.schema.columns()).map(|(cell, of)| show_value(cell, of.column_type));
        format!("{op:?} {}", cells.collect::<Vec<_>>().join(" "))
    };
    match Decoder::new(&table, &Options::default()).rows(2, &message) {
        Err(cause) => cause,
        Ok(rows) => rows.iter().map(shown).collect::<Vec<_>>().join(", "),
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
        ("REAL", "1e39", None),
        ("REAL", "\"NaN\"", Some("NaN")),
        ("DECIMAL(30, 2)", "1234567890123456789012.34", Some("1234567890123456789012.34")),
        ("DECIMAL(5, 2)", "1.5e1", Some("15.00")),
        ("DECIMAL(3, 2)", "10", None),
        ("BOOLEAN", "false", Some("false")),
        ("STRING", "{\"a\": [1]}", Some("'{\"a\": [1]}'")),
        ("STRING", "\"\\ud800\"", None),
        ("BINARY", "\"AQI=\"", Some("x'0102'")),
        ("DATE", "\"2013-01-31\"", Some("'2013-01-31'")),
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
    assert!(decoded("t BIGINT FROM TIMESTAMP PRIMARY KEY", None, None).contains("names no earlier row"));
    assert_eq!(decoded("o BIGINT FROM OFFSET PRIMARY KEY, v INT", None, None), "Put 7 NULL");
    assert_eq!(decoded("k INT FROM '$.after.id' PRIMARY KEY", Some("{\"id\": 1}"), None), "Delete 1");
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

#[test]
fn a_path_needs_a_document_of_its_kind() {
    for (from, document, cause) in [
        ("'$.v'", r#""{\"v\": 1}""#, "the value is not a JSON object"),
        ("'$.v'", "null", "the value is not a JSON object"),
        ("'$[0]'", "{}", "the value is not a JSON array"),
        ("KEY '$.v'", "1", "the key is not a JSON object"),
    ] {
        let columns = format!("p INT FROM PARTITION PRIMARY KEY, v INT FROM {from}");
        assert_eq!(decoded(&columns, Some(document), Some(document.as_bytes())), cause);
    }
}

#[test]
fn a_change_event_writes_and_deletes_in_each_spelling() {
    let wrapped = |json: &str| format!(r#"{{"schema": {{"type": "struct"}}, "payload": {json}}}"#);
    for (value, expected) in [
        (r#"{"op": "r", "before": null, "after": {"k": 1, "v": "a"}}"#, "Put 1 'a'"),
        (r#"{"op": "u", "before": {"k": 1, "v": "a"}, "after": {"k": 1, "v": null}}"#, "Put 1 NULL"),
        (r#"{"op": "u", "before": {"k": 2}, "after": {"k": 1, "v": "a"}}"#, "Delete 2 NULL, Put 1 'a'"),
        (r#"{"op": "u", "before": {"v": "a"}, "after": {"k": 1, "v": "__debezium_unavailable_value"}}"#, "Put 1 'a'"),
        (r#"{"op": "u", "after": {"k": 1, "v": "__debezium_unavailable_value"}}"#, "the change event omits"),
        (r#"{"op": "d", "before": {"k": 2}, "after": null}"#, "Delete 2 NULL"),
        (r#"{"op": "d", "before": null, "after": null}"#, "Delete 1 NULL"),
        ("null", "Delete 1 NULL"),
        (r#"{"op": "u", "after": "{}"}"#, "the change event has no object"),
        (r#"{"op": "t", "source": {}}"#, "the upstream table was truncated"),
        (r#"{"op": "m", "source": {}}"#, "the change event has the operation \"m\""),
    ] {
        for from in ["FIELD '", "'$.", "'$.after.", "'$.payload.after."] {
            let columns = format!("k INT FROM {from}k' PRIMARY KEY, v STRING FROM {from}v'");
            let key = r#"{"k": 1}"#;
            let found = changed("", &columns, Some(key), Some(value));
            assert!(found.starts_with(expected), "{columns}, {value}: {found}");
            assert_eq!(changed("", &columns, Some(&wrapped(key)), Some(&wrapped(value))), found);
        }
    }
    assert_eq!(changed("", "k INT PRIMARY KEY", None, None), "");
    assert_eq!(changed("", "k INT PRIMARY KEY", None, Some(r#"{"k": 1, "__deleted": "true"}"#)), "Delete 1");
    let log = "o INT FROM OFFSET PRIMARY KEY, k INT, op STRING FROM '$.op'";
    assert_eq!(changed("", log, None, Some(r#"{"op": "d", "before": {"k": 2}}"#)), "Put 7 2 'd'");
}

#[test]
fn a_schema_gives_the_unit_and_the_scale() {
    for (name, json, of, cell) in [
        ("org.apache.kafka.connect.data.Decimal", r#""BNI=""#, "DECIMAL(10, 4)", "12.3400"),
        ("org.apache.kafka.connect.data.Decimal", r#""\/w==""#, "STRING", "'-0.01'"),
        ("org.apache.kafka.connect.data.Decimal", "12.34", "DECIMAL(10, 2)", "12.34"),
        ("io.debezium.data.VariableScaleDecimal", r#"{"scale": -1, "value": "AIA="}"#, "INT", "1280"),
        ("", r#""1234""#, "DECIMAL(10, 0)", "1234"),
        ("io.debezium.time.Date", "-1", "DATE", "'1969-12-31'"),
        ("io.debezium.time.Date", "null", "DATE", "NULL"),
        ("org.apache.kafka.connect.data.Date", "19753", "TIMESTAMP(3)", "'2024-01-31T00:00:00'"),
        ("io.debezium.time.Timestamp", "1706702400001", "TIMESTAMP(6)", "'2024-01-31T12:00:00.001'"),
        ("io.debezium.time.MicroTimestamp", "1706702400001000", "TIMESTAMP(3)", "'2024-01-31T12:00:00.001'"),
        ("io.debezium.time.NanoTimestamp", "-1", "TIMESTAMP(9)", "'1969-12-31T23:59:59.999999999'"),
        ("io.debezium.time.ZonedTimestamp", r#""2024-01-31T12:00:00Z""#, "TIMESTAMP(3)", "'2024-01-31T12:00:00'"),
        ("io.debezium.time.MicroTime", "45010500000", "STRING", "'12:30:10.5'"),
        ("io.debezium.time.Time", "45010000", "STRING", "'12:30:10'"),
        ("io.debezium.time.MicroTime", "45", "BIGINT", "45"),
    ] {
        let field = format!(r#"{{"field": "V", "name": "{name}", "parameters": {{"scale": "2"}}}}"#);
        let schema = format!(r#"{{"fields": [{{"field": "after", "fields": [{field}]}}]}}"#);
        let value = format!(r#"{{"schema": {schema}, "payload": {{"op": "c", "after": {{"k": 1, "V": {json}}}}}}}"#);
        assert_eq!(changed("", &format!("k INT PRIMARY KEY, v {of}"), None, Some(&value)), format!("Put 1 {cell}"));
    }
}

#[test]
fn without_a_schema_nothing_is_guessed() {
    for (options, json, of, expected) in [
        ("", r#""BNI=""#, "DECIMAL(10, 2)", "Put 1 12.34"),
        ("", r#""12.34""#, "DECIMAL(10, 2)", "Put 1 12.34"),
        ("", r#""1234""#, "DECIMAL(10, 2)", "can be base64 or digits"),
        (", decimals = 'string'", r#""1234""#, "DECIMAL(10, 2)", "Put 1 1234.00"),
        (", decimals = 'base64'", r#""1234""#, "DECIMAL(10, 2)", "Put 1 -26588.24"),
        (", decimals = 'base64'", r#""""#, "DECIMAL(10, 2)", "is not a valid Decimal"),
        (", decimals = 'base64'", r#""1234""#, "BIGINT", "Put 1 -2658824"),
        (", decimals = 'base64'", "1234", "BIGINT", "Put 1 1234"),
        (", decimals = 'base64'", r#""1234""#, "DOUBLE", "of an unknown scale"),
        ("", "1706702400000000", "TIMESTAMP(3)", "is outside the years 1 to 9999"),
    ] {
        let value = format!(r#"{{"k": 1, "v": {json}}}"#);
        let found = changed(options, &format!("k INT PRIMARY KEY, v {of}"), None, Some(&value));
        assert!(found.contains(expected), "{json}{options}: {found}");
    }
}

#[test]
fn each_form_of_the_placeholder_keeps_the_stored_value() {
    let name = "__debezium_unavailable_value";
    let integers = format!("{:?}", name.as_bytes());
    for form in [
        r#"[ "@" ]"#,
        r#"["X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="]"#,
        r#"["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]"#,
        r#"{"@": "@"}"#,
        r#""{\"@\":\"@\"}""#,
        &integers,
    ] {
        let value = format!(r#"{{"op": "u", "after": {{"k": 1, "v": {}}}}}"#, form.replace('@', name));
        let columns = "k INT PRIMARY KEY, v STRING, first STRING FROM '$.v[0]'";
        assert_eq!(changed(", merge_mode = 'last_non_null'", columns, None, Some(&value)), "Put 1 NULL NULL", "{form}");
    }
}

#[test]
fn a_key_column_outside_the_upstream_key_needs_its_old_value() {
    let stops = "key column \"n\" is not in the message's key";
    let schema = r#"{"fields": [{"field": "before", "fields": [{"field": "n", "default": 5}, {"field": "v"}]}]}"#;
    for (event, expected) in [
        (r#"{"op": "d", "before": {"k": 1, "n": 0, "v": ""}}"#, stops),
        (r#"{"op": "d", "before": {"k": 1, "n": 5, "v": null}}"#, stops),
        (r#"{"op": "u", "before": null, "after": {"k": 1, "n": 7}}"#, stops),
        (r#"{"op": "d", "before": {"k": 1, "n": 7}}"#, "Delete 1 7"),
        (r#"{"op": "d", "before": {"k": 1, "n": 0, "v": "a"}}"#, "Delete 1 0"),
        (r#"{"op": "d", "before": {"k": 1, "n": 0}, "source": {"connector": "mysql"}}"#, "Delete 1 0"),
        (r#"{"op": "u", "before": {"k": 1, "n": 0}, "after": {"k": 1, "n": 7}}"#, "Delete 1 0, Put 1 7"),
    ] {
        let value = format!(r#"{{"schema": {schema}, "payload": {event}}}"#);
        let found = changed("", "k INT, n INT, PRIMARY KEY (k, n)", Some(r#"{"k": 1}"#), Some(&value));
        assert!(found.starts_with(expected), "{event}: {found}");
    }
    assert!(changed("", "k INT PRIMARY KEY", Some(r#"{"k": "x"}"#), None).contains("does not fit"));
}

#[test]
fn a_doubt_is_found_with_each_form_of_key_and_event() {
    let timed = "k INT, made TIMESTAMP(6), PRIMARY KEY (k), TIME INDEX (made)";
    for value in [
        r#"{"op": "u", "before": null, "after": {"k": 1, "made": 5}}"#,
        r#"{"op": "d", "before": {"k": 1, "made": 0}}"#,
        r#"{"k": 1, "made": 5, "__op": "u"}"#,
        r#"{"k": 1, "made": 0, "__deleted": "true"}"#,
    ] {
        for key in [Some(r#"{"k": 1}"#), Some("1"), Some("Struct{k=1}"), Some("\0\x02"), None] {
            assert!(changed("", timed, key, Some(value)).starts_with("key column"), "{key:?} {value}");
            let plain = changed("", "k INT PRIMARY KEY", key, Some(value));
            assert!(plain == "Put 1" || plain == "Delete 1", "{key:?} {value}: {plain}");
            assert!(changed(", on_error = 'skip'", timed, key, Some(value)).starts_with(&plain), "{key:?} {value}");
        }
        assert!(changed("", "made BIGINT PRIMARY KEY", Some("1"), Some(value)).starts_with("key column"), "{value}");
    }
}
