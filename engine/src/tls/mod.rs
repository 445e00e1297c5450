//! TLS over any [`Stream`](crate::net::Stream), by rustls.
//!
//! [`Identity`] and [`Roots`] are read from PEM files. An [`Acceptor`] is the server's side of a handshake, and a
//! [`Connector`] the client's. Callers set the deadlines. [`ClusterNet`] uses both for mutual TLS on the native port,
//! and [`Authority`] issues the certificates for it.
//!
//! Only the real server uses this module: a handshake draws entropy that a simulation cannot replay.

mod authority;
mod cluster;
mod handshake;
mod pem;
mod subject;

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

pub use authority::{Authority, Issued};
pub use cluster::ClusterNet;
pub use handshake::{Accepted, Acceptor, Connector, host_of};
pub use pem::{Identity, Roots, check_secret};
pub use subject::{Subject, hosts_in};

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it builds without cmake")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
