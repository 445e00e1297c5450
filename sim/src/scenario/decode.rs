//! The second pass: from what serde read to a [`Scenario`], with every problem at its place. Here is what all parts use, and the
//! cluster; each part of a scenario has a file.

mod answers;
mod clients;
mod expect;
mod faults;
mod kafka;
mod load;
mod messages;
mod names;
mod progress;
mod rules;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::str::FromStr;

use engine::options::Options;
use seedbed_world::image::{SECTOR_BYTES_MAX, check_sector_bytes};
use toml::Spanned;

use super::dry_run::{DryRun, Task};
use super::matrix::Edit;
use super::position::{Problems, Source, one_of};
use super::raw::{self, Number, Text};
use super::target::Target;
use super::{Cluster, Disks, Scenario, Store, default_options};
use crate::archive::Archive;

pub(crate) use clients::WORKLOADS;
pub(super) use expect::EXPECTED_OUTCOMES;
pub(super) use steps::MODIFIERS;
pub(crate) use steps::VERBS;

/// Seeds are exact in JSON and in spreadsheets: below 2^53.
pub const SEED_END: u64 = 1 << 53;

/// What a storm's and a rule's `times`, a step's `repeat` may be at most: beyond it a file is a mistake.
const MANY: i64 = 1_000_000;

pub(super) fn scenario(
    raw: raw::Scenario,
    text: &str,
    edits: &[Edit],
    shown: &str,
    name: &str,
    directory: &Path,
    dry_run: Option<&mut DryRun>,
) -> Result<Scenario, Problems> {
    let mut decoder = Decoder {
        source: Source::new(shown, text, edits),
        directory,
        nodes: 3,
        options: default_options(),
        started: BTreeMap::new(),
        rule_names: BTreeSet::new(),
        taken: BTreeSet::new(),
        names: names::Names::default(),
        has_wrong_sql: false,
        has_store: false,
        kafka: None,
        in_rule: false,
        tasks: Vec::new(),
    };
    let scenario = decoder.scenario(raw, text, name);
    // A step that could not be decoded may create a table, and a store has tables that no step creates.
    if let Some(dry_run) = dry_run.filter(|_| decoder.source.is_right() && !decoder.has_store) {
        let (spans, tasks): (Vec<_>, Vec<_>) = decoder.tasks.into_iter().unzip();
        let mut reported = BTreeSet::new();
        for (at, message) in dry_run.check(tasks).into_iter().filter(|(at, _)| reported.insert(spans[*at].start)) {
            decoder.source.wrong(spans[at].clone(), message);
        }
    }
    decoder.source.finish()?;
    // Without a problem there is a value: whatever is missing was put down as a problem.
    scenario.ok_or_else(|| Problems(Vec::new()))
}

struct Decoder<'a> {
    source: Source<'a>,
    directory: &'a Path,
    nodes: u32,
    /// What the nodes start with.
    options: Options,
    /// Statements that were started and not yet joined, with the place.
    started: BTreeMap<String, Range<usize>>,
    rule_names: BTreeSet<String>,
    /// Names of storms and of workloads: draws go by them.
    taken: BTreeSet<String>,
    /// Tables that are made and spoken of.
    names: names::Names,
    has_wrong_sql: bool,
    /// The cluster starts from stores, which have tables that no step makes.
    has_store: bool,
    kafka: Option<super::kafka::Kafka>,
    /// Whether the words `it` and `leader of it` mean something.
    in_rule: bool,
    /// What a dry run replays, with the places.
    tasks: Vec<(Range<usize>, Task)>,
}

impl Decoder<'_> {
    fn scenario(&mut self, mut raw: raw::Scenario, text: &str, name: &str) -> Option<Scenario> {
        let goal = first_comment(text);
        if goal.is_empty() {
            self.source
                .wrong(0..0, "expected a comment at the top of the file that states the scenario's goal and method");
        }
        let title = self.required(&raw.title, 0..0, "`title`: one line that says what the scenario shows");
        let seeds = self.seeds(raw.seeds);
        let budget = self.parsed(&raw.budget).unwrap_or(Scenario::USUAL_BUDGET);
        let clients = raw.cluster.as_mut().map(|cluster| std::mem::take(&mut cluster.get_mut().clients));
        let cluster = self.cluster(raw.cluster);
        // Steps may wait for rules: their names first.
        let mut rules = Vec::new();
        for (at, rule) in raw.on.into_iter().enumerate() {
            rules.extend(self.rule(rule, at + 1));
        }
        let steps = self.steps(raw.step);
        for (name, span) in std::mem::take(&mut self.started) {
            self.source
                .wrong(span, format!("expected a later step `join = \"{name}\"`, which checks the statement's answer"));
        }
        let mut workloads = Vec::new();
        for (at, workload) in raw.workload.into_iter().enumerate() {
            workloads.extend(self.workload(workload, at + 1));
        }
        let clients = self.clients(clients.unwrap_or_default(), &steps, &workloads);
        let mut storms = Vec::new();
        for (at, storm) in raw.storm.into_iter().enumerate() {
            storms.extend(self.storm(storm, at + 1));
        }
        let expect = self.expect(raw.expect);
        self.check_names();
        Some(Scenario {
            name: name.to_string(),
            directory: self.directory.to_path_buf(),
            goal,
            title: title?,
            seeds,
            budget,
            cluster: Cluster { clients, ..cluster? },
            steps,
            rules,
            workloads,
            storms,
            expect: expect?,
            cells: Vec::new(),
        })
    }

    fn seeds(&mut self, raw: Vec<Spanned<i64>>) -> Vec<u64> {
        let mut seeds = Vec::new();
        for seed in raw {
            match u64::try_from(*seed.get_ref()) {
                Ok(value) if value < SEED_END && !seeds.contains(&value) => seeds.push(value),
                Ok(value) if value < SEED_END => {
                    self.source.wrong(seed.span(), format!("seed {value} is listed twice"))
                }
                _ => self.source.wrong(seed.span(), "expected a seed from 0 to 2^53 - 1"),
            }
        }
        seeds
    }

    fn cluster(&mut self, raw: Option<Spanned<raw::Cluster>>) -> Option<Cluster> {
        let Some(raw) = raw else { return Some(Scenario::blank(self.nodes).cluster) };
        let raw = raw.into_inner();
        if let Some(nodes) = self.number(&raw.nodes, 1, 99) {
            self.nodes = nodes as u32;
        }
        self.kafka = raw.kafka.map(|kafka| self.kafka(kafka));
        self.options = self.options(&raw.options)?;
        let disks = raw.disks.map(Spanned::into_inner).map(|raw| Disks {
            capacity: self.number(&raw.capacity, 1 << 20, 1 << 40),
            bytes_per_second: self.number(&raw.bytes_per_second, 1_000, 1 << 40),
            read_page: self.parsed(&raw.read_page),
            sector_bytes: self.sector_bytes(&raw.sector_bytes),
        });
        let store = raw.store.and_then(|store| self.store(store));
        let (options, disks) = (self.options.clone(), disks.unwrap_or_default());
        Some(Cluster { nodes: self.nodes, options, disks, store, clients: BTreeMap::new(), kafka: self.kafka.clone() })
    }

    fn sector_bytes(&mut self, raw: &Number) -> Option<u64> {
        let bytes = self.number(raw, 1, SECTOR_BYTES_MAX as i64)?;
        self.source.take(place(raw)?, check_sector_bytes(bytes).map_err(|err| err.to_string()))
    }

    /// An archive that has a store for each node.
    fn store(&mut self, raw: Spanned<raw::Store>) -> Option<Store> {
        self.has_store = true;
        let (span, raw) = (raw.span(), raw.into_inner());
        let file = self.required(&raw.file, span.clone(), "`file`: a .tar.gz with the stores of the nodes")?;
        let archive = match Path::new(&file).is_absolute() {
            true => Err("expected a path relative to the scenario".to_string()),
            false => Archive::read(&super::folders::data_file(self.directory, &file)),
        };
        let archive = self.source.take(text_span(&raw.file), archive)?;
        let folder = raw.folder.map(Spanned::into_inner).unwrap_or_default();
        self.source.take(span, archive.stores(&folder, self.nodes))?;
        Some(Store { file, folder })
    }

    /// What the nodes start with, with what the scenario says over it.
    fn options(&mut self, raw: &raw::Table) -> Option<Options> {
        let before = toml::Table::try_from(&self.options);
        let mut table = self.source.take(0..0, before.map_err(|err| err.to_string()))?;
        let names: Vec<String> = table.keys().cloned().collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut last = 0..0;
        for (name, value) in raw {
            last = value.span();
            if !names.contains(&name.get_ref().as_str()) {
                self.source.wrong(name.span(), one_of("an option", name.get_ref(), &names));
                continue;
            }
            let before = table.insert(name.get_ref().clone(), value.get_ref().clone());
            if let Err(err) = table.clone().try_into::<Options>() {
                self.source.wrong(value.span(), format!("{}: {}", name.get_ref(), err.message()));
                table.extend(before.map(|before| (name.get_ref().clone(), before)));
            }
        }
        let options: Options = self.source.take(last.clone(), table.try_into().map_err(|err| err.to_string()))?;
        let valid = options.validate().map_err(|err| err.to_string());
        self.source.take(last, valid).map(|()| options)
    }

    /// Checks a query that must succeed.
    fn query(&mut self, sql: &Spanned<String>) {
        self.parse_sql(sql, &[]);
        self.tasks.push((sql.span(), Task::Query(sql.get_ref().clone())));
    }

    /// Checks that the engine can parse the statement, unless the error is one of the `accepted` codes.
    fn parse_sql(&mut self, sql: &Spanned<String>, accepted: &[&str]) {
        let numbered = super::job::with_id(sql.get_ref(), |name| {
            self.speaks_of_fill(sql.span(), name);
            1
        });
        let err = match engine::sql::parse(&numbered) {
            Ok(statement) => {
                if accepted.is_empty() {
                    self.check_source(sql.span(), &statement);
                }
                return self.makes(&statement);
            }
            Err(err) => err,
        };
        if sql.get_ref().trim().is_empty() || accepted.contains(&err.code()) {
            return;
        }
        let message = err.to_string();
        let (at, message) = match place_in(&message) {
            Some((line, column, rest)) => (self.source.within(sql.span(), sql.get_ref(), line, column), rest),
            None => (sql.span(), message),
        };
        self.source.wrong(at, format!("the engine cannot parse this statement: {message}"));
        self.has_wrong_sql = true;
    }

    /// The name of a storm or a workload, which no other one may have: two that draw by the same name draw the same.
    fn unique(&mut self, what: &str, given: Text, number: usize, span: Range<usize>) -> String {
        let at = text_place(&given).unwrap_or(span);
        let name = given.map_or_else(|| format!("{what} {number}"), Spanned::into_inner);
        if !self.taken.insert(format!("{what} {name}")) {
            self.source.wrong(at, format!("there is a {what} \"{name}\" already"));
        }
        name
    }

    fn required(&mut self, text: &Text, span: Range<usize>, what: &str) -> Option<String> {
        match text {
            Some(text) if !text.get_ref().trim().is_empty() => Some(text.get_ref().clone()),
            Some(text) => {
                self.source.wrong(text.span(), format!("expected {what}"));
                None
            }
            None => {
                self.source.wrong(span, format!("expected {what}"));
                None
            }
        }
    }

    fn required_word<T: FromStr<Err = String>>(&mut self, text: &Text, span: Range<usize>, what: &str) -> Option<T> {
        self.required(text, span, what)?;
        self.parsed(text)
    }

    fn required_target(&mut self, text: &Text, span: Range<usize>, what: &str) -> Option<Target> {
        self.required(text, span, what)?;
        self.target(text)
    }

    fn parsed<T: FromStr<Err = String>>(&mut self, text: &Text) -> Option<T> {
        let text = text.as_ref()?;
        self.source.take(text.span(), text.get_ref().parse())
    }

    /// A target that exists, and that means something here.
    fn target(&mut self, text: &Text) -> Option<Target> {
        let target: Target = self.parsed(text)?;
        let span = text_span(text);
        if let Some(node) = target.node()
            && node > self.nodes
        {
            self.source.wrong(span.clone(), format!("expected a node up to n{}, found \"{target}\"", self.nodes));
        } else if target.needs_event() && !self.in_rule {
            self.source.wrong(span.clone(), "\"it\" can be used only in a rule");
        }
        self.speaks_of_target(span, &target);
        Some(target)
    }

    fn number(&mut self, number: &Number, least: i64, most: i64) -> Option<u64> {
        self.signed(number, least, most).and_then(|value| u64::try_from(value).ok())
    }

    fn signed(&mut self, number: &Number, least: i64, most: i64) -> Option<i64> {
        let number = number.as_ref()?;
        let value = *number.get_ref();
        if (least..=most).contains(&value) {
            return Some(value);
        }
        let range = if most == i64::MAX { format!("of at least {least}") } else { format!("from {least} to {most}") };
        self.source.wrong(number.span(), format!("expected a number {range}, found {value}"));
        None
    }
}

fn text_place(text: &Text) -> Option<Range<usize>> {
    text.as_ref().map(Spanned::span)
}

fn text_span(text: &Text) -> Range<usize> {
    text_place(text).unwrap_or(0..0)
}

fn place<T>(value: &Option<Spanned<T>>) -> Option<Range<usize>> {
    value.as_ref().map(Spanned::span)
}

/// Line and column that the parser of SQL names, and its message without them.
fn place_in(message: &str) -> Option<(usize, usize, String)> {
    let (before, rest) = message.split_once("Line: ")?;
    let (line, rest) = rest.split_once(", Column: ")?;
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let before = before.trim_end().trim_end_matches("at").trim_end();
    Some((line.parse().ok()?, rest[..digits].parse().ok()?, format!("{before}{}", &rest[digits..])))
}

/// The comment that the file begins with, without its signs.
fn first_comment(text: &str) -> String {
    // `#:schema PATH` is a directive for editors.
    let lines = text.lines().map(str::trim_start).filter(|line| !line.starts_with("#:schema"));
    let lines = lines.skip_while(|line| line.is_empty()).take_while(|line| line.starts_with('#'));
    let lines: Vec<&str> = lines.map(|line| line.trim_start_matches('#').trim()).collect();
    lines.join("\n").trim().to_string()
}
