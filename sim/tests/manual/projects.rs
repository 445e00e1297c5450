//! Runs the scenarios of each page in a new project, as a reader would.
//!
//! | Above a block | The block |
//! |---|---|
//! | `<!-- project file: scenarios/.. -->` | is saved. A scenario must pass at seed 1. |
//! | `<!-- OUTCOME project file: scenarios/.. -->` | is saved. One of five seeds must have that outcome. |
//! | `<!-- project file: snapshots/.. -->` | equals the snapshot that was written. |
//! | `<!-- output: PATH -->` | has only lines that the run of that scenario has printed. |
//! | `<!-- fix: PATH -->` | is a diff, after which the scenario passes. |

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use sim::internal::Outcome;
use tempfile::TempDir;

use crate::page::{Block, Page, without_snapshot_header};

struct Project {
    root: TempDir,
    /// What the last run of each scenario has printed.
    outputs: BTreeMap<String, String>,
}

impl Project {
    fn new() -> Project {
        let project = Project { root: tempfile::tempdir().unwrap(), outputs: BTreeMap::new() };
        project.sim(&["init"], Outcome::Pass);
        project
    }

    fn follow(&mut self, block: &Block) {
        let Some((label, path)) = block.label() else { return };
        let file = self.root.path().join(path);
        match label {
            "project file" if path.starts_with("snapshots/") => {
                let written = fs::read_to_string(file).unwrap();
                assert_eq!(block.text.trim(), without_snapshot_header(&written).trim(), "{path}");
            }
            "output" => {
                let output = words(&self.outputs[path]);
                for line in block.text.lines() {
                    assert!(output.contains(&words(line)), "{path} does not print: {line}\n{}", self.outputs[path]);
                }
            }
            "fix" => {
                let side =
                    |sign| Vec::from_iter(block.text.lines().filter_map(|line| line.strip_prefix(sign))).join("\n");
                let fixed = fs::read_to_string(&file).unwrap().replace(&side('-'), &side('+'));
                fs::write(file, fixed).unwrap();
                self.run(path, Outcome::Pass);
            }
            _ => {
                let Some(outcome) = label.strip_suffix("project file").map(str::trim) else { return };
                fs::write(file, &block.text).unwrap();
                if path.ends_with(".toml") {
                    self.run(path, if outcome.is_empty() { Outcome::Pass } else { outcome.parse().unwrap() });
                }
            }
        }
    }

    fn run(&mut self, path: &str, outcome: Outcome) {
        // The schedule of another build may let one seed miss a failure.
        let flags = if outcome == Outcome::Pass { ["1..1", "--update-snapshots"] } else { ["1..5", "--fail-fast"] };
        let arguments = [&["run", path, "--jobs", "1", "--allow", "unreviewed", "--seeds"][..], &flags].concat();
        let output = self.sim(&arguments, outcome);
        self.outputs.insert(path.to_string(), output);
    }

    fn sim(&self, arguments: &[&str], outcome: Outcome) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).current_dir(&self.root).output().unwrap();
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(outcome.exit_code().into()), "sim {arguments:?}: {printed}");
        printed
    }
}

/// The text with single spaces, so that the wrapping of lines does not count.
fn words(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn the_scenarios_of_each_page_end_as_it_says() {
    let mut scenarios = BTreeMap::new();
    for page in Page::all() {
        let blocks = page.blocks();
        if blocks.iter().any(Block::is_project_file) {
            let mut project = Project::new();
            blocks.iter().for_each(|block| project.follow(block));
            scenarios.insert(page.name.clone(), project.outputs.len());
        }
    }

    // A recipe without its label would not run.
    let recipes = Page::read("sim/docs/recipes.md");
    let headings = recipes.prose().filter(|(_, line)| line.starts_with("## ")).count();
    assert_eq!(scenarios[&recipes.name], headings);
    assert!(scenarios.contains_key("sim/docs/tutorial.md"), "the tutorial shows no scenario");
}
