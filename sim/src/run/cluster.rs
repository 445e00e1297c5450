//! The simulated cluster. Each node runs on a madsim machine with its own disk, clock and network address. This module
//! starts, kills and restarts nodes.
//!
//! A kill stops the node's tasks, then its network, then its disk. The dead process has no effect after the kill
//! returns. A start calls `Node::run` on the disk's current contents, as the server does.

mod drains;
mod members;
mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::clock::Clock;
use engine::error::Invalid;
use engine::event::{Events, Listen};
use engine::frontend::Frontend;
use engine::kafka::Brokers;
use engine::net::Net;
use engine::options::Options;
use engine::protocol::{RegionRequest, Request, Response};
use engine::rpc::Peers;
use engine::rpc::router::Router;
use engine::server::{Node, NodeConfig, Seams, Stop};
use engine::types::{NodeId, RegionId};
use engine::{Error, Result, pg};
use madsim::runtime::{Handle, NodeHandle};

use self::drains::Drain;
pub(super) use self::drains::Exit;
use self::members::Store;
use self::restore::restore;
use super::exposure::Exposure;
use crate::clock::SimClock;
use crate::disk::{DiskOptions, Keep, SimDisk};
use crate::draw::Draws;
use crate::net::tap::Tap;
use crate::net::{NetConfig, SimNet};
use crate::oracle::stalls::{Cause, Part};
use crate::record::logbook::trace_network;
use crate::run::cpu::Cpus;
use crate::run::hub::{Hub, now};
use crate::run::kafka::{self, Kafka};
use crate::run::real::Real;
use crate::scenario;
use crate::scenario::FirstLeaders;
use crate::scenario::environment::Environment;
use crate::trace::Trace;

/// The host that clients live on: no node of the cluster has this number.
pub(crate) const CLIENTS: NodeId = NodeId(1_000);

/// Whether it is [`CLIENTS`], or the host of the clients beside a node.
pub(crate) fn is_client(host: NodeId) -> bool {
    host >= CLIENTS
}

/// The host of the clients beside `node`.
pub(super) fn beside(node: NodeId) -> NodeId {
    NodeId(CLIENTS.0 + node.0)
}

fn host_name(host: NodeId) -> String {
    if host > kafka::HOSTS {
        return format!("broker{}", host.0 - kafka::HOSTS.0);
    }
    match host.0.checked_sub(CLIENTS.0) {
        None => host.to_string(),
        Some(0) => "clients".to_string(),
        Some(node) => format!("clients@{}", NodeId(node)),
    }
}

/// The name of each new cluster: no two of them share a network.
const CLUSTER: &str = "simulated";

/// The machines of a run. Clones share their state.
#[derive(Clone)]
pub struct Cluster(Arc<Shared>);

struct Shared {
    name: String,
    net: SimNet,
    hub: Hub,
    listener: Arc<dyn Listen>,
    options: Mutex<Options>,
    addresses: BTreeMap<NodeId, String>,
    nodes: BTreeMap<NodeId, Machine>,
    clients: Frontend,
    peers: Arc<Peers>,
    tap: Tap,
    kafka: Option<Kafka>,
    environment: Environment,
    /// The environment exceeds the limits of a usable link or disk.
    is_harsh: bool,
    first_leaders: FirstLeaders,
    cpus: Cpus,
    exposure: Exposure,
    /// The network of each host of clients, without the tap.
    client_nets: BTreeMap<NodeId, Arc<dyn Net>>,
    client_options: Options,
    /// Some client uses the PostgreSQL protocol, so the nodes open that port.
    has_postgres: bool,
    /// The processes of a run on real servers, and direct connections to them.
    real: Option<(Arc<Real>, Arc<Peers>)>,
    _client_host: NodeHandle,
}

/// One machine.
struct Machine {
    id: madsim::task::NodeId,
    disk: SimDisk,
    clock: SimClock,
    state: Mutex<State>,
}

/// A reason why a process is suspended. It resumes when no reason is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Still {
    /// It was paused.
    Paused,
    /// The fault `slow` suspends it for a moment.
    Slow,
}

#[derive(Default)]
struct State {
    /// The process runs.
    up: bool,
    /// The reasons why it is suspended.
    still: BTreeSet<Still>,
    /// Counts starts, to tell the current process from a dead one.
    start: u64,
    node: Option<Node>,
    /// The options of its last start.
    options: Option<Options>,
    /// The number of starts with changed options.
    reconfigured: u64,
    /// The process ended by itself.
    stopped: Option<Stop>,
    drain: Drain,
    /// The state of its store.
    store: Store,
}

impl Cluster {
    /// Panics if an oracle has failed, or if a node has given up files that were intact.
    pub fn assert_no_violation(&self) {
        let state = self.0.hub.state();
        assert_eq!(state.failure(), None);
        assert_eq!(state.oracles.images.judge_given_up(|_| false), Ok(()));
    }

    /// The plan's cluster without its clients and faults. Its data files are in `directory`.
    pub async fn start_alone(plan: &crate::plan::Plan, directory: &Path) -> Result<Cluster> {
        let (hub, ..) = Hub::of(plan, Trace::new());
        Cluster::start(Arc::new(hub.clone()), None, directory, &plan.cluster, hub.draws(), hub.trace(), &hub).await
    }

    /// Makes the machines and starts them. The engine's events go to `listener`, which must pass them on to the hub.
    pub(crate) async fn start(
        listener: Arc<dyn Listen>,
        real: Option<Arc<Real>>,
        directory: &Path,
        wanted: &scenario::Cluster,
        draws: &Draws,
        trace: &Trace,
        hub: &Hub,
    ) -> Result<Cluster> {
        let scenario::Cluster { nodes, options, disks, store, clients: own, kafka, environment, first_leaders } =
            wanted;
        let sector_bytes = disks.sector_bytes;
        let usual = DiskOptions::default();
        let disks = DiskOptions {
            capacity: disks.capacity.unwrap_or(usual.capacity),
            bytes_per_second: disks.bytes_per_second.or(usual.bytes_per_second),
            read_page: disks.read_page.map_or(usual.read_page, |cost| cost.duration()),
            sync_min: usual.sync_min + environment.fsync_time(),
            sync_max: usual.sync_max + environment.fsync_time(),
        };
        let net = SimNet::new(draws.clone(), NetConfig::default());
        let names = hub.state().logbook.names.clone();
        trace_network(&net, trace.clone(), names, host_name);
        let ids: Vec<NodeId> = (1..=u64::from(*nodes)).map(NodeId).collect();
        for (from, to) in ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to))) {
            if let Some(profile) = environment.link(from, to) {
                net.set_usual_link(from, to, profile);
            }
        }
        let addresses: BTreeMap<NodeId, String> = ids.iter().map(|id| (*id, address(*id))).collect();
        let mut machines = BTreeMap::new();
        for id in &ids {
            let host = Handle::current().create_node().name(id.to_string()).build();
            let disk = SimDisk::new(id.0, draws.clone(), Some(trace.clone()), disks.clone());
            if let Some(bytes) = sector_bytes {
                disk.set_sector_bytes(bytes).map_err(|err| Error::invalid(Invalid::Option, err.to_string()))?;
            }
            let clock = SimClock::new();
            machines.insert(*id, Machine { id: host.id(), disk, clock, state: Mutex::default() });
        }
        let name = match store {
            Some(store) => restore(directory, store, &machines, hub).await?,
            None => CLUSTER.to_string(),
        };
        let host = Handle::current().create_node().name("clients").build();
        let has_sides = own.values().any(|client| client.beside.is_some());
        let hosts = [CLIENTS].into_iter().chain(ids.iter().filter(|_| has_sides).map(|id| beside(*id)));
        let client_nets: BTreeMap<NodeId, Arc<dyn Net>> = hosts.map(|host| (host, net.boot(host))).collect();
        let tap = Tap::default();
        let client_net = tap.on(client_nets[&CLIENTS].clone());
        let shared_options = Arc::new(options.clone());
        let events = Events::heard_by(CLIENTS, listener.clone());
        let (client_options, client_addresses) = (options.clone(), addresses.clone());
        let client_name = name.clone();
        let made = host.spawn(async move {
            // Connect on the clients' machine, so that the connections' tasks run there.
            connect(&client_name, client_net, &client_addresses, &client_options, events)
        });
        let (peers, clients) = made.await.map_err(|_| Error::Stopped)?;
        let exposure = Exposure::default();
        let kafka = kafka
            .as_ref()
            .map(|wanted| Kafka::start(wanted, net.clone(), hub.clone(), draws.clone(), exposure.clone()));
        let direct =
            |real| Peers::new(&name, CLIENTS, real, addresses.clone(), shared_options.clone(), Events::of(CLIENTS));
        let real = real.map(|real| (real.clone(), direct(real as Arc<dyn Net>)));
        let cluster = Cluster(Arc::new(Shared {
            name,
            net,
            hub: hub.clone(),
            listener,
            options: Mutex::new(options.clone()),
            addresses,
            nodes: machines,
            clients,
            peers,
            tap,
            kafka,
            environment: *environment,
            is_harsh: wanted.excess().is_some(),
            first_leaders: first_leaders.clone(),
            cpus: Cpus::new(environment.row_time(), exposure.clone()),
            exposure,
            client_nets,
            client_options: options.clone(),
            has_postgres: own.values().any(|client| client.protocol.is_some()),
            real,
            _client_host: host,
        }));
        for id in ids {
            if hub.state().spares.contains(&id) {
                cluster.machine(id).state().store = Store::Spare;
            } else if store.is_none() {
                let disk = cluster.machine(id).disk.mount();
                Node::init(&cluster.founding_config(id), disk.as_ref()).await?;
            }
            cluster.boot(id);
        }
        Ok(cluster)
    }

    /// Forms the meta group, once for each cluster. A silent node may be lost for good, so the next one is asked.
    pub(crate) async fn bootstrap(&self) -> Result<()> {
        let members = Node::meta_members(&self.founding_config(NodeId(1)));
        let request = RegionRequest::InitGroup { members }.to(RegionId::META);
        let named = self.first_leader(RegionId::META, "").filter(|node| self.members().contains(node));
        let mut nodes = named.map_or_else(|| self.members(), |node| vec![node]).into_iter().cycle();
        loop {
            let node = nodes.next().expect("a cluster has nodes");
            match self.0.peers.call(node, request.clone(), Duration::from_secs(5)).await {
                Ok(_) => return Ok(()),
                Err(err) if err.is_retryable() || matches!(err, Error::Deadline { .. }) => {
                    madsim::time::sleep(Duration::from_millis(50)).await;
                }
                Err(err) => return Err(err),
            }
        }
    }

    /// All nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.0.nodes.keys().copied().collect()
    }

    /// The network.
    pub fn net(&self) -> &SimNet {
        &self.0.net
    }

    pub(in crate::run) fn environment(&self) -> Environment {
        self.0.environment
    }

    pub(super) fn has_harsh_environment(&self) -> bool {
        self.0.is_harsh
    }

    pub(super) fn first_leaders(&self) -> &FirstLeaders {
        &self.0.first_leaders
    }

    pub(super) fn exposure(&self) -> &Exposure {
        &self.0.exposure
    }

    pub(super) fn cpus(&self) -> &Cpus {
        &self.0.cpus
    }

    /// A node's disk.
    pub fn disk(&self, node: NodeId) -> &SimDisk {
        &self.machine(node).disk
    }

    /// Writes the files of each node below `folder` of the real file system.
    pub(crate) fn dump_disks(&self, folder: &Path) -> io::Result<()> {
        self.0.nodes.iter().try_for_each(|(node, machine)| machine.disk.dump(&folder.join(node.to_string())))
    }

    /// Whether a read of the node's disk has ever failed. Such a failure damages no file.
    pub(crate) fn has_failed_to_read(&self, node: NodeId) -> bool {
        self.disk(node).effects().reads_failed > 0
    }

    /// A node's clock.
    pub fn clock(&self, node: NodeId) -> &SimClock {
        &self.machine(node).clock
    }

    /// The frontend that clients use.
    pub fn clients(&self) -> &Frontend {
        &self.0.clients
    }

    /// Another frontend, with its own connections and an empty cache. It is on the side of `node` in every partition.
    pub(crate) fn new_frontend(&self, node: Option<NodeId>) -> Frontend {
        let Shared { name, tap, client_nets, addresses, client_options, listener, .. } = &*self.0;
        let net = tap.on(client_nets[&node.map_or(CLIENTS, beside)].clone());
        connect(name, net, addresses, client_options, Events::heard_by(CLIENTS, listener.clone())).1
    }

    /// The network of a client on the side of the node `side`, and the address of the PostgreSQL port of `node`.
    pub(crate) fn postgres_port(&self, side: Option<NodeId>, node: NodeId) -> (Arc<dyn Net>, String) {
        (self.0.client_nets[&side.map_or(CLIENTS, beside)].clone(), postgres_address(node))
    }

    /// `hosts`, and the hosts of the clients beside them.
    pub(crate) fn with_their_clients(&self, hosts: &[NodeId]) -> Vec<NodeId> {
        let is_missing = |host: &NodeId| self.0.client_nets.contains_key(host) && !hosts.contains(host);
        hosts.iter().copied().chain(hosts.iter().map(|host| beside(*host)).filter(is_missing)).collect()
    }

    /// The Kafka cluster, if the scenario has one.
    pub fn kafka(&self) -> Option<&Kafka> {
        self.0.kafka.as_ref()
    }

    /// The tap on all connections of nodes and clients.
    pub(crate) fn tap(&self) -> &Tap {
        &self.0.tap
    }

    /// The network of [`CLIENTS`], for requests that the tap must not see.
    pub(crate) fn untapped_net(&self) -> &dyn Net {
        self.0.client_nets[&CLIENTS].as_ref()
    }

    /// Asks a node over the network, as a client does.
    pub async fn call(&self, to: NodeId, request: Request, within: Duration) -> Result<Response> {
        self.0.peers.call(to, request, within).await
    }

    /// Sends a request to a node directly, bypassing the network.
    pub(crate) async fn ask(&self, node: NodeId, request: Request, within: Duration) -> Result<Response> {
        if let Some((_, direct)) = &self.0.real {
            return direct.call(node, request, within).await;
        }
        let asked = self.machine(node).state().node.clone();
        let Some(asked) = asked else { return Err(Error::Stopped) };
        match madsim::time::timeout(within, self.0.hub.probe(asked.handle(NodeId(0), request, within))).await {
            Ok(answer) => answer,
            Err(_) => Err(Error::Unknown { message: format!("{node} did not answer") }),
        }
    }

    /// The processes, if the nodes are real servers. Their simulated disks then hold only what they started with.
    pub(super) fn real(&self) -> Option<&Real> {
        self.0.real.as_ref().map(|(real, _)| real.as_ref())
    }

    /// The node, once its process has started it.
    pub(super) fn running(&self, node: NodeId) -> Option<Node> {
        self.machine(node).state().node.clone()
    }

    /// Whether the node's process runs (it may be paused).
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.machine(node).state().up
    }

    /// Whether the node is suspended.
    pub(crate) fn is_paused(&self, node: NodeId) -> bool {
        !self.machine(node).state().still.is_empty()
    }

    /// As [`Cluster::is_paused`], for one cause.
    pub(super) fn is_paused_by(&self, node: NodeId, why: Still) -> bool {
        self.machine(node).state().still.contains(&why)
    }

    /// Starts the process, unless it runs or its machine is a spare.
    pub fn boot(&self, node: NodeId) -> bool {
        let machine = self.machine(node);
        let config = self.config(node);
        let options = self.options().clone();
        self.0.hub.state().allow_fill_options(&config.options);
        self.0.hub.state().record.allow_trash_time(options.trash_keep_ms);
        self.0.hub.state().oracles.views.allow_options(&options);
        self.0.hub.state().oracles.stalls.allow(&options);
        self.0.hub.note_write_limit(&options);
        let mut state = machine.state();
        if state.up || state.store == Store::Spare {
            return false;
        }
        let before = state.options.replace(options.clone());
        state.reconfigured += u64::from(before.is_some_and(|before| before != options));
        state.up = true;
        state.start += 1;
        state.stopped = None;
        state.drain = Drain::NotAsked;
        let start = state.start;
        drop(state);
        let runtime = Handle::current();
        if start > 1 {
            self.tell(node, "down.ends", "");
            // A killed machine accepts no tasks. The restart brings back none of the old ones.
            runtime.restart(machine.id);
        }
        let net = self.0.net.boot(node);
        let brokers = self.kafka().map(|kafka| kafka.brokers(net.clone())).unwrap_or_default();
        let seams = Seams {
            disk: machine.disk.mount(),
            net: match self.real() {
                Some(_) => self.0.hub.watch_process(node, &machine.disk, self.0.tap.on(net)),
                None => self.0.hub.watch(node, &machine.disk, self.0.tap.on(net)),
            },
            clock: self.0.exposure.clock(node, machine.clock.clone()),
            events: Events::heard_by(node, self.0.listener.clone()),
        };
        let cluster = self.clone();
        let host = runtime.get_node(machine.id).expect("the machine was made at the start");
        host.spawn(async move {
            cluster.join(node, &config, &seams, start).await;
            let ended = match cluster.real() {
                Some(real) => real.run(config, seams, cluster.disk(node)).await,
                None => cluster.run_node(config, seams, brokers, start).await,
            };
            let mut state = cluster.machine(node).state();
            if state.start == start && state.drain == Drain::Running && ended.is_ok() {
                state.drain = Drain::Done;
            } else if state.start == start {
                state.up = false;
                state.node = None;
                state.stopped = ended.err();
                drop(state);
                cluster.tell(node, "down.begins", " stopped by itself");
            }
        });
        true
    }

    /// Runs the node and its PostgreSQL port.
    async fn run_node(&self, config: NodeConfig, seams: Seams, brokers: Brokers, start: u64) -> Result<(), Stop> {
        let node = config.node;
        let (started, net) = (self.clone(), seams.net.clone());
        let (frontend, running) = tokio::sync::oneshot::channel();
        let has_postgres = self.0.has_postgres;
        let ended = Node::run_with_brokers(config, seams, brokers, move |handle| {
            if has_postgres {
                let _ = frontend.send(handle.frontend());
            }
            let mut state = started.machine(node).state();
            if state.start == start {
                state.node = Some(handle);
            }
        });
        let ended = tokio::select! {
            biased;
            ended = ended => ended,
            never = serve_postgres(node, net, running), if has_postgres => match never {},
        };
        ended.inspect_err(|Stop(err)| self.0.hub.notify(crate::oracle::Notice::Stopped(node, err)))
    }

    /// Stops all writes and sends of the process at once. A task cannot kill its own machine, so [`Cluster::kill`]
    /// follows later.
    pub(crate) fn halt(&self, node: NodeId, power: bool) {
        self.real().inspect(|real| real.kill(node));
        if power {
            self.0.net.power_loss(node);
        } else {
            self.0.net.crash(node);
        }
        self.machine(node).disk.freeze();
    }

    /// Ends the process at once; with `power`, the machine loses what its disk had not synced.
    pub fn kill(&self, node: NodeId, power: bool) -> crate::disk::Loss {
        self.kill_named(node, power, None)
    }

    /// As [`Cluster::kill`]. `loss_name` names the draws of a power loss in place of its number on that disk.
    pub(super) fn kill_named(&self, node: NodeId, power: bool, loss_name: Option<&str>) -> crate::disk::Loss {
        let machine = self.machine(node);
        let was_paused = !std::mem::take(&mut machine.state().still).is_empty();
        if was_paused {
            self.tell(node, "pause.ends", "");
        }
        let was_up = {
            let mut state = machine.state();
            state.node = None;
            std::mem::take(&mut state.up)
        };
        if was_up {
            let how = if machine.state().drain == Drain::Done { " clean stop" } else { " crash" };
            self.tell(node, "down.begins", if power { " power loss" } else { how });
        }
        if power && was_paused {
            // Cut the network first. Suspended tasks are dropped at once, which would close their connections cleanly.
            self.0.net.power_loss(node);
        }
        Handle::current().kill(machine.id);
        self.real().inspect(|real| real.kill(node));
        let loss = if power {
            self.0.net.power_loss(node);
            loss_name.map_or_else(|| machine.disk.power_loss(), |name| machine.disk.power_loss_named(Keep::Drawn, name))
        } else {
            self.0.net.crash(node);
            machine.disk.crash();
            crate::disk::Loss::default()
        };
        self.0.hub.lost(node, power);
        loss
    }

    /// Suspends the process, unless it is down or already suspended for this reason.
    pub(crate) fn pause(&self, node: NodeId, why: Still) -> bool {
        let machine = self.machine(node);
        let mut state = machine.state();
        let goes_on = state.still.is_empty();
        let is_held = state.up && state.still.insert(why);
        drop(state);
        if is_held && goes_on {
            Handle::current().pause(machine.id);
            self.tell(node, "pause.begins", "");
        }
        is_held
    }

    /// Lifts one reason for a suspension. Returns whether it applied.
    pub fn resume(&self, node: NodeId, why: Still) -> bool {
        let machine = self.machine(node);
        let mut state = machine.state();
        let was_held = state.still.remove(&why);
        if was_held && state.still.is_empty() {
            drop(state);
            Handle::current().resume(machine.id);
            self.0.hub.touch(Part::Node(node), Cause::Suspended, Duration::ZERO);
            self.tell(node, "pause.ends", "");
        }
        was_held
    }

    /// How often a node started with other options than the time before.
    pub(crate) fn reconfigured(&self) -> u64 {
        self.0.nodes.values().map(|machine| machine.state().reconfigured).sum()
    }

    /// The nodes that stopped by themselves, and why. Wiped and removed nodes must stop, so they are left out.
    pub fn stopped(&self) -> Vec<(NodeId, Stop)> {
        let stopped = |(id, machine): (&NodeId, &Machine)| {
            let state = machine.state();
            Some((*id, state.stopped.clone().filter(|_| !matches!(state.store, Store::Lost { .. }))?))
        };
        self.0
            .nodes
            .iter()
            .filter_map(stopped)
            .filter(|(node, _)| !self.0.hub.state().relations().is_removed(*node))
            .collect()
    }

    /// The options that nodes get at their next start.
    pub fn options(&self) -> MutexGuard<'_, Options> {
        self.0.options.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_options(&self, options: Options) {
        self.0.hub.note_options(&options);
        *self.options() = options;
    }

    /// The options of the node's last start.
    pub(crate) fn options_of(&self, node: NodeId) -> Options {
        self.machine(node).state().options.clone().unwrap_or_else(|| self.options().clone())
    }

    /// Records an event of a machine in the [trace](crate::trace).
    fn tell(&self, node: NodeId, kind: &'static str, text: &str) {
        self.0.hub.trace().event(now(), node.0, kind, text.as_bytes(), format_args!("{text}"));
    }

    fn machine(&self, node: NodeId) -> &Machine {
        self.0.nodes.get(&node).expect("nodes are checked when the plan is read")
    }

    fn config(&self, node: NodeId) -> NodeConfig {
        NodeConfig {
            cluster: self.0.name.clone(),
            node,
            listen: address(node),
            nodes: self.0.addresses.clone(),
            options: self.options().clone(),
        }
    }
}

impl Machine {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client's connections to `nodes`, and a frontend on them.
fn connect(
    cluster: &str,
    net: Arc<dyn Net>,
    nodes: &BTreeMap<NodeId, String>,
    options: &Options,
    events: Events,
) -> (Arc<Peers>, Frontend) {
    let options = Arc::new(options.clone());
    let peers = Peers::new(cluster, CLIENTS, net, nodes.clone(), options.clone(), events.clone());
    let router = Arc::new(Router::of_client(peers.clone()));
    let clock: Arc<dyn Clock> = Arc::new(SimClock::new());
    (peers, Frontend::new(router, nodes.keys().copied().collect(), clock, options, events))
}

/// Serves the PostgreSQL port of `node`, once the node is `running`.
async fn serve_postgres(
    node: NodeId,
    net: Arc<dyn Net>,
    running: tokio::sync::oneshot::Receiver<Frontend>,
) -> Infallible {
    let Ok(frontend) = running.await else { std::future::pending::<!>().await };
    let config = pg::Config { listen: postgres_address(node), auth: pg::Auth::Password, ..pg::Config::default() };
    match pg::Port::bind(config, net.as_ref()).await {
        Ok(port) => port.serve(frontend).await,
        // A fault has halted the process, and its tasks are about to end.
        Err(_) => std::future::pending().await,
    }
}

fn postgres_address(node: NodeId) -> String {
    format!("{node}:5432")
}

pub(super) fn address(node: NodeId) -> String {
    format!("{node}:7000")
}
