//! Makes the catalog agree with what `ADMIN RECOVER` has found in the regions.
//!
//! * Where a region has lost entries, meta repeats what it may have missed, and fails the views that may have its rows.
//! * Where meta has lost entries, the catalog follows the regions: their tables, schemas, members and stopped views.
//! * A replica that is no member afterwards goes to the trash.
//!
//! The same findings can be applied twice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::views::Dependants;
use super::{Lock, MetaState, Started};
use crate::catalog::{Fate, Findings, FoundRegion, RegionDef, TableDef};
use crate::error::{Error, Invalid};
use crate::meta::view::{Doing, Feeder, Then, ViewState, ViewWork};
use crate::meta::{Decision, Move, Procedure, ProcedureState, Subject};
use crate::protocol::Replacement;
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, Schema, SessionId, TableId};

/// Meta's lost entries may have given out ids, which nodes and regions remember. It skips this many of each kind.
const SKIPPED_IDS: u32 = 1_000_000;

type Members = BTreeMap<ReplicaId, NodeId>;

/// Regions that the catalog has lost.
#[derive(Default)]
pub(super) struct Adopted {
    pub regions: Vec<RegionDef>,
    /// The members that stand for lost replicas. They are marked as lost once the catalog has them.
    pub missing: Vec<ReplicaId>,
}

impl MetaState {
    /// Applies the findings. Reconciling spares the new replica of each move. A move that only waits to drop its old
    /// replica would never drop the new one, so this does.
    pub(super) fn apply_recovery(&mut self, findings: &Findings, seen_roster: u64) {
        let members = self.regions().map(|def| &def.replicas);
        let found = findings.regions.values().map(|found| &found.replicas);
        let existing = BTreeSet::from_iter(members.chain(found).flat_map(Members::keys).copied());
        self.reconcile_and_fence(findings, seen_roster);

        let added = self.procedures().filter_map(|one| match &one.state {
            ProcedureState::Leaving(of) => Some((of.region, of.change.joining()?)),
            _ => None,
        });
        for (region, added) in Vec::from_iter(added.filter(|(_, (replica, _))| existing.contains(replica))) {
            self.drop_unplaced(region, [added].into());
        }
    }

    /// Reconciles, and records what the roster needs to fence all that is older.
    pub(super) fn reconcile_and_fence(&mut self, findings: &Findings, seen_roster: u64) {
        let first_lost_procedure = self.next.procedure;
        self.next.procedure.0 = self.next.procedure.0.max(seen_roster) + 1;
        let first_lost = self.next.table;
        let interrupted = self.procedures().filter(|one| one.state.is_creating()).map(|one| one.subject.id());
        let interrupted = Vec::from_iter(interrupted.map(|id| (id, TableId(id.0 + 1))));

        let forgotten = self.adopt_missed(findings);
        self.reconcile(findings, first_lost_procedure);
        if findings.is_of_meta() {
            self.recoveries.lost_ids.extend(interrupted.into_iter().chain([(first_lost, self.next.table)]));
            // A late copy of a lost statement must not run again.
            self.forgotten = (SessionId(self.next.session.0 - 1), u64::MAX);
        } else {
            self.follow_missed_schemas(findings);
        }
        self.detach_forgotten(findings, &forgotten);
        for (region, found) in findings.regions.iter().filter(|(region, _)| forgotten.contains(&region.table())) {
            self.drop_strays(*region, &found.replicas);
        }

        let adopted = Vec::from_iter(self.tables.keys().copied().filter(|id| self.recoveries.has_missed(*id)));
        self.recoveries.adopted.extend(adopted);
        for (region, found) in &findings.regions {
            if matches!(found.fate, Fate::Survivor(_)) || found.fate == Fate::Lost && findings.starts_empty {
                self.fence_region(*region);
            }
        }
        // The findings of meta's recovery leave out the regions without any replica.
        if findings.is_of_meta() && findings.starts_empty {
            let unreported = self.regions().map(|def| def.id).filter(|id| !findings.regions.contains_key(id));
            Vec::from_iter(unreported).into_iter().for_each(|region| self.fence_region(region));
        }
        self.recoveries.sessions.retain(|region, _| self.tables.contains_key(&region.table()));
    }

    /// Ends each TRUNCATE that a region may have lost. Meta's lost entries may have completed it, and its statement has
    /// returned then. Only an intact region still knows that it has applied it.
    pub(super) fn end_doubtful_truncates(&mut self, findings: &Findings) {
        let is_intact = |def: &RegionDef| findings.regions.get(&def.id).is_some_and(|found| found.fate == Fate::Intact);
        let is_doubtful = |one: &&Procedure| {
            matches!(one.state, ProcedureState::Truncating { .. }) && !one.subject.regions().iter().all(is_intact)
        };
        for id in Vec::from_iter(self.procedures().filter(is_doubtful).map(|one| one.id)) {
            self.end_with(id, Err(Error::Unknown { message: "meta was recovered during the TRUNCATE".into() }));
        }
    }

    /// Outdates the sessions of a recovered region, and the answers that it has given to a running ALTER or TRUNCATE.
    fn fence_region(&mut self, region: RegionId) {
        self.recoveries.sessions.insert(region, self.next.session);
        if let Some(running) = self.locks.get(&Lock::Rows(region.table())).and_then(|id| self.procedures.get_mut(id)) {
            running.step += 1;
        }
    }

    /// Adopts the tables that an earlier recovery of meta did not see. Returns those that it cannot adopt, and such
    /// views.
    fn adopt_missed(&mut self, findings: &Findings) -> BTreeSet<TableId> {
        let mut forgotten = BTreeSet::new();
        // Of two tables with one name, the later one has replaced the other.
        for table in findings.traces.tables.values().rev() {
            if !self.recoveries.has_missed(table.id) || self.locks.contains_key(&Lock::Table(table.id)) {
                continue;
            }
            // The name's present owner may have rows from after the first recovery.
            let is_taken =
                self.names.contains_key(&table.name) || self.locks.contains_key(&Lock::Name(table.name.clone()));
            if findings.can_adopt(table) && !is_taken {
                self.adopt(table, findings);
            } else {
                forgotten.insert(table.id);
            }
        }
        forgotten
    }

    /// Gives the catalog and all regions the schema of a lost ALTER that an earlier recovery of meta did not see.
    fn follow_missed_schemas(&mut self, findings: &Findings) {
        for found in findings.traces.tables.values() {
            let is_newer = self.tables.get(&found.id).is_some_and(|known| known.schema.version < found.schema.version);
            if !is_newer || self.running_on_rows(found.id).is_some() {
                continue;
            }
            self.set_schema(found.id, &found.schema);
            for def in self.tables[&found.id].regions.clone() {
                self.repeat_changes(def.id, &FoundRegion::default());
            }
            let is_broken = |view: &&TableDef| {
                view.reads(found.id) && view.view.as_ref().is_some_and(|def| self.changed_feeder(def).is_some())
            };
            for view in Vec::from_iter(self.tables().filter(is_broken).map(|view| view.id)) {
                self.start_fail(view, found.why_recovery_fails_views());
            }
        }
    }

    pub(super) fn reconcile(&mut self, findings: &Findings, first_lost_procedure: ProcedureId) {
        let mut forgotten = BTreeSet::new();
        if findings.is_of_meta() {
            let first_lost_table = self.next.table;
            self.skip_ids();
            self.follow_nodes(findings);
            self.recover_splits(findings);
            forgotten = self.follow_tables(findings, first_lost_table);
        } else {
            self.recover_splits(findings);
        }

        for def in Vec::from_iter(self.regions().cloned()) {
            self.reconcile_region(&def, findings);
        }
        if findings.is_of_meta() {
            self.follow_views(findings, &forgotten, first_lost_procedure);
            for (region, found) in &findings.regions {
                self.drop_strays(*region, &found.replicas);
            }
            for replica in &findings.traces.lost {
                self.lose(*replica);
            }
        }
    }

    pub(super) fn skip_ids(&mut self) {
        self.next.table.0 = self.next.table.0.saturating_add(SKIPPED_IDS);
        for next in [&mut self.next.replica.0, &mut self.next.session.0, &mut self.next.procedure.0] {
            *next += u64::from(SKIPPED_IDS);
        }
    }

    /// Adds the nodes and the stores that have joined in the lost entries.
    fn follow_nodes(&mut self, findings: &Findings) {
        let cluster = self.cluster.as_mut().expect("nothing is applied before it is bootstrapped");
        let members = findings.regions.values().flat_map(|found| found.replicas.values());
        cluster.nodes.extend(findings.stores.keys().chain(members).filter(|node| !self.shape.removed.contains(node)));
        cluster.joined.extend(findings.stores.iter().filter(|(_, first)| **first > ReplicaId(0)));
    }

    /// Adopts the tables and schemas of the lost entries. Returns the other tables and views that those have created.
    fn follow_tables(&mut self, findings: &Findings, first_lost: TableId) -> BTreeSet<TableId> {
        // The lost entries may have completed a creation, and changed its table in any way. So none is resumed.
        let mut interrupted = BTreeSet::new();
        for creation in Vec::from_iter(self.procedures().filter(|one| one.state.is_creating()).cloned()) {
            let table = creation.whole();
            let decision = match findings.can_adopt(table) {
                true => Ok(Decision::Created(table.id)),
                false => Err(Error::invalid(Invalid::Request, "meta was recovered during the creation")),
            };
            interrupted.insert(table.id);
            self.end_with(creation.id, decision);
            self.drop_stages(table.public_name());
        }

        let mut forgotten = BTreeSet::new();
        for table in findings.traces.tables.values() {
            if self.tables.contains_key(&table.id) {
                self.follow_schema(table.id, &table.schema);
            } else if table.id < first_lost && !interrupted.contains(&table.id) {
                // It is being dropped.
            } else if findings.can_adopt(table) {
                self.adopt(table, findings);
            } else {
                forgotten.insert(table.id);
            }
        }
        forgotten
    }

    fn adopt(&mut self, found: &TableDef, findings: &Findings) {
        // The lost entries have dropped an older owner of the name.
        if let Some(old) = self.names.get(&found.name).copied() {
            let Dependants::There(views) = self.dependants(old) else { unreachable!("all creations have ended") };
            for id in views.into_iter().chain([old]) {
                if self.tables.contains_key(&id) {
                    self.drop_table(id, None).expect("a published table can be dropped");
                }
            }
        }
        self.locks.remove(&Lock::Name(found.name.clone()));

        let Adopted { regions, missing } = self.adopt_regions(found.id, 0..found.partition.regions() as u32, findings);
        let table = TableDef { regions, ..found.clone() };
        let count = table.regions.iter().map(|def| def.replicas.len()).max().unwrap_or(1);
        self.shape.replicas.insert(table.id, count.min(self.active_nodes().count()) as u32);
        if table.schema.version > 1 {
            self.origins.insert(table.id, findings.traces.origins.get(&table.id).unwrap_or(&table.schema).clone());
        }
        self.publish(&table);
        self.watch_indexes(table.id);
        missing.into_iter().for_each(|replica| _ = self.lose(replica));
    }

    /// The regions of `table` with these `numbers`, as the survey has found them.
    pub(super) fn adopt_regions(&mut self, table: TableId, numbers: Range<u32>, findings: &Findings) -> Adopted {
        let mut adopted = Adopted::default();
        for id in numbers.map(|number| RegionId::new(table, number)) {
            let mut replicas = findings.regions.get(&id).map(first_voters).unwrap_or_default();
            if replicas.is_empty() {
                // A region needs a member. This one never existed, and stands for those that are lost.
                replicas.extend(self.place_one(findings));
                adopted.missing.extend(replicas.keys().copied());
            }
            adopted.regions.push(RegionDef { id, replicas });
        }
        adopted
    }

    /// Gives the table a schema that some of its regions have from a lost ALTER.
    fn follow_schema(&mut self, table: TableId, found: &Schema) {
        if found.version <= self.tables[&table].schema.version {
            return;
        }
        // That ALTER is the running procedure, or began after its end.
        match self.running_on_rows(table) {
            Some((_, ProcedureState::Altering { schema, .. })) if schema.version >= found.version => return,
            Some((id, ProcedureState::Truncating { .. })) => self.end_with(id, Ok(Decision::Truncated)),
            Some((id, _)) => self.end_with(id, Ok(Decision::Altered(table))),
            None => {}
        }
        self.set_schema(table, found);
    }

    fn reconcile_region(&mut self, def: &RegionDef, findings: &Findings) {
        let unreported = FoundRegion::default();
        let is_idle = 2 * def.replicas.keys().filter(|id| findings.idle.contains(id)).count() > def.replicas.len();
        let found = match findings.regions.get(&def.id) {
            Some(found) => found,
            None if findings.is_of_meta() && !is_idle => &unreported,
            None => return,
        };
        let table = self.whole(def.id.table());
        let mut former = def.replicas.clone();
        former.extend(&found.replicas);

        let members = match found.fate {
            Fate::Intact => first_voters(found),
            Fate::Survivor(replica) => found.replicas.get(&replica).map(|node| (replica, *node)).into_iter().collect(),
            // A view loses nothing that a REFILL does not bring back.
            Fate::Lost if findings.starts_empty || table.view.is_some() => {
                self.place_one(findings).into_iter().collect()
            }
            Fate::Lost => return,
        };
        if members.is_empty() {
            return;
        }
        former.extend(self.end_moves(def.id, &members));
        self.set_members(def, &members);

        if found.fate == Fate::Intact {
            self.resume_joint_move(def.id, found);
        } else {
            let count = def.replicas.len().min(self.active_nodes().count());
            self.shape.replicas.entry(table.id).or_insert(count as u32);
            self.fail_views_of(&table);
            self.watch_unique_indexes_again(table.id);
        }
        if found.fate == Fate::Lost {
            self.create_in_background(table.id, members.keys().copied());
        }
        self.drop_strays(def.id, &former);
        if def.id != RegionId::META {
            self.repeat_changes(def.id, found);
        }
    }

    /// A new replica on the emptiest node that has answered.
    fn place_one(&mut self, findings: &Findings) -> Option<(ReplicaId, NodeId)> {
        let load = self.load();
        let nodes = findings.stores.keys().filter(|node| self.nodes().is_some_and(|all| all.contains(node)));
        // A node that drains has no load, and comes last.
        let node = *nodes.min_by_key(|node| load.get(node).map_or(u64::MAX, |load| load.replicas))?;
        let replica = self.next.replica;
        self.next.replica.0 += 1;
        Some((replica, node))
    }

    /// Ends the region's running move, and the drop of any of `members`. Returns the replica that was joining.
    fn end_moves(&mut self, region: RegionId, members: &Members) -> Option<(ReplicaId, NodeId)> {
        let drops_a_member = |one: &&Procedure| dropped_by_move(one).is_some_and(|id| members.contains_key(&id));
        for id in Vec::from_iter(self.procedures().filter(drops_a_member).map(|one| one.id)) {
            self.end(id);
        }
        let id = *self.locks.get(&Lock::Members(region))?;
        let joining = self.procedures[&id].state.moves().and_then(|of| of.change.joining());
        self.end_with(
            id,
            Err(Error::invalid(Invalid::Request, format!("region {region} was recovered during the move"))),
        );
        joining
    }

    fn set_members(&mut self, def: &RegionDef, members: &Members) {
        let only_in = |one: &Members, other: &Members| {
            Vec::from_iter(one.clone().into_iter().filter(|(id, _)| !other.contains_key(id)))
        };
        let leaving = only_in(&def.replicas, members).into_iter().map(|replica| (Some(replica), None));
        let joining = only_in(members, &def.replicas).into_iter().map(|replica| (None, Some(replica)));
        for (leaves, joins) in leaving.chain(joining) {
            let change = Replacement::new(leaves, joins, BTreeSet::new());
            self.replace(def.id.table(), &Move { region: def.id, change });
        }
    }

    fn create_in_background(&mut self, table: TableId, replicas: impl Iterator<Item = ReplicaId>) {
        let running = self.locks.get(&Lock::Table(table)).and_then(|id| self.procedures.get_mut(id));
        if let Some(Procedure { state: ProcedureState::Published { open }, .. }) = running {
            return open.extend(replicas);
        }
        let subject = Subject::Whole(Box::new(self.as_created(table)));
        let id = self.start(subject, ProcedureState::Published { open: replicas.collect() });
        self.locks.insert(Lock::Table(table), id);
    }

    /// Completes a lost move that has left its group with two sets of voters.
    fn resume_joint_move(&mut self, region: RegionId, found: &FoundRegion) {
        let [old, new] = &found.voters[..] else { return };
        let placed = |id: Option<&ReplicaId>| id.and_then(|id| Some((*id, *found.replicas.get(id)?)));
        let change =
            Replacement::new(placed(old.difference(new).next()), placed(new.difference(old).next()), old & new);
        let subject = Subject::Whole(Box::new(self.as_created(region.table())));
        let id = self.start(subject, ProcedureState::Switching(Move { region, change }));
        self.locks.insert(Lock::Members(region), id);
    }

    /// Drops those of `replicas` that neither the catalog nor a procedure accounts for.
    fn drop_strays(&mut self, region: RegionId, replicas: &Members) {
        let mut strays = replicas.clone();
        for (joining, _) in self.procedures().filter_map(|one| one.state.moves()?.change.joining()) {
            strays.remove(&joining);
        }
        self.drop_unplaced(region, strays);
    }

    /// Drops those of `replicas` that no definition of the region has, unless a move drops them already.
    fn drop_unplaced(&mut self, region: RegionId, replicas: Members) {
        let subjects = self.procedures().flat_map(|one| one.subject.regions());
        let defs = self.regions().chain(subjects).chain(self.siblings()).filter(|def| def.id == region);
        let mut known: BTreeSet<ReplicaId> = defs.flat_map(|def| def.replicas.keys().copied()).collect();
        known.extend(self.procedures().filter_map(dropped_by_move));

        let id = region.table();
        let is_known = self.regions().any(|def| def.id == region);
        let name = if is_known { self.whole(id).name } else { id.to_string() };
        for leaves in replicas.into_iter().filter(|(replica, _)| !known.contains(replica)) {
            let of = Move { region, change: Replacement::new(Some(leaves), None, BTreeSet::new()) };
            self.start(Subject::Named { id, name: name.clone() }, ProcedureState::Leaving(of));
        }
    }

    /// Sends the region the schema that it lacks, and the running ALTER or TRUNCATE again.
    fn repeat_changes(&mut self, region: RegionId, found: &FoundRegion) {
        let table = self.tables[&region.table()].clone();
        let is_behind = found.schema_version < table.schema.version && table.schema.version > 1;
        match self.running_on_rows(table.id) {
            // A region ignores a procedure after one with a greater id, so this one could not follow the ALTER.
            Some((id, ProcedureState::Truncating { .. })) if is_behind => {
                let message = format!("region {region} was recovered during the TRUNCATE");
                self.end_with(id, Err(Error::Unknown { message }));
            }
            Some((id, _)) => {
                if let Some(ProcedureState::Altering { open, .. } | ProcedureState::Truncating { open }) =
                    self.procedures.get_mut(&id).map(|running| &mut running.state)
                {
                    open.insert(region);
                }
                return;
            }
            None => {}
        }
        if is_behind {
            let state = ProcedureState::Altering { schema: Box::new(table.schema.clone()), open: [region].into() };
            let id = self.start(Subject::Whole(Box::new(table)), state);
            self.locks.insert(Lock::Rows(region.table()), id);
        }
    }

    /// Fails `table` if it is a view, and the views that read it.
    pub(super) fn fail_views_of(&mut self, table: &TableDef) {
        let views = self.tables().filter(|view| view.view.is_some() && (view.id == table.id || view.reads(table.id)));
        for view in Vec::from_iter(views.map(|view| view.id)) {
            self.start_fail(view, table.why_recovery_fails_views());
        }
    }

    /// Undoes or completes what the lost entries have done to views.
    fn follow_views(&mut self, findings: &Findings, forgotten: &BTreeSet<TableId>, first_lost: ProcedureId) {
        let traces = &findings.traces;
        for id in Vec::from_iter(self.views.keys().copied()) {
            let (table, view) = (self.tables[&id].clone(), self.views[&id].clone());
            let was_controlled = traces.controlled.get(&id).is_some_and(|by| *by >= first_lost);
            let is_busy = self.procedures().any(|one| {
                one.subject.id() == id
                    && matches!(&one.state, ProcedureState::View(work) if !matches!(work.doing, Doing::Filling | Doing::Readying))
            });
            let is_busy = is_busy || self.altering(id).is_some();
            let has_lost_a_column = table.view.as_ref().is_some_and(|def| self.changed_feeder(def).is_some());
            if traces.stopped.contains(&id) || has_lost_a_column || was_controlled && is_busy {
                let reason = "meta was recovered and has lost a change of the view, so the view needs a REFILL";
                self.start_fail(id, reason.to_string());
            } else if was_controlled && !matches!(view.state, ViewState::Failed(_)) {
                let doing = Doing::Controlling { is_paused: view.is_paused, rate_limit: view.rate_limit };
                let work = ViewWork::begin(&table, self.feeders(&table), doing);
                let procedure = self.start(Subject::Whole(Box::new(table)), ProcedureState::View(work));
                self.locks.insert(Lock::Rows(id), procedure);
            }
            if traces.closed.contains(&id) {
                self.note_lost_successor(id);
            }
        }
        self.restart_switches();
        self.detach_forgotten(findings, forgotten);
    }

    /// A view that the catalog has lost must not keep the versions of its feeders.
    fn detach_forgotten(&mut self, findings: &Findings, forgotten: &BTreeSet<TableId>) {
        let traces = &findings.traces;
        for (view, regions) in traces.feeders.iter().filter(|(view, _)| forgotten.contains(view)) {
            let defs = self.regions().filter(|def| regions.contains(&def.id));
            let feeders = Vec::from_iter(defs.map(|def| Feeder { region: def.clone(), legs: Vec::new() }));
            if !feeders.is_empty() {
                let table = traces.tables[view].clone();
                let work = ViewWork::begin(&table, feeders, Doing::Detaching(Then::Drop));
                let procedure = self.start(Subject::Whole(Box::new(table)), ProcedureState::View(work));
                self.locks.insert(Lock::Table(*view), procedure);
            }
        }
    }

    pub(super) fn running_on_rows(&self, table: TableId) -> Option<(ProcedureId, ProcedureState)> {
        let id = *self.locks.get(&Lock::Rows(table))?;
        Some((id, self.procedures[&id].state.clone()))
    }

    /// Starts a procedure that no statement waits for.
    pub(super) fn start(&mut self, subject: Subject, state: ProcedureState) -> ProcedureId {
        let id = self.next_procedure();
        self.procedures.insert(id, Procedure { id, step: 0, term: 0, request: None, subject, state });
        id
    }

    /// Ends a procedure early, and answers its statement.
    pub(super) fn end_with(&mut self, id: ProcedureId, decision: Result<Decision, Error>) {
        if let Some(request) = self.procedures[&id].request {
            self.hand_on(request, Started::Decided(decision));
        }
        self.end(id);
    }
}

/// The voters before a change that is in flight.
fn first_voters(found: &FoundRegion) -> Members {
    let voters = found.voters.first().into_iter().flatten();
    voters.filter_map(|id| Some((*id, *found.replicas.get(id)?))).collect()
}

fn dropped_by_move(procedure: &Procedure) -> Option<ReplicaId> {
    match &procedure.state {
        ProcedureState::Leaving(of) => Some(of.change.leaves.0),
        ProcedureState::Withdrawing { of, .. } => Some(of.change.joins.0),
        _ => None,
    }
}
