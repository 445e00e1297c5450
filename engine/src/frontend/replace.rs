//! The statements that give a view a successor, and the requests by which meta's leader switches to it.

use std::time::Duration;

use super::deadline::Deadline;
use super::route::mismatch;
use super::{Frontend, Output, Session};
use crate::catalog::{ClusterChange, CreateTable, TableDef, WrittenView};
use crate::error::{Error, Result};
use crate::protocol::full::FullRequest;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::sql::redefine_view;
use crate::task::try_join_all;
use crate::types::{RegionId, TableId};

impl Session {
    pub(super) async fn replace_view(&self, view: &WrittenView, deadline: Deadline) -> Result<Output> {
        let table = self.frontend().resolve_view(&view.parse()?, deadline).await?;
        self.start_successor(None, table, deadline).await
    }

    pub(super) async fn refill_concurrently(
        &self,
        name: &str,
        regions: Option<u32>,
        deadline: Deadline,
    ) -> Result<Output> {
        let view = self.frontend().routes().table_now(name, deadline).await?;
        let mut table = redefine_view(&view)?;
        if let Some(regions) = regions {
            table = table.with_regions(regions)?;
        }
        self.start_successor(Some(view.id), table, deadline).await
    }

    async fn start_successor(&self, of: Option<TableId>, table: CreateTable, deadline: Deadline) -> Result<Output> {
        let change = ClusterChange::AddSuccessor { of, table: Box::new(table) };
        match self.meta(|request| MetaRequest::ChangeCluster { change: change.clone(), request }, deadline).await? {
            // It must not be cached, because the name still means the old view.
            MetaAnswer::Table(_) => Ok(Output::Done),
            other => Err(mismatch(&other)),
        }
    }
}

impl Frontend {
    /// Waits until `view` has every write that was committed before the call. Fails if it cannot be read then.
    pub(crate) async fn until_current(&self, view: &TableDef, within: Duration) -> Result<()> {
        let deadline = Deadline::after(within);
        self.flush_view(view.id, within).await?;
        self.require_rows(view, deadline).await
    }

    /// Sends a request to the leader of each region of `table`.
    pub(crate) async fn ask_regions(
        &self,
        table: &TableDef,
        request: &(dyn Fn(RegionId) -> FullRequest + Sync),
        within: Duration,
    ) -> Result<()> {
        let ask = |at: usize| async move {
            let region = &table.regions[at];
            self.routes().leader_of(region, request(region.id), Deadline::after(within)).await.result?;
            Ok::<_, Error>(())
        };
        try_join_all((0..table.regions.len()).map(ask)).await.map(drop)
    }
}
