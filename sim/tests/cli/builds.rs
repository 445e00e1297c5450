//! Programs, tests and benches share one build of their dependencies.
//!
//! Cargo builds a crate again, and all that depends on it, when a dev-dependency turns on one more of its features.

use std::collections::BTreeSet;
use std::process::Command;

/// Each crate that `cargo tree` lists with these arguments, with its features.
fn crates(arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--color", "never", "--prefix", "none", "--format", "{p} {f}"]).args(arguments);
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.trim_end_matches(" (*)").to_string()).collect()
}

#[test]
fn no_dev_dependency_adds_a_feature_to_a_dependency_of_a_program() {
    let real = ["--config", "target.'cfg(all())'.rustflags=['-Cdebuginfo=0']", "--package", "engine"];
    let benches = [&real[..3], &["seedbed-benches"]].concat();
    let (sim, server, all) = (["--package", "sim"], ["--package", "engine"], ["--workspace"]);
    for (program, tests) in [(&sim[..], &all[..]), (&server, &all), (&real, &real), (&real, &benches)] {
        let alone = crates(&[program, &["--edges", "normal,build"]].concat());
        assert!(alone.iter().any(|one| one.starts_with("datafusion v")), "{alone:?}");
        let with_tests = crates(tests);
        let rebuilt: Vec<_> = alone.difference(&with_tests).collect();
        assert!(rebuilt.is_empty(), "{program:?}: tests or benches turn on more features of {rebuilt:?}");
    }
}

#[test]
fn the_simulated_world_builds_without_the_engine() {
    let tree = crates(&["--package", "seedbed-world", "--edges", "normal,build,dev"]);
    assert!(tree.iter().any(|one| one.starts_with("seedbed-io v")), "{tree:?}");
    let heavy = ["engine v", "sim v", "datafusion", "openraft", "arrow", "parquet"];
    let found: Vec<_> = tree.iter().filter(|one| heavy.iter().any(|name| one.starts_with(name))).collect();
    assert!(found.is_empty(), "sim/world depends on {found:?}");
}

#[test]
fn wrong_flags_stop_a_build_at_once_and_are_named() {
    let of_target = ["--config", "target.'cfg(all())'.rustflags=['-Cdebuginfo=0']"];
    let for_the_server = ["--config", "env.SEEDBED_REAL_BUILD='1'"];
    for (package, flags, config, message) in [
        ("sim", Some("-D warnings"), &[][..], "the variable RUSTFLAGS replaces that flag"),
        ("sim", None, &of_target, "`target.TRIPLE.rustflags` has replaced that flag"),
        ("seedbed-stamp", Some("--cfg madsim"), &for_the_server, "remove that flag from RUSTFLAGS"),
        ("seedbed-stamp", None, &[of_target, for_the_server].concat(), ""),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["check", "--locked", "--package", package]).args(config).arg("--target-dir").arg(folder.path());
        cargo
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .env_remove("RUSTFLAGS")
            .envs(flags.map(|flags| ("RUSTFLAGS", flags)));
        let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == message.is_empty() && told.contains(message) && !told.contains("arrow"),
            "{told}"
        );
    }
}
