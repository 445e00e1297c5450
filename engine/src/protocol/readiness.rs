//! The question whether a node is ready, so that the next one may stop. `server::readiness` answers it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::cluster::Trouble;
use crate::error::Error;
use crate::types::{NodeId, RegionId, ReplicaId};

/// The regions in which the catalog gives a node a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub(crate) regions: Vec<AssignedRegion>,
    /// The nodes that are silent or have a sick disk. It is empty if that describes half of meta's own nodes, because
    /// meta's leader may then be the one that is cut off.
    pub(crate) troubles: BTreeMap<NodeId, Trouble>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignedRegion {
    pub id: RegionId,
    /// As in "region 0 of orders".
    pub name: String,
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// Those of them that will never run again.
    pub lost: BTreeSet<ReplicaId>,
}

/// Why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unready(pub(crate) Reason);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reason {
    /// With the error of its last attempt, if one has failed.
    Opening(Option<String>),
    Draining,
    SickDisk,
    NoAssignment(Error),
    /// It can call its peers, and none of them calls it.
    Unreachable,
    /// The first replica that is not ready, and the number of the others.
    Replica {
        region: String,
        wait: Wait,
        others: u64,
    },
}

/// What one replica waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wait {
    /// It is lost, and meta can replace it.
    Rebuild,
    /// It is lost, and so is its region's majority.
    Recovery,
    Opening,
    Vote,
    /// Most replicas of the region have not reported their state.
    Majority,
    Leader,
    /// The leader runs on this node, and has not reached the replica.
    Contact(NodeId),
    /// It has yet to apply this many entries.
    Entries(u64),
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Reason::Opening(None) => f.write_str("it is opening its store"),
            Reason::Opening(Some(failure)) => write!(f, "it is opening its store (last: {failure})"),
            Reason::Draining => f.write_str("it is shutting down"),
            Reason::SickDisk => f.write_str("its disk hangs or fails"),
            Reason::NoAssignment(err) => write!(f, "meta has not told it which replicas it must have: {err}"),
            Reason::Unreachable => f.write_str("it reaches its peers, but none of them reaches it"),
            Reason::Replica { region, wait, others: 0 } => write!(f, "its replica of {region} {wait}"),
            Reason::Replica { region, wait, others } => {
                write!(f, "its replica of {region} {wait} ({} of its replicas are not ready)", others + 1)
            }
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Rebuild => f.write_str("is lost, and is not rebuilt yet"),
            Wait::Recovery => f.write_str("is lost with the region's majority, and needs ADMIN RECOVER"),
            Wait::Opening => f.write_str("does not run"),
            Wait::Vote => f.write_str("has no vote"),
            Wait::Majority => f.write_str("has no answer from a majority of the region"),
            Wait::Leader => f.write_str("has no leader that answers"),
            Wait::Contact(leader) => write!(f, "has not been reached by its leader on {leader}"),
            Wait::Entries(entries) => write!(f, "is {entries} entries behind"),
        }
    }
}
