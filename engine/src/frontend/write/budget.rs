//! Limits the memory that the rows of clients' writes take on their frontend. A row counts with all its columns.
//!
//! | Share | Size | Held |
//! |---|---|---|
//! | Collecting | A quarter of `write_buffer_bytes` | By a COPY, from its first rows until they are written |
//! | Sending | An eighth, and at least two atomic writes | By each write, until its regions have answered |
//!
//! The writes of one table get half of the second share. So a table that is down does not stop the others.
//!
//! The shares are separate, so that an idle COPY delays no other kind of write. When the first share is full, one COPY
//! at a time may *overdraw* it, up to one atomic write. So unfinished COPYs cannot all wait for each other.
//!
//! A write of up to [`FREE_BYTES`] needs no share, and never waits here. Not here: the writes that a region has
//! received (`region::buffer`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arrow::array::{Array, ArrayRef};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool};
use futures::FutureExt as _;
use parking_lot::Mutex;
use seedbed_io::runtime::timeout;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::options::Options;
use crate::types::TableId;

/// The largest write that is not counted. It is also the size of one permit.
const FREE_BYTES: usize = 64 << 10;

/// The shares of one frontend.
pub(in crate::frontend) struct WriteBudget {
    collecting: Arc<Semaphore>,
    overdraft: Arc<Semaphore>,
    sending: Arc<Semaphore>,
    /// The part of `sending` that is left to each table that has a large write.
    of_tables: Mutex<BTreeMap<TableId, Weak<Semaphore>>>,
    permits_per_table: u32,
}

/// What one COPY holds for the rows that it has not written yet. Dropping it frees that.
#[derive(Default)]
pub(crate) struct Collecting {
    held: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
}

/// What one write holds while it is sent. Dropping it frees that.
pub(super) type Sending = Option<[OwnedSemaphorePermit; 2]>;

impl WriteBudget {
    pub(in crate::frontend) fn new(options: &Options) -> WriteBudget {
        let permits = |bytes: u64| permits(usize::try_from(bytes).unwrap_or(usize::MAX)).max(1);
        let permits_per_table = permits((options.write_buffer_bytes / 16).max(options.atomic_bytes()));
        WriteBudget {
            collecting: Arc::new(Semaphore::new(permits(options.write_buffer_bytes / 4) as usize)),
            overdraft: Arc::new(Semaphore::new(1)),
            sending: Arc::new(Semaphore::new(2 * permits_per_table as usize)),
            of_tables: Mutex::default(),
            permits_per_table,
        }
    }

    fn of_table(&self, table: TableId) -> Arc<Semaphore> {
        let mut all = self.of_tables.lock();
        all.retain(|_, part| part.strong_count() > 0);
        all.get(&table).and_then(Weak::upgrade).unwrap_or_else(|| {
            let part = Arc::new(Semaphore::new(self.permits_per_table as usize));
            all.insert(table, Arc::downgrade(&part));
            part
        })
    }
}

impl Collecting {
    /// The permits that it lacks for `bytes` in all.
    fn lacks(&self, bytes: usize) -> u32 {
        let held = self.held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if self.overdraft.is_some() { 0 } else { permits(bytes).saturating_sub(held as u32) }
    }

    pub(crate) fn covers(&self, bytes: usize) -> bool {
        self.lacks(bytes) == 0
    }

    /// Waits until it covers `bytes` in all. Fails with `busy` after `within`.
    pub(crate) async fn grow(&mut self, frontend: &Frontend, bytes: usize, within: Duration) -> Result<()> {
        let WriteBudget { collecting, overdraft, .. } = &frontend.shared.writes;
        let growing = async {
            tokio::select! {
                biased;
                Ok(more) = collecting.clone().acquire_many_owned(self.lacks(bytes)) => match &mut self.held {
                    Some(held) => held.merge(more),
                    None => self.held = Some(more),
                },
                Ok(only) = overdraft.clone().acquire_owned() => self.overdraft = Some(only),
            }
        };
        timeout(within, growing).await.map_err(|_| busy("unfinished COPYs"))
    }
}

impl Frontend {
    /// Waits until rows of `bytes` may be sent to `table`. Larger rows than a table's part take all of it.
    ///
    /// `computed` is the size of the query's result that the caller holds. It counts as a query's memory during the
    /// wait, so that the waiting writes are bounded too.
    pub(super) async fn reserve_write(
        &self,
        table: TableId,
        bytes: usize,
        computed: usize,
        deadline: Deadline,
    ) -> Result<Sending> {
        let budget = &self.shared.writes;
        let wanted = permits(bytes).min(budget.permits_per_table);
        if wanted == 0 {
            return Ok(None);
        }
        let mut taking = Box::pin(async {
            let of_table = budget.of_table(table).acquire_many_owned(wanted).await.ok()?;
            Some([of_table, budget.sending.clone().acquire_many_owned(wanted).await.ok()?])
        });
        if let Some(held) = taking.as_mut().now_or_never() {
            return Ok(held);
        }

        let queries: Arc<dyn MemoryPool> = self.shared.memory.clone();
        let result = MemoryConsumer::new("a write that waits").register(&queries);
        let crowded = || busy("other large writes");
        result.try_grow(computed).map_err(|_| crowded())?;
        timeout(deadline.left(), taking).await.map_err(|_| crowded())
    }
}

/// The memory of the cells of `columns`, without the rest of the buffers that they are slices of.
pub(super) fn cell_bytes<'a>(columns: impl IntoIterator<Item = &'a ArrayRef>) -> usize {
    let of =
        |cells: &ArrayRef| cells.to_data().get_slice_memory_size().unwrap_or_else(|_| cells.get_buffer_memory_size());
    columns.into_iter().map(of).sum()
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes.saturating_sub(1) / FREE_BYTES).unwrap_or(u32::MAX)
}

fn busy(holders: &str) -> Error {
    Error::Busy { what: format!("{holders} hold this node's memory for writes (write_buffer_bytes)") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::testing::Cluster;

    const MIB: usize = 1 << 20;
    const SOON: Duration = Duration::from_millis(20);

    /// It collects 4 MiB and sends 1 MiB to each of two tables.
    fn frontend() -> Frontend {
        let options = Options { write_buffer_bytes: 16 << 20, write_batch_bytes: 1 << 20, ..Options::default() };
        Cluster::new().frontend_with(options)
    }

    #[tokio::test]
    async fn one_copy_overdraws_and_the_next_waits_for_it() {
        let frontend = frontend();
        let [mut first, mut second, mut third] = [(); 3].map(|()| Collecting::default());
        first.grow(&frontend, 3 * MIB, SOON).await.unwrap();
        second.grow(&frontend, 2 * MIB, SOON).await.unwrap();
        assert!(!first.covers(4 * MIB) && second.covers(30 * MIB) && third.covers(FREE_BYTES));
        assert_eq!(third.grow(&frontend, 2 * MIB, SOON).await.unwrap_err().code(), "busy");
        assert!(frontend.reserve_write(TableId(1), MIB, 0, Deadline::after(SOON)).await.is_ok());
        drop(second);
        third.grow(&frontend, 2 * MIB, SOON).await.unwrap();
    }

    #[tokio::test]
    async fn a_large_write_delays_only_large_ones_of_its_table() {
        let frontend = frontend();
        let reserve = |table, bytes| frontend.reserve_write(TableId(table), bytes, 0, Deadline::after(SOON));
        let first = reserve(1, 100 * MIB).await.unwrap();
        assert_eq!(reserve(1, FREE_BYTES + 1).await.unwrap_err().code(), "busy");
        assert!(reserve(1, FREE_BYTES).await.is_ok());
        let _second = reserve(2, MIB).await.unwrap();
        assert_eq!(reserve(3, MIB).await.unwrap_err().code(), "busy");
        drop(first);
        assert!(reserve(3, MIB).await.is_ok());
    }
}
