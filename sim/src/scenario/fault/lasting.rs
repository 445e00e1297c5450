//! Draws a fault that lasts, for endings, generated scenarios and hunts. This is pure: the caller passes the draws.

use engine::options::Options;
use engine::types::NodeId;

use super::{Cutoff, Death, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, SlowLink, Stay};
use crate::scenario::build::{self, millis};
use crate::scenario::target::Target;

pub(crate) struct Sickness {
    /// The name in the run's features.
    pub name: &'static str,
    /// None: an operator closes the node's replicas of one table.
    pub fault: Option<Fault>,
    /// The node cannot store an entry, so the engine can know that it must not rely on it.
    pub is_grave: bool,
}

/// `draw(n)` is a number below `n`. `well` are other nodes, at least one.
pub(crate) fn draw(node: NodeId, well: &[NodeId], options: &Options, draw: &dyn Fn(usize) -> usize) -> Sickness {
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

    let (name, is_grave, fault) = match draw(24) {
        0 | 16 | 17 => ("power loss", true, Fault::PowerLoss(death)),
        1 => ("crash", true, Fault::Crash(death)),
        2 => ("pause", true, Fault::Pause(Stay { target: target(), lasts: None })),
        3 => ("isolation", true, Fault::Isolate(Cutoff { target: target(), direction, lasts: None })),
        4 | 5 => {
            let first = draw(well.len());
            let cut = well.iter().cycle().skip(first).take(1 + draw(well.len().max(2) - 1));
            let to = cut.map(|node| Target::Node(node.0 as u32)).collect();
            ("cut links", false, Fault::Partition { from: vec![target()], to, direction, lasts: None })
        }
        6 | 7 => ("slow links", false, Fault::Link(SlowLink { latency: millis(delay_ms / 2), ..link })),
        8 => ("lossy links", false, Fault::Link(SlowLink { loss_percent: [10, 40, 70][draw(3)], direction, ..link })),
        9 | 10 | 21 | 22 => ("hung disk", true, Fault::Disk(disk(FileClass::Any, DiskOp::Any, DiskEffect::Stall))),
        18 => ("hung reads", false, Fault::Disk(disk(FileClass::Sst, DiskOp::Read, DiskEffect::Stall))),
        19 => ("lossy links", false, Fault::Link(SlowLink { loss_percent: 10, ..link })),
        20 => {
            let slow = disk(FileClass::Any, DiskOp::Fsync, DiskEffect::Slow);
            ("slow fsyncs", false, Fault::Disk(DiskFault { delay: millis(delay_ms / 4), ..slow }))
        }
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

/// As [`draw`], for one of the first `nodes` nodes. It destroys no data, and fails no call of a disk.
pub(crate) fn draw_outage(
    nodes: u64,
    options: &Options,
    draw: &dyn Fn(usize) -> usize,
) -> Option<(&'static str, Fault)> {
    let node = NodeId(1 + draw(nodes as usize) as u64);
    let others = Vec::from_iter((1..=nodes).map(NodeId).filter(|other| *other != node));
    if others.is_empty() {
        return None;
    }
    let is_outage = |fault: &Fault| match fault {
        Fault::Disk(disk) => matches!(disk.effect, DiskEffect::Slow | DiskEffect::Stall),
        _ => true,
    };
    let mut drawn = (0..20).map(|_| self::draw(node, &others, options, draw));
    drawn.find_map(|sickness| Some((sickness.name, sickness.fault.filter(is_outage)?)))
}
