//! The identity of a store. It is written at creation and at a rejoin, and read at every start.
//!
//! A store that lost its identity must not vote, because it could contradict the votes that it forgot. So a store is
//! created explicitly ([`Identity::create`]), and a node without one stops.
//!
//! The file `format` beside the identity holds the store's format number as text. It is read before every other file.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, parent, read_uncached, read_whole, write_atomically, write_temporary};
use crate::error::{Error, Invalid, Result};
use crate::format::{self, STORE_FORMAT};
use crate::types::{Incarnation, NodeId, ReplicaId};

const FORMAT: &str = "format";
pub(super) const IDENTITY: &str = "identity";
const INCARNATION: &str = "incarnation";
const DROPPED: &str = "dropped";

/// Begins the identity from format 2 on. A release of format 1 does not read the file `format`. It reads these bytes as
/// a cluster name that is not UTF-8, and stops before it changes anything.
const AFTER_FORMAT_1: [u8; 2] = [1, 0xff];

/// The cluster and the node that a store belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The name of its cluster.
    pub cluster: String,
    /// The node that owns the store.
    pub node: NodeId,
    /// Meta's replicas and their nodes at bootstrap. Empty if the node joined later.
    pub meta: BTreeMap<ReplicaId, NodeId>,
    /// Replicas with lower ids never run on this store. They belonged to a lost store, or were discarded.
    pub first: ReplicaId,
}

impl Identity {
    /// Creates the store of a founding `node` of `cluster` on an empty disk. Refuses an existing store.
    pub(crate) async fn create(
        disk: &dyn Disk,
        cluster: &str,
        node: NodeId,
        meta: &BTreeMap<ReplicaId, NodeId>,
    ) -> Result<Identity> {
        Identity { cluster: cluster.into(), node, meta: meta.clone(), first: ReplicaId(0) }.write(disk).await
    }

    /// Creates the store of a `node` that joins a running `cluster`. Meta assigns `first`.
    pub(crate) async fn join(disk: &dyn Disk, cluster: &str, node: NodeId, first: ReplicaId) -> Result<Identity> {
        Identity { cluster: cluster.into(), node, meta: BTreeMap::new(), first }.write(disk).await
    }

    /// Gives up all replicas with ids below `first`, durably.
    pub(crate) async fn renew(&mut self, disk: &dyn Disk, first: ReplicaId) -> Result<()> {
        let renewed = Identity { meta: BTreeMap::new(), first, ..self.clone() };
        renewed.store(disk).await?;
        *self = renewed;
        Ok(())
    }

    /// Refuses a disk that is a store, or has anything else on it.
    pub(crate) async fn refuse_taken(disk: &dyn Disk) -> Result<()> {
        check_format(disk).await?;
        let taken = disk.list("").await.map_err(|err| Error::io(&err, "list the store"))?;
        // A crash during an earlier attempt leaves a temporary file or the format number. A new file system has
        // `lost+found`, and macOS adds `.DS_Store`.
        let is_harmless = |name: &str| name.ends_with(".tmp") || [FORMAT, "lost+found", ".DS_Store"].contains(&name);
        if let Some(name) = taken.iter().find(|name| !is_harmless(name)) {
            let message = format!("the store is not empty (it holds {name:?}); a new store needs an empty folder");
            return Err(Error::invalid(Invalid::Mismatch, message));
        }
        Ok(())
    }

    async fn write(self, disk: &dyn Disk) -> Result<Identity> {
        Identity::refuse_taken(disk).await?;
        let written = async {
            let identity = write_temporary(disk, IDENTITY, with_checksum(&(AFTER_FORMAT_1, &self)));
            let (format, identity) =
                futures::future::join(write_temporary(disk, FORMAT, format_text()), identity).await;
            let (format, identity) = (format?, identity?);
            // The identity makes the folder a store, so it comes last. If a power loss keeps it alone, the first start
            // adds the number.
            disk.rename(&format, FORMAT).await?;
            disk.rename(&identity, IDENTITY).await?;
            disk.sync_dir("").await
        };
        written.await.map_err(|err| Error::io(&err, format!("write {IDENTITY}")))?;
        Ok(self)
    }

    /// Raises the store's format to [`STORE_FORMAT`], durably. Comes before the first write in that format. The number
    /// is written last, so the next start repeats an upgrade that was interrupted.
    pub(crate) async fn upgrade(&self, disk: &dyn Disk) -> Result<()> {
        self.store(disk).await?;
        write_format(disk).await
    }

    async fn store(&self, disk: &dyn Disk) -> Result<()> {
        store(disk, IDENTITY, &(AFTER_FORMAT_1, self)).await
    }

    /// The identity, of any format; none without the file.
    async fn read(disk: &dyn Disk) -> Result<Option<Identity>> {
        let Some(content) = load_content(disk, IDENTITY).await? else { return Ok(None) };
        format::decode(content.strip_prefix(&AFTER_FORMAT_1).unwrap_or(&content), IDENTITY).map(Some)
    }

    /// The identity of the store. An error if the disk is no store, or another node's.
    pub(crate) async fn load(disk: &dyn Disk, cluster: &str, node: NodeId) -> Result<Identity> {
        let identity = Identity::read(disk).await?.ok_or_else(|| Error::Damaged {
            file: IDENTITY.into(),
            message:
                "it is missing, so this folder is not a store. Is its disk mounted? Use `seedbed init` for a new cluster, and `seedbed join` only if the node's store is permanently lost"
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
    pub(crate) fn meta_replica(&self) -> Option<ReplicaId> {
        self.meta.iter().find(|(_, node)| **node == self.node).map(|(replica, _)| *replica)
    }
}

/// The number in the store's file `format`; none without the file, which means format 1. Refuses a format newer than
/// [`STORE_FORMAT`]. Writes nothing.
pub(crate) async fn check_format(disk: &dyn Disk) -> Result<Option<u32>> {
    let bytes = match read_whole(disk, FORMAT).await {
        Ok(bytes) => bytes,
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(Error::io(&err, format!("read {FORMAT}"))),
    };
    // A later release may add lines.
    let text = String::from_utf8_lossy(&bytes);
    let number = text.lines().next().unwrap_or_default().trim();
    if !number.bytes().all(|digit| digit.is_ascii_digit()) || number.bytes().all(|digit| digit == b'0') {
        let message = "its first line is not a format number; every node of one release has the same file".into();
        return Err(Error::Damaged { file: FORMAT.into(), message });
    }
    match number.parse() {
        Ok(known) if known <= STORE_FORMAT => Ok(Some(known)),
        _ => {
            let message = format!(
                "the store has format {number}, and this program reads formats up to {STORE_FORMAT}: \
                 run the newer release that wrote it. Nothing was changed"
            );
            Err(Error::invalid(Invalid::Mismatch, message))
        }
    }
}

async fn write_format(disk: &dyn Disk) -> Result<()> {
    write_atomically(disk, FORMAT, format_text()).await.map_err(|err| Error::io(&err, format!("write {FORMAT}")))
}

fn format_text() -> Bytes {
    format!("{STORE_FORMAT}\n").into()
}

/// The name of the cluster that the store on `disk` belongs to; none if the disk holds no store.
pub async fn stored_cluster(disk: &dyn Disk) -> Result<Option<String>> {
    check_format(disk).await?;
    Ok(Identity::read(disk).await?.map(|identity| identity.cluster))
}

/// Counts a start of the process, durably.
pub(crate) async fn next_incarnation(disk: &dyn Disk) -> Result<Incarnation> {
    let last: Option<Incarnation> = load(disk, INCARNATION).await?;
    let next = Incarnation(last.unwrap_or_default().0 + 1);
    store(disk, INCARNATION, &next).await?;
    Ok(next)
}

/// Replicas that were dropped from this store. A request to make one of them comes too late and is refused.
pub(crate) async fn load_dropped(disk: &dyn Disk) -> Result<BTreeSet<ReplicaId>> {
    Ok(load(disk, DROPPED).await?.unwrap_or_default())
}

/// Remembers the dropped replicas, durably.
pub(crate) async fn store_dropped(disk: &dyn Disk, dropped: &BTreeSet<ReplicaId>) -> Result<()> {
    store(disk, DROPPED, dropped).await
}

/// Writes a small value with its checksum, atomically.
pub(super) async fn store<T: Serialize>(disk: &dyn Disk, path: &str, value: &T) -> Result<()> {
    write_atomically(disk, path, with_checksum(value)).await.map_err(|err| Error::io(&err, format!("write {path}")))
}

fn with_checksum<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = postcard::to_vec(value).expect("plain data has an encoding");
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes.into()
}

/// Reads a value that [`store`] wrote. None: the file does not exist. The value is made durable, since its writer may
/// have died before the fsync.
pub(super) async fn load<T: DeserializeOwned>(disk: &dyn Disk, path: &str) -> Result<Option<T>> {
    load_content(disk, path).await?.map(|content| format::decode(&content, path)).transpose()
}

/// The bytes before the checksum, verified.
async fn load_content(disk: &dyn Disk, path: &str) -> Result<Option<Bytes>> {
    let bytes = match read_whole(disk, path).await {
        Ok(bytes) => bytes,
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(Error::io(&err, format!("read {path}"))),
    };
    disk.sync_dir(parent(path)).await.map_err(|err| Error::io(&err, format!("sync the folder of {path}")))?;
    verified(&bytes, path).map(Some)
}

/// Decodes the bytes of a file that [`store`] wrote.
pub(super) fn decode_stored<T: DeserializeOwned>(bytes: &Bytes, path: &str) -> Result<T> {
    format::decode(&verified(bytes, path)?, path)
}

fn verified(bytes: &Bytes, path: &str) -> Result<Bytes> {
    let damaged = |message: &str| Error::Damaged { file: path.into(), message: message.into() };
    let (content, checksum) = bytes.split_last_chunk::<4>().ok_or_else(|| damaged("shorter than its checksum"))?;
    if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
        return Err(damaged("its checksum is wrong"));
    }
    Ok(bytes.slice_ref(content))
}

/// The files beside the log and the replicas, each with the bytes that it must have.
pub(super) fn small_files(
    identity: &Identity,
    incarnation: Incarnation,
    dropped: &BTreeSet<ReplicaId>,
) -> Vec<(&'static str, Bytes)> {
    let mut files = vec![
        (FORMAT, format_text()),
        (IDENTITY, with_checksum(&(AFTER_FORMAT_1, identity))),
        (INCARNATION, with_checksum(&incarnation)),
    ];
    files.extend((!dropped.is_empty()).then(|| (DROPPED, with_checksum(dropped))));
    files
}

/// Writes the file again unless the disk has this content. Returns whether it was damaged.
pub(super) async fn restore(disk: &dyn Disk, path: &str, content: Bytes) -> Result<bool> {
    let found = reread(disk, path).await?;
    // A drop that failed after its rename leaves a list of replicas that is newer than the one in memory.
    let is_intact = |found: &Bytes| *found == content || path == DROPPED && verified(found, path).is_ok();
    if found.as_ref().is_some_and(is_intact) {
        return Ok(false);
    }
    tracing::warn!(%path, "a file is damaged: it is written again");
    write_atomically(disk, path, content).await.map_err(|err| Error::io(&err, format!("write {path}")))?;
    Ok(true)
}

/// As [`read_uncached`]. None: the file is missing.
pub(super) async fn reread(disk: &dyn Disk, path: &str) -> Result<Option<Bytes>> {
    match read_uncached(disk, path).await {
        Ok(bytes) => Ok(Some(bytes)),
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(Error::io(&err, format!("read {path}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;
    use crate::format::golden::Golden;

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

    #[tokio::test]
    async fn golden_bytes() {
        let disk = MemoryDisk::default();
        Identity::create(&disk, "some", NodeId(2), &members()).await.unwrap();
        let golden = Golden::default().of::<Identity>().of::<Incarnation>().of::<super::super::meta_replica::Stored>();
        let golden = golden.of::<crate::protocol::roster::Roster>().of::<crate::protocol::trash::Label>();
        golden.bytes("file identity", &read_whole(&disk, IDENTITY).await.unwrap()).check("server");
    }

    #[tokio::test]
    async fn a_release_of_format_1_cannot_read_an_upgraded_identity() {
        let disk = MemoryDisk::default();
        let identity = Identity { cluster: "some".into(), node: NodeId(2), meta: members(), first: ReplicaId(0) };
        store(&disk, IDENTITY, &identity).await.unwrap();
        let as_format_1 =
            async || postcard::from_bytes::<Identity>(&load_content(&disk, IDENTITY).await.unwrap().unwrap());
        assert_eq!(as_format_1().await.unwrap(), identity);
        Identity::load(&disk, "some", NodeId(2)).await.unwrap().upgrade(&disk).await.unwrap();
        disk.lose_power();
        as_format_1().await.unwrap_err();
        assert_eq!(Identity::load(&disk, "some", NodeId(2)).await.unwrap(), identity);
        assert_eq!(check_format(&disk).await, Ok(Some(STORE_FORMAT)));
    }

    #[tokio::test]
    async fn the_format_number_is_known_newer_or_damaged() {
        let disk = MemoryDisk::default();
        assert_eq!(check_format(&disk).await, Ok(None));
        Identity::create(&disk, "some", NodeId(2), &members()).await.unwrap();
        disk.lose_power();
        assert_eq!(check_format(&disk).await, Ok(Some(STORE_FORMAT)));
        let newer = STORE_FORMAT + 1;
        for (text, code) in [
            (format!("{newer}"), "mismatch"),
            (format!("{newer}\r\nand more"), "mismatch"),
            ("9".repeat(30), "mismatch"),
            (String::new(), "damaged"),
            ("0\n".into(), "damaged"),
            ("1\x1a".into(), "damaged"),
        ] {
            disk.damage(FORMAT, |bytes| *bytes = text.clone().into());
            assert_eq!(check_format(&disk).await.unwrap_err().code(), code, "{text:?}");
        }
    }

    #[tokio::test]
    async fn a_store_is_made_again_after_a_crash_before_its_identity() {
        let disk = MemoryDisk::default();
        write_format(&disk).await.unwrap();
        Identity::create(&disk, "some", NodeId(2), &members()).await.unwrap();
    }
}
