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
use crate::oracle::{LIVENESS, Violation, images};
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Part, headline};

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
    let mut deadline = Deadline::start(hub);
    let is_over = |postponed| {
        deadline.postpone(postponed);
        deadline.is_over()
    };
    let Err(why) = until_converged(cluster, hub, is_over).await else { return Ok(()) };
    let what = format!("not converged {} s after the faults were lifted: {why}", deadline.waited().as_secs());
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
pub(super) async fn read_catalog(clients: &Clients) -> Result<(), Failed> {
    let deadline = Deadline::start(clients.hub());
    loop {
        let read = clients.learn().await.map_err(|err| unreadable(Part::Catalog, "the catalog", &err));
        if read.is_ok() || deadline.is_over() {
            return read;
        }
        deadline.pause(Duration::from_secs(1)).await;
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
