use std::time::Duration;

use engine::region::command::encode_answer;
use engine::region::fill::progress::LegState as Answered;
use engine::types::{Key, Position, ReplicaId, Timestamp};

use super::*;
use crate::facts::testing::{self, BY, FEEDER, PLACE, absorb, applied, done, source, table, view};

impl FillOracle {
    /// Checks an event that need not be in the log of `model`.
    pub(in crate::oracle) fn check_unlogged(&mut self, model: &Model, event: &Event) -> Result<(), Violation> {
        let is_new =
            |entry: &Entry| self.regions.get(&entry.region).and_then(|known| known.last) < Some(entry.id.index);
        match Entry::of(Duration::ZERO, event, Sequence(0)).filter(is_new) {
            Some(entry) => self.applied(model, &entry),
            None => self.follow(event),
        }
    }
}

/// Entries of a region of a view, each as its only replica applies it.
#[derive(Default)]
struct Log {
    model: Model,
    oracle: FillOracle,
    term: u64,
    index: u64,
    /// The latest epoch, and the number of epochs before it.
    heard: u64,
    retries: u64,
}

impl Log {
    fn apply(&mut self, region: RegionId, command: &Command, outcome: Bytes) -> Result<(), String> {
        self.index += 1;
        let event = applied(region, LogId { term: self.term, index: self.index }, command, outcome, self.index);
        self.oracle.check_unlogged(&self.model, &event).map_err(|violation| violation.signature)
    }

    fn begun(epoch: u64) -> Log {
        let mut log = Log::default();
        log.apply(FEEDER, &ViewChange::Begin.by(BY), done()).unwrap();
        log.apply(PLACE, &ViewChange::Begin.by(BY), done()).unwrap();
        log.greet(epoch, at(0)).unwrap();
        log.single_rows();
        log
    }

    /// A view of one leg reads the feeder.
    fn attached() -> Log {
        let mut log = Log::default();
        log.model.learn(&table());
        log.model.learn(&view());
        log.apply(PLACE, &ViewChange::Begin.by(BY), done()).unwrap();
        let attach = ViewChange::Attach { legs: vec![0], view: Box::new(view()) };
        log.apply(FEEDER, &attach.by(BY), done()).unwrap();
        log.single_rows();
        log
    }

    /// Each write to the feeder has one row.
    fn single_rows(&mut self) {
        self.oracle.regions.entry(FEEDER).or_default().ends.extend((0..1_000).map(Sequence));
    }

    /// The leader of `epoch` logs a step, and the region returns the leg as `now`.
    fn step(&mut self, epoch: u64, step: LegStep, now: Leg) -> Result<(), String> {
        let Leg { epoch: heard, round, done, upto, is_live, .. } = now;
        if matches!(step, LegStep::TakeEpoch) && heard > self.heard {
            // All these epochs are of one term.
            self.retries += u64::from(self.heard > 0);
            self.heard = heard;
        }
        let now = Answered { epoch: heard, retries: self.retries, round, done, upto, is_live, ..testing::leg() };
        let answer = encode_answer(&LegAnswer::Leg(Box::new(now)));
        self.apply(FEEDER, &Command::Leg { leg: LEG, epoch, step }, answer)
    }

    /// The leader of `epoch` advances the leg to `done`, and the region returns `told`.
    fn advance(&mut self, epoch: u64, done: u64, told: Option<u64>) -> Result<(), String> {
        let legs = BTreeMap::from([(LEG, (epoch, Sequence(done)))]);
        let told: BTreeMap<LegId, Sequence> = told.map(|done| (LEG, Sequence(done))).into_iter().collect();
        self.apply(FEEDER, &Command::Advance { legs, at: Timestamp(0) }, encode_answer(&told))
    }

    /// The sequence of the next entry.
    fn next(&self) -> u64 {
        self.index + 1
    }

    fn greet(&mut self, epoch: u64, position: FillPosition) -> Result<(), String> {
        self.apply(PLACE, &Command::Fence { source: source(), epoch }, encode_answer(&taken(position)))
    }

    fn batch(&mut self, epoch: u64, from: FillPosition, to: FillPosition, answer: Taken) -> Result<(), String> {
        // The feeder goes on meanwhile.
        self.apply(FEEDER, &Command::Unpin { name: "x".into() }, done()).unwrap();
        self.apply(PLACE, &Command::Absorb(absorb(epoch, from, to)), encode_answer(&answer))
    }
}

const LEG: LegId = LegId { view: TableId(9), leg: 0 };
const NOT_READ: &str = "a leg is through with what it did not read";

/// A leg that the leader of term 1 reads; 0: none.
fn leg(round: u64, done: u64, upto: u64) -> Leg {
    let sequence = |at: u64| (at > 0).then_some(Sequence(at));
    let (done, upto) = (sequence(done), sequence(upto));
    Leg { epoch: 1, round, done, upto, is_live: false, rows: 0, begun: (0, 0), epochs: BTreeSet::new() }
}

fn round(done: u64) -> LegStep {
    LegStep::Round { done, goes_live: false, rows: 0, at: Timestamp(0) }
}

fn taken(position: FillPosition) -> Taken {
    Taken::At(position, 0)
}

/// 0: nothing yet.
fn at(sequence: u64) -> FillPosition {
    match sequence {
        0 => FillPosition::default(),
        sequence => FillPosition::at(Sequence(sequence)),
    }
}

fn within(upto: u64, key: &'static str) -> FillPosition {
    let position = Position { key: Key(key.as_bytes().into()), sequence: Sequence(0) };
    FillPosition { done: None, within: Some((Sequence(upto), position)) }
}

#[test]
fn a_window_that_ends_in_the_middle_of_a_write_is_seen() {
    let mut log = Log::begun(1);
    log.oracle.regions.get_mut(&FEEDER).unwrap().ends.remove(&Sequence(2));
    log.batch(1, at(0), at(1), taken(at(1))).unwrap();
    let found = log.batch(1, at(1), at(2), taken(at(2))).unwrap_err();
    assert_eq!(found, "a batch is of a window that ends in the middle of a write");
}

#[test]
fn a_batch_that_does_not_begin_where_the_region_is_must_not_be_taken() {
    let mut log = Log::begun(1);
    log.batch(1, at(0), within(3, "b"), taken(within(3, "b"))).unwrap();
    log.batch(1, at(0), within(3, "b"), taken(within(3, "b"))).unwrap();
    let gap = log.batch(1, within(3, "c"), at(3), taken(at(3))).unwrap_err();
    assert_eq!(gap, "a region of a view takes what it must not, or refuses what it must take");
    let mut log = Log::begun(1);
    let refused = log.batch(1, at(0), at(2), taken(at(0))).unwrap_err();
    assert_eq!(refused, "a region of a view takes what it must not, or refuses what it must take");
}

#[test]
fn rows_of_a_batch_that_is_not_taken_are_seen() {
    let mut log = Log::begun(1);
    let written = |log: &mut Log| {
        let log_id = LogId { term: 1, index: log.index };
        let (rows, ops, sequence) = (Bytes::new(), Bytes::from_static(&[1]), Sequence(9));
        let event = Event::ViewWritten { region: PLACE, replica: ReplicaId(1), log_id, rows, ops, sequence };
        log.oracle.check_unlogged(&log.model, &event).map_err(|violation| violation.signature)
    };
    log.batch(1, at(0), at(3), taken(at(3))).unwrap();
    written(&mut log).unwrap();
    log.batch(1, at(0), at(3), taken(at(3))).unwrap();
    let signature = written(&mut log).unwrap_err();
    assert_eq!(signature, "a region of a view writes rows of a batch that it does not take");
}

#[test]
fn a_leader_before_the_one_that_said_hello_is_not_heard() {
    let mut log = Log::begun(2);
    log.batch(1, at(0), at(3), Taken::Deposed { epoch: 2 }).unwrap();
    let signature = log.batch(1, at(0), at(3), taken(at(3))).unwrap_err();
    assert_eq!(signature, "a region of a view takes what it must not, or refuses what it must take");
}

#[test]
fn a_leader_that_takes_over_begins_where_the_region_is() {
    let mut log = Log::begun(1);
    log.batch(1, at(0), within(3, "b"), taken(within(3, "b"))).unwrap();
    log.greet(2, within(3, "b")).unwrap();
    log.batch(2, within(3, "b"), at(3), taken(at(3))).unwrap();
    assert_eq!(log.oracle.take_resumed(), [(PLACE, true)]);
    log.greet(3, at(3)).unwrap();
    let signature = log.batch(3, at(0), within(3, "b"), taken(at(3))).unwrap_err();
    assert_eq!(signature, "a leader does not begin where the region of the view is");
    assert_eq!(log.oracle.take_resumed(), [(PLACE, false)]);
}

#[test]
fn more_batches_astray_than_a_window_for_each_hello_are_seen() {
    let mut log = Log::begun(1);
    log.batch(1, at(0), at(3), taken(at(3))).unwrap();
    log.batch(1, within(3, "b"), at(3), taken(at(3))).unwrap();
    let signature = log.batch(1, within(3, "c"), at(3), taken(at(3))).unwrap_err();
    assert_eq!(signature, "more is sent again than a window for each hello");
    // One that overtook another is taken in the end.
    let mut log = Log::begun(1);
    log.oracle.allow_window(2);
    log.oracle.allow_window(1);
    log.batch(1, at(0), within(3, "a"), taken(within(3, "a"))).unwrap();
    for [a, b, c] in [["a", "b", "c"], ["c", "d", "e"], ["e", "f", "g"]] {
        log.batch(1, within(3, b), within(3, c), taken(within(3, a))).unwrap();
        log.batch(1, within(3, a), within(3, b), taken(within(3, b))).unwrap();
        log.batch(1, within(3, b), within(3, c), taken(within(3, c))).unwrap();
    }
}

/// Round 1 has begun, and ends at the returned sequence.
fn in_round_1() -> (Log, u64) {
    let mut log = Log::attached();
    log.step(1, LegStep::TakeEpoch, leg(0, 0, 0)).unwrap();
    let upto = log.next();
    log.step(1, round(0), leg(1, 0, upto)).unwrap();
    (log, upto)
}

/// Round 1 is complete, and the leg is live.
fn live() -> (Log, Leg) {
    let (mut log, upto) = in_round_1();
    log.greet(1, at(0)).unwrap();
    log.batch(1, at(0), at(upto), taken(at(upto))).unwrap();
    let now = Leg { is_live: true, ..leg(1, upto, 0) };
    log.step(1, LegStep::Round { done: 1, goes_live: true, rows: 0, at: Timestamp(0) }, now.clone()).unwrap();
    (log, now)
}

#[test]
fn a_fill_that_is_right_is_found_right() {
    let (mut log, mut now) = live();
    assert_eq!(log.oracle.lag(&log.model, &view(), &BTreeMap::new()).unwrap(), "the fill from t1/0 is at s4 of s8");
    let upto = log.index;
    log.batch(1, at(now.done.unwrap().0), at(upto), taken(at(upto))).unwrap();
    now.done = Some(Sequence(upto));
    log.advance(1, upto, Some(upto)).unwrap();
    log.apply(PLACE, &ViewChange::Ready.by(BY), done()).unwrap();
    // Another leader takes over; the one before is not heard any more.
    now.epoch = 2;
    log.step(2, LegStep::TakeEpoch, now.clone()).unwrap();
    log.advance(1, upto + 1, None).unwrap();
    let late = Command::Leg { leg: LEG, epoch: 1, step: round(1) };
    log.apply(FEEDER, &late, encode_answer(&LegAnswer::Deposed { epoch: 2 })).unwrap();
    log.apply(FEEDER, &ViewChange::Detach { view: LEG.view }.by(BY), done()).unwrap();
    log.apply(FEEDER, &late, encode_answer(&LegAnswer::Gone)).unwrap();
}

#[test]
fn a_round_that_ends_elsewhere_than_at_its_entry_is_seen() {
    let mut log = Log::attached();
    log.step(1, LegStep::TakeEpoch, leg(0, 0, 0)).unwrap();
    let upto = log.index;
    let signature = log.step(1, round(0), leg(1, 0, upto)).unwrap_err();
    assert_eq!(signature, "a round ends elsewhere than at the newest sequence of its entry");
}

#[test]
fn a_round_that_ends_elsewhere_afterwards_is_seen() {
    let (mut log, upto) = in_round_1();
    let signature = log.step(2, LegStep::TakeEpoch, Leg { epoch: 2, ..leg(1, 0, upto + 1) }).unwrap_err();
    assert_eq!(signature, "a round's end moves");
}

#[test]
fn a_leg_that_goes_back_is_seen() {
    let wrongs: [fn(Leg) -> Leg; 4] = [
        |now| Leg { epoch: 0, ..now },
        |now| Leg { round: 0, ..now },
        |now| Leg { done: None, ..now },
        |now| Leg { is_live: false, ..now },
    ];
    for wrong in wrongs {
        let (mut log, now) = live();
        assert_eq!(log.step(1, LegStep::TakeEpoch, wrong(now)).unwrap_err(), "a leg goes back");
    }
}

#[test]
fn a_leg_that_is_through_with_what_it_did_not_read_is_seen() {
    // The round claims writes from after its end.
    let (mut log, _) = in_round_1();
    let next = log.next();
    assert_eq!(log.step(1, round(1), leg(2, next, next)).unwrap_err(), NOT_READ);
    // More than there is, and more than was said.
    let (mut log, _) = live();
    assert_eq!(log.advance(1, 99, Some(99)).unwrap_err(), NOT_READ);
    let (mut log, _) = live();
    let done = log.index;
    assert_eq!(log.advance(1, done - 1, Some(done)).unwrap_err(), "a leg is answered wrongly");
}

#[test]
fn two_leaders_under_one_epoch_are_seen() {
    let (mut log, now) = live();
    // Its entry was resent.
    log.step(1, LegStep::TakeEpoch, now.clone()).unwrap();
    log.term = 2;
    let signature = log.step(1, LegStep::TakeEpoch, now.clone()).unwrap_err();
    assert_eq!(signature, "two leaders read for a leg under one epoch");
    log.step(2, LegStep::TakeEpoch, Leg { epoch: 2, ..now }).unwrap();
}

#[test]
fn a_leader_before_the_one_that_reads_is_not_heard() {
    let (mut log, now) = live();
    let now = Leg { epoch: 3, ..now };
    log.step(3, LegStep::TakeEpoch, now.clone()).unwrap();
    // An epoch that was never taken is refused too.
    for epoch in [2, 4] {
        let signature = log.step(epoch, round(1), now.clone()).unwrap_err();
        assert_eq!(signature, "a leader that does not read for a leg is heard");
        let done = now.done.unwrap().0;
        assert_eq!(log.advance(epoch, done, Some(done)).unwrap_err(), "a leg is answered wrongly");
    }
    log.apply(FEEDER, &ViewChange::Detach { view: LEG.view }.by(BY), done()).unwrap();
    assert_eq!(log.step(3, LegStep::TakeEpoch, now).unwrap_err(), "a leg that is gone goes on");
}

#[test]
fn a_view_that_is_ready_before_it_is_filled_is_seen() {
    let (mut log, _) = in_round_1();
    assert_eq!(log.apply(PLACE, &ViewChange::Ready.by(BY), done()).unwrap_err(), "a view is READY before it is filled");
    // It needs the rows that a feeder view had when that became READY.
    let (mut log, now) = live();
    log.apply(FEEDER, &ViewChange::Begin.by(BY), done()).unwrap();
    let needed = log.next();
    log.apply(FEEDER, &ViewChange::Ready.by(BY), done()).unwrap();
    assert!(now.done < Some(Sequence(needed)));
    assert_eq!(log.apply(PLACE, &ViewChange::Ready.by(BY), done()).unwrap_err(), "a view is READY before it is filled");
}

#[test]
fn a_source_may_fail_while_its_reader_becomes_ready_but_only_if_it_was_ready() {
    for was_ready in [true, false] {
        let (mut log, _) = live();
        log.apply(FEEDER, &ViewChange::Begin.by(BY), done()).unwrap();
        if was_ready {
            log.apply(FEEDER, &ViewChange::Ready.by(BY), done()).unwrap();
        }
        let read = log.index;
        log.advance(1, read, Some(read)).unwrap();
        log.apply(FEEDER, &ViewChange::Fail { reason: "division by zero".into() }.by(BY), done()).unwrap();
        assert_eq!(log.apply(PLACE, &ViewChange::Ready.by(BY), done()).is_ok(), was_ready);
    }
}

#[test]
fn a_batch_that_leaves_before_its_round_has_begun_is_seen() {
    let mut log = Log::attached();
    log.step(1, LegStep::TakeEpoch, leg(0, 0, 0)).unwrap();
    log.greet(1, at(0)).unwrap();
    let upto = log.index - 1;
    let signature = log.batch(1, at(0), at(upto), taken(at(upto))).unwrap_err();
    assert_eq!(signature, "a batch is of a window that was not begun");
    // Nor may a batch end before its round does.
    let (mut log, upto) = in_round_1();
    log.greet(1, at(0)).unwrap();
    let signature = log.batch(1, at(0), at(upto - 1), taken(at(upto - 1))).unwrap_err();
    assert_eq!(signature, "a batch is of a window that was not begun");
}

#[test]
fn a_leg_that_stays_or_is_missing_is_seen_at_calm() {
    let (mut log, now) = live();
    let status = |now: &Leg| LegStatus {
        leg: LEG,
        feeder: FEEDER,
        epoch: now.epoch,
        takeovers: now.begun.0,
        retries: now.begun.1,
        round: now.round,
        read: now.rows,
        done: now.done,
        upto: now.upto,
        is_live: now.is_live,
        is_level: true,
        is_paused: false,
        rate_limit: None,
        failed: None,
        sequence: Sequence(0),
        rows: 0,
        at: Timestamp(0),
    };
    let mut judge = |views: &[TableDef], leader: &[LegStatus]| {
        let judged = log.oracle.judge_residue(&log.model, views.iter(), None, FEEDER, leader);
        judged.map_err(|violation| violation.signature)
    };
    judge(&[view()], &[status(&now)]).unwrap();
    let other = "a region has other legs than the views have that read it";
    assert_eq!(judge(&[], &[status(&now)]).unwrap_err(), other);
    assert_eq!(judge(&[view()], &[]).unwrap_err(), other);
    let ahead = status(&Leg { round: 2, ..now.clone() });
    assert_eq!(judge(&[view()], &[ahead]).unwrap_err(), "a leg is not what its log says");
}

#[test]
fn progress_that_is_told_and_not_there_is_seen() {
    let job = |state: &str, percent, regions_done, rows_done| Job {
        object: view().name,
        state: state.to_string(),
        percent,
        regions_done,
        rows_done,
        rows: 9,
    };
    let judge = |log: &mut Log, job: Job| {
        log.oracle.judge_jobs(&log.model, &[job]).map_err(|violation| violation.signature).err()
    };
    // The feeder is empty.
    let (mut log, _) = in_round_1();
    assert_eq!(judge(&mut log, job("filling", 0, 0, 0)), None);
    let further = Some("a fill is said to be further than it is".to_string());
    assert_eq!(judge(&mut log, job("filling", 10, 0, 1)), further);
    assert_eq!(judge(&mut log, job("filling", 0, 1, 0)), further);
    let contradicts = Some("a fill's progress contradicts itself".to_string());
    assert_eq!(judge(&mut log, job("filling", 100, 0, 0)), contradicts);
    assert_eq!(judge(&mut log, job("ready", 99, 1, 9)), contradicts);
    assert_eq!(judge(&mut log, job("filling", 50, 0, 10)), contradicts);
    // It is live, and READY a moment later.
    let (mut log, _) = live();
    assert_eq!(judge(&mut log, job("filling", 99, 1, 9)), None);
    let early = Some("a fill is said to be ready before it is".to_string());
    assert_eq!(judge(&mut log, job("ready", 100, 1, 9)), early);
    log.apply(PLACE, &ViewChange::Ready.by(BY), done()).unwrap();
    assert_eq!(judge(&mut log, job("ready", 100, 1, 9)), None);
}

#[test]
fn a_window_that_ends_in_the_future_is_seen() {
    let mut log = Log::begun(1);
    let signature = log.batch(1, at(0), at(99), taken(at(99))).unwrap_err();
    assert_eq!(signature, "a batch is of a window that was not begun");
}

#[test]
fn a_destination_in_the_middle_of_a_window_has_two_sequences() {
    let mut log = Log::begun(1);
    log.batch(1, at(0), within(3, "b"), taken(within(3, "b"))).unwrap();
    let frontier = log.oracle.frontier(&log.model, PLACE, source());
    assert_eq!(frontier, Frontier { since: None, within: within(3, "b").within });
    log.oracle.regions.get_mut(&FEEDER).unwrap().done.insert(LegId { view: PLACE.table(), leg: 0 }, Sequence(3));
    let frontier = log.oracle.frontier(&log.model, PLACE, source());
    assert_eq!(frontier, Frontier { since: Some(Sequence(3)), within: None });
}
