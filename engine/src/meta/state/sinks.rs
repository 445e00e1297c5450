//! What outlives the region of a sink, and how a sink follows a change of its feeder.
//!
//! A refill *renews* a sink: a new table is created beside the old one, and takes its name when it is published. So a
//! sink is always in the catalog. Its [`Lineage`] belongs to its name.
//!
//! A feeder may be refilled, replaced or widened under a sink. The sink is then *outdated*: it stops as a failed view
//! does, and meta's leader renews it (`server::renew`). A failed view between the two is outdated and refilled in the
//! same way. Only an outdated view can read a table that is gone.
//!
//! These rules begin with the entry [`SinkStep::Track`], so the log of an earlier release is replayed as it was
//! decided.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::tenures::Tenures;
use super::views::Dependants;
use super::{Lock, MetaState, Started};
use crate::catalog::{CreateTable, SinkChange, SinkSetting, SinkStep, TableDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::meta::command::{Decision, Outcome, StatementId};
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::meta::view::{Doing, ViewState};
use crate::types::{Lineage, ProcedureId, Schema, SessionId, SinkDef, StoredLineage, TableId, Tenure};

/// The request of an entry that no client has sent. Sessions count from 1.
pub(in crate::meta) const NO_STATEMENT: StatementId = (SessionId(0), 0);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::meta) struct Sinks {
    /// By the name of the sink.
    lineages: BTreeMap<String, StoredLineage>,
    outdated: BTreeSet<TableId>,
    /// The outdated views that cannot be planned, each with the greatest id of the feeders that were tried.
    abandoned: BTreeMap<TableId, TableId>,
    /// The Kafka cluster of each lineage that knows it. It is stored as a section of its own.
    #[serde(skip)]
    pub(super) clusters: BTreeMap<String, String>,
    /// It is a section of its own too.
    #[serde(skip)]
    pub(super) tenures: Tenures,
}

/// An outdated view whose feeders are in place.
pub(crate) struct Renewal {
    pub view: TableDef,
    /// The greatest id of those feeders.
    pub newest_feeder: TableId,
}

impl Sinks {
    fn lineage(&self, table: &TableDef) -> Option<Lineage> {
        let (name, topic) = (&table.name, &table.schema.sink()?.topic);
        let mut lineage = self.lineages.get(name)?.clone().with_cluster(self.clusters.get(name).cloned());
        for tenure in self.tenures.of_topic(topic) {
            if tenure.sink == *name && tenure.first_epoch > 0 && is_held(&self.lineages, tenure) {
                lineage.inherited.insert(tenure.attempt.producer, tenure.first_epoch);
            }
        }
        if lineage.attempt.is_none() {
            lineage.predecessors = self.tenures.ended(topic, name, |tenure| is_held(&self.lineages, tenure));
        }
        Some(lineage)
    }
}

impl MetaState {
    /// Whether meta's leader will refill this failed view by itself, because a feeder has changed.
    pub(crate) fn will_follow(&self, view: &TableDef) -> bool {
        let Some(sinks) = self.sinks.as_ref().filter(|_| self.has_failed(view.id) && !view.is_hidden()) else {
            return false;
        };
        let mut has_cause = sinks.outdated.contains(&view.id);
        for leg in view.view.iter().flat_map(|def| def.scans()) {
            match self.table(&leg.name) {
                Some(feeder) if !self.has_failed(feeder.id) => {}
                Some(feeder) if self.will_follow(feeder) => has_cause = true,
                None if self.creation_of(&leg.name).is_some() => return has_cause,
                _ => return false,
            }
        }
        has_cause && sinks.abandoned.get(&view.id).is_none_or(|tried| self.newest_feeder(view) > *tried)
    }

    /// The views that may be due for a [`Renewal`].
    pub(crate) fn outdated_views(&self) -> impl Iterator<Item = TableId> {
        self.sinks.iter().flat_map(|sinks| sinks.outdated.iter().copied())
    }

    pub(crate) fn renewal(&self, id: TableId) -> Option<Renewal> {
        let view = self.tables.get(&id).filter(|view| self.is_outdated(id) && self.will_follow(view))?;
        // An ALTER starts when the last sink has let go of the table.
        let is_in_place = |name: &str| {
            self.table(name).is_some_and(|feeder| {
                let is_altered = self.locks.contains_key(&Lock::Rows(feeder.id)) || self.detaching(feeder.id).is_some();
                !self.has_failed(feeder.id) && (feeder.view.is_some() || !is_altered)
            })
        };
        let is_due = view.view.iter().flat_map(|def| def.scans()).all(|leg| is_in_place(&leg.name))
            && !self.locks.contains_key(&Lock::Name(view.name.clone()));
        is_due.then(|| Renewal { view: view.clone(), newest_feeder: self.newest_feeder(view) })
    }

    pub(in crate::meta) fn tracks_sinks(&self) -> bool {
        self.sinks.is_some()
    }

    pub(in crate::meta) fn lineage(&self, sink: TableId) -> Result<Lineage> {
        let table = self.tables.get(&sink).zip(self.sinks.as_ref());
        let lineage = table.and_then(|(table, sinks)| sinks.lineage(table));
        lineage.ok_or_else(|| Error::invalid(Invalid::UnknownTable, "the sink was dropped or refilled"))
    }

    pub(super) fn change_sinks(&mut self, change: SinkChange) -> Outcome {
        let is_outdated = |view| self.is_outdated(view);
        match change.0 {
            SinkStep::Track => _ = self.sinks.get_or_insert_default(),
            SinkStep::Lineage { sink, was, is, cluster, inherits } if self.has_lineage(sink, &was) => {
                if !self.record_tenure(sink, is.clone().with_cluster(cluster.clone()), inherits) {
                    return Outcome::Stale;
                }
                return self.replace_lineage(sink, &was, is, cluster);
            }
            SinkStep::Renew { of, table } if is_outdated(of) => {
                return match self.start_refill(&table.name.clone(), Some((of, *table)), NO_STATEMENT) {
                    Started::Procedure { id, .. } => Outcome::Started { procedure: id, reached: Vec::new() },
                    Started::Held { by } => self.held(by),
                    Started::Decided(decision) => Outcome::Decided(decision),
                };
            }
            SinkStep::Abandon { view, newest_feeder, reason } if is_outdated(view) => {
                self.sinks.get_or_insert_default().abandoned.insert(view, newest_feeder);
                self.views.entry(view).and_modify(|view| view.state = ViewState::Failed(reason));
            }
            _ => return Outcome::Stale,
        }
        Outcome::Decided(Ok(Decision::Controlled))
    }

    /// Replaces the lineage of `sink`, if that is still `was`. Without a `cluster`, the known one stays.
    pub(super) fn replace_lineage(
        &mut self,
        sink: TableId,
        was: &StoredLineage,
        is: StoredLineage,
        cluster: Option<String>,
    ) -> Outcome {
        if !self.has_lineage(sink, was) {
            return Outcome::Stale;
        }
        let name = self.tables[&sink].name.clone();
        let sinks = self.sinks.get_or_insert_default();
        sinks.clusters.extend(cluster.map(|cluster| (name.clone(), cluster)));
        sinks.lineages.insert(name, is);
        Outcome::Decided(Ok(Decision::Controlled))
    }

    fn has_lineage(&self, sink: TableId, lineage: &StoredLineage) -> bool {
        self.lineage(sink).is_ok_and(|now| now.stored() == *lineage)
    }

    /// After each entry: gives each sink a lineage, and outdates the views that have lost a feeder.
    pub(super) fn settle_sinks(&mut self) {
        let Some(mut sinks) = self.sinks.take() else { return };
        let all = Vec::from_iter(self.views().filter_map(|(table, _)| Some((&table.name, table.schema.sink()?))));
        sinks.lineages.retain(|name, _| all.iter().any(|(sink, _)| *sink == name));
        sinks.clusters.retain(|name, _| sinks.lineages.contains_key(name));
        for (name, def) in &all {
            let is_shared = all.iter().any(|(other, its)| other != name && shares_topic(def, its));
            sinks.lineages.entry(name.to_string()).or_default().is_shared |= is_shared;
        }
        sinks.outdated.retain(|view| self.tables.contains_key(view));
        sinks.abandoned.retain(|view, _| self.tables.contains_key(view));
        self.sinks = Some(sinks);

        let mut orphans = Vec::new();
        for (table, _) in self.views() {
            let mut legs = table.view.iter().flat_map(|def| &def.legs);
            if let Some(leg) = legs.find(|leg| !self.tables.contains_key(&leg.feeder)) {
                orphans.extend(self.table(table.public_name()).map(|view| (view.id, leg.name.clone())));
            }
        }
        orphans.into_iter().for_each(|(view, feeder)| self.outdate(view, &feeder));
    }

    /// Whether this is the schema of a sink under these rules.
    pub(super) fn is_tracked_sink(&self, schema: &Schema) -> bool {
        self.tracks_sinks() && schema.sink().is_some()
    }

    /// Whether a view may stay when its feeder is refilled or replaced.
    pub(super) fn can_follow(&self, view: TableId) -> bool {
        let is_sink = |id: &TableId| self.is_tracked_sink(&self.tables[id].schema);
        let feeds_a_sink = || matches!(self.dependants(view), Dependants::There(views) if views.iter().any(is_sink));
        is_sink(&view) || self.has_failed(view) && feeds_a_sink()
    }

    /// Refuses a second sink of a topic. Both would find the topic empty.
    pub(super) fn shared_topic(&self, table: &CreateTable) -> Option<Error> {
        let def = table.schema.sink().filter(|def| self.tracks_sinks() && !def.reuses_topic)?;
        let coming = self.procedures().filter(|procedure| procedure.state.is_creating()).map(Procedure::whole);
        let is_rival = |other: &&TableDef| other.schema.sink().is_some_and(|its| shares_topic(def, its));
        let other = &self.tables.values().chain(coming).find(is_rival)?.name;
        let message =
            format!("sink {other} writes to topic {:?}; if their keys differ, add reuse_topic = true", def.topic);
        Some(Error::invalid(Invalid::Option, message))
    }

    /// Refuses a successor of `view` that lacks the key of one of its sinks.
    pub(super) fn lost_key(&self, view: &TableDef, successor: &Schema) -> Option<Error> {
        let mut key = successor.key().into_iter().map(|at| successor.columns()[at].name.as_str());
        let has_one_row = key.all(|name| name == columns::PART || name == columns::VALUE);
        self.tables.values().filter(|table| self.reads(table, view.id)).find_map(|table| {
            let key = &table.schema.sink()?.key;
            let lacks = match key.iter().find(|name| successor.visible_column(name).is_none()) {
                Some(column) => format!("its key column {column:?}"),
                None if key.is_empty() && !has_one_row => "a view with one row".to_string(),
                None => return None,
            };
            let message = format!("{} is read by sink {}, which needs {lacks}", view.name, table.name);
            Some(Error::invalid(Invalid::HasDependants, message))
        })
    }

    /// Before `table` gets `schema`: outdates the sinks that read a widened column. Returns a procedure to wait for.
    pub(super) fn release_widened(&mut self, table: TableId, schema: &Schema) -> Option<ProcedureId> {
        let was = &self.tables[&table];
        let is_widened = |id| {
            let type_in = |schema: &Schema| schema.columns().iter().find(|one| one.id == id).map(|one| one.column_type);
            type_in(&was.schema) != type_in(schema)
        };
        let is_affected = |sink: &TableDef| {
            let mut legs = sink.view.iter().flat_map(|def| &def.legs);
            sink.schema.sink().is_some()
                && legs.any(|leg| leg.feeder == table && leg.uses.iter().any(|id| is_widened(*id)))
        };
        if let Some(coming) = self.procedures().find(|one| one.state.is_creating() && is_affected(one.whole())) {
            return Some(coming.id);
        }

        let name = was.name.clone();
        let sinks = Vec::from_iter(self.tables.values().filter(|sink| is_affected(sink)).map(|sink| sink.id));
        sinks.iter().for_each(|sink| self.outdate(*sink, &name));
        self.detaching(table).filter(|_| !sinks.is_empty())
    }

    pub(super) fn alter_sink(&mut self, name: &str, setting: SinkSetting) -> Result<()> {
        let table = self.names.get(name).and_then(|id| self.tables.get_mut(id));
        let sink = table.and_then(|table| table.schema.sink_mut());
        let sink = sink.ok_or_else(|| Error::invalid(Invalid::UnknownTable, format!("there is no sink {name:?}")))?;
        match setting {
            SinkSetting::AcceptRetention(accepts) => sink.accepts_retention = accepts,
            SinkSetting::AcceptDuplicates(accepts) => sink.accepts_duplicates = accepts,
        }
        Ok(())
    }

    /// Makes room for a renewed sink that is about to be published.
    pub(super) fn drop_renewed(&mut self, new: &mut TableDef) {
        if let Some((old, sink)) = self.names.get(&new.name).copied().zip(new.schema.sink_mut()) {
            // An ALTER SINK may be newer than the plan of the refill.
            let altered = self.tables[&old].schema.sink();
            sink.accepts_retention = altered.is_some_and(|def| def.accepts_retention);
            sink.accepts_duplicates = altered.is_some_and(|def| def.accepts_duplicates);
            self.drop_table(old, None).expect("a published table can be dropped");
            self.locks.remove(&Lock::Name(new.name.clone()));
        }
    }

    /// Whether `view` reads `table`, or will do so when it has followed its feeders.
    pub(super) fn reads(&self, view: &TableDef, table: TableId) -> bool {
        view.view.iter().flat_map(|def| &def.legs).any(|leg| {
            leg.feeder == table || !self.tables.contains_key(&leg.feeder) && self.names.get(&leg.name) == Some(&table)
        })
    }

    /// Returns false if the id that the newest attempt `inherits` is no longer free.
    fn record_tenure(&mut self, sink: TableId, lineage: Lineage, inherits: bool) -> bool {
        let table = &self.tables[&sink];
        let Some((def, attempt)) = table.schema.sink().zip(lineage.attempt) else { return true };
        let (sink, topic) = (table.name.clone(), def.topic.clone());
        let tenure = Tenure { sink, topic, cluster: lineage.cluster, attempt, first_epoch: 0 };
        let Sinks { lineages, tenures, .. } = self.sinks.get_or_insert_default();
        tenures.record(tenure, inherits, |tenure| is_held(lineages, tenure))
    }

    fn outdate(&mut self, view: TableId, feeder: &str) {
        self.sinks.get_or_insert_default().outdated.insert(view);
        let reason = format!("it reads {feeder}, which was refilled, replaced or altered");
        // No leg is left at a feeder that is gone.
        if let Outcome::Started { procedure, .. } = self.start_fail(view, reason)
            && self.procedures[&procedure].state.open() == 0
        {
            self.go_on(procedure);
        }
    }

    fn is_outdated(&self, view: TableId) -> bool {
        self.sinks.as_ref().is_some_and(|sinks| sinks.outdated.contains(&view))
    }

    fn has_failed(&self, view: TableId) -> bool {
        self.views.get(&view).is_some_and(|view| matches!(view.state, ViewState::Failed(_)))
    }

    fn creation_of(&self, name: &str) -> Option<&Procedure> {
        self.procedure(*self.locks.get(&Lock::Name(name.to_string()))?).filter(|one| one.state.is_creating())
    }

    /// A procedure that is taking the legs of an outdated view from `table`.
    fn detaching(&self, table: TableId) -> Option<ProcedureId> {
        let is_it = |procedure: &&Procedure| {
            let ProcedureState::View(work) = &procedure.state else { return false };
            matches!(work.doing, Doing::Detaching(_))
                && self.is_outdated(procedure.subject.id())
                && work.open.iter().any(|region| region.table() == table)
        };
        self.procedures().find(is_it).map(|procedure| procedure.id)
    }

    fn newest_feeder(&self, view: &TableDef) -> TableId {
        let scans = view.view.iter().flat_map(|def| def.scans());
        scans.filter_map(|leg| self.names.get(&leg.name).copied()).max().unwrap_or(TableId(0))
    }
}

/// Whether the tenure's sink still exists, and still has that producer id.
fn is_held(lineages: &BTreeMap<String, StoredLineage>, tenure: &Tenure) -> bool {
    lineages.get(&tenure.sink).is_some_and(|lineage| lineage.has(tenure.attempt.producer))
}

fn shares_topic(one: &SinkDef, other: &SinkDef) -> bool {
    (&one.broker, &one.topic) == (&other.broker, &other.topic)
}
