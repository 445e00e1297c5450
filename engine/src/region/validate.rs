//! The leader's checks before it proposes a write. A write that fails them never reaches the log.

use std::cmp::Ordering;

use bytes::Bytes;

use super::Region;
use super::command::Command;
use super::sessions::Seen;
use crate::error::{Error, Invalid, Result};
use crate::protocol::region::WriteRequest;
use crate::types::{MergeMode, Op, RequestId, Schema, Sequence, decode_batch, encode_keys};

impl Region {
    /// The command to propose for `write`, and how many rows it has.
    pub fn validate(&self, write: WriteRequest) -> Result<(Bytes, u64)> {
        {
            let state = self.state.lock();
            state.table.check_not_source()?;
            if state.table.view.is_some() {
                let name = &state.table.name;
                let message = format!("{name} is a materialized view: write to the tables that it reads");
                return Err(Error::invalid(Invalid::Unsupported, message));
            }
        }

        let schema = self.version().schema().clone();
        let rows = match write.schema_version.cmp(&schema.version) {
            Ordering::Equal => check_rows(&schema, &write)?,
            // It may be a retry of a write from before the ALTER. Only the apply can tell.
            Ordering::Less => 0,
            Ordering::Greater => {
                let (version, here) = (write.schema_version, schema.version);
                let what = format!("region {} is at schema version {here} and has not reached {version}", self.id);
                return Err(Error::Busy { what });
            }
        };

        if let Some(request) = write.request {
            let (seen, remembered) = {
                let state = self.state.lock();
                let sessions = &state.side.sessions;
                (sessions.look(request), sessions.remembered(request.session, write.acknowledged))
            };
            // A retry stores no new reply. A statement acknowledges nothing until it ends, so a large one reaches this
            // limit and continues in a new session.
            if seen == Seen::New && remembered >= self.engine.options.session_requests {
                return Err(Error::SessionExpired { session: request.session });
            }
        }

        let (sessions, files) = (self.engine.options.session_window, self.engine.options.ingested_files);
        Ok((Command::Write { write, sessions, files }.encode(), rows))
    }
}

impl Region {
    /// Whether the region is sure that it has not applied the request.
    pub(crate) fn is_new(&self, request: RequestId) -> bool {
        self.state.lock().side.sessions.look(request) == Seen::New
    }

    /// On a sole voter or a damaged leader, reads in advance what applying `write` will read. A committed entry that
    /// needs a damaged file could stop the region for good. Refusing the write keeps the other files readable.
    pub async fn rehearse(&self, write: &WriteRequest) -> Result<()> {
        let version = self.version();
        let schema = version.schema();
        let reads = !write.expected.is_empty() || !schema.indexes().is_empty();
        if !reads || write.schema_version != schema.version || self.has_other_voters() && !self.is_damaged() {
            return Ok(());
        }
        let wrong = |message: String| Error::invalid(Invalid::Request, message);
        let rows = decode_batch(&write.rows, &schema.to_arrow()).map_err(|err| wrong(err.to_string()))?;
        let keys = encode_keys(&rows, &schema.key());
        let read = async {
            if !write.expected.is_empty() {
                version.newest(&keys, Sequence(u64::MAX)).await?;
            }
            if !schema.indexes().is_empty() {
                let entries = self.entries(&rows, &keys, &vec![Op::Put; rows.num_rows()]).await?;
                self.duplicate_in(&entries).await?;
            }
            Ok(())
        };
        match read.await {
            Err(err @ Error::Damaged { .. }) => Err(self.noticed(err)),
            // Other disk errors may pass, and the entry can be applied then.
            Err(_) | Ok(()) => Ok(()),
        }
    }
}

/// Checks that the write is well formed and respects NOT NULL. Returns its number of rows.
pub(super) fn check_rows(schema: &Schema, write: &WriteRequest) -> Result<u64> {
    let wrong = |message: String| Error::invalid(Invalid::Request, message);
    let rows = decode_batch(&write.rows, &schema.to_arrow()).map_err(|err| wrong(err.to_string()))?;
    let count = rows.num_rows();
    if count == 0 {
        return Err(wrong("a write without rows".into()));
    }
    if !write.ops.is_empty() && write.ops.len() != count {
        return Err(wrong(format!("{} ops for {count} rows", write.ops.len())));
    }
    if !write.expected.is_empty() && write.expected.len() != count {
        return Err(wrong(format!("{} expected sequences for {count} rows", write.expected.len())));
    }
    if schema.options().merge_mode == MergeMode::Append
        && (!write.expected.is_empty() || write.ops.contains(&(Op::Delete as u8)))
    {
        return Err(wrong("a table with merge_mode = append cannot replace or delete rows".into()));
    }
    if let Some(byte) = write.ops.iter().find(|byte| Op::from_byte(**byte).is_none()) {
        return Err(wrong(format!("{byte} is not a valid operation")));
    }

    for (at, column) in schema.columns().iter().enumerate() {
        let cells = rows.column(at);
        if column.nullable || cells.null_count() == 0 {
            continue;
        }
        // A deletion needs only its key.
        let put = |row: usize| write.ops.get(row).is_none_or(|op| *op == Op::Put as u8);
        if (0..count).any(|row| cells.is_null(row) && (schema.is_key(at) || put(row))) {
            return Err(Error::invalid(Invalid::NotNull, format!("column {:?} is NOT NULL", column.name)));
        }
    }

    if !write.expected.is_empty() {
        let mut keys = encode_keys(&rows, &schema.key());
        keys.sort_unstable();
        if keys.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(wrong("a conditional write names a row twice".into()));
        }
    }
    Ok(count as u64)
}
