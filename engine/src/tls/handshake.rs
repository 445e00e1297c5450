//! The two sides of a TLS handshake.

use std::fmt;
use std::io;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::ring::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Identity, Roots};
use crate::error::{Error, Invalid, Result};
use crate::net::Stream;

/// An encrypted connection.
pub struct Accepted {
    /// The plain text. What is written may stay in a buffer until it is flushed.
    pub stream: Box<dyn Stream>,
    /// The peer's verified certificate in DER, if it was asked for one.
    pub certificate: Option<Vec<u8>>,
}

/// The server's side. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor(Arc<ServerConfig>);

impl Acceptor {
    /// Presents `identity`. With `clients`, it refuses a client without a certificate from those authorities.
    pub fn new(identity: &Identity, clients: Option<&Roots>) -> Result<Acceptor> {
        let provider = Arc::new(default_provider());
        let builder = ServerConfig::builder_with_provider(provider.clone());
        let builder = builder.with_safe_default_protocol_versions().map_err(unsupported)?;
        let builder = match clients {
            None => builder.with_no_client_auth(),
            Some(roots) => builder.with_client_cert_verifier(
                WebPkiClientVerifier::builder_with_provider(roots.0.clone(), provider).build().map_err(unsupported)?,
            ),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.0.clone())));
        // Connections are long-lived, and a full handshake checks the certificate's expiry again.
        config.send_tls13_tickets = 0;
        Ok(Acceptor(Arc::new(config)))
    }

    /// Selects this application protocol (ALPN) if the client offers it.
    pub fn with_alpn(mut self, protocol: &[u8]) -> Acceptor {
        Arc::make_mut(&mut self.0).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    /// The settings, for a protocol that runs the handshake itself.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.clone()
    }

    /// Runs the handshake. Waits as long as the client is silent.
    pub async fn accept(&self, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        self.try_accept(stream).await.map_err(|(err, _)| err)
    }

    /// As `accept`, but a failure returns the connection too.
    pub(super) async fn try_accept(&self, stream: Box<dyn Stream>) -> Result<Accepted, (io::Error, Box<dyn Stream>)> {
        let stream = TlsAcceptor::from(self.0.clone()).accept(stream).into_fallible().await?;
        let certificate = leaf(stream.get_ref().1.peer_certificates());
        Ok(Accepted { stream: Box::new(stream), certificate })
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").finish_non_exhaustive()
    }
}

/// The client's side. Cheap to clone.
#[derive(Clone)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Trusts `roots`, and presents `identity` to a server that asks for a certificate.
    pub fn new(roots: &Roots, identity: Option<&Identity>) -> Result<Connector> {
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(unsupported)?;
        let builder = builder.with_root_certificates(roots.0.clone());
        Ok(Connector(Arc::new(match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.0.clone()))),
        })))
    }

    /// Runs the handshake, and checks that the server's certificate names the host of `addr` (`host:port`). Waits as
    /// long as the server is silent. What is written to the result may stay in a buffer until it is flushed.
    pub async fn connect(&self, addr: &str, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        Ok(self.connect_and_identify(addr, stream).await?.stream)
    }

    /// As `connect`, with the server's certificate.
    pub(super) async fn connect_and_identify(&self, addr: &str, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        let host = host_of(addr);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?} is neither a host name nor an IP address"))
        })?;
        let stream = TlsConnector::from(self.0.clone()).connect(name, stream).await?;
        let certificate = leaf(stream.get_ref().1.peer_certificates());
        Ok(Accepted { stream: Box::new(stream), certificate })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn leaf(chain: Option<&[CertificateDer<'_>]>) -> Option<Vec<u8>> {
    Some(chain?.first()?.to_vec())
}

fn unsupported(err: impl fmt::Display) -> Error {
    Error::invalid(Invalid::Option, format!("TLS cannot be set up: {err}"))
}
