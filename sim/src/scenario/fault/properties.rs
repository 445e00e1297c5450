//! What each fault destroys, kills and waits for. Tools ask here and keep no lists of faults.
//!
//! The matches are exhaustive, so a new fault or disk effect does not compile until it has its properties.

use super::model::{Fault, StormKind};
use super::{Death, Direction, DiskEffect, DiskFault, DiskOp};
use crate::scenario::period::Period;
use crate::scenario::target::{Regions, Target};

#[derive(Default)]
pub(crate) struct Properties<'a> {
    pub verb: &'static str,
    /// The words before its target in a fill snapshot. Without them, the snapshot has the fault's usual wording.
    pub noun: Option<&'static str>,
    pub targets: Vec<&'a Target>,
    pub role: Role,
    pub destroys: Loss,
    /// It makes intact data unreadable. The cluster then needs other replicas, but a further fault loses nothing.
    pub fails_reads: bool,
    pub kills: Option<Kill>,
    pub outage: Outage<'a>,
    /// It may block statements until this end. None: it ends by itself, or blocks nothing.
    pub awaits: Option<End>,
}

/// Not every [`Fault`] disturbs the cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Disruption,
    Ends(End),
    Setting,
    Statement,
}

/// What a fault can destroy on a node.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Loss {
    #[default]
    Nothing,
    Unsynced,
    Durable,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kill {
    Process,
    Power,
}

/// What ends a fault: a verb, or only the calm after the last step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Restart,
    Resume,
    Heal,
    Calm,
}

/// What happens to a leader that the fault hits, under every schedule. An outage without a period has no timer.
#[derive(Clone, Copy, Default)]
pub(crate) enum Outage<'a> {
    #[default]
    Uncertain,
    Down(Option<Period>),
    /// Its process ends. Nothing is promised about the next leader.
    Interrupted,
    Unreachable(Option<Period>),
    /// It hands over one of these regions, and asks for it back after the period.
    Handover(&'a Regions, Option<Period>),
}

impl Fault {
    pub(crate) fn properties(&self) -> Properties<'_> {
        use End::{Calm, Heal, Restart, Resume};
        use Outage::{Handover, Interrupted, Uncertain, Unreachable};
        match self {
            Fault::PowerLoss(death) => dies("power_loss", "power loss of", death, Kill::Power, Loss::Unsynced),
            Fault::Crash(death) => dies("crash", "crash of", death, Kill::Process, Loss::Nothing),
            Fault::Wipe(death) => erases("wipe", "loss of the disk of", death),
            Fault::WipeReplica(death) => {
                Properties { outage: Interrupted, ..erases("wipe_replica", "loss of the replica's files on", death) }
            }
            Fault::WipeLog(death) => {
                Properties { outage: Interrupted, ..erases("wipe_log", "loss of the log of", death) }
            }
            Fault::LoseLogEnd(death) => erases("lose_log_end", "loss of the end of the log of", death),
            Fault::Restart(target) => {
                Properties { role: Role::Ends(Restart), kills: Some(Kill::Process), ..hits("restart", [target]) }
                    .causing("restart of", Interrupted)
            }
            Fault::CrashLoop { target, .. } => {
                Properties { kills: Some(Kill::Process), ..hits("crash_loop", [target]) }
            }
            Fault::Pause(stay) => {
                hits("pause", [&stay.target]).causing("pause of", Unreachable(stay.lasts)).until(stay.lasts, Resume)
            }
            Fault::Resume(target) => Properties { role: Role::Ends(Resume), ..hits("resume", [target]) },
            Fault::Slow { target, .. } => hits("slow", [target]),
            Fault::TransferLeader { region, to, back_after } => {
                Properties { outage: Handover(region, *back_after), ..hits("transfer_leader", to) }
            }

            Fault::Isolate(cutoff) => {
                let outage = if cutoff.direction == Direction::Both { Unreachable(cutoff.lasts) } else { Uncertain };
                hits("isolate", [&cutoff.target]).causing("isolation of", outage).until(cutoff.lasts, Heal)
            }
            Fault::Starve(stay) => hits("starve", [&stay.target]).until(stay.lasts, Heal),
            Fault::Partition { from, to, lasts, .. } => hits("partition", from.iter().chain(to)).until(*lasts, Heal),
            Fault::Link(link) => hits("link", [&link.node].into_iter().chain(&link.to)).until(link.lasts, Heal),
            Fault::Clog { target, to, lasts, .. } => hits("clog", [target].into_iter().chain(to)).until(*lasts, Heal),
            Fault::Reset { target, to } => hits("reset", [target].into_iter().chain(to)),
            Fault::HalfOpen { target, to } => hits("half_open", [target].into_iter().chain(to)),
            Fault::Heal => Properties { role: Role::Ends(Heal), ..hits("heal", []) },
            Fault::Cut { from, to, .. } => hits("cut", from.iter().chain(to)),
            Fault::Messages(_) => hits("messages", []),

            Fault::Disk(disk) => disk.properties(),
            Fault::Hold(hold) => hits("hold", &hold.node),
            Fault::Clock { node, .. } => hits("clock", [node]),
            // An effect on single brokers is an outage. The other effects happen once.
            Fault::Broker(fault) if fault.effect.keys().contains(&"number") => {
                hits("broker", []).until(fault.lasts, Calm)
            }
            Fault::Broker(_) => hits("broker", []),
            Fault::AddNode(target) => Properties { role: Role::Statement, ..hits("add_node", [target]) },
            Fault::RemoveNode(target) => {
                Properties { role: Role::Statement, ..hits("remove_node", [target]) }.causing("removal of", Uncertain)
            }
            Fault::Option(_) => Properties { role: Role::Setting, ..hits("option", []) },
            Fault::Sql(_) => Properties { role: Role::Statement, ..hits("sql", []) },
        }
    }
}

/// A fault that destroys nothing, kills no node and needs no end.
fn hits<'a>(verb: &'static str, targets: impl IntoIterator<Item = &'a Target>) -> Properties<'a> {
    Properties { verb, targets: targets.into_iter().collect(), ..Properties::default() }
}

fn dies<'a>(verb: &'static str, noun: &'static str, death: &'a Death, kill: Kill, destroys: Loss) -> Properties<'a> {
    let down = hits(verb, [&death.target]).causing(noun, Outage::Down(death.restart_after));
    Properties { kills: Some(kill), destroys, ..down.until(death.restart_after, End::Restart) }
}

fn erases<'a>(verb: &'static str, noun: &'static str, death: &'a Death) -> Properties<'a> {
    dies(verb, noun, death, Kill::Power, Loss::Durable)
}

impl<'a> Properties<'a> {
    /// Whether the cluster survives it only with its other replicas.
    pub(crate) fn needs_replicas(&self) -> bool {
        self.destroys == Loss::Durable || self.fails_reads
    }

    pub(crate) fn cuts_power(&self) -> bool {
        self.kills == Some(Kill::Power)
    }

    fn until(self, timer: Option<Period>, end: End) -> Self {
        Properties { awaits: timer.is_none().then_some(end), ..self }
    }

    fn causing(self, noun: &'static str, outage: Outage<'a>) -> Self {
        Properties { noun: Some(noun), outage, ..self }
    }
}

impl DiskFault {
    pub(crate) fn properties(&self) -> Properties<'_> {
        let (destroys, kills, _) = self.effect.properties();
        let fails_reads = self.effect == DiskEffect::Eio && matches!(self.op, DiskOp::Read | DiskOp::Any);
        let awaits = (self.lasts.is_none() && self.times.is_none() && kills.is_none()).then_some(End::Calm);
        Properties { destroys, kills, fails_reads, awaits, ..hits("disk", [&self.node]) }
    }
}

impl DiskEffect {
    /// Whether it kills the node.
    pub fn is_deadly(&self) -> bool {
        self.properties().1.is_some()
    }

    /// The only operation that it applies to, if there is one.
    pub fn only_with(&self) -> Option<DiskOp> {
        self.properties().2
    }

    fn properties(self) -> (Loss, Option<Kill>, Option<DiskOp>) {
        match self {
            DiskEffect::Slow | DiskEffect::Stall => (Loss::Nothing, None, None),
            DiskEffect::Eio | DiskEffect::Full => (Loss::Unsynced, None, None),
            DiskEffect::Rot | DiskEffect::BadSector => (Loss::Durable, None, Some(DiskOp::Read)),
            DiskEffect::Misdirect => (Loss::Durable, None, Some(DiskOp::Write)),
            DiskEffect::Lie => (Loss::Durable, None, Some(DiskOp::Fsync)),
            DiskEffect::PowerLossBefore | DiskEffect::PowerLossAfter => (Loss::Unsynced, Some(Kill::Power), None),
            DiskEffect::CrashBefore | DiskEffect::CrashAfter => (Loss::Nothing, Some(Kill::Process), None),
        }
    }
}

impl StormKind {
    /// With fewer nodes it would have no effect, or one that cannot be repaired.
    pub fn least_nodes(self) -> u32 {
        self.limits().0
    }

    /// Whether it destroys durable data for good. A storm then goes only as far as its profile allows.
    pub fn is_damage(self) -> bool {
        self.limits().1
    }

    fn limits(self) -> (u32, bool) {
        use StormKind::*;
        match self {
            Wipe | WipeReplica | WipeLog => (3, true),
            Rot | MisdirectedWrite => (2, true),
            Partition | TransferLeader | TransferAndBack | Starve => (2, false),
            // A storm's bad sector becomes readable again, and its disks lie only under a profile of their own.
            BadSector | LyingDisk => (1, false),
            PowerLoss | Crash | CrashLoop | Pause | SlowNode | Clock | FrozenClock => (1, false),
            Isolate | SlowLink | LossyLink | Clog | Reset | HalfOpen | Cut | LateRequests => (1, false),
            SlowDisk | FailingDisk | FullDisk | StalledDisk | DyingDisk => (1, false),
        }
    }
}
