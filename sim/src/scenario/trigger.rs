//! What a rule waits for. A sending is written like `before sending append answer on n2`.

use std::fmt;
use std::str::FromStr;

use engine::types::NodeId;

use super::condition::Condition;
use super::durable::{Durable, When};
use super::fault::Side;
use super::fault::requests::FrameKind;
use super::period::as_text;
use super::progress::FillPlace;
use super::target::Target;
use crate::net::Frame;

/// What a rule waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// An event of the product.
    Event(Condition),
    /// A moment before or after something on a disk comes to last.
    Durable(Durable),
    /// A moment before or after a node sends something.
    Sending(Sending),
    /// A place in a fill.
    Fill(FillPlace),
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trigger::Event(condition) => condition.fmt(f),
            Trigger::Durable(durable) => durable.fmt(f),
            Trigger::Sending(sending) => sending.fmt(f),
            Trigger::Fill(place) => place.fmt(f),
        }
    }
}

impl FromStr for Trigger {
    type Err = String;

    /// Events begin with a capital letter.
    fn from_str(text: &str) -> Result<Trigger, String> {
        if !text.starts_with(|c: char| c.is_ascii_lowercase()) {
            return text.parse().map(Trigger::Event);
        }
        if text.starts_with(FillPlace::PREFIX) {
            return text.parse().map(Trigger::Fill);
        }
        if text.contains(" sending ") {
            return text.parse().map(Trigger::Sending);
        }
        text.parse().map(Trigger::Durable)
    }
}

/// Frames of one kind that nodes send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sending {
    /// Before any of it has left, or after all of it has.
    pub when: When,
    /// Of which kind of call.
    pub kind: FrameKind,
    /// Which of its two frames.
    pub side: Side,
    /// Only those that this node sends.
    pub node: Option<u32>,
}

impl Sending {
    /// Whether `frame` is one of these, before or after it was sent.
    pub(crate) fn matches(&self, frame: &Frame) -> bool {
        self.kind.covers(frame.kind)
            && (self.side == Side::Answer, self.when == When::After) == (frame.answer, frame.sent)
            && self.node.is_none_or(|node| NodeId(u64::from(node)) == frame.from)
    }
}

impl fmt::Display for Sending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sending { when, kind, side, node } = self;
        write!(f, "{when} sending {kind} {side}")?;
        node.map_or(Ok(()), |node| write!(f, " on n{node}"))
    }
}

impl FromStr for Sending {
    type Err = String;

    fn from_str(text: &str) -> Result<Sending, String> {
        let expected = || format!("expected \"before|after sending KIND request|answer [on nN]\", found \"{text}\"");
        let words: Vec<&str> = text.split(' ').collect();
        let (when, kind, side, node) = match words.as_slice() {
            [when, "sending", kind, side] => (when, kind, side, None),
            [when, "sending", kind, side, "on", node] => match node.parse()? {
                Target::Node(node) => (when, kind, side, Some(node)),
                other => return Err(format!("expected a node like \"n1\", found \"{other}\"")),
            },
            _ => return Err(expected()),
        };
        Ok(Sending { when: when.parse()?, kind: kind.parse()?, side: side.parse()?, node })
    }
}

as_text!(Trigger);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use engine::protocol::{Kind, RaftVerb};

    use super::*;

    #[test]
    fn what_is_printed_is_read_again() {
        for text in ["before sending append request", "after sending pre_vote answer on n2"] {
            assert_eq!(text.parse::<Sending>().map(|sending| sending.to_string()).as_deref(), Ok(text));
        }
        for (text, hint) in [
            ("before sending append", "KIND request|answer"),
            ("befor sending append answer", "did you mean \"before\"?"),
            ("before sending apend answer", "did you mean \"append\"?"),
            ("after sending vote answer on meta leader", "KIND request|answer"),
            ("after sending vote answer on it", "a node like"),
        ] {
            let message = text.parse::<Sending>().unwrap_err();
            assert!(message.contains(hint), "{text}: {message}");
        }
    }

    #[test]
    fn it_is_of_its_kind_its_side_and_its_sender_only() {
        let frame = |from, kind, answer| {
            let (at, from, to) = (Duration::ZERO, NodeId(from), NodeId(3));
            Frame { at, connection: 1, from, to, kind, id: 7, answer, len: 9, sent: false }
        };
        let sending: Sending = "before sending append answer on n2".parse().unwrap();
        assert!(sending.matches(&frame(2, Kind::Raft(RaftVerb::Append), true)));
        assert!(!sending.matches(&Frame { sent: true, ..frame(2, Kind::Raft(RaftVerb::Append), true) }));
        assert!(!sending.matches(&frame(1, Kind::Raft(RaftVerb::Append), true)));
        assert!(!sending.matches(&frame(2, Kind::Raft(RaftVerb::Append), false)));
        assert!(!sending.matches(&frame(2, Kind::Raft(RaftVerb::Vote), true)));
    }
}
