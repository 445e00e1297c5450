//! The terms for what a fault meets, destroys, kills and waits for. Tools ask here and keep no lists of faults.
//!
//! The matches are exhaustive, so a new fault or disk effect does not compile until it has its properties.

use super::{Death, DiskEffect, DiskFault, DiskOp};
use crate::scenario::period::Period;
use crate::scenario::target::{Regions, Target};

#[derive(Default)]
pub(crate) struct Properties<'a> {
    pub verb: &'static str,
    /// The words before its target in a fill snapshot. Without them, the snapshot has the fault's usual wording.
    pub noun: Option<&'static str>,
    pub targets: Vec<&'a Target>,
    pub meets: Meets,
    pub role: Role,
    pub destroys: Loss,
    /// It makes intact data unreadable. The cluster then needs other replicas, but a further fault loses nothing.
    pub fails_reads: bool,
    /// A correct engine may answer any statement that adds data with an error.
    pub refuses_statements: bool,
    pub kills: Option<Kill>,
    pub outage: Outage<'a>,
    /// It may block statements until this end. None: it ends by itself, or blocks nothing.
    pub awaits: Option<End>,
    /// What can end it before its timer does.
    pub ended_by: Option<End>,
    /// It slows a node down, and has no timer.
    pub slows_for_good: bool,
    /// As a step, it leaves a fill snapshot exact. Reviewed snapshots depend on this.
    pub keeps_fills_exact: bool,
}

/// The work that a fault has to meet. Until then it has tested nothing, and does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Meets {
    /// It only ends other faults.
    #[default]
    Nothing,
    Process,
    Task,
    Start,
    ClockRead,
    Leader,
    Answer,
    Traffic,
    Connection,
    Message,
    Activity,
    StoredData,
    DiskCall,
    DiskWrite,
    FileRead,
    Row,
    BrokerRequest,
    SinkBatch,
}

/// Where such work happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A process or its links. Only these faults work on real processes too.
    Node,
    /// A simulated disk or CPU.
    Machine,
    Kafka,
}

impl Meets {
    /// The words for a report.
    pub(crate) fn words(self) -> &'static str {
        self.row().0
    }

    /// Whether a fault can only delay such work. It then explains no repeated message of a sink.
    pub(crate) fn is_only_delayed(self) -> bool {
        self == Meets::Row
    }

    pub(crate) fn part(self) -> Part {
        self.row().1
    }

    fn row(self) -> (&'static str, Part) {
        match self {
            Meets::Nothing => ("nothing", Part::Node),
            Meets::Process => ("a running node", Part::Node),
            Meets::Task => ("a message or a timer of the node", Part::Node),
            Meets::Start => ("a start of a node with other options", Part::Node),
            Meets::ClockRead => ("a read of the wrong clock", Part::Node),
            Meets::Leader => ("a leader that hands over", Part::Node),
            Meets::Answer => ("a cluster that accepts it", Part::Node),
            Meets::Traffic => ("traffic on its links", Part::Node),
            Meets::Connection => ("an open connection", Part::Node),
            Meets::Message => ("a matching message", Part::Node),
            Meets::Activity => ("its activity", Part::Machine),
            Meets::StoredData => ("a node with that data", Part::Machine),
            Meets::DiskCall => ("a matching disk operation", Part::Machine),
            Meets::DiskWrite => ("a write to the disk", Part::Machine),
            Meets::FileRead => ("a read of the damaged file", Part::Machine),
            Meets::Row => ("a row that it slows down", Part::Machine),
            Meets::BrokerRequest => ("a request of a source or a sink that it affects", Part::Kafka),
            Meets::SinkBatch => ("a batch of a sink that it affects", Part::Kafka),
        }
    }
}

/// Not every fault disturbs the cluster.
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

/// A fault that destroys nothing, kills no node and needs no end.
pub(super) fn hits<'a>(
    verb: &'static str,
    meets: Meets,
    targets: impl IntoIterator<Item = &'a Target>,
) -> Properties<'a> {
    Properties { verb, meets, targets: targets.into_iter().collect(), ..Properties::default() }
}

pub(super) fn dies<'a>(
    verb: &'static str,
    noun: &'static str,
    death: &'a Death,
    kill: Kill,
    destroys: Loss,
) -> Properties<'a> {
    let down = hits(verb, Meets::Process, [&death.target]).causing(noun, Outage::Down(death.restart_after));
    Properties { kills: Some(kill), destroys, ..down.until(death.restart_after, End::Restart) }
}

/// The properties of a clean stop. Unlike a crash, it cannot kill at the triggering event, because the node drains
/// first.
pub(super) fn stops<'a>(verb: &'static str, noun: &'static str, death: &'a Death) -> Properties<'a> {
    let ends = hits(verb, Meets::Process, [&death.target]).causing(noun, Outage::Interrupted);
    Properties { kills: Some(Kill::Process), ..ends }
}

pub(super) fn erases<'a>(verb: &'static str, noun: &'static str, death: &'a Death) -> Properties<'a> {
    Properties { meets: Meets::StoredData, ..dies(verb, noun, death, Kill::Power, Loss::Durable) }
}

impl<'a> Properties<'a> {
    /// Whether the cluster survives it only with its other replicas.
    pub(crate) fn needs_replicas(&self) -> bool {
        self.destroys == Loss::Durable || self.fails_reads
    }

    pub(crate) fn cuts_power(&self) -> bool {
        self.kills == Some(Kill::Power)
    }

    /// What it needs for an effect, in words.
    pub(crate) fn needs(&self) -> &'static str {
        match self.role {
            Role::Ends(End::Heal) => "a fault of a link, because `heal` ends no other",
            Role::Ends(End::Resume) => "a paused node, because `resume` ends no other fault",
            _ => self.meets.words(),
        }
    }

    /// Whether it has no written end, and `outlast` lifts it nevertheless.
    pub(crate) fn cannot_stay(&self) -> bool {
        self.slows_for_good || self.meets.part() == Part::Kafka && self.awaits == Some(End::Calm)
    }

    pub(super) fn slowing(self, timer: Option<Period>) -> Self {
        Properties { slows_for_good: timer.is_none(), ..self }
    }

    pub(super) fn keeping_fills_exact(self) -> Self {
        Properties { keeps_fills_exact: true, ..self }
    }

    pub(super) fn until(self, timer: Option<Period>, end: End) -> Self {
        Properties { awaits: timer.is_none().then_some(end), ended_by: Some(end), ..self }
    }

    pub(super) fn causing(self, noun: &'static str, outage: Outage<'a>) -> Self {
        Properties { noun: Some(noun), outage, ..self }
    }
}

impl DiskFault {
    pub(crate) fn properties(&self) -> Properties<'_> {
        let (destroys, kills, _) = self.effect.properties();
        let fails_reads = self.effect == DiskEffect::Eio && matches!(self.op, DiskOp::Read | DiskOp::Any);
        let awaits = (self.lasts.is_none() && self.times.is_none() && kills.is_none()).then_some(End::Calm);
        Properties { destroys, kills, fails_reads, awaits, ..hits("disk", Meets::DiskCall, [&self.node]) }
    }
}

impl DiskEffect {
    /// Whether it kills the node.
    pub(crate) fn is_deadly(&self) -> bool {
        self.properties().1.is_some()
    }

    /// The only operation that it applies to, if there is one.
    pub(crate) fn only_with(&self) -> Option<DiskOp> {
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
