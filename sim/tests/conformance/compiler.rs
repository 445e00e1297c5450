//! The compiler must not have a miscompilation of LLVM 22.1. With coverage counters, the program below printed only "23".
//!
//! In its loop, one variable takes the previous value of another. Early tail duplication hands over the new value.

use std::process::Command;

const PROGRAM: &str = r#"
#[inline(never)]
fn pair(left: &u32, right: &u32) -> Option<String> {
    (left < right).then(|| format!("{left}{right}"))
}

#[inline(never)]
fn print_pairs(levels: &[&[u32]]) {
    for (lefts, rights) in levels.iter().rev().zip(levels) {
        for pair in lefts.iter().flat_map(|left| rights.iter().filter_map(|right| pair(left, right))) {
            print!("{pair} ");
        }
    }
}

fn main() {
    print_pairs(std::hint::black_box(&[&[1, 2, 3, 4][..3]]));
}
"#;

#[test]
fn a_flat_map_in_a_loop_keeps_its_outer_item() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("pairs.rs");
    std::fs::write(&source, PROGRAM).unwrap();

    let counters = ["level=3", "inline-8bit-counters", "pc-table", "prune-blocks=0", "drop-ctors"];
    let compiled = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.cargo/rustc"))
        .args(["rustc", "--edition=2024", "-Copt-level=2", "-Clto=off", "-Cpasses=sancov-module", "--out-dir"])
        .args([folder.path(), &source])
        .args(counters.map(|option| format!("-Cllvm-args=-sanitizer-coverage-{option}")))
        .status();
    assert!(compiled.unwrap().success());
    let printed = Command::new(folder.path().join("pairs")).output().unwrap().stdout;
    assert_eq!(String::from_utf8_lossy(&printed), "12 13 23 ");
}
