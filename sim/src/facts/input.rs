//! Everything that the hub receives. Each input takes the same path.

use std::sync::Arc;

use engine::event::{Event, FillPage, Metadata};
use engine::meta::{Command, MetaState, Outcome};
use engine::protocol::region::WriteAnswer;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Sequence};

use super::log::Entry;
use crate::disk::SimDisk;

/// What a node has reported, or what the harness has done to it.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Event(NodeId, &'a Event),
    /// A page that a fill has read.
    FillPage(NodeId, &'a FillPage<'a>),
    /// A replica's metadata after an entry.
    Metadata(NodeId, &'a Metadata<'a>),
    Notice(Notice<'a>),
    /// A hook has stopped the node. Its crash follows in a moment.
    Halt(NodeId),
    /// The node has lost its process, and with `power` also what its disk had not synced.
    Crash {
        node: NodeId,
        power: bool,
    },
}

impl<'a> Input<'a> {
    /// The event with its node.
    pub(crate) fn event(self) -> Option<(NodeId, &'a Event)> {
        if let Input::Event(node, event) = self { Some((node, event)) } else { None }
    }

    /// The node that it comes from or happens to. A notice comes from the harness, which is node 0.
    pub(crate) fn node(self) -> NodeId {
        match self {
            Input::Event(node, _) | Input::FillPage(node, _) | Input::Metadata(node, _) => node,
            Input::Halt(node) | Input::Crash { node, .. } => node,
            Input::Notice(_) => NodeId::default(),
        }
    }
}

/// A fact that the harness knows and that no [`Event`] reports.
#[derive(Clone, Copy)]
pub(crate) enum Notice<'a> {
    /// A process starts on the node, with this disk.
    Started(NodeId, &'a SimDisk),
    /// The node has stopped by itself, with this error.
    Stopped(NodeId, &'a engine::Error),
    /// A fault of any kind was injected.
    Fault,
    /// The node's whole disk is gone.
    DiskWiped(NodeId),
    /// The replica's files or its log are gone.
    ReplicaWiped(NodeId, ReplicaId),
    /// A fault has cut off the replica's log after this entry.
    LogEndLost(NodeId, ReplicaId, LogId),
    /// A frame with a promise of the replica leaves the node.
    Promised(NodeId, ReplicaId, Promise),
    /// A frame that acknowledges a write leaves the node.
    Acknowledged(NodeId, RegionId, WriteAnswer),
    /// An entry of meta was applied for the first time: its command, its outcome and the new catalog.
    MetaApplied(&'a Command, &'a Outcome, &'a MetaState),
    /// A recovery has lost committed entries. The model has forgotten them.
    EntriesLost(&'a Rewind<'a>),
    /// A split has made a new sibling with the id of one that was discarded. The model has forgotten that one.
    Reborn(RegionId),
}

/// Where a region goes on after a recovery.
pub(crate) struct Rewind<'a> {
    pub(crate) region: RegionId,
    /// The index of the first lost entry.
    pub(crate) first: u64,
    /// The sequence of the last entry that is kept.
    pub(crate) sequence: Sequence,
    pub(crate) lost: &'a [Arc<Entry>],
}

/// What a replica says is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promise {
    /// It votes for no other candidate in this term.
    Vote {
        /// The term.
        term: u64,
        /// The replica that got the vote.
        candidate: ReplicaId,
    },
    /// It has an entry.
    Entry {
        /// The entry.
        entry: LogId,
        /// The term of the leader to which the replica acknowledges the entry. None: the replica reported the entry as
        /// durable in an event, and not in a message.
        to_term: Option<u64>,
    },
}
