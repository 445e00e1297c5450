//! Cancellation: a client names its connection by an id and a secret, on a second connection to the same node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::failure::Failure;
use crate::error::Error;

/// The connections of a port that have logged in. Clones are the same set.
#[derive(Clone, Default)]
pub(super) struct Cancels(Arc<Mutex<BTreeMap<Key, watch::Sender<bool>>>>);

/// The id and the secret of a connection. Both are random, which doubles the bits that a stranger would have to guess.
pub(super) type Key = (i32, i32);

impl Cancels {
    pub(crate) fn register(&self) -> Cancel {
        let random = || i32::from_be_bytes(super::random());
        let (key, flag) = ((random() & i32::MAX, random()), watch::Sender::new(false));
        self.flags().insert(key, flag.clone());
        Cancel { cancels: self.clone(), key, flag }
    }

    /// Cancels the statement that the connection with `key` is running. An unknown key has no effect.
    pub(crate) fn request(&self, key: Key) {
        if let Some(flag) = self.flags().get(&key) {
            flag.send_replace(true);
        }
    }

    fn flags(&self) -> MutexGuard<'_, BTreeMap<Key, watch::Sender<bool>>> {
        self.0.lock()
    }
}

/// The flag of one connection.
pub(super) struct Cancel {
    cancels: Cancels,
    pub key: Key,
    flag: watch::Sender<bool>,
}

impl Cancel {
    /// Forgets a request that arrived while the connection was idle.
    pub(crate) fn reset(&self) {
        self.flag.send_replace(false);
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        if *self.flag.borrow() { Err(cancelled()) } else { Ok(()) }
    }

    /// Runs `work`. None: it was cancelled and dropped.
    pub(crate) async fn unless_requested<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut flag = self.flag.subscribe();
        tokio::select! {
            biased;
            _ = flag.wait_for(|is_requested| *is_requested) => None,
            done = work => Some(done),
        }
    }
}

impl Drop for Cancel {
    fn drop(&mut self) {
        self.cancels.flags().remove(&self.key);
    }
}

/// The error of a cancelled statement that wrote nothing.
pub(super) fn cancelled() -> Failure {
    let code = Error::Deadline { waiting_for: String::new() }.code();
    Failure { state: "57014", message: format!("[{code}] the client cancelled the statement"), is_fatal: false }
}
