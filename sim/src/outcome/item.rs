//! The thing that a violation is about, as a value that another run of the seed can watch.

use engine::types::{Key, LogId, NodeId, RegionId, ReplicaId, Sequence};
use serde::{Deserialize, Serialize};

/// The first wrong thing that a check found, and where it is. The evidence supplies a place that the check leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub part: Part,
    pub region: Option<RegionId>,
    pub replica: Option<ReplicaId>,
    pub node: Option<NodeId>,
}

/// What is wrong in the place of an [`Item`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    /// Only the place is known.
    #[default]
    Whole,
    /// A stored row. `read_at` is the sequence at which it was read, if the check chose one.
    Row { key: Key, read_at: Option<Sequence> },
    /// The rows of a view that have one key, group or join key.
    Group(Group),
    /// The entry of this index for the row with this key.
    IndexEntry { index: String, key: Key },
    /// A log entry, as replicas store, commit and apply it.
    Entry(LogId),
    /// What an entry did to a fill, a source or a sink. None: a page that a fill has read.
    Step(Option<LogId>),
    /// These fields of a replica's metadata, at this entry.
    Fields { names: Vec<String>, entry: LogId },
    /// What a power loss would leave of a disk.
    Disk,
}

/// A wrong group of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    /// The prefix of the keys of its rows.
    pub key: Key,
    /// Its key as SELECT shows it.
    pub name: String,
    /// The region's sequence at the last check that passed.
    pub good: Sequence,
    /// The entry after which the check failed.
    pub bad: LogId,
    /// The changes of the feeders that the group should have got in between, and that explain its rows.
    pub rows: Vec<FeederRow>,
    /// How they explain them. None: nothing does, and `rows` is empty.
    pub miss: Option<Miss>,
}

/// A version of a feeder's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeederRow {
    pub region: RegionId,
    pub key: Key,
    pub sequence: Sequence,
}

/// The mistake that would give a group the rows that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Miss {
    /// It lacks any one of the rows.
    Lacks,
    /// It counts any one of the rows twice.
    Doubles,
    /// It still counts any one of the rows, which were removed.
    Keeps,
    /// It has none of the changes.
    Unchanged,
}

impl Item {
    /// A part of a region, on any replica.
    pub(crate) fn of_region(region: RegionId, part: Part) -> Item {
        Item { part, region: Some(region), ..Item::default() }
    }

    /// A part of one replica.
    pub(crate) fn of_replica(node: NodeId, replica: ReplicaId, part: Part) -> Item {
        Item { part, region: None, replica: Some(replica), node: Some(node) }
    }
}

impl Part {
    /// The newest version of a row.
    pub(crate) fn row(key: &Key) -> Part {
        Part::Row { key: key.clone(), read_at: None }
    }
}
