//! Reads of the durable view: what a power loss that keeps nothing would leave.

use super::{Entry, ROOT, Store};

impl Store {
    /// The sorted durable names in a folder. A folder that is not durable has none.
    pub(crate) fn durable_list(&self, path: &str) -> Vec<String> {
        match self.durable_entry(path) {
            Some(Entry::Folder(id)) => self.folders[&id].durable.keys().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// The durable bytes of a file from `offset` on. A file without a durable name has none.
    pub(crate) fn durable_read(&self, path: &str, offset: u64) -> Vec<u8> {
        match self.durable_entry(path) {
            Some(Entry::File(id)) => self.files[&id].durable.read(offset, usize::MAX),
            _ => Vec::new(),
        }
    }

    fn durable_entry(&self, path: &str) -> Option<Entry> {
        path.split('/').filter(|name| !name.is_empty()).try_fold(Entry::Folder(ROOT), |at, name| match at {
            Entry::Folder(id) => self.folders[&id].durable.get(name).copied(),
            Entry::File(_) => None,
        })
    }
}
