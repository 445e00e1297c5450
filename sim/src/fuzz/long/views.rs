//! Materialized views and indexes. Every table and view has a column `v BIGINT`, so a view can read any of them.

use super::tables::{Merge, Table};
use super::{Dice, with};

/// The queries of views. `THIS` and `OTHER` stand for relations. No query can fail or depends on the order of rows.
const QUERIES: &[(&str, &str)] = &[
    ("filter", "SELECT * FROM THIS WHERE v % 3 <> 0"),
    ("computed", "SELECT v * 2 + 1 AS v, v % 10 AS g FROM THIS WHERE v > 20"),
    (
        "groups",
        "SELECT v % 7 AS g, count(*) AS v, sum(v) AS total, min(v) AS least, max(v) AS most FROM THIS GROUP BY v % 7",
    ),
    ("having", "SELECT v, count(*) AS n, avg(v) AS mean FROM THIS GROUP BY v HAVING count(*) > 1"),
    ("total", "SELECT count(*) AS v, sum(v) AS total, max(v) AS most FROM THIS"),
    ("distinct", "SELECT DISTINCT v % 50 AS v FROM THIS"),
    ("union", "SELECT v, 1 AS side FROM THIS UNION ALL SELECT v + 1 AS v, 2 AS side FROM OTHER WHERE v % 2 = 0"),
    (
        "groups of a union",
        "SELECT g, count(*) AS v, sum(x) AS total FROM (SELECT v % 4 AS g, v AS x FROM THIS UNION ALL SELECT v % 5, v FROM OTHER) \
         GROUP BY g",
    ),
    (
        "a key twice, behind a guard",
        "SELECT v % 3 AS g, count(*) AS v, avg(round(CAST(v % 1000 AS DECIMAL(12, 2)) / 8, 1)) AS mean FROM THIS \
         WHERE CASE WHEN CAST(v % 5 AS INT) = 0 THEN v % 5 * 9223372036854775807 = 0 ELSE v % 2 = 0 END GROUP BY v % 3, 1",
    ),
    (
        "distant months, sums that cancel",
        "SELECT date_trunc('month', to_timestamp_seconds(v % 8 * 30000000000)) AS m, count(*) AS v, \
         sum(CASE v % 3 WHEN 0 THEN 1e16 WHEN 1 THEN -1e16 ELSE 0.07 END) AS total FROM THIS GROUP BY 1",
    ),
];

/// So many of the first [`QUERIES`] read one relation, and have several rows.
const SIMPLE: usize = 4;

/// A view.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub name: String,
    pub create: String,
    /// The tables and views that it reads.
    pub reads: Vec<String>,
}

/// An index.
#[derive(Clone, Debug)]
pub(super) struct Index {
    pub name: String,
    pub table: String,
    columns: Vec<&'static str>,
    /// Of its table.
    pub is_first: bool,
}

pub(super) fn draw(dice: &Dice, tables: &[Table], replicas: (u64, u64)) -> Vec<View> {
    let mut views: Vec<View> = Vec::new();
    for (number, (kind, query)) in QUERIES.iter().enumerate() {
        if !dice.has("view", kind) {
            continue;
        }
        let mut reads: Vec<String> = Vec::new();
        let mut text = query.to_string();
        for word in ["THIS", "OTHER"].into_iter().filter(|word| query.contains(word)) {
            // One of the views before it, if the one that is drawn is there; else a table.
            let before = format!("v{}", dice.range(format_args!("view/{kind}/{word}/view"), 1, number.max(1) as u64));
            let is_there = views.iter().any(|view| view.name == before);
            let read = match is_there && dice.has("view of a view", format_args!("{kind}/{word}")) {
                true => before,
                false => dice.pick(format_args!("view/{kind}/{word}/table"), tables).name.clone(),
            };
            text = text.replace(word, &read);
            reads.push(read);
        }
        let mut options = Vec::new();
        let mut count = |option: &str, least, most| {
            if dice.has("view option", format_args!("{kind}/{option}")) {
                options.push(format!("{option} = {}", dice.spread(format_args!("{kind}/{option}"), least, most)));
            }
        };
        // What has one row has one region.
        count("regions", 1, if *kind == "total" { 1 } else { 4 });
        count("replicas", replicas.0, replicas.1);
        count("fill_chunk_rows", 1, 1_000);
        // A slower fill would outlast the wait for it.
        count("fill_rate_limit", 40, 100_000);
        let name = format!("v{}", number + 1);
        let create = format!("CREATE MATERIALIZED VIEW {name}{} AS {text}", with(&options));
        views.push(View { name, create, reads });
    }
    views
}

/// A query whose rows change with nearly each page of `table`.
pub(super) fn simple_query(dice: &Dice, draw: &str, table: &str) -> String {
    dice.pick(draw, &QUERIES[..SIMPLE]).1.replace("THIS", table)
}

pub(super) fn draw_indexes(dice: &Dice, tables: &[Table]) -> Vec<Index> {
    let mut indexes = Vec::new();
    for table in tables.iter().filter(|table| table.merge != Merge::Append) {
        for number in 1..=2 {
            let name = format!("{}_by_{number}", table.name);
            if dice.has("index", &name) {
                let mut columns = vec!["v"];
                let second = *dice.pick(format_args!("{name}/column"), &table.fields());
                if second != "v" {
                    columns.push(second);
                }
                let is_first = indexes.iter().all(|index: &Index| index.table != table.name);
                indexes.push(Index { name, table: table.name.clone(), columns, is_first });
            }
        }
    }
    indexes
}

impl View {
    pub(crate) fn wait(&self) -> String {
        format!("WAIT FOR MATERIALIZED VIEW {} TIMEOUT '400s'", self.name)
    }
}

impl Index {
    pub(crate) fn create(&self) -> String {
        format!("CREATE INDEX IF NOT EXISTS {} ON {} ({})", self.name, self.table, self.columns.join(", "))
    }

    pub(crate) fn wait(&self) -> String {
        format!("WAIT FOR INDEX {} ON {} TIMEOUT '400s'", self.name, self.table)
    }

    /// Queries without rows if what is found by the index is what a scan finds: nothing finds `v + 0` but a scan.
    pub(crate) fn agrees(&self) -> [String; 2] {
        let of = |v: &str| format!("SELECT k, v FROM {} WHERE {v} BETWEEN 100 AND 160", self.table);
        [format!("{} EXCEPT {}", of("v"), of("v + 0")), format!("{} EXCEPT {}", of("v + 0"), of("v"))]
    }
}
