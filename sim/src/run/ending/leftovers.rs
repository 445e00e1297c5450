//! Reads what each node holds, for the oracle `leaks`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Events;
use engine::log::Log;
use engine::options::Options;
use engine::protocol::region::{ReplicaStatus, SstStatus};
use engine::protocol::{Request, Response};
use engine::storage::manifest::{self, Manifest};
use engine::storage::sst;
use engine::types::{NodeId, RegionId, ReplicaId};
use madsim::runtime::Handle;

use super::{ASK, Finale};
use crate::disk::SimDisk;
use crate::oracle::checks::Checked;
use crate::oracle::leaks;
use crate::outcome::account::Skip;
use crate::run::deadline::RELEASE;
use crate::run::hub::now;

/// The longest lease of the engine, in `rpc_timeout_ms`: that of a snapshot whose sender may still lead.
const LONGEST_LEASE: u64 = 120;

/// A log may keep its newest segments, although they hold no entry.
const NEWEST_SEGMENTS: u64 = 3;

impl Finale {
    /// Waits until no node holds anything that it does not need. Reports a leak if that never happens.
    pub(super) async fn check_leaks(&self) {
        let leases = LONGEST_LEASE * self.cluster.options().rpc_timeout_ms;
        let deadline = now() + RELEASE + Duration::from_millis(leases);
        for node in self.nodes() {
            let mut pause = Duration::from_millis(50);
            let mut checked = loop {
                let checked = self.check_node(node, &self.cluster.options_of(node)).await;
                if checked.is_ok() || now() > deadline {
                    break checked;
                }
                madsim::time::sleep(pause).await;
                pause = (pause * 3 / 2).min(Duration::from_secs(10));
            };

            if let Err(leak) = &mut checked {
                leak.evidence.push("the cluster has been idle for longer than any lease or timeout".to_string());
            }
            if !self.hub.check(|state| state.oracles.leaks.checks.conclude(leaks::NAME, checked)) {
                return;
            }
        }
    }

    async fn check_node(&self, node: NodeId, options: &Options) -> Checked {
        // A node that does not answer is a matter of convergence.
        let silent = || Ok(Some(Skip::NoAnswer));
        let ask = |request| self.cluster.ask(node, request, ASK);
        let Ok(Response::Status(replicas)) = ask(Request::Status { region: None }).await else { return silent() };
        let Ok(Response::Metrics(samples)) = ask(Request::Metrics).await else { return silent() };
        let Ok(Response::Files(files)) = ask(Request::Files).await else { return silent() };
        let copy = self.cluster.disk(node).copy();
        let disk = self.hub.state().truth().disk(node);
        let flushed = self.hub.state().oracles.leaks.flushed.clone();

        let paths = Vec::from_iter(copy.files().into_iter().map(|file| file.path));
        let keep = Duration::from_millis(options.trash_keep_ms);
        let stale = self.hub.state().oracles.leaks.stale_trash(node, &paths, keep, now());
        let of_trash = leaks::check_files(node, &disk, stale)?;
        leaks::check_memory(node, &samples)?;
        leaks::check_tasks(
            node,
            &replicas,
            &tasks_of(node, &Handle::current().metrics().num_tasks_by_node_by_spawn()),
        )?;
        let of_replicas =
            leaks::check_files(node, &disk, unneeded_files(node, &copy, &replicas, &files, options).await)?;
        let placed =
            self.replicas_on(node).into_iter().map(|(.., replica)| (replica, flushed.get(&replica).copied())).collect();
        leaks::check_log(node, unneeded_log(node, &copy, &placed, options).await)?;
        Ok(of_trash.or(of_replicas))
    }
}

/// The files of tables' replicas that neither a manifest nor a read needs. This changes `copy`.
async fn unneeded_files(
    node: NodeId,
    copy: &SimDisk,
    replicas: &[ReplicaStatus],
    read: &[SstStatus],
    options: &Options,
) -> Vec<String> {
    let paths: Vec<String> = copy.files().into_iter().map(|file| file.path).collect();
    let disk = copy.mount();
    let mut unneeded = Vec::new();
    for status in replicas.iter().filter(|status| status.region != RegionId::META) {
        // Opening a manifest removes its obsolete files. `disk_images` checks one that cannot be opened.
        let folder = format!("replicas/{}", status.replica.0);
        let Ok(Some(opened)) = Manifest::open(disk.clone(), &folder, options, Events::of(node)).await else { continue };
        let own = manifest::folder(&folder);
        let names = disk.list(&own).await.unwrap_or_default();
        let mut needed: BTreeSet<String> = names.iter().map(|name| format!("{own}/{name}")).collect();

        // The files that a truncation hid stay until the next flush.
        for id in opened.state().files.keys() {
            let name = id.to_string();
            let is_read = read.iter().any(|file| file.replica == status.replica && file.file == name);
            if is_read || status.flushed != status.applied {
                needed.insert(sst::path(&folder, *id));
            }
        }
        let prefix = format!("{folder}/");
        unneeded.extend(paths.iter().filter(|path| path.starts_with(&prefix) && !needed.contains(*path)).cloned());
    }
    unneeded
}

/// What the log keeps for no replica. `placed` has the node's replicas, with their last flushes. This changes `copy`.
async fn unneeded_log(
    node: NodeId,
    copy: &SimDisk,
    placed: &BTreeMap<ReplicaId, Option<u64>>,
    options: &Options,
) -> Option<String> {
    let disk = copy.mount();
    let segments = disk.list("log").await.ok()?.len() as u64;
    // The newest segment may have been started by the purge of the oldest.
    if segments > NEWEST_SEGMENTS.max(options.log_segments.saturating_add(1)) {
        return Some(format!("has {segments} segments, although log_segments = {}", options.log_segments));
    }

    let log = Log::open(disk, "log", options, Events::of(node)).await.ok()?;
    let dropped = log.replicas().into_iter().find(|id| !placed.contains_key(id));
    let is_too_long = segments > NEWEST_SEGMENTS && log.holders(segments - NEWEST_SEGMENTS).is_empty();
    let unpurged = placed.iter().find_map(|(replica, flushed)| {
        let (purged, keep) = (log.replica(*replica).state().purged, options.raft_keep_entries);
        let kept = (*flushed)?.saturating_sub(purged.map_or(0, |purged| purged.index));
        (kept > keep)
            .then(|| format!("has {kept} flushed entries of replica {replica}, although raft_keep_entries = {keep}"))
    });
    log.close().await.ok()?;
    let dropped = dropped.map(|id| format!("has records of replica {id}, which the catalog does not place there"));
    dropped
        .or(unpurged)
        .or_else(|| is_too_long.then(|| format!("has {segments} segments, and the oldest hold no needed entry")))
}

/// The tasks of `node` by the place that spawned them. madsim offers them only as a printed map of maps.
fn tasks_of(node: NodeId, printed: &str) -> BTreeMap<String, usize> {
    let heading = format!("\"{node}\": {{");
    let lines = printed.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
    let entry = |line: &str| -> Option<(String, usize)> {
        let (place, count) = line.strip_prefix('"')?.strip_suffix(',')?.rsplit_once("\": ")?;
        Some((place.to_string(), count.parse().ok()?))
    };
    lines.map_while(entry).collect()
}
