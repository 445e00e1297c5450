//! Rows by their key and rows in the order of their keys, against fjall. Ours are requests to the region's leader, which are
//! answered as of now: what a statement adds to one is in `point_read` too.

use std::hint::black_box;
use std::time::Instant;

use arrow::array::AsArray;
use arrow::datatypes::{DataType, Field, Float64Type, Schema, SchemaRef};
use engine::event::Events;
use engine::protocol::region::ScanRequest;
use engine::protocol::{RegionRequest, Response};
use engine::types::{Condition, NodeId, Predicate, RegionId, Value, decode_batch};

use super::ingest::{BATCH, rows};
use super::pairs::{self, Store};
use super::{Turns, cpu_rate, note, rate};
use crate::one::{NODE, One, WITHIN, one_file};

/// In the table.
const ROWS: usize = 200_000;
/// Rows that are read by their keys in a turn of ours.
const KEYS: usize = 1_000;
/// The same of fjall, which needs more of them for a time that can be measured.
const MORE_KEYS: usize = 20 * KEYS;

pub fn point() {
    let both = Both::load();
    note(format_args!("{ROWS} rows in one file; each read is of one random row; rates are per CPU second"));
    let (mut ids, mut more_ids, mut other_ids) = (Ids(1), Ids(2), Ids(3));
    let mut theirs = || {
        cpu_rate(MORE_KEYS, || {
            for _ in 0..MORE_KEYS {
                let id = more_ids.draw();
                assert_eq!(both.store.get(id), Some(value(id)));
            }
        })
    };
    let mut request = || {
        cpu_rate(KEYS, || {
            for _ in 0..KEYS {
                let id = ids.draw();
                let only = Predicate { column: "id".into(), condition: Condition::Eq(Value::Int(id)) };
                assert_eq!(both.scan(vec![only], 1), (1, value(id)));
            }
        })
    };
    Turns::of(&mut request, &mut theirs).print("rows", "request for a row", "fjall: get", None);
    let mut select = || {
        cpu_rate(KEYS, || {
            for _ in 0..KEYS {
                let id = other_ids.draw();
                let found = both.one.sql(&format!("SELECT value FROM t WHERE id = {id}"));
                assert_eq!(found[0].column(0).as_primitive::<Float64Type>().value(0), value(id));
            }
        })
    };
    Turns::of(&mut select, theirs).print("rows", "SELECT of a row", "fjall: get", None);
    Turns::of(&mut select, &mut request).print("rows", "SELECT of a row", "request for a row", Some(0.5));
    note("the same in wall time");
    Turns::of(|| in_wall_time(&mut select), || in_wall_time(&mut request)).print(
        "rows",
        "SELECT of a row",
        "request for a row",
        Some(0.5),
    );
}

/// The rate of a turn of [`KEYS`] reads.
fn in_wall_time(turn: impl FnOnce() -> f64) -> f64 {
    let begun = Instant::now();
    turn();
    rate(KEYS, begun.elapsed())
}

pub fn ordered() {
    let both = Both::load();
    for most in [ROWS, 1_000] {
        note(format_args!(
            "{ROWS} rows in one file; {most} of them in the order of their keys, a column summed up; per CPU second"
        ));
        let (mut ids, mut more_ids) = (Ids(1), Ids(1));
        let scans = (ROWS / most).min(20);
        let first = |ids: &mut Ids| if most == ROWS { 0 } else { ids.draw().min((ROWS - most) as i64) };
        let ours = || {
            cpu_rate(scans * most, || {
                for _ in 0..scans {
                    let first = first(&mut ids);
                    let from = Predicate { column: "id".into(), condition: Condition::GtEq(Value::Int(first)) };
                    let (read, sum) = both.scan(vec![from], most);
                    assert_eq!(read, most);
                    black_box(sum);
                }
            })
        };
        let theirs = || {
            cpu_rate(scans * most, || {
                for _ in 0..scans {
                    let (read, sum) = both.store.sum(first(&mut more_ids), most);
                    assert_eq!(read, most);
                    black_box(sum);
                }
            })
        };
        Turns::of(ours, theirs).print("rows", "pages of the region", "fjall: range", None);
    }
}

/// The same rows here and there, out of memory and in files.
struct Both {
    // (It ends before its folder goes.)
    store: Store,
    one: One,
    region: RegionId,
    schema_version: u64,
    /// What is read.
    columns: SchemaRef,
}

impl Both {
    fn load() -> Both {
        let one = One::start(one_file(), Events::of(NODE));
        one.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, name STRING, value DOUBLE) WITH (regions = 1)");
        let store = Store::create(&one.folder().join("fjall"));
        for first in (0..ROWS).step_by(BATCH) {
            let batch = rows(first);
            one.load("t", &batch);
            store.write(pairs::of(&batch));
        }
        one.sql("ADMIN FLUSH TABLE t");
        assert_eq!(one.files().len(), 1);
        store.settle();
        let table = one.table("t");
        let columns = Schema::new(vec![Field::new("value", DataType::Float64, true)]);
        let (region, schema_version) = (table.regions[0].id, table.schema.version);
        Both { store, one, region, schema_version, columns: columns.into() }
    }

    /// Page by page the first `most` rows for which the predicates hold; how many, and the sum of their column `value`.
    fn scan(&self, predicates: Vec<Predicate>, most: usize) -> (usize, f64) {
        let mut scan = ScanRequest {
            schema_version: self.schema_version,
            columns: vec!["value".into()],
            predicates,
            ..ScanRequest::default()
        };
        let (mut read, mut sum) = (0, 0.0);
        self.one.wait(async {
            while read < most {
                scan.page_rows = (most - read) as u64;
                let request = RegionRequest::Scan { scan: scan.clone() }.to(self.region);
                let answer = self.one.node.handle(NodeId(0), request, WITHIN).await.unwrap();
                let Response::Scan(page) = answer else { panic!("another answer than to the request: {answer:?}") };
                for batch in &page.batches {
                    let values = decode_batch(batch, &self.columns).unwrap();
                    let values = values.column(0).as_primitive::<Float64Type>().values();
                    let values = &values[..values.len().min(most - read)];
                    read += values.len();
                    sum += values.iter().sum::<f64>();
                }
                scan.upto = Some(page.sequence);
                scan.after = page.next;
                if scan.after.is_none() {
                    break;
                }
            }
        });
        (read, sum)
    }
}

/// What the row with this id has in `value`, as [`rows`] makes it.
fn value(id: i64) -> f64 {
    id as f64 / 3.0
}

/// Ids of the table in an order that nothing can foresee, and which is always the same.
struct Ids(u64);

impl Ids {
    /// The next one (Steele and others: splitmix64).
    fn draw(&mut self) -> i64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut drawn = self.0;
        drawn = (drawn ^ (drawn >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        drawn = (drawn ^ (drawn >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((drawn ^ (drawn >> 31)) % ROWS as u64) as i64
    }
}
