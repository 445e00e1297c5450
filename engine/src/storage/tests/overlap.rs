//! Pages that replay the order of overlapping files, against the merge of the same files.

use super::modes::{Step, build, modes, whole_rows};
use super::scan::Plan;
use super::*;
use crate::types::MergeMode;

/// The files of `version`, in one cache as on a node.
fn in_one_cache(disk: &MemoryDisk, version: &Version) -> Version {
    let cache = BlockCache::new(1 << 20);
    let ssts = version.ssts.values().map(|sst| block_on(Sst::open(disk, DIR, sst.meta().clone(), &cache)).unwrap());
    Version::new(version.flushed.clone(), ssts.collect::<Vec<_>>(), version.oldest, 1)
}

fn cells(batches: &[RecordBatch]) -> Vec<Vec<Value>> {
    let row = |batch: &RecordBatch, row| batch.columns().iter().map(|column| Value::of_cell(column, row)).collect();
    batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |at| row(batch, at))).collect()
}

fn paged(version: &Version, scan: &Scan, limit: Limit) -> Vec<Vec<Value>> {
    let (mut found, mut scan) = (Vec::new(), scan.clone());
    loop {
        let page = block_on(version.columns(&scan, ReadOrder::Keys, 1, limit)).unwrap();
        assert!(page.rows <= limit.rows && cells(&page.batches).len() == page.rows);
        found.extend(cells(&page.batches));
        assert!(page.next.is_none() || page.next > scan.after, "the next page makes no progress");
        scan.after = page.next;
        if scan.after.is_none() {
            return found;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::testing::cases(256)))]

    #[test]
    fn a_replayed_page_has_the_rows_of_the_merge(
        (mode, appends_after, steps) in modes(),
        predicates in prop::collection::vec(predicate(), 0..2),
        columns in subsequence(vec!["v", "ts", "host", "s"], 0..=4),
        rows in 4..20_usize,
        bytes in prop_oneof![Just(1_000), Just(usize::MAX)],
    ) {
        let disk = disk();
        // Mostly files that nothing hides, because only those are replayed.
        let is_kept = |(at, step): &(usize, Step)| *at == 7 || matches!(step, Step::Write(_) | Step::Flush);
        let steps: Vec<Step> = steps.into_iter().enumerate().filter(is_kept).map(|(_, step)| step).chain([Step::Flush]).collect();
        let (version, _, last) = build(&disk, mode, appends_after, &steps);
        let version = in_one_cache(&disk, &version);
        let columns: Vec<String> = columns.into_iter().map(String::from).collect();
        for upto in [last, last, Sequence(last.0 / 2).max(version.readable())] {
            let scan = Scan { columns: columns.clone(), predicates: predicates.clone(), upto, ..Scan::default() };
            let merged: Vec<Vec<Value>> = collect(version.scan(&scan, 2).unwrap()).into_iter().map(|(.., cells)| cells).collect();
            prop_assert_eq!(paged(&version, &scan, Limit { rows, bytes, taken: rows }), merged, "at {}", upto);
        }
    }
}

#[test]
fn a_second_read_of_overlapping_files_reads_no_keys() {
    let disk = disk();
    let write = |first: usize| {
        Step::Write((first..12).step_by(2).map(|at| (at, Some((Value::Int(at as i64), Value::Null)))).collect())
    };
    let steps = [write(0), Step::Flush, write(1), Step::Flush, Step::Write(vec![(3, None)]), Step::Flush];
    let (version, _, last) = build(&disk, MergeMode::LastRow, Sequence(0), &steps);
    let version = in_one_cache(&disk, &version);
    let scan = Scan { columns: Vec::new(), ..whole_rows(&version, last) };
    let limit = Limit { rows: 100, bytes: usize::MAX, taken: 100 };
    assert_eq!(paged(&version, &scan, limit).len(), 11);
    // A count needs no column, so it now succeeds whatever the files hold.
    for sst in version.ssts.values() {
        let file = block_on(disk.open(&sst::path(DIR, sst.meta().id), crate::disk::Open::Write)).unwrap();
        block_on(file.write_at(0, vec![0; sst.meta().bytes as usize].into())).unwrap();
    }
    assert_eq!(paged(&version, &scan, limit).len(), 11);
    let plan = Plan::new(&Scan { columns: vec!["v".into()], ..scan }, &version.rules, 1).unwrap();
    assert!(block_on(Merge::new(plan, [], version.ssts.values().cloned()).next()).is_err(), "the files are damaged");
}
