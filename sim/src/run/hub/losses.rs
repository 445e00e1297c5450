//! Follows a loss that an operator has accepted. The model and the oracles return to the last entry that the survivor has.
//!
//! The raft oracle knows that entry from the survivor's own log. The engine only says which replica takes over.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::Event;
use engine::meta::view::ViewState;
use engine::meta::{Entry, MetaState};
use engine::protocol::region::ReplicaStatus;
use engine::types::{Key, MergeMode, NodeId, RegionId, ReplicaId, Sequence, Value, decode_key};

use super::State;
use crate::oracle::model::key_types;
use crate::oracle::placement::Placement;
use crate::oracle::reference::rows::normalized;
use crate::oracle::truth::{LostWrites, Stored};
use crate::oracle::{LAST_COPY, Loss, Notice, Oracle, excuse, harm};
use crate::outcome::account::{Demand, Skip};

#[derive(Default)]
pub(super) struct Losses {
    /// For each region, the events that have built its model, each with the index of its entry.
    logs: BTreeMap<RegionId, Vec<(u64, Event)>>,
    /// When each of those entries was applied.
    times: BTreeMap<(RegionId, u64), Duration>,
    accepted: Vec<Loss>,
    pub writes: Vec<LostWrites>,
    pub has_lost_all: bool,
    /// The last `ADMIN RECOVER` is the simulator's remedy, and not the scenario's own.
    is_remedy: bool,
    /// The tables that a recovery of meta has taken out of the catalog. It may adopt them again.
    unlisted: Vec<TableDef>,
    /// Meta has lost entries, and has not yet applied the one that makes it agree with the regions.
    pub is_reconciling: bool,
}

impl Losses {
    /// Keeps the events of the first replica that applies an entry.
    pub(super) fn record(&mut self, at: Duration, event: &Event) {
        let (Event::Applied { region, .. } | Event::ViewWritten { region, .. } | Event::ViewFailed { region, .. }) =
            event
        else {
            return;
        };
        let log = self.logs.entry(*region).or_default();
        let last = log.last().map(|(index, _)| *index);
        let index = match event {
            Event::Applied { log_id, .. } | Event::ViewWritten { log_id, .. } => log_id.index,
            _ => last.unwrap_or_default(),
        };
        let mut same_entry = log.iter().rev().take_while(|(of, _)| *of == index);
        if last <= Some(index) && !same_entry.any(|(_, known)| known.name() == event.name()) {
            log.push((index, event.clone()));
            self.times.insert((*region, index), at);
        }
    }
}

impl State {
    /// The recoveries that have lost committed entries since the last call.
    pub(in crate::run) fn take_losses(&mut self) -> Vec<Loss> {
        std::mem::take(&mut self.losses.accepted)
    }

    /// The harness is about to send `ADMIN RECOVER`, as a remedy or for an ending.
    pub(in crate::run) fn begin_recovery(&mut self, is_remedy: bool) {
        self.losses.accepted.clear();
        self.losses.is_remedy = is_remedy;
    }

    /// Records the loss of each table that no recovery has adopted, or of `all` tables.
    pub(in crate::run) fn record_lost_tables(&mut self, all: bool) {
        let mut tables = std::mem::take(&mut self.losses.unlisted);
        tables.retain(|it| self.meta.table_by_id(it.id).is_none() && !self.record.dropped_tables.contains(&it.id));
        if all {
            self.losses.has_lost_all = true;
            tables.extend(self.meta.tables().cloned());
        }
        for def in tables.iter().flat_map(|table| &table.regions) {
            let mut survivors = self.stored_of(def.id);
            survivors.retain(|copy| copy.has_rows && excuse::erasure(copy).is_none());
            if all || survivors.iter().all(|copy| excuse::passing_over(copy).is_some()) {
                self.record_lost_writes(def.id, Sequence(0), !survivors.is_empty());
            }
        }
    }

    /// The region loses its writes after `kept`. The model still has them.
    fn record_lost_writes(&mut self, region: RegionId, kept: Sequence, has_survivor: bool) {
        let table = self.model.table(region.table()).filter(|table| table.view.is_none());
        let Some((table, model)) = table.zip(self.model.region(region)) else { return };
        let types = key_types(table);
        let count = |keys: Vec<&Key>| {
            let mut counts = BTreeMap::<Vec<Value>, u64>::new();
            for key in keys {
                let cells = decode_key(key, &types).expect("a row key keeps its types");
                let count = counts.entry(cells.into_iter().map(normalized).collect()).or_default();
                *count = if model.mode() == MergeMode::Append { *count + 1 } else { 1 };
            }
            counts
        };
        let is_given_up = has_survivor || self.losses.is_remedy || self.record.trashed.contains(&region);
        self.losses.writes.push(LostWrites {
            table: Some(table.name.clone()),
            at: self.ledger().now(),
            keyed: table.schema.row_id().is_none().then_some(table.id),
            writes: count(model.written(kept, model.sequence()).collect()),
            rows: count(model.changes(kept, model.sequence()).iter().map(|(key, ..)| key).collect()).values().sum(),
            unproven: is_given_up.then_some(Skip::GivenUp),
            is_by_remedy: self.losses.is_remedy,
        });
    }

    /// Whether a kept survivor has applied an entry that a recovery has given up. The model lacks its rows.
    pub(in crate::run) fn has_lost_entries(&self, status: &ReplicaStatus) -> bool {
        status.applied.is_some_and(|entry| self.checkers.raft.is_lost_entry(status.replica, entry))
    }

    /// `survivor` is about to become the only voter of `region`.
    pub(super) fn accept_loss(&mut self, at: Duration, node: NodeId, region: RegionId, survivor: ReplicaId) {
        self.places.leaders.remove(&region);
        self.record.recover(&[region]);
        // The model can return to an earlier entry, but not to a branch that it has left.
        if self.knows_history && region != RegionId::META && self.checkers.raft.has_lost_entries(survivor) {
            let remark =
                "a recovery has brought back entries that an earlier one lost, so only the ledger checks later rows";
            self.account.entry(&Demand::oracle(LAST_COPY)).remark = Some(remark.to_string());
            self.verdict.checks_with_history = self.all_checks();
            self.knows_history = false;
            self.checkers.replicas.forget(region);
        }
        if !self.knows_history {
            let table = if region == RegionId::META { None } else { self.table_name(region.table().0) };
            let at = self.ledger().now();
            let writes = [(Vec::new(), u64::MAX)].into();
            let unproven = Some(Skip::NoHistory);
            return self.losses.writes.push(LostWrites { table, at, writes, unproven, ..LostWrites::default() });
        }
        self.views.note_recovery(region.table());
        let Some(loss) = self.checkers.raft.accept_loss(node, region, survivor) else { return };
        let first = loss.first.index;
        self.logbook.note(at, node.0, "fault", &format!("region {region} loses its entries from {} on", loss.first));
        let copies = self.stored_of(region);
        self.conclude(LAST_COPY, harm::check_loss(&loss, &copies));
        self.losses.accepted.push(loss);

        let mut log = self.losses.logs.remove(&region).unwrap_or_default();
        let lost = log.split_off(log.partition_point(|(index, _)| *index < first));
        match log.last() {
            Some((index, _)) => self.progress.applied.insert(region, *index),
            None => self.progress.applied.remove(&region),
        };
        if region == RegionId::META {
            self.rewind_catalog(at, &log);
        } else {
            let kept = log.iter().rev().find_map(|(_, event)| match event {
                Event::Applied { sequence, .. } => Some(*sequence),
                _ => None,
            });
            let has_survived = |copy: &Stored| copy.has_lost_entries && excuse::erasure(copy).is_none();
            self.record_lost_writes(region, kept.unwrap_or_default(), copies.iter().any(has_survived));
            self.rewind_rows(region, &log);
        }

        if let (Some(journal), Some((index, _))) = (&mut self.journal, lost.first()) {
            journal.rewind(region, first, self.losses.times[&(region, *index)]);
        }

        // Each oracle forgets the rest itself.
        let sequence = self.model.region(region).map_or(Sequence(0), |model| model.sequence());
        let lost = Vec::from_iter(lost.into_iter().map(|(_, event)| event));
        self.progress.states.on_loss(&lost);
        let rewind = crate::oracle::Rewind { region, first, sequence, lost: &lost };
        let violations = self.check_notice(at, Notice::EntriesLost(&rewind));
        violations.into_iter().for_each(|violation| self.fail(at, violation));
        self.losses.logs.insert(region, log);
        self.forget_goals();
    }

    fn rewind_catalog(&mut self, at: Duration, log: &[(u64, Event)]) {
        let (mut meta, mut placement) = (MetaState::new(), Placement::default());
        for (_, event) in log {
            let Event::Applied { command, .. } = event else { continue };
            let Ok(entry) = Entry::decode(command) else { continue };
            let command = entry.command.clone();
            let outcome = meta.apply_entry(entry);
            // Each of these entries was checked when it was new.
            let _ = placement.on_notice(at, Notice::MetaApplied(&command, &outcome, &meta));
        }
        self.views.rewind_catalog(&self.model, &meta);
        self.checkers.placement = placement;
        self.losses.unlisted.extend(self.meta.tables().filter(|it| meta.table_by_id(it.id).is_none()).cloned());
        self.meta = meta;
        self.losses.is_reconciling = true;
        self.moved();
    }

    fn rewind_rows(&mut self, region: RegionId, log: &[(u64, Event)]) {
        self.model.forget(region);
        log.iter().for_each(|(_, event)| self.model.on_event(event));

        let table = region.table();
        let views = self.model.tables().filter(|view| view.view.is_some() && (view.id == table || view.reads(table)));
        let mut doomed = Vec::from_iter(views.map(|view| view.id));
        // A view that is created during the recovery has not read the lost rows. All checks stay on for it.
        let filling = self.meta.views().filter(|(_, view)| view.state == ViewState::Filling).map(|(def, _)| def.id);
        let creating = self.meta.procedures().filter(|one| one.state.is_creating()).map(|one| one.subject.id());
        for new in filling.chain(creating).filter(|new| *new != table) {
            doomed.retain(|view| *view != new || self.fills.feeds(region, new));
        }
        self.views.doom(&doomed);
        self.fills.rewind(&self.model, region, &doomed, log.iter().map(|(_, event)| event));
    }
}
