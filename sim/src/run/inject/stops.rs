//! Clean stops and rolling restarts. This plays the service manager and the operator, and asks the oracle about each stop.

use std::time::Duration;

use engine::protocol::Request;
use engine::types::{NodeId, RegionId};
use futures::future::join_all;
use madsim::time::sleep;

use super::roles::Fitness;
use super::{Injection, Injector, WAIT_FOR_IT};
use crate::disk::DiskOptions;
use crate::oracle::STOPS;
use crate::oracle::stops::Stop;
use crate::outcome::account::Skip;
use crate::outcome::effect::{Effect, Unit};
use crate::run::cluster::Exit;
use crate::run::hub::now;
use crate::run::space::Space;
use crate::scenario::fault::Death;
use crate::scenario::period::Period;

const POLL: Duration = Duration::from_millis(5);

/// A node is killed if it still runs this long after `drain_timeout_ms`.
const GRACE: Duration = Duration::from_secs(5);

/// A rolling restart ends if the cluster is not ready for the next stop within this time.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// A client has noticed the end of its connection this long after the exit.
const NOTICED: Duration = Duration::from_millis(50);

/// A transfer may take this long, however short the election timeout is.
const TRANSFER_TIME: Duration = Duration::from_millis(500);

/// A drain with a shorter bound promises nothing.
const BOUND_MIN: Duration = Duration::from_secs(5);

/// The verbs that leave a cluster healthy.
const CLEAN: &[&str] = &["stop", "rolling_restart", "sql", "option"];

impl Injector {
    /// Stops the nodes together. Returns when they have exited, and with `restart_after` when they start again.
    ///
    /// The lone stop of a `progress` rule returns at the exit, so that its fill can end beside the stopped nodes.
    pub(super) async fn stop_nodes(&self, injection: &Injection, death: &Death) -> bool {
        let nodes = self.nodes(&injection.name, &death.target, injection.it);
        let after = death.restart_after;
        let awaited = self.consequences_of_stop(injection, &nodes, after);
        if injection.is_step || awaited.is_none() {
            join_all(nodes.iter().map(|node| self.stop_and_start(injection, *node, after))).await;
        } else if !nodes.is_empty() {
            let stop = |node: NodeId| async move {
                self.stop_node(injection, node, after.is_none()).await;
                if let Some(after) = after {
                    self.later(after.duration(), vec![node], Injector::bring_back);
                }
            };
            join_all(nodes.iter().copied().map(stop)).await;
            self.follow_end(injection);
        }
        for awaited in awaited.into_iter().flatten() {
            self.rule_awaits(&injection.source, injection.it.region, awaited);
        }
        !nodes.is_empty()
    }

    /// Restarts the running nodes one by one. Returns when the cluster is ready after the last one.
    pub(super) async fn roll(&self, injection: &Injection, death: &Death) -> bool {
        let nodes = self.running(&injection.name, &death.target, injection.it);
        let label = &injection.label;
        for (done, node) in (0..).zip(&nodes) {
            // The calm may end the restart at any moment, so record how many nodes are done.
            let so_far = Effect::new(Unit::Hits, done).of(nodes.len() as u64);
            self.fall_short(label, Some(so_far.clone().or_else(WAIT_FOR_IT)));
            if !self.cluster.is_up(*node) {
                continue;
            }

            self.stop_and_start(injection, *node, death.restart_after.or(Some(Period::ms(0)))).await;
            if !self.wait_for_cluster(*node).await {
                if !self.shared().calm {
                    self.fall_short(label, Some(so_far.or_else(format!("the cluster was not ready after {node}"))));
                }
                return true;
            }
        }
        self.fall_short(label, None);
        !nodes.is_empty()
    }

    /// Kills the nodes that still drain, as a second signal does. They would otherwise stop in the middle of the checks.
    pub(super) fn end_drains(&self) {
        for node in self.cluster.ids().into_iter().filter(|node| self.cluster.is_draining(*node)) {
            self.cluster.kill(node, false);
        }
    }

    async fn stop_and_start(&self, injection: &Injection, node: NodeId, restart_after: Option<Period>) {
        self.stop_node(injection, node, restart_after.is_none()).await;
        if let Some(after) = restart_after {
            sleep(after.duration()).await;
            self.bring_back(node);
        }
    }

    /// `stays`: only a `restart` starts the node again.
    async fn stop_node(&self, injection: &Injection, node: NodeId, stays: bool) {
        // The fault also counts as a hit if the node is down already, and the fault cancels its restart.
        let was_up = self.cluster.is_up(node);
        let stays = (was_up || stays) && self.keep_down(node, stays);
        if was_up || stays {
            self.credit(&injection.label, 1);
        }
        if was_up {
            self.drain(injection, node).await;
        }
    }

    /// Sends the signal, and returns when the process has ended.
    async fn drain(&self, injection: &Injection, node: NodeId) {
        // Note the regions that the node must hand over.
        let stop = Stop { node, began: now() };
        let bound = Duration::from_millis(self.cluster.options_of(node).drain_timeout_ms);
        let mut led = self.hub.state().model.led_by(node);
        led.retain(|region| self.has_heirs(*region, node));

        // Send the signal. It kills a node that has only just been started, and has no handler for it yet.
        let Some(start) = self.cluster.drain(node) else { return self.kill(node, false).await };
        self.hub.note("fault", &format!("{node} begins a clean stop"));
        self.history.pairs(|pairs| pairs.add_fault(now(), &injection.label, &injection.fault));
        let mut is_healthy = self.are_peers_serving(node).await;

        // Wait for the exit.
        let mut was_paused = false;
        let exit = loop {
            was_paused |= self.cluster.is_paused(node);
            is_healthy &= self.are_peers_running(node) && !was_paused;
            match self.cluster.exit_of(node, start) {
                Exit::Pending if now() < stop.began + bound + GRACE => sleep(POLL).await,
                exit => break exit,
            }
        };

        // Check the stop unless it is excused, and remove the process.
        match exit {
            Exit::Clean => {
                match self.excuse_stop(stop, bound, is_healthy) {
                    Some(excuse) => self.hub.state().checks.excused(STOPS, excuse),
                    None => self.check_stop(stop, bound, led),
                }
                self.cluster.kill(node, false);
                self.shared().spared.remove(&node);
                crate::run::probes::look_at_disk(&self.cluster, &self.hub, node).await;
            }
            Exit::Pending if !was_paused => {
                self.hub.check(|state| state.checks.report(STOPS, stop.overdue(bound)));
                self.kill(node, false).await;
            }
            Exit::Pending => {
                self.hub.state().checks.excused(STOPS, Skip::OtherFaults);
                self.kill(node, false).await;
            }
            Exit::Killed => self.hub.state().checks.excused(STOPS, Skip::OtherFaults),
        }
    }

    /// Checks at once that the node has handed over the regions that it `led`. Checks the clients' statements after
    /// [`NOTICED`].
    fn check_stop(&self, stop: Stop, bound: Duration, mut led: Vec<RegionId>) {
        // A vote may wait behind other work on a slow disk, and real processes share their cores.
        let (disk, usual) = (self.cluster.disk(stop.node).options(), DiskOptions::default());
        let is_quick = disk.bytes_per_second == usual.bytes_per_second && disk.read_page == usual.read_page;
        let election = Duration::from_millis(self.cluster.options().election_min_ms);
        let gap_max =
            if is_quick && self.cluster.real().is_none() { election.max(TRANSFER_TIME) } else { Duration::MAX };
        // Meta may drop a region's replicas during the stop, which leaves no heir.
        let standing = self.hub.state().standing();
        led.retain(|region| standing.contains(region) && self.has_heirs(*region, stop.node));
        for region in led {
            self.hub.check(|state| state.checks.report(STOPS, stop.check_hand_over(&state.model, region, gap_max)));
        }

        // A statement that outlasts half of the bound is interrupted.
        if now() - stop.began >= bound / 2 {
            return self.hub.state().checks.excused(STOPS, Skip::ShortDrain);
        }
        let injector = self.clone();
        madsim::task::spawn(async move {
            sleep(NOTICED).await;
            let checked = match injector.has_other_faults(stop) {
                true => Ok(Some(Skip::OtherFaults)),
                false => {
                    injector.clients.with_unanswered(|unanswered| stop.check_statements(unanswered)).map(|()| None)
                }
            };
            injector.hub.check(|state| state.checks.conclude(STOPS, checked));
        });
    }

    /// Why clients may notice this stop.
    fn excuse_stop(&self, stop: Stop, bound: Duration, is_healthy: bool) -> Option<Skip> {
        let is_full = |node| Space::is_full(self.cluster.disk(node));
        match () {
            () if !is_healthy || self.has_other_faults(stop) => Some(Skip::OtherFaults),
            () if !self.cluster.environment().is_usual() => Some(Skip::HarshEnvironment),
            () if self.cluster.ids().into_iter().any(is_full) => Some(Skip::NoRoom),
            () if bound < BOUND_MIN => Some(Skip::ShortDrain),
            () => None,
        }
    }

    /// Whether a fault of another kind was in effect during the stop, or so shortly before it that elections may still run.
    fn has_other_faults(&self, stop: Stop) -> bool {
        let since = stop.began.saturating_sub(2 * Duration::from_millis(self.cluster.options().election_max_ms));
        let has_crashed = self.history.faults().iter().any(|fault| {
            fault.disrupts && fault.at_us >= since.as_micros() as u64 && !CLEAN.contains(&fault.verb.as_str())
        });
        has_crashed || self.history.pairs(|pairs| pairs.verbs_since(since).iter().any(|verb| !CLEAN.contains(verb)))
    }

    /// Whether the region keeps a majority without `node`, and all its other replicas are fit to lead.
    fn has_heirs(&self, region: RegionId, node: NodeId) -> bool {
        let replicas = self.hub.state().replicas_of(region);
        let mut others = replicas.iter().filter(|(other, _)| *other != node);
        replicas.len() >= 3 && others.all(|(other, _)| self.fitness(region, *other) == Fitness::Fit)
    }

    fn peers(&self, node: NodeId) -> Vec<NodeId> {
        self.cluster.members().into_iter().filter(|peer| *peer != node).collect()
    }

    fn are_peers_running(&self, node: NodeId) -> bool {
        let cluster = &self.cluster;
        self.peers(node)
            .into_iter()
            .all(|peer| cluster.is_up(peer) && !cluster.is_paused(peer) && !cluster.is_draining(peer))
    }

    /// Whether their stores are open.
    async fn are_peers_serving(&self, node: NodeId) -> bool {
        let pings = self.peers(node).into_iter().map(|peer| self.cluster.ask(peer, Request::Ping, GRACE));
        join_all(pings).await.iter().all(Result::is_ok)
    }

    /// Sends `WAIT FOR CLUSTER` to the node that has just been started, until that succeeds.
    async fn wait_for_cluster(&self, node: NodeId) -> bool {
        let deadline = now() + CATCH_UP_MAX;
        while now() < deadline && !self.shared().calm {
            let request = Request::Sql { session: 0, sql: "WAIT FOR CLUSTER".to_string() };
            let wait = self.hub.begin_cluster_wait(Some(node));
            if self.cluster.call(node, request, deadline - now()).await.is_ok() {
                self.hub.confirm_cluster_wait(&wait);
                return !self.shared().calm;
            }
            sleep(10 * POLL).await;
        }
        false
    }
}
