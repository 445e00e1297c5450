//! The procedures of a published view, which act on its own regions and on its feeder regions.
//!
//! ```text
//! fill     Beginning -> Attaching -> Filling -> Readying -> (ended: the view is ready)
//!                                                   \_________> fail
//! control  Controlling -> (ended)
//! drop     Unpublished (as a table) -> Detaching -> Dropping (as a table) -> (ended)
//! fail     Detaching -> Failing -> (ended: the view has failed)
//! ```
//!
//! The view's regions are prepared before any leg is attached. The feeder regions' leaders then run the
//! [fill](crate::fill), and `Filling` only polls them. Detaching releases the pinned versions. A feeder region
//! remembers a detached view, so a late request cannot attach it again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::command::Step;
use super::procedure::{Action, Target};
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::region::{LegStatus, ViewChange};
use crate::protocol::{ProcedureRef, RegionRequest, Request, Response};
use crate::types::{NodeId, ProcedureId, RegionId, TableId, Timestamp};

/// A view's state and the settings of its fill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The procedure that fills it, or filled it.
    pub job: ProcedureId,
    /// When the fill started, by the clock of meta's leader.
    pub started_at: Timestamp,
    /// Whether it can be read.
    pub state: ViewState,
    /// Whether the fill is paused.
    pub is_paused: bool,
    /// The limit of rows read per second from each feeder region, if any.
    pub rate_limit: Option<u64>,
}

/// Whether a view can be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewState {
    /// It is being filled, and may not be read.
    Filling,
    /// It may be read.
    Ready,
    /// It has failed for this reason, and cannot be read.
    Failed(String),
}

impl ViewState {
    /// The name that SHOW JOBS and sys.views use.
    pub fn name(&self) -> &'static str {
        match self {
            ViewState::Filling => "filling",
            ViewState::Ready => "ready",
            ViewState::Failed(_) => "failed",
        }
    }
}

/// The state of a view's procedure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewWork {
    /// The regions that it reads.
    pub feeders: Vec<Feeder>,
    /// The current step.
    pub doing: Doing,
    /// The regions that have not completed the step.
    pub open: BTreeSet<RegionId>,
}

/// A region that a view reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feeder {
    /// The region, and where its replicas are.
    pub region: RegionDef,
    /// The scans of the view's query that read it.
    pub legs: Vec<u32>,
}

/// A step of a view's procedure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doing {
    /// The view's regions are preparing for the fill.
    Beginning,
    /// Legs are being attached to the feeder regions.
    Attaching,
    /// The feeder regions are filling the view.
    Filling,
    /// The view's regions are being marked as ready.
    Readying,
    /// The feeder regions are applying these settings.
    Controlling {
        /// Whether the fill is paused.
        is_paused: bool,
        /// The limit of rows per second, if any.
        rate_limit: Option<u64>,
    },
    /// The legs are being removed from the feeder regions.
    Detaching(Then),
    /// The view's regions are being marked as failed.
    Failing(String),
}

/// What follows once a view is detached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Then {
    /// The replicas that are left are dropped.
    Drop,
    /// The view stays in the catalog as failed.
    Fail(String),
}

/// What follows a step.
pub(super) enum After {
    Goes(ViewWork),
    Ends,
    /// The replicas that are left are dropped, as those of a table.
    Drops,
}

impl ViewWork {
    /// Starts the step `doing`, with all its regions open.
    pub fn begin(view: &TableDef, feeders: Vec<Feeder>, doing: Doing) -> ViewWork {
        let mut work = ViewWork { feeders, doing, open: BTreeSet::new() };
        work.open = work.concerned(view);
        work
    }

    /// The regions that take part in the current step.
    fn concerned(&self, view: &TableDef) -> BTreeSet<RegionId> {
        match &self.doing {
            Doing::Beginning | Doing::Readying | Doing::Failing(_) => view.regions.iter().map(|def| def.id).collect(),
            Doing::Attaching | Doing::Filling | Doing::Controlling { .. } | Doing::Detaching(_) => {
                self.feeders.iter().map(|feeder| feeder.region.id).collect()
            }
        }
    }

    /// The requests for the open regions. `Filling` polls all replicas at once; other steps try one per attempt.
    pub fn next(&self, view: &TableDef, by: ProcedureRef, attempt: u32) -> Vec<Action> {
        let own = view.regions.iter().map(|region| (region, None));
        let feeders = self.feeders.iter().map(|feeder| (&feeder.region, Some(feeder)));
        let mut actions = Vec::new();
        let is_failing = matches!(self.doing, Doing::Detaching(Then::Fail(_)));
        for (region, feeder) in own.chain(feeders) {
            if !(self.open.contains(&region.id) || is_failing && feeder.is_none()) {
                continue;
            }
            let Some(request) = self.request(view, region.id, feeder, by) else { continue };
            let nodes: Vec<NodeId> = region.replicas.values().copied().collect();
            let asked = match self.doing {
                Doing::Filling => nodes,
                _ => nodes.get(attempt as usize % nodes.len().max(1)).into_iter().copied().collect(),
            };
            let action = |node| Action { target: Target::Region(region.id), node, request: request.clone() };
            actions.extend(asked.into_iter().map(action));
        }
        actions
    }

    /// The request for a region, if it takes part. `feeder` is `None` for the view's own regions.
    fn request(&self, view: &TableDef, region: RegionId, feeder: Option<&Feeder>, by: ProcedureRef) -> Option<Request> {
        let change = match (&self.doing, feeder) {
            (Doing::Beginning, None) => ViewChange::Begin,
            (Doing::Readying, None) => ViewChange::Ready,
            // A feeder may never answer, and the view must not be read meanwhile.
            (Doing::Detaching(Then::Fail(reason)) | Doing::Failing(reason), None) => {
                ViewChange::Fail { reason: reason.clone() }
            }
            (Doing::Attaching, Some(feeder)) => {
                ViewChange::Attach { legs: feeder.legs.clone(), view: Box::new(view.clone()) }
            }
            (Doing::Filling, Some(_)) => return Some(RegionRequest::Legs { level: Some(view.id) }.to(region)),
            (Doing::Controlling { is_paused, rate_limit }, Some(_)) => {
                ViewChange::Control { view: view.id, is_paused: *is_paused, rate_limit: *rate_limit }
            }
            (Doing::Detaching(_), Some(_)) => ViewChange::Detach { view: view.id },
            _ => return None,
        };
        Some(RegionRequest::View { change, by }.to(region))
    }

    /// The error of a region that has failed instead of becoming ready, if any.
    pub fn refusal(&self, answers: &[(Target, Result<Response>)]) -> Option<Error> {
        let fails = |(_, answer): &(Target, Result<Response>)| match answer {
            Err(error @ Error::Invalid { code: Invalid::ViewFailed, .. }) => Some(error.clone()),
            _ => None,
        };
        answers.iter().filter(|_| self.doing == Doing::Readying).find_map(fails)
    }

    /// The regions whose replies show that they have completed the step.
    pub fn done(
        &self,
        view: TableId,
        answers: impl IntoIterator<Item = (Target, Result<Response>)>,
    ) -> BTreeSet<RegionId> {
        let mut done = BTreeSet::new();
        for (target, answer) in answers {
            let Target::Region(region) = target else { continue };
            let is_done = match (&self.doing, answer) {
                (Doing::Filling, Ok(Response::Legs(legs))) => self.is_level(view, region, &legs),
                (Doing::Filling, _) => false,
                (_, answer) => matches!(answer, Ok(Response::Done)),
            };
            if is_done && self.open.contains(&region) {
                done.insert(region);
            }
        }
        done
    }

    fn is_level(&self, view: TableId, region: RegionId, legs: &[LegStatus]) -> bool {
        let level: BTreeMap<u32, bool> =
            legs.iter().filter(|leg| leg.leg.view == view).map(|leg| (leg.leg.leg, leg.is_level)).collect();
        let feeder = self.feeders.iter().find(|feeder| feeder.region.id == region);
        feeder.is_some_and(|feeder| feeder.legs.iter().all(|leg| level.get(leg) == Some(&true)))
    }

    /// The next state, once the regions in `done` have completed the step too.
    pub(super) fn after(&self, view: &TableDef, done: &BTreeSet<RegionId>) -> After {
        let open: BTreeSet<RegionId> = self.open.difference(done).copied().collect();
        if !open.is_empty() {
            return After::Goes(ViewWork { open, ..self.clone() });
        }
        let doing = match &self.doing {
            Doing::Beginning => Doing::Attaching,
            Doing::Attaching => Doing::Filling,
            Doing::Filling => Doing::Readying,
            Doing::Detaching(Then::Fail(reason)) => Doing::Failing(reason.clone()),
            Doing::Detaching(Then::Drop) => return After::Drops,
            Doing::Readying | Doing::Controlling { .. } | Doing::Failing(_) => return After::Ends,
        };
        After::Goes(ViewWork::begin(view, self.feeders.clone(), doing))
    }

    /// The step that is recorded when this is begun.
    pub fn step(&self) -> Step {
        match self.doing {
            Doing::Beginning => Step::Beginning,
            Doing::Attaching => Step::Attaching,
            Doing::Filling => Step::Filling,
            Doing::Readying => Step::Readying,
            Doing::Controlling { .. } => Step::Controlling,
            Doing::Detaching(_) => Step::Detaching,
            Doing::Failing(_) => Step::Failing,
        }
    }

    /// The name that events use.
    pub fn kind(&self) -> &'static str {
        match self.doing {
            Doing::Beginning | Doing::Attaching | Doing::Filling | Doing::Readying => "fill_view",
            Doing::Controlling { .. } => "control_view",
            Doing::Detaching(Then::Drop) => "drop_view",
            Doing::Detaching(Then::Fail(_)) | Doing::Failing(_) => "fail_view",
        }
    }
}
