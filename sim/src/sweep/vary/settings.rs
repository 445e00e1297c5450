//! Runs a plan under other options, first leaders, table definitions or numbers of nodes. Pure.

use std::collections::BTreeMap;

use engine::sql::{Statement, parse};
use engine::types::MergeMode;
use serde::{Deserialize, Serialize};

use crate::draw::Draws;
use crate::plan::Plan;
use crate::scenario::steps::each_step;
use crate::scenario::{Action, FirstLeaders, WorkloadKind};

/// The values that replace those of the scenario.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Options of the nodes.
    pub(super) options: toml::Table,
    /// Options of each CREATE TABLE.
    pub(super) tables: BTreeMap<String, String>,
    /// The least number of nodes.
    pub(super) nodes: u32,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) first_leaders: FirstLeaders,
}

impl Settings {
    /// Values that also replace those in the file. A setting that masks a bug would otherwise mask it in a whole hunt.
    ///
    /// The run's largest write, batch or file has about so many `rows`.
    pub(crate) fn draw(plan: &Plan, rows: u64, draws: &Draws) -> Settings {
        let mut settings = Settings::default();
        // These workloads track their rows by the mode that the scenario gave.
        let needs_mode = plan
            .workloads
            .iter()
            .any(|one| !matches!(one.kind, WorkloadKind::Check { .. } | WorkloadKind::Script { .. }));
        match draws.range("setting", 0..8) {
            0 | 1 if !needs_mode => {
                let modes = [MergeMode::Append, MergeMode::Append, MergeMode::LastNonNull, MergeMode::LastRow];
                settings.tables.extend(draws.pick("mode", &modes).map(|mode| ("merge_mode".into(), mode.to_string())));
            }
            2 => _ = settings.tables.insert("regions".into(), draws.range("regions", 2..5).to_string()),
            3 if plan.cluster.store.is_none() => {
                settings.nodes = draws.range("replicas", 1..6) as u32;
                settings.tables.insert("replicas".into(), settings.nodes.to_string());
            }
            _ => settings.options = crate::fuzz::extreme_options(&plan.cluster.options, draws.u64("options")),
        }
        crate::fuzz::bound_options(&mut settings.options, rows);
        if let Some(toml::Value::Integer(dead_ms)) = settings.options.get_mut("node_dead_ms") {
            *dead_ms = (*dead_ms).max(plan.cluster.environment.shortest_node_dead_ms() as i64);
        }
        settings
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Settings::default()
    }

    /// An error means that stored settings no longer fit the scenario.
    pub(crate) fn apply(&self, plan: &mut Plan) -> Result<(), String> {
        let mut options = toml::Table::try_from(&plan.cluster.options).map_err(|err| err.to_string())?;
        options.extend(self.options.clone());
        plan.cluster.options = options.try_into().map_err(|err: toml::de::Error| err.to_string())?;
        plan.drawn = self.options.keys().cloned().collect();
        if !self.first_leaders.is_empty() {
            plan.cluster.first_leaders.clone_from(&self.first_leaders);
            plan.drawn.push("first_leaders".to_string());
        }
        if self.nodes > plan.cluster.nodes {
            plan.cluster.nodes = self.nodes;
            plan.drawn.push("nodes".to_string());
        }
        if !self.tables.is_empty() {
            each_step(&mut plan.steps, &mut |step| {
                if let Action::Sql(statement) = &mut step.action
                    && let Some(sql) = with_table_options(&statement.sql, &self.tables)
                {
                    statement.sql = sql;
                }
            });
        }
        Ok(())
    }
}

/// `sql` with these `options`. None: it is no CREATE TABLE that takes them.
pub(crate) fn with_table_options(sql: &str, options: &BTreeMap<String, String>) -> Option<String> {
    let Ok(Statement::CreateTable(table)) = parse(sql) else { return None };
    if table.source.is_some() || table.partition.is_some() && options.contains_key("regions") {
        return None;
    }

    // The options are the last clause. The parser decides which WITH starts it.
    let is_bare = |front: &&str| matches!(parse(front), Ok(Statement::CreateTable(it)) if it.options.is_empty());
    let upper = sql.to_ascii_uppercase();
    let cuts = upper.rmatch_indices("WITH").map(|(at, _)| &sql[..at]);
    let front = [sql.trim_end().trim_end_matches(';')].into_iter().chain(cuts).find(is_bare)?;

    let options = BTreeMap::from_iter(table.options.into_iter().chain(options.clone()));
    let options =
        Vec::from_iter(options.iter().map(|(name, value)| format!("{name} = '{}'", value.replace('\'', "''"))));
    Some(format!("{}\nWITH ({})", front.trim_end(), options.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_cuts_a_large_table_into_single_rows() {
        let plan = Plan::resolve(&crate::scenario::Scenario::blank(1), 1);
        let least = |rows| {
            let drawn = (0..400).map(|seed| Settings::draw(&plan, rows, &Draws::new(seed)).options);
            drawn.filter_map(|options| options.get("scan_batch_rows")?.as_integer()).min()
        };
        assert_eq!([least(0), least(16_384)], [Some(1), Some(512)]);
    }

    #[test]
    fn a_drawn_node_dead_ms_suits_the_disks() {
        let mut plan = Plan::resolve(&crate::scenario::Scenario::blank(1), 1);
        plan.cluster.environment.fsync = Some(crate::scenario::period::Period::ms(300));
        let drawn = (0..400).map(|seed| Settings::draw(&plan, 0, &Draws::new(seed)).options);
        assert_eq!(drawn.filter_map(|options| options.get("node_dead_ms")?.as_integer()).min(), Some(60_000));
    }

    #[test]
    fn a_table_keeps_its_other_options() {
        let redefined = |sql: &str| with_table_options(sql, &[("regions".into(), "3".into())].into());
        let front = "CREATE TABLE t (k INT PRIMARY KEY, s STRING DEFAULT 'with')";
        assert_eq!(redefined(front), Some(format!("{front}\nWITH (regions = '3')")));
        assert_eq!(
            redefined(&format!("{front} with (replicas = 1, regions = 2)")),
            Some(format!("{front}\nWITH (regions = '3', replicas = '1')"))
        );
        assert_eq!(redefined(&format!("{front} PARTITION ON COLUMNS (k) (k < 1, k >= 1)")), None);
    }
}
