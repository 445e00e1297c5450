//! The faults that can last, for one node of a sick minority. This is pure: the caller passes the draws.

use std::time::Duration;

use engine::options::Options;
use engine::types::NodeId;

use crate::plan::FullPlan;
use crate::scenario::FullStep;
use crate::scenario::build::{self, millis};
use crate::scenario::fault::properties::{End, Outage};
use crate::scenario::fault::{
    Cutoff, Death, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, SlowLink, Stay,
};
use crate::scenario::steps::{all_steps, fault_of};
use crate::scenario::target::Target;

pub(super) struct Sickness {
    /// The name in the run's features.
    pub name: &'static str,
    /// None: an operator closes the node's replicas of one table.
    pub fault: Option<Fault>,
    /// The node cannot store an entry, so the engine can know that it must not rely on it.
    pub is_grave: bool,
}

/// `draw(n)` is a number below `n`. `well` are the nodes outside of the minority.
pub(super) fn draw(node: NodeId, well: &[NodeId], options: &Options, draw: &dyn Fn(usize) -> usize) -> Sickness {
    let target = || Target::Node(node.0 as u32);
    let direction = [Direction::Both, Direction::Both, Direction::In, Direction::Out][draw(4)];
    let death = Death { target: target(), restart_after: None };
    let link = build::link(target(), Direction::Both, None);
    let disk = |files, op, effect| DiskFault { times: None, ..build::disk(target(), files, op, effect) };
    let files = FileClass::ALL[draw(FileClass::ALL.len())];
    let op = [DiskOp::Any, DiskOp::Read, DiskOp::Write, DiskOp::Fsync][draw(4)];
    // Just below or just above a timer.
    let timers = [options.heartbeat_ms, options.election_min_ms, options.election_max_ms, options.rpc_timeout_ms];
    let delay_ms = timers[draw(timers.len())] * [9, 11][draw(2)] / 10;

    let (name, is_grave, fault) = match draw(17) {
        0 => ("power loss", true, Fault::PowerLoss(death)),
        1 => ("crash", true, Fault::Crash(death)),
        2 => ("pause", true, Fault::Pause(Stay { target: target(), lasts: None })),
        3 => ("isolation", true, Fault::Isolate(Cutoff { target: target(), direction, lasts: None })),
        4 | 5 => {
            let first = draw(well.len());
            let cut = well.iter().cycle().skip(first).take(1 + draw(well.len() - 1));
            let to = cut.map(|node| Target::Node(node.0 as u32)).collect();
            ("cut links", false, Fault::Partition { from: vec![target()], to, direction, lasts: None })
        }
        6 | 7 => ("slow links", false, Fault::Link(SlowLink { latency: millis(delay_ms / 2), ..link })),
        8 => ("lossy links", false, Fault::Link(SlowLink { loss_percent: [10, 40, 70][draw(3)], direction, ..link })),
        9 | 10 => ("hung disk", true, Fault::Disk(disk(FileClass::Any, DiskOp::Any, DiskEffect::Stall))),
        11 => ("hung calls", false, Fault::Disk(disk(files, op, DiskEffect::Stall))),
        12 => (
            "slow disk",
            false,
            Fault::Disk(DiskFault { delay: millis(delay_ms), ..disk(files, op, DiskEffect::Slow) }),
        ),
        13 => {
            ("failing disk", false, Fault::Disk(disk(files, [DiskOp::Write, DiskOp::Fsync][draw(2)], DiskEffect::Eio)))
        }
        14 => ("full disk", false, Fault::Disk(disk(FileClass::Any, DiskOp::Write, DiskEffect::Full))),
        15 => (
            "bad sector",
            false,
            Fault::Disk(DiskFault { times: Some(1), ..disk(FileClass::Sst, DiskOp::Read, DiskEffect::BadSector) }),
        ),
        _ => return Sickness { name: "closed replicas", fault: None, is_grave: false },
    };
    Sickness { name, fault: Some(fault), is_grave }
}

/// Whether the plan's own faults may keep a disk or a link unusable for `bound`, while the step `running` has not ended.
///
/// A distant node or a mildly slow disk is usable. The caller knows which nodes are down or paused.
pub(super) fn has_lasting_fault(plan: &FullPlan, running: Option<&FullStep>, bound: Duration) -> bool {
    let mut faults: Vec<&Fault> = Vec::new();
    for fault in all_steps(&plan.steps).into_iter().take_while(|step| Some(*step) != running).filter_map(fault_of) {
        if *fault == Fault::Heal {
            faults.retain(|earlier| !matches!(earlier.properties().awaits, Some(End::Heal)));
        }
        faults.push(fault);
    }
    faults.extend(plan.rules.iter().map(|rule| &rule.fault));

    let mild_ms = plan.cluster.options.election_min_ms.min(plan.cluster.options.rpc_timeout_ms) / 4;
    let lasts = |fault: &Fault| match (fault, fault.properties()) {
        (Fault::Link(SlowLink { latency: Some(delay), bytes_per_second: None, loss_percent: 0, .. }), _)
        | (Fault::Disk(DiskFault { delay: Some(delay), .. }), _)
            if delay.ms <= mild_ms =>
        {
            false
        }
        (_, properties) => match properties.outage {
            Outage::Unreachable(Some(time)) => 2 * time.duration() > bound,
            _ => matches!(properties.awaits, Some(End::Heal | End::Calm)),
        },
    };
    !plan.faults.is_empty() || faults.into_iter().any(lasts)
}
