//! Takes the plan's [branches](crate::plan::Branch) during a run, and knows which faults are muted.
//!
//! Everything here is synchronous. It spawns no task, sets no timer and draws nothing before a branch is taken, so the run
//! is the same up to that moment. For the same reason a [fork](super::fork) can add its branches during the run.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::types::NodeId;
use madsim::runtime::Handle;

use super::fork::{Resume, Trunk};
use super::hub::now;
use crate::draw::Draws;
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::injected::{Point, Scene, Source};
use crate::plan::{At, Branch, Mute, Plan};
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::End;
use crate::trace::Trace;

/// A reseed skips up to so many numbers of the scheduler's stream, because madsim cannot replace that stream.
const MOST_SKIPPED: u64 = 4096;

/// The branches of one run. Clones share their state.
#[derive(Clone)]
pub(crate) struct Branches(Arc<Shared>);

struct Shared {
    needs_points: bool,
    draws: Draws,
    trace: Trace,
    trunk: Option<Trunk>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    branches: Vec<Branch>,
    mutes: Vec<Mute>,
    lists_points: bool,
    /// The numbers of the branches that were taken.
    taken: Vec<usize>,
    mutes_later: bool,
    points_passed: u64,
    points: Vec<Point>,
    /// The point of a trunk's next pause.
    pause_point: Option<u64>,
}

impl Branches {
    /// Arms the branches of `plan` on the run that has these draws and this trace. A trunk also pauses for its forks.
    pub(crate) fn new(plan: &Plan, draws: &Draws, trace: &Trace, trunk: Option<Trunk>) -> Branches {
        let first_pause = trunk.as_ref().map(|trunk| trunk.first);
        let mut places = plan.branches.iter().map(|branch| branch.at).chain(first_pause);
        let branches = Branches(Arc::new(Shared {
            needs_points: plan.list_points || places.any(|at| matches!(at, At::Point(_))),
            draws: draws.clone(),
            trace: trace.clone(),
            trunk,
            state: Mutex::default(),
        }));
        branches.add(&plan.branches, &plan.mutes, plan.list_points);
        if let Some(at) = first_pause {
            branches.pause_at(at);
        }
        branches
    }

    /// Whether the run must report its points to [`Branches::pass_point`].
    pub(crate) fn needs_points(&self) -> bool {
        self.0.needs_points
    }

    /// Counts a point and takes its branches. Returns the faults to inject there, with the numbers of their branches.
    pub(crate) fn pass_point(
        &self,
        node: NodeId,
        what: fmt::Arguments<'_>,
        scene: impl FnOnce() -> Scene,
    ) -> Vec<(usize, Fault)> {
        let number = self.state().points_passed + 1;
        let point = At::Point(number);
        let pauses = self.state().pause_point == Some(number);
        if pauses {
            self.pause(point);
        }

        let mut state = self.state();
        state.points_passed = number;
        if state.lists_points {
            let at_us = now().as_micros() as u64;
            state.points.push(Point { number, at_us, node: node.0, what: what.to_string(), scene: scene() });
        }
        let here = state.numbered().filter(|(_, branch)| branch.at == point);
        let here: Vec<(usize, Option<Fault>)> = here.map(|(number, branch)| (number, branch.fault.clone())).collect();
        drop(state);

        let mut faults = Vec::new();
        for (number, fault) in here {
            self.take(number);
            faults.extend(fault.map(|fault| (number, fault)));
        }
        faults
    }

    /// Whether the plan names the `nth` injection of `source` as muted.
    pub(crate) fn mutes(&self, source: &Source, nth: u64) -> bool {
        self.state().mutes.iter().any(|mute| mute.covers(source, nth))
    }

    /// Whether a branch has muted the faults that `source` asks for from now on. It never mutes those of branches.
    pub(crate) fn has_muted(&self, source: &Source) -> bool {
        self.state().mutes_later && !matches!(source, Source::Branch(_))
    }

    /// The points so far, if the plan lists them.
    pub(crate) fn points(&self) -> Vec<Point> {
        self.state().points.clone()
    }

    /// Reports which branches the run has taken.
    pub(crate) fn account(&self, events: u64, account: &mut Account) {
        let state = self.state();
        for (number, branch) in state.numbered() {
            // A fork gets its branches after the run has begun.
            let demand = Demand::new(Kind::Branch, number);
            account.list(demand.clone(), Need::EachRun);
            if state.taken.contains(&number) {
                account.report(&demand, Ok(()));
                continue;
            }
            let last = match branch.at {
                At::Event(_) => At::Event(events),
                At::Point(_) => At::Point(state.points_passed),
            };
            let why = format!(
                "branch {number} at {} was not reached: the run ended after {last}. These numbers change with the \
                 build, so choose the branch again",
                branch.at
            );
            account.void(&demand, Skip::NotReached, why);
        }
    }

    /// Whether a taken branch has a fault that stays on a disk or a link.
    pub(crate) fn has_lasting_fault(&self) -> bool {
        self.has_taken(|fault| matches!(fault.properties().awaits, Some(End::Heal | End::Calm)))
    }

    /// Whether a taken branch has sent a statement.
    pub(crate) fn has_sent_statement(&self) -> bool {
        self.has_taken(|fault| matches!(fault, Fault::Sql(_)))
    }

    /// Whether the fault of this branch may damage only what replicas can repair.
    pub(crate) fn is_repairable(&self, number: usize) -> bool {
        self.state().branches[number - 1].repairable
    }

    fn has_taken(&self, is_meant: fn(&Fault) -> bool) -> bool {
        let state = self.state();
        state.taken.iter().filter_map(|number| state.branches[number - 1].fault.as_ref()).any(is_meant)
    }

    /// Adds the changes of the plan or of a fork.
    fn add(&self, branches: &[Branch], mutes: &[Mute], lists_points: bool) {
        let mut state = self.state();
        let first = state.branches.len() + 1;
        state.branches.extend_from_slice(branches);
        state.mutes.extend_from_slice(mutes);
        state.lists_points |= lists_points;
        drop(state);

        for (number, branch) in (first..).zip(branches) {
            if let At::Event(event) = branch.at {
                self.after_event(event, move |branches| branches.take(number));
            }
        }
    }

    fn pause_at(&self, at: At) {
        match at {
            At::Event(event) => self.after_event(event, move |branches| branches.pause(at)),
            At::Point(number) => self.state().pause_point = Some(number),
        }
    }

    fn pause(&self, at: At) {
        let Some(trunk) = &self.0.trunk else { return };
        match (trunk.pause)(at) {
            Resume::Until(next) => self.pause_at(next),
            Resume::As(fork) => self.add(&fork.branches, &fork.mutes, fork.list_points),
        }
    }

    fn after_event(&self, event: u64, action: impl FnOnce(&Branches) + Send + 'static) {
        let branches = self.clone();
        self.0.trace.after_event(event, move || action(&branches));
    }

    fn take(&self, number: usize) {
        let mut state = self.state();
        let Branch { reseed, mute_later, .. } = state.branches[number - 1];
        state.taken.push(number);
        state.mutes_later |= mute_later;
        drop(state);

        // Tasks that are dropped after the run still cause events, and there is no scheduler then.
        if let Some(salt) = reseed.filter(|_| Handle::try_current().is_ok()) {
            self.reseed(salt);
        }
    }

    /// Changes all three sources of randomness: the harness's draws, the scheduler's stream and raft's generator.
    fn reseed(&self, salt: u64) {
        self.0.draws.reseed(salt);
        for _ in 0..=self.0.draws.range("reseed/skipped", 0..MOST_SKIPPED) {
            let _: u64 = madsim::rand::random();
        }
        rand::rng().reseed().expect("madsim supplies the seed from the scheduler's stream");
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn numbered(&self) -> impl Iterator<Item = (usize, &Branch)> {
        (1..).zip(&self.branches)
    }
}
