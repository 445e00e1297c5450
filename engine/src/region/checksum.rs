//! Checksums that compare a region's replicas at one log entry.
//!
//! The rows that are visible at a sequence depend only on the log, and not on a replica's files. The leader chooses a
//! moment: its last applied entry and that entry's sequence. Each replica that has applied the entry hashes the rows
//! at that sequence. The hidden rows of a view count too.

use super::Region;
use crate::error::{Error, Result};
use crate::protocol::region::{Checksum, Moment};
use crate::storage::scan::Scan;
use crate::types::{LogId, Value};

/// The rows of one batch of the scan.
const ROWS: usize = 1_000;

impl Region {
    /// The last applied entry and its sequence.
    pub fn moment(&self) -> Moment {
        let state = self.state.lock();
        Moment {
            applied: state.side.applied,
            sequence: state.side.sequence,
            schema_version: state.version.schema().version,
        }
    }

    /// The last applied entry, and the CRC-32 of the replicated metadata.
    pub(crate) fn side_checksum(&self) -> (Option<LogId>, Option<u32>) {
        let state = self.state.lock();
        (state.side.applied, Some(crc32fast::hash(&state.side.encode())))
    }

    /// The checksum of the rows at `moment`. The replica must have applied that entry.
    pub async fn checksum(&self, moment: Moment) -> Result<Checksum> {
        // Read the sequence first, so that the version has all rows up to it.
        let visible = self.visible();
        let version = self.version();
        if version.schema().version != moment.schema_version {
            return Err(Error::SchemaChanged { region: self.id, version: version.schema().version });
        }
        if moment.sequence > visible {
            let (replica, sequence) = (self.spec.replica, moment.sequence);
            let what = format!("replica {replica} of region {} has not applied {sequence} yet", self.id);
            return Err(Error::Busy { what });
        }
        if moment.sequence < version.readable() {
            return Err(Error::TooOld { region: self.id, oldest: version.readable() });
        }

        let columns = version.schema().columns().iter().map(|column| column.name.clone()).collect();
        let scan = Scan { columns, upto: moment.sequence, ..Scan::default() };
        let mut merge = version.scan(&scan, ROWS)?;
        let mut checksum = Checksum { replica: self.spec.replica, moment, rows: 0, checksum: Hash::default().0 };
        let mut hash = Hash::default();
        while let Some(rows) = merge.next().await? {
            for row in 0..rows.batch.num_rows() {
                for cells in rows.batch.columns() {
                    hash.add(&Value::of_cell(cells, row));
                }
            }
            checksum.rows += rows.batch.num_rows() as u64;
        }
        checksum.checksum = hash.0;
        Ok(checksum)
    }
}

/// 64-bit FNV-1a of cells. Each cell's length is hashed too, so the boundaries of cells matter.
struct Hash(u64);

impl Default for Hash {
    fn default() -> Hash {
        Hash(0xcbf2_9ce4_8422_2325)
    }
}

impl Hash {
    fn add(&mut self, cell: &Value) {
        let bytes = postcard::to_vec(cell).expect("a cell has an encoding");
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}
