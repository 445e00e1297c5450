//! Asks the regions of some tables and views for their part of a cut.

use std::collections::{BTreeMap, BTreeSet};

use super::verify::{Answers, Marks, verify_region};
use crate::catalog::RegionDef;
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::read::flush::{owner_of, refuse_stopped};
use crate::frontend::route::mismatch;
use crate::protocol::cut::{CutId, Goal, Probe, Probed};
use crate::protocol::meta::ViewStatus;
use crate::protocol::{RegionRequest, Response};
use crate::task::{join_all, try_join_all};
use crate::types::{RegionId, TableId};

/// The regions of a cut.
pub(in crate::frontend) struct Survey<'a> {
    pub frontend: &'a Frontend,
    /// All views of the catalog, for messages.
    pub catalog: &'a [ViewStatus],
    /// The regions whose own feeders are not part of the survey.
    pub roots: Vec<&'a RegionDef>,
    /// The views and stages. Each reads only roots and earlier levels.
    pub levels: Vec<Vec<&'a ViewStatus>>,
}

impl Survey<'_> {
    /// Asks all regions at once. The roots get the `goal`. If that drains their legs, the views that lagged are asked
    /// again, each after its feeders.
    pub(crate) async fn run(&self, goal: Goal, deadline: Deadline) -> Result<Answers> {
        self.run_with(&|_| goal, &|_| true, &|| (), deadline).await
    }

    /// As [`Survey::run`], with a goal for each root. Only a view that `is_confirmed` surely reports that it is closed,
    /// and has its route corrected after an election. `before_last` is called when the last level has all its changes.
    pub(super) async fn run_with(
        &self,
        goal_of: &(dyn Fn(RegionId) -> Goal + Sync),
        is_confirmed: &(dyn Fn(TableId) -> bool + Sync),
        before_last: &(dyn Fn() + Sync),
        deadline: Deadline,
    ) -> Result<Answers> {
        let mut asked =
            Vec::from_iter(self.roots.iter().map(|region| self.drain(region, goal_of(region.id), deadline)));
        for status in self.levels.iter().flatten() {
            let goal = if is_confirmed(status.view.id) { Goal::Look } else { Goal::Glance };
            asked.extend(status.view.regions.iter().map(|region| self.drain(region, goal, deadline)));
        }
        let mut answers = BTreeMap::from_iter(try_join_all(asked).await?);
        if self.roots.iter().any(|region| goal_of(region.id).upto(&answers[&region.id].state).is_none()) {
            return Ok(answers);
        }

        for (depth, level) in self.levels.iter().enumerate() {
            let mut asked = Vec::new();
            for region in level.iter().flat_map(|status| &status.view.regions) {
                let Probed { state, legs } = &answers[&region.id];
                let is_drained = legs.values().all(|leg| leg.done == Some(state.sequence));
                if !is_drained || verify_region(&answers, region.id, &|_| true).is_err() {
                    asked.push(self.drain(region, Goal::Newest, deadline));
                }
            }
            if depth + 1 == self.levels.len() && !asked.is_empty() {
                before_last();
            }
            answers.extend(try_join_all(asked).await?);
        }
        Ok(answers)
    }

    /// Asks only the roots.
    pub(super) async fn mark(&self, goal: Goal, deadline: Deadline) -> Result<Marks> {
        let asked = self.roots.iter().map(|region| self.drain(region, goal, deadline));
        Ok(self.marks(&BTreeMap::from_iter(try_join_all(asked).await?)))
    }

    /// What the roots have named in `answers`.
    pub(super) fn marks(&self, answers: &Answers) -> Marks {
        let states = self.roots.iter().map(|region| (region.id, &answers[&region.id].state));
        states.map(|(region, state)| (region, (state.term, state.sequence))).collect()
    }

    /// Ends the holds of `cut`. A hold that this does not reach ends with its lease.
    pub(super) async fn release(&self, cut: CutId, deadline: Deadline) {
        let mut releases = Vec::new();
        for region in self.roots.iter().filter(|region| !self.readers(region.id.table()).is_empty()) {
            let request = RegionRequest::Release { cut }.to(region.id);
            releases.push(async move { self.frontend.routes().region(region, &request, deadline).await });
        }
        join_all(releases).await;
    }

    /// The views of the survey that read `feeder`.
    pub(crate) fn readers(&self, feeder: TableId) -> BTreeSet<TableId> {
        self.levels.iter().flatten().filter(|status| status.view.reads(feeder)).map(|status| status.view.id).collect()
    }

    /// Asks one region until its legs have reached the goal.
    async fn drain(&self, region: &RegionDef, goal: Goal, deadline: Deadline) -> Result<(RegionId, Probed)> {
        let readers = self.readers(region.id.table());
        let probe = |goal| Probe { readers: readers.clone(), goal };
        let mut answer = self.ask(region, probe(goal), deadline).await?;
        // The table has split since the catalog was read, so the views have more feeders.
        let roots = || self.roots.iter().filter(|root| root.id.table() == region.id.table()).count();
        if !readers.is_empty() && answer.state.split_regions.is_some_and(|regions| regions as usize > roots()) {
            return Err(Error::RegionNotFound { region: region.id });
        }
        let upto = goal.upto(&answer.state);
        loop {
            // A view was replaced, dropped or has failed. After this error the statement starts again with the new
            // catalog.
            if answer.state.is_closed || readers.iter().any(|view| answer.legs.keys().all(|leg| leg.view != *view)) {
                return Err(Error::RegionNotFound { region: region.id });
            }
            for (id, leg) in &answer.legs {
                let is_paused = leg.is_paused && leg.done < upto;
                refuse_stopped(
                    owner_of(self.catalog, id.view),
                    leg.failed.as_ref(),
                    is_paused,
                    "SET view_reads = 'latest'",
                )?;
            }
            let Some(upto) = upto.filter(|_| answer.legs.values().any(|leg| leg.done < upto)) else {
                return Ok((region.id, answer));
            };
            answer.legs = self.ask(region, probe(Goal::Reach(upto)), deadline).await?.legs;
        }
    }

    async fn ask(&self, region: &RegionDef, probe: Probe, deadline: Deadline) -> Result<Probed> {
        match self.frontend.routes().region(region, &RegionRequest::Probe(probe).to(region.id), deadline).await.result?
        {
            Response::Probed(answer) => Ok(answer),
            other => Err(mismatch(&other)),
        }
    }
}
