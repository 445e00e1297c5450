use std::sync::Arc;

use futures::executor::block_on;

use super::*;
use crate::disk::Disk;
use crate::disk::memory::{Fault, MemoryDisk};
use crate::options::Options;
use crate::storage::memtable::Memtable;
use crate::storage::merge::Merge;
use crate::storage::scan::Scan;
use crate::storage::tests::{
    DIR, Seen, behind, collect, column, disk, flush, open, options, rules, schema, write as put,
};
use crate::types::{ColumnType, Condition, Op, Predicate, TimeUnit, Value, encode_key};

#[test]
fn only_files_that_nobody_names_are_orphans() {
    let names = ["0000000001.parquet", "0000000002.parquet", "0000000003.parquet", "1.parquet", "notes.txt"];
    let names: Vec<String> = names.iter().map(|name| (*name).to_string()).collect();
    let one = |id| BTreeSet::from([FileId(id)]);
    assert_eq!(orphans(&names, &one(1), &one(3)), ["0000000002.parquet"]);
    assert_eq!(name(FileId(12_345_678_901)), "12345678901.parquet");
    assert_eq!(id_of("12345678901.parquet"), Some(FileId(12_345_678_901)));
}

/// Two values of each type, the extremes where that is easy to get wrong.
fn samples() -> Vec<(ColumnType, Value, Value)> {
    let text = |s: &str| Value::String(s.to_string());
    vec![
        (ColumnType::Boolean, Value::Boolean(false), Value::Boolean(true)),
        (ColumnType::Int8, Value::Int(i8::MIN.into()), Value::Int(i8::MAX.into())),
        (ColumnType::Int16, Value::Int(i16::MIN.into()), Value::Int(i16::MAX.into())),
        (ColumnType::Int32, Value::Int(i32::MIN.into()), Value::Int(i32::MAX.into())),
        (ColumnType::Int64, Value::Int(i64::MIN), Value::Int(i64::MAX)),
        (ColumnType::UInt8, Value::UInt(0), Value::UInt(u8::MAX.into())),
        (ColumnType::UInt16, Value::UInt(0), Value::UInt(u16::MAX.into())),
        (ColumnType::UInt32, Value::UInt(0), Value::UInt(u32::MAX.into())),
        (ColumnType::UInt64, Value::UInt(0), Value::UInt(u64::MAX)),
        (ColumnType::Float32, Value::Float(-0.0), Value::Float(f32::NAN.into())),
        (ColumnType::Float64, Value::Float(f64::NEG_INFINITY), Value::Float(f64::NAN)),
        (ColumnType::Decimal { precision: 9, scale: 2 }, Value::Decimal(-999_999_999), Value::Decimal(1)),
        (ColumnType::Decimal { precision: 18, scale: 0 }, Value::Decimal(-1), Value::Decimal(10_i128.pow(18) - 1)),
        (ColumnType::Decimal { precision: 38, scale: 9 }, Value::Decimal(-(10_i128.pow(37))), Value::Decimal(0)),
        (ColumnType::String, text(""), text(&"\u{10FFFF}".repeat(100))),
        (ColumnType::Binary, Value::Binary(vec![]), Value::Binary(vec![0xFF; 100])),
        (ColumnType::Date, Value::Date(i32::MIN), Value::Date(i32::MAX)),
        (ColumnType::Timestamp(TimeUnit::Second), Value::Timestamp(i64::MIN), Value::Timestamp(i64::MAX)),
        (ColumnType::Timestamp(TimeUnit::Millisecond), Value::Timestamp(i64::MIN), Value::Timestamp(i64::MAX)),
        (ColumnType::Timestamp(TimeUnit::Microsecond), Value::Timestamp(i64::MIN), Value::Timestamp(i64::MAX)),
        (ColumnType::Timestamp(TimeUnit::Nanosecond), Value::Timestamp(i64::MIN), Value::Timestamp(i64::MAX)),
    ]
}

/// A table with each type as a key column and as a field, and a file of it: every combination of low and high in key
/// and fields, a row of NULLs and a tombstone.
fn table_of_all_types() -> (Arc<Schema>, Vec<(Op, Vec<Value>)>) {
    let types = samples();
    let name = |kind: &str, at: usize| format!("{kind}{at}");
    let columns = |kind: &'static str, base: usize| {
        types.iter().enumerate().map(move |(at, (t, ..))| column((base + at) as u32, &name(kind, at), *t))
    };
    let key: Vec<String> = (0..types.len()).map(|at| name("k", at)).collect();
    let schema = Schema::new(1, columns("k", 1).chain(columns("f", 100)).collect(), &key, None).unwrap();
    let side = |high: bool| types.iter().map(move |(_, low, up)| if high { up.clone() } else { low.clone() });
    let nulls = || types.iter().map(|_| Value::Null);
    // Keys: all low, all high, and for each column one where only it is high.
    let one_high = |at: usize| side(false).take(at).chain(side(true).skip(at).take(1)).chain(side(false).skip(at + 1));
    let mut rows = vec![
        (Op::Put, side(false).chain(side(true)).collect()),
        (Op::Put, side(true).chain(nulls()).collect()),
        (Op::Delete, side(true).chain(nulls()).collect()),
    ];
    rows.extend((0..types.len()).map(|at| (Op::Put, one_high(at).chain(side(at % 2 == 0)).collect())));
    (Arc::new(schema), rows)
}

/// Whoever reads one of them reads the columns of its row group.
#[test]
fn a_row_group_of_wide_rows_is_short() {
    let (schema, disk) = (schema(), disk());
    let memtable = Arc::new(Memtable::new(schema.clone()));
    let wide = |number: i64| {
        let text = format!("{number}{}", "x".repeat(1 << 20));
        (Op::Put, vec![Value::Int(number), Value::Timestamp(number), Value::String("a".into()), Value::String(text)])
    };
    put(&memtable, &(0..20).map(wide).collect::<Vec<_>>(), Sequence(1));
    let options = Options { scan_batch_rows: 2, ..Options::default() };
    let sst = open(&disk, &flush(&disk, 1, &[memtable], &options).unwrap());
    let groups: Vec<u32> = sst.content().unwrap().index.groups.iter().map(|group| group.rows).collect();
    assert_eq!(groups, [8, 8, 4]);
}

#[test]
fn a_batch_of_very_many_nulls_is_short() {
    let columns = (0..1_024).map(|at| column(at + 1, &format!("c{at}"), ColumnType::Int64)).collect();
    let (schema, disk) = (Arc::new(Schema::new(1, columns, &["c0".to_string()], None).unwrap()), disk());
    let memtable = Arc::new(Memtable::new(schema));
    let row = |k: i64| (Op::Put, [vec![Value::Int(k)], vec![Value::Null; 1_023]].concat());
    put(&memtable, &(0..1_100).map(row).collect::<Vec<_>>(), Sequence(1));
    let sst = open(&disk, &flush(&disk, 1, &[memtable], &Options::default()).unwrap());
    let content = sst.content().unwrap();
    assert_eq!(content.batch_rows(8_192), 1_024, "8 MiB");
    assert_eq!(content.footer.metadata().row_group(0).column(1).compression(), parquet::basic::Compression::SNAPPY);
}

#[test]
fn a_repeated_long_text_counts_with_its_decoded_size() {
    let (memtable, disk) = (Arc::new(Memtable::new(schema())), disk());
    let row = |k: i64| {
        (Op::Put, vec![Value::Int(k), Value::Timestamp(k), Value::String("a".into()), Value::String("x".repeat(4_000))])
    };
    put(&memtable, &(0..600).map(row).collect::<Vec<_>>(), Sequence(1));
    let sst = open(&disk, &flush(&disk, 1, &[memtable], &Options::default()).unwrap());
    assert_eq!((sst.decoded_row_bytes() / 100, sst.content().unwrap().index.block_rows), (40, 262));
}

#[test]
fn a_block_of_large_binary_cells_ends_its_row_group() {
    let columns = vec![column(1, "k", ColumnType::Int64), column(2, "b", ColumnType::Binary)];
    let (schema, disk) = (Arc::new(Schema::new(1, columns, &["k".to_string()], None).unwrap()), disk());
    let memtable = Arc::new(Memtable::new(schema));
    let row = |k: i64| (Op::Put, vec![Value::Int(k), Value::Binary(vec![7; if k < 4_096 { 200 } else { 128 << 10 }])]);
    put(&memtable, &(0..4_106).map(row).collect::<Vec<_>>(), Sequence(1));
    let sst = open(&disk, &flush(&disk, 1, &[memtable], &Options::default()).unwrap());
    let groups: Vec<u32> = sst.content().unwrap().index.groups.iter().map(|group| group.rows).collect();
    assert_eq!(groups, [4_100, 4, 2]);
}

/// The keys of a top-N contain the columns that it sorts by.
#[test]
fn the_index_of_long_keys_is_smaller_than_the_rows_and_in_memory_once() {
    const KEY_BYTES: usize = 512 << 10;
    let columns = vec![column(1, "k", ColumnType::Binary)];
    let (schema, disk) = (Arc::new(Schema::new(1, columns, &["k".to_string()], None).unwrap()), disk());
    let memtable = Arc::new(Memtable::new(schema));
    let row = |byte: u8| (Op::Put, vec![Value::Binary(vec![byte; KEY_BYTES])]);
    put(&memtable, &(2..11).map(row).collect::<Vec<_>>(), Sequence(1));
    let sst = open(&disk, &flush(&disk, 1, &[memtable], &Options::default()).unwrap());

    assert!(u64::from(sst.meta().footer_bytes) < sst.meta().bytes / 2);
    let footer = &sst.content().unwrap().footer;
    assert!(footer.metadata().memory_size() < KEY_BYTES);
    assert!(!footer.schema().metadata().contains_key(INDEX_KEY));
}

#[test]
fn every_type_comes_back_as_it_was_written() {
    let (schema, rows) = table_of_all_types();
    let disk = disk();
    let memtable = Arc::new(Memtable::new(schema.clone()));
    put(&memtable, &rows, Sequence(1));
    let sst = Arc::new(open(&disk, &flush(&disk, 1, std::slice::from_ref(&memtable), &options()).unwrap()));
    assert_eq!(sst.schema().unwrap(), &*schema);
    assert_eq!((sst.meta().first_time, sst.meta().last_time), (i64::MIN, i64::MAX), "one window without a TIME INDEX");
    let types: Vec<ColumnType> = samples().iter().map(|(t, ..)| *t).collect();
    let mut expected: Vec<Seen> = rows
        .into_iter()
        .zip(1..)
        .map(|((op, row), sequence)| (encode_key(&row[..types.len()], &types), Sequence(sequence), op, row))
        .collect();
    expected.sort_by(|(a, s, ..), (b, t, ..)| (a, t).cmp(&(b, s)));
    assert_eq!(collect(Merge::all_versions(&rules(&schema), [], [sst.clone()], 2)), expected);
    assert_eq!(collect(Merge::all_versions(&rules(&schema), [memtable], [], 2)), expected);
    // Statistics of every key column prune, and prune nothing that is wanted.
    for (at, (_, low, high)) in samples().into_iter().enumerate() {
        for value in [low, high] {
            for condition in [
                Condition::Eq(value.clone()),
                Condition::Lt(value.clone()),
                Condition::LtEq(value.clone()),
                Condition::Gt(value.clone()),
                Condition::GtEq(value.clone()),
                Condition::NotEq(value.clone()),
            ] {
                let predicate = Predicate { column: format!("k{at}"), condition };
                let wanted = |(.., row): &&Seen| predicate.condition.holds(&row[at]);
                let newest = expected.iter().filter(|(_, sequence, ..)| *sequence != Sequence(2)).filter(wanted);
                let scan = Scan {
                    columns: Vec::new(),
                    predicates: vec![predicate.clone()],
                    upto: Sequence(u64::MAX),
                    include_deleted: true,
                    after: None,
                    only: None,
                };
                let merge = Merge::visible(&rules(&schema), [], [sst.clone()], &scan, 4).unwrap();
                let found: Vec<_> = collect(merge).into_iter().map(|(_, sequence, ..)| sequence).collect();
                assert_eq!(found, newest.map(|(_, sequence, ..)| *sequence).collect::<Vec<_>>(), "{predicate}");
            }
        }
    }
}

fn row(host: &str, ts: i64, v: i64) -> (Op, Vec<Value>) {
    let text = |s: &str| Value::String(s.to_string());
    (Op::Put, vec![Value::Int(v), Value::Timestamp(ts), text(host), Value::Null])
}

/// Hosts a, b, c with 50 rows each.
fn written(disk: &MemoryDisk, options: &Options) -> FileMeta {
    let memtable = Arc::new(Memtable::new(schema()));
    let rows: Vec<_> = ["a", "b", "c"].into_iter().flat_map(|host| (0..50).map(move |ts| row(host, ts, ts))).collect();
    put(&memtable, &rows, Sequence(1));
    flush(disk, 7, &[memtable], options).unwrap()
}

#[test]
fn a_sector_that_cannot_be_read_is_damage_and_another_failure_is_none() {
    let disk = disk();
    let meta = written(&disk, &options());
    let path = path(DIR, meta.id);
    let cache = BlockCache::new(1 << 20);
    for (fault, code) in [(Fault::BadSector, "damaged"), (Fault::Error, "io")] {
        disk.begin(&path, fault);
        assert_eq!(block_on(verify(&*disk, DIR, &meta)).unwrap_err().code(), code);
        assert_eq!(block_on(Sst::open(&*disk, DIR, meta.clone(), &cache)).unwrap_err().code(), code);
    }
}

#[test]
fn a_damaged_byte_is_found_wherever_it_is() {
    let disk = disk();
    let meta = written(&disk, &options());
    let path = path(DIR, meta.id);
    let read = |meta: &FileMeta| {
        let sst = Arc::new(block_on(Sst::open(&*disk, DIR, meta.clone(), &BlockCache::new(1 << 20)))?);
        let mut merge = Merge::all_versions(&rules(&schema()), [], [sst], 16);
        let mut rows = 0;
        while let Some(some) = block_on(merge.next())? {
            rows += some.len();
        }
        Ok::<usize, Error>(rows)
    };
    assert_eq!(read(&meta).unwrap(), 150);
    for at in (0..meta.bytes as usize).step_by(8 * 23 / crate::testing::cases(8) as usize) {
        disk.damage(&path, |bytes| bytes[at] ^= 0x10);
        let err = block_on(verify(&*disk, DIR, &meta)).unwrap_err();
        assert!(matches!(&err, Error::Damaged { file, .. } if *file == path), "{err}");
        // The magic number at the start is not read.
        if at >= 4 {
            let err = read(&meta).expect_err("a damaged byte was read");
            assert!(matches!(&err, Error::Damaged { file, .. } if *file == path), "byte {at}: {err}");
        }
        disk.damage(&path, |bytes| bytes[at] ^= 0x10);
    }
    disk.damage(&path, |bytes| bytes.truncate(bytes.len() - 1));
    assert_eq!(block_on(verify(&*disk, DIR, &meta)).unwrap_err().code(), "damaged");
    assert_eq!(read(&meta).unwrap_err().code(), "damaged");
    block_on(disk.remove_file(&path)).unwrap();
    assert_eq!(block_on(verify(&*disk, DIR, &meta)).unwrap_err().code(), "damaged");
    assert_eq!(read(&meta).unwrap_err().code(), "damaged");
}

#[test]
fn blocks_that_were_read_by_key_are_read_once() {
    let disk = disk();
    let meta = written(&disk, &options());
    let (first, second) = (meta_key("a", 2), meta_key("c", 4));
    // The second time it makes the file good again.
    let spoil = || {
        let end = (meta.bytes - u64::from(meta.footer_bytes)) as usize;
        disk.damage(&path(DIR, meta.id), |bytes| bytes[4..end].iter_mut().for_each(|byte| *byte ^= 1));
    };
    for (bytes, is_kept) in [(1 << 20, true), (0, false)] {
        let cache = BlockCache::new(bytes);
        let sst = Arc::new(block_on(Sst::open(&*disk, DIR, meta.clone(), &cache)).unwrap());
        let find = |key: &Key, upto| block_on(sst.newest(std::slice::from_ref(key), Sequence(upto)));
        let read = |key: &Key| {
            let (columns, only) = (vec!["v".to_string()], Some(Arc::from([key.clone()])));
            let scan = Scan { columns, upto: Sequence(150), only, ..Scan::default() };
            let mut merge = Merge::visible(&rules(&schema()), [], [sst.clone()], &scan, 16).unwrap();
            Ok::<_, Error>(block_on(merge.next())?.map(|rows| Value::of_cell(rows.batch.column(0), 0)))
        };
        assert_eq!(find(&first, 150).unwrap(), [Some((Sequence(3), Op::Put))]);
        assert_eq!(read(&first).unwrap(), Some(Value::Int(2)));
        // Nobody reads the file without noticing.
        spoil();
        assert_eq!((find(&first, 150).is_ok(), read(&first).is_ok()), (is_kept, is_kept), "with {bytes} bytes");
        if is_kept {
            assert_eq!(find(&first, 2).unwrap(), [None], "its version is newer");
            assert_eq!(read(&meta_key("a", 3)).unwrap(), Some(Value::Int(3)), "of the same block");
        }
        assert_eq!((find(&second, 150).is_ok(), read(&second).is_ok()), (false, false), "of another block");
        spoil();
    }
}

#[test]
fn a_written_file_survives_a_power_loss() {
    let disk = disk();
    let meta = written(&disk, &options());
    disk.lose_power();
    block_on(verify(&*disk, DIR, &meta)).unwrap();
}

#[test]
fn what_no_row_can_match_is_not_read() {
    let disk = disk();
    let meta = written(&disk, &options());
    let sst = Arc::new(open(&disk, &meta));
    let path = path(DIR, meta.id);
    // The first third of the row groups is damaged: rows of host a.
    let merge = |scan: &Scan| Merge::visible(&rules(&schema()), [], [sst.clone()], scan, 16).unwrap();
    let scan = |predicates: Vec<Predicate>| Scan {
        columns: vec!["v".to_string()],
        predicates,
        upto: Sequence(150),
        ..Scan::default()
    };
    disk.damage(&path, |bytes| {
        let third = (bytes.len() - meta.footer_bytes as usize) / 3;
        bytes[4..third].fill(0);
    });
    let on = |column: &str, condition| Predicate { column: column.to_string(), condition };
    let text = |s: &str| Value::String(s.to_string());
    // By key range.
    assert_eq!(collect(merge(&scan(vec![on("host", Condition::Eq(text("c")))]))).len(), 50);
    // By statistics: this condition implies no key range.
    assert_eq!(
        collect(merge(&scan(vec![
            on("host", Condition::NotEq(text("a"))),
            on("ts", Condition::GtEq(Value::Timestamp(30))),
            on("host", Condition::Gt(text("b")))
        ])))
        .len(),
        20
    );
    let page_after_b = Scan { after: Some(behind(meta_key("b", 49))), ..scan(vec![]) };
    assert_eq!(collect(merge(&page_after_b)).len(), 50);
    assert_eq!(
        block_on(sst.newest(&[meta_key("c", 3), meta_key("c", 77)], Sequence(150))).unwrap(),
        [Some((Sequence(104), Op::Put)), None]
    );
    // A whole file by sequence or time.
    assert_eq!(collect(merge(&Scan { upto: Sequence(0), ..scan(vec![]) })), []);
    assert_eq!(collect(merge(&scan(vec![on("ts", Condition::Gt(Value::Timestamp(49)))]))), []);
    // And what is wanted is noticed.
    assert_eq!(block_on(merge(&scan(vec![])).next()).unwrap_err().code(), "damaged");
}

fn meta_key(host: &str, ts: i64) -> Key {
    let types = [ColumnType::String, ColumnType::Timestamp(TimeUnit::Millisecond)];
    encode_key(&[Value::String(host.to_string()), Value::Timestamp(ts)], &types)
}

#[test]
fn golden_bytes() {
    crate::format::golden::Golden::default().of::<Index>().bytes("layout", &FORMAT.to_le_bytes()).check("sst");
}

#[test]
fn a_file_of_another_layout_is_not_damaged() {
    let (schema, _) = table_of_all_types();
    let read = |format: u16, more: &str| {
        let index = Index { format, schema: Schema::clone(&schema), block_rows: 1, groups: Vec::new() };
        let hex: String = postcard::to_vec(&index).unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
        let metadata = vec![parquet::file::metadata::KeyValue::new(INDEX_KEY.to_string(), hex + more)];
        reader::index_of("it", Some(&metadata)).map(drop).map_err(|err| err.code())
    };
    assert_eq!(
        [read(FORMAT, ""), read(FORMAT + 1, ""), read(FORMAT, "00")],
        [Ok(()), Err("mismatch"), Err("mismatch")]
    );
}

#[test]
fn a_read_by_key_fetches_and_checks_only_the_sectors_of_its_block() {
    let (disk, memtable) = (disk(), Arc::new(Memtable::new(schema())));
    let value = |ts: i64| ts.wrapping_mul(0x1e37_79b9_7f4a_7c15);
    put(&memtable, &Vec::from_iter((0..100_000).map(|ts| row("a", ts, value(ts)))), Sequence(1));
    let meta = flush(&disk, 7, &[memtable], &Options::default()).unwrap();
    let sst = Arc::new(block_on(Sst::open(&*disk, DIR, meta.clone(), &BlockCache::new(0))).unwrap());
    let only = Some(Arc::from([meta_key("a", 70_000)]));
    let scan = Scan { columns: vec!["v".to_string()], upto: Sequence(100_000), only, ..Scan::default() };

    let sectors = (meta.bytes - u64::from(meta.footer_bytes)).div_ceil(SECTOR_BYTES);
    let mut read = 0;
    for sector in 0..sectors {
        let flip = || disk.damage(&path(DIR, meta.id), |bytes| bytes[(sector * SECTOR_BYTES) as usize] ^= 1);
        flip();
        match block_on(Merge::visible(&rules(&schema()), [], [sst.clone()], &scan, 16).unwrap().next()) {
            Err(Error::Damaged { .. }) => read += 1,
            rows => assert_eq!(Value::of_cell(rows.unwrap().unwrap().batch.column(0), 0), Value::Int(value(70_000))),
        }
        flip();
    }
    // The block's values take four sectors. The large dictionaries are not read, because its pages do not use them.
    assert!((4..=16).contains(&read), "{read} of {sectors}");
}

#[test]
fn a_missed_block_has_the_rows_of_a_scan_whether_or_not_the_cache_keeps_it() {
    let types = samples();
    let fields = types.iter().zip(2..).map(|((of, ..), id)| column(id, &format!("f{id}"), *of));
    let columns = fields.chain([column(50, "text", ColumnType::String), column(1, "k", ColumnType::Int64)]).collect();
    let schema = Arc::new(Schema::new(1, columns, &["k".to_string()], None).unwrap());
    // The texts outgrow their dictionary within a block, so their later pages do not start with blocks.
    let row = |k: usize| {
        let cells =
            types.iter().enumerate().map(|(at, (_, low, high))| [low, high, &Value::Null][(k / 2 + at) % 3].clone());
        (Op::Put, cells.chain([Value::String(format!("{k:0>70}")), Value::Int(k as i64)]).collect())
    };
    let (disk, memtable) = (disk(), Arc::new(Memtable::new(schema.clone())));
    put(&memtable, &Vec::from_iter((0..5_000).map(row)), Sequence(1));
    let meta = flush(&disk, 1, &[memtable], &Options { scan_batch_rows: 700, ..Options::default() }).unwrap();

    let columns = schema.columns().iter().map(|column| column.name.clone()).collect();
    let scan = Scan { columns, upto: Sequence(5_000), ..Scan::default() };
    let file = || Merge::visible(&rules(&schema), [], [Arc::new(open(&disk, &meta))], &scan, 700).unwrap();
    let all = collect(file());
    // The second cache is full from the start, so it keeps only excerpts.
    let (full, ballast) = (BlockCache::new(8 << 20), Arc::new(block_on(file().next()).unwrap().unwrap().slice(0, 30)));
    for block in 0..2_000 {
        full.put(cache::BlockId { file: u64::MAX, group: 0, block, columns: [].into() }, ballast.clone());
    }
    assert!(!full.admits());
    for (name, cache) in [("no", BlockCache::new(0)), ("a full", full), ("an empty", BlockCache::new(64 << 20))] {
        let sst = Arc::new(block_on(Sst::open(&*disk, DIR, meta.clone(), &cache)).unwrap());
        let dense = Vec::from_iter((2_110..2_700).step_by(2));
        for rows in
            [vec![0], vec![0, 5], vec![699, 700], vec![1_399, 3_333], vec![4_999], dense, Vec::from_iter(3_400..4_100)]
        {
            let expected: Vec<Seen> = rows.iter().map(|row| all[*row].clone()).collect();
            let keys: Arc<[Key]> = expected.iter().map(|(key, ..)| key.clone()).collect();
            let lookup = Scan { only: Some(keys.clone()), ..scan.clone() };
            let found = collect(Merge::visible(&rules(&schema), [], [sst.clone()], &lookup, 700).unwrap());
            assert!(found == expected, "rows {rows:?} with {name} cache");
            let newest = expected.iter().map(|(_, sequence, op, _)| Some((*sequence, *op)));
            assert_eq!(block_on(sst.newest(&keys, Sequence(5_000))).unwrap(), Vec::from_iter(newest));
        }
    }
}

#[test]
fn a_lookup_of_rows_that_were_just_read_needs_no_disk() {
    let columns = ["k", "a", "b"].into_iter().zip(1..).map(|(name, id)| column(id, name, ColumnType::Int64)).collect();
    let schema = Arc::new(Schema::new(1, columns, &["k".to_string()], None).unwrap());
    let (disk, memtable) = (disk(), Arc::new(Memtable::new(schema.clone())));
    let row = |k: i64| (Op::Put, vec![Value::Int(2 * k), Value::Int(-k), Value::Int(k)]);
    put(&memtable, &Vec::from_iter((0..50_000).map(row)), Sequence(1));
    let meta = flush(&disk, 1, &[memtable], &Options::default()).unwrap();
    let sst = Arc::new(block_on(Sst::open(&*disk, DIR, meta.clone(), &BlockCache::new(64 << 20))).unwrap());

    // As an UPDATE of `b` does, read the other columns first.
    let keys = Arc::from([encode_key(&[Value::Int(60_000)], &[ColumnType::Int64])]);
    let scan = Scan { columns: vec!["a".to_string()], upto: Sequence(50_000), only: Some(keys), ..Scan::default() };
    assert_eq!(collect(Merge::visible(&rules(&schema), [], [sst.clone()], &scan, 16).unwrap()).len(), 1);
    disk.damage(&path(DIR, meta.id), |bytes| bytes.fill(0));
    let newest = block_on(sst.newest(scan.only.as_deref().unwrap(), Sequence(50_000)));
    assert_eq!(newest.unwrap(), [Some((Sequence(30_001), Op::Put))]);
}
