//! Takes the plan's [branches](crate::plan::Branch) during a run, and knows which faults are muted.
//!
//! Everything here is synchronous. It spawns no task, sets no timer and draws nothing before a branch is taken, so the run
//! is the same up to that moment.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::types::NodeId;
use madsim::runtime::Handle;

use super::hub::now;
use crate::draw::Draws;
use crate::outcome::injected::{Point, Scene, Source};
use crate::plan::{At, Branch, Mute, Plan};
use crate::scenario::fault::Fault;
use crate::trace::Trace;

/// A reseed skips up to so many numbers of the scheduler's stream, because madsim cannot replace that stream.
const MOST_SKIPPED: u64 = 4096;

/// The branches of one run. Clones share their state.
#[derive(Clone)]
pub struct Branches(Arc<Shared>);

struct Shared {
    branches: Vec<Branch>,
    mutes: Vec<Mute>,
    lists_points: bool,
    draws: Draws,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The numbers of the branches that were taken.
    taken: Vec<usize>,
    mutes_later: bool,
    points_passed: u64,
    points: Vec<Point>,
}

impl Branches {
    /// Arms the branches of `plan` on the run that has these draws and this trace.
    pub fn new(plan: &Plan, draws: &Draws, trace: &Trace) -> Branches {
        let branches = Branches(Arc::new(Shared {
            branches: plan.branches.clone(),
            mutes: plan.mutes.clone(),
            lists_points: plan.list_points,
            draws: draws.clone(),
            state: Mutex::default(),
        }));
        for (number, branch) in branches.numbered() {
            if let At::Event(event) = branch.at {
                let branches = branches.clone();
                trace.after_event(event, move || branches.take(number));
            }
        }
        branches
    }

    /// Whether the run must report its points to [`Branches::pass_point`].
    pub fn needs_points(&self) -> bool {
        self.0.lists_points || self.0.branches.iter().any(|branch| matches!(branch.at, At::Point(_)))
    }

    /// Counts a point and takes its branches. Returns the faults to inject there, with the numbers of their branches.
    pub fn pass_point(
        &self,
        node: NodeId,
        what: fmt::Arguments<'_>,
        scene: impl FnOnce() -> Scene,
    ) -> Vec<(usize, Fault)> {
        let point = {
            let mut state = self.state();
            state.points_passed += 1;
            let number = state.points_passed;
            if self.0.lists_points {
                state.points.push(Point {
                    number,
                    at_us: now().as_micros() as u64,
                    node: node.0,
                    what: what.to_string(),
                    scene: scene(),
                });
            }
            At::Point(number)
        };
        let mut faults = Vec::new();
        for (number, branch) in self.numbered().filter(|(_, branch)| branch.at == point) {
            self.take(number);
            faults.extend(branch.fault.clone().map(|fault| (number, fault)));
        }
        faults
    }

    /// Whether the plan names the `nth` injection of `source` as muted.
    pub fn mutes(&self, source: &Source, nth: u64) -> bool {
        self.0.mutes.iter().any(|mute| mute.covers(source, nth))
    }

    /// Whether a branch has muted the faults that `source` asks for from now on. It never mutes those of branches.
    pub fn has_muted(&self, source: &Source) -> bool {
        self.state().mutes_later && !matches!(source, Source::Branch(_))
    }

    /// The points so far, if the plan lists them.
    pub fn points(&self) -> Vec<Point> {
        self.state().points.clone()
    }

    /// A sentence for each branch that was not taken in a run of so many `events`.
    pub fn unreached(&self, events: u64) -> Vec<String> {
        let state = self.state();
        let unreached = self.numbered().filter(|(number, _)| !state.taken.contains(number));
        let describe = |(number, branch): (usize, &Branch)| {
            let last = match branch.at {
                At::Event(_) => At::Event(events),
                At::Point(_) => At::Point(state.points_passed),
            };
            format!("branch {number} at {} was not reached: the run ended after {last}", branch.at)
        };
        unreached.map(describe).collect()
    }

    fn take(&self, number: usize) {
        let branch = &self.0.branches[number - 1];
        {
            let mut state = self.state();
            state.taken.push(number);
            state.mutes_later |= branch.mute_later;
        }
        // Tasks that are dropped after the run still cause events, and there is no scheduler then.
        if let Some(salt) = branch.reseed.filter(|_| Handle::try_current().is_ok()) {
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

    fn numbered(&self) -> impl Iterator<Item = (usize, &Branch)> {
        (1..).zip(&self.0.branches)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
