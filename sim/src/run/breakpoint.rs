//! Suspends a run right after one event, to query it or to hand it to a debugger.
//!
//! The simulation's thread blocks inside the call that reports the event, so no task, timer or fault moves. Queries run
//! on another thread, in a runtime of their own. Nothing happens before the event, so the run is the same up to there.
//!
//! This relies on the engine and the cluster reporting no event while they hold the lock of a replica or a machine.

mod query;

use std::io::Write;
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};

use nix::sys::signal::{Signal, raise};
use serde::{Deserialize, Serialize};

pub(crate) use self::query::{Answer, Read};
use super::cluster::Cluster;
use crate::trace::Trace;

/// The stack of the queries' thread. Unoptimized DataFusion needs more than the default.
pub(super) const STACK_BYTES: usize = 32 << 20;

/// What to do after an event.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Breakpoint {
    /// The event's number, from 1.
    pub event: u64,
    /// Whether the run ends there.
    pub ends_run: bool,
    /// Whether to raise SIGTRAP there.
    pub traps: bool,
    pub queries: Vec<String>,
    /// The only node whose replicas are read.
    pub node: Option<u64>,
    /// The file for the [`Answer`]s. A report would be lost if the run aborts or hangs after the event.
    pub answers: PathBuf,
}

/// The breakpoint of a run, if it has one.
#[derive(Default)]
pub(super) struct Armed {
    /// The event after which the run ends.
    pub last_event: Option<u64>,
    cluster: Option<Arc<OnceLock<Cluster>>>,
}

impl Armed {
    /// Arms the job's breakpoint. Call it outside the runtime, because madsim refuses to start threads.
    pub(crate) fn new(breakpoint: Option<Breakpoint>, trace: &Trace) -> Armed {
        let Some(breakpoint) = breakpoint else { return Armed::default() };
        if breakpoint.traps {
            let traced = trace.clone();
            trace.after_event(breakpoint.event, move || trap(&traced));
        }
        Armed {
            last_event: breakpoint.ends_run.then_some(breakpoint.event),
            cluster: (!breakpoint.queries.is_empty()).then(|| answer_at(breakpoint, trace)),
        }
    }

    /// Names the cluster that the queries read.
    pub(crate) fn watch(&self, cluster: &Cluster) {
        if let Some(slot) = &self.cluster {
            slot.get_or_init(|| cluster.clone());
        }
    }
}

fn trap(trace: &Trace) {
    let at = trace.last().as_secs_f64();
    let _ = writeln!(
        std::io::stderr(),
        "stopped after event {} at {at:.9} s, fingerprint {}",
        trace.events(),
        trace.fingerprint()
    );
    raise(Signal::SIGTRAP).expect("the signal is valid");
}

/// Starts the thread that answers at the event. Returns the place for the cluster.
fn answer_at(breakpoint: Breakpoint, trace: &Trace) -> Arc<OnceLock<Cluster>> {
    let slot = Arc::new(OnceLock::new());
    let cluster = slot.clone();
    let event = breakpoint.event;
    let (suspend, suspended) = channel();
    let thread = std::thread::Builder::new().name("queries".to_string()).stack_size(STACK_BYTES).spawn(move || {
        let Ok(at) = suspended.recv() else { return };
        let answers = query::answer(cluster.get(), &breakpoint, at);
        let json = serde_json::to_vec(&answers).expect("plain data has an encoding");
        if let Err(err) = std::fs::write(&breakpoint.answers, json) {
            let _ = writeln!(std::io::stderr(), "the answers cannot be written: {err}");
        }
    });
    let thread = thread.expect("a worker can start a thread");

    let traced = trace.clone();
    trace.after_event(event, move || {
        // The runner reports missing answers.
        let _ = suspend.send(traced.last());
        let _ = thread.join();
    });
    slot
}
