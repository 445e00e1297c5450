//! The invariants of a [test in Rust](crate::test). Each is a closure that fails by panicking.
//!
//! They receive an event after all oracles. One that holds wakes no task, so it leaves the fingerprint as it is.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::time::Duration;

use engine::event::Event;
use engine::types::NodeId;

use crate::facts::Input;
use crate::oracle::Violation;
use crate::outcome::report::Report;

/// Stands for the oracle in a failure's report.
const NAME: &str = "invariant";
/// The signature of a run whose results fail an assertion of the test.
pub(crate) const WRONG_RESULTS: &str = "snapshot: an assertion of the test";

thread_local! {
    /// It is set while an invariant runs, and receives the place of its panic.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// What an invariant sees: one event of a node, or the end of the run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Moment<'a> {
    time: Duration,
    seen: Seen<'a>,
    table: Option<&'a str>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Seen<'a> {
    Event(NodeId, &'a Event),
    End,
}

type Check = Box<dyn FnMut(Moment<'_>) + Send>;

/// The invariants of one run, with their names.
#[derive(Default)]
pub(crate) struct Invariants(Vec<(String, Check)>);

impl<'a> Moment<'a> {
    /// The event. None at the end of the run.
    pub fn event(&self) -> Option<&'a Event> {
        if let Seen::Event(_, event) = self.seen { Some(event) } else { None }
    }

    /// Whether the run is complete. This is the last moment. A run that fails earlier does not reach it.
    pub fn is_end(&self) -> bool {
        matches!(self.seen, Seen::End)
    }

    /// The node that emitted the event.
    pub fn node(&self) -> Option<NodeId> {
        self.seen.event().map(|(node, _)| node)
    }

    /// The name of the table or view whose region the event is about.
    pub fn table(&self) -> Option<&'a str> {
        self.table
    }

    /// The virtual time since the run began.
    pub fn time(&self) -> Duration {
        self.time
    }
}

impl<'a> Seen<'a> {
    /// None: the input is no event.
    pub(super) fn of(input: Input<'a>) -> Option<Seen<'a>> {
        input.event().map(|(node, event)| Seen::Event(node, event))
    }

    fn event(self) -> Option<(NodeId, &'a Event)> {
        if let Seen::Event(node, event) = self { Some((node, event)) } else { None }
    }
}

impl Invariants {
    pub(crate) fn add(&mut self, name: &str, check: Check) {
        self.0.push((name.to_string(), check));
    }

    /// Calls each invariant. After a violation or the end, none is called again.
    pub(super) fn check(&mut self, seen: Seen<'_>, tables: &BTreeMap<u32, String>) -> Result<(), Violation> {
        if self.0.is_empty() {
            return Ok(());
        }
        let region = seen.event().and_then(|(_, event)| event.region());
        let table = region.and_then(|region| tables.get(&region.table().0)).map(String::as_str);
        let moment = Moment { time: super::hub::now(), seen, table };

        let checked = self.0.iter_mut().try_for_each(|(name, check)| call(name, check, moment));
        if checked.is_err() || moment.is_end() {
            self.0.clear();
        }
        checked
    }
}

fn call(name: &str, check: &mut Check, moment: Moment<'_>) -> Result<(), Violation> {
    PLACE.set(Some(String::new()));
    let called = caught(|| check(moment));
    let place = PLACE.take().filter(|place| !place.is_empty());
    let Err(mut evidence) = called else { return Ok(()) };

    evidence.extend(place);
    evidence.push(match moment.seen.event() {
        Some((node, event)) => {
            format!("on {node}: {} {}", event.name(), engine::event::Fields { event, regions: None })
        }
        None => "at the end of the run".to_string(),
    });
    Err(Violation { oracle: NAME, signature: name.to_string(), evidence, item: None })
}

/// Whether an invariant or another assertion has failed the run. Only its test can repeat that failure.
pub(crate) fn has_failed(report: &Report) -> bool {
    report.signature == WRONG_RESULTS || report.failure.as_ref().is_some_and(|failure| failure.oracle == NAME)
}

/// The error has the lines of the panic's message.
pub(crate) fn caught(assertions: impl FnOnce()) -> Result<(), Vec<String>> {
    catch_unwind(AssertUnwindSafe(assertions)).map_err(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        message.unwrap_or_default().lines().map(String::from).collect()
    })
}

/// For the panic hook: whether the panic is an invariant's finding, and not a crash of the run.
pub(crate) fn claims(panic: &PanicHookInfo<'_>) -> bool {
    let at = panic.location().map(|place| format!("at {place}")).unwrap_or_default();
    // A destructor may panic after the thread's variables are gone.
    PLACE.try_with(|place| place.borrow_mut().as_mut().map(|place| *place = at).is_some()).unwrap_or(false)
}
