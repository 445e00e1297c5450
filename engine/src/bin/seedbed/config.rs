//! The configuration file of a node or of a client.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::error::{Error, Invalid, Result};
use engine::kafka::{BrokerConfig, Brokers};
use engine::net::{Net, OsNet};
use engine::options::Options;
use engine::server::NodeConfig;
use engine::tls::{ClusterNet, Identity, Roots, check_secret};
use engine::types::NodeId;
use serde::Deserialize;

use crate::{http, postgres, text};

/// The file as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// The name of the cluster, the same in the configurations of all its nodes and of no other cluster.
    cluster: String,
    /// Number of the node, from 1. A client's file has none.
    node: Option<u64>,
    /// The folder of the node's store. A client's file has none.
    data: Option<PathBuf>,
    /// `host:port` of the native port; default: the node's own entry of `nodes`.
    listen: Option<String>,
    /// `host:port` of every node, by number.
    nodes: BTreeMap<String, String>,
    /// Tunables that differ from the defaults.
    #[serde(default)]
    options: Options,
    tls: Option<TlsFiles>,
    postgres: Option<postgres::Section>,
    http: Option<http::Section>,
    /// The Kafka clusters that sources can read, by name.
    #[serde(default)]
    brokers: BTreeMap<String, BrokerConfig>,
}

/// The section `[tls]`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The certificate of the cluster's authority.
    pub ca: PathBuf,
    /// The certificate of this node or user.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl TlsFiles {
    pub fn load(&self) -> Result<(Identity, Roots)> {
        Ok((Identity::load(&self.cert, &self.key)?, Roots::load(&self.ca)?))
    }
}

/// A checked configuration. Its paths are relative to the working directory.
pub struct Config {
    pub path: PathBuf,
    pub cluster: String,
    /// The node that the file describes, if it is not a client's file.
    pub node: Option<NodeId>,
    pub nodes: BTreeMap<NodeId, String>,
    pub options: Options,
    pub tls: Option<TlsFiles>,
    /// Its paths are relative to the file.
    pub postgres: Option<postgres::Section>,
    pub http: Option<http::Section>,
    brokers: BTreeMap<String, BrokerConfig>,
    data: Option<PathBuf>,
    listen: Option<String>,
}

impl Config {
    /// Reads a file. A folder of `seedbed start` stands for the file of its node 1.
    pub fn load(path: &Path) -> Result<Config> {
        let path = &if path.is_dir() { file_of(path, NodeId(1)) } else { path.to_owned() };
        let text = text::read(path)?;
        // The parser's own report quotes the line, which may hold a password.
        let file: File =
            toml::from_str(&text).map_err(|err| match err.span().and_then(|span| text.get(..span.start)) {
                Some(before) => wrong(path, format!("line {}: {}", before.matches('\n').count() + 1, err.message())),
                None => wrong(path, err.message()),
            })?;
        file.options.validate().map_err(|err| wrong(path, err))?;
        let mut nodes = BTreeMap::new();
        for (name, addr) in file.nodes {
            let Some(node) = name.parse().ok().filter(|node| *node > 0).map(NodeId) else {
                return Err(wrong(path, format!("nodes.{name}: a node id must be a number, starting at 1")));
            };
            if nodes.insert(node, addr).is_some() {
                return Err(wrong(path, format!("nodes.{name}: node {node} is listed twice")));
            }
        }
        let node = file.node.map(NodeId);
        if let Some(node) = node.filter(|node| !nodes.contains_key(node)) {
            return Err(wrong(path, format!("node {} is not listed in `nodes`", node.0)));
        }
        if nodes.is_empty() {
            return Err(wrong(path, "`nodes` is empty"));
        }
        Ok(Config {
            path: path.to_owned(),
            cluster: file.cluster,
            node,
            nodes,
            options: file.options,
            tls: file.tls.map(|TlsFiles { ca, cert, key }| TlsFiles {
                ca: beside(path, &ca),
                cert: beside(path, &cert),
                key: beside(path, &key),
            }),
            postgres: file.postgres,
            http: file.http,
            brokers: file.brokers,
            data: file.data.map(|data| beside(path, &data)),
            listen: file.listen,
        })
    }

    /// The node's settings and its data folder. Fails for a client's file.
    pub fn member(&self) -> Result<(NodeConfig, PathBuf)> {
        let missing = |key| self.wrong(format!("missing field `{key}`: this command needs the file of a node"));
        let node = self.node.ok_or_else(|| missing("node"))?;
        let data = self.data.clone().ok_or_else(|| missing("data"))?;
        let listen = self.listen.clone().unwrap_or_else(|| self.nodes[&node].clone());
        let (cluster, nodes, options) = (self.cluster.clone(), self.nodes.clone(), self.options.clone());
        Ok((NodeConfig { cluster, node, listen, nodes, options }, data))
    }

    /// The network, with mutual TLS within the cluster if the file has a section `[tls]`.
    pub fn net(&self) -> Result<Arc<dyn Net>> {
        let Some(tls) = &self.tls else { return Ok(Arc::new(OsNet)) };
        let (identity, roots) = tls.load()?;
        Ok(Arc::new(ClusterNet::new(Arc::new(OsNet), &identity, &roots)?))
    }

    /// The sections `[brokers.NAME]`, with the files that they name.
    pub fn brokers(&self) -> Result<Brokers> {
        if self.brokers.values().any(|broker| broker.password.is_some()) {
            check_secret(&self.path, "password")?;
        }
        let folder = beside(&self.path, Path::new(""));
        let read = |file: &Path| check_secret(file, "password").and_then(|()| text::read(file));
        let load = |(name, broker): (&String, &BrokerConfig)| match broker.load(Arc::new(OsNet), &folder, read) {
            Ok(broker) => Ok((name.clone(), broker)),
            Err(err) => Err(self.wrong(format!("brokers.{name}: {err}"))),
        };
        self.brokers.iter().map(load).collect()
    }

    /// An error that names the file.
    pub fn wrong(&self, message: impl Display) -> Error {
        wrong(&self.path, message)
    }
}

/// The configuration of `node` in a folder of `seedbed start`.
pub fn file_of(folder: &Path, node: NodeId) -> PathBuf {
    folder.join(format!("node{}.toml", node.0))
}

/// `text` as a TOML string.
pub fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// The section `[nodes]`.
pub fn nodes_section(nodes: &BTreeMap<NodeId, String>) -> String {
    nodes.iter().fold("[nodes]\n".to_string(), |text, (node, addr)| format!("{text}{} = {}\n", node.0, quoted(addr)))
}

/// The section `[tls]` for the files `NAME.crt` and `NAME.key` of `seedbed certs` in `folder`.
pub fn tls_section(folder: &Path, name: &str) -> String {
    let path = |file: &str| quoted(&folder.join(file).to_string_lossy());
    let (ca, cert, key) = (path("ca.crt"), path(&format!("{name}.crt")), path(&format!("{name}.key")));
    format!("[tls]\nca = {ca}\ncert = {cert}\nkey = {key}\n")
}

/// A path that the file `config` names: it is relative to that file.
pub fn beside(config: &Path, named: &Path) -> PathBuf {
    config.parent().unwrap_or(Path::new(".")).join(named)
}

fn wrong(path: &Path, message: impl Display) -> Error {
    Error::invalid(Invalid::Option, format!("{}: {message}", path.display()))
}
