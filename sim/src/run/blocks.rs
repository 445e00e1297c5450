//! The counters of the engine's basic blocks, which `.cargo/rustc` adds. Reading them does not change a run.
//!
//! A counter has 8 bits, so a block that ran a multiple of 256 times looks unreached in that run.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use crate::bits::Bits;

/// Each time that the number of a run's hits doubles, this many more of them are listed.
const HITS_PER_DOUBLING: u64 = 16;

static WATCH: OnceLock<Mutex<Watch>> = OnceLock::new();

#[derive(Default)]
struct Watch {
    /// Each with its value at the previous point.
    counters: Vec<(&'static AtomicU8, u8)>,
    hits: u64,
}

/// The number of the engine's blocks. It is zero in a build without counters.
pub(crate) fn count() -> usize {
    counters().len()
}

/// Starts to watch the blocks that the job names.
pub(crate) fn watch(blocks: &Bits) {
    let mut watch = Watch::default();
    blocks.each(|block| watch.counters.extend(counters().get(block).map(|counter| (counter, 0))));
    WATCH.get_or_init(|| Mutex::new(watch));
}

pub(super) fn are_watched() -> bool {
    WATCH.get().is_some()
}

/// Whether the report lists this point, because a watched block has run since the previous one.
///
/// If the job names no block, every point is a hit. Only a sample of frequent hits is listed.
pub(super) fn select_point() -> bool {
    let Some(watch) = WATCH.get() else { return false };
    let mut watch = watch.lock().unwrap_or_else(PoisonError::into_inner);
    let mut is_hit = watch.counters.is_empty();
    for (counter, previous) in &mut watch.counters {
        let count = counter.load(Ordering::Relaxed);
        is_hit |= std::mem::replace(previous, count) != count;
    }
    watch.hits += u64::from(is_hit);
    is_hit && watch.hits.is_multiple_of(watch.hits.next_power_of_two().div_ceil(2 * HITS_PER_DOUBLING))
}

/// The blocks that this process has reached, if the job asks for them.
pub(crate) fn reached() -> Option<Bits> {
    if !are_watched() {
        return None;
    }
    let mut reached = Bits::default();
    for (block, counter) in counters().iter().enumerate() {
        if counter.load(Ordering::Relaxed) != 0 {
            reached.insert(block);
        }
    }
    Some(reached)
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "only the linker knows where the counters are")]
fn counters() -> &'static [AtomicU8] {
    /// Makes the section exist in a build without counters.
    #[used]
    #[unsafe(link_section = "__sancov_cntrs")]
    static mut NONE: [u8; 0] = [];

    unsafe extern "C" {
        static mut __start___sancov_cntrs: u8;
        static mut __stop___sancov_cntrs: u8;
    }

    let start = &raw mut __start___sancov_cntrs;
    let end = &raw mut __stop___sancov_cntrs;
    // SAFETY: the linker puts these symbols at the ends of one writable section, which lasts as long as the process.
    unsafe { std::slice::from_raw_parts(start.cast::<AtomicU8>(), end.addr() - start.addr()) }
}

#[cfg(not(target_os = "linux"))]
fn counters() -> &'static [AtomicU8] {
    &[]
}
