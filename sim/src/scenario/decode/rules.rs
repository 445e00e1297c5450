//! Rules: what they wait for and what they count by.

use toml::Value;

use super::{Decoder, Node};
use crate::scenario::condition::Condition;
use crate::scenario::durable::Durable;
use crate::scenario::fault::Fault;
use crate::scenario::period::Period;
use crate::scenario::steps::fault_of;
use crate::scenario::target::Target;
use crate::scenario::trigger::{Sending, Trigger};
use crate::scenario::{DrawnRule, Each, Rule};

impl Decoder<'_> {
    pub(super) fn rule_name(&mut self, raw: &Node, number: usize) -> String {
        let name = raw.get("name").unwrap_or_else(|| format!("rule {number}"));
        if !self.rule_names.insert(name.clone()) {
            self.source.wrong(raw.span(), format!("there is a rule \"{name}\" already"));
        }
        name
    }

    pub(super) fn rule(&mut self, raw: &Node, name: String) -> Option<DrawnRule> {
        let trigger = self.trigger(raw);
        let each = raw.get("each");
        if let Some(Each::RegionOf(table)) = &each {
            self.speaks_of(raw.at("each"), table);
        }
        if let Some(lacks) = trigger.as_ref().and_then(|trigger| lacks(trigger, each.as_ref()?)) {
            self.source.wrong(raw.at("each"), lacks);
        }
        let range = self.nth(raw);

        let steps = self.rule_steps(raw, &name)?;
        let after: Option<Period> = raw.get("after");
        let at_once: bool = raw.get("at_once")?;
        if at_once && !(steps.first().and_then(fault_of).is_some_and(Fault::is_a_death) && after.is_none()) {
            let message = "expected `at_once` with power_loss or crash and without `after`: other faults cannot take \
                effect within the event";
            self.source.wrong(raw.at("at_once"), message);
        }
        let race: bool = raw.get("race")?;
        if race && !raw.has("fill") {
            self.source.wrong(raw.at("race"), "expected `race` only beside `progress`: other rules hold no fill");
        }

        let (nth, nth_most) = range?;
        let (line, times) = (self.source.line(raw.span().start), raw.get("times")?);
        let mut rule = Rule { name, line, on: trigger?, nth, times, after, at_once, race, each, steps: Vec::new() };
        rule.edit_steps(|own| *own = steps);
        Some(DrawnRule { rule, nth_most })
    }

    /// `3`, or a range like `[3, 20]`.
    fn nth(&mut self, rule: &Node) -> Option<(u64, u64)> {
        let wrong = "expected a whole number from 1, or two like [3, 20] for a range that the seed draws from";
        match rule.get("nth").unwrap_or_else(|| Vec::<u64>::from_iter(rule.get("nth")))[..] {
            [one] if one > 0 => Some((one, one)),
            [least, most] if 0 < least && least <= most => Some((least, most)),
            _ => self.refuse(rule.at("nth"), wrong),
        }
    }

    fn trigger(&mut self, rule: &Node) -> Option<Trigger> {
        let is_of_fill = rule.has("fill") || rule.has("progress");
        let node = rule.get("node").filter(|_| !is_of_fill).and_then(|target| match target {
            Target::Node(node) => Some(node),
            other => self.refuse(rule.at("node"), format!("expected a node like \"n1\", found \"{other}\"")),
        });
        let (at, message) = match ["event", "durable", "sending"].map(|key| rule.child(key)) {
            [None, None, None] if is_of_fill => return self.fill_place(rule).map(Trigger::Fill),
            _ if is_of_fill => (rule.span(), "`fill` without `event`, `durable` and `sending`; write two rules"),
            [Some(event), None, None] => return self.event(rule, event.text(), node).map(Trigger::Event),
            [None, Some(durable), None] => return self.durable(rule, durable, node).map(Trigger::Durable),
            [None, None, Some(sending)] => return self.sending(rule, sending, node).map(Trigger::Sending),
            [None, None, None] => (rule.span(), "`event`, `fill`, `durable` or `sending`: what triggers the rule"),
            _ => (rule.at("event"), "one of `event`, `durable` and `sending`; write two rules"),
        };
        self.refuse(at, format!("expected {message}"))
    }

    fn durable(&mut self, rule: &Node, raw: &Node, node: Option<u32>) -> Option<Durable> {
        let mut regions = None;
        for field in self.fields(rule, "a key of a rule with `durable`", &["region"]) {
            regions = match field.value()? {
                Value::String(text) => self.source.take(field.span(), text.parse()),
                _ => self.refuse(field.span(), "expected regions, like \"flights/*\""),
            };
            regions.iter().for_each(|regions| self.speaks_of_regions(field.span(), regions));
        }
        let durable = Durable { when: raw.get("when")?, step: raw.get("step")?, file: raw.get("file")?, node, regions };
        self.source.take(raw.span(), durable.check()).map(|()| durable)
    }

    fn sending(&mut self, rule: &Node, raw: &Node, node: Option<u32>) -> Option<Sending> {
        self.fields(rule, "a key of a rule with `sending`", &[]);
        Some(Sending { when: raw.get("when")?, kind: raw.get("kind")?, side: raw.get("side")?, node })
    }

    fn event(&mut self, rule: &Node, event: &str, node: Option<u32>) -> Option<Condition> {
        let mut condition = Condition { node, ..Condition::of(event).ok()? };
        for field in self.fields(rule, &format!("a key of a rule or a field of {event}"), &fields_of(event)) {
            let test = match field.value()? {
                Value::String(text) => Ok(text),
                plain @ (Value::Integer(_) | Value::Boolean(_)) => Ok(plain.to_string()),
                other => Err(format!("expected text or a number, found {}", other.type_str())),
            };
            let mut part = Condition::of(event).ok()?;
            self.source.take(field.span(), test.and_then(|test| part.require(field.name.get_ref(), &test)));
            self.speaks_of_fields(field.span(), &part);
            condition.fields.extend(part.fields);
        }
        Some(condition)
    }

    /// The entries of a rule that are among the `fields` of its trigger. Any other undeclared key is a mistake.
    fn fields<'a>(&mut self, rule: &'a Node, what: &str, fields: &[&str]) -> Vec<&'a Node> {
        let known = [rule.key.names().as_slice(), fields].concat();
        let (found, unknown): (Vec<&Node>, Vec<&Node>) =
            rule.others().partition(|field| known.contains(&field.name.get_ref().as_str()));
        for Node { name, .. } in unknown {
            let message = self.source.unknown_key(what, name, &known);
            self.source.wrong(name.span(), message);
        }
        found
    }
}

fn fields_of(event: &str) -> Vec<&'static str> {
    let fields = engine::event::SCHEMA.iter().filter(|(name, _)| *name == event).flat_map(|(_, fields)| *fields);
    fields.map(|(name, _)| *name).collect()
}

/// Why a rule cannot count by `each`: what it waits for does not tell.
fn lacks(trigger: &Trigger, each: &Each) -> Option<String> {
    if let (Trigger::Fill(_), Each::Node | Each::Replica) = (trigger, each) {
        return Some(
            "expected \"region\" or \"region of TABLE\": a fill has a position in each source region".to_string(),
        );
    }
    let field = match each {
        Each::Node => return None,
        Each::Region | Each::RegionOf(_) => "region",
        Each::Replica => "replica",
    };
    match trigger {
        Trigger::Event(condition) => {
            let has = fields_of(&condition.event).contains(&field);
            (!has).then(|| format!("{} has no field `{field}` to count by", condition.event))
        }
        Trigger::Durable(durable) => (!durable.file.is_of_a_replica())
            .then(|| format!("a {} has no {field} to count by: it does not belong to a replica", durable.file)),
        Trigger::Sending(_) => Some(format!("a rule with `sending` has no {field} to count by")),
        Trigger::Fill(_) => None,
    }
}
