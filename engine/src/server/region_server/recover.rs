//! Handles the requests of `ADMIN RECOVER`. None of them needs a leader.

use std::time::Duration;

use seedbed_io::runtime::timeout;

use super::{RegionServer, Replica, State};
use crate::catalog::{ClusterChange, Findings, Traces};
use crate::error::{Error, Result};
use crate::meta::{Command, first_doubtful};
use crate::protocol::inventory::{Inventory, OpenReplica};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::split::SplitChange;
use crate::protocol::{Request, Response};
use crate::types::{LogId, NodeId, RegionId, ReplicaId, SessionId};

impl RegionServer {
    pub(in crate::server) async fn inventory(&self) -> Result<Inventory> {
        // In one step, so that a replica that is being reopened is on one of the lists.
        let (open, mut inventory) = {
            // A lost leader of meta may have asked for replicas that are still being created or dropped.
            let _changing = self.changing.lock().await;
            let replicas = self.replicas();
            let lost = replicas.watch_lost().borrow().clone();
            let mut closed = replicas.closed();
            closed.retain(|replica, _| !lost.contains(replica));
            let (first, recovering) = (self.identity.first, replicas.recovering());
            let traces = Traces { lost, ..Traces::default() };
            (replicas.open(), Inventory { first, open: Vec::new(), closed, recovering, traces })
        };
        for replica in open {
            let mut status = self.status_of(&replica);
            if status.region == RegionId::META {
                // A preview promises the applied entries, so their commit must outlast a crash. A bad disk still
                // answers.
                let within = Duration::from_millis(self.context.options.rpc_timeout_ms / 4);
                let _ = timeout(within, replica.group.log().append(Vec::new())).await;
            }
            match replica.add_traces(&mut inventory.traces).await {
                Err(Error::Damaged { file, .. }) => status.damaged = Some(file),
                other => other?,
            }
            inventory.open.push(OpenReplica { status, last: replica.group.last_entry() });
        }
        Ok(inventory)
    }

    /// Makes a replica the only voter of its region, for the recovery that has found `surveyed` as its last entry.
    pub(in crate::server) async fn recover(
        &self,
        id: ReplicaId,
        surveyed: LogId,
        findings: Option<Box<Findings>>,
        split: Option<Box<SplitChange>>,
    ) -> Result<()> {
        let replica = self.replica(id)?;
        let mut traces = Traces::default();
        replica.add_traces(&mut traces).await?;
        let first = match (&replica.state, findings) {
            (State::Region(region), _) => region.first_entries(&traces.feeders.into_keys().collect(), split),
            // Meta applies the findings before any statement, which could reuse a lost id.
            (State::Meta(_), Some(findings)) => {
                let change = ClusterChange::Recovery { findings, seen_roster: self.lease.version() };
                vec![Command::ChangeCluster { change, request: (SessionId(0), 0) }.at(self.clock.now()).encode()]
            }
            (State::Meta(_), None) => Vec::new(),
        };
        let doubted = replica.first_doubtful().await?;
        replica.group.become_sole_voter(self.identity.node, surveyed, doubted, first).await
    }

    /// Purges the first entry of a replica that has flushed it. A new peer then gets a snapshot, and replays nothing.
    pub(in crate::server) async fn purge_first_entry(&self, id: ReplicaId) -> Result<()> {
        self.replica(id)?.group.purge(0).await.map(drop)
    }

    /// The tables that this node's replica of meta has applied.
    pub(in crate::server) fn local_tables(&self) -> Result<MetaAnswer> {
        let tables = match &self.of_region(RegionId::META)?.state {
            State::Meta(meta) => meta.inspect(&MetaRequest::Tables),
            State::Region(_) => None,
        };
        tables.ok_or(Error::RegionNotFound { region: RegionId::META })
    }

    pub(in crate::server) async fn relay_status(&self, node: NodeId, within: Duration) -> Result<Response> {
        let answer = self.context.router.call(node, Request::Status { region: None }, within / 2).await;
        Ok(answer.unwrap_or(Response::Status(Vec::new())))
    }
}

impl Replica {
    /// The first entry of meta that a recovery must not commit.
    async fn first_doubtful(&self) -> Result<Option<LogId>> {
        let State::Meta(meta) = &self.state else { return Ok(None) };
        let (applied, state) = meta.applied();
        let mut tail = Vec::new();
        self.group.commands_after(applied, |id, entry| tail.push((id, entry.clone()))).await?;
        first_doubtful(state, &tail, self.group.log().state().committed)
    }

    async fn add_traces(&self, traces: &mut Traces) -> Result<()> {
        let State::Region(region) = &self.state else { return Ok(()) };
        let applied = region.status().applied;
        region.add_traces(traces);
        self.group.commands_after(applied, |_, entry| region.add_traces_of(entry, traces)).await
    }
}
