//! Counts the effects of each declared fault. A fault without effect tested nothing, and makes the run vacuous.

use std::collections::{BTreeMap, BTreeSet};

use super::Injector;
use crate::disk::{RuleId, SimDisk};
use crate::outcome::report::Effect as Did;
use crate::plan::model::PlannedFault;
use crate::scenario::fault::model::Fault;
use crate::text::counted;

/// All injections of one step, one rule, or one kind of a storm's faults.
#[derive(Default)]
pub(super) struct Account {
    /// The first injection, in words.
    fault: String,
    injections: u64,
    did: u64,
    /// The disk rules that it armed. They count their own effects.
    pub(super) armed: Vec<(SimDisk, RuleId)>,
    /// The number of starts with changed options before it set options.
    pub(super) reconfigured: Option<u64>,
}

impl Injector {
    /// Counts an injection on the account of `label`. The end of a fault has no account.
    pub(super) fn open_account(&self, label: &str, fault: &Fault) {
        if fault.is_an_end() {
            return;
        }
        let mut shared = self.shared();
        let account = shared.accounts.entry(label.to_string()).or_default();
        account.injections += 1;
        if account.fault.is_empty() {
            account.fault = fault.to_string();
        }
    }

    /// The effects of all faults so far.
    pub fn effects(&self) -> BTreeMap<Did, u64> {
        let mut effects = self.shared().effects.clone();
        let (net, held) = (self.cluster.net().effects(), effects.get(&Did::FramesLate).copied().unwrap_or(0));
        let disks: Vec<_> = self.cluster.ids().into_iter().map(|node| self.cluster.disk(node).effects()).collect();
        effects.extend([
            (Did::ConnectionsCut, net.connections_cut + net.resets + net.given_up),
            (Did::ConnectionsForgotten, net.half_open),
            (Did::SegmentsHeld, net.segments_held),
            (Did::SegmentsSlowed, net.segments_slowed),
            (Did::FramesLate, net.frames_late + held),
            (Did::Stalls, disks.iter().map(|disk| disk.stalls).sum()),
            (Did::IoErrors, disks.iter().map(|disk| disk.io_errors()).sum()),
            (Did::Rotted, disks.iter().map(|disk| disk.rotted).sum()),
            (Did::BadSectors, disks.iter().map(|disk| disk.bad_sectors).sum()),
            (Did::WritesMisdirected, disks.iter().map(|disk| disk.misdirected).sum()),
            (Did::SyncsLied, disks.iter().map(|disk| disk.lies).sum()),
            (Did::DiskFull, disks.iter().map(|disk| disk.full).sum()),
            (Did::OptionsChanged, self.cluster.reconfigured()),
        ]);
        effects.retain(|_, amount| *amount > 0);
        effects
    }

    /// A sentence for each declared fault that had no effect and was not muted. `met` has the labels of the rules that fired.
    /// One effect is enough for a whole storm, because its victims are drawn and may be down or have nothing to spare.
    pub fn idle(&self, planned: &[PlannedFault], met: &[String]) -> Vec<(String, String)> {
        let placed: Vec<u64> = self.shared().obstacles.keys().copied().collect();
        placed.into_iter().for_each(|number| self.lift(number));
        let reconfigured = self.cluster.reconfigured();
        let shared = self.shared();
        let did = |account: &Account| {
            let fired: u64 = account.armed.iter().map(|(disk, id)| disk.fired(*id)).sum();
            account.did + fired + account.reconfigured.map_or(0, |before| reconfigured - before)
        };
        let storms: BTreeMap<&str, &str> = planned.iter().map(|fault| (fault.label(), fault.storm())).collect();
        let has_done = |label: &&str| shared.accounts.get(*label).is_some_and(|account| did(account) > 0);
        let effective: BTreeSet<&str> =
            storms.iter().filter(|(label, _)| has_done(label)).map(|(_, storm)| *storm).collect();
        let is_excused = |label: &str| {
            shared.muted.contains(label) || storms.get(label).is_some_and(|storm| effective.contains(storm))
        };
        let idle = shared.accounts.iter().filter(|(label, account)| did(account) == 0 && !is_excused(label));
        let mut idle: Vec<(String, String)> = idle
            .map(|(label, Account { fault, injections, .. })| {
                (
                    label.clone(),
                    format!("{label} ({fault}) was injected {} without effect", counted(*injections, "time")),
                )
            })
            .collect();
        let declared = planned.iter().map(PlannedFault::label).chain(met.iter().map(String::as_str));
        let late: BTreeSet<&str> =
            declared.filter(|label| !shared.accounts.contains_key(*label) && !shared.muted.contains(*label)).collect();
        idle.extend(late.into_iter().map(|label| {
            (label.to_string(), format!("{label} was never injected: the steps and workloads ended first"))
        }));
        idle
    }

    /// Counts an effect, and credits it to the account of `label`.
    pub(super) fn did(&self, label: &str, effect: Did, amount: u64) {
        self.count(effect, amount);
        self.credit(label, amount);
    }

    pub(super) fn count(&self, effect: Did, amount: u64) {
        *self.shared().effects.entry(effect).or_default() += amount;
    }

    /// Whether a node died of a fault on that account.
    pub(super) fn has_killed(&self, label: &str) -> bool {
        self.shared().accounts.get(label).is_some_and(|account| account.did > 0)
    }

    pub(super) fn credit(&self, label: &str, amount: u64) {
        if let Some(account) = self.shared().accounts.get_mut(label) {
            account.did += amount;
        }
    }
}
