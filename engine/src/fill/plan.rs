//! Chooses the next step for a leg. It is a pure function of the logged leg, the targets' positions, and the
//! newest sequence.
//!
//! A *window* is the changes between two sequences. It is sent to each target that has its start and not its end,
//! from that target's position in it. A window starts only when all targets have the previous one. So after
//! any failure at most one window is open. The positions contain its end, and it is finished with the same bounds.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::region::fill::progress::LegState;
use crate::types::{FillPosition, Position, RegionId, Sequence, Timestamp};

/// The executor's knowledge of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Target {
    /// The position that it reported last.
    pub position: FillPosition,
    /// Number of feeder rows that were read in the target's current or last window, up to its position.
    pub read: u64,
    /// End of the last window that was sent whole to this target.
    pub sent: Option<Sequence>,
}

impl Target {
    /// The sequence up to which it has all changes.
    fn has(&self, leg: &LegState) -> Option<Sequence> {
        self.position.done.max(self.sent).max(leg.done)
    }

    /// The window that it has only partly: its end, and the last key.
    fn open(&self, leg: &LegState) -> Option<&(Sequence, Position)> {
        self.position.within.as_ref().filter(|(upto, _)| self.has(leg) < Some(*upto))
    }
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Wait until rows are written.
    Wait,
    /// All targets have the round. Log its end and the start of the next one.
    Round {
        /// So few rows are left that no further round is needed.
        goes_live: bool,
    },
    /// Send a window.
    Send(Window),
    /// The positions are inconsistent: no correct sender can have produced them.
    Broken(String),
}

/// A window and its targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// The sequence after which the window starts. None: it has all rows.
    pub since: Option<Sequence>,
    /// The sequence at which the window ends.
    pub upto: Sequence,
    /// The targets that need the window, each with the last key that it already has.
    pub to: BTreeMap<RegionId, Option<Position>>,
}

/// The next step of `leg`. `visible` is the newest readable sequence, or for a live leg the end of its next window. The
/// leg goes live when at most `live_rows` versions are left.
pub(super) fn next(leg: &LegState, targets: &BTreeMap<RegionId, Target>, visible: Sequence, live_rows: u64) -> Next {
    // Choose the end of the window, unless a round must start or end first.
    let all_have = reached(leg, targets);
    let upto = match (leg.is_live, leg.upto) {
        (false, None) => return Next::Round { goes_live: false },
        (false, Some(upto)) if all_have >= Some(upto) => {
            return Next::Round { goes_live: visible.0.saturating_sub(upto.0) <= live_rows };
        }
        (false, Some(upto)) => upto,
        (true, _) => {
            // First finish a window that an earlier attempt started.
            let begun = targets.values().filter_map(|one| one.open(leg).map(|(upto, _)| *upto).max(one.has(leg)));
            match begun.max().filter(|begun| all_have < Some(*begun)) {
                Some(begun) => begun,
                None if all_have < Some(visible) => visible,
                None => return Next::Wait,
            }
        }
    };

    // The window goes to the targets that are furthest behind, and starts at their sequence.
    let behind = || targets.iter().filter(|(_, one)| one.has(leg) < Some(upto));
    let Some(since) = behind().map(|(_, one)| one.has(leg)).min() else { return Next::Wait };
    let mut to = BTreeMap::new();

    // A target that has a part of the window continues after its last key.
    for (region, one) in behind().filter(|(_, one)| one.has(leg) == since) {
        let from = match one.open(leg) {
            Some((end, _)) if *end != upto => {
                let position = &one.position;
                return Next::Broken(format!(
                    "region {region} is at {position}, but the current window ends at {upto}"
                ));
            }
            open => open.map(|(_, key)| key.clone()),
        };
        to.insert(*region, from);
    }
    Next::Send(Window { since, upto, to })
}

/// The sequence up to which all targets have all changes.
pub(super) fn reached(leg: &LegState, targets: &BTreeMap<RegionId, Target>) -> Option<Sequence> {
    targets.values().map(|one| one.has(leg)).min().flatten()
}

/// The positions of the targets that have exactly the changes up to `done`.
pub(super) fn positions_at(
    leg: &LegState,
    targets: &BTreeMap<RegionId, Target>,
    done: Sequence,
) -> BTreeMap<RegionId, FillPosition> {
    let exact = targets.iter().filter(|(_, one)| one.has(leg) == Some(done) && one.open(leg).is_none());
    exact.map(|(region, one)| (*region, one.position.clone())).collect()
}

/// Returns why the leg is stale, or none. A leg is stale if it retains too many bytes of old versions, or retains them
/// for too long. Without this limit, a leg that makes no progress would retain them forever.
///
/// `kept` is the retained bytes. `quiet` is the time for which this leader has seen no progress. It caps the age of the
/// versions, because the leg may have lagged only for lack of a leader, and a wall clock may jump. `limits` are the
/// maximum bytes and the maximum age in milliseconds, where 0 means no limit.
pub(super) fn stale(leg: &LegState, kept: u64, quiet: Duration, now: Timestamp, limits: (u64, u64)) -> Option<String> {
    let age_ms = age_ms(leg, quiet, now);
    let is_over = |value: u64, limit: u64| limit > 0 && value > limit;
    let (bytes_max, ms_max) = limits;
    let is_stale = kept > 0 && (is_over(kept, bytes_max) || is_over(age_ms, ms_max));
    is_stale.then(|| {
        format!("has retained {kept} bytes for the view for {age_ms} ms; fill_stale_bytes = {bytes_max}, fill_stale_ms = {ms_max}")
    })
}

/// The age of the versions that the leg retains, for [`stale`].
pub(super) fn age_ms(leg: &LegState, quiet: Duration, now: Timestamp) -> u64 {
    let by_clock = u64::try_from(now.0.saturating_sub(leg.at.0)).unwrap_or(0);
    by_clock.min(u64::try_from(quiet.as_millis()).unwrap_or(u64::MAX))
}

/// Number of rows read in the round that has just completed.
pub(super) fn rows(leg: &LegState, targets: &BTreeMap<RegionId, Target>) -> u64 {
    let Some(upto) = leg.upto else { return 0 };
    // Only a target that reached the window's end has the full count. The others may have missed pages without
    // rows for them.
    let ends = |one: &&Target| one.sent == Some(upto) || one.position == FillPosition::at(upto);
    targets.values().filter(ends).map(|one| one.read).max().unwrap_or(0)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::catalog::{PartitionRule, TableDef};
    use crate::types::{Column, ColumnId, ColumnType, Key, ProcedureId, Schema, TableId};

    const S: fn(u64) -> Sequence = Sequence;

    pub(in super::super) fn leg(done: Option<u64>, upto: Option<u64>, is_live: bool) -> LegState {
        let column = Column {
            id: ColumnId(1),
            name: "a".into(),
            column_type: ColumnType::Int64,
            nullable: true,
            default: None,
            is_plain: false,
        };
        let view = TableDef {
            id: TableId(9),
            name: "v".into(),
            schema: Schema::of_view(vec![column], &["a".into()]),
            partition: PartitionRule::Hash { columns: vec!["a".into()], regions: 1 },
            regions: Vec::new(),
            view: None,
            indexes: Default::default(),
        };
        LegState {
            view: Box::new(view),
            epoch: 1,
            takeovers: 0,
            retries: 0,
            rows: 0,
            round: u64::from(upto.is_some()),
            done: done.map(S),
            upto: upto.map(S),
            is_live,
            is_paused: false,
            rate_limit: None,
            told_by: ProcedureId(0),
            failed: None,
            at: Timestamp(0),
        }
    }

    fn key(key: &'static str) -> Position {
        Position { key: Key(key.as_bytes().into()), sequence: S(0) }
    }

    fn at(done: Option<u64>) -> FillPosition {
        FillPosition { done: done.map(S), within: None }
    }

    fn within(done: Option<u64>, upto: u64, k: &'static str) -> FillPosition {
        FillPosition { done: done.map(S), within: Some((S(upto), key(k))) }
    }

    fn step(leg: &LegState, positions: &[FillPosition], visible: u64) -> Next {
        let target = |(at, position): (usize, &FillPosition)| {
            (RegionId(at as u64), Target { position: position.clone(), ..Target::default() })
        };
        next(leg, &positions.iter().enumerate().map(target).collect(), S(visible), 3)
    }

    fn send(since: Option<u64>, upto: u64, to: &[(u64, Option<&'static str>)]) -> Next {
        let to = to.iter().map(|(region, from)| (RegionId(*region), from.map(key))).collect();
        Next::Send(Window { since: since.map(S), upto: S(upto), to })
    }

    #[test]
    fn rounds_follow_each_other_until_little_is_left() {
        assert_eq!(step(&leg(None, None, false), &[at(None)], 9), Next::Round { goes_live: false });
        let first = leg(None, Some(9), false);
        assert_eq!(step(&first, &[at(None), at(None)], 20), send(None, 9, &[(0, None), (1, None)]));
        assert_eq!(step(&first, &[at(Some(9)), within(None, 9, "k")], 20), send(None, 9, &[(1, Some("k"))]));
        assert_eq!(step(&first, &[at(Some(9)), at(Some(9))], 20), Next::Round { goes_live: false });
        assert_eq!(step(&first, &[at(Some(9)), at(Some(9))], 12), Next::Round { goes_live: true });
        // Region 1 had nothing to get in the first round.
        let second = leg(Some(9), Some(20), false);
        assert_eq!(step(&second, &[at(Some(9)), at(None)], 30), send(Some(9), 20, &[(0, None), (1, None)]));
    }

    #[test]
    fn what_was_begun_is_finished_as_it_was_begun() {
        let live = leg(Some(20), None, true);
        assert_eq!(step(&live, &[at(Some(9)), at(None)], 20), Next::Wait);
        assert_eq!(step(&live, &[at(Some(20)), at(None)], 25), send(Some(20), 25, &[(0, None), (1, None)]));
        // A leader reached 24 in region 0 and the middle of that window in region 1. It had no rows for region 2 since
        // 20.
        let found = [at(Some(24)), within(Some(22), 24, "k"), at(Some(20))];
        assert_eq!(step(&live, &found, 30), send(Some(20), 24, &[(2, None)]));
        let found = [at(Some(24)), within(Some(22), 24, "k"), at(Some(24))];
        assert_eq!(step(&live, &found, 30), send(Some(22), 24, &[(1, Some("k"))]));
        assert_eq!(
            step(&live, &[at(Some(24)), at(Some(24)), at(Some(24))], 30),
            send(Some(24), 30, &[(0, None), (1, None), (2, None)])
        );
        // Two windows cannot be open.
        let found = [within(Some(20), 22, "k"), within(Some(20), 24, "k")];
        assert!(matches!(step(&live, &found, 30), Next::Broken(_)));
    }

    #[test]
    fn what_was_sent_counts_where_nothing_was_to_be_sent() {
        let live = leg(Some(20), None, true);
        let mut targets = BTreeMap::new();
        targets.insert(RegionId(0), Target { position: at(Some(9)), sent: Some(S(25)), read: 0 });
        assert_eq!(next(&live, &targets, S(25), 3), Next::Wait);
        targets.insert(RegionId(1), Target { position: at(Some(22)), sent: None, read: 0 });
        assert_eq!(next(&live, &targets, S(25), 3), send(Some(22), 25, &[(1, None)]));
    }

    #[test]
    fn a_leg_is_given_up_when_it_keeps_too_much_or_for_too_long() {
        let leg = LegState { at: Timestamp(1_000), ..leg(Some(20), None, true) };
        let stale = |leg: &LegState, kept, quiet, now| {
            stale(leg, kept, Duration::from_millis(quiet), Timestamp(now), (10, 500)).is_some()
        };
        assert!(!stale(&leg, 10, 900, 1_500) && stale(&leg, 11, 900, 1_500) && stale(&leg, 10, 900, 1_501));
        assert!(!stale(&leg, 0, 9_000, 9_000), "nothing is kept for it");
        assert!(!stale(&leg, 1, 500, 9_500), "nobody was there to read for it, or the clock jumped");
        assert!(stale(&leg, 1, 501, 9_500));
    }

    #[test]
    fn a_round_has_as_many_rows_as_were_read_to_its_end() {
        let second = leg(Some(9), Some(20), false);
        let rows = |found: &[(FillPosition, Option<u64>, u64)]| {
            let target = |(position, sent, read): &(FillPosition, Option<u64>, u64)| Target {
                position: position.clone(),
                sent: sent.map(S),
                read: *read,
            };
            let found = found.iter().map(target).enumerate().map(|(at, one)| (RegionId(at as u64), one));
            rows(&second, &found.collect())
        };
        // The count of 50 is from an earlier round: that target had no rows in this one.
        assert_eq!(rows(&[(at(Some(20)), None, 7), (at(Some(9)), None, 50)]), 7);
        assert_eq!(rows(&[(at(Some(9)), Some(20), 7), (within(Some(9), 20, "k"), Some(20), 7)]), 7);
        assert_eq!(rows(&[(at(Some(9)), None, 50)]), 0);
    }
}
