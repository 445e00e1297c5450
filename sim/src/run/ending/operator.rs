//! What an operator does at the calm, if the faults have left a cluster that no engine could bring back.
//!
//! | the disks show | the remedy |
//! |---|---|
//! | A change, a fill or a replica has no room on any node. | Enlarge the disks. |
//! | A region has no intact majority. | `ADMIN RECOVER`, which loses the entries that no survivor has |
//! | A region has no intact and current replica. | Delete its damaged replicas, and recover it, as an empty region if need be. |
//! | A statement has closed a replica. | Open it. |
//! | A fill is paused, and `outlast` or a fault may have cut off the step that resumes it. | Resume it. |
//!
//! The engine first gets its usual time to converge, unless only an operator can help. So a remedy changes no run that
//! would pass without it. The oracles follow each loss (`hub::losses`), and the account names each remedy and
//! counts the rows that it gives up.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::Error;
use engine::error::Invalid;
use engine::types::{NodeId, RegionId};
use futures::future::join_all;

use super::{ASK, Finale};
use crate::oracle::LIVENESS;
use crate::oracle::owed::{Group, Replica, World};
use crate::oracle::remedy::{self, Remedy};
use crate::outcome::account::Demand;
use crate::run::calm;
use crate::run::clients::quoted;
use crate::run::deadline::{ATTEMPT, Deadline};
use crate::run::hub::now;
use crate::run::steps::{Failed, failed};

const OPERATOR: &str = "operator";

const RESUMED: &str = "resumed the fills that a statement had paused";

/// A remedy may uncover the need for another one, as when a recovery finds damage.
const ROUNDS: usize = 5;

/// One in so many runs waits its whole time in any case. That exposes the broken cluster to its slow timers.
const PATIENT_RUNS: u64 = 10;

/// Whether a replica of meta has survived the faults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::run) enum Catalog {
    Kept,
    Lost,
}

impl Finale {
    /// Applies the remedies that the cluster needs. It does not wait if the disks show no need. `is_judging` extends
    /// the budget.
    pub(in crate::run) async fn apply_remedies(&self, is_judging: &AtomicBool) -> Result<Catalog, Failed> {
        let mut tried = Vec::new();
        while tried.len() < ROUNDS && self.next_remedy(&tried).is_some() && !self.recovers_alone().await {
            let Some(remedy) = self.next_remedy(&tried) else { break };
            is_judging.store(true, Ordering::Relaxed);
            match remedy {
                Remedy::EnlargeDisks => {
                    self.make_room();
                    self.report_remedy("enlarged the disks, because a crowded disk left no room");
                }
                Remedy::ResumeFills if !tried.contains(&remedy) => self.try_to_resume_fills().await,
                Remedy::ResumeFills => self.resume_fills().await?,
                Remedy::OpenReplicas => self.open_replicas().await?,
                Remedy::Recover => {
                    if self.recover_losses(&self.survey_with_lag()).await? == Catalog::Lost {
                        self.hub.state().record_lost_tables(true);
                        return Ok(Catalog::Lost);
                    }
                }
            }
            tried.push(remedy);
        }
        Ok(Catalog::Kept)
    }

    /// Reads the files of each region without an intact replica, so that its damage shows. False: there is none.
    async fn read_lost_tables(&self) -> bool {
        let regions = self.survey().regions;
        let lost = regions.iter().filter(|(_, group)| has_no_copy(group)).map(|(region, _)| region.table());
        let lost = BTreeSet::from_iter(lost);
        let mut tables = Vec::from_iter(self.hub.state().meta.tables().cloned());
        tables.retain(|table| lost.contains(&table.id));
        for table in &tables {
            let check = format!("ADMIN CHECKSUM TABLE {}", quoted(&table.name));
            let _ = self.clients.execute(OPERATOR, &check, self.timeout()).await;
        }
        !tables.is_empty()
    }

    /// The oracles cannot follow a loss in a run from stored data. A run that allows any damage checks no recovery.
    fn has_operator(&self) -> bool {
        let can_follow = {
            let state = self.hub.state();
            state.knows_history() && !state.is_beyond_repair()
        };
        can_follow && self.is_to_pass && self.cluster.real().is_none() && self.why_nothing_is_owed().is_none()
    }

    fn next_remedy(&self, tried: &[Remedy]) -> Option<Remedy> {
        self.has_operator().then(|| remedy::next(&self.survey_with_lag(), !self.paused_fills().is_empty(), tried))?
    }

    /// The paused jobs, while a procedure is open. A scenario without `outlast` must resume them itself.
    fn paused_fills(&self) -> Vec<u64> {
        let state = self.hub.state();
        if !self.outlasts || state.meta.procedures().next().is_none() {
            return Vec::new();
        }
        let views = state.meta.views().filter(|(_, view)| view.is_paused).map(|(_, view)| view.job.0);
        let indexes = state.meta.tables().flat_map(|table| {
            let paused = table.schema.indexes().iter().filter(|index| index.is_paused);
            paused.filter_map(move |index| Some(table.indexes.get(&index.id)?.job.0))
        });
        let splits =
            state.meta.splits().iter().filter(|(id, job)| job.is_paused && state.meta.running_split(**id).is_some());
        views.chain(indexes).chain(splits.map(|(_, job)| job.id.0)).collect()
    }

    fn survey_with_lag(&self) -> World {
        self.goals.replace(self.newest_entries());
        let world = self.survey();
        self.goals.take();
        world
    }

    /// The time that the engine gets before a remedy.
    fn time_alone(&self) -> Duration {
        // A procedure may still drop or move the region.
        let is_hopeless = self.hub.state().meta.procedures().next().is_none()
            && self.survey().regions.values().any(|group| self.needs_operator(group));
        if !is_hopeless || self.hub.draws().range(format_args!("calm/patience"), 0..PATIENT_RUNS) == 0 {
            return ATTEMPT;
        }
        ATTEMPT.min(3 * Duration::from_millis(self.cluster.options().election_max_ms))
    }

    /// Whether a replica is closed, or a majority is erased. Damaged files may still be repaired.
    fn needs_operator(&self, group: &Group) -> bool {
        let is_wiped =
            |(node, replica): &(&NodeId, &Replica)| **replica == Replica::Broken && !self.has_corruption(**node);
        group.replicas.values().any(|replica| *replica == Replica::Closed)
            || 2 * group.replicas.iter().filter(is_wiped).count() > group.replicas.len()
    }

    /// Whether the cluster converges in its time, and each region serves.
    async fn recovers_alone(&self) -> bool {
        let mut deadline = now() + self.time_alone();
        let mut has_read = false;
        loop {
            let is_over = |postponed| {
                deadline += postponed;
                now() > deadline
            };
            if calm::until_converged(&self.cluster, &self.hub, is_over).await.is_err() {
                break;
            }
            // A cluster also converges with damage that no read has met yet.
            if !std::mem::replace(&mut has_read, true) && self.read_lost_tables().await {
                deadline = now() + self.time_alone();
                continue;
            }

            let regions = self.hub.state().standing();
            if !join_all(regions.into_iter().map(|region| self.is_served(region))).await.contains(&false) {
                return true;
            }
            if now() > deadline {
                break;
            }
            madsim::time::sleep(ASK).await;
        }
        self.hub.state().forget_goals();
        false
    }

    async fn recover_losses(&self, world: &World) -> Result<Catalog, Failed> {
        self.hub.state().losses.begin_recovery(true);
        let regions = world.without_majority();
        let mut named = BTreeSet::new();
        for region in &regions {
            let group = &world.regions[region];
            named.extend(self.nodes_to_name(group));
            named.extend(&group.lost_voters);
            // A damaged majority that still runs would make the statement skip its region.
            let is_stale = |(node, replica)| is_lost(replica) || group.behind.contains(node);
            let is_stuck = has_no_copy(group) || group.replicas.iter().all(is_stale) && self.is_served(*region).await;
            if is_stuck && *region != RegionId::META {
                let mut replicas = self.hub.state().replicas_of(*region);
                replicas.retain(|(node, _)| group.replicas.get(node).is_none_or(is_lost));
                for (node, replica) in replicas {
                    self.injector.erase_replica(node, replica).await;
                }
            }
        }

        // A node whose log is damaged waits for the majorities that are lost.
        madsim::time::sleep(ASK).await;
        for node in self.nodes() {
            if !self.cluster.is_joining(node)
                && self.hub.state().truth().disk(node).was_damaged
                && !self.has_store(node).await
            {
                self.injector.discard_disk(node).await;
            }
        }
        let living = Vec::from_iter(self.nodes().into_iter().filter(|node| !self.cluster.is_joining(*node)));
        named.extend(self.cluster.ids().into_iter().filter(|node| !living.contains(node)));

        let names = Vec::from_iter(regions.iter().filter_map(|region| self.hub.state().model.region_name(*region)));
        self.report_remedy(&format!(
            "ran ADMIN RECOVER, because faults destroyed the majority of {}",
            names.join(", ")
        ));
        self.repeat_recovery(named).await
    }

    /// The nodes whose replicas of the group are gone or damaged. As the manual allows, it leaves out a damaged
    /// minority: the engine must see for itself that those have no vote.
    fn nodes_to_name(&self, group: &Group) -> Vec<NodeId> {
        let lost = group.replicas.iter().filter(|(_, replica)| is_lost(replica));
        let (damaged, mut named): (Vec<NodeId>, Vec<NodeId>) =
            lost.map(|(node, _)| *node).partition(|node| self.has_corruption(*node));
        let count = damaged.len().saturating_sub(group.replicas.len() / 2).max(usize::from(named.is_empty()));
        named.extend(damaged.into_iter().take(count));
        named
    }

    async fn repeat_recovery(&self, mut named: BTreeSet<NodeId>) -> Result<Catalog, Failed> {
        let deadline = Deadline::start(&self.hub);
        loop {
            let numbers = Vec::from_iter(named.iter().map(|node| node.0.to_string())).join(", ");
            let sql = format!("ADMIN RECOVER WITHOUT NODES {numbers} WITH EMPTY REGIONS ACCEPT DATA LOSS");
            let Err(err) = self.clients.execute(OPERATOR, &sql, deadline.attempt(self.timeout())).await else {
                return Ok(Catalog::Kept);
            };
            let is_refused = matches!(err, Error::Invalid { code: Invalid::OutOfRange, .. });
            if is_refused && has_no_copy(&self.survey().regions[&RegionId::META]) {
                self.report_remedy("could recover nothing, because faults destroyed every replica of meta");
                return Ok(Catalog::Lost);
            }
            if deadline.is_over() {
                return Err(failed(&err, format!("the operator's recovery does not end: {sql}: {err}")));
            }
            // The statement gives up no replica that is being opened, until the operator names its node.
            if matches!(err, Error::Busy { .. }) {
                let world = self.survey();
                let replicas = world.without_majority().into_iter().flat_map(|region| &world.regions[&region].replicas);
                named.extend(replicas.filter(|(_, replica)| is_lost(replica)).map(|(node, _)| *node));
            }
            // The statement waits for each view that it fails.
            if matches!(err, Error::Unknown { .. }) && self.survey().can_open_replicas() {
                self.open_replicas().await?;
            }
            madsim::time::sleep(ASK).await;
        }
    }

    /// This attempt precedes the remedies for lost majorities and closed replicas. So it is owed no answer, and has no
    /// bound to miss. A later round demands what is left.
    async fn try_to_resume_fills(&self) {
        for job in self.paused_fills() {
            let sql = format!("RESUME JOB {job}");
            if self.clients.execute(OPERATOR, &sql, self.timeout()).await.is_err() {
                return;
            }
        }
        self.report_remedy(RESUMED);
    }

    async fn resume_fills(&self) -> Result<(), Failed> {
        for job in self.paused_fills() {
            self.execute(&format!("RESUME JOB {job}")).await?;
        }
        self.report_remedy(RESUMED);
        Ok(())
    }

    async fn open_replicas(&self) -> Result<(), Failed> {
        let mut closed = BTreeSet::new();
        for (node, region, replica) in self.nodes().into_iter().flat_map(|node| self.replicas_on(node)) {
            let state = self.hub.state();
            let table = state.meta.table_by_id(region.table());
            let table = table.filter(|_| state.model.replicas.get(replica).is_closed);
            closed.extend(table.map(|table| (quoted(&table.name), node)));
        }
        for (table, node) in closed {
            self.execute(&format!("ADMIN OPEN REPLICA OF TABLE {table} ON NODE {}", node.0)).await?;
        }
        self.report_remedy("opened the replicas that a statement had closed");
        Ok(())
    }

    fn report_remedy(&self, what: &str) {
        let remark = format!("at the calm, the simulator {what}");
        self.hub.note("step", &remark);
        let mut state = self.hub.state();
        state.progress.ending_features.insert("ending:remedy".to_string());
        state.account.entry(&Demand::oracle(LIVENESS)).remark = Some(remark);
    }
}

fn has_no_copy(group: &Group) -> bool {
    group.replicas.values().all(is_lost)
}

fn is_lost(replica: &Replica) -> bool {
    matches!(replica, Replica::Broken | Replica::Latent)
}
