//! Tests of inspection and determinism, and the helpers of all disk tests.

mod faults;
mod survival;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use madsim::time::{Instant, sleep, timeout};
use seedbed_io::disk::{Disk, File, Open, read_whole};

use super::*;
use crate::trace::Fingerprint;

const SECTOR: usize = 512;

type SimDisk = super::SimDisk<Class>;
type Rule = super::Rule<Class>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Log,
    Other,
}

impl FileClass for Class {
    fn of(path: &str) -> Class {
        if path.starts_with("log") { Class::Log } else { Class::Other }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

fn instant(seed: u64) -> SimDisk {
    SimDisk::new(1, Draws::new(seed), None, DiskOptions::instant())
}

fn default(seed: u64) -> SimDisk {
    SimDisk::new(1, Draws::new(seed), None, DiskOptions::default())
}

fn fail(op: Op, failure: Failure) -> Rule {
    Rule { class: None, ops: vec![op], nth: 1, times: 1, effect: Effect::Fail(failure) }
}

/// Creates a file whose name and content are durable.
async fn durable(disk: &dyn Disk, path: &str, content: &[u8]) -> Arc<dyn File> {
    let file = disk.open(path, Open::Create).await.unwrap();
    write(&*file, 0, content).await;
    file.sync().await.unwrap();
    disk.sync_dir(seedbed_io::disk::parent(path)).await.unwrap();
    file
}

async fn write(file: &dyn File, offset: u64, content: &[u8]) {
    file.write_at(offset, Bytes::copy_from_slice(content)).await.unwrap();
}

async fn read(disk: &SimDisk, path: &str) -> Vec<u8> {
    read_whole(&*disk.mount(), path).await.unwrap().to_vec()
}

fn names(disk: &SimDisk) -> Vec<String> {
    disk.files().into_iter().map(|file| file.path).collect()
}

#[tokio::test]
async fn an_image_is_what_a_power_failure_would_leave_and_the_run_does_not_notice() {
    let trace = Trace::new();
    let disk = SimDisk::new(1, Draws::new(1), Some(trace.clone()), DiskOptions::instant());
    let mounted = disk.mount();
    let file = durable(&*mounted, "f", b"synced").await;
    write(&*file, 0, b"UNSYNCED").await;
    mounted.open("g", Open::Create).await.unwrap();
    let before = (trace.fingerprint(), disk.files(), disk.effects());
    let image = disk.power_failure_image();
    assert_eq!(read(&image, "f").await, b"synced");
    assert_eq!(names(&image), ["f"]);
    image.mount().remove_file("f").await.unwrap();
    let copy = disk.copy();
    assert_eq!(copy.files(), disk.files());
    copy.power_loss_keeping(Keep::Nothing);
    assert_eq!(read(&copy, "f").await, b"synced", "a copy knows what is durable");
    assert_eq!((trace.fingerprint(), disk.files(), disk.effects()), before);
    assert!(disk.0.draws.decisions().is_empty());
    write(&*file, 0, b"GOES ON").await;
    assert_eq!(read(&disk, "f").await, b"GOES OND");
}

#[tokio::test]
async fn a_dump_holds_every_file() {
    let folder = tempfile::tempdir().unwrap();
    let disk = instant(1);
    disk.mount().create_dir("a/empty").await.unwrap();
    durable(&*disk.mount(), "a/f", b"content").await;
    disk.dump(&folder.path().join("n1")).unwrap();
    assert_eq!(fs::read(folder.path().join("n1/a/f")).unwrap(), b"content");
    assert!(folder.path().join("n1/a/empty").is_dir());
}

/// Syncs one file `syncs` times and another 6 times, then cuts the power.
async fn two_files(draws: &Draws, syncs: u64) -> (Fingerprint, Vec<u8>) {
    let trace = Trace::new();
    let disk = SimDisk::new(1, draws.clone(), Some(trace.clone()), DiskOptions::default());
    let mounted = disk.mount();
    let (one, two) = (durable(&*mounted, "one", b"").await, durable(&*mounted, "two", b"").await);
    for at in 0..6u64 {
        if at < syncs {
            one.sync().await.unwrap();
        }
        two.sync().await.unwrap();
        write(&*two, at * 1000, &[at as u8 + 1; 1000]).await;
    }
    write(&*two, 0, &[9; 5000]).await;
    disk.power_loss();
    (trace.fingerprint(), read(&disk, "two").await)
}

#[tokio::test]
async fn a_seed_decides_everything() {
    let first = two_files(&Draws::new(5), 6).await;
    let mut others = BTreeSet::new();
    for seed in 0..20 {
        others.insert(two_files(&Draws::new(seed), 6).await.1);
    }
    assert!(others.len() > 5);
    assert!(others.contains(&first.1));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        std::thread::spawn(|| {
            let simulation = madsim::runtime::Runtime::with_seed_and_config(3, madsim::Config::default());
            simulation.block_on(two_files(&Draws::new(5), 6))
        })
        .join()
        .unwrap()
    };
    assert_eq!(run(), run());
}

#[tokio::test]
async fn one_operation_less_moves_no_other_draw() {
    let (all, less) = (Draws::recording(5), Draws::recording(5));
    let (_, content) = two_files(&all, 6).await;
    let (_, content_less) = two_files(&less, 4).await;
    assert_eq!(content, content_less);
    let gone: Vec<_> = all.decisions().into_iter().filter(|made| !less.decisions().contains(made)).collect();
    let gone: Vec<&str> = gone.iter().map(|made| made.name.as_str()).collect();
    assert_eq!(gone, ["disk/n1/one/fsync/6", "disk/n1/one/fsync/7"], "all others are equal by name");
    assert!(less.decisions().iter().all(|made| all.decisions().contains(made)));
}

#[tokio::test]
async fn what_a_power_loss_kept_is_put_down_by_name() {
    let draws = Draws::new(4);
    let disk = SimDisk::new(2, draws.clone(), None, DiskOptions::instant());
    let file = durable(&*disk.mount(), "f", b"").await;
    write(&*file, 0, &[1; 1000]).await;
    disk.mount().open("g", Open::Create).await.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    let made: Vec<String> = draws.decisions().iter().map(|made| format!("{}: {}", made.name, made.value)).collect();
    assert_eq!(
        made,
        [
            "disk/n2/loss/1/names: kept 0 of 1 []",
            "disk/n2/loss/1/files/f: lost 1000 of 1000 unsynced bytes, 0 sectors torn, length 0 of 1000"
        ]
    );
}
