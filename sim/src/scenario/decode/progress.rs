//! Rules with `fill` and `progress`.

use super::{Decoder, Node};
use crate::scenario::progress::FillPlace;
use crate::scenario::target::Region;
use crate::text::one_of;

const KEYS: &[&str] = &["name", "fill", "progress", "region", "each", "nth", "after", "at_once", "race", "do"];

impl Decoder<'_> {
    pub(super) fn fill_place(&mut self, rule: &Node) -> Option<FillPlace> {
        let fill = rule.get::<String>("fill").filter(|fill| !fill.trim().is_empty());
        match &fill {
            Some(fill) => self.speaks_of_fill(rule.at("fill"), fill),
            None => {
                self.source.wrong(rule.at("fill"), "expected `fill` beside `progress`: the name of a view or an index")
            }
        }
        let progress = match rule.child("progress").and_then(Node::value) {
            None => Err("expected `progress` beside `fill`, like \"50%\", 128 or \"going live\"".to_string()),
            Some(toml::Value::String(text)) => text.parse(),
            Some(toml::Value::Integer(rows)) => rows.to_string().parse(),
            Some(toml::Value::Array(ends)) if ends.len() == 2 && ends.iter().all(toml::Value::is_str) => {
                Vec::from_iter(ends.iter().filter_map(toml::Value::as_str)).join("..").parse()
            }
            Some(other) => Err(format!("expected a share like \"50%\" or a number of rows like 128, found {other}")),
        };
        for key in ["times", "node"].into_iter().filter(|key| rule.has(key)) {
            let message = format!("expected no `{key}` beside `progress`: the rule fires once in a region");
            self.source.wrong(rule.at(key), message);
        }
        if rule.get::<Vec<u64>>("nth").is_some() {
            self.source.wrong(rule.at("nth"), "expected one number beside `progress`: which fill of that name counts");
        }

        let mut region = None;
        for field in rule.others() {
            region = match (field.name.get_ref().as_str(), field.text().parse()) {
                ("region", _) if rule.has("each") => self.refuse(field.span(), "expected either `region` or `each`"),
                ("region", Ok(one @ Region::Of(..))) => Some(one),
                ("region", _) => self.refuse(field.span(), "expected one source region, like \"orders/1\""),
                (other, _) => self.refuse(field.name.span(), one_of("a key of a rule with `fill`", other, KEYS)),
            };
            region.iter().for_each(|region| self.speaks_of_region(field.span(), region));
        }
        Some(FillPlace { progress: self.source.take(rule.at("progress"), progress)?, fill: fill?, region })
    }
}
