//! Every bound and claim of the scenario language can fail. `bounds.toml` has the table.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use sim::internal::Happened;

use crate::command::{Project, all};

#[derive(Deserialize)]
struct Table {
    inputs: String,
    checks: BTreeMap<String, Check>,
}

#[derive(Deserialize)]
struct Check {
    outcome: String,
    holds: String,
    breaks: String,
    steps: String,
    #[serde(default)]
    top: String,
}

fn table() -> Table {
    toml::from_str(include_str!("bounds.toml")).unwrap()
}

fn scenario(steps: &str, top: &str) -> String {
    format!(
        r#"# A check.
        title = "x"
        step = [
            {{ sql = "CREATE TABLE t (k INT PRIMARY KEY)" }},
            {{ sql = "INSERT INTO t SELECT value FROM generate_series(1, 80)" }},
            {steps}
        ]
        cluster.options.fill_chunk_rows = 4
        expect.holds = ["SELECT k FROM t WHERE k < 0"]
        {top}"#
    )
}

/// Each key, after that of its table. The engine's options are left out.
fn keys(schema: &Value, parent: &str, found: &mut BTreeSet<String>) {
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        found.insert(format!("{parent}{name}"));
        if name != "options" && name != "option" {
            keys(inner, &format!("{name}."), found);
        }
    }
    let others =
        schema.as_object().into_iter().flatten().filter(|(name, _)| *name != "properties").map(|(_, inner)| inner);
    others.chain(schema.as_array().into_iter().flatten()).for_each(|inner| keys(inner, parent, found));
}

#[test]
fn every_key_is_in_the_table() {
    let Table { inputs, checks } = table();
    let checked = checks.keys().filter_map(|name| name.split(',').next());
    let listed: BTreeSet<String> = inputs.split_whitespace().chain(checked).map(String::from).collect();
    let mut declared = BTreeSet::new();
    keys(&serde_json::from_str(&Project::new().sim("schema", 0)).unwrap(), "", &mut declared);
    assert_eq!(&declared ^ &listed, BTreeSet::new(), "add these keys to bounds.toml, or remove them");
}

#[test]
fn every_check_can_hold_and_can_fail() {
    let mut wrong = String::new();
    for (key, Check { outcome, holds, breaks, steps, top }) in table().checks.into_iter().step_by(crate::stride()) {
        let project = Project::new();
        for (value, flag, expected) in [(holds, " --update-snapshots", "pass"), (breaks, "", &outcome)] {
            project.write("scenarios/x.toml", &scenario(&steps, &top).replace('@', &value));
            let output = project.command(&format!("run x --seeds 1..1 --format json{flag}")).output().unwrap();
            let mut lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
            if !lines.any(|line| line["type"] == "seed" && line["outcome"] == expected) {
                wrong += &format!("{key} with {value} does not end with {expected}: {:.400}\n", all(&output));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn no_claim_holds_in_a_run_in_which_nothing_happens() {
    let words =
        [("REGIONS", "t/0"), ("TIME", "1h"), ("NUMBER", "9"), ("leader|follower", "leader"), ("EVENT", "LegLive")];
    let claim = |form: &String| {
        words.iter().fold(form.split(" [").next().unwrap().to_string(), |text, (word, value)| text.replace(word, value))
    };
    let claims: Vec<String> = Happened::forms().iter().map(claim).collect();
    let project = Project::new();
    project.write("scenarios/x.toml", &scenario("", &format!("cluster.nodes = 1\nexpect.happened = {claims:?}")));
    project.sim("replay x --seed 1 --out out", 14);

    let kept: Value = serde_json::from_slice(&std::fs::read(project.path("out/x@1/repro.json")).unwrap()).unwrap();
    let what = kept["report"]["failure"]["what"].as_str().unwrap();
    let held: Vec<&String> = claims.iter().filter(|claim| !what.contains(&format!("\"{claim}\": 0 of 1"))).collect();
    assert!(held.is_empty(), "{held:?}");
}
