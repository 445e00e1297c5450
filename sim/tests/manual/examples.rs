//! Quoted scenarios are valid, and quoted files equal the real ones.

use std::fs;
use std::process::Command;

use crate::page::{Block, Page, read, root};

const TUTORIAL: &str = "sim/docs/tutorial.md";

/// Tables that only a node's configuration, a Cargo manifest or the list of known failures has.
const OTHER_TOML: [&str; 6] = ["[[failure]]", "[nodes]", "[brokers.", "[options]", "[dependencies]", "[patch."];

/// The table and the view that a fragment of a scenario may refer to.
const FRAGMENT_STEPS: &str = r#"
[[step]]
sql = """CREATE TABLE flights (origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3), dep_delay INT,
    PRIMARY KEY (origin, carrier, flight), TIME INDEX (sched_dep)) WITH (regions = 2)"""
[[step]]
sql = "CREATE MATERIALIZED VIEW delays AS SELECT carrier, count(*) AS flights FROM flights GROUP BY carrier"
"#;

/// The block as a whole scenario; none if it is another kind of text.
fn scenario(block: &Block) -> Option<String> {
    let has_line = |start: &str| block.text.lines().any(|line| line.starts_with(start));
    if block.language != "toml" || OTHER_TOML.into_iter().any(has_line) {
        return None;
    }
    if has_line("title = ") || has_line("sql = ") && block.text.starts_with("# ") {
        return Some(block.text.clone());
    }
    let expect = if has_line("[expect]") { "" } else { "[expect]\nresult = [\"SELECT count(*) FROM flights\"]" };
    Some(format!("# Goal: an example.\ntitle = \"example\"\n{FRAGMENT_STEPS}{}{expect}", block.text))
}

/// The path in `<!-- LABEL: PATH -->` above the block.
fn quoted_path<'a>(block: &Block<'a>, label: &str) -> Option<&'a str> {
    block.above.strip_prefix(&format!("<!-- {label}: "))?.strip_suffix(" -->")
}

fn without_snapshot_header(text: &str) -> &str {
    text.strip_prefix("---\n").and_then(|rest| rest.split_once("\n---\n")).map_or(text, |(_, body)| body)
}

#[test]
fn every_quoted_scenario_is_valid() {
    let (mut checked, mut problems) = (0, Vec::new());
    for page in Page::all() {
        for block in page.blocks() {
            let Some(text) = scenario(&block) else { continue };
            let shown = format!("{}, block at line {}", page.name, block.line);
            let folder = if page.name == TUTORIAL { "sim/template/scenarios" } else { "scenarios" };
            let parsed = sim::scenario::parse(&text, &shown, "example", &root().join(folder));
            // `parse` refuses a valid file that a released `Scenario` cannot hold.
            let is_too_new = |found: &String| found.ends_with("use `sweep::written`");
            problems.extend(parsed.err().map(|found| found.to_string()).filter(|found| !is_too_new(found)));
            checked += 1;
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(checked > 0, "no scenario was found");
}

#[test]
fn every_quoted_file_equals_the_real_one() {
    let mut checked = 0;
    for page in Page::all() {
        for block in page.blocks() {
            let Some(path) = quoted_path(&block, "file") else { continue };
            let file = read(path);
            assert_eq!(block.text.trim(), without_snapshot_header(&file).trim(), "{}:{}", page.name, block.line);
            checked += 1;
        }
    }
    assert!(checked > 0, "no quoted file was found");
}

#[test]
fn the_tutorials_scenario_gives_the_snapshots_that_it_shows() {
    let project = tempfile::tempdir().unwrap();
    let sim = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).current_dir(&project).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "sim {arguments:?}: {said}");
    };
    sim(&["init"]);
    let page = Page::read(TUTORIAL);
    let blocks = page.blocks();
    let files = blocks.iter().filter_map(|block| Some((quoted_path(block, "project file")?, &block.text)));
    let (scenarios, snapshots): (Vec<_>, Vec<_>) = files.partition(|(path, _)| path.starts_with("scenarios/"));
    assert!(!scenarios.is_empty() && !snapshots.is_empty(), "the tutorial shows no scenario or no snapshot");
    for (path, text) in scenarios {
        fs::write(project.path().join(path), text).unwrap();
        sim(&["run", path, "--seeds", "1..1", "--update-snapshots"]);
    }
    for (path, text) in snapshots {
        let written = fs::read_to_string(project.path().join(path)).unwrap();
        assert_eq!(text.trim(), without_snapshot_header(&written).trim(), "{path}");
    }
}
