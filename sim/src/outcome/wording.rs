//! Plain words for the texts that a run records. Pure.
//!
//! The recorded text of a fault or a rule cannot change: fingerprints, reviewed snapshots and the names in JSON contain it.
//! So a run pairs each such text with words for people. Never reword a signature or a reviewed story.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The plain words by the recorded text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wording(BTreeMap<String, String>);

impl Wording {
    /// Adds a recorded text, unless it is plain already.
    pub(crate) fn add(&mut self, recorded: String, plain: String) {
        if recorded != plain {
            self.0.insert(recorded, plain);
        }
    }

    /// Adds a rule. One without a name is `rule 2`, and not `the rule "rule 2"`.
    pub(crate) fn add_rule(&mut self, name: &str) {
        if is_unnamed(name) {
            self.add(format!("rule \"{name}\""), name.to_string());
            self.add(format!("the rule \"{name}\""), name.to_string());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The plain words for exactly this recorded text, if they differ from it.
    pub(crate) fn of(&self, recorded: &str) -> Option<&String> {
        self.0.get(recorded)
    }

    /// A message with plain words for each recorded text in it.
    pub(crate) fn plain(&self, text: &str) -> String {
        // A recorded text may contain a shorter one.
        let mut found = Vec::from_iter(self.0.iter().filter(|(recorded, _)| text.contains(*recorded)));
        found.sort_by_key(|(recorded, _)| std::cmp::Reverse(recorded.len()));
        found.into_iter().fold(text.to_string(), |text, (recorded, plain)| text.replace(recorded, plain))
    }
}

/// Whether a rule has this name because its file gives it none.
pub(crate) fn is_unnamed(rule: &str) -> bool {
    is_numbered("rule", rule)
}

/// `rule 2`, or `rule "lights out"`
pub(crate) fn rule_words(rule: &str) -> String {
    if is_unnamed(rule) { rule.to_string() } else { format!("rule {rule:?}") }
}

/// Whether `name` is only the `noun` and a number.
pub(crate) fn is_numbered(noun: &str, name: &str) -> bool {
    name.split_once(' ').is_some_and(|(first, number)| first == noun && number.parse::<u64>().is_ok())
}

/// The words of a rule's fault, with the name of the `region` that the rule calls `it`.
pub(crate) fn naming_it(words: &str, region: &str) -> String {
    let named = words.split(' ').map(|word| match word.trim_end_matches([',', ':']) {
        "it" => word.replacen("it", region, 1),
        _ => word.to_string(),
    });
    Vec::from_iter(named).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unnamed_rule_loses_its_quotes() {
        let mut wording = Wording::default();
        ["rule 2", "rule of 3"].into_iter().for_each(|name| wording.add_rule(name));
        assert_eq!(wording.plain("the rule \"rule 2\" and rule \"rule of 3\""), "rule 2 and rule \"rule of 3\"");
    }
}
