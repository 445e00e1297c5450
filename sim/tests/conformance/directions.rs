//! No import runs upward in `sim` or `sim/world`.
//!
//! Each table lists a crate's top-level modules from the bottom up. A module may import only from the lines above its own, so
//! there are no cycles. Unit tests follow the same rule. Not checked: doc links, and what arrives through a macro or a re-export.

use std::collections::BTreeSet;

use crate::imports::{Source, sources, uses};

type Layers = &'static [&'static [&'static str]];

const WORLD: Layers = &[
    // These need no runtime.
    &["hash", "kernel", "panics"],
    &["draw", "sweep", "trace"],
    &["image"],
    // These run on madsim.
    &["clock", "determinism", "disk", "net"],
    &["machine"],
    &["world"],
    // The runner, and the tests that it offers.
    &["runner"],
    &["cluster", "crash"],
];

/// The modules that `sim` re-exports from `sim/world`. Every module may import them.
const FROM_WORLD: &[&str] = &["clock", "determinism", "draw", "hash", "trace"];

const SIM: Layers = &[
    &["archive", "disk", "net", "statement", "text"],
    &["outcome"],
    &["facts"],
    &["oracle"],
    &["scenario"],
    &["plan"],
    &["search::generate", "record"],
    &["search::vary"],
    &["run"],
    &["report"],
    &["sweep"],
    &["search::explore", "reduce"],
    &["search::hunt"],
    &["search"],
    &["cli", "test"],
    &["internal"],
];

/// Describes each upward import, and each difference between the table and the modules that exist.
fn violations(sources: &[Source], layers: Layers, re_exports: &[&str]) -> BTreeSet<String> {
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    // The table may list the modules of a folder one by one.
    let unit = |path: &[String]| {
        let inner = path[..path.len().min(2)].join("::");
        if layer_of(&inner).is_some() { inner } else { path[0].clone() }
    };
    let mut found = BTreeSet::new();
    for source in sources {
        let own = &unit(&source.module);
        let Some(own_layer) = layer_of(own) else {
            found.insert(format!("the module {own} is not in the table"));
            continue;
        };
        for import in uses(&source.text, &source.module).iter().filter(|import| import.is_inner) {
            let used = &unit(&import.path);
            if used != own
                && !re_exports.contains(&used.as_str())
                && layer_of(used).is_none_or(|layer| layer >= own_layer)
            {
                found.insert(format!(
                    "{}:{}: {used} is not in a layer below {own}",
                    source.file.display(),
                    import.line
                ));
            }
        }
    }
    for listed in layers.concat() {
        if !sources.iter().any(|source| unit(&source.module) == listed) {
            found.insert(format!("the table lists {listed}, which does not exist"));
        }
    }
    found
}

fn check(folder: &str, layers: Layers, re_exports: &[&str]) {
    let found = Vec::from_iter(violations(&sources(folder), layers, re_exports));
    assert!(found.is_empty(), "{}\nThe table is in {}", found.join("\n"), file!());
}

#[test]
fn no_import_runs_upward_in_sim() {
    check("sim/src", SIM, FROM_WORLD);
}

#[test]
fn no_import_runs_upward_in_world() {
    check("sim/world/src", WORLD, &[]);
}

#[test]
fn upward_and_sideways_imports_and_an_outdated_table_are_reported() {
    let source = |name: &str, text: &str| Source { file: name.into(), module: vec![name.into()], text: text.into() };
    let sources = [
        source("low", "use crate::high::A;\nfn f() { super::beside::g() }"),
        source("beside", "use crate::alias;"),
        source("high", "use crate::{low, high::B, outside};"),
        source("new", ""),
    ];
    let expected = [
        "beside:1: alias is not in a layer below beside",
        "low:1: high is not in a layer below low",
        "low:2: beside is not in a layer below low",
        "the module new is not in the table",
        "the table lists gone, which does not exist",
    ];
    assert_eq!(Vec::from_iter(violations(&sources, &[&["low", "beside"], &["high", "gone"]], &["outside"])), expected);
}
