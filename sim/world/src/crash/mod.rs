//! A crash test for any synchronous store. It needs no model, because it compares the store with itself.
//!
//! After a crash, the store must show what it showed before or after the interrupted step. After a finished step, it must
//! show the result of that step. The test does not check that this result is right, so assert that in `apply`.
//!
//! The power fails on copies of the disk: before each sync of any thread, before one other change of each step, after each
//! step, and during recovery. Some steps also get a [`Fault`], after which the run continues on the recovered store.

mod device;
mod files;
mod open;
mod oracle;
#[cfg_attr(not(target_os = "linux"), path = "unsupported.rs")]
mod real;
mod run;
mod text;

use std::fmt::Debug;
use std::path::Path;

use self::device::Promises;
pub use self::files::{File, Folder};
use crate::draw::Draws;
use crate::runner::Case;

/// The result of a call of the store. `?` converts any error.
pub type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// What may end a step. The store is then opened again. An I/O error also hits one opening of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The power fails during the step.
    PowerLoss,
    /// The process dies during the step. The page cache survives.
    Kill,
    /// The store is dropped after the step.
    Restart,
    /// One read fails with EIO.
    FailedRead,
    /// One change of a file or a name fails with EIO or ENOSPC. The first sectors of a write may succeed.
    FailedWrite,
    /// One sync fails and drops a part of its sectors. The power fails before the store opens again.
    FailedSyncAndReboot,
    /// The same without the power loss, so the store still reads the dropped sectors. Few stores survive this.
    FailedSync,
}

impl Fault {
    /// The fault in a sentence of a report.
    fn words(self) -> &'static str {
        match self {
            Fault::PowerLoss => "a power loss",
            Fault::Kill => "a kill",
            Fault::Restart => "a restart",
            Fault::FailedRead => "a failed read",
            Fault::FailedWrite => "a failed write",
            Fault::FailedSyncAndReboot => "a failed sync before a reboot",
            Fault::FailedSync => "a failed sync",
        }
    }
}

const DEFAULT_FAULTS: &[Fault] =
    &[Fault::PowerLoss, Fault::Kill, Fault::Restart, Fault::FailedRead, Fault::FailedWrite, Fault::FailedSyncAndReboot];
const DEFAULT_PATH_FAULTS: &[Fault] = &[Fault::PowerLoss, Fault::Kill, Fault::Restart, Fault::FailedSyncAndReboot];

/// The name of the file of [`CrashTest::file`].
const ONLY_FILE: &str = "db";

type OpenPath<'a, S> = dyn Fn(&Path) -> Outcome<S> + Sync + 'a;
type Apply<'a, S, C> = dyn Fn(&mut S, &C) -> Outcome<()> + Sync + 'a;
type Read<'a, S, V> = dyn Fn(&mut S) -> Outcome<V> + Sync + 'a;
type IsBetween<'a, V> = dyn Fn(&V, &V, &V) -> bool + Sync + 'a;

/// How the store gets its disk.
enum Opener<'a, S> {
    Simulated(Box<dyn Fn(Folder) -> Outcome<S> + Sync + 'a>),
    Real(Box<OpenPath<'a, S>>),
}

/// A crash test of the store `S`, which takes commands `C` and has the content `V`.
///
/// Several stores are open at once, each on its own disk. So the functions must keep all their state in `S`.
#[must_use]
#[non_exhaustive]
pub struct CrashTest<'a, S, C, V> {
    open: Opener<'a, S>,
    draw: Box<dyn Fn(&Draws) -> C + Sync + 'a>,
    apply: Box<Apply<'a, S, C>>,
    read: Box<Read<'a, S, V>>,
    is_durable: Box<dyn Fn(&C) -> bool + Sync + 'a>,
    is_between: Box<IsBetween<'a, V>>,
    has_one_file: bool,
    /// `None` stands for the defaults, which need not all apply to a store.
    faults: Option<Vec<Fault>>,
    sector_bytes: Option<u64>,
    promises: Promises,
    crashes_creation: bool,
    retries: bool,
}

impl<'a, S, C: Debug, V: Debug + PartialEq> CrashTest<'a, S, C, V> {
    /// Tests a store that keeps its files in a folder. The folder is empty at first.
    ///
    /// - `open` creates or recovers the store.
    /// - `draw` chooses the command of a step.
    /// - `apply` runs a command, atomically and durably. It may fail only after an I/O error.
    /// - `read` returns the whole content of the store, and does not change it.
    pub fn folder(
        open: impl Fn(Folder) -> Outcome<S> + Sync + 'a,
        draw: impl Fn(&Draws) -> C + Sync + 'a,
        apply: impl Fn(&mut S, &C) -> Outcome<()> + Sync + 'a,
        read: impl Fn(&mut S) -> Outcome<V> + Sync + 'a,
    ) -> Self {
        CrashTest::new(Opener::Simulated(Box::new(open)), Box::new(draw), Box::new(apply), Box::new(read))
    }

    /// Like [`CrashTest::folder`], for a store that uses real files. It may use threads, `mmap` and C code.
    ///
    /// Each opening gets the path of a new real folder. The crate's documentation lists [what is modelled](crate#real-files).
    /// The test fails on a system other than Linux, and with [`Fault::FailedRead`] or [`Fault::FailedWrite`].
    pub fn path(
        open: impl Fn(&Path) -> Outcome<S> + Sync + 'a,
        draw: impl Fn(&Draws) -> C + Sync + 'a,
        apply: impl Fn(&mut S, &C) -> Outcome<()> + Sync + 'a,
        read: impl Fn(&mut S) -> Outcome<V> + Sync + 'a,
    ) -> Self {
        CrashTest::new(Opener::Real(Box::new(open)), Box::new(draw), Box::new(apply), Box::new(read))
    }

    fn new(
        open: Opener<'a, S>,
        draw: Box<dyn Fn(&Draws) -> C + Sync + 'a>,
        apply: Box<Apply<'a, S, C>>,
        read: Box<Read<'a, S, V>>,
    ) -> Self {
        CrashTest {
            open,
            draw,
            apply,
            read,
            is_durable: Box::new(|_| true),
            is_between: Box::new(|_, _, _| false),
            has_one_file: false,
            faults: None,
            sector_bytes: None,
            promises: Promises::default(),
            crashes_creation: false,
            retries: false,
        }
    }

    /// Like [`CrashTest::folder`], for a store in one file. The file is empty at first, and its name is durable.
    pub fn file(
        open: impl Fn(File) -> Outcome<S> + Sync + 'a,
        draw: impl Fn(&Draws) -> C + Sync + 'a,
        apply: impl Fn(&mut S, &C) -> Outcome<()> + Sync + 'a,
        read: impl Fn(&mut S) -> Outcome<V> + Sync + 'a,
    ) -> Self {
        let open = move |folder: Folder| open(folder.open(ONLY_FILE)?);
        CrashTest { has_one_file: true, ..CrashTest::folder(open, draw, apply, read) }
    }

    /// The faults that end steps. Each one that is drawn must take effect in some run.
    ///
    /// The default is all that the form offers, but [`Fault::FailedSync`]. Copies of the disk lose their power in any case.
    pub fn faults(self, faults: &[Fault]) -> Self {
        CrashTest { faults: Some(faults.to_vec()), ..self }
    }

    /// The unit that a power loss keeps or loses as a whole. By default each seed draws 16, 512 or 4096.
    pub fn sector_bytes(self, bytes: u64) -> Self {
        CrashTest { sector_bytes: Some(bytes), ..self }
    }

    /// Each sync also makes all earlier creates, renames and removes durable, much as a journaling file system does.
    ///
    /// By default only a sync of its folder makes a name durable, which is all that POSIX promises.
    pub fn journaled_names(mut self) -> Self {
        self.promises.journaled_names = true;
        self
    }

    /// No sync of a folder fails. Syncs of files still do. Some stores ignore the former error on purpose.
    pub fn reliable_folder_syncs(mut self) -> Self {
        self.promises.reliable_folder_syncs = true;
        self
    }

    /// Only these commands make the store durable. A crash may return it to any content since the last of them.
    pub fn durable_if(self, is_durable: impl Fn(&C) -> bool + Sync + 'a) -> Self {
        CrashTest { is_durable: Box::new(is_durable), ..self }
    }

    /// For commands that are not atomic: an interrupted step may leave `found` if `is_between(before, found, after)`.
    pub fn allow_partial(self, is_between: impl Fn(&V, &V, &V) -> bool + Sync + 'a) -> Self {
        CrashTest { is_between: Box::new(is_between), ..self }
    }

    /// Also cuts the power while the store is created. Many stores refuse a half-created file on purpose.
    ///
    /// Without this option, a store may fail to open after a crash until its creation is complete. It is complete if the first
    /// `open` has written data and synced everything, or else when a step has changed the content durably.
    pub fn crash_creation(self) -> Self {
        CrashTest { crashes_creation: true, ..self }
    }

    /// Applies a failed command again, if the open store still shows the earlier content. The store may refuse it.
    pub fn retry_after_errors(self) -> Self {
        CrashTest { retries: true, ..self }
    }

    /// Creates the store and runs `steps` commands.
    ///
    /// # Panics
    ///
    /// If the store shows a wrong content, panics, or fails without an I/O error.
    pub fn run(&self, case: &Case, steps: u64) {
        run::run(self, case, steps);
    }
}

impl<S, C, V> CrashTest<'_, S, C, V> {
    fn has_real_files(&self) -> bool {
        matches!(self.open, Opener::Real(_))
    }
}
