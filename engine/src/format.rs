//! The store's format number, and what a reader does with bytes of a format that it does not know.
//!
//! `docs/formats.md` lists the format numbers and says how to change a format. Two rules hold for all formats:
//!
//! * Bytes whose checksum is right are never damage. If they cannot be decoded, another release wrote them. Damage
//!   makes a node give up replicas, which would turn the start of the wrong program into a loss of data.
//! * A stored value is decoded to its last byte. postcard ignores trailing bytes, and a field added by a later release
//!   is such bytes.
//!
//! # Where each format is defined
//!
//! A format without a version of its own has the store's.
//!
//! | What | Defined in | Own version |
//! |---|---|---|
//! | `identity`, `incarnation`, `dropped`, `scrubbed` | `server/identity.rs` | |
//! | `opened-N`: an empty file that shows that the log was created. `N` is the lowest id that a replica of the node may have. | `server/region_server/open.rs` | |
//! | `roster`; `label` and `entries-*` in the trash | `protocol/roster.rs`, `protocol/trash.rs`, `server/region_server/aside.rs` | |
//! | log record | `log/record.rs` | 4, in the first record of a segment |
//! | kind of an entry, membership | `raft/types.rs` | |
//! | region `Command` | `region/command.rs` | |
//! | entries that only earlier releases wrote | `region/legacy.rs`; `catalog/change/stored.rs`, `meta/state/legacy.rs` | |
//! | rows in an entry | `types/batch.rs` | an Arrow IPC record batch message |
//! | meta `Entry`, `MetaState`; the file `catalog` | `meta/command.rs`; `server/meta_replica.rs` | 7, in the first byte |
//! | users, placement, successors, health, lineages of sinks, recoveries, due fences, stopped nodes, tables that follow the cluster, failed indexes: sections after `MetaState`, absent while empty | `meta/state/sections.rs` | meta's |
//! | manifest: `CURRENT`, checkpoint, delta | `storage/manifest.rs` | `SBM2`, `SBK4`, `SBD4` |
//! | the level of a file in a manifest | `storage/sst/mod.rs` | 0 from a flush, 1 from a compaction, 2 from `ADMIN COMPACT TABLE t STRICT WINDOW` |
//! | `TableDef` and `ReplicatedState` in a manifest | `catalog.rs`, `region/side.rs` | |
//! | an index's definition; the check of a unique one | `types/index.rs`, `region/unique/check.rs` | |
//! | a source's definition and offsets | `types/source.rs`, `protocol/source.rs` | |
//! | the offsets and files that a restore gives a region | `protocol/intake.rs` | |
//! | a sink's definition, epoch, tails and entries | `types/sink.rs`, `protocol/sink.rs` | |
//! | the key of a sink's message, and its partition | `sink/json.rs`, `kafka/producer.rs` | never changes |
//! | SST: Parquet with an index in its footer | `storage/sst/mod.rs` | 4, at the start of the index. Without the key `seedbed.sectors`, whole column chunks are read. |
//! | aggregate state in a view's rows | `view/group.rs`, `view/packed.rs`, `view/rank.rs` | |
//! | notes in a batch; chunks; rows of joins and top-Ns | `view/entry.rs`, `view/keyed/` | |
//! | a view's definition and stages | `catalog/view.rs`, `catalog/stack.rs` | its plan number |
//! | ingest checksum | `frontend/ingest/file_checksum.rs` | both kinds are tried |
//! | backup | `bin/seedbed/backup/manifest.rs` | 3, in `manifest.json`. Format 2 added sinks. Format 3 added the rows and offsets of sources, and ingested files. In its statements, FLOAT has 64 bits. |
//! | row keys, hash partitioning | `types/key.rs`, `frontend/route/partition.rs` | |
//!
//! `Error` and `Invalid` are stored too, in sessions and procedures. `rpc/frame.rs` has the one-byte version of the
//! wire protocol, and `Release`, that of raft's messages.
//!
//! # Upgrades
//!
//! An upgrade rewrites `identity` and then writes `format`, each atomically. It rewrites no rows, logs or manifests. A
//! program of format 1 stops at the new `identity`, before it writes anything.
//!
//! Not here: the file that holds the number (`server::identity`).

#[cfg(test)]
pub(crate) mod golden;

use std::fmt::Display;

use serde::de::DeserializeOwned;

use crate::error::{Error, Invalid, Result};

/// The format that this program writes. It opens stores of this format and of every lower one.
pub const STORE_FORMAT: u32 = 22;

/// The error for intact bytes that this program cannot read. `what` names them, `detail` says what is unknown.
pub(crate) fn unknown(what: &str, detail: impl Display) -> Error {
    Error::invalid(Invalid::Mismatch, format!("{what} is of another format ({detail}): run the version that wrote it"))
}

/// Decodes the postcard form of a stored value whose checksum the caller has verified. `what` names it in the error.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(unknown(what, format_args!("{} bytes follow the last known field", rest.len()))),
        Err(postcard::DeserializerError::Custom(_)) => Err(unknown(what, "an unknown variant or value")),
        Err(err) => Err(unknown(what, err)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_variant_and_an_added_field_are_another_format() {
        type Stored = std::result::Result<u8, u8>;
        assert_eq!(decode::<Stored>(&[1, 7], "it"), Ok(Err(7)));
        let told = |bytes: &[u8]| decode::<Stored>(bytes, "it").unwrap_err().to_string();
        assert_eq!(
            told(&[2, 7]),
            "[mismatch] it is of another format (an unknown variant or value): run the version that wrote it"
        );
        assert!(told(&[1, 7, 0, 0]).starts_with("[mismatch] it is of another format (2 bytes follow"));
        assert!(told(&[1]).starts_with("[mismatch] it is of another format"));
    }
}
