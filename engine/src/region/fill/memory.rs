//! The memory that all fills of a node share, however many regions they read.
//!
//! A sender reserves memory before it reads a batch, and keeps what the batch needs until the view has applied it. A
//! sender never waits while it holds memory for a batch that it has not sent, so the senders cannot deadlock.
//!
//! Short live windows need no reservation, so a large fill does not delay a ready view. The decoders of overlapping
//! files are not counted either. A batch that is abandoned after it was proposed no longer counts as write memory,
//! although it may still be applied.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::options::Options;

/// A permit stands for this many bytes.
const UNIT: usize = 1_024;

/// The budget of a node, see [`Options::fill_buffer`].
pub(crate) struct FillBuffer {
    permits: Arc<Semaphore>,
    bytes: usize,
}

/// Reserved memory. Dropping it gives the memory back.
pub(crate) struct Reserved(OwnedSemaphorePermit);

impl FillBuffer {
    pub(crate) fn new(options: &Options) -> FillBuffer {
        // One request can take at most `u32::MAX` permits.
        let permits = (options.fill_buffer() / UNIT as u64).clamp(2, u32::MAX.into()) as usize;
        FillBuffer { permits: Arc::new(Semaphore::new(permits)), bytes: permits * UNIT }
    }

    /// Waits for `bytes`, or for half of the budget if that is less. The other half lets the next batch start.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reserved {
        let permit = self.permits.clone().acquire_many_owned(self.permits_for(bytes)).await;
        Reserved(permit.expect("the semaphore is never closed"))
    }

    /// Grows `reserved` to what [`FillBuffer::reserve`] gives for `bytes`. False: that much is not free.
    pub(crate) fn try_grow(&self, reserved: &mut Reserved, bytes: usize) -> bool {
        let more = self.permits_for(bytes).saturating_sub(reserved.0.num_permits() as u32);
        self.permits.clone().try_acquire_many_owned(more).map(|permit| reserved.0.merge(permit)).is_ok()
    }

    /// The bytes that are reserved.
    pub(crate) fn used(&self) -> usize {
        self.bytes.saturating_sub(self.permits.available_permits() * UNIT)
    }

    fn permits_for(&self, bytes: usize) -> u32 {
        bytes.min(self.bytes / 2).div_ceil(UNIT) as u32
    }
}

impl Reserved {
    pub(crate) fn bytes(&self) -> usize {
        self.0.num_permits() * UNIT
    }

    /// Gives back all but `bytes`.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        drop(self.0.split(self.0.num_permits().saturating_sub(bytes.div_ceil(UNIT))));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_sender_waits_until_others_give_memory_back() {
        let buffer = FillBuffer::new(&Options { fill_buffer_bytes: 100 << 10, ..Options::default() });
        let (mut large, mut small) = (buffer.reserve(usize::MAX).await, buffer.reserve(10 << 10).await);
        let third = buffer.reserve(30 << 10).await;
        assert_eq!([large.bytes(), small.bytes()], [50 << 10, 10 << 10]);
        assert!(buffer.reserve(11 << 10).now_or_never().is_none() && !buffer.try_grow(&mut small, usize::MAX));
        large.shrink(40 << 10);
        assert!(buffer.reserve(20 << 10).now_or_never().is_some());
        drop(third);
        assert!(buffer.try_grow(&mut small, usize::MAX) && small.bytes() == 50 << 10);
    }
}
