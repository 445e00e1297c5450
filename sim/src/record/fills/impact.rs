//! What a fault does to the leader of a fill's source region.

use engine::options::Options;

use crate::facts::fills::resumes::Impact;
use crate::scenario::fault::model::Fault;
use crate::scenario::fault::properties::{Outage, Properties, Role};
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Regions, Target};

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
