//! `CrashTest::path` follows each way to write and sync a real file, or refuses it by name.
#![expect(unsafe_code, reason = "`std` lacks these calls")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::resource::{Resource, setrlimit};
use seedbed_world::crash::{CrashTest, Fault, Outcome};

use crate::{assert_has, report, seeds};

/// The value is the last byte of the file `value`. This offset is the start of a page on any system.
const AT: u64 = 1 << 16;
const LOST: &str = "has lost a finished step";

/// A store of one byte. `set` gets the path of its file.
fn cell(set: fn(&Path, u8) -> io::Result<()>) -> CrashTest<'static, PathBuf, u8, u8> {
    let create = |folder: &Path| {
        let path = folder.join("value");
        if !path.exists() {
            let file = File::create(&path)?;
            file.set_len(AT + 1)?;
            file.sync_all()?;
            sync(folder)?;
        }
        Ok(path)
    };
    // A lost append may leave a zero.
    let read =
        |path: &mut PathBuf| Ok(fs::read(path)?[AT as usize..].iter().copied().rfind(|byte| *byte > 0).unwrap_or(0));
    CrashTest::path(create, |step| step.range("value", 1..256) as u8, move |path, value| Ok(set(path, *value)?), read)
}

fn open(path: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).write(true).custom_flags(flags).open(path)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn written(path: &Path, value: u8) -> io::Result<File> {
    let file = open(path, libc::O_CREAT)?;
    file.write_all_at(&[value], AT).map(|()| file)
}

/// Replaces the file, and returns the old one. A power loss may bring that back.
fn replaced(path: &Path, value: u8, flags: i32) -> io::Result<File> {
    sync(&path.with_file_name(""))?;
    let old = open(path, flags)?;
    let next = path.with_extension("next");
    written(&next, value)?.sync_data()?;
    fs::rename(next, path).map(|()| old)
}

fn syscall(number: libc::c_long, file: &File, [a, b, c, d, e]: [usize; 5]) -> io::Result<()> {
    // SAFETY: the callers pass numbers, and addresses of their own variables.
    if unsafe { libc::syscall(number, file.as_raw_fd(), a, b, c, d, e) } < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Writes through a mapping, and calls `msync` for the page at `synced`.
fn mapped(path: &Path, value: u8, synced: u64, flags: i32) -> io::Result<()> {
    let file = open(path, 0)?;
    let len = AT as usize + 1;
    // SAFETY: the file has `len` bytes. The mapping ends with the process.
    unsafe {
        let map = libc::mmap(std::ptr::null_mut(), len, libc::PROT_WRITE, libc::MAP_SHARED, file.as_raw_fd(), 0);
        assert_ne!(map, libc::MAP_FAILED);
        map.cast::<u8>().add(AT as usize).write(value);
        if libc::msync(map.add(synced as usize), 1, flags) < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

macro_rules! passes {
    ($($name:ident: $set:expr;)*) => {$(
        #[test]
        fn $name() {
            seeds(4).run(|case| cell($set).faults(&[Fault::FailedSyncAndReboot]).run(case, 8));
        }
    )*};
}

macro_rules! fails {
    ($($name:ident: $set:expr => $parts:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_has(&report(seeds(1), |case| cell($set).faults(&[]).run(case, 1)), &$parts);
        }
    )*};
}

passes! {
    another_thread_may_sync: |path, value| {
        let file = written(path, value)?;
        std::thread::spawn(move || file.sync_data()).join().unwrap()
    };
    o_dsync_is_a_sync: |path, value| open(path, libc::O_DSYNC)?.try_clone()?.write_all_at(&[value], AT);
    o_sync_is_a_sync_of_an_append: |path, value| open(path, libc::O_SYNC | libc::O_APPEND)?.write_all(&[value]);
    rwf_sync_is_a_sync: |path, mut value| {
        let vector = libc::iovec { iov_base: (&raw mut value).cast(), iov_len: 1 };
        let arguments = [&raw const vector as usize, 1, AT as usize, 0, libc::RWF_SYNC as usize];
        syscall(libc::SYS_pwritev2, &open(path, 0)?, arguments)
    };
    msync_is_a_sync: |path, value| mapped(path, value, AT, libc::MS_SYNC);
    syncfs_is_a_sync: |path, value| syscall(libc::SYS_syncfs, &written(path, value)?, [0; 5]);
    the_same_bytes_may_be_written_again_after_a_failed_sync: |path, value| {
        written(path, value)?.sync_data().or_else(|_| written(path, value)?.sync_data())
    };
    a_punched_hole_is_a_change: |path, value| {
        if !value.is_multiple_of(2) {
            return written(path, value)?.sync_data();
        }
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        fallocate(open(path, 0)?, mode, 0, 1 << 20)?;
        sync(path)
    };
    an_open_file_follows_the_rename_of_its_folder: |path, value| {
        let [old, new] = ["old", "new"].map(|name| path.with_file_name(name));
        fs::remove_dir_all(&new).or_else(|err| if err.kind() == ErrorKind::NotFound { Ok(()) } else { Err(err) })?;
        fs::create_dir_all(&old)?;
        let file = written(&old.join("../old/next"), value)?;
        fs::rename(old, &new)?;
        file.sync_data()?;

        let root = File::open(path.with_file_name(""))?;
        nix::fcntl::renameat(File::open(new)?, "next", &root, "value")?;
        root.sync_all()
    };
    a_replaced_file_may_be_synced: |path, value| {
        let old = replaced(path, value, 0)?;
        old.write_all_at(&[value], AT)?;
        old.sync_data()
    };
    a_replaced_file_may_have_o_dsync: |path, value| replaced(path, value, libc::O_DSYNC)?.write_all_at(&[value], AT);
    a_replaced_file_may_be_mapped: |path, value| {
        let old = replaced(path, value, 0)?;
        mapped(Path::new(&format!("/proc/self/fd/{}", old.as_raw_fd())), value, AT, libc::MS_SYNC)
    };
}

fails! {
    an_unsynced_write_is_lost: |path, value| written(path, value).map(drop) => [LOST, "files/value: lost"];
    a_truncation_is_seen_although_the_file_grows_again: |path, value| {
        File::create(path)?;
        written(path, value)?.sync_data()
    } => ["reading panics", "length 0 of"];
    msync_covers_only_its_range: |path, value| mapped(path, value, 0, libc::MS_SYNC) => [LOST];
    o_dsync_covers_only_its_write: |path, value| {
        written(path, value)?;
        open(path, libc::O_DSYNC)?.write_all(b"x")
    } => [LOST];
    ms_async_is_no_sync: |path, value| mapped(path, value, AT, libc::MS_ASYNC) => [LOST, "without MS_SYNC"];
    sync_file_range_is_no_sync: |path, value| {
        syscall(libc::SYS_sync_file_range, &written(path, value)?, [0, 0, 7, 0, 0])
    } => [LOST, "sync_file_range, which is not a sync"];
    a_hard_link_is_refused: |path, _| fs::hard_link(path, path.with_extension("2")).or(Ok(())) => ["a hard link"];
    a_hard_link_out_of_the_folder_is_refused: |path, _| fs::hard_link(path, path.with_file_name("../x")) => ["a hard link"];
    syncfs_of_another_file_system_is_no_sync: |path, value| {
        written(path, value)?;
        syscall(libc::SYS_syncfs, &File::open("/proc/self")?, [0; 5])
    } => [LOST];
    a_symbolic_link_is_refused: |path, _| std::os::unix::fs::symlink(path, path.with_extension("2")) => ["symbolic link"];
    linux_aio_is_refused: |path, _| syscall(libc::SYS_io_submit, &open(path, 0)?, [0; 5]) => ["Linux AIO"];
    a_sync_by_a_child_is_refused: |path, _| {
        std::process::Command::new("sync").arg(path).output().map(drop)
    } => ["a sync by a child process"];
    a_name_from_a_child_is_refused: |path, _| {
        std::process::Command::new("mkdir").arg(path.with_extension("2")).output().map(drop)
    } => ["child process", "value.2"];
    a_file_beside_the_folder_is_an_escape: |path, _| fs::write(path.with_file_name("../x"), "") => ["leaves the simulation"];
}

#[test]
fn io_uring_is_refused() {
    let setup = |path: &Path, _| syscall(libc::SYS_io_uring_setup, &open(path, 0)?, [0; 5]);
    // A container's own filter may answer first.
    let is_forbidden = setup(Path::new("/dev/null"), 0).is_err_and(|err| err.raw_os_error() != Some(libc::EFAULT));
    let expected = if is_forbidden { "fails" } else { "io_uring is not modelled" };
    assert_has(&report(seeds(1), |case| cell(setup).run(case, 1)), &[expected]);
}

#[test]
fn sync_covers_the_store_that_calls_it() {
    let passed =
        seeds(4).try_run(|case| cell(|path, value| written(path, value).map(|_| nix::unistd::sync())).run(case, 8));
    assert!(passed.unwrap().effects("Kill") > 0);
}

#[test]
fn a_large_file_stays_sparse() {
    let create = |folder: &Path| -> Outcome<File> {
        let file = open(&folder.join("large"), libc::O_CREAT)?;
        file.set_len(1 << 36)?;
        assert!(file.metadata()?.blocks() < 1 << 10);
        Ok(file)
    };
    let apply =
        |file: &mut File, value: &u8| Ok(file.write_all_at(&[*value], 1 << 35).and_then(|()| file.sync_data())?);
    let read = |file: &mut File| {
        let mut value = [0];
        Ok(file.read_exact_at(&mut value, 1 << 35).map(|()| value)?)
    };
    seeds(1).run(|case| {
        CrashTest::path(create, |step| step.u64("value") as u8, apply, read).journaled_names().run(case, 3)
    });
}

#[test]
fn closed_files_do_not_use_up_the_soft_limit_of_descriptors() {
    let test = cell(|path, value| {
        (0..40).try_for_each(|number| fs::write(path.with_extension(number.to_string()), ""))?;
        written(path, value)?.sync_data()
    });
    seeds(1).run(|case| {
        setrlimit(Resource::RLIMIT_NOFILE, 32, 512).unwrap();
        test.faults(&[]).run(case, 1)
    });
}

#[test]
fn the_folder_of_a_dead_worker_is_removed() {
    let die = |path: &Path, _| {
        writeln!(io::stdout(), "{}", path.display())?;
        std::process::exit(3)
    };
    let report = report(seeds(1), |case| cell(die).run(case, 1));
    let path = report.lines().map(|line| Path::new(line.trim())).find(|path| path.ends_with("value")).unwrap();
    assert!(!path.ancestors().nth(2).unwrap().exists(), "{report}");
}

#[test]
fn a_fault_that_is_not_offered_is_refused() {
    let test = cell(|_, _| Ok(())).faults(&[Fault::FailedWrite]);
    assert_has(&report(seeds(1), |case| test.run(case, 1)), &["does not offer `Fault::FailedWrite`"]);
}

#[test]
fn a_thread_that_is_older_than_the_check_is_named() {
    let (_alive, ended) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || ended.recv());
    let test = cell(|path, value| written(path, value).map(drop));
    assert_has(&report(seeds(1), |case| test.run(case, 4)), &["a thread is older than `check`"]);
}

#[test]
fn a_system_that_refuses_seccomp_does_not_pass() {
    // The kernel refuses a second listener.
    if std::env::var_os("SEEDBED_WORKER").is_some() {
        seedbed_world::sweep::escapes::watch().unwrap();
    }
    let report = report(seeds(1), |case| cell(|_, _| Ok(())).run(case, 1));
    assert_has(&report, &["cannot run on this system", "already has a listener", "getrandom is not seeded"]);
}
