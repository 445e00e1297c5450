//! The edits for statements and clauses of PostgreSQL and of stream processors.
//!
//! The tables here are asked only about a statement that the parser has refused, so they refuse nothing themselves.
//! In a phrase, `|` separates alternatives and `_` is any token.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::unsupported;
use crate::error::Error;
use crate::sql::postgres::functions::HOP;

const REMOVE: &str = "remove the statement";
const REMOVE_CLAUSE: &str = "remove that clause";

pub(super) const NO_SEQUENCES: &str = "there are no sequences; remove it, and give the column's value in each INSERT";

/// What a statement begins with, and its edit. OR REPLACE is skipped.
const STATEMENTS: &[(&str, &str)] = &[
    ("\\", "it is a command of psql; remove the line"),
    (
        "CREATE VIEW|CREATE TEMP VIEW|CREATE TEMPORARY VIEW",
        "use CREATE MATERIALIZED VIEW, which keeps the result of its query up to date",
    ),
    (
        "CREATE UNLOGGED|CREATE TEMP|CREATE TEMPORARY|CREATE FOREIGN",
        "write CREATE TABLE; every table is stored and replicated",
    ),
    (
        "CREATE STREAM _ AS|CREATE STREAM _ WITH",
        "write CREATE MATERIALIZED VIEW for a query, or CREATE SOURCE for a Kafka topic",
    ),
    ("CREATE MATERIALIZED SOURCE|CREATE STREAM", "write CREATE TABLE, or CREATE SOURCE for a Kafka topic"),
    (
        "CREATE SCHEMA|ALTER SCHEMA|DROP SCHEMA",
        "the only schema is public; remove the statement, and the schema from all names",
    ),
    (
        "CREATE SEQUENCE|ALTER SEQUENCE|DROP SEQUENCE",
        "remove the statement, and give the column's value in each INSERT",
    ),
    ("CREATE TYPE", "remove the statement; write TEXT for an enum, and a column for each field of a composite type"),
    ("CREATE DOMAIN", "remove the statement, and write the domain's base type"),
    (
        "CREATE FUNCTION|CREATE AGGREGATE|CREATE OPERATOR",
        "remove the statement, and write out the expression where a query calls it",
    ),
    (
        "CREATE TRIGGER|CREATE CONSTRAINT TRIGGER|CREATE EVENT TRIGGER|CREATE RULE|CREATE PROCEDURE|DO|CALL",
        "the server runs no procedural code; remove the statement, and do its work in the client",
    ),
    (
        "GRANT|REVOKE|CREATE ROLE|ALTER ROLE|CREATE POLICY|ALTER DEFAULT PRIVILEGES",
        "remove the statement; CREATE USER gives a user one role for all tables",
    ),
    (
        "CREATE EXTENSION|ALTER EXTENSION|DROP EXTENSION|CREATE DATABASE|ALTER DATABASE|CREATE PUBLICATION|ALTER PUBLICATION|\
         CREATE STATISTICS|CREATE COLLATION|CREATE TEXT SEARCH|CREATE CAST|CREATE SERVER|ALTER TYPE|DROP TYPE|ALTER DOMAIN|\
         ALTER FUNCTION|DROP FUNCTION|DROP TRIGGER|ALTER INDEX|COMMENT ON|ANALYZE|VACUUM|REINDEX|CLUSTER",
        REMOVE,
    ),
];

/// What a statement begins with, a phrase in it, and its edit.
const CLAUSES: &[(&str, &str, &str)] = &[
    (
        "ALTER",
        "OWNER TO|ROW LEVEL SECURITY|REPLICA IDENTITY|CLUSTER ON|SET STATISTICS|SET STORAGE|SET COMPRESSION",
        REMOVE,
    ),
    ("ALTER", "VALIDATE CONSTRAINT|ENABLE TRIGGER|DISABLE TRIGGER|( TIMESCALEDB", REMOVE),
    (
        "ALTER TABLE",
        "ADD CONSTRAINT _ FOREIGN KEY|ADD CONSTRAINT _ CHECK|ADD CONSTRAINT _ EXCLUDE",
        "remove the statement, because the only constraints are PRIMARY KEY, TIME INDEX, UNIQUE and NOT NULL",
    ),
    (
        "ALTER",
        "SET NOT NULL|DROP NOT NULL",
        "remove the statement, and say NULL or NOT NULL where the column is created",
    ),
    (
        "ALTER",
        "ADD GENERATED",
        "there are no sequences; remove the statement, and give the column's value in each INSERT",
    ),
    (
        "ALTER TABLE|CREATE TABLE",
        "ATTACH PARTITION|PARTITION OF",
        "remove the statement, and write the rows to the parent table",
    ),
    (
        "CREATE TABLE",
        "PARTITION BY|PARTITIONED BY",
        "remove that clause; WITH (regions = n) spreads the rows by their key",
    ),
    ("CREATE TABLE", "INHERITS (|( LIKE", "remove that clause, and list the other table's columns"),
    ("CREATE TABLE|CREATE SOURCE", "WATERMARK FOR", "remove that clause; a view also counts rows that arrive late"),
    (
        "CREATE TABLE|CREATE SOURCE",
        "NOT ENFORCED|APPEND ONLY|METADATA FROM|METADATA VIRTUAL|DEFERRABLE INITIALLY DEFERRED",
        REMOVE_CLAUSE,
    ),
    (
        "CREATE TABLE|CREATE SOURCE",
        "FORMAT _ ENCODE|ROW FORMAT|FROM KAFKA|FROM POSTGRES|FROM LOAD GENERATOR",
        "write CREATE TABLE with only the columns, or CREATE SOURCE name (columns) WITH (broker = .., topic = .., format = ..)",
    ),
    (
        "CREATE",
        "USING HEAP|IN CLUSTER|WITHOUT OIDS|TABLESPACE _ AS|) TABLESPACE|WITH _ CHECK OPTION|WITH CHECK OPTION",
        REMOVE_CLAUSE,
    ),
    (
        "CREATE|SELECT|WITH",
        "EMIT ON WINDOW CLOSE|EMIT CHANGES|EMIT FINAL",
        "remove that clause; a view always shows its current result",
    ),
    ("CREATE|SELECT|WITH", "FOR SYSTEM_TIME AS OF", "remove that clause; a join always reads the current rows"),
    (
        "CREATE|SELECT|WITH",
        "TUMBLE ( TABLE|WINDOW TUMBLING",
        "read the table itself, and write date_bin(size, time) for window_start, and date_bin(size, time) + size for window_end",
    ),
    ("CREATE|SELECT|WITH", "HOP ( TABLE|WINDOW HOPPING", HOP),
];

/// The error that gives the edit for the statement in `tokens`, if one is known.
pub(super) fn edit(tokens: &[TokenWithSpan]) -> Option<Error> {
    let mut words =
        Vec::from_iter(tokens.iter().map(|token| &token.token).filter(|token| !matches!(token, Token::Whitespace(_))));
    if begins(&words, "CREATE OR REPLACE").is_some() {
        words.drain(1..3);
    }

    let of_statement = STATEMENTS.iter().find_map(|(phrases, edit)| Some(unsupported(begins(&words, phrases)?, edit)));
    of_statement.or_else(|| {
        let mut clauses = CLAUSES.iter().filter(|(statements, ..)| begins(&words, statements).is_some());
        clauses.find_map(|(_, phrases, edit)| {
            let found = (0..words.len()).find_map(|at| begins(&words[at..], phrases))?;
            Some(unsupported(found.replace(" _ ", " .. ").replace(" ( ", "(").trim_matches(['(', ')', ' ']), edit))
        })
    })
}

/// The one of `phrases` that `words` begin with.
fn begins<'a>(words: &[&Token], phrases: &'a str) -> Option<&'a str> {
    let is = |token: &Token, part: &str| match (token, part) {
        (_, "_") | (Token::LParen, "(") | (Token::RParen, ")") | (Token::Backslash, "\\") => true,
        (Token::Word(word), _) => word.quote_style.is_none() && word.value.eq_ignore_ascii_case(part),
        _ => false,
    };
    phrases
        .split('|')
        .find(|phrase| phrase.split(' ').enumerate().all(|(at, part)| words.get(at).is_some_and(|word| is(word, part))))
}
