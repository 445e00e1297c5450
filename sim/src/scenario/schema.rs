//! The JSON schema of scenario files, for editors. It derives from the same declarations as the parser.

use serde_json::{Value, json};

use super::keys::TIME;
use super::language::SCENARIO;
use super::language::step::STEP;

/// The schema.
pub fn schema() -> Value {
    let mut schema = SCENARIO.schema.clone();
    schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    schema["title"] = "Seedbed scenario".into();
    schema["$defs"] = json!({
        "step": STEP.schema,
        "time": { "type": "string", "pattern": format!("^{TIME}$"), "description": "A duration in virtual time, like \
            \"300ms\", \"1.5s\" or \"1h 30m\". The units are ms, s, m or min, h, d and w." },
        "target": { "type": "string", "description": "One or more nodes: n1, every node, random node, leader of \
            TABLE/N, every leader of TABLE, follower of TABLE/N, random replica of TABLE/N, random follower of \
            TABLE/N, meta leader, meta follower or old leader. In a rule, `it` is the node or the region of the \
            trigger, as in `leader of it`." },
        "regions": { "type": "string", "description": "One or more regions: TABLE/N, TABLE/*, meta or *." },
    });

    // The engine declares its options and the fields of its events.
    let options = &mut schema["properties"]["cluster"]["properties"]["options"]["properties"];
    for (name, default) in json!(super::default_options()).as_object().into_iter().flatten() {
        options[name] = json!({ "type": "integer", "minimum": 0, "default": default });
    }
    options["view_reads"] = json!({ "enum": ["consistent", "latest"], "default": "consistent" });
    let rule = &mut schema["properties"]["on"]["items"]["properties"];
    for (field, _) in engine::event::SCHEMA.iter().flat_map(|(_, fields)| fields.iter()) {
        if rule.get(field).is_none() {
            let help = format!("Only events whose field `{field}` matches this value count.");
            rule[field] = json!({ "type": ["string", "integer", "boolean"], "description": help });
        }
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every key below `schema`, with its own schema. The engine documents its options itself.
    fn all_keys(schema: &Value) -> Vec<(&str, &Value)> {
        let named = ["properties", "$defs"].into_iter().filter_map(|part| schema[part].as_object()).flatten();
        let mut keys: Vec<(&str, &Value)> = named.map(|(key, schema)| (key.as_str(), schema)).collect();
        let below =
            keys.iter().filter(|(key, _)| *key != "options").map(|(_, schema)| *schema).chain(schema.get("items"));
        let below: Vec<_> = below.flat_map(all_keys).collect();
        keys.extend(below);
        keys
    }

    #[test]
    fn every_key_has_a_description() {
        let schema = schema();
        for (key, schema) in all_keys(&schema) {
            assert!(schema["description"].as_str().is_some_and(|text| text.starts_with(|c: char| c != ' ')), "{key}");
        }
    }

    #[test]
    fn every_duration_key_explains_a_bare_number() {
        let schema = schema();
        for (key, _) in all_keys(&schema).into_iter().filter(|(_, schema)| schema["$ref"] == "#/$defs/time") {
            assert!(super::super::position::DURATION_KEYS.contains(&key), "{key}");
        }
    }
}
