use super::*;

/// Every string in `value`.
fn texts(value: toml::Value) -> Vec<String> {
    match value {
        toml::Value::String(text) => vec![text],
        toml::Value::Array(items) => items.into_iter().flat_map(texts).collect(),
        toml::Value::Table(fields) => fields.into_iter().flat_map(|(_, field)| texts(field)).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn neither_a_comment_nor_the_case_of_keywords_changes_a_fact() {
    let files = glob::glob(concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/**/*.toml")).unwrap();
    let read = |file| toml::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let all: BTreeSet<String> = files.flatten().map(read).flat_map(texts).collect();
    let mut statements = 0;
    for (sql, expected) in all.iter().filter_map(|sql| Some((sql, facts(sql)?))) {
        let mut lower = sql.clone();
        for at in offsets(sql, |token| matches!(token, Token::Word(word) if word.quote_style.is_none())) {
            let len = sql[at..].bytes().take_while(u8::is_ascii_alphabetic).count();
            lower[at..at + len].make_ascii_lowercase();
        }
        for other in [format!("-- a ttl, now()\n/* é; ADMIN */ {sql}"), lower] {
            assert_eq!((kind(&other), facts(&other)), (Some(expected.kind), Some(expected.clone())), "{other}");
        }
        statements += 1;
    }
    assert!(statements > 1_000, "{statements}");
}

#[test]
fn neither_a_name_nor_a_string_changes_a_fact() {
    for sql in [
        "CREATE TABLE t (@ STRING DEFAULT '@')",
        "ALTER TABLE t DROP COLUMN @",
        "CREATE INDEX i ON t (@)",
        "CREATE MATERIALIZED VIEW v AS SELECT t.@ FROM t",
        "INSERT INTO t (@) VALUES ('@(')",
        "UPDATE t SET @ = 'sys.@'",
        "DELETE FROM t WHERE t.@ > 0",
        "SELECT t.@, '@' FROM t",
    ] {
        let expected = facts(&sql.replace('@', "code")).unwrap();
        for word in ["ttl", "uuid", "today", "limit", "admin"] {
            assert_eq!(facts(&sql.replace('@', word)).as_ref(), Some(&expected), "{word} in {sql}");
        }
    }
}

#[test]
fn each_fact_is_found() {
    let of = |sql| facts(sql).unwrap();
    assert!(of("INSERT INTO t VALUES (1), (RANDOM ())").is_volatile());
    assert!(of("UPDATE t SET day = current_date").is_volatile());
    assert!(of("ALTER TABLE t SET (TTL = '1d')").sets_ttl);
    assert!(of("SELECT * FROM \"sys\" . jobs").reads_cluster());
    assert!(of("SELECT 'order by' FROM t LIMIT 1").has_unordered_limit());
    assert!(of("SELECT k FROM t WHERE k < 0").is_monotone() && !of("SELECT median(k) FROM t").is_monotone());
    assert_eq!(without_timeout("WAIT FOR INDEX é ON t TIMEOUT '1s' -- timeout"), "WAIT FOR INDEX é ON t");
}
