//! The section `[postgres]` of a node's configuration, and the port that it describes.

use std::path::PathBuf;

use engine::error::Result;
use engine::net::OsNet;
use engine::pg;
use engine::tls::{Acceptor, Identity, Roots};
use serde::Deserialize;

use crate::args::Security;
use crate::config::{Config, beside};
use crate::console;
use crate::serve::is_loopback;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Section {
    #[serde(default = "default_listen")]
    pub listen: String,
    /// It counts only with `--insecure`. Otherwise each client needs a password.
    auth: Option<pg::Auth>,
    /// The port's own certificate; default: the node's.
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    /// Clients must present a certificate of this authority, besides their password.
    client_ca: Option<PathBuf>,
}

fn default_listen() -> String {
    "127.0.0.1:5433".into()
}

/// None if the configuration has no such section.
pub async fn bind(config: &Config, security: Security) -> Result<Option<pg::Port>> {
    let Some(section) = &config.postgres else { return Ok(None) };
    let path = |named| beside(&config.path, named);
    let identity = match (&section.cert, &section.key, &config.tls) {
        (Some(cert), Some(key), _) => Some(Identity::load(&path(cert), &path(key))?),
        (None, None, Some(node)) => Some(Identity::load(&node.cert, &node.key)?),
        (None, None, None) => None,
        _ => return Err(config.wrong("[postgres] needs both `cert` and `key`, or neither")),
    };
    let clients = section.client_ca.as_ref().map(|ca| Roots::load(&path(ca))).transpose()?;
    if clients.is_some() && identity.is_none() {
        return Err(config.wrong("`client_ca` in [postgres] needs `cert` and `key`, or a section [tls]"));
    }
    let tls = identity.map(|identity| Acceptor::new(&identity, clients.as_ref())).transpose()?;
    let is_exposed = !is_loopback(&section.listen).await;
    let require_tls = tls.is_some() && (is_exposed || section.cert.is_some() || clients.is_some());
    let tls = tls.map(|acceptor| acceptor.with_alpn(b"postgresql").config());
    let auth = if security.insecure { section.auth.unwrap_or(pg::Auth::Auto) } else { pg::Auth::Password };
    let settings = pg::Config { listen: section.listen.clone(), auth, tls, require_tls };
    let port = pg::Port::bind(settings, &OsNet).await?;
    if is_exposed && !require_tls {
        console::warn(format!("the PostgreSQL port {} has no TLS: statements and rows are not encrypted", port.addr()));
    }
    Ok(Some(port))
}
