//! Steps: statements, loads, waits, and what goes with them.

use std::ops::Range;

use toml::Spanned;

use super::super::answer::Answer;
use super::super::condition::Condition;
use super::super::dry_run::Task;
use super::super::period::Period;
use super::super::position::one_of;
use super::super::raw::{self, Text};
use super::super::synonyms::meant;
use super::super::target::{Regions, table_name};
use super::super::{Action, Statement, Step, Unknown, Until, Wait};
use super::{Decoder, MANY, place, text_span};

/// Up to so many tasks, a dry run replays the steps of a `repeat` twice. Nested ones would double without end.
const REPLAYED_TWICE_MAX: usize = 10_000;

/// The words that say what a step does.
pub(crate) const VERBS: &[&str] = &[
    "sql",
    "load",
    "produce",
    "join",
    "wait",
    "check",
    "sleep",
    "repeat",
    "power_loss",
    "crash",
    "restart",
    "crash_loop",
    "wipe",
    "wipe_replica",
    "wipe_log",
    "lose_log_end",
    "pause",
    "resume",
    "slow",
    "transfer_leader",
    "isolate",
    "starve",
    "partition",
    "link",
    "clog",
    "reset",
    "half_open",
    "heal",
    "cut",
    "messages",
    "disk",
    "clock",
    "broker",
    "option",
];

/// The words that go with a verb, each with the verbs that it goes with.
pub(in crate::scenario) const MODIFIERS: &[(&str, &[&str])] = &[
    ("error", &["sql"]),
    ("rows", &["sql"]),
    ("returns", &["sql"]),
    ("one_of", &["sql"]),
    ("client", &["sql", "load"]),
    ("node", &["sql"]),
    ("within", &["sql", "load"]),
    ("unknown", &["sql", "load"]),
    ("start", &["sql", "load"]),
    ("steps", &["repeat"]),
    ("restart_after", &["power_loss", "crash", "wipe", "wipe_replica", "wipe_log", "lose_log_end"]),
    ("times", &["crash_loop"]),
    ("every", &["crash_loop"]),
    ("percent", &["slow"]),
    ("for", &["pause", "slow", "isolate", "starve", "partition", "clog"]),
    ("to", &["transfer_leader", "clog", "reset", "half_open"]),
    ("back_after", &["transfer_leader"]),
    ("direction", &["isolate", "partition", "clog"]),
];

impl Decoder<'_> {
    pub(super) fn steps(&mut self, raw: Vec<Spanned<raw::Step>>) -> Vec<Step> {
        let mut steps = Vec::new();
        for step in raw {
            let span = step.span();
            let line = self.source.line(span.start);
            steps.extend(self.action(step.into_inner(), span).map(|action| Step { line, action }));
        }
        steps
    }

    pub(super) fn action(&mut self, raw: raw::Step, span: Range<usize>) -> Option<Action> {
        let (verb, at) = self.verb(&raw, span)?;
        match verb {
            "sql" => {
                let statement = self.statement(raw)?;
                let task =
                    if self.in_rule { Task::Anytime(statement.sql.clone()) } else { Task::Sql(statement.clone()) };
                self.tasks.push((at, task));
                Some(Action::Sql(statement))
            }
            "load" => {
                let at = raw.load.as_ref().and_then(|load| place(&load.get_ref().file)).unwrap_or(at);
                let load = self.load(raw)?;
                self.tasks.push((at, Task::Load(load.clone())));
                Some(Action::Load(load))
            }
            "produce" => self.produce(raw.produce?).map(Action::Produce),
            "join" => {
                let name = raw.join?.into_inner();
                self.tasks.push((at.clone(), Task::Join(name.clone())));
                if self.started.remove(&name).is_none() {
                    let open: Vec<&str> = self.started.keys().map(String::as_str).collect();
                    let message = one_of("the name that an earlier step gave with `start`", &name, &open);
                    self.source.wrong(at, message);
                }
                Some(Action::Join(name))
            }
            "wait" => self.wait(raw.wait?).map(Action::Wait),
            "check" => {
                let query = raw.check?;
                self.query(&query);
                Some(Action::Check(query.into_inner()))
            }
            "sleep" => self.parsed(&raw.sleep).map(Action::Sleep),
            "repeat" => {
                let times = self.number(&raw.repeat, 1, MANY)? as u32;
                let Some(steps) = raw.steps else {
                    self.source.wrong(at, "expected `steps = [{ .. }, ..]`: the steps to repeat");
                    return None;
                };
                // The second time round nothing of the first may be open, and what was open before is joined once.
                let before = std::mem::take(&mut self.started);
                let first_task = self.tasks.len();
                let steps = self.steps(steps.into_inner());
                if times > 1 && self.tasks.len() <= REPLAYED_TWICE_MAX {
                    self.tasks.extend_from_within(first_task..);
                }
                for (name, span) in std::mem::replace(&mut self.started, before) {
                    self.source.wrong(span, format!("expected a later step `join = \"{name}\"` in the same `repeat`"));
                }
                Some(Action::Repeat { times, steps })
            }
            _ => self.fault(raw, verb, at).map(Action::Fault),
        }
    }

    /// The one verb of a step, and that all other words go with it.
    fn verb(&mut self, raw: &raw::Step, span: Range<usize>) -> Option<(&'static str, Range<usize>)> {
        let verbs: Vec<_> = set_verbs(raw).into_iter().zip(VERBS).filter_map(|(at, verb)| Some((*verb, at?))).collect();
        let (verb, at) = match verbs.as_slice() {
            [] => {
                self.source.wrong(span, format!("expected an action: one of {}", VERBS.join(", ")));
                return None;
            }
            [(verb, at)] => (*verb, at.clone()),
            [(first, _), (second, at), ..] => {
                self.source
                    .wrong(at.clone(), format!("expected one action, found `{first}` and `{second}`; write two steps"));
                return None;
            }
        };
        for (at, (word, verbs)) in set_modifiers(raw).into_iter().zip(MODIFIERS) {
            if let Some(at) = at.clone().filter(|_| self.in_rule && verb == "sql") {
                self.source.wrong(
                    at,
                    format!("`{word}` cannot be used with `sql` in a rule: the statement is sent until it succeeds"),
                );
            } else if let Some(at) = at
                && !verbs.contains(&verb)
            {
                let fitting = MODIFIERS.iter().filter(|(_, verbs)| verbs.contains(&verb)).map(|(word, _)| *word);
                let hint = meant(word, &fitting.collect::<Vec<_>>())
                    .map_or(String::new(), |word| format!("; did you mean `{word}`?"));
                self.source.wrong(at, format!("`{word}` applies to {}, not to `{verb}`{hint}", verbs.join(", ")));
            }
        }
        Some((verb, at))
    }

    fn statement(&mut self, mut raw: raw::Step) -> Option<Statement> {
        let sql = raw.sql.take()?;
        if sql.get_ref().trim().is_empty() {
            self.source.wrong(sql.span(), "expected a statement");
        }
        let answers = self.answers(&mut raw);
        self.parse_sql(&sql, &answers.iter().filter_map(|answer| answer.error.as_deref()).collect::<Vec<_>>());
        let (Answer { error, rows, returns, .. }, one_of) = match <[Answer; 1]>::try_from(answers) {
            Ok([only]) => (only, Vec::new()),
            Err(several) => (Answer::default(), several),
        };
        let unknown = self.unknown(&raw.unknown);
        if raw.node.is_some() && unknown == Unknown::Retry {
            let message =
                "`retry` cannot be used with `node`: a node cannot resend a statement under the same request id";
            self.source.wrong(text_span(&raw.unknown), message);
        }
        Some(Statement {
            sql: sql.into_inner(),
            error,
            rows,
            returns,
            one_of,
            client: raw.client.map(Spanned::into_inner),
            node: self.target(&raw.node),
            within: self.parsed(&raw.within),
            unknown,
            start: self.start(raw.start),
        })
    }

    pub(super) fn unknown(&mut self, raw: &Text) -> Unknown {
        match raw.as_ref().map(|text| text.get_ref().as_str()) {
            None | Some("fail") => Unknown::Fail,
            Some("retry") => Unknown::Retry,
            Some("ignore") => Unknown::Ignore,
            Some(other) => {
                self.source.wrong(
                    text_span(raw),
                    one_of("a way to handle an unknown outcome", other, &["fail", "retry", "ignore"]),
                );
                Unknown::Fail
            }
        }
    }

    pub(super) fn start(&mut self, raw: Text) -> Option<String> {
        let name = raw?;
        if self.started.insert(name.get_ref().clone(), name.span()).is_some() {
            self.source.wrong(name.span(), format!("\"{}\" is already running; join it first", name.get_ref()));
        }
        Some(name.into_inner())
    }

    fn wait(&mut self, raw: Spanned<raw::Wait>) -> Option<Wait> {
        let span = raw.span();
        let raw = raw.into_inner();
        let within = self.parsed(&raw.within).unwrap_or(Period::ms(60_000));
        const WORDS: &[&str] = &["ready", "leader", "converged", "up", "down", "event", "fired"];
        let set = [&raw.ready, &raw.leader, &raw.converged, &raw.up, &raw.down, &raw.event, &raw.fired];
        if set.iter().filter(|text| text.is_some()).count() != 1 {
            self.source.wrong(span, format!("expected exactly one of {}", WORDS.join(", ")));
            return None;
        }
        let until = if let Some(relation) = &raw.ready {
            let relation_name = self.source.take(relation.span(), table_name(relation.get_ref()))?;
            self.speaks_of(relation.span(), &relation_name);
            Until::Ready(relation_name)
        } else if raw.leader.is_some() {
            Until::Leader(self.regions(&raw.leader)?)
        } else if raw.converged.is_some() {
            Until::Converged(self.regions(&raw.converged)?)
        } else if raw.up.is_some() {
            Until::Up(self.target(&raw.up)?)
        } else if raw.down.is_some() {
            Until::Down(self.target(&raw.down)?)
        } else if raw.event.is_some() {
            let event: Condition = self.parsed(&raw.event)?;
            self.speaks_of_events(text_span(&raw.event), &event);
            Until::Event(event)
        } else {
            let rule = raw.fired?;
            if !self.rule_names.contains(rule.get_ref()) {
                let names: Vec<&str> = self.rule_names.iter().map(String::as_str).collect();
                let message = one_of("the name of a rule", rule.get_ref(), &names);
                self.source.wrong(rule.span(), message);
            }
            Until::Fired(rule.into_inner())
        };
        Some(Wait { until, within })
    }

    fn regions(&mut self, text: &Text) -> Option<Regions> {
        let regions = self.parsed(text)?;
        self.speaks_of_regions(text_span(text), &regions);
        Some(regions)
    }
}

/// The places of the verbs that are there, in the order of [`VERBS`].
fn set_verbs(raw: &raw::Step) -> [Option<Range<usize>>; VERBS.len()] {
    [
        place(&raw.sql),
        place(&raw.load),
        place(&raw.produce),
        place(&raw.join),
        place(&raw.wait),
        place(&raw.check),
        place(&raw.sleep),
        place(&raw.repeat),
        place(&raw.power_loss),
        place(&raw.crash),
        place(&raw.restart),
        place(&raw.crash_loop),
        place(&raw.wipe),
        place(&raw.wipe_replica),
        place(&raw.wipe_log),
        place(&raw.lose_log_end),
        place(&raw.pause),
        place(&raw.resume),
        place(&raw.slow),
        place(&raw.transfer_leader),
        place(&raw.isolate),
        place(&raw.starve),
        place(&raw.partition),
        place(&raw.link),
        place(&raw.clog),
        place(&raw.reset),
        place(&raw.half_open),
        place(&raw.heal),
        place(&raw.cut),
        place(&raw.messages),
        place(&raw.disk),
        place(&raw.clock),
        place(&raw.broker),
        place(&raw.option),
    ]
}

/// The places of the other words that are there, in the order of [`MODIFIERS`].
fn set_modifiers(raw: &raw::Step) -> [Option<Range<usize>>; MODIFIERS.len()] {
    [
        place(&raw.error),
        place(&raw.rows),
        place(&raw.returns),
        place(&raw.one_of),
        place(&raw.client),
        place(&raw.node),
        place(&raw.within),
        place(&raw.unknown),
        place(&raw.start),
        place(&raw.steps),
        place(&raw.restart_after),
        place(&raw.times),
        place(&raw.every),
        place(&raw.percent),
        place(&raw.lasts),
        place(&raw.to),
        place(&raw.back_after),
        place(&raw.direction),
    ]
}
