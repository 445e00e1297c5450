//! What one release of the simulator leaves to another in `sim upgrade`: `handover.json` beside the disks.
//!
//! Later releases read this format. It is JSON with the names of events and fields, which never change.
//!
//! `v` is 1, and `at` is the virtual time. `history` lists the events, the kills, and the clients' reads of the
//! catalog.

use std::io;
use std::path::Path;
use std::time::Duration;

use engine::event::Event;
use engine::protocol::{RegionRequest, Response};
use engine::types::NodeId;
use serde::{Deserialize, Serialize};

use super::clients::{Clients, quoted};
use super::cluster::Cluster;
use super::hub::{Hub, now};
use super::steps::{Failed, check, failed};
use crate::archive::Archive;
use crate::facts::Input;
use crate::outcome::Outcome;

const FILE: &str = "handover.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(crate) struct Handover {
    v: u32,
    /// The virtual time of the cut.
    pub(super) at: Duration,
    /// Empty if the release could not record it.
    pub(super) history: Vec<(Duration, Heard)>,
}

/// One input of the hub.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Heard {
    /// Earlier releases wrote some kinds of event under the other name.
    #[serde(alias = "later_event")]
    Event {
        node: NodeId,
        event: Event,
    },
    Killed {
        node: NodeId,
        power: bool,
    },
    /// A client has read the definition of this table.
    Learned {
        table: u32,
    },
}

impl Heard {
    /// None: a later release does not need the input.
    pub(super) fn of(input: Input<'_>) -> Option<Heard> {
        match input {
            Input::Event(node, event) => Some(Heard::Event { node, event: event.clone() }),
            Input::Crash { node, power } => Some(Heard::Killed { node, power }),
            _ => None,
        }
    }
}

impl Handover {
    /// None: the archive has only stores.
    pub(super) fn of(archive: &Archive) -> Result<Option<Handover>, String> {
        #[derive(Deserialize)]
        struct Head {
            v: u32,
        }
        let Some(bytes) = archive.file(FILE) else { return Ok(None) };
        let unreadable = |err: serde_json::Error| format!("{FILE} is damaged, or is of a newer release: {err}");
        match serde_json::from_slice(bytes).map_err(unreadable)? {
            Head { v: VERSION } => serde_json::from_slice(bytes).map(Some).map_err(unreadable),
            Head { v } => Err(format!("{FILE} has version {v}, and this program reads version {VERSION}")),
        }
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        std::fs::write(folder.join(FILE), serde_json::to_vec(self)?)
    }
}

/// Cuts the power of all nodes, and writes their disks and the history to `folder`.
pub(super) fn write(cluster: &Cluster, hub: &Hub, folder: &Path) -> io::Result<()> {
    cluster.ids().into_iter().for_each(|node| _ = cluster.kill(node, true));
    cluster.dump_disks(folder)?;
    Handover { v: VERSION, at: now(), history: hub.take_history() }.write(folder)
}

/// Has the engine compare each ready view with its query, and each ready index with its table. This needs no history.
pub(super) async fn check_fills(cluster: &Cluster, clients: &Clients) -> Result<(), Failed> {
    let hub = clients.hub();
    let views = hub.state().ready_views();
    for name in views {
        check(clients, &format!("ADMIN CHECK MATERIALIZED VIEW {}", quoted(&name))).await?;
    }

    let mut checks = Vec::new();
    for table in hub.state().meta.tables() {
        let indexes = table.schema.indexes().iter();
        for index in indexes.filter(|index| table.indexes.get(&index.id).is_some_and(|state| state.is_ready)) {
            checks.extend(table.regions.iter().map(|region| (index.clone(), region.clone())));
        }
    }
    for (index, region) in checks {
        for (replica, node) in region.replicas {
            let request = RegionRequest::CheckIndex { index: index.id, here: true }.to(region.id);
            let answer = cluster.ask(node, request, Duration::from_secs(60)).await;
            let answer = answer.map_err(|err| failed(&err, format!("index {} on {node}: {err}", index.name)))?;
            let Response::IndexChecked(found) = answer else { unreachable!("{answer:?} answers a check of an index") };
            let checked = hub.state().oracles.indexes.judge_entries(&index.name, node, replica, &found);
            checked.map_err(|wrong| Failed::new(Outcome::Safety, wrong.evidence.join("\n")))?;
        }
    }
    Ok(())
}
