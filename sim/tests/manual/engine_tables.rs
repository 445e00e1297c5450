//! Generates the reference of the engine's options, events, error codes and metrics from its source.

use std::collections::{BTreeMap, BTreeSet};

use engine::error::Error;
use engine::options::Options;

use crate::page::{Page, cell, files, read, table};

/// The items between the line `opening` and the next `}` in the first column: each one's name and doc comment.
fn documented_items(source: &str, opening: &str) -> Vec<(String, String)> {
    let lines = source.lines().skip_while(|line| *line != opening).skip(1).take_while(|line| *line != "}");
    let mut items = Vec::new();
    let mut comment = Vec::new();
    for line in lines.map(str::trim).filter(|line| !line.starts_with("#[")) {
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
        } else if let Some((name, _)) = line.trim_start_matches("pub ").split_once([':', ' '])
            && name.starts_with(char::is_alphabetic)
        {
            assert!(!comment.is_empty(), "`{name}` after `{opening}` has no doc comment");
            items.push((name.to_string(), cell(&without_links(&comment.join(" ")))));
            comment.clear();
        }
    }
    items
}

/// Replaces each of rustdoc's links by its text.
fn without_links(text: &str) -> String {
    let link = text.split_once("[`").and_then(|(before, rest)| Some((before, rest.split_once("`]")?)));
    let Some((before, (name, rest))) = link else { return text.to_string() };
    let rest = rest.strip_prefix('(').and_then(|rest| rest.split_once(')')).map_or(rest, |(_, rest)| rest);
    format!("{before}`{name}`{}", without_links(rest))
}

/// An option's value in the largest unit that divides it.
fn with_unit(name: &str, value: &serde_json::Value) -> String {
    let Some(value) = value.as_u64() else { return format!("`{value}`") };
    let units: &[(u64, &str)] = match name.rsplit('_').next() {
        Some("ms") => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms")],
        Some("bytes") => &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")],
        _ => &[],
    };
    let unit = units.iter().find(|(size, _)| value > 0 && value.is_multiple_of(*size));
    unit.map_or(value.to_string(), |(size, unit)| format!("{} {unit}", value / size))
}

#[test]
fn the_options_page_is_current() {
    let values = |options: Options| -> BTreeMap<String, serde_json::Value> {
        serde_json::from_value(serde_json::to_value(options).unwrap()).unwrap()
    };
    let (server, simulator) = (values(Options::default()), values(sim::internal::default_options()));
    let options = documented_items(&read("engine/src/options.rs"), "pub struct Options {");
    assert_eq!(BTreeSet::from_iter(options.iter().map(|(name, _)| name)), server.keys().collect());
    let rows = options.into_iter().map(|(name, meaning)| {
        let (default, simulated) = (&server[&name], &simulator[&name]);
        let simulated = if simulated == default { String::new() } else { with_unit(&name, simulated) };
        [format!("`{name}`"), with_unit(&name, default), simulated, meaning]
    });
    let header = ["Option", "Default", "In the simulator", "Meaning"];
    Page::read("engine/docs/options.md").assert_generated(&table(header, rows));
}

#[test]
fn the_events_page_is_current() {
    let mut items = documented_items(&read("engine/src/event/list.rs"), "events! {").into_iter();
    let mut meaning = |expected: &str| {
        let (name, meaning) = items.next().unwrap_or_default();
        assert_eq!(name, expected, "the source and `engine::event::SCHEMA` differ");
        meaning
    };
    let rows = engine::event::SCHEMA.iter().map(|(event, fields)| {
        let of_event = meaning(event);
        let described = |field: &str| match meaning(field) {
            // A description that only repeats the field's name is left out.
            text if text == format!("The {field}.") => format!("`{field}`"),
            text => format!("`{field}`: {text}"),
        };
        let fields: Vec<String> = fields.iter().map(|(field, _)| *field).map(described).collect();
        [format!("`{event}`"), of_event, fields.join("<br>")]
    });
    Page::read("engine/docs/events.md").assert_generated(&table(["Event", "Meaning", "Fields"], rows));
}

#[test]
fn the_errors_page_is_current() {
    let source = read("engine/src/error.rs");
    let (above, _) = source.split_once("pub const CODES").expect("error.rs defines `CODES`");
    let comment = above.trim_end().lines().rev().map_while(|line| line.trim().strip_prefix("///"));
    let comment: Vec<&str> = comment.map(str::trim).collect();
    // The first paragraph describes the constant.
    let lines = comment.into_iter().rev().skip_while(|line| !line.is_empty()).skip(1);
    let text: String = lines.map(|line| without_links(line) + "\n").collect();
    for code in Error::CODES {
        assert!(
            text.contains(&format!("| `{code}` |")),
            "the doc comment of `Error::CODES` does not describe `{code}`"
        );
    }
    Page::read("engine/docs/errors.md").assert_generated(&text);
}

/// Every string literal in the engine that is a metric's name, outside tests.
fn metric_names() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in files("engine/src/**/*.rs") {
        let source = std::fs::read_to_string(path).unwrap();
        let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let literals = product.split("\"seedbed_").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
        let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        names.extend(literals.filter(is_name).map(|name| format!("`seedbed_{name}`")));
    }
    names
}

/// The source has only the names of metrics, so their meanings are kept from the page.
#[test]
fn the_metrics_page_is_current() {
    let page = Page::read("engine/docs/metrics.md");
    let (_, old, _) = page.around_generated();
    let meaning = |name: &str| {
        let row = old.lines().find_map(|row| row.strip_prefix(&format!("| {name} | ")));
        row.and_then(|row| row.split_once(" | ")).map_or("", |(_, meaning)| meaning.trim_end_matches('|').trim())
    };
    let names = metric_names();
    let rows = names.iter().map(|name| {
        let kind = match name.rsplit('_').next() {
            Some("total`") => "counter",
            Some("seconds`") => "histogram",
            _ => "gauge",
        };
        [name.clone(), kind.to_string(), meaning(name).to_string()]
    });
    page.assert_generated(&table(["Metric", "Type", "Meaning"], rows));
    let undescribed: Vec<&String> = names.iter().filter(|name| meaning(name).is_empty()).collect();
    assert!(undescribed.is_empty(), "write the meaning of {undescribed:?} in {}", page.name);
}

#[test]
#[should_panic(expected = "`b` after `struct S {` has no doc comment")]
fn an_item_without_a_doc_comment_is_refused() {
    documented_items("struct S {\n    /// One.\n    pub a: u64,\n    pub b: u64,\n}\n", "struct S {");
}
