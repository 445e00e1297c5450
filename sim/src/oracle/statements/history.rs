//! When each region reached each of its states, and when the definition of each table changed.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::types::{RegionId, Schema, Sequence, TableId};

/// See the module.
#[derive(Default)]
pub(super) struct History {
    /// The sequence after each entry that changed rows, and when the first replica applied it.
    states: BTreeMap<RegionId, Vec<(Duration, Sequence)>>,
    definitions: BTreeMap<String, Definition>,
}

struct Definition {
    table: TableId,
    schema: Schema,
    /// When the name last got another table, other columns or another merge mode.
    changed: Option<Duration>,
    successor: Option<TableId>,
    /// The view that this one has replaced as its successor, with the `changed` of that.
    former: Option<(TableId, Option<Duration>)>,
}

impl History {
    /// A replica has reached `sequence`. Returns the sequence before it, if no replica was there yet.
    pub(super) fn advance(&mut self, at: Duration, region: RegionId, sequence: Sequence) -> Option<Sequence> {
        let before = self.newest(region);
        (region != RegionId::META && sequence > before).then(|| {
            self.states.entry(region).or_default().push((at, sequence));
            before
        })
    }

    /// The region has lost the states after `sequence`.
    pub(super) fn rewind(&mut self, at: Duration, region: RegionId, sequence: Sequence) {
        let states = self.states.entry(region).or_default();
        states.retain(|(_, state)| *state <= sequence);
        states.push((at, sequence));
    }

    pub(super) fn newest(&self, region: RegionId) -> Sequence {
        self.states.get(&region).and_then(|states| states.last()).map_or(Sequence(0), |(_, sequence)| *sequence)
    }

    /// The states that the region had from `since` until `until`, the oldest first.
    pub(super) fn between(&self, region: RegionId, since: Duration, until: Duration) -> Vec<Sequence> {
        let states = self.states.get(&region).map_or(&[][..], Vec::as_slice);
        let (earlier, later) = states.split_at(states.partition_point(|(at, _)| *at < since));
        let first = earlier.last().map_or(Sequence(0), |(_, sequence)| *sequence);
        let later = later.iter().take_while(|(at, _)| *at <= until).map(|(_, sequence)| *sequence);
        [first].into_iter().chain(later).collect()
    }

    /// Meta has applied an entry.
    pub(super) fn follow_catalog(&mut self, at: Duration, meta: &MetaState) {
        for table in meta.tables().filter(|table| !meta.is_successor(table.id)) {
            let mut former = None;
            if let Some(known) = self.definitions.get_mut(&table.name) {
                former = (known.successor == Some(table.id)).then_some((known.table, known.changed));
                known.successor = meta.successor(table.id).map(|successor| successor.id);
            }
            let changed = match self.definitions.get(&table.name) {
                None => None,
                Some(known) if known.table != table.id => Some(at),
                Some(known) if known.schema.version == table.schema.version => continue,
                Some(known) if have_same_rows(&known.schema, &table.schema) => known.changed,
                Some(_) => Some(at),
            };
            let definition =
                Definition { table: table.id, schema: table.schema.clone(), changed, successor: None, former };
            self.definitions.insert(table.name.clone(), definition);
        }
    }

    /// The view that `view` has replaced, if that was the only change of their name at or after `since`.
    pub(super) fn replaced_by(&self, view: &TableDef, since: Duration) -> Option<TableId> {
        let (former, changed) = self.definitions.get(&view.name)?.former?;
        (self.was_redefined(&view.name, since) && changed < Some(since)).then_some(former)
    }

    /// Whether the table of this name was replaced or got other columns at or after `since`.
    pub(super) fn was_redefined(&self, name: &str, since: Duration) -> bool {
        self.definitions.get(name).is_some_and(|definition| definition.changed >= Some(since))
    }
}

/// Whether two versions of a table differ only in what no row shows, such as their indexes.
pub(super) fn have_same_rows(one: &Schema, other: &Schema) -> bool {
    one.columns() == other.columns() && one.options().merge_mode == other.options().merge_mode
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_has_the_state_at_its_start_and_all_later_ones() {
        let (mut history, region, at) = (History::default(), RegionId::new(TableId(1), 0), Duration::from_secs);
        let advanced = [(1, 3), (2, 3), (3, 5), (4, 4), (5, 9)]
            .map(|(time, sequence)| history.advance(at(time), region, Sequence(sequence)).map(|before| before.0));
        assert_eq!(advanced, [Some(0), None, Some(3), None, Some(5)]);
        assert_eq!(history.between(region, at(0), at(2)), [0, 3].map(Sequence));
        assert_eq!(history.between(region, at(2), at(4)), [3, 5].map(Sequence));
        assert_eq!(history.between(region, at(6), at(7)), [Sequence(9)]);
    }
}
