//! A command's connection to the cluster. It moves to another node when its node is down.
//!
//! A request is sent to a second node only if the first certainly did not apply it, or if applying it twice is
//! harmless.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::clock::OsClock;
use engine::error::{Error, Invalid, Result};
use engine::event::Events;
use engine::frontend::Frontend;
use engine::options::Options;
use engine::protocol::{Request, Response};
use engine::rpc::Peers;
use engine::rpc::router::Router;
use engine::types::NodeId;

use crate::config::Config;
use crate::console;

const CLIENT: NodeId = NodeId(0);

pub struct Client {
    cluster: String,
    peers: Arc<Peers>,
    options: Arc<Options>,
    /// The nodes in the order in which they are tried: the configuration's own one first.
    nodes: Vec<NodeId>,
    /// The node that was last seen running, or 0.
    current: AtomicU64,
}

impl Client {
    pub fn new(config: &Config) -> Result<Client> {
        let options = Arc::new(config.options.clone());
        let (addrs, events) = (config.nodes.clone(), Events::of(CLIENT));
        let peers = Peers::new(&config.cluster, CLIENT, config.net()?, addrs, options.clone(), events);
        let mut nodes: Vec<NodeId> = config.nodes.keys().copied().collect();
        let own = nodes.iter().position(|node| Some(*node) == config.node).unwrap_or(0);
        nodes.rotate_left(own);
        Ok(Client { cluster: config.cluster.clone(), peers, options, nodes, current: AtomicU64::new(0) })
    }

    /// A client that uses no other node than `node`, if that is given.
    pub fn only(self, node: Option<u64>) -> Result<Client> {
        match node.map(NodeId) {
            None => Ok(self),
            Some(node) if self.nodes.contains(&node) => Ok(Client { nodes: vec![node], ..self }),
            Some(node) => Err(Error::invalid(Invalid::Option, format!("node {} is not listed in `nodes`", node.0))),
        }
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn own_node(&self) -> NodeId {
        self.nodes[0]
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Sends `request` to that node, once.
    pub async fn call_node(&self, node: NodeId, request: Request, within: Duration) -> Result<Response> {
        self.peers.call(node, request, within).await
    }

    /// Sends `request` to a running node.
    pub async fn call(&self, request: Request, within: Duration) -> Result<Response> {
        let mut failover = self.failover(request.is_idempotent());
        loop {
            let node = failover.node().await?;
            match self.call_node(node, request.clone(), within).await {
                Ok(answer) => return Ok(answer),
                Err(err) => failover.recover(node, err).await?,
            }
        }
    }

    /// The search for a node that answers one request. After an unknown outcome it goes on only if `is_repeatable`.
    pub fn failover(&self, is_repeatable: bool) -> Failover<'_> {
        Failover { client: self, is_repeatable, failures: Vec::new() }
    }

    /// Succeeds if the node runs and accepts this client.
    async fn probe(&self, node: NodeId) -> Result<()> {
        // The time covers a new connection too.
        let within = Duration::from_millis(self.options.rpc_timeout_ms.saturating_mul(2));
        match self.call_node(node, Request::Ping, within).await {
            // A node that is opening its store refuses a ping, but it runs statements and has metrics.
            Err(Error::Busy { .. }) => self.call_node(node, Request::Metrics, within).await.map(drop),
            answer => answer.map(drop),
        }
    }

    /// A frontend in this process, which sends its requests straight to the leaders. It needs an admin's rights.
    pub fn frontend(&self) -> Frontend {
        let router = Arc::new(Router::of_client(self.peers.clone()));
        Frontend::new(router, self.nodes.clone(), Arc::new(OsClock), self.options.clone(), Events::of(CLIENT))
    }

    /// Fails at once if no node runs. A frontend would retry until its deadline.
    pub async fn check_reachable(&self) -> Result<()> {
        self.probe(self.failover(true).node().await?).await
    }
}

pub struct Failover<'a> {
    client: &'a Client,
    is_repeatable: bool,
    /// Each node is tried once.
    failures: Vec<(NodeId, Error)>,
}

impl Failover<'_> {
    /// The node to send the request to. If none is left, the error is that of the first.
    pub async fn node(&mut self) -> Result<NodeId> {
        let client = self.client;
        match (&client.nodes[..], client.current.load(Ordering::Relaxed)) {
            ([only], _) => return Ok(*only),
            (_, 0) => {}
            (_, current) => return Ok(NodeId(current)),
        }
        for node in &client.nodes {
            if self.failures.iter().any(|(failed, _)| failed == node) {
                continue;
            }
            match client.probe(*node).await {
                Ok(()) => {
                    if let Some((failed, _)) = self.failures.first() {
                        console::note(format!("node {} does not answer; using node {}", failed.0, node.0));
                    }
                    client.current.store(node.0, Ordering::Relaxed);
                    return Ok(*node);
                }
                Err(err) => self.failures.push((*node, err)),
            }
        }
        console::note(format!("none of the {} nodes can be used", client.nodes.len()));
        Err(self.failures.swap_remove(0).1)
    }

    /// Succeeds if the request should go to another node after `err`. Otherwise it returns `err`.
    pub async fn recover(&mut self, node: NodeId, err: Error) -> Result<()> {
        let may_be_down = self.client.nodes.len() > 1 && (err.is_retryable() || matches!(err, Error::Deadline { .. }));
        // A node that answers has reported the cluster's state, and another one would report the same.
        if !may_be_down || err != Error::Stopped && self.client.probe(node).await.is_ok() {
            return Err(err);
        }
        self.client.current.store(0, Ordering::Relaxed);
        if err.may_have_applied() && !self.is_repeatable {
            return Err(err);
        }
        self.failures.push((node, err));
        Ok(())
    }
}

pub fn unexpected_answer() -> Error {
    Error::Unknown { message: "the node's answer does not match the request".into() }
}
