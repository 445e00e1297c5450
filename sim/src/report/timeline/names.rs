//! The names of regions, groups and lanes, as people read them.

use std::collections::BTreeMap;

use crate::text::region_name;

/// In the name of a lane of batches, this stands between the fill and the region that gets them.
pub(super) const TO: &str = " → ";

/// Tables by name instead of by id.
pub(super) struct Names(BTreeMap<u32, String>);

impl Names {
    pub(super) fn new(tables: &BTreeMap<u32, String>) -> Names {
        // Of several tables of one name each keeps its id.
        let several = |name: &String| tables.values().filter(|other| *other == name).count() > 1;
        let name =
            |(id, name): (&u32, &String)| (*id, if several(name) { format!("{name}(t{id})") } else { name.clone() });
        Names(tables.iter().map(name).collect())
    }

    /// `region=t5/0` as `region=flights/0`
    pub(super) fn readable(&self, text: &str) -> String {
        let word = |word: &str| {
            let (field, value) = word.split_once('=').map_or(("", word), |(field, value)| (field, value));
            match (region_name(&self.0, value), field) {
                (None, _) => word.to_string(),
                (Some(name), "") => name,
                (Some(name), field) => format!("{field}={name}"),
            }
        };
        text.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }
}

/// The heading of a group of lanes.
pub(super) fn group_title(group: &str) -> String {
    match group {
        "run" => "Faults and steps".to_string(),
        "clients" => "Clients".to_string(),
        "regions" => "Leaders".to_string(),
        "views" => "Fills".to_string(),
        "sinks" => "Messages of sinks".to_string(),
        node => format!("Node {node}"),
    }
}

/// The name of a lane. That of a fill has two lines: what is filled, and from where.
pub(super) fn lane_title(group: &str, lane: &str) -> String {
    match (group, lane) {
        ("views", lane) if let Some((_, destination)) = lane.rsplit_once(TO) => format!("↳ to {destination}"),
        ("views", lane) if let Some((source, view)) = lane.split_once(" > ") => format!("{view}\nfrom {source}"),
        ("run", "scenario") => "steps".to_string(),
        ("run", node) if node.starts_with('n') => format!("node {node}"),
        ("clients", "frontend") => "routing".to_string(),
        ("clients", "steps") => "the scenario's SQL".to_string(),
        (_, "net") => "network".to_string(),
        (_, "node") => "process".to_string(),
        (_, "meta") => "meta (catalog)".to_string(),
        (_, lane) => lane.to_string(),
    }
}
