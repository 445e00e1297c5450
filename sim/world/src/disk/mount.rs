//! The disk as one process sees it. This file adds delays, faults and the death of the process to the operations of the
//! image.

use std::fmt;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use madsim::time::TimeHandle;
use seedbed_io::disk::{Disk, File, Open, Space};

use super::fault::{Failure, Fate, Met, Moment, Op, Site};
use super::{FileClass, Harm, Shared, Stall, State};
use crate::hash::Hash128;
use crate::image::store::{Id, OFFSET_MAX, SECTOR, os_error};

const PAGE: usize = 4096;

#[derive(Clone)]
pub(super) struct Mounted<C> {
    shared: Arc<Shared<C>>,
    incarnation: u64,
}

struct SimFile<C> {
    mounted: Mounted<C>,
    id: Id,
    /// The path it was opened by.
    path: String,
    writable: bool,
}

/// An operation in flight.
struct Call<'a, C> {
    class: C,
    op: Op,
    path: &'a str,
    /// The open file that it works on.
    file: Option<Id>,
    nth: u64,
    met: Met,
}

impl<C: FileClass> Mounted<C> {
    pub(super) fn new(shared: Arc<Shared<C>>, incarnation: u64) -> Self {
        Mounted { shared, incarnation }
    }

    /// Whether the incarnation still runs. Reads no clock, so it may be called from a drop.
    pub(super) fn is_alive(&self) -> bool {
        let state = self.shared.state();
        state.incarnation == self.incarnation && !state.frozen
    }

    /// Records that an operation on `path` continues without its caller.
    pub(super) fn trace_abandoned(&self, path: &str) {
        if let Some(now) = self.try_alive(|state| state.now) {
            self.shared.traced(now, "disk.abandoned", |digest| digest.write(path.as_bytes()), format_args!("{path}"));
        }
    }

    /// Runs `work` now, or never returns if the incarnation is dead.
    async fn alive<T>(&self, work: impl FnOnce(&mut State<C>) -> T) -> T {
        match self.try_alive(work) {
            Some(result) => result,
            None => pending().await,
        }
    }

    fn try_alive<T>(&self, work: impl FnOnce(&mut State<C>) -> T) -> Option<T> {
        let mut state = self.shared.state();
        if state.incarnation != self.incarnation || state.frozen {
            return None;
        }
        state.now = TimeHandle::current().elapsed();
        Some(work(&mut state))
    }

    /// Counts the operation, applies the hook and the rules, and waits while the disk is stalled.
    async fn begin<'a>(&self, op: Op, path: &'a str) -> Call<'a, C> {
        let class = C::of(path);
        let nth = self
            .alive(|state| {
                let count = &mut state.counts.entry(class).or_default()[op as usize];
                *count += 1;
                *count
            })
            .await;
        let mut call = Call { class, op, path, file: None, nth, met: Met::default() };
        self.call_hook(&call, Moment::Before).await;
        let guards = self.alive(|state| state.rules.guards(class, op)).await;
        let refused = guards.into_iter().filter(|(_, guard)| !guard(path)).map(|(id, _)| id).collect::<Vec<_>>();
        call.met = self.alive(|state| state.rules.meet(class, op, &refused)).await;
        let own = match call.met.stall {
            Some(within) => {
                self.alive(|state| {
                    let until = within.map(|within| state.now + within);
                    state.stalled_until = state.stalled_until.max(until.unwrap_or(Duration::MAX));
                    Some(Stall { until })
                })
                .await
            }
            None => None,
        };
        self.wait_out(own).await;
        call
    }

    /// Calls the hook, which may end the process.
    async fn call_hook(&self, call: &Call<'_, C>, moment: Moment) {
        let Some(hook) = self.alive(|state| state.hook.clone()).await else { return };
        let Call { class, op, path, nth, .. } = *call;
        let fate = hook(&Site { node: self.shared.node, class, op, nth, path, moment });
        if fate == Fate::Die {
            // The hook may have ended the incarnation already, and a new one must not be frozen.
            self.try_alive(|state| state.frozen = true);
            pending::<()>().await;
        }
    }

    /// Waits until the disk's stall and `own`, the stall of this operation, are both over.
    async fn wait_out(&self, own: Option<Stall>) {
        let lifts = self.alive(|state| state.lifts).await;
        let (mut counted, mut traced) = (false, false);
        loop {
            let stall = self
                .alive(|state| {
                    let now = state.now;
                    let is_on = |stall: &Stall| stall.until.is_none_or(|until| until > now);
                    let stall = own.filter(|_| state.lifts == lifts).filter(is_on).or(state.stall.filter(is_on));
                    if stall.is_some() && !counted {
                        counted = true;
                        state.effects.stalls += 1;
                    }
                    stall
                })
                .await;
            if counted && (stall.is_none() || !traced) {
                let now = self.alive(|state| state.now).await;
                let kind = if traced { "disk.stall.ends" } else { "disk.stall.begins" };
                self.shared.traced(now, kind, |_| {}, format_args!(""));
                traced = true;
            }
            match stall {
                Some(stall) => self.lifted_or(stall.until).await,
                None => return,
            }
        }
    }

    /// Waits for the next lift, at most until `until`.
    async fn lifted_or(&self, until: Option<Duration>) {
        let (lifts, now) = self.alive(|state| (state.lifts, state.now)).await;
        let mut timer = pin!(async {
            match until {
                Some(until) => TimeHandle::current().sleep(until.saturating_sub(now)).await,
                None => pending().await,
            }
        });
        poll_fn(|cx| {
            let mut state = self.shared.state();
            if state.incarnation == self.incarnation && state.lifts != lifts {
                return Poll::Ready(());
            }
            state.waiting.push(cx.waker().clone());
            drop(state);
            timer.as_mut().poll(cx)
        })
        .await;
    }

    /// Waits for the duration of a sync of `bytes` to `path`.
    async fn take_time(&self, path: &str, op: Op, bytes: u64) {
        let Shared { node, draws, .. } = &*self.shared;
        let delay = self
            .alive(|state| {
                let nth = state.nth_sync(path);
                let (least, most) = (state.options.sync_min, state.options.sync_max);
                let own = if most.max(least).is_zero() {
                    Duration::ZERO
                } else {
                    draws.duration(format_args!("disk/n{node}/{path}/{op}/{nth}"), least, most).mul_f64(state.slow)
                };
                let now = state.now;
                state.transfer(now, bytes) + own
            })
            .await;
        if !delay.is_zero() {
            TimeHandle::current().sleep(delay).await;
            // A stall that began in the meantime also holds operations in flight.
            self.wait_out(None).await;
        }
    }

    /// Adds the cost of the bytes that a read will return, and waits if the total has reached a millisecond.
    async fn pay_for_read(&self, len: impl FnOnce(&State<C>) -> usize) {
        let due = self
            .alive(|state| {
                let pages = u32::try_from(len(state).div_ceil(PAGE)).unwrap_or(u32::MAX);
                state.read_debt += state.options.read_page.saturating_mul(pages).mul_f64(state.slow);
                let least = Duration::from_millis(1);
                if state.read_debt >= least { std::mem::take(&mut state.read_debt) } else { Duration::ZERO }
            })
            .await;
        if !due.is_zero() {
            TimeHandle::current().sleep(due).await;
            self.wait_out(None).await;
        }
    }

    /// Traces an operation that has taken effect, and calls the hook.
    async fn end<T>(&self, call: Call<'_, C>, result: io::Result<T>, fill: impl FnOnce(&mut Hash128)) -> io::Result<T> {
        self.end_with(call, result, fill, "").await
    }

    /// As [`Mounted::end`]. `detail` follows the path in the text of a successful operation.
    async fn end_with<T>(
        &self,
        call: Call<'_, C>,
        result: io::Result<T>,
        fill: impl FnOnce(&mut Hash128),
        detail: &str,
    ) -> io::Result<T> {
        let now = self.alive(|state| state.now).await;
        let failed = result.as_ref().err().map(|err| err.raw_os_error().unwrap_or(-1));
        if let Some(harm) = Harm::of(call.op, &call.met, failed) {
            self.shared.state().harm(call.path, call.file, harm);
        }
        let fill = |digest: &mut Hash128| {
            digest.word(u64::from(failed.unwrap_or(0).unsigned_abs()));
            digest.write(call.path.as_bytes());
            fill(digest);
        };
        match &failed {
            None => self.shared.traced(now, event(call.op), fill, format_args!("{}{detail}", call.path)),
            Some(number) => {
                self.shared.traced(now, event(call.op), fill, format_args!("{}: error {number}", call.path));
            }
        }
        self.call_hook(&call, Moment::After).await;
        result
    }

    /// Applies a name change immediately. If a rule fails it, a draw decides whether it takes effect anyway.
    async fn change_names<T>(
        &self,
        call: &Call<'_, C>,
        work: impl FnOnce(&mut State<C>) -> io::Result<T>,
    ) -> io::Result<T> {
        let Shared { node, draws, .. } = &*self.shared;
        self.alive(|state| {
            let Some(failure) = call.met.failure else { return work(state) };
            state.effects.refuse(failure.os_error(), |effects| &mut effects.names_failed);
            let Call { class, op, nth, .. } = call;
            if draws.chance(format_args!("disk/n{node}/{class}/{op}/{nth}/made"), 0.5) {
                work(state)?;
            }
            Err(os_error(failure.os_error()))
        })
        .await
    }
}

#[async_trait]
impl<C: FileClass> Disk for Mounted<C> {
    fn space(&self) -> Option<Space> {
        let state = self.shared.state();
        let capacity = state.options.capacity;
        Some(Space::new(capacity + state.foreign_bytes, capacity.saturating_sub(state.store.used())))
    }

    async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let call = self.begin(if how == Open::Create { Op::Create } else { Op::Look }, path).await;
        let result = if how == Open::Create {
            self.change_names(&call, |state| {
                if state.store.used() >= state.options.capacity {
                    state.effects.full += 1;
                    return Err(os_error(libc::ENOSPC));
                }
                state.store.create(path)
            })
            .await
        } else {
            self.alive(|state| match call.met.failure {
                Some(failure) => Err(os_error(failure.os_error())),
                None => state.store.file(path),
            })
            .await
        };
        let result = match result {
            Ok(id) => {
                let path = path.to_string();
                self.alive(|state| state.store.opened(id)).await;
                Ok(Arc::new(SimFile { mounted: self.clone(), id, path, writable: how != Open::Read }) as Arc<dyn File>)
            }
            Err(err) => Err(err),
        };
        self.end(call, result, |_| {}).await
    }

    async fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let call = self.begin(Op::Look, path).await;
        let result = self
            .alive(|state| match call.met.failure {
                Some(failure) => Err(os_error(failure.os_error())),
                None => state.store.list(path),
            })
            .await;
        self.end(call, result, |_| {}).await
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        let call = self.begin(Op::Create, path).await;
        let result = self.change_names(&call, |state| state.store.create_dir(path)).await;
        self.end(call, result, |_| {}).await
    }

    async fn sync_dir(&self, path: &str) -> io::Result<()> {
        // The sync does not cover changes made while it waits.
        let begun = self.alive(|state| state.store.begin_sync_dir(path)).await;
        let call = self.begin(Op::SyncDir, path).await;
        let result = match begun {
            Ok((folder, mark)) => {
                self.take_time(path, Op::SyncDir, 0).await;
                self.alive(|state| match call.met.failure {
                    Some(failure) => {
                        state.effects.refuse(failure.os_error(), |effects| &mut effects.syncs_failed);
                        Err(os_error(failure.os_error()))
                    }
                    None if call.met.lie => {
                        state.effects.lies += 1;
                        Ok(())
                    }
                    None => {
                        state.effects.dir_syncs += 1;
                        state.store.sync_dir(folder, mark);
                        Ok(())
                    }
                })
                .await
            }
            Err(err) => Err(err),
        };
        self.end(call, result, |_| {}).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let call = self.begin(Op::Rename, to).await;
        let result =
            self.change_names(&call, |state| state.store.rename(from, to).map(|()| state.follow_names())).await;
        self.end(call, result, |digest| digest.write(from.as_bytes())).await
    }

    async fn remove_file(&self, path: &str) -> io::Result<()> {
        let call = self.begin(Op::Remove, path).await;
        let result = self.change_names(&call, |state| state.store.remove_file(path)).await;
        self.end(call, result, |_| {}).await
    }

    async fn remove_dir(&self, path: &str) -> io::Result<()> {
        let call = self.begin(Op::Remove, path).await;
        let result = self.change_names(&call, |state| state.store.remove_dir(path)).await;
        self.end(call, result, |_| {}).await
    }
}

#[async_trait]
impl<C: FileClass> File for SimFile<C> {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mends = self.mounted.shared.state().mends;
        let call = self.begin(Op::Read).await;
        self.mounted.pay_for_read(|state| len.min(state.store.len(self.id).saturating_sub(offset) as usize)).await;
        let result = self
            .mounted
            .alive(|state| match call.met.failure {
                Some(failure) => {
                    state.effects.refuse(failure.os_error(), |effects| &mut effects.reads_failed);
                    Err(os_error(failure.os_error()))
                }
                None => {
                    if call.met.rot && state.store.decay(self.id, offset, len) {
                        state.effects.rotted += 1;
                    }
                    if call.met.bad_sector && state.mends == mends && state.store.spoil_sector(self.id, offset, len) {
                        state.effects.bad_sectors += 1;
                    }
                    if !state.store.can_read(self.id, offset, len) {
                        state.effects.reads_failed += 1;
                        return Err(os_error(libc::EIO));
                    }
                    let bytes = Bytes::from(state.store.read(self.id, offset, len));
                    state.bytes_read += bytes.len() as u64;
                    Ok(bytes)
                }
            })
            .await;
        self.mounted
            .end(call, result, |digest| {
                digest.word(offset);
                digest.word(len as u64);
            })
            .await
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        let call = self.begin(Op::Write).await;
        let content = bytes.clone();
        let result = self.mounted.alive(|state| self.write_now(state, &call, offset, bytes)).await;
        let mut detail = String::new();
        if self.mounted.shared.trace.as_ref().is_some_and(|trace| trace.is_heard()) {
            detail = format!(" {} bytes at {offset}", content.len());
            detail.extend(call.class.describe(call.path, offset, &content).map(|parts| format!(": {parts}")));
        }
        let fill = |digest: &mut Hash128| {
            digest.word(offset);
            digest.write(&content);
        };
        self.mounted.end_with(call, result, fill, &detail).await
    }

    async fn len(&self) -> io::Result<u64> {
        let call = self.begin(Op::Look).await;
        let result = self
            .mounted
            .alive(|state| match call.met.failure {
                Some(failure) => Err(os_error(failure.os_error())),
                None => Ok(state.store.len(self.id)),
            })
            .await;
        self.mounted.end(call, result, |_| {}).await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        let call = self.begin(Op::SetLen).await;
        let result = self.mounted.alive(|state| self.set_len_now(state, &call, len)).await;
        self.mounted.end(call, result, |digest| digest.word(len)).await
    }

    async fn sync(&self) -> io::Result<()> {
        let (mark, bytes) = self.mounted.alive(|state| state.store.begin_sync(self.id)).await;
        let call = self.begin(Op::Sync).await;
        self.mounted.take_time(&self.path, Op::Sync, bytes).await;
        let result = self
            .mounted
            .alive(|state| match call.met.failure {
                Some(failure) => {
                    state.effects.refuse(failure.os_error(), |effects| &mut effects.syncs_failed);
                    let Shared { node, draws, .. } = &*self.mounted.shared;
                    let name = format!("disk/n{node}/{}/{}/{}/reached", call.class, call.op, call.nth);
                    state.store.fail_sync_drawn(self.id, mark, draws, &name);
                    Err(os_error(failure.os_error()))
                }
                None if call.met.lie => {
                    state.effects.lies += u64::from(bytes > 0);
                    Ok(())
                }
                None => {
                    state.effects.syncs += 1;
                    state.effects.bytes_synced += bytes;
                    state.store.sync(self.id, mark);
                    Ok(())
                }
            })
            .await;
        self.mounted.end(call, result, |digest| digest.word(bytes)).await
    }
}

impl<C: FileClass> SimFile<C> {
    async fn begin(&self, op: Op) -> Call<'_, C> {
        Call { file: Some(self.id), ..self.mounted.begin(op, &self.path).await }
    }

    /// Writes all bytes, or a part and returns an error if a fault or the capacity stops it.
    fn write_now(&self, state: &mut State<C>, call: &Call<'_, C>, offset: u64, bytes: Bytes) -> io::Result<()> {
        if !self.writable {
            return Err(os_error(libc::EBADF));
        }
        let len = bytes.len() as u64;
        if offset.checked_add(len).is_none_or(|end| end > OFFSET_MAX) {
            return Err(os_error(libc::EFBIG));
        }
        let room = state.options.capacity.saturating_sub(state.store.used());
        let fits = (state.store.len(self.id).saturating_add(room)).saturating_sub(offset).min(len);
        let stopped = match call.met.failure {
            Some(failure) => {
                let Shared { node, draws, .. } = &*self.mounted.shared;
                let Call { class, op, nth, .. } = call;
                let written = draws.range(format_args!("disk/n{node}/{class}/{op}/{nth}/part"), 0..len + 1);
                Some((failure.os_error(), written.min(fits)))
            }
            None => (fits < len).then_some((libc::ENOSPC, fits)),
        };
        let written = stopped.map_or(len, |(_, written)| written);
        state.effects.bytes_written += written;
        let bytes = bytes.slice(..written as usize);
        if call.met.misdirect && written > 0 {
            let Shared { node, draws, .. } = &*self.mounted.shared;
            let Call { class, op, nth, .. } = call;
            // Pick another sector of the file. If it is beyond the end, the write is lost.
            let (own, sectors) = (offset / SECTOR, (offset + written).div_ceil(SECTOR));
            let drawn = draws.range(format_args!("disk/n{node}/{class}/{op}/{nth}/place"), 0..sectors.max(2) - 1);
            let place = (drawn + u64::from(drawn >= own)) * SECTOR;
            state.effects.misdirected += u64::from(state.store.misdirect(self.id, offset, bytes, place));
        } else {
            state.store.write(self.id, offset, bytes);
        }
        match stopped {
            None => Ok(()),
            Some((error, _)) => {
                state.effects.refuse(error, |effects| &mut effects.writes_failed);
                Err(os_error(error))
            }
        }
    }

    fn set_len_now(&self, state: &mut State<C>, call: &Call<'_, C>, len: u64) -> io::Result<()> {
        if !self.writable {
            return Err(os_error(libc::EINVAL));
        }
        if len > OFFSET_MAX {
            return Err(os_error(libc::EFBIG));
        }
        let room = state.options.capacity.saturating_sub(state.store.used());
        let more = len.saturating_sub(state.store.len(self.id));
        let failure = call.met.failure.map(Failure::os_error).or((more > room).then_some(libc::ENOSPC));
        match failure {
            None => {
                state.store.set_len(self.id, len);
                Ok(())
            }
            Some(error) => {
                state.effects.refuse(error, |effects| &mut effects.writes_failed);
                Err(os_error(error))
            }
        }
    }
}

impl<C> Drop for SimFile<C> {
    fn drop(&mut self) {
        // No clock here: this may run under the executor's locks.
        let mut state = self.mounted.shared.state();
        if state.incarnation == self.mounted.incarnation {
            state.store.closed(self.id);
        }
    }
}

impl<C> fmt::Debug for Mounted<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} incarnation {}", self.shared, self.incarnation)
    }
}

impl<C> fmt::Debug for SimFile<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.mounted, self.path)
    }
}

/// The trace event of an operation.
fn event(op: Op) -> &'static str {
    match op {
        Op::Read => "disk.read",
        Op::Write => "disk.write",
        Op::SetLen => "disk.set_len",
        Op::Sync => "disk.fsync",
        Op::SyncDir => "disk.dir_sync",
        Op::Create => "disk.create",
        Op::Rename => "disk.rename",
        Op::Remove => "disk.remove",
        Op::Look => "disk.look",
    }
}
