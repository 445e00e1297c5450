//! Faults and storms.

use toml::{Table, Value};

use super::{Decoder, Node, ONLY_IN_A_RULE, Shape, with};
use crate::scenario::Storm;
use crate::scenario::fault::properties::Part;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::{Fault, check_ends, check_spare};
use crate::scenario::period::Period;
use crate::scenario::position::among;
use crate::scenario::target::{Region, Regions};

impl Decoder<'_> {
    /// The verb names the variant of [`Fault`]. Its value and its modifiers are the fields.
    pub(super) fn fault(&mut self, step: &Node, verb: &Node) -> Option<Fault> {
        match verb.key.name {
            "option" => _ = self.options(&verb.children),
            "add_node" => {
                if let Ok(Err(message)) = verb.text().parse().map(|target| check_spare(&self.cluster, &target)) {
                    self.source.wrong(verb.span(), message);
                }
            }
            "broker" => self.check_broker(verb),
            _ => {}
        }
        let modifiers = step.table(verb.key.modifiers);
        let fields = match (&verb.key.shape, verb.value()?) {
            (Shape::Flag, _) => return self.build(verb, verb.key.name),
            (_, value) if verb.key.modifiers.is_empty() => value,
            (_, Value::Array(sides)) => {
                Value::Table(["from", "to"].map(String::from).into_iter().zip(sides).chain(modifiers).collect())
            }
            (Shape::Regions(_), _) => {
                let regions = Regions::led_by(verb.text()).ok()?;
                if regions == Regions::One(Region::It) && !self.in_rule {
                    self.source.wrong(verb.span(), ONLY_IN_A_RULE);
                }
                with(modifiers, "region", regions.to_string()).into()
            }
            (_, target) => {
                check_ends(step, verb.key.name, &mut self.source);
                with(modifiers, "target", target).into()
            }
        };

        let fault: Fault = self.build(verb, with(Table::new(), verb.key.name, fields))?;
        if fault.properties().meets.part() == Part::Kafka {
            self.check_kafka(verb);
        }
        if let Fault::Producers(fault) = &fault {
            self.source.take(verb.span(), fault.check())?;
        }
        Some(fault)
    }

    pub(super) fn storm(&mut self, raw: &Node, number: usize) -> Option<Storm> {
        let name = self.unique("storm", raw, number);
        let mut kinds = Vec::new();
        for item in raw.items("kinds") {
            let Ok(kind) = item.text().parse::<StormKind>() else { continue };
            if kinds.contains(&kind) {
                self.source.wrong(item.span(), format!("{kind} is listed twice"));
            } else {
                self.source.take(item.span(), kind.check(&self.cluster));
            }
            kinds.push(kind);
        }
        if kinds.is_empty() {
            self.source.wrong(raw.span(), format!("expected `kinds`: a list of {}", StormKind::WORDS.join(", ")));
        }

        let after_rule: Option<String> = raw.get("after_rule");
        if let Some(rule) = &after_rule {
            let names: Vec<&str> = self.rule_names.iter().map(String::as_str).collect();
            self.source.take(raw.at("after_rule"), among("the name of a rule", rule, &names));
        }

        let every: Period = raw.get("every")?;
        if every.ms == 0 {
            self.source.wrong(raw.at("every"), "expected a duration above 0");
        }
        let (from, until) = raw.get::<Period>("from").zip(raw.get::<Period>("until"))?;
        if until <= from {
            self.source.wrong(raw.span(), "expected `until` after `from`");
        } else if (until.ms - from.ms) / every.ms.max(1) > 10_000 {
            self.source.wrong(raw.span(), "expected at most 10000 faults of a kind; make `every` longer");
        }
        Some(Storm { name, kinds, after_rule, from, until, every, targets: raw.get("targets").unwrap_or_default() })
    }
}
