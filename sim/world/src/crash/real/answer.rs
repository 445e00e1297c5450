//! Routes a system call to the mirror that it concerns.

use std::io;
use std::ops::Range;
use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;

use super::mirror::{Mirror, utf8};
use super::{Mirrors, Place, refuse, unmodelled};
use crate::crash::device::Class;
use crate::kernel::request::{Request, Target, mapped_files};
use crate::kernel::{Answer, Call, threads};
use crate::runner::Case;
use crate::runner::watch::FileHandler;

/// `None` if the call concerns no mirror. An error means that the simulated folder cannot follow the real one.
type Routed = io::Result<Option<Answer>>;

const UNKNOWN_OWNER: &str = "a thread's sync of the whole file system may count for another copy of the store; call syncfs on the store's folder";

struct Router<'a> {
    mirrors: &'a Mirrors,
    case: &'a Case,
    call: &'a Call,
}

impl FileHandler for Mirrors {
    fn answer(&self, case: &Case, call: &Call, request: &Request) -> Option<Answer> {
        let router = Router { mirrors: self, case, call };
        let routed = if call.is_from_child() { router.route_child(request) } else { router.route(request) };
        routed.unwrap_or_else(|err| {
            refuse(case, &err);
            Some(Answer::Return(Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP))))
        })
    }
}

impl Router<'_> {
    fn route(&self, request: &Request) -> Routed {
        let call = self.call;
        match *request {
            Request::Open { target, flags } if flags & (libc::O_CREAT | libc::O_TRUNC) == 0 => {
                Ok(self.place(target).map(|_| Answer::Continue))
            }
            Request::Open { target, .. } | Request::Change(target) => {
                self.within(self.place(target), |mirror, path| mirror.change(call, path))
            }
            Request::Rename { from, to } => self.rename(from, to),
            Request::Write(ref write) => {
                // The next comparison finds any other write. It only shows which store its thread works for.
                if !write.is_synced(call) && !self.mirrors.state().open.values().any(Mirror::has_dropped_sectors) {
                    if !self.mirrors.state().owners.is_test(call.thread()) {
                        self.place_of(write.fd);
                    }
                    return Ok(None);
                }
                self.within(self.place_of(write.fd), |mirror, path| mirror.write(call, path, write))
            }
            // The kernel refuses this.
            Request::Sync(fd) if call.has_flag(fd, libc::O_PATH) => Ok(None),
            Request::Sync(fd) => {
                self.within(self.place_of(fd), |mirror, path| mirror.sync(path, call.metadata_of(fd)?.ino(), None))
            }
            Request::SyncMemory { ref addresses, flags } => self.sync_memory(addresses, flags),
            Request::SyncAll(Some(fd)) if !self.shares_file_system(fd) => {
                Ok(Some(self.no_sync("syncfs for another file system")))
            }
            Request::SyncAll(fd) => {
                // `sync` cannot report an error.
                let class = if fd.is_some() { Class::Sync } else { Class::ReliableSync };
                let place = fd.and_then(|fd| self.place_of(fd)).or_else(|| self.of_thread());
                Ok(self.within(place, |mirror, _| mirror.sync_all(class))?.or(Some(Answer::Return(Ok(0)))))
            }
            Request::WriteBack(fd) => self.within(self.place_of(fd), |_, _| Ok(self.no_sync("sync_file_range"))),
            Request::Unmodelled(what, ref targets) => {
                let place = match targets[..] {
                    [] => self.current(),
                    _ => targets.iter().find_map(|target| self.place(*target)),
                };
                self.within(place, |_, _| Err(unmodelled(what)))
            }
        }
    }

    /// The paths of a child cannot be read. [`Mirror::check_names`] finds the names that it changes.
    fn route_child(&self, request: &Request) -> Routed {
        let place = match request {
            Request::Write(write) => self.place_of(write.fd),
            Request::Sync(fd) => self.place_of(*fd),
            Request::SyncAll(_) | Request::SyncMemory { .. } => self.current(),
            Request::Unmodelled(_, targets) if targets.is_empty() => self.current(),
            _ => None,
        };
        self.within(place, |_, _| Err(unmodelled("a write or a sync by a child process")))
    }

    fn rename(&self, from: Target, to: Target) -> Routed {
        match (self.place(from), self.place(to)) {
            (Some(from), Some(to)) if from.mirror == to.mirror => {
                self.within(Some(from), |mirror, from| mirror.rename(self.call, from, utf8(&to.path)?))
            }
            (from, to) => self.within(from.or(to), |_, _| Err(unmodelled("a rename into or out of the folder"))),
        }
    }

    fn sync_memory(&self, addresses: &Range<u64>, flags: libc::c_int) -> Routed {
        let mut answer = None;
        for (path, inode, range) in mapped_files(addresses)? {
            let synced = self.within(self.mirrors.place(&path), |mirror, path| match flags & !libc::MS_INVALIDATE {
                libc::MS_SYNC => mirror.sync(path, inode, Some(range)),
                _ => Ok(self.no_sync("msync without MS_SYNC")),
            })?;
            answer = synced.or(answer);
            if matches!(answer, Some(Answer::Return(Err(_)))) {
                break;
            }
        }
        Ok(answer)
    }

    fn shares_file_system(&self, fd: RawFd) -> bool {
        let both = self.call.metadata_of(fd).ok().zip(self.mirrors.scratch.metadata().ok());
        self.place_of(fd).is_some() || both.is_some_and(|(file, scratch)| file.dev() == scratch.dev())
    }

    fn no_sync(&self, name: &str) -> Answer {
        self.case.warn(format_args!("the store calls {name}, which is not a sync"));
        Answer::Continue
    }

    fn within(&self, place: Option<Place>, act: impl FnOnce(&mut Mirror, &str) -> io::Result<Answer>) -> Routed {
        let Some(place) = place else { return Ok(None) };
        match self.mirrors.state().open.get_mut(&place.mirror) {
            Some(mirror) => act(mirror, utf8(&place.path)?).map(Some),
            // The folder is being copied, or its store has closed.
            None => Ok(Some(Answer::Continue)),
        }
    }

    /// Also notes that the calling thread works for the store of that place.
    fn place(&self, target: Target) -> Option<Place> {
        let place = self.mirrors.place(&target.resolve(self.call)?)?;
        self.mirrors.state().owners.touch(self.call.thread(), place.mirror);
        Some(place)
    }

    fn place_of(&self, fd: RawFd) -> Option<Place> {
        self.place(Target::Descriptor(fd))
    }

    /// The root of the store that the calling thread works for. `None` if that store has closed.
    fn of_thread(&self) -> Option<Place> {
        let mut state = self.mirrors.state();
        state.owners.adopt(&threads());
        let owner = state.owners.of(self.call.thread());
        let is_open = state.open.contains_key(&owner.mirror);

        // A thread that outlives its store may belong to a pool that all copies share.
        if owner.is_guess || !is_open {
            self.case.warn(self.case.doubt().get_or_init(|| UNKNOWN_OWNER));
        }
        is_open.then(|| Place { mirror: owner.mirror, path: "".into() })
    }

    /// The root of the store that the test has called last, or else of the oldest open one.
    fn current(&self) -> Option<Place> {
        let state = self.mirrors.state();
        let (mirror, _) = state.open.get_key_value(&state.owners.current).or(state.open.first_key_value())?;
        Some(Place { mirror: *mirror, path: "".into() })
    }
}
