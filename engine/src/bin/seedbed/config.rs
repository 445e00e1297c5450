//! The configuration file of a node or of a client.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use engine::error::{Error, Invalid, Result};
use engine::options::Options;
use engine::server::NodeConfig;
use engine::types::NodeId;
use serde::Deserialize;

use crate::text;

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

/// A checked configuration. Its paths are relative to the working directory.
pub struct Config {
    pub path: PathBuf,
    pub cluster: String,
    /// The node that the file describes, if it is not a client's file.
    pub node: Option<NodeId>,
    pub nodes: BTreeMap<NodeId, String>,
    pub options: Options,
    pub tls: Option<TlsFiles>,
    data: Option<PathBuf>,
    listen: Option<String>,
}

impl Config {
    pub fn load(path: &Path) -> Result<Config> {
        let file: File = toml::from_str(&text::read(path)?).map_err(|err| wrong(path, err))?;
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

    /// An error that names the file.
    pub fn wrong(&self, message: impl Display) -> Error {
        wrong(&self.path, message)
    }
}

/// A path that the file `config` names: it is relative to that file.
pub fn beside(config: &Path, named: &Path) -> PathBuf {
    config.parent().unwrap_or(Path::new(".")).join(named)
}

fn wrong(path: &Path, message: impl Display) -> Error {
    Error::invalid(Invalid::Option, format!("{}: {message}", path.display()))
}
