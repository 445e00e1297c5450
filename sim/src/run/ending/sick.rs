//! The part of the oracle `availability` that demands progress while a minority is sick.
//!
//! The *core* is the other nodes. No fault acts on them or on the links between them, and they hold a majority of each
//! group. Each kind of [`Work`] must then advance within [`bound`]. Meta must not take a majority away from the core.
//!
//! Work that needs the sick node by its meaning is never sent: a flush of its replicas, or a move to it.

use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::view::ViewState;
use engine::options::Options;
use engine::protocol::Request;
use engine::types::{NodeId, RegionId};
use futures::future::{join_all, try_join_all};

use super::{ASK, Finale, POLL, Ran, late, sickness};
use crate::oracle::availability;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::outcome::cause::Cause;
use crate::outcome::report::SeedReport;
use crate::plan::FullPlan;
use crate::run::clients::quoted;
use crate::run::hub::now;
use crate::run::steps::Failed;
use crate::scenario::fault::Fault;

use crate::scenario::{FullAction, Until};

#[derive(Clone, Copy, Debug)]
enum Work {
    Read,
    Write,
    Fill,
    Flush,
    Ddl,
    Change,
    Step,
}

struct Minority {
    nodes: Vec<NodeId>,
    /// Its faults, in words.
    faults: Vec<String>,
    /// None of its nodes can store an entry.
    is_grave: bool,
}

/// The longest time for which work may make no progress.
fn bound(options: &Options) -> Duration {
    Duration::from_millis(10 * (options.election_max_ms + options.rpc_timeout_ms + options.retry_max_ms))
}

impl Finale {
    /// The ending `sick_minority`.
    pub(super) async fn sick_minority(&self) -> Ran {
        let (tables, nodes) = (self.tables(), self.nodes());
        let Some(table) = tables.get(self.draw(tables.len())) else { return Ok(Err(Skip::NoTable)) };
        if nodes.len() < 3 {
            return Ok(Err(Skip::NoSpareNode));
        }
        // The cluster has converged, so such a change waits for a node that is lost for good.
        if self.injector.open_change().is_some() {
            return Ok(Err(self.why_no_minority()));
        }
        let count = if nodes.len() >= 5 { 1 + self.draw(2) } else { 1 };
        self.prepare(table, count).await?;

        // Often the first victim leads something.
        let regions = self.hub.state().standing();
        let role = [RegionId::META, table.regions[0].id, regions[self.draw(regions.len())]][self.draw(3)];
        let leader = self.hub.state().leader(role);
        let first = nodes.iter().position(|node| Some(*node) == leader).filter(|_| self.draw(4) > 0);
        let mut victims = self.injector.minority(first.unwrap_or_else(|| self.draw(nodes.len())));
        victims.truncate(count);
        if victims.is_empty() {
            return Ok(Err(self.why_no_minority()));
        }
        let is_changing = count == 1 && self.draw(3) == 0;
        if is_changing {
            self.set_replicas(table, nodes.len()).await?;
            madsim::time::sleep(Duration::from_millis(self.draw(60) as u64)).await;
        }
        let (minority, closed) = self.sicken(victims, table).await?;

        let mut works = vec![Work::Read, Work::Write, Work::Fill, Work::Ddl];
        works.rotate_left(self.draw(4));
        works.extend([Work::Flush, Work::Change, Work::Write, Work::Read]);
        self.bound.set(Some(bound(&self.cluster.options())));
        let mut ran = Err(Skip::ReliesOnSickNode);
        for work in works {
            // Meta cannot know of every fault, so a change may have come to rely on the minority.
            let relying = self.excuse_regions(if closed.is_empty() { &minority.nodes } else { &[] });
            let needs_all = matches!(work, Work::Flush | Work::Change);
            if relying.contains(&RegionId::META) || needs_all && !relying.is_empty() {
                continue;
            }
            let done = match work {
                Work::Read => self.read_all().await,
                Work::Step => unreachable!("an ending runs after the steps"),
                Work::Write => self.write().await,
                Work::Fill => self.finish_fills().await,
                Work::Flush => self.flush_views().await,
                Work::Ddl => self.define(minority.nodes.len()).await,
                Work::Change => self.change_cluster(table, &minority, is_changing, closed.is_empty()).await,
            };
            self.check_work(work, &minority, done).await?;
            ran = Ok(());
        }

        self.excused.take();
        self.bound.set(None);
        self.injector.calm();
        for node in closed {
            self.execute(&format!("ADMIN OPEN REPLICA OF TABLE {} ON NODE {}", quoted(&table.name), node.0)).await?;
        }
        Ok(ran)
    }

    /// Checks the cluster beside a branch's `fault` on `node`, which has no end. `sim explore` adds such faults. It changes no row.
    ///
    /// With `is_late`, the steps have timed out.
    pub(in crate::run) async fn beside_lasting_fault(
        &self,
        plan: &FullPlan,
        (node, fault): (NodeId, Fault),
        is_late: bool,
    ) -> Result<(), Failed> {
        if !self.injector.can_recover() {
            self.account(Err(Skip::BeyondRepair));
            return Ok(());
        }
        let minority = Minority { nodes: vec![node], faults: vec![fault.to_string()], is_grave: false };
        self.bound.set(Some(bound(&self.cluster.options())));

        // Lifting the fault would release what is stuck, so that is done only if the scenario's own faults may be the cause.
        let mut checked = self.serve_and_fill(&minority).await;
        let running = self.hub.state().step.clone();
        let has_other_faults = sickness::has_lasting_fault(plan, running.as_ref(), self.timeout())
            || self.core(&minority).iter().any(|node| self.injector.is_stopped(*node));
        if checked.is_err() && has_other_faults {
            self.account(Err(Skip::OtherFaults));
            self.injector.calm();
            self.injector.sicken(&fault).await;
            checked = self.serve_and_fill(&minority).await;
        }
        checked?;

        if let Some(step) = running
            && is_late
            && !has_other_faults
            && self.injector.has_majorities_without(&[node])
        {
            let signature = Cause::Step(step.id()).signature(Outcome::Liveness, &plan.scenario);
            let needs_every_replica =
                matches!(&step.action, FullAction::Wait(wait) if matches!(wait.until, Until::Converged(_)));
            if !needs_every_replica && !plan.is_inconclusive(&SeedReport::failed(Outcome::Liveness, signature, "")) {
                let stuck = late(format!("the step of {} does not end", step.line));
                self.check_work(Work::Step, &minority, Err(stuck)).await?;
            }
        }
        self.excused.take();
        self.bound.set(None);
        Ok(())
    }

    async fn serve_and_fill(&self, minority: &Minority) -> Result<(), Failed> {
        let relying = self.excuse_regions(&minority.nodes);
        let mut regions = self.hub.state().standing();
        regions.retain(|region| !relying.contains(region));
        let served = try_join_all(regions.into_iter().map(|region| self.until_served(region, &[]))).await;
        self.check_work(Work::Read, minority, served.map(drop)).await?;
        if relying.contains(&RegionId::META) {
            return Ok(());
        }
        self.check_work(Work::Fill, minority, self.finish_fills().await).await
    }

    /// Returns the regions that need a `sick` node for their majority, and demands no work that needs them.
    fn excuse_regions(&self, sick: &[NodeId]) -> Vec<RegionId> {
        let relying = self.injector.relying_on(sick);
        relying.iter().for_each(|_| self.account(Err(Skip::ReliesOnSickNode)));
        if !relying.is_empty() {
            self.note("sick_minority holds a majority");
        }

        // Feeders have lower ids than their views.
        let mut excused = self.excused.borrow_mut();
        *excused = relying.iter().map(|region| region.table()).collect();
        let mut views = self.hub.state().views();
        views.sort_unstable_by_key(|(table, _)| table.id);
        for (table, _) in views {
            if table.view.iter().flat_map(|def| &def.legs).any(|leg| excused.contains(&leg.feeder)) {
                excused.insert(table.id);
            }
        }
        relying
    }

    /// Gives each group enough replicas to lose `victims` nodes, and starts fills.
    async fn prepare(&self, table: &TableDef, victims: usize) -> Result<(), Failed> {
        let replicas = 2 * victims + 1;
        for small in self.relations().iter().filter(|one| one.regions[0].replicas.len() < replicas) {
            self.set_replicas(small, replicas).await?;
        }
        self.until(&|| self.injector.open_change()).await?;
        if self.draw(2) == 0 {
            self.execute(&format!("ADMIN FLUSH TABLE {}", quoted(&table.name))).await?;
        }
        self.start_fills(&format!(", replicas = {replicas}")).await?;
        self.until(&|| self.injector.open_change()).await
    }

    /// Also returns the nodes whose replicas of `table` it has closed.
    async fn sicken(&self, nodes: Vec<NodeId>, table: &TableDef) -> Result<(Minority, Vec<NodeId>), Failed> {
        let mut minority = Minority { nodes, faults: Vec::new(), is_grave: true };
        let (core, mut closed) = (self.core(&minority), Vec::new());
        for node in minority.nodes.clone() {
            let sickness = sickness::draw(node, &core, &self.cluster.options(), &|count| self.draw(count));
            let close = format!("ADMIN CLOSE REPLICA OF TABLE {} ON NODE {}", quoted(&table.name), node.0);
            match &sickness.fault {
                Some(fault) => self.injector.sicken(fault).await,
                // The statement names a table, and beside another sick node it may not find its replicas.
                None if minority.nodes.len() > 1 || self.injector.open_change().is_some() => continue,
                None => closed.extend(self.execute(&close).await?.then_some(node)),
            }
            self.note(&format!("sick with {}", sickness.name));
            minority.faults.push(sickness.fault.as_ref().map_or(close, Fault::to_string));
            minority.is_grave &= sickness.is_grave;
        }
        minority.is_grave &= minority.faults.len() == minority.nodes.len();
        Ok((minority, closed))
    }

    async fn check_work(&self, work: Work, minority: &Minority, done: Result<(), Failed>) -> Result<(), Failed> {
        self.hub.state().availability().evaluations += 1;
        let Err(failed) = done else {
            self.account(Ok(()));
            return Ok(());
        };
        let claim = match work {
            Work::Change if failed.outcome == Outcome::Safety => "a change of the cluster does harm",
            Work::Step => "a step does not advance",
            Work::Read => "a read does not advance",
            Work::Write => "a write does not advance",
            Work::Fill => "a fill does not advance",
            Work::Flush => "FLUSH does not advance",
            Work::Ddl => "DDL does not advance",
            Work::Change => "a change of the cluster does not advance",
        };
        let core: Vec<String> = self.core(minority).iter().map(ToString::to_string).collect();
        let (core, faults) = (core.join(", "), minority.faults.join("; "));
        let what =
            format!("{claim} while {core} are well\nsick: {faults}\nbound: {:?}\n{}", self.timeout(), failed.what);
        let what = [vec![what], self.stuck_regions().await].concat().join("\n");
        Err(Failed { outcome: failed.outcome, cause: Cause::Oracle(availability::NAME.into(), claim.into()), what })
    }

    /// A line for each region whose leader cannot confirm its majority, and for the regions of the fill that is behind.
    async fn stuck_regions(&self) -> Vec<String> {
        let mut waiting = self.open_fill().map(|(tables, _)| tables).unwrap_or_default();
        for (table, _) in self.hub.state().views() {
            if waiting.first() == Some(&table.id) {
                waiting.extend(table.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder));
            }
        }
        let line = async |region: RegionId| {
            let leader = self.hub.state().leader(region);
            let is_served = match leader {
                Some(_) if region == RegionId::META => true,
                Some(leader) => self.cluster.call(leader, Request::ReadIndex { region }, ASK).await.is_ok(),
                None => false,
            };
            let line = self.hub.state().availability().describe(region);
            match is_served {
                true => (region == RegionId::META || waiting.contains(&region.table())).then_some(line),
                false => Some(format!("{line}; it confirms no read")),
            }
        };
        let regions = self.hub.state().standing();
        join_all(regions.into_iter().map(line)).await.into_iter().flatten().collect()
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

    async fn finish_fills(&self) -> Result<(), Failed> {
        self.hub.state().forget_goals();
        // Only the position of the fill that is behind renews its timeout.
        let progress = || {
            let tables = self.open_fill().map(|(tables, _)| tables).unwrap_or_default();
            Vec::from_iter(
                tables.into_iter().map(|table| (table, self.hub.state().availability().advances.get(&table).copied())),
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
    async fn define(&self, victims: usize) -> Result<(), Failed> {
        let name = format!("ending_{}", self.hub.state().table_names().len());
        for sql in [
            format!("CREATE TABLE {name} (k INT PRIMARY KEY) WITH (replicas = {})", 2 * victims + 1),
            format!("ALTER TABLE {name} ADD COLUMN n INT"),
            format!("TRUNCATE TABLE {name}"),
            format!("DROP TABLE {name}"),
        ] {
            self.execute(&sql).await?;
        }
        let mut views = self.relations();
        views.retain(|one| victims == 1 && one.view.as_ref().is_some_and(|view| view.rate_limit.is_none()));
        let refills = ["", "CONCURRENTLY "]
            .into_iter()
            .flat_map(|how| {
                views.iter().map(move |view| format!("REFILL MATERIALIZED VIEW {how}{}", quoted(&view.name)))
            })
            .collect::<Vec<_>>();
        match refills.get(self.draw(refills.len())) {
            Some(sql) => self.execute(sql).await.map(drop),
            None => Ok(()),
        }
    }

    /// Asks for a placement that the core alone can reach. If `is_changing`, the table has been given one that it cannot.
    async fn change_cluster(
        &self,
        table: &TableDef,
        minority: &Minority,
        is_changing: bool,
        may_remove: bool,
    ) -> Result<(), Failed> {
        let choice = self.draw(4);
        if is_changing || choice < 2 {
            self.set_replicas(table, 1 + self.draw(self.core(minority).len())).await?;
        }
        let mut is_removed = false;
        match (choice, &minority.nodes[..]) {
            (2, _) => _ = self.execute("ADMIN REBALANCE").await?,
            (3, [node]) if may_remove => is_removed = self.execute(&format!("ADMIN REMOVE NODE {}", node.0)).await?,
            _ => {}
        }

        let is_safe = || self.injector.has_majorities_without(&minority.nodes);
        let open = || {
            let is_safe = is_safe();
            let state = self.hub.state();
            let step = state.catalog().procedures().find(|one| one.state.moves().is_some() && !one.state.is_decided());
            let step =
                step.map(|one| format!("{} of {} is at {}", one.kind(), one.subject.name(), one.state.step().name()));
            let idle = state.catalog().is_reshaping().then(|| "meta starts no step".to_string());
            step.or(idle).filter(|_| is_safe)
        };
        let placement = || Vec::from_iter(self.hub.state().catalog().regions().cloned());
        // An emptied node still serves the running scans of a replaced view, for `version_keep_ms`.
        let kept_until = now() + Duration::from_millis(self.cluster.options().version_keep_ms);
        let serves_scans = || {
            let is_emptied = |node: &NodeId| is_removed && self.replicas_on(*node).is_empty();
            now() < kept_until
                && minority.nodes.iter().all(is_emptied)
                && self.hub.state().catalog().procedures().any(|one| one.kind() == "drop_view")
        };
        self.while_advancing(&open, &|| (placement(), serves_scans().then(now))).await?;
        if minority.is_grave && !is_safe() {
            return Err(Failed::new(Outcome::Safety, "the well nodes have lost the majority of a region".to_string()));
        }
        Ok(())
    }

    /// Waits until `open` names nothing. Each change of `progress` renews the timeout.
    async fn while_advancing<T: PartialEq>(
        &self,
        open: &dyn Fn() -> Option<String>,
        progress: &dyn Fn() -> T,
    ) -> Result<(), Failed> {
        let (mut seen, mut since) = (progress(), now());
        while let Some(why) = open() {
            if seen != progress() {
                (seen, since) = (progress(), now());
            }
            if now() > since + self.timeout() {
                return Err(late(why));
            }
            madsim::time::sleep(4 * POLL).await;
        }
        Ok(())
    }

    async fn set_replicas(&self, table: &TableDef, count: usize) -> Result<(), Failed> {
        let kind = if table.view.is_some() { "MATERIALIZED VIEW" } else { "TABLE" };
        self.execute(&format!("ALTER {kind} {} SET (replicas = {count})", quoted(&table.name))).await.map(drop)
    }

    /// The tables, sources and views that statements can name.
    pub(super) fn relations(&self) -> Vec<TableDef> {
        self.hub
            .state()
            .catalog()
            .tables()
            .filter(|table| table.public_name() == table.name.as_str() && !self.excused.borrow().contains(&table.id))
            .cloned()
            .collect()
    }

    fn core(&self, minority: &Minority) -> Vec<NodeId> {
        self.nodes().into_iter().filter(|node| !minority.nodes.contains(node)).collect()
    }
}
