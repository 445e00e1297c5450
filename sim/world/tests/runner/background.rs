//! Stores on real files that work outside their steps.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

use seedbed_world::crash::{CrashTest, Outcome};

use crate::{assert_has, report, seeds};

type Work = fn(&Path) -> io::Result<()>;

/// The thread that the last step has started. It waits until its sender is dropped.
static WAITING: Mutex<Option<(Sender<()>, JoinHandle<()>)>> = Mutex::new(None);

fn finish_work() {
    if let Some((start, thread)) = WAITING.lock().unwrap().take() {
        drop(start);
        thread.join().unwrap();
    }
}

fn open(folder: &Path) -> Outcome<PathBuf> {
    finish_work();
    let path = folder.join("value");
    if !path.exists() {
        fs::write(&path, [0])?;
        sync(&path)?;
        sync(folder)?;
    }
    Ok(path)
}

/// A store of one byte. Each step ends with `now`. Its thread does `later` while the test opens the next copy.
/// The command 0 only waits for that thread.
fn store(now: Work, later: Work) -> CrashTest<'static, PathBuf, u8, Vec<u8>> {
    let apply = move |path: &mut PathBuf, value: &u8| {
        finish_work();
        if *value > 0 {
            File::options().write(true).open(&path)?.write_all_at(&[*value], 0)?;
            now(path)?;
            let (start, started) = channel();
            let path = path.clone();
            let thread = thread::spawn(move || {
                _ = started.recv();
                later(&path).unwrap();
            });
            *WAITING.lock().unwrap() = Some((start, thread));
        }
        Ok(())
    };
    CrashTest::path(open, |step| step.range("value", 0..3) as u8, apply, |path| Ok(fs::read(path)?)).faults(&[])
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn syncfs(path: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(path.with_file_name(".."))?)?)
}

/// Truncates the only copy, and syncs before it has written it again.
fn compact_in_place(path: &Path) -> io::Result<()> {
    let value = fs::read(path)?;
    File::create(path)?.sync_all()?;
    fs::write(path, value)?;
    sync(path)
}

#[test]
fn the_power_fails_between_two_steps() {
    let report = report(seeds(2).shrink_runs(0), |case| store(sync, compact_in_place).run(case, 4));
    assert_has(&report, &["has lost a finished step", "between two steps, the power fails before"]);
}

#[test]
fn the_power_fails_after_the_last_step() {
    let report = report(seeds(4).shrink_runs(0), |case| store(sync, compact_in_place).run(case, 1));
    assert_has(&report, &["between two steps"]);
}

#[test]
fn safe_work_passes_and_a_sample_of_its_syncs_is_named() {
    let heartbeats = |path: &Path| {
        let mut file = File::create(path.with_file_name("heartbeat"))?;
        (0..70).try_for_each(|_| file.write_all(b".").and_then(|()| file.sync_all()))
    };
    let passed = seeds(1).try_run(|case| store(sync, heartbeats).run(case, 3));
    assert_has(&passed.unwrap().to_string(), &["synced more than 64 times"]);
}

#[test]
fn a_sync_of_the_file_system_counts_for_the_store_of_its_thread() {
    seeds(2).run(|case| store(|_| Ok(()), syncfs).durable_if(|value| *value == 0).run(case, 8));
}

#[test]
fn a_sync_of_the_file_system_by_a_thread_of_unknown_origin_is_refused() {
    let nested = |path: &Path| thread::scope(|scope| scope.spawn(|| syncfs(path)).join().unwrap());
    let test = store(|_| Ok(()), nested).durable_if(|value| *value == 0);
    assert_has(
        &report(seeds(2).shrink_runs(0), |case| test.run(case, 8)),
        &["cannot test this store: a thread's sync"],
    );
}

#[test]
fn a_store_may_hold_the_lock_of_stdout_while_the_listener_warns() {
    let locked = |path: &Path| {
        let _lock = io::stdout().lock();
        nix::unistd::syncfs(File::open("/proc/self")?)?;
        sync(path)
    };
    let passed = seeds(1).try_run(|case| store(locked, locked).run(case, 4));
    assert_has(&passed.unwrap().to_string(), &["which is not a sync"]);
}
