//! The conditions that hold from a run's first step to its last: sites, loss and the speed of disks and CPUs. The calm keeps them.

use std::fmt;
use std::time::Duration;

use engine::types::NodeId;
use serde::{Deserialize, Serialize};

use super::Cluster;
use super::keys::*;
use super::period::Period;
use super::position::Source;
use super::raw::{Key, Node};
use crate::disk::DiskOptions;
use crate::net::Profile;
use crate::oracle::owed::{MILD_LOSS, fsync_max, round_trip_max};

/// With more loss, a link is a fault.
const LOSS_PERCENT_MAX: u64 = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Environment {
    /// The nodes are dealt to this many sites in turn. None: each node is at its own site.
    pub sites: Option<u64>,
    /// The extra round trip between two sites.
    pub round_trip: Option<Period>,
    /// The share of packets between two sites that are lost and retransmitted.
    pub loss_percent: Option<u64>,
    /// The extra time of every fsync.
    pub fsync: Option<Period>,
    /// The time that a node computes for each row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_per_row: Option<Period>,
}

/// One key of an environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hardship {
    RoundTrip,
    Loss,
    Fsync,
    Cpu,
}

impl fmt::Display for Hardship {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Hardship::RoundTrip => "round_trip",
            Hardship::Loss => "loss_percent",
            Hardship::Fsync => "fsync",
            Hardship::Cpu => "cpu_per_row",
        })
    }
}

impl Environment {
    pub(crate) fn is_usual(&self) -> bool {
        *self == Environment::default()
    }

    /// The keys that ask for an effect.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Hardship> {
        let keys = [
            (Hardship::RoundTrip, !self.round_trip_time().is_zero()),
            (Hardship::Loss, self.loss_percent > Some(0)),
            (Hardship::Fsync, !self.fsync_time().is_zero()),
            (Hardship::Cpu, !self.row_time().is_zero()),
        ];
        keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key))
    }

    /// The link between two nodes. None: it is the usual one.
    pub(crate) fn link(&self, from: NodeId, to: NodeId) -> Option<Profile> {
        let site = |node: NodeId| self.sites.map_or(node.0, |sites| node.0 % sites);
        if site(from) == site(to) || self.round_trip.is_none() && self.loss_percent.is_none() {
            return None;
        }
        let usual = Profile::default();
        let latency = self.round_trip_time() / 2;
        Some(Profile {
            latency_min: usual.latency_min + latency,
            latency_max: usual.latency_max + latency,
            loss: self.loss_percent.unwrap_or(0) as f64 / 100.0,
            ..usual
        })
    }

    pub(crate) fn round_trip_time(&self) -> Duration {
        self.round_trip.unwrap_or_default().duration()
    }

    pub(crate) fn fsync_time(&self) -> Duration {
        self.fsync.unwrap_or_default().duration()
    }

    /// The least `node_dead_ms` that the engine needs with these disks.
    pub(crate) fn shortest_node_dead_ms(&self) -> u64 {
        engine::options::Options::shortest_node_dead_ms(self.fsync.unwrap_or_default().ms)
    }

    pub(crate) fn row_time(&self) -> Duration {
        self.cpu_per_row.unwrap_or_default().duration()
    }

    /// What the bounds on progress allow for the rows of one commit.
    pub(crate) fn apply_time(&self) -> Duration {
        self.row_time().saturating_mul(100)
    }

    /// Checks an environment that a plan has.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.sites.is_some_and(|sites| sites < 2) {
            return Err("environment: expected at least 2 `sites`".to_string());
        }
        if self.loss_percent > Some(LOSS_PERCENT_MAX) {
            return Err(format!("environment: expected a `loss_percent` up to {LOSS_PERCENT_MAX}"));
        }
        Ok(())
    }
}

impl Cluster {
    /// Why a key of the environment can have no effect in this cluster.
    pub(crate) fn why_unreached(&self, key: Hardship) -> Option<String> {
        let needs_link = matches!(key, Hardship::RoundTrip | Hardship::Loss);
        let why = "one node has no link to another site. Add a node";
        (needs_link && self.nodes < 2).then(|| format!("the environment's `{key}` reaches nothing: {why}"))
    }

    /// The key of the environment that makes disks or links [unusable](crate::oracle::owed), and a sentence with its limit.
    pub(crate) fn excess(&self) -> Option<(Hardship, String)> {
        let environment = &self.environment;
        let timeout = Period::ms(self.options.election_min_ms.min(self.options.rpc_timeout_ms));
        let usual_fsync = DiskOptions::default().sync_max;
        let fsyncs = 2 * (usual_fsync + environment.fsync_time());

        let beyond = |written: Option<Period>, usual: Duration, most: Duration| {
            let limit = Period::ms(most.saturating_sub(usual).as_millis() as u64);
            let remedy = "lower it, or raise `election_min_ms` and `rpc_timeout_ms`";
            written.filter(|time| *time > limit).map(|time| format!("{time}, and its limit is {limit}; {remedy}"))
        };
        environment.keys().filter(|key| self.why_unreached(*key).is_none()).find_map(|key| {
            let excess = match key {
                Hardship::RoundTrip => beyond(
                    environment.round_trip,
                    2 * Profile::default().latency_max,
                    round_trip_max(timeout.duration(), fsyncs),
                )?,
                Hardship::Fsync => beyond(environment.fsync, usual_fsync, fsync_max(timeout.duration()))?,
                Hardship::Loss => {
                    let percent = environment.loss_percent.filter(|percent| *percent as f64 / 100.0 > MILD_LOSS)?;
                    format!("{percent}, and its limit is {:.0}", 100.0 * MILD_LOSS)
                }
                Hardship::Cpu => return None,
            };
            Some((key, format!("endings cannot demand progress everywhere: `{key}` is {excess}")))
        })
    }
}

#[rustfmt::skip]
pub(super) fn key() -> Key {
    table("environment", "Conditions that last for the whole run. The calm does not lift them.", vec![
        count("sites", 2, 99, "The number of sites. The nodes are dealt to them in turn, so with two sites n1 and n3 \
            share one. Default: each node has its own. Clients are close to every node."),
        time("round_trip", "The extra round trip between two sites."),
        percent("loss_percent", LOSS_PERCENT_MAX as i64, "The share of packets between two sites that are lost and \
            retransmitted, at most 20."),
        time("fsync", "The extra time of every fsync, on every node."),
        time("cpu_per_row", "The time that every node computes for each row, as with the step `slow_cpu`."),
    ]).checked(check)
}

fn check(keys: &Node, source: &mut Source) {
    if keys.has("sites") && !keys.has("round_trip") && !keys.has("loss_percent") {
        source.wrong(keys.at("sites"), "expected `round_trip` or `loss_percent`: what separates the sites");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_between_sites_are_long() {
        let two = Environment { sites: Some(2), round_trip: Some(Period::ms(300)), ..Environment::default() };
        let latency = |of: Environment, to| of.link(NodeId(1), NodeId(to)).map(|link| link.latency_min.as_millis());
        assert_eq!([2, 3, 4].map(|to| latency(two, to)), [Some(151), None, Some(151)]);
        assert_eq!(latency(Environment { sites: None, ..two }, 3), Some(151));
    }
}
