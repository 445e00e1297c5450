//! Writes a scenario as a file that [`parse`](super::parse) reads back.
//!
//! Keys come from serde, not from a list here: a new field of a step, a rule or `[expect]` is written without a change
//! to this file, provided that serde names it as the language does. The tests read back every scenario of the project.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use toml::{Table, Value};

use super::condition::Test;
use super::fault::Fault;
use super::language::SCENARIO;
use super::language::step::STEP;
use super::raw::Key;
use super::steps::created;
use super::target::{Region, Regions};
use super::trigger::Trigger;
use super::{Action, DrawnRule, Expect, Scenario, Statement, Step, Storm, Workload, default_options};

/// A list that is longer than this has one item a line, unless its items are single words.
const LIST_WIDTH: usize = 100;

/// Tables whose keys the language has one level higher.
const FLAT: &[&str] = &["until", "dialect"];

/// Keys that come first in a table, in this order. The others follow by the alphabet.
const FIRST: &[&str] =
    &["name", "oracle", "kind", "topic", "table", "node", "file", "files", "op", "effect", "side", "step"];

/// Keys with their values as text, in the order in which they are written.
type Entries = Vec<(String, String)>;

/// The text of `scenario`. Of a matrix it is the first cell.
pub(crate) fn to_toml(scenario: &Scenario) -> Result<String, String> {
    let mut head = vec![entry("title", &scenario.title)?];
    if !scenario.seeds.is_empty() {
        head.push(entry("seeds", &scenario.seeds)?);
    }
    if scenario.budget != Scenario::USUAL_BUDGET {
        head.push(entry("budget", &scenario.budget)?);
    }
    if scenario.accept_data_loss {
        head.push(entry("accept_data_loss", &true)?);
    }
    if scenario.wait_for_faults {
        head.push(entry("wait_for_faults", &true)?);
    }
    let goal: Vec<String> = scenario.goal.lines().map(|line| format!("# {line}").trim_end().to_string()).collect();
    let mut sections = vec![section(&goal.join("\n"), head), section("[cluster]", cluster(scenario)?)];
    for step in &scenario.steps {
        sections.push(section("[[step]]", action(&step.action)?));
    }
    for (at, one) in scenario.workloads.iter().enumerate() {
        sections.push(section("[[workload]]", unnamed(workload(one)?, "workload", at)));
    }
    for (at, one) in scenario.rules.iter().enumerate() {
        sections.push(section("[[on]]", unnamed(rule(one)?, "rule", at)));
    }
    for (at, one) in scenario.storms.iter().enumerate() {
        sections.push(section("[[storm]]", unnamed(storm(one)?, "storm", at)));
    }
    let expectations = expect(&scenario.expect)?;
    if !expectations.is_empty() {
        sections.push(section("[expect]", expectations));
    }
    Ok(sections.join("\n"))
}

/// Writes the scenario into `folder` without the short forms, which earlier releases refuse. Returns it as that file has it.
pub(crate) fn long_form(scenario: &Scenario, folder: &Path) -> Result<Scenario, String> {
    let mut scenario = scenario.clone();
    super::folders::move_to(&mut scenario, folder)?;
    // Those releases need an expectation beside the fill snapshot.
    scenario.expect.happened.push("NodeStarted".parse()?);

    let name = format!("{}.toml", scenario.name);
    let file = folder.join(&name);
    std::fs::write(&file, to_toml(&scenario)?).map_err(|err| format!("{} cannot be written: {err}", file.display()))?;
    Scenario::of_file(&file, &name, super::file::Check::Syntax, super::file::Cells::All)
        .map_err(|problems| problems.to_string())
}

fn cluster(scenario: &Scenario) -> Result<Entries, String> {
    // A shrunk scenario may have lost all statements of a client.
    let names = super::clients::names(&scenario.listed_steps(), &scenario.workloads);
    let mut cluster = scenario.cluster.clone();
    cluster.clients.retain(|name, _| names.contains(&name.as_str()));
    // It may also have lost a table.
    cluster.first_leaders.retain(|regions, _| match regions {
        Regions::OfTable(name) | Regions::One(Region::Of(name, _)) => created(&scenario.steps).contains(name),
        _ => true,
    });
    let (mut keys, usual) = (table(&cluster)?, table(&default_options())?);
    if let Some(Value::Table(options)) = keys.get_mut("options") {
        // The new file must state even the default batch size, or another one would be picked for it.
        let is_kept = |name: &str| name == "fill_chunk_rows" && scenario.depends_on_batches();
        options.retain(|name, value| usual.get(name) != Some(&*value) || is_kept(name));
    }
    Ok(entries(&[], keys))
}

fn action(action: &Action) -> Result<Entries, String> {
    match action {
        Action::Fault(one) => fault(one),
        Action::Sql(one) => statement(one),
        Action::Repeat { times, steps } => Ok(vec![entry("repeat", times)?, ("steps".to_string(), list(steps)?)]),
        _ => variant(action).map(|(verb, body)| step(&verb, body)),
    }
}

/// One step on each line.
fn list(steps: &[Step]) -> Result<String, String> {
    let lines = steps.iter().map(|step| Ok(format!("    {},\n", inline(&action(&step.action)?))));
    Ok(format!("[\n{}]", lines.collect::<Result<String, String>>()?))
}

/// The value of a rule's `do`.
fn rule_steps(steps: &[Step]) -> Result<String, String> {
    let [only] = steps else { return list(steps) };
    let mut keys = action(&only.action)?;
    // Without a second key, the statement would be read as a lone one.
    if let (Action::Sql(statement), 1) = (&only.action, keys.len()) {
        keys.push(entry("unknown", &statement.unknown)?);
    }
    Ok(inline(&keys))
}

/// Adjacent error codes of `one_of` are written as one list, and a single answer without `one_of`.
fn statement(statement: &Statement) -> Result<Entries, String> {
    let groups = statement.one_of.chunk_by(|a, b| a.error.is_some() && b.error.is_some()).map(|group| match group {
        [one] => table(one),
        errors => table(&BTreeMap::from([("error", Vec::from_iter(errors.iter().map(|one| &one.error)))])),
    });
    let answers = groups.collect::<Result<Vec<Table>, String>>()?;
    let mut keys = table(&Statement { one_of: Vec::new(), ..statement.clone() })?;
    match answers.len() {
        0 | 1 => keys.extend(answers.into_iter().flatten().filter(|(key, _)| key != "ok")),
        _ => _ = keys.insert("one_of".to_string(), answers.into()),
    }
    Ok(step("sql", Value::Table(keys)))
}

fn fault(fault: &Fault) -> Result<Entries, String> {
    match fault {
        Fault::Heal => Ok(vec![entry("heal", &true)?]),
        Fault::Option(options) => Ok(vec![entry("option", options)?]),
        _ => variant(fault).map(|(verb, body)| step(&verb, body)),
    }
}

/// The verb, then the keys that go beside it. All other keys of `body` are the verb's value.
fn step(verb: &str, body: Value) -> Entries {
    let Value::Table(mut keys) = body else { return vec![(verb.to_string(), shown(&body))] };
    let mut beside = Table::new();
    for word in STEP.key(verb).modifiers {
        beside.extend(keys.remove(*word).map(|value| (word.to_string(), value)));
    }
    let value = match verb {
        "partition" => shown(&Value::Array(["from", "to"].iter().filter_map(|side| keys.remove(*side)).collect())),
        _ => match [verb, "target", "region"].iter().find_map(|key| keys.remove(*key)) {
            Some(subject) => shown(&subject),
            None => {
                for flat in FLAT {
                    if let Some(Value::Table(inner)) = keys.remove(*flat) {
                        keys.extend(inner);
                    }
                }
                inline(&entries(STEP.key(verb).keys(), std::mem::take(&mut keys)))
            }
        },
    };
    beside.extend(keys);
    [vec![(verb.to_string(), value)], entries(STEP.keys(), beside)].concat()
}

fn rule(DrawnRule { rule, nth_most }: &DrawnRule) -> Result<Entries, String> {
    let mut keys = table(rule)?;
    keys.retain(|key, _| !["name", "line", "on", "do"].contains(&key));
    // A death at a place in a fill is at once by itself.
    if matches!(rule.on, Trigger::Fill(_)) {
        keys.remove("at_once");
    }
    if *nth_most > rule.nth {
        keys.insert("nth".to_string(), value(&[rule.nth, *nth_most])?);
    }
    let done = vec![("do".to_string(), rule_steps(&rule.steps)?)];
    Ok([vec![entry("name", &rule.name)?], trigger(&rule.on)?, entries(SCENARIO.key("on").keys(), keys), done].concat())
}

fn trigger(trigger: &Trigger) -> Result<Entries, String> {
    let (mut keys, node) = match trigger {
        Trigger::Event(condition) => {
            let mut keys = vec![entry("event", &condition.event)?];
            for (field, test) in &condition.fields {
                keys.push(match test {
                    Test::Region(regions) => entry(field, regions)?,
                    Test::Text(text) => entry(field, text)?,
                    Test::Number(..) => entry(field, &test.to_string())?,
                });
            }
            (keys, condition.node)
        }
        Trigger::Durable(durable) => {
            let step = [entry("file", &durable.file)?, entry("step", &durable.step)?, entry("when", &durable.when)?];
            let mut keys = vec![("durable".to_string(), inline(&step))];
            keys.extend(durable.regions.as_ref().map(|regions| entry("region", regions)).transpose()?);
            (keys, durable.node)
        }
        Trigger::Sending(sending) => {
            let frame = [entry("kind", &sending.kind)?, entry("side", &sending.side)?, entry("when", &sending.when)?];
            (vec![("sending".to_string(), inline(&frame))], sending.node)
        }
        Trigger::Fill(place) => {
            let mut keys = vec![entry("fill", &place.fill)?, entry("progress", &place.progress.to_string())?];
            keys.extend(place.region.as_ref().map(|region| entry("region", region)).transpose()?);
            (keys, None)
        }
    };
    keys.extend(node.map(|node| entry("node", &format!("n{node}"))).transpose()?);
    Ok(keys)
}

fn workload(workload: &Workload) -> Result<Entries, String> {
    let mut keys = table(workload)?;
    let (kind, body) = variant(&workload.kind)?;
    keys.insert("kind".to_string(), Value::String(kind));
    if let Value::Table(body) = body {
        keys.extend(body);
    }
    if matches!(workload.kind, super::WorkloadKind::Script { .. }) {
        keys.remove("kind");
    }
    if let Some(Value::Table(mix)) = keys.get_mut("mix") {
        mix.retain(|_, share| share.as_integer() != Some(0));
    }
    Ok(entries(SCENARIO.key("workload").keys(), keys))
}

fn storm(Storm { name, kinds, after_rule, from, until, every, targets }: &Storm) -> Result<Entries, String> {
    let mut keys = vec![entry("name", name)?, entry("kinds", kinds)?];
    if let Some(rule) = after_rule {
        keys.push(entry("after_rule", rule)?);
    }
    keys.extend([entry("from", from)?, entry("until", until)?, entry("every", every)?]);
    if !targets.is_empty() {
        keys.push(entry("targets", targets)?);
    }
    Ok(keys)
}

fn expect(expect: &Expect) -> Result<Entries, String> {
    let mut keys = table(expect)?;
    keys.insert("holds".to_string(), value(&expect.holds.iter().map(|held| &held.sql).collect::<Vec<_>>())?);
    Ok(entries(SCENARIO.key("expect").keys(), keys))
}

/// Without the name that the section at this position has by default.
fn unnamed(mut keys: Entries, what: &str, at: usize) -> Entries {
    keys.retain(|(key, value)| key != "name" || *value != format!("\"{what} {}\"", at + 1));
    keys
}

/// The keys of a verb or a section in their order, without those that are empty or have their default.
fn entries(declared: &[Key], mut keys: Table) -> Entries {
    keys.retain(|name, value| !declared.iter().any(|key| key.name == name && key.default.as_ref() == Some(value)));
    ordered(&keys).into_iter().filter(|(_, value)| value != "{}").collect()
}

fn ordered(keys: &Table) -> Entries {
    let mut entries: Entries = keys.iter().map(|(key, value)| (key.clone(), shown(value))).collect();
    entries.sort_by_key(|(key, _)| FIRST.iter().position(|first| first == key).unwrap_or(FIRST.len()));
    entries
}

fn section(head: &str, keys: Entries) -> String {
    keys.iter().fold(format!("{head}\n"), |text, (key, value)| text + &assignment(key, value) + "\n")
}

fn inline(keys: &[(String, String)]) -> String {
    let keys: Vec<String> = keys.iter().map(|(key, value)| assignment(key, value)).collect();
    if keys.is_empty() { "{}".to_string() } else { format!("{{ {} }}", keys.join(", ")) }
}

fn assignment(key: &str, value: &str) -> String {
    let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_bare { format!("{key} = {value}") } else { format!("{} = {value}", Value::from(key)) }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Table(keys) => inline(&ordered(keys)),
        Value::Array(items) => {
            let is_word = |item: &Value| item.as_str().is_some_and(|text| !text.contains(' '));
            let may_break = items.len() > 1 && !items.iter().all(is_word);
            let items: Vec<String> = items.iter().map(shown).collect();
            match may_break && items.join(", ").len() > LIST_WIDTH {
                true => format!("[\n    {},\n]", items.join(",\n    ")),
                false => format!("[{}]", items.join(", ")),
            }
        }
        other => other.to_string(),
    }
}

fn entry(key: &str, of: &impl Serialize) -> Result<(String, String), String> {
    Ok((key.to_string(), shown(&value(of)?)))
}

fn value(of: &impl Serialize) -> Result<Value, String> {
    Value::try_from(of).map_err(|err| format!("the scenario cannot be written: {err}"))
}

fn table(of: &impl Serialize) -> Result<Table, String> {
    Table::try_from(of).map_err(|err| format!("the scenario cannot be written: {err}"))
}

/// The name of an enum's variant, and what it holds.
fn variant(of: &impl Serialize) -> Result<(String, Value), String> {
    let variant = match value(of)? {
        Value::String(name) => Some((name, Value::Table(Table::new()))),
        Value::Table(one) => one.into_iter().next(),
        _ => None,
    };
    variant.ok_or_else(|| "the scenario cannot be written: a step has no verb".to_string())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The scenario without what depends on the layout of its file.
    fn without_lines(scenario: &Scenario) -> Scenario {
        let mut scenario = Scenario { cells: Vec::new(), ..scenario.clone() };
        scenario.each_listed_step(&mut |step| step.line = crate::outcome::line::Line::Own(0));
        scenario.picked.clear();
        scenario.sources.clear();
        scenario.counted_lines.clear();
        scenario.workload_lines.clear();
        scenario.stated_options.clear();
        scenario.sql_files.clear();
        scenario.rules.iter_mut().for_each(|drawn| drawn.rule.line = 0);
        scenario.expect.holds.iter_mut().for_each(|held| held.line = 0);
        scenario
    }

    pub(crate) fn assert_read_back(scenario: &Scenario) {
        let written = to_toml(scenario).unwrap();
        let again = Scenario::parse(&written, &scenario.name, &scenario.name, &scenario.directory);
        let again = again.unwrap_or_else(|problems| panic!("{problems}\n{written}"));
        assert_eq!(without_lines(&again), without_lines(scenario), "{written}");
    }

    #[test]
    fn every_scenario_of_the_project_is_read_back() {
        let pattern = format!("{}/../scenarios/**/*.toml", glob::Pattern::escape(env!("CARGO_MANIFEST_DIR")));
        let files: Vec<_> = glob::glob(&pattern).unwrap().map(Result::unwrap).collect();
        assert!(files.len() > 100);
        let stride = if std::env::var_os("ALL_CASES").is_some() { 1 } else { 8 };
        for file in files.into_iter().step_by(stride) {
            let scenario = Scenario::read_quickly(&file, &file.display().to_string())
                .unwrap_or_else(|problems| panic!("{problems}"));
            assert_read_back(&scenario);
            scenario.cells.iter().for_each(|(_, cell)| assert_read_back(cell));
        }
    }

    #[test]
    fn expected_answers_and_the_dialect_of_a_file_are_read_back() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("t.csv"), "k;v\n1;a\n").unwrap();
        let text = r#"# A goal.
            title = "x"
            step = [
                { load = { table = "t", file = "t.csv", delimiter = ";", null = [] } },
                { sql = "SELECT * FROM t", returns = [] },
                { sql = "SELECT * FROM t", returns = [[1, "a"], [2.5, {}]] },
                { sql = "SELECT * FROM t", one_of = [{ rows = 1 }, { returns = [] }, { error = "unknown_table" }] },
            ]
            expect = { happened = ["NodeStarted"] }"#;
        assert_read_back(
            &Scenario::parse(text, "x", "x", folder.path()).unwrap_or_else(|problems| panic!("{problems}")),
        );
    }

    #[test]
    fn a_scenario_is_written_as_people_write_it() {
        let written = "# A goal.\ntitle = \"x\"\nseeds = [3]\n\n[cluster]\nnodes = 3\noptions = { memtable_rows = 5 }\n\n\
            [[step]]\nsql = \"CREATE TABLE t (k INT PRIMARY KEY)\"\nunknown = \"retry\"\n\n\
            [[step]]\npartition = [[\"n1\"], [\"n2\"]]\nfor = \"2s\"\n\n\
            [[on]]\nevent = \"FlushStarted\"\nregion = \"t/0\"\nnth = 2\ndo = { crash = \"it\", restart_after = \"1s\" }\n\n\
            [expect]\nhappened = [\"a process crashed\"]\n";
        assert_eq!(to_toml(&Scenario::parse(written, "x", "x", Path::new(".")).unwrap()).unwrap(), written);
    }
}
