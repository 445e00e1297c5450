//! The names of regions in the `events` file.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::event::Event;
use engine::types::{RegionId, ReplicaId};

use crate::facts::Model;
use crate::text::region_name;

/// Separates the text of an event from the ids of the regions that it names.
const IDS: &str = " | ";

/// The fields of events that hold a region.
const FIELDS: [&str; 3] = ["region", "feeder", "destination"];

/// The tables and replicas of a recorded run. Clones share them. The network reads them without the hub's lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    tables: BTreeMap<u32, String>,
    replicas: BTreeMap<ReplicaId, RegionId>,
}

impl Names {
    /// Follows the catalog.
    pub(crate) fn learn(&self, event: &Event, model: &Model) {
        let mut known = self.known();
        if known.tables != *model.names() {
            known.tables = model.names().clone();
        }
        if let Event::ReplicaOpened { region, replica, .. } = event {
            known.replicas.insert(*replica, *region);
            let peers = model.replicas.places().iter().filter(|(_, (of, _))| of == region);
            known.replicas.extend(peers.map(|(peer, _)| (*peer, *region)));
        }
    }

    /// The region `t1/0` as `orders/0`. The name is one word.
    pub(crate) fn region(&self, id: &str) -> String {
        let name = region_name(&self.known().tables, id);
        name.map_or_else(|| id.to_string(), |name| name.replace(char::is_whitespace, "_"))
    }

    /// The name of the replica's region.
    pub(crate) fn region_of(&self, replica: ReplicaId) -> Option<String> {
        let region = self.known().replicas.get(&replica).copied();
        region.map(|region| self.region(&region.to_string()))
    }

    /// Turns `region=t1/0 rows=4` into `region=orders/0 rows=4 | region=t1/0`. Two tables of a run can have one name.
    pub(crate) fn named(&self, fields: &str) -> String {
        let mut words: Vec<String> = fields.split(' ').map(str::to_string).collect();
        let mut ids = Vec::new();
        for field in FIELDS {
            let Some(word) = words.iter_mut().find(|word| value(word, field).is_some()) else { continue };
            let named = format!("{field}={}", self.region(&word[field.len() + 1..]));
            if named != *word {
                ids.push(std::mem::replace(word, named));
            }
        }

        // The events of the log name only a replica.
        let replica = value(&words[0], "replica").and_then(|id| id.strip_prefix('r')?.parse().ok());
        words.extend(replica.and_then(|id| self.region_of(ReplicaId(id))).map(|region| format!("of={region}")));
        if ids.is_empty() { words.join(" ") } else { format!("{}{IDS}{}", words.join(" "), ids.join(" ")) }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A line of the `events` file with the ids of its regions in place of their names. None if it has no names.
pub(crate) fn with_region_ids(line: &str) -> Option<String> {
    let (text, ids) = line.rsplit_once(IDS)?;
    let mut words: Vec<&str> = text.split(' ').collect();
    for id in ids.split(' ') {
        let field = FIELDS.into_iter().find(|field| value(id, field).is_some())?;
        *words.iter_mut().find(|word| value(word, field).is_some())? = id;
    }
    Some(words.join(" "))
}

fn value<'a>(word: &'a str, field: &str) -> Option<&'a str> {
    word.strip_prefix(field)?.strip_prefix('=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_come_back_whatever_the_tables_are_called() {
        let names = Names::default();
        names.known().tables = BTreeMap::from([(1, "t2".to_string()), (2, "a | b".to_string())]);
        let fields = "region=t2/0 replica=r9 feeder=t1/3 position=key ('x | region=t1/0')";
        let named = names.named(fields);
        assert!(named.starts_with("region=a_|_b/0 replica=r9 feeder=t2/3 position=key ('x | region=t1/0')"), "{named}");
        assert_eq!(with_region_ids(&named).as_deref(), Some(fields));
        assert_eq!(with_region_ids("SELECT a | b"), None);
    }
}
