//! The faults of storms, drawn by seed: whom each hits, when, how hard and for how long.

use super::PlannedFault;
use crate::draw::Draws;
use crate::scenario::Storm;
use crate::scenario::fault::Profile;
use crate::scenario::fault::storm::{FaultDraw, StormKind};
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Target};

/// A storm is a row of slots of equal length per kind, one fault somewhere in each: so none of them moves another.
pub(super) fn faults(storm: &Storm, nodes: u32, profile: Profile, draws: &Draws) -> Vec<PlannedFault> {
    let mut everyone: Vec<Target> = (1..=nodes).map(Target::Node).collect();
    everyone.push(Target::Leader(Region::Meta));
    let targets = if storm.targets.is_empty() { &everyone } else { &storm.targets };
    let length = storm.until.ms - storm.from.ms;
    let mut faults = Vec::new();
    for kind in &storm.kinds {
        // What a wiped disk held is never whole again: once is enough.
        let every = if *kind == StormKind::Wipe { length } else { storm.every.ms };
        for slot in 0..length.div_ceil(every) {
            let name = format!("{}/{kind}/{}", storm.name, slot + 1);
            let width = every.min(length - slot * every);
            let at = storm.from.ms + slot * every + draws.range(format_args!("{name}/at"), 0..width);
            let Some(target) = draws.pick(format_args!("{name}/target"), targets).cloned() else { continue };
            let drawn = FaultDraw { name: &name, target, nodes, profile, draws };
            let Some(fault) = drawn.fault(*kind) else { continue };
            let writes_pending = fault.is_a_death() && draws.chance(format_args!("{name}/writes pending"), 0.5);
            let repairable = kind.is_damage() && profile != Profile::Unbounded;
            let after_rule = storm.after_rule.clone();
            faults.push(PlannedFault { name, after_rule, at: Period::ms(at), writes_pending, repairable, fault });
        }
    }
    faults
}
