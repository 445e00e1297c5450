//! Scales the storage's options with the rows of a large fill.
//!
//! The defaults are tiny, so that a few thousand rows are flushed and compacted. A large load would spend its time on
//! hundreds of flushes. A scenario keeps the defaults if any part of it could depend on the storage's work.
//!
//! The scaling begins at 40,000 rows. It applies only to a scenario that just kills, stalls or deposes nodes in its
//! fills, has no claims, and sets no option besides `fill_*`.

use super::batch_size::Picked;
use super::fault::properties::{Meets, Role};
use super::steps::all_steps;
use super::trigger::Trigger;
use super::volume::table_rows;
use super::{Action, Scenario};
use crate::outcome::Outcome;

/// The options that are scaled.
pub(super) const OPTIONS: [&str; 4] =
    ["memtable_rows", "sst_row_group_rows", "compaction_output_bytes", "log_segment_bytes"];

/// The rows still fill at least this many memtables.
const MEMTABLES_MIN: u64 = 10;
const FACTOR_MAX: u64 = 32;

/// `set` has the names of the options in the file.
pub(super) fn pick(scenario: &mut Scenario, set: &[&str]) -> Option<Picked> {
    if !set.iter().all(|name| name.starts_with("fill_")) || !only_interrupts_fills(scenario) {
        return None;
    }
    let most = table_rows(scenario) / MEMTABLES_MIN / scenario.cluster.options.memtable_rows;
    if most < 2 {
        return None;
    }

    let factor = 1 << most.min(FACTOR_MAX).ilog2();
    let options = &mut scenario.cluster.options;
    options.memtable_rows *= factor;
    options.sst_row_group_rows *= factor;
    options.compaction_output_bytes *= factor;
    options.log_segment_bytes *= factor;
    Some(Picked::Storage { factor })
}

/// Whether the scenario only loads rows, and then kills, stalls or deposes nodes at some progress of its fills.
fn only_interrupts_fills(scenario: &Scenario) -> bool {
    let Scenario { rules, steps, expect, .. } = scenario;
    let has_plain_rules = rules.iter().map(|drawn| &drawn.rule).all(|rule| {
        let Some(fault) = rule.lone_fault() else { return false };
        let properties = fault.properties();
        let hits_a_node = matches!(properties.meets, Meets::Leader | Meets::Task | Meets::Traffic);
        matches!(rule.on, Trigger::Fill(_))
            && (fault.is_a_death() || hits_a_node || matches!(properties.role, Role::Ends(_)))
    });
    let statements = all_steps(steps).into_iter().filter_map(|step| match &step.action {
        Action::Sql(statement) => Some(statement.sql.as_str()),
        _ => None,
    });
    let queries = expect.result.iter().map(String::as_str).chain(expect.holds.iter().map(|held| held.sql.as_str()));

    !rules.is_empty()
        && has_plain_rules
        && scenario.storms.is_empty()
        && scenario.cluster.disks.are_usual()
        && expect.happened.is_empty()
        && expect.outcome == Outcome::Pass
        && all_steps(steps)
            .into_iter()
            .all(|step| matches!(step.action, Action::Sql(_) | Action::Load(_) | Action::Join(_) | Action::Check(_)))
        && !statements.chain(queries).any(reads_system_table)
}

fn reads_system_table(sql: &str) -> bool {
    crate::statement::parse_on_storage(sql)
        .into_iter()
        .flat_map(|parsed| parsed.relations())
        .any(|name| name.starts_with("sys."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_fill_that_asks_nothing_of_the_storage_is_scaled() {
        let memtable_rows = |rows: u64, more: &str| {
            let text = format!(
                "# Goal.
                sql = '''
                CREATE TABLE t (k INT PRIMARY KEY);
                INSERT INTO t SELECT value FROM generate_series(1, {rows});
                CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM t;'''
                on = [{{ fill = 'v', progress = '50%', do.crash = 'leader of it' }}]
                {more}"
            );
            Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap().cluster.options.memtable_rows
        };
        assert_eq!(memtable_rows(100_000, ""), 8_000);
        assert_eq!(memtable_rows(39_000, ""), 2_000);
        assert_eq!(memtable_rows(100_000, "expect.happened = ['FlushFinished']"), 2_000);
        assert_eq!(memtable_rows(100_000, "cluster.options.raft_keep_entries = 1"), 2_000);
    }
}
