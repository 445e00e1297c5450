//! The request for a lock on the rows of an UPDATE or DELETE.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::{Key, RequestId};

/// Takes a lock, or extends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// Names the lock. No write has this id.
    pub id: RequestId,
    /// The rows whose writers must wait.
    pub scope: Scope,
    /// The lock ends after this time, unless it is extended.
    pub lease_ms: u64,
}

/// The rows of a lock or a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// The CRC-32 of each key. A collision only makes a write wait.
    Rows(BTreeSet<u32>),
    /// All rows, also new ones.
    Region,
}

impl Scope {
    /// The most keys that a scope lists. They fit the smallest frame.
    pub(crate) const KEYS_MAX: usize = 4_096;

    /// A scope that has these keys.
    pub(crate) fn of(keys: &[Key]) -> Scope {
        match keys.len() {
            ..=Scope::KEYS_MAX => Scope::Rows(keys.iter().map(|key| crc32fast::hash(&key.0)).collect()),
            _ => Scope::Region,
        }
    }

    pub(crate) fn overlaps(&self, other: &Scope) -> bool {
        match (self, other) {
            (Scope::Rows(one), Scope::Rows(other)) => !one.is_disjoint(other),
            _ => true,
        }
    }
}
