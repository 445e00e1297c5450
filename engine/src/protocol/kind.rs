//! The names by which frames, logs and faults refer to requests. Each derives from its request's variant.

use strum::VariantArray;

use super::{NodeKind, RaftVerb, RegionKind, Request};

/// The kind of a request. It is in the frame's header, so that a fault can target a frame without decoding its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A [`Request::Raft`].
    Raft(RaftVerb),
    /// A [`RegionRequest`](super::RegionRequest).
    Region(RegionKind),
    /// Any other [`Request`].
    Node(NodeKind),
}

/// The first byte of each group of kinds. 0 stands for a frame without a request.
const RAFT: u8 = 1;
const NODE: u8 = 16;
const REGION: u8 = 128;
const _: () = assert!(RaftVerb::VARIANTS.len() <= (NODE - RAFT) as usize);
const _: () = assert!(NodeKind::VARIANTS.len() <= (REGION - NODE) as usize);

impl Kind {
    /// The kinds of all requests.
    pub fn all() -> impl Iterator<Item = Kind> {
        (0..=u8::MAX).filter_map(Kind::from_byte)
    }

    /// The kind that is written as `byte`.
    pub fn from_byte(byte: u8) -> Option<Kind> {
        let at = |first: u8| usize::from(byte - first);
        match byte {
            0 => None,
            RAFT..NODE => RaftVerb::VARIANTS.get(at(RAFT)).copied().map(Kind::Raft),
            NODE..REGION => match *NodeKind::VARIANTS.get(at(NODE))? {
                // These have the kind of what they carry.
                NodeKind::Raft | NodeKind::Region | NodeKind::Ticketed => None,
                kind => Some(Kind::Node(kind)),
            },
            REGION.. => RegionKind::VARIANTS.get(at(REGION)).copied().map(Kind::Region),
        }
    }

    /// Its byte in a frame's header.
    pub fn byte(self) -> u8 {
        match self {
            Kind::Raft(verb) => RAFT + verb as u8,
            Kind::Node(kind) => NODE + kind as u8,
            Kind::Region(kind) => REGION + kind as u8,
        }
    }

    /// Its name in messages and logs. No other kind has it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Raft(verb) => verb.into(),
            Kind::Node(kind) => kind.into(),
            Kind::Region(kind) => kind.into(),
        }
    }
}

impl Request {
    /// Its kind, which also selects its lane.
    pub fn kind(&self) -> Kind {
        match self {
            Request::Raft { verb, .. } => Kind::Raft(*verb),
            Request::Region { request, .. } => Kind::Region(request.into()),
            Request::Ticketed { request, .. } => request.kind(),
            request => Kind::Node(request.into()),
        }
    }

    /// The name of its kind.
    pub fn name(&self) -> &'static str {
        self.kind().name()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_request_has_a_byte_and_a_name_of_its_own() {
        let carriers = 3;
        let requests = RaftVerb::VARIANTS.len() + RegionKind::VARIANTS.len() + NodeKind::VARIANTS.len() - carriers;
        assert_eq!(BTreeSet::from_iter(Kind::all().map(Kind::name)).len(), requests);
        assert!(Kind::all().all(|kind| Kind::from_byte(kind.byte()) == Some(kind)));
    }
}
