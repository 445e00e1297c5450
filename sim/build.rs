//! Names the compiler and its settings, for `repro.json` and for the digest of the program.
//!
//! Each run of this script makes Cargo compile the library again. So the commit comes from `sim/stamp`.

use std::env;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let variable = |name: &str| env::var(name).unwrap_or_default();
    let version = Command::new(variable("RUSTC")).arg("--version").output().expect("the compiler runs");
    println!("cargo::rustc-env=SIM_COMPILER={}", String::from_utf8_lossy(&version.stdout).trim());
    println!("cargo::rustc-env=SIM_TARGET={}", variable("TARGET"));
    // They select hash functions, and so the order of hash maps.
    println!("cargo::rustc-env=SIM_CPU_FEATURES={}", variable("CARGO_CFG_TARGET_FEATURE"));

    // Cargo names a custom profile only in the path `PROFILE/build/PACKAGE/out`.
    let out = variable("OUT_DIR");
    let folder = out.rsplit('/').skip_while(|folder| *folder != "build").nth(1);
    println!("cargo::rustc-env=SIM_PROFILE={}", folder.filter(|folder| *folder != "debug").unwrap_or("dev"));
}
