//! The words by which faults and rules name requests.
//!
//! `region.write` is one kind of request, and `region` is its group. A plain word such as `write` is from the time when
//! related requests shared a kind. Scenarios and stored plans have those words, so [`PLAIN_WORDS`] keeps their meaning.

use std::fmt;
use std::str::FromStr;

use engine::protocol::Kind::{self, Node, Raft, Region};
use engine::protocol::{NodeKind as N, RaftVerb, RegionKind as R};

use super::words;
use crate::scenario::keys::word;
use crate::scenario::period::as_text;
use crate::scenario::position::one_of;
use crate::scenario::raw::Key;

words! {
    /// A group of requests.
    Group("a group of requests") {
        /// The messages of raft, and the heartbeats of nodes.
        Raft = "raft",
        /// The requests to one region.
        Region = "region",
        /// All other requests.
        Node = "node",
    }
}

impl Group {
    fn of(kind: Kind) -> Group {
        match kind {
            Raft(_) | Node(N::Beat) => Group::Raft,
            Region(_) => Group::Region,
            Node(_) => Group::Node,
        }
    }
}

/// Each plain word with its requests. Do not add to it: a new request has its own name.
#[rustfmt::skip]
const PLAIN_WORDS: &[(&str, &[Kind])] = &[
    ("append", &[Raft(RaftVerb::Append), Node(N::Beat)]),
    ("vote", &[Raft(RaftVerb::Vote)]),
    ("pre_vote", &[Raft(RaftVerb::PreVote)]),
    ("snapshot", &[Raft(RaftVerb::Snapshot)]),
    ("raft_transfer", &[Raft(RaftVerb::Transfer)]),
    ("write", &[Region(R::Write), Region(R::Lock), Region(R::Unlock)]),
    ("scan", &[Region(R::Scan), Node(N::DescribeTrash), Node(N::ScanTrash)]),
    ("create_replica", &[Region(R::CreateReplica)]),
    ("init_group", &[Region(R::InitGroup), Node(N::Force)]),
    ("drop_replica", &[Region(R::DropReplica), Region(R::SetAside)]),
    ("flush", &[Region(R::Flush), Node(N::PurgeFirstEntry)]),
    ("transfer", &[Region(R::Transfer), Region(R::HandOver)]),
    ("status", &[Node(N::Status), Node(N::Ticket), Node(N::LocalTables), Node(N::StatusOf), Node(N::Inventory),
        Node(N::Roster), Node(N::StoreRoster), Node(N::Depart), Node(N::Copied), Node(N::Lag), Node(N::Readiness),
        Region(R::ConfirmFenced)]),
    ("meta", &[Node(N::Meta), Node(N::ClusterHealth), Node(N::Assignment), Node(N::Lineage)]),
    ("sql", &[Node(N::Sql)]),
    ("compact", &[Region(R::Compact)]),
    ("truncate", &[Region(R::Truncate)]),
    ("alter", &[Region(R::Alter)]),
    ("files", &[Node(N::Files), Node(N::Trash)]),
    ("pin", &[Region(R::Pin)]),
    ("unpin", &[Region(R::Unpin)]),
    ("pins", &[Region(R::Pins)]),
    ("read_index", &[Region(R::ReadIndex)]),
    ("add_learner", &[Region(R::AddLearner)]),
    ("change_members", &[Region(R::ChangeMembers)]),
    ("remove_learner", &[Region(R::RemoveLearner)]),
    ("ping", &[Node(N::Ping)]),
    ("ingest", &[Node(N::Load)]),
    ("metrics", &[Node(N::Metrics)]),
    ("view", &[Region(R::View), Region(R::Gate), Region(R::Sink)]),
    ("greet", &[Region(R::Fence)]),
    ("absorb", &[Region(R::Absorb), Region(R::Retract)]),
    ("legs", &[Region(R::Legs), Region(R::CatchUp), Region(R::Hold), Region(R::Probe), Region(R::Release)]),
    ("positions", &[Region(R::Positions), Region(R::Health), Region(R::Sink), Region(R::ConfirmSink),
        Region(R::SinkFitness), Region(R::Probe)]),
    ("indexes", &[Region(R::Indexes)]),
    ("check_index", &[Region(R::CheckIndex)]),
    ("lend", &[Region(R::Lend), Region(R::LendTrash)]),
    ("lent_piece", &[Node(N::LentPiece), Region(R::LogEntry)]),
    ("moment", &[Region(R::Moment), Region(R::Ingested), Region(R::Intake)]),
    ("checksum", &[Region(R::Checksum), Node(N::Examine)]),
    ("close", &[Region(R::Close)]),
    ("open", &[Node(N::Open)]),
    ("feed", &[Region(R::Feed)]),
    ("offsets", &[Region(R::Progress)]),
    ("verify", &[Node(N::Examine)]),
    ("last_entry", &[]),
    ("recover", &[Node(N::Force)]),
    ("inventory", &[Node(N::Inventory)]),
    ("purge_first_entry", &[Node(N::PurgeFirstEntry)]),
    ("gate", &[Region(R::Gate)]),
    ("local_tables", &[Node(N::LocalTables)]),
    ("status_of", &[Node(N::StatusOf)]),
    ("retract", &[Region(R::Retract)]),
    ("cluster_health", &[Node(N::ClusterHealth)]),
    ("log_entry", &[Region(R::LogEntry)]),
    ("cut", &[]),
    ("probe", &[Region(R::Probe)]),
    ("release", &[Region(R::Release)]),
    ("sink", &[Region(R::Sink), Region(R::ConfirmSink), Region(R::SinkFitness), Node(N::Lineage)]),
    ("roster", &[Node(N::Roster), Region(R::ConfirmFenced), Node(N::StoreRoster), Node(N::Depart)]),
    ("set_aside", &[Region(R::SetAside)]),
    ("trash", &[Node(N::Trash), Node(N::DescribeTrash), Node(N::ScanTrash), Region(R::LendTrash)]),
    ("copied", &[Node(N::Copied)]),
    ("hand_over", &[Region(R::HandOver)]),
    ("lag", &[Node(N::Lag), Node(N::Readiness), Node(N::Assignment)]),
    ("lock", &[Region(R::Lock), Region(R::Unlock)]),
];

/// The requests that a fault or a rule is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// One kind of request.
    One(Kind),
    /// All kinds of a group.
    Group(Group),
    /// A plain word, with its requests.
    Plain(&'static str, &'static [Kind]),
}

impl FrameKind {
    /// The groups, the kinds, and the plain words that have a request.
    pub(crate) fn all() -> impl Iterator<Item = FrameKind> {
        let groups = Group::ALL.iter().copied().map(FrameKind::Group);
        let plain = FrameKind::plain().filter(|word| word.kinds().next().is_some());
        groups.chain(Kind::all().map(FrameKind::One)).chain(plain)
    }

    fn plain() -> impl Iterator<Item = FrameKind> {
        PLAIN_WORDS.iter().map(|(word, kinds)| FrameKind::Plain(word, kinds))
    }

    pub(crate) fn covers(self, kind: Kind) -> bool {
        match self {
            FrameKind::One(own) => own == kind,
            FrameKind::Group(group) => group == Group::of(kind),
            FrameKind::Plain(_, kinds) => kinds.contains(&kind),
        }
    }

    /// The kinds of request that it covers.
    pub(crate) fn kinds(self) -> impl Iterator<Item = Kind> {
        Kind::all().filter(move |kind| self.covers(*kind))
    }
}

impl fmt::Display for FrameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            FrameKind::One(kind) => write!(f, "{}.{}", Group::of(kind), kind.name()),
            FrameKind::Group(group) => group.fmt(f),
            FrameKind::Plain(word, _) => f.write_str(word),
        }
    }
}

impl FromStr for FrameKind {
    type Err = String;

    /// It also accepts the words without a request, which stored plans have.
    fn from_str(text: &str) -> Result<FrameKind, String> {
        let found = match text.split_once('.') {
            Some((group, name)) => Kind::all()
                .find(|kind| kind.name() == name && group.parse() == Ok(Group::of(*kind)))
                .map(FrameKind::One),
            None => FrameKind::plain()
                .find(|plain| matches!(plain, FrameKind::Plain(word, _) if *word == text))
                .or_else(|| text.parse().ok().map(FrameKind::Group)),
        };
        found.ok_or_else(|| match Kind::all().find(|kind| kind.name() == text) {
            Some(kind) => {
                format!("expected a kind of request, found \"{text}\"; did you mean \"{}\"?", FrameKind::One(kind))
            }
            None => with_words(|words| one_of("a kind of request", text, words)),
        })
    }
}

as_text!(FrameKind);

/// A key of a scenario whose value names requests.
pub(in crate::scenario) fn request_key(name: &'static str, help: &str) -> Key {
    with_words(|words| word(name, is_sent, words, help))
}

fn with_words<T>(take: impl FnOnce(&[&str]) -> T) -> T {
    let words = Vec::from_iter(FrameKind::all().map(|kind| kind.to_string()));
    take(&Vec::from_iter(words.iter().map(String::as_str)))
}

/// Refuses a word that names no request.
fn is_sent(text: &str) -> Result<(), String> {
    if text.parse::<FrameKind>()?.kinds().next().is_some() {
        return Ok(());
    }
    let instead = FrameKind::One(if text == "cut" { Region(R::Probe) } else { Node(N::Inventory) });
    Err(format!("no node sends a request \"{text}\"; did you mean \"{instead}\"?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_is_read_as_it_is_written() {
        for kind in FrameKind::all() {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
    }

    #[test]
    fn a_name_hits_one_request_and_a_plain_word_its_former_ones() {
        let hit = |word: &str| Vec::from_iter(word.parse::<FrameKind>().unwrap().kinds().map(Kind::name));
        assert_eq!(hit("region.write"), ["write"]);
        assert_eq!(hit("write"), ["write", "lock", "unlock"]);
        assert_eq!(hit("greet"), ["fence"]);
        assert_eq!(hit("raft"), ["append", "vote", "pre_vote", "snapshot", "raft_transfer", "beat"]);
        assert!("node.write".parse::<FrameKind>().is_err());
        assert!("fence".parse::<FrameKind>().unwrap_err().ends_with("did you mean \"region.fence\"?"));
    }

    #[test]
    fn only_a_stored_plan_may_name_what_no_node_sends() {
        for word in ["cut", "last_entry"] {
            assert_eq!(word.parse::<FrameKind>().unwrap().kinds().count(), 0);
            assert!(is_sent(word).is_err());
        }
        assert!(is_sent("cut").unwrap_err().contains("region.probe"));
    }
}
