//! Starts the machines from the stores in an archive.

use std::collections::BTreeMap;
use std::path::Path;

use engine::error::Invalid;
use engine::server::{stored_catalog, stored_cluster};
use engine::types::NodeId;
use engine::{Error, Result};

use super::Machine;
use crate::archive::Archive;
use crate::disk::DiskOptions;
use crate::run::escapes;
use crate::run::handover::Handover;
use crate::run::hub::Hub;
use crate::scenario::Store;
use crate::scenario::folders::data_file;

/// Copies the stores to the disks, and tells the hub their history or else their catalog. Returns their cluster's name.
pub(super) async fn restore(
    directory: &Path,
    store: &Store,
    machines: &BTreeMap<NodeId, Machine>,
    hub: &Hub,
) -> Result<String> {
    let unfit = |message: String| Error::invalid(Invalid::Mismatch, message);
    let path = escapes::allowed(|| data_file(directory, &store.file));
    let archive = escapes::allowed(|| Archive::read(&path)).map_err(unfit)?;
    let stores = archive.stores(&store.folder, machines.len() as u32).map_err(unfit)?;
    if let Some(handover) = Handover::of(&archive).map_err(unfit)? {
        hub.take_over(handover);
    }

    let (mut name, mut catalogs) = (None, Vec::new());
    for (node, store) in stores {
        let disk = &machines[&node].disk;
        let options = disk.options();
        disk.set_options(DiskOptions { capacity: options.capacity, ..DiskOptions::instant() });
        let mounted = disk.mount();
        store.copy_to(mounted.as_ref()).await.map_err(|err| Error::io(&err, format!("copy the store of {node}")))?;
        name = name.or(stored_cluster(mounted.as_ref()).await?);
        for replica in mounted.list("replicas").await.unwrap_or_default() {
            // A catalog that cannot be read is for its node to report.
            catalogs.extend(stored_catalog(mounted.as_ref(), &format!("replicas/{replica}")).await.ok().flatten());
        }
        disk.set_options(options);
    }
    // Without a flushed catalog the hub hears meta's log from its first entry.
    if let Some((last, meta)) = catalogs.into_iter().max_by_key(|(last, _)| last.index)
        && !hub.state().knows_history()
    {
        hub.start_from(last, meta);
    }
    name.ok_or_else(|| unfit(format!("{} has no store", path.display())))
}
