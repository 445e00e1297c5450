//! A pool of threads that each run one case at a time. Only the cases in flight are in memory.

use std::sync::mpsc::sync_channel;
use std::sync::{Mutex, PoisonError};

/// More than a main thread has, so that work which moves into the pool cannot overflow its stack there.
const STACK_BYTES: usize = 32 << 20;

/// Runs `work` for each case on `jobs` threads. Calls `done` on the caller's thread, in the order of completion.
pub fn each<C: Send, R: Send>(
    jobs: usize,
    cases: impl Iterator<Item = C> + Send,
    work: impl Fn(C) -> R + Sync,
    mut done: impl FnMut(R),
) {
    let cases = Mutex::new(cases);
    std::thread::scope(|scope| {
        // The channel is bounded, so results cannot pile up behind a slow `done`.
        let (sender, results) = sync_channel(jobs.max(1) * 2);
        for _ in 0..jobs.max(1) {
            let (sender, cases, work) = (sender.clone(), &cases, &work);
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            let spawned = thread.spawn_scoped(scope, move || {
                loop {
                    let case = cases.lock().unwrap_or_else(PoisonError::into_inner).next();
                    let Some(case) = case else { return };
                    if sender.send(work(case)).is_err() {
                        return;
                    }
                }
            });
            spawned.expect("the system starts a thread");
        }
        drop(sender);
        results.into_iter().for_each(&mut done);
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn each_case_is_worked_on_once_and_never_more_than_jobs_at_a_time() {
        let (now, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let mut seen = Vec::new();
        let work = |case: u64| {
            most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            std::thread::sleep(std::time::Duration::from_millis(1));
            now.fetch_sub(1, Ordering::SeqCst);
            case
        };
        super::each(3, 0..100, work, |case| seen.push(case));
        seen.sort_unstable();
        assert_eq!(seen, (0..100).collect::<Vec<_>>());
        assert!((2..=3).contains(&most.load(Ordering::SeqCst)));
    }
}
