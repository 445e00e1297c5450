//! Finds the cells of the table of overlaps in which a fault has met an operation. Pure.
//!
//! A pair counts if the operation ran while the fault was in effect, and the fault has met work.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use engine::event::Event;

use crate::facts::Input;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{End, Meets, Role};
use crate::scenario::overlap::{Operation, Row};

/// A momentary fault is felt for this long. Two events of one operation within this time are one span.
const MOMENT: Duration = Duration::from_secs(1);

type Span = RangeInclusive<Duration>;

#[derive(Default)]
pub(super) struct Pairs {
    operations: BTreeMap<Operation, Vec<Span>>,
    faults: Vec<Injected>,
}

struct Injected {
    /// Names its account.
    label: String,
    verb: &'static str,
    awaits: Option<End>,
    span: Span,
}

impl Pairs {
    pub(super) fn add_operation(&mut self, operation: Operation, span: Span) {
        let spans = self.operations.entry(operation).or_default();
        match spans.last_mut() {
            Some(last) if *span.start() <= *last.end() + MOMENT => {
                *last = *last.start().min(span.start())..=*span.end();
            }
            _ => spans.push(span),
        }
    }

    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>) {
        let Input::Event(_, event) = input else { return };
        let (operation, since) = match event {
            Event::BatchSent { .. } | Event::IndexBackfilled { .. } => (Operation::Fill, at),
            Event::ProcedureStep { kind, .. } if kind == "move_replica" => (Operation::Rebuild, at),
            Event::FileDamaged { .. } | Event::ReplicaMended { .. } => (Operation::Repair, at),
            Event::SnapshotSending { .. } | Event::SnapshotInstalled { .. } => (Operation::CatchUp, at),
            Event::SinkSending { .. } | Event::SinkRetried { .. } => (Operation::Ship, at),
            Event::ScrubFinished { took_ms, .. } => {
                (Operation::Scrub, at.saturating_sub(Duration::from_millis(*took_ms)))
            }
            _ => return,
        };
        self.add_operation(operation, since..=at);
    }

    pub(super) fn add_fault(&mut self, at: Duration, label: &str, fault: &Fault) {
        let properties = fault.properties();
        if let Role::Ends(end) = properties.role {
            return self.end_faults(at, |awaits| awaits == Some(end));
        }
        let until = match (fault.clone().timer().and_then(|timer| *timer), properties.meets) {
            (Some(timer), _) => at + timer.duration().max(MOMENT),
            (None, Meets::Leader | Meets::Connection | Meets::Activity) => at + MOMENT,
            (None, Meets::Process) if properties.awaits.is_none() => at + MOMENT,
            (None, _) => Duration::MAX,
        };
        let (verb, awaits) = (properties.verb, properties.awaits);
        let label = label.to_string();
        self.faults.push(Injected { label, verb, awaits, span: at..=until });
    }

    pub(super) fn calm(&mut self, at: Duration) {
        self.end_faults(at, |_| true);
    }

    /// The verbs of the faults that were in effect at `since` or later.
    pub(super) fn verbs_since(&self, since: Duration) -> Vec<&'static str> {
        self.faults.iter().filter(|fault| *fault.span.end() >= since).map(|fault| fault.verb).collect()
    }

    pub(super) fn end_faults(&mut self, at: Duration, is_ended: impl Fn(Option<End>) -> bool) {
        for fault in self.faults.iter_mut().filter(|fault| is_ended(fault.awaits)) {
            fault.span = *fault.span.start()..=at.min(*fault.span.end());
        }
    }

    /// Each cell, with the label of the fault that fills it.
    pub(super) fn cells(&self) -> Vec<(String, String)> {
        let mut cells = Vec::new();
        for (operation, spans) in &self.operations {
            let row = Row::Operation(*operation);
            for Injected { label, verb, span, .. } in &self.faults {
                let is_met = spans.iter().any(|one| one.start() <= span.end() && span.start() <= one.end());
                if is_met && row.columns().any(|column| column == *verb) {
                    cells.push((row.cell(verb), label.clone()));
                }
            }
        }
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::build;
    use crate::scenario::fault::Death;
    use crate::scenario::target::Target;

    #[test]
    fn a_pair_needs_an_operation_while_the_fault_lasts() {
        let at = Duration::from_secs;
        let mut pairs = Pairs::default();
        pairs.add_operation(Operation::Insert, at(0)..=at(2));
        pairs.add_fault(at(1), "a", &build::pause(Target::Node(1), 3_000));
        pairs.add_fault(at(5), "b", &Fault::Crash(Death { target: Target::Node(1), restart_after: None }));
        pairs.add_operation(Operation::Move, at(8)..=at(9));
        pairs.add_fault(at(10), "c", &Fault::Restart(Target::Node(1)));
        pairs.add_operation(Operation::Recover, at(11)..=at(12));

        let cells = Vec::from_iter(pairs.cells().into_iter().map(|(cell, _)| cell));
        assert_eq!(cells, ["overlap:operation insert / pause", "overlap:operation move / crash"]);
    }
}
