//! `[cluster.kafka]`, and the brokers and topics that steps name.

use std::ops::Range;

use engine::sql::{SinkStatement, SinkVerb, Statement};

use super::{Decoder, Node};
use crate::scenario::kafka::{BROKER, Kafka, Produce};
use crate::scenario::position::{among, one_of};
use crate::scenario::raw::in_range;

const NO_KAFKA: &str = "expected a Kafka cluster, like `kafka = { topics = { orders = 3 } }` in [cluster]";

impl Decoder<'_> {
    pub(super) fn kafka(&mut self, raw: &Node) -> Option<Kafka> {
        if raw.items("topics").is_empty() {
            self.source.wrong(raw.span(), "expected `topics`: the number of partitions of each, like { orders = 3 }");
        }
        self.decoded(raw)
    }

    pub(super) fn produce(&mut self, raw: &Node) -> Option<Produce> {
        if raw.items("messages").is_empty() {
            self.source.wrong(raw.span(), "expected `messages`, like [{ key = \"1\", value = '{\"id\": 1}' }]");
        }
        self.check_topic(raw.at("topic"), &raw.get::<String>("topic")?);
        self.decoded(raw)
    }

    pub(super) fn check_kafka(&mut self, raw: &Node) {
        if self.cluster.kafka.is_none() {
            self.source.wrong(raw.span(), NO_KAFKA);
        }
    }

    pub(super) fn check_broker(&mut self, raw: &Node) {
        let Some(kafka) = &self.cluster.kafka else { return };
        self.source.take(raw.at("number"), in_range(raw.get("number").unwrap_or(1), 1, kafka.brokers.into()));
        raw.child("topic").into_iter().for_each(|topic| self.check_topic(topic.span(), topic.text()));
    }

    /// Checks that a new source or sink names the scenario's broker and one of its topics.
    pub(super) fn check_topic_options(&mut self, span: Range<usize>, statement: &Statement) {
        let options = match statement {
            Statement::CreateTable(table) if table.source.is_some() => &table.options,
            Statement::Sink(SinkStatement { verb: SinkVerb::Create(sink), .. }) => &sink.options,
            _ => return,
        };
        for (option, value) in options {
            match option.as_str() {
                "broker" if value != BROKER => self.source.wrong(span.clone(), one_of("a broker", value, &[BROKER])),
                "topic" => self.check_topic(span.clone(), value),
                _ => {}
            }
        }
    }

    fn check_topic(&mut self, span: Range<usize>, name: &str) {
        let Some(kafka) = &self.cluster.kafka else { return self.source.wrong(span, NO_KAFKA) };
        self.source.take(span, among("a topic", name, &Vec::from_iter(kafka.topics.keys().map(String::as_str))));
    }
}
