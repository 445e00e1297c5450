//! Handles the requests of a split.

use std::time::Duration;

use super::RegionServer;
use crate::error::{Error, Result};
use crate::fill;
use crate::frontend::Frontend;
use crate::protocol::split::SplitChange;
use crate::protocol::{ProcedureRef, RegionRequest};
use crate::region::command::Command;
use crate::region::fill::progress::LegState;
use crate::types::{LegId, ProcedureId, RegionId};

impl RegionServer {
    /// Logs a step of a split in a region that is led here. After a seal, it also brings the sibling up to date.
    pub(super) async fn split(
        &self,
        frontend: &Frontend,
        id: RegionId,
        (change, by): (Box<SplitChange>, ProcedureRef),
        within: Duration,
    ) -> Result<()> {
        let sealed = if let SplitChange::Seal { version } = *change { Some(version) } else { None };
        self.change(id, Command::Split { change, by: (by.procedure, by.step) }).await?;
        let Some(version) = sealed else { return Ok(()) };

        // The files and the legs do not depend on the rows, so both travel at once.
        let region = self.any_replica(id)?;
        let (copy, change) = (region.sealable_copy(by.procedure)?, Box::new(region.inheritance(version)?));
        let sibling = &copy.view.regions[0];
        let inherit = RegionRequest::Split { change, by }.to(sibling.id);
        let (inherited, copied) =
            (frontend.ask_leader(sibling, &inherit, within), self.copy_newest(id, by.procedure, within));
        futures::future::try_join(inherited, copied).await.map(drop)
    }

    /// Succeeds if a seal of the region would be short. A slow catch-up lets the request time out, and its sender then
    /// allows more time.
    pub(super) async fn rehearse_split(&self, id: RegionId, job: ProcedureId, within: Duration) -> Result<()> {
        self.led(id)?;
        let (group, region) = self.region(id)?;
        fill::until_level(&group, &region, id.table(), within / 2).await;
        self.copy_newest(id, job, within).await
    }

    /// Succeeds once the leg of `sibling` may send. What a replica has applied is enough to know that.
    pub(super) async fn await_leg(&self, id: RegionId, leg: LegId, sibling: RegionId, within: Duration) -> Result<()> {
        self.led(id)?;
        let (group, region) = self.region(id)?;
        fill::until_handed_over(&group, &region, (leg, sibling), within).await
    }

    /// Waits until the log says that the sibling has all rows which the region has now.
    async fn copy_newest(&self, id: RegionId, job: ProcedureId, within: Duration) -> Result<()> {
        let (group, region) = self.region(id)?;
        region.sealable_copy(job)?;
        let upto = region.visible();
        fill::until_caught_up(&group, &region, id.table(), upto, within).await;
        match region.sealable_copy(job)? {
            LegState { done, .. } if done >= Some(upto) => Ok(()),
            _ => Err(Error::Busy { what: format!("the sibling of region {id} has not caught up") }),
        }
    }
}
