//! Ordered pages, against a scan of all rows.

use super::modes::{build, modes, whole_rows};
use super::*;

/// The rows of all pages.
fn walk(version: &Version, mut scan: Scan, is_descending: bool, limit: Limit) -> Vec<Seen> {
    let mut all = Vec::new();
    loop {
        let page = block_on(version.ordered(&scan, is_descending, 3, limit)).unwrap();
        let rows: Vec<Seen> = page.batches.iter().flat_map(seen).collect();
        assert!(rows.len() == page.rows && page.rows <= limit.rows, "{} rows on a page of {}", rows.len(), limit.rows);
        let bytes: usize = page.batches.iter().map(Rows::bytes).sum();
        assert!(bytes <= limit.bytes || page.rows == 1, "{bytes} bytes on a page of {}", limit.bytes);
        all.extend(rows);

        let Some(next) = page.next else { return all };
        let goes_on = |after: &Position| if is_descending { next < *after } else { next > *after };
        assert!(scan.after.as_ref().is_none_or(goes_on), "{next:?} follows {:?}", scan.after);
        scan.after = Some(next);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::testing::cases(192), ..ProptestConfig::default() })]

    #[test]
    fn pages_in_both_directions_have_the_rows_of_a_scan(
        (mode, appends_after, steps) in modes(),
        predicates in prop::collection::vec(predicate(), 0..3),
        (rows, bytes, taken) in (1..6_usize, 0..300_usize, 1..30_usize),
    ) {
        let (version, _, last) = build(&disk(), mode, appends_after, &steps);
        for upto in version.readable().0..=last.0 {
            // Every other sequence is read without conditions.
            let predicates = if upto % 2 == 0 { predicates.clone() } else { Vec::new() };
            let scan = Scan { predicates, ..whole_rows(&version, Sequence(upto)) };
            let mut expected = collect(version.scan(&scan, 3).unwrap());
            for is_descending in [false, true] {
                let found = walk(&version, scan.clone(), is_descending, Limit { rows, bytes, taken });
                prop_assert_eq!(&found, &expected, "descending: {}, {:?}", is_descending, scan);
                expected.reverse();
            }
        }
    }
}

#[test]
fn a_few_rows_examine_few_versions_of_a_file_and_a_bulk_write() {
    let disk = disk();
    let version = Version::new(flushed(None, Sequence(0)), [], Sequence(0), 1);
    let rows = |parity: i64| Vec::from_iter((0..10_000).map(|n| put("a", 2 * n + parity, n)));
    write(&version.mutable, &rows(0), Sequence(1));
    let version = version.with_frozen();
    let options = Options { scan_batch_rows: 100, sst_row_group_rows: 1_000, ..Options::default() };
    let sst = open(&disk, &flush(&disk, 1, &version.frozen, &options).unwrap());
    let version = version.with_flushed(&version.frozen, [sst], flushed(None, Sequence(10_000))).unwrap();
    write(&version.mutable, &rows(1), Sequence(10_001));

    let times = |batches: &[Rows]| Vec::from_iter(batches.iter().flat_map(|rows| &rows.keys).filter_map(Key::time));
    let limit = Limit { rows: 3, bytes: 1 << 20, taken: 100_000 };
    for (is_descending, expected) in [(false, [0, 1, 2]), (true, [19_999, 19_998, 19_997])] {
        let page = block_on(version.ordered(&all_columns(20_000), is_descending, 100, limit)).unwrap();
        assert_eq!(times(&page.batches), expected);
        assert!(page.taken <= 210, "{} versions were examined", page.taken);
    }

    let on = |column: &str, condition| Predicate { column: column.to_string(), condition };
    let listed = Condition::In([19_000, 51, 7_150].map(Value::Timestamp).to_vec());
    let predicates = vec![on("host", Condition::Eq(Value::String("a".into()))), on("ts", listed)];
    let scan = Scan { predicates, ..all_columns(20_000) };
    let page = block_on(version.scan(&scan, 100).unwrap().page(Limit { rows: 9, ..limit })).unwrap();
    assert_eq!(times(&page.batches), [51, 7_150, 19_000]);
    assert!(page.taken <= 410, "{} versions were examined", page.taken);
}
