//! Counts the effects of each declared fault. A fault without effect tested nothing, and makes the run vacuous.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Injection, Injector, WAIT_FOR_IT};
use crate::outcome::account::Skip;
use crate::outcome::effect::{Effect, Unit};
use crate::outcome::report::Effect as Did;
use crate::plan::PlannedFault;
use crate::run::exposure::{Payee, Spot, Window};
use crate::run::hub::now;
use crate::scenario::fault::properties::{Meets, Part};
use crate::scenario::period::Period;
use crate::text::counted;

/// A paused node shows its delayed work within this time after it continues.
const CATCH_UP: Duration = Duration::from_millis(10);

/// All injections of one step, one rule, or one kind of a storm's faults.
#[derive(Default)]
pub(super) struct Account {
    /// The label and the first injection, in words.
    fault: String,
    /// Their indexes in the history.
    injections: Vec<usize>,
    did: u64,
    meets: Meets,
    /// The work that it meets, in words.
    needs: &'static str,
    /// The injections that `did` counts an effect of.
    credited: BTreeSet<Option<usize>>,
    gauges: Vec<(Option<usize>, Gauge)>,
}

/// Why an injection may have done less than its fault says, in words.
pub(super) enum Miss {
    /// Its target meant no node.
    NoTarget(String),
    /// The state of its victim, which may keep it from its work.
    Victim(String),
    /// The state of a transfer's receiver, which cannot take over. The leader still stops for a while.
    Receiver(String),
    /// The receiver of a transfer leads already. A scenario may use a transfer to place a leader, so this is no failure.
    Needless(String),
}

/// Reads the effects of an injection that another part counts.
type Gauge = Box<dyn Fn() -> u64 + Send>;

impl Account {
    /// Why some of its injections had no effect.
    fn why_idle(&self, misses: &BTreeMap<usize, Miss>) -> String {
        let mut uncredited = self.injections.iter().rev().filter(|index| !self.credited.contains(&Some(**index)));
        match uncredited.find_map(|index| misses.get(index)) {
            Some(Miss::NoTarget(why) | Miss::Needless(why)) => why.clone(),
            Some(Miss::Victim(state)) => format!("it needs {}, but {state}", self.needs),
            Some(Miss::Receiver(_)) | None => format!("it needs {}", self.needs),
        }
    }

    /// Says that none of its injections had an effect, and why.
    fn idle_sentence(&self, misses: &BTreeMap<usize, Miss>) -> String {
        let times = counted(self.injections.len() as u64, "time");
        format!("{} was injected {times} without effect: {}", self.fault, self.why_idle(misses))
    }
}

impl Injector {
    /// Counts an injection on its account.
    pub(super) fn open_account(&self, Injection { label, fault, is_step, .. }: &Injection, index: usize) {
        let mut shared = self.shared();
        let account = shared.accounts.entry(label.to_string()).or_default();
        account.injections.push(index);
        if account.fault.is_empty() {
            account.fault = if *is_step { label.clone() } else { format!("{label} ({fault})") };
            account.meets = fault.properties().meets;
            account.needs = fault.properties().needs();
        }
    }

    /// Notes what went amiss with the current injection, if there is one.
    pub(super) fn miss(&self, miss: Miss) {
        self.shared().misses.extend(self.current.map(|index| (index, miss)));
    }

    pub(super) fn forget_miss(&self) {
        self.shared().misses.retain(|index, _| Some(*index) != self.current);
    }

    pub(super) fn is_needless(&self) -> bool {
        self.current.is_some_and(|index| matches!(self.shared().misses.get(&index), Some(Miss::Needless(_))))
    }

    /// Why the last transfer of `label` gave its region no other leader, if its receiver is the cause.
    pub(in crate::run) fn why_leader_stayed(&self, label: &str) -> Option<String> {
        let shared = self.shared();
        let account = shared.accounts.get(label)?;
        let why = match shared.misses.get(account.injections.last()?)? {
            Miss::Needless(why) => why.clone(),
            Miss::Receiver(state) => format!("its receiver {state}"),
            Miss::NoTarget(_) | Miss::Victim(_) => return None,
        };
        Some(format!("{} did not interrupt its fill: {why}. Remove `to`, or name another node", account.fault))
    }

    /// The effects of all faults so far.
    pub(crate) fn effects(&self) -> BTreeMap<Did, u64> {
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
    pub(crate) fn idle(&self, planned: &[PlannedFault], met: &[String]) -> Vec<(String, String)> {
        let placed: Vec<u64> = self.shared().obstacles.keys().copied().collect();
        placed.into_iter().for_each(|number| self.lift(number));
        let shared = self.shared();
        let storms: BTreeMap<&str, &str> = planned.iter().map(|fault| (fault.label(), fault.storm())).collect();
        let has_done = |label: &&str| shared.accounts.get(*label).is_some_and(|account| self.has_met(label, account));
        let effective: BTreeSet<&str> =
            storms.iter().filter(|(label, _)| has_done(label)).map(|(_, storm)| *storm).collect();
        let is_excused = |label: &str| {
            shared.muted.contains(label) || storms.get(label).is_some_and(|storm| effective.contains(storm))
        };
        let has_needless = |account: &Account| {
            account.injections.iter().any(|index| matches!(shared.misses.get(index), Some(Miss::Needless(_))))
        };
        let mut idle: Vec<(String, String)> = Vec::new();
        for (label, account) in &shared.accounts {
            if !self.has_met(label, account) && !is_excused(label) && !has_needless(account) {
                let edit = "Add that work after the fault, or give the fault another target or a later end";
                let how = match account.meets {
                    Meets::FileRead => ". Flush the table first, so that it has a file",
                    Meets::DiskCall => ". A read reaches the disk only if its rows are in files and not in a cache",
                    Meets::Leader => ". After a crash, first add the step `wait = { leader = \"REGION\" }`",
                    _ => "",
                };
                idle.push((label.clone(), format!("{}. {edit}{how}", account.idle_sentence(&shared.misses))));
            }
        }
        let declared = planned.iter().map(PlannedFault::label).chain(met.iter().map(String::as_str));
        let late: BTreeSet<&str> =
            declared.filter(|label| !shared.accounts.contains_key(*label) && !shared.muted.contains(*label)).collect();
        idle.extend(late.into_iter().map(|label| {
            (
                label.to_string(),
                format!("{label} was never injected: the steps and workloads ended first, so {WAIT_FOR_IT}"),
            )
        }));
        idle
    }

    fn has_met(&self, label: &str, account: &Account) -> bool {
        account.meets == Meets::Nothing || self.met(label, account) > 0
    }

    /// The number of injections that have met work.
    fn met(&self, label: &str, account: &Account) -> u64 {
        let mut met = self.cluster.exposure().met(label);
        met.extend(&account.credited);
        met.extend(account.gauges.iter().filter(|(_, read)| read() > 0).map(|(injection, _)| injection));
        met.len() as u64
    }

    /// The same as an effect, beside the number that the file `asked` for. None: nothing was injected.
    pub(in crate::run) fn effect_of(&self, label: &str, asked: Option<u64>) -> Option<Effect> {
        let shared = self.shared();
        let account = shared.accounts.get(label).filter(|_| !shared.muted.contains(label))?;
        let effect = Effect { asked, ..Effect::new(Unit::Injections, self.met(label, account)) };
        Some(effect.or_else(account.why_idle(&shared.misses)))
    }

    /// Whether the fault was injected, and is not still waiting for a disk call, a message or a row.
    pub(super) fn has_taken_effect(&self, label: &str) -> bool {
        let shared = self.shared();
        let Some(account) = shared.accounts.get(label) else { return shared.muted.contains(label) };
        let waits = account.meets == Meets::Message || account.meets.part() == Part::Machine;
        !waits || self.has_met(label, account)
    }

    /// The fault counts if its work comes to `spot` within `lasts`, and before the calm.
    pub(super) fn expose(&self, injection: &Injection, spot: Spot, lasts: Option<Period>) {
        let meets = injection.fault.properties().meets;
        let mut until = lasts.map_or(Duration::MAX, |lasts| now() + lasts.duration());
        let mut timer = None;
        if meets == Meets::Task && until > now() {
            until = until.saturating_add(CATCH_UP);
            timer = Some(now() + Duration::from_millis(self.cluster.options().heartbeat_ms));
        }
        let payee = self.payee(&injection.label);
        self.cluster.exposure().open(Window { payee, meets, spot, until: Some(until), timer });
    }

    /// As [`Injector::expose`], for a change that the calm does not undo.
    pub(super) fn expose_for_good(&self, injection: &Injection, spot: Spot) {
        let (payee, meets) = (self.payee(&injection.label), injection.fault.properties().meets);
        self.cluster.exposure().open(Window { payee, meets, spot, until: None, timer: None });
    }

    /// The fault counts if `counter` grows from now on.
    pub(super) fn gauge(&self, label: &str, counter: impl Fn() -> u64 + Send + 'static) {
        let before = counter();
        if let Some(account) = self.shared().accounts.get_mut(label) {
            account.gauges.push((self.current, Box::new(move || counter() - before)));
        }
    }

    /// The number of effects on the account of `label`.
    pub(super) fn effects_of(&self, label: &str) -> u64 {
        let count = |account: &Account| account.did + account.gauges.iter().map(|(_, read)| read()).sum::<u64>();
        self.shared().accounts.get(label).map_or(0, count)
    }

    /// Whether the faults of `label` have met work, or why not.
    pub(in crate::run) fn verdict_on(&self, label: &str) -> Result<(), Skip> {
        let shared = self.shared();
        match shared.accounts.get(label) {
            Some(account) if self.has_met(label, account) => Ok(()),
            _ if shared.muted.contains(label) => Err(Skip::Exempt),
            Some(_) => Err(Skip::NoEffect),
            None => Err(Skip::NotReached),
        }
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
        self.pay(&self.payee(label), amount);
    }

    /// The current injection, for an effect that comes later.
    pub(super) fn payee(&self, label: &str) -> Payee {
        Payee { label: label.to_string(), injection: self.current }
    }

    pub(super) fn pay(&self, payee: &Payee, amount: u64) {
        if let (1.., Some(account)) = (amount, self.shared().accounts.get_mut(&payee.label)) {
            account.did += amount;
            account.credited.insert(payee.injection);
        }
    }
}
