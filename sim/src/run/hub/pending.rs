//! Tracks the `progress` rules that have fired and have not taken effect yet, so that each acts as a breakpoint. Pure.
//!
//! A rule is *pending* in one fill from its firing until everything that it awaits has happened, or until it times out.
//! Meanwhile the next rule of that fill waits, and the fill [stops](super::progress) before that rule's place.
//! The rules of other fills wait for their [turns](super::turns).
//!
//! Not here: what a fault awaits (`inject::awaited`), and how a page is held (`inject::held_pages`).
//!
//! | The rule | Has taken effect when |
//! |---|---|
//! | Kills, stops, pauses or isolates a leader of the fill | A new leader exists, the node is back, or no majority is left |
//! | Transfers a leadership | The new leader has taken over |
//! | Stops any other node | The node has exited |
//! | Has a `rolling_restart` | The last node is back |
//! | Restarts or resumes a node, or heals the network | The replicas of the fill's regions follow their leaders again |
//! | Adds or removes a node | The node has joined, or has handed over its regions of the fill |
//! | Has `sql` | The statements have returned, or one of them waits for the fill |
//! | Starts a workload | The workload has written |
//! | Injects any other fault | The fault has begun |
//! | Has a script | Each of its faults has taken effect, and its last step has returned or waits for the fill |
//!
//! After a transfer with `back_after` the fill goes on, but the next rule and the end of the round wait for the
//! hand-back.
//!
//! A rule times out at its *bound*: 20 s or 10 × `election_max_ms`, whichever is longer, plus its `after` and
//! `back_after`. The time of a script does not count, because each step has its own timeout. Nor does the time of an exact
//! rule's `sql`, unless a branch may block it.
//!
//! A rule may also wait for the *victim* of an earlier rule, if that rule's `for` or `restart_after` is shorter than
//! the bound. The fill may end before the last victim is back.
//!
//! * A rule that kills, stops, pauses or isolates a node waits until the victim of an earlier `stop`, or of a rule with
//!   `each`, is back and has caught up.
//! * A rule that pauses or isolates a leader with `for` waits for any earlier victim, if the region needs both nodes
//!   for its majority.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use engine::types::{NodeId, RegionId};

use crate::facts::fills::FillId;
use crate::plan::Plan;
use crate::scenario::Rule;

/// A rule may take so many election timeouts. That allows for an election with split votes, and a handover after it.
const ELECTIONS_MAX: u32 = 10;
/// The bound under short election timeouts. Statements and workloads do not get faster with those.
const BOUND_MIN: Duration = Duration::from_secs(20);
/// A fill outlasts the last fault of its storm by this time.
const AFTER_A_STORM: Duration = Duration::from_millis(100);

/// What must happen before a rule has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::run) enum Awaited {
    Injection,
    /// A hook has halted the node, and its kill is not complete.
    Kill(NodeId),
    /// The region has a leader in a term after `term`. If the old leader, `victim`, was cut off or killed, its return
    /// is enough too.
    Leader {
        region: RegionId,
        term: u64,
        victim: Option<NodeId>,
    },
    /// The reachable replicas of the fill's regions have caught up.
    CatchUp,
    /// All replicas of the region are back, or so many that it would keep its majority if one more failed.
    Spare(RegionId),
    /// The rule's victim runs again, and has caught up. Only a rule that takes another node away waits for this.
    Return(NodeId),
    /// The leader has accepted the transfer back to the old one.
    HandBack,
    Join(NodeId),
    /// Meta has accepted the removal of a node.
    Removal,
    /// The rule's script or its statements have returned, or the next one waits for the fill.
    Steps,
    /// The workload of this name has written, or has ended.
    Write(String),
}

#[derive(Clone, Debug)]
pub(in crate::run) struct Pending {
    pub id: FillId,
    pub rule: String,
    /// The rule only kills, before the code that emitted its event continues. Such rules fire together if they share a place.
    pub at_once: bool,
    pub awaited: Vec<Awaited>,
    /// Its bound does not run while it awaits its steps.
    is_patient: bool,
    /// From its firing to the end of its bound.
    times: Range<Duration>,
}

/// The length of periods that may overlap, and come in the order of their ends.
#[derive(Default)]
pub(in crate::run) struct Stopwatch {
    pub total: Duration,
    until: Duration,
}

/// How far a run can make a fill wait for its rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Control {
    /// No injector reports the effects of rules.
    None,
    /// Rules act in order. A real process cannot be held.
    Order,
    Hold,
}

/// The faults that a rule starts with `after_rule`.
#[derive(Default)]
struct Storm {
    /// The planned time of the last one, from the rule's firing.
    last: Duration,
    /// How many are not injected yet. A fault comes late if its victim is down.
    left: usize,
    /// When one was last injected.
    injected: Duration,
}

/// A storm that a rule has started. The rest of the round is spread over the storm's time.
struct Pace {
    id: FillId,
    rule: String,
    positions: Range<u64>,
    times: Range<Duration>,
}

pub(in crate::run) struct Pendings {
    pub control: Control,
    /// The longest time that a rule may take, after its own delay.
    pub bound: Duration,
    /// A branch adds a fault that no step ends.
    has_added_fault: bool,
    /// The time for which pages have been held so far.
    pub held: Stopwatch,
    /// The part of it in which a fill could have made progress.
    pub delayed: Stopwatch,
    /// In the order of their firings.
    all: Vec<Pending>,
    /// The rules that no fill waits for any more: they have exceeded the bound, or have found their victim dead.
    excused: BTreeSet<(FillId, String)>,
    /// By rule.
    storms: BTreeMap<String, Storm>,
    paces: Vec<Pace>,
}

impl Pendings {
    pub(super) fn new(plan: &Plan) -> Pendings {
        let mut storms: BTreeMap<String, Storm> = BTreeMap::new();
        for fault in &plan.faults {
            if let Some(rule) = &fault.after_rule {
                let storm = storms.entry(rule.clone()).or_default();
                storm.last = fault.at.duration().max(storm.last);
                storm.left += 1;
            }
        }

        let election = Duration::from_millis(plan.cluster.options.election_max_ms);
        Pendings {
            control: Control::None,
            bound: election.saturating_mul(ELECTIONS_MAX).max(BOUND_MIN),
            has_added_fault: plan.branches.iter().any(|branch| branch.fault.is_some()),
            held: Stopwatch::default(),
            delayed: Stopwatch::default(),
            all: Vec::new(),
            excused: BTreeSet::new(),
            storms,
            paces: Vec::new(),
        }
    }

    /// Makes a rule pending. `times` has the time of its firing, and the delay until its injection. `rest` is the range
    /// of positions from the rule's place to the end of the round.
    pub(super) fn begin(&mut self, id: FillId, rule: &Rule, times: (Duration, Duration), rest: Range<u64>) {
        let (at, delay) = times;
        if self.control == Control::None || self.is_excused(id, &rule.name) {
            return;
        }
        let until = at.saturating_add(delay).saturating_add(self.bound);
        self.all.push(Pending {
            id,
            rule: rule.name.clone(),
            at_once: rule.only_kills_at_once(),
            awaited: if rule.is_script() { vec![Awaited::Injection, Awaited::Steps] } else { vec![Awaited::Injection] },
            is_patient: rule.is_script() || rule.is_exact() && !self.has_added_fault,
            times: at..until,
        });

        if let Some(Storm { last, .. }) = self.storms.get(&rule.name) {
            let lasts = last.saturating_add(AFTER_A_STORM).min(self.bound);
            self.paces.push(Pace { id, rule: rule.name.clone(), positions: rest, times: at..at.saturating_add(lasts) });
        }
    }

    pub(crate) fn all(&self) -> &[Pending] {
        &self.all
    }

    /// The rules that one fill waits for, oldest first.
    pub(crate) fn of_fill(&self, id: FillId) -> impl Iterator<Item = &Pending> {
        self.all.iter().filter(move |pending| pending.id == id && !pending.awaits_only_returns())
    }

    /// The rule, if it is pending in a fill from `source`.
    pub(crate) fn get_mut(&mut self, rule: &str, source: Option<RegionId>) -> Option<&mut Pending> {
        self.all.iter_mut().find(|pending| pending.rule == rule && Some(pending.id.source) == source)
    }

    /// The rules that wait for their turn: the same event has fired an earlier rule of their fill, which is still pending.
    pub(crate) fn queued(&self) -> impl Iterator<Item = &Pending> {
        let is_together = |one: &Pending, other: &Pending| one.id == other.id && one.times.start == other.times.start;
        let queued = self
            .all
            .iter()
            .enumerate()
            .filter(move |(at, one)| self.all[..*at].iter().any(|other| is_together(one, other)));
        queued.map(|(_, one)| one).filter(|one| one.awaited.contains(&Awaited::Injection))
    }

    /// No rule awaits this any more.
    pub(crate) fn fulfil_all(&mut self, awaited: &Awaited) {
        self.all.iter_mut().for_each(|pending| pending.awaited.retain(|other| other != awaited));
    }

    /// Removes the rules that have taken effect or have exceeded their bound. Returns their fills.
    pub(super) fn remove_settled(&mut self, now: Duration) -> Vec<FillId> {
        let is_overdue = |pending: &Pending| pending.times.end <= now && !pending.is_in_its_steps();
        let settled = self.all.extract_if(.., |pending| pending.awaited.is_empty() || is_overdue(pending));
        settled.map(|pending| pending.id).collect()
    }

    /// The steps of the rule have returned, or the next one waits for its fill from `source`.
    pub(crate) fn end_steps(&mut self, rule: &str, source: Option<RegionId>, now: Duration) {
        self.count_scripts(now);
        let Some(pending) = self.get_mut(rule, source) else { return };
        if pending.is_in_its_steps() {
            pending.prolong(now - pending.times.start);
        }
        pending.awaited.retain(|awaited| *awaited != Awaited::Steps);
    }

    /// Counts the time of the running scripts as held. No page shows that time while the fill has no leader.
    pub(crate) fn count_scripts(&mut self, now: Duration) {
        let running = self.all.iter().filter(|pending| pending.is_in_its_steps());
        if let Some(since) = running.map(|pending| pending.times.start).min()
            && self.control == Control::Hold
        {
            self.held.add(since..now);
            self.delayed.add(since..now);
        }
    }

    /// From now on the fill does not wait for the rule.
    pub(crate) fn excuse(&mut self, id: FillId, rule: &str) {
        self.excused.insert((id, rule.to_string()));
        if let Some(pending) = self.get_mut(rule, Some(id.source)) {
            pending.awaited.clear();
        }
    }

    pub(crate) fn is_excused(&self, id: FillId, rule: &str) -> bool {
        self.excused.iter().any(|(fill, name)| *fill == id && name == rule)
    }

    /// The rule whose storm holds back the page that ends at `position`. A page waits if it would be ahead of the
    /// storm's [`Pace`], or would end the round before the storm has ended.
    pub(super) fn outrun_storm(&self, id: FillId, position: u64, now: Duration) -> Option<&str> {
        let is_ahead = |pace: &&Pace| {
            let ends_the_round = position == pace.positions.end;
            now < pace.time_of(position) || ends_the_round && self.waits_for_storm(&pace.rule, now)
        };
        self.paces.iter().filter(|pace| pace.id == id).find(is_ahead).map(|pace| pace.rule.as_str())
    }

    /// Whether the end of a round waits for further faults of the rule's storm.
    pub(crate) fn waits_for_storm(&self, rule: &str, now: Duration) -> bool {
        let Some(storm) = self.storms.get(rule).filter(|_| self.control == Control::Hold) else { return false };
        let is_open = storm.left > 0 || now < storm.injected + AFTER_A_STORM;
        is_open && self.paces.iter().any(|pace| pace.rule == rule && now < pace.times.start + self.bound)
    }

    pub(crate) fn count_storm_fault(&mut self, rule: &str, now: Duration) {
        if let Some(storm) = self.storms.get_mut(rule) {
            (storm.left, storm.injected) = (storm.left.saturating_sub(1), now);
        }
    }
}

impl Pending {
    /// Whether the rule has taken effect, and only its victims are not back yet.
    pub(crate) fn awaits_only_returns(&self) -> bool {
        !self.awaited.is_empty() && self.awaited.iter().all(|awaited| matches!(awaited, Awaited::Return(_)))
    }

    /// Whether its fill still waits for it.
    pub(crate) fn is_to_take_effect(&self) -> bool {
        self.awaited.iter().any(|awaited| !matches!(awaited, Awaited::Return(_) | Awaited::HandBack))
    }

    /// Whether it waits for its steps without a bound.
    fn is_in_its_steps(&self) -> bool {
        self.is_patient && self.awaited.contains(&Awaited::Steps)
    }

    /// Adds a time that the rule itself asks for to its bound.
    pub(crate) fn prolong(&mut self, time: Duration) {
        self.times.end = self.times.end.saturating_add(time);
    }
}

impl Stopwatch {
    pub(crate) fn add(&mut self, period: Range<Duration>) {
        self.total += period.end.saturating_sub(period.start.max(self.until));
        self.until = self.until.max(period.end);
    }
}

impl Pace {
    /// The earliest time at which a page that ends at `position` may leave.
    fn time_of(&self, position: u64) -> Duration {
        let Pace { positions, times, .. } = self;
        if position <= positions.start || position > positions.end {
            return times.start;
        }
        let share = (position - positions.start) as f64 / (positions.end - positions.start) as f64;
        times.start + (times.end - times.start).mul_f64(share)
    }
}
