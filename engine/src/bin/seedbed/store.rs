//! A node's data folder: `seedbed init`, `join` and `bootstrap`, and the lock on the folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use engine::clock::OsClock;
use engine::disk::OsDisk;
use engine::error::{Error, Invalid, Result};
use engine::event::Events;
use engine::protocol::{RegionRequest, Request, Response};
use engine::server::{Node, NodeConfig, Seams};
use engine::types::RegionId;
use futures::future::join_all;

use crate::client::Client;
use crate::config::Config;
use crate::files::make_private_folder;

pub async fn init(config: &Config) -> Result<()> {
    let (node, data) = config.member()?;
    refuse_formed(&Client::new(config)?, &node).await?;
    make_private_folder(&data)?;
    let _lock = lock(&data)?;
    Node::init(&node, &OsDisk::new(data)).await
}

pub async fn join(config: &Config) -> Result<()> {
    let (node, data) = config.member()?;
    let seams = seams(config, &node, data.clone())?;
    make_private_folder(&data)?;
    let _lock = lock(&data)?;
    Node::join(&node, &seams, Duration::from_secs(30)).await
}

pub async fn bootstrap(config: &Config) -> Result<()> {
    let (node, _) = config.member()?;
    let request = RegionRequest::InitGroup { members: Node::meta_members(&node) }.to(RegionId::META);
    Client::new(config)?.call_node(node.node, request, Duration::from_secs(10)).await.map(drop)
}

pub fn seams(config: &Config, node: &NodeConfig, data: PathBuf) -> Result<Seams> {
    let (disk, net) = (Arc::new(OsDisk::new(data)), config.net()?);
    Ok(Seams { disk, net, clock: Arc::new(OsClock), events: Events::of(node.node) })
}

/// A node that has lost its store and begins as if there was no cluster yet would vote against what it has promised.
async fn refuse_formed(client: &Client, config: &NodeConfig) -> Result<()> {
    let others = config.nodes.keys().filter(|node| **node != config.node);
    let asked = others.map(|node| async move {
        let request = Request::Status { region: Some(RegionId::META) };
        match client.call_node(*node, request, Duration::from_secs(2)).await {
            Ok(Response::Status(replicas)) if replicas.iter().any(|replica| !replica.members.is_empty()) => {
                let message = format!(
                    "{node} already belongs to a cluster; use `seedbed join` for a new node or for one that has lost its store"
                );
                Err(Error::invalid(Invalid::Mismatch, message))
            }
            // Who runs and cannot tell yet is opening its store. Who does not run may be new as well.
            Err(err @ Error::Busy { .. }) => {
                let runs = client.call_node(*node, Request::Metrics, Duration::from_secs(2)).await.is_ok();
                if runs { Err(err) } else { Ok(()) }
            }
            // A node runs there and does not say whether it has a cluster.
            Err(err @ Error::Invalid { code: Invalid::PermissionDenied, .. }) => Err(err),
            _ => Ok(()),
        }
    });
    join_all(asked).await.into_iter().collect()
}

/// Two processes in one store would write over each other. The lock ends with the process, however that ends.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the lock is of the folder, not of a file in the store"
)]
pub fn lock(folder: &Path) -> Result<std::fs::File> {
    let opened = std::fs::File::open(folder).map_err(|err| match err.kind() {
        std::io::ErrorKind::NotFound => {
            let message = format!(
                "there is no folder {}: create it with `seedbed init` for a new cluster, or with `seedbed join` for a node that has lost its store",
                folder.display()
            );
            Error::invalid(Invalid::Mismatch, message)
        }
        _ => Error::io(&err, folder.display()),
    })?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(std::fs::TryLockError::WouldBlock) => {
            let message = format!("another process runs a node in {}; stop it first", folder.display());
            Err(Error::invalid(Invalid::Mismatch, message))
        }
        Err(std::fs::TryLockError::Error(err)) => Err(Error::io(&err, folder.display())),
    }
}
