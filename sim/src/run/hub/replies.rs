//! Reads the requests that a node receives and the answers that it sends, and tells the hub what each answer promises.
//!
//! All bytes pass unchanged and at once, so the run is the same without it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use engine::net::{Listener, Net, Stream};
use engine::protocol::{Kind, NodeKind, RaftVerb, RegionKind, Response};
use engine::rpc::{HEADER_BYTES, Peek, peek};
use engine::types::{LogId, NodeId, RegionId, ReplicaId};
use futures::future::BoxFuture;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Hub, now};
use crate::disk::SimDisk;
use crate::oracle::{self, Notice, Oracle, Promise};

impl Hub {
    /// A process starts on `node` with `disk`. It must use the returned network in place of `net`.
    pub(crate) fn watch(&self, node: NodeId, disk: &SimDisk, net: Arc<dyn Net>) -> Arc<dyn Net> {
        self.notify(Notice::Started(node, disk));
        Arc::new(Watched { inner: net, node, hub: self.clone() })
    }

    /// As [`Hub::watch`], for a real process. `disk` does not have its files, so its promises cannot be checked.
    pub(in crate::run) fn watch_process(&self, node: NodeId, disk: &SimDisk, net: Arc<dyn Net>) -> Arc<dyn Net> {
        self.check(|state| {
            state
                .oracles
                .damage
                .on_notice(&oracle::Context::alone(now(), node, &state.model), Notice::Started(node, disk))
        });
        Arc::new(Watched { inner: net, node, hub: self.clone() })
    }
}

/// A network, a listener or a connection of `node`.
struct Watched<T> {
    inner: T,
    node: NodeId,
    hub: Hub,
}

impl<T> Watched<T> {
    fn around<U>(&self, inner: U) -> Watched<U> {
        Watched { inner, node: self.node, hub: self.hub.clone() }
    }
}

impl<T: fmt::Debug> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

// With `async_trait`, rustc proves the whole hub `Send` once for each method, which takes many seconds.
impl Net for Watched<Arc<dyn Net>> {
    fn listen<'s: 'f, 'a: 'f, 'f>(&'s self, addr: &'a str) -> BoxFuture<'f, io::Result<Box<dyn Listener>>> {
        self.watch_listener(addr)
    }

    fn resolve<'s: 'f, 'a: 'f, 'f>(&'s self, addr: &'a str) -> BoxFuture<'f, io::Result<Vec<String>>> {
        self.inner.resolve(addr)
    }

    fn connect<'s: 'f, 'a: 'f, 'f>(&'s self, addr: &'a str) -> BoxFuture<'f, io::Result<Box<dyn Stream>>> {
        self.inner.connect(addr)
    }
}

impl Watched<Arc<dyn Net>> {
    fn watch_listener<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(self.around(self.inner.listen(addr).await?)) as Box<dyn Listener>) })
    }
}

impl Listener for Watched<Box<dyn Listener>> {
    fn accept<'s: 'f, 'f>(&'s mut self) -> BoxFuture<'f, io::Result<(Box<dyn Stream>, String)>> {
        self.watch_connection()
    }

    fn addr(&self) -> String {
        self.inner.addr()
    }
}

impl Watched<Box<dyn Listener>> {
    fn watch_connection(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async move {
            let (stream, peer) = self.inner.accept().await?;
            let (requests, answers) = Default::default();
            let connection = self.around(Connection { stream, requests, answers, open: BTreeMap::new() });
            Ok((Box::new(connection) as Box<dyn Stream>, peer))
        })
    }
}

struct Connection {
    stream: Box<dyn Stream>,
    requests: Frames,
    answers: Frames,
    /// The requests without an answer, by id.
    open: BTreeMap<u64, Asked>,
}

impl AsyncRead for Watched<Connection> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Watched { inner: Connection { stream, requests, open, .. }, node, hub } = &mut *self;
        let before = buf.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        requests.feed(&buf.filled()[before..], |header, body| {
            if matches!(header.kind, Some(Kind::Raft(RaftVerb::Append) | Kind::Node(NodeKind::Beat))) {
                hub.state().oracles.readiness.record_call(now(), *node, addressee(body));
            }
            open.extend(header.kind.and_then(|kind| Asked::of(kind, body)).map(|asked| (header.id, asked)));
        });
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched<Connection> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Watched { inner: Connection { stream, answers, open, .. }, node, hub } = &mut *self;
        let written = ready!(Pin::new(stream).poll_write(cx, buf))?;
        answers.feed(&buf[..written], |header, body| {
            let Some(asked) = open.remove(&header.id) else { return };
            match (asked, postcard::from_bytes::<engine::Result<Response>>(body)) {
                (Asked::Write(region), Ok(Ok(Response::Write(answer)))) => {
                    hub.notify(Notice::Acknowledged(*node, region, answer))
                }
                (asked, Ok(Ok(Response::Raft(answer)))) => {
                    if let Some((replica, promise)) = asked.promise(&answer) {
                        hub.notify(Notice::Promised(*node, replica, promise));
                    }
                }
                _ => {}
            }
        });
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.stream).poll_shutdown(cx)
    }
}

/// Collects the frames of votes, appends and writes in a byte stream, and skips all others.
#[derive(Default)]
struct Frames {
    frame: Vec<u8>,
    /// The remaining bytes of a frame that is skipped.
    skipped: usize,
}

impl Frames {
    /// Takes the next bytes, and calls `each` with the header and the body of each frame that they complete.
    fn feed(&mut self, mut bytes: &[u8], mut each: impl FnMut(Peek, &[u8])) {
        while !bytes.is_empty() {
            let skipped = self.skipped.min(bytes.len());
            (self.skipped, bytes) = (self.skipped - skipped, &bytes[skipped..]);
            if !self.fill(HEADER_BYTES, &mut bytes) {
                return;
            }
            match peek(&self.frame) {
                Some(
                    header @ Peek {
                        kind:
                            Some(
                                Kind::Raft(RaftVerb::Append)
                                | Kind::Node(NodeKind::Beat)
                                | Kind::Raft(RaftVerb::Vote)
                                | Kind::Region(RegionKind::Write),
                            ),
                        len,
                        ..
                    },
                ) => {
                    if !self.fill(len, &mut bytes) {
                        return;
                    }
                    each(header, &self.frame[HEADER_BYTES..]);
                }
                other => self.skipped = other.map_or(usize::MAX, |header| header.len - HEADER_BYTES),
            }
            self.frame.clear();
        }
    }

    /// Moves bytes to the frame until it has `len`. Returns whether it has.
    fn fill(&mut self, len: usize, bytes: &mut &[u8]) -> bool {
        let (taken, rest) = bytes.split_at(len.saturating_sub(self.frame.len()).min(bytes.len()));
        self.frame.extend_from_slice(taken);
        *bytes = rest;
        self.frame.len() >= len
    }
}

/// A request whose answer may promise something.
#[derive(Clone, Copy, Debug)]
enum Asked {
    Vote { voter: ReplicaId, term: u64, candidate: ReplicaId },
    Append { follower: ReplicaId, term: u64, last: LogId },
    Write(RegionId),
}

/// openraft's vote on the wire: the term, the candidate, and whether it has won.
type WireVote = (u64, Option<u64>, bool);

/// openraft's log id on the wire: the term and the index.
type WireLogId = (u64, u64);

/// openraft's payload of an entry on the wire.
#[derive(Deserialize)]
#[expect(dead_code, reason = "it is decoded to find the next entry")]
enum WirePayload<'a> {
    Blank,
    Normal(&'a [u8]),
    Membership(Vec<BTreeSet<u64>>, BTreeMap<u64, u64>),
}

impl Asked {
    /// Decodes the start of a [`Request`](engine::protocol::Request), without a copy of its rows. None: no answer
    /// promises anything.
    fn of(kind: Kind, body: &[u8]) -> Option<Asked> {
        if kind == Kind::Region(RegionKind::Write) {
            let (_variant, region): (u32, RegionId) = decoded(body);
            return Some(Asked::Write(region));
        }
        if kind == Kind::Node(NodeKind::Beat) {
            return None;
        }
        let (_variant, to, _, message): (u32, ReplicaId, RaftVerb, &[u8]) = decoded(body);
        if kind == Kind::Raft(RaftVerb::Vote) {
            let (term, candidate, _): WireVote = decoded(message);
            return Some(Asked::Vote { voter: to, term, candidate: ReplicaId(candidate?) });
        }
        let ((term, ..), previous, entries): (WireVote, Option<WireLogId>, Vec<(WireLogId, WirePayload<'_>)>) =
            decoded(message);
        let last = entries.last().map(|(id, _)| *id).or(previous)?;
        Some(Asked::Append { follower: to, term, last: LogId { term: last.0, index: last.1 } })
    }

    /// The replica that promises something with this answer of raft, and what it promises.
    fn promise(self, answer: &[u8]) -> Option<(ReplicaId, Promise)> {
        match self {
            Asked::Vote { voter, term, candidate } => {
                let (_, is_granted): (WireVote, bool) = decoded(answer);
                is_granted.then_some((voter, Promise::Vote { term, candidate }))
            }
            Asked::Append { follower, term, last } => {
                let is_success = decoded::<u32>(answer) == 0;
                is_success.then_some((follower, Promise::Entry { entry: last, to_term: Some(term) }))
            }
            Asked::Write(_) => None,
        }
    }
}

/// The replica that an append is for. None: the request is a beat.
fn addressee(body: &[u8]) -> Option<ReplicaId> {
    (decoded::<u32>(body) == 0).then(|| decoded::<(u32, ReplicaId)>(body).1)
}

/// The value at the start of `bytes`.
fn decoded<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> T {
    postcard::from_bytes(bytes).expect("the wire format of requests has changed: adapt run/hub/replies.rs")
}
