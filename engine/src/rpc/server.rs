//! Serves peers. One task for each connection reads, decodes and writes. Each request is handled in its own task.
//!
//! A connection has at most `rpc_window` requests whose answers are not yet written. At that limit the server reads one
//! more request and then stops reading, which applies backpressure. Answers are written in the order in which they
//! become ready.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::Handler;
use super::frame::{Broken, Frame, FrameReader, KEPT_BUFFER, Malformed, decode, encode};
use crate::error::{Error, Result};
use crate::event::Events;
use crate::net::{Listener, Stream};
use crate::options::Options;
use crate::protocol::{Kind, Request, Response};
use crate::types::NodeId;

/// Answers that are ready are written together, up to this size.
const WRITE_BYTES: usize = 64 << 10;

/// Accepts connections to this node of `cluster`, and answers their requests with `handler`. Dropping the future closes
/// every connection. Requests that are being handled then run to completion, and their answers are discarded.
pub async fn serve(
    cluster: &str,
    mut listener: Box<dyn Listener>,
    handler: Arc<dyn Handler>,
    options: Arc<Options>,
    events: Events,
) -> Infallible {
    let clients = Arc::new(Semaphore::new(CLIENTS));
    let mut connections: Vec<Connection> = Vec::new();
    let mut backoff = Duration::ZERO;
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                backoff = Duration::ZERO;
                connections.retain(|connection| !connection.0.is_finished());
                let session = Session {
                    cluster: cluster.to_owned(),
                    node: events.node(),
                    peer,
                    handler: handler.clone(),
                    clients: clients.clone(),
                    window: Arc::new(Semaphore::new(window(&options))),
                    options: options.clone(),
                };
                connections.push(Connection(tokio::spawn(session.run(stream))));
            }
            // The system lacks a resource such as file descriptors, or the peer disconnected before it was accepted.
            Err(err) => {
                backoff = (backoff * 2)
                    .max(Duration::from_millis(options.retry_min_ms))
                    .min(Duration::from_millis(options.retry_max_ms));
                tracing::warn!(node = events.node().0, %err, "cannot accept a connection");
                sleep(backoff).await;
            }
        }
    }
}

/// Maximum number of connections from clients. Each takes a file descriptor, and the log needs descriptors too.
const CLIENTS: usize = 1_000;

/// An idle connection without pending requests is closed after this time. Otherwise the connections of a peer that lost
/// power would stay forever. A live peer reconnects.
const SILENCE: Duration = Duration::from_secs(3_600);

/// A connection is closed when its peer reads no byte of its answers for this long. Otherwise they would stay in memory
/// forever.
const STUCK: Duration = Duration::from_secs(60);

fn window(options: &Options) -> usize {
    usize::try_from(options.rpc_window).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

/// The task of a connection. Dropping it aborts the task.
struct Connection(JoinHandle<()>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The state of one connection.
struct Session {
    cluster: String,
    node: NodeId,
    peer: String,
    handler: Arc<dyn Handler>,
    /// Limits the connections from clients.
    clients: Arc<Semaphore>,
    window: Arc<Semaphore>,
    options: Arc<Options>,
}

/// An encoded answer, and the slot in the window that it holds until it is written.
type Outgoing = (Frame, OwnedSemaphorePermit);

impl Session {
    async fn run(self, stream: Box<dyn Stream>) {
        let (read, write) = tokio::io::split(stream);
        let (answers, outgoing) = unbounded_channel();
        let ended = tokio::select! {
            biased;
            ended = self.write_answers(write, outgoing) => ended,
            ended = self.read_requests(read, answers) => ended,
        };
        let (node, peer) = (self.node.0, &self.peer);
        match ended {
            Ok(()) => tracing::debug!(node, peer, "the peer closed the connection"),
            Err(Broken::Io(err)) => tracing::debug!(node, peer, %err, "lost the connection"),
            Err(broken) => tracing::warn!(node, peer, %broken, "closed the connection"),
        }
    }

    async fn read_requests(
        &self,
        stream: impl AsyncRead + Unpin,
        answers: UnboundedSender<Outgoing>,
    ) -> Result<(), Broken> {
        let mut frames = FrameReader::new(stream, self.options.rpc_frame_bytes);
        let rpc_timeout = Duration::from_millis(self.options.rpc_timeout_ms);
        let from = match timeout(rpc_timeout, frames.next()).await {
            Ok(Ok(Some(Frame::Hello { cluster, node, to, .. }))) if (&cluster, to) == (&self.cluster, self.node) => {
                node
            }
            Ok(Ok(Some(Frame::Hello { cluster, node, to, lane }))) => {
                // The window is never closed.
                let Ok(place) = self.window.clone().acquire_owned().await else { return Ok(()) };
                let hello = Frame::Hello { cluster: self.cluster.clone(), node: self.node, to: node, lane };
                let _ = answers.send((hello, place));
                // Discard the peer's requests. It disconnects when it has read the reply.
                let _ = timeout(rpc_timeout, async { while let Ok(Some(_)) = frames.next().await {} }).await;
                return Err(Malformed::Protocol(format!(
                    "{node} of cluster {cluster:?} expected {to} of that cluster at this address"
                ))
                .into());
            }
            Ok(Ok(Some(frame))) => return Err(Malformed::unexpected(&frame, "a handshake").into()),
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(broken)) => return Err(broken),
            Err(_) => return Err(Broken::Io(std::io::ErrorKind::TimedOut.into())),
        };
        let _place = match from == NodeId::default() {
            false => None,
            true => match self.clients.clone().try_acquire_owned() {
                Ok(place) => Some(place),
                Err(_) => {
                    return Err(
                        Malformed::Protocol(format!("the limit of {CLIENTS} client connections is reached")).into()
                    );
                }
            },
        };
        // In a `FuturesUnordered` the timer is polled only when it is due. Each poll of a simulated timer registers
        // another timer, and they accumulate.
        let mut look = FuturesUnordered::from_iter([sleep(SILENCE)]);
        let mut is_silent = true;
        loop {
            let next = {
                let mut next = pin!(frames.next());
                loop {
                    tokio::select! {
                        biased;
                        next = &mut next => break next?,
                        Some(()) = look.next() => {
                            if is_silent && self.window.available_permits() == window(&self.options) {
                                return Ok(());
                            }
                            is_silent = true;
                            look.push(sleep(SILENCE));
                        }
                    }
                }
            };
            let Some(frame) = next else { return Ok(()) };
            is_silent = false;
            let Frame::Request { kind, id, within, body } = frame else {
                return Err(Malformed::unexpected(&frame, "a request").into());
            };
            let request: Request = decode(&body)?;
            if request.kind() != kind {
                let (said, is) = (kind.name(), request.kind().name());
                return Err(Malformed::Protocol(format!("a frame of kind {said} has a request of kind {is}")).into());
            }
            let deadline = Instant::now() + within;
            // The window is never closed.
            let Ok(place) = self.window.clone().acquire_owned().await else { return Ok(()) };
            let work = Work { handler: self.handler.clone(), from, kind, id, request, deadline };
            tokio::spawn(work.run(self.options.rpc_frame_bytes, answers.clone(), place));
        }
    }

    async fn write_answers(
        &self,
        mut stream: impl AsyncWrite + Unpin,
        mut outgoing: UnboundedReceiver<Outgoing>,
    ) -> Result<(), Broken> {
        let mut buffer = BytesMut::new();
        let mut places = Vec::new();
        while let Some((frame, place)) = outgoing.recv().await {
            frame.put(&mut buffer);
            places.push(place);
            while buffer.len() < WRITE_BYTES {
                let Ok((frame, place)) = outgoing.try_recv() else { break };
                frame.put(&mut buffer);
                places.push(place);
            }
            let written = buffer.len();
            while !buffer.is_empty() {
                match timeout(STUCK, stream.write_buf(&mut buffer)).await {
                    Ok(Ok(0)) => return Err(Broken::Io(std::io::ErrorKind::WriteZero.into())),
                    Ok(written) => drop(written?),
                    Err(_) => return Err(Broken::Io(std::io::ErrorKind::TimedOut.into())),
                }
            }
            stream.flush().await?;
            places.clear();
            if written > KEPT_BUFFER {
                buffer = BytesMut::new();
            }
        }
        Ok(())
    }
}

/// A request that has a slot in the window.
struct Work {
    handler: Arc<dyn Handler>,
    from: NodeId,
    kind: Kind,
    id: u64,
    request: Request,
    deadline: Instant,
}

impl Work {
    async fn run(self, limit: u64, answers: UnboundedSender<Outgoing>, place: OwnedSemaphorePermit) {
        let within = self.deadline.saturating_duration_since(Instant::now());
        let answer: Result<Response> = if within.is_zero() {
            // The caller has timed out. Running the request now would only surprise it.
            Err(Error::Deadline { waiting_for: "the peer to start the request".into() })
        } else {
            self.handler.handle(self.from, self.request, within).await
        };
        let body = encode(&answer, limit).or_else(|err| encode(&Err::<Response, _>(err), limit));
        // An error always fits, even with the smallest valid `rpc_frame_bytes`.
        let Ok(body) = body else { return };
        // If the connection is lost, the answer is discarded.
        let _ = answers.send((Frame::Answer { kind: self.kind, id: self.id, body }, place));
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Wake};

    use super::*;
    use crate::rpc::Lane;

    struct Nobody;

    #[async_trait::async_trait]
    impl Handler for Nobody {
        async fn handle(&self, _: NodeId, _: Request, _: Duration) -> Result<Response> {
            Err(Error::Stopped)
        }
    }

    fn session() -> Session {
        let options = Arc::new(Options::default());
        Session {
            cluster: "of a long name".to_string(),
            node: NodeId(1),
            peer: "a peer".to_string(),
            handler: Arc::new(Nobody),
            clients: Arc::new(Semaphore::new(1)),
            window: Arc::new(Semaphore::new(window(&options))),
            options,
        }
    }

    fn hello(to: &Session) -> Frame {
        Frame::Hello { cluster: to.cluster.clone(), node: NodeId(2), to: to.node, lane: Lane::Raft }
    }

    #[tokio::test]
    async fn a_peer_that_reads_no_answers_is_given_up() {
        let session = session();
        let place = session.window.clone().acquire_owned().await.unwrap();
        let (answers, outgoing) = unbounded_channel();
        assert!(answers.send((hello(&session), place)).is_ok());
        let (ours, _theirs) = tokio::io::duplex(8);
        let ended = timeout(STUCK * 2, session.write_answers(ours, outgoing)).await.expect("it does not wait for ever");
        assert!(matches!(ended, Err(Broken::Io(err)) if err.kind() == std::io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn a_silent_connection_is_closed_by_one_timer_however_often_it_is_polled() {
        /// Each waker of the connection's task holds a reference to it.
        struct Held;
        impl Wake for Held {
            fn wake(self: Arc<Self>) {}
        }

        let session = session();
        let (ours, mut theirs) = tokio::io::duplex(1_024);
        let mut bytes = BytesMut::new();
        hello(&session).put(&mut bytes);
        theirs.write_all(&bytes).await.unwrap();
        let mut reading = pin!(session.read_requests(ours, unbounded_channel().0));

        let (started, held) = (Instant::now(), Arc::new(Held));
        for _ in 0..1_000 {
            assert!(reading.as_mut().poll(&mut Context::from_waker(&held.clone().into())).is_pending());
        }
        assert!(Arc::strong_count(&held) < 10, "{} want to wake it", Arc::strong_count(&held));
        assert!(matches!(timeout(SILENCE * 3, reading).await, Ok(Ok(()))));
        assert!(started.elapsed() >= SILENCE);
    }
}
