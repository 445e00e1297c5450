//! The endings that keep faults: `outlast`, `lose_another`, `faults_stay` and `lose_minority`. Also the steps that such
//! a fault blocks.

use std::time::Duration;

use engine::types::NodeId;

use super::judge::{Watch, any_owed};
use super::work::Work;
use super::{Finale, Ran, late};
use crate::oracle::owed::Replica;
use crate::outcome::account::Skip;
use crate::plan::{Leeway, Plan};
use crate::run::budget::sleep_in_a_task;
use crate::run::deadline::ATTEMPT;
use crate::run::hub::now;
use crate::run::inject::Outage;
use crate::run::steps::Failed;
use crate::scenario::clients::STEPS;
use crate::scenario::fault::{Death, Fault};
use crate::scenario::target::Target;
use crate::scenario::{Action, Step, Until};
use crate::statement::{Kind, facts};

impl Finale {
    /// Judges the cluster with its faults as they are. Without `writes`, it changes no row.
    async fn outlast(&self, writes: bool) -> Ran {
        self.injector.freeze();
        let ran = self.judge(writes, self.write_and_fill(writes)).await;
        self.make_room();
        ran
    }

    /// The ending `outlast`. It judges the cluster in any case, but counts only beside a fault.
    pub(super) async fn outlast_own_faults(&self, plan: &Plan, step: &Step, writes: bool) -> Ran {
        if let Some((fault, demand)) =
            plan.all_faults().find(|fault| fault.properties().cannot_stay()).zip(step.demand())
        {
            let remark = format!("it lifts \"{fault}\": wait for the work in a step before it");
            self.hub.state().account.entry(&demand).remark = Some(remark);
        }

        // The engine may have repaired the damage already.
        let has_fault = plan.damages_disks() || self.has_lasting_fault();
        let ran = self.outlast(writes).await?;
        Ok(if has_fault { ran } else { ran.and(Err(Skip::NoLastingFault)) })
    }

    fn has_lasting_fault(&self) -> bool {
        let world = self.survey();
        let mut replicas = world.regions.values().flat_map(|group| group.replicas.values());
        self.injector.has_lasting_fault()
            || replicas.any(|replica| *replica != Replica::Intact)
            || world.nodes.values().any(|machine| machine.room == 0)
    }

    /// Demands no repair and no rest. The time for those would show in the scenario's snapshots.
    pub(super) async fn faults_stay(&self, writes: bool) -> Ran {
        if !self.break_a_minority().await {
            return Ok(Err(Skip::NoSpareNode));
        }
        self.serve(self.write_and_fill(writes)).await.map(|verdicts| any_owed(&verdicts))
    }

    /// A region that has healed survives one more loss. So each of its replicas must have a vote, and all entries.
    pub(super) async fn lose_another(&self, writes: bool) -> Ran {
        self.injector.freeze();
        let core = Vec::from_iter(Watch::new(self).owed.core);
        if core.len() < 3 {
            return Ok(Err(Skip::NoSpareNode));
        }
        let target = Target::Node(core[self.draw(core.len())].0 as u32);
        self.injector.sicken(&Fault::PowerLoss(Death { target, restart_after: None })).await;
        let work = self.demand(if writes { Work::Write } else { Work::Read });
        self.serve(work).await.map(|verdicts| any_owed(&verdicts))
    }

    pub(super) async fn lose_minority(&self) -> Ran {
        if self.nodes().len() < 3 {
            return Ok(Err(Skip::NoSpareNode));
        }
        self.start_fills("").await?;
        self.break_a_minority().await;
        let ran = self.outlast(true).await?;
        self.injector.calm();
        Ok(ran)
    }

    async fn write_and_fill(&self, writes: bool) -> Result<(), Failed> {
        if writes {
            self.demand(Work::Write).await?;
        }
        self.demand(Work::Fill).await
    }

    /// Heals all nodes but a minority, and breaks that. False: the cluster has no minority.
    async fn break_a_minority(&self) -> bool {
        let minority = self.minority();
        if !minority.is_empty() {
            self.injector.keep_broken(&minority, Outage::ALL[self.draw(Outage::ALL.len())]).await;
        }
        !minority.is_empty()
    }

    /// As many nodes as every region can do without, or else one. Those that are down or paused come first.
    fn minority(&self) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        let first = self.draw(nodes.len());
        nodes.rotate_left(first);
        nodes.sort_by_key(|node| !self.injector.is_stopped(*node));

        let regions = self.survey().regions;
        let mut minority = Vec::new();
        for node in &nodes {
            minority.push(*node);
            let others = nodes.iter().copied().filter(|node| !minority.contains(node)).collect();
            if !regions.values().all(|group| group.has_majority_in(&others)) {
                minority.pop();
            }
        }
        if minority.is_empty() && nodes.len() >= 3 { vec![nodes[0]] } else { minority }
    }

    /// Whether a node or a link is not usable now.
    pub(in crate::run) fn has_outage(&self) -> bool {
        !self.survey().is_sound()
    }

    /// Ready when the steps have stood still beside an outage. No fault is injected after that.
    ///
    /// Returns whether the running step has outlasted its bound.
    pub(in crate::run) async fn until_blocked(&self, plan: &Plan) -> bool {
        let mut watch = Watch::new(self);
        let mut seen = self.position();
        while watch.world.is_sound() || !watch.has_waited(watch.owed.bound / 2) {
            self.watch_steps(&mut watch, &mut seen).await;
        }
        self.injector.freeze();

        // The faults that end by themselves may have been the cause.
        let step = self.hub.state().step.clone();
        let mut watch = Watch::new(self);
        while self.hub.state().step == step && self.is_all_owed(&watch) {
            let is_late = watch.has_waited(watch.owed.bound);
            if is_late {
                // Only a step that can fail the run gets overtime.
                let is_owed = step.as_ref().is_some_and(|step| self.needs_only_majorities(plan, step));
                if !is_owed || watch.is_overdue(&self.hub, "the time of a step beside an outage", watch.owed.bound) {
                    return true;
                }
            }
            self.has_overdue_step.set(is_late);
            self.watch_steps(&mut watch, &mut seen).await;
        }
        self.has_overdue_step.set(false);
        false
    }

    /// Ready when a step that has the deadline has waited for an attempt, and may need the sick node. It may never end.
    pub(in crate::run) async fn until_step_is_not_owed(&self, plan: &Plan) -> Failed {
        loop {
            let before = self.hub.state().step.clone();
            sleep_in_a_task(ATTEMPT).await;
            let running = self.hub.state().step.clone();
            if let Some(step) = running.filter(|step| step.has_deadline() && before.as_ref() == Some(step))
                && !(self.is_all_owed(&Watch::new(self)) && self.needs_only_majorities(plan, &step))
            {
                return late("the step waits beside a fault that has no end".to_string()).at_line(&step.line);
            }
        }
    }

    /// Whether [`Finale::until_blocked`] gives the running step overtime. A timeout then ends it as stuck.
    pub(in crate::run) fn has_overdue_step(&self) -> bool {
        self.has_overdue_step.get()
    }

    async fn watch_steps(&self, watch: &mut Watch, seen: &mut (Option<u32>, u64)) {
        sleep_in_a_task(Duration::from_secs(2)).await;
        watch.refresh(self);
        let is_asleep = self.hub.state().step.as_ref().is_some_and(|step| matches!(step.action, Action::Sleep(_)));
        if std::mem::replace(seen, self.position()) != *seen || is_asleep || now() < self.hub.end_of_sleep() {
            watch.since = now();
        }
    }

    /// The running step, and a counter of progress. The counter grows while fills or workloads advance, and while a
    /// breakpoint holds a fill.
    fn position(&self) -> (Option<u32>, u64) {
        let step = self.hub.state().step.as_ref().map(Step::id);
        let advances: u64 = self.hub.state().oracles.availability.advances.values().sum();
        let advances = advances + self.hub.held_time().as_millis() as u64;
        (step, advances + if step.is_none() { self.hub.answers() } else { 0 })
    }

    fn is_all_owed(&self, watch: &Watch) -> bool {
        watch.owed.regions.values().all(|demands| demands.works.is_ok()) && !self.creates_beyond_core(watch)
    }

    /// Fails if the running step, which has timed out, needs only majorities, and each region has one.
    pub(in crate::run) async fn check_late_step(&self, plan: &Plan) -> Result<(), Failed> {
        let watch = Watch::new(self);
        let step = self.hub.state().step.clone();
        let Some(step) = step.filter(|step| self.is_all_owed(&watch) && self.needs_only_majorities(plan, step)) else {
            self.account(Err(Skip::ReliesOnSickNode));
            return Ok(());
        };
        let stuck = late(format!("the step of {} does not end", step.line));
        Err(self.broken("a step does not advance", &watch, watch.owed.bound, stuck).await)
    }

    fn needs_only_majorities(&self, plan: &Plan, step: &Step) -> bool {
        // A written step may rely on the timing that its author planned.
        if Leeway(plan).may_not_end(step.id()) {
            return false;
        }
        let is_free = |client: &Option<String>| {
            let settings = plan.cluster.clients.get(client.as_deref().unwrap_or(STEPS));
            settings.is_none_or(|client| client.beside.is_none() && client.protocol.is_none())
        };
        match &step.action {
            Action::Sql(one) => {
                let has_pause = self.hub.state().views().iter().any(|(_, view)| view.is_paused);
                let needs_no_node = facts(&one.sql).is_some_and(|facts| match facts.kind {
                    Kind::WaitForFill | Kind::Flush => !has_pause,
                    Kind::WaitForCluster | Kind::WaitForSource | Kind::WaitForSink => false,
                    kind => !kind.is_admin() && !facts.reads_cluster(),
                });
                needs_no_node && one.node.is_none() && is_free(&one.client)
            }
            Action::Load(load) => is_free(&load.client),
            Action::Wait(wait) => matches!(wait.until, Until::Ready(_) | Until::Leader(_)),
            _ => false,
        }
    }

    /// Demands reads and fills beside a branch's fault that has no end. `sim explore` adds such faults. It changes no row.
    pub(in crate::run) async fn beside_added_fault(&self) -> Result<(), Failed> {
        match self.why_nothing_is_owed() {
            Some(skip) => self.account(Err(skip)),
            None => {
                self.injector.freeze();
                self.serve(self.write_and_fill(false)).await?;
            }
        }
        Ok(())
    }
}
