//! Faults of links and of messages.

use std::fmt;
use std::str::FromStr;

use engine::protocol::{Kind, NodeKind};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::requests::{FrameKind, request_key};
use super::words;
use crate::scenario::keys::*;
use crate::scenario::period::{Period, as_text};
use crate::scenario::position::{Source, one_of};
use crate::scenario::raw::{Key, Node, Shape};
use crate::scenario::target::Target;

/// Nodes that are cut off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cutoff {
    /// The nodes.
    pub target: Target,
    /// What is held, as the target sees it.
    pub direction: Direction,
    /// For how long, and until it has held something; none: until `heal` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// A link that is worse than it usually is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlowLink {
    /// The nodes.
    pub node: Target,
    /// The other end. None: all nodes and clients.
    pub to: Option<Target>,
    /// Which way, as the node sees it.
    pub direction: Direction,
    /// The extra latency.
    pub latency: Option<Period>,
    /// All connections of the link share it; none: what they usually have.
    pub bytes_per_second: Option<u64>,
    /// The share of packets that are lost and retransmitted.
    pub loss_percent: u64,
    /// For how long, and until it has slowed something; none: until `heal` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// A fault of messages from any sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MessageFault {
    /// What happens to them.
    pub effect: MessageEffect,
    /// The kinds of request. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<FrameKind>,
    /// The chance that it hits a message.
    pub percent: u64,
    /// It hits at most this many messages of each kind.
    pub times: u64,
    /// A late or repeated request arrives after this time, or at the calm.
    pub delay: Option<Period>,
    /// It hits nothing after this time. `None` lasts until the calm.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

impl MessageFault {
    /// The word under which it counts such a request: the narrowest of its own. None: it spares the request.
    pub(crate) fn kind_of(&self, kind: Kind) -> Option<FrameKind> {
        if !self.effect.applies_to(kind) {
            return None;
        }
        if self.kinds.is_empty() {
            return Some(FrameKind::One(kind));
        }
        self.kinds.iter().copied().filter(|own| own.covers(kind)).min_by_key(|own| own.kinds().count())
    }
}

words! {
    /// The direction that is blocked.
    Direction("a direction") {
        /// Neither way.
        Both = "both",
        /// What should arrive is held.
        In = "in",
        /// What is sent is held.
        Out = "out",
    }
    /// Which of the two frames of a call.
    Side("a side of a call") {
        /// The request.
        Request = "request",
        /// Its answer.
        Answer = "answer",
    }
    /// What a fault does to a message.
    MessageEffect("an effect on messages") {
        /// The connection breaks before the request.
        Lose = "lose",
        /// The request is handled, and the connection breaks before its answer.
        LoseAnswer = "lose_answer",
        /// The connection breaks, and the request arrives later.
        Late = "late",
        /// The request succeeds, and arrives again later.
        Repeat = "repeat",
    }
}

impl MessageEffect {
    /// Whether a correct engine survives it. No sender resends a `sql` request, because that has no request id.
    pub(crate) fn applies_to(self, kind: Kind) -> bool {
        (self, kind) != (MessageEffect::Repeat, Kind::Node(NodeKind::Sql))
    }

    /// Whether the request is held for a time.
    pub(crate) fn needs_delay(self) -> bool {
        matches!(self, MessageEffect::Late | MessageEffect::Repeat)
    }

    /// What it does, for reports.
    pub(crate) fn result(self) -> &'static str {
        match self {
            MessageEffect::Lose => "request lost",
            MessageEffect::LoseAnswer => "answer lost",
            MessageEffect::Late => "request held",
            MessageEffect::Repeat => "request copied",
        }
    }
}

#[rustfmt::skip]
pub(super) fn verbs() -> Vec<Key> {
    vec![
        target("isolate", "Isolates these nodes from all others.").beside(&["for", "direction"]),
        target("starve", "Isolates these nodes until they can catch up only by a snapshot.").beside(&["for"]),
        list("partition", "Separates two groups of nodes, like [[\"n1\"], [\"n2\", \
            \"n3\"]].", list("", "", target("", "")))
            .with("minItems", 2).with("maxItems", 2).beside(&["for", "direction"]).checked(check_partition),
        table("link", "Makes network links slow, narrow or lossy.", vec![
            target("node", "One end of the links.").required(""),
            target("to", "The other end. Default: all nodes and clients."),
            word("direction", is::<Direction>, Direction::WORDS, "The direction that is affected, as `node` sees \
                it.").or("both"),
            time("latency", "The extra latency."),
            count("bytes_per_second", 1_000, i64::MAX, "The bandwidth, shared by all connections of a link."),
            percent("loss_percent", 100, "The share of packets that are lost and retransmitted.").implied(0),
            time("for", "The fault ends after this time and its first slowed packet, or at an earlier calm. Default: at \
                `heal` or the calm."),
        ]).checked(check_link),
        target("clog", "Queues the traffic of these nodes, then delivers all of it at once.")
            .beside(&["for", "to", "direction"]),
        target("reset", "Resets the connections of these nodes. Both ends are notified.").beside(&["to"]),
        target("half_open", "Makes these nodes forget their connections. The other ends are not \
            notified.").beside(&["to"]),
        key("heal", Shape::Flag, json!({ "const": true }), "Ends all partitions, clogs and link \
            faults.").checked(check_heal),
        table("cut", "Loses or delays the requests or the answers of one kind.", vec![
            request_key("kind", "The kind of request.").required("the kind of request"),
            word("side", is::<Side>, Side::WORDS, "Whether the request or its answer is affected.")
                .required("request or answer"),
            count("nth", 1, MANY, "The first matching message that is affected.").or(1),
            count("times", 1, MANY, "The number of messages that are affected.").or(1),
            time("late", "The messages are not lost. They arrive this much later, after the sender has moved to \
                another connection."),
            target("from", "Only requests from these nodes match."),
            target("to", "Only requests to these nodes match."),
        ]),
        table("messages", "Loses, delays or repeats messages of several kinds or of all kinds.", vec![
            word("effect", is::<MessageEffect>, MessageEffect::WORDS, "What happens to a request: it is lost, its \
                answer is lost, it arrives after its connection broke, or it succeeds and arrives again.")
                .required(&MessageEffect::WORDS.join(", ")),
            list("kinds", "The kinds of request. Default: all. A refused request is never repeated, and neither is \
                `sql`, which has no request id.", request_key("", ""))
                .with("minItems", 1),
            percent("percent", 100, "The chance that a message is affected.").or(100),
            count("times", 1, MANY, "The most messages of each kind that are affected.").or(1),
            time("delay", "For `late` and `repeat`: the request arrives after this time, or when the faults are \
                lifted. It outlives restarts of its sender and its receiver, but not a `wipe` or `wipe_log`."),
            time("for", "No message is affected after this time, or after the calm."),
        ]).checked(check_messages),
    ]
}

fn check_partition(sides: &Node, source: &mut Source) {
    let sides_of = |side: &Node| side.children.iter().flat_map(|node| node.text().parse()).collect::<Vec<Target>>();
    let [from, to] = &sides.children.iter().map(sides_of).collect::<Vec<_>>()[..] else {
        return source.wrong(sides.span(), "expected two groups of nodes, like [[\"n1\"], [\"n2\", \"n3\"]]");
    };
    if from.is_empty() || to.is_empty() {
        source.wrong(sides.span(), "expected at least one node on each side");
    }
    if let Some(both) = from.iter().find(|target| to.contains(target)) {
        source.wrong(sides.span(), format!("{both} is on both sides"));
    }
}

fn check_link(link: &Node, source: &mut Source) {
    if !["latency", "bytes_per_second", "loss_percent"].iter().any(|key| link.has(key)) {
        source.wrong(link.span(), "expected `latency`, `bytes_per_second`, `loss_percent` or several of them");
    }
    check_ends(link, "node", source);
}

/// Checks that `to` is another target than the key `from`.
pub(in crate::scenario) fn check_ends(keys: &Node, from: &str, source: &mut Source) {
    if let Some(to) = keys.get::<Target>("to").filter(|to| keys.get(from).as_ref() == Some(to)) {
        source.wrong(keys.at("to"), format!("expected another node than {to}: a link has two ends"));
    }
}

fn check_heal(heal: &Node, source: &mut Source) {
    if heal.value() != Some(true.into()) {
        source.wrong(heal.span(), "expected `heal = true`, which ends all partitions");
    }
}

fn check_messages(keys: &Node, source: &mut Source) {
    let Some(effect) = keys.get::<MessageEffect>("effect") else { return };
    if keys.has("kinds") && keys.items("kinds").is_empty() {
        source.wrong(keys.at("kinds"), "expected at least one kind; without `kinds`, all kinds are affected");
    }
    for item in keys.items("kinds") {
        if let Ok(kind) = item.text().parse::<FrameKind>()
            && kind.kinds().next().is_some()
            && !kind.kinds().any(|kind| effect.applies_to(kind))
        {
            let message = format!("\"{kind}\" cannot be repeated: it has no request id, so it would run twice");
            source.wrong(item.span(), message);
        }
    }
    let at = keys.at("delay");
    match (effect.needs_delay(), keys.has("delay")) {
        (true, false) => source.wrong(at, "expected `delay`: the time after which the request arrives"),
        (false, true) => source.wrong(at, format!("`delay` applies to \"late\" and \"repeat\", not to \"{effect}\"")),
        _ => {}
    }
}
