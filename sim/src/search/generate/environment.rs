//! What lasts for a whole run: sites, loss, slow disks and slow CPUs. Also a view that is deep enough to feel them.

use super::actions::Deed;
use super::dice::Dice;
use super::drills::Deal;
use super::options::Settings;
use super::script::{FORGOTTEN, VIEW_FAILED};
use super::walk::Walk;
use crate::scenario::environment::Environment;
use crate::scenario::fault::Fault;
use crate::scenario::fault::wear::SlowCpu;
use crate::scenario::period::Period;
use crate::scenario::target::Target;
use crate::scenario::{Action, Statement};
use crate::statement::{Kind, kind};

pub(super) fn draw(dice: &Dice, deal: Deal, nodes: u64) -> Environment {
    let percent = match () {
        // A hold waits for only a moment, and a large table takes thousands of round trips.
        () if deal.goal.is_some() || deal.is_drill_of(Deed::Large) => 0,
        () if deal.is_drill_of(Deed::DeepView) => 100,
        () if deal.is_drill_of(Deed::Outage) => 50,
        () if nodes == 1 || deal.pair.is_some() => 8,
        () => 25,
    };
    let mut environment = Environment::default();
    if !dice.percent(percent) {
        return environment;
    }

    let has_sites = nodes > 1 && dice.percent(75);
    if has_sites {
        environment.sites = Some(dice.range(2, nodes.min(3)));
        environment.round_trip = Some(Period::ms(dice.pick(&[20, 80, 140, 300, 300, 300, 440])));
        environment.loss_percent = dice.percent(25).then(|| dice.pick(&[1, 2, 5]));
    }
    if !has_sites || dice.percent(20) {
        environment.fsync = Some(Period::ms(dice.pick(&[10, 40, 120, 300, 300])));
    }
    environment
}

/// Raises the timeouts that are shorter than one vote takes. They are legal, but no election would end.
pub(super) fn raise_timeouts(settings: &mut Settings, environment: Environment) {
    if environment.is_usual() {
        return;
    }
    // The usual links and disks add this much.
    let round_trip = environment.round_trip.unwrap_or_default().ms + 10;
    let fsync = environment.fsync.unwrap_or_default().ms + 3;
    let vote = (round_trip + 2 * fsync).max(2 * round_trip).max(3 * fsync);
    let least = vote + vote / 10;
    settings.raise(&[
        ("election_min_ms", least),
        ("rpc_timeout_ms", 2 * least),
        ("pg_login_timeout_ms", 5 * least),
        ("statement_timeout_ms", 10 * least),
        ("node_dead_ms", (10 * least).max(environment.shortest_node_dead_ms())),
    ]);
}

impl Walk {
    /// Slows the CPUs of a finished walk: a little throughout, or a lot for a while. The draws have their own stream.
    pub(super) fn add_slow_cpus(&mut self, seed: u64) {
        let dice = Dice::new(seed ^ (1 << 63));
        // A hold waits for only a moment.
        if self.goal.is_some() {
            return;
        }
        if dice.percent(8) {
            self.scenario.cluster.environment.cpu_per_row = Some(Period::ms(dice.pick(&[1, 1, 3])));
            self.note("environment", "slow CPUs");
        }

        let statements = self.steps.iter().enumerate().filter_map(|(at, step)| match step {
            Action::Sql(statement) => Some((at, kind(&statement.sql)?)),
            _ => None,
        });
        let is_for_a_fill = dice.percent(70);
        let places = statements.filter(|(_, kind)| !is_for_a_fill || matches!(kind, Kind::CreateView | Kind::Refill));
        if let Some((at, _)) = dice.any(places).filter(|_| dice.percent(15)) {
            let node = dice.pick(&[Target::EveryNode, Target::Node(dice.range(1, self.nodes) as u32)]);
            // A few rows then outlast a request.
            let timeout = self.settings.least("rpc_timeout_ms");
            let per_row = Period::ms(timeout.div_ceil(dice.pick(&[2, 8, 32])));
            let lasts = Some(Period::ms((timeout * dice.range(2, 8)).min(20_000)));
            self.steps.insert(at, Action::Fault(Fault::SlowCpu(SlowCpu { node, per_row, lasts })));
            self.note("fault", "slow_cpu");
        }
    }

    /// Fills a view of several stages, and replaces it. Each stage adds round trips to the switch.
    pub(super) fn deep_view(&mut self) -> bool {
        let (table, view) = (self.name("d"), self.name("v"));
        let options = format!("WITH (replicas = {})", self.replicas());
        self.define(Statement::new(format!("CREATE TABLE {table} (k INT PRIMARY KEY, n INT) {options}")));
        let insert = Statement::new(format!("INSERT INTO {table} VALUES (1, 0), (2, 1), (3, 0), (4, 1)"));
        // Without these rows the view would have nothing to check, so no client may give the statement up.
        self.push(insert.or_if(self.settings.forget_writes(), FORGOTTEN));

        let join = |level: u64| format!(" JOIN {table} AS t{level} ON t{}.n + 1 = t{level}.k", level - 1);
        let joins: String = (1..=self.dice.range(3, 7)).map(join).collect();
        let query = format!("SELECT t0.n, count(*) AS c FROM {table} AS t0{joins} GROUP BY t0.n");
        let wait = format!("WAIT FOR MATERIALIZED VIEW {view}");
        for sql in [
            format!("CREATE MATERIALIZED VIEW {view} {options} AS {query}"),
            wait.clone(),
            format!("REFILL MATERIALIZED VIEW CONCURRENTLY {view}"),
            wait,
            format!("DROP MATERIALIZED VIEW {view}"),
        ] {
            self.join_all();
            self.push(Statement::new(sql).or_if(self.settings.fail_views(), VIEW_FAILED));
        }
        true
    }
}
