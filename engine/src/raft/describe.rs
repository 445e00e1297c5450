//! Raft's messages in words, for an observer of the network.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use super::network::decode;
use super::snapshot::{Piece, Progress};
use super::types::{Appended, RaftLogId, Types, log_id, vote};
use crate::error::Result;
use crate::protocol::RaftVerb;

/// The sender's term, and the other fields of a request as `name=value`.
pub fn describe_request(verb: RaftVerb, message: &Bytes) -> Result<(u64, String)> {
    Ok(match verb {
        RaftVerb::Append => {
            let request: AppendEntriesRequest<Types> = decode(message)?;
            let after = entry(request.prev_log_id.as_ref());
            let commit = entry(request.leader_commit.as_ref());
            (vote(&request.vote).term, format!("entries={} after={after} commit={commit}", request.entries.len()))
        }
        RaftVerb::Vote | RaftVerb::PreVote => {
            let request: VoteRequest<Types> = decode(message)?;
            (vote(&request.vote).term, format!("last={}", entry(request.last_log_id.as_ref())))
        }
        RaftVerb::Transfer => {
            let request: TransferLeaderRequest<Types> = decode(message)?;
            (vote(request.from_leader()).term, format!("successor=r{}", request.to_node_id()))
        }
        RaftVerb::Snapshot => {
            let (transfer, piece) = match decode(message)? {
                Piece::Begin { transfer, .. } => (transfer, "begin".to_string()),
                Piece::Chunk { transfer, file, offset, .. } => (transfer, format!("file={file} offset={offset}")),
                Piece::End { transfer } => (transfer, "end".to_string()),
            };
            (transfer.vote.term, format!("last={} {piece}", transfer.last))
        }
    })
}

/// The result that a response reports.
pub fn describe_response(verb: RaftVerb, message: &Bytes) -> Result<String> {
    Ok(match verb {
        RaftVerb::Append => match decode(message)? {
            Appended::Upto(_) => "ok".to_string(),
            Appended::HigherVote(higher) => format!("refused vote={}", vote(&higher)),
            Appended::Conflict(..) => "conflict".to_string(),
        },
        RaftVerb::Vote | RaftVerb::PreVote => match decode::<VoteResponse<Types>>(message)? {
            response if response.vote_granted => "granted".to_string(),
            response => format!("refused vote={}", vote(&response.vote)),
        },
        RaftVerb::Transfer => "received".to_string(),
        RaftVerb::Snapshot => match decode(message)? {
            Progress::Next => "ok".to_string(),
            Progress::Installed(_) => "installed".to_string(),
        },
    })
}

fn entry(id: Option<&RaftLogId>) -> String {
    id.map_or_else(|| "none".to_string(), |id| log_id(id).to_string())
}
