//! A released program keeps compiling only if every public path and signature stays. `api.txt` lists them, and may only grow.
//!
//! `UPDATE_API=1` adds new items to the list, and removes none. The test reads the sources, so it sees neither auto traits
//! nor the implementations that a macro writes. `frozen.rs` forbids new fields and variants.

mod describe;
mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use self::names::Crates;

/// The facts about each public path, such as its declaration, a field, a method or a trait that it implements.
type Api = BTreeMap<String, BTreeSet<String>>;

const CRATES: [(&str, &str); 4] =
    [("engine", "engine"), ("seedbed_io", "engine/io"), ("sim", "sim"), ("seedbed_world", "sim/world")];

/// A path has a line, and its facts are indented below it. The traits of a type share a line.
fn print(api: &Api) -> String {
    let mut text = String::new();
    for (path, facts) in api {
        let (traits, others): (Vec<&str>, Vec<&str>) =
            facts.iter().map(String::as_str).partition(|fact| fact.starts_with("impl"));
        text += &format!("{path}\n");
        let traits = traits.join(" | ");
        text.extend(others.into_iter().chain(traits.lines()).map(|line| format!("  {line}\n")));
    }
    text
}

fn parse(text: &str) -> Api {
    let mut api = Api::new();
    let mut path = "";
    for line in text.lines() {
        match line.strip_prefix("  ") {
            Some(facts) => api.entry(path.to_string()).or_default().extend(facts.split(" | ").map(String::from)),
            None => path = line,
        }
    }
    api
}

/// The facts of `one` that `other` lacks.
fn difference(one: &Api, other: &Api) -> Vec<String> {
    let none = BTreeSet::new();
    let mut lines = Vec::new();
    for (path, facts) in one {
        lines.extend(facts.difference(other.get(path).unwrap_or(&none)).map(|fact| format!("{path}: {fact}")));
    }
    lines
}

#[test]
fn every_public_path_and_signature_stays() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut crates = Crates::default();
    for (name, folder) in CRATES {
        crates.read_crate(name, &root.join(folder).join("src"));
    }
    let found = describe::all(&crates);
    let file = root.join("sim/tests/conformance/api.txt");
    let listed = parse(&fs::read_to_string(&file).unwrap());

    let lost = difference(&listed, &found).join("\n");
    assert!(lost.is_empty(), "restore these released items, see engine/docs/contributing.md:\n{lost}");
    if std::env::var_os("UPDATE_API").is_some() {
        return fs::write(file, print(&found)).unwrap();
    }
    let added = difference(&found, &listed).join("\n");
    assert!(added.is_empty(), "make these pub(crate), or release them with UPDATE_API=1:\n{added}");
}

#[test]
fn a_move_loses_nothing_and_each_break_is_named() {
    let api = |source: &str| {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("lib.rs"), source).unwrap();
        let mut crates = Crates::default();
        crates.read_crate("c", folder.path());
        parse(&print(&describe::all(&crates)))
    };
    let released =
        api("#[derive(Clone)] pub struct A; impl A { pub fn f(a: u8) -> A { A } } pub trait T { fn g() {} }");
    let moved = "mod old { #[derive(Clone, Debug)] pub struct A; } pub use old::A; pub trait T { fn g() {} }
        mod new { use crate::A as B; struct A; impl B { pub fn f(mut b: u8) -> Self { B } } }";
    assert_eq!(difference(&released, &api(moved)), [""; 0]);

    for (from, to, lost) in [
        ("pub fn f", "pub(crate) fn f", "c::A: fn f(u8) -> A"),
        ("u8", "u16", "c::A: fn f(u8) -> A"),
        ("-> Self", "-> A", "c::A: fn f(u8) -> A"),
        ("impl B", "impl A", "c::A: fn f(u8) -> A"),
        ("Clone, ", "", "c::A: impl Clone"),
        ("fn g() {}", "fn g();", "c::T: trait requires[]"),
    ] {
        assert_eq!(difference(&released, &api(&moved.replace(from, to))), [lost]);
    }
}
