//! Checks that an idle node holds nothing that it no longer needs. A run with an ending brings the readings, and
//! repeats a check that fails until every lease and timeout of the engine has passed.
//!
//! # Invariants
//!
//! * A replica has no file that a restart would remove, unless the disk refused to remove it.
//! * After a flush, a manifest names only files that its replica reads.
//! * The log has only the replicas that the catalog places on the node, and no more segments than its options allow.
//! * Before its last flush, a replica keeps at most `raft_keep_entries` entries.
//! * Each file in the trash belongs to a labelled replica whose time is not over.
//! * The write buffer counts exactly the memtables. Fills and queries have reserved nothing.
//! * Each place in the engine that spawns tasks has no more of them than the node's replicas need.
//! * The files of each tree hold little garbage ([`space`]). Runs without an ending check that too.
//! * Each log shrinks after the writes end ([`log`]). Runs without an ending check that if they have rested.
//!
//! Each node is checked at the end, and before each step of an ending that kills a process or drops a table. A finding
//! must outlast the time for which a node may keep a snapshot for a peer.
//!
//! Does not check: memory that no budget counts, empty folders, or the tasks of connections. A view that pins old
//! versions fails earlier, because the cluster does not converge.

pub(crate) mod log;
pub(crate) mod space;

use std::collections::BTreeMap;
use std::time::Duration;

use engine::event::Event;
use engine::meta::MetaState;
use engine::metrics::Sample;
use engine::protocol::region::ReplicaStatus;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::checks::{Checked, Checks};
use super::evidence::list;
use super::truth::Disk;
use super::{Contents, Context, Oracle, Violation, excuse, fail};
use crate::facts::Model;

pub(crate) const NAME: &str = "leaks";

/// The tasks that openraft runs for each replica, and those that a leader adds for each follower.
const RAFT_TASKS: usize = 6;
const RAFT_TASKS_OF_A_FOLLOWER: usize = 2;

/// Counts the checked nodes, and follows the flushes.
#[derive(Default)]
pub(crate) struct Leaks {
    pub(crate) checks: Checks,
    /// The index of each replica's last flush since it was opened. A crash may undo the purge of an earlier one.
    pub(crate) flushed: BTreeMap<ReplicaId, u64>,
    /// When each replica that has flushed last did so, or was opened.
    pub(crate) flushed_at: BTreeMap<ReplicaId, Duration>,
    /// When any node last appended an entry.
    pub(crate) appended_at: Duration,
    /// When each replica was dropped, and when each node last opened its store. Either starts the time in the trash.
    dropped: BTreeMap<ReplicaId, Duration>,
    opened: BTreeMap<NodeId, Duration>,
}

impl Leaks {
    /// Those of a node's `paths` that its trash should no longer have at the time `now`.
    pub(crate) fn stale_trash(&self, node: NodeId, paths: &[String], keep: Duration, now: Duration) -> Vec<String> {
        let is_stale = |path: &&String| {
            let Some((name, _)) = path.strip_prefix("trash/").and_then(|rest| rest.split_once('/')) else {
                return false;
            };
            let dropped = name.parse().ok().and_then(|id| self.dropped.get(&ReplicaId(id)));
            let since = dropped.max(self.opened.get(&node));
            !paths.contains(&format!("trash/{name}/label")) || since.is_some_and(|since| *since + keep < now)
        };
        paths.iter().filter(is_stale).cloned().collect()
    }
}

impl Oracle for Leaks {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { at, node, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match event {
            Event::ReplicaDropped { replica, .. } => _ = self.dropped.insert(*replica, at),
            Event::Appended { .. } => self.appended_at = at,
            Event::LogOpened { .. } => _ = self.opened.insert(node, at),
            Event::FlushFinished { replica, upto, .. } => {
                self.flushed.insert(*replica, upto.index);
                self.flushed_at.insert(*replica, at);
            }
            Event::ReplicaOpened { replica, flushed, .. } => {
                self.flushed.remove(replica);
                self.flushed_at.extend(flushed.map(|_| (*replica, at)));
            }
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, _: Contents) -> bool {
        false
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

/// Checks that faults explain all `unneeded` files on the node's disk.
pub(crate) fn check_files(node: NodeId, disk: &Disk, mut unneeded: Vec<String>) -> Checked {
    let excused = unneeded.iter().find_map(|path| excuse::leftover(disk, path));
    unneeded.retain(|path| excuse::leftover(disk, path).is_none());
    if unneeded.is_empty() {
        return Ok(excused);
    }
    fail(NAME, "a node keeps files that no replica needs", [format!("{node} has: {}", list(&unneeded))])
}

/// Checks that the log keeps nothing `unneeded`.
pub(crate) fn check_log(node: NodeId, unneeded: Option<String>) -> Result<(), Violation> {
    let Some(what) = unneeded else { return Ok(()) };
    fail(NAME, "a log keeps what no replica needs", [format!("the log of {node} {what}")])
}

/// Checks the node's budgets by its metrics.
pub(crate) fn check_memory(node: NodeId, samples: &[Sample]) -> Result<(), Violation> {
    let sum = |name: &str| -> u64 {
        let named = samples.iter().filter(|sample| sample.name == name && sample.region != Some(RegionId::META));
        named.map(|sample| sample.value as u64).sum()
    };
    for (budget, expected) in [
        ("seedbed_write_buffer_bytes", sum("seedbed_memtable_bytes")),
        ("seedbed_fill_buffer_bytes", 0),
        ("seedbed_query_memory_bytes", 0),
    ] {
        if sum(budget) != expected {
            let what = format!("{budget} of {node}: expected {expected}, found {}", sum(budget));
            return fail(NAME, "an idle node counts other memory than it uses", [what]);
        }
    }
    Ok(())
}

/// Checks the node's `tasks`, which are counted by the place in the source that spawned them.
pub(crate) fn check_tasks(
    node: NodeId,
    replicas: &[ReplicaStatus],
    tasks: &BTreeMap<String, usize>,
) -> Result<(), Violation> {
    let of_tables = replicas.iter().filter(|replica| replica.region != RegionId::META).count();
    let leaders = replicas.iter().filter(|replica| replica.is_leader);
    let followers: usize = leaders.map(|replica| replica.members.len().saturating_sub(1)).sum();
    for (place, count) in tasks {
        let Some((_, place)) = place.rsplit_once("engine/src/") else { continue };
        let is_in = |modules: &[&str]| modules.iter().any(|module| place.starts_with(*module));
        let most = if is_in(&["rpc", "pg"]) {
            continue;
        } else if is_in(&["raft/runtime"]) {
            RAFT_TASKS * replicas.len() + RAFT_TASKS_OF_A_FOLLOWER * followers
        } else if is_in(&["server/leader_tasks"]) {
            // One reads the rows, and one a topic.
            2 * of_tables
        } else if is_in(&["region"]) {
            of_tables
        } else if is_in(&["log", "server/node", "server/meta_replica"]) {
            1
        } else if is_in(&["server/region_server"]) {
            // A store without replicas still has the task for their heartbeats.
            replicas.len().max(1)
        } else {
            replicas.len()
        };
        if *count > most {
            let found = format!("{node} runs {count} of the tasks that engine/src/{place} spawns");
            return fail(NAME, "a task outlives its work", [found, format!("its replicas need at most {most}")]);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use engine::metrics::Kind;

    use super::*;

    #[test]
    fn the_trash_keeps_no_expired_or_unlabelled_file() {
        let (mut leaks, node, secs) = (Leaks::default(), NodeId(1), Duration::from_secs);
        let dropped = Event::ReplicaDropped { region: engine::types::RegionId::META, replica: ReplicaId(4) };
        assert!(leaks.on_event(&Context::alone(secs(10), node, &Model::default()), &dropped).is_ok());
        let paths = ["trash/5/entries-0", "trash/4/label", "trash/4/entries-0", "replicas/6/CURRENT"].map(String::from);
        assert_eq!(leaks.stale_trash(node, &paths, secs(30), secs(40)), paths[..1]);
        assert_eq!(leaks.stale_trash(node, &paths, secs(30), secs(41)), paths[..3]);
    }

    #[test]
    fn the_write_buffer_counts_exactly_the_memtables() {
        let gauge = |name: &str, value| Sample { name: name.into(), kind: Kind::Gauge, region: None, le: None, value };
        let passes = |counted| {
            let samples = [gauge("seedbed_memtable_bytes", 7.0), gauge("seedbed_write_buffer_bytes", counted)];
            check_memory(NodeId(1), &samples).is_ok()
        };
        assert_eq!([6.0, 7.0, 8.0].map(passes), [false, true, false]);
    }
}
