//! The frame: a header of fixed length, then a body. Each has its own checksum.
//!
//! ```text
//!  0  version   u8    protocol and version in one: the first byte identifies another protocol
//!  1  flags     u8    1 answer, 2 hello, 0 request
//!  2  kind      u8    of the request, also in its answer; 0 in a hello
//!  3  lane      u8    in a hello; else 0
//!  4  id        u64   of the call; in a hello the node that connects
//! 12  within_ms u32   how long the caller waits from now on; else 0
//! 16  len       u32   of the body
//! 20  crc       u32   of the body
//! 24  crc       u32   of the 24 bytes before
//! 28  body            postcard of `Request` or `Result<Response, Error>`; in a hello of the cluster's name, the intended
//!                     node and, from a node, its store format and the version of its raft messages
//! ```
//!
//! Numbers are little-endian. The first frame of a connection is a handshake (`Hello`) from the node that opened it. A
//! node that is not the intended receiver replies with its own `Hello`. An answer with the id 0 refuses the whole
//! connection. No input makes the decoder panic, allocate out of proportion to the received bytes, or recurse without
//! bound.

use std::convert::Infallible;
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postcard::de_flavors::Flavor;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::Lane;
use crate::error::{Error, Invalid, Result};
use crate::format::STORE_FORMAT;
use crate::protocol::{Kind, Request, Response};
use crate::types::NodeId;

/// Length of a header.
pub const HEADER_BYTES: usize = 28;

/// The upper four bits identify the protocol, and the lower four its version.
const VERSION: u8 = 0xd5;
const ANSWER: u8 = 1;
const HELLO: u8 = 2;

/// The id of the answer that refuses a connection before any of its requests is read. The ids of calls start at 1.
pub(super) const REFUSAL: u64 = 0;

/// The first byte of a TLS alert, and of a TLS handshake.
pub(super) const TLS_ALERT: u8 = 0x15;
const TLS_HANDSHAKE: u8 = 0x16;

/// Size of one read from the socket. The buffer grows at most this far ahead of the received bytes.
const READ_BYTES: usize = 64 << 10;

/// Buffer capacity that a connection keeps between messages. A larger buffer is freed.
pub(super) const KEPT_BUFFER: usize = 1 << 20;

/// Stack limit for decoding a message. Messages have recursive parts, and a hostile one nests as deep as it is long. A
/// legitimate one needs a tenth of this.
const DECODE_STACK_BYTES: usize = 256 << 10;

/// The fields of a header that an observer of the stream needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peek {
    /// The kind of the request, also of its answer; none for the hello that opens a connection.
    pub kind: Option<Kind>,
    /// The call: the same in the request and in its answer, unique on a connection.
    pub id: u64,
    /// Whether it is an answer.
    pub answer: bool,
    /// Length of the whole frame.
    pub len: usize,
}

/// Reads the header of a frame; none if these bytes are not one.
pub fn peek(header: &[u8]) -> Option<Peek> {
    let header = Header::parse(header.get(..HEADER_BYTES)?).ok()?;
    let len = header.frame_bytes().try_into().ok()?;
    Some(Peek { kind: header.kind, id: header.id, answer: header.flags == ANSWER, len })
}

/// Decodes the whole frame of a request, for an observer of the stream.
pub fn peek_request(frame: &[u8]) -> Option<Request> {
    decode(frame.get(HEADER_BYTES..)?).ok()
}

/// Decodes the whole frame of an answer, for an observer of the stream.
pub fn peek_response(frame: &[u8]) -> Option<Result<Response>> {
    decode(frame.get(HEADER_BYTES..)?).ok()
}

/// What two nodes must have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Release {
    /// The store format.
    pub format: u32,
    /// The version of raft's messages.
    pub raft: u32,
}

impl Release {
    /// Raise `raft` when a message between replicas changes, as it may with each release of openraft. Also
    /// raise it when a node of the previous release would apply a new entry differently.
    pub(crate) const THIS: Release = Release { format: STORE_FORMAT, raft: 5 };
}

/// The unit that is sent on a connection.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Frame {
    /// Opens a connection. As a reply, it reports that the connection reached another node than intended.
    Hello {
        /// The name of the cluster.
        cluster: String,
        /// The sender, or 0 for a client.
        node: NodeId,
        /// The intended receiver.
        to: NodeId,
        /// The lane of the connection.
        lane: Lane,
        /// The release of a node. Clients send none.
        release: Option<Release>,
    },
    /// A request.
    Request {
        /// The kind of the request in the body.
        kind: Kind,
        /// The call.
        id: u64,
        /// How long the caller still waits.
        within: Duration,
        /// An encoded `Request`.
        body: Bytes,
    },
    /// An answer.
    Answer {
        /// The kind of the request.
        kind: Kind,
        /// The call.
        id: u64,
        /// An encoded `Result<Response>`.
        body: Bytes,
    },
}

/// Why bytes are not a frame. The stream cannot be used any further.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Malformed {
    #[error("its first byte is {0:#04x}, but this node's protocol version is {VERSION:#04x}")]
    Version(u8),
    #[error("the header's checksum is wrong")]
    HeaderChecksum,
    #[error("unknown header: flags {flags}, kind {kind}, lane {lane}")]
    Header { flags: u8, kind: u8, lane: u8 },
    #[error("a frame of {len} bytes; rpc_frame_bytes = {limit}")]
    TooLarge { len: u64, limit: u64 },
    #[error("the checksum of a body of {len} bytes is wrong")]
    BodyChecksum { len: usize },
    #[error("a body of {len} bytes cannot be decoded: {reason}")]
    Body { len: usize, reason: String },
    #[error("{0}")]
    Protocol(String),
}

impl Malformed {
    /// A valid frame that the protocol does not allow at this point.
    pub(super) fn unexpected(found: &Frame, expected: &str) -> Malformed {
        Malformed::Protocol(format!("expected {expected}, found {found}"))
    }
}

/// Why a connection delivers no more frames.
#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    #[error("the stream is malformed: {0}")]
    Malformed(#[from] Malformed),
    #[error("this address belongs to {node} of cluster {cluster:?}: see `cluster` and `nodes` in the configuration")]
    Stranger { cluster: String, node: NodeId },
    /// One end did not accept the other. No request of the connection was handled.
    #[error("{0}")]
    Denied(String),
    /// The server is full, or has another store format. No request of it was handled.
    #[error("{0}")]
    Refused(Error),
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl Broken {
    /// A failure of a [`Guard`](crate::net::Guard).
    pub(super) fn of_guard(err: io::Error) -> Broken {
        if err.kind() == io::ErrorKind::PermissionDenied { Broken::Denied(err.to_string()) } else { Broken::Io(err) }
    }

    /// Names the cause if the peer started a TLS handshake where a frame was expected.
    pub(super) fn or_unexpected_tls(self) -> Broken {
        match self {
            Broken::Malformed(Malformed::Version(TLS_HANDSHAKE)) => {
                Broken::Denied("the peer uses TLS, and this node's configuration has no section [tls]".into())
            }
            other => other,
        }
    }
}

/// A parsed header. The checksums are right, flags, kind and lane fit together.
struct Header {
    flags: u8,
    kind: Option<Kind>,
    lane: Option<Lane>,
    id: u64,
    within_ms: u32,
    len: u32,
    crc: u32,
}

impl Header {
    /// Parses exactly [`HEADER_BYTES`] bytes.
    fn parse(mut bytes: &[u8]) -> Result<Header, Malformed> {
        if bytes[0] != VERSION {
            return Err(Malformed::Version(bytes[0]));
        }
        let (checked, mut crc) = bytes.split_at(HEADER_BYTES - 4);
        if crc32fast::hash(checked) != crc.get_u32_le() {
            return Err(Malformed::HeaderChecksum);
        }
        bytes.advance(1);
        let (flags, kind, lane) = (bytes.get_u8(), bytes.get_u8(), bytes.get_u8());
        let header = Header {
            flags,
            kind: Kind::from_byte(kind),
            lane: Lane::ALL.into_iter().find(|known| *known as u8 == lane),
            id: bytes.get_u64_le(),
            within_ms: bytes.get_u32_le(),
            len: bytes.get_u32_le(),
            crc: bytes.get_u32_le(),
        };
        let fits = match flags {
            HELLO => kind == 0 && header.lane.is_some(),
            0 | ANSWER => header.kind.is_some() && lane == 0,
            _ => false,
        };
        if fits { Ok(header) } else { Err(Malformed::Header { flags, kind, lane }) }
    }

    fn frame_bytes(&self) -> u64 {
        HEADER_BYTES as u64 + u64::from(self.len)
    }
}

impl Frame {
    /// Appends the frame to `to`. Its body must come from [`encode`], which enforces the size limit.
    pub(super) fn put(&self, to: &mut BytesMut) {
        let hello;
        let (flags, kind, lane, id, within, body) = match self {
            Frame::Hello { cluster, node, to, lane, release } => {
                hello = postcard::to_vec(&(cluster, to, release)).expect("plain data has an encoding").into();
                (HELLO, 0, *lane as u8, node.0, Duration::ZERO, &hello)
            }
            Frame::Request { kind, id, within, body } => (0, kind.byte(), 0, *id, *within, body),
            Frame::Answer { kind, id, body } => (ANSWER, kind.byte(), 0, *id, Duration::ZERO, body),
        };
        // Round up, so that a remaining half millisecond does not become a timeout of zero.
        let within_ms = within.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u32::MAX);
        to.reserve(HEADER_BYTES + body.len());
        let start = to.len();
        to.put_u8(VERSION);
        to.put_u8(flags);
        to.put_u8(kind);
        to.put_u8(lane);
        to.put_u64_le(id);
        to.put_u32_le(within_ms);
        to.put_u32_le(body.len().try_into().expect("encode keeps the limit"));
        to.put_u32_le(crc32fast::hash(body));
        let crc = crc32fast::hash(&to[start..]);
        to.put_u32_le(crc);
        to.extend_from_slice(body);
    }

    /// Takes the first frame off `from`; none if it is not complete yet.
    pub(super) fn take(from: &mut BytesMut, limit: u64) -> Result<Option<Frame>, Malformed> {
        match from.first() {
            None => return Ok(None),
            // Fail at the first byte: a peer with another protocol may never send a whole header.
            Some(&version) if version != VERSION => return Err(Malformed::Version(version)),
            Some(_) if from.len() < HEADER_BYTES => return Ok(None),
            Some(_) => {}
        }
        let header = Header::parse(&from[..HEADER_BYTES])?;
        let len = header.frame_bytes();
        if len > limit {
            return Err(Malformed::TooLarge { len, limit });
        }
        if (from.len() as u64) < len {
            return Ok(None);
        }
        from.advance(HEADER_BYTES);
        let body = from.split_to(header.len as usize).freeze();
        if crc32fast::hash(&body) != header.crc {
            return Err(Malformed::BodyChecksum { len: body.len() });
        }
        let id = header.id;
        Ok(Some(match (header.kind, header.lane) {
            (Some(kind), None) if header.flags == ANSWER => Frame::Answer { kind, id, body },
            (Some(kind), None) => {
                Frame::Request { kind, id, within: Duration::from_millis(header.within_ms.into()), body }
            }
            (None, Some(lane)) => {
                let (cluster, to, release) = decode(&body)?;
                Frame::Hello { cluster, node: NodeId(id), to, lane, release }
            }
            (kind, lane) => {
                let (kind, lane) = (kind.map_or(0, Kind::byte), lane.map_or(0, |lane| lane as u8));
                return Err(Malformed::Header { flags: header.flags, kind, lane });
            }
        }))
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Frame::Hello { cluster, node, .. } => write!(f, "a handshake from node {node} of cluster {cluster:?}"),
            Frame::Request { kind, .. } => write!(f, "a request of kind {}", kind.name()),
            Frame::Answer { kind, .. } => write!(f, "an answer of kind {}", kind.name()),
        }
    }
}

/// Encodes a body. Fails if its frame would be larger than `limit`.
pub(super) fn encode(message: &impl Serialize, limit: u64) -> Result<Bytes> {
    let body = postcard::to_vec(message)
        .map_err(|err| Error::invalid(Invalid::Request, format!("the message cannot be encoded: {err}")))?;
    let len = (HEADER_BYTES + body.len()) as u64;
    if len > limit || body.len() > u32::MAX as usize {
        let message = format!("the message needs a frame of {len} bytes; rpc_frame_bytes = {limit}");
        return Err(Error::invalid(Invalid::Request, message));
    }
    Ok(body.into())
}

/// Decodes a body.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Malformed> {
    let malformed = |reason: String| Malformed::Body { len: body.len(), reason };
    let base = stack_position();
    let mut from = postcard::Deserializer::from_flavor(Shallow { rest: body, base });
    let message = T::deserialize(&mut from).map_err(|err| malformed(err.to_string()))?;
    let rest = from.finalize().map_err(|err| malformed(err.to_string()))?;
    if !rest.is_empty() {
        return Err(malformed(format!("{} bytes are left over", rest.len())));
    }
    Ok(message)
}

/// Reads frames from a stream.
pub(super) struct FrameReader<R> {
    stream: R,
    received: BytesMut,
    /// The largest size that `received` has reached.
    most: usize,
    limit: u64,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(stream: R, limit: u64) -> FrameReader<R> {
        FrameReader { stream, received: BytesMut::new(), most: 0, limit }
    }

    /// Changes the size limit for the frames that follow.
    pub(super) fn set_limit(&mut self, limit: u64) {
        self.limit = limit;
    }

    /// The header of the next frame, if it has arrived.
    pub(super) fn peek(&self) -> Option<Peek> {
        peek(&self.received)
    }

    /// Discards the next `bytes` of the stream, in bounded memory. Not cancel-safe.
    pub(super) async fn skip(&mut self, mut bytes: usize) -> io::Result<()> {
        while bytes > self.received.len() {
            bytes -= self.received.len();
            self.received.clear();
            self.received.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.received.advance(bytes);
        Ok(())
    }

    /// The next frame; none if the peer closed the stream after the last one. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, Broken> {
        self.next_heard(|| {}).await
    }

    /// As `next`, and calls `heard` whenever bytes arrive.
    pub(super) async fn next_heard(&mut self, heard: impl Fn()) -> Result<Option<Frame>, Broken> {
        loop {
            if let Some(frame) = Frame::take(&mut self.received, self.limit)? {
                return Ok(Some(frame));
            }
            if self.received.is_empty() && self.most > KEPT_BUFFER {
                (self.received, self.most) = (BytesMut::new(), 0);
            }
            self.received.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                if self.received.is_empty() {
                    return Ok(None);
                }
                let message = format!("the stream ended {} bytes into a frame", self.received.len());
                return Err(Broken::Io(io::Error::new(io::ErrorKind::UnexpectedEof, message)));
            }
            self.most = self.most.max(self.received.len());
            heard();
        }
    }
}

/// A source of bytes that fails when the decoder has recursed too deep.
struct Shallow<'a> {
    rest: &'a [u8],
    /// The stack position at the start.
    base: usize,
}

#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("it ends too early")]
    End,
}

impl<'a> Flavor<'a> for Shallow<'a> {
    type Remainder = &'a [u8];
    type PopError = Unreadable;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, Unreadable> {
        // Each level of nesting reads at least one byte, so this check sees every level.
        if stack_position().abs_diff(self.base) > DECODE_STACK_BYTES {
            return Err(Unreadable::TooDeep);
        }
        let (first, rest) = self.rest.split_first().ok_or(Unreadable::End)?;
        self.rest = rest;
        Ok(*first)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.rest.len())
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'a [u8], Unreadable> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(Unreadable::End)?;
        self.rest = rest;
        Ok(taken)
    }

    fn finalize(self) -> Result<&'a [u8], Infallible> {
        Ok(self.rest)
    }
}

/// An address in the current stack frame. Only the rough difference of two addresses has a meaning.
#[inline(never)]
fn stack_position() -> usize {
    let here = 0u8;
    std::ptr::from_ref(std::hint::black_box(&here)).addr()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::NodeKind;
    use crate::protocol::{Request, Response};
    use crate::types::{RegionId, Sequence};

    const STATUS: Kind = Kind::Node(NodeKind::Status);

    const LIMIT: u64 = 1 << 20;

    fn some_frames() -> Vec<Frame> {
        let body = encode(&Request::Status { region: Some(RegionId(7)) }, LIMIT).unwrap();
        let answer = encode(&Err::<Response, _>(Error::Stopped), LIMIT).unwrap();
        vec![
            Frame::Hello {
                cluster: "some".into(),
                node: NodeId(3),
                to: NodeId(1),
                lane: Lane::Bulk,
                release: Some(Release::THIS),
            },
            Frame::Request { kind: STATUS, id: u64::MAX, within: Duration::from_millis(250), body },
            Frame::Answer { kind: STATUS, id: 0, body: answer },
        ]
    }

    fn bytes_of(frames: &[Frame]) -> BytesMut {
        let mut bytes = BytesMut::new();
        frames.iter().for_each(|frame| frame.put(&mut bytes));
        bytes
    }

    #[test]
    fn frames_come_out_as_they_went_in_however_the_bytes_arrive() {
        let frames = some_frames();
        let bytes = bytes_of(&frames);
        for piece in 1..=bytes.len() {
            let (mut received, mut taken) = (BytesMut::new(), Vec::new());
            for piece in bytes.chunks(piece) {
                received.extend_from_slice(piece);
                while let Some(frame) = Frame::take(&mut received, LIMIT).unwrap() {
                    taken.push(frame);
                }
            }
            assert_eq!(taken, frames, "in pieces of {piece}");
            assert!(received.is_empty());
        }
    }

    #[test]
    fn a_watcher_sees_what_a_frame_is_and_where_it_ends() {
        let frames = some_frames();
        let seen: Vec<_> = frames.iter().map(|frame| peek(&bytes_of(std::slice::from_ref(frame))).unwrap()).collect();
        let lens: Vec<_> = frames.iter().map(|frame| bytes_of(std::slice::from_ref(frame)).len()).collect();
        assert_eq!(
            seen,
            [
                Peek { kind: None, id: 3, answer: false, len: lens[0] },
                Peek { kind: Some(STATUS), id: u64::MAX, answer: false, len: lens[1] },
                Peek { kind: Some(STATUS), id: 0, answer: true, len: lens[2] },
            ]
        );
        assert_eq!(peek(&bytes_of(&frames)[..HEADER_BYTES - 1]), None);
        assert_eq!(peek(&[0; 100]), None);
    }

    #[test]
    fn what_is_wrong_is_named() {
        let take = |bytes: &[u8]| Frame::take(&mut BytesMut::from(bytes), LIMIT).unwrap_err();
        assert_eq!(take(b"GET"), Malformed::Version(b'G'));
        let good = bytes_of(&some_frames()[1..2]);
        let with = |at: usize, value: u8| {
            let mut bytes = good.clone();
            bytes[at] = value;
            bytes
        };
        assert_eq!(take(&with(0, 0xd1)), Malformed::Version(0xd1));
        assert_eq!(take(&with(5, 9)), Malformed::HeaderChecksum);
        assert!(matches!(take(&with(HEADER_BYTES, 99)), Malformed::BodyChecksum { .. }));
        let sealed = |at: usize, value: u8| {
            let mut bytes = with(at, value);
            let crc = crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
            bytes[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
            bytes
        };
        assert_eq!(take(&sealed(1, 7)), Malformed::Header { flags: 7, kind: STATUS.byte(), lane: 0 });
        assert_eq!(take(&sealed(2, 200)), Malformed::Header { flags: 0, kind: 200, lane: 0 });
        assert!(matches!(take(&sealed(19, 1)), Malformed::TooLarge { len, limit: LIMIT } if len > LIMIT));
    }

    #[test]
    fn a_message_that_is_too_large_is_refused_before_it_is_sent() {
        let err = encode(&vec![0u8; 100], 100).unwrap_err();
        assert_eq!(err.to_string(), "[request] the message needs a frame of 129 bytes; rpc_frame_bytes = 100");
        assert!(encode(&vec![0u8; 100], 129).is_ok());
    }

    #[test]
    fn a_message_nested_without_end_is_refused_and_a_sane_one_is_not() {
        let nested = |levels: usize| {
            (0..levels).fold(Error::Stopped, |cause, level| Error::Partial {
                written: vec![RegionId(level as u64)],
                cause: Box::new(cause),
            })
        };
        let body = encode(&nested(40), LIMIT).unwrap();
        assert_eq!(decode::<Error>(&body).unwrap(), nested(40));
        // `Partial` with no region and a cause: two bytes a level.
        let level = &encode(&Error::Partial { written: vec![], cause: Box::new(Error::Stopped) }, LIMIT).unwrap()[..2];
        let body = level.repeat(10_000_000);
        assert!(matches!(decode::<Error>(&body), Err(Malformed::Body { .. })));
    }

    #[test]
    fn bytes_behind_a_message_are_an_error() {
        let mut body = encode(&Sequence(5), LIMIT).unwrap().to_vec();
        assert_eq!(decode::<Sequence>(&body).unwrap(), Sequence(5));
        body.push(0);
        assert!(decode::<Sequence>(&body).unwrap_err().to_string().contains("1 bytes are left over"));
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = peek(&bytes);
            let _ = Frame::take(&mut BytesMut::from(&bytes[..]), LIMIT);
            let _ = decode::<Request>(&bytes);
            let _ = decode::<Result<Response>>(&bytes);
        }

        #[test]
        fn any_body_with_right_checksums_is_a_frame_or_an_error(
            flags in 0u8..4, kind in 0u8..20, lane in 0u8..5, id: u64, body in proptest::collection::vec(any::<u8>(), 0..100)
        ) {
            let mut bytes = BytesMut::new();
            bytes.put_slice(&[VERSION, flags, kind, lane]);
            bytes.put_u64_le(id);
            bytes.put_u32_le(5);
            bytes.put_u32_le(body.len() as u32);
            bytes.put_u32_le(crc32fast::hash(&body));
            let crc = crc32fast::hash(&bytes);
            bytes.put_u32_le(crc);
            bytes.put_slice(&body);
            let seen = peek(&bytes);
            match Frame::take(&mut bytes, LIMIT) {
                Ok(frame) => {
                    let mut again = BytesMut::new();
                    frame.unwrap().put(&mut again);
                    prop_assert_eq!(peek(&again), seen);
                    prop_assert!(bytes.is_empty());
                }
                // `peek` ignores the body, but the body of a hello is decoded with the frame.
                Err(err) => prop_assert_eq!(seen.is_some(), matches!(err, Malformed::Body { .. })),
            }
        }

        #[test]
        fn one_changed_bit_is_never_taken_for_the_frame(at in 0usize..40 * 8) {
            let frames = &some_frames()[1..2];
            let mut bytes = bytes_of(frames);
            let at = at % (bytes.len() * 8);
            bytes[at / 8] ^= 1 << (at % 8);
            prop_assert!(!matches!(Frame::take(&mut bytes, LIMIT), Ok(Some(_))));
        }
    }
}
