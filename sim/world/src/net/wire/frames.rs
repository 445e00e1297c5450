//! The frames in a stream of bytes, for faults that hit a certain one.

use engine::server::rpc::{HEADER_BYTES, Peek, peek};

/// Follows the frames of a byte stream. A stream that is not one of frames is passed on as it comes.
#[derive(Default)]
pub(super) struct Frames {
    /// The header of the frame that comes, as far as it was seen.
    head: Vec<u8>,
    /// What is left of the frame whose header was seen.
    left: usize,
    opaque: bool,
}

impl Frames {
    /// How much of `bytes` belongs to one frame, and the frame if its header becomes complete.
    pub(super) fn look(&self, bytes: &[u8]) -> (usize, Option<Peek>) {
        if self.opaque {
            return (bytes.len(), None);
        }
        if self.left > 0 {
            return (self.left.min(bytes.len()), None);
        }
        let missing = HEADER_BYTES - self.head.len();
        if bytes.len() < missing {
            return (bytes.len(), None);
        }
        let header = [&self.head, &bytes[..missing]].concat();
        match peek(&header) {
            Some(seen) => (bytes.len().min(seen.len.saturating_sub(self.head.len())), Some(seen)),
            None => (bytes.len(), None),
        }
    }

    /// Bytes of a header that were passed on before the rest of it was seen.
    pub(super) fn begun(&self) -> usize {
        self.head.len()
    }

    /// `bytes` were passed on: as much as [`Frames::look`] said, or less.
    pub(super) fn advance(&mut self, bytes: &[u8]) {
        if self.opaque {
            return;
        }
        if self.left > 0 {
            self.left = self.left.saturating_sub(bytes.len());
            return;
        }
        let missing = HEADER_BYTES - self.head.len();
        if bytes.len() < missing {
            self.head.extend_from_slice(bytes);
            return;
        }
        self.head.extend_from_slice(&bytes[..missing]);
        match peek(&std::mem::take(&mut self.head)) {
            Some(seen) => self.left = seen.len.saturating_sub(HEADER_BYTES + bytes.len() - missing),
            None => self.opaque = true,
        }
    }
}
