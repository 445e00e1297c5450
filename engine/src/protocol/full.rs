//! The successor of [`Request`], whose variants are frozen. It travels as the message of a [`Request::Beat`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Request;
use crate::error::{Error, Invalid, Result};
use crate::types::{ProcedureId, RegionId, ReplicaId};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FullRequest {
    /// The claims of a node's leaders. The answer is `Raft`.
    Beat(Bytes),
    /// Reads all files of the replica, once for each procedure. The answer is `Done` if they are intact.
    Verify { replica: ReplicaId, by: ProcedureId },
    /// The answer is `ReadIndex`, with the last entry in the replica's log.
    LastEntry(ReplicaId),
    /// Makes the replica the only member of its group, without the consent of a majority. The answer is `Done`.
    Recover(ReplicaId),
    /// To the leader of a view's region. The answer is `Done`.
    Gate { region: RegionId, gate: Gate },
}

/// Whether a region of a view refuses new reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gate {
    /// The step of the switch that asks for it. A later step has a greater id.
    pub step: ProcedureId,
    pub is_closed: bool,
}

impl FullRequest {
    pub fn decode(message: &Bytes) -> Result<FullRequest> {
        postcard::from_bytes(message)
            .map_err(|err| Error::invalid(Invalid::Request, format!("an unknown request: {err}")))
    }
}

impl From<FullRequest> for Request {
    fn from(request: FullRequest) -> Request {
        Request::Beat { message: postcard::to_allocvec(&request).expect("every message has an encoding").into() }
    }
}
