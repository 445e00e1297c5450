//! Faults that change a machine below its process: a flipped bit, or other programs that take disk space or CPU time.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::words;
use crate::scenario::keys::*;
use crate::scenario::period::{Period, as_text};
use crate::scenario::position::one_of;
use crate::scenario::raw::Key;
use crate::scenario::target::Target;

pub(crate) const ROOM_BYTES_MAX: u64 = 1 << 40;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Corrupt {
    pub node: Target,
    pub file: StoredFile,
    /// The place of the byte in the file. None: it is drawn.
    pub at_percent: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Crowd {
    pub node: Target,
    /// The bytes that stay free above the node's reserve.
    pub room: u64,
    /// The share of the reserve that stays free. None: all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve_percent: Option<u64>,
    /// None: the disk stays crowded, even at the calm.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlowCpu {
    pub node: Target,
    pub per_row: Period,
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

words! {
    /// The kinds of file in a store.
    StoredFile("a kind of file") {
        /// An SST of any replica.
        Sst = "sst",
        /// A file of any replica's manifest.
        Manifest = "manifest",
        /// A segment of the log, before the last batch.
        Log = "log",
        /// Meta's catalog.
        Catalog = "catalog",
        /// `identity`, `incarnation` or `dropped`.
        Small = "small",
        /// An SST of an index.
        Index = "index",
    }
}

#[rustfmt::skip]
pub(super) fn verbs() -> Vec<Key> {
    vec![
        table("corrupt", "Flips one bit of a stored file. The seed draws the file. The last batch of the log is \
            spared, because damage there looks like a torn write. In a rule whose target names `it`, the SST or \
            manifest belongs to the trigger's region.", vec![
            target("node", "The nodes whose disks are affected.").required(""),
            word("file", is::<StoredFile>, StoredFile::WORDS, "The kind of file. `index` is an SST of an index. \
                `small` is `identity`, `incarnation` or `dropped`; the calm restores such a file.").required(&StoredFile::WORDS.join(", ")),
            count("at_percent", 0, 99, "The place of the byte, as a share of the file's length. Default: it is drawn."),
        ]),
        table("crowd", "Fills disks with the files of other programs.", vec![
            target("node", "The nodes whose disks are affected.").required(""),
            count("room", 0, ROOM_BYTES_MAX as i64, "The bytes that stay free above the node's reserve.")
                .required("the bytes that stay free above the node's reserve"),
            count("reserve_percent", 0, 100, "The share of the reserve that stays free. Below 50, meta treats the disk \
                as full. Default: 100."),
            time("for", "The files are removed after this time, or at an earlier calm. Default: they stay, even then."),
        ]),
        table("slow_cpu", "Makes the work on rows take time: applies, pages of fills, flushes and compactions.", vec![
            target("node", "The nodes whose CPUs are affected.").required(""),
            time("per_row", "The time for each row. Of several such faults on one node, the slowest applies. A start \
                pays for the rows that it replays.").required("the time for each row"),
            time("for", "The fault ends after this time, or at an earlier calm. Default: at the calm."),
        ]),
    ]
}
