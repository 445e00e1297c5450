//! Procedures: changes that take several steps on several nodes, with all their progress in meta's log.
//!
//! ```text
//! create   Prepared -> ReplicasCreated -> GroupsFormed -> Published -> (ended: done)
//!              \______________\______________________> Undoing   -> (ended: failed)
//! drop     Unpublished -> Dropping -> (ended: done)
//! truncate Truncating  -> (ended: done)
//! alter    Altering    -> (ended: done)
//! index    Indexing    -> (ended: the index is ready; or failed, and an alter drops it)
//! split    Splitting   -> Altering -> (ended), see the module `split`
//! move     Making -> Joining -> Switching -> Leaving -> (ended: done)
//!              \         \____________\__> Retracting -> Withdrawing -> (ended: failed)
//!               \_________________________________________^
//! add      as a move, without Leaving
//! remove   as a move, from Switching
//! ```
//!
//! A statement is *decided* when its result is fixed. The client then gets its reply, and the rest runs in the
//! background, where a dead node delays no client.
//!
//! * A creation is decided at `Published` or `Undoing`.
//! * A drop is decided at `Dropping`, when no region has a majority or a lease. Until then an old route still works.
//!   A view does not wait for the leases of dead nodes, but the next owner of its name does.
//! * TRUNCATE and ALTER are decided at their end, and need only each region's leader. The catalog gets the new schema
//!   after all regions have it. An ALTER that adds an index then starts `Indexing`.
//! * A move is decided at `Leaving` or `Withdrawing`. It is aborted if its target refuses or dies, if the region has
//!   unexpected members, or if a step times out. If the new replica already votes, `Retracting` returns to `Switching`.
//!
//! This module is pure. [`Procedure::next`] gives the requests, [`Procedure::progress`] interprets the replies, and
//! [`Procedure::after`] gives the next state. Each state lists its *open* work. Every request is idempotent.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::command::{Progress, Reached, StatementId, Step};
use super::split::{SplitWork, Stage};
use super::view::{After, Doing, ViewWork};
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::region::IndexStatus;
use crate::protocol::{ProcedureRef, RegionRequest, Replacement, Request, Response};
use crate::types::{IndexId, NodeId, ProcedureId, RegionId, ReplicaId, Schema, TableId};

/// A procedure that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Procedure {
    /// Never reused.
    pub id: ProcedureId,
    /// Counts the entries that advanced it. An `Advance` must name the current value.
    pub step: u32,
    /// The term of the last leader that advanced it, or 0. Leaders of earlier terms are ignored.
    pub term: u64,
    /// The statement that started it. `None` if meta did.
    pub request: Option<StatementId>,
    /// The table that it is about.
    pub subject: Subject,
    /// Its progress.
    pub state: ProcedureState,
}

/// The table that a procedure works on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The whole definition. For a move it has the table's original schema, because the new replica may replay the log
    /// from its start.
    Whole(Box<TableDef>),
    /// Only the id and the name. A decided move needs no more, and may wait forever for a dead node.
    Named {
        /// Its id.
        id: TableId,
        /// Its name when the move was decided.
        name: String,
    },
}

/// A procedure's current step and its open work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcedureState {
    /// Create: ids are allocated. Replicas are being created.
    Prepared {
        /// Not yet made.
        open: BTreeSet<ReplicaId>,
    },
    /// Create: each region has a majority of its replicas. Groups are being formed.
    ReplicasCreated {
        /// Replicas that are made later, in the background.
        missing: BTreeSet<ReplicaId>,
        /// Not yet formed.
        open: BTreeSet<RegionId>,
    },
    /// Create: groups are formed. They are electing leaders.
    GroupsFormed {
        /// Replicas that are made later, in the background.
        missing: BTreeSet<ReplicaId>,
        /// No leader seen yet.
        open: BTreeSet<RegionId>,
    },
    /// Create: the table is in the catalog; missing replicas are being made.
    Published {
        /// Not yet made.
        open: BTreeSet<ReplicaId>,
    },
    /// Create: it cannot succeed. All its replicas are being dropped.
    Undoing {
        /// Why.
        error: Error,
        /// Not yet dropped.
        open: BTreeSet<ReplicaId>,
    },
    /// Drop: the table has left the catalog. Its replicas are being dropped, but a region may still have a majority.
    Unpublished {
        /// Not yet dropped.
        open: BTreeSet<ReplicaId>,
        /// All possible memberships of the regions: those in the catalog, and the results of moves in flight.
        members: Vec<BTreeSet<ReplicaId>>,
    },
    /// Drop: the table can no longer be read or written. The remaining replicas are being dropped.
    Dropping {
        /// Not yet dropped.
        open: BTreeSet<ReplicaId>,
    },
    /// Alter: the regions are applying the new schema.
    Altering {
        /// The schema that the table is going to have.
        schema: Box<Schema>,
        /// Not yet altered.
        open: BTreeSet<RegionId>,
    },
    /// Truncate: the regions are removing their rows.
    Truncating {
        /// Not yet empty.
        open: BTreeSet<RegionId>,
    },
    /// A step of a view's procedure.
    View(ViewWork),
    /// An index is being backfilled, by the leaders of the regions themselves.
    Indexing {
        /// The index.
        index: IndexId,
        /// Regions that have not reported completion.
        open: BTreeSet<RegionId>,
    },
    /// Move: the new replica is being made.
    Making(Move),
    /// Move: the new replica is being added as a learner.
    Joining(Move),
    /// Move: the learner catches up, then replaces the old replica as a voter.
    Switching(Move),
    /// Move: the old replica has left the group and is being dropped.
    Leaving(Move),
    /// Move: aborted. The learner is being removed.
    Retracting {
        /// The aborted move.
        of: Move,
        /// The cause.
        error: Error,
    },
    /// Move: aborted. The new replica is being dropped.
    Withdrawing {
        /// The aborted move.
        of: Move,
        /// The cause.
        error: Error,
    },
    /// A step of a split before its commit, or the drop of its siblings after an abort.
    Splitting(Box<SplitWork>),
}

/// The addition, removal or replacement of one replica of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The region.
    pub region: RegionId,
    /// Who joins, who leaves.
    pub change: Replacement,
}

/// A request that a procedure sends.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// What it is about.
    pub target: Target,
    /// The receiver.
    pub node: NodeId,
    /// The request.
    pub request: Request,
}

/// What an action is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// Making or dropping a replica.
    Replica(ReplicaId),
    /// Forming a region's group, finding its leader, or asking it to truncate, alter or change its members.
    Region(RegionId),
}

impl Subject {
    /// The table's id.
    pub fn id(&self) -> TableId {
        match self {
            Subject::Whole(table) => table.id,
            Subject::Named { id, .. } => *id,
        }
    }

    /// The table's name.
    pub fn name(&self) -> &str {
        match self {
            Subject::Whole(table) => &table.name,
            Subject::Named { name, .. } => name,
        }
    }

    /// The table's definition, if it is still kept.
    pub fn table(&self) -> Option<&TableDef> {
        match self {
            Subject::Whole(table) => Some(table),
            Subject::Named { .. } => None,
        }
    }

    /// The table's regions, or none if its definition is no longer kept.
    pub fn regions(&self) -> &[RegionDef] {
        self.table().map_or(&[], |table| &table.regions)
    }

    /// Keeps only the id and the name.
    pub(super) fn forget(&mut self) {
        *self = Subject::Named { id: self.id(), name: self.name().to_string() };
    }
}

/// What follows a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// The same step, with less open work.
    Same(ProcedureState),
    /// Another state.
    Entered(ProcedureState),
    /// The procedure is complete.
    Ended,
}

impl Procedure {
    /// The procedure's name in events, such as `create_table`.
    pub fn kind(&self) -> &'static str {
        let change = self.state.moves().map(|of| &of.change);
        match &self.state {
            _ if change.is_some_and(|change| change.leaving().is_none()) => "add_replica",
            _ if change.is_some_and(|change| change.joining().is_none()) => "remove_replica",
            ProcedureState::View(work) => work.kind(),
            ProcedureState::Splitting(_) => "split_table",
            ProcedureState::Indexing { .. } => "create_index",
            ProcedureState::Unpublished { .. } | ProcedureState::Dropping { .. } => {
                if self.subject.table().is_some_and(|table| table.view.is_some()) { "drop_view" } else { "drop_table" }
            }
            ProcedureState::Truncating { .. } => "truncate_table",
            ProcedureState::Altering { .. } => "alter_table",
            ProcedureState::Making(_)
            | ProcedureState::Joining(_)
            | ProcedureState::Switching(_)
            | ProcedureState::Leaving(_)
            | ProcedureState::Retracting { .. }
            | ProcedureState::Withdrawing { .. } => "move_replica",
            ProcedureState::Prepared { .. }
            | ProcedureState::ReplicasCreated { .. }
            | ProcedureState::GroupsFormed { .. }
            | ProcedureState::Published { .. }
            | ProcedureState::Undoing { .. } => "create_table",
        }
    }

    pub(super) fn reached(&self, step: Step) -> Reached {
        Reached { procedure: self.id, kind: self.kind().to_string(), step }
    }

    /// The table's definition. Panics for a decided move, which no longer has it.
    pub fn whole(&self) -> &TableDef {
        self.subject.table().expect("only a move forgets it")
    }

    /// The requests to send now, concurrently. Each further `attempt` tries another replica of a region.
    pub fn next(&self, term: u64, attempt: u32) -> Vec<Action> {
        let by = ProcedureRef { procedure: self.id, step: self.step, term };
        match &self.state {
            ProcedureState::View(work) => work.next(self.whole(), by, attempt),
            ProcedureState::Splitting(work) => work.next(self.whole(), by, attempt),
            ProcedureState::Prepared { open } | ProcedureState::Published { open } => {
                let Subject::Whole(table) = &self.subject else { return Vec::new() };
                self.of_replicas(open, |region, replica| {
                    let table = Box::new(table.of_region(region.id));
                    RegionRequest::CreateReplica { replica, table, by }.to(region.id)
                })
            }
            ProcedureState::ReplicasCreated { missing, open } => self.of_regions(open, missing, attempt, |region| {
                RegionRequest::InitGroup { members: region.replicas.clone() }.to(region.id)
            }),
            ProcedureState::GroupsFormed { missing, open } => {
                self.of_regions(open, missing, attempt, |region| Request::Status { region: Some(region.id) })
            }
            ProcedureState::Undoing { open, .. }
            | ProcedureState::Unpublished { open, .. }
            | ProcedureState::Dropping { open } => {
                self.of_replicas(open, |region, replica| RegionRequest::DropReplica { replica, by }.to(region.id))
            }
            ProcedureState::Altering { schema, open } => self.of_regions(open, &BTreeSet::new(), attempt, |region| {
                RegionRequest::Alter { by, schema: schema.clone() }.to(region.id)
            }),
            ProcedureState::Indexing { open, .. } => {
                // Only the leader can reply, and a client may be waiting, so ask all replicas at once.
                let regions = self.subject.regions().iter().filter(|region| open.contains(&region.id));
                let asked = |region: &RegionDef| {
                    let region_id = region.id;
                    let request = RegionRequest::Indexes.to(region_id);
                    let nodes: Vec<NodeId> = region.replicas.values().copied().collect();
                    let target = Target::Region(region_id);
                    nodes.into_iter().map(move |node| Action { target, node, request: request.clone() })
                };
                regions.flat_map(asked).collect()
            }
            ProcedureState::Truncating { open } => {
                // The first replica is often the leader. Each further attempt tries the next.
                self.of_regions(open, &BTreeSet::new(), attempt, |region| RegionRequest::Truncate { by }.to(region.id))
            }
            ProcedureState::Making(Move { region, change }) => {
                let Subject::Whole(table) = &self.subject else { return Vec::new() };
                let ((replica, node), table) = (change.joins, Box::new(table.of_region(*region)));
                let request = RegionRequest::CreateReplica { replica, table, by }.to(*region);
                vec![Action { target: Target::Replica(replica), node, request }]
            }
            ProcedureState::Joining(of) => self.of_members(of, |Move { region, change }| {
                RegionRequest::AddLearner { change: change.clone(), by }.to(*region)
            }),
            ProcedureState::Switching(of) => self.of_members(of, |Move { region, change }| {
                RegionRequest::ChangeMembers { change: change.clone(), by }.to(*region)
            }),
            ProcedureState::Retracting { of, .. } => self.of_members(of, |Move { region, change }| {
                RegionRequest::RemoveLearner { change: change.clone(), by }.to(*region)
            }),
            ProcedureState::Leaving(Move { region, change }) => {
                let (replica, node) = change.leaves;
                let request = RegionRequest::DropReplica { replica, by }.to(*region);
                vec![Action { target: Target::Replica(replica), node, request }]
            }
            ProcedureState::Withdrawing { of: Move { region, change }, .. } => {
                let (replica, node) = change.joins;
                let request = RegionRequest::DropReplica { replica, by }.to(*region);
                vec![Action { target: Target::Replica(replica), node, request }]
            }
        }
    }

    /// Interprets the replies to [`Procedure::next`]. `None` means no progress, and the caller retries.
    ///
    /// Timeouts, dead nodes and full disks are temporary. Only `Invalid`, which every retry would get too, aborts a
    /// procedure: an undecided creation, or a move whose new replica does not vote yet. A duplicate fails an index.
    pub fn progress(&self, answers: impl IntoIterator<Item = (Target, Result<Response>)>) -> Option<Progress> {
        if let Some(work) = self.state.split() {
            return work.progress(answers);
        }
        if let ProcedureState::View(work) = &self.state {
            let answers: Vec<(Target, Result<Response>)> = answers.into_iter().collect();
            if let Some(error) = work.refusal(&answers) {
                return Some(Progress::Refused(error));
            }
            let done = work.done(self.subject.id(), answers);
            return (!done.is_empty()).then_some(Progress::Regions(done));
        }

        let mut replicas = BTreeSet::new();
        let mut regions = BTreeSet::new();
        for (target, answer) in answers {
            match (&self.state, target, answer) {
                (ProcedureState::GroupsFormed { .. }, Target::Region(region), Ok(Response::Status(status)))
                    if status.iter().any(|replica| replica.region == region && replica.leader.is_some()) =>
                {
                    regions.insert(region);
                }
                (ProcedureState::GroupsFormed { .. }, ..) => {}
                (ProcedureState::Indexing { index, .. }, Target::Region(region), Ok(Response::Indexes(status))) => {
                    match status.into_iter().find(|one| one.index == *index) {
                        Some(IndexStatus { failure: Some(error), .. }) => return Some(Progress::Refused(error)),
                        Some(IndexStatus { is_complete: true, .. }) => _ = regions.insert(region),
                        _ => {}
                    }
                }
                (
                    ProcedureState::ReplicasCreated { .. }
                    | ProcedureState::Truncating { .. }
                    | ProcedureState::Altering { .. }
                    | ProcedureState::Joining(_)
                    | ProcedureState::Switching(_)
                    | ProcedureState::Retracting { .. },
                    Target::Region(region),
                    Ok(Response::Done),
                ) => {
                    regions.insert(region);
                }
                (_, Target::Replica(replica), Ok(Response::Done)) => {
                    replicas.insert(replica);
                }
                (
                    ProcedureState::Prepared { .. }
                    | ProcedureState::ReplicasCreated { .. }
                    | ProcedureState::Making(_),
                    _,
                    Err(error @ Error::Invalid { .. }),
                )
                | (ProcedureState::Retracting { .. }, _, Err(error @ Error::Invalid { code: Invalid::Request, .. })) => {
                    return Some(Progress::Refused(error));
                }
                // A confirmed leader has other members than the catalog. Only this move could change them, so abort.
                (
                    ProcedureState::Joining(_) | ProcedureState::Switching(_),
                    _,
                    Err(error @ Error::Invalid { code: Invalid::Mismatch, .. }),
                ) if self.state.can_be_given_up() => return Some(Progress::GivenUp(error)),
                _ => {}
            }
        }

        match (replicas.is_empty(), regions.is_empty()) {
            (false, _) => Some(Progress::Replicas(replicas)),
            (_, false) => Some(Progress::Regions(regions)),
            _ => None,
        }
    }

    /// The state after `progress`. Fails with `Invalid` if the current state does not expect it.
    pub fn after(&self, progress: Progress) -> Result<Next> {
        use ProcedureState as S;
        match self.state {
            S::Prepared { .. }
            | S::ReplicasCreated { .. }
            | S::GroupsFormed { .. }
            | S::Published { .. }
            | S::Undoing { .. } => self.after_in_creation(progress),
            S::Unpublished { .. } | S::Dropping { .. } => self.after_in_drop(progress),
            S::Truncating { .. } | S::Indexing { .. } | S::Altering { .. } | S::View(_) => {
                self.after_in_change(progress)
            }
            S::Making(_)
            | S::Joining(_)
            | S::Switching(_)
            | S::Leaving(_)
            | S::Retracting { .. }
            | S::Withdrawing { .. } => self.after_in_move(progress),
            // The state machine advances a split, because its steps change the catalog.
            S::Splitting(_) => Err(self.unexpected(progress)),
        }
    }

    fn after_in_creation(&self, progress: Progress) -> Result<Next> {
        Ok(match (&self.state, progress) {
            (ProcedureState::Prepared { open }, Progress::Replicas(made)) => {
                let open = closed(open, &made)?;
                match self.subject.regions().iter().all(|region| has_majority(region, &open)) {
                    true => Next::Entered(ProcedureState::ReplicasCreated { missing: open, open: self.regions() }),
                    false => Next::Same(ProcedureState::Prepared { open }),
                }
            }
            (ProcedureState::ReplicasCreated { missing, open }, Progress::Regions(formed)) => {
                let (missing, open) = (missing.clone(), closed(open, &formed)?);
                match open.is_empty() {
                    true => Next::Entered(ProcedureState::GroupsFormed { missing, open: self.regions() }),
                    false => Next::Same(ProcedureState::ReplicasCreated { missing, open }),
                }
            }
            (ProcedureState::GroupsFormed { missing, open }, Progress::Regions(led)) => {
                let (missing, open) = (missing.clone(), closed(open, &led)?);
                match open.is_empty() {
                    true => Next::Entered(ProcedureState::Published { open: missing }),
                    false => Next::Same(ProcedureState::GroupsFormed { missing, open }),
                }
            }
            (
                ProcedureState::Prepared { .. } | ProcedureState::ReplicasCreated { .. },
                Progress::Refused(error @ Error::Invalid { .. }),
            ) => Next::Entered(ProcedureState::Undoing { error, open: self.replicas() }),
            (ProcedureState::Published { open }, Progress::Replicas(made)) => {
                let open = closed(open, &made)?;
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Published { open }) }
            }
            (ProcedureState::Undoing { error, open }, Progress::Replicas(gone)) => {
                let (error, open) = (error.clone(), closed(open, &gone)?);
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Undoing { error, open }) }
            }
            (_, progress) => return Err(self.unexpected(progress)),
        })
    }

    fn after_in_drop(&self, progress: Progress) -> Result<Next> {
        Ok(match (&self.state, progress) {
            (ProcedureState::Unpublished { open, members }, Progress::Replicas(gone)) => {
                let open = closed(open, &gone)?;
                let has_majority =
                    |members: &BTreeSet<ReplicaId>| members.intersection(&open).count() > members.len() / 2;
                match members.iter().any(has_majority) {
                    true => Next::Same(ProcedureState::Unpublished { open, members: members.clone() }),
                    false => Next::Entered(ProcedureState::Dropping { open }),
                }
            }
            (ProcedureState::Unpublished { open, .. }, Progress::GivenUp(_)) if self.whole().view.is_some() => {
                Next::Entered(ProcedureState::Dropping { open: open.clone() })
            }
            (ProcedureState::Dropping { open }, Progress::Replicas(gone)) => {
                let open = closed(open, &gone)?;
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Dropping { open }) }
            }
            (_, progress) => return Err(self.unexpected(progress)),
        })
    }

    /// For the changes to an existing table or view.
    fn after_in_change(&self, progress: Progress) -> Result<Next> {
        Ok(match (&self.state, progress) {
            (ProcedureState::Truncating { open }, Progress::Regions(empty)) => {
                let open = closed(open, &empty)?;
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Truncating { open }) }
            }
            (ProcedureState::Indexing { index, open }, Progress::Regions(through)) => {
                let (index, open) = (*index, closed(open, &through)?);
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Indexing { index, open }) }
            }
            (ProcedureState::Altering { schema, open }, Progress::Regions(altered)) => {
                let (schema, open) = (schema.clone(), closed(open, &altered)?);
                if open.is_empty() { Next::Ended } else { Next::Same(ProcedureState::Altering { schema, open }) }
            }
            (ProcedureState::View(work), Progress::Regions(done)) => {
                closed(&work.open, &done)?;
                match work.after(self.whole(), &done) {
                    After::Goes(next) if next.doing == work.doing => Next::Same(ProcedureState::View(next)),
                    After::Goes(next) => Next::Entered(ProcedureState::View(next)),
                    After::Drops => Next::Entered(ProcedureState::Dropping { open: self.replicas() }),
                    After::Ends => Next::Ended,
                }
            }
            (_, progress) => return Err(self.unexpected(progress)),
        })
    }

    fn after_in_move(&self, progress: Progress) -> Result<Next> {
        Ok(match (&self.state, progress) {
            (ProcedureState::Making(of), Progress::Replicas(made)) => {
                closed(&[of.change.joins.0].into(), &made)?;
                Next::Entered(ProcedureState::Joining(of.clone()))
            }
            (ProcedureState::Making(of), Progress::Refused(error) | Progress::GivenUp(error)) => {
                Next::Entered(ProcedureState::Withdrawing { of: of.clone(), error })
            }
            (ProcedureState::Joining(of), Progress::Regions(joined)) => {
                closed(&[of.region].into(), &joined)?;
                Next::Entered(ProcedureState::Switching(of.clone()))
            }
            (ProcedureState::Switching(of), Progress::Regions(switched)) => {
                closed(&[of.region].into(), &switched)?;
                Next::Entered(ProcedureState::Leaving(of.clone()))
            }
            (ProcedureState::Joining(of) | ProcedureState::Switching(of), Progress::GivenUp(error))
                if self.state.can_be_given_up() =>
            {
                Next::Entered(ProcedureState::Retracting { of: of.clone(), error })
            }
            (ProcedureState::Retracting { of, error }, Progress::Regions(retracted)) => {
                closed(&[of.region].into(), &retracted)?;
                Next::Entered(ProcedureState::Withdrawing { of: of.clone(), error: error.clone() })
            }
            // The new replica already votes, so the move can only go forward.
            (ProcedureState::Retracting { of, .. }, Progress::Refused(_)) => {
                Next::Entered(ProcedureState::Switching(of.clone()))
            }
            (ProcedureState::Leaving(of), Progress::Replicas(gone)) => {
                closed(&[of.change.leaves.0].into(), &gone)?;
                Next::Ended
            }
            (ProcedureState::Withdrawing { of, .. }, Progress::Replicas(gone)) => {
                closed(&[of.change.joins.0].into(), &gone)?;
                Next::Ended
            }
            (_, progress) => return Err(self.unexpected(progress)),
        })
    }

    fn unexpected(&self, progress: Progress) -> Error {
        let report = match progress {
            Progress::Replicas(_) => "progress of replicas".to_string(),
            Progress::Regions(_) => "progress of regions".to_string(),
            Progress::Refused(err) => format!("a refusal: {err}"),
            Progress::GivenUp(err) => format!("an abort: {err}"),
        };
        let message = format!("procedure {} at {} does not expect {report}", self.id, self.state.step().name());
        Error::invalid(Invalid::Request, message)
    }

    /// All replicas of the table.
    pub fn replicas(&self) -> BTreeSet<ReplicaId> {
        self.subject.regions().iter().flat_map(|region| region.replicas.keys().copied()).collect()
    }

    /// All regions of the table.
    pub fn regions(&self) -> BTreeSet<RegionId> {
        self.subject.regions().iter().map(|region| region.id).collect()
    }

    /// One action for each node of the region, including the new one. Only the leader acts on it. All are asked at
    /// once, because the leader is polled many times while the new replica catches up.
    fn of_members(&self, of: &Move, request: impl Fn(&Move) -> Request) -> Vec<Action> {
        let members = self.subject.regions().iter().filter(|region| region.id == of.region);
        let nodes = members
            .flat_map(|region| region.replicas.values().copied())
            .chain(of.change.joining().map(|(_, node)| node));
        let nodes: BTreeSet<NodeId> = nodes.collect();
        nodes.into_iter().map(|node| Action { target: Target::Region(of.region), node, request: request(of) }).collect()
    }

    /// One action for each replica of `open`, at its node.
    fn of_replicas(
        &self,
        open: &BTreeSet<ReplicaId>,
        request: impl Fn(&RegionDef, ReplicaId) -> Request,
    ) -> Vec<Action> {
        let placed: BTreeMap<ReplicaId, (&RegionDef, NodeId)> = self
            .subject
            .regions()
            .iter()
            .flat_map(|region| region.replicas.iter().map(move |(replica, node)| (*replica, (region, *node))))
            .collect();
        let action = |replica: &ReplicaId| {
            let (region, node) = placed.get(replica)?;
            Some(Action { target: Target::Replica(*replica), node: *node, request: request(region, *replica) })
        };
        open.iter().filter_map(action).collect()
    }

    /// One action for each open region. Successive attempts rotate through its existing replicas.
    fn of_regions(
        &self,
        open: &BTreeSet<RegionId>,
        missing: &BTreeSet<ReplicaId>,
        attempt: u32,
        request: impl Fn(&RegionDef) -> Request,
    ) -> Vec<Action> {
        let action = |region: &RegionDef| {
            let nodes: Vec<NodeId> =
                region.replicas.iter().filter(|(id, _)| !missing.contains(id)).map(|(_, node)| *node).collect();
            let node = *nodes.get(attempt as usize % nodes.len().max(1))?;
            Some(Action { target: Target::Region(region.id), node, request: request(region) })
        };
        self.subject.regions().iter().filter(|region| open.contains(&region.id)).filter_map(action).collect()
    }
}

impl ProcedureState {
    /// The step that is recorded when this state is entered.
    pub fn step(&self) -> Step {
        match self {
            ProcedureState::Prepared { .. } => Step::Prepared,
            ProcedureState::ReplicasCreated { .. } => Step::ReplicasCreated,
            ProcedureState::GroupsFormed { .. } => Step::GroupsFormed,
            ProcedureState::Published { .. } => Step::Published,
            ProcedureState::Undoing { .. } => Step::Undoing,
            ProcedureState::Unpublished { .. } => Step::Unpublished,
            ProcedureState::Dropping { .. } => Step::Dropping,
            ProcedureState::Truncating { .. } => Step::Truncating,
            ProcedureState::Altering { .. } => Step::Altering,
            ProcedureState::View(work) => work.step(),
            ProcedureState::Splitting(work) => work.step(),
            ProcedureState::Indexing { .. } => Step::Indexing,
            ProcedureState::Making(_) => Step::Making,
            ProcedureState::Joining(_) => Step::Joining,
            ProcedureState::Switching(_) => Step::Switching,
            ProcedureState::Leaving(_) => Step::Leaving,
            ProcedureState::Retracting { .. } => Step::Retracting,
            ProcedureState::Withdrawing { .. } => Step::Withdrawing,
        }
    }

    /// The step that is recorded when the procedure ends in this state.
    pub fn end(&self) -> Step {
        match self {
            ProcedureState::Undoing { .. } | ProcedureState::Withdrawing { .. } | ProcedureState::Splitting(_) => {
                Step::Failed
            }
            _ => Step::Done,
        }
    }

    /// Whether the statement's result is fixed.
    pub fn is_decided(&self) -> bool {
        match self {
            ProcedureState::View(work) => !matches!(work.doing, Doing::Controlling { .. }),
            ProcedureState::Prepared { .. }
            | ProcedureState::ReplicasCreated { .. }
            | ProcedureState::GroupsFormed { .. }
            | ProcedureState::Unpublished { .. }
            | ProcedureState::Truncating { .. }
            | ProcedureState::Altering { .. }
            | ProcedureState::Making(_)
            | ProcedureState::Joining(_)
            | ProcedureState::Switching(_)
            | ProcedureState::Retracting { .. } => false,
            ProcedureState::Published { .. }
            | ProcedureState::Undoing { .. }
            | ProcedureState::Dropping { .. }
            | ProcedureState::Indexing { .. }
            | ProcedureState::Splitting(_)
            | ProcedureState::Leaving(_)
            | ProcedureState::Withdrawing { .. } => true,
        }
    }

    /// Whether a timeout may abort this step.
    pub(crate) fn can_be_given_up(&self) -> bool {
        matches!(self, ProcedureState::Making(_) | ProcedureState::Joining(_) | ProcedureState::Switching(_))
    }

    /// Why the procedure was aborted, if it was.
    pub fn error(&self) -> Option<&Error> {
        match self {
            ProcedureState::Undoing { error, .. }
            | ProcedureState::Retracting { error, .. }
            | ProcedureState::Withdrawing { error, .. } => Some(error),
            _ => None,
        }
    }

    /// Whether it truncates, alters or splits a table, or controls a fill. These exclude each other.
    pub(crate) fn is_of_rows(&self) -> bool {
        let controls = matches!(self, ProcedureState::View(work) if matches!(work.doing, Doing::Controlling { .. }));
        let splits = self.split().is_some_and(|work| work.stage != Stage::Discarding);
        controls || splits || matches!(self, ProcedureState::Truncating { .. } | ProcedureState::Altering { .. })
    }

    /// Whether it creates a table that is not published yet.
    pub fn is_creating(&self) -> bool {
        matches!(
            self,
            ProcedureState::Prepared { .. }
                | ProcedureState::ReplicasCreated { .. }
                | ProcedureState::GroupsFormed { .. }
        )
    }

    /// The split, if the procedure is one.
    pub fn split(&self) -> Option<&SplitWork> {
        if let ProcedureState::Splitting(work) = self { Some(work) } else { None }
    }

    /// The move, if the procedure is one.
    pub fn moves(&self) -> Option<&Move> {
        match self {
            ProcedureState::Making(of)
            | ProcedureState::Joining(of)
            | ProcedureState::Switching(of)
            | ProcedureState::Leaving(of)
            | ProcedureState::Retracting { of, .. }
            | ProcedureState::Withdrawing { of, .. } => Some(of),
            _ => None,
        }
    }

    /// The number of open replicas and regions. At zero the procedure is complete.
    pub fn open(&self) -> usize {
        match self {
            ProcedureState::Prepared { open }
            | ProcedureState::Published { open }
            | ProcedureState::Undoing { open, .. }
            | ProcedureState::Unpublished { open, .. }
            | ProcedureState::Dropping { open } => open.len(),
            ProcedureState::ReplicasCreated { missing, open } | ProcedureState::GroupsFormed { missing, open } => {
                missing.len() + open.len()
            }
            ProcedureState::Truncating { open }
            | ProcedureState::Altering { open, .. }
            | ProcedureState::Indexing { open, .. } => open.len(),
            ProcedureState::View(work) => work.open.len(),
            ProcedureState::Splitting(work) => work.open.len() + work.open_replicas.len(),
            ProcedureState::Leaving(of) if of.change.leaving().is_none() => 0,
            ProcedureState::Withdrawing { of, .. } if of.change.joining().is_none() => 0,
            ProcedureState::Making(_)
            | ProcedureState::Joining(_)
            | ProcedureState::Switching(_)
            | ProcedureState::Leaving(_)
            | ProcedureState::Retracting { .. }
            | ProcedureState::Withdrawing { .. } => 1,
        }
    }
}

/// `open` without `done`. Fails with `Invalid` if that removes nothing.
fn closed<T: Ord + Copy>(open: &BTreeSet<T>, done: &BTreeSet<T>) -> Result<BTreeSet<T>> {
    let left: BTreeSet<T> = open.difference(done).copied().collect();
    match left.len() < open.len() {
        true => Ok(left),
        false => Err(Error::invalid(Invalid::Request, "nothing of what is said to be done was open")),
    }
}

/// Whether a majority of the region's replicas exists.
fn has_majority(region: &RegionDef, missing: &BTreeSet<ReplicaId>) -> bool {
    let made = region.replicas.keys().filter(|replica| !missing.contains(replica)).count();
    made > region.replicas.len() / 2
}
