//! Endings: steps that run after a scenario's own checks, and use state that nothing else would have read.
//!
//! An ending names no table and no node, so it fits any scenario. `run::ending` carries it out.
//!
//! `outlast`, `lose_another` and `faults_stay` run before the calm, so their events count for snapshots and claims. The
//! others count for no snapshot, claim or `budget`. After each of those, the cluster must converge without leaks.
//!
//! An ending's statement is skipped if the engine refuses it as invalid. `storage_full` is accepted only if a majority
//! lacks room, and `view_failed` only if a view has an error. Small disks are enlarged after `outlast`, and before each
//! later ending except `idle` and `settle`.

use std::fmt;
use std::str::FromStr;

use super::fault::words;
use super::period::as_text;
use super::position::one_of;
use super::steps::all_steps;
use super::{Action, Step};
use crate::draw::Draws;

words! {
    /// One step of an ending.
    Ending("an ending") {
        /// Before the calm, breaks a minority of the nodes and lifts the faults of the others. Those must serve, take a
        /// write and finish the running fills.
        FaultsStay = "faults_stay",
        /// Only checks for leaks, as every ending does.
        Idle = "idle",
        /// Starts the fills of a view and an index, breaks a minority of the nodes, and makes the checks of `settle`.
        LoseMinority = "lose_minority",
        /// Every replica flushes and compacts, and must then hold no garbage. Meta writes its catalog.
        Compact = "compact",
        /// All nodes lose power or crash at once, and start again.
        Restart = "restart",
        /// Erases one node's disk, so that its peers rebuild its replicas. If a majority needs those replicas, it moves
        /// them away instead.
        Rebuild = "rebuild",
        /// Each node in turn leads all its regions. The regions take writes, and the views must follow.
        Lead = "lead",
        /// Sets the fields to NULL, and then empties one table after the other. The views are checked in between.
        Retract = "retract",
        /// Drops every view, table and source.
        Drop = "drop",
        /// Starts fills, and gives one or two nodes a lasting fault. The other nodes must read, write, finish the
        /// fills, run DDL and change the cluster. Meta must not make a region depend on a node that cannot store an
        /// entry.
        SickMinority = "sick_minority",
        /// Erases disks while clients change the catalog and a survivor lags. Then it runs `ADMIN RECOVER`, which may
        /// lose only what its preview announces.
        LoseMajority = "lose_majority",
        /// Makes the checks of `settle` before the calm, beside the faults of nodes, links and disks that have no end.
        /// It lifts the faults of messages, brokers and CPUs. It also demands a write, unless that could change
        /// `result` or `holds`.
        Outlast = "outlast",
        /// Each region must serve, have all its replicas, and come to rest: no more elections, transfers or snapshots.
        Settle = "settle",
        /// One table is emptied, or loses a column, its indexes, its views or itself. Old and new sessions then use the
        /// same keys, files, names and topics again.
        Reuse = "reuse",
        /// Before the calm, one more node loses power. Each region that keeps a usable majority must take a write.
        LoseAnother = "lose_another",
    }
}

/// The steps that [`draw`] chooses from, with their chances. Each one reads what those before it have stored.
const DRAWN: &[(Ending, f64)] = &[
    (Ending::LoseMinority, 0.02),
    (Ending::Compact, 0.4),
    (Ending::Restart, 0.3),
    (Ending::Rebuild, 0.1),
    (Ending::Lead, 0.3),
    (Ending::SickMinority, 0.3),
    (Ending::LoseMajority, 0.2),
    (Ending::Retract, 0.3),
    (Ending::Compact, 0.1),
    (Ending::Drop, 0.25),
    (Ending::Restart, 0.06),
];

/// A random ending for any scenario. It has no step that runs before the calm, whose fault counts for the scenario's claims.
pub(crate) fn draw(seed: u64) -> Vec<Ending> {
    let draws = Draws::new(seed);
    let drawn = DRAWN.iter().enumerate().filter(|(at, (_, chance))| draws.chance(format_args!("ending/{at}"), *chance));
    let mut ending: Vec<Ending> = [Ending::Settle].into_iter().chain(drawn.map(|(_, (part, _))| *part)).collect();

    // A recovery may forget which ids and names were used. The steps that remove everything come last.
    if draws.chance("ending/reuse", if ending.contains(&Ending::LoseMajority) { 0.8 } else { 0.3 }) {
        let removal = ending.iter().position(|part| matches!(part, Ending::Retract | Ending::Drop));
        ending.insert(removal.unwrap_or(ending.len()), Ending::Reuse);
    }
    ending.dedup();
    ending
}

impl Ending {
    /// Whether it checks what regions are [owed](crate::oracle::owed).
    pub(crate) fn demands_progress(self) -> bool {
        self.is_before_calm() || matches!(self, Ending::Settle | Ending::LoseMinority | Ending::SickMinority)
    }

    pub(crate) fn is_before_calm(self) -> bool {
        matches!(self, Ending::FaultsStay | Ending::Outlast | Ending::LoseAnother)
    }
}

/// The steps of the ending.
pub(crate) fn steps(steps: &[Step]) -> Vec<(&Step, Ending)> {
    let part = |step: &Step| if let Action::Ending(part) = step.action { Some(part) } else { None };
    all_steps(steps).into_iter().filter_map(|step| Some((step, part(step)?))).collect()
}

/// The ending among `steps`.
pub(crate) fn of(steps: &[Step]) -> Vec<Ending> {
    self::steps(steps).into_iter().map(|(_, part)| part).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_step_that_fits_any_scenario_is_drawn() {
        let drawn: BTreeSet<Ending> = (0..200).flat_map(draw).collect();
        let missing: Vec<&Ending> = Ending::ALL.iter().filter(|part| !drawn.contains(*part)).collect();
        assert_eq!(missing, [&Ending::FaultsStay, &Ending::Idle, &Ending::Outlast, &Ending::LoseAnother]);
    }

    #[test]
    fn a_misspelt_or_repeated_ending_is_refused() {
        for (step, hint) in [
            ("ending = \"restrat\"", "did you mean \"restart\"?"),
            ("repeat = 2\nsteps = [{ ending = \"lead\" }]", "cannot be inside `repeat`"),
        ] {
            let text = format!("# Goal.\ntitle = \"x\"\n[[step]]\n{step}\n[expect]\nholds = [\"SELECT 1\"]\n");
            let message =
                crate::scenario::Scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_err().to_string();
            assert!(message.contains(hint), "{message}");
        }
    }
}
