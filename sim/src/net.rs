//! The simulated network of [`seedbed_world::net`], with the frames of Seedbed's RPC protocol.

#[cfg(test)]
mod rpc_tests;
pub mod tap;

use engine::protocol::Kind;
use engine::rpc::{HEADER_BYTES, Peek, peek};
use seedbed_world::net::{self as world, Framing, Header};
pub use seedbed_world::net::{
    Effects, FrameFate, NetConfig, NetTrace, Obstacle, Profile, Slowness, TraceHook, TraceWhat,
};

/// The network of one simulation.
pub type SimNet = world::SimNet<Rpc>;

/// A request or response whose header was just written.
pub type Frame = world::Frame<Kind>;

/// Decides the fate of each frame.
pub type FrameHook = world::FrameHook<Kind>;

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
