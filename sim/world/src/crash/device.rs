//! The disk of one open store. It keeps copies of itself for crashes, and fails one operation on request.

use std::fmt;
use std::io;

use bytes::Bytes;

use crate::draw::Draws;
use crate::image::store::{Id, os_error};
use crate::image::{Image, check_len};
use crate::runner::Case;

/// The operations that one kind of fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Read,
    Change,
    Sync,
    /// A sync that no fault hits.
    ReliableSync,
}

/// What the file system promises beyond POSIX.
#[derive(Clone, Copy, Default)]
pub(super) struct Promises {
    pub journaled_names: bool,
    pub reliable_folder_syncs: bool,
}

/// The disk as a process that dies at some point leaves it.
#[derive(Clone)]
pub(super) struct Moment {
    /// Such as `before sync 2 (sync db)`.
    pub name: String,
    pub image: Image,
}

pub(super) struct Device {
    pub image: Image,
    promises: Promises,
    case: Case,
    phase: Phase,
}

/// The record of one step, opening or closing, or of the time between two of them.
pub(super) struct Phase {
    luck: Draws,
    /// The operation that fails, counted from 1 in its class.
    failing: Option<(Class, u64)>,
    counts: [u64; 4],
    /// The description of the operation that has failed.
    pub failed: Option<String>,
    pub before_syncs: Vec<Moment>,
    before_a_change: Option<Moment>,
}

impl Phase {
    pub fn new(luck: &Draws, failing: Option<(Class, u64)>) -> Phase {
        Phase {
            luck: luck.clone(),
            failing,
            counts: [0; 4],
            failed: None,
            before_syncs: Vec::new(),
            before_a_change: None,
        }
    }

    /// A phase that fails one of the operations which this one has counted.
    pub fn with_failure(&self, class: Class, luck: &Draws) -> Phase {
        Phase::new(luck, Some((class, luck.range("failing", 1..self.counts[class as usize] + 1))))
    }

    pub fn moments(&self) -> Vec<&Moment> {
        self.before_syncs.iter().chain(&self.before_a_change).collect()
    }
}

impl Device {
    pub fn new(image: Image, promises: Promises, case: &Case, phase: Phase) -> Device {
        Device { image, promises, case: case.clone(), phase }
    }

    /// Returns the record since the last phase ended.
    pub fn begin_phase(&mut self, phase: Phase) -> Phase {
        std::mem::replace(&mut self.phase, phase)
    }

    /// Returns the record so far. No later operation fails.
    pub fn end_phase(&mut self) -> Phase {
        self.begin_phase(Phase::new(&self.phase.luck, None))
    }

    pub fn moment(&self, name: impl fmt::Display) -> Moment {
        let mut image = self.image.clone();
        image.0.crash();
        Moment { name: name.to_string(), image }
    }

    /// Records an operation before it takes effect. Returns the injected error, if this is the one that fails.
    pub fn begin(&mut self, class: Class, what: fmt::Arguments<'_>) -> io::Result<()> {
        self.phase.counts[class as usize] += 1;
        let nth = self.phase.counts[class as usize];

        // Written bytes stay out of the fingerprint, because many formats hold a time or a random id.
        if class != Class::Read {
            self.case.event(format_args!("    {what}"));
        }
        match class {
            Class::Sync | Class::ReliableSync => {
                let nth = self.phase.before_syncs.len() + 1;
                self.phase.before_syncs.push(self.moment(format_args!("before sync {nth} ({what})")));
            }
            // Reservoir sampling: in the end, each change is equally likely to be the kept one.
            Class::Change if self.phase.luck.range(format_args!("change/{nth}"), 0..nth) == 0 => {
                self.phase.before_a_change = Some(self.moment(format_args!("before change {nth} ({what})")));
            }
            _ => {}
        }

        if self.phase.failing != Some((class, nth)) {
            return Ok(());
        }
        let is_full = class == Class::Change && self.phase.luck.chance("is full", 0.5);
        let error = os_error(if is_full { libc::ENOSPC } else { libc::EIO });
        let failed = format!("{what} fails: {error}");
        self.case.event(format_args!("    {failed}"));
        self.phase.failed = Some(failed);
        Err(error)
    }

    pub fn write(&mut self, file: Id, path: &str, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let end = offset.saturating_add(bytes.len() as u64);
        check_len(end)?;
        let result = self.begin(Class::Change, format_args!("write {} bytes at {offset} of {path}", bytes.len()));
        if result.is_err() {
            let stop = self.phase.luck.range("written", offset..end);
            let stop = stop - stop % self.image.0.sector_bytes;
            bytes = &bytes[..stop.saturating_sub(offset) as usize];
        }
        self.image.0.write(file, offset, Bytes::copy_from_slice(bytes));
        result
    }

    pub fn sync(&mut self, file: Id, path: &str) -> io::Result<()> {
        let result = self.begin(Class::Sync, format_args!("sync {path}"));
        let (mark, _) = self.image.0.begin_sync(file);
        match result {
            Ok(()) => self.image.0.sync(file, mark),
            Err(_) => self.image.0.fail_sync_drawn(file, mark, &self.phase.luck, "reached"),
        }
        result.map(|()| self.commit_journal())
    }

    pub fn sync_dir(&mut self, path: &str) -> io::Result<()> {
        let class = if self.promises.reliable_folder_syncs { Class::ReliableSync } else { Class::Sync };
        self.begin(class, format_args!("sync the folder /{path}")).inspect_err(|_| {
            *self.phase.failed.get_or_insert_default() += "\n  `reliable_folder_syncs()` leaves this fault out";
        })?;
        self.image.sync_dir(path).map(|()| self.commit_journal())
    }

    #[cfg(target_os = "linux")]
    pub fn sync_range(&mut self, file: Id, path: &str, range: &std::ops::Range<u64>) -> io::Result<()> {
        let result = self.begin(Class::Sync, format_args!("sync bytes {range:?} of {path}"));
        match result {
            Ok(()) => self.image.0.sync_range(file, range),
            Err(_) => self.image.0.fail_sync_range(file, range, &self.phase.luck, "reached"),
        }
        result.map(|()| self.commit_journal())
    }

    #[cfg(target_os = "linux")]
    pub fn sync_all(&mut self, class: Class) -> io::Result<()> {
        self.begin(class, format_args!("sync the file system"))?;
        self.image.0.sync_names();
        self.image.files().iter().try_for_each(|file| self.image.sync(&file.path))
    }

    /// Follows each sync that has succeeded.
    fn commit_journal(&mut self) {
        if self.promises.journaled_names {
            self.image.0.sync_names();
        }
    }
}
