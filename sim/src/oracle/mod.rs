//! Oracles: each watches one promise of the product while the run goes on, and at its end.
//!
//! An oracle hears every [`Event`] synchronously, in the order in which they happened. It never awaits, draws or calls
//! back into the cluster. It counts how often it judged something: one that was due and never did makes a run vacuous.

mod clients;
mod fills;
pub mod images;
mod indexes;
pub mod model;
mod raft;
mod replicas;
mod scans;
mod views;

use std::fmt::Display;
use std::time::Duration;

use engine::event::Event;
use engine::types::NodeId;

pub use clients::ClientOracle;
pub use fills::{FillOracle, Job};
pub use images::DiskImageOracle;
pub use indexes::IndexOracle;
pub use raft::RaftOracle;
pub use replicas::{ReplicaOracle, SILENT, judge_checksums};
pub use scans::{ScanOracle, Scanned};
pub use views::ViewOracle;

/// Every oracle, as reports, exemptions and planted bugs name it. Each is due in every run, those of views and of indexes in every
/// run that has one: one that is due and judged nothing makes the run vacuous.
pub const NAMES: &[&str] = &[
    clients::NAME,
    images::NAME,
    fills::NAME,
    indexes::NAME,
    LIVENESS,
    raft::NAME,
    replicas::NAME,
    scans::NAME,
    views::NAME,
];

/// The oracles that need every entry since the cluster was made. A run that starts from stored data has not heard the earlier ones.
pub const NEED_HISTORY: &[&str] = &[clients::NAME, fills::NAME, indexes::NAME, raft::NAME, scans::NAME, views::NAME];

/// The oracle that the run itself is: it ends within its budget, and its replicas come together when the faults are over.
pub const LIVENESS: &str = "liveness";

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The oracle that saw it.
    pub oracle: &'static str,
    /// Names the kind of violation, the same for every seed that hits it.
    pub signature: String,
    /// What was expected and what was found, line by line, with the ids that a person needs.
    pub evidence: Vec<String>,
}

/// What there may be, as evidence says it.
pub fn or_nothing(what: Option<impl Display>) -> String {
    what.map_or_else(|| "nothing".to_string(), |what| what.to_string())
}

/// Watches one promise.
pub trait Oracle: Send {
    /// Its name, as reports and planted bugs use it.
    fn name(&self) -> &'static str;

    /// Judges what just happened on `node`, at virtual time `at`.
    fn on_event(&mut self, at: Duration, node: NodeId, event: &Event) -> Result<(), Violation>;

    /// The node lost its processes, and with `power` what its disk had not synced.
    fn on_crash(&mut self, node: NodeId, power: bool);

    /// How often it judged something.
    fn evaluations(&self) -> u64;
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    /// What is judged must not be the judge: oracles know what stands in the logs, and expressions are DataFusion's. (That of disk
    /// images opens the files of a node, for that is what it asks.)
    #[test]
    fn oracles_use_nothing_of_how_the_engine_stores_rows_and_keeps_views() {
        fn files(folder: &Path) -> Vec<PathBuf> {
            let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
            entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
        }
        let all = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/oracle"));
        assert!(all.len() > 8);
        for path in all.iter().filter(|path| !path.ends_with("images.rs")) {
            let text = std::fs::read_to_string(path).unwrap();
            for module in ["view", "storage"] {
                let used = format!("engine::{module}::");
                assert!(!text.contains(&used), "{} uses {used}", path.display());
            }
        }
    }
}
