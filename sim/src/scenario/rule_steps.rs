//! What a rule does: the list of steps in its `do`.
//!
//! A list of one fault is a *lone* fault. So is one `sql` without other keys, which is a [`Fault::Sql`]. A lone fault has
//! no line of its own, and reports name it by its rule. Any other list is a *script*.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer, StrDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::fault::Fault;
use super::fault::properties::Role;
use super::period::Period;
use super::rule_sql::{started_workload, statements};
use super::steps::{all_steps, fault_of};
use super::trigger::Trigger;
use super::{Action, Rule, Step};

/// The steps of a rule that has only this fault.
pub(crate) fn lone(fault: Fault) -> Vec<Step> {
    vec![Step::at(0, Action::Fault(fault))]
}

/// None: the steps are a script.
pub(crate) fn lone_fault(steps: &[Step]) -> Option<&Fault> {
    if let [step] = steps { fault_of(step) } else { None }
}

impl Rule {
    /// None: it has a script.
    pub(crate) fn lone_fault(&self) -> Option<&Fault> {
        lone_fault(&self.steps)
    }

    pub(crate) fn is_script(&self) -> bool {
        self.lone_fault().is_none()
    }

    /// Empty for a lone fault.
    pub(crate) fn script(&self) -> &[Step] {
        if self.is_script() { &self.steps } else { &[] }
    }

    /// Empty for a lone fault.
    pub(crate) fn script_mut(&mut self) -> &mut [Step] {
        if self.is_script() { &mut self.steps } else { &mut [] }
    }

    /// Changes the list of steps, and keeps the rule as a file would give it.
    pub(crate) fn edit_steps(&mut self, change: impl FnOnce(&mut Vec<Step>)) {
        change(&mut self.steps);
        if let Some(fault) = self.lone_fault() {
            self.steps = lone(fault.clone());
        }
        // A node that dies at a place in a fill must not send the next batch.
        self.at_once = self.can_act_at_once() && (self.at_once || matches!(self.on, Trigger::Fill(_)));
    }

    /// Whether its first step can take effect within the event that fires it.
    fn can_act_at_once(&self) -> bool {
        self.first_fault().is_some_and(Fault::is_a_death) && self.after.is_none()
    }

    /// Whether all of it takes effect within that event.
    pub(crate) fn only_kills_at_once(&self) -> bool {
        self.at_once && !self.is_script()
    }

    /// Its first step, if that is a fault.
    pub(crate) fn first_fault(&self) -> Option<&Fault> {
        self.steps.first().and_then(fault_of)
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = &Fault> {
        all_steps(&self.steps).into_iter().filter_map(fault_of)
    }

    /// The faults that outlast the rule, and wait for something else to end them.
    pub(crate) fn open_faults(&self) -> Vec<&Fault> {
        let steps = all_steps(&self.steps);
        let is_open = |at: usize, fault: &Fault| fault.properties().awaits.is_some() && end_of(&steps, at).is_none();
        steps.iter().enumerate().filter_map(|(at, step)| fault_of(step).filter(|fault| is_open(at, fault))).collect()
    }

    /// Its faults in order, as if each one that a later step ends had a timer. That has the time of the sleeps before its
    /// end, which is the least that it lasts. A `repeat` counts at most twice.
    pub(crate) fn timed_faults(&self) -> Vec<Fault> {
        let steps = in_sequence(&self.steps);
        let mut faults = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            let Some(mut fault) = fault_of(step).cloned() else { continue };
            let end = end_of(&steps, at);
            if let (Some(end), Some(timer)) = (end, fault.timer()) {
                let slept = Period::ms(steps[at..end].iter().map(|step| sleep_ms(step)).fold(0, u64::saturating_add));
                *timer = Some(timer.map_or(slept, |written| written.min(slept)));
            }
            faults.push(fault);
        }
        faults
    }

    /// The statements that it sends and that may succeed, in order.
    pub(crate) fn statements(&self) -> Vec<String> {
        let of_step = |step: &Step| match &step.action {
            Action::Fault(Fault::Sql(sql)) => statements(sql),
            Action::Sql(statement) if statement.error.is_none() => vec![statement.sql.clone()],
            _ => Vec::new(),
        };
        all_steps(&self.steps).into_iter().flat_map(of_step).collect()
    }

    /// Whether it acts as a client, or starts one.
    pub(crate) fn is_a_client(&self) -> bool {
        all_steps(&self.steps).iter().any(|step| {
            matches!(
                step.action,
                Action::Sql(_) | Action::Check(_) | Action::Load(_) | Action::Produce(_) | Action::Fault(Fault::Sql(_))
            )
        })
    }

    /// Whether it starts the workload of this name.
    pub(crate) fn starts(&self, workload: &str) -> bool {
        self.faults().any(|fault| matches!(fault, Fault::Sql(sql) if started_workload(sql) == Some(workload)))
    }
}

/// The index of the first later step that can end the fault of the step `at`.
pub(crate) fn end_of(steps: &[&Step], at: usize) -> Option<usize> {
    let end = Role::Ends(fault_of(steps[at])?.properties().ended_by?);
    (at + 1..steps.len()).find(|later| fault_of(steps[*later]).is_some_and(|fault| fault.properties().role == end))
}

/// The steps without their `repeat`s. A body comes twice, because its end precedes its start. Inner ones come once.
fn in_sequence(steps: &[Step]) -> Vec<&Step> {
    let mut sequence = Vec::new();
    for step in steps {
        match &step.action {
            Action::Repeat { times, steps } => (0..(*times).min(2)).for_each(|_| sequence.extend(all_steps(steps))),
            _ => sequence.push(step),
        }
    }
    sequence
}

fn sleep_ms(step: &Step) -> u64 {
    if let Action::Sleep(time) = step.action { time.ms } else { 0 }
}

/// A plan has a lone fault as it is, and a script as a list.
pub(super) fn serialize<S: Serializer>(steps: &[Step], serializer: S) -> Result<S::Ok, S::Error> {
    match lone_fault(steps) {
        Some(fault) => fault.serialize(serializer),
        None => steps.serialize(serializer),
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Step>, D::Error> {
    deserializer.deserialize_any(FaultOrScript)
}

struct FaultOrScript;

impl<'de> Visitor<'de> for FaultOrScript {
    type Value = Vec<Step>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a fault, or a list of steps")
    }

    fn visit_str<E: Error>(self, verb: &str) -> Result<Vec<Step>, E> {
        Fault::deserialize(StrDeserializer::new(verb)).map(lone)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<Step>, A::Error> {
        let fault = Fault::deserialize(MapAccessDeserializer::new(&mut map))?;
        match map.next_key::<String>()? {
            Some(verb) => Err(Error::custom(format!("expected one fault, found also `{verb}`"))),
            None => Ok(lone(fault)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, steps: A) -> Result<Vec<Step>, A::Error> {
        let steps = Vec::<Step>::deserialize(SeqAccessDeserializer::new(steps))?;
        if steps.is_empty() { Err(Error::custom("expected at least one step")) } else { Ok(steps) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;
    use crate::scenario::write::tests::assert_read_back;

    fn scenario(action: &str) -> Scenario {
        let text = format!(
            "# Goal.\nsql = 'CREATE TABLE t (k INT PRIMARY KEY); CREATE INDEX i ON t (k)'\n\
             on = [{{ fill = 'i', progress = '50%', do = {action} }}]"
        );
        Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap_or_else(|err| panic!("{err}"))
    }

    fn rule(action: &str) -> Rule {
        scenario(action).rules.remove(0).rule
    }

    #[test]
    fn a_single_action_is_a_list_of_one() {
        for action in ["{ crash = 'it' }", "{ heal = true }", "{ sql = 'DELETE FROM t; FLUSH' }"] {
            assert!(!rule(action).is_script(), "{action}");
            assert_eq!(rule(&format!("[{action}]")), rule(action));
        }
        assert!(rule("{ sql = 'DELETE FROM t', rows = 0 }").is_script() && rule("{ sleep = '1s' }").is_script());
    }

    #[test]
    fn a_rule_is_read_back_from_its_file() {
        for action in [
            "{ heal = true }",
            "{ sql = 'SELECT 1', unknown = 'fail' }",
            "[{ crash = 'it' }, { repeat = 2, steps = [{ check = 'SELECT k FROM t' }] }, { wait.up = 'it' }]",
        ] {
            assert_read_back(&scenario(action));
        }
    }

    #[test]
    fn a_fault_that_its_script_ends_lasts_at_least_for_the_sleeps_between() {
        let rule = rule("[{ pause = 'it' }, { sleep = '2s' }, { resume = 'it' }, { sleep = '9s' }, { crash = 'it' }]");
        let timed = Vec::from_iter(rule.timed_faults().iter().map(Fault::to_string));
        assert_eq!(timed, ["pause of it for 2s", "it goes on", "crash of it"]);
        assert_eq!(Vec::from_iter(rule.open_faults().into_iter().map(Fault::verb)), ["crash"]);
    }
}
