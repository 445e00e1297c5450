//! Messages of Debezium 3.7.1 for PostgreSQL 15. Each line of `recorded.tsv` has a name, a key and a value.
//!
//! The connector had its default settings. For `truncate` and the names with `text`, it had the string converter for
//! keys, no schemas, and `skipped.operations = none`.

use super::changed;

const TIMED: &str = "k INT, made TIMESTAMP(6), n INT, PRIMARY KEY (k), TIME INDEX (made)";
const SKIPS: &str = ", on_error = 'skip'";
const MERGES: &str = ", merge_mode = 'last_non_null'";

#[track_caller]
fn check(name: &str, options: &str, columns: &str, expected: &str) {
    let mut lines = include_str!("recorded.tsv").lines();
    let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')).unwrap();
    let (key, value) = line.split_once('\t').unwrap();
    let [key, value] = [key, value].map(|text| (text != "null").then_some(text));
    let found = changed(options, columns, key, value);
    assert!(found.starts_with(expected), "{name}, {columns}: {found}");
}

#[test]
fn an_update_without_its_old_row_is_never_skipped() {
    for name in ["update", "text update"] {
        check(name, "", TIMED, "key column \"made\"");
        check(name, SKIPS, TIMED, "Put 1 '2026-12-31T21:27:35.789408' 2");
    }
}

#[test]
fn no_filler_counts_as_an_old_value() {
    check("fillers", "", "k INT, n BIGINT FROM FIELD 'bigint', PRIMARY KEY (k, n)", "key column \"n\"");
    check("text delete", "", TIMED, "key column \"made\"");
}

#[test]
fn a_deletion_names_its_row() {
    check("whole delete", "", "k INT, n INT, PRIMARY KEY (k, n)", "Delete 1 0");
    check("keyless delete", "", "k INT, n INT, PRIMARY KEY (k, n)", "Delete 0 1");
    check("text tombstone", "", "k INT PRIMARY KEY", "Delete 1");
    check("text tombstone", "", "k STRING PRIMARY KEY", "Delete '1'");
    check("truncate", "", "k INT PRIMARY KEY", "the upstream table was truncated");
}

#[test]
fn a_placeholder_keeps_a_value_only_under_the_same_key() {
    for field in ["text", "bytea", "jsonb", "hstore", "text[]", "int[]", "date[]", "uuid[]", "bytea[]"] {
        check("placeholders", MERGES, &format!("k INT PRIMARY KEY, v STRING FROM FIELD '{field}'"), "Put 1 NULL");
    }
    check("new key", MERGES, "k INT PRIMARY KEY, s STRING", "the change event gives a row a new key");
    check("new key", MERGES, "k INT PRIMARY KEY, n INT", "Put 2 2");
}

#[test]
fn an_infinite_time_fits_only_a_string() {
    let columns = "k INT PRIMARY KEY, c18 STRING, c19 STRING, c24 STRING, c25 STRING, c26 STRING";
    check("types", "", columns, "Put 1 'infinity' '-infinity' 'infinity' '-infinity' 'infinity'");
    check("types", "", "k INT PRIMARY KEY, c18 DATE", "\"infinity\" does not fit");
    check("types", "", "k INT PRIMARY KEY, c24 TIMESTAMP(6)", "\"infinity\" does not fit");
}
