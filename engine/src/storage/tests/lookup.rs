//! Bulk lookups, against a scan of all rows.

use super::modes::{build, modes, whole_rows};
use super::*;
use crate::storage::rows::less_than;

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
        assert_eq!(written().newest(&key(time), Sequence(u64::MAX)), Some((Sequence(sequence), Op::Put)));
    }
    let all = collect(Merge::all_versions(&rules(&schema()), [written()], [], 1_000));
    assert!(all.into_iter().map(|(key, ..)| key).eq((0..10_000).map(key)));
}
