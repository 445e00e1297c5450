use engine::event::SCHEMA;
use engine::meta::MetaState;

use super::*;
use crate::oracle::checks::Checks;
use crate::oracle::{Context, LIVENESS, Oracle, Violation};
use crate::run::hub::tests::hub;

/// The last registered oracle. It keeps the names of its events.
#[derive(Default)]
pub(in crate::run::hub) struct Witness(Vec<&'static str>);

impl Oracle for Witness {
    fn name(&self) -> &'static str {
        LIVENESS
    }

    fn on_event(&mut self, _: &Context<'_>, event: &Event) -> Result<(), Violation> {
        self.0.push(event.name());
        Ok(())
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        Checks::default()
    }
}

/// The variant with this number. All its fields are zero or empty.
fn blank(variant: usize) -> Event {
    let mut bytes = postcard::to_vec(&variant).unwrap();
    bytes.resize(64, 0);
    postcard::from_bytes(&bytes).unwrap()
}

#[test]
fn every_event_reaches_the_oracles_the_logbook_and_the_history() {
    for (number, (name, _)) in SCHEMA.iter().enumerate() {
        let hub = hub("");
        hub.keep_history();
        hub.absorb(Input::Event(NodeId(1), &blank(number)));

        let stored = serde_json::to_string(&hub.take_history()).unwrap();
        let history: Vec<(Duration, Heard)> = serde_json::from_str(&stored).unwrap();
        assert!(history.len() == 1 && stored.contains(name), "the history lacks {name}");

        let state = hub.state();
        let entries = state.logbook.entries().iter().chain(state.logbook.log_events());
        assert_eq!(Vec::from_iter(entries.filter_map(|entry| Some(entry.what.event()?.name()))), [*name]);
        assert_eq!(state.oracles.witness.0, [*name]);
    }
}
