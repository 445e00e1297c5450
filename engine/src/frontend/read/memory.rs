//! Limits the memory of each query, and of all queries on a node together.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::error::Result;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryLimit, MemoryPool, MemoryReservation};

/// The memory of one query.
#[derive(Debug)]
pub(crate) struct QueryMemory {
    own: GreedyMemoryPool,
    all: Arc<GreedyMemoryPool>,
    is_crowded: AtomicBool,
}

impl QueryMemory {
    /// Allows up to `most` bytes, taken from the node's pool `all`.
    pub(crate) fn new(most: usize, all: Arc<GreedyMemoryPool>) -> QueryMemory {
        QueryMemory { own: GreedyMemoryPool::new(most), all, is_crowded: AtomicBool::new(false) }
    }

    /// Whether the query was refused memory within its own limit, because other queries held it.
    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }
}

impl MemoryPool for QueryMemory {
    fn name(&self) -> &str {
        "query"
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.own.grow(reservation, additional);
        self.all.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.own.shrink(reservation, shrink);
        self.all.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        self.own.try_grow(reservation, additional)?;
        self.all.try_grow(reservation, additional).inspect_err(|_| {
            self.own.shrink(reservation, additional);
            self.is_crowded.store(true, Ordering::Relaxed);
        })
    }

    fn reserved(&self) -> usize {
        self.own.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.own.memory_limit()
    }
}

impl fmt::Display for QueryMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.own, self.all)
    }
}

#[cfg(test)]
mod tests {
    use datafusion::execution::memory_pool::MemoryConsumer;

    use super::*;

    #[test]
    fn what_others_have_is_not_there() {
        let all = Arc::new(GreedyMemoryPool::new(100));
        let (one, other) = (Arc::new(QueryMemory::new(80, all.clone())), Arc::new(QueryMemory::new(80, all.clone())));
        let result = |of: &Arc<QueryMemory>| {
            let pool: Arc<dyn MemoryPool> = of.clone();
            MemoryConsumer::new("result").register(&pool)
        };
        let (first, second) = (result(&one), result(&other));
        first.try_grow(80).unwrap();
        assert!(first.try_grow(1).is_err() && !one.is_crowded(), "it has all that one may have");
        assert!(second.try_grow(30).is_err() && other.is_crowded());
        assert_eq!((other.reserved(), all.reserved()), (0, 80));
        drop(first);
        second.try_grow(30).unwrap();
        assert_eq!(all.reserved(), 30);
    }
}
