//! The statements that give a view a successor, and the requests by which meta's leader switches to it. Also the new
//! definition of a view whose feeder has been replaced.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::catalog::{ClusterChange, CreateTable, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::Request;
use crate::protocol::meta::{MetaAnswer, MetaRequest, ViewStatus};
use crate::sql::{self, CreateView, Statement, create_statement, redefine_view, restated};
use crate::task::try_join_all;
use crate::types::{RegionId, TableId};

impl Session {
    pub(in crate::frontend) async fn replace_view(&self, view: &CreateView, deadline: Deadline) -> Result<Output> {
        let table = self.frontend().resolve_view(view, deadline).await?;
        Box::pin(self.check_replacement_for_sinks(view, &table.schema, deadline)).await?;
        self.start_successor(None, table, deadline).await
    }

    pub(in crate::frontend) async fn refill_concurrently(
        &self,
        name: &str,
        regions: Option<u32>,
        deadline: Deadline,
    ) -> Result<Output> {
        let view = self.frontend().routes().table_now(name, deadline).await?;
        let mut table = self.frontend().redefinition(&view, deadline).await?;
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
    /// The definition with which an outdated sink or view follows its feeders.
    pub(crate) fn plan_renewal<'a>(&'a self, view: &'a TableDef) -> BoxFuture<'a, Result<CreateTable>> {
        let deadline = self.usual_deadline();
        match view.schema.sink() {
            Some(_) => Box::pin(self.plan_following(&view.name, deadline)),
            None => Box::pin(self.plan_again(view, deadline)),
        }
    }

    /// What a REFILL creates in the place of `view`.
    pub(in crate::frontend) async fn redefinition(&self, view: &TableDef, deadline: Deadline) -> Result<CreateTable> {
        let reads_views = view.view.iter().flat_map(|def| def.scans()).any(|leg| leg.reads_view);
        if reads_views && view.schema.sink().is_none() && lacks_feeder(view, &self.routes().views(deadline).await?) {
            return Box::pin(self.plan_again(view, deadline)).await;
        }
        redefine_view(view)
    }

    /// Plans the statement of `view` over the views that have its feeders' names now.
    async fn plan_again(&self, view: &TableDef, deadline: Deadline) -> Result<CreateTable> {
        let view = restated(view, &self.routes().tables(deadline).await?)?;
        let Statement::CreateView(mut statement) = sql::parse(&create_statement(&view, None))? else {
            return Err(Error::invalid(Invalid::UnknownTable, format!("{} is not a materialized view", view.name)));
        };
        statement.refill();
        statement.feeders()?.iter().for_each(|name| self.routes().forget(name));
        self.resolve_view(&statement, deadline).await
    }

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
        request: &(dyn Fn(RegionId) -> Request + Sync),
        within: Duration,
    ) -> Result<()> {
        let ask = |at: usize| async move {
            let region = &table.regions[at];
            self.routes().region(region, &request(region.id), Deadline::after(within)).await.result?;
            Ok::<_, Error>(())
        };
        try_join_all((0..table.regions.len()).map(ask)).await.map(drop)
    }
}

/// Whether `view` reads a view that has been refilled or replaced since.
pub(in crate::frontend) fn lacks_feeder(view: &TableDef, views: &[ViewStatus]) -> bool {
    let mut scans = view.view.iter().flat_map(|def| def.scans());
    scans.any(|leg| leg.reads_view && views.iter().all(|status| status.view.id != leg.feeder))
}
