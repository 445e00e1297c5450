//! A follower that has lost entries which it acknowledged.

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use super::super::network::{decode, encode};
use super::super::types::{Types, raft_log_id, raft_vote};
use super::*;
use crate::protocol::RaftVerb;
use crate::types::Vote;

/// A group that is stopped. One entry was committed on `leader` and `forgetful` alone, and `forgetful` has lost it.
struct Loss {
    cluster: Cluster,
    leader: ReplicaId,
    forgetful: ReplicaId,
    stale: ReplicaId,
    lost: LogId,
}

impl Loss {
    async fn new() -> Loss {
        let mut cluster = Cluster::start().await;
        let leader = cluster.leader(None).await;
        let followers: Vec<ReplicaId> = cluster.disks.keys().copied().filter(|id| *id != leader).collect();
        let [forgetful, stale] = followers[..] else { panic!("there are three") };
        sleep(Duration::from_secs(1)).await;
        cluster.group(stale).stop().await;
        let (segment, len) = cluster.disks[&forgetful].files().remove(0);
        cluster.group(leader).propose("write".into()).await.unwrap();
        let lost = cluster.logs[&leader].replica(leader).state().last.unwrap();
        cluster.group(leader).stop().await;
        cluster.group(forgetful).stop().await;
        cluster.logs[&forgetful].close().await.unwrap();
        cluster.disks[&forgetful].damage(&segment, |bytes| bytes.truncate(len));
        let around = cluster.around(forgetful);
        cluster.logs.insert(forgetful, Log::open(around.disk, "log", &around.options, around.events).await.unwrap());
        Loss { cluster, leader, forgetful, stale, lost }
    }

    /// Waits for a leader, and checks that all replicas get the entry.
    async fn assert_entry_survives(&self) {
        self.cluster.change(async |group| group.propose("after".into()).await.map(drop)).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        for (id, log) in &self.cluster.logs {
            assert_eq!(log.replica(*id).log_id(self.lost.index), Some(self.lost), "replica {id}");
        }
    }

    /// Lets the two replicas without the entry try to elect one of them, for `time`.
    async fn assert_no_leader_for(&self, time: Duration) {
        let elections = || self.cluster.happened(|event| matches!(event, Event::BecameLeader { .. }));
        let before = elections();
        sleep(time).await;
        assert_eq!(elections(), before);
    }
}

#[tokio::test]
async fn a_replica_that_was_told_the_commit_index_neither_votes_nor_wins_below_it() {
    let loss = Loss::new().await;
    let Loss { cluster, leader, forgetful, stale, lost } = &loss;
    cluster.begin(*forgetful).await;
    // The leader's last heartbeat before it fails.
    let vote = raft_vote(Vote { term: lost.term, voted_for: *leader, committed: true });
    let known = Some(raft_log_id(*lost));
    let heartbeat = AppendEntriesRequest::<Types> { vote, prev_log_id: known, entries: vec![], leader_commit: known };
    cluster.group(*forgetful).answer(RaftVerb::Append, &encode(&heartbeat)).await.unwrap();
    cluster.begin(*stale).await;
    loss.assert_no_leader_for(Duration::from_secs(60)).await;

    // A candidate that skips the pre-vote, as after a transfer.
    let vote = raft_vote(Vote { term: lost.term + 1, voted_for: *stale, committed: false });
    let request = VoteRequest::<Types>::new(vote, cluster.logs[stale].replica(*stale).state().last.map(raft_log_id));
    let answer = cluster.group(*forgetful).answer(RaftVerb::Vote, &encode(&request)).await.unwrap();
    assert!(!decode::<VoteResponse<Types>>(&answer).unwrap().vote_granted);

    cluster.begin(*leader).await;
    loss.assert_entry_survives().await;
}

#[tokio::test]
async fn a_reopened_replica_waits_for_the_voter_with_the_longest_log() {
    let loss = Loss::new().await;
    loss.cluster.begin(loss.leader).await;
    loss.cluster.group(loss.leader).stand(false);
    loss.cluster.begin(loss.forgetful).await;
    loss.cluster.begin(loss.stale).await;
    loss.assert_no_leader_for(Duration::from_secs(5)).await;
    loss.cluster.group(loss.leader).stand(true);
    loss.assert_entry_survives().await;
}

#[tokio::test]
async fn a_reopened_replica_waits_for_a_voter_that_answered_and_restarts() {
    let loss = Loss::new().await;
    loss.cluster.begin(loss.leader).await;
    loss.cluster.begin(loss.forgetful).await;
    sleep(Duration::from_millis(100)).await;
    loss.cluster.group(loss.leader).stop().await;
    loss.cluster.begin(loss.stale).await;
    loss.assert_no_leader_for(Duration::from_secs(4)).await;
    loss.cluster.begin(loss.leader).await;
    loss.assert_entry_survives().await;
}

/// The stated limit: to the two others this is an ordinary restart beside a voter that cannot lead.
#[tokio::test]
async fn the_longest_log_does_not_block_elections_for_ever() {
    let loss = Loss::new().await;
    loss.cluster.begin(loss.leader).await;
    loss.cluster.group(loss.leader).stand(false);
    loss.cluster.begin(loss.forgetful).await;
    loss.cluster.begin(loss.stale).await;
    sleep(Duration::from_secs(3)).await;
    loss.cluster.group(loss.leader).stop().await;
    loss.cluster.leader(Some(loss.leader)).await;
}
