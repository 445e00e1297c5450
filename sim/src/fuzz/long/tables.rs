//! Tables and the rows that statements write.
//!
//! Steps write rows with a `k` below [`CLIENTS`], and workloads above it. So no step removes the rows of a client.

use super::{Dice, with};

/// Where the keys of clients begin.
pub(super) const CLIENTS: u64 = 1_000_000;

/// A column: its name, its type, and what it is in the row of a `value`.
type Column = (&'static str, &'static str, &'static str);

/// What a row key may begin with.
const LEADING: &[Column] =
    &[("h", "STRING", "concat('h', value % 5)"), ("h", "SMALLINT", "value % 5"), ("h", "BOOLEAN", "value % 2 = 0")];

/// A column of each row key, wide enough for the keys of all clients.
const KEYS: &[Column] = &[("k", "BIGINT", "value"), ("k", "INT", "value"), ("k", "BIGINT UNSIGNED", "value")];

/// The TIME INDEX: a minute a row, from January 2013 on.
const TIMES: &[Column] = &[
    ("at", "TIMESTAMP(3)", "arrow_cast(1356998400000 + value * 60000, 'Timestamp(Millisecond, None)')"),
    ("at", "TIMESTAMP(0)", "arrow_cast(1356998400 + value * 60, 'Timestamp(Second, None)')"),
];

/// What a table has beside its key and `v`.
const FIELDS: &[Column] = &[
    ("n", "INT", "CASE WHEN value % 11 > 0 THEN value % 100 END"),
    ("w", "SMALLINT NOT NULL DEFAULT 5", "value % 3"),
    ("f", "DOUBLE", "value / 8.0"),
    ("d", "DECIMAL(12, 2)", "value % 1000"),
    ("s", "STRING", "CASE WHEN value % 7 > 0 THEN concat('s', value % 13) END"),
    ("o", "BOOLEAN", "value % 3 = 0"),
    ("b", "BINARY", "arrow_cast(concat('b', value), 'Binary')"),
    ("day", "DATE", "arrow_cast(arrow_cast(15700 + value % 60, 'Int32'), 'Date32')"),
    ("t", "TIMESTAMP(6)", "arrow_cast(1356998400000000 + value, 'Timestamp(Microsecond, None)')"),
];

/// What becomes of rows with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merge {
    /// The newest one counts.
    LastRow,
    /// The newest value of each column counts.
    LastNonNull,
    /// All stay.
    Append,
}

/// One table.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub name: String,
    /// The columns that statements write: the key, `v`, and some others.
    columns: Vec<Column>,
    pub merge: Merge,
    /// Clients add 1 to `c` of its first rows, so often: these stay what they are otherwise.
    pub increments: Option<u64>,
    /// Clients write rows of their own.
    pub mutates: bool,
    pub replicas: u64,
    /// The regions over which neighbouring keys are spread.
    pub hashed_regions: u64,
    /// How its regions are made, and its options.
    rest: String,
}

/// The tables of a seed: at least one. `replicas`: how many each may have, from the least to the most.
pub(super) fn draw(dice: &Dice, replicas: (u64, u64)) -> Vec<Table> {
    let count = *dice.pick("tables", &[1, 1, 2, 3]);
    (1..=count).map(|number| table(dice, &format!("t{number}"), replicas)).collect()
}

fn table(dice: &Dice, name: &str, (least, most): (u64, u64)) -> Table {
    let has = |feature: &str| dice.has("table", format_args!("{name}/{feature}"));
    let pick = |what: &str, columns: &'static [Column]| *dice.pick(format_args!("{name}/{what}"), columns);
    let leading = has("leading").then(|| pick("leading", LEADING));
    let time = has("time").then(|| pick("time", TIMES));
    let key = pick("key", KEYS);
    let mut columns: Vec<Column> = leading.into_iter().chain([key]).chain(time).collect();
    columns.push(("v", "BIGINT", "value * 7 % 1000"));
    columns.extend(FIELDS.iter().filter(|(field, ..)| has(field)));

    // A table has one workload: `increment` needs its rows to stay, and `mutate` deletes rows.
    let has_clients = dice.has("workload", name);
    let increments = has_clients && *dice.pick(format_args!("{name}/clients"), &[true, false, false]);
    let increments = increments.then(|| dice.range(format_args!("{name}/increments"), 5, 60));
    let mutates = increments.is_none() && has_clients;
    let merge = if increments.is_none() && has("append") {
        Merge::Append
    } else if increments.is_none() && has("last_non_null") {
        Merge::LastNonNull
    } else {
        Merge::LastRow
    };
    let mut options = Vec::new();
    let regions = dice.range(format_args!("{name}/regions"), 1, 4);
    let partition = if has("partition") {
        // Some regions are those of the clients' rows.
        let bounds = [50, 150, CLIENTS, 2 * CLIENTS];
        let bounds = &bounds[..regions as usize];
        let between = bounds.windows(2).map(|pair| format!("k >= {} AND k < {}", pair[0], pair[1]));
        let first = std::iter::once(format!("k < {}", bounds[0]));
        let last = std::iter::once(format!("k >= {}", bounds[bounds.len() - 1]));
        format!(" PARTITION ON COLUMNS (k) ({})", first.chain(between).chain(last).collect::<Vec<_>>().join(", "))
    } else {
        options.push(format!("regions = {regions}"));
        String::new()
    };
    let mut replicas = most.min(3);
    if has("replicas") {
        replicas = dice.range(format_args!("{name}/replicas"), least, most);
        options.push(format!("replicas = {replicas}"));
    }
    match merge {
        Merge::LastRow => {}
        Merge::LastNonNull => options.push("merge_mode = last_non_null".to_string()),
        Merge::Append => options.push("merge_mode = append".to_string()),
    }
    // One TTL expires only the steps' rows, and the other none. So the result does not depend on timing.
    if time.is_some_and(|(_, of_type, _)| of_type == "TIMESTAMP(3)") && increments.is_none() && has("ttl") {
        options.push(format!("ttl = '{}'", dice.pick(format_args!("{name}/ttl"), &["25d", "3650d"])));
    }
    let mut number = |option: &str, least, most| {
        if dice.has("table option", format_args!("{name}/{option}")) {
            options.push(format!("{option} = {}", dice.spread(format_args!("{name}/{option}"), least, most)));
        }
    };
    number("compaction_active_runs", 1, 16);
    number("compaction_inactive_runs", 1, 16);
    number("memtable_rows", 1, 2_000);
    number("memtable_bytes", 1_024, 1 << 20);
    for option in ["compaction_window", "flush_interval"] {
        if dice.has("table option", format_args!("{name}/{option}")) {
            options.push(format!("{option} = '{}s'", dice.spread(format_args!("{name}/{option}"), 1, 100_000)));
        }
    }
    let hashed_regions = if partition.is_empty() { regions } else { 1 };
    let rest = partition + &with(&options);
    Table { name: name.to_string(), columns, merge, increments, mutates, replicas, hashed_regions, rest }
}

impl Table {
    pub(crate) fn create(&self) -> String {
        let mut parts: Vec<String> =
            self.columns.iter().map(|(name, of_type, _)| format!("{name} {of_type}")).collect();
        if self.increments.is_some() {
            parts.push("c BIGINT DEFAULT 0".to_string());
        }
        let key = self.columns.iter().map(|(name, ..)| *name).filter(|name| ["h", "k"].contains(name));
        parts.push(format!("PRIMARY KEY ({})", key.collect::<Vec<_>>().join(", ")));
        if self.has("at") {
            parts.push("TIME INDEX (at)".to_string());
        }
        format!("CREATE TABLE {} ({}){}", self.name, parts.join(", "), self.rest)
    }

    /// Writes the rows of `first..=last`, each with a `v` that is moved by `shift`.
    pub(crate) fn insert(&self, first: u64, last: u64, shift: u64) -> String {
        let names: Vec<&str> = self.columns.iter().map(|(name, ..)| *name).collect();
        let values = self.columns.iter().map(|(name, _, value)| match *name {
            "v" => format!("(value * 7 + {shift}) % 1000"),
            _ => (*value).to_string(),
        });
        let (names, values) = (names.join(", "), values.collect::<Vec<_>>().join(", "));
        format!("INSERT INTO {} ({names}) SELECT {values} FROM generate_series({first}, {last})", self.name)
    }

    pub(crate) fn has(&self, column: &str) -> bool {
        self.columns.iter().any(|(name, ..)| *name == column)
    }

    /// Names of the columns that are no part of the key.
    pub(crate) fn fields(&self) -> Vec<&'static str> {
        self.columns.iter().map(|(name, ..)| *name).filter(|name| !["h", "k", "at"].contains(name)).collect()
    }

    /// At the end: each increment counts once.
    pub(crate) fn sum_of_increments(&self) -> Option<String> {
        let count = self.increments?;
        Some(format!("SELECT sum(c) AS increments FROM {} HAVING sum(c) <> {count}", self.name))
    }
}
