//! Whether a plan decides that a fill goes on or resumes after a fault that the source's leader may survive.
//!
//! One run cannot know the other seeds. So a snapshot gives a run's verb only where the plan leaves the seed no choice.

use std::collections::BTreeSet;

use engine::types::{NodeId, RegionId};

use super::impact::{disrupts, is_leader_of, is_source, may_move_a_leader, outlasts_an_election};
use super::named;
use super::record::{Fired, Record};
use crate::plan::Plan;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::Outage;
use crate::scenario::steps::{all_steps, fault_of};
use crate::scenario::target::Target;
use crate::scenario::{Action, Rule, first_leader};

/// Whether the rule's fault ends the work of a leader of the fill at every seed, or at none. It must be the only fault.
pub(super) fn has_known_victim(record: &Record<'_>, fired: &Fired<'_>) -> bool {
    let Record { model, plan, id, fill } = *record;
    let Some(fault) = fired.rule.timed_faults().into_iter().find(disrupts) else { return false };
    let regions = BTreeSet::from_iter(fill.course.destinations.iter().copied().chain([id.source]));
    if !keeps_its_leaders(plan) || !regions.iter().all(|region| outlives_one_node(record, *region)) {
        return false;
    }

    let leader =
        |region: &RegionId| first_leader(&plan.cluster.first_leaders, *region, &model.table(region.table())?.name);
    let leaders: Option<BTreeSet<NodeId>> = regions.iter().map(leader).collect();
    let properties = fault.properties();
    let hits_a_leader = match (properties.targets.as_slice(), leaders) {
        ([Target::Node(node)], Some(leaders)) => leaders.contains(&NodeId(u64::from(*node))),
        ([Target::Follower(of) | Target::RandomFollower(of)], leaders)
            if is_source(of, &named(model, id.source))
                && (regions.len() == 1 || leaders.as_ref().is_some_and(|leaders| leaders.len() == 1)) =>
        {
            false
        }
        _ => return false,
    };
    match properties.outage {
        Outage::Down(_) => true,
        Outage::Unreachable(time) => !hits_a_leader || outlasts_an_election(time, &model.fills.options),
        Outage::Uncertain | Outage::Interrupted | Outage::Handover(..) => false,
    }
}

/// Whether all that the rule does to the cluster is to start a node again that an earlier rule has killed.
pub(super) fn only_revives_a_node(record: &Record<'_>, fired: &Fired<'_>) -> bool {
    let faults = Vec::from_iter(fired.rule.faults().filter(|fault| disrupts(fault)));
    let [Fault::Restart(target)] = faults.as_slice() else { return false };
    let earlier = Vec::from_iter(record.fired().into_iter().filter(|other| other.at.time < fired.at.time));
    let earlier = Vec::from_iter(earlier.iter().flat_map(|other| other.rule.faults()).filter(|fault| disrupts(fault)));
    let [kill] = earlier.as_slice() else { return false };

    let kill = kill.properties();
    let is_its_victim = match (kill.targets.as_slice(), target) {
        ([victim], Target::OldLeader) => is_leader_of(victim, &named(record.model, record.id.source)),
        ([victim], Target::Node(_)) => *victim == target,
        _ => false,
    };
    // With a delay or a race, the fill may still wait for an election.
    let is_in_order = record.plan.rules.iter().all(|rule| rule.is_exact() || !rule.faults().any(disrupts));
    let has_other_faults =
        !record.plan.faults.is_empty() || all_steps(&record.plan.steps).into_iter().filter_map(fault_of).any(disrupts);
    matches!(kill.outage, Outage::Down(None)) && is_its_victim && is_in_order && !has_other_faults
}

/// Whether only a fault can take a region from its first leader during a short fill.
fn keeps_its_leaders(plan: &Plan) -> bool {
    let of_steps = all_steps(&plan.steps).into_iter().filter_map(|step| match &step.action {
        Action::Sql(statement) => Some(statement.sql.clone()),
        _ => None,
    });
    let mut statements = of_steps.chain(plan.rules.iter().flat_map(Rule::statements));
    let cluster = &plan.cluster;
    let balances_rarely = cluster.options.balance_interval_ms == 0
        || cluster.options.balance_interval_ms >= engine::options::Options::default().balance_interval_ms;
    cluster.environment.is_usual()
        && cluster.disks.are_usual()
        && cluster.store.is_none()
        && balances_rarely
        && !statements.any(|sql| may_move_a_leader(&sql))
}

fn outlives_one_node(record: &Record<'_>, region: RegionId) -> bool {
    let regions = record.model.table(region.table()).map(|table| table.regions.as_slice()).unwrap_or_default();
    regions.iter().any(|own| own.id == region && own.replicas.len() >= 3)
}
