//! The procedure that splits each region of a hashed table in two.
//!
//! Region `r` of `n` is the *parent*. It stays, and gets the *sibling* `r + n`.
//!
//! ```text
//! Making -> Forming -> Adopting -> Attaching -> Copying -> Sealing -> commit -> (an ALTER: parents shed, siblings open)
//!                                      ^___________|__________|
//!                                        a control, or a timeout
//! before the commit:  abort -> (an ALTER: parents stop), and Discarding
//! ```
//!
//! 1. **Making, Forming.** All replicas of the siblings are created, with the table's original schema.
//! 2. **Adopting.** Each sibling logs the current schema, and expects the batches of its parent.
//! 3. **Attaching.** Each parent gets a leg whose only target is its sibling. This *copy* is a [fill](crate::fill).
//! 4. **Copying.** Meta polls until each copy is live and keeps up.
//! 5. **Sealing.** Each parent stops its reads and writes. Its sibling gets the last rows, the ingested files and the legs
//!    of views. If that takes too long, the catalog gets a new schema version with the old rule, and step 3 unseals.
//! 6. **Commit.** The catalog gets the siblings, and a schema version that has their number. From here on the procedure
//!    is a plain ALTER, which a recovery repeats like any other. Each region serves as soon as it has applied that.
//!
//! This module is pure. Not here: the commit and the abort (`state::splits`), and a region's side (`region::split`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::command::{Progress, Step};
use super::procedure::{Action, Target};
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::split::SplitChange;
use crate::protocol::{ProcedureRef, RegionRequest, Request, Response};
use crate::types::{NodeId, RegionId, ReplicaId, Schema};

/// The state of a split before its commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitWork {
    /// The new regions, in the order of their parents.
    pub siblings: Vec<RegionDef>,
    /// The schema that the table was created with.
    pub origin: Box<Schema>,
    /// The current step.
    pub stage: Stage,
    /// The regions that have not completed it.
    pub open: BTreeSet<RegionId>,
    /// The replicas that have not completed it.
    pub open_replicas: BTreeSet<ReplicaId>,
    /// Whether the copy is paused.
    pub is_paused: bool,
    /// The most rows per second that the copy reads from each region.
    pub rate_limit: Option<u64>,
    /// The number of seals that have timed out.
    pub timeouts: u32,
}

/// A step of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The replicas of the siblings are being created.
    Making,
    /// Their groups are being formed.
    Forming,
    /// The siblings are preparing for the copy.
    Adopting,
    /// The parents are starting the copy, applying its settings, or ending a seal.
    Attaching,
    /// The parents are copying their rows.
    Copying,
    /// The parents stop, and the siblings catch up.
    Sealing,
    /// The split was aborted, and the replicas of the siblings are being dropped.
    Discarding,
}

impl SplitWork {
    /// The state at the start of `stage`.
    pub(super) fn begin(&self, table: &TableDef, stage: Stage) -> SplitWork {
        let ids = |regions: &[RegionDef]| regions.iter().map(|def| def.id).collect();
        let (open, open_replicas) = match stage {
            Stage::Making | Stage::Discarding => {
                (BTreeSet::new(), self.replicas().map(|(replica, _)| *replica).collect())
            }
            Stage::Forming | Stage::Adopting => (ids(&self.siblings), BTreeSet::new()),
            Stage::Attaching | Stage::Copying | Stage::Sealing => (ids(&table.regions), BTreeSet::new()),
        };
        SplitWork { stage, open, open_replicas, ..self.clone() }
    }

    /// The replicas of all siblings.
    pub fn replicas(&self) -> impl Iterator<Item = (&ReplicaId, &NodeId)> {
        self.siblings.iter().flat_map(|def| &def.replicas)
    }

    /// The requests for the open work. Only a leader acts on a step, so all replicas of a region are asked at once.
    pub(super) fn next(&self, table: &TableDef, by: ProcedureRef, attempt: u32) -> Vec<Action> {
        let mut actions = Vec::new();
        for (parent, sibling) in table.regions.iter().zip(&self.siblings) {
            for (&replica, &node) in sibling.replicas.iter().filter(|(id, _)| self.open_replicas.contains(id)) {
                let request = if self.stage == Stage::Making {
                    let (schema, regions) = (Schema::clone(&self.origin), vec![sibling.clone()]);
                    let table = Box::new(TableDef { schema, regions, ..table.of_region(sibling.id) });
                    RegionRequest::CreateReplica { replica, table, by }
                } else {
                    RegionRequest::DropReplica { replica, by }
                };
                actions.push(Action { target: Target::Replica(replica), node, request: request.to(sibling.id) });
            }

            let Some(region) = [parent, sibling].into_iter().find(|def| self.open.contains(&def.id)) else { continue };
            let request = self.request(table, (parent, sibling), by).to(region.id);
            let nodes = region.replicas.values().enumerate();
            let asked =
                nodes.filter(|(at, _)| self.stage != Stage::Forming || *at == attempt as usize % region.replicas.len());
            let action =
                |node, request: &Request| Action { target: Target::Region(region.id), node, request: request.clone() };
            actions.extend(asked.map(|(_, node)| action(*node, &request)));
        }
        actions
    }

    fn request(
        &self,
        table: &TableDef,
        (parent, sibling): (&RegionDef, &RegionDef),
        by: ProcedureRef,
    ) -> RegionRequest {
        let (schema, regions) = (Box::new(table.schema.clone()), 2 * self.siblings.len() as u32);
        let change = match self.stage {
            Stage::Making | Stage::Discarding => unreachable!("these steps concern replicas"),
            Stage::Forming => return RegionRequest::InitGroup { members: sibling.replicas.clone() },
            Stage::Adopting => SplitChange::Adopt { schema, regions, parent: parent.clone() },
            Stage::Attaching => SplitChange::Copy {
                schema,
                partition: table.partition.hashed_into(regions),
                sibling: sibling.clone(),
                is_paused: self.is_paused,
                rate_limit: self.rate_limit,
            },
            Stage::Copying => return RegionRequest::RehearseSplit { by },
            Stage::Sealing => SplitChange::Seal { version: schema.version },
        };
        RegionRequest::Split { change: Box::new(change), by }
    }

    /// Interprets the replies. A failed copy, or a node that refuses a replica, aborts the split.
    pub(super) fn progress(&self, answers: impl IntoIterator<Item = (Target, Result<Response>)>) -> Option<Progress> {
        let (mut replicas, mut regions) = (BTreeSet::new(), BTreeSet::new());
        for answer in answers {
            match answer {
                (Target::Replica(replica), Ok(Response::Done)) => _ = replicas.insert(replica),
                (Target::Region(region), Ok(Response::Done)) => _ = regions.insert(region),
                (_, Err(error @ Error::Invalid { code, .. }))
                    if code == Invalid::SplitFailed || self.stage == Stage::Making =>
                {
                    return Some(Progress::Refused(error));
                }
                _ => {}
            }
        }
        let of_regions = (!regions.is_empty()).then_some(Progress::Regions(regions));
        (!replicas.is_empty()).then_some(Progress::Replicas(replicas)).or(of_regions)
    }

    /// The step after the current one. None: the procedure ends, or commits.
    pub(super) fn next_stage(&self) -> Option<Stage> {
        match self.stage {
            Stage::Making => Some(Stage::Forming),
            Stage::Forming => Some(Stage::Adopting),
            Stage::Adopting => Some(Stage::Attaching),
            Stage::Attaching => Some(Stage::Copying),
            Stage::Copying => Some(Stage::Sealing),
            Stage::Sealing | Stage::Discarding => None,
        }
    }

    pub(super) fn step(&self) -> Step {
        match self.stage {
            Stage::Making => Step::Prepared,
            Stage::Forming => Step::ReplicasCreated,
            Stage::Adopting => Step::Beginning,
            Stage::Attaching => Step::Attaching,
            Stage::Copying => Step::Filling,
            Stage::Sealing => Step::Sealing,
            Stage::Discarding => Step::Dropping,
        }
    }
}
