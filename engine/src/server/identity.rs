//! Who a store is: written when the store is made and when it gives up its replicas, read at every start.
//!
//! A store that lost its identity must not vote: an empty disk under a known name would make promises that contradict
//! those it forgot. So a store is made explicitly ([`Identity::create`]), and a node without one stops.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, parent, read_whole, write_atomically};
use crate::error::{Error, Invalid, Result};
use crate::types::{Incarnation, NodeId, ReplicaId};

const IDENTITY: &str = "identity";
const INCARNATION: &str = "incarnation";
const DROPPED: &str = "dropped";

/// What a store knows of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The name of its cluster.
    pub cluster: String,
    /// The node that it is the store of.
    pub node: NodeId,
    /// The replicas of the meta group and their nodes, as the cluster was set up. None, if the node has joined it later.
    pub meta: BTreeMap<ReplicaId, NodeId>,
    /// Replicas with lower ids never run on this store: they were on one before it, that is lost, or were given up.
    pub first: ReplicaId,
}

impl Identity {
    /// Makes an empty disk the store of `node`, which `cluster` is set up with. Refuses a disk that is a store already.
    pub async fn create(
        disk: &dyn Disk,
        cluster: &str,
        node: NodeId,
        meta: &BTreeMap<ReplicaId, NodeId>,
    ) -> Result<Identity> {
        Identity { cluster: cluster.into(), node, meta: meta.clone(), first: ReplicaId(0) }.write(disk).await
    }

    /// Makes an empty disk the store of `node`, which joins `cluster`, that is there. `first`: as meta says.
    pub async fn join(disk: &dyn Disk, cluster: &str, node: NodeId, first: ReplicaId) -> Result<Identity> {
        Identity { cluster: cluster.into(), node, meta: BTreeMap::new(), first }.write(disk).await
    }

    /// Gives up all replicas with ids below `first`, durably.
    pub async fn renew(&mut self, disk: &dyn Disk, first: ReplicaId) -> Result<()> {
        let renewed = Identity { meta: BTreeMap::new(), first, ..self.clone() };
        store(disk, IDENTITY, &renewed).await?;
        *self = renewed;
        Ok(())
    }

    /// Refuses a disk that is a store, or has anything else on it.
    pub async fn refuse_taken(disk: &dyn Disk) -> Result<()> {
        let taken = disk.list("").await.map_err(|err| Error::io(&err, "list the store"))?;
        // A temporary file is what a crash left of an earlier attempt; the other one is a new file system's own.
        if let Some(name) = taken.iter().find(|name| !name.ends_with(".tmp") && *name != "lost+found") {
            let message = format!("the store is not empty (it holds {name:?}); a store is made once, on an empty disk");
            return Err(Error::invalid(Invalid::Mismatch, message));
        }
        Ok(())
    }

    async fn write(self, disk: &dyn Disk) -> Result<Identity> {
        Identity::refuse_taken(disk).await?;
        store(disk, IDENTITY, &self).await?;
        Ok(self)
    }

    /// The identity of the store. An error if the disk is no store, or another node's.
    pub async fn load(disk: &dyn Disk, cluster: &str, node: NodeId) -> Result<Identity> {
        let identity: Identity = load(disk, IDENTITY).await?.ok_or_else(|| Error::Damaged {
            file: IDENTITY.into(),
            message:
                "it is missing: this folder is no store. Is its disk mounted? `seedbed init` makes it one for a new cluster, \
                 `seedbed join` only for a node whose store is lost for good"
                    .into(),
        })?;
        if (identity.cluster.as_str(), identity.node) != (cluster, node) {
            let Identity { cluster: known, node: own, .. } = identity;
            let message = format!("this is the store of node {own} of cluster {known:?}, not of {node} of {cluster:?}");
            return Err(Error::invalid(Invalid::Mismatch, message));
        }
        Ok(identity)
    }

    /// This node's replica of the meta group, if the cluster was set up with it.
    pub fn meta_replica(&self) -> Option<ReplicaId> {
        self.meta.iter().find(|(_, node)| **node == self.node).map(|(replica, _)| *replica)
    }
}

/// Counts a start of the process, durably.
pub async fn next_incarnation(disk: &dyn Disk) -> Result<Incarnation> {
    let last: Option<Incarnation> = load(disk, INCARNATION).await?;
    let next = Incarnation(last.unwrap_or_default().0 + 1);
    store(disk, INCARNATION, &next).await?;
    Ok(next)
}

/// Replicas that were dropped from this store. A request to make one of them comes too late and is refused.
pub async fn load_dropped(disk: &dyn Disk) -> Result<BTreeSet<ReplicaId>> {
    Ok(load(disk, DROPPED).await?.unwrap_or_default())
}

/// Remembers the dropped replicas, durably.
pub async fn store_dropped(disk: &dyn Disk, dropped: &BTreeSet<ReplicaId>) -> Result<()> {
    store(disk, DROPPED, dropped).await
}

/// Writes a small value with its checksum, atomically.
pub(super) async fn store<T: Serialize>(disk: &dyn Disk, path: &str, value: &T) -> Result<()> {
    let mut bytes = postcard::to_allocvec(value).expect("plain data has an encoding");
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    write_atomically(disk, path, bytes.into()).await.map_err(|err| Error::io(&err, format!("write {path}")))
}

/// Reads what [`store`] wrote. None: there is no such file. What is read is durable: the process may have died right before it was.
pub(super) async fn load<T: DeserializeOwned>(disk: &dyn Disk, path: &str) -> Result<Option<T>> {
    let bytes = match read_whole(disk, path).await {
        Ok(bytes) => bytes,
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(Error::io(&err, format!("read {path}"))),
    };
    disk.sync_dir(parent(path)).await.map_err(|err| Error::io(&err, format!("sync the folder of {path}")))?;
    let damaged = |message: &str| Error::Damaged { file: path.into(), message: message.into() };
    let (content, checksum) = bytes.split_last_chunk::<4>().ok_or_else(|| damaged("shorter than its checksum"))?;
    if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
        return Err(damaged("its checksum is wrong"));
    }
    let foreign =
        |_| Error::invalid(Invalid::Mismatch, format!("{path} is of another format: run the version that wrote it"));
    postcard::from_bytes(content).map(Some).map_err(foreign)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    fn members() -> BTreeMap<ReplicaId, NodeId> {
        [(ReplicaId(1), NodeId(1)), (ReplicaId(2), NodeId(2))].into()
    }

    #[tokio::test]
    async fn a_store_is_made_once_and_known_again() {
        let disk = MemoryDisk::default();
        let err = Identity::load(&disk, "some", NodeId(2)).await.unwrap_err();
        assert_eq!(err.code(), "damaged");
        let identity = Identity::create(&disk, "some", NodeId(2), &members()).await.unwrap();
        assert_eq!(identity.meta_replica(), Some(ReplicaId(2)));
        disk.lose_power();
        assert_eq!(Identity::load(&disk, "some", NodeId(2)).await.unwrap(), identity);
        assert_eq!(Identity::load(&disk, "some", NodeId(1)).await.unwrap_err().code(), "mismatch");
        assert_eq!(Identity::load(&disk, "other", NodeId(2)).await.unwrap_err().code(), "mismatch");
        assert_eq!(Identity::create(&disk, "some", NodeId(2), &members()).await.unwrap_err().code(), "mismatch");
        assert_eq!(Identity::join(&disk, "some", NodeId(2), ReplicaId(9)).await.unwrap_err().code(), "mismatch");
    }

    #[tokio::test]
    async fn a_store_that_joins_has_no_replica_of_meta_yet() {
        let disk = MemoryDisk::default();
        let identity = Identity::join(&disk, "some", NodeId(2), ReplicaId(9)).await.unwrap();
        assert_eq!((identity.meta_replica(), identity.first), (None, ReplicaId(9)));
        disk.lose_power();
        assert_eq!(Identity::load(&disk, "some", NodeId(2)).await.unwrap(), identity);
    }

    #[tokio::test]
    async fn incarnations_never_repeat() {
        let disk = MemoryDisk::default();
        assert_eq!(next_incarnation(&disk).await.unwrap(), Incarnation(1));
        disk.lose_power();
        assert_eq!(next_incarnation(&disk).await.unwrap(), Incarnation(2));
        disk.damage(INCARNATION, |bytes| bytes[0] ^= 1);
        assert_eq!(next_incarnation(&disk).await.unwrap_err().code(), "damaged");
    }
}
