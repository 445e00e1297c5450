//! Runs one seed: a fresh runtime, a network, and the machines that the test adds.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use madsim::runtime::Runtime;
use seedbed_io::NodeId;

use crate::disk::{AnyFile, DiskOptions, FileClass, SimDisk};
use crate::draw::{Decision, Draws};
use crate::machine::Machine;
use crate::net::{Framing, NetConfig, SimNet, Unframed};
use crate::panics::caught;
use crate::trace::{Fingerprint, Listener, Trace};

/// Runs `test` in a new world that `seed` determines. [`World::run`] also takes options, file classes and a frame parser.
///
/// # Panics
///
/// If a task panics, if all tasks are blocked forever, or after an hour of virtual time. The message names the seed,
/// and lists what each power loss kept.
pub fn run<T: Send>(seed: u64, test: impl AsyncFnOnce(World) -> T + Send) -> Run<T> {
    World::run(seed, RunOptions::default(), test)
}

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run<T> {
    /// What the test returned.
    pub output: T,
    /// The hash of all disk and network events. It differs between two runs of a seed if the tested code is not deterministic.
    pub fingerprint: Fingerprint,
    /// The recorded decisions, such as what each power loss kept.
    pub decisions: Vec<Decision>,
}

/// Options of [`World::run`].
#[derive(Clone)]
pub struct RunOptions {
    /// The network without faults.
    pub net: NetConfig,
    /// The disk of each new machine.
    pub disk: DiskOptions,
    /// The run panics after this much virtual time. The default is one hour.
    pub time_limit: Duration,
    /// Receives every disk and network event, for example to print it.
    pub listener: Option<Listener>,
}

impl Default for RunOptions {
    fn default() -> RunOptions {
        RunOptions {
            net: NetConfig::default(),
            disk: DiskOptions::default(),
            time_limit: Duration::from_secs(3600),
            listener: None,
        }
    }
}

/// The simulated world of one seed. `C` classifies files and `F` parses frames, so that faults can be aimed at them.
#[derive(Clone, Debug)]
pub struct World<C: FileClass = AnyFile, F: Framing = Unframed> {
    draws: Draws,
    trace: Trace,
    net: SimNet<F>,
    disk_options: DiskOptions,
    machines: Arc<AtomicU64>,
    classes: PhantomData<C>,
}

impl<C: FileClass, F: Framing> World<C, F> {
    /// Like [`run`], with options. Call it outside a simulation.
    pub fn run<T: Send>(seed: u64, options: RunOptions, test: impl AsyncFnOnce(Self) -> T + Send) -> Run<T> {
        Self::try_run(seed, options, test).unwrap_or_else(|failure| panic!("seed {seed} panicked: {failure}"))
    }

    /// The error is the message of a panic, followed by the decisions.
    pub(crate) fn try_run<T: Send>(
        seed: u64,
        options: RunOptions,
        test: impl AsyncFnOnce(Self) -> T + Send,
    ) -> Result<Run<T>, String> {
        let draws = Draws::new(seed);
        let run = || caught(|| Self::run_on_this_thread(draws.clone(), options, test));
        // madsim can seed the hashers of `std` only on a thread that has not created a map yet.
        let ended = thread::scope(|scope| scope.spawn(run).join().expect("the panic is caught"));
        ended.map_err(|mut failure| {
            for Decision { name, value } in draws.decisions() {
                failure += &format!("\n  {name}: {value}");
            }
            failure
        })
    }

    fn run_on_this_thread<T>(draws: Draws, options: RunOptions, test: impl AsyncFnOnce(Self) -> T) -> Run<T> {
        let mut runtime = Runtime::with_seed_and_config(draws.seed(), madsim::Config::default());
        runtime.set_time_limit(options.time_limit);
        runtime.block_on(async {
            let trace = Trace::heard_by(options.listener);
            let net = SimNet::new(draws.clone(), options.net);
            net.trace_into(trace.clone(), |host| host.to_string());
            let world =
                World { draws, trace, net, disk_options: options.disk, machines: Arc::default(), classes: PhantomData };
            let output = test(world.clone()).await;
            Run { output, fingerprint: world.trace.fingerprint(), decisions: world.draws.decisions() }
        })
    }

    /// Adds a machine with an empty disk and no process. Machines are named `n1`, `n2` and so on.
    pub fn add_machine(&self) -> Machine<C, F> {
        let id = NodeId(self.machines.fetch_add(1, Ordering::Relaxed) + 1);
        let disk = SimDisk::new(id.0, self.draws.clone(), Some(self.trace.clone()), self.disk_options.clone());
        Machine::new(id, disk, self.net.clone())
    }

    /// The random draws of the seed, for the test's own choices.
    pub fn draws(&self) -> &Draws {
        &self.draws
    }

    /// The network, for injecting faults.
    pub fn net(&self) -> &SimNet<F> {
        &self.net
    }

    /// The trace. Events that the test adds become part of the fingerprint.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }
}
