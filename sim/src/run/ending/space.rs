//! Waits for compaction to rest, and has the oracle `leaks` check the space of each tree.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::protocol::region::{ReplicaStatus, SstStatus};
use engine::protocol::{RegionRequest, Request, Response};
use engine::storage::sst::FileMeta;
use engine::types::{NodeId, RegionId, ReplicaId, Sequence};

use super::{ASK, Finale, holdings};
use crate::oracle::checks::{Checked, HELD};
use crate::oracle::leaks;
use crate::oracle::leaks::space::{self, Bound};
use crate::outcome::account::Skip;
use crate::run::calm::version_keep;
use crate::run::deadline::RELEASE;
use crate::run::hub::now;
use crate::run::steps::Failed;

/// A run does not wait for a longer `version_keep_ms`.
const KEEP_MAX: Duration = Duration::from_secs(600);

/// The longest backoff of a compaction that has failed.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The result for each replica that has files, with its newest sequence.
type Findings = BTreeMap<ReplicaId, (Sequence, Checked)>;

impl Finale {
    /// Checks the replicas that have not flushed for so long that they should be at rest. If one holds too much, nothing
    /// is counted, and the caller must wait for it with [`Finale::check_space`].
    pub(in crate::run) async fn may_hold_too_much(&self) -> bool {
        let Some(since) = now().checked_sub(2 * version_keep(&self.cluster)).filter(|_| self.cluster.real().is_none())
        else {
            return false;
        };
        let mut flushed_at = self.hub.state().oracles.leaks.flushed_at.clone();
        flushed_at.retain(|_, at| *at < since);
        if self.why_nothing_is_owed().is_some() {
            return false;
        }

        let findings = self.measure_space(Bound::AtRest, &|replica| flushed_at.contains_key(&replica)).await;
        if findings.values().any(|(_, checked)| checked.is_err()) {
            return true;
        }
        self.conclude_space(findings.into_values().map(|(_, checked)| checked));
        false
    }

    /// Waits until each tree is within `bound`. Reports a leak if that never happens.
    pub(in crate::run) async fn check_space(&self, bound: Bound) -> Result<(), Failed> {
        let keep = version_keep(&self.cluster);
        let deadline = now() + 3 * keep + BACKOFF_MAX + RELEASE;
        let first = self.measure_space(bound, &|_| true).await;
        let mut findings = first.clone();

        // Versions stay for `version_keep_ms`, and the engine samples that time in sixteenths.
        let mut pause = keep + keep / 8 + Duration::from_millis(100);
        while keep <= KEEP_MAX && now() < deadline && findings.values().any(|(_, checked)| checked.is_err()) {
            madsim::time::sleep(pause).await;
            pause = (pause * 3 / 2).min(deadline.saturating_sub(now()));
            if bound == Bound::Compacted {
                self.compact().await?;
            }
            // A replica that has passed may be written again, by an expiry or a source.
            let is_open = |replica| findings.get(&replica).is_some_and(|(_, checked)| checked.is_err());
            let again = self.measure_space(bound, &is_open).await;
            findings.retain(|_, (_, checked)| checked.is_ok());
            findings.extend(again);
        }

        self.conclude_space(findings.into_iter().map(|(replica, (sequence, checked))| match checked {
            Err(_) if keep > KEEP_MAX => Ok(Some(Skip::LongKeep)),
            Err(_) if first[&replica].0 != sequence => Ok(Some(Skip::Overtaken)),
            checked => checked,
        }));
        Ok(())
    }

    fn conclude_space(&self, findings: impl Iterator<Item = Checked>) {
        for checked in findings {
            self.hub.check(|state| state.oracles.leaks.checks.conclude(leaks::NAME, checked));
        }
    }

    async fn measure_space(&self, bound: Bound, is_wanted: &dyn Fn(ReplicaId) -> bool) -> Findings {
        let mut findings = Findings::new();
        for node in self.nodes() {
            let mut wanted = self.replicas_on(node);
            wanted.retain(|(_, region, replica)| *region != RegionId::META && is_wanted(*replica));
            if wanted.is_empty() {
                continue;
            }
            let ask = |request| self.cluster.ask(node, request, ASK);
            let answers = (ask(Request::Status { region: None }).await, ask(Request::Files).await);
            let (Ok(Response::Status(statuses)), Ok(Response::Files(files))) = answers else {
                findings.extend(wanted.iter().map(|(.., replica)| (*replica, (Sequence(0), Ok(Some(Skip::NoAnswer))))));
                continue;
            };
            for status in statuses.iter().filter(|status| status.ssts > 0) {
                if wanted.iter().any(|(.., replica)| *replica == status.replica) {
                    let checked = self.check_replica_space(node, status, &files, bound).await;
                    findings.insert(status.replica, (status.sequence, checked));
                }
            }
        }
        findings
    }

    async fn check_replica_space(
        &self,
        node: NodeId,
        status: &ReplicaStatus,
        files: &[SstStatus],
        bound: Bound,
    ) -> Checked {
        let (region, replica) = (status.region, status.replica);
        let Some(leader) = self.hub.state().leader(region) else { return Ok(Some(Skip::Unavailable)) };
        let Ok(Response::Pins(pins)) = self.cluster.ask(leader, RegionRequest::Pins.to(region), ASK).await else {
            return Ok(Some(Skip::Unavailable));
        };
        let pinned = pins.iter().map(|pin| pin.sequence).min();

        let disk = self.cluster.disk(node);
        let is_read = |file: &FileMeta| {
            let name = file.id.to_string();
            files.iter().any(|read| read.replica == replica && read.file == name)
        };
        // `disk_images` checks files that cannot be read.
        let Ok(trees) = holdings::measure(&disk.copy().mount(), node, replica, pinned, &is_read).await else {
            return Ok(Some(Skip::Damaged));
        };
        match trees.iter().try_for_each(|tree| space::check(node, tree, bound)) {
            Ok(()) => HELD,
            Err(_) if status.damaged.is_some() => Ok(Some(Skip::Damaged)),
            Err(_) if !has_room_for_a_file(disk, files, replica) => Ok(Some(Skip::NoRoom)),
            Err(leak) => Err(leak),
        }
    }
}

/// Whether the disk can take the largest file of `replica` again, beside the part of the reserve that is for the log.
fn has_room_for_a_file(disk: &crate::disk::SimDisk, files: &[SstStatus], replica: ReplicaId) -> bool {
    let largest = files.iter().filter(|file| file.replica == replica).map(|file| file.bytes).max().unwrap_or(0);
    let for_the_log = (disk.used().saturating_add(disk.free_bytes()) / 128).min(32 << 20);
    disk.free_bytes() >= largest + for_the_log
}
