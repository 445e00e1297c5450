//! The record of what happened in a run. Each fact is derived here, once. This module takes no lock, reads no clock,
//! checks nothing and formats no report.
//!
//! The *hub* (`run::hub`) receives the events of all nodes. It gives each [`Input`] to the [`Model`] first. Oracles,
//! rules, claims, snapshots and reports then read the model.
//!
//! | Question | Module |
//! |---|---|
//! | Is this entry new, and which command is it? | [`log`] |
//! | Which rows must a region hold? | [`rows`] |
//! | Which nodes run? | [`nodes`] |
//! | Who leads? | [`leaders`] |
//! | Where is a replica, and is it damaged? | [`replicas`] |
//! | Does a region rest? | [`unrest`] |
//! | How far is a fill, and did it resume? | [`fills`] |
//!
//! The facts say what the engine has reported, and not that it was right. So the oracles `raft`, `replicas` and `ledger`
//! keep their own records, and `fills` its expected positions. An assertion here holds for a faulty engine too.

pub(crate) mod fills;
pub(crate) mod input;
pub(crate) mod leaders;
pub(crate) mod log;
pub(crate) mod nodes;
pub(crate) mod replicas;
pub(crate) mod rows;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod unrest;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::options::Options;
use engine::types::{Key, NodeId, RegionId, Sequence, TableId};

use self::fills::{Fills, Moved, Scene};
pub(crate) use self::input::Input;
use self::leaders::Leaders;
use self::log::{Entry, Log};
use self::nodes::Nodes;
use self::replicas::Replicas;
use self::rows::{RegionModel, Row, Rows};
use self::unrest::Disturbances;

/// What has happened in a run, and the rows that each region must therefore hold.
#[derive(Default)]
pub(crate) struct Model {
    pub(crate) log: Log,
    pub(crate) nodes: Nodes,
    pub(crate) leaders: Leaders,
    pub(crate) replicas: Replicas,
    pub(crate) unrest: Disturbances,
    pub(crate) fills: Fills,
    /// The log lacks the early entries, so no row is followed.
    pub(crate) lacks_history: bool,
    /// Another release has run the first half.
    pub(crate) is_upgraded: bool,
    rows: Rows,
    /// The names of all tables that ever existed, by id.
    names: BTreeMap<u32, String>,
    /// The views whose regions or feeders have lost entries.
    doomed: BTreeSet<TableId>,
    committed_rows: u64,
}

impl Model {
    /// For a cluster with these options, whose `founders` hold the first replicas of meta.
    pub(crate) fn new(options: &Options, founders: impl Iterator<Item = NodeId>) -> Model {
        Model { replicas: Replicas::new(founders), fills: Fills::new(options), ..Model::default() }
    }

    /// Updates every fact. Returns the fills that the input has moved.
    pub(crate) fn receive(&mut self, at: Duration, input: Input<'_>) -> Vec<Moved> {
        self.nodes.receive(at, input);
        self.unrest.receive(at, input, &self.replicas);
        self.replicas.receive(at, input, &self.rows);
        let led = self.leaders.receive(at, input, &self.nodes);

        let entry = self.log.receive(at, input);
        if !self.lacks_history {
            self.follow_rows(input, entry.as_ref());
        }

        let lacks_history = self.lacks_history;
        let scene = Scene { at, lacks_history, rows: &self.rows, nodes: &self.nodes, leaders: &self.leaders };
        self.fills.receive(&scene, input, entry.as_ref(), led)
    }

    /// Takes an applied entry into account, once however many replicas apply it.
    #[cfg(test)]
    pub(crate) fn on_event(&mut self, event: &engine::event::Event) {
        self.receive(Duration::ZERO, Input::Event(NodeId::default(), event));
    }

    /// A table exists: its regions' commands can be read now.
    pub(crate) fn learn(&mut self, table: &TableDef) {
        self.names.insert(table.id.0, table.name.clone());
        table.regions.iter().for_each(|region| self.replicas.place(region));
        self.rows.learn(table);
    }

    /// A recovery has lost the entries of `region` from the index `first` on. Every fact goes back. Returns those entries.
    pub(crate) fn rewind(&mut self, at: Duration, region: RegionId, first: u64) -> Vec<Arc<Entry>> {
        let lost = self.log.rewind(region, first);
        self.fills.rewind(at, region, first);

        self.rows.forget(region);
        for (entry, effects) in self.log.history(region) {
            self.rows.on_entry(entry);
            effects.iter().for_each(|effect| self.rows.on_effect(effect));
        }
        lost
    }

    /// A split has made a new sibling with the id of one that was discarded.
    pub(crate) fn forget(&mut self, sibling: RegionId) {
        self.log.rewind(sibling, 0);
        self.rows.forget(sibling);
        self.leaders.forget(sibling);
        self.fills.forget_links_to(sibling);
    }

    /// A recovery has lost entries that these views have read or stored.
    pub(crate) fn doom(&mut self, views: &[TableId]) {
        self.doomed.extend(views);
    }

    /// Whether the view must fail, because its regions or its feeders have lost entries. Its rows and positions mean nothing.
    pub(crate) fn is_doomed(&self, view: TableId) -> bool {
        self.doomed.contains(&view)
    }

    /// The node of the region's latest leader. It may have died since.
    pub(crate) fn leader(&self, region: RegionId) -> Option<NodeId> {
        self.replicas.node_of(self.leaders.of(region)?.election.replica)
    }

    /// The regions whose latest leader is on `node`.
    pub(crate) fn led_by(&self, node: NodeId) -> Vec<RegionId> {
        self.leaders.regions().filter(|region| self.leader(*region) == Some(node)).collect()
    }

    /// Rows of a region that its leader has proposed and not answered.
    pub(crate) fn unanswered(&self, region: RegionId) -> u64 {
        self.leader(region).map_or(0, |leader| self.leaders.unanswered(region, leader))
    }

    /// The number of sequences that committed entries have used in all regions, including entries that a recovery lost.
    pub(crate) fn committed_rows(&self) -> u64 {
        self.committed_rows
    }

    /// The names of all tables that ever existed, by id.
    pub(crate) fn names(&self) -> &BTreeMap<u32, String> {
        &self.names
    }

    pub(crate) fn name(&self, table: u32) -> Option<String> {
        self.names.get(&table).cloned()
    }

    /// The region as a scenario names it.
    pub(crate) fn region_name(&self, region: RegionId) -> Option<String> {
        match region == RegionId::META {
            true => Some("meta".to_string()),
            false => Some(format!("{}/{}", self.names.get(&region.table().0)?, region.number())),
        }
    }

    /// The index of the last entry that any replica of the region has applied.
    pub(crate) fn last_applied(&self, region: RegionId) -> u64 {
        self.log.last_index(region).unwrap_or(0)
    }

    /// The tables that are known.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &TableDef> {
        self.rows.tables()
    }

    /// The table of that id.
    pub(crate) fn table(&self, id: TableId) -> Option<&TableDef> {
        self.rows.table(id)
    }

    /// The stages of a view, from the first one up to `stage`. Most views have only one.
    pub(crate) fn stages<'a>(&'a self, stage: &'a TableDef) -> Vec<&'a TableDef> {
        self.rows.stages(stage)
    }

    /// The `pending` tables, and all that feed them.
    pub(crate) fn with_feeders<'a>(&'a self, mut pending: Vec<&'a TableDef>) -> Vec<&'a TableDef> {
        let mut all: Vec<&TableDef> = Vec::new();
        while let Some(table) = pending.pop() {
            if all.iter().all(|known| known.id != table.id) {
                all.push(table);
                let legs = table.view.iter().flat_map(|view| &view.legs);
                pending.extend(legs.filter_map(|leg| self.table(leg.feeder)));
            }
        }
        all
    }

    /// The content of a region; none if nothing was written to it.
    pub(crate) fn region(&self, id: RegionId) -> Option<&RegionModel> {
        self.rows.region(id)
    }

    /// The rows of a table that are visible now.
    pub(crate) fn rows(&self, table: &TableDef) -> Vec<(Key, Row)> {
        let mut rows = Vec::new();
        self.each_row(table, &|region| self.sequence(region), &mut |key, row| rows.push((key.clone(), row.clone())));
        rows
    }

    /// The newest sequence of a region.
    pub(crate) fn sequence(&self, region: RegionId) -> Sequence {
        self.region(region).map(RegionModel::sequence).unwrap_or_default()
    }

    /// The newest sequences of a table's regions.
    pub(crate) fn sequences(&self, table: &TableDef) -> Vec<Sequence> {
        table.regions.iter().filter_map(|region| self.region(region.id)).map(RegionModel::sequence).collect()
    }

    fn follow_rows(&mut self, input: Input<'_>, entry: Option<&Arc<Entry>>) {
        if let Some(entry) = entry.filter(|entry| entry.region != RegionId::META) {
            self.committed_rows += entry.sequence.0.saturating_sub(entry.before.0);
            self.rows.on_entry(entry);
        } else if let Input::Event(_, event) = input {
            self.rows.on_effect(event);
        }
    }
}
