//! Draws what a scenario's file leaves open: the options of the storage, and the first leaders. Pure.
//!
//! Sizes grow with the scenario's rows. One extreme sets `version_keep_ms` to an hour, so meta keeps a replaced view
//! for that long. The run waits until meta drops the view. That wait counts toward neither the time to converge nor the
//! `budget`.
//!
//! A third of the seeds each leave the first leaders to meta, put them all on one node, or draw a node for each table and
//! view. They are not drawn if the faults name both a node, such as `n1`, and a role, such as `leader of it`.

use toml::{Table, Value};

use super::Settings;
use crate::draw::Draws;
use crate::plan::Plan;
use crate::scenario::steps::created;
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::volume::table_rows;
use crate::scenario::{FirstLeaders, Scenario};

type Options = &'static [(&'static str, i64)];

const NEVER: i64 = 1_000_000;
const HOUR_MS: i64 = 3_600_000;

/// Even a short fill then meets flushes, compactions and snapshots. Half of the seeds have these options.
const BUSY: Options = &[
    ("flush_interval_ms", 40),
    ("raft_keep_entries", 1),
    ("version_keep_ms", 300),
    ("memtable_bulk_rows", 2),
    ("scan_batch_rows", 8),
    ("sst_row_group_rows", 8),
];

/// Each set is far from the defaults in one respect. Consecutive seeds take them in turn.
const EXTREMES: &[Options] = &[
    // Flushes.
    &[("memtable_rows", 5)],
    &[("memtable_bytes", 1_024)],
    &[("memtable_rows", NEVER), ("memtable_bytes", 1 << 30), ("flush_interval_ms", HOUR_MS)],
    &[("meta_flush_entries", 1)],
    // Compactions.
    &[
        ("memtable_rows", 20),
        ("flush_interval_ms", HOUR_MS),
        ("compaction_active_runs", NEVER),
        ("compaction_inactive_runs", NEVER),
        ("compaction_small_files", NEVER),
    ],
    &[("memtable_rows", 10), ("compaction_active_runs", 1), ("compaction_small_files", 2), ("compaction_jobs", 1)],
    &[("memtable_rows", 10), ("compaction_max_inputs", 2), ("compaction_output_bytes", 1)],
    &[("memtable_rows", 20), ("version_keep_ms", HOUR_MS)],
    &[("memtable_rows", 20), ("version_keep_ms", 1)],
    // Files.
    &[("memtable_rows", 20), ("block_cache_bytes", 0)],
    &[("memtable_rows", 20), ("manifest_checkpoint_edits", 1)],
    &[("memtable_rows", 20), ("sst_row_group_rows", 1)],
    &[("memtable_rows", 50), ("scan_batch_rows", 3)],
    // The log.
    &[("log_segment_bytes", 4_096)],
    &[("log_segment_bytes", 65_536), ("log_cache_bytes", 0)],
    &[("raft_batch_entries", 1)],
    &[("memtable_rows", 20), ("raft_keep_entries", 0), ("snapshot_chunk_bytes", 64)],
];

/// Pieces of any size are affordable for so many rows.
const FEW_ROWS: u64 = 256;

impl Settings {
    /// The values that the seed of `plan` draws. They replace none that the file states.
    pub(super) fn open(scenario: &Scenario, plan: &Plan) -> Settings {
        let draws = Draws::new(plan.seed).split(format_args!("vary/{}", plan.scenario));
        let mut settings = Settings { options: options(scenario, plan.seed, &draws), ..Settings::default() };
        if has_open_leaders(plan) {
            settings.first_leaders = first_leaders(plan, &draws);
        }
        settings
    }
}

fn options(scenario: &Scenario, seed: u64, draws: &Draws) -> Table {
    // Each scenario and cell begins with another set, so that a sweep of few seeds has them all.
    let (cell, name) = scenario.of_seed(seed);
    let count = EXTREMES.len() as u64;
    let first = Draws::new(0).range(format_args!("{}/{}", scenario.name, name.unwrap_or_default()), 0..count);
    let turn = first + seed / scenario.cells.len().max(1) as u64;

    let busy = if draws.chance("busy", 0.5) { BUSY } else { &[] };
    let drawn = busy.iter().chain(EXTREMES[(turn % count) as usize]);
    let mut options = Table::from_iter(drawn.map(|(name, value)| (name.to_string(), Value::Integer(*value))));
    options.retain(|name, _| !cell.stated_options.contains(name));
    crate::search::generate::bound_options(
        &mut options,
        table_rows(cell).saturating_sub(FEW_ROWS).min(u32::MAX.into()),
    );
    options
}

/// Faults that name both a node and a role may rely on which node has that role.
fn has_open_leaders(plan: &Plan) -> bool {
    let targets = || plan.written_faults().flat_map(|fault| fault.targets());
    let names_node = targets().any(|target| target.node().is_some());
    let names_role = targets().any(|target| target.regions() != Regions::All || *target == Target::It);
    plan.cluster.nodes > 1 && plan.cluster.first_leaders.is_empty() && !(names_node && names_role)
}

/// Meta's own choice, one node for all regions, or a node for each table.
fn first_leaders(plan: &Plan, draws: &Draws) -> FirstLeaders {
    let groups = match draws.range("leaders", 0..3) {
        0 => Vec::new(),
        1 => vec![Regions::All],
        _ => {
            let tables = created(&plan.steps).into_iter().map(Regions::OfTable);
            let can_be_named = |regions: &Regions| regions.to_string().parse().as_ref() == Ok(regions);
            tables.filter(can_be_named).chain([Regions::One(Region::Meta)]).collect()
        }
    };
    let with_node = |regions: Regions| {
        let node = draws.range(format_args!("leader of {regions}"), 0..plan.cluster.nodes.into());
        (regions, Target::Node(node as u32 + 1))
    };
    groups.into_iter().map(with_node).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;
    use crate::scenario::Action;
    use crate::scenario::fault::Profile;
    use crate::scenario::steps::all_steps;
    use crate::statement::{Kind, kind};

    fn plans(more: &str) -> Vec<Plan> {
        let text = format!("# Goal.\nsql = 'CREATE TABLE t (k INT)'\nexpect.result = ['SELECT 1']\n{more}");
        let scenario = Scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"));
        (1..=17).map(|seed| super::super::resolve(&scenario, seed, Profile::Default, true)).collect()
    }

    /// `.ci/gate` runs that folder under each extreme. A scenario that closes replicas is not varied.
    #[test]
    fn the_gate_varies_each_kind_of_statement() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/statements");
        let mut used = BTreeSet::from([Kind::AdminClose as usize]);
        for file in std::fs::read_dir(folder).unwrap() {
            let scenario = Scenario::read_quickly(&file.unwrap().path(), "x").unwrap_or_else(|err| panic!("{err}"));
            let plan = super::super::resolve(&scenario, 1, Profile::Default, true);
            assert_eq!(plan.origin, crate::plan::Origin::Varied, "{} runs as written", plan.scenario);
            for step in all_steps(&plan.steps) {
                if let Action::Sql(statement) = &step.action {
                    used.extend(kind(&statement.sql).map(|kind| kind as usize));
                }
            }
        }
        let missing = Vec::from_iter((0..=Kind::AdminReshape as usize).filter(|kind| !used.contains(kind)));
        assert!(
            missing.is_empty(),
            "scenarios/statements lacks the variants of `Kind` at these positions: {missing:?}"
        );
    }

    /// The manual, the workflows and the repeats of `snapshots/scenarios.rs` rely on this number.
    #[test]
    fn seventeen_seeds_have_every_extreme() {
        let drawn = Vec::from_iter(plans("").iter().map(|plan| Table::try_from(&plan.cluster.options).unwrap()));
        for set in EXTREMES {
            let has_set = |options: &Table| set.iter().all(|(name, value)| options[*name] == Value::Integer(*value));
            assert!(drawn.iter().any(has_set), "{set:?}");
        }
    }

    #[test]
    fn what_the_file_states_stays_even_if_it_is_the_default() {
        for plan in plans("cluster = { options.memtable_rows = 2000, first_leaders.meta = 'n2' }") {
            assert_eq!(plan.cluster.options.memtable_rows, 2_000);
            assert_eq!(plan.cluster.first_leaders, [(Regions::One(Region::Meta), Target::Node(2))].into());
            assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").ok(), Some(plan));
        }
    }

    #[test]
    fn leaders_are_drawn_unless_faults_may_rely_on_them() {
        let has_leaders = |restarted| {
            let steps = format!("step = [{{ crash = 'leader of t/0' }}, {{ restart = '{restarted}' }}]");
            plans(&steps).iter().any(|plan| plan.cluster.first_leaders.contains_key(&Regions::All))
        };
        assert_eq!(["old leader", "n1"].map(has_leaders), [true, false]);
    }
}
