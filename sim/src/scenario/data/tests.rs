use std::collections::BTreeMap;

use arrow::util::display::{ArrayFormatter, FormatOptions};
use engine::sql::{Planner, Statement};
use engine::types::{TableId, Timestamp};

use super::*;
use crate::scenario::Action;

const ORDERS: &str = "order_id BIGINT PRIMARY KEY, status STRING, amount DECIMAL(10, 2), placed_at TIMESTAMP(3)";
const CLEAN: &str =
    "order_id,status,amount,placed_at\n1,payé,1218.48,2024-03-17 00:04:23\n2,,90.5,2024-03-04 17:35:00\n";
const ROWS: &str = "1|payé|1218.48|2024-03-17T00:04:23\n2|<null>|90.50|2024-03-04T17:35:00";

/// The rows that a step with `keys` loads from `file` into a table with `columns`, or the message.
fn load(columns: &str, file: &str, content: impl AsRef<[u8]>, keys: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(file), content).unwrap();
    let text = format!(
        "# .\ntitle = 't'\n[expect]\nholds = ['SELECT 1']\n[[step]]\n[step.load]\ntable = 't'\nfile = '{file}'\n{keys}"
    );
    let scenario = match crate::scenario::Scenario::parse(&text, "s", "s", directory.path()) {
        Ok(scenario) => scenario,
        Err(problems) => return problems.to_string(),
    };
    let Action::Load(step) = &scenario.steps[0].action else { panic!("the step is a load") };
    let Ok(Statement::CreateTable(table)) = engine::sql::parse(&format!("CREATE TABLE t ({columns})")) else {
        panic!("{columns}")
    };
    thread_local!(static PLANNER: Planner = Planner::new());
    let table = PLANNER.with(|planner| table.resolve(&planner.evaluator(Timestamp(0)))).unwrap();
    let (name, schema, partition) = (table.name, table.schema, table.partition);
    let table =
        TableDef { id: TableId(1), name, schema, partition, regions: Vec::new(), view: None, indexes: BTreeMap::new() };
    let batches = match read(directory.path(), step, &table) {
        Ok(batches) => batches,
        Err(message) => return message,
    };
    let options = FormatOptions::default().with_null("<null>");
    let row = |batch: &RecordBatch, row: usize| {
        let cell = |column: &ArrayRef| ArrayFormatter::try_new(column, &options).unwrap().value(row).to_string();
        batch.columns().iter().map(cell).collect::<Vec<_>>().join("|")
    };
    batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |at| row(batch, at))).collect::<Vec<_>>().join("\n")
}

/// Loads `values` into a column of type `to`. Returns them with spaces between, or the message.
fn column(to: &str, values: &[&str], keys: &str) -> String {
    let rows: String = values.iter().map(|value| format!("1\t{value}\n")).collect();
    load(&format!("k INT PRIMARY KEY, v {to}"), "d.tsv", format!("k\tv\n{rows}"), keys)
        .replace("1|", "")
        .replace('\n', " ")
}

#[track_caller]
fn assert_has(message: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| message.contains(part)), "{parts:?} in {message}");
}

#[test]
fn a_csv_file_gives_the_same_rows_however_it_was_saved() {
    let header = |new: &str| CLEAN.replace("order_id,status,amount,placed_at", new);
    for text in [
        CLEAN.to_string(),
        format!("\u{feff}{CLEAN}"),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        CLEAN.replacen('\n', "\r", 1),
        CLEAN.trim_end().to_string(),
        CLEAN.replace(',', "\t"),
        CLEAN.replace(',', " , "),
        CLEAN.replace(',', ";").replace('.', ","),
        CLEAN.replace(',', ";").replace("1218.48", "1.218,48").replace("90.5", "90,5"),
        CLEAN.replace("1218.48", " \"1,218.48\" "),
        CLEAN.replace('\n', ",\n"),
        CLEAN.replace('\n', "\n\n,,,\n  \n"),
        format!("sep=:\n{}", CLEAN.replace(":", "").replace(',', ":").replace(" 000423", "T000423").replace(" 173500", "T173500")),
        format!("\"Orders\" of March\nStatus,final\n\n{CLEAN}"),
        format!("\"{}\"", CLEAN.trim_end().replace(',', "\",\"").replace('\n', "\"\n\"")),
        header("Order ID,STATUS ,Amount,placedAt"),
        CLEAN.replace("2024-03-17", "17.03.2024").replace("2024-03-04", "04.03.2024"),
        CLEAN.replace("2024-03-17 00:04:23", "3/17/2024 12:04:23 AM").replace("2024-03-04 17:35:00", "3/4/2024 5:35 PM"),
        CLEAN.replace("2024-03-17", "17 Mar 2024").replace("2024-03-04 17:35:00", "2024-03-04T18:35:00.000+01:00"),
        "placed_at,note,amount,status,order_id\n2024-03-17 00:04:23,x,1.21848E3,payé,1.0\n2024/03/04 17:35,y,90.50,,2\n".to_string(),
    ] {
        assert_eq!(load(ORDERS, "d.CSV", &text, ""), ROWS, "{text}");
    }
}

#[test]
fn a_byte_order_mark_or_the_key_gives_the_encoding() {
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let marked = format!("\u{feff}{CLEAN}");
    for bytes in [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.clone().into_bytes()] {
        assert_eq!(load(ORDERS, "d.csv", &bytes, ""), ROWS);
        assert_eq!(load(ORDERS, "d.csv", &bytes, "encoding = 'latin1'"), ROWS);
    }

    let unmarked = utf16(CLEAN, u16::to_le_bytes);
    assert_eq!(load(ORDERS, "d.csv", &unmarked, "encoding = 'utf-16le'"), ROWS);
    let utf32 = Vec::from_iter(marked.chars().flat_map(|c| u32::from(c).to_le_bytes()));
    for bytes in [unmarked, utf32] {
        assert_has(&load(ORDERS, "d.csv", bytes, ""), &["d.csv:1: ", "0x00", "`encoding`"]);
    }

    for end in ["\r", "\r\n"] {
        let western = encoding_rs::WINDOWS_1252.encode(&CLEAN.replace('\n', end)).0.into_owned();
        assert_has(&load(ORDERS, "d.csv", western, ""), &["d.csv:2: expected text in UTF-8, found the byte 0xe9"]);
    }
    for (encoding, word) in [
        (encoding_rs::WINDOWS_1252, "payé"),
        (encoding_rs::WINDOWS_1251, "оплачен"),
        (encoding_rs::SHIFT_JIS, "支払い済み"),
        (encoding_rs::WINDOWS_1250, "opłacone"),
    ] {
        let bytes = encoding.encode(&CLEAN.replace("payé", word)).0.into_owned();
        assert_has(&load(ORDERS, "d.csv", &bytes, ""), &["d.csv:2: ", "`encoding`"]);
        assert_eq!(
            load(ORDERS, "d.csv", &bytes, &format!("encoding = '{}'", encoding.name())),
            ROWS.replace("payé", word)
        );
    }
}

#[test]
fn json_gives_the_same_rows_and_keeps_every_digit() {
    let first = r#"{"order_id":1,"status":"pay\u00e9","amount":1218.48,"placed_at":"2024-03-17T00:04:23.000Z"}"#;
    let second = r#"{"placed_at": "2024-03-04 17:35", "Order ID": "2", "amount": 9.05e1, "other": [1, {"a": "}"}]}"#;
    for text in [
        format!("{first}\n{second}\n"),
        format!("\u{feff}{first}\r\n\r\n{second}"),
        format!("[\n{first},\n{second}\n]"),
    ] {
        assert_eq!(load(ORDERS, "d.jsonl", &text, ""), ROWS, "{text}");
    }
    let exact =
        r#"{"k": 12345678901234567890.123456789, "s": ""} {"k": 1, "s": null} {"k": 2, "s": {"a": 1}} {"k": 3}"#;
    let rows = load("k DECIMAL(38, 9) PRIMARY KEY, s STRING DEFAULT 'd'", "d.json", exact, "");
    assert_eq!(rows, "12345678901234567890.123456789|\n1.000000000|<null>\n2.000000000|{\"a\": 1}\n3.000000000|d");
    assert_has(
        &load(ORDERS, "d.jsonl", format!("{first}\n{{\"status\": paid}}"), ""),
        &["d.jsonl:2: column \"status\""],
    );
    assert_has(&load(ORDERS, "d.jsonl", r#"{"order_id": 1, "order_id": 2}"#, ""), &["d.jsonl:1: ", "the same column"]);
}

#[test]
fn quotes_tell_an_empty_text_from_null() {
    let table = "k INT PRIMARY KEY, s STRING";
    let text = "k,s\n1,\n2,\"\"\n3,\" a,\"\"b\"\"\r\nc\"\n4,\\N\n5,\"NULL\"\n6,5\" disk\n";
    assert_eq!(load(table, "d.csv", text, ""), "1|<null>\n2|\n3| a,\"b\"\nc\n4|<null>\n5|NULL\n6|5\" disk");
    assert_has(&load(table, "d.csv", format!("{text}x,y\n"), ""), &["d.csv:9: column 1 \"k\": expected a number"]);
    assert_has(&load(table, "d.csv", "k,s\n1,NULL\n2,\n", ""), &["d.csv:2: column 2", "null = "]);
    assert_eq!(load(table, "d.csv", "k,s\n1,NULL\n2,\n", "null = 'NULL'"), "1|<null>\n2|");
    assert_eq!(load(table, "d.csv", "k,s\n1,NULL\n2,\n", "null = ''"), "1|NULL\n2|<null>");
}

#[test]
fn the_whole_column_or_a_key_decides_an_ambiguous_value() {
    assert_has(
        &column("DATE", &["04/04/2024", "03/04/2024"], ""),
        &["d.tsv:3: column 2 \"v\"", "date_format = \"day first\""],
    );
    assert_eq!(column("DATE", &["03/04/2024", "13/04/2024"], "rows = 1"), "2024-04-03");
    assert_eq!(column("DATE", &["03/04/2024", "04/13/2024"], ""), "2024-03-04 2024-04-13");
    assert_eq!(column("DATE", &["03/04/2024"], "date_format = 'month first'"), "2024-03-04");
    assert_has(&column("DATE", &["13/04/2024", "04/13/2024"], ""), &["d.tsv:3: ", "in line 2 has the day first"]);
    assert_has(&column("DATE", &["13/04/24"], ""), &["date_format"]);
    assert_eq!(column("DATE", &["13/04/24"], "date_format = '%d/%m/%y'"), "2024-04-13");
    assert_has(&column("TIMESTAMP(3)", &["1710633863"], ""), &["unix seconds"]);
    assert_eq!(column("TIMESTAMP(3)", &["1710633863"], "date_format = 'unix seconds'"), "2024-03-17T00:04:23");
    assert_eq!(column("TIMESTAMP(3)", &["45368.5"], "date_format = 'spreadsheet'"), "2024-03-17T12:00:00");

    assert_has(&column("DOUBLE", &["7", "1,234"], ""), &["d.tsv:3: column 2 \"v\"", "decimal = \",\""]);
    assert_eq!(column("DOUBLE", &["1,234", "0,5"], ""), "1.234 0.5");
    assert_eq!(column("INT", &["1,234", "1,000,000"], ""), "1234 1000000");
    assert_eq!(column("DOUBLE", &["1,234"], "decimal = '.'"), "1234.0");
    assert_eq!(column("DOUBLE", &["1.234"], ""), "1.234");
    assert_has(&load("k INT PRIMARY KEY, v DOUBLE", "d.csv", "k;v\n1;1.234\n", ""), &["decimal = "]);
    assert_has(&column("DOUBLE", &["1.5", "2,5"], ""), &["d.tsv:3: ", "has a decimal comma"]);
}

#[test]
fn a_value_is_stored_exactly_or_refused() {
    assert_eq!(column("BIGINT", &["-9223372036854775808", "n/a", "1e3"], ""), "-9223372036854775808 <null> 1000");
    assert_eq!(column("BOOLEAN", &["TRUE", "no"], ""), "true false");
    assert_eq!(column("BINARY", &["\\x00ff", "a"], ""), "00ff 61");
    assert_eq!(column("REAL", &["NaN", "-inf", ".5"], ""), "NaN -inf 0.5");
    assert_eq!(column("TIMESTAMP(3)", &["9999-12-31 23:59:59.999 UTC"], ""), "9999-12-31T23:59:59.999");
    assert_eq!(column("DECIMAL(4, 2)", &["1.256"], "casts = { v = 'DOUBLE' }"), "1.26");
    for (to, value, cause) in [
        ("TINYINT", "128", "out of range for TINYINT"),
        ("INT UNSIGNED", "-1", "out of range"),
        ("BIGINT", "1e9999", "out of range"),
        ("INT", "1.5", "whole number"),
        ("INT", "12 kg", "expected a number"),
        ("REAL", "1e39", "out of range"),
        ("DECIMAL(4, 2)", "100", "out of range"),
        ("DECIMAL(4, 2)", "1.256", "more precise"),
        ("TIMESTAMP(0)", "2024-01-01 00:00:00.5", "more precise"),
        ("TIMESTAMP(9)", "9999-01-01", "out of range"),
        ("DATE", "2023-02-29", "expected a date"),
        ("INT NOT NULL", "", "NOT NULL"),
        ("INT", "\u{1b}[31m", "\\u{1b}[31m"),
    ] {
        assert_has(&column(to, &[value], ""), &["d.tsv:2: column 2 \"v\": ", cause]);
    }
}

#[test]
fn a_broken_file_is_refused_with_its_cause() {
    for (text, keys, parts) in [
        (format!("{CLEAN}3,new\n"), "", &["d.csv:4: ", "column 3 \"amount\" is missing"][..]),
        (format!("{CLEAN}3,a,b,1,2024-01-01\n"), "", &["d.csv:4: ", "5 fields", "needs quotes"]),
        (format!("{CLEAN}3,\"new,1,\n4,a,1,\n"), "", &["d.csv:4: column 2: ", "not closed"]),
        (format!("{CLEAN}Total,,1308.98,\n"), "", &["d.csv:4: ", "rows = 2"]),
        (format!("{CLEAN}{CLEAN}"), "", &["d.csv:4: ", "repeats"]),
        (CLEAN.to_string(), "rows = 3", &["the file has 2 rows"]),
        (CLEAN.replace("amount", "amuont"), "", &["d.csv:1: ", "did you mean \"amuont\""]),
        (CLEAN.replace("order_id", "number"), "", &["no column \"order_id\"", "NOT NULL"]),
        (CLEAN.replace("status", "amount"), "", &["the same column"]),
        ("1,a,2,2024-01-01\n".to_string(), "", &["header = false"]),
        ("order_id,status\n".to_string(), "", &["no rows"]),
        (String::new(), "", &["empty"]),
        ("PK\u{3}\u{4}".to_string(), "", &["spreadsheet"]),
    ] {
        assert_has(&load(ORDERS, "d.csv", text, keys), parts);
    }
    assert_eq!(load(ORDERS, "d.csv", format!("{CLEAN}2 rows exported\n"), "rows = 2\nbatch = 1"), ROWS);
    assert_eq!(load(ORDERS, "d.csv", CLEAN.replace("order_id", "No."), "columns = { order_id = 'No.' }"), ROWS);
    assert_eq!(load(ORDERS, "d.csv", CLEAN.split_once('\n').unwrap().1, "header = false"), ROWS);
}

#[test]
fn a_file_past_the_limit_is_refused_before_it_is_read() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::File::create(directory.path().join("d.csv")).unwrap().set_len(TEXT_BYTES_MAX + 1).unwrap();
    assert_has(&inspect(directory.path(), "d.csv", None).unwrap_err(), &["64 MiB"]);
}

#[test]
fn a_parquet_file_is_matched_and_counted_too() {
    let flights =
        std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/data/flights-2013-01.parquet")).unwrap();
    let table = |column: &str| format!("origin STRING PRIMARY KEY, {column}");
    assert_has(&load(&table("dep_dely INT"), "d.parquet", &flights, ""), &["did you mean \"dep_delay\""]);
    assert_has(&load(&table("n INT"), "d.parquet", &flights, "rows = 27005"), &["the file has 27004 rows"]);
    assert_has(&load(&table("dest INT"), "d.parquet", &flights, ""), &["row 1, column \"dest\""]);
    assert_eq!(load(&table("checked INT"), "d.parquet", &flights, "rows = 1"), "EWR|<null>");
}

#[test]
fn a_value_of_a_parquet_file_is_kept_or_refused() {
    let load = |file: &str, column: &str, keys: &str| {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../engine/tests/conformance/commands/parquet");
        load(column, "d.parquet", std::fs::read(format!("{folder}/{file}.parquet")).unwrap(), keys)
    };
    assert_eq!(load("duckdb", "id STRING", ""), "0a1b2c3d-0000-4000-8000-00000000ffff");
    assert_has(&load("duckdb", "span STRING", ""), &["INTERVAL"]);
    assert_has(&load("duckdb", "end_us TIMESTAMP(6)", ""), &["infinite"]);
    assert_has(&load("flipped_bit", "v BIGINT", ""), &["checksum"]);
    assert_eq!(load("pyarrow", "d256 DECIMAL(2, 1)", ""), "2.5");
    assert_has(&load("pyarrow", "d32 INT", ""), &["more precise"]);
    assert_has(&load("pyarrow", "at TIMESTAMP(3)", ""), &["more precise"]);
    assert_eq!(load("pyarrow", "at TIMESTAMP(3)", "casts = { at = 'TIMESTAMP(3)' }"), "2024-01-01T00:00:00.123");
}

/// Each value of the column `b` is NULL, and still takes 1 MiB when it is decoded.
#[test]
fn a_file_that_expands_is_refused_before_it_is_decoded() {
    use ::parquet::data_type::{FixedLenByteArrayType, Int32Type};
    use ::parquet::file::writer::SerializedFileWriter;
    use ::parquet::schema::parser::parse_message_type;

    let schema = parse_message_type("message m { optional fixed_len_byte_array(1048576) b; required int32 k; }");
    let mut writer = SerializedFileWriter::new(Vec::new(), schema.unwrap().into(), Default::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<FixedLenByteArrayType>().write_batch(&[], Some(&vec![0; 300_000]), None).unwrap();
    column.close().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<Int32Type>().write_batch(&vec![7; 300_000], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    let file = writer.into_inner().unwrap();

    let (both, too_large) = ("k INT PRIMARY KEY, b BINARY", ["more than 1024 MiB"]);
    assert_has(&load(both, "d.parquet", &file, "rows = 1025\nbatch = 1"), &too_large);
    assert_eq!(load(both, "d.parquet", &file, "rows = 1"), "7|<null>");
    assert_eq!(load("k INT PRIMARY KEY", "d.parquet", &file, "rows = 1025"), ["7"; 1_025].join("\n"));

    // So does a long default of a column that the file lacks.
    let with_default = "k INT PRIMARY KEY, remark STRING NOT NULL DEFAULT repeat('x', 4096)";
    assert_has(&load(with_default, "d.parquet", &file, ""), &too_large);
    assert_has(&load(with_default, "d.csv", format!("k\n{}", "7\n".repeat(262_145)), ""), &too_large);
}
