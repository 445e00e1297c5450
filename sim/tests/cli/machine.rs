//! Machines that differ from the one a seed was made on: lower limits, another compiler, another target.

use std::fs;

use serde_json::Value;

use super::command::{Project, all};

#[cfg(target_os = "linux")]
#[test]
fn a_lower_limit_of_memory_is_one_warning_and_the_seeds_run_within_it() {
    let project = Project::new();
    let script = "ulimit -v 4000000 && exec \"$0\" run one --seeds 1..3 --allow unreviewed";
    let mut shell = std::process::Command::new("sh");
    let output = shell.args(["-c", script, env!("CARGO_BIN_EXE_sim")]).current_dir(project.path("")).output().unwrap();
    let told = all(&output);
    assert!(output.status.success() && told.contains("one: 3 pass"), "{told}");
    assert_eq!(told.matches("warning: workers get 3906 MB, not 4096").count(), 1, "{told}");
}

#[test]
fn a_replay_names_the_compiler_and_the_target_where_they_differ() {
    let project = Project::new();
    project.sim("replay one --seed 1 --out kept", 0);
    let file = "kept/one@1/repro.json";
    let recorded: Value = serde_json::from_slice(&fs::read(project.path(file)).unwrap()).unwrap();
    assert!(recorded["compiler"].as_str().unwrap().starts_with("rustc 1."), "{}", recorded["compiler"]);
    assert!(recorded["target"].as_str().unwrap().starts_with(std::env::consts::ARCH), "{}", recorded["target"]);
    let replayed = |repro: &Value| {
        project.write(file, &repro.to_string());
        let output = project.command("replay kept").output().unwrap();
        assert!(output.status.success(), "{}", all(&output));
        all(&output)
    };
    assert!(!replayed(&recorded).contains("another build"));

    // Only the program's own commit counts, not the project's.
    let commit = recorded["seedbed"]["commit"].as_str().unwrap();
    let is_clone = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../.git").exists();
    assert_eq!(commit.len(), if is_clone { 40 } else { 0 });
    assert!(project.sim("--version", 0).contains(commit));
    let mut other = recorded.clone();
    other["build"] = recorded["build"].as_str().unwrap().replace("unknown", "0123456789ab+").into();
    assert!(!replayed(&other).contains("another build"));

    other["seedbed"] = serde_json::json!({ "commit": "c0ffee", "url": "https://example.org/a/b", "profile": "sweep" });
    other["compiler"] = "rustc 1.0.0".into();
    other["target"] = "sparc-sun-solaris".into();
    let told = replayed(&other);
    assert!(told.contains("repeats the recorded run exactly") && !told.contains("another build"), "{told}");

    fs::create_dir(project.path(".github")).unwrap();
    project.write(".github/install-sim.sh", "");
    other["report"]["fingerprint"] = "another".into();
    let told = replayed(&other);
    for part in [
        "another build",
        "compiler: recorded with rustc 1.0.0, now",
        "target: recorded with sparc-sun-solaris",
        "bash .github/install-sim.sh --rev c0ffee --rust 1.0.0 https://example.org/a/b",
    ] {
        assert!(told.contains(part) && !told.contains("profile"), "{told}");
    }

    // The same commit and Rust for another CPU, and then on another platform.
    let mut foreign = recorded.clone();
    foreign["build"] = "unknown-00000000".into();
    foreign["report"]["fingerprint"] = "another".into();
    assert!(replayed(&foreign).contains("`target-cpu`"));
    foreign["target"] = "sparc-sun-solaris".into();
    let told = replayed(&foreign);
    assert!(told.contains("replay it on sparc-sun-solaris") && !told.contains("install"), "{told}");
    assert!(!told.contains("did not repeat"), "{told}");

    foreign["report"]["signature"] = "views: a row is missing".into();
    let told = replayed(&foreign);
    assert!(told.contains("failure did not repeat") && told.contains("recorded: views: a row is missing"), "{told}");

    // The kept plan and `--failed` lead to the same record.
    project.write(file, &foreign.to_string());
    let failed = r#"{"scenario":"one","seed":1,"profile":"default","outcome":"safety","source":"scenarios/one.toml","directory":"one@1"}"#;
    project.write("kept/failed.jsonl", failed);
    for command in ["replay kept/one@1/plan.toml", "run --failed kept"] {
        let told = all(&project.command(command).output().unwrap());
        assert!(told.contains("did not repeat") && told.contains("replay it on sparc-sun-solaris"), "{told}");
    }

    // The files of format 1 have none of these fields.
    let mut older = recorded;
    older.as_object_mut().unwrap().retain(|key, _| key != "compiler" && key != "target" && key != "seedbed");
    assert!(!replayed(&older).contains("another build"));
}

#[test]
fn the_hidden_files_of_editors_and_of_macos_are_no_scenarios() {
    let project = Project::new();
    std::os::unix::fs::symlink("user@laptop.1234", project.path("scenarios/.#one.toml")).unwrap();
    project.write("scenarios/._one.toml", "\0\u{5}\u{16}\u{7}");
    project.sim("check", 0);

    fs::create_dir(project.path("more")).unwrap();
    fs::copy(project.path("scenarios/one.toml"), project.path("more/two.toml")).unwrap();
    project.write("more/._two.toml", "\0");
    project.sim("check more/*.toml", 0);
    fs::create_dir(project.path("more/.old")).unwrap();
    project.write("more/.old/three.toml", "\0");
    project.sim("check ./more/../more/**/*.toml", 0);
}

#[test]
fn a_generated_seed_replays_outside_a_project() {
    let project = Project::new();
    fs::remove_dir_all(project.path("scenarios")).unwrap();
    let told = project.sim("replay swarm --seed 1 --until 1s", 0);
    assert!(told.contains("swarm with seed 1: stopped at 1s"), "{told}");
}
