//! A failed fsync says that some page was not written. It does not say that none was. The kernel also writes whole pages, so a later
//! write to a page carries the cached bytes around it to the disk.

use seedbed_world::draw::Draws;
use seedbed_world::image::{Image, Keep};

#[test]
fn a_sector_that_is_written_and_synced_again_is_durable_as_a_whole() -> std::io::Result<()> {
    let mut image = Image::new();
    image.create("log")?;
    image.sync_dir("")?;
    image.write("log", 0, b"one")?;
    image.fail_sync("log")?;
    image.write("log", 3, b"two")?;
    assert_eq!(image.read("log", 0, 6)?, b"onetwo");
    image.sync("log")?;
    image.power_loss(Keep::Nothing, &Draws::new(1), "loss");
    assert_eq!(image.read("log", 0, 6)?, b"onetwo");
    Ok(())
}

#[cfg(madsim)]
#[test]
fn some_pages_of_a_failed_sync_reach_the_disk() {
    use seedbed_world::disk::{Effect, Failure, Op, Rule};
    use seedbed_world::io::disk::{Open, read_whole, write_atomically};

    let survives = |seed: &u64| {
        let run = seedbed_world::run(*seed, async |world| {
            let machine = world.add_machine();
            let disk = machine.disk().mount();
            write_atomically(&*disk, "db", vec![0; 16384].into()).await.unwrap();
            let effect = Effect::Fail(Failure::Io);
            machine.disk().arm(Rule { class: None, ops: vec![Op::Sync], nth: 1, times: 1, effect });
            let file = disk.open("db", Open::Write).await.unwrap();
            file.write_synced(0, vec![1; 16384].into()).await.unwrap_err();
            machine.power_loss();
            read_whole(&*machine.disk().mount(), "db").await.unwrap().contains(&1)
        });
        run.output
    };
    let seeds = (1..=200).filter(survives).count();
    assert!((1..200).contains(&seeds), "a page survives at {seeds} of 200 seeds");
}
