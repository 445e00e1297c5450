//! Generates the reference of scenario keys from the JSON schema, and the tables of values from their doc comments.

use std::sync::LazyLock;

use engine::error::Error;
use proc_macro2::TokenStream;
use proc_macro2::TokenTree;
use serde_json::{Value, json};
use sim::internal::Happened;
use syn::{Item, Lit};

use crate::page::{Page, cell, read, table};

const EVENTS: &str = "../../engine/docs/events.md";
/// How the schema's description of an event's field begins.
const EVENT_FIELD: &str = "Only events whose field";
const REGIONS: &str = "`REGIONS` is `flights/1`, `flights/*`, `meta`, or `each region of flights`.";
const REQUESTS: &str = "A [fault or a rule](faults.md#messages) names one request, such as `region.write`, or a whole group, such as `raft`.";

static VOCABULARIES: LazyLock<[Vocabulary; 4]> = LazyLock::new(|| {
    [
        Vocabulary::read("Endings", "ending", "ending.rs", "Ending"),
        Vocabulary::read("Activities", "activity", "fault/hold.rs", "Activity"),
        Vocabulary::read("Effects on disks", "effect", "fault/disk.rs", "DiskEffect"),
        Vocabulary::read("Effects on brokers", "effect", "kafka.rs", "BrokerEffect"),
    ]
});

/// The values of a key that have a section of their own.
struct Vocabulary {
    heading: &'static str,
    /// The text of a link to the section.
    noun: &'static str,
    /// Each word with its doc comment, in the order of the declaration.
    words: Vec<(String, String)>,
}

impl Vocabulary {
    /// Reads the type `name` from a call like `words! { Name("what") { Variant = "word", .. } }`.
    fn read(heading: &'static str, noun: &'static str, file: &str, name: &str) -> Vocabulary {
        let declarations = calls(&items(&format!("sim/src/scenario/{file}")), "words");
        let tokens: Vec<TokenTree> = declarations.into_iter().flatten().collect();
        let variants = tokens.windows(3).find_map(|declaration| match declaration {
            [TokenTree::Ident(own), _, TokenTree::Group(variants)] if own == name => Some(variants.stream()),
            _ => None,
        });

        // Each line of a doc comment is a group, `[doc = "line"]`.
        let mut words = Vec::new();
        let mut lines: Vec<String> = Vec::new();
        for token in variants.unwrap_or_else(|| panic!("{file} does not declare {name}")) {
            if let TokenTree::Group(attribute) = token {
                lines.extend(attribute.stream().into_iter().filter_map(trimmed_string));
            } else if let Some(word) = trimmed_string(token) {
                assert!(!lines.is_empty(), "{file}: `{word}` has no doc comment");
                words.push((word, lines.join(" ")));
                lines.clear();
            }
        }
        Vocabulary { heading, noun, words }
    }

    fn has_exactly(&self, words: &[&str]) -> bool {
        self.words.iter().map(|(word, _)| word.as_str()).eq(words.iter().copied())
    }

    fn link(&self) -> String {
        format!("[{}](#{})", self.noun, self.heading.to_lowercase().replace(' ', "-"))
    }

    fn section(&self) -> String {
        let mut words = self.words.clone();
        words.sort();
        let rows = words.iter().map(|(word, meaning)| [format!("`{word}`"), cell(meaning)]);
        format!("\n## {}\n\n{}", self.heading, table(["Value", "Meaning"], rows))
    }
}

/// The value of a string literal. None for any other token.
fn trimmed_string(token: TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else { return None };
    let Lit::Str(text) = Lit::new(literal) else { return None };
    Some(text.value().trim().to_string())
}

/// The keys of a TOML table, or of each table of an array, in alphabetical order.
fn keys(schema: &Value) -> Vec<(&String, &Value)> {
    let properties = schema.get("items").unwrap_or(schema).get("properties").and_then(Value::as_object);
    let mut keys: Vec<_> = properties.into_iter().flatten().collect();
    keys.sort_by_key(|(key, _)| *key);
    keys
}

/// The kinds of request, which several keys take.
fn requests() -> Vec<String> {
    let schema = sim::internal::schema();
    serde_json::from_value(schema["$defs"]["step"]["properties"]["cut"]["properties"]["kind"]["enum"].clone()).unwrap()
}

/// The table of the groups and their requests.
fn request_groups() -> String {
    let names = requests();
    let row = |group: &str| {
        let own = names.iter().filter(|name| name.split_once('.').is_some_and(|(of, _)| of == group));
        [format!("`{group}`"), format!("`{}`", Vec::from_iter(own.map(String::as_str)).join("`, `"))]
    };
    table(["Group", "Requests"], ["raft", "region", "node"].map(row))
}

fn items(path: &str) -> Vec<Item> {
    syn::parse_file(&read(path)).unwrap().items
}

/// The arguments of each call of the macro `name`.
fn calls(items: &[Item], name: &str) -> Vec<TokenStream> {
    let arguments = |item: &Item| match item {
        Item::Macro(call) if call.mac.path.is_ident(name) => Some(call.mac.tokens.clone()),
        _ => None,
    };
    items.iter().filter_map(arguments).collect()
}

/// The values that a key takes.
fn values(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return match reference.trim_start_matches("#/$defs/") {
            "time" => "[duration](#durations)".to_string(),
            name @ ("target" | "regions") => format!("[{name}](faults.md#targets)"),
            name => name.to_string(),
        };
    }
    if let Some(words) = schema["enum"].as_array() {
        let words: Vec<&str> = words.iter().filter_map(Value::as_str).collect();
        return if words == Error::CODES {
            "[error code](../../engine/docs/errors.md)".to_string()
        } else if words.iter().eq(engine::event::SCHEMA.iter().map(|(name, _)| name)) {
            format!("[event]({EVENTS})")
        } else if words == requests() {
            "[request](#requests)".to_string()
        } else if let Some(vocabulary) = VOCABULARIES.iter().find(|vocabulary| vocabulary.has_exactly(&words)) {
            vocabulary.link()
        } else {
            format!("`{}`", words.join("`, `"))
        };
    }
    if let Some(choices) = schema["oneOf"].as_array().filter(|_| schema["type"] != "object") {
        // Any key takes a matrix variable; the schema says so only for some.
        let mut choices: Vec<String> = choices.iter().filter(|one| one["pattern"] != "^\\$").map(values).collect();
        choices.dedup();
        return choices.join(" or ");
    }
    match (&schema["type"], schema["minimum"].as_i64(), schema["maximum"].as_i64()) {
        (Value::Array(types), ..) => types.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" or "),
        (kind, ..) if kind == "array" && schema.get("items").is_some() => {
            format!("list: {}", values(&schema["items"]))
        }
        (kind, ..) if kind == "array" => "list".to_string(),
        (kind, ..) if kind == "object" => "table".to_string(),
        (_, Some(least), Some(most)) => format!("{least} to {most}"),
        (_, Some(least), None) => format!("≥ {least}"),
        (Value::String(kind), ..) => kind.clone(),
        _ => schema.get("const").map_or("any".to_string(), |value| format!("`{value}`")),
    }
}

#[derive(Default)]
struct Reference {
    text: String,
    undescribed: Vec<String>,
}

impl Reference {
    fn row(&mut self, section: &str, key: &str, schema: &Value) -> [String; 3] {
        let meaning = schema["description"].as_str().unwrap_or_default();
        if meaning.is_empty() {
            self.undescribed.push(format!("{section} {key}"));
        }
        // The claims of `happened` have a section of their own.
        let meaning = cell(&meaning.replace(&Happened::forms().join(" | "), "see [Claims](#claims)."));
        [format!("`{key}`"), values(schema), meaning]
    }

    /// The rows of a table's keys, and of the keys nested in them.
    fn rows(&mut self, section: &str, prefix: &str, schema: &Value) -> Vec<[String; 3]> {
        let mut rows = Vec::new();
        for (key, schema) in keys(schema) {
            // The pages of events and options describe these.
            let is_event_field = schema["description"].as_str().is_some_and(|text| text.starts_with(EVENT_FIELD));
            // An item of `one_of` has the step's own keys, and `ok`.
            let is_repeated = prefix == "one_of." && key != "ok";
            if is_event_field || is_repeated || prefix == "options." {
                continue;
            }
            rows.push(self.row(section, &format!("{prefix}{key}"), schema));
            rows.extend(self.rows(section, &format!("{prefix}{key}."), schema));
            rows.extend(self.rows(section, &format!("{prefix}{key}.NAME."), &schema["additionalProperties"]));
        }
        rows
    }

    fn section(&mut self, heading: &str, rows: Vec<[String; 3]>) {
        self.text += &format!("\n## {heading}\n\n{}", table(["Key", "Value", "Meaning"], rows));
    }

    fn of(schema: &Value) -> Reference {
        let mut reference = Reference::default();
        let rows = keys(schema).into_iter().map(|(key, schema)| reference.row("top-level", key, schema)).collect();
        reference.section("Top level", rows);
        for (key, of_key) in keys(schema) {
            let heading = if of_key["type"] == "array" { format!("`[[{key}]]`") } else { format!("`[{key}]`") };
            let definition = of_key["items"]["$ref"].as_str().and_then(|pointer| schema.pointer(&pointer[1..]));
            let rows = reference.rows(key, "", definition.unwrap_or(of_key));
            if !rows.is_empty() {
                reference.section(&heading, rows);
            }
        }
        reference
    }
}

#[test]
fn the_scenario_reference_is_current() {
    let Reference { text, undescribed } = Reference::of(&sim::internal::schema());
    let claims: String = Happened::forms().iter().map(|form| format!("- `{form}`\n")).collect();
    let vocabularies: String = VOCABULARIES.iter().map(Vocabulary::section).collect();
    let text = format!("{text}{vocabularies}\n## Requests\n\n{REQUESTS}\n\n{}", request_groups());
    let text = format!("{text}\n## Claims\n\nThese are the sentences of `happened`. {REGIONS}\n\n{claims}\n");
    Page::read("sim/docs/reference.md").assert_generated(&text);
    assert!(undescribed.is_empty(), "the schema has no description of: {}", undescribed.join(", "));
}

#[test]
fn a_nested_key_without_a_description_is_found() {
    let nested = json!({ "description": "A.", "properties": { "b": { "type": "string" } } });
    let schema = json!({ "properties": { "top": { "description": "Top.", "properties": { "a": nested } } } });
    assert_eq!(Reference::of(&schema).undescribed, ["top a.b"]);
}
