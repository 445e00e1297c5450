//! A statement is whole within a region: one entry of the region's log has all its rows.
//!
//! A read sees a region between two entries, which the other checks demand. So no read sees a part of such a statement.
//!
//! Only a statement above `write_batch_bytes` may be in pieces, and any two of its consecutive pieces exceed that size. A
//! piece that the region has refused counts too. The check goes by the names in the log, so it needs no answer, and
//! covers the sessions of nodes.
//!
//! Does not check: a statement that meets an ALTER, which changes its size, or that has continued in another session.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::options::Options;
use engine::protocol::region::WriteRequest;
use engine::types::{Key, LogId, RegionId, Schema, SessionId, decode_batch, encode_keys, row_bytes};

use crate::facts::Model;
use crate::facts::log::Entry;
use crate::oracle::checks::{Checked, Checks, HELD};
use crate::oracle::clients::NAME;
use crate::oracle::{Violation, WHOLE, fail};
use crate::outcome::account::Skip;
use crate::text::{counted, in_seconds};

/// What each row of an UPDATE or DELETE counts for beside its cells, from `engine/docs/sql.md`.
const CONDITION_BYTES: usize = 8;

/// The largest row.
const ROW_BYTES: u64 = 1 << 20;

#[derive(Default)]
pub(crate) struct Whole {
    /// The least limit that a frontend has had.
    limit: Option<u64>,
    /// No write of the run has been larger.
    largest: u64,
    /// The logged parts of the statements that their clients have not acknowledged yet.
    open: BTreeMap<(RegionId, SessionId), BTreeMap<u64, Parts>>,
    pub checks: Checks,
}

type Parts = BTreeMap<u32, Part>;

struct Part {
    entry: LogId,
    schema_version: u64,
    rows: Bytes,
    is_conditional: bool,
    /// 0: it was refused.
    written: u64,
}

impl Whole {
    /// Frontends may get these options.
    pub(crate) fn allow(&mut self, options: &Options) {
        let limit = options.write_batch_bytes.min(options.rpc_frame_bytes / 2);
        self.limit = self.limit.into_iter().chain([limit]).min();
    }

    /// Whether some write of the run was so large that its statement's next row may not have fitted.
    pub(super) fn may_have_pieces(&self) -> bool {
        self.limit.is_none_or(|limit| self.largest + ROW_BYTES + CONDITION_BYTES as u64 > limit)
    }

    /// The region has lost entries, so its statements may write again.
    pub(super) fn rewind(&mut self, region: RegionId) {
        self.open.retain(|(of, _), _| *of != region);
    }

    /// `entry` has `write`, which the region has applied or refused.
    pub(super) fn record(&mut self, model: &Model, entry: &Entry, write: &WriteRequest) -> Result<(), Violation> {
        let schema = model.region(entry.region).and_then(|region| region.schema(write.schema_version));
        let (Some(request), Some(limit)) = (write.request, self.limit) else { return Ok(()) };
        let written = entry.sequence.0 - entry.before.0;

        // A boolean counts for four bytes, and is encoded in a bit.
        let beside = CONDITION_BYTES + 4 * schema.map_or(0, |schema| schema.columns().len());
        let rows = written.max(write.expected.len() as u64);
        self.largest = self.largest.max(write.rows.len() as u64 + rows * beside as u64);

        let statements = self.open.entry((entry.region, request.session)).or_default();
        statements.retain(|statement, _| *statement >= write.acknowledged);
        let parts = statements.entry(request.statement).or_default();
        let (rows, is_conditional) = (write.rows.clone(), !write.expected.is_empty());
        let part = Part { entry: entry.id, schema_version: write.schema_version, rows, is_conditional, written };
        if written == 0 {
            parts.entry(request.part).or_insert(part);
            return Ok(());
        }
        parts.insert(request.part, part);

        // Its second write decides.
        let checked = match parts.values().filter(|part| part.written > 0).count() {
            1 => HELD,
            2 => check_pieces(model, entry, schema, parts, limit),
            _ => return Ok(()),
        };
        self.checks.conclude(WHOLE, checked)
    }
}

/// `entry` is the second one that has written rows of `parts`.
fn check_pieces(model: &Model, entry: &Entry, schema: Option<&Schema>, parts: &Parts, limit: u64) -> Checked {
    if !parts.contains_key(&0) {
        return Ok(Some(Skip::Unattributed));
    }
    let Some(bytes) = schema.and_then(|schema| size(schema, parts)) else { return Ok(Some(Skip::Redefined)) };
    if bytes > limit {
        return Ok(Some(Skip::TooLarge));
    }

    let table = model.table(entry.region.table()).map_or("?", |table| &table.name);
    let mut evidence = vec![
        format!(
            "at {} region {} of table {table} applied a second part of one statement",
            in_seconds(entry.at),
            entry.region
        ),
        format!("its rows have {bytes} bytes, and a statement is whole up to {limit} (write_batch_bytes)"),
    ];
    evidence.extend(parts.values().map(|part| match part.written {
        0 => format!("entry {} was refused", part.entry),
        rows => format!("entry {} wrote {}", part.entry, counted(rows, "row")),
    }));
    fail(NAME, "a statement is not whole within a region", evidence)
}

/// The bytes of the rows in `parts`. A row that was sent again counts once. None: not all have this `schema`.
fn size(schema: &Schema, parts: &Parts) -> Option<u64> {
    let mut inserted = 0;
    let mut changed: BTreeMap<Key, usize> = BTreeMap::new();
    for part in parts.values() {
        if part.schema_version != schema.version {
            return None;
        }
        let rows = decode_batch(&part.rows, &schema.to_arrow()).ok()?;
        let sizes = row_bytes(&rows);
        if !part.is_conditional {
            inserted += sizes.iter().sum::<usize>();
            continue;
        }
        for (key, bytes) in encode_keys(&rows, &schema.key()).into_iter().zip(sizes) {
            let most = changed.entry(key).or_default();
            *most = (bytes + CONDITION_BYTES).max(*most);
        }
    }
    Some((inserted + changed.values().sum::<usize>()) as u64)
}
