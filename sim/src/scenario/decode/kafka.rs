//! `[cluster.kafka]`, the `produce` step and the `broker` fault.

use std::ops::Range;

use engine::sql::Statement;
use toml::Spanned;

use super::super::kafka::{BROKER, BROKERS_MAX, BrokerEffect, BrokerFault, Kafka, PARTITIONS_MAX, Produce};
use super::super::position::one_of;
use super::super::raw::{self, Text};
use super::{Decoder, MANY, place, text_span};

const NO_KAFKA: &str = "expected a Kafka cluster, like `kafka = { topics = { orders = 3 } }` in [cluster]";

impl Decoder<'_> {
    pub(super) fn kafka(&mut self, raw: Spanned<raw::Kafka>) -> Kafka {
        let (span, raw) = (raw.span(), raw.into_inner());
        if raw.topics.is_empty() {
            self.source.wrong(span, "expected `topics`: the number of partitions of each, like { orders = 3 }");
        }
        let brokers = self.number(&raw.brokers, 1, BROKERS_MAX.into()).unwrap_or(2) as u32;
        let mut partitions = |count| self.number(&Some(count), 1, PARTITIONS_MAX.into()).unwrap_or(1) as u32;
        Kafka { brokers, topics: raw.topics.into_iter().map(|(name, count)| (name, partitions(count))).collect() }
    }

    pub(super) fn produce(&mut self, raw: Spanned<raw::Produce>) -> Option<Produce> {
        let (span, raw) = (raw.span(), raw.into_inner());
        if raw.messages.is_empty() {
            self.source.wrong(span.clone(), "expected `messages`, like [{ key = \"1\", value = '{\"id\": 1}' }]");
        }
        self.required(&raw.topic, span, "`topic`")?;
        Some(Produce {
            topic: self.topic(&raw.topic)?,
            partition: self.number(&raw.partition, 0, MANY).map(|partition| partition as u32),
            messages: raw.messages,
            gzip: raw.gzip,
            transaction: self.parsed(&raw.transaction),
        })
    }

    pub(super) fn broker(&mut self, raw: Spanned<raw::Broker>) -> Option<BrokerFault> {
        let (span, raw) = (raw.span(), raw.into_inner());
        let Some(brokers) = self.kafka.as_ref().map(|kafka| kafka.brokers) else {
            self.source.wrong(span, NO_KAFKA);
            return None;
        };
        let effect: BrokerEffect = self.required_word(&raw.effect, span, "`effect`")?;
        let places = [place(&raw.topic), place(&raw.number), place(&raw.times), place(&raw.lasts)];
        for (key, at) in ["topic", "number", "times", "for"].into_iter().zip(places) {
            if let Some(at) = at.filter(|_| !effect.keys().contains(&key)) {
                self.source.wrong(at, format!("`{key}` cannot be used with \"{effect}\""));
            }
        }
        Some(BrokerFault {
            effect,
            topic: self.topic(&raw.topic),
            number: self.number(&raw.number, 1, brokers.into()).map(|number| number as u32),
            times: self.number(&raw.times, 1, MANY),
            lasts: self.parsed(&raw.lasts),
        })
    }

    /// Checks that a CREATE SOURCE names the scenario's broker and one of its topics.
    pub(super) fn check_source(&mut self, span: Range<usize>, statement: &Statement) {
        let Statement::CreateTable(table) = statement else { return };
        for (option, value) in table.options.iter().filter(|_| table.source.is_some()) {
            match option.as_str() {
                "broker" if value != BROKER => self.source.wrong(span.clone(), one_of("a broker", value, &[BROKER])),
                "topic" => _ = self.topic(&Some(Spanned::new(span.clone(), value.clone()))),
                _ => {}
            }
        }
    }

    fn topic(&mut self, text: &Text) -> Option<String> {
        let name = text.as_ref()?.get_ref();
        let found = self.kafka.as_ref().ok_or(NO_KAFKA.to_string()).and_then(|kafka| {
            let known: Vec<&str> = kafka.topics.keys().map(String::as_str).collect();
            if kafka.topics.contains_key(name) { Ok(name.clone()) } else { Err(one_of("a topic", name, &known)) }
        });
        self.source.take(text_span(text), found)
    }
}
