//! Checks that each region gets what it is [owed](crate::oracle::owed). This is a part of the oracle `availability`.
//!
//! Each wait surveys the cluster again and again, so a fault that ends by itself meanwhile restarts its timeout.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use engine::protocol::meta::MetaRequest;
use engine::protocol::{RegionRequest, Request};
use engine::types::{NodeId, RegionId};
use futures::future::{join, join_all};

use super::work::Work;
use super::{ASK, Finale, late};
use crate::facts::unrest::Unrest;
use crate::oracle::owed::{Fitness, Machine, Owed, Replica, World, owed};
use crate::oracle::{HEALS, REGIONS, REGIONS_BESIDE_FAULTS, RESTS, SERVES, availability, excuse};
use crate::outcome::account::Skip;
use crate::outcome::cause::Cause;
use crate::outcome::overrun::Overrun;
use crate::run::cluster::CLIENTS;
use crate::run::hub::{Hub, State, now};
use crate::run::probes;
use crate::run::steps::Failed;
use crate::text::{counted, in_seconds};

/// A disk that keeps running full and recovering must not restart a timeout for ever.
const RESTARTS_MAX: u32 = 16;

/// For each region: its demand was met, or its excuse.
pub(super) type Verdicts = BTreeMap<RegionId, Result<(), Skip>>;

/// The last survey, and the time since which its nodes and links have not changed.
pub(super) struct Watch {
    pub world: World,
    pub owed: Owed,
    pub since: Duration,
    restarts: u32,
    pause: Duration,
}

impl Watch {
    pub(crate) fn new(finale: &Finale) -> Watch {
        let world = finale.survey();
        Watch { owed: owed(&world), world, since: now(), restarts: 0, pause: Duration::from_millis(50) }
    }

    /// Waits a little, and surveys again.
    pub(crate) async fn next(&mut self, finale: &Finale) {
        madsim::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(Duration::from_secs(1));
        finale.injector.restart_stopped();
        self.refresh(finale);
    }

    pub(crate) fn refresh(&mut self, finale: &Finale) {
        let world = finale.survey();
        if !have_same_conditions(&world, &self.world) && self.restarts < RESTARTS_MAX {
            self.since = now();
            self.restarts += 1;
        }
        self.owed = owed(&world);
        self.world = world;
    }

    pub(crate) fn has_waited(&self, time: Duration) -> bool {
        now() > self.since + time
    }

    /// Whether the bound is missed, and under `--allow slow` its overtime too. The bound starts again with each change.
    pub(crate) fn is_overdue(&self, hub: &Hub, what: &str, bound: Duration) -> bool {
        self.has_waited(bound) && !hub.tolerates(Overrun::of_time(what, now() - self.since, bound))
    }

    /// The regions that have no verdict yet.
    fn open(&self, verdicts: &Verdicts) -> Vec<RegionId> {
        self.owed.regions.keys().copied().filter(|region| !verdicts.contains_key(region)).collect()
    }
}

/// An excuse, if every region has one.
pub(super) fn any_owed(verdicts: &Verdicts) -> Result<(), Skip> {
    verdicts.values().copied().reduce(Result::or).unwrap_or(Err(Skip::NothingToCheck))
}

fn have_same_conditions(a: &World, b: &World) -> bool {
    let state = |machine: &Machine| (machine.health, machine.fsync);
    a.links == b.links && a.nodes.values().map(state).eq(b.nodes.values().map(state))
}

impl Finale {
    /// Checks all three demands. `work` runs once the regions serve. The error says why no region was owed anything.
    ///
    /// With `writes`, it may change rows to see whether a slow replica keeps up.
    pub(super) async fn judge(
        &self,
        writes: bool,
        work: impl Future<Output = Result<(), Failed>>,
    ) -> Result<Result<(), Skip>, Failed> {
        let is_beside_faults = !self.survey().is_sound();
        let serves = self.serve(work).await?;
        let heals = self.until_healed(writes).await?;
        self.goals.take();
        self.unreadable.take();
        self.readings.take();
        self.report(HEALS, &heals);
        self.hub.state().model.unrest.watch(true);
        let rests = self.until_at_rest().await?;
        self.hub.state().model.unrest.watch(false);
        self.report(RESTS, &rests);
        // The repairs must have left each node able to work.
        self.until_served().await?;

        let of_all = |(region, served): (&RegionId, &Result<(), Skip>)| {
            Some((*region, served.and(*heals.get(region)?).and(*rests.get(region)?)))
        };
        let all: Verdicts = serves.iter().filter_map(of_all).collect();
        self.count_regions(REGIONS, &all);
        if is_beside_faults {
            self.count_regions(REGIONS_BESIDE_FAULTS, &all);
        }
        Ok(any_owed(&serves))
    }

    /// Checks the first demand alone.
    pub(super) async fn serve(&self, work: impl Future<Output = Result<(), Failed>>) -> Result<Verdicts, Failed> {
        let serves = self.until_served().await?;
        self.account(any_owed(&serves));
        let worked = work.await;
        self.excused.take();
        self.bound.set(None);
        worked?;
        self.report(SERVES, &serves);
        Ok(serves)
    }

    fn report(&self, part: &'static str, verdicts: &Verdicts) {
        let mut state = self.hub.state();
        verdicts.values().for_each(|verdict| state.checks.count(part, *verdict, 1));
        state.oracles.availability.checks.count(availability::NAME, Ok(()), verdicts.values().flatten().count() as u64);
    }

    /// A region counts once in a run.
    fn count_regions(&self, part: &'static str, verdicts: &Verdicts) {
        let mut judged = self.judged.borrow_mut();
        let judged = judged.entry(part).or_default();
        for (region, verdict) in verdicts {
            judged.entry(*region).and_modify(|best| *best = best.or(*verdict)).or_insert(*verdict);
        }
        let checks = &mut self.hub.state().checks;
        checks.reset(part);
        judged.values().for_each(|verdict| checks.count(part, *verdict, 1));
    }

    /// Waits until each usable node has opened its store, and a leader of each region has confirmed its majority.
    async fn until_served(&self) -> Result<Verdicts, Failed> {
        let (mut watch, mut verdicts) = (Watch::new(self), Verdicts::new());
        loop {
            let open = watch.open(&verdicts);
            let probe = async |region: RegionId| match watch.owed.regions[&region].serves {
                Ok(()) => self.is_served(region).await.then_some((region, Ok(()))),
                Err(skip) => Some((region, Err(skip))),
            };
            verdicts.extend(join_all(open.into_iter().map(probe)).await.into_iter().flatten());

            let stuck = watch.open(&verdicts).first().copied();
            let closed = self.closed_store(&watch).await;
            match (closed, stuck) {
                (None, None) => return Ok(verdicts),
                _ if !watch.is_overdue(&self.hub, "the time until a region serves", watch.owed.bound) => {
                    watch.next(self).await
                }
                (Some(node), _) => return Err(self.unopened(node, &watch).await),
                (_, Some(region)) => {
                    let what = format!("the majority of {region} has no leader");
                    return Err(self.broken("a read does not advance", &watch, watch.owed.bound, late(what)).await);
                }
            }
        }
    }

    pub(super) async fn is_served(&self, region: RegionId) -> bool {
        let Some(leader) = self.hub.state().leader(region) else { return false };
        let request = if region == RegionId::META {
            Request::Meta(MetaRequest::Cluster)
        } else {
            RegionRequest::ReadIndex.to(region)
        };
        // A node behind a cut or poor link can be the whole majority of a region. The link then decides nothing.
        let timeout = Duration::from_millis(self.cluster.options().rpc_timeout_ms).min(ASK);
        let is_near = |(from, to)| {
            self.cluster
                .net()
                .effective_link(from, to)
                .is_some_and(|link| 4 * link.latency_max < timeout && link.loss <= 0.0)
        };
        if ![(CLIENTS, leader), (leader, CLIENTS)].into_iter().all(is_near) && !self.cluster.is_paused(leader) {
            return self.cluster.ask(leader, request, ASK).await.is_ok();
        }
        self.cluster.call(leader, request, ASK).await.is_ok()
    }

    /// A node of the core that cannot say which replicas it has, although its files are intact.
    async fn closed_store(&self, watch: &Watch) -> Option<NodeId> {
        for node in watch.owed.core.iter().copied() {
            let replicas = self.replicas_on(node);
            let excuse = |state: &State| {
                let is_wiped = replicas
                    .iter()
                    .any(|(.., id)| state.truth().stored(node, *id).is_wiped || state.is_lost(node, *id));
                excuse::closed_store(&state.truth().disk(node), is_wiped)
            };
            if !self.has_store(node).await && !self.hub.excuses(availability::NAME, excuse) {
                return Some(node);
            }
        }
        None
    }

    pub(super) async fn has_store(&self, node: NodeId) -> bool {
        self.cluster.ask(node, Request::Status { region: None }, ASK).await.is_ok()
    }

    async fn unopened(&self, node: NodeId, watch: &Watch) -> Failed {
        let what = format!("{node} has no fault, and {} free bytes", self.cluster.disk(node).free_bytes());
        self.broken("a node cannot open its store", watch, watch.owed.bound, late(what)).await
    }

    /// A replica on a sick node is judged by what it does: it must be readable, and keep up with steady writes.
    async fn until_healed(&self, writes: bool) -> Result<Verdicts, Failed> {
        let (mut watch, mut verdicts) = (Watch::new(self), Verdicts::new());
        // The time of each write, and the newest entries after it.
        let mut writes_so_far = VecDeque::from([(now(), self.newest_entries())]);
        let mut unhealed_at = BTreeMap::new();
        loop {
            let lag_max = watch.world.timers.lag_max();
            while writes_so_far.get(1).is_some_and(|(at, _)| *at + lag_max < now()) {
                writes_so_far.pop_front();
            }
            self.goals.replace(writes_so_far[0].1.clone());
            self.read_sick_replicas(&watch, &watch.open(&verdicts)).await;
            self.read_damaged_replicas(&watch, &watch.open(&verdicts)).await;
            watch.refresh(self);

            for region in watch.open(&verdicts) {
                match watch.owed.regions[&region].heals {
                    Err(skip) => _ = verdicts.insert(region, Err(skip)),
                    Ok(heals) if heals.has >= heals.goal => {
                        // A slow disk stores one write in time. It falls behind when the next ones queue up.
                        let is_on_trial = writes && watch.world.has_slow_disk(region);
                        if !is_on_trial || *unhealed_at.entry(region).or_insert(now()) + 2 * lag_max < now() {
                            verdicts.insert(region, Ok(()));
                        }
                    }
                    Ok(heals) if watch.is_overdue(&self.hub, "the time until a region has healed", heals.within) => {
                        let (has, goal) = (heals.has, heals.goal);
                        let what = format!(
                            "{region} has {has} intact and current replicas on usable nodes, and can have {goal}"
                        );
                        let claim = "a region does not regain its replicas";
                        return Err(self.broken(claim, &watch, heals.within, late(what)).await);
                    }
                    Ok(_) => _ = unhealed_at.insert(region, now()),
                }
            }
            let open = watch.open(&verdicts);
            if open.is_empty() {
                return Ok(verdicts);
            }

            let Watch { world, owed, .. } = &watch;
            let has_laggard = open.iter().any(|id| world.has_sick_laggard(*id, &owed.core) || world.has_slow_disk(*id));
            if writes && has_laggard && writes_so_far.back().is_some_and(|(at, _)| *at + lag_max / 4 < now()) {
                self.demand(Work::Write).await?;
                self.excused.take();
                self.bound.set(None);
                writes_so_far.push_back((now(), self.newest_entries()));
            }
            watch.next(self).await;
        }
    }

    /// Reads a page of each replica of the `regions` whose disk is impaired, and notes those that fail.
    async fn read_sick_replicas(&self, watch: &Watch, regions: &[RegionId]) {
        let impaired = watch.world.nodes.iter().filter(|(_, machine)| machine.health == Fitness::Impaired);
        let replicas = impaired.flat_map(|(node, _)| self.replicas_on(*node));
        let replicas = replicas.filter(|(_, region, _)| regions.contains(region) && *region != RegionId::META);
        let reads = replicas.map(|(node, region, replica)| async move {
            let is_readable = probes::is_readable(&self.cluster, &self.hub, node, region, watch.owed.bound).await;
            (!is_readable).then_some(replica)
        });
        let unreadable = join_all(reads).await.into_iter().flatten().collect();
        self.unreadable.replace(unreadable);
    }

    /// A region must rest beside readers too. Only a read shows a leader that its disk or its files are bad.
    async fn read_sick_leaders(&self, watch: &Watch, regions: &[RegionId]) {
        let mut reads = Vec::new();
        for region in regions.iter().filter(|region| **region != RegionId::META) {
            let Some(leader) = self.hub.state().leader(*region) else { continue };
            let is_impaired = watch.world.nodes.get(&leader).is_some_and(|it| it.health == Fitness::Impaired);
            if is_impaired || watch.world.regions[region].replicas.get(&leader) == Some(&Replica::Latent) {
                reads.push(probes::is_readable(&self.cluster, &self.hub, leader, *region, watch.world.timers.attempt));
            }
        }
        if !reads.is_empty() {
            join(join_all(reads), madsim::time::sleep(watch.world.timers.election_max)).await;
        }
    }

    async fn until_at_rest(&self) -> Result<Verdicts, Failed> {
        let (mut watch, mut verdicts) = (Watch::new(self), Verdicts::new());
        while !watch.open(&verdicts).is_empty() {
            self.read_sick_leaders(&watch, &watch.open(&verdicts)).await;
            watch.next(self).await;
            for region in watch.open(&verdicts) {
                let rests = match watch.owed.regions[&region].rests {
                    Ok(rests) if watch.has_waited(rests.window) => rests,
                    Ok(_) => continue,
                    Err(skip) => {
                        verdicts.insert(region, Err(skip));
                        continue;
                    }
                };
                let mut unrest = self.unrest(region, &watch, rests.window);
                let within = 2 * watch.owed.bound + 2 * rests.window;
                let allowed =
                    |kind: &Unrest| if matches!(kind, Unrest::Other(..)) { rests.retries } else { rests.allowed };
                unrest.retain(|kind, count| *count > allowed(kind));
                if unrest.is_empty() {
                    verdicts.insert(region, Ok(()));
                } else if watch.is_overdue(&self.hub, "the time until a region rests", within) {
                    let told = |(kind, count): (&Unrest, &usize)| {
                        format!("{kind} {}, and the limit is {}", counted(*count as u64, "time"), allowed(kind))
                    };
                    let all = Vec::from_iter(unrest.iter().map(told)).join("; ");
                    let what = format!("{region} in the last {}: {all}", in_seconds(rests.window));
                    return Err(self.broken("a region does not come to rest", &watch, within, late(what)).await);
                }
            }
        }
        Ok(verdicts)
    }

    /// What the region has done in the last `window`. Copies count only between open replicas in the core, because
    /// a leader may keep trying to reach the others.
    fn unrest(&self, region: RegionId, watch: &Watch, window: Duration) -> BTreeMap<Unrest, usize> {
        let state = self.hub.state();
        let all = state.model.unrest.of(region).iter().rev();
        let mut counts = BTreeMap::new();
        let is_in_core = |node: NodeId| watch.owed.core.contains(&node);
        for one in all.take_while(|one| one.at + window > now()) {
            let is_open = one.replica.is_some_and(|replica| {
                let is_there = |node: NodeId| is_in_core(node) && !state.is_lost(node, replica);
                state.node_of(replica).is_some_and(is_there) && !state.model.replicas.get(replica).is_closed
            });
            let counts_anywhere = matches!(one.kind, Unrest::Election | Unrest::Transfer | Unrest::Other(..));
            if counts_anywhere || is_open && is_in_core(one.node) {
                *counts.entry(one.kind).or_default() += 1;
            }
        }
        counts
    }

    /// The finding that `claim` names, with the state of the nodes and of the stuck regions.
    pub(super) async fn broken(&self, claim: &str, watch: &Watch, bound: Duration, failed: Failed) -> Failed {
        let core = Vec::from_iter(watch.owed.core.iter().map(ToString::to_string)).join(", ");
        let verb = if watch.owed.core.len() == 1 { "is" } else { "are" };
        let mut lines = vec![format!("{claim} while {core} {verb} well")];
        for (node, machine) in watch.world.nodes.iter().filter(|(node, _)| !watch.owed.core.contains(*node)) {
            let state = if watch.world.is_silent(*node, &watch.owed.core) { Fitness::Silent } else { machine.health };
            lines.push(match state {
                Fitness::Silent => format!("sick: {node} is silent"),
                Fitness::Impaired => format!("sick: the disk of {node} fails, hangs, is full or has no store"),
                Fitness::Full => format!("sick: the disk of {node} is full"),
                Fitness::Works => format!("sick: {node} has a poor link or a slow disk"),
            });
        }
        lines.extend([format!("bound: {}", in_seconds(bound)), failed.what]);
        lines.extend(self.stuck_regions().await);
        let cause = Cause::Oracle(availability::NAME.into(), claim.into());
        Failed { outcome: failed.outcome, cause, what: lines.join("\n") }
    }

    /// A line for each region whose leader cannot confirm its majority, and for the regions of the fill that is behind.
    async fn stuck_regions(&self) -> Vec<String> {
        let mut waiting = BTreeSet::from_iter(self.open_fill().map(|(tables, _)| tables).unwrap_or_default());
        let views = self.hub.state().views();
        for (table, _) in views {
            if waiting.contains(&table.id) {
                waiting.extend(table.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder));
            }
        }
        let line = async |region: RegionId| {
            let is_served = self.is_served(region).await;
            let line = availability::describe(&self.hub.state().model, region);
            match is_served {
                true => (region == RegionId::META || waiting.contains(&region.table())).then_some(line),
                false => Some(format!("{line}; it confirms no read")),
            }
        };
        let regions = self.hub.state().standing();
        join_all(regions.into_iter().map(line)).await.into_iter().flatten().collect()
    }
}
