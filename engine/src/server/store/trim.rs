//! Keeps the log of the node short.
//!
//! A segment goes when no entry in it or before it is needed: one is that is not in files yet, or is kept for followers that lag
//! ([`Options::raft_keep_entries`](crate::options::Options::raft_keep_entries)). So a replica to which little is written keeps all
//! that the others have written since. When there are more segments than
//! [`Options::log_segments`](crate::options::Options::log_segments), the replicas that need the oldest ones write what they have to
//! files and let go of their entries there; a follower that lags behind so much gets a snapshot. Entries that are not committed, and may
//! never be, for their group has no majority any more, are written once more behind the others; so are those that a follower needs
//! behind a snapshot that is being sent to it.
//!
//! Not here: replicas that are closed or wait to be mended. They keep what they have.

use std::convert::Infallible;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{State, Store};
use crate::error::{Error, Result};
use crate::types::ReplicaId;

/// After so long it is tried again to let go of what could not go.
const AGAIN: Duration = Duration::from_secs(30);

impl Store {
    /// Looks whenever the log has a new segment. What fails is tried again with the next one.
    pub async fn trim_log(&self) -> Infallible {
        let mut segments = self.log.watch_segments();
        let options = &self.around.options;
        let jobs = usize::try_from(options.open_jobs).unwrap_or(usize::MAX);
        let one_at_a_time = Mutex::new(());
        loop {
            let holders = self.log.holders(options.log_segments);
            let letting_go = stream::iter(holders).map(async |(replica, upto)| {
                let kept = self.let_go(replica, upto, &one_at_a_time).await;
                if let Err(err) = &kept {
                    tracing::debug!(%replica, %err, "a replica keeps the log long");
                }
                kept.is_err()
            });
            let kept: Vec<bool> = letting_go.buffer_unordered(jobs).collect().await;
            // Those that were made by what was written again are no reason to look again.
            segments.mark_unchanged();
            // What is needed now may not be later.
            let changed = match kept.contains(&true) {
                true => timeout(AGAIN, segments.changed()).await.unwrap_or(Ok(())),
                false => segments.changed().await,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn let_go(&self, id: ReplicaId, upto: u64, one_at_a_time: &Mutex<()>) -> Result<()> {
        let replica = self.replica(id)?;
        let options = &self.around.options;
        let letting_go = async {
            match &replica.state {
                // Its files may stand still until all of another replica's are here: nobody is to wait for that.
                State::Region(region) if region.is_damaged() => {
                    return Err(Error::Busy { what: format!("replica {id} is repaired") });
                }
                State::Region(_) | State::Meta(_) => replica.clone().flush().await?,
            }
            replica.group.purge(upto).await
        };
        let most = match letting_go.await {
            Ok(true) => return Ok(()),
            // No more than may be under way in a region.
            Ok(false) => options.region_buffer_reject_bytes.max(options.log_segment_bytes),
            // Who is sent a snapshot needs what follows it, wherever it stands, and that may be much.
            Err(Error::Busy { .. }) => options.log_segment_bytes,
            Err(err) => return Err(err),
        };
        // All that are written again at a time are one batch, and everybody waits for it.
        let _one = one_at_a_time.lock().await;
        self.log.replica(id).write_again(most).await
    }
}
