//! Shares compiled programs between the regions and legs of a view.
//!
//! This state is outside any node. A program is immutable and depends on its definition alone, so a
//! node that restarts in the same process cannot learn anything from it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Program;
use crate::catalog::TableDef;
use crate::error::Result;

/// The number of definitions that are remembered. A view's regions and legs start together, so a few are enough.
const KEPT: usize = 16;

static PROGRAMS: Recent<Program> = Recent::new();

impl Program {
    /// As [`Program::compile`], but reuses the program of an equal definition.
    pub(crate) fn shared(table: &TableDef) -> Result<Arc<Program>> {
        let definition = postcard::to_vec(table).expect("a definition can be encoded");
        PROGRAMS.get_or_make(definition, || Program::compile(table))
    }
}

/// The values of the latest keys.
///
/// A value is kept when it is made for the second time. So two replicas in one process still plan independently, and a
/// planner that is not deterministic shows as a difference between them.
struct Recent<T>(Mutex<VecDeque<Entry<T>>>);

struct Entry<T> {
    key: Vec<u8>,
    value: Option<Arc<T>>,
}

impl<T> Recent<T> {
    const fn new() -> Self {
        Recent(Mutex::new(VecDeque::new()))
    }

    fn get_or_make(&self, key: Vec<u8>, make: impl FnOnce() -> Result<T>) -> Result<Arc<T>> {
        let lock = || self.0.lock();
        if let Some(value) = lock().iter().find(|entry| entry.key == key).and_then(|entry| entry.value.clone()) {
            return Ok(value);
        }

        let value = Arc::new(make()?);
        let mut entries = lock();
        match entries.iter_mut().find(|entry| entry.key == key) {
            Some(entry) => entry.value = Some(value.clone()),
            None => entries.push_front(Entry { key, value: None }),
        }
        entries.truncate(KEPT);
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_reused_after_its_second_use_until_newer_keys_replace_it() {
        let recent = Recent::new();
        let get = |key: u8, value: u8| *recent.get_or_make(vec![key], || Ok(value)).unwrap();
        assert_eq!([get(0, 1), get(0, 2), get(0, 3)], [1, 2, 2]);

        for key in 1..=KEPT as u8 {
            assert_eq!(get(key, 9), 9);
        }
        assert_eq!(get(0, 4), 4);
    }
}
