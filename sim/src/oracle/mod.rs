//! Oracles check the engine's promises, during a run and at its end.
//!
//! # Invariants
//!
//! * Every checker of events implements [`Oracle`] and is registered in `run/hub/oracles.rs`. The checks that wait
//!   are in `run/scrub.rs` and `run/ending/judge.rs`.
//! * It receives each [`Event`] and each [`Notice`] synchronously and in order.
//! * It reads entries, leaders and replicas from the [`model`], unless its own record of them is the check.
//! * It never awaits, draws or calls the cluster. The run's probes and clients bring it what they read.
//! * Expected rows come from the [`model`] or from clients' statements, never from the engine's storage or view code.
//! * It counts each check in its [`checks::Checks`], as held, excused or broken.
//! * An oracle that applies to a run and checks nothing makes the run vacuous.
//!
//! The oracles follow the loss of an `ADMIN RECOVER`. If a second recovery restores entries that the first one lost,
//! the oracles in [`NEED_HISTORY`] stop. The account keeps their earlier checks, and adds the skip `no_history`. The
//! ledger goes on.
//!
//! Each module lists what it does not check. *At calm* means after all faults are lifted. `engine::fill` defines the
//! terms of fills.

pub(crate) mod availability;
pub(crate) mod bounds;
pub(crate) mod checks;
pub(crate) mod clients;
pub(crate) mod damage;
pub(crate) mod evidence;
pub(crate) mod excuse;
mod fills;
pub(crate) mod harm;
pub(crate) mod ids;
pub(crate) mod images;
mod indexes;
pub(crate) mod leaks;
pub(crate) mod ledger;
mod liveness;
mod meaning;
pub(crate) mod order;
pub(crate) mod owed;
pub(crate) mod placement;
pub(crate) mod promises;
mod raft;
pub(crate) mod readiness;
pub(crate) mod reference;
pub(crate) mod remedy;
mod replicas;
mod sample;
mod scans;
pub(crate) mod sinks;
mod sources;
pub(crate) mod stalls;
pub(crate) mod statements;
pub(crate) mod stops;
mod stored;
pub(crate) mod truth;
mod views;

use std::any::Any;
use std::fmt::Display;
use std::time::Duration;

use engine::event::Event;
use engine::meta::MetaState;
use engine::types::NodeId;

use crate::facts::Model;
pub(crate) use crate::facts::input::{Notice, Promise, Rewind};
pub(crate) use crate::facts::rows::is_shown;
pub(crate) use crate::outcome::account::RESULTS;
use crate::outcome::item::Item;
use checks::Checks;
pub(crate) use clients::ClientOracle;
pub(crate) use fills::rereads::Rereads;
pub(crate) use fills::split::copy_of;
pub(crate) use fills::{FillOracle, Job};
pub(crate) use images::DiskImageOracle;
pub(crate) use indexes::IndexOracle;
pub(crate) use liveness::LivenessOracle;
pub(crate) use meaning::meaning;
pub(crate) use raft::{Loss, RaftOracle};
pub(crate) use replicas::{ReplicaOracle, SILENT, judge_checksums};
pub(crate) use scans::{NAME as SCANS, ScanOracle, Scanned};
pub(crate) use sources::{NAME as SOURCES, SourceOracle};
pub(crate) use views::{Cut, ViewOracle, rows_routed_to};

/// The names of all oracles in reports, exemptions and planted bugs.
pub const NAMES: &[&str] = &[
    availability::NAME,
    clients::NAME,
    images::NAME,
    fills::NAME,
    indexes::NAME,
    leaks::NAME,
    ledger::NAME,
    LIVENESS,
    raft::NAME,
    replicas::NAME,
    scans::NAME,
    sinks::NAME,
    sources::NAME,
    views::NAME,
];

/// The demand that a statement has one entry in each region.
pub(crate) const WHOLE: &str = "clients/whole";
/// The comparison of each view of a cut with its query.
pub(crate) const CUTS: &str = "views/cuts";
/// The statements of endings, and the work that they demand beside a sick node.
pub(crate) const PROGRESS: &str = "availability/progress";
/// The [demands](owed) on a region. Each counts once for each region and each time that the cluster is judged.
pub(crate) const SERVES: &str = "availability/serves";
pub(crate) const HEALS: &str = "availability/heals";
pub(crate) const RESTS: &str = "availability/rests";
/// Each region counts once in a run: as checked if it was judged on all three demands at some time.
pub(crate) const REGIONS: &str = "availability/regions";
/// The same, for the times at which a node or a link was not usable.
pub(crate) const REGIONS_BESIDE_FAULTS: &str = "availability/regions_beside_faults";
/// The rows that the ledger has decided: as checked by a read, or as skipped if their table was emptied before it.
pub(crate) const READS: &str = "ledger/reads";
/// The checks of [`harm`].
pub(crate) const LAST_COPY: &str = "availability/last_copy";
/// The promises of a clean [stop](stops).
pub(crate) const STOPS: &str = "availability/stops";
/// What a successful `WAIT FOR CLUSTER` promises: [`readiness`].
pub(crate) const READINESS: &str = "availability/readiness";
/// The demand that the scrub removes latent damage.
pub(crate) const SCRUB: &str = "disk_images/scrub";
/// The bounds on the rows that a fill reads.
pub(crate) const REREADS: &str = "fills/rereads";
/// The [`stalls`] of all work.
pub(crate) const STALLS: &str = "liveness/stalls";
/// The [`order`] in which a view logs its batches.
pub(crate) const ORDER: &str = "fills/order";

/// The parts of oracles that have their own entry in the account of checks.
pub(crate) const PARTS: &[&str] = &[
    RESULTS,
    WHOLE,
    CUTS,
    PROGRESS,
    SERVES,
    HEALS,
    RESTS,
    REGIONS,
    REGIONS_BESIDE_FAULTS,
    LAST_COPY,
    STOPS,
    READINESS,
    READS,
    SCRUB,
    REREADS,
    STALLS,
    ORDER,
];

/// The oracles that need every entry since the cluster was created. A run from stored data lacks the early ones.
pub(crate) const NEED_HISTORY: &[&str] =
    &[clients::NAME, fills::NAME, indexes::NAME, raft::NAME, scans::NAME, sinks::NAME, sources::NAME, views::NAME];

/// The name of the [`LivenessOracle`].
pub(crate) const LIVENESS: &str = "liveness";

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// The oracle that saw it.
    pub oracle: &'static str,
    /// Names the kind of violation, the same for every seed that hits it.
    pub signature: String,
    /// What was expected and what was found, line by line, with the ids that a person needs.
    pub evidence: Vec<String>,
    /// The first wrong thing. Without it, the hub takes the subject of the event that was checked.
    pub item: Option<Box<Item>>,
}

impl Violation {
    pub(crate) fn about(self, item: impl Into<Option<Item>>) -> Violation {
        Violation { item: item.into().map(Box::new), ..self }
    }
}

fn violation(oracle: &'static str, signature: &str, evidence: impl Into<Vec<String>>) -> Violation {
    Violation { oracle, signature: signature.to_string(), evidence: evidence.into(), item: None }
}

/// The result of a check that has failed.
pub(crate) fn fail<T>(oracle: &'static str, signature: &str, evidence: impl Into<Vec<String>>) -> Result<T, Violation> {
    Err(violation(oracle, signature, evidence))
}

/// The value as text, or `nothing`.
pub(crate) fn or_nothing(what: Option<impl Display>) -> String {
    what.map_or_else(|| "nothing".to_string(), |what| what.to_string())
}

/// What an oracle may read when it receives an event.
pub(crate) struct Context<'a> {
    /// Virtual time of the event.
    pub at: Duration,
    /// The node that emitted it.
    pub node: NodeId,
    /// What has happened and what each region must hold, including this event.
    pub model: &'a Model,
    /// The current catalog.
    pub meta: &'a MetaState,
    /// The oracles that are registered before this one. They have received the event.
    pub earlier: &'a [&'a dyn Oracle],
}

impl<'a> Context<'a> {
    /// For an oracle that receives an input without the others.
    pub(crate) fn alone(at: Duration, node: NodeId, model: &'a Model) -> Context<'a> {
        static META: std::sync::LazyLock<MetaState> = std::sync::LazyLock::new(MetaState::new);
        Context { at, node, model, meta: &META, earlier: &[] }
    }

    /// The oracle of type `T`, if it is registered before this one.
    pub(crate) fn earlier<T: Oracle>(&self) -> Option<&T> {
        self.earlier.iter().find_map(|oracle| (*oracle as &dyn Any).downcast_ref())
    }
}

/// What a run contained. It decides which oracles must have checked something.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contents {
    /// A row was committed.
    pub rows: bool,
    /// A view was created.
    pub views: bool,
    /// An index was there to be checked.
    pub indexes: bool,
}

/// Checks one promise.
pub(crate) trait Oracle: Any + Send {
    /// Its name in reports, exemptions and planted bugs: one of [`NAMES`]. Several oracles may share a name.
    fn name(&self) -> &'static str;

    /// Checks an event.
    fn on_event(&mut self, _context: &Context<'_>, _event: &Event) -> Result<(), Violation> {
        Ok(())
    }

    /// The node lost its process, and with `power` also what its disk had not synced.
    fn on_crash(&mut self, _node: NodeId, _power: bool) {}

    /// Checks or notes a fact from the harness.
    fn on_notice(&mut self, _context: &Context<'_>, _notice: Notice<'_>) -> Result<(), Violation> {
        Ok(())
    }

    /// Its part of the account of checks, if the run ends now.
    fn checks(&self, meta: &MetaState, model: &Model) -> Checks;

    /// Whether it needs every entry since the cluster was created. If so, a run from stored data leaves it out.
    fn needs_history(&self) -> bool {
        NEED_HISTORY.contains(&self.name())
    }

    /// The number of checks that it made. Only the first oracle of a name counts, so that the others cannot hide that
    /// it was idle.
    fn evaluations(&self) -> u64 {
        0
    }

    /// Whether it must have checked something in a run with these contents.
    fn is_required(&self, _contents: Contents) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    /// A shared mistake would go unseen. Only `images` uses the engine's storage, to open a disk as a node would.
    #[test]
    fn oracles_use_nothing_of_how_the_engine_stores_rows_and_keeps_views() {
        let pattern = format!("{}/src/oracle/**/*.rs", glob::Pattern::escape(env!("CARGO_MANIFEST_DIR")));
        let all: Vec<_> = glob::glob(&pattern).unwrap().map(Result::unwrap).collect();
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
