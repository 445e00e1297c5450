//! Drives [`Tree::next`] through thousands of flushes, with lists of versions in the place of files.
//!
//! After each flush the tree must come to rest, within the bound on its space, and with the rows of a plain model.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::storage::FileId;
use crate::storage::compaction::survey::Marker;
use crate::storage::compaction::{Strategy, Survey, Task, Tree};
use crate::storage::rules::Rules;
use crate::storage::scan::{Left, Retention};
use crate::storage::sst::FileMeta;
use crate::storage::tests::column;
use crate::types::{ColumnType, Key, MergeMode, Op, Schema, Sequence, TableOptions, TimeUnit};

const FLUSHES: u64 = 1_500;
const WINDOW: i64 = 40;

/// A row's host and number. With a TIME INDEX, the number is its time.
type Row = (u8, i64);

#[derive(Clone, Debug)]
struct Stored {
    key: Key,
    sequence: Sequence,
    op: Op,
}

#[derive(Clone, Copy, Debug)]
enum Load {
    /// Rows come in ascending order, and the oldest are deleted.
    Queue,
    /// Rows are replaced and deleted all over one range.
    Scattered,
    /// As a queue, but some rows stay for long, some come late, and many go at once.
    Uneven,
    /// Rows come in ascending order, and expire.
    Expiring,
}

struct Model {
    rules: Rules,
    strategy: Strategy,
    version_bytes: u64,
    shares_windows: bool,
    files: BTreeMap<FileId, (FileMeta, Vec<Stored>)>,
    survey: Survey,
    next_file: u64,
    sequence: Sequence,
    memtable: Vec<Stored>,
    /// The newest version of each row that a read sees.
    live: BTreeMap<Key, Sequence>,
    /// A sequence, with the live rows of that time.
    pin: Option<(Sequence, BTreeMap<Key, Sequence>)>,
    /// Versions that flushes and compactions have written, and that surveys have read.
    flushed: u64,
    rewritten: u64,
    surveyed: u64,
}

impl Model {
    fn new(has_time: bool, merge_mode: MergeMode, strategy: Strategy, version_bytes: u64) -> Model {
        let columns =
            vec![column(1, "host", ColumnType::Int64), column(2, "ts", ColumnType::Timestamp(TimeUnit::Second))];
        let schema = Schema::new(1, columns, &["host".to_string()], has_time.then_some("ts")).unwrap();
        let schema = schema.with_options(TableOptions { merge_mode, ..TableOptions::default() }).unwrap();
        Model {
            rules: Rules::of(Arc::new(schema)),
            strategy: Strategy { window: if has_time { WINDOW } else { i64::MAX }, ..strategy },
            version_bytes,
            shares_windows: false,
            files: BTreeMap::new(),
            survey: Survey::default(),
            next_file: 1,
            sequence: Sequence(0),
            memtable: Vec::new(),
            live: BTreeMap::new(),
            pin: None,
            flushed: 0,
            rewritten: 0,
            surveyed: 0,
        }
    }

    fn time(&self, key: &Key) -> Option<i64> {
        self.rules.schema.time_index().and_then(|_| key.time())
    }

    fn write(&mut self, (host, number): Row, op: Op) {
        let key = Key([&[host][..], &(number as u64 ^ (1 << 63)).to_be_bytes()].concat().into());
        self.sequence.0 += 1;
        match op {
            Op::Put => self.live.insert(key.clone(), self.sequence),
            Op::Delete => self.live.remove(&key),
        };
        self.memtable.push(Stored { key, sequence: self.sequence, op });
    }

    fn delete_where(&mut self, is_gone: impl Fn(Row) -> bool) {
        let rows = self.live.keys().map(|key| (key.0[0], key.time().unwrap()));
        Vec::from_iter(rows.filter(|row| is_gone(*row))).into_iter().for_each(|row| self.write(row, Op::Delete));
    }

    fn expire(&mut self, before: i64) {
        self.sequence.0 += 1;
        self.rules.ranges.expire(self.sequence, before, self.pin.as_ref().map(|(pinned, _)| *pinned));
        self.live.retain(|key, _| key.time() >= Some(before));
    }

    fn flush(&mut self) {
        let mut versions = std::mem::take(&mut self.memtable);
        versions.sort_by_key(|one| (one.key.clone(), Reverse(one.sequence)));
        self.flushed += versions.len() as u64;
        self.add_file(versions, 0);
    }

    fn add_file(&mut self, versions: Vec<Stored>, level: u8) {
        let (Some(first), Some(last)) = (versions.first(), versions.last()) else { return };
        let times = || versions.iter().filter_map(|one| self.time(&one.key));
        let sequences = || versions.iter().map(|one| one.sequence);
        let is_dead =
            |at: &usize| versions[*at].op == Op::Delete || (*at > 0 && versions[at - 1].key == versions[*at].key);
        let meta = FileMeta {
            id: FileId(self.next_file),
            index: None,
            first_key: first.key.clone(),
            last_key: last.key.clone(),
            first_time: times().min().unwrap_or(i64::MIN),
            last_time: times().max().unwrap_or(i64::MAX),
            first_sequence: sequences().min().unwrap(),
            last_sequence: sequences().max().unwrap(),
            rows: versions.len() as u64,
            dead: (0..versions.len()).filter(is_dead).count() as u64,
            bytes: versions.len() as u64 * self.version_bytes,
            level,
            checksum: 0,
            schema_version: 1,
            footer_bytes: 0,
            footer_checksum: 0,
        };
        self.next_file += 1;
        self.files.insert(meta.id, (meta, versions));
    }

    fn oldest(&self) -> Sequence {
        self.pin.as_ref().map_or(self.sequence, |(pinned, _)| *pinned)
    }

    /// Runs tasks until none is due. Returns their number.
    fn rest(&mut self, strategy: &Strategy) -> usize {
        for tasks in 0..2_000 {
            let files = self.files.values().map(|(meta, _)| meta).collect();
            let (rules, survey, oldest) = (&self.rules, &self.survey, self.oldest());
            let tree = Tree {
                files,
                damaged: Vec::new(),
                widths: &BTreeMap::new(),
                dropped: BTreeMap::new(),
                rules,
                oldest,
                survey,
                room: u64::MAX,
                asked_at: (strategy.dead_percent == 0).then_some(self.sequence),
                shares_windows: self.shares_windows,
                may_weigh: false,
            };
            match tree.next(strategy) {
                None => return tasks,
                Some(Task::Survey) => self.take_survey(),
                Some(Task::Weigh(file)) => panic!("the versions of {file} have one width"),
                Some(Task::Remove(files)) => files.into_iter().for_each(|file| {
                    self.files.remove(&file);
                    self.survey.swept(file);
                }),
                Some(Task::Sweep(file)) => {
                    let (_, mut versions) = self.files.remove(&file).unwrap();
                    if let Some(kept) = self.survey.kept(file) {
                        let mut kept = kept.iter();
                        versions.retain(|_| kept.next().unwrap());
                    }
                    self.merge(versions, false);
                    self.survey.swept(file);
                }
                Some(Task::Merge(pick)) => {
                    assert!(pick.inputs.len() <= strategy.max_inputs);
                    let versions = pick.inputs.iter().flat_map(|file| self.files.remove(file).unwrap().1).collect();
                    self.merge(versions, pick.is_split);
                }
            }
        }
        panic!("the tree does not come to rest");
    }

    fn take_survey(&mut self) {
        let (files, contents): (Vec<_>, Vec<_>) = self.files.values().map(|(meta, versions)| (meta, versions)).unzip();
        let mut marker = Marker::new(&files, &[], &self.rules, self.oldest());
        for group in marker.groups() {
            let mut versions = Vec::from_iter(group.iter().flat_map(|at| contents[*at].iter().map(|one| (*at, one))));
            versions.sort_by_key(|(_, one)| (&one.key, Reverse(one.sequence)));
            self.surveyed += versions.len() as u64;
            versions.into_iter().for_each(|(file, one)| marker.see(file, &one.key, one.sequence, one.op));
        }
        self.survey = marker.finish(&BTreeMap::new());
    }

    /// Writes what [`Retention`] keeps of `versions`, whose files are already removed.
    fn merge(&mut self, mut versions: Vec<Stored>, is_split: bool) {
        let left = self.files.values().map(|(meta, _)| Left::of(meta)).collect();
        let retention = Retention { horizon: self.oldest(), hidden: self.rules.ranges.upto(self.oldest()), left };
        versions.retain(|one| !retention.hidden.hides(one.sequence, self.time(&one.key)));
        versions.sort_by_key(|one| (one.key.clone(), Reverse(one.sequence)));

        let folds = self.rules.mode() == MergeMode::LastNonNull;
        let mut newer: Option<Stored> = None;
        let mut is_closed = false;
        versions.retain(|one| {
            if one.sequence > retention.horizon {
                return true;
            }
            let before = newer.replace(one.clone()).filter(|newer| newer.key == one.key);
            if before.is_some() && is_closed {
                return false;
            }
            is_closed = one.op == Op::Delete || !folds;
            match one.op {
                Op::Put => before.is_none_or(|newer| retention.has_between(&one.key, one.sequence, newer.sequence)),
                Op::Delete => retention.has_older(&one.key, one.sequence),
            }
        });
        self.rewritten += versions.len() as u64;

        // An output ends between two rows, at the limit.
        let mut outputs: BTreeMap<i64, Vec<Vec<Stored>>> = BTreeMap::new();
        for one in versions {
            let window = self.time(&one.key).filter(|_| is_split).map_or(0, |time| time.div_euclid(WINDOW));
            let files = outputs.entry(window).or_default();
            let is_full = |file: &Vec<Stored>| {
                file.len() as u64 * self.version_bytes >= self.strategy.output_bytes
                    && file[file.len() - 1].key != one.key
            };
            if files.last().is_none_or(is_full) {
                files.push(Vec::new());
            }
            files.last_mut().unwrap().push(one);
        }
        outputs.into_values().flatten().for_each(|versions| self.add_file(versions, 1));
    }

    /// The rows that the files give to a read at `upto`.
    fn read(&self, upto: Sequence) -> BTreeMap<Key, Sequence> {
        let hidden = self.rules.ranges.upto(upto);
        let mut newest: BTreeMap<&Key, (Sequence, Op)> = BTreeMap::new();
        for one in self.files.values().flat_map(|(_, versions)| versions) {
            if one.sequence <= upto && !hidden.hides(one.sequence, self.time(&one.key)) {
                let known = newest.entry(&one.key).or_insert((one.sequence, one.op));
                *known = (*known).max((one.sequence, one.op));
            }
        }
        newest.into_iter().filter(|(_, (_, op))| *op == Op::Put).map(|(key, (at, _))| (key.clone(), at)).collect()
    }

    fn stored(&self) -> u64 {
        self.files.values().map(|(meta, _)| meta.rows).sum()
    }
}

/// A xorshift generator. A case is too long for proptest to shrink.
pub(super) struct Dice(pub u64);

impl Dice {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 20) % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }
}

fn write_round(model: &mut Model, dice: &mut Dice, load: Load, round: i64) {
    for host in 0..3 {
        match load {
            Load::Scattered => {
                let row = (host, dice.below(20) as i64 * 7);
                model.write(row, dice.pick(&[Op::Put, Op::Put, Op::Delete]));
            }
            Load::Uneven if dice.below(20) == 0 => model.write((host, round + 30 - dice.below(90) as i64), Op::Put),
            Load::Queue | Load::Uneven | Load::Expiring => model.write((host, round), Op::Put),
        }
    }
    match load {
        Load::Queue => model.delete_where(|(_, number)| number < round - 15),
        Load::Uneven if dice.below(60) == 0 => model.delete_where(|(host, _)| host > 0),
        Load::Uneven => model.delete_where(|(_, number)| number < round - if number % 9 == 0 { 100 } else { 10 }),
        Load::Expiring => model.expire(round - 25),
        Load::Scattered => {}
    }
}

fn age(load: Load, seed: u64) {
    let mut dice = Dice(seed | 1);
    // Some choices depend on whether a file is large.
    let version_bytes = dice.pick(&[10, 100_000]);
    let strategy = Strategy {
        window: 0,
        is_strict: false,
        active_runs: dice.pick(&[4, 4, 2, 16]),
        inactive_runs: dice.pick(&[1, 1, 3]),
        small_files: dice.pick(&[8, 8, 3]),
        max_inputs: dice.pick(&[32, 32, 2]),
        output_bytes: dice.pick(&[1 << 29, 20 * version_bytes]),
        dead_percent: 40,
        scale: crate::options::Scale::FULL,
    };
    let has_time = matches!(load, Load::Expiring) || dice.below(2) == 0;
    let mut model =
        Model::new(has_time, dice.pick(&[MergeMode::LastRow, MergeMode::LastNonNull]), strategy, version_bytes);
    model.shares_windows = dice.below(2) == 0;
    let strategy = model.strategy.clone();

    // The versions that were rewritten or surveyed, for each flushed one, after each half of the run.
    let mut work = Vec::new();
    let mut surveys_of_pin = 0;
    for round in 1..=FLUSHES {
        write_round(&mut model, &mut dice, load, round as i64);
        model.flush();
        match round % 250 {
            100 => model.pin = Some((model.sequence, model.live.clone())),
            130 => model.pin = None,
            // The replica is opened again.
            200 => model.survey = Survey::default(),
            _ => {}
        }
        let surveyed = model.surveyed;
        model.rest(&strategy);
        surveys_of_pin = if model.pin.is_some() { surveys_of_pin + u32::from(model.surveyed > surveyed) } else { 0 };

        assert_eq!(model.read(model.sequence), model.live, "the rows after flush {round}");
        match &model.pin {
            Some((pinned, rows)) => assert_eq!(model.read(*pinned), *rows, "the pinned rows after flush {round}"),
            None => assert!(model.stored() <= 2 * model.live.len() as u64, "{} after flush {round}", model.stored()),
        }
        // The garbage from before a pin may still be surveyed, and again after a merge.
        assert!(surveys_of_pin <= 3, "the versions after a pin start a survey at flush {round}");
        if round % (FLUSHES / 2) == 0 {
            work.push((model.rewritten + model.surveyed) as f64 / model.flushed as f64);
        }
    }
    assert!(work[1] <= 1.25 * work[0], "the work for a version grows with the age: {work:?}");

    let manual = Strategy { active_runs: 1, inactive_runs: 1, dead_percent: 0, ..strategy };
    model.rest(&manual);
    assert_eq!((model.stored(), model.read(model.sequence)), (model.live.len() as u64, model.live.clone()));
    assert_eq!(model.rest(&manual), 0, "a second manual compaction finds work");
}

fn age_all(load: Load) {
    for seed in 0..crate::testing::cases(8) {
        age(load, u64::from(4 * seed + load as u32 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    }
}

#[test]
fn a_queue_rests_within_the_bound() {
    age_all(Load::Queue);
}

#[test]
fn scattered_updates_rest_within_the_bound() {
    age_all(Load::Scattered);
}

#[test]
fn late_rows_and_mass_deletes_rest_within_the_bound() {
    age_all(Load::Uneven);
}

#[test]
fn expiring_rows_rest_within_the_bound() {
    age_all(Load::Expiring);
}

#[test]
fn inserts_start_no_rewrite_and_few_surveys() {
    let never = usize::MAX;
    let strategy = Strategy {
        window: 0,
        is_strict: false,
        active_runs: never,
        inactive_runs: never,
        small_files: never,
        max_inputs: 32,
        output_bytes: 1 << 29,
        dead_percent: 50,
        scale: crate::options::Scale::FULL,
    };
    let mut model = Model::new(false, MergeMode::LastRow, strategy, 10_000);
    // The first file has nearly all bytes.
    (0..5).for_each(|host| model.write((host, -1), Op::Put));
    model.flush();
    model.version_bytes = 10;
    for round in 0..200 {
        (0..5).for_each(|host| model.write((host, round), Op::Put));
        model.flush();
        model.rest(&model.strategy.clone());
    }
    assert_eq!(model.rewritten, 0);
    assert!((1..=3 * model.flushed).contains(&model.surveyed), "{} of {}", model.surveyed, model.flushed);
}
