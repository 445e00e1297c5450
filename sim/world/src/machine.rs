//! A simulated machine: one process at a time, with a disk, a clock and a network address.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use madsim::runtime::Handle;
use madsim::task::JoinHandle;
use seedbed_io::NodeId;
use seedbed_io::clock::Clock;
use seedbed_io::disk::Disk;
use seedbed_io::net::Net;

use crate::clock::SimClock;
use crate::disk::{AnyFile, FileClass, Loss, SimDisk};
use crate::net::{Framing, SimNet, Unframed};

/// The I/O of one process. The disk and network handles stop working when the process ends.
#[derive(Clone, Debug)]
pub struct Io {
    /// The machine's disk.
    pub disk: Arc<dyn Disk>,
    /// The machine's network interface. Addresses look like `n1:7000`.
    pub net: Arc<dyn Net>,
    /// The machine's wall clock.
    pub clock: Arc<dyn Clock>,
}

/// A machine of a [`World`](crate::World). Clones are the same machine.
#[derive(Clone, Debug)]
pub struct Machine<C: FileClass = AnyFile, F: Framing = Unframed> {
    id: NodeId,
    /// The madsim node that owns the tasks of the process.
    tasks: madsim::task::NodeId,
    disk: SimDisk<C>,
    net: SimNet<F>,
    clock: SimClock,
    is_running: Arc<AtomicBool>,
}

impl<C: FileClass, F: Framing> Machine<C, F> {
    pub(crate) fn new(id: NodeId, disk: SimDisk<C>, net: SimNet<F>) -> Self {
        // Registers the host, so that it refuses connections until a process listens.
        net.boot(id);
        net.crash(id);
        let tasks = Handle::current().create_node().name(id.to_string()).build().id();
        Machine { id, tasks, disk, net, clock: SimClock::new(), is_running: Arc::default() }
    }

    /// Starts a process, after crashing the previous one if it still runs. The tasks that the process spawns end with it.
    ///
    /// The handle returns the result of `process`, or an error if the process was killed first.
    pub fn start<P>(&self, process: impl FnOnce(Io) -> P + Send + 'static) -> JoinHandle<P::Output>
    where
        P: Future<Output: Send> + Send + 'static,
    {
        self.crash();
        self.is_running.store(true, Ordering::Relaxed);
        let runtime = Handle::current();
        runtime.restart(self.tasks);
        let io = Io { disk: self.disk.mount(), net: self.net.boot(self.id), clock: Arc::new(self.clock.clone()) };
        let node = runtime.get_node(self.tasks).expect("madsim never removes a node");
        node.spawn(async move { process(io).await })
    }

    /// Kills the process, if one runs. Its connections close, and its unsynced writes stay in the page cache.
    pub fn crash(&self) {
        if self.kill_tasks() {
            self.net.crash(self.id);
            self.disk.crash();
        }
    }

    /// Cuts the power until the next [`start`](Machine::start). Peers are not notified, and unsynced changes survive only in part.
    pub fn power_loss(&self) -> Loss {
        self.kill_tasks();
        self.net.power_loss(self.id);
        self.disk.power_loss()
    }

    /// The id that network faults take. It displays as the host name.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The disk, for injecting faults and inspecting files.
    pub fn disk(&self) -> &SimDisk<C> {
        &self.disk
    }

    /// The wall clock, for injecting faults.
    pub fn clock(&self) -> &SimClock {
        &self.clock
    }

    /// Returns whether a process was running.
    fn kill_tasks(&self) -> bool {
        let was_running = self.is_running.swap(false, Ordering::Relaxed);
        if was_running {
            Handle::current().kill(self.tasks);
        }
        was_running
    }
}
