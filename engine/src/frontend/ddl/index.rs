//! Statements about indexes. An index is a part of the schema of its table or view: it comes and goes by an ALTER, and
//! the regions' leaders backfill it by themselves (`fill`).

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, UInt64Array};
use arrow::datatypes::SchemaRef;

use crate::catalog::{FailedIndex, IndexState, TableDef, successors};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::{all_answered, mismatch};
use crate::frontend::system::jobs::Job;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::meta::MetaRequest;
use crate::protocol::region::{IndexCheck, IndexStatus};
use crate::protocol::{RegionRequest, Response};
use crate::sql::{WaitFor, quote_name};
use crate::task::{join_all, try_join_all};
use crate::types::{Alteration, IndexDef, Schema};

impl Session {
    pub(in crate::frontend) async fn create_index(
        &self,
        name: &str,
        table: &str,
        columns: &[String],
        is_unique: bool,
        if_not_exists: bool,
        deadline: Deadline,
    ) -> Result<Output> {
        let table = self.frontend().routes().table_now(table, deadline).await?;
        table.check_indexable()?;
        if table.schema.index(name).is_some() && if_not_exists {
            return Ok(Output::Done);
        }
        self.apply_alterations(&table, vec![Alteration::add_index(name, columns, is_unique)], deadline).await
    }

    pub(in crate::frontend) async fn drop_index(
        &self,
        name: &str,
        table: &str,
        if_exists: bool,
        deadline: Deadline,
    ) -> Result<Output> {
        let table = self.frontend().routes().table_now(table, deadline).await?;
        table.check_indexable()?;
        if table.schema.index(name).is_none() && if_exists {
            return Ok(Output::Done);
        }
        self.apply_alterations(&table, vec![Alteration::DropIndex { name: name.to_string() }], deadline).await
    }

    /// Applies the changes that `changes` computes from the table's current definition, if there are any. Waits for the
    /// fills of the constraints among them.
    pub(in crate::frontend) async fn alter(
        &self,
        table: &str,
        deadline: Deadline,
        changes: impl FnOnce(&TableDef) -> Result<Vec<Alteration>>,
    ) -> Result<Output> {
        // A cached definition could make a needed change look done.
        let table = self.frontend().routes().table_now(table, deadline).await?;
        table.check_own()?;
        let alterations = changes(&table)?;
        if alterations.is_empty() {
            return Ok(Output::Done);
        }
        self.apply_alterations(&table, alterations.clone(), deadline).await?;
        Box::pin(self.wait_for_constraints(&table, &alterations, deadline)).await.map(|()| Output::Done)
    }

    /// Waits for the unique indexes that `alterations` have added to the table `was`. The ALTER has taken effect, so an
    /// error promises that nothing was changed only if its one change is undone.
    async fn wait_for_constraints(&self, was: &TableDef, alterations: &[Alteration], deadline: Deadline) -> Result<()> {
        let schema = was.schema.altered(alterations)?;
        let is_new = |index: &&IndexDef| was.schema.indexes().iter().all(|old| old.id != index.id);
        for IndexDef { id, name, .. } in schema.indexes().iter().filter(is_new) {
            let what = WaitFor::Index { name: name.clone(), table: was.name.clone() };
            let waited = async {
                self.wait_for(&what, None, deadline).await?;
                // Another client may have given the name to another index.
                let table = self.frontend().routes().table_now(&was.name, deadline).await?;
                Ok(table.id == was.id && table.is_index_ready(*id))
            };
            let message = match waited.await {
                Ok(true) => continue,
                Err(err @ Error::Invalid { code: Invalid::UniqueViolation, .. }) => {
                    let has_more = alterations.len() > 1;
                    return Err(if has_more {
                        Error::Partial { written: Vec::new(), cause: Box::new(err) }
                    } else {
                        err
                    });
                }
                Ok(false) | Err(Error::Invalid { .. }) => {
                    format!("unique index {name} was added, and dropped meanwhile")
                }
                Err(err) => {
                    let wait = format!("WAIT FOR INDEX {} ON {}", quote_name(name), quote_name(&was.name));
                    format!("unique index {name} was added, and {wait} tells whether it holds: {err}")
                }
            };
            return Err(Error::Unknown { message });
        }
        Ok(())
    }

    async fn apply_alterations(
        &self,
        table: &TableDef,
        alterations: Vec<Alteration>,
        deadline: Deadline,
    ) -> Result<Output> {
        Box::pin(self.frontend().check_alter_for_sinks(table, &alterations, deadline)).await?;
        self.all_can_follow(table, deadline).await?;
        let of = (table.id, table.schema.version);
        let request = |request| {
            let (name, alterations) = (table.name.clone(), alterations.clone());
            MetaRequest::AlterTable { name, of, alterations, request }
        };
        self.change_table(request, deadline).await
    }

    /// Fails if a region of `table` does not answer.
    ///
    /// An altered region refuses writes with the old schema, and clients get the new schema only when all regions have
    /// it. So an ALTER that one region cannot follow would block writes to the others.
    pub(in crate::frontend) async fn all_can_follow(&self, table: &TableDef, deadline: Deadline) -> Result<()> {
        let patience = Deadline::after(deadline.patience(self.frontend().options()));
        let asked = table.regions.iter().map(|region| self.frontend().routes().moment(region, patience));
        let all = all_answered(join_all(asked).await).map(drop);
        all.map_err(|err| match err {
            Error::Deadline { waiting_for } => {
                let name = &table.name;
                Error::Deadline {
                    waiting_for: format!(
                        "all regions of {name} to be reachable, so that they are altered together: {waiting_for}"
                    ),
                }
            }
            err => err,
        })
    }
}

impl Frontend {
    /// Whether queries may use the index. Fails with its duplicate once no region has a failed index any more. Until
    /// then, `failure` gets that error.
    pub(in crate::frontend) async fn is_index_ready(
        &self,
        (name, table): (&str, &str),
        failure: &mut Option<Error>,
        deadline: Deadline,
    ) -> Result<bool> {
        let table = match self.routes().table_now(table, deadline).await {
            // A REFILL has dropped the view, and has not published the new one yet.
            Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => return Ok(false),
            table => table?,
        };
        if table.schema.index(name).is_none() {
            let failed = self.routes().failed_indexes(std::slice::from_ref(&*table), deadline).await?;
            match failed.into_iter().find(|index| index.name == name) {
                Some(FailedIndex { undoing: None, error, .. }) => return Err(error),
                Some(FailedIndex { error, .. }) => {
                    *failure = Some(error);
                    return Ok(false);
                }
                None => {}
            }
        }
        *failure = None;
        Ok(table.is_index_ready(known(&table, name)?.id))
    }

    /// One row for each region: its rows, and the index's missing and stray entries.
    pub(in crate::frontend) async fn check_index(&self, name: &str, table: &str, deadline: Deadline) -> Result<Output> {
        let table = self.routes().table_now(table, deadline).await?;
        let index = known(&table, name)?.id;
        let asked = table.regions.iter().map(|region| async move {
            let request = RegionRequest::CheckIndex { index, here: false }.to(region.id);
            match self.routes().region(region, &request, deadline).await.result? {
                Response::IndexChecked(check) => Ok(check),
                other => Err(mismatch(&other)),
            }
        });
        let checks = try_join_all(asked).await?;
        let number = |value: fn(&IndexCheck) -> u64| -> ArrayRef {
            Arc::new(UInt64Array::from_iter_values(checks.iter().map(value)))
        };
        let (schema, batch) = batch(vec![
            ("region", false, texts(checks.iter().map(|check| Some(check.region.to_string())))),
            ("rows", false, number(|check| check.rows)),
            ("missing", false, number(|check| check.missing)),
            ("extra", false, number(|check| check.extra)),
        ])?;
        Ok(Output::Rows { schema, batches: vec![batch] })
    }

    /// The rows of `SHOW JOBS` for index fills.
    pub(in crate::frontend) async fn index_jobs(&self, deadline: Deadline) -> Result<Vec<Job>> {
        let tables = self.routes().tables(deadline).await?;
        let (soon, successors) = (self.soon(deadline), successors(&tables));
        let filled = tables.iter().filter(|table| !table.indexes.is_empty());
        let asked = filled.map(|table| async move {
            (table, join_all(table.regions.iter().map(|region| self.routes().indexes(region, soon))).await)
        });
        let mut jobs = Vec::new();
        for (table, answers) in join_all(asked).await {
            let (mut known, mut error) = (Vec::new(), None);
            for answer in answers {
                match answer {
                    Ok(status) => known.extend(status),
                    Err(err) => error = Some(err.to_string()),
                }
            }
            for index in table.schema.indexes() {
                let Some(state) = table.indexes.get(&index.id) else { continue };
                // The view that serves has the same index. Its copy is listed while the switch may wait for it.
                if state.is_ready && successors.contains(&table.id) {
                    continue;
                }
                let status: Vec<&IndexStatus> = known.iter().filter(|one| one.index == index.id).collect();
                jobs.push(job(table, index, *state, &status, error.clone()));
            }
        }
        for failed in self.routes().failed_indexes(&tables, deadline).await? {
            let table = tables.iter().find(|table| table.id == failed.table);
            jobs.extend(table.map(|table| failed_job(table, failed)));
        }
        Ok(jobs)
    }

    /// One row for each index.
    pub(in crate::frontend) async fn indexes(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let tables = self.routes().serving_tables(deadline).await?;
        let of_table = |table: &'_ TableDef| -> Vec<(String, String, IndexDef, Option<IndexState>)> {
            let one = |index: &IndexDef| {
                let columns = columns(&table.schema, index).collect::<Vec<_>>().join(", ");
                (table.name.clone(), columns, index.clone(), table.indexes.get(&index.id).copied())
            };
            table.schema.indexes().iter().map(one).collect()
        };
        let all: Vec<_> = tables.iter().flat_map(of_table).collect();
        let jobs = all.iter().map(|(.., state)| state.map(|state| state.job.0));
        let ready: BooleanArray =
            all.iter().map(|(.., state)| Some(state.is_some_and(|state| state.is_ready))).collect();
        batch(vec![
            ("table_name", false, texts(all.iter().map(|(table, ..)| Some(table.clone())))),
            ("index_name", false, texts(all.iter().map(|(.., index, _)| Some(index.name.clone())))),
            ("columns", false, texts(all.iter().map(|(_, columns, ..)| Some(columns.clone())))),
            ("is_ready", false, Arc::new(ready)),
            ("job_id", true, Arc::new(jobs.collect::<UInt64Array>())),
        ])
    }
}

/// One row of `SHOW JOBS`. `status` has the reports of the regions that answered.
fn job(table: &TableDef, index: &IndexDef, state: IndexState, status: &[&IndexStatus], error: Option<String>) -> Job {
    let total = table.regions.len();
    let sum = |value: fn(&IndexStatus) -> u64| {
        (status.len() == total).then(|| status.iter().map(|one| value(one)).sum::<u64>())
    };
    let rows_done = sum(|one| one.read);
    // Each row has one version at least.
    let rows_estimate = sum(|one| if one.is_complete { one.read } else { one.rows.max(one.read) });
    let percent = match (state.is_ready, rows_done.zip(rows_estimate)) {
        (true, _) => Some(100),
        (false, None) => None,
        (false, Some((_, 0))) => Some(0),
        (false, Some((done, all))) => Some((done.saturating_mul(100) / all).min(99)),
    };
    let is_of = match (state.is_ready, index.is_paused) {
        (true, _) => "ready",
        (false, true) => "paused",
        (false, false) => "filling",
    };
    Job {
        id: state.job,
        kind: "index",
        object: format!("{} on {}", index.name, table.name),
        tables: vec![table.id],
        state: is_of.to_string(),
        phase: (!state.is_ready).then(|| "indexing".to_string()),
        // An index fill has one round, because concurrent writes update the index themselves.
        round: Some(1),
        regions_done: status.iter().filter(|one| one.is_complete).count() as u64,
        regions_total: total as u64,
        rows_done,
        rows_estimate,
        percent,
        lag: Some(0),
        leader_changes: sum(|one| one.takeovers),
        retries: sum(|one| one.retries),
        rate_limit: index.rate_limit,
        last_error: error,
        started_at: state.started_at,
    }
}

/// The row of an index whose fill has failed. The regions no longer know its progress.
fn failed_job(table: &TableDef, failed: FailedIndex) -> Job {
    Job {
        id: failed.job,
        kind: "index",
        object: format!("{} on {}", failed.name, table.name),
        tables: vec![table.id],
        state: "failed".to_string(),
        phase: failed.undoing.map(|_| "undoing".to_string()),
        round: None,
        regions_done: 0,
        regions_total: table.regions.len() as u64,
        rows_done: None,
        rows_estimate: None,
        percent: None,
        lag: None,
        leader_changes: None,
        retries: None,
        rate_limit: None,
        last_error: Some(failed.error.to_string()),
        started_at: failed.started_at,
    }
}

fn columns<'a>(schema: &'a Schema, index: &'a IndexDef) -> impl Iterator<Item = &'a str> {
    schema.indexed_columns(index).map(|column| column.name.as_str())
}

fn known<'a>(table: &'a TableDef, name: &str) -> Result<&'a IndexDef> {
    let unknown = || Error::invalid(Invalid::UnknownIndex, format!("table {} has no index {name:?}", table.name));
    table.schema.index(name).ok_or_else(unknown)
}
