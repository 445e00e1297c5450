//! Lookups, against a scan of all rows.

use super::modes::{Step, build, modes, whole_rows};
use super::*;
use crate::storage::rows::less_than;
use crate::types::MergeMode;

proptest! {
    #[test]
    fn a_bulk_lookup_finds_the_rows_of_its_keys(
        (mode, appends_after, steps) in modes(),
        numbers in subsequence((0..HOSTS.len() * TIMES as usize).collect::<Vec<_>>(), 0..=8),
        batch_rows in 1..6_usize,
    ) {
        let (version, _, last) = build(&disk(), mode, appends_after, &steps);
        let keys: Arc<[Key]> = numbers.into_iter().map(key_of).collect();
        let all = whole_rows(&version, last);
        let mut expected = collect(version.scan(&all, 2).unwrap());
        expected.retain(|(key, ..)| keys.contains(key));
        let found = version.scan_uncached(&Scan { only: Some(keys), ..all }, batch_rows).unwrap();
        prop_assert_eq!(collect(found), expected);
    }
}

#[test]
fn a_galloping_search_counts_the_lesser_keys() {
    let keys: Vec<Key> = (0..20_u8).map(|at| Key(vec![1 + at / 2 * 2].into())).collect();
    for (len, byte) in (0..=keys.len()).flat_map(|len| (0..22).map(move |byte| (len, byte))) {
        let expected = keys[..len].iter().filter(|key| key.0[0] < byte).count();
        assert_eq!(less_than(&keys[..len], &[byte]), expected, "{byte} among {len} keys");
    }
}

#[test]
fn a_read_finds_both_ends_of_bulk_writes() {
    let key = |time| {
        encode_key(&key_cells_of("a", time), &[ColumnType::String, ColumnType::Timestamp(TimeUnit::Millisecond)])
    };
    let row = |time| (Op::Put, vec![Value::Null, Value::Timestamp(time), Value::String("a".into()), Value::Null]);
    let written = || {
        let memtable = Arc::new(Memtable::new(schema()));
        for (times, first) in [(5_000..10_000, 1), (0..5_000, 5_001)] {
            write(&memtable, &times.rev().map(row).collect::<Vec<_>>(), Sequence(first));
        }
        assert_eq!(memtable.rows(), 10_000);
        memtable
    };

    // Each read is the first of its memtable.
    assert_eq!(written().keys(), Some((key(0), key(9_999))));
    for (time, sequence) in [(0, 10_000), (9_999, 1)] {
        assert_eq!(written().newest(&[key(time)], Sequence(u64::MAX)), [Some((Sequence(sequence), Op::Put))]);
    }
    let all = collect(Merge::all_versions(&rules(&schema()), [written()], [], 1_000));
    assert!(all.into_iter().map(|(key, ..)| key).eq((0..10_000).map(key)));
}

#[test]
fn a_read_passes_the_old_versions_of_a_hot_row_by() {
    for mode in [MergeMode::LastRow, MergeMode::LastNonNull] {
        // The hot row lies between two others. Its version `n` has the sequence and the value `n`.
        let version = |number, value| (number, Some((Value::Int(value), Value::String("x".into()))));
        let writes = (1..=2_000).map(|n| version(4, n)).chain([version(3, 0), version(5, 0)]).collect();
        let (written, flushed) = (Step::Write(writes), Step::Flush);

        let mut cases = vec![vec![written.clone()]];
        cases.extend((mode == MergeMode::LastRow).then(|| vec![written, flushed]));
        for steps in cases {
            let (version, _, last) = build(&disk(), mode, Sequence(0), &steps);
            for upto in [last, Sequence(1_234), Sequence(1)] {
                let mut merge = version.scan(&whole_rows(&version, upto), 8_192).unwrap();
                let mut found = Vec::new();
                while let Some(rows) = block_on(merge.next()).unwrap() {
                    found.extend(rows.sequences);
                }
                let expected = if upto == last { vec![2_001, 2_000, 2_002] } else { vec![upto.0] };
                assert_eq!(found, Vec::from_iter(expected.into_iter().map(Sequence)), "{mode:?} at {upto}");
                assert!(merge.taken() < 600, "{mode:?} at {upto}: {} versions were examined", merge.taken());
            }
        }
    }
}
