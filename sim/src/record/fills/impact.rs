//! What a fault does to the leaders of a fill's regions.

use engine::options::Options;

use crate::facts::fills::resumes::Impact;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{Outage, Properties, Role};
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Regions, Target};
use crate::statement::{Kind, kind};

/// What `fault` does to the leader of `source`.
pub(super) fn impact(fault: &Fault, source: &Region, options: &Options) -> Impact {
    // Long enough for a split vote and a second election.
    let is_long = |time: Option<Period>| time.is_none_or(|time| time.ms >= 3 * options.election_max_ms);
    let Properties { outage, targets, .. } = fault.properties();
    let leads = targets.iter().any(|target| is_leader_of(target, source));
    let of_table = |target: &&Target| matches!((target, source), (Target::EveryLeader(a), Region::Of(b, _)) if a == b);
    match outage {
        Outage::Down(time) | Outage::Unreachable(time) if leads && is_long(time) => Impact::Moves,
        Outage::Down(_) | Outage::Interrupted if leads || targets.contains(&&Target::EveryNode) => Impact::Ends,
        Outage::Down(_) if targets.iter().any(of_table) => Impact::Ends,
        Outage::Handover(Regions::One(region), None) if is_source(region, source) => Impact::Moves,
        Outage::Handover(Regions::One(region), Some(_)) if is_source(region, source) => Impact::Ends,
        Outage::Uncertain | Outage::Down(_) | Outage::Interrupted | Outage::Unreachable(_) | Outage::Handover(..) => {
            Impact::Uncertain
        }
    }
}

/// Whether `fault` ends the work of the leader of `destination`, a region of a view, under every schedule.
pub(super) fn hits_view(fault: &Fault, destination: &Region, options: &Options) -> bool {
    let Properties { outage, targets, .. } = fault.properties();
    let of_table = |table: &String| matches!(destination, Region::Of(own, _) if own == table);
    let leads = targets.iter().any(|target| match target {
        Target::Leader(region) => region == destination,
        Target::EveryLeader(table) => of_table(table),
        _ => false,
    });
    match outage {
        Outage::Down(_) | Outage::Interrupted => leads,
        Outage::Unreachable(time) => leads && outlasts_an_election(time, options),
        Outage::Handover(Regions::One(region), _) => region == destination,
        Outage::Handover(Regions::OfTable(table), _) => of_table(table),
        Outage::Uncertain | Outage::Handover(..) => false,
    }
}

/// Whether the fill has to resume after `fault`, although the snapshot cannot say who leads `source` then.
pub(super) fn stalls_source(fault: &Fault, source: &Region, options: &Options) -> bool {
    let Properties { outage, targets, .. } = fault.properties();
    let of_table = |table: &String| matches!(source, Region::Of(own, _) if own == table);
    match outage {
        Outage::Unreachable(time) => {
            targets.iter().any(|target| is_leader_of(target, source)) && outlasts_an_election(time, options)
        }
        Outage::Handover(Regions::OfTable(table), _) => of_table(table),
        _ => false,
    }
}

/// Every follower has timed out by then.
pub(super) fn outlasts_an_election(time: Option<Period>, options: &Options) -> bool {
    time.is_none_or(|time| time.ms > options.election_max_ms)
}

/// Whether a rule that watches `source` means its leader by `target`.
pub(super) fn is_leader_of(target: &Target, source: &Region) -> bool {
    matches!(target, Target::It) || matches!(target, Target::Leader(region) if is_source(region, source))
}

/// Whether a rule that watches `source` means it by `region`.
pub(super) fn is_source(region: &Region, source: &Region) -> bool {
    *region == Region::It || region == source
}

/// Whether it can disturb a fill. A statement, a setting and the end of a partition cannot.
pub(super) fn disrupts(fault: &Fault) -> bool {
    let properties = fault.properties();
    properties.role == Role::Disruption || properties.kills.is_some() || matches!(fault, Fault::RemoveNode(_))
}

/// Whether the statement can take a region from its leader.
pub(super) fn may_move_a_leader(sql: &str) -> bool {
    use Kind::*;
    matches!(kind(sql), Some(AdminTransfer | AdminMove | AdminClose | AdminReshape))
}
