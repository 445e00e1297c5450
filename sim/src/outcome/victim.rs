//! What a node is doing when a fault hits it.

/// One fact about a node. Several can hold at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VictimState {
    /// It leads no region.
    Follower,
    /// It leads a region of a table or a view.
    Leader,
    /// It leads the catalog's group.
    MetaLeader,
    /// It leads the catalog's group, and a procedure is open.
    InProcedure,
    /// It leads a region that a fill or an index backfill reads.
    SourceLeader,
    /// It leads a region of a view that is not ready.
    ViewLeader,
    /// It has proposed writes that it has not answered.
    OpenWrites,
    /// One of its replicas flushes.
    Flushing,
    /// One of its replicas compacts.
    Compacting,
    /// It sends a snapshot.
    SendingSnapshot,
    /// It receives a snapshot.
    ReceivingSnapshot,
    /// It saved a vote within the last 100 ms.
    JustVoted,
    /// It restarted within the last second.
    JustRestarted,
    /// Another fault has paused it.
    Paused,
    /// It does not run. No other state holds then.
    Down,
}

impl VictimState {
    /// All states, in the order of reports.
    pub(crate) const ALL: [VictimState; 15] = [
        VictimState::Follower,
        VictimState::Leader,
        VictimState::MetaLeader,
        VictimState::InProcedure,
        VictimState::SourceLeader,
        VictimState::ViewLeader,
        VictimState::OpenWrites,
        VictimState::Flushing,
        VictimState::Compacting,
        VictimState::SendingSnapshot,
        VictimState::ReceivingSnapshot,
        VictimState::JustVoted,
        VictimState::JustRestarted,
        VictimState::Paused,
        VictimState::Down,
    ];

    /// The name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            VictimState::Follower => "follower",
            VictimState::Leader => "leader",
            VictimState::MetaLeader => "meta leader",
            VictimState::InProcedure => "in a procedure",
            VictimState::SourceLeader => "source leader",
            VictimState::ViewLeader => "view leader",
            VictimState::OpenWrites => "open writes",
            VictimState::Flushing => "flushing",
            VictimState::Compacting => "compacting",
            VictimState::SendingSnapshot => "sending a snapshot",
            VictimState::ReceivingSnapshot => "receiving a snapshot",
            VictimState::JustVoted => "just voted",
            VictimState::JustRestarted => "just restarted",
            VictimState::Paused => "paused",
            VictimState::Down => "down",
        }
    }
}
