//! What each kind of fault does to the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::types::NodeId;

use super::accounts::Miss;
use super::links::Cut;
use super::wipes::Part;
use super::{Injection, Injector};
use crate::net::SimNet;
use crate::oracle::stalls;
use crate::outcome::report::Effect as Did;
use crate::run::cluster::Still;
use crate::run::exposure::Spot;
use crate::run::hub::now;
use crate::run::kafka::{Credit, Kafka};
use crate::scenario::fault::properties::Meets;
use crate::scenario::fault::{Death, Fault, Side, Stay};
use crate::scenario::period::Period;
use crate::scenario::target::Target;

impl Injector {
    /// Applies the fault. Returns whether it found a target.
    pub(super) async fn apply(&self, injection: &Injection) -> bool {
        let (name, label, fault) = (injection.name.as_str(), injection.label.as_str(), &injection.fault);
        let (reach, it) = (injection.reach, injection.it);
        match fault {
            Fault::PowerLoss(death) | Fault::Crash(death) => self.kill_nodes(injection, death).await,
            Fault::Stop(death) => self.stop_nodes(injection, death).await,
            Fault::RollingRestart(death) => self.roll(injection, death).await,
            Fault::Restart(target) => self.restart_nodes(injection, target).await,
            Fault::AddNode(target) => self.add_nodes(injection, target).await,
            Fault::RemoveNode(target) => self.remove_nodes(injection, target).await,
            Fault::Pause(stay) => self.pause_nodes(injection, stay),
            Fault::Resume(target) => on_each(self.nodes(name, target, it), |node| {
                self.cluster.exposure().close(now(), |it| it.meets == Meets::Task && it.spot == Spot::Node(node));
                self.did(label, Did::Resumes, u64::from(self.cluster.resume(node, Still::Paused)))
            }),
            Fault::Slow { target, percent, lasts } => on_each(self.running(name, target, it), |node| {
                self.expose(injection, Spot::Node(node), *lasts);
                madsim::task::spawn(self.clone().slow(node, *percent, lasts.map(Period::duration)));
            }),
            Fault::CrashLoop { target, times, every } => on_each(self.nodes(name, target, it), |node| {
                madsim::task::spawn(self.clone().crash_loop(label.to_string(), node, *times, every.duration()));
            }),
            Fault::Wipe(death) => self.wipe(reach, name, label, death, it).await,
            Fault::WipeReplica(death) => self.wipe_part(Part::Replica, reach, name, label, death, it).await,
            Fault::WipeLog(death) => self.wipe_part(Part::Log, reach, name, label, death, it).await,
            Fault::LoseLogEnd(death) => self.lose_log_end(name, label, death, it).await,
            Fault::Messages(fault) => {
                self.disturb_messages(name, label, fault);
                true
            }
            Fault::TransferLeader { region, to, back_after } => {
                self.transfer_leader(injection, region, to.as_ref(), *back_after).await
            }
            Fault::Starve(stay) => on_each(self.nodes(name, &stay.target, it), |node| {
                madsim::task::spawn(self.clone().starve(label.to_string(), node, stay.lasts.map(Period::duration)));
            }),
            Fault::Isolate(cutoff) => {
                let nodes = self.nodes(name, &cutoff.target, it);
                let cut_off = |node: &NodeId| self.obstruct(&[*node], &self.others(*node), cutoff.direction);
                let obstacles = nodes.iter().map(cut_off);
                self.place(label, obstacles.collect(), cutoff.lasts.map(|lasts| lasts.duration()));
                !nodes.is_empty()
            }
            Fault::Partition { from, to, direction, lasts } => {
                let side = |targets: &[Target]| -> Vec<NodeId> {
                    targets.iter().flat_map(|target| self.nodes(name, target, it)).collect()
                };
                let (from, to) = (side(from), side(to));
                if from.is_empty() || to.is_empty() {
                    return false;
                }
                let obstacle = self.obstruct(&from, &to, *direction);
                self.place(label, vec![obstacle], lasts.map(|lasts| lasts.duration()));
                true
            }
            Fault::Link(link) => self.slow_link(name, label, link, it),
            Fault::Clog { target, to, direction, lasts } => {
                let ends = self.ends(name, target, to.as_ref(), it);
                let clog = |from: &[NodeId], to: &[NodeId]| self.cluster.net().clog(from, to);
                self.worsen(label, &ends, *direction, lasts.map(|lasts| lasts.duration()), clog)
            }
            Fault::Reset { target, to } => {
                self.break_connections(name, label, (target, to.as_ref()), it, SimNet::cut, Duration::ZERO)
            }
            Fault::HalfOpen { target, to } => {
                self.break_connections(name, label, (target, to.as_ref()), it, SimNet::forget, Duration::MAX)
            }
            Fault::Heal => {
                let placed: Vec<u64> = self.shared().obstacles.keys().copied().collect();
                placed.iter().for_each(|number| self.lift(*number));
                self.did(label, Did::Heals, placed.len() as u64);
                !placed.is_empty()
            }
            Fault::Cut { kind, side, nth, times, late, from, to } => {
                // A target that resolves to no node must not match every node.
                let one = |target: &Option<Target>| match target {
                    None => Some(None),
                    Some(target) => self.nodes(name, target, it).first().copied().map(Some),
                };
                let (Some(from), Some(to)) = (one(from), one(to)) else { return false };
                let (payee, answer) = (self.payee(label), *side == Side::Answer);
                if answer {
                    self.hub.state().story.answers_are_lost();
                }
                let late = late.map(|late| late.duration());
                let cut = Cut { payee, kind: *kind, answer, late, from, to, nth: *nth, times: *times, met: 0 };
                self.shared().cuts.push(cut);
                true
            }
            Fault::Broker(fault) => {
                self.disturb_kafka(injection, fault.lasts, |kafka, credit| kafka.inject(fault, credit))
            }
            Fault::Producers(fault) => {
                self.disturb_kafka(injection, fault.lasts, |kafka, credit| kafka.disturb_producers(fault, credit))
            }
            Fault::IsolateFromBrokers(stay) => self.isolate_from_brokers(injection, stay),
            Fault::Corrupt(fault) => self.corrupt(injection, fault),
            Fault::Crowd(fault) => {
                on_each(self.nodes(name, &fault.node, it), |node| self.crowd(injection, node, fault))
            }
            Fault::SlowCpu(fault) => {
                on_each(self.nodes(name, &fault.node, it), |node| self.slow_cpu(injection, node, fault))
            }
            Fault::Disk(fault) => self.fail_disk(reach, name, label, fault, it),
            Fault::Hold(hold) => self.hold(injection, hold).await,
            Fault::Clock { node, offset, drift_ppm, freeze, lasts } => {
                self.set_clocks(injection, node, offset.ms, *drift_ppm, *freeze, *lasts)
            }
            Fault::Option(changes) => {
                let set = self.set_options(changes);
                if set {
                    let cluster = self.cluster.clone();
                    self.gauge(label, move || cluster.reconfigured());
                }
                set
            }
            Fault::Sql(sql) => {
                self.start_sql(injection, sql);
                true
            }
        }
    }

    fn disturb_kafka(
        &self,
        injection: &Injection,
        lasts: Option<Period>,
        disturb: impl FnOnce(&Kafka, Credit) -> Vec<Spot>,
    ) -> bool {
        let Some(kafka) = self.cluster.kafka() else { return false };
        let (injector, label) = (self.clone(), injection.label.clone());
        let delay = lasts.map_or(Duration::ZERO, Period::duration);
        self.hub.touch(stalls::Part::Brokers, stalls::Cause::Broker, delay);
        let credit = move || {
            injector.hub.touch(stalls::Part::Brokers, stalls::Cause::Broker, delay);
            injector.credit(&label, 1);
        };
        for spot in disturb(kafka, Arc::new(credit)) {
            match spot {
                Spot::Topic(_) => self.expose_for_good(injection, spot),
                _ => self.expose(injection, spot, lasts),
            }
        }
        true
    }

    fn isolate_from_brokers(&self, injection: &Injection, stay: &Stay) -> bool {
        let nodes = self.nodes(&injection.name, &stay.target, injection.it);
        let (Some(kafka), false) = (self.cluster.kafka(), nodes.is_empty()) else { return false };
        let obstacle = self.cluster.net().partition(&nodes, &kafka.hosts());
        let numbers = self.place(&injection.label, vec![obstacle], stay.lasts.map(Period::duration));
        self.shared().broker_obstacles.extend(numbers);
        true
    }

    async fn kill_nodes(&self, injection: &Injection, death: &Death) -> bool {
        let Injection { name, label, it, fault, .. } = injection;
        // A node counts as hit even if the same rule has just killed it for another of its regions.
        let nodes = self.nodes(name, &death.target, *it);
        for node in &nodes {
            let (was_up, stays) = (self.cluster.is_up(*node), death.restart_after.is_none());
            // Keeping down a node that would have come back is an effect too.
            let stays = (was_up || stays) && self.keep_down(*node, stays);
            // Before the kill, which takes a moment: another injection of the rule may find the node down meanwhile.
            if was_up || stays {
                self.credit(label, 1);
            }
            if was_up {
                self.kill(*node, fault.properties().cuts_power()).await;
            }
        }
        if let Some(after) = death.restart_after {
            self.later(after.duration(), nodes.clone(), Injector::bring_back);
        }
        !nodes.is_empty()
    }

    async fn restart_nodes(&self, injection: &Injection, target: &Target) -> bool {
        let Injection { name, label, it, .. } = injection;
        let nodes = self.nodes(name, target, *it);
        for node in &nodes {
            let is_spared = self.shared().spared.remove(node);
            if self.cluster.is_up(*node) {
                if is_spared || self.branches.has_muted(&injection.source) {
                    self.record(|record| record.muted = true);
                    self.shared().muted.insert(label.to_string());
                    continue;
                }
                self.record(|record| record.disrupts = true);
                self.kill(*node, false).await;
            }
            self.keep_down(*node, false);
            self.did(label, Did::Restarts, u64::from(self.cluster.boot(*node)));
        }
        !nodes.is_empty()
    }

    fn pause_nodes(&self, injection: &Injection, stay: &Stay) -> bool {
        let Injection { name, it, .. } = injection;
        let nodes = self.running(name, &stay.target, *it);
        for node in &nodes {
            if self.cluster.pause(*node, Still::Paused) {
                self.count(Did::Pauses, 1);
                self.expose(injection, Spot::Node(*node), stay.lasts);
            } else {
                self.miss(Miss::Victim(format!("{node} was paused already")));
            }
        }
        if let Some(lasts) = stay.lasts {
            self.later(lasts.duration(), nodes.clone(), |injector, node| {
                injector.cluster.resume(node, Still::Paused);
            });
        }
        !nodes.is_empty()
    }

    fn set_clocks(
        &self,
        injection: &Injection,
        node: &Target,
        offset_ms: i64,
        drift_ppm: i64,
        freeze: Option<Period>,
        lasts: Option<Period>,
    ) -> bool {
        let Injection { name, it, .. } = injection;
        let nodes = self.nodes(name, node, *it);
        for node in &nodes {
            self.hub.state().has_wrong_clock = true;
            let clock = self.cluster.clock(*node);
            let before = clock.ahead_ms();
            clock.step(offset_ms);
            clock.set_drift(drift_ppm);
            let is_off = clock.ahead_ms() != before || drift_ppm != 0 || freeze.is_some();
            if is_off {
                self.count(Did::ClocksChanged, 1);
                self.expose(injection, Spot::Node(*node), lasts);
            }
            if freeze.is_some() {
                clock.freeze();
            }
        }
        if let Some(freeze) = freeze {
            self.later(freeze.duration(), nodes.clone(), |injector, node| injector.cluster.clock(node).thaw());
        }
        if let Some(lasts) = lasts {
            self.later(lasts.duration(), nodes.clone(), |injector, node| injector.cluster.clock(node).correct());
        }
        !nodes.is_empty()
    }

    fn set_options(&self, changes: &BTreeMap<String, toml::Value>) -> bool {
        let Ok(toml::Value::Table(mut table)) = toml::Value::try_from(self.cluster.options().clone()) else {
            return false;
        };
        table.extend(changes.iter().map(|(name, value)| (name.clone(), value.clone())));
        match table.try_into::<engine::options::Options>() {
            Ok(changed) if changed.validate().is_ok() => {
                self.cluster.set_options(changed);
                true
            }
            _ => false,
        }
    }
}

/// Returns whether there was a node.
fn on_each(nodes: Vec<NodeId>, apply: impl Fn(NodeId)) -> bool {
    nodes.iter().copied().for_each(apply);
    !nodes.is_empty()
}
