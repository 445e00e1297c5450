//! Starts, controls, commits and aborts splits. [`meta::split`](crate::meta::split) has the protocol.
//!
//! A split holds its table's [`Lock::Rows`]. The commit and the abort both change the catalog first, and turn the
//! procedure into the ALTER that tells the regions.

use std::collections::{BTreeMap, BTreeSet};

use super::{Answer, Lock, MetaState, Started};
use crate::catalog::{Findings, RegionDef, SplitJob, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::meta::command::{Decision, Outcome, Progress, Reached, StatementId, Step};
use crate::meta::procedure::{Procedure, ProcedureState, Subject};
use crate::meta::split::{SplitWork, Stage};
use crate::meta::view::{Doing, Feeder};
use crate::protocol::meta::Control;
use crate::types::{ProcedureId, RegionId, Schema, TableId};

impl MetaState {
    /// The last split of each table that has had one.
    pub fn splits(&self) -> &BTreeMap<TableId, SplitJob> {
        &self.splits
    }

    /// The split of `table`, until it is committed or aborted.
    pub fn running_split(&self, table: TableId) -> Option<(&Procedure, &SplitWork)> {
        let procedure = self.procedure(self.splits.get(&table)?.id)?;
        procedure.state.split().map(|work| (procedure, work))
    }

    /// The regions that splits have placed, and that the catalog does not have.
    pub fn siblings(&self) -> impl Iterator<Item = &RegionDef> {
        self.procedures().filter_map(|procedure| procedure.state.split()).flat_map(|work| &work.siblings)
    }

    pub(super) fn start_split(
        &mut self,
        name: &str,
        regions: u32,
        rate_limit: Option<u64>,
        request: StatementId,
    ) -> Started {
        if let Some(by) = self.locks.get(&Lock::Name(name.to_string())) {
            return Started::Held { by: *by };
        }
        let Some(table) = self.table(name).cloned() else {
            return Started::Decided(Err(Error::invalid(Invalid::UnknownTable, format!("there is no table {name:?}"))));
        };
        let is_splitting = self.running_split(table.id).is_some();
        let coming = table.regions.len() * (1 + usize::from(is_splitting));
        if table.view.is_none() && regions as usize == coming {
            if is_splitting && rate_limit.is_some() && rate_limit != self.splits[&table.id].rate_limit {
                return self.control_split(table.id, Control::RateLimit(rate_limit), request);
            }
            return Started::Decided(Ok(Decision::Controlled));
        }
        if is_splitting && regions as usize != 2 * coming {
            let job = self.splits[&table.id].id.0;
            let message =
                format!("{name} cannot split into {regions} regions: job {job} is splitting it into {coming}");
            return Started::Decided(Err(Error::invalid(Invalid::Unsupported, message)));
        }

        // The siblings of an aborted split have the same ids, so they must be gone first.
        let drops_sibling = |procedure: &&Procedure| {
            let moved = procedure.state.moves().map(|of| of.region.number() as usize);
            procedure.subject.id() == table.id
                && (procedure.state.split().is_some() || moved >= Some(table.regions.len()))
        };
        if let Some(by) = self.holder_of_rows(&table).or(self.procedures().find(drops_sibling).map(|one| one.id)) {
            return Started::Held { by };
        }
        let siblings = match table.check_split(regions).and_then(|()| self.place_siblings(&table)) {
            Ok(siblings) => siblings,
            Err(error) => return Started::Decided(Err(error)),
        };

        let (origin, stage) = (Box::new(self.as_created(table.id).schema), Stage::Making);
        let (open, open_replicas) = (BTreeSet::new(), BTreeSet::new());
        let work =
            SplitWork { siblings, origin, stage, open, open_replicas, is_paused: false, rate_limit, timeouts: 0 };
        let state = ProcedureState::Splitting(Box::new(work.begin(&table, stage)));
        let id = self.start(Subject::Whole(Box::new(table.clone())), state);
        self.locks.insert(Lock::Rows(table.id), id);
        let job = SplitJob { id, regions, started_at: self.clock, failure: None, is_paused: false, rate_limit };
        self.splits.insert(table.id, job);
        Started::Procedure { id, answer: Answer::Decided(Ok(Decision::Controlled)) }
    }

    /// The shed bypasses the trash, so each sibling gets as many replicas as any parent should have.
    fn place_siblings(&mut self, table: &TableDef) -> Result<Vec<RegionDef>> {
        let (count, limit) =
            (table.regions.len() as u32, self.cluster.as_ref().map_or(0, |it| it.limits.table_regions));
        if 2 * u64::from(count) > limit {
            return Err(Error::invalid(
                Invalid::PartitionRule,
                format!("{} regions: a table has 1 to {limit}", 2 * count),
            ));
        }
        let mut siblings = self.place_regions(table.id, count, self.replicas_of_siblings(table));
        siblings.iter_mut().for_each(|def| def.id = RegionId::new(table.id, def.id.number() + count));
        Ok(siblings)
    }

    fn replicas_of_siblings(&self, table: &TableDef) -> usize {
        let wanted = table.regions.iter().map(|def| self.wanted_replicas(def)).max();
        wanted.unwrap_or(1).min(self.active_nodes().count())
    }

    /// Pauses, resumes, limits or cancels the last split of `table`.
    pub(super) fn control_split(&mut self, table: TableId, control: Control, request: StatementId) -> Started {
        let Some((procedure, work)) = self.running_split(table) else {
            let (name, job) = (&self.tables[&table].name, &self.splits[&table]);
            let error = match &job.failure {
                Some(reason) => {
                    Error::invalid(Invalid::SplitFailed, format!("the split of {name} has failed: {reason}"))
                }
                None => {
                    Error::invalid(Invalid::Unsupported, format!("the split of {name} is complete, and cannot change"))
                }
            };
            return Started::Decided(Err(error));
        };
        let (id, mut work) = (procedure.id, work.clone());
        match control {
            Control::Cancel => {
                let reached = self.abort_split(table, "it was cancelled".to_string());
                return Started::Procedure { id: reached.procedure, answer: Answer::Decided(Ok(Decision::Controlled)) };
            }
            _ if procedure.request.is_some() || work.stage == Stage::Sealing => return Started::Held { by: id },
            Control::Pause => work.is_paused = true,
            Control::Resume => work.is_paused = false,
            Control::RateLimit(limit) => work.rate_limit = limit,
        }

        let job = self.splits.get_mut(&table).expect("it runs");
        (job.is_paused, job.rate_limit) = (work.is_paused, work.rate_limit);
        let procedure = self.procedures.get_mut(&id).expect("it runs");
        procedure.step += 1;
        if work.stage < Stage::Attaching {
            procedure.state = ProcedureState::Splitting(Box::new(work));
            return Started::Decided(Ok(Decision::Controlled));
        }
        procedure.state = ProcedureState::Splitting(Box::new(work.begin(procedure.whole(), Stage::Attaching)));
        procedure.request = Some(request);
        Started::Procedure { id, answer: Answer::Running(id) }
    }

    /// Records the progress of the procedure `id`, which is a split.
    pub(super) fn advance_split(&mut self, id: ProcedureId, term: u64, progress: Progress) -> Outcome {
        let procedure = self.procedures.get_mut(&id).expect("it was found");
        let (table, mut work) = (procedure.subject.id(), procedure.state.split().expect("it is a split").clone());
        (procedure.step, procedure.term) = (procedure.step + 1, term);
        let mut next = work.next_stage();
        match progress {
            Progress::Replicas(done) => work.open_replicas.retain(|replica| !done.contains(replica)),
            Progress::Regions(done) => work.open.retain(|region| !done.contains(region)),
            Progress::Refused(error) if work.stage != Stage::Discarding => {
                let reason = if let Error::Invalid { message, .. } = error { message } else { error.to_string() };
                return Outcome::Advanced { reached: vec![self.abort_split(table, reason)] };
            }
            // Writers wait for the next version, which the parents get with the settings of the copy.
            Progress::GivenUp(_) if work.stage == Stage::Sealing => {
                self.set_schema(table, &self.tables[&table].schema.after_split(None));
                let subject = Subject::Whole(Box::new(self.tables[&table].clone()));
                self.procedures.get_mut(&id).expect("it was found").subject = subject;
                (work.open, work.timeouts, next) = (BTreeSet::new(), work.timeouts + 1, Some(Stage::Attaching));
            }
            Progress::Refused(_) | Progress::GivenUp(_) => return Outcome::Stale,
        }

        let procedure = self.procedures.get_mut(&id).expect("it was found");
        let is_through = work.open.is_empty() && work.open_replicas.is_empty();
        let reached = match next {
            _ if !is_through => {
                procedure.state = ProcedureState::Splitting(Box::new(work));
                Vec::new()
            }
            Some(stage) => {
                procedure.state = ProcedureState::Splitting(Box::new(work.begin(procedure.whole(), stage)));
                let reached = procedure.reached(procedure.state.step());
                self.answer_control(id, Ok(Decision::Controlled));
                vec![reached]
            }
            None if work.stage == Stage::Discarding => vec![self.complete_procedure(id)],
            None => {
                let reached = procedure.reached(Step::Committed);
                let schema = self.tables[&table].schema.after_split(Some(2 * work.siblings.len() as u32));
                self.add_regions(table, work.siblings);
                self.publish_first(table, id, schema);
                vec![reached]
            }
        };
        Outcome::Advanced { reached }
    }

    /// Answers the statement that waits for the parents to apply a control, if one does.
    pub(super) fn answer_control(&mut self, split: ProcedureId, decision: Result<Decision>) {
        if let Some(request) = self.procedures.get_mut(&split).and_then(|procedure| procedure.request.take()) {
            self.hand_on(request, Started::Decided(decision));
        }
    }

    /// Aborts the running split of `table`, and starts to drop its siblings.
    fn abort_split(&mut self, table: TableId, reason: String) -> Reached {
        let (procedure, work) = self.running_split(table).expect("only a running split is aborted");
        let (id, reached) = (procedure.id, procedure.reached(Step::Undoing));
        let (subject, discarding) = (procedure.subject.clone(), work.begin(procedure.whole(), Stage::Discarding));
        let message = format!("the split of {} has failed: {reason}", subject.name());
        self.answer_control(id, Err(Error::invalid(Invalid::SplitFailed, message)));
        self.splits.get_mut(&table).expect("it runs").failure = Some(reason);
        self.start(subject, ProcedureState::Splitting(Box::new(discarding)));
        self.publish_first(table, id, self.tables[&table].schema.after_split(None));
        reached
    }

    /// Gives the catalog `schema`, and lets the procedure `id` be the ALTER that tells all regions.
    fn publish_first(&mut self, table: TableId, id: ProcedureId, schema: Schema) {
        self.set_schema(table, &schema);
        let (step, term) = self.procedure(id).map_or((0, 0), |split| (split.step + 1, split.term));
        let subject = Subject::Whole(Box::new(self.tables[&table].clone()));
        let open = subject.regions().iter().map(|def| def.id).collect();
        let state = ProcedureState::Altering { schema: Box::new(schema), open };
        self.procedures.insert(id, Procedure { id, step, term, request: None, subject, state });
        self.locks.insert(Lock::Rows(table), id);
    }

    /// Adds regions to a table, and to the procedures of the views that read it.
    fn add_regions(&mut self, id: TableId, regions: Vec<RegionDef>) {
        for procedure in self.procedures.values_mut() {
            let ProcedureState::View(work) = &mut procedure.state else { continue };
            let Some(feeder) = work.feeders.iter().find(|feeder| feeder.region.id.table() == id).cloned() else {
                continue;
            };
            work.feeders.extend(regions.iter().map(|def| Feeder { region: def.clone(), ..feeder.clone() }));
            if matches!(work.doing, Doing::Attaching | Doing::Filling | Doing::Controlling { .. } | Doing::Detaching(_))
            {
                work.open.extend(regions.iter().map(|def| def.id));
            }
        }
        let table = self.tables.get_mut(&id).expect("a drop ends a split");
        table.regions.extend(regions);
        table.partition = table.partition.hashed_into(table.regions.len() as u32);
    }

    /// After each entry: aborts the splits whose siblings would have too few replicas. Nothing repairs those before the
    /// commit.
    pub(super) fn settle_splits(&mut self) {
        self.splits.retain(|table, _| self.tables.contains_key(table));
        for table in Vec::from_iter(self.splits.keys().copied()) {
            let Some((_, work)) = self.running_split(table) else { continue };
            let reason = if let Some((_, node)) = work.replicas().find(|replica| self.is_lost(*replica)) {
                format!("{node} has lost its replica of a new region")
            } else if let Some((_, node)) = work.replicas().find(|(_, node)| !self.is_active(**node)) {
                format!("{node}, which has a replica of a new region, is being removed")
            } else if work.siblings[0].replicas.len() < self.replicas_of_siblings(&self.tables[&table])
                && self.tables[&table].regions.iter().all(|def| !self.is_changing(def.id))
            {
                "the table has got more replicas".to_string()
            } else {
                continue;
            };
            self.abort_split(table, reason);
        }
    }

    /// In a recovery: completes each split that some region has completed, and aborts all others.
    pub(super) fn recover_splits(&mut self, findings: &Findings) {
        for table in Vec::from_iter(self.tables.values().filter(|table| table.view.is_none()).cloned()) {
            let found = findings.traces.tables.get(&table.id).map(|found| &found.schema);
            let newest = found.filter(|found| found.version > table.schema.version).unwrap_or(&table.schema);
            let known = table.regions.len() as u32;
            if let Some(regions) = newest.split_regions().filter(|regions| *regions > known) {
                self.end_holder_of_rows(table.id);
                let adopted = self.adopt_regions(table.id, known..regions, findings);
                self.add_regions(table.id, adopted.regions);
                adopted.missing.into_iter().for_each(|replica| _ = self.lose(replica));
                let id = self.next_procedure();
                self.publish_first(table.id, id, newest.clone());
                let job =
                    SplitJob { id, regions, started_at: self.clock, failure: None, is_paused: false, rate_limit: None };
                self.splits.insert(table.id, job);
                continue;
            }

            if self.running_split(table.id).is_some() {
                self.set_schema(table.id, newest);
                self.abort_split(table.id, "ADMIN RECOVER has interrupted it".to_string());
            }
            // Meta has lost the start of a split. That came after the lock's holder, whose id a region would ignore.
            if findings.traces.closed.contains(&table.id) {
                self.end_holder_of_rows(table.id);
                let id = self.next_procedure();
                self.publish_first(table.id, id, newest.after_split(None));
            }
        }
    }

    fn end_holder_of_rows(&mut self, table: TableId) {
        let Some((id, state)) = self.running_on_rows(table) else { return };
        let decision = match state {
            ProcedureState::Truncating { .. } => Decision::Truncated,
            ProcedureState::Altering { .. } => Decision::Altered(table),
            _ => Decision::Controlled,
        };
        self.end_with(id, Ok(decision));
    }
}
