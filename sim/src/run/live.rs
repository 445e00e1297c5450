//! The output of a run in progress: its recorded events, and a partial report in case it panics.

use std::fmt;
use std::io::Write;
use std::sync::{Mutex, PoisonError};

use super::fork::Trunk;
use super::invariant::Invariants;
use super::message::Message;
use crate::outcome::overrun::Overrun;
use crate::outcome::report::Report;
use crate::trace::Seen;

type Overruns = Box<dyn Fn() -> Vec<Overrun> + Send>;
type Known = Box<dyn Fn() -> Report + Send>;

/// The worker's link to a run in progress.
pub(crate) struct Live {
    /// Where recorded events go; none: they are not recorded.
    record: Option<Mutex<Box<dyn Write + Send>>>,
    known: Mutex<Option<Known>>,
    overruns: Mutex<Option<Overruns>>,
    trunk: Option<Trunk>,
    invariants: Mutex<Invariants>,
}

impl Live {
    /// Records events to `record`, if there is one.
    pub(crate) fn new(record: Option<Box<dyn Write + Send>>) -> Live {
        let record = record.map(Mutex::new);
        Live { record, known: Mutex::new(None), overruns: Mutex::new(None), trunk: None, invariants: Mutex::default() }
    }

    /// Gives the run the invariants of a test.
    pub(crate) fn with_invariants(self, invariants: Invariants) -> Live {
        Live { invariants: Mutex::new(invariants), ..self }
    }

    pub(super) fn take_invariants(&self) -> Invariants {
        std::mem::take(&mut self.invariants.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes the run a trunk.
    pub(crate) fn with_trunk(self, trunk: Trunk) -> Live {
        Live { trunk: Some(trunk), ..self }
    }

    /// The trunk, if the run is one.
    pub(crate) fn trunk(&self) -> Option<Trunk> {
        self.trunk.clone()
    }

    /// Whether events are recorded. If not, callers can skip formatting them.
    pub(crate) fn records(&self) -> bool {
        self.record.is_some()
    }

    /// Records an event as one line: virtual seconds, node, kind, half of the payload's digest, and text. Two runs
    /// diverge at the first line that differs.
    pub(crate) fn event(&self, seen: &Seen<'_>) {
        let Some(record) = &self.record else { return };
        let Seen { at, node, kind, payload, text } = seen;
        let (seconds, nanos) = (at.as_secs(), at.subsec_nanos());
        let digest = payload.0 as u64;
        let line = format!("{seconds}.{nanos:09} n{node} {kind} {digest:016x} {text}").replace('\n', " ");
        let mut record = record.lock().unwrap_or_else(PoisonError::into_inner);
        // A runner that has stopped reading kills the worker, so the error needs no report.
        let _ = Message::Event(line).write(&mut **record);
    }

    /// Stops recording after the current line, so that another message can use the same stream.
    pub(crate) fn hush(&self) {
        if let Some(record) = &self.record {
            *record.lock().unwrap_or_else(PoisonError::into_inner) = Box::new(std::io::sink());
        }
    }

    /// Registers the source of the partial report. Call it once, early. `known` must not wait for a lock that a
    /// simulated task can hold.
    pub(crate) fn on_panic(&self, known: impl Fn() -> Report + Send + 'static) {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(known));
    }

    /// The partial report of a run that panicked.
    pub(crate) fn known(&self) -> Option<Report> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|known| known())
    }

    /// As [`Live::on_panic`], for the bounds that the run has missed.
    pub(super) fn read_overruns_with(&self, read: impl Fn() -> Vec<Overrun> + Send + 'static) {
        *self.overruns.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(read));
    }

    pub(crate) fn overruns(&self) -> Vec<Overrun> {
        self.overruns.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|read| read()).unwrap_or_default()
    }
}

impl fmt::Debug for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").field("records", &self.records()).finish_non_exhaustive()
    }
}
