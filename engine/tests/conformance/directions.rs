//! Checks that no import runs upward: compares the paths that the sources name with a table of the engine's layers.
//!
//! A unit is a top-level module. It may use only the units that its row names, and those must come earlier in the
//! table, so there are no cycles. A row must not name a unit that it does not use. The rules also apply to unit tests.
//!
//! Not checked: items that arrive through a re-export of an allowed unit, through a macro, or as an inferred type.

use std::collections::BTreeSet;

use crate::imports::{self, Use, sources};

/// A module and what it may use.
struct Unit {
    path: &'static str,
    may_use: &'static [&'static str],
}

const fn unit(path: &'static str, may_use: &'static [&'static str]) -> Unit {
    Unit { path, may_use }
}

/// From the bottom to the top.
const UNITS: &[Unit] = &[
    // The vocabulary.
    unit("types", &[]),
    unit("error", &["types"]),
    unit("event", &["types"]),
    unit("options", &["types", "error"]),
    unit("format", &["error"]),
    unit("metrics", &["types", "event"]),
    // Every unit may use it.
    unit("task", &[]),
    unit("state_lock", &[]),
    // The seams.
    unit("clock", &[]),
    unit("disk", &["types"]),
    unit("net", &[]),
    // Encrypts streams in the real server.
    unit("tls", &["error", "net"]),
    // Runs the golden scripts of unit tests.
    unit("testing", &[]),
    unit("testscripts", &[]),
    // What keeps bytes.
    unit("log", &["types", "error", "format", "event", "options", "state_lock", "disk", "testing"]),
    unit("storage", &["types", "error", "format", "event", "options", "disk", "testscripts", "testing"]),
    // Table definitions and the messages between nodes: plain data.
    unit("access", &["error"]),
    unit("catalog", &["types", "error", "format"]),
    unit("protocol", &["types", "error", "event", "metrics", "access", "catalog"]),
    // Carries messages between nodes.
    unit("rpc", &["types", "error", "event", "options", "format", "net", "protocol"]),
    // A group drives a state machine, and knows nothing of regions.
    unit("raft", &["types", "error", "format", "event", "options", "disk", "log", "protocol", "rpc"]),
    // The meaning of a statement. Pure.
    unit("sql", &["types", "error", "access", "catalog", "testscripts"]),
    // How a view turns changes into rows. Pure.
    unit("view", &["types", "error", "format", "catalog", "sql", "testscripts", "testing"]),
    // The state machine of a region.
    unit(
        "region",
        &[
            "types",
            "error",
            "format",
            "event",
            "options",
            "state_lock",
            "disk",
            "storage",
            "catalog",
            "protocol",
            "raft",
            "view",
            "testscripts",
            "testing",
        ],
    ),
    // The state machine of the catalog, and its procedures. It reaches its group and the nodes through its own traits.
    unit(
        "meta",
        &[
            "types",
            "error",
            "format",
            "event",
            "options",
            "clock",
            "access",
            "catalog",
            "protocol",
            "rpc",
            "testscripts",
            "testing",
        ],
    ),
    // Names the commands of both state machines, for a listener.
    unit("command_kind", &["types", "format", "protocol", "region", "meta"]),
    // Runs statements by sending messages. It does not know what handles them.
    unit(
        "frontend",
        &[
            "types",
            "error",
            "format",
            "event",
            "options",
            "clock",
            "metrics",
            "access",
            "catalog",
            "protocol",
            "rpc",
            "sql",
            "view",
            "testscripts",
        ],
    ),
    // Speaks to PostgreSQL clients, and runs their statements in sessions.
    unit("pg", &["types", "error", "options", "net", "access", "catalog", "rpc", "sql", "frontend"]),
    // Reads a region that is led here and sends its changes to views. It knows nothing of the node or its store.
    unit(
        "fill",
        &["types", "error", "event", "options", "clock", "catalog", "protocol", "raft", "view", "region", "frontend"],
    ),
    // A Kafka client. It knows nothing of tables.
    unit("kafka", &["error", "options", "net", "tls"]),
    // Reads a topic while a region is led here, and sends the rows to the table's regions.
    unit(
        "source",
        &["types", "error", "event", "options", "catalog", "protocol", "raft", "sql", "region", "frontend", "kafka"],
    ),
    // Sends the changed keys of a region that is led here to a topic.
    unit(
        "sink",
        &[
            "types", "error", "event", "options", "clock", "catalog", "protocol", "raft", "region", "frontend",
            "kafka", "source",
        ],
    ),
    // The node assembles all of the above.
    unit(
        "server",
        &[
            "types",
            "error",
            "format",
            "event",
            "options",
            "state_lock",
            "clock",
            "disk",
            "net",
            "log",
            "storage",
            "metrics",
            "access",
            "catalog",
            "protocol",
            "rpc",
            "raft",
            "region",
            "meta",
            "frontend",
            "fill",
            "kafka",
            "source",
            "sink",
            "testscripts",
        ],
    ),
];

/// Libraries that only some units may name, and why.
const LIBRARIES: &[(&str, &[&str], &str)] = &[
    ("openraft", &["raft"], "its API changes often, so only one module depends on it"),
    ("openraft_rt", &["raft"], "its API changes often, so only one module depends on it"),
    ("kafka_protocol", &["kafka"], "a source sees messages, not the protocol"),
    ("rand", &["raft", "pg", "server"], "only elections, tickets and the secrets of connections need randomness"),
    ("datafusion", &["sql", "view", "frontend", "pg"], "regions answer scans and do not plan queries"),
    ("parquet", &["storage", "frontend"], "the file format is private to storage; the frontend reads clients' files"),
    (
        "tokio",
        &[
            "disk", "net", "tls", "log", "rpc", "raft", "region", "meta", "frontend", "pg", "fill", "kafka", "source",
            "sink", "server", "storage", "sql", "task",
        ],
        "the other modules are pure; storage only waits for the disk and yields; sql only has a task-local meter",
    ),
];

/// What `lib.rs` gives a shorter name.
const ALIASES: &[(&str, &str)] = &[("Error", "error"), ("Result", "error")];

#[test]
fn modules_use_only_what_the_map_allows() {
    let mut wrong = Vec::new();
    let mut taken = BTreeSet::new();
    for source in sources("engine/src") {
        let own = unit_of(&source.module).unwrap_or_else(|| panic!("{} is not on the map", source.file.display()));
        for named in uses(&source.text, &source.module) {
            let at = format!("{}:{}", source.file.display(), named.line);
            let path = named.path.join("::");
            if !named.is_inner {
                let library = LIBRARIES.iter().find(|(library, ..)| *library == named.path[0]);
                if let Some((library, units, why)) = library.filter(|(_, units, _)| !units.contains(&own.path)) {
                    wrong.push(format!("{at}: {} names {library}, only {units:?} may: {why}", own.path));
                }
                continue;
            }
            let Some(used) = unit_of(&named.path) else {
                wrong.push(format!("{at}: {path} is not on the map"));
                continue;
            };
            if own.may_use.contains(&used.path) {
                taken.insert((own.path, used.path));
            } else if used.path != own.path && used.path != "task" {
                wrong.push(format!("{at}: {} uses {path}, it may use {:?}", own.path, own.may_use));
            }
        }
    }
    for unit in UNITS {
        for used in unit.may_use {
            if !taken.contains(&(unit.path, *used)) {
                wrong.push(format!("{} does not use {used}: take it off the map", unit.path));
            }
        }
    }
    assert!(wrong.is_empty(), "{}\nThe map is in {}", wrong.join("\n"), file!());
}

#[test]
fn the_map_has_no_circles() {
    for (at, unit) in UNITS.iter().enumerate() {
        for used in unit.may_use {
            let below = UNITS[..at].iter().any(|unit| unit.path == *used);
            assert!(below, "{} may use {used}, which does not stand above it in the table", unit.path);
        }
    }
}

#[test]
fn every_way_of_naming_a_module_is_seen() {
    let text = r##"
        //! [`crate::region`] in a comment
        use crate::disk::{self, Disk, os::{File as F}};
        use super::sibling::Thing;
        pub(crate) fn f<'a>(x: &'a str) -> crate::Result<()> { /* crate::raft /* nested */ */ tokio::spawn(g()) }
        mod tests { use super::*; use super::super::log; const C: char = '"'; }
        const S: &str = "crate::server \" "; const R: &str = r#"crate::meta"#;
        use openraft as o;
        x.tokio();
    "##;
    let named: Vec<String> = uses(text, &["storage".into(), "sst".into()])
        .into_iter()
        .map(|named| format!("{} {}{}", named.line, if named.is_inner { "crate::" } else { "" }, named.path.join("::")))
        .collect();
    let expected = [
        "3 crate::disk",
        "3 crate::disk::Disk",
        "3 crate::disk::os::File",
        "4 crate::storage::sibling::Thing",
        "5 crate::Result",
        "5 tokio::spawn",
        "6 crate::storage::sst",
        "6 crate::storage::log",
        "8 openraft",
    ];
    assert_eq!(named, expected);
}

/// The unit that contains the path.
fn unit_of(path: &[String]) -> Option<&'static Unit> {
    let first = path.first()?;
    let first = ALIASES.iter().find(|(alias, _)| alias == first).map_or(first.as_str(), |(_, unit)| unit);
    UNITS.iter().find(|unit| unit.path == first)
}

/// The paths that a source names in this crate and in [`LIBRARIES`].
fn uses(text: &str, module: &[String]) -> Vec<Use> {
    let mut found = imports::uses(text, module);
    found.retain(|named| named.is_inner || LIBRARIES.iter().any(|(library, ..)| *library == named.path[0]));
    found
}
