//! MIN and MAX over chunks, and deltas of several pages.

use super::*;

/// Row `k` of one group. The values are scattered, and each occurs up to twice.
fn scattered(sign: i8, k: i64) -> Change {
    change(sign, &format!("k={k} g=a i={}", value(k)))
}

fn value(k: i64) -> i64 {
    k * 7_919 % 1_201
}

/// A view of 2,000 rows, filled by five deltas.
fn filled() -> (View, Store) {
    let view = view("group").current();
    let mut store = view.store_of(true).unwrap();
    let changes: Vec<Change> = (0..2_000).map(|k| scattered(1, k)).collect();
    changes.chunks(400).for_each(|changes| view.absorb(&mut store, changes).unwrap());
    store.is_filling = false;
    (view, store)
}

#[test]
fn a_fill_writes_a_row_for_many_values_and_the_shown_rows_come_first() {
    let (view, store) = filled();
    let parts: Vec<u64> = store.rows.values().map(|row| view.part(row)).collect();
    assert_eq!(parts, [&[0, 1][..], &[2; 20], &[3; 20]].concat());
}

#[test]
fn min_and_max_follow_retractions_in_any_order_and_nothing_stays_behind() {
    let orders: [fn(&i64) -> i64; 4] = [|k| *k, |k| value(*k), |k| -value(*k), |k| (value(*k) - 600).abs()];
    for (order, step) in orders.into_iter().zip([97, 23, 300, 150]) {
        let (view, mut store) = filled();
        let mut left: Vec<i64> = (0..2_000).collect();
        left.sort_by_key(order);
        while !left.is_empty() {
            let gone: Vec<Change> = left.drain(..step.min(left.len())).map(|k| scattered(-1, k)).collect();
            let before = store.rows.len();
            view.absorb(&mut store, &gone).unwrap();
            assert!(before.abs_diff(store.rows.len()) <= 6 * step + 1_500, "one delta does the work of many");
            let values = || left.iter().map(|k| value(*k));
            let expected = values().min().zip(values().max()).map(|(min, max)| vec![Value::Int(min), Value::Int(max)]);
            assert_eq!(view.shown(&store).into_values().next().map(|row| row[5..].to_vec()), expected);
        }
        assert_eq!(store.rows.len(), 0);
    }
}

#[test]
fn a_value_that_no_chunk_has_fails_the_view_when_the_chunks_are_unpacked() {
    let (view, mut store) = filled();
    view.absorb(&mut store, &[change(-1, "k=0 g=a i=5000")]).unwrap();
    let others: Vec<Change> = (1..1_500).map(|k| scattered(-1, k)).collect();
    let failure = view.absorb(&mut store, &others).unwrap_err();
    assert_eq!(failure.message, "more rows go from group ('a') than it has");
}

#[test]
fn combined_pages_give_the_delta_of_one_page() {
    let text =
        |k: i64| format!("k={k} g={} i={} d={}.25 f={}e{}", "ab".repeat(k as usize % 11), k % 7, k % 5, k % 3, k % 40);
    let changes: Vec<Change> = (0..200).map(|k| change(if k % 9 == 0 { -1 } else { 1 }, &text(k))).collect();
    for name in ["group", "floats", "decimals", "distinct", "booleans", "global", "hidden_group"] {
        let view = view(name);
        let mut combiner = view.program.leg(0).combiner().unwrap();
        for page in changes.chunks(13) {
            let rows: Vec<&[Value]> = page.iter().map(|change| &change.row[..]).collect();
            let signs: Int8Array = page.iter().map(|change| Some(change.sign)).collect();
            combiner.add(&batch(&rows, view.program.leg(0).columns()), &signs, None).unwrap();
        }
        assert_eq!(combiner.finish().rows, view.delta(0, &changes).unwrap().rows, "{name}");
    }
}
