//! After the faults: waits for the cluster to converge, and checks what its replicas hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::meta::ProcedureState;
use engine::types::{NodeId, ProcedureId};

use super::clients::Clients;
use super::cluster::Cluster;
use super::deadline::Deadline;
use super::hub::{Hub, now};
use super::probes::{self, Versions};
use super::steps::Failed;
use crate::oracle::owed::COMMITS_OF_A_COPY;
use crate::oracle::truth::replica_of;
use crate::oracle::{LIVENESS, Violation, images};
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Part, headline};

/// The time to converge: a few slow elections, reconnections and retries, and the replay of missed entries.
pub(super) fn recovery_time(cluster: &Cluster) -> Duration {
    let has_lost = !lost(cluster).is_empty();
    let options = cluster.options();
    let replacing = if has_lost { 2 * options.node_dead_ms.min(probes::REPLACED_WITHIN_MS) } else { 0 };
    let timers = 10 * options.election_max_ms + 10 * options.retry_max_ms + 5 * options.rpc_timeout_ms;
    Duration::from_millis(timers + 60_000 + replacing) + procedure_time(cluster)
}

fn procedure_time(cluster: &Cluster) -> Duration {
    let environment = cluster.environment();
    COMMITS_OF_A_COPY * (environment.round_trip_time() + 2 * environment.fsync_time() + environment.apply_time())
}

/// The time to reach the replica counts that statements have set. Meta may add or remove one replica at a time.
fn reshaping_time(cluster: &Cluster, hub: &Hub) -> Duration {
    let meta = &hub.state().meta;
    let changes: usize = meta.regions().map(|def| meta.wanted_replicas(def).abs_diff(def.replicas.len())).sum();
    procedure_time(cluster) * changes as u32
}

/// The time to copy the replicas of the fullest node, with one round trip for each chunk of a snapshot.
///
/// Meta aborts a copy that outlasts `move_patience_ms`, and doubles that timeout for its target. So each other node may
/// first use up twice the time of the copy.
pub(super) fn copy_time(cluster: &Cluster) -> Duration {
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

/// The backoff that a replica may have reached while its reads failed. It doubles, so it is shorter than the run so far.
pub(super) fn repair_backoff(cluster: &Cluster) -> Duration {
    let has_failed = cluster.members().into_iter().any(|node| cluster.has_failed_to_read(node));
    if has_failed { now().min(Duration::from_millis(cluster.options().mend_pause_max_ms)) } else { Duration::ZERO }
}

/// The longest `version_keep_ms` of a node that has a disk.
pub(super) fn version_keep(cluster: &Cluster) -> Duration {
    let nodes = cluster.members().into_iter().filter(|node| !cluster.is_wiped(*node));
    Duration::from_millis(nodes.map(|node| cluster.options_of(node).version_keep_ms).max().unwrap_or(0))
}

/// The drops of replaced views, each with the time at which a wait first saw it.
#[derive(Default)]
struct Retention(BTreeMap<ProcedureId, Duration>);

impl Retention {
    /// Whether meta may still keep a replaced view for its running scans. It does so for `version_keep_ms`.
    fn goes_on(&mut self, cluster: &Cluster, hub: &Hub) -> bool {
        let keep = version_keep(cluster);
        let state = hub.state();
        let mut goes_on = false;
        for procedure in state.meta.procedures() {
            let is_drop = matches!(procedure.state, ProcedureState::Dropping { .. });
            if is_drop && state.oracles.views.was_replaced(procedure.subject.id()) {
                let since = *self.0.entry(procedure.id).or_insert_with(now);
                goes_on |= now() - since < keep;
            }
        }
        goes_on
    }
}

/// Waits until no procedure runs, the replicas agree, and the views have caught up.
pub(super) async fn converge(cluster: &Cluster, hub: &Hub) -> Result<(), Failed> {
    let bound = recovery_time(cluster) + copy_time(cluster) + reshaping_time(cluster, hub) + repair_backoff(cluster);
    let mut deadline = Deadline::new(hub, "the time to converge", bound);
    let is_over = |postponed| {
        deadline.postpone(postponed);
        deadline.is_over()
    };
    let Err(why) = until_converged(cluster, hub, is_over).await else { return Ok(()) };
    let what = format!("not converged {} s after the faults were lifted: {why}", bound.as_secs());
    // With an exemption, the other oracles still check the state.
    if hub.state().excuse(&late(&what)) {
        return Ok(());
    }
    Err(Failed { outcome: Outcome::Liveness, cause: Cause::Convergence(Part::Replicas), what })
}

/// The error says what is still open when the time `is_over`.
///
/// The time for which an option puts work off counts toward no bound. `is_over` gets that time since its last call.
pub(super) async fn until_converged(
    cluster: &Cluster,
    hub: &Hub,
    mut is_over: impl FnMut(Duration) -> bool,
) -> Result<(), String> {
    let lost = lost(cluster);
    let started = now();
    let mut retention = Retention::default();
    loop {
        hub.state().asks_for_convergence();
        // Procedures come first, because they create and drop replicas and change members.
        let mut open = hub.state().unfinished(&lost);
        if open.is_none() {
            let regions = hub.state().standing();
            open = probes::apart(cluster, hub, &regions).await;
        }
        if open.is_none() {
            open = probes::stray(cluster, hub).await;
        }
        let Some(why) = open.or_else(|| hub.state().behind()) else { return Ok(()) };

        // Most clusters converge within seconds. A long wait backs off.
        let pause = ((now() - started) / 50).clamp(Duration::from_millis(200), Duration::from_secs(1));
        let is_postponed = retention.goes_on(cluster, hub);
        if is_over(if is_postponed { pause } else { Duration::ZERO }) {
            return Err(why);
        }
        if is_postponed {
            hub.postpone(pause).await;
        } else {
            madsim::time::sleep(pause).await;
        }
    }
}

/// Checks the rows, pins, offsets and legs of all regions, and all disks.
pub(super) async fn check_replicas(cluster: &Cluster, hub: &Hub, versions: Versions) {
    let regions = || hub.state().standing();
    for region in regions() {
        let replicas = hub.state().replicas_of(region);
        for (node, _) in replicas {
            probes::compare_versions(cluster, hub, node, region, versions).await;
        }
        probes::look_at_pins(cluster, hub, region).await;
    }
    probes::look_at_sources(cluster, hub).await;
    probes::look_at_views(cluster, hub, &regions()).await;
    for node in cluster.members() {
        probes::look_at_disk(cluster, hub, node).await;
    }

    let suspects = hub.state().oracles.damage.take_suspects();
    let options = cluster.options().clone();
    for suspect in suspects {
        let checked = images::check_suspect(suspect, &options).await;
        hub.check(|state| state.checks.conclude(images::NAME, checked));
    }
}

/// Reads the catalog, as soon as the replicas of meta have reopened.
pub(super) async fn read_catalog(cluster: &Cluster, clients: &Clients) -> Result<(), Failed> {
    let reopened_by = now() + repair_backoff(cluster);
    loop {
        let is_last = now() >= reopened_by;
        match clients.learn().await {
            Err(_) if !is_last => madsim::time::sleep(Duration::from_secs(1)).await,
            read => return read.map_err(|err| unreadable(Part::Catalog, "the catalog", &err)),
        }
    }
}

pub(super) fn unreadable(part: Part, name: &str, err: &engine::Error) -> Failed {
    let what = format!("{name} cannot be read after the faults are over: {err}");
    Failed { outcome: Outcome::Liveness, cause: Cause::Convergence(part), what }
}

/// The `liveness` violation for a timeout.
pub(super) fn late(what: &str) -> Violation {
    Violation { oracle: LIVENESS, signature: headline(what).to_string(), evidence: vec![what.to_string()], item: None }
}

fn lost(cluster: &Cluster) -> BTreeSet<NodeId> {
    cluster.ids().into_iter().filter(|node| cluster.is_wiped(*node)).collect()
}
