//! The two versions of redb, as stores for the crash test.

use std::error::Error;

use crate::backend::Backend;
use crate::crash::{Rows, Store, Transaction};

/// The versions differ only in the error type of their backend.
macro_rules! store {
    ($store:ident, $redb:ident, $error:ty) => {
        pub struct $store($redb::Database);

        impl $store {
            const TABLE: $redb::TableDefinition<'static, u64, &'static [u8]> = $redb::TableDefinition::new("rows");
        }

        #[allow(clippy::needless_question_mark, reason = "one version converts the error")]
        impl $redb::StorageBackend for Backend {
            fn len(&self) -> Result<u64, $error> {
                Ok(self.file_len()?)
            }

            fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), $error> {
                Ok(self.read_exact(offset, out)?)
            }

            fn set_len(&self, len: u64) -> Result<(), $error> {
                Ok(self.resize(len)?)
            }

            fn sync_data(&self) -> Result<(), $error> {
                Ok(self.sync()?)
            }

            fn write(&self, offset: u64, data: &[u8]) -> Result<(), $error> {
                Ok(self.write_all(offset, data)?)
            }
        }

        impl Store for $store {
            fn open(backend: Backend) -> Result<Self, Box<dyn Error>> {
                Ok($store($redb::Builder::new().create_with_backend(backend)?))
            }

            fn commit(&self, transaction: &Transaction) -> Result<(), Box<dyn Error>> {
                let mut write = self.0.begin_write()?;
                write.set_two_phase_commit(transaction.two_phase);
                let mut table = write.open_table(Self::TABLE)?;
                for (key, value) in &transaction.changes {
                    match value {
                        Some(value) => table.insert(key, value.as_slice())?,
                        None => table.remove(key)?,
                    };
                }
                drop(table);
                Ok(write.commit()?)
            }

            fn rows(&self) -> Result<Rows, Box<dyn Error>> {
                use $redb::{ReadableDatabase, ReadableTable};
                let read = self.0.begin_read()?;
                let table = match read.open_table(Self::TABLE) {
                    Err($redb::TableError::TableDoesNotExist(_)) => return Ok(Rows::new()),
                    table => table?,
                };
                let mut rows = Rows::new();
                for row in table.iter()? {
                    let (key, value) = row?;
                    rows.insert(key.value(), value.value().to_vec());
                }
                Ok(rows)
            }
        }
    };
}

store!(Redb4, redb_4, std::io::Error);
store!(Redb5, redb_5, redb_5::BackendError);
