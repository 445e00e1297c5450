//! A node whose log cannot be opened joins its cluster again, and is filled by the others.
//!
//! With the log its replicas have lost what they voted and acknowledged, so none of them may speak again: others take their place,
//! under new ids, as after the loss of a disk. The steps, and what a crash after each leaves:
//!
//! 1. each region that has a replica here shows by a ReadIndex that it has a leader and a majority without it. Nothing is changed;
//! 2. meta logs that the replicas of the node are lost, and says which ids are new. Crash: the damage is found again;
//! 3. the identity says so: older replicas are never opened again. Crash: the damage is found again;
//! 4. the segments of the log are moved to [`DAMAGED`], for people to look at. Crash: those that are left are damaged, or
//!    are opened and told to forget the old replicas.
//!
//! The files of an old replica stay until meta has made another one, and drops it.
//!
//! Not here: damage that costs no replica its vote (`repair`), or one of them only (`store::open`).

use std::time::Duration;

use super::identity::Identity;
use super::node::{NodeConfig, Seams};
use super::store::LOG;
use crate::disk::{Disk, parent};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::frontend::Frontend;
use crate::protocol::Request;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::types::{NodeId, ReplicaId};

/// The folder of segments that were given up, with a folder for each time. Nothing reads it.
const DAMAGED: &str = "damaged";

/// Of fewer members than these the others are no majority.
pub(super) const ENOUGH: usize = 3;

/// Gives up the replicas of a store that cannot be opened for `damage`; afterwards it can, as `identity` is then.
///
/// [`Error::Damaged`]: that would not help, or lose rows, and nothing was changed. After any other error it may be tried again.
pub(super) async fn rejoin(
    config: &NodeConfig,
    seams: &Seams,
    frontend: &Frontend,
    identity: &mut Identity,
    damage: Error,
) -> Result<()> {
    let Error::Damaged { file, message } = &damage else { return Err(damage) };
    if config.nodes.len() < ENOUGH || !(file == LOG || parent(file) == LOG) {
        return Err(damage);
    }
    let within = Duration::from_millis(config.options.statement_timeout_ms);
    let not_yet = |err: Error| Error::Busy {
        what: format!("{damage}; the other nodes cannot replace this node's replicas yet: {err}"),
    };
    if let Some(table) = needed_by(frontend, config.node, within).await.map_err(not_yet)? {
        let message = format!("{message}. The node cannot rejoin, because {table} has no majority without this node");
        return Err(Error::Damaged { file: file.clone(), message });
    }
    let first = announce(frontend, config.node, within).await.map_err(not_yet)?;
    identity.renew(seams.disk.as_ref(), first).await?;
    tracing::warn!(node = %config.node, %damage, "abandoned the replicas of this node: meta will rebuild them");
    seams.events.emit(|| Event::NodeRejoined { file: file.clone(), first });
    set_log_aside(seams.disk.as_ref(), first).await.map_err(|err| Error::io(&err, format!("move {LOG} to {DAMAGED}")))
}

/// Step 1. A table that cannot do without its replica on `node`; an error where one could, and does not just now.
async fn needed_by(frontend: &Frontend, node: NodeId, within: Duration) -> Result<Option<String>> {
    let tables = match frontend.ask_meta(MetaRequest::Tables, within).await? {
        MetaAnswer::Tables(tables) => tables,
        other => return Err(mismatch(other)),
    };
    for table in tables {
        for region in table.regions.iter().filter(|region| region.replicas.values().any(|at| *at == node)) {
            if region.replicas.len() < ENOUGH {
                return Ok(Some(table.name));
            }
            frontend.ask_leader(region, &Request::ReadIndex { region: region.id }, within).await?;
        }
    }
    Ok(None)
}

/// Step 2: tells meta that `node` begins without replicas. Answers the lowest id of those that it is going to get.
pub(super) async fn announce(frontend: &Frontend, node: NodeId, within: Duration) -> Result<ReplicaId> {
    let session = match frontend.ask_meta(MetaRequest::OpenSession, within).await? {
        MetaAnswer::Session(session) => session,
        other => return Err(mismatch(other)),
    };
    match frontend.ask_meta(MetaRequest::Join { node, request: (session, 1) }, within).await? {
        MetaAnswer::Joined(first) => Ok(first),
        other => Err(mismatch(other)),
    }
}

/// Step 4.
async fn set_log_aside(disk: &dyn Disk, first: ReplicaId) -> std::io::Result<()> {
    let aside = format!("{DAMAGED}/{}", first.0);
    disk.create_dir(&aside).await?;
    disk.sync_dir("").await?;
    disk.sync_dir(DAMAGED).await?;
    for name in disk.list(LOG).await? {
        disk.rename(&format!("{LOG}/{name}"), &format!("{aside}/{name}")).await?;
    }
    disk.sync_dir(&aside).await?;
    disk.sync_dir(LOG).await
}

fn mismatch(answer: MetaAnswer) -> Error {
    Error::Unknown { message: format!("unexpected answer from meta: {answer:?}") }
}
