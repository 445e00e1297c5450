//! The temporary folder of one run. The run creates it on demand. The runner removes it, because a worker may be killed.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub fn new() -> Scratch {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let nanos = UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();

        // The kernel reports canonical paths. Names differ only in digits, so failures that quote them form one group.
        let parent = std::env::temp_dir();
        let parent = parent.canonicalize().or_else(|_| std::path::absolute(&parent)).unwrap_or(parent);
        Scratch(parent.join(format!("seedbed-{:07}-{count:09}{nanos:09}", std::process::id())))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Most runs never create it.
        _ = std::fs::remove_dir_all(&self.0);
    }
}
