//! A command's connection to the cluster. It moves to another node when its node is down.
//!
//! A request is sent to a second node only if the first certainly did not apply it, or if applying it twice is harmless.

use std::cell::Cell;
use std::sync::Arc;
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
    /// The node that was last seen running.
    current: Cell<Option<NodeId>>,
}

impl Client {
    pub fn new(config: &Config) -> Result<Client> {
        let options = Arc::new(config.options.clone());
        let (addrs, events) = (config.nodes.clone(), Events::of(CLIENT));
        let peers = Peers::new(&config.cluster, CLIENT, config.net()?, addrs, options.clone(), events);
        let mut nodes: Vec<NodeId> = config.nodes.keys().copied().collect();
        let own = nodes.iter().position(|node| Some(*node) == config.node).unwrap_or(0);
        nodes.rotate_left(own);
        Ok(Client { cluster: config.cluster.clone(), peers, options, nodes, current: Cell::new(None) })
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
        self.with_failover(request.is_idempotent(), async |node| self.call_node(node, request.clone(), within).await)
            .await
    }

    /// Runs `attempt` on a running node, and again on another one if that node goes down meanwhile. After an unknown outcome
    /// it does so only if `is_repeatable`.
    pub async fn with_failover<T>(
        &self,
        is_repeatable: bool,
        mut attempt: impl AsyncFnMut(NodeId) -> Result<T>,
    ) -> Result<T> {
        if let [only] = self.nodes[..] {
            return attempt(only).await;
        }
        let mut failures: Vec<(NodeId, Error)> = Vec::new();
        loop {
            let node = match self.current.get() {
                Some(node) => node,
                None => self.choose(&mut failures).await?,
            };
            let err = match attempt(node).await {
                Err(err) if err.is_retryable() || matches!(err, Error::Deadline { .. }) => err,
                ended => return ended,
            };
            // A node that answers has reported the cluster's state, and another one would report the same.
            if err != Error::Stopped && self.probe(node).await.is_ok() {
                return Err(err);
            }
            self.current.set(None);
            if err.may_have_applied() && !is_repeatable {
                return Err(err);
            }
            failures.push((node, err));
        }
    }

    /// Finds a running node that has not failed yet. If there is none, the error is that of the first node.
    async fn choose(&self, failures: &mut Vec<(NodeId, Error)>) -> Result<NodeId> {
        for node in &self.nodes {
            if failures.iter().any(|(failed, _)| failed == node) {
                continue;
            }
            match self.probe(*node).await {
                Ok(()) => {
                    if let Some((failed, _)) = failures.first() {
                        console::note(format!("node {} does not answer; using node {}", failed.0, node.0));
                    }
                    self.current.set(Some(*node));
                    return Ok(*node);
                }
                Err(err) => failures.push((*node, err)),
            }
        }
        console::note(format!("none of the {} nodes can be used", self.nodes.len()));
        Err(failures.swap_remove(0).1)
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
        self.with_failover(true, async |node| self.probe(node).await).await
    }
}

pub fn unexpected_answer() -> Error {
    Error::Unknown { message: "the node's answer does not match the request".into() }
}
