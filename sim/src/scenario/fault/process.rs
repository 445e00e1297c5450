//! Faults of processes, leadership and membership.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::scenario::Cluster;
use crate::scenario::keys::*;
use crate::scenario::period::Period;
use crate::scenario::raw::{Key, Shape};
use crate::scenario::target::{Regions, Target};

/// Nodes that die.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Death {
    /// The nodes.
    pub target: Target,
    /// When they come back; none: by `restart` or by the calm at the end, and without their disks never.
    pub restart_after: Option<Period>,
}

/// Nodes that are paused or starved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stay {
    /// The nodes.
    pub target: Target,
    /// For how long; none: until `resume` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// Checks the target of `add_node`.
pub(crate) fn check_spare(cluster: &Cluster, target: &Target) -> Result<(), &'static str> {
    match target {
        _ if cluster.store.is_some() => Err("`add_node` does not go with `store`: each node starts from its store"),
        Target::Node(2..) => Ok(()),
        _ => Err("`add_node` expects a node such as n4. It cannot be n1, which founds the cluster"),
    }
}

#[rustfmt::skip]
pub(super) fn verbs() -> Vec<Key> {
    let death = |name, help| target(name, help).beside(&["restart_after"]);
    vec![
        death("power_loss", "Powers these nodes off. Unsynced writes may be lost, and peers are not notified."),
        death("crash", "Kills the process on these nodes. The page cache survives, and peers see closed connections."),
        target("restart", "Starts these nodes. A running node is crashed first."),
        death("stop", "Stops these nodes cleanly, as SIGTERM does. It returns when they have drained and exited, and \
            with `restart_after` when they start again. The nodes drain at the same time. A `progress` rule does not \
            wait for their start. A paused node is killed 5 s after `drain_timeout_ms`."),
        death("rolling_restart", "Stops these nodes cleanly and starts them again, one by one. It runs `WAIT FOR \
            CLUSTER` after each. A node starts at once, or after `restart_after`. It skips a node that is down, and \
            ends if a wait takes over 60 s."),
        target("crash_loop", "Kills the process on these nodes repeatedly, each time soon after it starts.")
            .beside(&["times", "every"]),
        death("wipe", "Powers these nodes off and erases their disks. Without `restart_after` they never \
            return."),
        death("wipe_replica", "Powers these nodes off and erases one replica: of the named region, or a random \
            one."),
        death("wipe_log", "Powers these nodes off and erases their write-ahead log."),
        death("lose_log_end", "Powers these nodes off and removes acknowledged entries from the end of their log. It \
            removes only entries that a node holds as a follower and that all other replicas, at least two, have \
            durably. It removes up to 4 KiB, and no vote. If the log ends with anything else, the fault is a plain \
            power loss; claim `the end of a log was lost` to require the removal."),
        target("pause", "Suspends these nodes without killing them.").beside(&["for"]),
        target("resume", "Lets these paused nodes continue."),
        target("slow", "Slows these nodes down with many short pauses.").beside(&["percent", "for"]),
        target("add_node", "Makes this node, such as n4, join the cluster. It is one of `nodes`, and is off until then."),
        target("remove_node", "Sends `ADMIN REMOVE NODE` for these nodes. Their replicas move in the background. The \
            fault first waits for joining nodes. The calm waits for all changes, and starts each removed node, which \
            must stop by itself."),
        key("transfer_leader", Shape::Regions(|text| Regions::led_by(text).map(drop)), json!({ "type": "string" }),
            "Asks a leader to hand over: of this region (TABLE/N, meta), or of a random one (TABLE/*, *). `leader of \
            TABLE/N`, `leader of it` and `meta leader` work too. A step does not wait for the result, but waits for \
            the region's previous transfer.")
            .beside(&["to", "back_after"]),
    ]
}
