//! Steps: their verbs, statements and waits.

use std::ops::Range;

use super::scripts::START_ALONE;
use super::{Decoder, Node};
use crate::scenario::answer::Answer;
use crate::scenario::dry_run::Task;
use crate::scenario::language::step::verbs_with;
use crate::scenario::position::{among, one_of};
use crate::scenario::synonyms::meant;
use crate::scenario::{Action, Statement, Step, Unknown, Until, Wait, rule_sql};

/// Up to so many tasks, a dry run replays the steps of a `repeat` twice. Nested ones would double without end.
const REPLAYED_TWICE_MAX: usize = 10_000;

impl Decoder<'_> {
    /// The steps must join what they start, and nothing else. `hint` ends the error for a missing join.
    pub(super) fn steps(&mut self, raw: &[Node], hint: &str) -> Vec<Step> {
        self.placed_steps(raw, hint).into_iter().map(|(_, step)| step).collect()
    }

    /// The same, each with the place of its item in `raw`.
    pub(super) fn placed_steps(&mut self, raw: &[Node], hint: &str) -> Vec<(Range<usize>, Step)> {
        let before = std::mem::take(&mut self.started);
        let mut steps = Vec::new();
        for step in raw {
            let decoded = match step.child("sql").filter(|sql| self.is_many(step, sql)) {
                Some(sql) => self.many_statements(step, sql),
                None if step.has("counter") && step.has("repeat") => self.counted_steps(step),
                None => self.action(step).map(|action| vec![Step::at(self.source.line(step.span().start), action)]),
            };
            steps.extend(decoded.into_iter().flatten().map(|one| (step.span(), one)));
        }
        for (name, span) in std::mem::replace(&mut self.started, before) {
            self.source.wrong(span, format!("expected a later step `join = \"{name}\"`{hint}"));
        }
        steps
    }

    /// The name of a `measure` step.
    fn phase(&mut self, verb: &Node) -> String {
        let name = verb.text().trim();
        if name.is_empty() || name.contains(char::is_control) || !self.taken.insert(format!("phase {name}")) {
            self.source.wrong(verb.span(), "expected a name of one line that no other phase has");
        }
        name.to_string()
    }

    fn action(&mut self, step: &Node) -> Option<Action> {
        let verb = self.verb(step)?;
        if let Some(name) = step.child("start").filter(|_| verb.key.modifiers.contains(&"start"))
            && self.started.insert(name.text().to_string(), name.span()).is_some()
        {
            self.source.wrong(name.span(), format!("\"{}\" is already running; join it first", name.text()));
        }
        match verb.key.name {
            "sql" if self.in_rule && rule_sql::started_workload(verb.text()).is_some() => {
                self.workload_start(step, verb).map(Action::Fault)
            }
            "sql" => self.statement(step, verb).map(Action::Sql),
            "load" => self.load(step, verb).map(Action::Load),
            "produce" => self.produce(verb).map(Action::Produce),
            "join" => Some(Action::Join(self.join(verb))),
            "wait" => self.wait(verb).map(Action::Wait),
            "check" => {
                self.query(verb);
                self.decoded(verb).map(Action::Check)
            }
            "sleep" => self.decoded(verb).map(Action::Sleep),
            "measure" => Some(Action::Measure(self.phase(verb))),
            "ending" => self.decoded(verb).map(Action::Ending),
            "repeat" => self.repeat(step),
            _ => self.fault(step, verb).map(Action::Fault),
        }
    }

    /// The one verb of a step. All other keys must be its modifiers.
    pub(super) fn verb<'a>(&mut self, step: &'a Node) -> Option<&'a Node> {
        let is_verb = |name: &str| verbs_with(step.key.keys(), name).is_empty();
        let (mut verbs, modifiers): (Vec<&Node>, _) = step.children.iter().partition(|child| is_verb(child.key.name));
        verbs.sort_by_key(|verb| verb.span().start);
        let verb = match verbs[..] {
            [verb] => verb,
            [] => {
                let verbs = Vec::from_iter(step.key.names().into_iter().filter(|name| is_verb(name)));
                return self.refuse(step.span(), format!("expected an action: one of {}", verbs.join(", ")));
            }
            [first, second, ..] => {
                let found = format!("`{}` and `{}`", first.key.name, second.key.name);
                return self.refuse(second.span(), format!("expected one action, found {found}; write two steps"));
            }
        };

        for (word, at) in modifiers.iter().map(|modifier| (modifier.key.name, modifier.span())) {
            if !verb.key.modifiers.contains(&word) {
                let hint =
                    meant(word, verb.key.modifiers).map_or(String::new(), |it| format!("; did you mean `{it}`?"));
                let verbs = verbs_with(step.key.keys(), word).join(", ");
                self.source.wrong(at, format!("`{word}` applies to {verbs}, not to `{}`{hint}", verb.key.name));
            }
        }
        Some(verb)
    }

    pub(super) fn statement(&mut self, step: &Node, sql: &Node) -> Option<Statement> {
        if sql.text().trim().is_empty() {
            self.source.wrong(sql.span(), "expected a statement");
        }
        if rule_sql::started_workload(sql.text()).is_some() {
            let message = if self.in_rule { START_ALONE } else { "START WORKLOAD can be used only in a rule" };
            return self.refuse(sql.span(), message);
        }
        let answers = self.answers(step);
        self.parse_sql(sql, &answers.iter().filter_map(|answer| answer.error.as_deref()).collect::<Vec<_>>());
        if step.has("node") && step.get("unknown") == Some(Unknown::Retry) {
            let why = "a node cannot resend a statement under the same request id";
            self.source.wrong(step.at("unknown"), format!("`retry` cannot be used with `node`: {why}"));
        }

        let mut sent: Statement =
            self.build(step, step.table(&["sql", "client", "node", "within", "unknown", "start"]))?;
        sent.sql = sql.text().to_string();
        let can_inherit = !(step.has("node") && self.unknown == Unknown::Retry);
        if can_inherit && !step.has("unknown") {
            sent.unknown = self.unknown;
        }
        let statement = match <[Answer; 1]>::try_from(answers) {
            Ok([Answer { error, rows, returns, .. }]) => Statement { error, rows, returns, ..sent },
            Err(one_of) => Statement { one_of, ..sent },
        };
        self.tasks.push((sql.span(), Task::Sql(statement.clone())));
        Some(statement)
    }

    fn join(&mut self, name: &Node) -> String {
        self.tasks.push((name.span(), Task::Join(name.text().to_string())));
        if self.started.remove(name.text()).is_none() {
            let open: Vec<&str> = self.started.keys().map(String::as_str).collect();
            let message = one_of("the name that an earlier step gave with `start`", name.text(), &open);
            self.source.wrong(name.span(), message);
        }
        name.text().to_string()
    }

    fn repeat(&mut self, step: &Node) -> Option<Action> {
        let times = step.get("repeat")?;
        let body = self.repeated_steps(step)?;
        let first_task = self.tasks.len();
        let steps = self.steps(&body.children, " in the same `repeat`");
        if steps.iter().any(|step| matches!(step.action, Action::Measure(_))) {
            let at = body.children.iter().find_map(|step| step.child("measure")).map_or(step.at("repeat"), Node::span);
            return self.refuse(at, "`measure` cannot be inside `repeat`: put it before the `repeat`");
        }
        if times > 1 && self.tasks.len() <= REPLAYED_TWICE_MAX {
            self.tasks.extend_from_within(first_task..);
        }
        Some(Action::Repeat { times, steps })
    }

    /// The `steps` of a `repeat`.
    pub(super) fn repeated_steps<'a>(&mut self, step: &'a Node) -> Option<&'a Node> {
        let Some(body) = step.child("steps") else {
            return self.refuse(step.at("repeat"), "expected `steps = [{ .. }, ..]`: the steps to repeat");
        };
        if body.children.iter().any(|step| step.has("ending")) {
            return self
                .refuse(step.at("repeat"), "an `ending` cannot be inside `repeat`: it runs after all other steps");
        }
        Some(body)
    }

    fn wait(&mut self, raw: &Node) -> Option<Wait> {
        let conditions = Vec::from_iter(raw.key.names().into_iter().filter(|name| *name != "within"));
        let [given] = conditions.iter().filter_map(|name| raw.child(name)).collect::<Vec<_>>()[..] else {
            return self.refuse(raw.span(), format!("expected exactly one of {}", conditions.join(", ")));
        };
        let until = self.build(raw, raw.table(&conditions))?;
        match &until {
            Until::Ready(relation) => self.names.awaited.push((given.span(), relation.clone())),
            Until::Event(event) => self.speaks_of_events(given.span(), event),
            Until::Fired(rule) => {
                let names: Vec<&str> = self.rule_names.iter().map(String::as_str).collect();
                self.source.take(given.span(), among("the name of a rule", rule, &names));
            }
            Until::Leader(_) | Until::Converged(_) | Until::Up(_) | Until::Down(_) => {}
        }
        Some(Wait { until, within: raw.get("within")? })
    }
}
