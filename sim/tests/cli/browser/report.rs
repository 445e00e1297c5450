//! The page of a sweep, and the ways between it and its timelines.

use std::fs;

use super::project;
use super::tab::Tab;
use crate::command::Project;
use crate::project::installed;

#[test]
#[ignore = "needs a browser"]
fn the_links_and_commands_of_a_failure_work_wherever_its_artifact_is_unpacked() {
    let project = Project::new();
    project.sim("run one --seeds 2..3 --self-test safety@2,vacuous@3 --out ci/parts/a", 10);
    fs::create_dir(project.path("ci/pages")).unwrap();
    project.sim("merge ci/parts --html ci/pages/merged.html", 10);
    let laptop = tempfile::tempdir().unwrap();
    let artifact = laptop.path().join("it's unpacked");
    fs::rename(project.path("ci"), &artifact).unwrap();
    drop(project);

    let mut tab = Tab::open(&artifact.join("pages/merged.html"));
    assert_eq!(tab.value("document.title"), "2 seeds, 2 failed");
    assert_eq!(tab.texts("article:has(details[open]) .badge"), ["safety"]);
    let command = tab.text("article .replay code");
    tab.follow("article a");
    assert_eq!(tab.text(".outcome"), "safety");
    assert_eq!(tab.text("#replay code"), command);
    tab.follow("#report");
    assert_eq!(tab.text("article .replay code"), command);

    let words = shlex::split(command.strip_prefix("cargo sim ").unwrap()).unwrap();
    installed(&artifact, &Vec::from_iter(words.iter().map(String::as_str)), 10);
}

#[test]
#[ignore = "needs a browser"]
fn a_sweep_that_fails_without_a_failed_seed_is_not_green_and_shows_its_scenarios_first() {
    let project = project(crate::ci::MATRIX);
    project.sim("run x --seeds 1..1 --deny unchecked --out out", 14);
    let mut tab = Tab::open(&project.path("out/index.html"));
    assert_eq!((tab.texts(".badge.failed").len(), tab.texts(".badge.pass").len()), (1, 0));
    assert_eq!(tab.texts("main > h2")[..2], ["Errors ", "Scenarios "]);
    assert!(tab.text("#engine h2").starts_with("Marks"));
}

#[test]
#[ignore = "needs a browser"]
fn the_page_has_no_empty_column_and_no_masked_number() {
    let project = project(
        "# Goal.\nbudget = '5s'\ncluster.nodes = 1\nstep = [{ sql = 'SELECT 1' }, { repeat = 9, steps = [{ sleep = '1s' }] }]\nexpect.holds = ['SELECT 1 WHERE false']",
    );
    project.sim("run one --seeds 2..2 --out green", 0);
    let mut tab = Tab::open(&project.path("green/index.html"));
    assert!(!tab.texts("th").concat().contains("timelines"));

    project.sim("run x --seeds 1..1 --out red", 11);
    tab.open_in_new_tab(&format!("file://{}", project.path("red/index.html").display()));
    assert!(tab.text("h3").contains("the budget of 5s of virtual time"));
    assert!(tab.texts("th").concat().contains("timelines"));
}
