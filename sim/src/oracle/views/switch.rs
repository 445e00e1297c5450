//! Reads do not go back when a successor replaces a view.
//!
//! * At the switch, all regions of the old view are closed. None opens again.
//! * The successor then has every write that was committed before a region closed, or that a FLUSH waited for.
//! * No other region is closed, except during an attempt to switch.
//!
//! Does not check: that a closed region refuses reads. The comparison of results shows that (`statements`).

use std::collections::BTreeMap;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::types::{RegionId, TableId};

use super::flush::Flush;
use super::{NAME, ViewOracle};
use crate::facts::Model;
use crate::oracle::fills::FillOracle;
use crate::oracle::{Context, Violation, excuse, fail};

#[derive(Default)]
pub(super) struct Switches {
    /// The index of each region's last entry that closes or reopens, and whether the region is closed.
    gates: BTreeMap<RegionId, (u64, bool)>,
    /// The view that each successor is to replace.
    pending: BTreeMap<TableId, TableDef>,
    /// The successor of each replaced view.
    replaced: BTreeMap<TableId, TableId>,
    debts: Vec<Debt>,
}

/// Writes that a successor lacks, and must have at its switch.
struct Debt {
    successor: TableId,
    writes: Flush,
    /// The moment before which they were committed.
    before: String,
}

impl ViewOracle {
    /// The entry at `index` has closed or reopened the region.
    pub(super) fn check_gate(
        &mut self,
        context: &Context<'_>,
        meta: &MetaState,
        region: RegionId,
        index: u64,
        is_closed: bool,
    ) -> Result<(), Violation> {
        if self.checks.excuses(NAME, excuse::doomed_view(context.model, region.table())) {
            return Ok(());
        }
        let gate = self.switches.gates.entry(region).or_default();
        if index <= gate.0 {
            return Ok(());
        }
        let (_, was_closed) = std::mem::replace(gate, (index, is_closed));
        if is_closed && !was_closed {
            let fills = context.earlier().expect("the oracle of fills is registered before that of views");
            let writes = Flush::of_committed(meta, context.model, fills);
            self.switches.owe(region.table(), &writes, &format!("region {region} closed"), meta);
        }
        self.checks.report(NAME, self.switches.check(context.model, meta))
    }

    /// The region has lost its majority. What goes on in its place may lack the entry that closed it.
    pub(crate) fn forget_gate(&mut self, region: RegionId) {
        self.switches.gates.remove(&region);
    }

    /// Whether a successor has taken the place of `view`.
    pub(crate) fn was_replaced(&self, view: TableId) -> bool {
        self.switches.replaced.contains_key(&view)
    }
}

impl Switches {
    /// The successor of `view`, if it has one, must have `writes` at its switch.
    pub(super) fn owe(&mut self, view: TableId, writes: &Flush, before: &str, meta: &MetaState) {
        let successor = meta.successor(view).map(|successor| successor.id).or(self.replaced.get(&view).copied());
        if let Some(successor) = successor.filter(|id| writes.is_behind(*id)) {
            self.debts.push(Debt { successor, writes: writes.clone(), before: before.to_string() });
        }
    }

    /// Forgets the switches in the entries that meta has lost.
    pub(super) fn rewind(&mut self, meta: &MetaState) {
        self.replaced.retain(|old, _| meta.table_by_id(*old).is_none());
        self.pending.clear();
        self.debts.retain(|debt| meta.is_successor(debt.successor));
    }

    /// Forgets the debts that are paid.
    pub(super) fn follow(&mut self, model: &Model, fills: &FillOracle) {
        self.debts.retain_mut(|debt| {
            debt.writes.follow(model, fills);
            debt.writes.is_behind(debt.successor)
        });
    }

    /// Checks the gates and the debts against the catalog.
    pub(super) fn check(&mut self, model: &Model, meta: &MetaState) -> Result<(), Violation> {
        // Find the switches since the last call.
        for (successor, old) in self.pending.extract_if(.., |id, _| !meta.is_successor(*id)) {
            if meta.table_by_id(successor).is_some() {
                self.replaced.insert(old.id, successor);
                old.regions.iter().for_each(|region| _ = self.gates.entry(region.id).or_default());
            }
        }
        self.pending.extend(meta.views().filter_map(|(view, _)| Some((meta.successor(view.id)?.id, view.clone()))));

        // A doomed view fails, so its gates do not matter.
        for (region, (_, is_closed)) in self.gates.iter().filter(|(region, _)| !model.is_doomed(region.table())) {
            let view = region.table();
            if !is_closed && self.replaced.contains_key(&view) {
                return fail(NAME, "a replaced view can still be read", [format!("region {region} is open")]);
            }
            if *is_closed && meta.table_by_id(view).is_some() && !meta.may_be_closed(view) {
                return fail(NAME, "a view is closed outside a switch", [format!("region {region} is closed")]);
            }
        }

        self.debts.retain(|debt| super::flush::is_fed(meta, debt.successor));
        let Some(debt) = self.debts.iter().find(|debt| !meta.is_successor(debt.successor)) else { return Ok(()) };
        let name = meta.table_by_id(debt.successor).map_or("", |view| &view.name);
        let evidence = format!("the new view {name} has not logged a write that was committed before {}", debt.before);
        fail(NAME, "a successor took over before it had caught up", [evidence])
    }
}
