//! The simulated network behind [`seedbed_io::net::Net`]: TCP-like byte streams over links with latency and bandwidth.
//!
//! A simulation has one [`SimNet`]. A process gets its handle from [`SimNet::boot`]. The handle, its listeners and its
//! streams die with the process. Hosts, including those of clients, are named `n1`, `n2` and so on.
//!
//! The draws for a segment are named after it (`link/n1-n3/conn4/out/segment9`), so an extra connection or a removed
//! fault changes no other draw.
//!
//! | fault | what a process sees |
//! |---|---|
//! | [`crash`](SimNet::crash) | peers get FIN or RST, and new connections are refused |
//! | [`power_loss`](SimNet::power_loss) | silence, and connecting hangs; after the restart the first segment gets RST |
//! | [`partition`](SimNet::partition), [`partition_one_way`](SimNet::partition_one_way), [`isolate`](SimNet::isolate) | bytes are held, and retransmitted within a second after healing; the sender times out after 15 s |
//! | [`clog`](SimNet::clog) | bytes are held, and arrive in one burst |
//! | [`set_link`](SimNet::set_link), [`slow`](SimNet::slow) | a slow, narrow or lossy link; a lost packet arrives late |
//! | [`cut`](SimNet::cut) | both ends are reset |
//! | [`half_open`](SimNet::half_open) | one end loses the connection, and the other gets RST when it sends |
//! | [`forget`](SimNet::forget) | the same without RST: the sender times out |
//! | [`on_frame`](SimNet::on_frame) | a chosen frame is late, lost, or the last one of its connection |
//!
//! Bytes written before a connection was closed still arrive, possibly after bytes sent on a newer connection.

mod events;
mod frames;
mod wire;

#[cfg(test)]
mod tests;

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use madsim::time::TimeHandle;
use seedbed_io::NodeId;
use seedbed_io::net::{Listener, Net, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub use self::events::{Effects, NetTrace, TraceHook, TraceWhat};
pub use self::frames::{Frame, FrameFate, FrameHook, Framing, Header, Unframed};
use self::wire::{EndId, ObstacleKind, Wire};
use crate::draw::Draws;
use crate::trace::Trace;

/// The network without faults.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NetConfig {
    /// The default profile of all links.
    pub link: Profile,
    /// The unread bytes that one direction of a connection holds before writes block.
    pub buffer_bytes: usize,
    /// A write accepts no more than this.
    pub segment_bytes: usize,
    /// Probability that a write accepts only a part.
    pub short_writes: f64,
    /// Probability that a read returns only a part.
    pub short_reads: f64,
    /// A sender times out after this long without an acknowledgement.
    pub give_up: Duration,
    /// The longest time from the end of a partition until the held segments are retransmitted.
    pub retransmit_max: Duration,
}

/// How one direction between two hosts behaves.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Profile {
    /// The shortest latency of a segment.
    pub latency_min: Duration,
    /// The longest latency of a segment, excluding queueing.
    pub latency_max: Duration,
    /// The bandwidth, shared by all connections of the link.
    pub bytes_per_second: u64,
    /// Probability that a segment is lost, and retransmitted 200 to 1,000 ms later.
    pub loss: f64,
}

impl Default for Profile {
    /// Two racks of one data centre, 1 Gbit/s.
    fn default() -> Self {
        Profile {
            latency_min: Duration::from_millis(1),
            latency_max: Duration::from_millis(5),
            bytes_per_second: 125_000_000,
            loss: 0.0,
        }
    }
}

impl Default for NetConfig {
    fn default() -> Self {
        NetConfig {
            link: Profile::default(),
            buffer_bytes: 256 << 10,
            segment_bytes: 64 << 10,
            short_writes: 0.05,
            short_reads: 0.05,
            give_up: Duration::from_secs(15),
            retransmit_max: Duration::from_secs(1),
        }
    }
}

/// How much worse than its profile a link is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slowness {
    /// The extra latency of each segment.
    pub latency: Duration,
    /// A lower bandwidth, shared by all connections of the link. `None` keeps that of the profile.
    pub bytes_per_second: Option<u64>,
    /// The percentage of segments that are lost, and retransmitted 200 to 1,000 ms later.
    pub loss_percent: u32,
}

/// Identifies a partition, a clog or a slow link, so that it can be lifted individually.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "without it only `calm` lifts the obstacle"]
pub struct Obstacle(u64);

/// The network of one simulation, whose frames `F` parses. Clones are the same network.
#[derive(Clone)]
pub struct SimNet<F: Framing = Unframed> {
    shared: Arc<Shared<F>>,
}

impl<F: Framing> SimNet<F> {
    /// A network without hosts. It spawns its delivery task on the caller's madsim node, which must never be killed.
    pub fn new(draws: Draws, config: NetConfig) -> Self {
        let shared = Arc::new(Shared {
            wire: Mutex::new(Wire::new(draws, config)),
            hook: Mutex::default(),
            time: TimeHandle::current(),
        });
        tokio::spawn(pump(Arc::downgrade(&shared)));
        SimNet { shared }
    }

    /// Starts the process of `node`, powering the machine on if needed. A process that still runs there is crashed
    /// first.
    pub fn boot(&self, node: NodeId) -> Arc<dyn Net> {
        let life = self.shared.with(|wire, now| wire.boot(node, now));
        Arc::new(SimNode { shared: self.shared.clone(), node, life })
    }

    /// Ends the process of `node` while its machine stays up. Kill the node's tasks first.
    pub fn crash(&self, node: NodeId) {
        self.shared.with(|wire, now| wire.crash(node, now));
    }

    /// Cuts the power of `node`. Kill the node's tasks first.
    pub fn power_loss(&self, node: NodeId) {
        self.shared.with(|wire, now| wire.power_loss(node, now));
    }

    /// Blocks all traffic between `a` and `b`.
    pub fn partition(&self, a: &[NodeId], b: &[NodeId]) -> Obstacle {
        let ways = pairs(a, b).chain(pairs(b, a)).collect();
        self.obstruct(ObstacleKind::Partition, ways)
    }

    /// Blocks traffic from `from` to `to`. The reverse direction delivers, but gets no acknowledgements.
    pub fn partition_one_way(&self, from: &[NodeId], to: &[NodeId]) -> Obstacle {
        self.obstruct(ObstacleKind::Partition, pairs(from, to).collect())
    }

    /// Blocks all traffic between `node` and every other host that exists now.
    pub fn isolate(&self, node: NodeId) -> Obstacle {
        let mut others = self.shared.with(|wire, _| wire.hosts());
        others.retain(|other| *other != node);
        self.partition(&[node], &others)
    }

    /// Holds traffic from `from` to `to`, and delivers it in a burst when the clog is lifted.
    pub fn clog(&self, from: &[NodeId], to: &[NodeId]) -> Obstacle {
        self.obstruct(ObstacleKind::Clog, pairs(from, to).collect())
    }

    /// Slows the links from `from` to `to` until the obstacle is lifted. If several overlap, the worst values apply.
    pub fn slow(&self, from: &[NodeId], to: &[NodeId], by: Slowness) -> Obstacle {
        self.obstruct(ObstacleKind::Slow(by), pairs(from, to).collect())
    }

    /// Lifts one obstacle. Returns the number of segments that it held or slowed, so 0 means that it had no effect.
    pub fn lift(&self, obstacle: Obstacle) -> u64 {
        self.shared.with(|wire, now| wire.lift(obstacle.0, now))
    }

    /// The number of segments that the obstacle has held or slowed so far.
    pub fn held(&self, obstacle: &Obstacle) -> u64 {
        self.shared.with(|wire, _| wire.held(obstacle.0))
    }

    /// Lifts every obstacle, restores the usual profile of every link, and removes the frame hook.
    pub fn calm(&self) {
        self.on_frame(None);
        self.shared.with(|wire, now| {
            wire.lift_all(now);
            wire.reset_links();
        });
    }

    /// Sets the profile of the direction from `from` to `to`.
    pub fn set_link(&self, from: NodeId, to: NodeId, profile: Profile) {
        self.shared.with(|wire, _| wire.set_link(from, to, profile));
    }

    /// As [`SimNet::set_link`], for a property of the network and not a fault: [`SimNet::calm`] restores this profile.
    pub fn set_usual_link(&self, from: NodeId, to: NodeId, profile: Profile) {
        self.shared.with(|wire, _| wire.set_usual_link(from, to, profile));
    }

    /// How the direction from `from` to `to` behaves now. `None`: a partition or a clog blocks it.
    pub fn effective_link(&self, from: NodeId, to: NodeId) -> Option<Profile> {
        self.shared.with(|wire, _| wire.effective_link(from, to))
    }

    /// The directions that an obstacle blocks or slows now, each as its sender and its receiver. The queue of a narrow
    /// link outlasts its obstacle.
    pub fn obstructed(&self) -> Vec<(NodeId, NodeId)> {
        // This delivers nothing that is due, so a call does not change the schedule.
        self.shared.wire.lock().unwrap_or_else(PoisonError::into_inner).obstructed(self.shared.time.elapsed())
    }

    /// Resets every connection between two hosts, and returns their number. Bytes in flight are lost.
    pub fn cut(&self, a: NodeId, b: NodeId) -> u64 {
        self.shared.with(|wire, now| wire.cut_all(a, b, now))
    }

    /// Makes `forgetful` lose every connection to `other`, which is not notified. Returns the number of connections.
    pub fn half_open(&self, forgetful: NodeId, other: NodeId) -> u64 {
        self.shared.with(|wire, now| wire.half_open(forgetful, other, false, now))
    }

    /// Like [`SimNet::half_open`], but `other` gets no RST when it sends, and times out. A firewall that lost its state
    /// has this effect.
    pub fn forget(&self, forgetful: NodeId, other: NodeId) -> u64 {
        self.shared.with(|wire, now| wire.half_open(forgetful, other, true, now))
    }

    /// Sets the hook that decides the fate of each frame.
    pub fn on_frame(&self, hook: Option<FrameHook<F::Kind>>) {
        *self.shared.hook.lock().unwrap_or_else(PoisonError::into_inner) = hook;
    }

    /// Sets the hook that receives every network event.
    pub fn on_trace(&self, hook: Option<TraceHook>) {
        self.shared.with(|wire, _| wire.set_trace(hook));
    }

    /// Adds all network events to `trace` from now on, replacing the hook of [`SimNet::on_trace`]. `host_name` names the target of an
    /// obstacle in the event's text, which is not part of the fingerprint.
    pub fn trace_into(&self, trace: Trace, host_name: fn(NodeId) -> String) {
        self.on_trace(Some(Arc::new(move |event| event.add_to(&trace, host_name, None))));
    }

    /// The counters of traffic and faults.
    pub fn effects(&self) -> Effects {
        self.shared.with(|wire, _| wire.effects())
    }

    /// The number of connections with an open end or with segments in flight.
    pub fn connections(&self) -> usize {
        self.shared.with(|wire, _| wire.connections())
    }

    fn obstruct(&self, kind: ObstacleKind, ways: Vec<(NodeId, NodeId)>) -> Obstacle {
        Obstacle(self.shared.with(|wire, now| wire.obstruct(kind, ways, now)))
    }
}

impl<F: Framing> fmt::Debug for SimNet<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimNet").finish_non_exhaustive()
    }
}

fn pairs<'a>(from: &'a [NodeId], to: &'a [NodeId]) -> impl Iterator<Item = (NodeId, NodeId)> + 'a {
    from.iter().flat_map(move |from| to.iter().map(move |to| (*from, *to)))
}

struct Shared<F: Framing> {
    wire: Mutex<Wire>,
    hook: Mutex<Option<FrameHook<F::Kind>>>,
    time: TimeHandle,
}

impl<F: Framing> Shared<F> {
    /// Advances the wire to the present, runs `act`, and wakes the affected tasks.
    fn with<R>(&self, act: impl FnOnce(&mut Wire, Duration) -> R) -> R {
        let now = self.time.elapsed();
        let mut wire = self.wire.lock().unwrap_or_else(PoisonError::into_inner);
        // Earlier deliveries come first, even if the delivery task has not run yet.
        wire.settle(now);
        let result = act(&mut wire, now);
        wire.settle(now);
        let woken = wire.woken();
        drop(wire);
        woken.into_iter().for_each(Waker::wake);
        result
    }

    fn hook(&self) -> Option<FrameHook<F::Kind>> {
        self.hook.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The delivery task. It sleeps until the next agenda entry is due.
///
/// A new madsim `Sleep` lasts at least 1 ms, but a reset one does not. This task therefore reuses one.
async fn pump<F: Framing>(shared: Weak<Shared<F>>) {
    let mut sleep = Box::pin(tokio::time::sleep(Duration::ZERO));
    poll_fn(|cx| {
        loop {
            let Some(shared) = shared.upgrade() else { return Poll::Ready(()) };
            let Some(due) = shared.with(|wire, _| wire.arm(cx.waker())) else { return Poll::Pending };
            let left = due.saturating_sub(shared.time.elapsed());
            sleep.as_mut().reset(shared.time.now_instant() + left);
            ready!(Future::poll(sleep.as_mut(), cx));
        }
    })
    .await;
}

/// The network handle of one process.
#[derive(Clone)]
struct SimNode<F: Framing> {
    shared: Arc<Shared<F>>,
    node: NodeId,
    life: u64,
}

impl<F: Framing> SimNode<F> {
    /// Runs `act` if the process is alive. The futures of a dead process are dropped late, and their destructors may
    /// call this.
    fn with<R>(&self, act: impl FnOnce(&mut Wire, Duration) -> R) -> io::Result<R> {
        let alive = |wire: &Wire| wire.lives(self.node, self.life);
        let acted = self.shared.with(|wire, now| alive(wire).then(|| act(wire, now)));
        acted.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, format!("{} is dead", self.node)))
    }
}

impl<F: Framing> fmt::Debug for SimNode<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimNode").field("node", &self.node).field("life", &self.life).finish()
    }
}

#[async_trait]
impl<F: Framing> Net for SimNode<F> {
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let port = self.with(|wire, _| wire.listen(self.node, addr))??;
        Ok(Box::new(SimListener { node: self.clone(), port }))
    }

    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        let end = self.with(|wire, now| wire.connect(self.node, self.life, addr, now))??;
        // From here on, the connection is closed if the caller is dropped.
        let stream = SimStream { node: self.clone(), end, watched: None };
        poll_fn(|cx| match self.with(|wire, _| wire.poll_connected(end, cx.waker())) {
            Ok(poll) => poll,
            Err(err) => Poll::Ready(Err(err)),
        })
        .await?;
        Ok(Box::new(stream))
    }
}

/// Accepts until dropped.
#[derive(Debug)]
struct SimListener<F: Framing> {
    node: SimNode<F>,
    port: u16,
}

#[async_trait]
impl<F: Framing> Listener for SimListener<F> {
    async fn accept(&mut self) -> io::Result<(Box<dyn Stream>, String)> {
        let SimListener { node, port } = self;
        let accepted = poll_fn(|cx| {
            let accept = |wire: &mut Wire| {
                let end = ready!(wire.poll_accept(node.node, *port, cx.waker()))?;
                Poll::Ready(Ok((end, wire.name(end).to_owned())))
            };
            node.with(|wire, _| accept(wire)).unwrap_or_else(|err| Poll::Ready(Err(err)))
        });
        let (end, name) = accepted.await?;
        Ok((Box::new(SimStream { node: node.clone(), end, watched: None }), name))
    }

    fn addr(&self) -> String {
        format!("{}:{}", self.node.node, self.port)
    }
}

impl<F: Framing> Drop for SimListener<F> {
    fn drop(&mut self) {
        // A dead process has closed it already.
        let _ = self.node.with(|wire, now| wire.unlisten(self.node.node, self.port, now));
    }
}

/// One end of a connection.
#[derive(Debug)]
struct SimStream<F: Framing> {
    node: SimNode<F>,
    end: EndId,
    /// The frame to show to the hook again when its last byte is written.
    watched: Option<Frame<F::Kind>>,
}

impl<F: Framing> AsyncRead for SimStream<F> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let read = self.node.with(|wire, _| wire.poll_read(self.end, buf.remaining(), cx.waker()))?;
        let bytes: Bytes = ready!(read)?;
        buf.put_slice(&bytes);
        Poll::Ready(Ok(()))
    }
}

impl<F: Framing> AsyncWrite for SimStream<F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let prepared = self.node.with(|wire, now| wire.prepare_write::<F>(self.end, buf, now, cx.waker()))?;
        let prepared = ready!(prepared)?;
        let fate = match (&prepared.frame, self.node.shared.hook()) {
            (Some(frame), Some(hook)) => hook(frame),
            _ => FrameFate::Deliver,
        };
        let bytes = &buf[..prepared.bytes];
        // If the hook ended this process, the write never returns.
        let Ok(is_sent) = self.node.with(|wire, now| wire.write::<F>(self.end, bytes, prepared.frame, fate, now))
        else {
            return Poll::Pending;
        };
        if fate == FrameFate::Tell {
            self.watched = prepared.frame;
        }
        let sent = self.watched.take_if(|_| is_sent).map(|frame| Frame { sent: true, ..frame });
        if let (Some(frame), Some(hook)) = (sent, self.node.shared.hook()) {
            hook(&frame);
            if self.node.with(|_, _| ()).is_err() {
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.node.with(|wire, now| wire.shutdown(self.end, now))?)
    }
}

impl<F: Framing> Drop for SimStream<F> {
    fn drop(&mut self) {
        // A dead process has closed it already.
        let _ = self.node.with(|wire, now| wire.close(self.end, now));
    }
}
