//! `[expect]`: what must be true at the end of a run.

use std::collections::BTreeSet;

use super::{Decoder, Node, with};
use crate::outcome::Outcome;
use crate::scenario::{Expect, Held};
use crate::statement::facts;

impl Decoder<'_> {
    pub(super) fn expect(&mut self, scenario: &Node) -> Option<Expect> {
        let absent = Node::absent(scenario.key.key("expect"));
        let raw = scenario.child("expect").unwrap_or(&absent);

        let passes = raw.get("outcome") == Some(Outcome::Pass);
        for query in raw.items("result") {
            if !passes {
                let message = "`result` needs `outcome = \"pass\"`: a run that fails does not reach its end";
                self.source.wrong(query.span(), message);
            }
            self.query(query);
            self.source.take(query.span(), seed_independent(query.text()));
        }
        for sentence in raw.items("happened") {
            sentence.text().parse().iter().for_each(|claim| self.speaks_of_claim(sentence.span(), claim));
        }
        let mut oracles = BTreeSet::<String>::new();
        for one in raw.items("exempt").iter().filter(|one| one.get("oracle").is_some_and(|it| !oracles.insert(it))) {
            self.source.wrong(one.at("oracle"), "the oracle is listed twice");
        }

        raw.items("holds").iter().for_each(|query| self.query(query));
        let held = |query: &Node| Held { line: self.source.line(query.span().start), sql: query.text().to_string() };
        let fields = with(raw.table(&raw.key.names()), "holds", toml::value::Array::new());
        Some(Expect { holds: raw.items("holds").iter().map(held).collect(), ..self.build(raw, fields)? })
    }
}

/// A reviewed result is one file for every seed: refuses queries whose rows the seed, the time or the plan decides.
fn seed_independent(query: &str) -> Result<(), String> {
    let Some(facts) = facts(query) else { return Ok(()) };
    if let Some(call) = facts.volatile_call() {
        return Err(format!("expected a query with the same rows for every seed; `{call}` differs between runs"));
    }
    if facts.reads.iter().any(|name| name == "sys.regions") {
        return Err("expected a query with the same rows for every seed; leaders and terms differ".to_string());
    }
    if facts.has_unordered_limit() {
        return Err("expected ORDER BY with LIMIT: without it, the rows differ between runs".to_string());
    }
    Ok(())
}
