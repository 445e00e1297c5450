//! What the network reports: an event for each thing that it does, and counters.

use std::sync::Arc;
use std::time::Duration;

use seedbed_io::NodeId;
use serde::Serialize;

use crate::trace::Trace;

/// A network event.
#[derive(Clone, Copy, Debug)]
pub struct NetTrace<'a> {
    /// Virtual time.
    pub at: Duration,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The name of the connection: `n1-n3/conn4` is the fourth from n1 to n3.
    pub connection: &'a str,
    /// The kind of event.
    pub what: TraceWhat,
    /// The payload of a data segment, otherwise empty.
    pub bytes: &'a [u8],
}

/// The kind of a network event. The string names the segment: `syn`, `syn-ack`, `refuse`, `ack`, `data`, `fin` or
/// `rst`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceWhat {
    /// Handed to the network.
    Sent(&'static str),
    /// Arrived.
    Delivered(&'static str),
    /// Lost in flight, or arrived at a closed end.
    Dropped(&'static str),
    /// The connection was cut by a fault.
    Cut,
    /// The sender timed out.
    GivenUp,
    /// The obstacle with this number was placed. [`NetTrace::connection`] holds its kind.
    Obstructed(u64),
    /// The obstacle with this number was lifted.
    Freed(u64),
}

/// Receives every network event. It is called while the network is locked, so it must not call the network.
pub type TraceHook = Arc<dyn Fn(&NetTrace<'_>) + Send + Sync>;

impl NetTrace<'_> {
    /// Adds this event to `trace`. `host_name` names the target of an obstacle, and `message` describes the payload. Neither
    /// is part of the fingerprint.
    pub fn add_to(&self, trace: &Trace, host_name: fn(NodeId) -> String, message: Option<&str>) {
        let (kind, segment) = match self.what {
            TraceWhat::Sent(segment) => ("net.sent", segment),
            TraceWhat::Delivered(segment) => ("net.delivered", segment),
            TraceWhat::Dropped(segment) => ("net.dropped", segment),
            TraceWhat::Cut => ("net.cut", ""),
            TraceWhat::GivenUp => ("net.given_up", ""),
            TraceWhat::Obstructed(number) | TraceWhat::Freed(number) => {
                let begins = matches!(self.what, TraceWhat::Obstructed(_));
                let kind = if begins { "network.begins" } else { "network.ends" };
                let to = host_name(self.to);
                let text = format_args!("{number}>{to} {} to {to}", self.connection);
                return trace.event(self.at, self.from.0, kind, &number.to_le_bytes(), text);
            }
        };
        let (colon, message) = message.map_or(("", ""), |message| (": ", message));
        let text =
            format_args!("{} to {} {segment} {} bytes{colon}{message}", self.connection, self.to, self.bytes.len());
        trace.event(self.at, self.from.0, kind, self.bytes, text);
    }
}

/// Counters of traffic and faults. A fault whose counter is zero had no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Effects {
    /// Connection attempts.
    pub connections: u64,
    /// Connection attempts that found no listener.
    pub connections_refused: u64,
    /// Connections cut by a fault.
    pub connections_cut: u64,
    /// Ends that got RST because they sent to a closed end.
    pub resets: u64,
    /// Ends that timed out.
    pub given_up: u64,
    /// Segments held by an obstacle. A segment that is held twice counts twice.
    pub segments_held: u64,
    /// Segments for a machine without power.
    pub segments_unheard: u64,
    /// Segments that were lost and retransmitted.
    pub segments_lost: u64,
    /// Segments that took longer because of a slow link.
    pub segments_slowed: u64,
    /// Connections that one end has forgotten.
    pub half_open: u64,
    /// Frames that arrive after their sender has lost the connection.
    pub frames_late: u64,
    /// Frames that a hook has delayed.
    pub frames_delayed: u64,
    /// Bytes that reached the other end.
    pub bytes_delivered: u64,
    /// Bytes that were accepted and never read.
    pub bytes_dropped: u64,
    /// Writes that accepted only a part.
    pub short_writes: u64,
    /// Reads that returned only a part.
    pub short_reads: u64,
}
