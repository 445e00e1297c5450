//! What other crates' stores do: random numbers, threads, lazy creation, and reliance on the file system.

use std::hash::{BuildHasher, RandomState};

use seedbed_world::Check;
use seedbed_world::crash::{CrashTest, Fault, Folder, Outcome};
use seedbed_world::draw::Draws;

use crate::{assert_has, report, seeds};

fn few() -> Check {
    seeds(5)
}

fn draw(step: &Draws) -> u8 {
    step.range("value", 1..256) as u8
}

fn replace(folder: &Folder, value: u8) -> Outcome<()> {
    let file = folder.create("next")?;
    file.append(&[value])?;
    file.sync_data()?;
    Ok(folder.rename("next", "value")?)
}

fn read(folder: &mut Folder) -> Outcome<Vec<u8>> {
    Ok(if folder.exists("value") { folder.read("value")? } else { Vec::new() })
}

/// `rand::thread_rng` of rand 0.8 seeds itself with this call.
#[cfg(madsim)]
#[test]
#[expect(unsafe_code, reason = "the C library must not see the call")]
fn random_bytes_from_the_kernel_repeat_in_a_world() {
    few().run(|case| {
        case.world(async |_| {
            let mut number = 0_u64;
            // SAFETY: the call writes eight bytes.
            unsafe { libc::syscall(libc::SYS_getrandom, &raw mut number, 8_usize, 0) };
            case.note(number);
        })
    });
}

#[test]
fn a_panic_in_a_thread_of_the_store_fails_the_run() {
    let apply = |folder: &mut Folder, value: &u8| {
        _ = std::thread::spawn(|| panic!("the compaction is broken")).join();
        replace(folder, *value)?;
        Ok(folder.sync_dir("")?)
    };
    let test = CrashTest::folder(Ok, draw, apply, read);
    let report = few().try_run(|case| test.run(case, 4)).expect_err("a thread has panicked");
    assert_has(&report.to_string(), &["a thread panics: the compaction is broken", file!()]);
}

/// The store's creation syncs nothing. Its first step makes all durable, and no finished step is ever lost.
#[test]
fn a_half_created_store_need_not_open_without_crash_creation() {
    let open = |folder: Folder| -> Outcome<Folder> {
        if !folder.exists("header") {
            folder.create("header")?.append(b"v1")?;
        }
        if folder.read("header")? == b"v1" { Ok(folder) } else { Err("the store is half created".into()) }
    };
    let apply = |folder: &mut Folder, value: &u8| {
        folder.open("header")?.sync_data()?;
        replace(folder, *value)?;
        Ok(folder.sync_dir("")?)
    };
    let test = CrashTest::folder(open, draw, apply, read).faults(&[]);
    few().run(|case| test.run(case, 4));
}

#[test]
fn the_report_names_the_rename_that_was_lost() {
    let test = CrashTest::folder(Ok, draw, |folder, value| replace(folder, *value), read);
    let report = few().try_run(|case| test.run(case, 4)).expect_err("the folder is never synced").to_string();
    let story = report.split("SEEDBED_REPLAY").next().unwrap_or_default();
    assert_has(story, &["lost: create next, rename next to value", "`journaled_names()`"]);
}

/// Raft stores often name their snapshots like this.
#[test]
fn a_real_file_that_ends_in_snap_is_an_escape() {
    let report = few().try_run(|_| {
        let path = std::env::temp_dir().join(format!("{}-0000000000000007.snap", std::process::id()));
        std::fs::write(&path, "state").unwrap();
        std::fs::remove_file(path).unwrap();
    });
    assert!(report.expect_err("a real file was written").to_string().contains("leaves the simulation"));
}

#[test]
fn the_maps_of_std_repeat_without_a_world_and_differ_between_seeds() {
    few().run(|case| {
        let hash = RandomState::new().hash_one(0);
        case.note(hash);
        case.sometimes("a hash is even", hash.is_multiple_of(2));
        case.sometimes("a hash is odd", !hash.is_multiple_of(2));
    });
}

#[test]
fn the_test_may_catch_its_own_panic() {
    few().run(|_case| {
        let catch = || assert!(std::panic::catch_unwind(|| panic!("on purpose")).is_err());
        catch();
        #[cfg(madsim)]
        _case.world(async |_| catch());
    });
}

#[test]
fn a_run_that_need_not_repeat_is_still_checked() {
    let report = report(few().allow_unrepeatable(), |case| {
        case.note(std::process::id());
        assert_ne!(case.draws().seed(), 2);
    });
    assert_has(&report, &["seed 2 fails", "came back in 5 of 5 replays"]);
    assert!(!report.contains("does not repeat"), "{report}");
}

/// A store that opens only if it is new, or has a value.
fn picky(folder: Folder, syncs: bool) -> Outcome<Folder> {
    if folder.exists("header") {
        folder.open("value")?;
    }
    let header = folder.open_or_create("header")?;
    header.write_all_at(b"v1", 0)?;
    if syncs {
        header.sync_data()?;
        folder.sync_dir("")?;
    }
    Ok(folder)
}

#[test]
fn a_durable_creation_must_open_during_the_first_step() {
    let test = CrashTest::folder(|folder| picky(folder, true), draw, |folder, value| replace(folder, *value), read);
    assert_has(
        &report(seeds(1).shrink_runs(0), |case| test.faults(&[]).run(case, 1)),
        &["opening fails", "the power fails before"],
    );
}

#[test]
fn a_half_created_store_is_created_again_after_any_fault() {
    let apply = |folder: &mut Folder, value: &u8| replace(folder, *value).and_then(|()| Ok(folder.sync_dir("")?));
    let test = CrashTest::folder(|folder| picky(folder, false), draw, apply, read);
    assert_has(&seeds(12).try_run(|case| test.run(case, 2)).unwrap().to_string(), &["half-created store did not open"]);
}

#[test]
fn a_store_must_open_after_its_first_durable_step() {
    let apply = |folder: &mut Folder, value: &u8| {
        folder.sync_dir("")?;
        replace(folder, *value)
    };
    let test = CrashTest::folder(|folder| picky(folder, false), draw, apply, read).faults(&[]);
    assert_has(&report(seeds(1), |case| test.run(case, 1)), &["opening fails", "the power fails after the step"]);
}

#[test]
fn with_journaled_names_a_sync_of_a_file_keeps_a_rename() {
    let apply = |folder: &mut Folder, value: &u8| {
        replace(folder, *value).and_then(|()| Ok(folder.open("value")?.sync_data()?))
    };
    few().run(|case| CrashTest::folder(Ok, draw, apply, read).journaled_names().run(case, 4));
}

fn ignores_a_failed_sync_of_its_folder() -> CrashTest<'static, Folder, u8, Vec<u8>> {
    let apply = |folder: &mut Folder, value: &u8| replace(folder, *value).map(|()| _ = folder.sync_dir(""));
    CrashTest::folder(Ok, draw, apply, read).faults(&[Fault::FailedSyncAndReboot])
}

#[test]
fn a_failed_sync_of_a_folder_names_its_option() {
    assert_has(
        &report(few(), |case| ignores_a_failed_sync_of_its_folder().run(case, 4)),
        &["`reliable_folder_syncs()`"],
    );
}

#[test]
fn syncs_of_files_still_fail_if_those_of_folders_are_reliable() {
    few().run(|case| ignores_a_failed_sync_of_its_folder().reliable_folder_syncs().run(case, 4));
}

fn drawn_id() -> u8 {
    RandomState::new().hash_one(0) as u8
}

#[test]
fn an_id_that_a_step_draws_is_no_loss() {
    let apply = |folder: &mut Folder, _: &u8| replace(folder, drawn_id()).and_then(|()| Ok(folder.sync_dir("")?));
    let test = CrashTest::folder(Ok, draw, apply, read).faults(&[Fault::FailedSyncAndReboot]);
    let report = report(few().shrink_runs(0), |case| test.run(case, 12));
    assert!(report.contains("gave different contents") && !report.contains("has lost"), "{report}");
}

#[test]
fn an_id_that_the_creation_draws_is_no_loss() {
    let open = |folder: Folder| {
        if !folder.exists("value") {
            replace(&folder, drawn_id())?;
            folder.sync_dir("")?;
        }
        Ok(folder)
    };
    let test = CrashTest::folder(open, draw, |_, _| Ok(()), read).crash_creation();
    assert_has(&report(seeds(1), |case| test.run(case, 0)), &["gave different contents"]);
}
