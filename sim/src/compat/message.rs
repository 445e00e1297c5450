//! The released types that name a kind of request. They know only the kinds of a frame's header.

use std::fmt;
use std::str::FromStr;

use engine::protocol::Kind;
use serde::{Deserialize, Serialize};

use super::working;
use crate::net::Frame;
use crate::scenario::condition::Condition;
use crate::scenario::durable::{Durable, When};
use crate::scenario::fault::{MessageEffect, Side};
use crate::scenario::period::Period;
use crate::scenario::progress::FillPlace;
use crate::text::as_text;

/// The kind of a frame, by the name that the engine gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameKind(pub Kind);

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
    /// Whether it may hit messages of this kind.
    pub fn covers(&self, kind: Kind) -> bool {
        let is_meant = self.kinds.is_empty() || self.kinds.contains(&FrameKind(kind));
        is_meant && self.effect.applies_to(kind)
    }
}

/// What a rule waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// An event of the product.
    Event(Condition),
    /// A moment before or after something on a disk comes to last.
    Durable(Durable),
    /// A moment before or after a node sends something.
    Sending(Sending),
    /// A place in a fill.
    Fill(FillPlace),
}

/// Frames of one kind that nodes send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sending {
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
    pub fn matches(&self, frame: &Frame) -> bool {
        working::Sending::from(*self).matches(frame, None)
    }
}

impl From<FrameKind> for working::FrameKind {
    fn from(old: FrameKind) -> Self {
        Self::Class(old.0)
    }
}

impl working::FrameKind {
    pub(super) fn released(self) -> Option<FrameKind> {
        if let Self::Class(kind) = self { Some(FrameKind(kind)) } else { None }
    }
}

impl fmt::Display for FrameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        working::FrameKind::from(*self).fmt(f)
    }
}

impl FromStr for FrameKind {
    type Err = String;

    fn from_str(text: &str) -> Result<FrameKind, String> {
        text.parse::<working::FrameKind>()?.released().ok_or_else(|| too_new(text))
    }
}

impl From<MessageFault> for working::MessageFault {
    fn from(old: MessageFault) -> Self {
        let MessageFault { effect, kinds, percent, times, delay, lasts } = old;
        Self { effect, kinds: kinds.into_iter().map(Into::into).collect(), percent, times, delay, lasts }
    }
}

impl working::MessageFault {
    pub(super) fn released(self) -> Option<MessageFault> {
        let Self { effect, kinds, percent, times, delay, lasts } = self;
        let kinds = kinds.into_iter().map(working::FrameKind::released).collect::<Option<_>>()?;
        Some(MessageFault { effect, kinds, percent, times, delay, lasts })
    }
}

impl From<Sending> for working::Sending {
    fn from(old: Sending) -> Self {
        Self { when: old.when, kind: old.kind.into(), side: old.side, node: old.node }
    }
}

impl working::Sending {
    pub(super) fn released(self) -> Option<Sending> {
        Some(Sending { when: self.when, kind: self.kind.released()?, side: self.side, node: self.node })
    }
}

impl fmt::Display for Sending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        working::Sending::from(*self).fmt(f)
    }
}

impl FromStr for Sending {
    type Err = String;

    fn from_str(text: &str) -> Result<Sending, String> {
        text.parse::<working::Sending>()?.released().ok_or_else(|| too_new(text))
    }
}

impl From<Trigger> for working::Trigger {
    fn from(old: Trigger) -> Self {
        match old {
            Trigger::Event(it) => Self::Event(it),
            Trigger::Durable(it) => Self::Durable(it),
            Trigger::Fill(it) => Self::Fill(it),
            Trigger::Sending(it) => Self::Sending(it.into()),
        }
    }
}

impl working::Trigger {
    pub(super) fn released(self) -> Option<Trigger> {
        Some(match self {
            Self::Event(it) => Trigger::Event(it),
            Self::Durable(it) => Trigger::Durable(it),
            Self::Fill(it) => Trigger::Fill(it),
            Self::Sending(it) => Trigger::Sending(it.released()?),
        })
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        working::Trigger::from(self.clone()).fmt(f)
    }
}

impl FromStr for Trigger {
    type Err = String;

    fn from_str(text: &str) -> Result<Trigger, String> {
        text.parse::<working::Trigger>()?.released().ok_or_else(|| too_new(text))
    }
}

as_text!(FrameKind, Sending, Trigger);

fn too_new(text: &str) -> String {
    format!("\"{text}\" names a kind of request that this type cannot hold")
}
