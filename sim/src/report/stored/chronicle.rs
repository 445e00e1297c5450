//! Reads the [`Chronicle`] from the events of a run directory that 7b4d0f3d or an earlier build wrote.

use std::collections::BTreeMap;
use std::path::Path;

use crate::outcome::chronicle::{Chronicle, Positions, Reign};
use crate::report::timeline::recorded::{self, Recorded};

#[derive(Default)]
struct Reader {
    reigns: BTreeMap<String, Vec<Reign>>,
    /// By the view's region and its feeder. The events do not tell two scans of one feeder apart.
    positions: BTreeMap<(String, String), Positions>,
    /// The last entry of each region that any replica has applied.
    applied: BTreeMap<String, u64>,
    /// Whether the latest entry is new. Followers and restarts repeat its events.
    is_new: bool,
}

pub(super) fn of_events(events: &Path) -> Result<Chronicle, String> {
    let mut reader = Reader::default();
    recorded::each(events, |event| reader.read(event))?;
    Ok(Chronicle {
        reigns: reader.reigns.into_values().flatten().collect(),
        positions: reader.positions.into_values().collect(),
        holds: Vec::new(),
    })
}

impl Reader {
    fn read(&mut self, event: &Recorded<'_>) {
        if let Some((region, index)) = event.applied() {
            let last = self.applied.entry(region.to_string()).or_default();
            self.is_new = index > *last;
            *last = index.max(*last);
        }

        let region = event.field("region").unwrap_or_default().to_string();
        match event.kind {
            "BecameLeader" => self.elect(region, event),
            "down.begins" => {
                let current = self.reigns.values_mut().filter_map(|reigns| reigns.last_mut());
                for reign in current.filter(|reign| reign.node == event.node) {
                    reign.until_us.get_or_insert(event.at);
                }
            }
            "BatchAbsorbed" | "BatchRefused" if self.is_new => self.take_batch(region, event),
            _ => {}
        }
    }

    fn elect(&mut self, region: String, event: &Recorded<'_>) {
        let term: u64 = event.field("term").and_then(|term| term.parse().ok()).unwrap_or_default();
        let reigns = self.reigns.entry(region.clone()).or_default();
        if let Some(last) = reigns.last_mut() {
            if last.term > term {
                return;
            }
            last.until_us.get_or_insert(event.at);
        }
        reigns.push(Reign { region, node: event.node, term, from_us: event.at, until_us: None });
    }

    fn take_batch(&mut self, region: String, event: &Recorded<'_>) {
        let feeder = event.field("feeder").unwrap_or_default().to_string();
        let key = (region.clone(), feeder.clone());
        let positions = self.positions.entry(key).or_insert(Positions { region, feeder, ..Positions::default() });

        let rest = |field: &str| event.text.split_once(field).map_or("", |(_, rest)| rest).to_string();
        if event.kind == "BatchAbsorbed" {
            positions.last = rest(" position=");
            positions.stored.push((event.at, positions.last.clone()));
        } else if !rest(" answer=").starts_with("the view is at ") {
            positions.rejected.push((event.at, rest(" answer=")));
        }
    }
}
