//! Steps that change a machine below its process: a flipped bit, or other programs that take disk space or CPU time.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::fault::words;
use super::keys::*;
use super::period::{Period, as_text};
use super::position::one_of;
use super::raw::Key;
use super::target::Target;

/// Serde's names of a variant and its fields are the verb and its keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Wear {
    /// Flips one bit of a stored file. Nothing notices before it reads that byte.
    Corrupt { node: Target, file: StoredFile },
    /// Other programs fill the disk, and leave `room` bytes above the node's reserve.
    Crowd { node: Target, room: u64 },
    /// Each row that the node handles takes `per_row`.
    SlowCpu {
        node: Target,
        per_row: Period,
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
}

words! {
    /// The kinds of file in a store.
    #[non_exhaustive]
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
    }
}

impl Wear {
    pub fn node(&self) -> &Target {
        let (Wear::Corrupt { node, .. } | Wear::Crowd { node, .. } | Wear::SlowCpu { node, .. }) = self;
        node
    }

    /// Whether the cluster survives it only with its other replicas.
    pub fn is_damage(&self) -> bool {
        matches!(self, Wear::Corrupt { .. })
    }
}

impl fmt::Display for Wear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wear::Corrupt { node, file } => write!(f, "disk of {node}: a bit flips in one {file} file"),
            Wear::Crowd { node, room } => write!(f, "disk of {node}: {room} bytes are left above its reserve"),
            Wear::SlowCpu { node, per_row, lasts: None } => write!(f, "CPU of {node}: {per_row} a row"),
            Wear::SlowCpu { node, per_row, lasts: Some(lasts) } => {
                write!(f, "CPU of {node}: {per_row} a row for {lasts}")
            }
        }
    }
}

#[rustfmt::skip]
pub(super) fn verbs() -> Vec<Key> {
    vec![
        table("corrupt", "Flips one bit of a stored file. The seed draws the file and the byte. Not in a rule.", vec![
            target("node", "The nodes whose disks are affected.").required(""),
            word("file", is::<StoredFile>, StoredFile::WORDS, "The kind of file. `small` is `identity`, `incarnation` \
                or `dropped`; the calm restores such a file.").required(&StoredFile::WORDS.join(", ")),
        ]),
        table("crowd", "Fills disks with the files of other programs. The calm does not remove them. Not in a rule.", vec![
            target("node", "The nodes whose disks are affected.").required(""),
            count("room", 0, 1 << 40, "The bytes that stay free above the node's reserve.")
                .required("the bytes that stay free above the node's reserve"),
        ]),
        table("slow_cpu", "Makes the work on rows take time: applies, pages of fills, flushes and compactions. Not in a rule.", vec![
            target("node", "The nodes whose CPUs are affected.").required(""),
            time("per_row", "The time for each row.").required("the time for each row"),
            time("for", "How long it lasts. Default: until the last step has ended."),
        ]),
    ]
}
