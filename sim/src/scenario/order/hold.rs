//! Finds the steps of a script that cannot end while that script holds its fill. Pure.
//!
//! A script holds up its own fill, the views that read it, the later indexes of its table, and each later `progress` rule
//! with its fill. Only the last step may wait for one of those, and the hold ends when that step begins. A wait that may
//! time out keeps the hold.

use engine::sql::{Statement, WaitFor};

use super::{Order, Script, Start};
use crate::scenario::answer::DEADLINE;
use crate::scenario::implied::may_remove;
use crate::scenario::steps::all_steps;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Step, Unknown, Until};
use crate::statement::parse_on_storage;

/// A step that waits for something which its script holds up.
pub(crate) struct Blocked {
    /// The index of its rule, and its index in that rule's list.
    pub rule: usize,
    pub step: usize,
    /// Why it can never end. None: it is the last step, and ends the hold.
    pub refusal: Option<String>,
}

/// The hold of one rule.
struct Hold<'a> {
    script: &'a Script<'a>,
    rule: &'a Rule,
    /// The `progress` rules that act after it.
    later: Vec<&'a Rule>,
}

pub(crate) fn blocked_steps(steps: &[Step], rules: &[&Rule]) -> Vec<Blocked> {
    if !rules.iter().any(|rule| rule.is_script()) {
        return Vec::new();
    }
    let (script, order) = (Script::new(steps, rules), Order::of(steps, rules));

    let mut blocked = Vec::new();
    for (index, rule) in rules.iter().copied().enumerate() {
        let later = (0..rules.len()).filter(|other| order.before(*other).contains(&index));
        let hold = Hold { script: &script, rule, later: later.map(|other| rules[other]).collect() };
        for (at, step) in rule.script().iter().enumerate() {
            let refusal = hold.refusal(step, at);
            if refusal.is_some() || hold.is_ended_by(step, at) {
                blocked.push(Blocked { rule: index, step: at, refusal });
            }
        }
    }
    blocked
}

impl Hold<'_> {
    fn is_ended_by(&self, step: &Step, at: usize) -> bool {
        at + 1 == self.rule.steps.len() && self.awaited_fill(&step.action).is_some()
    }

    /// Why the step number `at` can never end.
    fn refusal(&self, step: &Step, at: usize) -> Option<String> {
        let inner = all_steps(std::slice::from_ref(step));
        if let Some(name) = inner.iter().find_map(|step| self.awaited_rule(&step.action)) {
            return Some(format!("this step waits for the rule \"{name}\", which takes effect only after this script"));
        }
        if self.is_ended_by(step, at) || self.may_have_removed_its_fill(at) {
            return None;
        }
        let name = inner.iter().find_map(|step| self.awaited_fill(&step.action))?;
        Some(format!(
            "this step waits for {name}, which cannot become ready while the script holds its fill. Make it the last \
             step, or expect `error = \"deadline\"`"
        ))
    }

    /// The rule that the step waits for, if that is this one or a later one.
    fn awaited_rule<'a>(&self, action: &'a Action) -> Option<&'a str> {
        let Action::Wait(wait) = action else { return None };
        let Until::Fired(name) = &wait.until else { return None };
        (self.rule.name == *name || self.later.iter().any(|rule| rule.name == *name)).then_some(name.as_str())
    }

    /// The view or index that the step must see ready, if the hold keeps it from that.
    fn awaited_fill(&self, action: &Action) -> Option<String> {
        let statement = match action {
            Action::Wait(wait) => {
                let Until::Ready(name) = &wait.until else { return None };
                return self.holds_up(name).then(|| name.clone());
            }
            Action::Sql(statement) if statement.start.is_none() => statement,
            Action::Join(name) => all_steps(&self.rule.steps).into_iter().find_map(|step| match &step.action {
                Action::Sql(statement) if statement.start.as_ref() == Some(name) => Some(statement),
                _ => None,
            })?,
            _ => return None,
        };
        if statement.accepts(&[DEADLINE]) || statement.unknown == Unknown::Ignore {
            return None;
        }
        match parse_on_storage(&statement.sql)? {
            Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Index { name, .. }, .. } => {
                self.holds_up(&name).then_some(name)
            }
            Statement::WaitFor { what: WaitFor::Table(name), .. } => {
                let mut held = [self.rule].into_iter().chain(self.later.iter().copied()).filter_map(fill_of);
                (fill_of(self.rule).is_some() && held.any(|fill| fill == name)).then_some(name)
            }
            _ => None,
        }
    }

    /// Whether the view or index `name` cannot become ready during the hold.
    fn holds_up(&self, name: &str) -> bool {
        let mut held = [self.rule].into_iter().chain(self.later.iter().copied()).filter_map(fill_of);
        // An index of a view does not wait for the fill of that view.
        let is_index = self.script.starts.iter().any(|start| start.is_index && start.name == name);
        let waits_for = |fill: &str| match is_index {
            true => name == fill || self.is_later_index(name, fill),
            false => self.script.depends_on(name, fill),
        };
        fill_of(self.rule).is_some() && held.any(waits_for)
    }

    /// A region fills its indexes in the order of their creation.
    fn is_later_index(&self, name: &str, held: &str) -> bool {
        let mut indexes = self.script.starts.iter().filter(|start| start.is_index);
        let Some(held) = indexes.find(|start| start.name == held) else { return false };
        indexes.any(|start| start.name == name && start.feeders == held.feeders)
    }

    /// Whether a step before the one number `at` may have dropped, cancelled or restarted the fill.
    fn may_have_removed_its_fill(&self, at: usize) -> bool {
        let Some(fill) = fill_of(self.rule) else { return false };
        let is_own_index = |start: &&Start| start.is_index && start.name == fill;
        let table = self.script.starts.iter().find(is_own_index).and_then(|start| start.feeders.first());
        let removes = |sql: &str| {
            let refills = parse_on_storage(sql).is_some_and(|statement| self.script.is_refill_of(&statement, fill));
            refills || may_remove(sql, fill, table.map(String::as_str))
        };
        let mut earlier = all_steps(&self.rule.steps[..at]).into_iter();
        earlier.any(|step| matches!(&step.action, Action::Sql(one) if one.error.is_none() && removes(&one.sql)))
    }
}

fn fill_of(rule: &Rule) -> Option<&str> {
    if let Trigger::Fill(place) = &rule.on { Some(&place.fill) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    /// The steps that end the hold of a script in the fill `held`, or the mistake. A later rule is in the fill of `u`.
    fn releases(held: &str, steps: &str) -> Result<Vec<usize>, String> {
        let text = format!(
            "# Goal.
            sql = '''CREATE TABLE t (k INT PRIMARY KEY, g INT); CREATE INDEX i ON t (g); CREATE INDEX j ON t (g, k);
            CREATE MATERIALIZED VIEW v AS SELECT k FROM t; CREATE MATERIALIZED VIEW w AS SELECT k FROM v;
            CREATE MATERIALIZED VIEW u AS SELECT g FROM t'''
            on = [{{ name = 'own', fill = '{held}', progress = '50%', do = [{steps}] }},
                  {{ name = 'later', fill = 'u', progress = '50%', do.crash = 'it' }}]"
        );
        let scenario = Scenario::parse(&text, "x.toml", "x", ".".as_ref()).map_err(|err| err.to_string())?;
        let rules = Vec::from_iter(scenario.rules.iter().map(|drawn| &drawn.rule));
        Ok(blocked_steps(&scenario.steps, &rules).iter().map(|blocked| blocked.step).collect())
    }

    #[test]
    fn only_the_last_step_may_wait_for_what_the_script_holds_up() {
        let sleep = "{ sleep = '1s' }";
        for (held, wait) in [
            ("v", "{ sql = 'WAIT FOR MATERIALIZED VIEW v' }"),
            ("v", "{ wait.ready = 'w' }"),
            ("v", "{ wait.ready = 'u' }"),
            ("i", "{ sql = 'WAIT FOR INDEX j ON t' }"),
        ] {
            assert_eq!(releases(held, &format!("{sleep}, {wait}")), Ok(vec![1]), "{wait}");
            for early in [format!("{wait}, {sleep}"), format!("{{ repeat = 2, steps = [{wait}] }}")] {
                assert!(releases(held, &early).unwrap_err().contains("Make it the last step"), "{early}");
            }
        }

        let started = "{ sql = 'WAIT FOR MATERIALIZED VIEW v', start = 'w' }";
        assert_eq!(releases("v", &format!("{started}, {sleep}, {{ join = 'w' }}")), Ok(vec![2]));
        assert!(releases("v", &format!("{started}, {{ join = 'w' }}, {sleep}")).is_err());
    }

    #[test]
    fn other_waits_keep_the_hold() {
        for (held, step) in [
            ("v", "{ sql = 'WAIT FOR MATERIALIZED VIEW v', error = 'deadline' }"),
            ("v", "{ sql = 'FLUSH' }"),
            ("v", "{ wait.ready = 'i' }"),
            ("j", "{ wait.ready = 'i' }"),
            ("v", "{ sql = 'CREATE INDEX of_v ON v (k); WAIT FOR INDEX of_v ON v' }"),
            ("v", "{ sql = 'REFILL MATERIALIZED VIEW v' }, { wait.ready = 'v' }"),
        ] {
            assert_eq!(releases(held, &format!("{step}, {{ sleep = '1s' }}")), Ok(Vec::new()), "{step}");
        }
    }

    #[test]
    fn a_script_cannot_wait_for_its_own_rule_or_a_later_one() {
        for rule in ["own", "later"] {
            let refusal = releases("v", &format!("{{ wait.fired = '{rule}' }}")).unwrap_err();
            assert!(refusal.contains("takes effect only after this script"), "{refusal}");
        }
    }
}
