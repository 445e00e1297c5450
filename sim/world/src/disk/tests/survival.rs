//! Tests of what survives a crash or a power loss.

use super::*;

#[tokio::test]
async fn a_crash_keeps_the_page_cache_and_a_power_loss_what_was_synced() {
    let disk = instant(1);
    let file = durable(&*disk.mount(), "f", b"synced").await;
    write(&*file, 6, b" and not").await;
    assert_eq!(disk.unsynced(), (8, 0));
    disk.crash();
    assert_eq!(read(&disk, "f").await, b"synced and not");
    let loss = disk.power_loss_keeping(Keep::Nothing);
    assert_eq!(loss, Loss { bytes: 8, sectors_torn: 0, entries: 0 });
    assert_eq!(read(&disk, "f").await, b"synced");
    assert_eq!(disk.effects().bytes_lost, 8);
    assert_eq!(disk.unsynced(), (0, 0));
}

#[tokio::test]
async fn a_power_loss_may_keep_everything() {
    let disk = instant(1);
    let mounted = disk.mount();
    let file = mounted.open("f", Open::Create).await.unwrap();
    write(&*file, 700, &[1; 600]).await;
    file.set_len(900).await.unwrap();
    file.set_len(2000).await.unwrap();
    mounted.create_dir("a/b").await.unwrap();
    mounted.rename("f", "a/b/g").await.unwrap();
    let before = read(&disk, "a/b/g").await;
    assert_eq!(disk.power_loss_keeping(Keep::Everything), Loss::default());
    assert_eq!(read(&disk, "a/b/g").await, before);
    assert_eq!(names(&disk), ["a/b/g"]);
}

#[tokio::test]
async fn any_subset_of_writes_may_survive() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", &[0; 3 * SECTOR]).await;
        for at in 0..3 {
            write(&*file, at * SECTOR as u64, &[1; SECTOR]).await;
        }
        let loss = disk.power_loss();
        let content = read(&disk, "f").await;
        let kept: Vec<bool> = content.chunks(SECTOR).map(|sector| sector[0] == 1).collect();
        assert_eq!(loss.bytes as usize, kept.iter().filter(|kept| !**kept).count() * SECTOR);
        seen.insert(kept);
    }
    assert_eq!(seen.len(), 8, "{seen:?}");
}

#[tokio::test]
async fn a_write_is_torn_at_sectors() {
    let (mut torn, mut prefixes, mut holes) = (0, 0, 0);
    for seed in 0..200 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", &[0; 8 * SECTOR]).await;
        // It starts and ends inside of sectors.
        write(&*file, 100, &[1; 7 * SECTOR]).await;
        let loss = disk.power_loss();
        let content = read(&disk, "f").await;
        let kept: Vec<bool> = (0..8).map(|sector| content[(sector * SECTOR).max(100)] == 1).collect();
        for (sector, kept) in kept.iter().enumerate() {
            let written = (sector * SECTOR).max(100)..((sector + 1) * SECTOR).min(100 + 7 * SECTOR);
            assert!(
                content[written].iter().all(|byte| *byte == u8::from(*kept)),
                "sector {sector} is one or the other"
            );
        }
        let count = kept.iter().filter(|kept| **kept).count();
        if count > 0 && count < 8 {
            torn += 1;
            let is_prefix = kept.iter().take_while(|kept| **kept).count() == count;
            if is_prefix {
                prefixes += 1
            } else {
                holes += 1
            }
            assert_eq!(loss.sectors_torn as usize, 8 - count);
            assert_eq!(disk.effects().sectors_torn, loss.sectors_torn);
        } else {
            assert_eq!(loss.sectors_torn, 0);
        }
    }
    assert!(prefixes > 10 && holes > 10 && torn < 150, "{prefixes} cut, {holes} with holes, {torn} torn");
}

#[tokio::test]
async fn a_sector_sees_its_writes_in_their_order() {
    let mut lengths = BTreeSet::new();
    for seed in 0..200 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", &[0; SECTOR]).await;
        for at in 0..10 {
            write(&*file, at * 20, &[at as u8 + 1; 20]).await;
        }
        disk.power_loss();
        let content = read(&disk, "f").await;
        let kept = content.chunks(20).take_while(|piece| piece[0] != 0).count();
        assert!(
            content[kept * 20..].iter().all(|byte| *byte == 0),
            "a later write without an earlier one: {content:?}"
        );
        lengths.insert(kept);
    }
    assert!(lengths.len() > 5, "{lengths:?}");
}

#[tokio::test]
async fn length_and_data_survive_apart() {
    let (mut zeros, mut short, mut whole) = (0, 0, 0);
    for seed in 0..200 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", b"old").await;
        write(&*file, 2 * SECTOR as u64, &[1; SECTOR]).await;
        disk.power_loss();
        match &read(&disk, "f").await[..] {
            b"old" => short += 1,
            content if content.len() == 3 * SECTOR && content[2 * SECTOR..] == [1; SECTOR] => whole += 1,
            content if content.len() == 3 * SECTOR && content[3..].iter().all(|byte| *byte == 0) => zeros += 1,
            content => panic!("{content:?}"),
        }
    }
    assert!(zeros > 10 && short > 10 && whole > 10, "{zeros} zeros, {short} short, {whole} whole");
}

#[tokio::test]
async fn of_several_appends_a_power_loss_keeps_any_length_and_may_leave_holes_below_it() {
    let (mut lengths, mut holes) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..300 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", b"").await;
        for at in 0..3 {
            write(&*file, at * SECTOR as u64, &[1; SECTOR]).await;
        }
        disk.power_loss();
        let content = read(&disk, "f").await;
        let kept: Vec<bool> = content.chunks(SECTOR).map(|sector| sector[0] == 1).collect();
        lengths.insert(content.len() / SECTOR);
        if kept.windows(2).any(|pair| pair == [false, true]) {
            holes.insert(kept.len());
        }
    }
    assert_eq!(lengths.len(), 4, "{lengths:?}");
    assert_eq!(holes.len(), 2, "{holes:?}");
}

#[tokio::test]
async fn a_cut_survives_with_what_was_written_over_it_or_not() {
    let mut seen = BTreeSet::new();
    for seed in 0..300 {
        let disk = instant(seed);
        let file = durable(&*disk.mount(), "f", &[1; 1000]).await;
        file.set_len(0).await.unwrap();
        write(&*file, 0, &[2; 100]).await;
        disk.power_loss();
        let content = read(&disk, "f").await;
        let what = match content.len() {
            1000 => {
                assert!(content.iter().all(|byte| *byte == 1), "the cut was undone, what came after it must be too");
                "as before"
            }
            100 if content == [2; 100] => "after",
            100 => {
                assert_eq!(content, [0; 100]);
                "length only"
            }
            0 => "cut only",
            len => panic!("length {len}"),
        };
        seen.insert(what);
    }
    assert_eq!(seen.len(), 4, "{seen:?}");
}

#[tokio::test]
async fn a_new_name_is_durable_after_the_sync_of_its_folder_and_no_other() {
    let disk = instant(1);
    let mounted = disk.mount();
    mounted.create_dir("a").await.unwrap();
    mounted.create_dir("b").await.unwrap();
    mounted.sync_dir("").await.unwrap();
    for path in ["a/f", "b/f"] {
        let file = mounted.open(path, Open::Create).await.unwrap();
        write(&*file, 0, b"content").await;
        file.sync().await.unwrap();
    }
    mounted.sync_dir("a").await.unwrap();
    let loss = disk.power_loss_keeping(Keep::Nothing);
    assert_eq!((loss.entries, disk.effects().entries_lost), (1, 1));
    assert_eq!(names(&disk), ["a/f"], "syncing a file does not make its name durable");
    assert_eq!(read(&disk, "a/f").await, b"content");
}

#[tokio::test]
async fn what_is_in_a_folder_whose_name_was_lost_is_gone() {
    let disk = instant(1);
    let mounted = disk.mount();
    mounted.create_dir("a/b").await.unwrap();
    durable(&*mounted, "a/b/f", b"content").await;
    mounted.sync_dir("a").await.unwrap();
    let image = disk.power_failure_image();
    assert!(names(&image).is_empty(), "the name of a itself is not durable");
    mounted.sync_dir("").await.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    assert_eq!(read(&disk, "a/b/f").await, b"content");
}

#[tokio::test]
async fn a_rename_happened_or_not() {
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        let disk = instant(seed);
        let mounted = disk.mount();
        durable(&*mounted, "new", b"new").await;
        durable(&*mounted, "name", b"old").await;
        mounted.rename("new", "name").await.unwrap();
        disk.power_loss();
        let content = read(&disk, "name").await;
        match (names(&disk).len(), &content[..]) {
            (1, b"new") | (2, b"old") => seen.insert(content),
            other => panic!("{other:?}"),
        };
    }
    assert_eq!(seen.len(), 2);
}

#[tokio::test]
async fn names_survive_with_what_they_build_on() {
    let mut seen = BTreeSet::new();
    for seed in 0..300 {
        let disk = instant(seed);
        let mounted = disk.mount();
        durable(&*mounted, "gone", b"x").await;
        mounted.open("tmp", Open::Create).await.unwrap();
        mounted.rename("tmp", "kept").await.unwrap();
        mounted.remove_file("gone").await.unwrap();
        mounted.open("other", Open::Create).await.unwrap();
        disk.power_loss();
        let names = names(&disk);
        let has = |name: &str| names.iter().any(|found| found == name);
        assert!(!(has("tmp") && has("kept")), "{names:?}");
        seen.insert((has("tmp"), has("kept"), has("gone"), has("other")));
    }
    assert_eq!(seen.len(), 3 * 2 * 2, "{seen:?}");
}

#[tokio::test]
async fn a_durable_file_keeps_one_of_its_names() {
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        let disk = instant(seed);
        let mounted = disk.mount();
        durable(&*mounted, "name", b"old").await;
        mounted.rename("name", "aside").await.unwrap();
        mounted.open("name", Open::Create).await.unwrap();
        disk.power_loss();
        let names = names(&disk);
        // A new file in place of the old one is there only if the old one was moved before.
        let old = if names.contains(&"aside".to_string()) { "aside" } else { "name" };
        assert_eq!(read(&disk, old).await, b"old", "{names:?}");
        seen.insert(names);
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
}

#[tokio::test]
async fn a_rename_between_folders_is_one_change() {
    let disk = instant(1);
    let mounted = disk.mount();
    mounted.create_dir("a").await.unwrap();
    mounted.create_dir("b").await.unwrap();
    mounted.sync_dir("").await.unwrap();
    mounted.open("a/f", Open::Create).await.unwrap();
    mounted.rename("a/f", "b/f").await.unwrap();
    mounted.sync_dir("b").await.unwrap();
    assert_eq!(names(&disk.power_failure_image()), ["b/f"]);
    mounted.sync_dir("a").await.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    assert_eq!(names(&disk), ["b/f"], "the name it was made under does not come back");
}

#[tokio::test]
async fn a_removed_file_comes_back_unless_the_folder_was_synced() {
    let disk = instant(1);
    durable(&*disk.mount(), "f", b"content").await;
    disk.mount().remove_file("f").await.unwrap();
    assert_eq!(disk.used(), 0, "its room is free at once");
    disk.power_loss_keeping(Keep::Nothing);
    assert_eq!(read(&disk, "f").await, b"content");
    assert_eq!(disk.used(), 7);
    disk.mount().remove_file("f").await.unwrap();
    disk.mount().sync_dir("").await.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    assert!(names(&disk).is_empty());
}

#[tokio::test]
async fn a_sync_covers_what_was_written_before_it_began() {
    let disk = default(1);
    let file = durable(&*disk.mount(), "f", &[0; 2 * SECTOR]).await;
    write(&*file, 0, &[1; SECTOR]).await;
    let during = async {
        sleep(Duration::from_millis(1)).await;
        write(&*file, SECTOR as u64, &[2; SECTOR]).await;
    };
    let (synced, ()) = tokio::join!(file.sync(), during);
    synced.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    let content = read(&disk, "f").await;
    assert_eq!((content[0], content[SECTOR]), (1, 0));
}

#[tokio::test]
async fn a_sync_of_a_folder_covers_what_was_named_before_it_began() {
    let disk = default(1);
    let mounted = disk.mount();
    mounted.open("before", Open::Create).await.unwrap();
    let during = async {
        sleep(Duration::from_millis(1)).await;
        mounted.open("during", Open::Create).await.unwrap();
    };
    let (synced, ()) = tokio::join!(mounted.sync_dir(""), during);
    synced.unwrap();
    disk.power_loss_keeping(Keep::Nothing);
    assert_eq!(names(&disk), ["before"]);
}

#[tokio::test]
async fn random_histories_leave_what_was_written_once() {
    for seed in 0..60 {
        random_history(seed).await;
    }
}

/// Runs random operations and cuts the power. Each byte and the length must have a value that they had since the last
/// sync.
async fn random_history(seed: u64) {
    let plan = Draws::new(seed);
    let disk = instant(seed);
    let file = durable(&*disk.mount(), "f", b"").await;
    let mut now: Vec<u8> = Vec::new();
    // Contents since the last sync, the one at the sync first.
    let mut history = vec![now.clone()];
    for step in 0..40u64 {
        let at = plan.range(format_args!("{step}/at"), 0..3000);
        match plan.range(format_args!("{step}/what"), 0..10) {
            0 => {
                file.sync().await.unwrap();
                history.clear();
            }
            1 | 2 => {
                file.set_len(at).await.unwrap();
                now.resize(at as usize, 0);
            }
            _ => {
                let len = plan.range(format_args!("{step}/len"), 1..1500) as usize;
                write(&*file, at, &vec![step as u8 + 1; len]).await;
                now.resize(now.len().max(at as usize + len), 0);
                now[at as usize..at as usize + len].fill(step as u8 + 1);
            }
        }
        history.push(now.clone());
        assert_eq!(disk.used(), now.len() as u64);
    }
    assert_eq!(read(&disk, "f").await, now);
    assert_eq!(read(&disk.power_failure_image(), "f").await, history[0]);
    let everything = disk.copy();
    everything.power_loss_keeping(Keep::Everything);
    assert_eq!(read(&everything, "f").await, now);
    disk.power_loss();
    let left = read(&disk, "f").await;
    assert!(history.iter().any(|then| then.len() == left.len()), "seed {seed}: no length was ever {}", left.len());
    for (at, byte) in left.iter().enumerate() {
        let was = history.iter().any(|then| then.get(at).copied().unwrap_or(0) == *byte);
        assert!(was, "seed {seed}: byte {at} was never {byte}");
    }
    assert_eq!(disk.used(), left.len() as u64);
}
