//! The crash test finds each flaw of a toy store, and passes the store without one.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use seedbed_world::crash::{CrashTest, Fault, File, Folder};

use crate::{assert_has, report, seeds};

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    None,
    NoFolderSync,
    WritesInPlace,
    HidesSyncError,
    HidesReadError,
    RewritesInRecovery,
    RewritesInClosing,
    RenamesUnsyncedInClosing,
    SkipsRetry,
}

/// One value, which is replaced through a temporary file.
struct Toy {
    folder: Folder,
    value: Vec<u8>,
    tried: Vec<u8>,
    flaw: Flaw,
}

impl Toy {
    fn open(folder: Folder, flaw: Flaw) -> io::Result<Toy> {
        let value = match folder.read("./value") {
            Err(err) if err.kind() == ErrorKind::NotFound || flaw == Flaw::HidesReadError => Vec::new(),
            value => value?,
        };
        let toy = Toy { folder, value, tried: Vec::new(), flaw };
        if flaw == Flaw::RewritesInRecovery {
            toy.write("value", &toy.value)?;
        }
        Ok(toy)
    }

    fn set(&mut self, value: &[u8]) -> io::Result<()> {
        if std::mem::replace(&mut self.tried, value.to_vec()) == value && self.flaw == Flaw::SkipsRetry {
            return Ok(());
        }
        if self.flaw == Flaw::WritesInPlace {
            self.write("value", value)?;
        } else {
            self.write("next", value)?;
            self.folder.rename("next", "/value")?;
        }
        if self.flaw != Flaw::NoFolderSync {
            self.folder.sync_dir(".")?;
        }
        self.value = value.to_vec();
        Ok(())
    }

    fn write(&self, path: &str, value: &[u8]) -> io::Result<()> {
        let mut file = self.folder.create(path)?;
        file.write_all(value)?;
        let synced = file.sync_all();
        if self.flaw == Flaw::HidesSyncError { Ok(()) } else { synced }
    }
}

impl Drop for Toy {
    fn drop(&mut self) {
        if self.flaw == Flaw::RewritesInClosing {
            self.write("value", &self.value).unwrap();
        }
        if self.flaw == Flaw::RenamesUnsyncedInClosing {
            self.folder.create("next").and_then(|mut file| file.write_all(&self.value)).unwrap();
            self.folder.rename("next", "value").unwrap();
        }
    }
}

fn toy(flaw: Flaw) -> CrashTest<'static, Toy, Vec<u8>, Vec<u8>> {
    CrashTest::folder(
        move |folder| Ok(Toy::open(folder, flaw)?),
        |step| step.bytes("value", step.size("len", 8..1000) as usize),
        |toy, value| Ok(toy.set(value)?),
        |toy| Ok(toy.value.clone()),
    )
}

#[track_caller]
fn assert_found(flaw: Flaw, faults: &[Fault], parts: &[&str]) {
    let report = report(seeds(3), |case| toy(flaw).faults(faults).retry_after_errors().run(case, 8));
    assert_has(&report, &["has lost a finished step"]);
    assert_has(&report, parts);
}

/// A log of bytes that syncs only after an even byte.
fn lazy_log() -> CrashTest<'static, File, u8, u64> {
    let apply = |file: &mut File, byte: &u8| {
        file.append(&[*byte])?;
        if byte.is_multiple_of(2) {
            file.sync_data()?;
        }
        Ok(())
    };
    CrashTest::file(Ok, |step| step.u64("byte") as u8, apply, |file| Ok(file.size()?))
}

#[test]
fn a_sound_store_survives_every_default_fault() {
    let passed = seeds(12).try_run(|case| toy(Flaw::None).crash_creation().retry_after_errors().run(case, 8)).unwrap();
    for kind in ["PowerLoss", "Kill", "Restart", "FailedRead", "FailedWrite", "FailedSyncAndReboot"] {
        assert!(passed.effects(kind) > 0, "{kind}: {passed}");
    }
}

#[test]
fn a_rename_without_a_sync_of_the_folder_is_lost() {
    assert_found(Flaw::NoFolderSync, &[], &["the power fails after the step", "names: kept 0 of 2", "kept 1 of"]);
}

#[test]
fn a_write_in_place_is_torn() {
    assert_found(Flaw::WritesInPlace, &[], &["the power fails before"]);
}

#[test]
fn a_hidden_sync_error_loses_data() {
    assert_found(Flaw::HidesSyncError, &[Fault::FailedSyncAndReboot], &["sync next fails", "reports success"]);
}

#[test]
fn a_read_error_is_not_a_missing_file() {
    assert_found(Flaw::HidesReadError, &[Fault::FailedRead], &["the recovery meets a failed read"]);
}

#[test]
fn the_power_fails_in_a_recovery() {
    assert_found(Flaw::RewritesInRecovery, &[], &["in the recovery, the power fails"]);
}

#[test]
fn the_power_fails_as_the_store_closes() {
    assert_found(Flaw::RewritesInClosing, &[Fault::Restart], &["as the store closes, the power fails"]);
}

#[test]
fn the_power_fails_after_the_store_has_closed() {
    assert_found(Flaw::RenamesUnsyncedInClosing, &[Fault::PowerLoss], &["the power fails after the store has closed"]);
}

#[test]
fn a_retry_has_to_write_again() {
    assert_found(Flaw::SkipsRetry, &[Fault::FailedWrite], &["is tried again"]);
}

#[test]
fn the_power_fails_in_the_creation_on_request() {
    let open = |file: File| {
        if file.size()? == 0 {
            (0..8).try_for_each(|_| file.append(b"h").and_then(|()| file.sync_data()))?;
        }
        Ok(file.read_exact_at(&mut [0; 8], 0)?)
    };
    let test = CrashTest::file(open, |_| (), |(), ()| Ok(()), |()| Ok(())).crash_creation();
    assert_has(&report(seeds(1), |case| test.run(case, 1)), &["opening fails", "in the creation"]);
}

#[test]
fn a_step_that_promises_no_durability_may_be_lost() {
    seeds(8).run(|case| lazy_log().durable_if(|byte| byte.is_multiple_of(2)).run(case, 8));
}

#[test]
fn a_step_that_is_not_atomic_may_be_there_in_part() {
    seeds(3).run(|case| toy(Flaw::WritesInPlace).allow_partial(|_, _, _| true).run(case, 8));
}

#[test]
fn a_store_that_ignores_its_disk_does_not_pass() {
    let test = CrashTest::file(|_| Ok(()), |_| (), |(), ()| Ok(()), |()| Ok(())).faults(&[Fault::FailedWrite]);
    let goals = ["vacuous", "a power loss discards", "a step changes", "a failed write takes effect"];
    assert_has(&report(seeds(2), |case| test.run(case, 8)), &goals);
}

#[test]
fn an_open_file_outlives_its_name() {
    let open = |folder: Folder| {
        folder.create_dir_all("a/b")?;
        let mut file = folder.create_new("a/b/file")?;
        folder.remove_file("a/b/file")?;
        folder.remove_dir("a/b")?;
        folder.sync_dir("a")?;
        assert!(folder.exists("a") && !folder.exists("a/b") && folder.create("../file").is_err());

        file.write_all(b"one two")?;
        file.seek(SeekFrom::End(-3))?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        assert_eq!(text, "two");
        Ok(())
    };
    seeds(1).allow_vacuous().run(|case| CrashTest::folder(open, |_| (), |(), ()| Ok(()), |()| Ok(())).run(case, 0));
}
