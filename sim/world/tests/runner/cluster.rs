//! Worlds and clusters under the runner.

use std::collections::HashSet;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use seedbed_world::Io;
use seedbed_world::cluster::{Cluster, Fault};
use seedbed_world::io::disk::write_atomically;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

use crate::{assert_has, report, seeds};

const MS: Duration = Duration::from_millis(1);

/// Saves a file and writes to the other of two machines, forever.
async fn chatter(number: u64, io: Io) {
    let _listener = io.net.listen(&format!("n{number}:7000")).await.unwrap();
    loop {
        sleep(10 * MS).await;
        let Ok(mut peer) = io.net.connect(&format!("n{}:7000", 3 - number)).await else { continue };
        while peer.write_all(b"hello").await.is_ok() {
            write_atomically(&*io.disk, "state", "saved".into()).await.unwrap();
            sleep(20 * MS).await;
        }
    }
}

#[test]
fn each_fault_takes_effect() {
    use Fault::*;
    let faults = [
        Crash(1),
        PowerLoss(1),
        PowerLossInSync(1),
        Blackout,
        StallDisk(1),
        Isolate(1),
        Split(2),
        Partition(1, 2),
        Clog(1, 2),
        Cut(1, 2),
    ];
    let passed = seeds(1).try_run(|case| {
        for fault in faults {
            case.world(async |world| {
                let cluster = Cluster::start(case, &world, 2, chatter);
                sleep(50 * MS).await;
                cluster.inject(fault, 50 * MS);
                cluster.calm().await;
                assert!(cluster.is_up(1));
            });
        }
    });
    let passed = passed.unwrap().to_string();
    assert_eq!(passed.matches("1 of 1 took effect").count(), faults.len(), "{passed}");
    assert_has(&passed, &["\n  power loss in sync: 1 of 1"]);
}

#[test]
fn a_machine_starts_once_after_overlapping_outages() {
    static STARTS: AtomicU64 = AtomicU64::new(0);
    seeds(1).allow_vacuous().run(|case| {
        case.world(async |world| {
            let cluster = Cluster::start(case, &world, 1, |_, _| async { _ = STARTS.fetch_add(1, Ordering::Relaxed) });
            sleep(MS).await;
            cluster.inject(Fault::Crash(1), 10 * MS);
            cluster.inject(Fault::PowerLoss(1), 30 * MS);
            for starts in [1, 2] {
                sleep(20 * MS).await;
                assert_eq!(STARTS.load(Ordering::Relaxed), starts);
            }
        });
    });
}

#[test]
fn a_service_that_no_fault_reaches_does_not_pass() {
    let report = report(seeds(2), |case| {
        case.world(async |world| Cluster::start(case, &world, 3, |_, _| async {}).storm(20, 20 * MS, |_| {}).await);
    });
    assert_has(&report, &["vacuous", "a network fault holds", "uses its simulated disks"]);
}

#[test]
fn a_removed_step_keeps_its_time() {
    let report = report(seeds(1), |case| {
        case.world(async |world| {
            let start = Instant::now();
            let request = |_: &_| assert!(start.elapsed() < 40 * MS, "too late");
            let cluster = Cluster::start(case, &world, 1, |_, _| async {});
            cluster.inject(Fault::StallDisk(1), 5 * MS);
            cluster.storm(60, 20 * MS, request).await;
        });
    });
    assert_has(&report, &["seed 1 fails: too late", "shrinking kept 1 of", file!()]);
    assert_has(&report, &[" s  the disk of n1 hangs for 0.005 s"]);
}

#[test]
fn maps_repeat_in_a_world_beside_a_lazy_static() {
    // Creating this set shifts the keys of the thread's later maps.
    static KEYWORDS: LazyLock<HashSet<&str>> = LazyLock::new(|| ["get"].into());
    seeds(1).run(|case| {
        case.world(async |_| {
            assert!(KEYWORDS.contains("get"));
            case.note(format_args!("{:?}", (0..16).collect::<HashSet<u8>>()));
        });
    });
}
