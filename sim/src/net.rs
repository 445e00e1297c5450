//! The simulated network of [`seedbed_world::net`], with the frames of Seedbed's RPC protocol.

#[cfg(test)]
mod rpc_tests;
pub(crate) mod tap;

use engine::protocol::Kind;
use engine::rpc::{HEADER_BYTES, Peek, peek};
pub use seedbed_world::net::NetConfig;
use seedbed_world::net::{self as world, Framing, Header};
pub(crate) use seedbed_world::net::{FrameFate, NetTrace, Obstacle, Profile, Slowness, TraceWhat};

/// The network of one simulation.
pub type SimNet = world::SimNet<Rpc>;

/// A request or response whose header was just written.
pub(crate) type Frame = world::Frame<Kind>;

/// Parses the frame headers of the engine's RPC protocol.
#[derive(Clone, Copy, Debug)]
pub struct Rpc;

impl Framing for Rpc {
    type Kind = Kind;
    const HEADER_BYTES: usize = HEADER_BYTES;

    fn parse(header: &[u8]) -> Option<Header<Kind>> {
        peek(header).map(|Peek { kind, id, answer, len }| Header { kind, id, answer, len })
    }
}
