//! Finds the frames in a byte stream, so that a fault can hit a chosen message.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::NodeId;

/// Finds the frames of a protocol whose frames start with a header of fixed size. Usually a unit struct.
pub trait Framing: Copy + fmt::Debug + Send + Sync + 'static {
    /// The kinds of messages that a [`FrameHook`] can tell apart.
    type Kind: Copy + fmt::Debug + Send + Sync + Unpin + 'static;

    /// The length of a header.
    const HEADER_BYTES: usize;

    /// Parses exactly [`HEADER_BYTES`](Framing::HEADER_BYTES) bytes. If they are not a header, the rest of the stream passes
    /// without frames.
    fn parse(header: &[u8]) -> Option<Header<Self::Kind>>;
}

/// The default: streams have no frames, so a [`FrameHook`] is never called.
#[derive(Clone, Copy, Debug)]
pub struct Unframed;

impl Framing for Unframed {
    type Kind = ();
    const HEADER_BYTES: usize = 0;

    fn parse(_: &[u8]) -> Option<Header<()>> {
        None
    }
}

/// A parsed frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<K> {
    /// The kind of the message. A frame without a kind, such as a handshake, is not shown to the hook.
    pub kind: Option<K>,
    /// Copied to [`Frame::id`].
    pub id: u64,
    /// Copied to [`Frame::answer`].
    pub answer: bool,
    /// The length of the frame, including the header. A smaller value than the header's length counts as no header.
    pub len: usize,
}

/// A frame whose header was just written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<K> {
    /// Virtual time.
    pub at: Duration,
    /// The connection. Connections are numbered in the order of their creation.
    pub connection: u64,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The kind of the request. A response has the kind of its request.
    pub kind: K,
    /// The id of the call. A response has the id of its request.
    pub id: u64,
    /// Whether it is a response.
    pub answer: bool,
    /// The length, including the header.
    pub len: usize,
    /// Whether the whole frame has been written; see [`FrameFate::Tell`].
    pub sent: bool,
}

/// What happens to a frame. The sender's write succeeds in every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameFate {
    /// The frame is delivered normally.
    Deliver,
    /// The frame is delivered, and the hook is called again after its last byte is written. That call's result is
    /// ignored.
    Tell,
    /// The connection is cut before the frame: a request is not handled, and a response is lost.
    Cut,
    /// The frame is delayed, and so is everything after it on its connection.
    Delay(Duration),
    /// The frame arrives, and then the connection is cut: a request is handled, but its response is lost.
    DeliverThenCut,
    /// The sender loses the connection right after writing the frame. The frame arrives this much later, possibly after
    /// frames sent on a newer connection.
    Strand(Duration),
}

/// Decides the fate of each frame. It may call the network, inject other faults or end a process. If it ends the
/// sender's process, the write never returns.
pub type FrameHook<K> = Arc<dyn Fn(&Frame<K>) -> FrameFate + Send + Sync>;

/// Tracks the frame boundaries of one byte stream. A stream without valid frames passes unchanged.
#[derive(Default)]
pub(super) struct Frames {
    /// The bytes of the next header that were written so far.
    head: Vec<u8>,
    /// The remaining bytes of the current frame.
    left: usize,
    opaque: bool,
}

impl Frames {
    /// Returns how many of `bytes` belong to one frame, and its header if `bytes` complete it.
    pub(super) fn look<F: Framing>(&self, bytes: &[u8]) -> (usize, Option<Header<F::Kind>>) {
        if self.opaque {
            return (bytes.len(), None);
        }
        if self.left > 0 {
            return (self.left.min(bytes.len()), None);
        }
        let missing = F::HEADER_BYTES - self.head.len();
        if bytes.len() < missing {
            return (bytes.len(), None);
        }
        let header = [&self.head, &bytes[..missing]].concat();
        match parse::<F>(&header) {
            Some(seen) => (bytes.len().min(seen.len.saturating_sub(self.head.len())), Some(seen)),
            None => (bytes.len(), None),
        }
    }

    /// The length of an incomplete header that was already written.
    pub(super) fn begun(&self) -> usize {
        self.head.len()
    }

    /// Records that `bytes` were written. They must not be more than [`Frames::look`] returned.
    pub(super) fn advance<F: Framing>(&mut self, bytes: &[u8]) {
        if self.opaque {
            return;
        }
        if self.left > 0 {
            self.left = self.left.saturating_sub(bytes.len());
            return;
        }
        let missing = F::HEADER_BYTES - self.head.len();
        if bytes.len() < missing {
            self.head.extend_from_slice(bytes);
            return;
        }
        self.head.extend_from_slice(&bytes[..missing]);
        match parse::<F>(&std::mem::take(&mut self.head)) {
            Some(seen) => self.left = seen.len.saturating_sub(F::HEADER_BYTES + bytes.len() - missing),
            None => self.opaque = true,
        }
    }
}

fn parse<F: Framing>(header: &[u8]) -> Option<Header<F::Kind>> {
    F::parse(header).filter(|header| header.len >= F::HEADER_BYTES)
}
