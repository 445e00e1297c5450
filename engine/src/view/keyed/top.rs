//! Applies changes to a top-N.
//!
//! Part 2 holds every [candidate](Change) of a partition, in order. Part 1 holds their number and a *bound*: the
//! winners are exactly the candidates up to it. Part 0 shows the winners. Each changed row moves the bound by at most
//! one candidate, so an entry's writes are bounded by its batch. A change beyond the bound reads no candidate.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::change::{Change, cells_of};
use super::{Keyed, Output, PAGE_ROWS};
use crate::error::Result;
use crate::types::Key;
use crate::view::entry::{Item, Scanned, encoded};
use crate::view::layout::Layout;
use crate::view::{Effect, Ranges, Stop};

const SHOWN: u8 = 0;
const STATE: u8 = 1;
const CANDIDATES: u8 = 2;
/// A delta is applied in slices of this many partitions. That bounds the memory for decoded ones.
const SLICE_PARTITIONS: usize = 8_192;

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct State {
    candidates: i64,
    bound: Bytes,
}

/// A partition that a batch changes.
struct Partition<'a> {
    key: &'a [u8],
    old: State,
    /// The candidates that come (1) and go (-1).
    changes: BTreeMap<&'a [u8], i64>,
    /// The number of candidates afterwards.
    candidates: i64,
    /// The old bound would let so many winners too many through, or too few.
    excess: i64,
}

pub(super) async fn apply(
    keyed: &Keyed,
    limit: u64,
    items: &[Item<'_>],
    stored: &dyn Ranges,
    effect: &mut Effect,
) -> Result<(), Stop> {
    let layout = &keyed.layout;
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let by_key: Vec<&[Item]> = items.chunk_by(|a, b| a.0 == b.0).collect();
    for by_key in by_key.chunks(SLICE_PARTITIONS) {
        let rows = layout.row_keys(by_key.iter().map(|items| (items[0].0, STATE, &[][..])));
        let states = stored.states(&rows).await?;
        let mut partitions = Vec::with_capacity(rows.len());
        for ((items, row), state) in by_key.iter().zip(&rows).zip(states) {
            let old =
                state.map(|state| postcard::from_bytes(&state)).transpose().map_err(|_| layout.unreadable(row))?;
            partitions.push(Partition::new(items, old.unwrap_or_default(), limit, layout)?);
        }

        let mut evictions = evictions(&partitions, limit, stored, layout).await?;
        let mut output = Output::new(keyed, partitions.iter().map(|one| one.key).collect());
        for (group, one) in (0..).zip(&partitions) {
            let (moved, bound) = match one.excess {
                0 => (BTreeSet::new(), Some(one.old.bound.to_vec())),
                1.. => evictions.remove(one.key).unwrap_or_default(),
                _ => one.promoted(stored, limit, layout).await?,
            };
            let is_sound = one.candidates >= 0 && moved.len() as u64 == one.excess.unsigned_abs();
            let bound = bound.filter(|_| is_sound).ok_or_else(|| layout.overdrawn(one.key))?;
            one.write(group, &moved, bound, &mut output);
        }
        if keyed.has_marks {
            let growth = |one: &Partition| one.candidates.max(limit) - one.old.candidates.max(limit);
            effect.duplicates += partitions.iter().map(growth).sum::<i64>();
            output.mark(stored, effect).await?;
        }
        output.finish(effect)?;
    }
    Ok(())
}

/// The candidates that the bound passes, and the new bound.
type Moved = (BTreeSet<Vec<u8>>, Option<Vec<u8>>);

/// Moves the bound of each partition that has too many winners.
///
/// In part 2 the winners lie among the losers, so reading them decodes most of the view. Part 0 has them side by side.
/// It lacks those that a filter or an error hides, and only their partitions read part 2.
async fn evictions<'a>(
    partitions: &[Partition<'a>],
    limit: i64,
    stored: &dyn Ranges,
    layout: &Layout,
) -> Result<BTreeMap<&'a [u8], Moved>> {
    let mut evictions = BTreeMap::new();
    let mut crowded: Vec<&Partition> = partitions.iter().filter(|one| one.excess > 0).collect();
    for part in [SHOWN, CANDIDATES] {
        if crowded.is_empty() {
            break;
        }
        let range = |one: &&Partition| layout.row_key(one.key, part, &[])..one.after_bound(part, layout);
        let ranges: Vec<_> = crowded.iter().map(range).collect();
        let mut winners = stored.scan(ranges.clone(), PAGE_ROWS)?;
        for (one, range) in std::mem::take(&mut crowded).into_iter().zip(ranges) {
            let (moved, found) = one.evicted(&mut winners, &range.end).await?;
            if found == one.old.candidates.min(limit) {
                evictions.insert(one.key, moved);
            } else {
                crowded.push(one);
            }
        }
    }
    Ok(evictions)
}

impl<'a> Partition<'a> {
    fn new(items: &[Item<'a>], old: State, limit: i64, layout: &Layout) -> Result<Partition<'a>> {
        let mut changes = Vec::with_capacity(items.len());
        for item in items {
            let Change { was, is, .. } = Change::decode(item, layout)?;
            changes.extend(was.zip(Some(-1)).into_iter().chain(is.zip(Some(1))));
        }
        let changes = BTreeMap::from_iter(changes);
        let candidates = old.candidates + changes.values().sum::<i64>();
        let within: i64 =
            changes.iter().take_while(|(candidate, _)| **candidate <= &old.bound[..]).map(|(_, sign)| sign).sum();
        let excess = old.candidates.min(limit) + within - candidates.min(limit);
        Ok(Partition { key: items[0].0, old, changes, candidates, excess })
    }

    /// The least row key of `part` that no winner can have.
    fn after_bound(&self, part: u8, layout: &Layout) -> Key {
        layout.row_key(self.key, part, &[&self.old.bound[..], &[0]].concat())
    }

    /// The new candidates on one side of the old bound, in order.
    fn added(&self, is_within: bool) -> impl DoubleEndedIterator<Item = Vec<u8>> {
        let is_it =
            move |(candidate, sign): &(&&[u8], &i64)| **sign > 0 && (**candidate <= &self.old.bound[..]) == is_within;
        self.changes.iter().filter(is_it).map(|(candidate, _)| candidate.to_vec())
    }

    /// Moves the bound before the last `excess` winners. Also returns the number of stored winners, which end at `end`.
    async fn evicted(&self, winners: &mut Scanned, end: &Key) -> Result<(Moved, i64)> {
        let wanted = self.excess as usize + 1;
        let mut found = 0;
        let mut last: BTreeSet<Vec<u8>> = self.added(true).rev().take(wanted).collect();
        while let Some((winner, _)) = winners.next_below(end).await? {
            found += 1;
            if !self.changes.contains_key(winner) {
                last.insert(winner.to_vec());
            }
            if last.len() > wanted {
                last.pop_first();
            }
        }
        let bound = last.pop_first();
        Ok(((last, bound), found))
    }

    /// Moves the bound past the first `-excess` losers.
    async fn promoted(&self, stored: &dyn Ranges, limit: i64, layout: &Layout) -> Result<Moved> {
        let wanted = self.excess.unsigned_abs() as usize;
        let mut first = BTreeSet::new();
        if self.old.candidates > limit {
            let end = layout.ranges(&[self.key], CANDIDATES).remove(0).end;
            let mut losers =
                stored.scan(vec![self.after_bound(CANDIDATES, layout)..end.clone()], wanted.clamp(8, PAGE_ROWS))?;
            while first.len() < wanted
                && let Some((loser, _)) = losers.next_below(&end).await?
            {
                if !self.changes.contains_key(loser) {
                    first.insert(loser.to_vec());
                }
            }
        }
        first.extend(self.added(false).take(wanted));
        while first.len() > wanted {
            first.pop_last();
        }
        let bound = first.last().cloned();
        Ok((first, bound))
    }

    fn write(&self, group: u32, moved: &BTreeSet<Vec<u8>>, bound: Vec<u8>, output: &mut Output<'_>) {
        let unchanged = moved.iter().map(Vec::as_slice).filter(|candidate| !self.changes.contains_key(candidate));
        for (candidate, sign) in
            self.changes.iter().map(|(candidate, sign)| (*candidate, *sign)).chain(unchanged.map(|one| (one, 0)))
        {
            let won = sign <= 0 && candidate <= &self.old.bound[..];
            let wins = sign >= 0 && candidate <= &bound[..];
            if won != wins {
                let cells = [cells_of(candidate), &[]];
                output.change(group, [candidate, &[]], won.then_some(cells), wins.then_some(cells));
            }
            if sign != 0 {
                output.rows.set(group, CANDIDATES, candidate, (sign > 0).then_some(&[]));
            }
        }

        let new = State { candidates: self.candidates, bound: bound.into() };
        if new != self.old {
            output.rows.set(group, STATE, &[], (new.candidates > 0).then(|| encoded(&new)).as_deref());
        }
    }
}
