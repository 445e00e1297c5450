//! The second pass: from the checked values of a file to a [`Scenario`]. It checks how the parts fit together.
//!
//! A function returns `None` only after a problem has been recorded.

mod answers;
mod clients;
mod copy;
mod counter;
mod expect;
mod faults;
mod kafka;
mod load;
mod names;
mod progress;
mod rules;
mod scripts;
mod sql;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use engine::options::Options;
use seedbed_world::image::check_sector_bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::dry_run::{DryRun, Task};
use super::folders::data_file;
use super::language::{SCENARIO, SEED_MAX};
use super::matrix::Cell;
use super::position::{Problems, Source, fatal_problem};
use super::raw::{self, Node, Shape};
use super::steps::all_steps;
use super::target::{Region, Regions, Target};
use super::{Cluster, Scenario, Store, Unknown, Workload, implied};
use crate::archive::Archive;
use crate::outcome::Outcome;

const ONLY_IN_A_RULE: &str = "\"it\" can be used only in a rule";

pub(super) fn scenario(
    text: &str,
    cell: &Cell,
    shown: &str,
    name: &str,
    directory: &Path,
    dry_run: Option<&mut DryRun>,
) -> Result<Scenario, Problems> {
    let mut decoder = Decoder {
        source: Source::new(shown, text, &cell.edits),
        text: &cell.text,
        directory,
        unknown: Unknown::Fail,
        sql_files: Vec::new(),
        cluster: Scenario::blank(Scenario::USUAL_NODES).cluster,
        started: BTreeMap::new(),
        rule_names: BTreeSet::new(),
        taken: BTreeSet::new(),
        names: names::Names::default(),
        has_wrong_sql: false,
        has_store: false,
        in_rule: false,
        script_places: BTreeMap::new(),
        tasks: Vec::new(),
        unrolled: counter::Unrolled::default(),
    };
    let goal = first_comment(text);
    if goal.is_empty() {
        let message = "expected a comment at the top of the file that states the scenario's goal and method";
        decoder.source.wrong(0..0, message);
    }
    let raw = raw::read(&cell.text, &SCENARIO, &mut decoder.source);
    let raw = raw.map_err(|fatal| fatal_problem(shown, text, &cell.edits, fatal))?;
    let scenario = decoder.scenario(&raw, goal, name);

    // A step that could not be decoded may create a table, and a store has tables that no step creates.
    if let Some(dry_run) = dry_run.filter(|_| decoder.source.is_right() && !decoder.has_store) {
        let (spans, tasks): (Vec<_>, Vec<_>) = decoder.tasks.into_iter().unzip();
        let mut reported = BTreeSet::new();
        for (at, message) in
            dry_run.check(tasks, &decoder.cluster).into_iter().filter(|(at, _)| reported.insert(spans[*at].start))
        {
            decoder.source.wrong(spans[at].clone(), message);
        }
    }
    decoder.source.finish()?;
    let sql_files = decoder.sql_files;
    scenario.map(|full| Scenario { sql_files, ..full }).ok_or_else(|| Problems(Vec::new()))
}

struct Decoder<'a> {
    source: Source<'a>,
    /// The text of the cell, which spans refer to.
    text: &'a str,
    directory: &'a Path,
    /// The default of the steps.
    unknown: Unknown,
    sql_files: Vec<String>,
    cluster: Cluster,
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
    /// Whether the words `it` and `leader of it` mean something.
    in_rule: bool,
    /// By the name of a rule: where each of its steps is written.
    script_places: BTreeMap<String, Vec<Range<usize>>>,
    /// What a dry run replays, with the places.
    tasks: Vec<(Range<usize>, Task)>,
    unrolled: counter::Unrolled,
}

impl Decoder<'_> {
    fn scenario(&mut self, raw: &Node, goal: String, name: &str) -> Option<Scenario> {
        raw.child("cluster").into_iter().for_each(|cluster| self.cluster(cluster));
        self.check_targets(raw, false);
        let seeds = self.seeds(raw.items("seeds"));
        let is_short = raw.has("sql");
        self.unknown = raw.get("unknown").unwrap_or(if is_short { Unknown::Retry } else { Unknown::Fail });

        // The names of the rules come first, because steps may wait for them.
        let numbered = |name| raw.items(name).iter().zip(1..);
        let names = Vec::from_iter(numbered("on").map(|(rule, number)| self.rule_name(rule, number)));
        let rules = Vec::from_iter(raw.items("on").iter().zip(names).filter_map(|(rule, name)| self.rule(rule, name)));
        let mut steps = self.sql_steps(raw.items("sql"));

        steps.extend(self.steps(raw.items("step"), ", which checks the statement's answer"));
        let workloads: Vec<_> = numbered("workload").filter_map(|(one, number)| self.workload(one, number)).collect();
        let of_scripts = rules.iter().flat_map(|drawn| all_steps(drawn.rule.script()));
        let listed = Vec::from_iter(all_steps(&steps).into_iter().chain(of_scripts));
        raw.child("cluster")
            .into_iter()
            .for_each(|cluster| self.clients(cluster.items("clients"), &listed, &workloads));
        let storms = numbered("storm").filter_map(|(storm, number)| self.storm(storm, number)).collect();
        let expect = self.expect(raw);
        self.check_names();
        self.check_scripts(&steps, &rules);

        let stated = raw.child("cluster").into_iter().flat_map(|cluster| cluster.items("options"));
        let line = |(one, raw): (&Workload, &Node)| (one.name.clone(), self.source.line(raw.span().start));
        let workload_lines = workloads.iter().zip(raw.items("workload")).map(line).collect();
        let mut scenario = Scenario {
            name: name.to_string(),
            directory: self.directory.to_path_buf(),
            title: self.title(raw, &goal),
            goal,
            seeds,
            budget: raw.get("budget")?,
            wait_for_faults: raw.get("wait_for_faults")?,
            accept_data_loss: raw.get("accept_data_loss")?,
            cluster: self.cluster.clone(),
            stated_options: stated.map(|option| option.name.get_ref().clone()).collect(),
            workload_lines,
            counted_lines: std::mem::take(&mut self.unrolled.lines),
            steps,
            rules,
            workloads,
            storms,
            expect: expect?,
            ..Scenario::blank(1)
        };
        if is_short {
            scenario.steps.extend(implied::waits(&scenario));
            let has_result = raw.child("expect").is_some_and(|expect| expect.has("result"));
            if !has_result && scenario.expect.outcome == Outcome::Pass {
                scenario.expect.result = implied::result(&scenario);
            }
        }

        let options = raw.child("cluster").map(|cluster| cluster.items("options")).unwrap_or_default();
        let set = Vec::from_iter(options.iter().map(|option| option.name.get_ref().as_str()));
        let storage = super::storage_size::pick(&mut scenario, &set);
        Some(Scenario { picked: storage.into_iter().collect(), ..scenario })
    }

    /// The `title`, or else the first sentence of the goal.
    fn title(&mut self, raw: &Node, goal: &str) -> String {
        let Some(title) = raw.get::<String>("title") else {
            let paragraph = goal.split("\n\n").next().unwrap_or_default().replace('\n', " ");
            return paragraph.split(". ").next().unwrap_or_default().trim_end_matches('.').to_string();
        };
        if title.trim().is_empty() {
            self.source.wrong(raw.at("title"), "expected `title`: one line that says what the scenario shows");
        }
        title
    }

    fn seeds(&mut self, raw: &[Node]) -> BTreeSet<u64> {
        let mut seeds = BTreeSet::new();
        for item in raw {
            match item.value().and_then(|seed| seed.try_into().ok()).filter(|seed| *seed <= SEED_MAX as u64) {
                Some(seed) if seeds.insert(seed) => {}
                Some(seed) => self.source.wrong(item.span(), format!("seed {seed} is listed twice")),
                None => self.source.wrong(item.span(), "expected a seed from 0 to 2^53 - 1"),
            }
        }
        seeds
    }

    fn cluster(&mut self, raw: &Node) {
        self.cluster.nodes = raw.get("nodes").unwrap_or(self.cluster.nodes);
        if raw.get("server_defaults") == Some(true) {
            self.cluster.options = Options::default();
        }
        self.options(raw.items("options")).into_iter().for_each(|options| self.cluster.options = options);
        self.cluster.kafka = raw.child("kafka").and_then(|kafka| self.kafka(kafka));
        self.cluster.store = raw.child("store").and_then(|store| self.store(store));
        self.cluster.environment = raw.child("environment").and_then(|keys| self.decoded(keys)).unwrap_or_default();
        raw.items("first_leaders").iter().for_each(|entry| _ = self.first_leader(entry));
        let Some(disks) = raw.child("disks") else { return };
        self.cluster.disks = self.decoded(disks).unwrap_or_default();
        if let Some(Err(err)) = self.cluster.disks.sector_bytes.map(check_sector_bytes) {
            self.source.wrong(disks.at("sector_bytes"), err.to_string());
        }
    }

    fn first_leader(&mut self, raw: &Node) -> Option<()> {
        let regions: Regions = self.source.take(raw.name.span(), raw.name.get_ref().parse())?;
        if regions == Regions::One(Region::It) {
            return self.refuse(raw.name.span(), ONLY_IN_A_RULE);
        }
        self.speaks_of_regions(raw.name.span(), &regions);

        let node: Target = raw.text().parse().ok()?;
        if node.node().is_none() {
            return self.refuse(raw.span(), format!("expected a node like n2, found \"{node}\""));
        }
        self.cluster.first_leaders.insert(regions, node);
        Some(())
    }

    /// An archive that has a store for each node.
    fn store(&mut self, raw: &Node) -> Option<Store> {
        self.has_store = true;
        let store: Store = self.decoded(raw)?;
        let archive = relative(&store.file).and_then(|file| Archive::read(&data_file(self.directory, file)));
        let archive = self.source.take(raw.at("file"), archive)?;
        self.source.take(raw.span(), archive.stores(&store.folder, self.cluster.nodes))?;
        Some(store)
    }

    /// The cluster's options with these changes.
    fn options(&mut self, raw: &[Node]) -> Option<Options> {
        let before = Table::try_from(&self.cluster.options);
        let mut table = self.source.take(0..0, before.map_err(|err| err.to_string()))?;
        let names: Vec<String> = table.keys().cloned().collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut last = 0..0;
        for value @ Node { name, .. } in raw {
            last = value.span();
            if !names.contains(&name.get_ref().as_str()) {
                let message = self.source.unknown_key("an option", name, &names);
                self.source.wrong(name.span(), message);
                continue;
            }
            let before = table.insert(name.get_ref().clone(), value.value()?);
            if let Err(err) = Options::deserialize(Table::from_iter([(name.get_ref().clone(), value.value()?)])) {
                self.source.wrong(value.span(), format!("{}: {}", name.get_ref(), err.message()));
                table.extend(before.map(|before| (name.get_ref().clone(), before)));
            }
        }
        let options: Options = self.source.take(last.clone(), table.try_into().map_err(|err| err.to_string()))?;
        let valid = options.validate().map_err(|err| err.to_string());
        self.source.take(last, valid).map(|()| options)
    }

    /// Checks a query that must succeed.
    fn query(&mut self, sql: &Node) {
        self.parse_sql(sql, &[]);
        self.tasks.push((sql.span(), Task::Query(sql.text().to_string())));
    }

    /// Checks that the engine can parse the statement, unless the error is one of the `accepted` codes.
    fn parse_sql(&mut self, sql: &Node, accepted: &[&str]) {
        self.parse_part(sql, sql.text(), accepted);
    }

    /// The same for `text`, which is one of the statements in `sql`.
    fn parse_part(&mut self, sql: &Node, text: &str, accepted: &[&str]) {
        let numbered = crate::statement::job::with_id(text, |name| {
            self.speaks_of_fill(sql.span(), name);
            1
        });
        let err = match engine::sql::parse(&numbered) {
            Ok(statement) => {
                if accepted.is_empty() {
                    self.check_topic_options(sql.span(), &statement);
                }
                return self.makes(statement);
            }
            Err(err) => err,
        };
        if sql.text().trim().is_empty() || accepted.contains(&err.code()) {
            return;
        }
        let message = err.to_string();
        let (at, message) = match place_in(&message) {
            _ if text != sql.text() => (sql.span(), format!("{text}: {message}")),
            Some((line, column, rest)) => (self.source.within(sql.span(), sql.text(), line, column), rest),
            None => (sql.span(), message),
        };
        self.source.wrong(at, format!("the engine cannot parse this statement: {message}"));
        self.has_wrong_sql = true;
    }

    /// The name of a storm or a workload. It must be unique, because it selects their draws.
    fn unique(&mut self, what: &str, raw: &Node, number: usize) -> String {
        let name = raw.get("name").unwrap_or_else(|| format!("{what} {number}"));
        if !self.taken.insert(format!("{what} {name}")) {
            self.source.wrong(raw.at("name"), format!("there is a {what} \"{name}\" already"));
        }
        name
    }

    /// Checks that all nodes and regions below `raw` exist.
    fn check_targets(&mut self, raw: &Node, in_rule: bool) {
        raw.children.iter().for_each(|child| self.check_targets(child, in_rule || child.name.get_ref() == "do"));
        if let Shape::Regions(_) = raw.key.shape {
            Regions::led_by(raw.text()).iter().for_each(|regions| self.speaks_of_regions(raw.span(), regions));
            let is_awaited = ["leader", "converged"].contains(&raw.key.name);
            if is_awaited && !in_rule && matches!(Regions::led_by(raw.text()), Ok(Regions::One(Region::It))) {
                self.source.wrong(raw.span(), ONLY_IN_A_RULE);
            }
        }
        let Shape::Target(_) = raw.key.shape else { return };
        let Ok(target) = raw.text().parse::<Target>() else { return };
        if target.node() > Some(self.cluster.nodes) {
            self.source.wrong(raw.span(), format!("expected a node up to n{}, found \"{target}\"", self.cluster.nodes));
        } else if target.needs_event() && !in_rule {
            self.source.wrong(raw.span(), ONLY_IN_A_RULE);
        }
        self.speaks_of_target(raw.span(), &target);
    }

    /// The part of the model whose fields are the keys of `raw`.
    fn decoded<T: DeserializeOwned>(&mut self, raw: &Node) -> Option<T> {
        self.build(raw, raw.value()?)
    }

    fn build<T: DeserializeOwned>(&mut self, raw: &Node, fields: impl Into<Value>) -> Option<T> {
        let built = fields.into().try_into().map_err(|err| err.message().to_string());
        // After a mistake, fields are missing. Otherwise a declaration does not fit the model.
        if self.source.is_right() { self.source.take(raw.span(), built) } else { built.ok() }
    }

    fn refuse<T>(&mut self, span: Range<usize>, message: impl Into<String>) -> Option<T> {
        self.source.take(span, Err(message.into()))
    }
}

/// The table with one more entry.
fn with(mut table: Table, key: &str, value: impl Into<Value>) -> Table {
    table.insert(key.to_string(), value.into());
    table
}

fn relative(file: &str) -> Result<&str, String> {
    if Path::new(file).is_absolute() { Err("expected a path relative to the scenario".to_string()) } else { Ok(file) }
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
