//! The users' work that is demanded of the tables whose regions are [owed](crate::oracle::owed) it.
//!
//! Work that needs a certain node by its meaning is never sent: a flush of its replicas, or a move to it.

use std::collections::BTreeSet;

use engine::catalog::{RegionDef, TableDef};
use engine::meta::view::ViewState;
use engine::types::{RegionId, TableId};

use super::judge::Watch;
use super::statements::refill;
use super::{Finale, POLL, late};
use crate::oracle::availability;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::run::clients::quoted;
use crate::run::hub::now;
use crate::run::steps::Failed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Read,
    Write,
    Fill,
    Flush,
    ConsistentRead,
    Ddl,
    Change,
}

impl Finale {
    /// Does one kind of work on the tables that are owed it.
    pub(super) async fn demand(&self, work: Work) -> Result<(), Failed> {
        let done = async {
            match work {
                Work::Read => self.read_all().await,
                Work::Write => self.write().await,
                Work::Fill => self.finish_fills().await,
                Work::Flush => self.flush_views().await,
                Work::ConsistentRead => self.read_consistently().await,
                Work::Ddl => self.define().await,
                Work::Change => unreachable!("a change of the cluster needs its goal"),
            }
        };
        self.demand_of(work, done).await
    }

    /// Runs `done`, unless the work is owed to no table.
    pub(super) async fn demand_of(
        &self,
        work: Work,
        done: impl Future<Output = Result<(), Failed>>,
    ) -> Result<(), Failed> {
        let before = Watch::new(self);
        self.bound.set(Some(before.owed.bound));
        let Some(excused) = self.excuse_tables(work, &before) else { return Ok(()) };
        self.excused.replace(excused.clone());
        let bounds = self.hub.state().bounds.clone();
        let Err(failed) = done.await else {
            self.hub.state().oracles.availability.checks.held(availability::NAME);
            self.account(Ok(()));
            return Ok(());
        };

        // Meta cannot know of every fault, so the work may have come to rely on a node that still responds.
        let after = Watch::new(self);
        let is_still_owed = self.excuse_tables(work, &after).is_some_and(|now| now.is_subset(&excused));
        if failed.outcome == Outcome::Liveness && (!is_still_owed || self.creates_beyond_core(&after)) {
            // Work that is not owed has missed no bound.
            self.hub.state().bounds = bounds;
            self.account(Err(Skip::ReliesOnSickNode));
            return Ok(());
        }
        let claim = match work {
            Work::Change if failed.outcome == Outcome::Safety => "a change of the cluster does harm",
            Work::Read => "a read does not advance",
            Work::Write => "a write does not advance",
            Work::Fill => "a fill does not advance",
            Work::Flush => "FLUSH does not advance",
            Work::ConsistentRead => "a consistent read does not advance",
            Work::Ddl => "DDL does not advance",
            Work::Change => "a change of the cluster does not advance",
        };
        Err(self.broken(claim, &after, self.timeout(), failed).await)
    }

    /// Whether the demanded work has come to rely on a sick node. [`Finale::demand_of`] excuses it, so it needs no overtime.
    pub(super) fn has_lost_its_premise(&self) -> bool {
        if self.bound.get().is_none() {
            return false;
        }
        let watch = Watch::new(self);
        let mut unowed = watch.owed.regions.iter().filter(|(_, owed)| owed.works.is_err_and(|why| why != Skip::NoRoom));
        unowed.any(|(region, _)| !self.excused.borrow().contains(&region.table())) || self.creates_beyond_core(&watch)
    }

    /// The tables of which `work` is not owed, and the views that read them. None: it is owed of no table.
    fn excuse_tables(&self, work: Work, watch: &Watch) -> Option<BTreeSet<TableId>> {
        let mut excused = BTreeSet::new();
        for (region, demands) in &watch.owed.regions {
            match demands.works {
                Ok(()) => {}
                Err(Skip::NoRoom) if work == Work::Read => {}
                Err(skip) => {
                    self.account(Err(skip));
                    excused.insert(region.table());
                }
            }
        }
        let needs_all = matches!(work, Work::Flush | Work::Change);
        if excused.contains(&RegionId::META.table()) || needs_all && !excused.is_empty() {
            return None;
        }

        Some(self.hub.state().relations().with_readers(excused))
    }

    /// Whether a new region lacks a majority in the core, and a node that still responds is among the reasons.
    pub(super) fn creates_beyond_core(&self, Watch { world, owed, .. }: &Watch) -> bool {
        let is_beyond = |def: &RegionDef| {
            let outside = Vec::from_iter(def.replicas.values().filter(|node| !owed.core.contains(*node)));
            let could_fit = 2 * owed.core.len() > def.replicas.len();
            let is_avoidable = could_fit && outside.iter().all(|node| world.is_silent(**node, &owed.core));
            2 * outside.len() >= def.replicas.len() && !is_avoidable
        };
        let state = self.hub.state();
        let creating = state.meta.procedures().filter(|procedure| procedure.state.is_creating());
        creating.flat_map(|procedure| procedure.subject.regions()).any(is_beyond)
    }

    async fn read_all(&self) -> Result<(), Failed> {
        let views = self.hub.state().views();
        let is_readable =
            |table: &TableDef| views.iter().all(|(def, view)| def.id != table.id || view.state == ViewState::Ready);
        for table in self.relations().into_iter().filter(is_readable) {
            self.execute(&format!("SELECT count(*) FROM {}", quoted(&table.name))).await?;
        }
        Ok(())
    }

    async fn read_consistently(&self) -> Result<(), Failed> {
        let ready = self.hub.state().ready_views();
        let views = Vec::from_iter(self.relations().into_iter().filter(|view| ready.contains(&view.name)));
        self.execute("SET view_reads = 'consistent'").await?;
        let read = async {
            for view in &views {
                self.execute(&format!("SELECT count(*) FROM {}", quoted(&view.name))).await?;
            }
            Ok(())
        };
        let read = read.await;
        self.execute("SET view_reads = 'latest'").await.and(read)
    }

    async fn finish_fills(&self) -> Result<(), Failed> {
        self.hub.state().forget_goals();
        // Only the position of the fill that is behind renews its timeout.
        let progress = || {
            let tables = self.open_fill().map(|(tables, _)| tables).unwrap_or_default();
            Vec::from_iter(
                tables
                    .into_iter()
                    .map(|table| (table, self.hub.state().oracles.availability.advances.get(&table).copied())),
            )
        };
        self.while_advancing(&|| Some(self.open_fill()?.1), &progress).await?;
        self.hub.state().forget_goals();
        Ok(())
    }

    async fn flush_views(&self) -> Result<(), Failed> {
        self.finish_fills().await?;
        let is_paused = self.hub.state().views().iter().any(|(_, view)| view.is_paused);
        if is_paused { Ok(()) } else { self.execute("FLUSH").await.map(drop) }
    }

    /// Takes a table through its life, and fills one of the scenario's views again.
    async fn define(&self) -> Result<(), Failed> {
        let name = format!("ending_{}", self.hub.state().table_names().len());
        let replicas = 1 + self.draw(self.nodes().len());
        self.execute(&format!("CREATE TABLE {name} (k INT PRIMARY KEY) WITH (replicas = {replicas})")).await?;
        for sql in [
            format!("ALTER TABLE {name} ADD COLUMN n INT"),
            format!("TRUNCATE TABLE {name}"),
            format!("DROP TABLE {name}"),
        ] {
            self.execute(&sql).await?;
        }

        let mut views = self.relations();
        views.retain(|one| one.view.as_ref().is_some_and(|view| view.rate_limit.is_none()));
        if let Some(view) = views.get(self.draw(views.len())) {
            let how = ["", "CONCURRENTLY "][self.draw(2)];
            self.execute(&refill(view, how)).await?;
        }
        Ok(())
    }

    /// Waits until `open` names nothing. Each change of `progress` renews the timeout.
    pub(super) async fn while_advancing<T: PartialEq>(
        &self,
        open: &dyn Fn() -> Option<String>,
        progress: &dyn Fn() -> T,
    ) -> Result<(), Failed> {
        let (mut seen, mut since) = (progress(), now());
        while let Some(why) = open() {
            if seen != progress() {
                (seen, since) = (progress(), now());
            }
            if self.misses_its_bound(now() - since) {
                return Err(late(why));
            }
            madsim::time::sleep(4 * POLL).await;
        }
        Ok(())
    }

    /// The tables, sources and views that statements can name, and of which work is demanded.
    pub(super) fn relations(&self) -> Vec<TableDef> {
        self.hub
            .state()
            .meta
            .tables()
            .filter(|table| table.public_name() == table.name.as_str() && !self.excused.borrow().contains(&table.id))
            .cloned()
            .collect()
    }
}
