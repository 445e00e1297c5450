//! Reads the plan of any release. All other code sees only today's form.

use std::collections::BTreeSet;

use serde::Deserialize;
use toml::de::{DeTable, Deserializer, Error, ValueDeserializer};

use super::{Origin, Plan};

/// Before plans had an origin, these names meant the two generators.
const GENERATORS: [&str; 2] = ["swarm", "fuzz"];

/// The timeouts that `--allow slow` extended, before there was one deadline.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Slack {
    budget: bool,
    /// By line.
    steps: BTreeSet<u32>,
}

pub(super) fn parse(text: &str) -> Result<Plan, Error> {
    let mut table = DeTable::parse(text)?;
    let has_origin = table.get_ref().contains_key("origin");
    let mut remove = |key| table.get_mut().remove(key).map(ValueDeserializer::from);
    let varied = remove("varied").map(bool::deserialize).transpose()?;
    let slack = remove("slack").map(Slack::deserialize).transpose()?;
    let mut plan = Plan::deserialize(Deserializer::from(table))?;

    if varied == Some(true) {
        plan.origin = Origin::Varied;
    } else if !has_origin && GENERATORS.contains(&plan.scenario.as_str()) {
        plan.origin = Origin::Generated;
    }

    if let Some(slack) = slack {
        plan.allows_slow = true;
        plan.give_deadline(&|line| slack.steps.contains(&line));
        if slack.budget {
            plan.flatten_budget();
        }
    }
    Ok(plan)
}
