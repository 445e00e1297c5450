//! The *backdrop* of a long run: a slow fill that is half done when the storms, the workloads and the changes begin.
//!
//! A storm that begins with the first step mostly hits the first CREATE TABLE, and may destroy a cluster without rows.
//! So in most runs a rule interrupts this fill, and everything else waits for that rule.
//!
//! Eleven of twelve runs have a backdrop. It is a view that stores one page a second. A crash, a power loss or a leader
//! transfer interrupts it at 10 to 50 % of its first round.

use super::tables::{CLIENTS, Table};
use super::views::{self, View};
use super::{Dice, sql};
use crate::scenario::fault::Fault;
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Target};
use crate::scenario::{Action, Scenario, Until, Wait, build};

const NAME: &str = "backdrop";

/// One in so many runs has no backdrop. Its storms meet the first statements.
const EARLY_RUNS: u64 = 12;

/// The pages of the first round, in each region. The fill stores one a second.
const PAGES: u64 = 10;

/// The first `k` of its rows. No other step writes them, and no TTL reaches their time.
const FIRST_KEY: u64 = CLIENTS - 1_000;

/// Earlier rules may delay the fill. A statement that is resent has as long.
const TIMEOUT: Period = Period::ms(1_800_000);

pub(super) struct Backdrop {
    pub view: View,
    /// Writes the rows of its first round.
    insert: String,
    /// The feeder has a replica that can take over.
    can_hand_over: bool,
}

impl Backdrop {
    pub(super) fn draw(dice: &Dice, tables: &[Table]) -> Option<Backdrop> {
        if dice.range("backdrop", 1, EARLY_RUNS) == 1 {
            return None;
        }
        let feeder = dice.pick("backdrop/feeder", tables);
        let page_rows = dice.range("backdrop/page", 1, 2);
        let query = views::simple_query(dice, "backdrop/query", &feeder.name);
        let options = format!("fill_chunk_rows = {page_rows}, fill_rate_limit = {page_rows}");
        let create = format!("CREATE MATERIALIZED VIEW {NAME} WITH ({options}) AS {query}");
        Some(Backdrop {
            view: View { name: NAME.to_string(), create, reads: vec![feeder.name.clone()] },
            insert: feeder.insert(FIRST_KEY + 1, FIRST_KEY + PAGES * page_rows * feeder.hashed_regions, 0),
            can_hand_over: feeder.replicas > 1,
        })
    }

    /// Adds the rules that interrupt the fill and start the scenario's workloads and storms. Returns the steps up to then.
    pub(super) fn begin(&self, dice: &Dice, scenario: &mut Scenario) -> Vec<Action> {
        let down_ms = dice.spread("backdrop/time", 50, 3_000);
        let interruption = match dice.range("backdrop/fault", 1, 3) {
            1 if self.can_hand_over => build::transfer(Region::It, None),
            2 => build::kill(Fault::Crash, Target::It, down_ms),
            _ => build::kill(Fault::PowerLoss, Target::It, down_ms),
        };
        let starts = scenario.workloads.iter().map(|workload| Fault::Sql(format!("START WORKLOAD {}", workload.name)));
        let faults = Vec::from_iter([interruption].into_iter().chain(starts));

        let progress = format!("{}%", dice.range("backdrop/progress", 10, 50));
        let first = scenario.rules.len();
        for fault in faults {
            scenario.add_rule(build::rule_in_fill(NAME, &progress, false, fault));
        }
        let rules = Vec::from_iter(scenario.rules[first..].iter().map(|drawn| drawn.rule.name.clone()));
        for storm in &mut scenario.storms {
            storm.after_rule = rules.first().cloned();
        }

        // The rules watch the first region that has rows, so no other step may write before they have fired.
        let waits = rules.into_iter().map(|rule| Action::Wait(Wait { until: Until::Fired(rule), within: TIMEOUT }));
        [sql(&self.insert), sql(&self.view.create)].into_iter().chain(waits).collect()
    }

    /// Lifts the rate limit. The later rounds have the rows of all clients and changes.
    pub(super) fn finish(&self) -> [Action; 2] {
        [sql(&format!("ALTER JOB OF {NAME} UNSET rate_limit")), sql(&self.view.wait())]
    }
}
