//! The part of the engine that a run concentrates on.
//!
//! A bug usually needs several things at once: a kind of work, a limit that the work reaches, and a fault in the middle of it. Drawn
//! independently, they rarely meet. A focus makes them likely together, and excludes nothing.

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
    pub actions: &'static [&'static str],
    /// Most runs take some of these actions in any case. Among all others, an action of many steps would be rare.
    pub episodes: &'static [&'static str],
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
            "near duplicates",
            "update",
            "tombstones",
            "delete and insert",
            "range of rows",
            "flush",
            "flush views",
            "job",
            "lag",
        ],
        episodes: &["lag", "lag", "move", "stagger", "undo", "carry", "replace"],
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
            "near duplicates",
            "range of rows",
            "tombstones",
            "swap",
            "update",
            "flip edges",
            "create view",
            "chain",
            "lag",
        ],
        episodes: &["chain", "lag", "flip edges", "watch", "slide", "undo"],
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
        actions: &["near duplicates", "hot key", "tombstones", "read", "compact", "create index", "drop fill"],
        episodes: &["lag", "overlap", "drop fill", "alter"],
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
        actions: &["near duplicates", "hot key", "tombstones", "delete and insert", "flush", "compact", "pin", "alter"],
        episodes: &["overlap", "overlap", "alter", "pin", "truncate", "close", "break commits", "break commits"],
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
        actions: &["insert", "read", "flush", "transfer", "depose", "overlap", "lose an answer", "lag"],
        episodes: &[
            "overlap",
            "overlap",
            "overlap",
            "depose",
            "depose",
            "depose",
            "lose an answer",
            "lag",
            "wipe twice",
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
        actions: &["move", "alter", "truncate", "job", "refill", "drop fill", "create view", "create index", "race"],
        episodes: &["race", "move", "move", "carry", "overlap", "alter", "lag", "refill", "replace", "define apart"],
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
        actions: &["insert", "near duplicates", "update", "ingest", "lose an answer"],
        episodes: &["lose an answer", "take turns", "take turns"],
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
        actions: &["source", "flush"],
        episodes: &["lag", "move"],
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
        episodes: &["overlap", "lag", "move"],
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

#[cfg(test)]
mod tests {
    use super::super::walk::Walk;
    use super::*;

    #[test]
    fn a_focus_names_only_actions_that_exist() {
        for action in ALL.iter().flat_map(|focus| focus.actions.iter().chain(focus.episodes)) {
            assert!(Walk::action_names().any(|name| name == *action), "{action}");
        }
    }
}
