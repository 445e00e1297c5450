//! A node whose log cannot be opened joins its cluster again, and its peers rebuild its replicas.
//!
//! The log held the replicas' votes and acknowledged entries, so those replicas must never run again. Replicas with new
//! ids replace them, as after the loss of a disk:
//!
//! 1. Each region with a replica here proves by a ReadIndex that it has a leader and a majority without it.
//! 2. The node stops vouching as a founder. Meta logs that its replicas are lost, and returns the first new id.
//! 3. The identity stores that id, so older replicas are never opened again.
//! 4. The log's segments move to [`DAMAGED`], where an operator can inspect them.
//!
//! After a crash before step 4, the next start finds the damage again. After one during step 4, the remaining segments
//! are either damaged too, or they open and forget the old replicas. An old replica's files stay until meta drops it.
//!
//! The old files stay beside the new ones, so the disk needs room for `node_repairs` extra replicas.
//!
//! Not here: damage that loses no vote (`repair`), or only that of one replica (`region_server::open`).

use std::time::Duration;

use super::identity::{Identity, reread};
use super::lease::Lease;
use super::node::{NodeConfig, Seams};
use super::region_server::LOG;
use crate::disk::{Disk, parent};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::frontend::Frontend;
use crate::protocol::RegionRequest;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::types::{NodeId, ReplicaId};

/// The folder of discarded segments, with a subfolder for each rejoin. The engine never reads it.
const DAMAGED: &str = "damaged";

/// The interval at which a node that waits for its peers tries an unreadable segment.
const REREAD_PERIOD: Duration = Duration::from_secs(1);

/// The smallest group that keeps a majority without one member.
pub(super) const ENOUGH: usize = 3;

/// Discards the replicas of a store that `damage` keeps from opening, and updates `identity`. The store can then be
/// opened.
///
/// Returns [`Error::Damaged`] and changes nothing if a rejoin would not help, or would lose rows. Any other error can
/// be retried. Damage that `may_pass` is a read error, and must last until the peers are ready.
pub(super) async fn rejoin(
    config: &NodeConfig,
    seams: &Seams,
    frontend: &Frontend,
    lease: &Lease,
    identity: &mut Identity,
    damage: Error,
    may_pass: bool,
) -> Result<()> {
    let Error::Damaged { file, message } = &damage else { return Err(damage) };
    if config.nodes.len() < ENOUGH || !(file == LOG || parent(file) == LOG) {
        return Err(damage);
    }
    let within = Duration::from_millis(config.options.statement_timeout_ms);
    let not_yet = |err: Error| Error::Busy {
        what: format!("{damage}; the other nodes cannot replace this node's replicas yet: {err}"),
    };
    let needed = tokio::select! {
        biased;
        () = until_readable(seams.disk.as_ref(), file), if may_pass => {
            return Err(Error::Busy { what: format!("{file} can be read again") });
        }
        needed = needed_by(frontend, config.node, within) => needed,
    };
    if let Some(table) = needed.map_err(not_yet)? {
        let message = format!("{message}. The node cannot rejoin, because {table} has no majority without this node");
        return Err(Error::Damaged { file: file.clone(), message });
    }
    lease.record_join().await?;
    let first = announce(frontend, config.node, within).await.map_err(not_yet)?;
    identity.renew(seams.disk.as_ref(), first).await?;
    tracing::warn!(node = %config.node, %damage, "abandoned the replicas of this node: meta will rebuild them");
    seams.events.emit(|| Event::NodeRejoined { file: file.clone(), first });
    set_log_aside(seams.disk.as_ref(), first).await.map_err(|err| Error::io(&err, format!("move {LOG} to {DAMAGED}")))
}

async fn until_readable(disk: &dyn Disk, file: &str) {
    loop {
        seedbed_io::runtime::sleep(REREAD_PERIOD).await;
        if reread(disk, file).await.is_ok() {
            return;
        }
    }
}

/// Step 1: returns a table that has too few replicas to lose the one on `node`. Fails if a region has enough, but no
/// majority now.
async fn needed_by(frontend: &Frontend, node: NodeId, within: Duration) -> Result<Option<String>> {
    let tables = match frontend.ask_meta(MetaRequest::Tables, within).await? {
        MetaAnswer::Tables(tables) => tables,
        _ => return Err(unexpected("list the tables")),
    };
    for table in tables {
        for region in table.regions.iter().filter(|region| region.replicas.values().any(|at| *at == node)) {
            if region.replicas.len() < ENOUGH {
                return Ok(Some(table.name));
            }
            frontend.ask_leader(region, &RegionRequest::ReadIndex.to(region.id), within).await?;
        }
    }
    Ok(None)
}

/// Step 2: tells meta that `node` has lost its replicas. Returns the lowest id that its new ones can have.
pub(super) async fn announce(frontend: &Frontend, node: NodeId, within: Duration) -> Result<ReplicaId> {
    let session = match frontend.ask_meta(MetaRequest::OpenSession, within).await? {
        MetaAnswer::Session(session) => session,
        _ => return Err(unexpected("open a session")),
    };
    match frontend.ask_meta(MetaRequest::Join { node, request: (session, 1) }, within).await? {
        MetaAnswer::Joined(first) => Ok(first),
        _ => Err(unexpected("join")),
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

fn unexpected(action: &str) -> Error {
    Error::Unknown { message: format!("unexpected answer from meta to the request to {action}") }
}
