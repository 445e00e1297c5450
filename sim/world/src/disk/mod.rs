//! The disk of one simulated node. Any operation can be delayed, stalled or failed.
//!
//! The [`image`](crate::image) module states what survives a power loss. This module adds time, processes and faults:
//!
//! - **Incarnations.** A process works through [`SimDisk::mount`]. [`SimDisk::crash`] and [`SimDisk::power_loss`] end
//!   its incarnation. A call of a dead incarnation never returns and changes nothing, whether it was in flight or
//!   starts later (the futures of a killed node are dropped late). Both functions are synchronous and do not use the
//!   executor, so they can be called under its locks.
//! - **Effect.** Each operation takes effect at one moment. Reads, writes and name changes do so immediately, because
//!   the page cache is memory. A sync does so after its delay, and covers only the changes made before it was called.
//! - **Dropped callers.** A change that has started finishes even if its caller is dropped.
//! - **Delay.** A sync takes a drawn time plus the time of its bytes in the device queue. Read costs accumulate until
//!   they reach a millisecond, the shortest timer, and the next read then waits for the total.
//! - **Draws.** A draw is named by the path and the operation's number on that file, so an extra operation on one file
//!   does not affect another file.
//!
//! Not modelled: a page cache of limited size, permissions, links. Damage to the medium appears in the page cache
//! immediately, because otherwise no reader would find it before the next power loss.

mod detach;
mod fault;
mod inspect;
mod mount;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, fs, io};

use madsim::time::TimeHandle;
use seedbed_io::disk::Disk;

use self::detach::Detached;
use self::fault::Rules;
pub use self::fault::{
    AnyFile, Effect, Effects, Failure, Fate, FileClass, Guard, Hook, Moment, Op, Rule, RuleId, Site,
};
pub use self::inspect::Harm;
use self::inspect::Harms;
use self::mount::Mounted;
use crate::draw::Draws;
use crate::hash::Hash128;
use crate::image::store::{Id, Store};
pub use crate::image::{FileInfo, Keep, Loss};
use crate::image::{Image, check_sector_bytes};
use crate::trace::Trace;

/// The size and speed of a disk.
#[derive(Clone, Debug, PartialEq)]
pub struct DiskOptions {
    /// The limit on the total length of all files, in bytes.
    pub capacity: u64,
    /// The shortest time that a sync of a file or folder takes. Zero, or at least a millisecond.
    pub sync_min: Duration,
    /// The longest time that a sync takes, excluding the time for its bytes.
    pub sync_max: Duration,
    /// The write bandwidth that all syncs share. `None` is unlimited.
    pub bytes_per_second: Option<u64>,
    /// The time to read a page of 4096 bytes. Zero means that everything is cached.
    pub read_page: Duration,
}

impl Default for DiskOptions {
    fn default() -> Self {
        DiskOptions {
            capacity: 8 << 30,
            sync_min: Duration::from_millis(1),
            sync_max: Duration::from_millis(3),
            bytes_per_second: Some(256 << 20),
            read_page: Duration::ZERO,
        }
    }
}

impl DiskOptions {
    /// A disk without delays.
    pub fn instant() -> Self {
        DiskOptions {
            sync_min: Duration::ZERO,
            sync_max: Duration::ZERO,
            bytes_per_second: None,
            ..DiskOptions::default()
        }
    }
}

/// The disk of one node, whose files `C` classifies. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk<C = AnyFile>(Arc<Shared<C>>);

struct Shared<C> {
    node: u64,
    draws: Draws,
    trace: Option<Trace>,
    state: Mutex<State<C>>,
}

struct State<C> {
    store: Store,
    options: DiskOptions,
    /// The bytes that other programs use. They are not part of the capacity.
    foreign_bytes: u64,
    /// The number of crashes and power losses.
    incarnation: u64,
    /// The process is dying. Operations have no effect until [`SimDisk::crash`] or [`SimDisk::power_loss`].
    frozen: bool,
    stall: Option<Stall>,
    /// When the last stall that a rule has given to an operation ends.
    stalled_until: Duration,
    /// The number of calls of [`SimDisk::lift`].
    lifts: u64,
    /// The number of calls of [`SimDisk::mend_sectors`].
    mends: u64,
    /// The stalled operations.
    waiting: Vec<Waker>,
    /// The factor applied to all delays.
    slow: f64,
    rules: Rules<C>,
    hook: Option<Hook<C>>,
    /// Operations so far, by class and kind.
    counts: BTreeMap<C, [u64; Op::ALL.len()]>,
    /// Syncs so far, by path. A new file with an old name continues the count.
    syncs: BTreeMap<String, u64>,
    effects: Effects,
    bytes_read: u64,
    harms: Harms,
    /// Virtual time of the latest operation, for callers that cannot read the clock.
    now: Duration,
    /// When the device will have written its queued bytes.
    busy_until: Duration,
    /// Read costs that no read has waited for yet.
    read_debt: Duration,
}

/// A period in which operations do not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stall {
    /// The end in virtual time. `None` lasts until the stall is lifted.
    until: Option<Duration>,
}

/// The current virtual time, or that of the last operation outside a simulation.
fn time<C>(state: &State<C>) -> Duration {
    TimeHandle::try_current().map_or(state.now, |time| time.elapsed())
}

impl<C: FileClass> SimDisk<C> {
    /// An empty disk of `node`. Every operation becomes an event of `trace`, if there is one.
    pub fn new(node: u64, draws: Draws, trace: Option<Trace>, options: DiskOptions) -> Self {
        SimDisk::from_image(Image::new(), node, draws, trace, options)
    }

    /// Like [`SimDisk::new`], for a disk that starts with the files of `image`.
    pub fn from_image(image: Image, node: u64, draws: Draws, trace: Option<Trace>, options: DiskOptions) -> Self {
        SimDisk(Arc::new(Shared {
            node,
            draws,
            trace,
            state: Mutex::new(State {
                harms: Harms::of(&image.0),
                store: image.0,
                options,
                foreign_bytes: 0,
                incarnation: 0,
                frozen: false,
                stall: None,
                stalled_until: Duration::ZERO,
                lifts: 0,
                mends: 0,
                waiting: Vec::new(),
                slow: 1.0,
                rules: Rules::new(),
                hook: None,
                counts: BTreeMap::new(),
                syncs: BTreeMap::new(),
                effects: Effects::default(),
                bytes_read: 0,
                now: Duration::ZERO,
                busy_until: Duration::ZERO,
                read_debt: Duration::ZERO,
            }),
        }))
    }

    /// The disk for a process that starts now. It works until the next crash or power loss.
    pub fn mount(&self) -> Arc<dyn Disk> {
        let incarnation = self.0.state().incarnation;
        Arc::new(Detached::new(Mounted::new(self.0.clone(), incarnation)))
    }

    /// Marks the process as dying: its operations no longer return or take effect.
    pub fn freeze(&self) {
        self.0.state().frozen = true;
    }

    /// Ends the process. Its writes stay in the page cache, where the next process can read them.
    pub fn crash(&self) {
        let mut state = self.0.state();
        state.end_incarnation();
        state.store.crash();
        self.0.traced(time(&state), "disk.crash", |_| {}, format_args!(""));
    }

    /// Cuts the power. The draws select the unsynced changes that survive.
    pub fn power_loss(&self) -> Loss {
        self.power_loss_keeping(Keep::Drawn)
    }

    /// Cuts the power. `keep` selects the unsynced changes that survive.
    pub fn power_loss_keeping(&self, keep: Keep) -> Loss {
        self.power_loss_named(keep, &(self.effects().power_losses + 1).to_string())
    }

    /// As [`SimDisk::power_loss_keeping`]. The draws depend on `name`, not on the number of earlier power losses.
    pub fn power_loss_named(&self, keep: Keep, name: &str) -> Loss {
        let mut state = self.0.state();
        state.end_incarnation();
        state.effects.power_losses += 1;
        let name = format!("disk/n{}/loss/{name}", self.0.node);
        let loss = state.store.lose(keep, &self.0.draws, &name);
        state.follow_names();
        state.effects.bytes_lost += loss.bytes;
        state.effects.sectors_torn += loss.sectors_torn;
        state.effects.entries_lost += loss.entries;
        let Loss { bytes, sectors_torn, entries } = loss;
        let fill = |digest: &mut Hash128| [bytes, sectors_torn, entries].into_iter().for_each(|word| digest.word(word));
        let text = format_args!("lost {bytes} bytes and {entries} names, tore {sectors_torn} sectors");
        self.0.traced(time(&state), "disk.power_loss", fill, text);
        loss
    }

    /// A [`copy`](SimDisk::copy) that holds only the synced state. Taking it does not affect the run.
    pub fn power_failure_image(&self) -> Self {
        let copy = self.copy();
        copy.0.state().store.lose(Keep::Nothing, &copy.0.draws, "image");
        copy.0.state().follow_names();
        copy
    }

    /// An independent disk with the same cached and durable state, and without delays, faults or trace.
    pub fn copy(&self) -> Self {
        SimDisk::from_image(self.image(), self.0.node, Draws::new(self.0.draws.seed()), None, DiskOptions::instant())
    }

    /// A copy of the cached and durable state that works without a runtime. Its sectors are all readable.
    pub fn image(&self) -> Image {
        let mut store = self.0.state().store.clone();
        store.crash();
        store.mend_sectors();
        Image(store)
    }

    /// Erases the disk and returns the number of bytes that were in use. End the process first.
    pub fn wipe(&self) -> u64 {
        let mut state = self.0.state();
        let store = std::mem::take(&mut state.store);
        state.store.sector_bytes = store.sector_bytes;
        state.harms = Harms::default();
        state.harm("", None, Harm::Changed);
        let bytes = store.used();
        self.0.traced(time(&state), "disk.wipe", |digest| digest.word(bytes), format_args!("{bytes} bytes"));
        bytes
    }

    /// Like [`SimDisk::wipe`], for one folder. Returns whether it existed.
    pub fn wipe_folder(&self, path: &str) -> bool {
        let mut state = self.0.state();
        self.0.traced(time(&state), "disk.wipe", |digest| digest.write(path.as_bytes()), format_args!("{path}"));
        state.harm(path, None, Harm::Changed);
        state.store.wipe(path).is_ok()
    }

    /// Durably removes what follows the first `len` bytes of a file. No rule or hook sees this. End the process first.
    pub fn cut_off(&self, path: &str, len: u64) -> io::Result<()> {
        let mut state = self.0.state();
        let file = state.store.file(path)?;
        let len = len.min(state.store.len(file));
        state.store.set_len(file, len);
        let (mark, _) = state.store.begin_sync(file);
        state.store.sync(file, mark);
        state.harm(path, Some(file), Harm::Changed);
        let text = format_args!("{path} after {len} bytes");
        self.0.traced(time(&state), "disk.cut_off", |digest| digest.word(len), text);
        Ok(())
    }

    /// The number of crashes and power losses so far.
    pub fn incarnation(&self) -> u64 {
        self.0.state().incarnation
    }

    // Faults.

    /// Arms a fault.
    pub fn arm(&self, rule: Rule<C>) -> RuleId {
        self.aim(rule, None)
    }

    /// Arms a fault that hits only the files that `guard` accepts.
    pub fn arm_guarded(&self, rule: Rule<C>, guard: Guard) -> RuleId {
        self.aim(rule, Some(guard))
    }

    fn aim(&self, rule: Rule<C>, guard: Option<Guard>) -> RuleId {
        let class = rule.class.map_or("every file".to_string(), |class| class.to_string());
        let ops: Vec<&str> = rule.ops.iter().map(|op| op.name()).collect();
        let (work, effect) = (format!("{} of {class}", ops.join(" or ")), rule.effect);
        let id = self.0.state().rules.arm(rule, guard);
        self.trace_fault("disk_fault.begins", id, &format!("{work}: {effect:?}"), &format!("{work}: {effect}"));
        id
    }

    /// Disarms a fault. Operations that it has stalled stay stalled.
    pub fn disarm(&self, id: RuleId) {
        self.0.state().rules.disarm(id);
        self.trace_fault("disk_fault.ends", id, "", "");
    }

    /// The fingerprint has the `recorded` text, and people read `what`.
    fn trace_fault(&self, kind: &'static str, id: RuleId, recorded: &str, what: &str) {
        let now = time(&self.0.state());
        self.0.traced(now, kind, |digest| digest.write(recorded.as_bytes()), format_args!("{} {what}", id.0));
    }

    /// The number of operations that a rule has hit. It stays available after the rule is disarmed.
    pub fn fired(&self, id: RuleId) -> u64 {
        self.0.state().rules.fired(id)
    }

    /// Calls `hook` at every operation from now on, before and after its effect.
    pub fn on_op(&self, hook: Hook<C>) {
        self.0.state().hook = Some(hook);
    }

    /// Stalls all operations for the time `within`, or until [`SimDisk::lift`]. Call it from a task.
    pub fn stall(&self, within: Option<Duration>) {
        let now = TimeHandle::current().elapsed();
        self.0.state().stall = Some(Stall { until: within.map(|within| now + within) });
    }

    /// Ends all stalls, also those of rules.
    pub fn lift(&self) {
        let waiting = {
            let mut state = self.0.state();
            state.stall = None;
            state.stalled_until = Duration::ZERO;
            state.lifts += 1;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Makes all bad sectors readable again. A read in flight spoils no sector afterwards.
    pub fn mend_sectors(&self) {
        let mut state = self.0.state();
        state.store.mend_sectors();
        state.mends += 1;
    }

    /// Multiplies all delays by `factor`, which is clamped to the range from 0.001 to a million.
    pub fn set_slow(&self, factor: f64) {
        let factor = if factor.is_finite() { factor.clamp(0.001, 1e6) } else { 1.0 };
        self.0.state().slow = factor;
    }

    /// Changes the options, from the next operation on.
    pub fn set_options(&self, options: DiskOptions) {
        self.0.state().options = options;
    }

    /// The current options.
    pub fn options(&self) -> DiskOptions {
        self.0.state().options.clone()
    }

    /// See [`Image::set_sector_bytes`]. The size also applies to copies, and after a wipe.
    pub fn set_sector_bytes(&self, bytes: u64) -> io::Result<()> {
        self.0.state().store.sector_bytes = check_sector_bytes(bytes)?;
        Ok(())
    }

    /// Sets the capacity. It may be less than the bytes in use.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.state().options.capacity = bytes;
    }

    /// Makes it a disk of at least `total_bytes`, on which other programs use all that is unused but `free_bytes`.
    pub fn crowd(&self, total_bytes: u64, free_bytes: u64) {
        let mut state = self.0.state();
        state.options.capacity = state.store.used().saturating_add(free_bytes);
        state.foreign_bytes = total_bytes.saturating_sub(state.options.capacity);
    }

    /// Flips a bit of the byte at `offset`, in the cache and on the medium. Returns whether the file has that byte.
    pub fn corrupt(&self, path: &str, offset: u64) -> bool {
        let mut state = self.0.state();
        let Ok(file) = state.store.file(path) else { return false };
        if !state.store.rot(file, offset) {
            return false;
        }
        state.effects.rotted += 1;
        state.harm(path, Some(file), Harm::Changed);
        self.0.traced(time(&state), "disk.corrupt", |digest| digest.word(offset), format_args!("{path} at {offset}"));
        true
    }

    /// Undoes the only [`SimDisk::corrupt`] of a file, unless the file was replaced since.
    pub fn restore(&self, path: &str, offset: u64) {
        let mut state = self.0.state();
        if let Ok(file) = state.store.file(path) {
            state.store.undo_rot(file, offset);
        }
    }

    /// Ends all faults: removes the rules and the hook, lifts stalls, repairs bad sectors and restores the speed. The
    /// options and corrupted bytes stay.
    pub fn calm(&self) {
        {
            let mut state = self.0.state();
            state.rules.disarm_all();
            state.hook = None;
            state.slow = 1.0;
        }
        self.mend_sectors();
        self.lift();
    }

    // Inspection.

    /// The counters of operations and faults.
    pub fn effects(&self) -> Effects {
        self.0.state().effects
    }

    /// The bytes that reads have returned so far.
    pub fn bytes_read(&self) -> u64 {
        self.0.state().bytes_read
    }

    /// The number of operations of one kind on one class of files so far.
    pub fn count(&self, class: C, op: Op) -> u64 {
        self.0.state().counts.get(&class).map_or(0, |counts| counts[op as usize])
    }

    /// What a power loss could discard now: the unsynced bytes, and the number of unsynced name changes.
    pub fn unsynced(&self) -> (u64, u64) {
        self.0.state().store.unsynced()
    }

    /// Bytes in use.
    pub fn used(&self) -> u64 {
        self.0.state().store.used()
    }

    /// All files, by path.
    pub fn files(&self) -> Vec<FileInfo> {
        self.0.state().store.files()
    }

    /// The paths of the files that a fault has corrupted.
    pub fn rotten(&self) -> BTreeSet<String> {
        self.0.state().store.rotten()
    }

    /// Whether `folder` exists and no file below it is corrupted or has a bad sector.
    pub fn is_sound(&self, folder: &str) -> bool {
        self.0.state().store.is_sound(folder)
    }

    /// Writes the cached view of all files below `folder` of the real file system.
    pub fn dump(&self, folder: &Path) -> io::Result<()> {
        let store = self.0.state().store.clone();
        fs::create_dir_all(folder)?;
        for path in store.folders() {
            fs::create_dir_all(folder.join(path))?;
        }
        for FileInfo { path, len, .. } in store.files() {
            let len = usize::try_from(len).map_err(io::Error::other)?;
            fs::write(folder.join(&path), store.read(store.file(&path)?, 0, len))?;
        }
        Ok(())
    }
}

impl<C> fmt::Debug for SimDisk<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<C> fmt::Debug for Shared<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimDisk(n{})", self.node)
    }
}

impl<C> Shared<C> {
    fn state(&self) -> MutexGuard<'_, State<C>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event to the trace, if there is one. `fill` hashes its payload, and `text` describes it.
    fn traced(&self, at: Duration, kind: &'static str, fill: impl FnOnce(&mut Hash128), text: fmt::Arguments<'_>) {
        if let Some(trace) = &self.trace {
            let mut digest = Hash128::default();
            fill(&mut digest);
            trace.digested(at, self.node, kind, digest.finish(), text);
        }
    }
}

impl<C> State<C> {
    fn end_incarnation(&mut self) {
        // Stalled operations are not woken here. The next lift wakes their dead tasks, where that is harmless.
        self.incarnation += 1;
        self.stalled_until = Duration::ZERO;
        self.frozen = false;
        self.busy_until = Duration::ZERO;
        self.read_debt = Duration::ZERO;
    }

    fn harm(&mut self, path: &str, file: Option<Id>, harm: Harm) {
        self.harms.record(&self.store, path, file, harm);
    }

    fn follow_names(&mut self) {
        self.harms.follow_names(&self.store);
    }

    /// Counts the syncs of `path`.
    fn nth_sync(&mut self, path: &str) -> u64 {
        match self.syncs.get_mut(path) {
            Some(count) => {
                *count += 1;
                *count
            }
            None => {
                self.syncs.insert(path.to_string(), 1);
                1
            }
        }
    }

    /// Queues `bytes` at the device, and returns the time from `now` until they are written.
    fn transfer(&mut self, now: Duration, bytes: u64) -> Duration {
        let Some(rate) = self.options.bytes_per_second.filter(|rate| *rate > 0) else { return Duration::ZERO };
        let own = Duration::from_secs_f64(bytes as f64 / rate as f64);
        self.busy_until = self.busy_until.max(now) + own.mul_f64(self.slow);
        self.busy_until - now
    }
}
