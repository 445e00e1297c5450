//! TLS over any [`Stream`](crate::net::Stream), by rustls.
//!
//! [`Identity`] and [`Roots`] are read from PEM files. An [`Acceptor`] is the server's side of a handshake, and a
//! [`Connector`] the client's. Callers set the deadlines.
//!
//! Only the real server uses this module: a handshake draws entropy that a simulation cannot replay.

mod handshake;
mod pem;

pub use handshake::{Accepted, Acceptor, Connector, host_of};
pub use pem::{Identity, Roots};
