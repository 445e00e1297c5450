//! Keeps a reader going after its `ops`, until the steps and all other workloads have ended.
//!
//! The reader asks again when the catalog or a table of its queries has a new log entry. Otherwise it backs off, so a
//! long sleep costs few reads. The run never waits for it: a fault that only the calm lifts may block its last query.

use std::time::Duration;

use engine::types::RegionId;

use super::{Client, check, retry_reason};
use crate::outcome::account::Skip;
use crate::run::hub::now;
use crate::run::steps::{Failed, has_timed_out};
use crate::statement::facts;

/// The first wait while nothing changes. Each further one is twice as long.
const BACKOFF: Duration = Duration::from_millis(500);

/// What the reader demands of an answer, besides `forbid`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Allowed {
    NoRow,
    AnyRows,
}

impl Client {
    /// Repeats `queries` in the background, if this is the first client of its workload. It has done `ops` operations.
    pub(super) fn go_on(self, queries: Vec<String>, allowed: Allowed, ops: u64) {
        if self.number == 1 && !queries.is_empty() {
            drop(self.beside.clone().spawn(self.repeat(queries, allowed, ops)));
        }
    }

    async fn repeat(self, queries: Vec<String>, allowed: Allowed, mut op: u64) -> Result<(), Failed> {
        let hub = self.clients.hub();
        let tables = Vec::from_iter(queries.iter().filter_map(|sql| facts(sql)).flat_map(|facts| facts.reads));
        let mut backoff = BACKOFF;
        let mut seen = None;
        loop {
            op += 1;
            if let Some(sleep) = self.sleep {
                madsim::time::sleep(sleep).await;
            }

            // Wait for a change, or for the first event after the backoff.
            let due = now() + backoff;
            let mut pulse = hub.pulse();
            while seen == Some(self.version_of(&tables)) && now() < due && pulse.changed().await.is_ok() {}
            let version = Some(self.version_of(&tables));
            backoff = if version == seen { backoff * 2 } else { BACKOFF };
            seen = version;

            for sql in &queries {
                if self.beside.is_over() {
                    return Ok(());
                }
                self.read_again(op, sql, allowed).await?;
            }
        }
    }

    async fn read_again(&self, op: u64, sql: &str, allowed: Allowed) -> Result<(), Failed> {
        let checked = match self.clients.execute(&self.name, sql, self.within()).await {
            // An ending may have changed the rows meanwhile.
            _ if self.beside.is_over() => return Ok(()),
            Ok(output) if allowed == Allowed::NoRow => {
                Ok(check::expect_none(&self.clients, &self.demand, self.place(op), sql, &output)?)
            }
            Ok(_) => Ok(()),
            Err(err) if has_timed_out(&err) => Err(Skip::NoAnswer),
            Err(err) => {
                self.check_allowed(op, sql, &err)?;
                Err(retry_reason(&err).unwrap_or(Skip::Refused))
            }
        };
        self.clients.hub().account(&self.demand, checked);
        Ok(())
    }

    /// The positions of the catalog's log and of the logs of `tables`. A system table depends on all regions.
    fn version_of(&self, tables: &[String]) -> (u64, u64) {
        let state = self.clients.hub().state();
        let needs_all = tables.iter().any(|name| name.starts_with("sys."));
        let read = state.meta.tables().filter(|table| needs_all || tables.contains(&table.name));
        let entries = read.flat_map(|table| &table.regions).map(|region| state.model.last_applied(region.id));
        (state.model.last_applied(RegionId::META), entries.sum())
    }
}
