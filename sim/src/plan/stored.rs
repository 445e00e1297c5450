//! Reads the plan of any release. All other code sees only today's form.

use serde::Deserialize;
use toml::de::{DeTable, Deserializer, Error, ValueDeserializer};

use super::{Origin, Plan};

/// Before plans had an origin, these names meant the two generators.
const GENERATORS: [&str; 2] = ["swarm", "fuzz"];

pub(super) fn parse(text: &str) -> Result<Plan, Error> {
    let mut table = DeTable::parse(text)?;
    let has_origin = table.get_ref().contains_key("origin");
    let varied = table.get_mut().remove("varied").map(|value| bool::deserialize(ValueDeserializer::from(value)));
    let mut plan = Plan::deserialize(Deserializer::from(table))?;

    if varied.transpose()? == Some(true) {
        plan.origin = Origin::Varied;
    } else if !has_origin && GENERATORS.contains(&plan.scenario.as_str()) {
        plan.origin = Origin::Generated;
    }
    Ok(plan)
}
