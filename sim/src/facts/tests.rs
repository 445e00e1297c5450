//! The facts of hand-written inputs, without a cluster.

use bytes::Bytes;
use engine::event::Event;
use engine::protocol::region::{Taken, WriteRequest};
use engine::region::command::{Command, LegAnswer, encode_answer};
use engine::region::fill::progress::{LegState, LegStep};
use engine::region::index::Chunk;
use engine::types::{
    Alteration, ColumnType, FillPosition, Incarnation, LegId, LogId, Position, ReplicaId, Value, encode_batch,
};

use super::fills::resumes::{Cause, Impact};
use super::fills::{EPOCH_ATTEMPTS, FillId, Object};
use super::testing::{BY, FEEDER, PLACE, absorb, done, leg, source, table, view};
use super::*;

const ROWS: u64 = 8;

/// Node N has replica N of the table, and replica 10 + N of the view. Each input takes one second.
struct Run {
    model: Model,
    now: Duration,
}

impl Run {
    /// Node 1 leads both regions, and the table has [`ROWS`] rows.
    fn new() -> Run {
        let mut run = Run { model: Model::default(), now: Duration::ZERO };
        run.model.learn(&table());
        run.model.learn(&view());
        run.elect(FEEDER, 1, 1);
        run.elect(PLACE, 1, 1);

        let cells = Value::to_array(&Vec::from_iter((0..ROWS as i64).map(Value::Int)), ColumnType::Int64);
        let rows = arrow::array::RecordBatch::try_new(table().schema.to_arrow(), vec![cells.clone(), cells]).unwrap();
        let (rows, ops) = (encode_batch(&rows), Bytes::new());
        let write =
            WriteRequest { schema_version: 1, rows, ops, expected: vec![], request: None, acknowledged: 0, file: None };
        run.commit(FEEDER, &Command::Write { write, sessions: 9, files: 9 }, done());
        run
    }

    fn receive(&mut self, input: Input<'_>) {
        self.now += Duration::from_secs(1);
        self.model.receive(self.now, input);
    }

    fn event(&mut self, node: u64, event: Event) {
        self.receive(Input::Event(NodeId(node), &event));
    }

    /// A `#[non_exhaustive]` variant cannot be built outside the engine.
    fn event_from_json(&mut self, node: u64, event: serde_json::Value) {
        let event: Event = serde_json::from_value(event).unwrap();
        self.receive(Input::Event(NodeId(node), &event));
    }

    fn crash(&mut self, node: u64) {
        self.receive(Input::Crash { node: NodeId(node), power: false });
    }

    fn elect(&mut self, region: RegionId, node: u64, term: u64) {
        self.event(node, Event::ReplicaCreated { region, replica: replica(region, node) });
        self.event(node, Event::BecameLeader { region, replica: replica(region, node), term });
    }

    /// Returns whether the entry is new.
    fn apply(&mut self, region: RegionId, node: u64, log_id: LogId, command: &Command, outcome: Bytes) -> bool {
        let (replica, incarnation, command) = (replica(region, node), Incarnation(1), command.encode());
        let sequence = Sequence(if region == FEEDER { ROWS } else { 0 });
        let event = Event::Applied { region, replica, incarnation, log_id, command, outcome, sequence, digest: 0 };
        self.event(node, event.clone());
        self.model.log.new_entry(&event).is_some()
    }

    /// The region's leader applies its next entry. Returns that node.
    fn commit(&mut self, region: RegionId, command: &Command, outcome: Bytes) -> u64 {
        let election = self.model.leaders.of(region).unwrap().election;
        let id = LogId { term: election.term, index: self.model.log.last_index(region).map_or(1, |last| last + 1) };
        assert!(self.apply(region, election.node.0, id, command, outcome));
        election.node.0
    }

    /// The table's leader of `term` takes the view's fill over in its first round.
    fn take_over(&mut self, term: u64) {
        let epoch = term << EPOCH_ATTEMPTS;
        let now = LegState { epoch, round: 1, upto: Some(Sequence(ROWS)), ..leg() };
        let command = Command::Leg { leg: LegId { view: PLACE.table(), leg: 0 }, epoch, step: LegStep::TakeEpoch };
        self.commit(FEEDER, &command, encode_answer(&LegAnswer::Leg(Box::new(now))));
        self.commit(PLACE, &Command::Fence { source: source(), epoch }, Bytes::new());
    }

    /// The view stores the two rows before `end`, from the leader of `term`.
    fn store(&mut self, term: u64, end: u64) {
        let batch = absorb(term << EPOCH_ATTEMPTS, self.position(end - 2), self.position(end));
        let answer = encode_answer(&Taken::At(batch.to.clone(), end));
        self.commit(PLACE, &Command::Absorb(batch), answer);
    }

    fn create_index(&mut self) {
        let index = Alteration::AddIndex { name: "by_n".into(), columns: vec!["n".into()] };
        self.commit(
            FEEDER,
            &Command::Alter { by: BY, schema: Box::new(table().schema.altered(&[index]).unwrap()) },
            done(),
        );
    }

    /// The index stores the two rows before `end`, which the leader of `term` has read.
    fn backfill(&mut self, term: u64, end: u64) {
        let Object::Index(_, index) = self.model.fills.get(self.fill()).object else { panic!("it fills an index") };
        let [from, to] = [end - 2, end].map(|rows| self.position(rows).within.map(|(_, place)| place.key));
        let chunk =
            Chunk { index, term, from, to, entries: Bytes::new(), sequences: vec![Sequence(end - 1), Sequence(end)] };
        let node = self.commit(FEEDER, &Command::Backfill(chunk), done());
        self.event(node, Event::IndexBackfilled { region: FEEDER, replica: replica(FEEDER, node), index, rows: 2 });
    }

    /// The position after so many rows.
    fn position(&self, rows: u64) -> FillPosition {
        let all = self.model.rows(&table());
        match rows {
            0 => FillPosition::default(),
            ROWS => FillPosition::at(Sequence(ROWS)),
            _ => {
                let place = Position { key: all[rows as usize - 1].0.clone(), sequence: Sequence(rows) };
                FillPosition { done: None, within: Some((Sequence(ROWS), place)) }
            }
        }
    }

    fn fill(&self) -> FillId {
        self.model.fills.ids()[0]
    }

    /// A rule with this impact fires at the stored position. If it spares the table's leader, it hits the view's.
    fn interrupt(&mut self, impact: Impact) {
        let cause = Cause {
            rule: "r".to_string(),
            order: 0,
            impact,
            hits_view: impact == Impact::Uncertain,
            delay: Duration::ZERO,
            disrupts: true,
            kills_at_once: impact == Impact::Moves,
            kills: false,
            removes_a_node: false,
            may_move_a_leader: false,
            writes: None,
        };
        let position = self.model.fills.get(self.fill()).course.stored();
        self.model.fills.interrupt(self.now, self.fill(), cause, position);
    }

    /// The node and the row of each resume.
    fn resumes(&self) -> Vec<(u64, u64)> {
        let resumes = self.model.fills.resumes(self.fill()).into_iter().filter(|resume| !resume.was_undisturbed);
        resumes.map(|resume| (resume.node.0, resume.row)).collect()
    }
}

fn replica(region: RegionId, node: u64) -> ReplicaId {
    ReplicaId(if region == FEEDER { node } else { 10 + node })
}

fn entry(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

fn unpin() -> Command {
    Command::Unpin { name: "x".into() }
}

#[test]
fn an_entry_is_new_once_and_again_after_a_recovery_has_lost_it() {
    let mut run = Run::new();
    assert_eq!([1, 2, 1].map(|node| run.apply(FEEDER, node, entry(1, 2), &unpin(), done())), [true, false, false]);
    assert!(run.model.log.fresh(FEEDER).is_none());
    assert_eq!((run.model.rows(&table()).len() as u64, run.model.committed_rows()), (ROWS, ROWS));

    let lost = run.model.rewind(run.now, FEEDER, 2);
    assert_eq!(Vec::from_iter(lost.iter().map(|entry| entry.command())), [Some(&unpin())]);
    assert_eq!(run.model.rows(&table()).len() as u64, ROWS);
    assert!(run.apply(FEEDER, 3, entry(2, 2), &unpin(), done()));

    run.model.rewind(run.now, FEEDER, 1);
    assert!(run.model.rows(&table()).is_empty());
}

#[test]
fn a_loss_that_the_run_cannot_name_shows_at_the_next_term() {
    let mut run = Run::new();
    run.model.lacks_history = true;
    run.apply(FEEDER, 1, entry(1, 9), &unpin(), done());
    run.model.log.expect_rewind(FEEDER);
    let applied = [entry(1, 3), entry(2, 4), entry(2, 4)].map(|id| run.apply(FEEDER, 3, id, &unpin(), done()));
    assert_eq!(applied, [false, true, false]);
}

#[test]
fn an_index_begins_again_if_a_recovery_has_lost_its_entry() {
    let mut run = Run::new();
    run.create_index();
    run.backfill(1, 2);
    let begun = run.model.fills.get(run.fill()).course.rounds[0].begun;

    run.model.rewind(run.now, FEEDER, 2);
    run.create_index();
    let course = &run.model.fills.get(run.fill()).course;
    assert!(course.rounds[0].begun > begun);
    assert_eq!((course.stored(), course.setbacks.len()), (0, 1));
}

#[test]
fn the_highest_term_leads_until_a_recovery() {
    let mut run = Run::new();
    run.elect(FEEDER, 3, 3);
    run.elect(FEEDER, 2, 2);
    assert_eq!((run.model.leader(FEEDER), run.model.leaders.winner(FEEDER, 2)), (Some(NodeId(3)), Some(NodeId(2))));

    run.event_from_json(2, serde_json::json!({ "RegionRecovered": { "region": FEEDER, "replica": 2 } }));
    assert_eq!(run.model.leader(FEEDER), None);
    run.elect(FEEDER, 2, 2);
    assert_eq!(run.model.led_by(NodeId(2)), [FEEDER]);
}

#[test]
fn a_dead_leader_is_back_when_it_appends_after_its_restart() {
    let mut run = Run::new();
    let appended = || Event::Appended { replica: replica(FEEDER, 1), entries: Vec::new() };
    run.receive(Input::Halt(NodeId(1)));
    run.event(1, appended());
    run.crash(1);
    run.event(1, Event::NodeStarted { incarnation: Incarnation(2) });
    assert!(run.model.leaders.of(FEEDER).unwrap().died.is_some());
    run.event(1, appended());
    assert!(
        run.model.leaders.of(FEEDER).unwrap().died.is_none() && run.model.leaders.of(PLACE).unwrap().died.is_some()
    );
}

#[test]
fn a_takeover_is_a_resume_only_if_rows_were_left() {
    for (in_flight, resumes) in [(&[4][..], vec![(2, 5)]), (&[4, 6, 8], vec![])] {
        let mut run = Run::new();
        run.take_over(1);
        run.store(1, 2);
        run.interrupt(Impact::Moves);
        run.crash(1);
        in_flight.iter().for_each(|end| run.store(1, *end));
        run.elect(FEEDER, 2, 2);
        run.take_over(2);
        (in_flight.len() as u64 + 2..=4).for_each(|page| run.store(2, 2 * page));
        assert_eq!(run.resumes(), resumes);
    }
}

#[test]
fn a_resend_to_the_next_leader_of_the_view_is_a_resume() {
    let mut run = Run::new();
    run.take_over(1);
    run.store(1, 2);
    run.store(1, 4);
    let (from, to) = (run.position(4), run.position(6));
    let resent =
        serde_json::json!({ "source": source(), "destination": PLACE, "from": from, "to": to, "was_refused": false });
    run.event_from_json(1, serde_json::json!({ "BatchResent": resent }));
    run.elect(PLACE, 3, 2);
    run.store(1, 6);
    assert_eq!(run.resumes(), [(1, 5)]);
}

#[test]
fn two_faults_before_one_new_leader_of_the_view_share_a_resume_without_a_resend() {
    let mut run = Run::new();
    run.take_over(1);
    run.store(1, 2);
    run.interrupt(Impact::Uncertain);
    run.interrupt(Impact::Uncertain);
    run.elect(PLACE, 3, 2);
    run.store(1, 4);
    assert_eq!((run.resumes(), run.model.fills.resumes(run.fill())[0].shared.len()), (vec![(1, 3)], 1));
}

#[test]
fn the_time_of_a_resume_includes_the_election_although_an_old_chunk_is_committed_after_it() {
    for dies in [true, false] {
        let mut run = Run::new();
        run.create_index();
        run.backfill(1, 2);
        if dies {
            run.crash(1);
        }
        let interrupted = run.now;
        run.elect(FEEDER, 2, 2);
        run.backfill(1, 4);
        run.backfill(2, 6);
        assert_eq!(run.model.fills.resumes(run.fill())[0].took, run.now - interrupted);
    }
}

#[test]
fn an_index_goes_back_with_its_region_and_resumes_there() {
    let mut run = Run::new();
    run.create_index();
    [2, 4, 6, 8].into_iter().for_each(|end| run.backfill(1, end));
    assert!(run.model.fills.get(run.fill()).course.is_live);

    // The write, the new schema and one chunk are kept.
    run.model.rewind(run.now, FEEDER, 4);
    let course = &run.model.fills.get(run.fill()).course;
    assert_eq!((course.is_live, course.stored(), course.setbacks[0].lost.len()), (false, 2, 3));
    run.elect(FEEDER, 3, 2);
    run.backfill(2, 4);
    assert_eq!(run.resumes(), [(3, 3)]);
}

#[test]
fn a_position_in_the_stream_is_the_same_as_the_engines() {
    let mut run = Run::new();
    run.take_over(1);
    let course = &run.model.fills.get(run.fill()).course;
    for rows in 0..=ROWS {
        assert_eq!((course.position(&run.position(rows)), course.place(rows)), (rows, run.position(rows)));
    }
}
