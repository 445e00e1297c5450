//! The released ways to run a plan, start a cluster and drive a hub.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use engine::Result;
use engine::types::{NodeId, RegionId};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::fault::Fault;
use super::plan::Plan;
use super::working;
use crate::draw::Draws;
use crate::net::Frame;
use crate::outcome::report::SeedReport;
use crate::run::cluster::Cluster;
use crate::run::hub::{Firing, FiringHandler, Hub, It, State};
use crate::run::live::Live;
use crate::run::{Requests, SelfTest, simulate_plan, simulate_self_test};
use crate::scenario;
use crate::scenario::durable::Seen;
use crate::scenario::period::Period;
use crate::trace::Trace;

/// The inputs of a run, in their released form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// The plan to run.
    pub plan: Plan,
    /// The folder of the plan's data files. Its path does not affect the run.
    pub directory: PathBuf,
    /// Stops after this millisecond of virtual time. The events are an exact prefix of those of the whole run.
    pub until: Option<Period>,
    /// The folder that receives the nodes' files at the end.
    pub disks: Option<PathBuf>,
}

impl From<Setup> for working::Setup {
    fn from(Setup { plan, directory, until, disks }: Setup) -> working::Setup {
        working::Setup { plan: (&plan).into(), directory, until, disks }
    }
}

/// Runs `setup`. The caller's thread must be fresh; `live` receives the recorded events, and keeps a partial report
/// if the run panics.
pub fn run_plan(setup: Setup, live: &Arc<Live>) -> SeedReport {
    simulate_plan(setup.into(), Requests::default(), live).into()
}

/// Tests the harness itself, with a small run that misbehaves on purpose.
pub fn run_self_test(test: SelfTest, seed: u64, live: &Arc<Live>) -> SeedReport {
    simulate_self_test(test, seed, Requests::default(), live).into()
}

impl Cluster {
    /// Makes the machines, their stores, and starts all of them. The meta group is not formed yet.
    pub async fn start(wanted: &scenario::Cluster, draws: &Draws, trace: &Trace, hub: &Hub) -> Result<Cluster> {
        Cluster::start_in(Path::new(""), wanted, draws, trace, hub).await
    }

    /// As [`Cluster::start`], with the archive of `wanted.store` relative to `directory`. Such stores have their meta group.
    pub async fn start_in(
        directory: &Path,
        wanted: &scenario::Cluster,
        draws: &Draws,
        trace: &Trace,
        hub: &Hub,
    ) -> Result<Cluster> {
        Cluster::start_heard_by(Arc::new(hub.clone()), None, directory, &wanted.into(), draws, trace, hub).await
    }
}

/// A rule that has fired, with the fault to inject.
#[derive(Clone, Debug)]
pub struct Strike {
    /// Which rule, for reports.
    pub rule: String,
    /// The delay before the injection.
    pub after: Duration,
    /// Inject before the code that caused the event continues.
    pub at_once: bool,
    /// The fault to inject.
    pub fault: Fault,
    /// What `it` stands for.
    pub it: It,
    /// The node or region for which the rule counted the event.
    pub by: It,
    /// The region's state at the event. Other faults may change it before this one is injected.
    pub seen: Option<String>,
}

/// Injects a fault before the code that caused the event continues.
pub type Executor = Arc<dyn Fn(Strike) + Send + Sync>;

impl From<Strike> for Firing {
    fn from(Strike { rule, after, at_once, fault, it, by, seen }: Strike) -> Firing {
        Firing { rule, after, at_once, fault: fault.into(), it, by, seen }
    }
}

fn released(Firing { rule, after, at_once, fault, it, by, seen }: Firing) -> Strike {
    let fault = fault.released().expect("a program's hub has the rules of a released plan");
    Strike { rule, after, at_once, fault, it, by, seen }
}

impl Hub {
    /// A hub for `plan`, with receivers of the fired rules and of the replicas to scan.
    pub fn new(
        plan: &Plan,
        trace: Trace,
    ) -> (Hub, mpsc::UnboundedReceiver<Strike>, mpsc::UnboundedReceiver<(NodeId, RegionId)>) {
        let (queue, fired) = mpsc::unbounded_channel();
        let (hub, swapped) = Hub::with_queue(&plan.into(), trace, Arc::new(move |it| _ = queue.send(released(it))));
        (hub, fired, swapped)
    }

    /// Returns the rules that a durable step on `node` fires. The caller injects them before the node continues.
    pub fn durable(&self, node: NodeId, seen: &Seen) -> Vec<Strike> {
        self.fired_by_step(node, seen).into_iter().map(released).collect()
    }

    /// As [`Hub::durable`], for a frame that a node is about to send, or has sent.
    pub fn sending(&self, frame: &Frame) -> Vec<Strike> {
        self.fired_by_frame(frame, None).into_iter().map(released).collect()
    }

    /// Sets the executor of the rules that must act within their event.
    pub fn strike_at_once_by(&self, executor: Option<Executor>) {
        self.set_executor(executor.map(|execute| -> FiringHandler { Arc::new(move |it| execute(released(it))) }));
    }

    /// Queues `strike` for the injector's task.
    pub fn carry_out(&self, strike: Strike) {
        self.enqueue(strike.into());
    }
}

impl State {
    /// Takes back a firing whose victim was already dead. The rule's next event counts instead.
    pub fn missed(&mut self, strike: &Strike) {
        self.take_back(&strike.clone().into());
    }
}
