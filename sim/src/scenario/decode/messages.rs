//! The fault `messages`.

use toml::Spanned;

use super::super::fault::{Fault, FrameKind, MessageEffect, MessageFault};
use super::super::raw;
use super::{Decoder, MANY, text_span};

impl Decoder<'_> {
    pub(super) fn messages(&mut self, raw: Spanned<raw::Messages>) -> Option<Fault> {
        let (span, raw) = (raw.span(), raw.into_inner());
        let expected = format!("`effect`: {}", MessageEffect::WORDS.join(", "));
        let effect: MessageEffect = self.required_word(&raw.effect, span.clone(), &expected)?;
        let mut kinds = Vec::new();
        if let Some(listed) = raw.kinds {
            if listed.get_ref().is_empty() {
                self.source.wrong(listed.span(), "expected at least one kind; without `kinds`, all kinds are affected");
            }
            for word in listed.into_inner() {
                let Some(kind) = self.source.take(word.span(), word.get_ref().parse::<FrameKind>()) else { continue };
                if !effect.applies_to(kind.0) {
                    let message = format!("\"{kind}\" cannot be repeated: it has no request id, so it would run twice");
                    self.source.wrong(word.span(), message);
                }
                kinds.push(kind);
            }
        }
        match (effect.needs_delay(), raw.delay.is_some()) {
            (true, false) => self.source.wrong(span, "expected `delay`: the time after which the request arrives"),
            (false, true) => {
                let message = format!("`delay` applies to \"late\" and \"repeat\", not to \"{effect}\"");
                self.source.wrong(text_span(&raw.delay), message);
            }
            _ => {}
        }
        Some(Fault::Messages(MessageFault {
            effect,
            kinds,
            percent: self.number(&raw.percent, 1, 100).unwrap_or(100),
            times: self.number(&raw.times, 1, MANY).unwrap_or(1),
            delay: self.parsed(&raw.delay),
            lasts: self.parsed(&raw.lasts),
        }))
    }
}
