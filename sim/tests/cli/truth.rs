//! No word of a statement switches a check off, and reports say only what happened. The scenarios are in `truth/`.

use std::fs;

use crate::account::{edit, read};
use crate::command::{Project, all};

/// A project that has the scenario under the name x.
fn with(name: &str) -> Project {
    let project = Project::new();
    let file = format!("{}/tests/cli/truth/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    project.write("scenarios/x.toml", &fs::read_to_string(file).unwrap());
    project
}

#[test]
fn only_a_real_ttl_drops_a_query_and_the_output_names_it() {
    let project = with("holds_is_dropped_for_seattle");
    project.sim("explore x --for 1s", 10);
    edit(&project, "scenarios/x.toml", "city STRING)", "city STRING) WITH (ttl = '1d')");
    edit(
        &project,
        "scenarios/x.toml",
        "KEY, city STRING",
        "KEY, city STRING, at TIMESTAMP(3) DEFAULT now(), TIME INDEX (at)",
    );
    edit(&project, "scenarios/x.toml", "INTO shops", "INTO shops (id, city)");
    let output = all(&project.command("explore x --for 1s").output().unwrap());
    assert!(output.contains("not checked: the `holds` query \"SELECT * FROM cities WHERE n <> 99\""), "{output}");
}

#[test]
fn a_column_named_uuid_is_compared_with_the_reference() {
    let project = with("reference_skips_a_column_named_uuid");
    let counts = || {
        let output = project.sim("run x --seeds 1..1 --verbose", 0);
        Vec::from_iter(output.lines().filter(|line| line.contains("compared")).map(String::from))
    };
    let with_uuid = counts();
    edit(&project, "scenarios/x.toml", "uuid", "code");
    assert!(!with_uuid.is_empty());
    assert_eq!(with_uuid, counts());
    with("result_with_a_column_named_uuid").sim("run x --seeds 1..1", 0);
}

#[test]
fn a_column_named_uuid_has_an_exact_snapshot() {
    let project = with("fill_snapshot_with_a_column_named_uuid");
    project.sim("run x --seeds 1..1 --update-snapshots", 0);
    assert!(read(&project, "snapshots/x.fill.snap").contains("with 6 rows stored, up to key (6)"));
}

#[test]
fn the_shrinker_keeps_the_rows_of_an_admin() {
    let project = with("shrinker_drops_the_rows_of_an_admin");
    project.sim("run x --seeds 1..1 --shrink --out out", 10);
    assert!(read(&project, "out/x@1/shrunk.toml").contains("INSERT INTO staff"));
}

#[test]
fn a_comment_hides_neither_a_fill_nor_a_wait() {
    let project = with("comment_hides_a_fill");
    edit(&project, "scenarios/x.toml", "\"WAIT", "\"-- until ready\\nWAIT");
    let output = project.command("upgrade x --seeds 1..1 --from").arg(env!("CARGO_BIN_EXE_sim")).output().unwrap();
    assert!(output.status.success(), "{}", all(&output));
}

#[test]
fn a_late_write_holds_its_fill_and_an_early_one_has_its_row() {
    let project = with("late_write");
    project.sim("replay x --seed 1", 0);
    edit(&project, "scenarios/x.toml", "90%", "20%");
    edit(&project, "scenarios/x.toml", "chunk_rows = 8", "chunk_rows = 1");
    project.sim("replay x --seed 1 --out out", 0);
    assert!(read(&project, "out/x@1/fill.txt").contains("with 16 rows stored"));
}

#[test]
fn the_batch_size_suits_the_side_that_a_rule_watches() {
    let project = with("join_with_defaults");
    assert!(project.sim("check x", 0).contains("fill_chunk_rows = 64"));
}

/// Only its content shows that `data/book.toml` is no scenario. So the warnings tell which commands have opened it.
#[test]
fn a_command_for_one_scenario_opens_no_other_file() {
    let project = Project::new();
    project.write("scenarios/data/book.toml", "[book]\n");
    project.write("snapshots/book.snap", "");
    let warnings = |command: &str| {
        let output = all(&project.command(command).output().unwrap());
        ["book.toml is skipped", "book.snap has no scenario"].map(|warning| output.contains(warning))
    };
    assert_eq!(warnings("check one"), [false, false]);
    assert_eq!(warnings("run one --seed 1"), [false, false]);
    assert_eq!(warnings("check *o*"), [true, false]);
    assert_eq!(warnings("run --seed 1"), [true, true]);
}

#[test]
fn another_toml_file_in_a_subfolder_is_skipped_with_a_warning() {
    let project = Project::new();
    project.write("scenarios/data/one.toml", "names = [\n  ['step'],\n]\n[book]\ntitle = 'x'\n");
    let output = project.command("check").output().unwrap();
    assert!(output.status.success() && all(&output).contains("data/one.toml is skipped"), "{}", all(&output));
    project.write("scenarios/data/broken.toml", "titel = 'x'\n[[step]\n");
    project.refusal("check");
}

#[test]
#[ignore = "repeat: it has to reach a large limit"]
fn work_without_progress_fails_by_its_events_and_replays() {
    let project = with("busy_without_progress");
    let (seeds, _) = project.json("run x --seeds 1..1 --out out", 11);
    assert_eq!(seeds[0]["signature"], "liveness: the run works without progress");
    assert!(project.sim("replay out", 11).contains(seeds[0]["fingerprint"].as_str().unwrap()));
}
