//! The entries of a region's log, and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::fill::progress::{LegState, LegStep};
use super::index::Chunk;
use super::legacy;
use super::unique::CheckStep;
use crate::error::Error;
use crate::format;
use crate::protocol::region::{Absorb, Gate, ViewChange, WriteAnswer, WriteRequest};
use crate::protocol::sink::Ship;
use crate::protocol::source::Feed;
use crate::protocol::split::SplitChange;
use crate::types::{FeederLeg, LegId, ProcedureId, Schema, Sequence, Timestamp};

/// An entry of a region's log. Its effect depends only on the entry and the replicated state, and never on
/// the options of the node that applies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
pub enum Command {
    /// Rows to put and delete.
    Write {
        /// The rows.
        write: WriteRequest,
        /// The most sessions to remember, from the proposer's options.
        sessions: u64,
        /// The most file names to remember, from the proposer's options.
        files: u64,
    },
    /// Changes the schema, and ends a split. It has no effect if this procedure or a later one was already applied.
    Alter {
        /// The procedure that sent it.
        by: ProcedureId,
        /// The schema from now on.
        schema: Box<Schema>,
    },
    /// Removes all rows. It has no effect if this procedure or a later one was already applied.
    Truncate {
        /// The procedure that sent it.
        by: ProcedureId,
    },
    /// Removes the rows before a watermark. It has no effect unless the watermark advances and the schema version,
    /// which decides the TTL, is current.
    Expire {
        /// The version of the schema.
        schema_version: u64,
        /// The watermark, in the unit of the TIME INDEX.
        before: i64,
    },
    /// Keeps the current sequence and all later ones readable. It has no effect if the name is taken.
    Pin {
        /// Its name.
        name: String,
        /// When, by the clock of the leader that proposes it.
        at: Timestamp,
    },
    /// Removes a pin, if it exists.
    Unpin {
        /// Its name.
        name: String,
    },
    /// Changes a view that reads or owns this region.
    View {
        /// The change.
        change: ViewChange,
        /// The procedure that sent it.
        by: ProcedureId,
    },
    /// Changes a leg. The leader that scans for the leg proposes it.
    Leg {
        /// The leg.
        leg: LegId,
        /// The epoch of the attempt.
        epoch: u64,
        /// The change.
        step: LegStep,
    },
    /// Records the progress of all live legs in one entry.
    Advance {
        /// By leg: the epoch of its attempt, and the sequence that all its targets have reached.
        legs: BTreeMap<LegId, (u64, Sequence)>,
        /// By the leader's clock.
        at: Timestamp,
    },
    /// In a view's region: a feeder's new leader fences the earlier ones. Scenarios call this command `greet`.
    #[serde(rename = "Greet")]
    #[strum(serialize = "Greet")]
    Fence {
        /// The leg and its feeder region.
        source: FeederLeg,
        /// The new epoch.
        epoch: u64,
    },
    /// At a region of a view: a batch.
    Absorb(Absorb),
    /// Index entries for rows that are older than the index.
    Backfill(Chunk),
    /// In a region of a source: rows with their offsets, or another change of the offsets.
    Feed(Feed),
    /// In a view's region: does the next part of the work that batches have deferred.
    Settle {
        /// The most pairs of a join to change, or about how many changes of groups to merge.
        limit: u64,
    },
    /// In a view's region: changes how its rows reach readers or a topic.
    Output(OutputCommand),
    /// A step of the check that ends the fill of a unique index.
    CheckUnique(CheckStep),
    /// A step of a split.
    Split {
        /// The change.
        change: Box<SplitChange>,
        /// The procedure that sent it, and that procedure's step.
        by: (ProcedureId, u32),
    },
}

/// The commands about a region's output. They are a group because their entries start with one shared tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[expect(private_interfaces, reason = "only the engine reads the entries of a sink")]
pub enum OutputCommand {
    /// Closes or reopens a region of a view.
    Gate(Gate),
    /// Changes the state of a sink.
    Ship(Ship),
}

impl ViewChange {
    /// The entry for this change.
    pub fn by(self, by: ProcedureId) -> Command {
        Command::View { change: self, by }
    }
}

impl From<Gate> for Command {
    fn from(gate: Gate) -> Command {
        Command::Output(OutputCommand::Gate(gate))
    }
}

impl From<Ship> for Command {
    fn from(ship: Ship) -> Command {
        Command::Output(OutputCommand::Ship(ship))
    }
}

impl Command {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        // A buffer that grows would copy a large batch twice more.
        let mut bytes = Vec::with_capacity(postcard::serialized_size(self).expect("every command has an encoding"));
        postcard::to_extend(self, &mut bytes).expect("every command has an encoding");
        bytes.into()
    }

    /// The command that [`Command::encode`] wrote. An old one comes back as today's command with the same effect, if
    /// there is one. So a digest must take `bytes`, and not the result's encoding.
    pub fn decode(bytes: &Bytes) -> Result<Command, Error> {
        format::decode(bytes, "an entry of a region").map(legacy::upgraded)
    }
}

/// The outcome of a [`Command::Leg`]. It is the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegAnswer {
    /// The leg as it is now.
    Leg(Box<LegState>),
    /// Another attempt holds the leg.
    Deposed {
        /// Its epoch.
        epoch: u64,
    },
    /// There is no such leg (any more).
    Gone,
}

/// Encodes the outcome of [`Command::Leg`], [`Command::Advance`], [`Command::Fence`] or [`Command::Absorb`].
pub fn encode_answer<T: Serialize>(answer: &T) -> Bytes {
    postcard::to_vec(answer).expect("every answer has an encoding").into()
}

/// Decodes the output of [`encode_answer`].
pub fn decode_answer<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Error> {
    postcard::from_bytes(bytes)
        .map_err(|err| Error::Unknown { message: format!("the outcome of an entry is damaged: {err}") })
}

/// The outcome of any other command. It is the same on every replica.
pub type Outcome = Result<WriteAnswer, Error>;

/// The outcome as raft carries it.
pub fn encode_outcome(outcome: &Outcome) -> Bytes {
    postcard::to_vec(outcome).expect("every outcome has an encoding").into()
}

/// The outcome that [`encode_outcome`] wrote.
pub fn decode_outcome(bytes: &Bytes) -> Outcome {
    postcard::from_bytes(bytes)
        .map_err(|err| Error::Unknown { message: format!("the outcome of an entry is damaged: {err}") })?
}
