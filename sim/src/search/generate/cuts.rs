//! Reads at a cut. They are added to a finished walk, so they meet all of its writes, faults and changes of the catalog.

use engine::types::ViewReads;

use super::dice::Dice;
use super::faults::Place;
use super::script::{RACED, VIEW_FAILED};
use super::topics;
use super::walk::Walk;
use crate::scenario::build::{self, named};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Statement};
use crate::statement::{Kind, facts};

/// The percentage of the runs whose option is `latest`.
const LATEST_PERCENT: u64 = 20;
/// The percentage of the runs that get reads of their own.
const PERCENT: u64 = 30;
const READS_MAX: usize = 8;
const CLIENT: &str = "consistent";

impl Walk {
    /// The draws have their own stream, so that they change no other part of the run.
    pub(super) fn add_consistent_reads(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(!seed));
        let is_default = !self.dice.percent(LATEST_PERCENT);
        if is_default {
            self.allow_for_cuts();
        } else {
            self.scenario.cluster.options.view_reads = ViewReads::Latest;
        }
        if self.dice.percent(PERCENT) && self.steps.iter().any(|step| created_view(step).is_some()) {
            let reads = self.weave_reads();
            self.set_mode(is_default);
            self.aim_at_cuts(reads);
        }
        self.dice = dice;
    }

    /// Gives the statements that read a view the answers that a cut can have.
    fn allow_for_cuts(&mut self) {
        let mut views = Vec::new();
        for mut step in std::mem::take(&mut self.steps) {
            if let Action::Sql(statement) = &mut step
                && !views.is_empty()
                && reads_one_of(statement, &views)
            {
                *statement = self.at_a_cut(std::mem::take(statement));
            }
            views.extend(created_view(&step));
            self.steps.push(step);
        }
    }

    /// Starts reads before some steps, and joins them before the endings. Returns their number.
    fn weave_reads(&mut self) -> u64 {
        let mut steps = std::mem::take(&mut self.steps);
        let endings = steps.split_off(steps.iter().take_while(|step| !matches!(step, Action::Ending(_))).count());
        let first_view = steps.iter().position(|step| created_view(step).is_some()).unwrap_or(steps.len());
        let mut places = self.dice.shuffled(Vec::from_iter(first_view..steps.len()));
        places.truncate(READS_MAX - 1);
        places.push(steps.len() - 1);

        let mut views = Vec::new();
        let mut joins = Vec::new();
        for (at, step) in steps.into_iter().enumerate() {
            views.extend(created_view(&step));
            self.steps.push(step);
            if places.contains(&at) && !views.is_empty() {
                let name = self.name("s");
                self.steps.push(Action::Sql(Statement { start: Some(name.clone()), ..self.read_of(&views) }));
                joins.push(Action::Join(name));
            }
        }
        let reads = joins.len() as u64;
        self.steps.extend(joins.into_iter().chain(endings));
        reads
    }

    fn read_of(&self, views: &[String]) -> Statement {
        let (one, other) = (self.dice.pick(views), self.dice.pick(views));
        let sql = match self.dice.percent(70) {
            true => format!("SELECT * FROM {one}"),
            false => format!("SELECT (SELECT count(*) FROM {one}) AS a, (SELECT count(*) FROM {other}) AS b"),
        };
        self.at_a_cut(Statement { client: Some(CLIENT.to_string()), ..Statement::new(sql) }.or(RACED))
    }

    /// A cut needs every region below its views, and only a later step may bring one back. The endings demand an answer.
    fn at_a_cut(&self, statement: Statement) -> Statement {
        let statement = statement.or(VIEW_FAILED).or(&["view_not_ready"]);
        let failover = self.settings.most("election_max_ms") + 2 * self.settings.most("rpc_timeout_ms");
        if statement.within.is_some() { statement } else { statement.within(2 * failover) }
    }

    fn set_mode(&mut self, is_default: bool) {
        self.note("view_reads", if is_default { "option" } else { "SET" });
        let mut settings = Vec::new();
        if !is_default {
            settings.push("SET view_reads = 'consistent'".to_string());
        }
        if self.dice.percent(15) {
            settings.push(format!("SET read_staleness = '{}ms'", self.clients.staleness_ms));
        }
        let step = |sql| Action::Sql(Statement { client: Some(CLIENT.to_string()), ..Statement::new(sql) });
        self.steps.splice(0..0, settings.into_iter().map(step));
    }

    fn aim_at_cuts(&mut self, reads: u64) {
        if !self.faults.are_injected() || self.faults.only_intrude || !self.dice.percent(70) {
            return;
        }
        let step = self.dice.pick(&["pause", "hold", "drain", "verify", "verify", "release"]);
        let node = self.dice.pick(&[Target::It, Target::It, Target::Leader(Region::Meta), Target::RandomNode]);
        let fault = self.rule_fault(&topics::FLUSH_VIEWS, Place { node, region: Regions::One(Region::It) }).fault;
        let trigger = named(&format!("CutStep with step = {step}"));
        self.scenario.add_rule(build::rule(trigger, self.dice.spread(1, reads), fault));
        self.note("trigger", &format!("cut {step}"));
    }
}

fn created_view(step: &Action) -> Option<String> {
    let Action::Sql(statement) = step else { return None };
    // The generator's own statements have this spelling, and most others are long.
    statement.sql.starts_with("CREATE MATERIALIZED VIEW").then(|| facts(&statement.sql)?.creates)?
}

fn reads_one_of(statement: &Statement, views: &[String]) -> bool {
    let facts = facts(&statement.sql).filter(|facts| facts.kind == Kind::Query || facts.kind.is_write());
    facts.is_some_and(|facts| facts.reads.iter().any(|name| views.contains(name)))
}
