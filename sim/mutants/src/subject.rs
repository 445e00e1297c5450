//! The crates that are mutated. Each has a sample of its own.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::Value;

use crate::mutant::Mutant;
use crate::{build, files};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Engine,
    /// It exists only in the temporary copy of the repository.
    Openraft,
}

/// A feature of the engine, to which a sample can be limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Part {
    Sinks,
    /// Consistent reads.
    Cuts,
    /// ADMIN RECOVER.
    Recovery,
    /// The planner of repairs.
    Repairs,
    Scrub,
    JoinOrder,
    /// Statements by key.
    Lookups,
}

impl Part {
    /// Its modules, with their submodules.
    pub fn modules(self) -> &'static [&'static str] {
        match self {
            Part::Sinks => &["sink", "frontend/ddl/sink", "kafka/produce", "kafka/producer", "region/sink"],
            Part::Cuts => &["frontend/cut", "region/cut"],
            Part::Recovery => &[
                "frontend/admin/recover",
                "meta/runner/survivors",
                "meta/state/reconcile",
                "raft/group/recover",
                "region/recover",
                "server/region_server/recover",
            ],
            Part::Repairs => &["meta/fitness", "meta/planner", "server/repair", "server/region_server/peers"],
            Part::Scrub => &["log/scrub", "server/region_server/scrub"],
            Part::JoinOrder => &["sql/view/reorder"],
            Part::Lookups => &["frontend/read/lookup", "sql/lookup"],
        }
    }

    pub fn has(self, mutant: &Mutant) -> bool {
        let module = Path::new(&mutant.file).with_extension("");
        self.modules().iter().any(|own| module.starts_with(Path::new("engine/src").join(own)))
    }
}

impl Subject {
    /// The name of the crate, and of its folder in the copy.
    pub fn name(self) -> &'static str {
        match self {
            Subject::Engine => "engine",
            Subject::Openraft => "openraft",
        }
    }

    /// The modules that are mutated, with their submodules.
    pub fn modules(self) -> &'static [&'static str] {
        match self {
            Subject::Engine => &[
                "fill",
                "log",
                "meta",
                "raft",
                "region",
                "sink",
                "source",
                "storage",
                "view",
                "frontend/cut",
                "frontend/ingest",
                "frontend/read/lookup",
                "frontend/admin/recover",
                "frontend/route",
                "frontend/ddl/sink",
                "frontend/write",
                "kafka/produce",
                "kafka/producer",
                "server/repair",
                "server/region_server/peers",
                "server/region_server/recover",
                "server/region_server/scrub",
                "sql/lookup",
                "sql/view/reorder",
            ],
            Subject::Openraft => &[
                "engine/engine_impl",
                "engine/handler",
                "engine/log_id_list",
                "progress",
                "proposer",
                "raft_state",
                "replication",
                "storage/helper",
            ],
        }
    }

    pub fn has(self, mutant: &Mutant) -> bool {
        Path::new(&mutant.file).starts_with(self.name())
    }

    /// Copies a dependency from Cargo's cache into `tree`, and makes the workspace use the copy.
    pub fn copy_into(self, tree: &Path) -> Result<()> {
        if self == Subject::Engine {
            return Ok(());
        }
        let name = self.name();
        let listing = ["metadata", "--locked", "--format-version", "1", "--filter-platform", "host-tuple"];
        let metadata: Value = serde_json::from_str(&files::output(build::cargo(tree).args(listing))?)?;
        let package = metadata["packages"].as_array().into_iter().flatten().find(|package| package["name"] == name);
        let source = package.and_then(|package| Path::new(package["manifest_path"].as_str()?).parent());
        let source = source.with_context(|| format!("this commit does not depend on {name}"))?;
        files::output(Command::new("cp").arg("-R").arg(source).arg(tree.join(name)))?;

        let manifest = tree.join("Cargo.toml");
        files::write(&manifest, &patched(&files::read(&manifest)?, name)?)
    }
}

/// The workspace's manifest with the folder `name` in place of that dependency.
fn patched(manifest: &str, name: &str) -> Result<String> {
    let mut manifest = manifest.to_string();
    // As a member, the copy would get another profile and need its test dependencies.
    for (start, addition) in [
        ("\nexclude = [", format!("\"{name}\", ")),
        ("\n[patch.crates-io]", format!("\n{name} = {{ path = \"{name}\" }}")),
    ] {
        ensure!(manifest.contains(start), "the Cargo.toml of this commit has no `{}`", start.trim());
        manifest = manifest.replacen(start, &format!("{start}{addition}"), 1);
    }
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "repeat: a rare tool"]
    fn each_module_of_a_part_has_mutants() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mutants = crate::operators::of_crate(&root, Subject::Engine).unwrap();
        for part in Part::value_variants() {
            let own = Vec::from_iter(mutants.iter().filter(|mutant| part.has(mutant)));
            assert!(own.len() < mutants.len() / 4, "{part:?}");
            for module in part.modules() {
                assert!(own.iter().any(|mutant| mutant.file.starts_with(&format!("engine/src/{module}"))), "{module}");
            }
        }
    }

    #[test]
    fn the_manifest_of_this_workspace_takes_a_copy_of_a_dependency() {
        let before = include_str!("../../../Cargo.toml");
        let after = patched(before, "x").unwrap();
        let added = Vec::from_iter(after.lines().filter(|line| !before.lines().any(|old| old == *line)));
        assert_eq!(added, [r#"exclude = ["x", "sim/foldhash"]"#, r#"x = { path = "x" }"#]);
        assert!(patched("[workspace]", "x").is_err());
    }
}
