//! Rules: what they wait for and what they count by.

use std::ops::Range;

use toml::Spanned;

use super::super::condition::{Condition, Test};
use super::super::durable::{Durable, When};
use super::super::fault::{Fault, Side};
use super::super::position::one_of;
use super::super::raw::{self, Text};
use super::super::sending::Sending;
use super::super::target::Target;
use super::super::{Action, DrawnRule, Each, Rule, Trigger};
use super::{Decoder, MANY, VERBS, text_span};

impl Decoder<'_> {
    pub(super) fn rule(&mut self, raw: Spanned<raw::Rule>, number: usize) -> Option<DrawnRule> {
        let span = raw.span();
        let line = self.source.line(span.start);
        let mut raw = raw.into_inner();
        let name = raw.name.take().map_or_else(|| format!("rule {number}"), Spanned::into_inner);
        if !self.rule_names.insert(name.clone()) {
            self.source.wrong(span.clone(), format!("there is a rule \"{name}\" already"));
        }
        let is_of_fill = raw.fill.is_some() || raw.progress.is_some();
        let trigger = match (&raw.event, raw.durable.take(), raw.sending.take()) {
            (None, None, None) if is_of_fill => self.fill_place(&mut raw, span.clone()).map(Trigger::Fill),
            _ if is_of_fill => {
                self.source
                    .wrong(span.clone(), "expected `fill` without `event`, `durable` and `sending`; write two rules");
                None
            }
            (None, Some(durable), None) => self.durable(durable, &mut raw).map(Trigger::Durable),
            (None, None, Some(sending)) => self.sending(sending, &mut raw).map(Trigger::Sending),
            (_, None, None) => self.event(&mut raw, span.clone()).map(Trigger::Event),
            (event, ..) => {
                let at = event.as_ref().map_or(span.clone(), Spanned::span);
                self.source.wrong(at, "expected one of `event`, `durable` and `sending`; write two rules");
                None
            }
        };
        let each = self.parsed::<Each>(&raw.each);
        if let Some(Each::RegionOf(table)) = &each {
            self.speaks_of(text_span(&raw.each), table);
        }
        if let (Some(each), Some(trigger)) = (&each, &trigger)
            && let Some(lacks) = lacks(trigger, each)
        {
            self.source.wrong(text_span(&raw.each), lacks);
        }
        let (nth, nth_most) = self.nth(raw.nth);
        let times = self.number(&raw.times, 1, MANY).unwrap_or(1);
        let after = self.parsed(&raw.after);
        let at_once = raw.at_once.filter(|at_once| *at_once.get_ref());
        let Some(action) = raw.action else {
            self.source.wrong(span, "expected `do = { .. }`: the fault or statement that the rule triggers");
            return None;
        };
        let at = action.span();
        self.in_rule = true;
        let action = self.action(action.into_inner(), at.clone());
        self.in_rule = false;
        let fault = match action? {
            Action::Fault(fault) => fault,
            Action::Sql(statement) => Fault::Sql(statement.sql),
            _ => {
                let faults = VERBS[7..].join(", ");
                self.source.wrong(at, format!("expected `sql` or a fault ({faults}): a rule cannot have other steps"));
                return None;
            }
        };
        if let Some(at_once) = at_once.as_ref().filter(|_| !fault.is_a_death() || after.is_some()) {
            let message = "expected `at_once` with power_loss or crash and without `after`: other faults cannot take effect within the event";
            self.source.wrong(at_once.span(), message);
        }
        // A node that dies at a place in a fill must not send the next batch.
        let at_once = at_once.is_some() || (is_of_fill && fault.is_a_death() && after.is_none());
        let rule = Rule { name, line, on: trigger?, nth, times, after, at_once, each, fault };
        Some(DrawnRule { rule, nth_most })
    }

    /// `3`, or `[3, 20]`: one of these, drawn by the seed.
    fn nth(&mut self, raw: raw::Any) -> (u64, u64) {
        let Some(raw) = raw else { return (1, 1) };
        let bounds = match raw.get_ref() {
            toml::Value::Array(bounds) => bounds.as_slice(),
            one => std::slice::from_ref(one),
        };
        let numbers: Vec<u64> = bounds.iter().filter_map(|one| u64::try_from(one.as_integer()?).ok()).collect();
        match numbers.as_slice() {
            [one] if bounds.len() == 1 && *one > 0 => (*one, *one),
            [least, most] if bounds.len() == 2 && 0 < *least && least <= most => (*least, *most),
            _ => {
                self.source.wrong(
                    raw.span(),
                    "expected a whole number from 1, or two like [3, 20] for a range that the seed draws from",
                );
                (1, 1)
            }
        }
    }

    fn durable(&mut self, raw: Spanned<raw::Durable>, rule: &mut raw::Rule) -> Option<Durable> {
        let span = raw.span();
        let raw = raw.into_inner();
        let file = self.required_word(&raw.file, span.clone(), "`file`: the kind of file");
        let step = self.required_word(&raw.step, span.clone(), "`step`: fsync, rename or remove");
        let when = self.required_word(&raw.when, span.clone(), &format!("`when`: {}", When::WORDS.join(" or ")));
        let node = self.rule_node(&rule.node);
        let mut regions = None;
        for (field, value) in std::mem::take(&mut rule.fields) {
            match (field.get_ref().as_str(), value.get_ref()) {
                ("region", toml::Value::String(text)) => {
                    regions = self.source.take(value.span(), text.parse());
                    regions.iter().for_each(|regions| self.speaks_of_regions(value.span(), regions));
                }
                ("region", _) => self.source.wrong(value.span(), "expected regions, like \"flights/*\""),
                (other, _) => {
                    let known = [raw::RULE_KEYS, &["region"]].concat();
                    self.source.wrong(field.span(), one_of("a key of a rule with `durable`", other, &known));
                }
            }
        }
        let durable = Durable { when: when?, step: step?, file: file?, node, regions };
        self.source.take(span, durable.check()).map(|()| durable)
    }

    fn sending(&mut self, raw: Spanned<raw::Sending>, rule: &mut raw::Rule) -> Option<Sending> {
        let span = raw.span();
        let raw = raw.into_inner();
        let kind = self.required_word(&raw.kind, span.clone(), "`kind`: the kind of request");
        let side = self.required_word(&raw.side, span.clone(), &format!("`side`: {}", Side::WORDS.join(" or ")));
        let when = self.required_word(&raw.when, span, &format!("`when`: {}", When::WORDS.join(" or ")));
        let node = self.rule_node(&rule.node);
        for (field, _) in std::mem::take(&mut rule.fields) {
            let message = one_of("a key of a rule with `sending`", field.get_ref(), raw::RULE_KEYS);
            self.source.wrong(field.span(), message);
        }
        Some(Sending { when: when?, kind: kind?, side: side?, node })
    }

    /// The node that a rule is about.
    fn rule_node(&mut self, raw: &Text) -> Option<u32> {
        match self.target(raw)? {
            Target::Node(node) => Some(node),
            other => {
                self.source.wrong(text_span(raw), format!("expected a node like \"n1\", found \"{other}\""));
                None
            }
        }
    }

    fn event(&mut self, raw: &mut raw::Rule, span: Range<usize>) -> Option<Condition> {
        let event = self.required(&raw.event, span, "`event`, `fill`, `durable` or `sending`: what triggers the rule");
        let mut condition = event.and_then(|event| self.source.take(text_span(&raw.event), Condition::of(&event)));
        let node = self.rule_node(&raw.node);
        if let Some(condition) = &mut condition {
            condition.node = node;
        }
        for (field, value) in std::mem::take(&mut raw.fields) {
            let Some(condition) = &mut condition else { break };
            let text = match value.get_ref() {
                toml::Value::String(text) => text.clone(),
                toml::Value::Integer(number) => number.to_string(),
                toml::Value::Boolean(value) => value.to_string(),
                other => {
                    let message = format!("expected text or a number, found {}", other.type_str());
                    self.source.wrong(value.span(), message);
                    continue;
                }
            };
            let known = engine::event::Event::SCHEMA
                .iter()
                .find(|(name, _)| *name == condition.event)
                .is_some_and(|(_, fields)| fields.iter().any(|(name, _)| name == field.get_ref()));
            let span = if known { value.span() } else { field.span() };
            let event = engine::event::Event::SCHEMA.iter().find(|(name, _)| *name == condition.event);
            let fields = event.into_iter().flat_map(|(_, fields)| fields.iter().map(|(name, _)| *name));
            let words: Vec<&str> = raw::RULE_KEYS.iter().copied().chain(fields).collect();
            let what = format!("a key of a rule or a field of {}", condition.event);
            let required = condition
                .require(field.get_ref(), &text)
                .map_err(|message| if known { message } else { one_of(&what, field.get_ref(), &words) });
            if self.source.take(span.clone(), required).is_some()
                && let Some((_, Test::Region(regions))) = condition.fields.last()
            {
                self.speaks_of_regions(span, regions);
            }
        }
        condition
    }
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
            let fields = engine::event::Event::SCHEMA.iter().find(|(name, _)| *name == condition.event);
            let has = fields.is_some_and(|(_, fields)| fields.iter().any(|(name, _)| *name == field));
            (!has).then(|| format!("{} has no field `{field}` to count by", condition.event))
        }
        Trigger::Durable(durable) => (!durable.file.is_of_a_replica())
            .then(|| format!("a {} has no {field} to count by: it does not belong to a replica", durable.file)),
        Trigger::Sending(_) => Some(format!("a rule with `sending` has no {field} to count by")),
        Trigger::Fill(_) => None,
    }
}
