//! Faults of the network: partitions, slow links, broken connections and lost frames.

use std::time::Duration;

use engine::types::NodeId;

use super::super::hub::It;
use super::Injector;
use crate::net::{Frame, FrameFate, Obstacle, SimNet, Slowness};
use crate::oracle::stalls::Part;
use crate::outcome::report::Effect as Did;
use crate::run::cluster::CLIENTS;
use crate::run::exposure::Payee;
use crate::scenario::fault::requests::FrameKind;
use crate::scenario::fault::{Direction, SlowLink};
use crate::scenario::target::Target;

/// A node and those at the other ends of its links.
type Ends = (NodeId, Vec<NodeId>);

/// An obstacle in the network, with its injection.
pub(super) struct Placed {
    payee: Payee,
    obstacle: Obstacle,
}

/// Frames that are to be lost or late.
pub(super) struct Cut {
    pub(super) payee: Payee,
    pub(super) kind: FrameKind,
    pub(super) answer: bool,
    /// The delay of the frames.
    pub(super) late: Option<Duration>,
    pub(super) from: Option<NodeId>,
    pub(super) to: Option<NodeId>,
    pub(super) nth: u64,
    pub(super) times: u64,
    pub(super) met: u64,
}

impl Injector {
    /// Each node of `target` with the other ends of its links: `to`, or all.
    pub(super) fn ends(&self, name: &str, target: &Target, to: Option<&Target>, it: It) -> Vec<Ends> {
        let to = to.map(|to| self.resolve(name, to, it));
        let others = |node: NodeId| match &to {
            None => self.others(node),
            Some(to) => to.iter().copied().filter(|other| *other != node).collect(),
        };
        let ends = self.nodes(name, target, it).into_iter().map(|node| (node, others(node)));
        self.add_victims(to.as_deref().unwrap_or_default());
        ends.filter(|(_, others)| !others.is_empty()).collect()
    }

    /// Places an obstacle on each way of the links, or on those of a direction. False: there are no such links.
    pub(super) fn worsen(
        &self,
        label: &str,
        ends: &[Ends],
        direction: Direction,
        lasts: Option<Duration>,
        obstacle: impl Fn(&[NodeId], &[NodeId]) -> Obstacle,
    ) -> bool {
        let mut obstacles = Vec::new();
        for (node, others) in ends {
            if direction != Direction::In {
                obstacles.push(obstacle(&[*node], others));
            }
            if direction != Direction::Out {
                obstacles.push(obstacle(others, &[*node]));
            }
        }
        self.place(label, obstacles, lasts);
        !ends.is_empty()
    }

    pub(super) fn slow_link(&self, name: &str, label: &str, link: &SlowLink, it: It) -> bool {
        let by = Slowness {
            latency: link.latency.map_or(Duration::ZERO, |latency| latency.duration()),
            bytes_per_second: link.bytes_per_second,
            loss_percent: u32::try_from(link.loss_percent).unwrap_or(100),
        };
        let ends = self.ends(name, &link.node, link.to.as_ref(), it);
        let slow = |from: &[NodeId], to: &[NodeId]| self.cluster.net().slow(from, to, by);
        self.worsen(label, &ends, link.direction, link.lasts.map(|lasts| lasts.duration()), slow)
    }

    /// Applies `what` to the connections between the nodes. If there are none, it waits for the next ones until calm.
    /// An end gets no error for the time `silent`.
    pub(super) fn break_connections(
        &self,
        name: &str,
        label: &str,
        (target, to): (&Target, Option<&Target>),
        it: It,
        what: fn(&SimNet, NodeId, NodeId) -> u64,
        silent: Duration,
    ) -> bool {
        let ends = self.ends(name, target, to, it);
        let hits = !ends.is_empty();
        let (injector, label) = (self.clone(), label.to_string());
        let try_break = move || {
            if injector.shared().calm {
                return true;
            }
            let links = ends.iter().flat_map(|(node, others)| others.iter().map(move |other| (*node, *other)));
            let mut broken = 0;
            for (node, other) in links {
                let count = what(injector.cluster.net(), node, other);
                injector.hub.silence(Part::link(node, other), if count > 0 { silent } else { Duration::ZERO });
                broken += count;
            }
            injector.credit(&label, broken);
            broken > 0
        };
        if hits && !try_break() {
            madsim::task::spawn(async move {
                while !try_break() {
                    madsim::time::sleep(Duration::from_millis(100)).await;
                }
            });
        }
        hits
    }

    /// Decides whether a frame is delivered, late or lost.
    pub(super) fn fate(&self, frame: &Frame) -> FrameFate {
        // An answer travels the other way; the scenario names the ends of the call.
        let (asker, asked) = if frame.answer { (frame.to, frame.from) } else { (frame.from, frame.to) };
        let hit: Vec<(Payee, Option<Duration>)> = {
            let mut shared = self.shared();
            let aimed = |cut: &&mut Cut| {
                cut.kind.covers(frame.kind)
                    && cut.answer == frame.answer
                    && cut.from.is_none_or(|from| from == asker)
                    && cut.to.is_none_or(|to| to == asked)
            };
            let met = shared.cuts.iter_mut().filter(aimed).map(|cut| {
                cut.met += 1;
                (cut.nth..cut.nth + cut.times).contains(&cut.met).then(|| (cut.payee.clone(), cut.late))
            });
            met.flatten().collect()
        };
        hit.iter().for_each(|(payee, _)| self.pay(payee, 1));
        match hit.first() {
            None => self.held_fate(frame, asker, asked).unwrap_or(FrameFate::Deliver),
            Some((_, Some(late))) => FrameFate::Strand(*late),
            Some((_, None)) => {
                self.count(if frame.answer { Did::AnswersLost } else { Did::RequestsLost }, 1);
                FrameFate::Cut
            }
        }
    }

    pub(super) fn obstruct(&self, a: &[NodeId], b: &[NodeId], direction: Direction) -> Obstacle {
        let (a, b) = (&self.cluster.with_their_clients(a), &self.cluster.with_their_clients(b));
        match direction {
            Direction::Both => self.cluster.net().partition(a, b),
            Direction::Out => self.cluster.net().partition_one_way(a, b),
            Direction::In => self.cluster.net().partition_one_way(b, a),
        }
    }

    /// All other nodes, and the clients that are not beside this one.
    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        let others: Vec<NodeId> =
            self.cluster.ids().into_iter().chain([CLIENTS]).filter(|other| *other != node).collect();
        self.cluster.with_their_clients(&others)
    }

    /// Keeps the obstacles until they are lifted. Returns their numbers.
    pub(super) fn keep(&self, label: &str, obstacles: Vec<Obstacle>) -> Vec<u64> {
        let mut shared = self.shared();
        let mut numbers = Vec::new();
        for obstacle in obstacles {
            shared.last_obstacle += 1;
            let number = shared.last_obstacle;
            shared.obstacles.insert(number, Placed { payee: self.payee(label), obstacle });
            numbers.push(number);
        }
        numbers
    }

    /// As [`Injector::keep`]. With `lasts`, lifts them when that time is over and they have held something.
    pub(super) fn place(&self, label: &str, obstacles: Vec<Obstacle>, lasts: Option<Duration>) -> Vec<u64> {
        let placed = self.keep(label, obstacles);
        let Some(lasts) = lasts else { return placed };
        let (injector, numbers) = (self.clone(), placed.clone());
        madsim::task::spawn(async move {
            madsim::time::sleep(lasts).await;
            // An obstacle that has held nothing has had no effect yet, so it stays.
            while injector.have_held(&numbers) == Some(false) && !injector.shared().calm {
                madsim::time::sleep(Duration::from_millis(100)).await;
            }
            numbers.into_iter().for_each(|number| injector.lift(number));
        });
        placed
    }

    /// Whether the obstacles have held anything; none if they are all lifted.
    fn have_held(&self, numbers: &[u64]) -> Option<bool> {
        let shared = self.shared();
        let placed = numbers.iter().filter_map(|number| shared.obstacles.get(number));
        placed.map(|placed| self.cluster.net().held(&placed.obstacle) > 0).reduce(|one, other| one || other)
    }

    /// Lifts an obstacle that is still there, and credits the traffic that it held to its account.
    pub(super) fn lift(&self, number: u64) {
        let placed = self.shared().obstacles.remove(&number);
        if let Some(Placed { payee, obstacle }) = placed {
            let held = self.cluster.net().lift(obstacle);
            self.pay(&payee, held);
        }
    }
}
