//! When each region reached each of its states, and when the definition of each table changed.
//!
//! A write takes effect at some time between two events: the first replica applies it, and its leader applies it. From
//! the second one on, a client can know of the write.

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
    /// The same, by the time at which a leader applied it.
    shown: BTreeMap<RegionId, Vec<(Duration, Sequence)>>,
    /// When the first state that a recovery has lost began, and the highest lost sequence.
    lost: BTreeMap<RegionId, (Duration, Sequence)>,
    definitions: BTreeMap<String, Definition>,
}

/// The times at which a region may have had a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub from: Duration,
    pub until: Duration,
}

impl Span {
    const ALWAYS: Span = Span { from: Duration::ZERO, until: Duration::MAX };

    fn overlap(self, other: Span) -> Option<Span> {
        Some(Span { from: self.from.max(other.from), until: self.until.min(other.until) })
            .filter(|span| span.from <= span.until)
    }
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

    /// The region's leader has reached `sequence`.
    pub(super) fn show(&mut self, at: Duration, region: RegionId, sequence: Sequence) {
        let shown = self.shown.entry(region).or_default();
        if shown.last().map_or(Sequence(0), |(_, last)| *last) < sequence {
            shown.push((at, sequence));
        }
    }

    /// The region has lost the states after `sequence`.
    pub(super) fn rewind(&mut self, at: Duration, region: RegionId, sequence: Sequence) {
        let (from, newest) = (self.span(region, Sequence(sequence.0 + 1)).from, self.newest(region));
        let lost = self.lost.entry(region).or_insert((from, newest));
        *lost = (from.min(lost.0), newest.max(lost.1));
        for states in [&mut self.states, &mut self.shown].map(|all| all.entry(region).or_default()) {
            states.retain(|(_, state)| *state <= sequence);
            states.push((at, sequence));
        }
    }

    pub(super) fn forget(&mut self, region: RegionId) {
        self.states.remove(&region);
        self.shown.remove(&region);
    }

    pub(super) fn newest(&self, region: RegionId) -> Sequence {
        self.states.get(&region).and_then(|states| states.last()).map_or(Sequence(0), |(_, sequence)| *sequence)
    }

    /// The states that the region may have had from `since` until `until`, the oldest first.
    pub(super) fn between(&self, region: RegionId, since: Duration, until: Duration) -> Vec<Sequence> {
        let (states, shown) = (of(&self.states, region), of(&self.shown, region));
        let earlier = &shown[..shown.partition_point(|(at, _)| *at < since)];
        let first = earlier.last().map_or(Sequence(0), |(_, sequence)| *sequence);
        let later = &states[states.partition_point(|(_, sequence)| *sequence <= first)..];
        let later = later.iter().take_while(|(at, _)| *at <= until).map(|(_, sequence)| *sequence);
        [first].into_iter().chain(later).collect()
    }

    pub(super) fn span(&self, region: RegionId, sequence: Sequence) -> Span {
        let (states, shown) = (of(&self.states, region), of(&self.shown, region));
        let reached = states.get(states.partition_point(|(_, state)| *state < sequence));
        let from = reached.filter(|_| sequence > Sequence(0)).map_or(Duration::ZERO, |(at, _)| *at);
        // After a recovery, the sequence may name a lost state too.
        let lost = self.lost.get(&region).filter(|(_, highest)| sequence <= *highest);
        let left = shown.get(shown.partition_point(|(_, state)| *state <= sequence));
        Span { from: lost.map_or(from, |(at, _)| from.min(*at)), until: left.map_or(Duration::MAX, |(at, _)| *at) }
    }

    /// The combinations of one of its states for each region that can have existed at the same time. None: there are
    /// more than `most`.
    pub(super) fn moments(&self, regions: &[(RegionId, &[Sequence])], most: usize) -> Option<Vec<Vec<Sequence>>> {
        let mut moments = vec![(Span::ALWAYS, Vec::new())];
        for (region, states) in regions {
            let mut longer = Vec::new();
            for state in *states {
                let own = self.span(*region, *state);
                for (span, chosen) in &moments {
                    longer.extend(span.overlap(own).map(|span| (span, [chosen, &[*state][..]].concat())));
                }
                if longer.len() > most {
                    return None;
                }
            }
            moments = longer;
        }
        Some(moments.into_iter().map(|(_, chosen)| chosen).collect())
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

fn of(all: &BTreeMap<RegionId, Vec<(Duration, Sequence)>>, region: RegionId) -> &[(Duration, Sequence)] {
    all.get(&region).map_or(&[], Vec::as_slice)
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
        [(1, 3), (3, 5), (5, 9)].into_iter().for_each(|(time, to)| history.show(at(time), region, Sequence(to)));
        assert_eq!(history.between(region, at(0), at(2)), [0, 3].map(Sequence));
        assert_eq!(history.between(region, at(2), at(4)), [3, 5].map(Sequence));
        assert_eq!(history.between(region, at(6), at(7)), [Sequence(9)]);
    }

    #[test]
    fn a_moment_has_no_write_without_those_that_were_shown_before_it() {
        let (mut history, at) = (History::default(), Duration::from_secs);
        let regions = [0, 1, 2].map(|number| RegionId::new(TableId(1), number));
        // The second write overlaps the third.
        for (region, (applied, shown)) in regions.into_iter().zip([(1, 2), (3, 6), (4, 5)]) {
            history.advance(at(applied), region, Sequence(1));
            history.show(at(shown), region, Sequence(1));
        }
        let states = [0, 1].map(Sequence);
        let moments = |most| history.moments(&regions.map(|region| (region, &states[..])), most);
        let expected = [[0, 0, 0], [1, 0, 0], [1, 1, 0], [1, 0, 1], [1, 1, 1]];
        assert_eq!(moments(5).unwrap(), expected.map(|moment| moment.map(Sequence)));
        assert_eq!(moments(4), None);
    }
}
