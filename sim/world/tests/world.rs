//! The crate as an outside user sees it, with file classes and frames of the user's own.
#![cfg(madsim)]

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, panic};

use seedbed_world::disk::{DiskOptions, Effect, Failure, FileClass, Keep, Op, Rule, SimDisk};
use seedbed_world::io::disk::{Open, read_whole};
use seedbed_world::net::{FrameFate, Framing, Header};
use seedbed_world::{Io, RunOptions, World, run};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Echoes each connection in a task of its own.
async fn echo(io: Io) {
    let mut listener = io.net.listen("n1:7").await.unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(stream);
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        });
    }
}

async fn ask(io: Io, request: &'static [u8]) -> Result<Vec<u8>, ErrorKind> {
    let exchange = async {
        let mut stream = io.net.connect("n1:7").await?;
        stream.write_all(request).await?;
        let mut reply = vec![0; request.len()];
        stream.read_exact(&mut reply).await.map(|_| reply)
    };
    timeout(SECOND, exchange).await.map_err(|_| ErrorKind::TimedOut)?.map_err(|err| err.kind())
}

#[test]
fn peers_see_a_start_a_crash_and_a_power_loss() {
    let scenario = async |world: World| {
        let (server, client) = (world.add_machine(), world.add_machine());
        let ping = async || client.start(|io| ask(io, b"ping")).await.unwrap();
        assert_eq!(ping().await, Err(ErrorKind::ConnectionRefused));
        let process = server.start(echo);
        assert_eq!(ping().await.unwrap(), b"ping");
        server.crash();
        assert!(process.await.unwrap_err().is_cancelled());
        assert_eq!(ping().await, Err(ErrorKind::ConnectionRefused));
        server.power_loss();
        assert_eq!(ping().await, Err(ErrorKind::TimedOut));
        server.start(echo);
        assert_eq!(ping().await.unwrap(), b"ping");
    };
    assert_eq!(run(1, scenario), run(1, scenario));
    assert_ne!(run(1, scenario).fingerprint, run(2, scenario).fingerprint);
}

#[test]
fn a_second_start_ends_the_tasks_of_the_first_process() {
    run(1, async |world| {
        let machine = world.add_machine();
        let spawn = async |_| Some(tokio::spawn(sleep(SECOND)));
        let background = machine.start(spawn).await.unwrap().unwrap();
        machine.start(async |_| ());
        assert!(background.await.unwrap_err().is_cancelled());
        assert_eq!(machine.disk().incarnation(), 1);
    });
}

#[test]
fn a_panic_or_an_endless_run_names_the_seed() {
    let message = |test: fn()| *panic::catch_unwind(test).unwrap_err().downcast::<String>().unwrap();
    let in_a_process = message(|| {
        run(7, async |world| world.add_machine().start(async |_| assert_eq!(1 + 1, 3)).await.unwrap());
    });
    assert!(in_a_process.starts_with("seed 7 panicked: assertion"), "{in_a_process}");
    let endless = message(|| {
        run(8, async |_| sleep(7200 * SECOND).await);
    });
    assert!(endless.starts_with("seed 8 panicked: time limit exceeded"), "{endless}");
    let after_a_loss = message(|| {
        run(9, async |world| {
            let machine = world.add_machine();
            machine.disk().mount().create_dir("logs").await.unwrap();
            machine.power_loss();
            panic!("the logs are gone");
        });
    });
    assert!(after_a_loss.contains("gone\n  disk/n1/loss/1/names: kept"), "{after_a_loss}");
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Wal,
    Data,
}

impl FileClass for Class {
    fn of(path: &str) -> Class {
        if path.ends_with(".wal") { Class::Wal } else { Class::Data }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A frame is its total length, a tag and a body.
#[derive(Clone, Copy, Debug)]
struct Tagged;

impl Framing for Tagged {
    type Kind = u8;
    const HEADER_BYTES: usize = 2;

    fn parse(header: &[u8]) -> Option<Header<u8>> {
        Some(Header { kind: Some(header[1]), id: 0, answer: false, len: header[0].into() })
    }
}

#[test]
fn faults_are_aimed_at_the_users_file_classes() {
    World::<Class>::run(1, RunOptions::default(), async |world| {
        let machine = world.add_machine();
        let effect = Effect::Fail(Failure::Io);
        machine.disk().arm(Rule { class: Some(Class::Wal), ops: vec![Op::Sync], nth: 1, times: 1, effect });
        let synced = machine.start(async |io| {
            let sync = async |path| io.disk.open(path, Open::Create).await.unwrap().sync().await.is_ok();
            (sync("1.db").await, sync("1.wal").await)
        });
        assert_eq!(synced.await.unwrap(), (true, false));
    });
}

#[test]
fn faults_are_aimed_at_the_users_frames() {
    World::<Class, Tagged>::run(1, RunOptions::default(), async |world| {
        let (server, client) = (world.add_machine(), world.add_machine());
        server.start(echo);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (record, from) = (seen.clone(), client.id());
        world.net().on_frame(Some(Arc::new(move |frame| {
            if frame.from == from {
                record.lock().unwrap().push((frame.kind, frame.sent));
            }
            if frame.kind == b'x' { FrameFate::Cut } else { FrameFate::Tell }
        })));
        let send = async |request| client.start(move |io| ask(io, request)).await.unwrap();
        assert_eq!(send(b"\x04a..\x02b").await.unwrap(), b"\x04a..\x02b");
        assert_eq!(send(b"\x03x.").await, Err(ErrorKind::ConnectionReset));
        assert_eq!(send(b"\x00x.").await.unwrap(), b"\x00x.", "a length below that of the header is not a frame");
        assert_eq!(*seen.lock().unwrap(), [(b'a', false), (b'a', true), (b'b', false), (b'b', true), (b'x', false)]);
    });
}

#[test]
fn an_image_moves_out_of_a_simulation_and_into_another() {
    let write = async |world: World| {
        let disk = world.add_machine().disk().clone();
        let mounted = disk.mount();
        let file = mounted.open("f", Open::Create).await.unwrap();
        mounted.sync_dir("").await.unwrap();
        file.write_synced(0, "synced".into()).await.unwrap();
        file.write_at(0, "cached".into()).await.unwrap();
        disk.image()
    };
    let image = run(1, write).output;
    assert_eq!(image.read("f", 0, 6).unwrap(), b"cached");
    run(2, async |world| {
        let disk: SimDisk = SimDisk::from_image(image, 1, world.draws().clone(), None, DiskOptions::default());
        disk.power_loss_keeping(Keep::Nothing);
        assert_eq!(read_whole(&*disk.mount(), "f").await.unwrap(), "synced");
    });
}
