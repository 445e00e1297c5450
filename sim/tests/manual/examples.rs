//! Quoted scenarios are valid, and quoted files equal the real ones.

use crate::page::{Block, Page, read, root, without_snapshot_header};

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

/// The block as a whole scenario; none if it is another kind of text, or if `projects` runs it.
fn scenario(block: &Block) -> Option<String> {
    let has_line = |start: &str| block.text.lines().any(|line| line.starts_with(start));
    if block.language != "toml" || block.is_project_file() || OTHER_TOML.into_iter().any(has_line) {
        return None;
    }
    if has_line("title = ") || has_line("sql = ") && block.text.starts_with("# ") {
        return Some(block.text.clone());
    }
    let expect = if has_line("[expect]") { "" } else { "[expect]\nresult = [\"SELECT count(*) FROM flights\"]" };
    Some(format!("# Goal: an example.\ntitle = \"example\"\n{FRAGMENT_STEPS}{}{expect}", block.text))
}

#[test]
fn every_quoted_scenario_is_valid() {
    let (mut checked, mut problems) = (0, Vec::new());
    for page in Page::all() {
        for block in page.blocks() {
            let Some(text) = scenario(&block) else { continue };
            let shown = format!("{}, block at line {}", page.name, block.line);
            let parsed = sim::scenario::parse(&text, &shown, "example", &root().join("scenarios"));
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
            let Some(("file", path)) = block.label() else { continue };
            let file = read(path);
            assert_eq!(block.text.trim(), without_snapshot_header(&file).trim(), "{}:{}", page.name, block.line);
            checked += 1;
        }
    }
    assert!(checked > 0, "no quoted file was found");
}
