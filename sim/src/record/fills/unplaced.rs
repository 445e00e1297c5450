//! The last lines of a fill snapshot: the faults that have no row in a fill. Pure.
//!
//! The seed decides whether and where such a fault interrupts a fill. So these lines come from the plan alone.

use super::impact::may_move_a_leader;
use super::outline::{Item, Name, may_fail, of_statement};
use super::words;
use crate::outcome::wording::rule_words;
use crate::plan::Plan;
use crate::scenario::fault::Fault;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Step, Until};
use crate::text::{counted, printable_line};

/// Empty if the plan has no such fault. A run that `lacks_history` has no rows, even for its `progress` rules.
pub(super) fn lines(plan: &Plan, lacks_history: bool) -> Vec<String> {
    let mut walk = Walk::default();
    // A rule may begin a fill at any time, and so may a node that starts from a store.
    let of_rules = plan.rules.iter().flat_map(Rule::statements).filter_map(|sql| of_statement(&sql, None, false));
    of_rules.filter(|item| matches!(item, Item::Fill(_))).for_each(|item| walk.note(item));
    let places = plan.rules.iter().filter_map(|rule| if let Trigger::Fill(at) = &rule.on { Some(at) } else { None });
    places.filter(|_| lacks_history).for_each(|place| walk.note(Item::Fill(Name::of(&place.fill))));
    walk.steps(&plan.steps, 1);

    let mut lines = walk.lines;
    for rule in plan.rules.iter().filter(|rule| lacks_history || !matches!(rule.on, Trigger::Fill(_))) {
        lines.extend(words::of_rule(&format!("  {}", trigger(rule)), rule, None, 4));
    }
    if !lines.is_empty() {
        lines.splice(..0, [String::new(), "without a fixed row:".to_string()]);
    }
    lines
}

/// `on LegLive, up to 2 times for each region`. It lacks `nth`, which the seed may draw.
fn trigger(rule: &Rule) -> String {
    let times = if rule.times > 1 { format!(", up to {} times", rule.times) } else { String::new() };
    let each = rule.each.as_ref().map(|each| format!(", for each {each}")).unwrap_or_default();
    printable_line(&format!("on {}{times}{each}", rule.on))
}

/// Follows the steps, and lists the faults up to the end of the last fill.
#[derive(Default)]
struct Walk<'a> {
    lines: Vec<String>,
    /// The fills that have begun, and that no step has awaited yet.
    filling: Vec<Name>,
    /// The last rule that a step has awaited during these fills.
    awaited_rule: Option<&'a str>,
    /// The faults since the last fill. They are listed if another one follows, because they may last into it.
    between: Vec<String>,
}

impl<'a> Walk<'a> {
    /// The steps run so many `times`.
    fn steps(&mut self, steps: &'a [Step], times: u64) {
        for Step { action, .. } in steps {
            match action {
                Action::Sql(statement) if may_move_a_leader(&statement.sql) => self.list(action, times),
                Action::Sql(statement) => {
                    let item = of_statement(&statement.sql, statement.start.clone(), may_fail(statement));
                    item.into_iter().for_each(|item| self.note(item));
                }
                Action::Wait(wait) => match &wait.until {
                    Until::Ready(name) => self.note(Item::Wait { name: Name::of(name), may_fail: false }),
                    Until::Fired(rule) => self.awaited_rule = Some(rule),
                    _ => {}
                },
                Action::Repeat { times: own, steps } => self.steps(steps, times.saturating_mul(u64::from(*own))),
                Action::Fault(Fault::Sql(_)) => {}
                Action::Fault(_) => self.list(action, times),
                _ => {}
            }
        }
    }

    fn note(&mut self, item: Item<'_>) {
        match item {
            Item::Fill(fill) => {
                let name = printable_line(&fill.name);
                self.lines.extend(self.between.drain(..).map(|fault| format!("  before the fill of {name}: {fault}")));
                if self.filling.is_empty() {
                    self.awaited_rule = None;
                }
                if !self.filling.contains(&fill) {
                    self.filling.push(fill);
                }
            }
            Item::Wait { name, may_fail: false } => self.filling.retain(|fill| !fill.may_be(&name)),
            _ => {}
        }
    }

    fn list(&mut self, action: &Action, times: u64) {
        let Some(mut fault) = words::of_step(action) else { return };
        if times != 1 {
            fault = format!("{fault} ({})", counted(times, "time"));
        }
        if self.filling.is_empty() {
            return self.between.push(fault);
        }
        let fills = Vec::from_iter(self.filling.iter().map(|fill| printable_line(&fill.name))).join(", ");
        let after = self.awaited_rule.map(|rule| format!(", after {}", rule_words(rule))).unwrap_or_default();
        self.lines.push(format!("  during the fill of {fills}{after}: {fault}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    fn listed(steps: &str, rule: &str) -> Vec<String> {
        let text = format!(
            "# Goal.\nsql = 'CREATE TABLE t (k INT PRIMARY KEY)'\nstep = [{steps}]\n\
             on = [{{ name = 'half', fill = 'v', progress = '50%', do.crash = 'it' }}, {rule}]"
        );
        let scenario = Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap_or_else(|err| panic!("{err}"));
        lines(&Plan::resolve(&scenario, 1), false).into_iter().skip(2).collect()
    }

    #[test]
    fn the_faults_of_steps_are_listed_until_the_last_fill_has_ended() {
        let steps = "{ pause = 'n1', for = '2s' }, { sql = 'CREATE MATERIALIZED VIEW v AS SELECT k FROM t' }, \
                     { repeat = 3, steps = [{ restart = 'n2' }] }, { wait.fired = 'half' }, { power_loss = 'n3' }, \
                     { sql = 'WAIT FOR MATERIALIZED VIEW v' }, { restart = 'n3' }";
        let expected = [
            "  before the fill of v: pause of n1 for 2s",
            "  during the fill of v: restart of n2 (3 times)",
            "  during the fill of v, after rule \"half\": power loss of n3",
        ];
        assert_eq!(listed(steps, ""), expected);
    }

    #[test]
    fn a_rule_without_a_place_is_listed_with_its_steps() {
        let create = "{ sql = 'CREATE MATERIALIZED VIEW v AS SELECT k FROM t' }";
        let rule = "{ event = 'LegLive', nth = [1, 3], do = [{ crash = 'it' }, { check = 'SELECT k FROM t' }] }";
        assert_eq!(listed(create, rule), ["  on LegLive:", "    crash of it", "    SELECT k FROM t: no rows"]);
        assert!(listed(create, "").is_empty());
    }
}
