//! Carries "another version wrote this entry" past openraft, which turns every storage error into text.
//!
//! Opening the replica again cannot help with such an entry, and it is not damage. `Group::start`
//! returns the original error, and the node stops.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::{Error, Invalid};

/// Clones share the error.
#[derive(Clone, Default)]
pub(crate) struct Refusal(Arc<Mutex<Option<Error>>>);

impl Refusal {
    /// Converts an error from decoding or applying an entry for openraft. Keeps it if it is a mismatch.
    pub(crate) fn pass(&self, err: Error) -> io::Error {
        if let Error::Invalid { code: Invalid::Mismatch, .. } = &err {
            *self.0.lock() = Some(err.clone());
        }
        io::Error::other(err)
    }

    /// The mismatch, if there was one.
    pub(crate) fn take(&self) -> Option<Error> {
        self.0.lock().take()
    }
}
