//! Asks the regions of some tables and views for their part of a cut, level by level.

use std::collections::{BTreeMap, BTreeSet};

use super::verify::Answers;
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::flush::{owner_of, refuse_stopped};
use crate::frontend::route::mismatch;
use crate::protocol::cut::{Goal, Probe, Probed};
use crate::protocol::meta::ViewStatus;
use crate::protocol::{Request, Response};
use crate::task::try_join_all;
use crate::types::{RegionId, TableId};

/// The regions of a cut.
pub(in crate::frontend) struct Survey<'a> {
    pub frontend: &'a Frontend,
    /// All views of the catalog, for messages.
    pub catalog: &'a [ViewStatus],
    /// The relations whose own feeders are not part of the survey.
    pub roots: Vec<&'a TableDef>,
    /// The views and stages. Each reads only roots and earlier levels.
    pub levels: Vec<Vec<&'a ViewStatus>>,
}

impl Survey<'_> {
    /// Asks each region after its feeders have been drained. The legs that read the roots get the `goal`.
    pub(crate) async fn run(&self, goal: Goal, deadline: Deadline) -> Result<Answers> {
        let mut answers = self.ask_level(&self.roots, goal, deadline).await?;
        for level in &self.levels {
            let views = Vec::from_iter(level.iter().map(|status| &status.view));
            let level = self.ask_level(&views, Goal::Newest, deadline).await?;
            // A read at a fixed sequence passes the gate of a replaced view. After this error the name is looked up again.
            if let Some((region, _)) = level.iter().find(|(_, answer)| answer.state.is_closed) {
                return Err(Error::RegionNotFound { region: *region });
            }
            answers.extend(level);
        }
        Ok(answers)
    }

    /// The views of the survey that read `feeder`.
    pub(crate) fn readers(&self, feeder: TableId) -> BTreeSet<TableId> {
        self.levels.iter().flatten().filter(|status| status.view.reads(feeder)).map(|status| status.view.id).collect()
    }

    async fn ask_level(&self, level: &[&TableDef], goal: Goal, deadline: Deadline) -> Result<Answers> {
        let mut asked = Vec::new();
        for table in level {
            asked.extend(table.regions.iter().map(|region| self.drain(region, goal, deadline)));
        }
        Ok(BTreeMap::from_iter(try_join_all(asked).await?))
    }

    /// Asks one region until its legs have reached the goal.
    async fn drain(&self, region: &RegionDef, goal: Goal, deadline: Deadline) -> Result<(RegionId, Probed)> {
        let readers = self.readers(region.id.table());
        let probe = |goal| Probe { region: region.id, readers: readers.clone(), goal };
        let mut answer = self.ask(region, probe(goal), deadline).await?;
        let upto = if let Goal::Reach(upto) = goal { upto } else { answer.state.sequence };
        loop {
            // A view was dropped or has failed meanwhile. After this error the statement starts again with the new catalog.
            if readers.iter().any(|view| answer.legs.keys().all(|leg| leg.view != *view)) {
                return Err(Error::RegionNotFound { region: region.id });
            }
            for (id, leg) in &answer.legs {
                let is_paused = leg.is_paused && leg.done < Some(upto);
                refuse_stopped(
                    owner_of(self.catalog, id.view),
                    leg.failed.as_ref(),
                    is_paused,
                    "SET view_reads = 'latest'",
                )?;
            }
            if answer.legs.values().all(|leg| leg.done >= Some(upto)) {
                return Ok((region.id, answer));
            }
            answer.legs = self.ask(region, probe(Goal::Reach(upto)), deadline).await?.legs;
        }
    }

    async fn ask(&self, region: &RegionDef, probe: Probe, deadline: Deadline) -> Result<Probed> {
        match self.frontend.routes().region(region, &Request::Probe(probe), deadline).await.result? {
            Response::Probed(answer) => Ok(answer),
            other => Err(mismatch(&other)),
        }
    }
}
