//! For a run that did not end: what it was waiting for, and when progress stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use engine::event::Event;
use engine::meta::view::ViewState;
use engine::types::{NodeId, RegionId};

use super::Explainer;
use crate::facts::fills::Hold;
use crate::facts::nodes::Cause;
use crate::facts::rows::unique::Check;
use crate::outcome::report::Stall;
use crate::record::logbook::{Entry, Focus, Statement, What, mentions};
use crate::text::{counted, in_seconds};

/// An event this close to the end counts as ongoing.
const LATELY: Duration = Duration::from_secs(10);
/// A region that has lately had this many elections keeps no leader.
const ELECTIONS: usize = 4;

/// A moment, and what happened then.
type Moment = (Duration, String);

/// The faults in effect that no event shows.
#[derive(Default)]
pub(crate) struct Impairments {
    pub paused: BTreeSet<NodeId>,
    /// Each pair of nodes between which traffic does not flow both ways, in both orders.
    pub broken_links: BTreeSet<(NodeId, NodeId)>,
}

impl Explainer<'_> {
    /// Describes the stall. Narrows `focus` to the regions that hold the run up.
    pub(super) fn stall(&self, text: &str, focus: &mut Focus, end: Duration) -> Stall {
        let mut waits_for = self.unfinished_fills(text);
        let fills = waits_for.len();
        let of_fills = Focus::of(&waits_for.join("\n"), self.model);
        let fill_step = self.last_step_of_a_fill(&of_fills).filter(|_| !waits_for.is_empty());
        // The procedure of a fill that has begun only waits for that fill.
        let procedure = self.procedure.clone().filter(|_| fill_step.is_none());
        waits_for.extend(procedure.iter().map(|procedure| format!("meta: {procedure}")));
        let regions: Vec<RegionId> = match focus.regions.is_empty() {
            true => self.meta.regions().map(|region| region.id).collect(),
            false => {
                focus.regions.iter().copied().chain([RegionId::META]).collect::<BTreeSet<_>>().into_iter().collect()
            }
        };
        waits_for
            .extend(grouped(regions.into_iter().filter_map(|region| Some((region, self.trouble_of(region, end)?)))));
        let narrowed = Focus::of(&waits_for.join("\n"), self.model);
        if !narrowed.regions.is_empty() && focus.replicas.is_empty() {
            focus.regions = narrowed.regions;
        }
        waits_for.extend(grouped(self.model.nodes.outages().iter().map(|(node, outage)| {
            let why = match &outage.cause {
                Cause::Crash => "crashed".to_string(),
                Cause::PowerLoss => "lost power".to_string(),
                Cause::Stop(reason) => format!("stopped: {reason}"),
            };
            (node, format!("down since {} ({why})", in_seconds(outage.since)))
        })));

        waits_for.extend(grouped(self.impairments.paused.iter().map(|node| (node, "paused".to_string()))));

        let open: Vec<_> = self.logbook.open_statements(end).collect();
        let sent = open.first().map(|statement| (statement.sent, "the statement was sent".to_string()));
        // Of several things that are stuck, the first is most likely the cause of the others.
        let stuck = [
            fill_step,
            procedure.and_then(|_| self.last_step_of_a_procedure()),
            self.lagging_replica(focus),
            self.stopped_node(),
        ];
        // A region that got no request has not stalled.
        let progress =
            stuck.into_iter().flatten().min().or_else(|| self.last_write(focus).max(sent.or_else(|| self.last_step())));
        let (moment, last_progress) = progress.unwrap_or((Duration::ZERO, "the run began".to_string()));
        // The screen shows only the first lines, so the holds follow their fills.
        waits_for.splice(fills..fills, self.holds(moment));
        let statement = |one: &&Statement| {
            let text = one.text.split_whitespace().collect::<Vec<_>>().join(" ");
            format!("{text} (client {}, sent at {})", one.client, in_seconds(one.sent))
        };
        let statements = open.iter().map(statement).collect();
        Stall { statements, waits_for, since_ms: moment.as_millis() as u64, last_progress }
    }

    /// The views and indexes that `text` names and that are not up to date, each with the first region that lags.
    fn unfinished_fills(&self, text: &str) -> Vec<String> {
        let mut fills = Vec::new();
        for (table, view) in self.meta.views().filter(|(table, _)| mentions(text, table.public_name())) {
            let why = match &view.state {
                ViewState::Failed(reason) => Some(format!("it has failed: {reason}")),
                _ if view.is_paused => Some("it is paused".to_string()),
                state => self.fills.lag(self.model, table, &BTreeMap::new()).or_else(|| {
                    (*state != ViewState::Ready).then(|| "it is filled, but meta has not made it ready".to_string())
                }),
            };
            fills.extend(why.map(|why| format!("view {}: {why}", table.name)));
        }
        for table in self.meta.tables() {
            for index in table.schema.indexes().iter().filter(|index| mentions(text, &index.name)) {
                let lagging = table.regions.iter().find_map(|region| {
                    let backfill = self.model.region(region.id)?.backfills(&index.name).last().cloned();
                    let backfill = backfill.unwrap_or_default();
                    if backfill.is_through && backfill.check == Some(Check::Open) {
                        return Some(format!("{} is still looking for duplicates", region.id));
                    }
                    (!backfill.is_through)
                        .then(|| format!("{} has indexed {}", region.id, counted(backfill.rows, "row")))
                });
                let paused = if index.is_paused { ", and the backfill is paused" } else { "" };
                fills.extend(lagging.map(|lagging| format!("index {}: {lagging}{paused}", index.name)));
            }
        }
        fills
    }

    /// The pages that a breakpoint holds, or has held after the last progress at `since`.
    fn holds(&self, since: Duration) -> Vec<String> {
        let holds = self.model.fills.iter().filter_map(|(_, fill)| fill.holds.last());
        let line = |hold: &Hold| {
            let until = if hold.is_open { "now".to_string() } else { in_seconds(hold.during.end) };
            format!("breakpoint from {} until {until}: {}", in_seconds(hold.during.start), hold.what)
        };
        holds.filter(|hold| hold.is_open || hold.during.end > since).map(line).collect()
    }

    /// Why a region cannot serve, as far as events show it.
    fn trouble_of(&self, region: RegionId, end: Duration) -> Option<String> {
        let is_down = |node: &NodeId| self.model.nodes.outages().contains_key(node);
        let hosts = Vec::from_iter(self.model.replicas.of_region(region).into_iter().map(|(node, _)| node));
        if let Some(why) = self.lost_quorum(&hosts) {
            return Some(why);
        }

        let lately = self.logbook.entries().iter().rev().take_while(|entry| entry.last + LATELY >= end);
        let lately = lately.filter_map(|entry| Some((entry.what.event()?, entry)));
        let lately = Vec::from_iter(lately.filter(|(event, _)| event.region() == Some(region)));
        let elections = lately.iter().filter(|(event, _)| matches!(event, Event::BecameLeader { .. })).count();
        // A client finds a healthy leader before it has tried each replica. A search before the open statements has ended.
        let since = self.logbook.open_statements(end).next().map_or(Duration::ZERO, |statement| statement.sent);
        let redirects =
            lately.iter().filter(|(event, entry)| matches!(event, Event::RouteRefreshed { .. }) && entry.last >= since);
        let is_sought = redirects.map(|(_, entry)| entry.count).sum::<u64>() > hosts.len() as u64;
        match self.model.leader(region) {
            None => Some("no leader was ever elected".to_string()),
            Some(leader) if is_down(&leader) => Some(format!("no leader was elected since {leader} went down")),
            Some(leader) if self.absence(leader, &hosts).is_some() => {
                Some(format!("no leader was elected, and the last one, {leader}, is {}", self.absence(leader, &hosts)?))
            }
            Some(_) if elections >= ELECTIONS => {
                Some(format!("no stable leader, {elections} elections in the last {} s", LATELY.as_secs()))
            }
            Some(leader) if self.model.unanswered(region) > 0 => Some(format!(
                "{leader} has proposed {} and not answered",
                counted(self.model.unanswered(region), "row")
            )),
            Some(leader) if is_sought => Some(format!("clients find no leader; {leader} won the last election")),
            Some(_) => None,
        }
    }

    /// Why no node can get a majority of the replicas on `hosts`, if that is so.
    fn lost_quorum(&self, hosts: &[NodeId]) -> Option<String> {
        let (all, outages) = (counted(hosts.len() as u64, "replica"), self.model.nodes.outages());
        let down = hosts.iter().filter(|node| outages.contains_key(node)).count();
        if down > 0 && 2 * down >= hosts.len() {
            return Some(format!("no quorum, {down} of {all} are down"));
        }

        let runs = |node: &&NodeId| !outages.contains_key(node) && !self.impairments.paused.contains(node);
        let votes = |node: &NodeId| hosts.iter().filter(runs).filter(|other| self.are_linked(*node, **other)).count();
        if hosts.is_empty() || hosts.iter().filter(runs).any(|node| 2 * votes(node) > hosts.len()) {
            return None;
        }
        let absent = hosts.iter().filter_map(|node| Some(format!("{node} is {}", self.absence(*node, hosts)?)));
        Some(format!("no quorum of {all}, because {}", Vec::from_iter(absent).join(", ")))
    }

    /// Why the node takes no part in a region with replicas on `hosts`.
    fn absence(&self, node: NodeId, hosts: &[NodeId]) -> Option<&'static str> {
        let reached = hosts.iter().filter(|other| self.are_linked(node, **other)).count();
        if self.model.nodes.outages().contains_key(&node) {
            Some("down")
        } else if self.impairments.paused.contains(&node) {
            Some("paused")
        } else {
            (reached < hosts.len() && 2 * reached <= hosts.len()).then_some("cut off")
        }
    }

    fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        !self.impairments.broken_links.contains(&(one, other))
    }

    fn last_step_of_a_fill(&self, focus: &Focus) -> Option<Moment> {
        let concerned = self.logbook.entries().iter().filter(|entry| focus.concerns(self.model, entry));
        let steps = concerned.filter_map(|entry| {
            let step = match entry.what.event()? {
                Event::BatchAbsorbed { region, feeder, .. } => format!("{region} stored its last batch from {feeder}"),
                Event::RoundStarted { region, round, .. } => format!("{region} began round {round}"),
                Event::LegLive { region, .. } => format!("the fill from {region} went live"),
                Event::IndexBackfilled { region, .. } => format!("{region} stored its last chunk of the index"),
                _ => return None,
            };
            Some((entry.last, step))
        });
        steps.max_by_key(|(at, _)| *at)
    }

    /// A step that a failed procedure has already taken is no progress when the next attempt takes it again.
    fn last_step_of_a_procedure(&self) -> Option<Moment> {
        let (mut taken, mut last) = (BTreeSet::new(), None);
        for entry in self.logbook.entries() {
            let Some(Event::ProcedureStep { kind, step, .. }) = entry.what.event() else { continue };
            if step == "done" {
                taken.clear();
            }
            if taken.insert((kind, step)) {
                last = Some((entry.first, format!("a {kind} procedure last reached a new step, {step}")));
            }
        }
        last
    }

    /// The last entry of a replica in the focus whose region went on without it.
    fn lagging_replica(&self, focus: &Focus) -> Option<Moment> {
        let lagging = focus.replicas.iter().filter_map(|id| {
            let replica = self.model.replicas.get(*id);
            let (at, entry) = replica.advanced.zip(replica.applied)?;
            let lags = at + LATELY < self.model.log.last(replica.region?)?.at;
            lags.then(|| (at, format!("replica {id} applied its last entry, {entry}")))
        });
        lagging.min()
    }

    /// A node that has stopped by itself and is still down.
    fn stopped_node(&self) -> Option<Moment> {
        let stops =
            self.logbook.entries().iter().filter(|entry| matches!(entry.what.event(), Some(Event::NodeStopped { .. })));
        let is_down = |entry: &&Entry| {
            let (nodes, node) = (&self.model.nodes, NodeId(entry.node));
            !nodes.is_drained(node) && nodes.outages().get(&node).is_some_and(|outage| outage.since <= entry.last)
        };
        stops.filter(is_down).map(|entry| (entry.first, format!("{} stopped", NodeId(entry.node)))).min()
    }

    /// When the scenario last finished a step, and so began the one that waits.
    fn last_step(&self) -> Option<Moment> {
        let steps = self.logbook.entries().iter().filter(|entry| matches!(entry.what, What::Note("step", _)));
        steps.map(|entry| entry.last).max().map(|at| (at, "the scenario finished its last step".to_string()))
    }

    fn last_write(&self, focus: &Focus) -> Option<Moment> {
        let regions = if focus.regions.is_empty() {
            self.meta.regions().map(|region| region.id).collect()
        } else {
            Vec::from_iter(focus.regions.clone())
        };
        let writes =
            regions.into_iter().filter_map(|region| Some((self.model.log.writes(region).next_back()?.at, region)));
        writes.max().map(|(at, region)| (at, format!("{region} applied its last write")))
    }
}

/// A line for each trouble, with all that have it: `n1, n2: down`.
fn grouped(troubles: impl Iterator<Item = (impl Display, String)>) -> Vec<String> {
    let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
    troubles.for_each(|(who, trouble)| groups.entry(trouble).or_default().push(who.to_string()));
    groups.into_iter().map(|(trouble, all)| format!("{}: {trouble}", all.join(", "))).collect()
}
