//! Decides what a [pending](crate::run::hub::pending) rule awaits, and notices when that has happened.
//!
//! It only reads the hub and the cluster. It spawns no task and sets no timer, so it changes no schedule.

use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::Event;
use engine::sql::{Statement, WaitFor};
use engine::types::{NodeId, RegionId};

use super::roles::Fitness;
use super::{Injection, Injector};
use crate::facts::Input;
use crate::facts::fills::resumes::Hit;
use crate::facts::fills::{FillId, Subject};
use crate::outcome::injected::Source;
use crate::run::hub::State;
use crate::run::hub::pending::{Awaited, Pending};
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{Outage, Role};
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Target};
use crate::statement::{kind, parse_on_storage};

/// Whether the pending rules must be checked at this input. An event may show that a rule has taken effect, and the
/// decision to hold a page depends on that.
pub(super) fn may_settle_at(input: Input<'_>) -> bool {
    let Input::Event(_, event) = input else { return matches!(input, Input::FillPage(..)) };
    matches!(event, Event::Applied { .. } | Event::BecameLeader { .. } | Event::IndexBackfilled { .. })
}

impl Injector {
    /// Follows an injection that has hit. If a `progress` rule made it, that rule now awaits its consequences.
    pub(super) fn await_consequences(&self, injection: &Injection) {
        let Injection { source: Source::Rule(rule), fault, it, .. } = injection else { return };
        let properties = fault.properties();
        // For a leader transfer, `await_handover` has already recorded the region.
        if matches!(properties.outage, Outage::Handover(..)) {
            return;
        }
        let victims = self.record(|record| record.victims.clone()).unwrap_or_default();
        let victims = Vec::from_iter(victims.into_iter().map(NodeId));

        // Record which of the fill's regions had their leader hit. Use the actual victims, not the fault's written
        // target.
        let state = &mut *self.hub.state();
        let Some(id) = it.region.and_then(|source| state.model.fills.interrupted_by(rule, source)) else { return };
        let is_hit = |state: &State, region| state.leader(region).is_some_and(|leader| victims.contains(&leader));
        let mut regions = state.model.fills.regions(id);
        regions.retain(|region| is_hit(state, *region));
        let mut hit = Hit { nodes: victims.clone(), regions: regions.clone(), is_handover: false };

        // A node that stops cleanly leads nothing by now. It still counts as a hit if it was reading the source.
        let reader = state.model.fills.get(id).interruption(rule).and_then(|fired| fired.attempt.node);
        let has_read = reader.is_some_and(|reader| victims.contains(&reader));
        if matches!(properties.outage, Outage::Interrupted) && has_read && !hit.regions.contains(&id.source) {
            hit.regions.push(id.source);
        }
        state.model.fills.hit(id, rule, hit);

        // Decide what the rule awaits, by the kind of its fault.
        let awaited: Vec<Awaited> = match (properties.role, properties.outage) {
            (Role::Ends(_), _) => vec![Awaited::CatchUp],
            (_, Outage::Down(lasts) | Outage::Unreachable(lasts)) => {
                let named = properties.targets.iter().filter_map(|target| match target {
                    Target::Leader(region) => state.region(region, *it),
                    Target::It => state.region(&Region::It, *it),
                    _ => None,
                });
                regions.extend(named.filter(|region| is_hit(state, *region)));
                let leader =
                    |region| Awaited::Leader { region, term: term_of(state, region), victim: state.leader(region) };

                // If the victim returns soon, wait for it before a later rule pauses or isolates a leader. Otherwise
                // the region could lack a majority during that fault, and would elect no new leader.
                let ends_soon = lasts.is_some_and(|lasts| lasts.duration() < state.rules.pending.bound);
                let needs_spare = ends_soon && state.rules.will_cut_a_leader_off(&state.model);
                let spares = regions.iter().filter(|_| needs_spare).copied().map(Awaited::Spare);

                // A rule with `each` hits one region after the other, so it has one victim at a time.
                let is_repeated = ends_soon && state.rules.has_each(rule);
                let returns = victims.iter().filter(|_| is_repeated).copied().map(Awaited::Return);
                regions.iter().copied().map(leader).chain(spares).chain(returns).collect()
            }
            _ if matches!(fault, Fault::AddNode(_)) => victims.iter().copied().map(Awaited::Join).collect(),
            _ if matches!(fault, Fault::RemoveNode(_)) => {
                let leader = |region| Awaited::Leader { region, term: term_of(state, region), victim: None };
                regions.into_iter().map(leader).collect()
            }
            _ => Vec::new(),
        };
        if let Some(pending) = state.rules.pending.get_mut(rule, it.region) {
            pending.awaited.extend(awaited);
        }
    }

    /// What the injection's rule will await once `nodes` have stopped cleanly. None: it is not pending in a fill.
    ///
    /// Call it before the stop, because a node that has drained leads nothing.
    pub(super) fn consequences_of_stop(
        &self,
        injection: &Injection,
        nodes: &[NodeId],
        restart_after: Option<Period>,
    ) -> Option<Vec<Awaited>> {
        let Injection { source: Source::Rule(rule), it, .. } = injection else { return None };
        let state = &mut *self.hub.state();
        let id = state.rules.pending.get_mut(rule, it.region)?.id;

        let leader = |region| {
            let victim = state.leader(region).filter(|leader| nodes.contains(leader))?;
            Some(Awaited::Leader { region, term: term_of(state, region), victim: Some(victim) })
        };
        let ends_soon = restart_after.is_some_and(|after| after.duration() < state.rules.pending.bound);
        let returns = nodes.iter().filter(|_| ends_soon).copied().map(Awaited::Return);
        Some(state.model.fills.regions(id).into_iter().filter_map(leader).chain(returns).collect())
    }

    /// If the injection's rule is pending, it also awaits the return of the leadership, which is due `after` the transfer.
    pub(super) fn await_hand_back(&self, injection: &Injection, after: Duration) {
        let Injection { source: Source::Rule(rule), it, .. } = injection else { return };
        if let Some(pending) = self.hub.state().rules.pending.get_mut(rule, it.region) {
            pending.awaited.push(Awaited::HandBack);
            pending.prolong(after);
        }
    }

    /// The term in which the region has its latest leader.
    pub(super) fn term_of(&self, region: RegionId) -> u64 {
        term_of(&self.hub.state(), region)
    }

    /// Records that the leader of `term` has accepted the injection's transfer. If the transfer `can_succeed`, the rule
    /// that injected it awaits the next leader.
    pub(super) fn await_handover(&self, injection: &Injection, region: RegionId, term: u64, can_succeed: bool) {
        let Injection { source: Source::Rule(rule), it, .. } = injection else { return };
        {
            let fills = &mut self.hub.state().model.fills;
            if let Some(id) = it.region.and_then(|source| fills.interrupted_by(rule, source)) {
                let regions = Vec::from_iter(fills.regions(id).into_iter().filter(|own| *own == region));
                fills.hit(id, rule, Hit { nodes: Vec::new(), regions, is_handover: true });
            }
        }
        if can_succeed {
            self.rule_awaits(&injection.source, it.region, Awaited::Leader { region, term, victim: None });
        }
    }

    /// If `source` is a rule that is pending in a fill from `region`, it awaits this too.
    pub(super) fn rule_awaits(&self, source: &Source, region: Option<RegionId>, awaited: Awaited) {
        let Source::Rule(rule) = source else { return };
        if let Some(pending) = self.hub.state().rules.pending.get_mut(rule, region) {
            pending.awaited.push(awaited);
        }
    }

    /// Ends a wait that [`Injector::rule_awaits`] began. The rule's own task calls this for effects that no event
    /// shows.
    pub(super) fn rule_has_got(&self, source: &Source, region: Option<RegionId>, awaited: &Awaited) {
        let Source::Rule(rule) = source else { return };
        if let Some(pending) = self.hub.state().rules.pending.get_mut(rule, region) {
            pending.awaited.retain(|other| other != awaited);
        }
        self.settle_rules();
    }

    /// Whether a statement of a rule may return only after the rule's fill from `region` has ended, or a fill that waits
    /// for its turn.
    pub(super) fn may_wait_for_its_fill(&self, source: &Source, region: Option<RegionId>, sql: &str) -> bool {
        let (awaited_name, is_index) = match parse_on_storage(sql) {
            Some(Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Table(name), .. }) => (name, false),
            Some(Statement::WaitFor { what: WaitFor::Index { table, .. }, .. }) => (table, true),
            _ => return kind(sql).is_some_and(|kind| kind.waits_for_fills() || kind.is_check()),
        };
        let (Source::Rule(rule), Some(region)) = (source, region) else { return true };
        let state = self.hub.state();
        let model = &state.model;
        let Some(id) = model.fills.interrupted_by(rule, region) else { return true };

        // A view waits for its feeders. One task backfills all indexes of a region.
        let awaited = Vec::from_iter(model.tables().filter(|known| known.name == awaited_name));
        let is_own = |table: &&TableDef| match id.subject {
            // The readers of a table do not wait for its split.
            Subject::View(leg) if leg.view == region.table() => table.id == leg.view && table.name == awaited_name,
            Subject::View(leg) => table.id == leg.view || table.name == model.fills.get(id).name,
            Subject::Index(_) => is_index && table.id == region.table(),
        };
        let needed = model.with_feeders(awaited);
        let is_needed = |fill: &str| {
            needed.iter().any(|table| table.name == fill || is_index && table.schema.index(fill).is_some())
        };
        needed.is_empty() || needed.iter().any(is_own) || state.has_turn_in(is_needed)
    }

    /// Ends the wait of each rule that has taken effect. In the calm it ends the waits of all rules.
    pub(in crate::run) fn settle_rules(&self) {
        if !self.hub.has_open_rules() {
            return;
        }

        let all: Vec<Pending> = self.hub.state().rules.pending.all().to_vec();
        let is_calm = self.shared().calm;
        for Pending { id, rule, mut awaited, .. } in all {
            awaited.retain(|awaited| !is_calm && !self.has_happened(id, awaited));
            if let Some(pending) = self.hub.state().rules.pending.get_mut(&rule, Some(id.source)) {
                pending.awaited = awaited;
            }
        }
        self.hub.settle_rules();
    }

    fn has_happened(&self, id: FillId, awaited: &Awaited) -> bool {
        match awaited {
            Awaited::Injection | Awaited::Kill(_) | Awaited::Steps | Awaited::Removal | Awaited::HandBack => false,
            Awaited::Leader { region, term, victim } => self.has_leader_again(id, *region, *term, *victim),
            Awaited::CatchUp => {
                let regions = self.hub.state().model.fills.regions(id);
                !regions.into_iter().any(|region| self.has_lagging_replica(region))
            }
            Awaited::Spare(region) => {
                let (present, all) = self.present_replicas(*region);
                present == all || 2 * present > all + 2
            }
            Awaited::Return(node) => {
                let regions = self.hub.state().regions_on(*node);
                let is_dead = self.hub.state().model.nodes.is_halted(*node);
                !is_dead && regions.into_iter().all(|region| self.has_caught_up(region, *node))
            }
            Awaited::Join(node) => !self.cluster.is_joining(*node),
            Awaited::Write(workload) => {
                let state = self.hub.state();
                state.journal.has_had_effect(&state.model, id, workload)
            }
        }
    }

    /// Whether the outage or the handover of the region's leader is over, or cannot end by itself.
    fn has_leader_again(&self, id: FillId, region: RegionId, term: u64, victim: Option<NodeId>) -> bool {
        let mut needed = self.hub.state().model.fills.regions(id);
        needed.push(region);
        if !needed.into_iter().all(|region| self.has_majority(region)) {
            return true;
        }

        // A new leader of the source counts only when it has fenced the old one, whose page stays held until then.
        if self.term_of(region) > term {
            let model = &self.hub.state().model;
            return region != id.source || model.fills.is_led(id, &model.leaders);
        }
        victim.is_some_and(|victim| self.takes_part(region, victim))
    }

    fn has_majority(&self, region: RegionId) -> bool {
        let (present, all) = self.present_replicas(region);
        2 * present > all
    }

    /// The number of the region's replicas that take part, and the number of all.
    fn present_replicas(&self, region: RegionId) -> (usize, usize) {
        let replicas = self.hub.state().replicas_of(region);
        (replicas.iter().filter(|(node, _)| self.takes_part(region, *node)).count(), replicas.len())
    }

    fn takes_part(&self, region: RegionId, node: NodeId) -> bool {
        let is_dead = self.hub.state().model.nodes.is_halted(node);
        !is_dead && self.fitness(region, node).takes_part()
    }

    fn has_caught_up(&self, region: RegionId, node: NodeId) -> bool {
        self.fitness(region, node) == Fitness::Fit && self.applied_term(region, node) >= Some(self.term_of(region))
    }

    /// Whether a replica that hears the region's leader has not caught up with it.
    fn has_lagging_replica(&self, region: RegionId) -> bool {
        let term = self.term_of(region);
        let replicas = self.hub.state().replicas_of(region);
        let lags = |node: NodeId| match self.fitness(region, node) {
            Fitness::Fit => self.applied_term(region, node) < Some(term),
            fitness => fitness.takes_part(),
        };
        self.has_majority(region) && replicas.into_iter().any(|(node, _)| lags(node))
    }
}

fn term_of(state: &State, region: RegionId) -> u64 {
    state.model.leaders.of(region).map_or(0, |leader| leader.election.term)
}
