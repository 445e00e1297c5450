//! One node: it hosts replicas of regions and of meta, and serves its peers and clients.
//!
//! [`Node::run`] opens the store (identity, log, replicas) and serves requests. `node::requests` dispatches each
//! request and the `RegionServer` answers those to a region. `leader_tasks` and `expiry` run the background work of
//! leaders. `drain` precedes a clean stop, and `readiness` says when the next node may stop.
//!
//! Recovery depends on what failed:
//!
//! * A replica that stops is reopened (`region_server::supervise`).
//! * A replica with damaged files is repaired from a peer (`repair`).
//! * After a failed write to the log, the whole store is reopened (`node`).
//! * With a damaged log, the node joins its cluster again under new replica ids (`rejoin`). So it does if a part of the
//!   log stays unreadable (`bad_sector`).

mod bad_sector;
mod ballast;
mod disk_watch;
mod drain;
mod expiry;
mod follower;
mod identity;
mod inspect;
mod lag;
mod leader_tasks;
mod lease;
mod membership;
mod meta_replica;
mod node;
mod readiness;
mod region_server;
mod rejoin;
mod renew;
mod repair;
#[cfg(test)]
mod scripts;
mod space;
mod switch;
#[cfg(test)]
mod tests;
mod trash;

pub use identity::stored_cluster;
pub use inspect::Inspector;
pub use meta_replica::stored_catalog;
pub use node::{Node, NodeConfig, Seams, Stop, print_rows};
