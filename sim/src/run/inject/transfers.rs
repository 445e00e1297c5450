//! Leader transfers: the choice of the region and the receiver, the request, and the way back.
//!
//! | `to` | The receiver |
//! |---|---|
//! | None, or a random follower or replica of the region | A drawn follower that can take over. One with a hung disk is the last choice. |
//! | Another role, such as `old leader` | That node, if it can take over |
//! | `n2` | That node, in any state |
//! | `random node`, and in a storm | Any other replica, in any state |
//!
//! In the first two cases, the transfer waits for a working leader and a receiver. Unlike `ADMIN TRANSFER LEADER`, it does
//! not wait until the receiver has caught up. A leader that hands over to a dead node accepts no write until the next
//! election, but still sends the batches of a fill.

use std::time::Duration;

use engine::protocol::RegionRequest;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::accounts::Miss;
use super::roles::Seek;
use super::{Injection, Injector};
use crate::outcome::report::Effect as Did;
use crate::run::hub::now;
use crate::run::hub::pending::Awaited;
use crate::scenario::period::Period;
use crate::scenario::target::{Regions, Target};

const POLL: Duration = Duration::from_millis(100);

/// A transfer waits for a leader and a receiver for this many election timeouts. They allow for split votes.
const ELECTIONS_MAX: u32 = 4;

/// A request to the leader of a region.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    region: RegionId,
    pub(super) leader: NodeId,
    receiver: NodeId,
    replica: ReplicaId,
    /// The leader's term.
    term: u64,
}

/// Why there is no handover, in words.
pub(super) enum Hindrance {
    /// An election or a restart may end it.
    Passing(String),
    Lasting(String),
}

impl Injector {
    /// Returns whether a leader has accepted the request.
    pub(super) async fn transfer_leader(
        &self,
        injection: &Injection,
        regions: &Regions,
        to: Option<&Target>,
        back_after: Option<Period>,
    ) -> bool {
        let deadline = now() + ELECTIONS_MAX * self.election_timeout();
        let Handover { region, leader, receiver, term, .. } = loop {
            let asked = match self.handover(injection, regions, to) {
                Ok(handover) => self.request(handover).await.map(|()| handover),
                Err(hindrance) => Err(hindrance),
            };
            match asked {
                Ok(handover) => break handover,
                Err(Hindrance::Passing(why)) if self.needs_able_nodes(to) && now() < deadline => {
                    self.miss(Miss::NoTarget(why));
                    self.forget_victims();
                    madsim::time::sleep(POLL).await;
                    if self.shared().calm {
                        return false;
                    }
                }
                Err(Hindrance::Passing(why) | Hindrance::Lasting(why)) => {
                    self.miss(Miss::NoTarget(why));
                    return false;
                }
            }
        };

        self.forget_miss();
        if receiver == leader {
            self.miss(Miss::Needless(format!("{leader} led {} already", self.region_name(region))));
        } else {
            self.did(&injection.label, Did::Transfers, 1);
            self.hit_leader(&injection.name, leader);
            let can_succeed = self.fitness(region, receiver).takes_part();
            if !can_succeed {
                self.miss(Miss::Receiver(self.describe(region, &[receiver])));
            }
            self.await_handover(injection, region, term, can_succeed);
            if let Some(after) = back_after.filter(|_| can_succeed) {
                self.await_hand_back(injection, after.duration());
            }
        }
        if let Some(after) = back_after {
            let (injector, Injection { label, source, it, .. }) = (self.clone(), injection);
            let (label, source, it) = (label.clone(), source.clone(), *it);
            madsim::task::spawn(async move {
                if let Some(term) = injector.give_back(&label, region, leader, after.duration()).await {
                    injector.rule_awaits(&source, it.region, Awaited::Leader { region, term, victim: None });
                }
                injector.rule_has_got(&source, it.region, &Awaited::HandBack);
            });
        }
        true
    }

    /// Chooses one of `regions` that has a leader, and the replica that is to take over.
    pub(super) fn handover(
        &self,
        injection: &Injection,
        regions: &Regions,
        to: Option<&Target>,
    ) -> Result<Handover, Hindrance> {
        let Injection { name, it, is_step, .. } = injection;
        let named = self.hub.state().regions_in_rule(regions, *it);
        if named.is_empty() {
            return Err(Hindrance::Lasting(format!("there was no region {regions}")));
        }

        let with_leader = |id: RegionId| Some((id, self.hub.state().leader(id)?));
        let led: Vec<(RegionId, NodeId)> = named.into_iter().filter_map(with_leader).collect();
        let mut able = led.clone();
        able.retain(|(id, leader)| !self.needs_able_nodes(to) || self.fitness(*id, *leader).takes_part());
        let Some((region, leader)) = self.draw_among(name, "region", &led, &able) else {
            return Err(Hindrance::Passing(match led.first() {
                Some((id, leader)) => self.without_leader(*id, *leader),
                None => format!("{regions} had no leader"),
            }));
        };
        self.record(|record| record.region = Some(region.to_string()));
        self.add_victims(&[leader]);

        // A step does not wait for the result of its transfer, so the next one does.
        let asked_at = self.shared().transfers.get(&region).filter(|(from, _)| *from == leader).map(|(_, at)| *at);
        let is_leaving = asked_at.is_some_and(|at| now() < at + self.election_timeout());
        if is_leaving && self.needs_able_nodes(to) && *is_step {
            return Err(Hindrance::Passing(format!("{leader} was handing over already")));
        }

        let receiver = self.receiver(injection, region, leader, to)?;
        self.add_victims(&[receiver]);
        match self.replica_on(region, receiver) {
            Some(replica) => Ok(Handover { region, leader, receiver, replica, term: self.term_of(region) }),
            None => Err(Hindrance::Lasting(format!("{receiver} had no replica of {}", self.region_name(region)))),
        }
    }

    fn receiver(
        &self,
        Injection { name, it, .. }: &Injection,
        region: RegionId,
        leader: NodeId,
        to: Option<&Target>,
    ) -> Result<NodeId, Hindrance> {
        let others = self.followers(region);
        let able = if self.needs_able_nodes(to) { self.best_receivers(region, &others) } else { others.clone() };
        let unable = |nodes: &[NodeId]| match nodes {
            [] => Hindrance::Lasting(format!("{} had no other replica", self.region_name(region))),
            _ => Hindrance::Passing(format!("no node could take over: {}", self.describe(region, nodes))),
        };
        let draw = || self.draw_among(name, "to", &others, &able).ok_or_else(|| unable(&others));

        let Some(target) = to.filter(|target| **target != Target::RandomNode) else { return draw() };
        let Some(node) = self.resolve(name, target, *it).first().copied() else {
            return Err(Hindrance::Lasting(self.why_no_node(target, *it)));
        };
        if !self.needs_able_nodes(to) || able.contains(&node) {
            return Ok(node);
        }

        // Some roles leave a choice among the region's replicas. Any other means one node.
        let is_own = |of| self.hub.state().region(of, *it) == Some(region);
        match target {
            Target::Follower(of) if is_own(of) => able.first().copied().ok_or_else(|| unable(&others)),
            Target::RandomFollower(of) | Target::RandomReplica(of) if is_own(of) => draw(),
            _ if node == leader || !others.contains(&node) || !self.best_receivers(region, &[node]).is_empty() => {
                Ok(node)
            }
            _ => Err(unable(&[node])),
        }
    }

    /// A storm, and a `to` that names nodes whatever their role, take the cluster as it is.
    fn needs_able_nodes(&self, to: Option<&Target>) -> bool {
        self.seek != Seek::Any && !matches!(to, Some(Target::Node(_) | Target::RandomNode | Target::EveryNode))
    }

    async fn request(&self, Handover { region, leader, receiver, replica, .. }: Handover) -> Result<(), Hindrance> {
        match self.cluster.ask(leader, RegionRequest::Transfer { to: replica }.to(region), Duration::from_secs(2)).await
        {
            Ok(_) if receiver == leader => Ok(()),
            Ok(_) => {
                self.shared().transfers.insert(region, (leader, now()));
                Ok(())
            }
            Err(_) if !self.cluster.is_up(leader) => Err(Hindrance::Passing(self.without_leader(region, leader))),
            Err(err) => Err(Hindrance::Passing(format!("{leader} refused to hand over: {err}"))),
        }
    }

    /// Asks the region's current leader to hand over to `receiver`, until one accepts. Returns that leader's term.
    async fn give_back(&self, label: &str, region: RegionId, receiver: NodeId, after: Duration) -> Option<u64> {
        // The time counts from the election of another leader, not from the request.
        while self.hub.state().leader(region) == Some(receiver) && !self.shared().calm {
            madsim::time::sleep(POLL).await;
        }
        madsim::time::sleep(after).await;
        while !self.shared().calm {
            // It may have been moved meanwhile.
            let replica = self.replica_on(region, receiver)?;
            let leader = self.hub.state().leader(region).filter(|leader| *leader != receiver)?;
            let term = self.term_of(region);
            if self.request(Handover { region, leader, receiver, replica, term }).await.is_ok() {
                self.did(label, Did::Transfers, 1);
                return Some(term);
            }
            madsim::time::sleep(POLL).await;
        }
        None
    }

    fn without_leader(&self, region: RegionId, last: NodeId) -> String {
        format!("{} had no leader, because {}", self.region_name(region), self.describe(region, &[last]))
    }

    fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.cluster.options().election_max_ms)
    }
}
