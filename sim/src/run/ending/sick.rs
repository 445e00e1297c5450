//! The ending `sick_minority`: one or two nodes get any fault that can last, and users go on with their work.

use std::time::Duration;

use engine::catalog::TableDef;
use engine::types::{NodeId, RegionId};

use super::judge::Watch;
use super::work::Work;
use super::{Finale, Ran};
use crate::oracle::truth::replica_of;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::run::clients::quoted;
use crate::run::cluster::Cluster;
use crate::run::hub::now;
use crate::run::steps::Failed;
use crate::scenario::fault::lasting;

struct Minority {
    nodes: Vec<NodeId>,
    /// Those whose replicas of one table are closed.
    closed: Vec<NodeId>,
    /// None of its nodes can store an entry.
    is_grave: bool,
}

impl Finale {
    pub(super) async fn sick_minority(&self) -> Ran {
        let (tables, mut nodes) = (self.tables(), self.nodes());
        let Some(table) = tables.get(self.draw(tables.len())) else { return Ok(Err(Skip::NothingToCheck)) };
        if nodes.len() < 3 {
            return Ok(Err(Skip::NoSpareNode));
        }
        let count = 1 + usize::from(self.draw(if nodes.len() >= 5 { 2 } else { 6 }) == 0);
        self.prepare(table, nodes.len().min(2 * count + 1)).await?;

        // Often the first victim leads something.
        let regions = self.hub.state().standing();
        let role = [RegionId::META, table.regions[0].id, regions[self.draw(regions.len())]][self.draw(3)];
        let leader = self.hub.state().leader(role);
        let first = nodes.iter().position(|node| Some(*node) == leader).filter(|_| self.draw(4) > 0);
        let first = first.unwrap_or_else(|| self.draw(nodes.len()));
        nodes.rotate_left(first);

        let is_changing = self.draw(3) == 0;
        if is_changing {
            self.set_replicas(table, nodes.len()).await?;
            madsim::time::sleep(Duration::from_millis(self.draw(60) as u64)).await;
        }
        let minority = self.sicken(&nodes, count, table).await?;

        let work = async {
            let mut works = vec![Work::Read, Work::Write, Work::Fill, Work::Ddl];
            works.rotate_left(self.draw(4));
            for work in works.into_iter().chain([Work::Flush]) {
                self.demand(work).await?;
            }
            self.demand_of(Work::Change, self.change_cluster(table, &minority, is_changing)).await?;
            self.demand(Work::Write).await?;
            self.demand(Work::ConsistentRead).await?;
            self.demand(Work::Read).await
        };
        let ran = self.judge(true, work).await?;
        // The node of a closed replica must not restart, because that would open it.
        if minority.closed.is_empty() && self.draw(3) == 0 {
            let _ = self.lose_another(true).await?;
        }

        self.injector.calm();
        for node in &minority.closed {
            self.execute(&format!("ADMIN OPEN REPLICA OF TABLE {} ON NODE {}", quoted(&table.name), node.0)).await?;
        }
        Ok(ran)
    }

    /// Starts fills. In most runs, each table first gets at least this many `replicas`.
    async fn prepare(&self, table: &TableDef, replicas: usize) -> Result<(), Failed> {
        if self.draw(4) > 0 && self.survey().is_sound() {
            for small in self.relations().iter().filter(|one| one.regions[0].replicas.len() < replicas) {
                self.set_replicas(small, replicas).await?;
            }
            self.converge().await?;
        }
        if self.draw(2) == 0 && self.survey().is_sound() {
            self.execute(&format!("ADMIN FLUSH TABLE {}", quoted(&table.name))).await?;
        }
        self.start_fills(&format!(", replicas = {replicas}")).await
    }

    /// Gives each of the first `count` nodes a fault.
    async fn sicken(&self, nodes: &[NodeId], count: usize, table: &TableDef) -> Result<Minority, Failed> {
        let (victims, others) = nodes.split_at(count);
        let mut minority = Minority { nodes: victims.to_vec(), closed: Vec::new(), is_grave: true };
        for &node in victims {
            let sickness = lasting::draw(node, others, &self.cluster.options(), &|count| self.draw(count));
            minority.is_grave &= sickness.is_grave;
            match &sickness.fault {
                Some(fault) => self.injector.sicken(fault).await,
                // The statement names a table, and beside another sick node it may not find its replicas.
                None if count > 1 || self.injector.open_change().is_some() => continue,
                None => {
                    let close = format!("ADMIN CLOSE REPLICA OF TABLE {} ON NODE {}", quoted(&table.name), node.0);
                    minority.closed.extend(self.execute(&close).await?.then_some(node));
                }
            }
            self.note(&format!("sick with {}", sickness.name));
        }
        Ok(minority)
    }

    /// Asks for a placement that the core alone can reach. If `is_changing`, the table has been given one that it cannot.
    async fn change_cluster(&self, table: &TableDef, minority: &Minority, is_changing: bool) -> Result<(), Failed> {
        let Watch { world, owed, .. } = Watch::new(self);
        let core = Vec::from_iter(owed.core.iter().filter(|node| !minority.nodes.contains(node)));
        let choice = self.draw(4);
        if is_changing || choice < 2 {
            self.set_replicas(table, 1 + self.draw(core.len())).await?;
        }
        let mut is_removed = false;
        match choice {
            2 => _ = self.execute("ADMIN REBALANCE").await?,
            3 if minority.closed.is_empty() => {
                is_removed = self.execute(&format!("ADMIN REMOVE NODE {}", minority.nodes[0].0)).await?;
            }
            _ => {}
        }

        // A change waits for nodes that can take its replicas.
        let all_bytes: u64 = world.regions.values().map(|group| group.bytes).sum();
        if core.iter().any(|node| world.nodes[*node].room <= 2 * all_bytes) {
            self.account(Err(Skip::NoRoom));
            return Ok(());
        }
        let is_unreachable = |world: &crate::oracle::owed::World| {
            world.regions.values().any(|group| {
                let is_leaving =
                    group.replicas.keys().any(|node| world.nodes.get(node).is_some_and(|it| it.is_leaving));
                group.wanted > core.len() && (is_leaving || group.wanted > group.replicas.len())
            })
        };
        if is_unreachable(&self.survey()) {
            self.account(Err(Skip::ReliesOnSickNode));
            return Ok(());
        }

        let is_safe = || Watch::new(self).owed.regions.values().all(|demands| demands.serves.is_ok());
        let open = || {
            let state = self.hub.state();
            let step = state.meta.procedures().find(|one| one.state.moves().is_some() && !one.state.is_decided());
            let step =
                step.map(|one| format!("{} of {} is at {}", one.kind(), one.subject.name(), one.state.step().name()));
            step.or(state.meta.is_reshaping().then(|| "meta starts no step".to_string()))
        };
        let placement = || Vec::from_iter(self.hub.state().meta.regions().cloned());
        // An emptied node still serves the running scans of a replaced view, for `version_keep_ms`.
        let kept_until = now() + Duration::from_millis(self.cluster.options().version_keep_ms);
        let serves_scans = || {
            now() < kept_until
                && is_removed
                && self.replicas_on(minority.nodes[0]).is_empty()
                && self.hub.state().meta.procedures().any(|one| one.kind() == "drop_view")
        };
        // The check of stalls excuses a move that involves the sick node. So each move has a bound here.
        self.bound.set(Some(self.timeout() + copy_time(&self.cluster)));
        let changed = self.while_advancing(&open, &|| (placement(), serves_scans().then(now))).await;
        if minority.is_grave && !is_safe() {
            return Err(Failed::new(Outcome::Safety, "the well nodes have lost the majority of a region".to_string()));
        }
        changed
    }

    async fn set_replicas(&self, table: &TableDef, count: usize) -> Result<(), Failed> {
        let kind = if table.view.is_some() { "MATERIALIZED VIEW" } else { "TABLE" };
        self.execute(&format!("ALTER {kind} {} SET (replicas = {count})", quoted(&table.name))).await.map(drop)
    }
}

/// The time to copy the replicas of the fullest node, with one round trip for each chunk of a snapshot.
///
/// Meta aborts a copy that outlasts `move_patience_ms`, and doubles that timeout for its target. So each other node may
/// first use up twice the time of the copy.
fn copy_time(cluster: &Cluster) -> Duration {
    let (options, nodes) = (cluster.options(), cluster.members());
    let chunks_on = |node: &NodeId| {
        let files = cluster.disk(*node).files().into_iter().filter(|file| replica_of(&file.path).is_some());
        files.map(|file| file.len.div_ceil(options.snapshot_chunk_bytes.max(1))).sum::<u64>()
    };
    let chunks = nodes.iter().map(chunks_on).max().unwrap_or(0);
    let once = cluster.environment().round_trip_time().saturating_mul(chunks.try_into().unwrap_or(u32::MAX));
    let is_aborted = once > Duration::from_millis(options.move_patience_ms);
    once.saturating_mul(if is_aborted { 2 * nodes.len() as u32 } else { 1 })
}
