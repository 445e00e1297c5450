use bytes::Bytes;
use engine::protocol::region::Taken;
use engine::types::{FillPosition, Incarnation, Key, LogId, NodeId, Position, ReplicaId, Sequence, TableId};

use super::*;

/// A logbook with its facts.
#[derive(Default)]
struct Run {
    model: Model,
    logbook: Logbook,
}

impl Run {
    fn receive(&mut self, at: Duration, input: Input<'_>) {
        self.model.receive(at, input);
        self.logbook.receive(at, input, &self.model);
    }

    fn hear(&mut self, at: Duration, node: NodeId, event: &Event) {
        self.receive(at, Input::Event(node, event));
    }
}

fn region(number: u32) -> RegionId {
    RegionId::new(TableId(1), number)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn applied(replica: u64, index: u64) -> Event {
    Event::Applied {
        region: region(0),
        replica: ReplicaId(replica),
        incarnation: Incarnation(1),
        log_id: LogId { term: 1, index },
        command: Bytes::new(),
        outcome: Bytes::new(),
        sequence: Sequence(index),
        digest: 0,
    }
}

/// The `room` heaviest lines about `text`, as `milliseconds text`.
fn selected(Run { model, logbook }: &Run, text: &str, moment: Duration, room: usize) -> Vec<String> {
    let focus = &Focus::of(text, model);
    let lines = select(logbook, model, Selection { focus, moment, with_log_events: false, notes: Vec::new() });
    let mut weights: Vec<u8> = lines.iter().map(|line| line.weight).collect();
    weights.sort_unstable();
    let least = weights[weights.len().saturating_sub(room)];
    lines.iter().filter(|line| line.weight >= least).map(|line| format!("{} {}", line.at_ms, line.text)).collect()
}

#[test]
fn a_stall_shows_its_beginning_and_folds_the_repeats_of_a_long_run() {
    let mut run = Run::default();
    let leads = |number| Event::BecameLeader { region: region(number), replica: ReplicaId(4), term: 1 };
    run.hear(ms(1_000), NodeId(1), &leads(0));
    run.hear(ms(1_001), NodeId(1), &leads(1));
    run.receive(ms(4_800), Input::Crash { node: NodeId(1), power: true });
    for at in 0..60_000 {
        run.hear(ms(4_900 + 10 * at), NodeId(2), &Event::RouteRefreshed { region: region(0) });
    }
    assert!(run.logbook.entries().len() < 30_000, "{}", run.logbook.entries().len());
    let wanted = [
        "1000 BecameLeader t1/0 r4 term=1",
        "4800 n1 lost power",
        "4900 RouteRefreshed (60000 times until 604.890 s) t1/0",
    ];
    assert_eq!(selected(&run, "t1/0 has no leader", ms(4_800), 10), wanted);
}

#[test]
fn a_folded_line_has_the_fields_of_the_repeat_whose_time_it_shows() {
    let mut run = Run::default();
    for term in 1..=50_000 {
        run.hear(ms(term), NodeId(1), &Event::BecameLeader { region: region(0), replica: ReplicaId(4), term });
    }
    let after = ["1 BecameLeader (50000 times until 50.000 s) t1/0 r4 term=1"];
    assert_eq!(selected(&run, "", ms(0), 9), after);
    assert_eq!(
        selected(&run, "", ms(50_000), 9)[0],
        "49999 BecameLeader (49999 times since 0.001 s) t1/0 r4 term=49999"
    );
}

#[test]
fn a_fault_outranks_later_noise_and_repeats_are_not_folded_across_it() {
    let mut run = Run::default();
    let refreshed = Event::RouteRefreshed { region: region(0) };
    run.hear(ms(1), NodeId(2), &refreshed);
    run.hear(ms(2), NodeId(2), &refreshed);
    run.receive(ms(3), Input::Crash { node: NodeId(1), power: false });
    run.hear(ms(4), NodeId(2), &refreshed);
    let wanted = ["2 RouteRefreshed (2 times since 0.001 s) t1/0", "3 n1 crashed", "4 RouteRefreshed t1/0"];
    assert_eq!(selected(&run, "", ms(9), 9), wanted);
    for peer in 5..25 {
        run.hear(ms(peer), NodeId(2), &Event::PeerConnected { peer: NodeId(peer) });
    }
    assert_eq!(selected(&run, "", ms(99), 2), ["3 n1 crashed", "24 PeerConnected peer=n24"]);
}

#[test]
fn the_result_of_an_entry_is_kept_once_however_often_it_is_applied() {
    let mut run = Run::default();
    // Replica 4 applies the entry again after a restart.
    for replica in [4, 5, 4] {
        run.hear(ms(1), NodeId(1), &applied(replica, 7));
        let (region, feeder, position) = (region(0), RegionId::new(TableId(2), 1), "s9".to_string());
        run.hear(
            ms(1),
            NodeId(1),
            &Event::BatchAbsorbed { region, replica: ReplicaId(replica), feeder, rows: 1, position },
        );
    }
    assert_eq!(selected(&run, "replica r5", ms(1), 9), ["1 BatchAbsorbed t2/1 -> t1/0, up to s9"]);
}

#[test]
fn ids_inside_values_are_no_part_of_the_focus() {
    let mut run = Run::default();
    run.hear(ms(1), NodeId(1), &applied(4, 1));
    let text = "the region's replica r4 on n2, key ('t9/9', 'it''s n3 or meta')";
    let focus = Focus::of(text, &run.model);
    assert_eq!((focus.describe(), Vec::from_iter(focus.nodes)), ("t1/0".to_string(), vec![NodeId(2)]));
}

/// The engine writes these two fields with `Display` and `Debug`; this fails if either format changes.
#[test]
fn the_engines_text_of_positions_and_refusals_is_understood() {
    let (region, replica, feeder, model) = (region(0), ReplicaId(4), region(1), Model::default());
    let last = Position { key: Key(vec![0xab].into()), sequence: Sequence(0) };
    let within = FillPosition { done: Some(Sequence(4)), within: Some((Sequence(9), last)) };
    let absorbed = Event::BatchAbsorbed { region, replica, feeder, rows: 1, position: within.to_string() };
    assert!(wording::fields(&absorbed, &model).ends_with(" position=s4..s9:kab"));
    for (answer, text) in [
        (Taken::At(within, 3), "the view is at just after key (x'ab')"),
        (Taken::At(FillPosition::at(Sequence(4)), 3), "the view is at the end of s4"),
        (Taken::At(FillPosition::default(), 0), "the view is at the start"),
        (Taken::Deposed { epoch: 3 << 24 }, "the sender is fenced by the leader of term 3"),
        (Taken::Failed { message: "overflow".into() }, "the view has failed: \"overflow\""),
        (Taken::Gone, "the view does not read this source"),
    ] {
        let refused = Event::BatchRefused { region, replica, feeder, answer: format!("{answer:?}") };
        assert_eq!(wording::fields(&refused, &model).split_once("answer=").unwrap().1, text);
    }
}
