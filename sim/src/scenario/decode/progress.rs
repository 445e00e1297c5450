//! Rules with `fill` and `progress`.

use std::ops::Range;

use super::super::progress::{FillPlace, Progress};
use super::super::raw;
use super::super::target::Region;
use super::{Decoder, place, text_span};
use crate::text::one_of;

const KEYS: &[&str] = &["name", "fill", "progress", "region", "each", "after", "at_once", "do"];

impl Decoder<'_> {
    pub(super) fn fill_place(&mut self, rule: &mut raw::Rule, span: Range<usize>) -> Option<FillPlace> {
        let fill = self.required(&rule.fill, span.clone(), "`fill` beside `progress`: the name of a view or an index");
        let progress = self.progress(&rule.progress, span);
        for (key, at) in [("nth", place(&rule.nth)), ("times", place(&rule.times)), ("node", place(&rule.node))] {
            if let Some(at) = at {
                self.source
                    .wrong(at, format!("expected no `{key}` beside `progress`: the rule fires once in a region"));
            }
        }
        let mut region = None;
        for (key, value) in std::mem::take(&mut rule.fields) {
            let parsed = match (key.get_ref().as_str(), value.get_ref().as_str().map(str::parse)) {
                ("region", _) if rule.each.is_some() => Err("expected either `region` or `each`".to_string()),
                ("region", Some(Ok(one @ Region::Of(..)))) => Ok(one),
                ("region", _) => Err("expected one source region, like \"orders/1\"".to_string()),
                (other, _) => {
                    self.source.wrong(key.span(), one_of("a key of a rule with `fill`", other, KEYS));
                    continue;
                }
            };
            region = self.source.take(value.span(), parsed);
            region.iter().for_each(|region| self.speaks_of_region(value.span(), region));
        }
        let fill = fill?;
        self.speaks_of_fill(text_span(&rule.fill), &fill);
        Some(FillPlace { fill, progress: progress?, region })
    }

    fn progress(&mut self, raw: &raw::Any, rule: Range<usize>) -> Option<Progress> {
        let Some(raw) = raw else {
            self.source.wrong(rule, "expected `progress` beside `fill`, like \"50%\", 128 or \"going live\"");
            return None;
        };
        let progress = match raw.get_ref() {
            toml::Value::String(text) => text.parse(),
            toml::Value::Integer(rows) => rows.to_string().parse(),
            other => Err(format!("expected a share like \"50%\" or a number of rows like 128, found {other}")),
        };
        self.source.take(raw.span(), progress)
    }
}
