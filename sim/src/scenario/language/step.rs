//! The keys of a step: one verb, and the modifiers that go with it.

use std::sync::LazyLock;

use engine::Error;
use serde_json::json;

use crate::scenario::condition::Condition;
use crate::scenario::data::{Charset, DateFormat, DecimalMark, Delimiter, Format};
use crate::scenario::ending::Ending;
use crate::scenario::fault::{self, Direction};
use crate::scenario::kafka::Transaction;
use crate::scenario::keys::*;
use crate::scenario::position::among;
use crate::scenario::raw::{Key, Shape};
use crate::scenario::sql_type::SqlType;
use crate::scenario::target::table_name;

const UNKNOWN: &[&str] = &["fail", "retry", "ignore"];
/// The rows of one INSERT of a load that sets no `batch`.
pub(in crate::scenario) const USUAL_BATCH: u32 = 500;

pub(in crate::scenario) static STEP: LazyLock<Key> = LazyLock::new(|| {
    let mut keys: Vec<Key> = verbs().into_iter().chain(fault::verbs()).collect();
    let one_verb: Vec<_> = keys.iter().map(|verb| json!({ "required": [verb.name] })).collect();
    for modifier in answer().into_iter().chain(modifiers()) {
        let verbs = verbs_with(&keys, modifier.name).join("`, `");
        keys.push(modifier.also(&format!("Applies to `{verbs}`.")));
    }
    table("", "One action, with the keys that apply to it.", keys).with("oneOf", one_verb)
});

/// The verbs that take this modifier. Empty for a verb.
pub(in crate::scenario) fn verbs_with(keys: &[Key], modifier: &str) -> Vec<&'static str> {
    keys.iter().filter(|verb| verb.modifiers.contains(&modifier)).map(|verb| verb.name).collect()
}

pub(super) fn unknown(help: &str) -> Key {
    word("unknown", |word| among("a way to handle an unknown outcome", word, UNKNOWN), UNKNOWN, help)
}

pub(super) fn steps(name: &'static str, help: &str) -> Key {
    list(name, help, item())
}

/// One step of a list.
pub(super) fn item() -> Key {
    key("", Shape::Like(|| &STEP), json!({ "$ref": "#/$defs/step" }), "")
}

#[rustfmt::skip]
fn verbs() -> Vec<Key> {
    vec![
        text("sql", "Runs a statement, several with semicolons between them, or a `.sql` file. Each must succeed, \
            unless `error` or `one_of` says otherwise. A job can be named by its view or index, as in `PAUSE JOB OF \
            delays`.")
            .beside(&["error", "rows", "returns", "one_of", "client", "node", "within", "unknown", "start"]),
        load().beside(&["client", "within", "unknown", "start"]),
        table("produce", "Appends messages to a topic, as one record batch in each partition. It takes no virtual \
            time. No fault affects it.", vec![
            text("topic", "The topic.").required(""),
            count("partition", 0, MANY, "The partition. Default: each key chooses among the partitions that the topic \
                started with."),
            list("messages", "The messages, in order.",
                table("", "One message.", vec![
                    text("key", "The key. Default: null."),
                    text("value", "The value, usually JSON. Default: null, which deletes the key's row."),
                    count("timestamp", i64::MIN, i64::MAX, "Milliseconds since 1970. Default: \
                        2013-01-01.").with("minimum", 0),
                    map("headers", "NAME = \"VALUE\": the headers.", text("", "")),
                ])).marked_required().with("minItems", 1),
            flag("gzip", "Compresses the batches.").or(false),
            word("transaction", is::<Transaction>, Transaction::WORDS, "Puts the messages into a transaction that ends \
                this way. `open` lasts until the effect `commit_open` or `abort_open`. Default: none."),
        ]),
        text("join", "Waits for the step that was given this name with `start`, and checks its answer."),
        table("wait", "Waits until one condition is true. A timeout fails the run with `liveness`.", vec![
            parsed("ready", |name| table_name(name).map(drop), "This table exists, or this view or index is filled."),
            regions("leader", "Each of these regions has a leader that responds."),
            regions("converged", "All replicas of these regions have the same content."),
            target("up", "These nodes are running."),
            target("down", "These nodes are not running."),
            parsed("event", is::<Condition>, "The engine has emitted this event since the last wait for it, or since \
                the script began: EVENT [on nN] [with FIELD = VALUE [and FIELD >= NUMBER ..]]."),
            text("fired", "The rule of this name has fired and taken effect. The timeout ends at the firing, unless \
                the step is in a script that holds its fill."),
            time("within", "The timeout. Default: 60s.").implied("1m"),
        ]),
        text("measure", "Starts a phase of this name in the cost snapshot. It ends at the next one, or when all steps \
            and workloads have ended."),
        text("check", "Runs a query that must return no row."),
        time("sleep", "Lets virtual time pass."),
        word("ending", is::<Ending>, Ending::WORDS, "A last test of the cluster, after all other steps and the \
            workloads. `outlast`, `lose_another` and `faults_stay` run before the calm and `[expect]`, and the others \
            after them. A run with an ending is also checked for leaks."),
        count("repeat", 1, MANY, "Runs `steps` this many times, at most 1000000.").beside(&["steps", "counter"]),
    ]
}

#[rustfmt::skip]
fn load() -> Key {
    table("load", "Inserts the rows of a data file. Columns are matched by name, ignoring letter case, spaces and \
        punctuation. The file's other columns are ignored. A column that the file lacks gets its constant DEFAULT, or \
        NULL; from Parquet, a nullable one always gets NULL. The file is refused if the missing column is NOT NULL, or \
        if an unused column has a similar name.", vec![
        parsed("table", |name| table_name(name).map(drop), "The table that gets the rows. For a source, each batch is \
            produced to its topic, 50ms after the last. Each cell then goes where its column's FROM looks for it, and \
            a `debezium` source gets change events.")
            .required("the table that gets the rows"),
        text("file", "A CSV, TSV, JSON Lines or Parquet file, relative to the scenario or else to `scenarios/`. A text \
            file can have 64 MiB, 5,000,000 values, 4 MiB in a CSV line and 10,000 JSON keys. Parquet can have 1 GiB \
            and 100,000,000 values. The loaded rows can take 1 GiB when decoded.")
            .required("a CSV, TSV, JSON Lines or Parquet file, relative to the scenario"),
        count("rows", 1, i64::MAX, "Loads only the first rows. The file must have at least this many. Use it to omit a \
            last row that starts with `Total`, which is refused. Default: all."),
        count("batch", 1, MANY, "The rows of one INSERT.").or(USUAL_BATCH),
        text("ingest", "Ingests each batch as a file with this name and a number, so that no batch is written twice."),
        flag("pieces", "True ingests all rows as one file, with a piece for each batch, as `seedbed ingest` does. The \
            client is interrupted halfway and resumes. Needs `ingest`."),
        map("casts", "COLUMN = \"TYPE\": reads a column of the file as this type, then casts it to the table's. This \
            permits rounding.", parsed("", is::<SqlType>, "")).implied(toml::Table::new()),
        text("content", "The text of the file, written into the scenario. `file` then only names it."),
        word("format", is::<Format>, Format::WORDS, "The format of the file. Default: by its first bytes and its \
            extension."),
        parsed("encoding", is::<Charset>, "The encoding of a text file, like \"shift_jis\". Excel's plain CSV from a \
            Western Windows needs \"windows-1252\". A byte order mark overrides it. Default: UTF-8."),
        parsed("delimiter", is::<Delimiter>, "The character between the fields of a CSV file. Default: a comma, \
            semicolon, tab or bar, as the header or a `sep=` line shows."),
        flag("header", "False says that a CSV file has no header, and has the table's columns in order. Otherwise the \
            header is the line among the first 100 that names the most columns, and the lines above it are ignored. \
            Default: true."),
        word("decimal", is::<DecimalMark>, &[".", ","], "The decimal mark. A column needs it if all its values are \
            like `1,234`, or like `1.234` in a file with semicolons. Default: as the values of each column show."),
        parsed("date_format", is::<DateFormat>, "\"day first\", \"month first\", \"unix seconds\", \"unix \
            milliseconds\", \"spreadsheet\", or a strftime pattern like \"%d/%m/%y\". Two-digit years need a pattern. \
            Default: as the values of each column show."),
        any("null", json!({ "type": ["string", "array"], "items": { "type": "string" } }),
            "The text, or the texts, that stand for NULL. Default: an unquoted empty field and \\N. In a column that \
            is not text, an empty field, NULL, NA, N/A and None always do. A bare NULL in a text column is refused \
            without this key. \"\" is the empty string, except in a file that quotes every field, where it is NULL."),
        map("columns", "COLUMN = \"NAME\": the name that a column of the table has in the file. \"\" says that the \
            file lacks it.", text("", "")),
    ])
}

/// The keys that a step shares with the items of its `one_of`.
#[rustfmt::skip]
fn answer() -> Vec<Key> {
    let code = json!({ "enum": Error::CODES });
    vec![
        any("error", json!({ "anyOf": [code, { "type": "array", "items": code, "minItems": 1 }] }),
            "The statement must fail with this error code, or with one of a list of codes."),
        count("rows", 0, i64::MAX, "The statement must return or write this many rows."),
        any("returns", json!({ "type": "array", "items": { "type": "array" } }),
            "The query must return these rows, like [[\"DE\", 2], [\"SE\", 1]]. {} is NULL. Their order counts only as \
            far as ORDER BY fixes it. A value is read as its column's type, and a string works for any type. A DOUBLE \
            or a quotient of DECIMALs is compared to 12 significant digits, and a REAL to 6."),
    ]
}

#[rustfmt::skip]
fn modifiers() -> Vec<Key> {
    let ok = key("ok", Shape::Flag, json!({ "const": true }), "The statement succeeds, with any rows.");
    let accepted = table("", "One accepted answer. It has one key.", [ok].into_iter().chain(answer()).collect());
    vec![
        list("one_of", "The statement must give one of these answers. Each has `ok`, `error`, `rows` or `returns`.",
            accepted).with("minItems", 1),
        text("client", "The name of the client that sends it. The steps of one client share a session."),
        target("node", "Sends the statement to this node's SQL frontend."),
        time("within", "The timeout. Default: 60s, or 30m with `unknown = \"retry\"`."),
        unknown("What the client does when the outcome is unknown: fail the step, retry under the same request id, or \
            ignore it. A step with `node` cannot retry. With `ignore`, the statement may have been applied in part. \
            Under a file-wide `ignore`, a `load` retries. A client also resends a statement that an injected read \
            error has failed; `ignore` lets it give up at its timeout. Default: the file's \
            `unknown`.").implied("fail"),
        text("start", "Runs the step in the background under this name, until a `join`."),
        steps("steps", "The steps to repeat."),
        text("counter", "A name for the number of the round, which counts from 1. The steps get it as `$NAME`. It is \
            replaced in SQL, names, `returns` and messages. It is not replaced in a SQL file, or in a key that takes a \
            number, a duration, a target or an event. The name must differ from those of outer counters and of the \
            matrix. All counters together may expand to 30,000 steps and values, and 4 MiB of text."),
        time("restart_after", "The nodes start again after this time, or at an earlier calm. Default: at `restart` or the calm."),
        count("times", 1, 1_000, "The number of crashes.").or(5),
        time("every", "The time from each start to the next crash.").or("300ms"),
        percent("percent", 99, "The share of the time that the nodes are paused.").or(75),
        time("for", "The fault ends after this time, or at an earlier calm. Default: at `heal`, `resume` or the calm."),
        target("to", "The new leader (default: a random follower that can take over), or the other end of the links (default: all nodes \
            and clients)."),
        time("back_after", "Asks for the leadership back after this time."),
        word("direction", is::<Direction>, Direction::WORDS, "The direction that is blocked, as the target or the \
            first group sees it.").or("both"),
    ]
}
