//! The real folders of [`CrashTest::path`](super::CrashTest::path).
//!
//! 1. Each opening copies the simulated folder into a new real one, its `mirror`.
//! 2. The runner's listener stops the store's calls on files, and `answer` routes each one to its mirror.
//! 3. A change of a name happens in both folders. A sync first copies the `content` that differs to the simulated folder,
//!    and then happens only there.
//!
//! The listener takes the lock of the mirrors. So the holder of that lock must not make a call that the filter stops.

mod answer;
mod content;
mod mirror;
mod owners;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, fs, io};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::mirror::Mirror;
use self::owners::Owners;
use super::Folder;
use crate::kernel::{request, threads};
use crate::runner::Case;
use crate::runner::watch::Watched;

/// The folders of this many closed stores are kept, because a shared pool of threads may still work in them.
const CLOSED_KEPT: usize = 8;

/// The real folders of one run. Each is named after its number.
struct Mirrors {
    /// Their parent, which the runner removes.
    scratch: PathBuf,
    count: AtomicU64,
    state: Mutex<State>,
}

struct State {
    open: BTreeMap<u64, Mirror>,
    owners: Owners,
    /// The folder of each closed store, with the threads that started while it was open.
    closed: Vec<(PathBuf, BTreeSet<libc::pid_t>)>,
}

/// The real folder of one open store.
pub(super) struct RealFolder {
    mirrors: Arc<Mirrors>,
    case: Case,
    number: u64,
    path: PathBuf,
    earlier_threads: BTreeSet<libc::pid_t>,
}

/// A path in a mirror, which may be closed.
struct Place {
    mirror: u64,
    path: PathBuf,
}

impl Mirrors {
    /// The first opening of a run creates them.
    fn of(watched: &Watched) -> Arc<Mirrors> {
        let new = || {
            let owners = Owners::new(nix::unistd::gettid().as_raw(), &threads());
            let state = State { open: BTreeMap::new(), owners, closed: Vec::new() };
            Mirrors { scratch: watched.scratch.clone(), count: AtomicU64::new(0), state: Mutex::new(state) }
        };
        let handler: Arc<dyn Any + Send + Sync> = watched.handler.get_or_init(|| Arc::new(new())).clone();
        handler.downcast().expect("there is no other handler")
    }

    fn place(&self, path: &Path) -> Option<Place> {
        let mut names = path.strip_prefix(&self.scratch).ok()?.iter();
        Some(Place { mirror: names.next()?.to_str()?.parse().ok()?, path: names.as_path().into() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Mirrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mirrors").field("scratch", &self.scratch).finish_non_exhaustive()
    }
}

impl RealFolder {
    /// The error says what this system lacks.
    pub fn of(folder: &Folder, case: &Case) -> Result<RealFolder, String> {
        if !request::IS_COMPLETE {
            return Err("it needs x86-64 or AArch64".to_string());
        }
        let watched = case.watched().get().ok_or("it needs Linux 5.5 with /proc, and the permission to use seccomp")?;
        if watched.has_older_thread {
            case.warn("a thread is older than `check`, so its syncs are not seen; start the store's threads in `open`");
        }

        // Each mirror keeps all its files open. If the limit stays too low, the run fails and says so.
        _ = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));

        // All paths have one length, in case that a store writes its path into a file.
        let mirrors = Mirrors::of(watched);
        let number = mirrors.count.fetch_add(1, Ordering::Relaxed);
        let path = mirrors.scratch.join(format!("{number:06}"));
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
        let mirror = created.and_then(|()| Mirror::copy(folder, &path));
        let mirror = mirror.map_err(|err| format!("{} cannot be written: {err}", path.display()))?;

        mirrors.state().open.insert(number, mirror);
        Ok(RealFolder { mirrors, case: case.clone(), number, path, earlier_threads: threads() })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// From now on, the test's thread and new threads work for this store.
    pub fn enter(&self) {
        let owners = &mut self.mirrors.state().owners;
        if owners.current != self.number {
            owners.adopt(&threads());
            owners.current = self.number;
        }
    }

    /// Brings the simulated folder up to date.
    pub fn compare(&self) {
        let state = self.mirrors.state();
        let mirror = &state.open[&self.number];
        if let Err(err) = mirror.check_names().and_then(|()| mirror.compare()) {
            refuse(&self.case, &err);
        }
    }
}

impl Drop for RealFolder {
    fn drop(&mut self) {
        let threads = threads();
        let mut state = self.mirrors.state();
        state.open.remove(&self.number);
        state.closed.push((self.path.clone(), &threads - &self.earlier_threads));

        // A thread may outlive its store, and would fail without its files.
        let old = state.closed.len().saturating_sub(CLOSED_KEPT);
        let unused = Vec::from_iter(state.closed.extract_if(..old, |(_, own)| own.is_disjoint(&threads)));
        drop(state);
        for (path, _) in unused {
            // The runner tries again after the run.
            _ = fs::remove_dir_all(path);
        }
    }
}

fn unmodelled(what: impl fmt::Display) -> io::Error {
    io::Error::other(format!("{what} is not modelled"))
}

fn unreadable(path: &Path, err: &io::Error) -> io::Error {
    io::Error::new(err.kind(), format!("the test must read {}, and cannot: {err}", path.display()))
}

fn refuse(case: &Case, reason: &io::Error) {
    case.fail_later(format!("`CrashTest::path` cannot test this store: {reason}"));
}
