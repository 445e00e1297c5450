//! The steps that add, remove or replace one replica, as pure functions of the membership.
//!
//! ```text
//! Outside --add--> Learner --(caught up) switch--> Joint --finish--> Switched
//!    ^---remove-------/
//! ```
//!
//! Each step is conditional on the membership that it was planned for. A joint membership needs a majority of both
//! sets, so the old and the new voters cannot decide separately. A learner gets its vote only when it has nearly caught
//! up. Otherwise the loss of one more voter would stall the group.
//!
//! A late request does not fit, because a replica that has left never returns. An addition is the exception: its voters
//! return when the new replica is removed again. So the leader asks meta before it adds such a learner. It also asks
//! before a removal, which meta may have aborted.

use std::collections::BTreeSet;

use super::types::Membership;
use crate::protocol::Replacement;
use crate::types::{LogId, ReplicaId};

/// The stage of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The new replica is not a member yet.
    Outside,
    /// The new replica gets the log but has no vote.
    Learner,
    /// Both the old and the new replica vote.
    Joint,
    /// The new replica votes, and the old one has left.
    Switched,
    /// The voters do not match the replacement, so the request is stale.
    Elsewhere,
}

/// The next action of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The goal is already reached.
    Done,
    /// Add the learner, and remove the learners of aborted moves.
    Add { strays: BTreeSet<ReplicaId> },
    /// Make these the voters.
    Vote { voters: BTreeSet<ReplicaId> },
    /// Remove the learner.
    Remove,
    /// Wait, because the learner lags.
    Behind,
    /// The request does not fit the membership.
    Refused,
    /// The new replica cannot be removed, because it already votes.
    Votes,
}

/// The stage of `change` in `membership`.
pub(crate) fn place(membership: &Membership, change: &Replacement) -> Place {
    let (old, new) = sets(change);
    match membership.voters.as_slice() {
        [one] if *one == new => Place::Switched,
        [one] if *one == old && membership.replicas.contains_key(&change.joins.0) => Place::Learner,
        [one] if *one == old => Place::Outside,
        [one, other] if *one == old && *other == new => Place::Joint,
        _ => Place::Elsewhere,
    }
}

/// The step that makes the new replica a learner.
pub(crate) fn to_learner(membership: &Membership, change: &Replacement) -> Step {
    match place(membership, change) {
        Place::Outside => {
            let (old, _) = sets(change);
            let strays: BTreeSet<ReplicaId> =
                membership.replicas.keys().filter(|id| !old.contains(id)).copied().collect();
            // Ids only grow, so a learner with a higher id shows that this move was aborted.
            match strays.last() > Some(&change.joins.0) {
                true => Step::Refused,
                false => Step::Add { strays },
            }
        }
        Place::Learner | Place::Joint | Place::Switched => Step::Done,
        Place::Elsewhere => Step::Refused,
    }
}

/// The step that makes the learner a voter. `is_close` is whether it has nearly caught up.
pub(crate) fn to_voter(membership: &Membership, change: &Replacement, is_close: bool) -> Step {
    match place(membership, change) {
        Place::Outside if change.joining().is_none() => Step::Vote { voters: sets(change).1 },
        Place::Learner if !is_close => Step::Behind,
        Place::Learner | Place::Joint => Step::Vote { voters: sets(change).1 },
        Place::Switched => Step::Done,
        Place::Outside | Place::Elsewhere => Step::Refused,
    }
}

/// The step that removes the learner. Its id is unique to this move, so the other members do not matter.
pub(crate) fn to_nothing(membership: &Membership, change: &Replacement) -> Step {
    let joins = change.joins.0;
    match place(membership, change) {
        Place::Joint | Place::Switched => Step::Votes,
        Place::Elsewhere if membership.voters.iter().any(|set| set.contains(&joins)) => Step::Refused,
        // This removes nothing. Its entry fences the requests of an aborted removal that are still in flight.
        Place::Outside if change.joining().is_none() => Step::Remove,
        _ if membership.replicas.contains_key(&joins) => Step::Remove,
        _ => Step::Done,
    }
}

/// Whether `replica` is a member without a vote, while the voters do not change.
pub(crate) fn is_learner(membership: &Membership, replica: ReplicaId) -> bool {
    let has_no_vote = matches!(&membership.voters[..], [voters] if !voters.contains(&replica));
    has_no_vote && membership.replicas.contains_key(&replica)
}

/// Whether a follower whose log matches up to `matched` can catch up with one message.
pub(crate) fn is_close(matched: Option<LogId>, last: Option<u64>, added: Option<LogId>, batch: u64) -> bool {
    let (Some(matched), Some(last)) = (matched, last) else { return false };
    // It must at least have the entry that made it a learner.
    Some(matched) >= added && last.saturating_sub(matched.index) <= batch
}

/// The voters before and after.
pub(crate) fn sets(change: &Replacement) -> (BTreeSet<ReplicaId>, BTreeSet<ReplicaId>) {
    let (mut old, mut new) = (change.stay.clone(), change.stay.clone());
    old.extend(change.leaving().map(|(replica, _)| replica));
    new.extend(change.joining().map(|(replica, _)| replica));
    (old, new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    fn ids<const N: usize>(ids: [u64; N]) -> BTreeSet<ReplicaId> {
        ids.map(ReplicaId).into()
    }

    fn membership(voters: &[BTreeSet<ReplicaId>], replicas: BTreeSet<ReplicaId>) -> Membership {
        let log_id = Some(LogId { term: 2, index: 9 });
        let replicas = replicas.into_iter().map(|id| (id, NodeId(id.0))).collect();
        Membership { log_id, voters: voters.to_vec(), replicas }
    }

    /// 3 leaves, 7 joins.
    fn change() -> Replacement {
        let (leaves, joins) = ((ReplicaId(3), NodeId(3)), (ReplicaId(7), NodeId(4)));
        Replacement { leaves, joins, stay: ids([1, 2]) }
    }

    #[test]
    fn each_step_is_made_of_the_membership_that_it_is_meant_of_and_of_no_other() {
        let (old, new) = (ids([1, 2, 3]), ids([1, 2, 7]));
        let vote = || Step::Vote { voters: ids([1, 2, 7]) };
        let add = |strays| Step::Add { strays };
        let cases = [
            (membership(std::slice::from_ref(&old), ids([1, 2, 3])), add(ids([])), Step::Refused, Step::Done),
            // A late request has added the learner of an aborted move.
            (membership(std::slice::from_ref(&old), ids([1, 2, 3, 6])), add(ids([6])), Step::Refused, Step::Done),
            (membership(std::slice::from_ref(&old), ids([1, 2, 3, 7])), Step::Done, vote(), Step::Remove),
            (membership(&[old.clone(), new.clone()], ids([1, 2, 3, 7])), Step::Done, vote(), Step::Votes),
            (membership(std::slice::from_ref(&new), ids([1, 2, 7])), Step::Done, Step::Done, Step::Votes),
            // Others: changed meanwhile, changing to something else, not formed.
            (membership(&[ids([1, 2, 9])], ids([1, 2, 9])), Step::Refused, Step::Refused, Step::Done),
            (membership(&[ids([1, 2, 9])], ids([1, 2, 9, 7])), Step::Refused, Step::Refused, Step::Remove),
            (membership(&[ids([1, 7, 9])], ids([1, 7, 9])), Step::Refused, Step::Refused, Step::Refused),
            (membership(&[old, ids([1, 3, 9])], ids([1, 2, 3, 9])), Step::Refused, Step::Refused, Step::Done),
            (membership(&[], ids([])), Step::Refused, Step::Refused, Step::Done),
        ];
        for (membership, learner, voter, nothing) in cases {
            assert_eq!(to_learner(&membership, &change()), learner, "{membership:?}");
            assert_eq!(to_voter(&membership, &change(), true), voter, "{membership:?}");
            assert_eq!(to_nothing(&membership, &change()), nothing, "{membership:?}");
        }
    }

    #[test]
    fn a_learner_is_a_member_without_a_vote_outside_of_a_joint_membership() {
        let (old, new) = (ids([1, 2, 3]), ids([1, 2, 7]));
        let plain = membership(std::slice::from_ref(&old), ids([1, 2, 3, 6]));
        assert_eq!([6, 3, 7].map(|id| is_learner(&plain, ReplicaId(id))), [true, false, false]);
        let joint = membership(&[old, new], ids([1, 2, 3, 6, 7]));
        assert_eq!([6, 3, 7].map(|id| is_learner(&joint, ReplicaId(id))), [false; 3]);
    }

    #[test]
    fn who_is_behind_gets_no_vote_and_who_has_begun_to_vote_is_not_held_up() {
        let (old, new) = (ids([1, 2, 3]), ids([1, 2, 7]));
        let learner = membership(std::slice::from_ref(&old), ids([1, 2, 3, 7]));
        assert_eq!(to_voter(&learner, &change(), false), Step::Behind);
        let joint = membership(&[old, new], ids([1, 2, 3, 7]));
        assert_eq!(to_voter(&joint, &change(), false), Step::Vote { voters: ids([1, 2, 7]) });

        let at = |index| Some(LogId { term: 2, index });
        assert!(is_close(at(90), Some(100), at(9), 10));
        assert!(!is_close(at(89), Some(100), at(9), 10), "it is behind");
        assert!(!is_close(at(8), Some(10), at(9), 10), "it has not even what made it a learner");
        assert!(!is_close(None, Some(3), at(2), 10), "nobody knows what it has");
        assert!(!is_close(at(3), None, at(2), 10));
    }
}
