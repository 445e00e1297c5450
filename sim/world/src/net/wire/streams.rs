//! The operations of a process on a connection: connect, read, write and close.

use std::io;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use seedbed_io::NodeId;

use super::faults::between;
use super::{At, Connection, End, EndId, EndState, Payload, Prepared, Way, Wire, no_host, parse};
use crate::net::{Frame, FrameFate, Framing, Header};

impl Wire {
    /// Sends the first SYN of a connection.
    pub(in crate::net) fn connect(&mut self, node: NodeId, life: u64, addr: &str, now: At) -> io::Result<EndId> {
        let (to, port) = parse(addr)?;
        if !self.hosts.contains_key(&to) {
            return Err(no_host(to));
        }
        let link = self.link(node, to);
        link.connections += 1;
        let name = format!("{node}-{to}/conn{}", link.connections);
        let ends = [End::new(node, life), End::new(to, 0)];
        self.last_connection += 1;
        let connection = self.last_connection;
        let ways = <[Way; 2]>::default();
        self.connections.insert(connection, Connection { name, port, ends, ways, silent: false });
        self.effects.connections += 1;
        let dialer = EndId { connection, end: 0 };
        self.send(dialer, Payload::Syn, Duration::ZERO, now);
        Ok(dialer)
    }

    pub(in crate::net) fn poll_connected(&mut self, id: EndId, waker: &Waker) -> Poll<io::Result<()>> {
        let end = self.end(id);
        match (end.error, end.state) {
            (Some(error), _) => Poll::Ready(Err(error.into())),
            (None, EndState::Opening) => {
                end.reader = Some(waker.clone());
                Poll::Pending
            }
            (None, _) => Poll::Ready(Ok(())),
        }
    }

    /// The name of the connection, such as `n1-n3/conn4`.
    pub(in crate::net) fn name(&self, id: EndId) -> &str {
        &self.connection(id).name
    }

    /// Reads up to `room` bytes. Returns no bytes at the end of the stream.
    pub(in crate::net) fn poll_read(&mut self, id: EndId, room: usize, waker: &Waker) -> Poll<io::Result<Bytes>> {
        let short = self.config.short_reads;
        let connection = self.connections.get_mut(&id.connection).expect("a handle's connection exists");
        let Connection { name, ends, ways, .. } = connection;
        let end = &mut ends[id.end];
        let Some(first) = end.inbox.front_mut() else {
            return match (end.error, end.eof) {
                (Some(error), _) => Poll::Ready(Err(error.into())),
                (None, true) => Poll::Ready(Ok(Bytes::new())),
                (None, false) => {
                    end.reader = Some(waker.clone());
                    Poll::Pending
                }
            };
        };
        let mut len = first.len().min(room);
        end.reads += 1;
        if len > 1 && short > 0.0 && self.draws.chance(format_args!("link/{name}/{}/read{}", id.end, end.reads), short)
        {
            let most = len as u64;
            len = self.draws.range(format_args!("link/{name}/{}/read{}/bytes", id.end, end.reads), 1..most) as usize;
            self.effects.short_reads += 1;
        }
        let taken = first.split_to(len);
        if first.is_empty() {
            end.inbox.pop_front();
        }
        let (here, there) = (end.node, ends[1 - id.end].node);
        let way = &mut ways[1 - id.end];
        if between(&self.obstacles, &self.hosts, here, there).is_some() {
            way.read_unheard += len;
        } else {
            way.outstanding = way.outstanding.saturating_sub(len);
            self.woken.extend(ends[1 - id.end].writer.take());
        }
        Poll::Ready(Ok(taken))
    }

    /// Returns how many of `bytes` the next write accepts, and the frame whose header they complete.
    pub(in crate::net) fn prepare_write<F: Framing>(
        &mut self,
        id: EndId,
        bytes: &[u8],
        now: At,
        waker: &Waker,
    ) -> Poll<io::Result<Prepared<F::Kind>>> {
        let config = &self.config;
        let connection = self.connections.get_mut(&id.connection).expect("a handle's connection exists");
        let Connection { name, ends, ways, .. } = connection;
        let (from, to) = (ends[id.end].node, ends[1 - id.end].node);
        let (end, way) = (&mut ends[id.end], &mut ways[id.end]);
        if let Some(error) = end.error {
            return Poll::Ready(Err(error.into()));
        }
        if end.fin_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let space = config.buffer_bytes.saturating_sub(way.outstanding);
        if space == 0 && !bytes.is_empty() {
            end.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let mut len = bytes.len().min(space).min(config.segment_bytes);
        end.writes += 1;
        let (short, writes) = (config.short_writes, end.writes);
        if len > 1 && short > 0.0 && self.draws.chance(format_args!("link/{name}/{}/write{writes}", id.end), short) {
            let most = len as u64;
            len = self.draws.range(format_args!("link/{name}/{}/write{writes}/bytes", id.end), 1..most) as usize;
            self.effects.short_writes += 1;
        }
        let (bytes, seen) = way.frames.look::<F>(&bytes[..len]);
        let frame = seen.and_then(|seen| {
            let Header { kind, id: call, answer, len } = seen;
            let sent = false;
            Some(Frame { at: now, connection: id.connection, from, to, kind: kind?, id: call, answer, len, sent })
        });
        Poll::Ready(Ok(Prepared { bytes, frame }))
    }

    /// Sends what [`Wire::prepare_write`] prepared. Returns whether that completes a frame with the fate
    /// [`FrameFate::Tell`].
    pub(in crate::net) fn write<F: Framing>(
        &mut self,
        id: EndId,
        bytes: &[u8],
        frame: Option<Frame<F::Kind>>,
        fate: FrameFate,
        now: At,
    ) -> bool {
        let mut delay = Duration::ZERO;
        match fate {
            FrameFate::Deliver => {}
            FrameFate::Tell => {
                let way = self.way(id);
                way.tell_at = frame.map(|frame| way.end_of(frame));
            }
            FrameFate::Cut => {
                self.effects.bytes_dropped += bytes.len() as u64;
                self.cut(id.connection, now);
                return false;
            }
            FrameFate::Delay(by) => {
                self.effects.frames_delayed += 1;
                delay = by;
            }
            FrameFate::DeliverThenCut => {
                let way = self.way(id);
                way.cut_at = Some(frame.map_or(way.accepted + bytes.len() as u64, |frame| way.end_of(frame)));
            }
            FrameFate::Strand(by) => {
                self.effects.frames_late += 1;
                delay = by;
                let way = self.way(id);
                way.lost_at = Some(frame.map_or(way.accepted + bytes.len() as u64, |frame| way.end_of(frame)));
            }
        }
        let way = self.way(id);
        way.frames.advance::<F>(bytes);
        way.outstanding += bytes.len();
        way.accepted += bytes.len() as u64;
        let is_lost = way.lost_at.is_some_and(|at| way.accepted >= at);
        let accepted = way.accepted;
        let is_sent = way.tell_at.take_if(|at| accepted >= *at).is_some();
        self.send(id, Payload::Data(Bytes::copy_from_slice(bytes)), delay, now);
        if is_lost {
            self.strand(id, now);
        }
        is_sent
    }

    /// Fails the sender's end while its written bytes stay in flight.
    fn strand(&mut self, id: EndId, now: At) {
        self.end(id).fin_sent = true;
        self.send(id, Payload::Fin, Duration::ZERO, now);
        self.fail(id, io::ErrorKind::ConnectionReset);
    }

    /// Closes the sending direction.
    pub(in crate::net) fn shutdown(&mut self, id: EndId, now: At) -> io::Result<()> {
        let end = self.end(id);
        if let Some(error) = end.error {
            return Err(error.into());
        }
        if !std::mem::replace(&mut end.fin_sent, true) {
            self.send(id, Payload::Fin, Duration::ZERO, now);
        }
        Ok(())
    }

    /// Closes an end that its process has dropped.
    pub(in crate::net) fn close(&mut self, id: EndId, now: At) {
        let unread = !self.end(id).inbox.is_empty();
        self.abandon(id, if unread { Payload::Rst } else { Payload::Fin }, now);
    }

    /// Closes an end. The machine sends `last` to the peer, after all bytes written before.
    pub(super) fn abandon(&mut self, id: EndId, last: Payload, now: At) {
        let end = self.end(id);
        let before = std::mem::replace(&mut end.state, EndState::Gone);
        let told = end.error.is_some() || (end.fin_sent && matches!(last, Payload::Fin));
        let unread: usize = end.inbox.drain(..).map(|bytes| bytes.len()).sum();
        self.effects.bytes_dropped += unread as u64;
        // An end that is still opening sends nothing. Segments that arrive for it get RST.
        if before == EndState::Open && !told {
            self.end(id).fin_sent = true;
            self.send(id, last, Duration::ZERO, now);
        }
        self.collect(id.connection);
    }
}
