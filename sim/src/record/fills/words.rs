//! The steps of a rule, as a fill snapshot has them. A statement has only the result that it asserts, because other
//! answers may vary.

use super::impact::disrupts;
use crate::outcome::wording::{naming_it, rule_words};
use crate::scenario::answer::{Answer, Literal};
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::Outage;
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Rule, Statement, Step, Until};
use crate::text::{counted, printable_line};

/// The line that begins with `head` and has the rule's lone fault, or that line and one for each step of its script.
///
/// `source` is the region that a `progress` rule calls `it`. The steps are indented by `indent` spaces.
pub(super) fn of_rule(head: &str, rule: &Rule, source: Option<&str>, indent: usize) -> Vec<String> {
    let delay = rule.after.map(|after| format!(", {after} later")).unwrap_or_default();
    let mut words = Words { source, is_lone: !rule.is_script(), is_disturbed: false };
    match rule.lone_fault() {
        Some(fault) => vec![format!("{head}{delay}: {}", words.fault(fault))],
        None => {
            let mut lines = vec![format!("{head}{delay}:")];
            words.steps(&rule.steps, indent, &mut lines);
            lines
        }
    }
}

/// A step that is not a rule's.
pub(super) fn of_step(action: &Action) -> Option<String> {
    Words { source: None, is_lone: false, is_disturbed: false }.step(action).map(|text| printable_line(&text))
}

struct Words<'a> {
    source: Option<&'a str>,
    is_lone: bool,
    /// An earlier fault may have moved the leader, so the node `it` may no longer lead.
    is_disturbed: bool,
}

impl Words<'_> {
    fn steps(&mut self, steps: &[Step], indent: usize, lines: &mut Vec<String>) {
        for step in steps {
            lines.extend(self.step(&step.action).map(|text| format!("{:indent$}{}", "", printable_line(&text))));
            if let Action::Repeat { steps, .. } = &step.action {
                self.steps(steps, indent + 2, lines);
            }
        }
    }

    /// None: a rule cannot have it.
    fn step(&mut self, action: &Action) -> Option<String> {
        Some(match action {
            Action::Sql(one) => statement(one),
            Action::Check(sql) => format!("{}: no rows", one_line(sql)),
            Action::Load(load) => format!("load of {} into {}{}", load.file, load.table, start(load.start.as_ref())),
            Action::Produce(one) => format!("{} to {}", counted(one.messages.len() as u64, "message"), one.topic),
            Action::Join(name) => format!("join {name}"),
            Action::Wait(wait) => format!("wait until {}", self.until(&wait.until)),
            Action::Sleep(time) => format!("sleep {time}"),
            Action::Repeat { times, .. } => format!("{}:", counted(u64::from(*times), "time")),
            Action::Fault(fault) => self.fault(fault),
            Action::Ending(_) | Action::Measure(_) => return None,
        })
    }

    fn fault(&mut self, fault: &Fault) -> String {
        let properties = fault.properties();
        let (head, details) = match (fault, properties.noun, properties.targets.as_slice()) {
            (Fault::Sql(sql), ..) => (one_line(sql), String::new()),
            _ if self.source.is_none() => (fault.plain(), String::new()),
            (_, Some(noun), [target]) => {
                let word = if matches!(properties.outage, Outage::Down(_) | Outage::Interrupted) {
                    "back after"
                } else {
                    "for"
                };
                let timer = fault.clone().timer().and_then(|timer| *timer);
                (
                    format!("{noun} {}", self.target(target)),
                    timer.map(|time| format!(", {word} {time}")).unwrap_or_default(),
                )
            }
            (Fault::TransferLeader { region, to, back_after }, ..) => {
                let regions = if let Regions::One(region) = region { self.region(region) } else { region.to_string() };
                let to = to.as_ref().map(|to| format!(" to {}", self.target(to))).unwrap_or_default();
                let back = back_after.map(|time| format!(", back after {time}")).unwrap_or_default();
                (format!("leader transfer of {regions}"), to + &back)
            }
            (_, _, [Target::It]) if !self.is_lone => {
                (naming_it(&fault.plain(), &self.target(&Target::It)), String::new())
            }
            _ => (self.naming_it(&fault.plain()), String::new()),
        };
        self.is_disturbed |= disrupts(fault);
        // The details tell the steps of a script apart. A lone fault has its place for that.
        printable_line(&if self.is_lone { head } else { head + &details })
    }

    fn until(&self, until: &Until) -> String {
        match until {
            Until::Ready(name) => format!("{name} is ready"),
            Until::Leader(regions) => self.naming_it(&format!("{regions} has a leader")),
            Until::Converged(regions) => self.naming_it(&format!("the replicas of {regions} agree")),
            Until::Up(target) => format!("{} is up", self.target(target)),
            Until::Down(target) => format!("{} is down", self.target(target)),
            Until::Event(condition) => condition.to_string(),
            Until::Fired(rule) => format!("{} has taken effect", rule_words(rule)),
        }
    }

    fn target(&self, target: &Target) -> String {
        match target {
            _ if self.source.is_none() => target.to_string(),
            Target::It if self.is_disturbed => format!("the node that led {}", self.region(&Region::It)),
            Target::It => format!("the leader of {}", self.region(&Region::It)),
            Target::Leader(Region::Meta) => "meta's leader".to_string(),
            Target::Leader(region) => format!("the leader of {}", self.region(region)),
            Target::Follower(region) | Target::RandomFollower(region) => {
                format!("a follower of {}", self.region(region))
            }
            Target::EveryNode => "all nodes".to_string(),
            other => other.to_string(),
        }
    }

    fn region(&self, region: &Region) -> String {
        self.naming_it(&region.to_string())
    }

    fn naming_it(&self, words: &str) -> String {
        self.source.map_or_else(|| words.to_string(), |source| naming_it(words, source))
    }
}

/// `SELECT * FROM m: view_not_ready`
fn statement(statement: &Statement) -> String {
    let answers = statement.answers();
    let asserted = match answers.iter().any(Answer::is_expectation) {
        true => format!(": {}", Vec::from_iter(answers.iter().map(answer)).join(" or ")),
        false => String::new(),
    };
    format!("{}{}{asserted}", one_line(&statement.sql), start(statement.start.as_ref()))
}

fn answer(answer: &Answer) -> String {
    let cell = |cell: &Literal| if let Literal::Text(text) = cell { text.clone() } else { "NULL".to_string() };
    let row = |row: &Vec<Literal>| format!("({})", Vec::from_iter(row.iter().map(cell)).join(", "));
    match answer {
        Answer { error: Some(code), .. } => code.clone(),
        Answer { returns: Some(rows), .. } if rows.is_empty() => "no rows".to_string(),
        Answer { returns: Some(rows), .. } => Vec::from_iter(rows.iter().map(row)).join(", "),
        Answer { rows: Some(rows), .. } => counted(*rows, "row"),
        _ => "success".to_string(),
    }
}

fn start(name: Option<&String>) -> String {
    name.map(|name| format!(", started as {name}")).unwrap_or_default()
}

fn one_line(sql: &str) -> String {
    Vec::from_iter(sql.split_whitespace()).join(" ")
}
