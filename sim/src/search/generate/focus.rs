//! The part of the engine that a run concentrates on.
//!
//! A bug usually needs several things at once: a kind of work, a limit that the work reaches, and a fault in the middle of it. Drawn
//! independently, they rarely meet. A focus makes them likely together, and excludes nothing.

use super::actions::Deed;
use super::dice::Dice;
use super::faults::Class;
use super::options::Group;
use super::topics::{self, Topic};

#[derive(Debug)]
pub(super) struct Focus {
    pub name: &'static str,
    /// How often it is drawn, relative to the others.
    pub weight: u64,
    /// The sizes of the cluster, with their weights.
    nodes: &'static [(u64, u64)],
    /// The percentage of runs whose regions have one replica. They cost a third, and no peer hides a loss.
    single_percent: u64,
    /// The percentages of runs that create a view and an index in their first half.
    pub fill_percents: (u64, u64),
    /// The share of the events that the oracles' scans of replicas get. They find the bugs of storage.
    pub scan_percent: u64,
    /// The chance that a copy of the disk is checked before an fsync.
    pub image_percent: u64,
    /// The percentage of runs with faults that [stutter](super::stutter).
    pub stutter_percent: u64,
    /// Actions that most runs have, and take more often.
    pub actions: &'static [Deed],
    /// Most runs take some of these actions in any case. Among all others, an action of many steps would be rare.
    pub episodes: &'static [Deed],
    /// Options that every run draws.
    pub groups: &'static [Group],
    /// Every run has one of these classes of faults.
    pub classes: &'static [Class],
    /// The work that gets more faults.
    pub topics: &'static [&'static Topic],
}

/// Many writes under several views on one node, with few faults and often with large batches.
const VIEW_LOGIC: &str = "view logic";

pub(super) const ALL: &[Focus] = &[
    Focus {
        name: "view fills",
        weight: 22,
        nodes: &[(1, 15), (2, 25), (3, 55), (4, 5)],
        single_percent: 60,
        fill_percents: (100, 5),
        scan_percent: 5,
        image_percent: 2,
        stutter_percent: 45,
        actions: &[
            Deed::NearDuplicates,
            Deed::Update,
            Deed::Tombstones,
            Deed::DeleteAndInsert,
            Deed::RangeOfRows,
            Deed::Flush,
            Deed::FlushViews,
            Deed::Job,
            Deed::Lag,
        ],
        episodes: &[Deed::Lag, Deed::Lag, Deed::Move, Deed::Stagger, Deed::Undo, Deed::Carry, Deed::Replace],
        groups: &[Group::Fill],
        classes: &[Class::Death, Class::Death, Class::Messages, Class::Messages, Class::Leadership, Class::Network],
        topics: &[&topics::VIEW_FILL, &topics::VIEW_FILL, &topics::LIVE_VIEW],
    },
    Focus {
        name: VIEW_LOGIC,
        weight: 10,
        nodes: &[(1, 90), (2, 10)],
        single_percent: 100,
        fill_percents: (100, 0),
        scan_percent: 3,
        image_percent: 1,
        stutter_percent: 20,
        actions: &[
            Deed::NearDuplicates,
            Deed::RangeOfRows,
            Deed::Tombstones,
            Deed::Swap,
            Deed::Update,
            Deed::FlipEdges,
            Deed::CreateView,
            Deed::Chain,
            Deed::Lag,
        ],
        episodes: &[Deed::Chain, Deed::Lag, Deed::FlipEdges, Deed::Watch, Deed::Slide, Deed::Undo],
        groups: &[],
        classes: &[Class::Death],
        topics: &[&topics::LIVE_VIEW],
    },
    Focus {
        name: "index fills",
        weight: 12,
        nodes: &[(1, 40), (3, 55), (4, 5)],
        single_percent: 30,
        fill_percents: (5, 100),
        scan_percent: 15,
        image_percent: 2,
        stutter_percent: 35,
        actions: &[
            Deed::NearDuplicates,
            Deed::HotKey,
            Deed::Tombstones,
            Deed::Read,
            Deed::Compact,
            Deed::CreateIndex,
            Deed::DropFill,
        ],
        episodes: &[Deed::Lag, Deed::Overlap, Deed::DropFill, Deed::Alter],
        groups: &[Group::Fill, Group::Files],
        classes: &[Class::Death, Class::Death, Class::Leadership, Class::Network],
        topics: &[&topics::INDEX_FILL, &topics::INDEX_FILL, &topics::FLUSH],
    },
    Focus {
        name: "storage",
        weight: 20,
        nodes: &[(1, 70), (2, 5), (3, 25)],
        single_percent: 40,
        fill_percents: (25, 20),
        scan_percent: 35,
        image_percent: 20,
        stutter_percent: 35,
        actions: &[
            Deed::NearDuplicates,
            Deed::HotKey,
            Deed::Tombstones,
            Deed::DeleteAndInsert,
            Deed::Flush,
            Deed::Compact,
            Deed::Pin,
            Deed::Alter,
        ],
        episodes: &[
            Deed::Overlap,
            Deed::Overlap,
            Deed::Alter,
            Deed::Pin,
            Deed::Truncate,
            Deed::Close,
            Deed::BreakCommits,
            Deed::BreakCommits,
        ],
        groups: &[Group::Flush, Group::Files, Group::Log],
        classes: &[Class::DiskError, Class::DiskError, Class::Death],
        topics: &[&topics::FLUSH, &topics::COMPACTION, &topics::COMPACTION, &topics::WRITE],
    },
    Focus {
        name: "replication",
        weight: 12,
        nodes: &[(3, 75), (4, 15), (5, 10)],
        single_percent: 0,
        fill_percents: (40, 25),
        scan_percent: 8,
        image_percent: 8,
        stutter_percent: 20,
        actions: &[
            Deed::Insert,
            Deed::Read,
            Deed::Flush,
            Deed::Transfer,
            Deed::Depose,
            Deed::Overlap,
            Deed::LoseAnAnswer,
            Deed::Lag,
        ],
        episodes: &[
            Deed::Overlap,
            Deed::Overlap,
            Deed::Overlap,
            Deed::Depose,
            Deed::Depose,
            Deed::Depose,
            Deed::LoseAnAnswer,
            Deed::Lag,
            Deed::WipeTwice,
        ],
        groups: &[Group::Log, Group::Meta],
        classes: &[Class::Network, Class::Network, Class::Death, Class::Death, Class::Damage],
        topics: &[&topics::WRITE, &topics::ELECTION, &topics::RESTART],
    },
    Focus {
        name: "catalog",
        weight: 14,
        nodes: &[(2, 30), (3, 35), (4, 35)],
        single_percent: 60,
        fill_percents: (60, 30),
        scan_percent: 8,
        image_percent: 8,
        stutter_percent: 20,
        actions: &[
            Deed::Move,
            Deed::Alter,
            Deed::Truncate,
            Deed::Job,
            Deed::Refill,
            Deed::DropFill,
            Deed::CreateView,
            Deed::CreateIndex,
            Deed::Race,
        ],
        episodes: &[
            Deed::Race,
            Deed::Move,
            Deed::Move,
            Deed::Carry,
            Deed::Overlap,
            Deed::Alter,
            Deed::Lag,
            Deed::Refill,
            Deed::Replace,
            Deed::DefineApart,
        ],
        groups: &[Group::Meta, Group::Log],
        classes: &[Class::Death, Class::Messages, Class::Network],
        topics: &[&topics::MOVE, &topics::ALTER, &topics::CREATE, &topics::DROP, &topics::TRUNCATE, &topics::JOB],
    },
    Focus {
        name: "retries",
        weight: 14,
        nodes: &[(1, 50), (3, 50)],
        single_percent: 20,
        fill_percents: (15, 5),
        scan_percent: 5,
        image_percent: 1,
        stutter_percent: 15,
        actions: &[Deed::Insert, Deed::NearDuplicates, Deed::Update, Deed::Ingest, Deed::LoseAnAnswer],
        episodes: &[Deed::LoseAnAnswer, Deed::TakeTurns, Deed::TakeTurns],
        groups: &[Group::Sessions, Group::Requests],
        classes: &[Class::Messages],
        topics: &[&topics::WRITE],
    },
    Focus {
        name: "sources",
        weight: 9,
        nodes: &[(1, 30), (2, 15), (3, 55)],
        single_percent: 40,
        fill_percents: (70, 20),
        scan_percent: 5,
        image_percent: 1,
        stutter_percent: 25,
        actions: &[Deed::Source, Deed::Flush],
        episodes: &[Deed::Lag, Deed::Move],
        groups: &[Group::Requests, Group::Fill],
        classes: &[Class::Death, Class::Messages, Class::Messages, Class::Leadership, Class::Network],
        topics: &[&topics::DELIVERY],
    },
    Focus {
        name: "everything",
        weight: 7,
        nodes: &[(1, 14), (2, 4), (3, 58), (4, 20), (5, 4)],
        single_percent: 0,
        fill_percents: (65, 35),
        scan_percent: 15,
        image_percent: 5,
        stutter_percent: 15,
        actions: &[],
        episodes: &[Deed::Overlap, Deed::Lag, Deed::Move],
        groups: &[],
        classes: &[],
        topics: &[],
    },
];

impl Focus {
    pub(super) fn named(name: &str) -> &'static Focus {
        ALL.iter().find(|focus| focus.name == name).expect("the generator names only the foci that it lists")
    }

    /// The number of nodes, and whether most regions have one replica.
    pub(super) fn cluster(&self, dice: &Dice) -> (u64, bool) {
        let nodes = dice.weighted(self.nodes);
        (nodes, nodes == 1 || dice.percent(self.single_percent))
    }

    pub(super) fn is_view_logic(&self) -> bool {
        self.name == VIEW_LOGIC
    }

    pub(super) fn is_on(&self, topic: &Topic) -> bool {
        self.topics.contains(&topic)
    }
}
