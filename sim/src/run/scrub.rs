//! Demands that the engine's scrub removes latent damage. It runs at the calm, before any probe reads the files.
//!
//! * Within `scrub_period_ms` and the time to read its files, each damaged node completes a pass.
//! * After the time for a repair, its disk passes the check of `disk_images` with no file excused.
//!
//! Does not check: a period above [`PERIOD_MAX`], or an SST of which no peer has an intact copy.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::options::Options;
use engine::types::NodeId;

use super::cluster::Cluster;
use super::deadline::Deadline;
use super::hub::{Hub, now};
use crate::oracle::truth::replica_of;
use crate::oracle::{SCRUB, Violation, excuse, images};
use crate::outcome::account::{Demand, Skip};
use crate::outcome::overrun::Overrun;
use crate::scenario::period::Period;
use crate::text::in_seconds;

/// A run does not wait for a longer period.
const PERIOD_MAX: Duration = Duration::from_secs(600);

const POLL: Duration = Duration::from_millis(500);

pub(super) async fn check(cluster: &Cluster, hub: &Hub) {
    let options = cluster.options().clone();
    let period = Duration::from_millis(options.scrub_period_ms);
    let mut nodes = cluster.members();
    nodes.retain(|node| cluster.is_up(*node) && !hub.state().truth().disk(*node).corrupted.is_empty());
    if cluster.real().is_some() {
        return;
    }
    if nodes.is_empty() || period.is_zero() || period > PERIOD_MAX {
        return report_skip(cluster, hub, !nodes.is_empty());
    }
    if hub.excuses(SCRUB, |state| excuse::progress(&state.truth().disks())) {
        return;
    }

    let since = now();
    for node in nodes {
        let disk = cluster.disk(node);
        let reading = Duration::from_millis((1_000 * disk.used()).checked_div(options.scrub_bytes_per_s).unwrap_or(0));
        // The pass in flight ends first. A pass also waits for the repair of the log, and for its disk.
        let bound = period + 2 * (reading + Duration::from_millis(options.rpc_timeout_ms)) + slow_reads(cluster, node);
        while hub.state().progress.scrubs.get(&node).copied() < Some(since) {
            let waited = now() - since;
            if waited > bound && !hub.tolerates(Overrun::of_time("the time of a pass of the scrub", waited, bound)) {
                let [bound, period] = [bound, period].map(in_seconds);
                let late = format!("{node} has completed no pass within {bound}, and its period is {period}");
                return fail(hub, vec![late]);
            }
            madsim::time::sleep(POLL).await;
        }

        let deadline = Deadline::start(hub);
        loop {
            let image = disk.power_failure_image();
            let promises = hub.state().oracles.images.promises(node);
            let excused = without_a_copy(hub, node);
            match images::check(node, image.mount(), &excused, &options, &promises).await {
                Ok(()) => break hub.state().checks.held(SCRUB),
                Err(found) if deadline.is_over() => {
                    return fail(hub, [vec![found.signature], found.evidence].concat());
                }
                Err(_) => deadline.pause(4 * POLL).await,
            }
        }
    }
}

/// The calm waits for no pass. A scenario that sets the period gets a remark, unless a pass has ended and left no damage.
fn report_skip(cluster: &Cluster, hub: &Hub, has_damage: bool) {
    let period_ms = cluster.options().scrub_period_ms;
    let is_written = period_ms != 0 && period_ms != Options::default().scrub_period_ms;
    let has_run = cluster.ids().into_iter().any(|node| hub.state().progress.scrubs.contains_key(&node));

    let mut state = hub.state();
    state.checks.excuses(SCRUB, has_damage.then_some(Skip::RepairIsLate));
    if is_written && (has_damage || !has_run) {
        let missing = if has_damage { "damage is left at the calm" } else { "no scrub has run" };
        state.account.entry(&Demand::oracle(SCRUB)).remark =
            Some(format!("{missing}: lower scrub_period_ms, or sleep for more than {}", Period::ms(period_ms)));
    }
}

/// The time that the node's disk may take to open and read each file, in two passes.
fn slow_reads(cluster: &Cluster, node: NodeId) -> Duration {
    let calls = 2 * 4 * cluster.disk(node).files().len() as u32;
    calls * cluster.disk(node).options().sync_max
}

/// The node's damaged SSTs whose region has no other intact replica.
fn without_a_copy(hub: &Hub, node: NodeId) -> BTreeSet<String> {
    let mut files = hub.state().truth().disk(node).corrupted;
    files.retain(|path| {
        hub.excuses(SCRUB, |state| {
            let region = replica_of(path).and_then(|replica| state.region_of(replica));
            let peers = region
                .into_iter()
                .flat_map(|region| state.replicas_of(region))
                .filter(|peer| peer.0 != node && !state.is_lost(peer.0, peer.1));
            excuse::latent_file(path, &Vec::from_iter(peers.map(|(node, replica)| state.truth().stored(node, replica))))
        })
    });
    files
}

fn fail(hub: &Hub, evidence: Vec<String>) {
    let signature = "latent damage outlasts a period of the scrub".to_string();
    hub.check(|state| state.checks.broken(SCRUB, Violation { oracle: images::NAME, signature, evidence, item: None }));
}
