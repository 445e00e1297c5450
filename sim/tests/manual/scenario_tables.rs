//! Generates the reference of scenario keys from the JSON schema.

use engine::error::Error;
use serde_json::{Value, json};
use sim::internal::Happened;

use crate::page::{Page, cell, table};

const EVENTS: &str = "../../engine/docs/events.md";
/// How the schema's description of an event's field begins.
const EVENT_FIELD: &str = "Only events whose field";
const REGIONS: &str = "`REGIONS` is `flights/1`, `flights/*`, `meta`, or `each region of flights`.";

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

/// The values that a key takes.
fn values(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return match reference.trim_start_matches("#/$defs/") {
            "time" => "[duration](language.md#durations)".to_string(),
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
    let text = format!("{text}\n## Requests\n\n`{}`\n", requests().join("`, `"));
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
