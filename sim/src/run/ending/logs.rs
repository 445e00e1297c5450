//! Waits for the logs to shrink, and has the oracle `leaks` check their segments.

use std::time::Duration;

use engine::protocol::{Request, Response};
use engine::types::NodeId;

use super::{ASK, Finale, wanted_room};
use crate::oracle::checks::{Checked, HELD};
use crate::oracle::leaks;
use crate::oracle::leaks::log::{self, SHRINK_TIME, Segments};
use crate::outcome::account::Skip;
use crate::run::deadline::RELEASE;
use crate::run::hub::now;

/// The interval at which the segments are counted.
const RECOUNT: Duration = Duration::from_secs(2);

/// The wait starts again after a late entry, such as the end of a session. A cluster that appends entries in more
/// intervals than this never rests: it has a source or a short `expire_interval_ms`, for example.
const RESTARTS_MAX: u32 = 3;

impl Finale {
    /// Checks the logs without waiting. If one is too long although the cluster has rested, nothing is counted, and the
    /// caller must wait for it with [`Finale::check_logs`].
    pub(in crate::run) fn may_keep_a_long_log(&self) -> bool {
        if !self.long_logs().is_empty() && now() >= self.appended_at() + SHRINK_TIME {
            return true;
        }
        self.conclude_logs(Some(Skip::NoRest));
        false
    }

    /// Waits until each log is within its bound. Reports a leak if that never happens.
    pub(in crate::run) async fn check_logs(&self) {
        let excuse = self.await_short_logs().await;
        self.conclude_logs(excuse);
    }

    /// Returns the reason for which a log may still be long.
    async fn await_short_logs(&self) -> Option<Skip> {
        if self.long_logs().is_empty() {
            return None;
        }
        if let Some(skip) = self.why_logs_may_stay().await {
            return Some(skip);
        }

        // The records of a purge may make a small log look busy for one more round, and a flush takes its time.
        let patience = 2 * SHRINK_TIME + RELEASE;
        let (mut since, mut restarts) = (now(), 0);
        loop {
            madsim::time::sleep(RECOUNT).await;
            if self.long_logs().is_empty() {
                return None;
            }
            if self.appended_at() > since {
                since = now();
                restarts += 1;
            }
            if restarts > RESTARTS_MAX {
                return Some(Skip::NoRest);
            }
            if now() > since + patience {
                return self.why_logs_may_stay().await;
            }
        }
    }

    /// A log keeps the entries that its node cannot flush, and those that any peer may still need.
    async fn why_logs_may_stay(&self) -> Option<Skip> {
        if let Some(skip) = self.why_nothing_is_owed() {
            return Some(skip);
        }
        if let Some(skip) = self.injector.excuse_for_restart() {
            return Some(skip);
        }
        if self.cluster.has_harsh_environment() {
            return Some(Skip::HarshEnvironment);
        }
        for node in self.long_logs() {
            let disk = self.cluster.disk(node);
            if disk.free_bytes() < wanted_room(disk.used()) {
                return Some(Skip::NoRoom);
            }
        }

        // The catalog may still have replicas on a node that is gone.
        for node in self.cluster.ids() {
            let placed = self.replicas_on(node);
            if placed.is_empty() {
                continue;
            }
            let answer = self.cluster.ask(node, Request::Status { region: None }, ASK).await;
            let Ok(Response::Status(statuses)) = answer else { return Some(Skip::Unavailable) };
            for (.., replica) in placed {
                match statuses.iter().find(|status| status.replica == replica) {
                    None => return Some(Skip::Unavailable),
                    Some(status) if status.damaged.is_some() => return Some(Skip::Damaged),
                    Some(_) => {}
                }
            }
        }
        None
    }

    /// Counts one check for each log that has had to shrink. The `excuse` covers those that have not done so.
    fn conclude_logs(&self, excuse: Option<Skip>) {
        let rested = now().saturating_sub(self.appended_at());
        for (node, segments) in self.logs() {
            let checked: Checked = match log::check(node, &segments, rested) {
                Ok(()) => HELD,
                Err(_) if self.replicas_on(node).is_empty() => Ok(Some(Skip::NothingToCheck)),
                Err(_) if excuse.is_some() => Ok(excuse),
                Err(leak) => Err(leak),
            };
            self.hub.check(|state| state.oracles.leaks.checks.conclude(leaks::NAME, checked));
        }
    }

    /// The logs that have had to shrink.
    fn logs(&self) -> Vec<(NodeId, Segments)> {
        let mut logs = Vec::new();
        // The simulated disks of real processes hold only what they started with.
        if self.cluster.real().is_some() {
            return logs;
        }
        for node in self.nodes() {
            let files = self.cluster.disk(node).files();
            let segments = Segments::among(files.into_iter().map(|file| file.path));
            if segments.has_had_to_shrink() {
                logs.push((node, segments));
            }
        }
        logs
    }

    /// A node without replicas is left out. It writes no batch, and only a batch deletes segments.
    fn long_logs(&self) -> Vec<NodeId> {
        let is_long =
            |(node, segments): &(NodeId, Segments)| segments.are_too_many() && !self.replicas_on(*node).is_empty();
        self.logs().into_iter().filter(is_long).map(|(node, _)| node).collect()
    }

    fn appended_at(&self) -> Duration {
        self.hub.state().oracles.leaks.appended_at
    }
}
