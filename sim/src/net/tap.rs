//! Shows whole requests to a fault, so that it can keep a copy and deliver it later.
//!
//! The frame hook of the network sees only headers. A tap sits on the connections that a process opens. Without a watcher it passes
//! all bytes unchanged, and does not affect the run.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use engine::net::{Listener, Net, Stream};
use engine::protocol::{Kind, RegionKind};
use engine::rpc::{HEADER_BYTES, Peek, peek};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// A request with all that is needed to send it again.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// Its kind.
    pub kind: Kind,
    /// Its receiver.
    pub addr: Arc<str>,
    /// The handshake of its connection, which names the sender.
    hello: Bytes,
    frame: Bytes,
}

/// How far a request has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No byte of it has been sent.
    Unsent,
    /// Its answer has arrived, and the sender has not read it.
    Answered {
        /// The answer is not an error.
        is_ok: bool,
    },
}

/// Sees each request at each stage. It returns true to break the connection there. It runs in a task of the sender.
pub(crate) type Watcher = Arc<dyn Fn(&Request, Stage) -> bool + Send + Sync>;

/// Sees each batch of a fill before it is sent. It returns true to take the batch, which the sender does not notice.
pub(crate) type Interceptor = Arc<dyn Fn(&Request) -> bool + Send + Sync>;

/// The watchers of a simulation. Clones are the same tap.
#[derive(Clone, Default)]
pub(crate) struct Tap {
    watchers: Arc<Mutex<Vec<Watcher>>>,
    interceptor: Arc<Mutex<Option<Interceptor>>>,
}

impl Tap {
    /// `net`, with this tap on the connections that it opens.
    pub(crate) fn on(&self, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(TappedNet { net, tap: self.clone() })
    }

    /// Adds a watcher. It sees the requests that are sent from now on.
    pub(crate) fn watch(&self, watcher: Watcher) {
        self.watchers().push(watcher);
    }

    /// Sets the interceptor of batches.
    pub(crate) fn intercept_batches(&self, interceptor: Interceptor) {
        *self.interceptor() = Some(interceptor);
    }

    /// Drops all watchers, and the interceptor.
    pub(crate) fn clear(&self) {
        let watchers = std::mem::take(&mut *self.watchers());
        let interceptor = self.interceptor().take();
        drop((watchers, interceptor));
    }

    fn interceptor(&self) -> MutexGuard<'_, Option<Interceptor>> {
        self.interceptor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pass(&self, request: &Request, stage: Stage) -> io::Result<()> {
        let watchers = self.watchers().clone();
        match watchers.iter().any(|watcher| watcher(request, stage)) {
            true => Err(io::ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        }
    }

    fn watchers(&self) -> MutexGuard<'_, Vec<Watcher>> {
        self.watchers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Request {
    pub(crate) fn decode(&self) -> Option<engine::protocol::Request> {
        engine::rpc::peek_request(&self.frame)
    }

    /// Sends it on a new connection of `net`, in the name of its first sender. Returns when the receiver answers or hangs up.
    pub(crate) async fn deliver(&self, net: &dyn Net) -> io::Result<()> {
        let mut stream = net.connect(&self.addr).await?;
        stream.write_all(&self.hello).await?;
        stream.write_all(&self.frame).await?;
        // The request may have been handled whatever happens now.
        let _ = stream.read(&mut [0]).await;
        Ok(())
    }
}

struct TappedNet {
    net: Arc<dyn Net>,
    tap: Tap,
}

impl fmt::Debug for TappedNet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.net.fmt(f)
    }
}

#[async_trait]
impl Net for TappedNet {
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(addr).await
    }

    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(TappedStream {
            stream: self.net.connect(addr).await?,
            tap: self.tap.clone(),
            addr: addr.into(),
            hello: Bytes::new(),
            unwritten: 0,
            open: BTreeMap::new(),
            answers: Answers::default(),
        }))
    }
}

struct TappedStream {
    stream: Box<dyn Stream>,
    tap: Tap,
    addr: Arc<str>,
    hello: Bytes,
    /// The remaining bytes of the frame that is being written.
    unwritten: usize,
    /// The watched requests without an answer, by id.
    open: BTreeMap<u64, Request>,
    answers: Answers,
}

impl TappedStream {
    /// Notes the frame at the start of `bytes`, and returns whether it is intercepted. The engine's client hands over whole
    /// frames.
    fn begin_frame(&mut self, bytes: &[u8]) -> io::Result<bool> {
        let Some(Peek { kind, id, len, .. }) = peek(bytes).filter(|header| header.len <= bytes.len()) else {
            self.unwritten = usize::MAX;
            return Ok(false);
        };
        self.unwritten = len;
        let frame = || Bytes::copy_from_slice(&bytes[..len]);
        let Some(kind) = kind else {
            self.hello = frame();
            return Ok(false);
        };

        let interceptor = if matches!(kind, Kind::Region(RegionKind::Absorb) | Kind::Region(RegionKind::Retract)) {
            self.tap.interceptor().clone()
        } else {
            None
        };
        if interceptor.is_none() && self.tap.watchers().is_empty() {
            return Ok(false);
        }
        let request = Request { kind, addr: self.addr.clone(), hello: self.hello.clone(), frame: frame() };
        if interceptor.is_some_and(|takes| takes(&request)) {
            return Ok(true);
        }
        self.tap.pass(&request, Stage::Unsent)?;
        self.open.insert(id, request);
        Ok(false)
    }
}

impl AsyncWrite for TappedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.unwritten == 0 && !buf.is_empty() && self.begin_frame(buf)? {
            return Poll::Ready(Ok(std::mem::take(&mut self.unwritten)));
        }

        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);

        // The simulated network ends each write at the end of a frame.
        let written = ready!(polled)?;
        self.unwritten = self.unwritten.saturating_sub(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl AsyncRead for TappedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        for (id, is_ok) in self.answers.read(&buf.filled()[before..]) {
            let Some(request) = self.open.remove(&id) else { continue };
            if let Err(err) = self.tap.pass(&request, Stage::Answered { is_ok }) {
                buf.set_filled(before);
                return Poll::Ready(Err(err));
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Finds the answers in a byte stream.
#[derive(Default)]
struct Answers {
    /// What has arrived of the next header and of the first byte of its body.
    head: Vec<u8>,
    /// The bytes of the current answer that are still to come.
    unread: usize,
}

impl Answers {
    /// The answers that begin in `bytes`, the next of the stream: the id of each, and whether it is `Ok`.
    fn read(&mut self, mut bytes: &[u8]) -> Vec<(u64, bool)> {
        const HEAD: usize = HEADER_BYTES + 1;
        let mut found = Vec::new();
        while !bytes.is_empty() {
            let skipped = self.unread.min(bytes.len());
            self.unread -= skipped;
            bytes = &bytes[skipped..];
            let (head, rest) = bytes.split_at(bytes.len().min(HEAD - self.head.len()));
            self.head.extend_from_slice(head);
            bytes = rest;
            if self.head.len() == HEAD {
                let header = peek(&self.head);
                self.unread = header.map_or(usize::MAX, |header| header.len.saturating_sub(HEAD));
                // Postcard starts a `Result` with the number of its variant.
                let is_ok = self.head[HEADER_BYTES] == 0;
                found.extend(header.filter(|header| header.answer).map(|header| (header.id, is_ok)));
                self.head.clear();
            }
        }
        found
    }
}
