//! Surveys the nodes, disks, links and brokers for the [check of progress](crate::oracle::stalls). Nothing here affects
//! the run.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::NodeId;

use super::Injector;
use crate::disk::{DiskOptions, Effects};
use crate::net::{Frame, FrameFate};
use crate::oracle::stalls::{Cause, Machines, Part, SAMPLE_PERIOD};
use crate::run::cluster::Still;
use crate::run::hub::now;
use crate::run::kafka;
use crate::run::space::Space;

/// A lost packet arrives up to this much later.
const RETRANSMISSION: Duration = Duration::from_secs(1);

/// What the last survey has seen.
#[derive(Default)]
pub(super) struct Surveyed {
    next: Duration,
    /// The calls of each disk that a fault has hit.
    hits: BTreeMap<NodeId, u64>,
}

impl Injector {
    /// Gives the check a sample, unless the last one is recent. Call it before the hub receives an input.
    pub(super) fn sample_progress(&self) {
        let now = now();
        {
            let surveyed = &mut self.shared().surveyed;
            if now < surveyed.next {
                return;
            }
            surveyed.next = now + SAMPLE_PERIOD;
        }
        self.hub.sample_progress(self.survey());
    }

    /// Reports the fate that a fault has given to a frame.
    pub(super) fn report_fate(&self, frame: &Frame, fate: FrameFate) {
        let link = Part::link(frame.from, frame.to);
        let lasts = match fate {
            FrameFate::Deliver | FrameFate::Tell => return,
            // Only the end that answers gets an error.
            FrameFate::Strand(delay) if frame.answer => return self.hub.silence(link, delay),
            FrameFate::Cut | FrameFate::DeliverThenCut | FrameFate::Strand(_) => Duration::ZERO,
            FrameFate::Delay(delay) => delay,
        };
        self.hub.touch(link, Cause::Network, lasts);
    }

    fn survey(&self) -> Machines {
        let cluster = &self.cluster;
        let (members, commit) = (cluster.members(), self.commit_time());
        let bytes = members.iter().map(|node| cluster.disk(*node).used()).max().unwrap_or(0);
        let mut machines = Machines { bytes, commit, ..Machines::default() };
        machines.lacks_room_for_copy = members.iter().any(|node| !Space::has_room(cluster.disk(*node), 2 * bytes));
        machines.is_lossy = cluster.environment().loss_percent.is_some();
        machines.members = members;

        for node in cluster.ids() {
            machines.ailing.extend(self.ailment(node).map(|cause| (Part::Node(node), cause)));
            machines
                .stopped
                .extend((!cluster.is_up(node) || cluster.is_paused_by(node, Still::Paused)).then_some(node));
            self.hub.state().truth().add_damage(node, &mut machines);
        }
        let ailing = &mut machines.ailing;
        for (from, to) in cluster.net().obstructed() {
            if from.max(to) > kafka::HOSTS {
                ailing.insert(Part::Brokers, Cause::Broker);
                continue;
            }
            ailing.insert(Part::link(from, to), Cause::Network);
            machines.blocked.extend(cluster.net().effective_link(from, to).is_none().then_some((from, to)));
        }
        if self.cluster.kafka().is_some_and(|kafka| kafka.is_impaired()) {
            ailing.insert(Part::Brokers, Cause::Broker);
        }
        if self.cluster.has_harsh_environment() {
            ailing.insert(Part::Cluster, Cause::Environment);
        }
        machines
    }

    fn ailment(&self, node: NodeId) -> Option<Cause> {
        let (cluster, disk) = (&self.cluster, self.cluster.disk(node));
        let hits = hits(&disk.effects());
        let was_hit = self.shared().surveyed.hits.insert(node, hits).unwrap_or(0) != hits;
        if !cluster.is_up(node) || cluster.is_joining(node) || cluster.is_wiped(node) || cluster.is_draining(node) {
            Some(Cause::Down)
        } else if cluster.is_paused(node) {
            Some(Cause::Suspended)
        } else if was_hit || Space::is_full(disk) || disk.is_stalling(now()) {
            Some(Cause::Disk)
        } else {
            cluster.cpus().is_busy(node, SAMPLE_PERIOD).then_some(Cause::Cpu)
        }
    }

    /// With a price for rows or bytes, a commit may wait for work on all of them.
    fn commit_time(&self) -> Duration {
        let environment = self.cluster.environment();
        let nodes = self.cluster.ids();
        let disk = self.cluster.disk(nodes[0]).options();
        let mut work = environment.apply_time().mul_f64(1.0 + self.hub.state().rows() as f64 / 100.0);
        if disk.bytes_per_second != DiskOptions::default().bytes_per_second || !disk.read_page.is_zero() {
            let bytes = nodes.iter().map(|node| self.cluster.disk(*node).used()).max().unwrap_or(0) as f64;
            work += Duration::from_secs_f64(disk.bytes_per_second.map_or(0.0, |rate| bytes / rate.max(1) as f64));
            work += disk.read_page.mul_f64(bytes / 4096.0);
        }
        let loss = environment.loss_percent.unwrap_or(0) as f64 / 100.0;
        environment.round_trip_time() + RETRANSMISSION.mul_f64(2.0 * loss) + 2 * disk.sync_max + work
    }
}

/// The calls that have failed, hung or been falsified.
fn hits(effects: &Effects) -> u64 {
    effects.io_errors() + effects.full + effects.stalls + effects.bad_sectors + effects.rotted + effects.misdirected
}
