//! Sending rows to their regions: parts of a statement, each applied once.
//!
//! A region's part is one entry of its log, so it is atomic. Only a part above [`Options::atomic_bytes`] is cut into
//! pieces.
//!
//! [`Options::atomic_bytes`]: crate::options::Options::atomic_bytes

pub(super) mod budget;
pub(super) mod change;
pub(super) mod contention;
pub(super) mod insert;
pub(super) mod row_id;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use arrow::array::{ArrayRef, RecordBatch, UInt64Array, new_null_array};
use arrow::compute::take;
use bytes::Bytes;
use datafusion::common::float_semantics::normalize_floats;

use self::contention::Lock;
use super::Frontend;
use super::deadline::Deadline;
use super::ingest::file_checksum::IngestedFile;
use super::read::running::FEW_ROWS;
use super::route::mismatch;
use super::route::partition::split;
use super::session::OpenStatement;
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::region::{WriteAnswer, WriteRequest};
use crate::protocol::{RegionRequest, Response};
use crate::sql::to_column;
use crate::task::join_all;
use crate::types::{
    Column, Key, KeyHasher, Op, ROW_BYTES, RegionId, RequestId, Sequence, Value, encode_batch, encode_keys, row_bytes,
    with_one_nan,
};

/// What the expected sequence and the operation of a row count for, in the size of a write.
const CONDITION_BYTES: usize = 8;

/// Rows to write: whole rows of a table in the order of its columns.
#[derive(Clone, Debug)]
pub(super) struct Images {
    /// The rows. A delete uses only their keys.
    pub rows: RecordBatch,
    /// Put or delete.
    pub op: Op,
    /// The sequence that each row was computed from. None: the write is unconditional.
    pub expected: Option<UInt64Array>,
    /// The file that the rows come from. Each region then gets its rows in one write.
    pub file: Option<IngestedFile>,
}

/// The progress of a statement's writes.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// Rows.
    pub rows: u64,
    /// Regions whose part is durable.
    pub regions: BTreeSet<RegionId>,
    /// The keys of the writes that were refused, because another writer changed one of their rows after it was read.
    pub refused: BTreeMap<RegionId, Vec<Key>>,
}

/// One write to one region, before it has an id.
struct Chunk {
    images: Images,
    encoded: Bytes,
}

/// A statement's rows for one region, and their progress.
struct Part {
    region: RegionId,
    rows: u64,
    /// Pieces that were written.
    chunks: usize,
    /// Pieces that remain to be written.
    left: VecDeque<Chunk>,
    refused: Vec<Key>,
    failure: Option<Error>,
}

impl Frontend {
    /// Sends `images` to the regions of `table` concurrently, and adds the outcome to `written`. They may have been
    /// read under `lock`.
    ///
    /// # Errors
    ///
    /// `Partial` if only some of the statement's rows are written. Earlier calls count too.
    pub(super) async fn write(
        &self,
        open: &OpenStatement,
        table: &TableDef,
        images: Images,
        lock: Option<&Lock>,
        written: &mut Written,
        deadline: Deadline,
    ) -> Result<()> {
        let shares = match images.rows.num_rows() {
            ..=FEW_ROWS => self.cut(table, images)?,
            rows => {
                let frontend = self.clone();
                let table = table.clone();
                self.convert(rows, deadline, move || frontend.cut(&table, images)).await?
            }
        };
        let mut parts = Vec::from_iter(shares.into_iter().map(|(at, left)| Part::new(table.regions[at].id, left)));
        if let Some(lock) = lock.filter(|lock| parts.iter().all(|part| part.region != lock.region())) {
            Box::pin(lock.release(deadline)).await;
        }
        let mut table = Cow::Borrowed(table);
        loop {
            let now = &table;
            let sent = parts.into_iter().map(|part| self.write_part(open, now, part, lock, deadline));
            parts = join_all(sent).await;
            let Some(version) = parts.iter().filter_map(Part::outdated).max() else { break };
            // After a concurrent ALTER, a statement that has written nothing is planned again. One that has written
            // some rows converts the rest to the new schema.
            let is_open = |failure: &Error| failure.may_have_applied();
            let is_begun = |part: &Part| part.rows > 0 || part.failure.as_ref().is_some_and(is_open);
            if written.regions.is_empty() && !parts.iter().any(is_begun) {
                break;
            }
            let altered = self.altered(&table, version, deadline).await;
            let mut moved = Vec::new();
            for part in parts.iter_mut().filter(|part| part.outdated().is_some()) {
                part.failure = match &altered {
                    Ok(altered) => self.recut(part, &table, altered).map(|parts| moved.extend(parts)).err(),
                    Err(err) => Some(err.clone()),
                };
            }
            parts.append(&mut moved);
            match altered {
                Ok(altered) => table = Cow::Owned(altered),
                Err(_) => break,
            }
        }
        written.add(parts)
    }

    /// The pieces of `images` for each region, with the region's position in `table`.
    fn cut(&self, table: &TableDef, images: Images) -> Result<Vec<(usize, VecDeque<Chunk>)>> {
        let mut shares = Vec::new();
        for share in split(&normalized(images.rows), table)? {
            let expected = match (&images.expected, &share.positions) {
                (Some(expected), Some(positions)) => Some(taken(expected, positions)),
                (expected, _) => expected.clone(),
            };
            let images = Images { rows: share.rows, op: images.op, expected, file: images.file.clone() };
            shares.push((share.region, self.chunks(images)?));
        }
        Ok(shares)
    }

    /// Cuts rows into as few pieces as the options and a frame allow.
    fn chunks(&self, images: Images) -> Result<VecDeque<Chunk>> {
        let sizes = row_bytes(&images.rows);
        if let Some(bytes) = sizes.iter().find(|bytes| **bytes > ROW_BYTES) {
            let message = format!(
                "a row has {bytes} bytes, and the limit is {ROW_BYTES}: store long values elsewhere, or split them"
            );
            return Err(Error::invalid(Invalid::OutOfRange, message));
        }
        let condition = if images.expected.is_some() { CONDITION_BYTES } else { 0 };
        let most = if images.file.is_some() { u64::MAX } else { self.options().atomic_bytes() };
        let mut todo = pieces(sizes.iter().map(|bytes| (bytes + condition) as u64), most);
        todo.reverse();

        // The encoding adds to half a frame of cells. Only its padding of very many columns can exceed a small frame.
        let frame = usize::try_from(self.options().rpc_frame_bytes).unwrap_or(usize::MAX);
        let mut chunks = VecDeque::with_capacity(todo.len());
        while let Some((start, len)) = todo.pop() {
            let images = images.slice(start, len);
            let encoded = encode_batch(&images.rows);
            let room = match len > 1 && images.file.is_none() {
                true => (frame - frame / 8).saturating_sub(len * condition),
                false => frame / 2,
            };
            if encoded.len() <= room {
                chunks.push_back(Chunk { images, encoded });
            } else if let Some(file) = &images.file {
                let message = format!(
                    "file {:?} has {} bytes of rows for one region, and the limit is {room}: ingest it in parts",
                    file.name,
                    encoded.len()
                );
                return Err(Error::invalid(Invalid::OutOfRange, message));
            } else if len > 1 {
                todo.push((start + len / 2, len - len / 2));
                todo.push((start, len / 2));
            } else {
                let message = format!("a row of {} bytes exceeds the limit of {room} bytes for a write", encoded.len());
                return Err(Error::invalid(Invalid::OutOfRange, message));
            }
        }
        Ok(chunks)
    }

    /// Writes the remaining pieces of `part` in order, because the later of two rows with one key must win.
    async fn write_part(
        &self,
        open: &OpenStatement,
        table: &TableDef,
        mut part: Part,
        lock: Option<&Lock>,
        deadline: Deadline,
    ) -> Part {
        let lock = lock.filter(|lock| lock.region() == part.region);
        let region = &table.regions[part.region.number() as usize];
        while part.failure.is_none()
            && let Some(chunk) = part.left.pop_front()
        {
            match self.send(open, table, region, &chunk, lock.map(Lock::id), deadline).await {
                Ok(answer) => {
                    part.rows += answer.rows;
                    part.chunks += 1;
                }
                Err(Error::Conflict { .. }) => {
                    part.refused.extend(encode_keys(&chunk.images.rows, &table.schema.key()));
                }
                Err(failure) => {
                    part.failure = Some(failure);
                    part.left.push_front(chunk);
                }
            }
        }
        // Another part may be waiting for a statement that waits for this lock.
        if let Some(lock) = lock {
            Box::pin(lock.release(deadline)).await;
        }
        part
    }

    /// Converts the remaining pieces of `part` to the table's new schema. Returns the parts of the regions that a split has
    /// moved some of their rows to.
    fn recut(&self, part: &mut Part, was: &TableDef, is: &TableDef) -> Result<Vec<Part>> {
        let mut shares: BTreeMap<RegionId, VecDeque<Chunk>> = BTreeMap::new();
        let mut refused = Vec::new();
        for Chunk { images, .. } in &part.left {
            // A moved row has another sequence, so the statement must read it again.
            if images.expected.is_some() && is.regions.len() > was.regions.len() {
                refused.extend(encode_keys(&images.rows, &was.schema.key()));
                continue;
            }
            for (at, chunks) in self.cut(is, self.reshaped(images, was, is)?)? {
                shares.entry(is.regions[at].id).or_default().extend(chunks);
            }
        }
        part.refused.append(&mut refused);
        part.left = shares.remove(&part.region).unwrap_or_default();
        Ok(shares.into_iter().map(|(region, left)| Part::new(region, left)).collect())
    }

    /// Waits until the catalog has at least this schema `version` of `table`. All its regions then have it too.
    async fn altered(&self, table: &TableDef, version: u64, deadline: Deadline) -> Result<TableDef> {
        let mut pauses = self.options().pauses();
        loop {
            let now = self.routes().table_now(&table.name, deadline).await?;
            if now.id != table.id {
                return Err(another_table(&table.name));
            }
            if now.schema.version >= version {
                return Ok(TableDef::clone(&now));
            }
            if !deadline.pause(&mut pauses).await {
                let waiting_for = format!("version {version} of the columns of table {}", table.name);
                return Err(Error::Deadline { waiting_for });
            }
        }
    }

    /// Converts rows from the schema `was` to `is`, matching columns by id. A new column gets its default. In an
    /// updated row, it gets the value that existing rows show for it.
    fn reshaped(&self, images: &Images, was: &TableDef, is: &TableDef) -> Result<Images> {
        let evaluator = self.planner().evaluator(self.shared.clock.now());
        let rows = images.rows.num_rows();
        let column = |column: &Column| -> Result<ArrayRef> {
            let at = was.schema.columns().iter().position(|old| old.id == column.id);
            match at {
                Some(at) => to_column(images.rows.column(at), column, &is.name),
                None if images.op == Op::Delete => Ok(new_null_array(&column.column_type.to_arrow(), rows)),
                None if images.expected.is_some() => {
                    let cells = vec![is.schema.absent(column.id); rows];
                    Ok(Value::to_array(&cells, column.column_type))
                }
                None => evaluator.default(column, &is.name, rows),
            }
        };
        let columns = is.schema.columns().iter().map(column).collect::<Result<_>>()?;
        let rows = RecordBatch::try_new(is.schema.to_arrow(), columns)
            .map_err(|err| Error::invalid(Invalid::Evaluation, err.to_string()))?;
        Ok(Images { rows, ..images.clone() })
    }

    /// Sends one write until there is an answer.
    async fn send(
        &self,
        open: &OpenStatement,
        table: &TableDef,
        region: &RegionDef,
        chunk: &Chunk,
        lock: Option<RequestId>,
        deadline: Deadline,
    ) -> Result<WriteAnswer> {
        let Chunk { images, encoded: rows } = chunk;
        let mut id = open.part(region.id);
        let ops = match images.op {
            Op::Put => Bytes::new(),
            Op::Delete => vec![Op::Delete as u8; images.rows.num_rows()].into(),
        };
        let expected: Vec<Sequence> = match &images.expected {
            Some(expected) => expected.values().iter().copied().map(Sequence).collect(),
            None => Vec::new(),
        };
        let mut file = images.file.as_ref().map(IngestedFile::named);
        let mut in_format_1 = images.file.as_ref().and_then(IngestedFile::named_in_format_1);
        loop {
            let write = WriteRequest {
                schema_version: table.schema.version,
                rows: rows.clone(),
                ops: ops.clone(),
                expected: expected.clone(),
                request: Some(id),
                acknowledged: open.acknowledged(),
                file: file.clone(),
            };
            let request = RegionRequest::Write { write, lock }.to(region.id);
            let mut answer = self.routes().region(region, &request, deadline).await;
            if answer.uncertain && matches!(answer.result, Err(Error::SessionExpired { .. })) {
                // After a recovery, the attempt without an answer has mostly gone to a lost node.
                let confirm = RegionRequest::ConfirmFenced { write: id }.to(region.id);
                answer.uncertain = Box::pin(self.routes().region(region, &confirm, deadline)).await.result.is_err();
            }
            match answer.result {
                Ok(Response::Write(written)) => return Ok(written),
                Ok(other) => return Err(mismatch(&other)),
                // The region remembers these like a success: they are the outcome of the first copy, too.
                Err(
                    err @ (Error::Conflict { .. }
                    | Error::SchemaChanged { .. }
                    | Error::Invalid { code: Invalid::UniqueViolation, .. }),
                ) => return Err(err),
                // The region may hold the file's checksum of format 1. It remembers its refusal under this id.
                Err(Error::Invalid { code: Invalid::DuplicateFile, .. }) if in_format_1.is_some() => {
                    (file, id) = (in_format_1.take(), open.part(region.id));
                }
                Err(err @ Error::Unknown { .. }) => return Err(err),
                Err(err) if answer.uncertain => {
                    let message = format!("a write to region {} may have been applied before this: {err}", region.id);
                    return Err(Error::Unknown { message });
                }
                Err(Error::SessionExpired { .. }) => id = open.renamed(id, deadline).await?,
                Err(err) => return Err(err),
            }
        }
    }
}

/// The start and the length of each piece of rows with these `sizes`. A piece of several rows has at most `most` bytes.
fn pieces(sizes: impl Iterator<Item = u64>, most: u64) -> Vec<(usize, usize)> {
    let mut pieces: Vec<(usize, usize)> = Vec::new();
    let mut bytes = 0;
    for (row, size) in sizes.enumerate() {
        bytes += size;
        match pieces.last_mut() {
            Some((_, len)) if bytes <= most => *len += 1,
            _ => {
                pieces.push((row, 1));
                bytes = size;
            }
        }
    }
    pieces
}

/// 0.0 and -0.0 are equal, so they are one row key, and one value of a list; and there is [one NaN](with_one_nan).
fn normalized(rows: RecordBatch) -> RecordBatch {
    let columns = rows.columns().iter().map(|column| normalize_floats(&with_one_nan(column))).collect();
    RecordBatch::try_new(rows.schema(), columns).expect("the same columns")
}

/// The error for a table that was dropped and created again during the statement.
pub(super) fn another_table(name: &str) -> Error {
    Error::invalid(Invalid::UnknownTable, format!("table {name:?} was dropped and created again"))
}

impl Part {
    fn new(region: RegionId, left: VecDeque<Chunk>) -> Part {
        Part { region, rows: 0, chunks: 0, left, refused: Vec::new(), failure: None }
    }

    /// The newer schema version for which a region refused the write.
    fn outdated(&self) -> Option<u64> {
        match &self.failure {
            Some(Error::SchemaChanged { version, .. }) => Some(*version),
            _ => None,
        }
    }
}

impl Written {
    /// Counts the rows of finished parts. Fails if any part has.
    fn add(&mut self, parts: Vec<Part>) -> Result<()> {
        let mut failures = Vec::new();
        let mut in_part = false;
        for part in parts {
            self.rows += part.rows;
            if !part.refused.is_empty() {
                self.refused.insert(part.region, part.refused);
            }
            match part.failure {
                None if part.rows > 0 => {
                    self.regions.insert(part.region);
                }
                None => {}
                Some(failure) if part.rows > 0 => {
                    in_part = true;
                    let (region, all) = (part.region, part.chunks + part.left.len());
                    let applied = format!("region {region} applied only {} of {all} pieces", part.chunks);
                    failures.push(match failure {
                        Error::Invalid { code: code @ Invalid::UniqueViolation, message, .. } => {
                            Error::invalid(code, format!("{applied}: {message}"))
                        }
                        failure => Error::Unknown { message: format!("{applied}: {failure}") },
                    });
                }
                Some(failure) => failures.push(failure),
            }
        }
        // Report an unknown outcome before a certain failure.
        failures.sort_by_key(|err| !err.may_have_applied());
        match failures.into_iter().next() {
            None => Ok(()),
            Some(failure) => Err(self.failed(failure, in_part)),
        }
    }

    /// After a split: assigns the refused keys to the regions that `table` has now.
    fn follow_split(&mut self, table: &TableDef) {
        let (hasher, regions) = (KeyHasher::of(&table.schema), table.regions.len() as u32);
        for key in std::mem::take(&mut self.refused).into_values().flatten() {
            self.refused.entry(RegionId::new(table.id, hasher.region(&key, regions))).or_default().push(key);
        }
    }

    /// The error of a statement that stopped at `failure`.
    pub(crate) fn failed(&self, failure: Error, in_part: bool) -> Error {
        let cause = match failure {
            Error::Partial { cause, .. } => cause,
            failure if self.regions.is_empty() && !in_part => return failure,
            failure => Box::new(failure),
        };
        Error::Partial { written: self.regions.iter().copied().collect(), cause }
    }
}

impl Images {
    fn slice(&self, start: usize, len: usize) -> Images {
        Images {
            rows: self.rows.slice(start, len),
            op: self.op,
            expected: self.expected.as_ref().map(|expected| expected.slice(start, len)),
            file: self.file.clone(),
        }
    }
}

fn taken(expected: &UInt64Array, rows: &arrow::array::UInt32Array) -> UInt64Array {
    use arrow::array::AsArray;
    use arrow::datatypes::UInt64Type;
    let taken = take(expected, rows, None).expect("positions are within the batch");
    taken.as_primitive::<UInt64Type>().clone()
}
