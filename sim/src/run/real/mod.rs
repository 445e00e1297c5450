//! Runs the nodes as processes of the real server, with real files and TCP.
//!
//! The rest of the run is the usual one: steps, clients, rules and oracles stay in the simulation, whose clock is paced
//! to real time. Each simulated machine stands in for its process. It passes on the process's events (`process`), and
//! relays its connections through the simulated network (`relay`).
//!
//! A server waits for the simulator at each event, so a rule can kill it at an exact row of a fill. No process outlives
//! the run. A machine that stalls for `election_min_ms` can cause an election, and so a vacuous run.
//!
//! | Fault | On real processes |
//! |---|---|
//! | `crash`, `crash_loop`, `restart` | SIGKILL |
//! | `stop`, `rolling_restart` | SIGTERM |
//! | `power_loss` | SIGKILL, and peers see silence. Unsynced data survives. |
//! | `pause`, `slow` | The server waits. |
//! | `wipe`, `add_node` | The node joins with a new folder. |
//! | Links, messages, `clock`, `transfer_leader`, `remove_node`, `option` | As in the simulation |

mod process;
mod relay;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use engine::Error;
use engine::event::Events;
use engine::net::{Listener, Net, Stream};
use engine::server::{NodeConfig, Seams, Stop};
use engine::types::NodeId;
use serde::{Deserialize, Serialize};

use self::process::{Link, Process};
use super::cluster::address;
use super::hub::now;
use crate::disk::SimDisk;

/// The interval at which sockets are polled. madsim has no shorter sleep.
const TICK: Duration = Duration::from_millis(1);

/// Both paths are absolute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Servers {
    pub program: PathBuf,
    /// It gets each node's store, configuration and log.
    pub folder: PathBuf,
}

/// The processes of one run.
#[derive(Debug)]
pub(crate) struct Real {
    servers: Servers,
    running: Mutex<BTreeMap<NodeId, (Process, Option<SocketAddr>)>>,
    /// The most by which the run fell behind real time.
    pub(super) stall_ms: Arc<AtomicU64>,
    /// Why a server could not be run.
    trouble: tokio::sync::watch::Sender<Option<String>>,
}

impl Real {
    /// The future paces the simulation. This starts a thread, so it must be
    /// called before the runtime.
    pub(super) fn start_pacing(servers: Servers) -> (Arc<Real>, impl Future<Output = ()> + use<>) {
        // The simulation's thread cannot read the real clock.
        let (tick, ticks) = channel();
        std::thread::spawn(move || {
            let started = Instant::now();
            while tick.send(started.elapsed()).is_ok() {
                std::thread::sleep(TICK);
            }
        });
        let stall_ms = Arc::<AtomicU64>::default();
        let real = Real { servers, running: Mutex::default(), stall_ms: stall_ms.clone(), trouble: Default::default() };
        (Arc::new(real), pace(ticks, stall_ms))
    }

    /// Stands in for `Node::run`. A node that has no folder yet gets the files of `disk`.
    pub(super) async fn run(&self, config: NodeConfig, seams: Seams, disk: &SimDisk) -> Result<(), Stop> {
        let node = config.node;
        if let Err(err) = self.follow(config, seams, disk).await {
            self.trouble.send_replace(Some(format!("{} cannot run {node}: {err}", self.servers.program.display())));
            return std::future::pending().await;
        }
        let Some((mut process, _)) = self.running().remove(&node) else { return std::future::pending().await };
        if process.has_stopped_cleanly() {
            return Ok(());
        }
        Err(Stop(Error::Unknown { message: process.last_words(node) }))
    }

    /// Starts the process, and passes on its events until it ends.
    async fn follow(&self, mut config: NodeConfig, seams: Seams, disk: &SimDisk) -> io::Result<()> {
        let (node, data) = (config.node, self.folder(config.node));
        if !data.join("identity").exists() {
            disk.dump(&data)?;
        }
        for peer in config.nodes.values_mut() {
            *peer = relay::outbound(seams.net.clone(), peer.clone())?.to_string();
        }
        let (process, mut link) = Process::start(&self.servers.program, &config, &data, seams.clock.clone())?;
        self.running().insert(node, (process, None));
        let port = match link.greet().await {
            // A fault has killed it meanwhile.
            Err(_) if !self.running().contains_key(&node) => return Ok(()),
            port => port?,
        };
        self.running().entry(node).and_modify(|(_, known)| *known = Some(port));

        // A fault may have halted the machine meanwhile.
        let Ok(listener) = seams.net.listen(&config.listen).await else { return Ok(()) };
        tokio::select! {
            biased;
            () = pass_events(&mut link, &seams.events) => {}
            () = relay::inbound(listener, port) => {}
        }
        Ok(())
    }

    /// Sends SIGTERM. None: the process does not handle that yet.
    pub(super) fn terminate(&self, node: NodeId) -> Option<()> {
        let running = self.running();
        let (process, port) = running.get(&node)?;
        port.map(|_| process.terminate())
    }

    /// Sends SIGKILL, and waits for the process to end.
    pub(super) fn kill(&self, node: NodeId) {
        self.running().remove(&node);
    }

    pub(super) fn kill_all(&self) {
        self.running().clear();
    }

    pub(super) fn wipe(&self, node: NodeId) {
        match std::fs::remove_dir_all(self.folder(node)) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => {
                self.trouble.send_replace(Some(format!("the folder of {node} cannot be removed: {err}")));
            }
            _ => {}
        }
    }

    /// Ready when the run cannot go on.
    pub(super) async fn trouble(&self) -> Option<String> {
        self.trouble.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    fn folder(&self, node: NodeId) -> PathBuf {
        self.servers.folder.join(node.to_string())
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Process, Option<SocketAddr>)>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects to the processes directly. No fault of the network applies.
#[async_trait]
impl Net for Real {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        let port = self.running().iter().find(|(node, _)| address(**node) == addr).and_then(|(_, (_, port))| *port);
        relay::direct(port.ok_or(io::ErrorKind::ConnectionRefused)?)
    }
}

/// The events of one task arrive together, as in a simulation. Returns when the process has ended.
async fn pass_events(link: &mut Link, events: &Events) {
    while link.readable().await.is_ok() && link.read_events(events).is_ok() {
        tokio::task::yield_now().await;
    }
}

/// Blocks the simulation whenever its clock is ahead of the real one.
async fn pace(ticks: Receiver<Duration>, stall_ms: Arc<AtomicU64>) {
    let mut real = Duration::ZERO;
    loop {
        real = ticks.try_iter().last().unwrap_or(real);
        while real < now() {
            real = ticks.recv().expect("the thread ticks as long as this listens");
        }
        stall_ms.fetch_max((real - now()).as_millis() as u64, Ordering::Relaxed);
        madsim::time::sleep(TICK).await;
    }
}

/// Repeats a call on a non-blocking socket until it is ready.
async fn when_ready<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(err) if err.kind() == io::ErrorKind::WouldBlock => madsim::time::sleep(TICK).await,
            done => return done,
        }
    }
}
