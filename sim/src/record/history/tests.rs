use std::panic::Location;

use bytes::Bytes;
use engine::event::Event;
use engine::types::{Incarnation, LogId, NodeId, ReplicaId, Sequence, Value, encode_key};

use super::*;
use crate::facts::Input;
use crate::facts::rows::row;
use crate::facts::testing::{FEEDER, table};
use crate::trace::Trace;

const REPLICA: ReplicaId = ReplicaId(4);
const NODE: NodeId = NodeId(1);

/// A recorded run of one replica.
struct Run {
    model: Model,
    trace: Trace,
    tape: Tape,
}

impl Run {
    fn new() -> Run {
        let (mut model, trace) = (Model::default(), Trace::new());
        model.learn(&table());
        Run { model, tape: Tape::new(trace.clone()), trace }
    }

    #[track_caller]
    fn hear(&mut self, event: Event) {
        let at = Duration::from_millis(self.trace.events());
        self.trace.event(at, NODE.0, event.name(), &[], format_args!(""));
        self.tape.site = Some(Location::caller());
        self.tape.receive(at, Input::Event(NODE, &event));
        self.model.receive(at, Input::Event(NODE, &event));
    }

    fn history(&self, part: Part) -> History {
        history(&self.tape, &self.model, &item(part), &Focus::default(), None).unwrap()
    }
}

fn item(part: Part) -> Item {
    Item { region: Some(FEEDER), ..Item::of_replica(NODE, REPLICA, part) }
}

fn entry(index: u64) -> LogId {
    LogId { term: 1, index }
}

fn applied(index: u64) -> Event {
    let (command, outcome, sequence, incarnation) = (Bytes::new(), Bytes::new(), Sequence(0), Incarnation(1));
    Event::Applied {
        region: FEEDER,
        replica: REPLICA,
        incarnation,
        log_id: entry(index),
        command,
        outcome,
        sequence,
        digest: 0,
    }
}

fn flushed(index: u64) -> Event {
    Event::FlushFinished {
        region: FEEDER,
        replica: REPLICA,
        upto: entry(index),
        sequence: Sequence(0),
        rows: 0,
        took_ms: 0,
    }
}

fn key(number: i64) -> Key {
    encode_key(&[Value::Int(number)], &[engine::types::ColumnType::Int64])
}

fn marks(history: &History) -> Vec<(Role, u64)> {
    history.lines.iter().filter(|line| line.role != Role::Step).map(|line| (line.role, line.event)).collect()
}

#[test]
fn a_rare_event_outweighs_many_repeats_and_names_its_line() {
    let mut run = Run::new();
    run.hear(applied(1));
    let line = line!() + 1;
    run.hear(flushed(1));
    (2..500).for_each(|index| run.hear(applied(index)));

    // The engine shows the metadata before the event that has changed it.
    run.tape.fail(Duration::ZERO);
    run.hear(Event::SnapshotInstalled { region: FEEDER, replica: REPLICA, last: entry(600) });
    run.hear(applied(601));

    let history = run.history(Part::Fields { names: vec!["sessions".into()], entry: entry(600) });
    assert_eq!(marks(&history), [(Role::LastGood, 500), (Role::FirstBad, 501)]);
    let shown = history.heaviest(3);
    assert_eq!((shown[0].event, shown[0].source.clone()), (2, Some(format!("{}:{line}", file!()))));
}

#[test]
fn a_watch_moves_the_first_bad_state_before_the_failed_check() {
    let mut run = Run::new();
    let stray = row(&table().schema, [Value::Int(7), Value::Int(1)]);
    let pin = engine::region::command::Command::Unpin { name: String::new() };
    run.hear(crate::facts::testing::applied(FEEDER, entry(1), &pin, crate::facts::testing::done(), 0));

    // The model has no row. The first stray one goes away again.
    run.tape.watched = Some(item(Part::row(&key(7))));
    for is_wrong in [true, false, true, true] {
        run.hear(flushed(1));
        run.tape.probed(Probed::Row { version: 1, reads: vec![(Sequence(0), is_wrong.then(|| stray.clone()))] });
    }

    let history = run.history(Part::row(&key(7)));
    assert_eq!(marks(&history), [(Role::LastGood, 3), (Role::FirstBad, 4)]);
    assert!(history.line(Role::FirstBad).unwrap().text.ends_with("finds (7, 1); expected no row"), "{history:#?}");

    // The probes of another item say nothing about this one.
    assert_eq!(marks(&run.history(Part::row(&key(8)))), []);
}
