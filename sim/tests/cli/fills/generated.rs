//! A property: all seeds of a generated mid-fill scenario give one fill snapshot.
//!
//! `FILL_CASES=200 FILL_SEEDS=10 cargo test --workspace --test cli all_seeds -- --ignored` runs more.
//! `FILL_FIRST` is the first case.

use sim::internal::Draws;

use crate::command::{Project, all};

const QUERIES: &[&str] = &[
    "SELECT g, count(*) AS n, max(n) AS top FROM t GROUP BY g",
    "SELECT k, n FROM t",
    "SELECT k, n FROM t WHERE k % 50 < 20",
    "SELECT k, n FROM t UNION ALL SELECT k, g FROM t",
];

const DEATHS: &[&str] = &[
    "crash = 'leader of it', restart_after = '300ms'",
    "crash = 'leader of it', restart_after = '2s'",
    "power_loss = 'leader of it', restart_after = '20s'",
    "power_loss = 'every node', restart_after = '1s'",
];

const OTHERS: &[&str] = &[
    "transfer_leader = 'it'",
    "isolate = 'leader of it', for = '20s'",
    "pause = 'leader of it', for = '1s'",
    "crash = 'follower of it', restart_after = '100ms'",
    "sql = 'UPDATE t SET n = n + 1 WHERE k > 100; DELETE FROM t WHERE k % 9 = 0'",
    "sql = 'START WORKLOAD w'",
];

fn scenario(case: u64) -> String {
    let draws = Draws::new(case);
    let pick = |name: &str, among: &[&'static str]| among[draws.range(name, 0..among.len() as u64) as usize];
    let regions = 1 + u64::from(draws.chance("regions", 0.3));
    let rows = regions * draws.range("rows", 150..250);
    let window = pick("window", &["4", "4", "2", "1"]);
    let view_regions = pick("view regions", &["1", "1", "2"]);
    let view = format!("MATERIALIZED VIEW v WITH (regions = {view_regions}) AS {}", pick("query", QUERIES));
    let (create, wait) = match draws.chance("index", 0.25) {
        true => ("INDEX v ON t (g)", "INDEX v ON t"),
        false => (view.as_str(), "MATERIALIZED VIEW v"),
    };

    // The rules are often within one window of each other.
    let mut rules = String::new();
    let mut percent = draws.range("first place", 0..50);
    for rule in 0..draws.range("rules", 1..4) {
        let name = |what: &str| format!("rule {rule}/{what}");
        let is_death = draws.chance(name("death"), 0.65);
        let action = pick(&name("action"), if is_death { DEATHS } else { OTHERS });
        let each = pick(&name("each"), &["", "each = 'region', "]);
        let progress = match is_death && draws.chance(name("edge"), 0.2) {
            true => pick(&name("which"), &["0%", "88%", "100%", "end of round 1", "going live"]).to_string(),
            false => format!("{percent}%"),
        };
        rules += &format!("    {{ fill = 'v', progress = '{progress}', {each}do = {{ {action} }} }},\n");
        percent += draws.range(name("distance"), 0..16);
    }

    let workload = match rules.contains("WORKLOAD") || draws.chance("workload", 0.15) {
        true => "{ name = 'w', kind = 'mutate', table = 't', ops = 12, mix = { insert = 3, update = 1, delete = 1 } }",
        false => "",
    };
    format!(
        "# Goal: one fill snapshot.
title = 'case {case}'
cluster.options = {{ fill_chunk_rows = 8, fill_window = {window} }}
step = [
    {{ sql = 'CREATE TABLE t (k BIGINT PRIMARY KEY, g BIGINT, n BIGINT) WITH (regions = {regions})' }},
    {{ sql = 'INSERT INTO t SELECT value, value % 7, value * 3 FROM generate_series(1, {rows})' }},
    {{ sql = 'CREATE {create}', unknown = 'retry' }},
    {{ sql = \"WAIT FOR {wait} TIMEOUT '300s'\", unknown = 'retry' }},
]
on = [\n{rules}]
workload = [{workload}]
expect.holds = ['SELECT k FROM t WHERE k < 0']
"
    )
}

#[test]
#[ignore = "repeat: statistical"]
fn all_seeds_give_one_fill_snapshot() {
    let setting = |name: &str, usual: u64| std::env::var(name).map_or(usual, |value| value.parse().expect(name));
    let first = setting("FILL_FIRST", 1);
    let cases = setting("FILL_CASES", 4);
    let seeds = setting("FILL_SEEDS", 3);

    let project = Project::new();
    let mut vacuous = 0;
    for case in first..first + cases {
        let text = scenario(case);
        project.write("scenarios/x.toml", &text);
        // An update fails a seed that disagrees with another. A slow fault may miss the fill, and has no snapshot then.
        let output = project.command(&format!("run x --seeds 1..{seeds} --update-snapshots")).output().unwrap();
        let told = all(&output);
        assert!(matches!(output.status.code(), Some(0 | 14)) && !told.contains("disagree"), "{text}\n{told}");
        vacuous += u64::from(!output.status.success());
    }
    assert!(vacuous <= cases.div_ceil(4), "{vacuous} of {cases} cases have a vacuous seed");
}
