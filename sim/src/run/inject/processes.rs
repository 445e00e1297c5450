//! Processes that are slow or die again and again, leadership that comes back, nodes that are left behind.

use std::time::Duration;

use engine::server::message::Request;
use engine::types::{NodeId, RegionId};

use super::super::hub::now;
use super::Injector;
use crate::outcome::report::Effect as Did;
use crate::run::cluster::Still;
use crate::scenario::fault::Direction;

/// A slow node stands still once in this time.
const CYCLE_MS: u64 = 200;

/// How often it is looked whether something is so by now.
const LOOK: Duration = Duration::from_millis(100);

impl Injector {
    /// Stops the node for `percent` of the time, as long as it lasts.
    pub(super) async fn slow(self, label: String, node: NodeId, percent: u64, lasts: Option<Duration>) {
        let until = lasts.map(|lasts| now() + lasts);
        let stands = Duration::from_millis(CYCLE_MS * percent / 100);
        while until.is_none_or(|until| now() < until) && !self.shared().calm {
            let stopped = self.cluster.pause(node, Still::Slow);
            self.did(&label, Did::Pauses, u64::from(stopped));
            madsim::time::sleep(stands).await;
            // Another one may have stopped it, and lets it go.
            if stopped {
                self.cluster.resume(node, Still::Slow);
            }
            madsim::time::sleep(Duration::from_millis(CYCLE_MS) - stands).await;
        }
    }

    /// Kills the process and starts it, so many times, each time `every` after its start.
    pub(super) async fn crash_loop(self, label: String, node: NodeId, times: u64, every: Duration) {
        for _ in 0..times {
            if self.shared().calm {
                return;
            }
            if self.cluster.is_up(node) {
                self.kill(node, false).await;
                self.credit(&label, 1);
            }
            self.bring_back(node);
            madsim::time::sleep(every).await;
        }
    }

    /// Asks whoever leads the region to hand over to `leader`, until that leads again.
    pub(super) async fn give_back(self, label: String, region: RegionId, leader: NodeId, after: Duration) {
        // To be asked is not to have won: the time counts from when another one leads.
        while self.hub.state().leader(region) == Some(leader) && !self.shared().calm {
            madsim::time::sleep(LOOK).await;
        }
        madsim::time::sleep(after).await;
        while !self.shared().calm {
            let (leads, replicas) = {
                let state = self.hub.state();
                (state.leader(region), state.replicas_of(region))
            };
            // It may have been moved meanwhile.
            let Some((_, to)) = replicas.into_iter().find(|(node, _)| *node == leader) else { return };
            let Some(leads) = leads.filter(|leads| *leads != leader) else { return };
            if self.cluster.ask(leads, Request::Transfer { region, to }, Duration::from_secs(2)).await.is_ok() {
                return self.did(&label, Did::Transfers, 1);
            }
            madsim::time::sleep(LOOK).await;
        }
    }

    /// Cuts the node off until it needs a snapshot, as long as that may last.
    pub(super) async fn starve(self, label: String, node: NodeId, lasts: Option<Duration>) {
        let until = lasts.map(|lasts| now() + lasts);
        let numbers = self.keep(&label, vec![self.obstruct(&[node], &self.others(node), Direction::Both)]);
        while until.is_none_or(|until| now() < until) && !self.shared().calm {
            if self.hub.state().is_left_behind(node) {
                self.did(&label, Did::Starved, 1);
                break;
            }
            madsim::time::sleep(LOOK).await;
        }
        numbers.into_iter().for_each(|number| self.lift(number));
    }
}
