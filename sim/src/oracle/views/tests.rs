//! The oracle, told of fills that are right and of fills that are wrong.

use std::sync::Arc;

use arrow::array::Int64Array;
use bytes::Bytes;
use engine::protocol::region::{Absorb, Taken, WriteRequest};
use engine::region::command::{LegAnswer, encode_answer};
use engine::region::fill::progress::{LegState, LegStep};
use engine::types::{
    FillPosition, Key, LegId, LogId, Op, Position, ReplicaId, Sequence, Timestamp, encode_batch, encode_keys,
};

use super::*;
use crate::facts::testing::{BY, FEEDER, PLACE, absorb, applied, done, leg, source, table, view};
use crate::outcome::item::{Item, Miss, Part};

/// A table `t` of one region and the view of its rows whose `n` is more than 5, as one replica of each applies its log.
struct Logs {
    model: Model,
    fills: FillOracle,
    views: ViewOracle,
    index: u64,
    sequences: BTreeMap<RegionId, u64>,
    /// The last position of the view.
    at: FillPosition,
    /// Rows that its batches leave out of their count.
    skipped: u64,
    /// The item of the last violation of `views`.
    item: Option<Box<Item>>,
}

/// Puts `(k, n)`; none: deletes `k`.
type Change = (i64, Option<i64>);

impl Logs {
    /// The table has `rows`, round 1 has begun, and the destination is fenced.
    fn begun(rows: &[Change]) -> Logs {
        let mut model = Model::default();
        model.learn(&table());
        model.learn(&view());
        let (fills, views) = (FillOracle::default(), ViewOracle::new(false));
        let (sequences, at) = (BTreeMap::new(), FillPosition::default());
        let mut logs = Logs { model, fills, views, index: 0, sequences, at, skipped: 0, item: None };
        logs.apply(PLACE, ViewChange::Begin.by(BY), done()).unwrap();
        logs.written(&[]).unwrap();
        logs.write(rows);
        let attach = ViewChange::Attach { legs: vec![0], view: Box::new(view()) };
        logs.apply(FEEDER, attach.by(BY), done()).unwrap();
        let upto = logs.sequence(FEEDER);
        let leg = LegState { epoch: 1, round: 1, upto: Some(upto), ..leg() };
        logs.leg(LegStep::TakeEpoch, LegState { epoch: 1, ..self::leg() });
        logs.leg(LegStep::Round { done: 0, goes_live: false, rows: 0, at: Timestamp(0) }, leg);
        let hello = Command::Fence { source: source(), epoch: 1 };
        logs.apply(PLACE, hello, encode_answer(&Taken::At(FillPosition::default(), 0))).unwrap();
        logs
    }

    fn sequence(&self, region: RegionId) -> Sequence {
        Sequence(self.sequences.get(&region).copied().unwrap_or_default())
    }

    fn hear(&mut self, event: &Event) -> Result<(), String> {
        self.model.on_event(event);
        self.fills.check_unlogged(&self.model, event).map_err(|violation| violation.signature)?;
        self.views.check_event(&self.model, &self.fills, event).map_err(|violation| {
            self.item = violation.item;
            violation.signature
        })
    }

    fn apply(&mut self, region: RegionId, command: Command, outcome: Bytes) -> Result<(), String> {
        self.index += 1;
        self.hear(&applied(region, LogId { term: 1, index: self.index }, &command, outcome, self.sequence(region).0))
    }

    fn leg(&mut self, step: LegStep, now: LegState) {
        let command = Command::Leg { leg: LegId { view: PLACE.table(), leg: 0 }, epoch: 1, step };
        self.apply(FEEDER, command, encode_answer(&LegAnswer::Leg(Box::new(now)))).unwrap();
    }

    /// Writes to the table.
    fn write(&mut self, changes: &[Change]) {
        *self.sequences.entry(FEEDER).or_default() += changes.len() as u64;
        let (rows, ops) = encoded(changes);
        let write =
            WriteRequest { schema_version: 1, rows, ops, expected: vec![], request: None, acknowledged: 0, file: None };
        self.apply(FEEDER, Command::Write { write, sessions: 9, files: 9 }, done()).unwrap();
    }

    /// A batch up to `to`, and what the view's region writes because of it.
    fn batch(&mut self, to: FillPosition, changes: &[Change]) -> Result<(), String> {
        let from = std::mem::replace(&mut self.at, to.clone());
        let (rows, ops) = encoded(changes);
        let start = Frontier { since: from.done, within: None };
        let end = Frontier { since: to.done, within: to.within.clone() };
        let read = self.model.region(FEEDER).unwrap().slice(&start, &end).len() as u64 - self.skipped;
        let answer = encode_answer(&Taken::At(to.clone(), read));
        let batch = Absorb { rows, ops, changes: changes.len() as u64, read, ..absorb(1, from, to) };
        *self.sequences.entry(PLACE).or_default() += changes.len() as u64;
        self.apply(PLACE, Command::Absorb(batch), answer)?;
        self.written(changes)?;
        let (replica, rows, position) = (ReplicaId(1), changes.len() as u64, self.at.to_string());
        self.hear(&Event::BatchAbsorbed { region: PLACE, replica, feeder: FEEDER, rows, position })
    }

    fn written(&mut self, changes: &[Change]) -> Result<(), String> {
        let (rows, ops) = encoded(changes);
        let (sequence, log_id) = (self.sequence(PLACE), LogId { term: 1, index: self.index });
        self.hear(&Event::ViewWritten { region: PLACE, replica: ReplicaId(1), log_id, rows, ops, sequence })
    }
}

fn batch(changes: &[Change]) -> RecordBatch {
    let keys = Arc::new(Int64Array::from_iter_values(changes.iter().map(|(k, _)| *k))) as ArrayRef;
    let fields = Arc::new(Int64Array::from_iter(changes.iter().map(|(_, n)| *n))) as ArrayRef;
    RecordBatch::try_new(table().schema.to_arrow(), vec![keys, fields]).unwrap()
}

fn encoded(changes: &[Change]) -> (Bytes, Bytes) {
    let ops = changes.iter().map(|(_, n)| if n.is_some() { Op::Put } else { Op::Delete } as u8);
    (encode_batch(&batch(changes)), ops.collect::<Vec<u8>>().into())
}

/// Up to the row of `k`, of the round that ends at `upto`.
fn within(upto: u64, k: i64) -> FillPosition {
    let key: Key = encode_keys(&batch(&[(k, None)]), &table().schema.key()).remove(0);
    FillPosition { done: None, within: Some((Sequence(upto), Position { key, sequence: Sequence(0) })) }
}

/// Right before the row of `k`, as where the columns of a file are read by blocks.
fn before(upto: u64, k: i64) -> FillPosition {
    let FillPosition { done, within } = within(upto, k);
    let within = within.map(|(upto, place)| (upto, Position { sequence: Sequence(u64::MAX), ..place }));
    FillPosition { done, within }
}

fn at(sequence: u64) -> FillPosition {
    FillPosition::at(Sequence(sequence))
}

const ROWS: &[Change] = &[(1, Some(9)), (2, Some(3)), (3, Some(7)), (4, Some(6))];

#[test]
fn a_fill_that_is_right_is_found_right_at_each_batch() {
    let mut logs = Logs::begun(ROWS);
    // Later writes are not part of the round.
    logs.write(&[(1, Some(2)), (5, Some(8))]);
    logs.batch(within(4, 2), &[(1, Some(9))]).unwrap();
    logs.batch(at(4), &[(3, Some(7)), (4, Some(6))]).unwrap();
    let second = LegState { epoch: 1, round: 2, done: Some(Sequence(4)), upto: Some(Sequence(6)), ..leg() };
    logs.leg(LegStep::Round { done: 1, goes_live: false, rows: 0, at: Timestamp(0) }, second);
    logs.batch(at(6), &[(1, None), (5, Some(8))]).unwrap();
    logs.views.judge_whole(&logs.model, &view()).unwrap();
    assert_eq!(logs.views.evaluations(), 5, "at three batches, at the end of the first round, and as a whole");
}

#[test]
fn a_batch_may_end_right_before_a_row() {
    let mut logs = Logs::begun(ROWS);
    logs.batch(before(4, 3), &[(1, Some(9))]).unwrap();
    logs.batch(at(4), &[(3, Some(7)), (4, Some(6))]).unwrap();
    logs.write(&[(1, None), (3, Some(8))]);
    let second = LegState { epoch: 1, round: 2, done: Some(Sequence(4)), upto: Some(Sequence(6)), ..leg() };
    logs.leg(LegStep::Round { done: 1, goes_live: false, rows: 0, at: Timestamp(0) }, second);
    logs.batch(FillPosition { done: Some(Sequence(4)), ..before(6, 3) }, &[(1, None)]).unwrap();
    logs.batch(at(6), &[(3, Some(8))]).unwrap();
}

#[test]
fn a_row_that_is_missing_is_seen_at_its_batch() {
    let mut logs = Logs::begun(ROWS);
    logs.batch(within(4, 2), &[(1, Some(9))]).unwrap();
    assert_eq!(logs.batch(at(4), &[(3, Some(7))]).unwrap_err(), WRONG);

    // The violation names the row of the view, and the version of the feeder's row that it lacks.
    let Part::Group(group) = logs.item.unwrap().part else { panic!("the item is no group") };
    assert_eq!((group.name.as_str(), group.miss, group.good), ("(4)", Some(Miss::Lacks), Sequence(1)));
    assert_eq!(Vec::from_iter(group.rows.iter().map(|row| (row.region, row.sequence))), [(FEEDER, Sequence(4))]);
}

#[test]
fn a_row_that_is_missing_is_seen_at_any_batch_of_a_long_round() {
    let rows: Vec<Change> = (1..=3_000).map(|k| (k, Some(9))).collect();
    let mut logs = Logs::begun(&rows);
    for k in 1..=200 {
        logs.batch(within(3_000, k), &[(k, Some(9))]).unwrap();
    }
    assert_eq!(logs.batch(within(3_000, 201), &[]).unwrap_err(), WRONG);
}

#[test]
fn a_large_group_is_computed_again_only_if_its_change_is_wrong() {
    let Ok(Statement::CreateView(create)) = parse("CREATE MATERIALIZED VIEW v AS SELECT count(*) AS c FROM t") else {
        panic!()
    };
    let made = create
        .resolve(&[("t".to_string(), Arc::new(table()))].into(), &Planner::new().evaluator(Timestamp(0)))
        .unwrap();
    let region = RegionId(10 << 32);
    let regions = vec![engine::catalog::RegionDef { id: region, replicas: BTreeMap::new() }];
    let counting = TableDef {
        id: region.table(),
        schema: made.schema,
        partition: made.partition,
        view: made.view,
        regions,
        ..view()
    };

    let mut model = Logs::begun(&Vec::from_iter((1..=700).map(|k| (k, Some(9))))).model;
    model.learn(&counting);
    let mut queries = Queries::default();
    let mut absorbed = Absorbed::new(&counting, region).unwrap();

    // The region has `k` rows of the table, and writes `count`.
    let mut index = 0;
    let mut check = |k: i64, count: i64| {
        let cell = |column: &Column| match column.column_type {
            ColumnType::UInt8 => Value::UInt(0),
            ColumnType::Binary => Value::Binary(Vec::new()),
            ColumnType::Int64 => Value::Int(count),
            _ => Value::Null,
        };
        let cells = counting.schema.columns().iter().map(|column| Value::to_array(&[cell(column)], column.column_type));
        let rows = encode_batch(&RecordBatch::try_new(counting.schema.to_arrow(), cells.collect()).unwrap());
        index += 1;
        let (log_id, sequence) = (LogId { term: 1, index }, Sequence(index));
        model.on_event(&applied(region, log_id, &ViewChange::Begin.by(BY), done(), index));
        model.on_event(&Event::ViewWritten {
            region,
            replica: ReplicaId(1),
            log_id,
            rows,
            ops: Bytes::new(),
            sequence,
        });
        let frontier = Frontier { since: None, within: within(700, k).within };
        absorbed.advance(&model, &counting, [(source(), frontier)].into_iter()).unwrap();
        absorbed.take_touched(&model, &counting, &mut queries).unwrap().map(|rows| rows.concat())
    };
    check(600, 600);
    assert_eq!(check(610, 610), [[Value::Int(610)], [Value::Int(610)]]);
    assert_eq!(check(620, 620), [[], []]);
    assert_eq!(check(630, 629), [[Value::Int(630)], [Value::Int(629)]]);
}

#[test]
fn a_row_that_its_query_leaves_out_is_seen() {
    let mut logs = Logs::begun(ROWS);
    assert_eq!(logs.batch(within(4, 2), &[(1, Some(9)), (2, Some(3))]).unwrap_err(), WRONG);
}

#[test]
fn a_row_behind_the_position_is_seen() {
    let mut logs = Logs::begun(ROWS);
    assert_eq!(logs.batch(within(4, 2), &[(1, Some(9)), (3, Some(7))]).unwrap_err(), WRONG);
}

#[test]
fn a_row_of_after_the_round_is_seen() {
    let mut logs = Logs::begun(ROWS);
    logs.write(&[(1, Some(8))]);
    assert_eq!(logs.batch(within(4, 2), &[(1, Some(8))]).unwrap_err(), WRONG);
}

#[test]
fn a_row_that_was_and_stays_is_seen() {
    let mut logs = Logs::begun(ROWS);
    logs.batch(at(4), &[(1, Some(9)), (3, Some(7)), (4, Some(6))]).unwrap();
    logs.write(&[(3, Some(1)), (4, None)]);
    let second = LegState { epoch: 1, round: 2, done: Some(Sequence(4)), upto: Some(Sequence(6)), ..leg() };
    logs.leg(LegStep::Round { done: 1, goes_live: false, rows: 0, at: Timestamp(0) }, second);
    assert_eq!(logs.batch(at(6), &[(4, None)]).unwrap_err(), WRONG);
}

#[test]
fn a_view_that_lacks_what_is_in_its_feeders_is_seen_at_calm() {
    let mut logs = Logs::begun(ROWS);
    logs.batch(at(4), &[(1, Some(9)), (3, Some(7)), (4, Some(6))]).unwrap();
    logs.views.judge_whole(&logs.model, &view()).unwrap();
    logs.write(&[(6, Some(9))]);
    let whole = logs.views.judge_whole(&logs.model, &view()).unwrap_err();
    assert_eq!(whole.signature, "a view is not what its query gives");
}

#[test]
fn what_select_returns_is_held_against_what_is_there() {
    let mut logs = Logs::begun(ROWS);
    logs.batch(at(4), &[(1, Some(9)), (3, Some(7)), (4, Some(6))]).unwrap();
    let mut read = |rows: &[Change]| logs.views.judge_read(&logs.model, &view(), &[batch(rows)]);
    read(&[(4, Some(6)), (1, Some(9)), (3, Some(7))]).unwrap();
    for wrong in [&[(1, Some(9)), (3, Some(7))][..], &[(1, Some(9)), (1, Some(9)), (3, Some(7)), (4, Some(6))]] {
        assert_eq!(read(wrong).unwrap_err().signature, "SELECT returns other rows of a view than are in it");
    }
}

#[test]
fn a_view_is_not_read_before_it_is_ready() {
    let mut logs = Logs::begun(ROWS);
    let early = logs.views.judge_select(&logs.model, "SELECT count(*) FROM t, v", 1).unwrap_err();
    assert_eq!(early.signature, "a view was read before it was READY");
    logs.views.judge_select(&logs.model, "SELECT count(*) FROM t", 1).unwrap();
    let mut passes = |sql: &str, rows: u64| logs.views.judge_select(&logs.model, sql, rows).is_ok();
    assert_eq!([1, 2].map(|rows| passes("SELECT k FROM v WHERE k > 0", rows)), [true, false]);
    assert!(!passes("SELECT t.k FROM t JOIN v ON t.k = v.k WHERE t.k > 0", 2));
    let union = "SELECT k FROM t UNION ALL SELECT k FROM v";
    assert_eq!([passes(union, 2), passes(&format!("{union} WHERE false"), 2)], [false, true]);
    logs.batch(at(4), &[(1, Some(9)), (3, Some(7)), (4, Some(6))]).unwrap();
    logs.views
        .check_event(&logs.model, &logs.fills, &Event::ViewReady { region: PLACE, replica: ReplicaId(1) })
        .unwrap();
    logs.views.judge_select(&logs.model, "SELECT count(*) FROM t, v", 1).unwrap();
}

#[test]
fn a_view_that_fails_is_seen_unless_the_scenario_says_so() {
    let (view, reason) = ("v".to_string(), "1 / n cannot be computed for row (1): division by zero".to_string());
    let at_view = Event::ViewFailed { region: PLACE, replica: ReplicaId(1), reason: reason.clone() };
    let at_feeder = Event::LegFailed { region: FEEDER, replica: ReplicaId(1), view, leg: 0, reason };
    for event in [at_view, at_feeder] {
        let mut logs = Logs::begun(ROWS);
        assert_eq!(logs.hear(&event).unwrap_err(), "a view has failed");
        logs.views = ViewOracle::new(true);
        logs.hear(&event).unwrap();
    }
}

#[test]
fn a_skipped_row_is_seen_although_the_query_filters_it_out() {
    let mut logs = Logs::begun(&[(1, Some(9)), (2, Some(0)), (3, Some(9))]);
    logs.batch(within(3, 1), &[(1, Some(9))]).unwrap();
    logs.skipped = 1;
    assert_eq!(logs.batch(at(3), &[(3, Some(9))]).unwrap_err(), "a fill has skipped or repeated rows of its feeder");
}
