//! The crash test, for two versions of redb.

use std::ops::Range;

use seedbed_world::draw::Draws;

#[derive(Debug)]
struct Commit {
    keys: Range<u64>,
    /// The length of each value. `None` removes the keys.
    bytes: Option<u64>,
    fill: u8,
    two_phase: bool,
}

fn draw(step: &Draws) -> Commit {
    let first = step.range("first", 0..24);
    // Only a large value makes the file grow.
    let is_large = step.chance("is large", 0.15);
    let (keys, bytes) = if is_large { (1, 600_000) } else { (step.range("keys", 1..8), step.size("bytes", 8..4096)) };
    Commit {
        keys: first..first + keys,
        bytes: step.chance("inserts", 0.75).then_some(bytes),
        fill: step.u64("fill") as u8,
        two_phase: step.chance("two phase", 0.3),
    }
}

/// The versions differ only in the error type of their backend.
macro_rules! version {
    ($module:ident, $redb:ident, $error:ty) => {
        pub mod $module {
            use seedbed_world::Case;
            use seedbed_world::crash::{CrashTest, File, Outcome};
            use $redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError};

            use super::{Commit, draw};

            const ROWS: TableDefinition<u64, &[u8]> = TableDefinition::new("rows");

            pub fn test(case: &Case) {
                let open = |file| Ok(Database::builder().create_with_backend(Backend(file))?);
                CrashTest::file(open, draw, apply, read).sector_bytes(512).run(case, 3);
            }

            fn apply(db: &mut Database, commit: &Commit) -> Outcome<()> {
                let mut write = db.begin_write()?;
                write.set_two_phase_commit(commit.two_phase);
                let mut table = write.open_table(ROWS)?;
                for key in commit.keys.clone() {
                    match commit.bytes {
                        Some(bytes) => table.insert(key, vec![commit.fill; bytes as usize].as_slice())?,
                        None => table.remove(key)?,
                    };
                }
                drop(table);
                Ok(write.commit()?)
            }

            fn read(db: &mut Database) -> Outcome<Vec<(u64, Vec<u8>)>> {
                let table = match db.begin_read()?.open_table(ROWS) {
                    Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
                    table => table?,
                };
                let mut rows = Vec::new();
                for row in table.iter()? {
                    let (key, value) = row?;
                    rows.push((key.value(), value.value().to_vec()));
                }
                Ok(rows)
            }

            #[derive(Debug)]
            struct Backend(File);

            #[allow(clippy::needless_question_mark, reason = "one version converts the error")]
            impl StorageBackend for Backend {
                fn len(&self) -> Result<u64, $error> {
                    Ok(self.0.size()?)
                }

                fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), $error> {
                    Ok(self.0.read_exact_at(out, offset)?)
                }

                fn set_len(&self, len: u64) -> Result<(), $error> {
                    Ok(self.0.set_len(len)?)
                }

                fn sync_data(&self) -> Result<(), $error> {
                    Ok(self.0.sync_data()?)
                }

                fn write(&self, offset: u64, data: &[u8]) -> Result<(), $error> {
                    Ok(self.0.write_all_at(data, offset)?)
                }
            }
        }
    };
}

version!(v4, redb_4, std::io::Error);
version!(v5, redb_5, redb_5::BackendError);
