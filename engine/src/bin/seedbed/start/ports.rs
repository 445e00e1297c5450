//! Finds free ports on loopback for the nodes of a local cluster.

use std::net::{Ipv4Addr, TcpListener};

use engine::error::{Error, Invalid, Result};

/// The addresses of one node.
pub struct Ports {
    pub postgres: String,
    pub native: String,
    pub http: String,
}

/// The ports of `nodes` nodes, all free now. `port` is the option `--port`.
pub fn choose(nodes: usize, port: Option<u16>) -> Result<Vec<Ports>> {
    // Clusters that start at the same time with different `--port` search in different places.
    let near = |usual: u16, offset: u16| match port {
        None => usual,
        Some(0) => 0,
        Some(port) => port.checked_add(offset).filter(|near| *near < 65_000).unwrap_or_else(|| port - offset),
    };
    let postgres = match port {
        Some(first @ 1..) => (0..nodes).map(|at| exactly(usize::from(first) + at)).collect::<Result<_>>()?,
        _ => from(near(5_433, 0), nodes)?,
    };
    let (native, http) = (from(near(7_101, 1_668), nodes)?, from(near(9_101, 3_668), nodes)?);
    let addr = |held: &TcpListener| match held.local_addr() {
        Ok(addr) => Ok(addr.to_string()),
        Err(err) => Err(Error::io(&err, "find a free port")),
    };
    let of_node =
        |at: usize| Ok(Ports { postgres: addr(&postgres[at])?, native: addr(&native[at])?, http: addr(&http[at])? });
    (0..nodes).map(of_node).collect()
}

/// Whether another process listens at `addr`.
#[expect(clippy::disallowed_methods, reason = "it only tests the address")]
pub fn is_taken(addr: &str) -> bool {
    TcpListener::bind(addr).is_err_and(|err| err.kind() == std::io::ErrorKind::AddrInUse)
}

fn exactly(port: usize) -> Result<TcpListener> {
    let too_high = |_| Error::invalid(Invalid::Option, format!("a node would need port {port}; choose a lower --port"));
    hold(port.try_into().map_err(too_high)?)
        .map_err(|err| Error::io(&err, format!("cannot use port {port}; choose another with --port")))
}

/// The first `count` free ports from `first` on. From 0, the system chooses them.
fn from(first: u16, count: usize) -> Result<Vec<TcpListener>> {
    let candidates = (first..=u16::MAX).take(1_000).map(|port| if first == 0 { 0 } else { port });
    let held: Vec<_> = candidates.filter_map(|port| hold(port).ok()).take(count).collect();
    if held.len() < count {
        return Err(Error::invalid(Invalid::Option, format!("too few ports are free from {first}; use --port")));
    }
    Ok(held)
}

#[expect(clippy::disallowed_methods, reason = "it only reserves the port")]
fn hold(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}
