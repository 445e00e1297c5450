//! The written ends of faults: a duration, a count, or whichever comes first.
//!
//! The calm may come before such an end. The account then gets the real figure. With `wait_for_faults`, the run waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::types::NodeId;

use super::{Injection, Injector};
use crate::outcome::effect::{Effect, Unit};
use crate::outcome::injected::Source;
use crate::run::hub::now;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{End, Meets, Role};
use crate::scenario::kafka::BrokerEffect;
use crate::scenario::period::Period;

/// The keys of a fault that say when it ends.
const DURATIONS: [&str; 4] = ["for", "restart_after", "back_after", "freeze"];

const POLL: Duration = Duration::from_millis(100);

/// The remedy for an end that needs only time.
pub(in crate::run) const WAIT_FOR_IT: &str = "add `wait_for_faults = true`";

#[derive(Default)]
pub(super) struct Ends {
    /// The injections that nothing has lifted yet. They may have ended by themselves.
    spells: Vec<Spell>,
    /// The sum of the written counts of each account.
    counts: BTreeMap<String, u64>,
    /// The effect of each account whose fault was lifted early.
    shortfalls: BTreeMap<String, Effect>,
    /// Each task that has yet to inject something holds a clone.
    tasks: Arc<()>,
}

/// One injection with a written end.
#[derive(Clone)]
struct Spell {
    label: String,
    fault: Fault,
    victims: Vec<u64>,
    since: Duration,
    lasts: Option<Period>,
}

impl Injector {
    /// Follows an injection that has hit.
    pub(super) fn follow_end(&self, Injection { source, label, fault, .. }: &Injection) {
        if matches!(source, Source::Branch(_)) {
            return;
        }
        let victims = self.record(|record| record.victims.clone()).unwrap_or_default();
        let ends = &mut self.shared().ends;
        if let Role::Ends(end) = fault.properties().role {
            return ends.spells.retain(|spell| !spell.is_ended_by(end, &victims));
        }

        let (lasts, times) = written_end(fault, victims.len() as u64);
        if let Some(times) = times {
            let sum = ends.counts.entry(label.clone()).or_default();
            *sum = sum.saturating_add(times);
        }
        if lasts.is_some() || times.is_some() {
            ends.spells.push(Spell { label: label.clone(), fault: fault.clone(), victims, since: now(), lasts });
        }
    }

    /// Whether a fault of the node has a written time that is not over.
    pub(super) fn returns_by_itself(&self, node: NodeId) -> bool {
        let is_running =
            |spell: &Spell| spell.lasts.is_some_and(|lasts| now() < spell.since + Duration::from_millis(lasts.ms));
        self.shared().ends.spells.iter().any(|spell| spell.victims.contains(&node.0) && is_running(spell))
    }

    /// `wait_for_faults` waits until the result is dropped.
    pub(in crate::run) fn delay_calm(&self) -> Arc<()> {
        self.shared().ends.tasks.clone()
    }

    /// Waits for each end that needs only time. A count of messages or of disk operations may never be reached.
    pub(in crate::run) async fn until_faults_end(&self) {
        let what = "the written ends of the faults".to_string();
        self.hub.state().under_way.insert(what.clone());
        loop {
            // The task of the last step's fault starts meanwhile.
            self.hub.sleep(POLL).await;
            let spells = self.shared().ends.spells.clone();
            let has_timer = spells.iter().any(|spell| spell.lasts.is_some() && self.shortfall(spell).is_some());
            if !has_timer && Arc::strong_count(&self.shared().ends.tasks) == 1 {
                break;
            }
        }
        self.hub.state().under_way.remove(&what);
    }

    /// The faults that meet such work are about to be lifted.
    pub(super) fn cut_short(&self, is_lifted: fn(Meets) -> bool) {
        let lifted =
            Vec::from_iter(self.shared().ends.spells.extract_if(.., |spell| is_lifted(spell.fault.properties().meets)));
        for spell in lifted {
            if let Some(shortfall) = self.shortfall(&spell) {
                self.shared().ends.shortfalls.insert(spell.label, shortfall);
            }
        }
    }

    /// Sets the shortfall that the account reports for the fault `label` if the fault ends now. `None` clears it.
    pub(super) fn fall_short(&self, label: &str, shortfall: Option<Effect>) {
        let shortfalls = &mut self.shared().ends.shortfalls;
        shortfalls.remove(label);
        shortfalls.extend(shortfall.map(|shortfall| (label.to_string(), shortfall)));
    }

    /// The real figure and the remedy, if the fault of this account was lifted before its written end.
    pub(in crate::run) fn shortfall_of(&self, label: &str) -> Option<Effect> {
        self.shared().ends.shortfalls.get(label).cloned()
    }

    /// None: the injection has reached its end.
    fn shortfall(&self, spell: &Spell) -> Option<Effect> {
        let done = self.effects_of(&spell.label);
        let wanted = self.shared().ends.counts.get(&spell.label).copied();
        if wanted.is_some_and(|wanted| done >= wanted) {
            return None;
        }
        if let Some(lasts) = spell.lasts {
            let real = Effect::new(Unit::Ms, (now() - spell.since).as_millis() as u64);
            return Some(real.of(lasts.ms).or_else(WAIT_FOR_IT)).filter(Effect::falls_short);
        }

        let needs_no_work = spell.fault.properties().meets == Meets::Process;
        let (unit, remedy) = if needs_no_work {
            (Unit::Crashes, WAIT_FOR_IT)
        } else {
            (Unit::Hits, "add work after it, or lower `times`")
        };
        // A fault without any effect has its own line.
        let wanted = wanted?;
        (done > 0).then(|| Effect::new(unit, done).of(wanted).or_else(remedy))
    }
}

impl Spell {
    /// Whether the scenario itself ends it, with a verb that has hit `nodes`.
    fn is_ended_by(&self, end: End, nodes: &[u64]) -> bool {
        let has_victims = end == End::Heal || self.victims.iter().all(|victim| nodes.contains(victim));
        has_victims && self.fault.properties().ended_by == Some(end)
    }
}

/// The fault's duration, and its count on all its `victims`. They are read from its keys, so a new fault needs no case.
fn written_end(fault: &Fault, victims: u64) -> (Option<Period>, Option<u64>) {
    let written = serde_json::to_value(fault).expect("every fault has an encoding");
    let key = |name: &str| written.as_object()?.values().next()?.get(name);
    let lasts = DURATIONS.iter().filter_map(|name| key(name)?.as_str()?.parse::<Period>().ok()).max();
    let times = key("times").and_then(serde_json::Value::as_u64);
    match fault {
        // Here the keys give the size of a single effect.
        Fault::Broker(fault) if matches!(fault.effect, BrokerEffect::Throttle | BrokerEffect::UncleanElection) => {
            (None, None)
        }
        // It ends at its first effect.
        Fault::Starve(_) => (lasts, Some(1)),
        // Each kind has its own count, so their sum does not show the end.
        Fault::Messages(fault) if lasts.is_some() && fault.kinds.len() != 1 => (lasts, None),
        Fault::Cut { .. } => (lasts, times),
        _ => (lasts, times.map(|times| times.saturating_mul(victims.max(1)))),
    }
}
