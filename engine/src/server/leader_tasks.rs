//! Runs one task for each replica that a view or an index reads, and one for each replica that reads or writes a topic.
//! A task works while its replica leads.
//!
//! Not here: what the tasks do ([`crate::fill`], [`crate::source`], [`crate::sink`]).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use seedbed_io::runtime::JoinHandle;
use seedbed_io::runtime::{sleep, timeout};

use super::node::Shared;
use super::region_server::{Replica, State};
use crate::fill;
use crate::task::spawn;
use crate::types::ReplicaId;

/// What a leader reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    /// Its own rows, for views and indexes.
    Rows,
    Topic,
    /// The marked keys of a sink.
    Marks,
}

/// A task of a replica. Dropping it aborts the task.
struct Reading {
    replica: Arc<Replica>,
    task: JoinHandle<()>,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts and stops the tasks, for as long as the node exists.
pub(super) async fn work(node: Weak<Shared>) {
    let mut readers: BTreeMap<(ReplicaId, Input), Reading> = BTreeMap::new();
    loop {
        let Some(strong) = node.upgrade() else { return };
        let look_again = sleep(Duration::from_millis(strong.options().retry_max_ms));
        let store = strong.store().ok();
        let feeding = store.as_ref().map(|store| store.feeding()).unwrap_or_default();
        let reading = store.as_ref().map(|store| store.reading()).unwrap_or_default();
        let shipping = store.as_ref().map(|store| store.shipping()).unwrap_or_default();
        for (input, replicas) in [(Input::Rows, feeding), (Input::Topic, reading), (Input::Marks, shipping)] {
            let is_there = |replica: &Arc<Replica>| replicas.iter().any(|other| Arc::ptr_eq(other, replica));
            readers
                .retain(|(_, of), reading| *of != input || is_there(&reading.replica) && !reading.task.is_finished());
            for replica in &replicas {
                readers.entry((replica.group.replica(), input)).or_insert_with(|| {
                    let task = spawn(read_whenever_leading(node.clone(), replica.clone(), input));
                    Reading { replica: replica.clone(), task }
                });
            }
        }
        drop(strong);
        match store {
            None => look_again.await,
            Some(store) => tokio::select! {
                biased;
                () = store.feeding_changed() => {}
                () = look_again => {}
            },
        }
    }
}

async fn read_whenever_leading(node: Weak<Shared>, replica: Arc<Replica>, input: Input) {
    let State::Region(region) = &replica.state else { return };
    loop {
        let raft = replica.group.standing();
        let Some(node) = node.upgrade() else { return };
        let pause = Duration::from_millis(node.options().retry_min_ms);
        if !raft.is_leader {
            let soon = Duration::from_millis(node.options().retry_max_ms);
            drop(node);
            // The timeout bounds how long the task outlives its node.
            let _ = timeout(soon, replica.group.changed(&raft)).await;
            continue;
        }
        match input {
            Input::Rows => fill::run_as_leader(node.fill_context(), &replica.group, region, raft.term).await,
            Input::Topic => node.sources().run_as_leader(&replica.group, region).await,
            Input::Marks => node.sinks().run_as_leader(&replica.group, region).await,
        }
        drop(node);
        sleep(pause).await;
    }
}
