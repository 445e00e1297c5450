//! Decodes the engine's messages for the network events of a recorded run.
//!
//! A frame can take several segments. Its last segment gets the description, and keeps it until it arrives or is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use engine::protocol::region::Taken;
use engine::protocol::{RaftVerb, Request, Response};
use engine::raft::{describe_request, describe_response};
use engine::rpc::{HEADER_BYTES, Peek, peek, peek_request, peek_response};
use engine::types::{NodeId, RegionId};

use super::Names;
use crate::net::{NetTrace, SimNet, TraceWhat};
use crate::trace::Trace;

/// Adds the events of `net` to `trace`. Only a recorded run decodes messages.
pub(crate) fn trace_network(net: &SimNet, trace: Trace, names: Names, host_name: fn(NodeId) -> String) {
    if !trace.is_heard() {
        return net.trace_into(trace, host_name);
    }
    let connections = Mutex::new(BTreeMap::<String, Connection>::new());
    net.on_trace(Some(Arc::new(move |event: &NetTrace<'_>| {
        let mut message = None;
        if !event.bytes.is_empty() {
            let mut connections = connections.lock().unwrap_or_else(PoisonError::into_inner);
            message = connections.entry(event.connection.to_string()).or_default().describe(event, &names);
        }
        event.add_to(&trace, host_name, message.as_deref());
    })));
}

#[derive(Default)]
struct Connection {
    /// The start of each sender's current frame.
    unfinished: BTreeMap<NodeId, Vec<u8>>,
    /// The sender, checksum and description of each segment in flight.
    in_flight: VecDeque<(NodeId, u32, String)>,
    /// The subject of each unanswered request, by its id.
    calls: BTreeMap<u64, (String, Option<RaftVerb>)>,
    /// It carries another protocol, such as Kafka's.
    is_foreign: bool,
}

impl Connection {
    fn describe(&mut self, event: &NetTrace<'_>, names: &Names) -> Option<String> {
        if self.is_foreign {
            return None;
        }
        let checksum = crc32fast::hash(event.bytes);
        if !matches!(event.what, TraceWhat::Sent(_)) {
            let at = self.in_flight.iter().position(|(from, sum, _)| (*from, *sum) == (event.from, checksum))?;
            return self.in_flight.remove(at).map(|(.., text)| text);
        }

        // The network ends a segment at the end of a frame.
        let frame = self.unfinished.entry(event.from).or_default();
        frame.extend_from_slice(event.bytes);
        let text = match peek(frame) {
            None => {
                self.is_foreign = frame.len() >= HEADER_BYTES;
                return None;
            }
            Some(header) if frame.len() < header.len => format!("part of {}", kind(header)),
            Some(header) => {
                let frame = std::mem::take(frame);
                let text =
                    if header.answer { self.response(header, &frame) } else { self.request(header, &frame, names) };
                text.unwrap_or_else(|| kind(header).to_string())
            }
        };
        self.in_flight.push_back((event.from, checksum, text.clone()));
        Some(text)
    }

    fn request(&mut self, header: Peek, frame: &[u8], names: &Names) -> Option<String> {
        let request = peek_request(frame)?;
        let kind = request.name();
        let region = region_of(&request).map(|region| format!(" {}", names.region(&region.to_string())));
        let mut subject = format!("{kind}{}", region.unwrap_or_default());
        let mut raft_verb = None;
        let fields = match &request {
            Request::Raft { to, verb, message } => {
                let (term, fields) = describe_request(*verb, message).ok()?;
                subject = format!("{kind} {} term={term}", names.region_of(*to).unwrap_or_else(|| to.to_string()));
                raft_verb = Some(*verb);
                format!(" {fields}")
            }

            _ => String::new(),
        };
        let text = format!("{subject} call={}{fields}", header.id);
        self.calls.insert(header.id, (subject, raft_verb));
        Some(text)
    }

    fn response(&mut self, header: Peek, frame: &[u8]) -> Option<String> {
        let (subject, verb) = self.calls.remove(&header.id).unwrap_or_else(|| (kind(header).to_string(), None));
        let result = match (peek_response(frame)?, verb) {
            (Ok(Response::Raft(message)), Some(verb)) => describe_response(verb, &message).ok()?,
            (Ok(Response::Scan(page)), _) => format!("rows={} sequence={}", page.rows, page.sequence),
            (Ok(Response::Taken(Taken::Deposed { .. })), _) => "fenced".to_string(),
            (Ok(Response::Taken(Taken::Failed { .. })), _) => "view failed".to_string(),
            (Ok(Response::Taken(Taken::Gone)), _) => "view gone".to_string(),
            (Ok(_), _) => "ok".to_string(),
            (Err(err), _) => format!("error={}", err.code()),
        };
        Some(format!("reply to {subject} call={} {result}", header.id))
    }
}

fn kind(header: Peek) -> &'static str {
    header.kind.map_or("handshake", |kind| kind.name())
}

/// The region that a request names.
pub(crate) fn region_of(request: &Request) -> Option<RegionId> {
    match request {
        Request::Region { region, .. } => Some(*region),
        Request::Status { region } | Request::Ticket { leader_of: region } => *region,
        Request::Ticketed { request, .. } => region_of(request),
        _ => None,
    }
}
