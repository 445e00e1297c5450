//! Finds damage in the segments of an open log, and retires them before a restart needs them.

use super::Log;
use super::replay::{Replay, path, read_pages};
use crate::disk::ReadRate;
use crate::error::{Error, Result};

impl Log {
    /// Replays all that is written, as a restart would. Returns the first damaged segment.
    pub(crate) async fn find_damage(&self, rate: ReadRate) -> Result<Option<(u64, Error)>> {
        let (files, written) = {
            let core = self.shared.core();
            core.check()?;
            (
                Vec::from_iter(core.files.range(..=core.written.segment).map(|(n, file)| (*n, file.clone()))),
                core.written,
            )
        };
        let mut replay = Replay::default();
        for (number, file) in files {
            let path = path(&self.shared.dir, number);
            let io = |err| Error::io(&err, format!("read {path}"));
            let len = if number == written.segment { written.offset } else { file.len().await.map_err(io)? };
            file.evict().await;
            let (bytes, _) = read_pages(&*file, len as usize).await.map_err(io)?;

            // No segment may end in a torn batch here, because all of these bytes were synced.
            let message = match replay.segment(number, &bytes, false) {
                Err(damage) => Some(damage.describe()),
                Ok(()) if replay.rotten > 0 => Some("the checksum of an entry is wrong".to_string()),
                Ok(()) if (bytes.len() as u64) < len => Some(format!("it has {} of {len} bytes", bytes.len())),
                Ok(()) => None,
            };
            if let Some(message) = message {
                // Later segments cannot be replayed without this one. So all of them go.
                return Ok(Some((written.segment, Error::Damaged { file: path, message })));
            }
            rate.pause(bytes.len()).await;
        }
        Ok(None)
    }

    /// Starts a new segment. From now on, [`Log::holders`] also names the replicas with entries in the segments up to
    /// `upto`.
    pub(crate) async fn condemn(&self, upto: u64) -> Result<()> {
        self.flushed(|core| {
            core.condemned = core.condemned.max(upto);
            core.ends_segment = true;
        })
        .await?;
        // The next batch creates the segment, and deletes those that no replica needs.
        self.flushed(|_| {}).await
    }

    /// Whether a condemned segment still exists.
    pub(crate) fn has_condemned(&self) -> bool {
        let core = self.shared.core();
        core.files.first_key_value().is_some_and(|(oldest, _)| *oldest <= core.condemned)
    }
}
