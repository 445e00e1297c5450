//! The Kafka clusters that a node can reach, by name. Addresses and secrets stay in the node's configuration, out of
//! the catalog.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;

use crate::error::{Error, Invalid, Result};
use crate::net::Net;
use crate::tls::{Connector, Identity, Roots};

/// The brokers of a node's configuration, by name.
pub type Brokers = BTreeMap<String, Broker>;

/// How to reach one Kafka cluster.
#[derive(Clone)]
pub struct Broker {
    /// The network that reaches it.
    pub net: Arc<dyn Net>,
    /// Some of its brokers, as `host:port`. They name the others.
    pub addresses: Vec<String>,
    /// None: connections are not encrypted.
    pub tls: Option<Connector>,
    /// None: the client does not log in.
    pub sasl: Option<Credentials>,
}

/// A SASL login.
#[derive(Clone)]
pub struct Credentials {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The user.
    pub username: String,
    /// The password.
    pub password: String,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// RFC 4616. It sends the password itself.
    Plain,
    /// RFC 7677.
    ScramSha256,
    /// RFC 5802 with SHA-512.
    ScramSha512,
}

/// A table `[brokers.NAME]` of a node's configuration file. Paths are relative to that file.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerConfig {
    /// See [`Broker::addresses`].
    pub addresses: Vec<String>,
    /// Whether to use TLS. Default: only if `ca` or `cert` is given. SASL PLAIN without TLS needs an explicit `false`.
    pub tls: Option<bool>,
    /// The PEM file of the authorities that sign the brokers' certificates. Default: the system's.
    pub ca: Option<PathBuf>,
    /// The PEM file of the client's certificate, if the brokers ask for one.
    pub cert: Option<PathBuf>,
    /// The PEM file of that certificate's key.
    pub key: Option<PathBuf>,
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub sasl: Option<String>,
    /// The SASL user.
    pub username: Option<String>,
    /// The SASL password.
    pub password: Option<String>,
    /// A file that holds the SASL password.
    pub password_file: Option<PathBuf>,
}

impl BrokerConfig {
    /// Checks the table and loads the files that it names, relative to `folder`. `read` returns the text of the
    /// password's file.
    pub fn load(&self, net: Arc<dyn Net>, folder: &Path, read: impl FnOnce(&Path) -> Result<String>) -> Result<Broker> {
        if self.addresses.is_empty() {
            return Err(wrong("`addresses` is empty; list at least one broker as \"host:port\""));
        }
        if let Some(address) = self.addresses.iter().find(|address| !is_address(address)) {
            return Err(wrong(format!("{address:?} in `addresses` is not one \"host:port\"")));
        }
        let identity = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some(Identity::load(&folder.join(cert), &folder.join(key))?),
            (None, None) => None,
            _ => return Err(wrong("`cert` and `key` must be given together")),
        };
        let tls = match (self.tls, self.ca.is_some() || identity.is_some()) {
            (Some(false), true) => return Err(wrong("`ca` and `cert` cannot be used with `tls = false`")),
            (Some(false) | None, false) => None,
            _ => {
                let roots = self.ca.as_ref().map_or_else(Roots::system, |ca| Roots::load(&folder.join(ca)))?;
                Some(Connector::new(&roots, identity.as_ref())?)
            }
        };
        let sasl = self.credentials(|file| read(&folder.join(file)))?;
        let sends_password = sasl.as_ref().is_some_and(|login| login.mechanism == Mechanism::Plain);
        if sends_password && tls.is_none() && self.tls.is_none() {
            return Err(wrong(
                "SASL PLAIN without TLS would send the password unencrypted. Set `tls = true`, or use SCRAM. \
                 To send it anyway, set `tls = false`",
            ));
        }
        Ok(Broker { net, addresses: self.addresses.clone(), tls, sasl })
    }

    fn credentials(&self, read: impl FnOnce(&Path) -> Result<String>) -> Result<Option<Credentials>> {
        const MECHANISMS: &str = "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512";
        let Some(name) = &self.sasl else {
            let has_login = self.username.is_some() || self.password.is_some() || self.password_file.is_some();
            return if has_login { Err(wrong(format!("a login needs `sasl`: {MECHANISMS}"))) } else { Ok(None) };
        };
        let mechanism = [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512]
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(&name.replace('_', "-")))
            .ok_or_else(|| wrong(format!("sasl = {name:?}: must be {MECHANISMS}")))?;
        let username = self.username.clone().ok_or_else(|| wrong("`sasl` needs `username`"))?;
        let password = match (&self.password, &self.password_file) {
            (Some(password), None) => password.clone(),
            (None, Some(file)) => read(file)?.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_string(),
            _ => return Err(wrong("`sasl` needs either `password` or `password_file`")),
        };
        Ok(Some(Credentials { mechanism, username, password }))
    }
}

impl Mechanism {
    /// Its name in the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("addresses", &self.addresses).field("sasl", &self.sasl).finish_non_exhaustive()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerConfig").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

fn is_address(address: &str) -> bool {
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', ',', ' ']);
    address.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

fn wrong(message: impl Into<String>) -> Error {
    Error::invalid(Invalid::Option, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::OsNet;

    fn load(keys: &str) -> Result<Broker> {
        let config: BrokerConfig = toml::from_str(keys).unwrap();
        config.load(Arc::new(OsNet), Path::new("no-such-folder"), |_| Ok("\u{feff}se cret\r\n".into()))
    }

    #[test]
    fn a_login_is_loaded_and_never_printed() {
        let broker = load("addresses = ['[::1]:9092']\nsasl = 'scram_sha_512'\nusername = 'u'\npassword_file = 'p'");
        let broker = broker.unwrap();
        assert!(!format!("{broker:?}").contains("cret"));
        let login = broker.sasl.unwrap();
        assert_eq!((login.mechanism, login.password.as_str()), (Mechanism::ScramSha512, "se cret"));
    }

    #[test]
    fn plain_without_tls_must_be_asked_for() {
        let keys = "addresses = ['a:1']\nsasl = 'plain'\nusername = 'u'\npassword = 'p'";
        assert!(load(keys).unwrap_err().to_string().contains("unencrypted"));
        assert!(load(&format!("{keys}\ntls = false")).unwrap().tls.is_none());
    }

    #[test]
    fn each_mistake_is_named() {
        for (keys, cause) in [
            ("addresses = []", "is empty"),
            ("addresses = ['kafka']", "not one \"host:port\""),
            ("addresses = ['a:1,b:2']", "not one \"host:port\""),
            ("addresses = ['SSL://a:1']", "not one \"host:port\""),
            ("addresses = ['a:1']\nca = 'ca.pem'", "ca.pem"),
            ("addresses = ['a:1']\nca = 'ca.pem'\ntls = false", "tls = false"),
            ("addresses = ['a:1']\ncert = 'c.pem'", "together"),
            ("addresses = ['a:1']\npassword = 'p'", "needs `sasl`"),
            ("addresses = ['a:1']\nsasl = 'GSSAPI'", "must be PLAIN"),
            ("addresses = ['a:1']\nsasl = 'PLAIN'\nusername = 'u'", "`password`"),
        ] {
            let err = load(keys).unwrap_err().to_string();
            assert!(err.contains(cause), "{keys}: {err}");
        }
    }
}
