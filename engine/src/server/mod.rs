//! One node: hosts replicas and meta, serves its peers and its clients.
//!
//! [`Node::run`] opens the store (identity, log, replicas) and serves requests; what arrives is answered in
//! `node.rs`, by the replica that it is for. A replica that dies is opened anew; when the log has failed, the store is, as
//! a whole; when it is damaged, the node joins its cluster again (`rejoin`).

mod expiry;
mod fills;
mod follower;
mod identity;
mod meta_replica;
mod node;
mod rejoin;
mod repair;
#[cfg(test)]
mod scripts;
mod store;
#[cfg(test)]
mod tests;

pub use identity::stored_cluster;
pub use meta_replica::{flushed_catalog, stored_catalog};
pub use node::{Node, NodeConfig, Seams, Stop, print_rows};

// Former paths.
#[doc(hidden)]
pub use crate::{protocol as message, rpc, rpc::router};
