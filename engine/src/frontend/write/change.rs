//! UPDATE and DELETE, by optimistic concurrency control.
//!
//! A query reads the matching rows of the table, under the name [`TARGET`]. It returns each row's sequence, old columns
//! and new values. A region writes its rows only if all their sequences are unchanged, so two concurrent `n = n + 1`
//! both count. After a refusal the statement reads again, mostly under a [lock](super::contention):
//!
//! | So far | It reads again |
//! |---|---|
//! | Nothing is written, and one region has refused | Everything, at a new moment |
//! | The refusing region has no row of the statement | That region |
//! | It has some pieces of a large statement | The keys of the other pieces |
//! | The statement has subqueries | The refused keys. Subqueries keep their moment to miss its writes, and know no later row. |

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, new_null_array};
use arrow::compute::concat_batches;
use arrow::datatypes::UInt64Type;
use datafusion::sql::sqlparser::ast::{self, SelectItem};
use futures::FutureExt as _;
use seedbed_io::runtime::Instant;

use super::budget::cell_bytes;
use super::contention::{Contention, Lock};
use super::insert::check_nulls;
use super::{Images, Written, another_table};
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::ddl::view::refuse_view;
use crate::frontend::deadline::Deadline;
use crate::frontend::read::query::Mode;
use crate::frontend::read::scan::RegionTable;
use crate::frontend::read::snapshot::Snapshot;
use crate::frontend::session::{OpenStatement, Session};
use crate::sql::lookup::{SEQUENCE, select_from};
use crate::sql::{Change, Planner, TARGET, Tables, for_column, invalid, is_default, result_to_column, suggest};
use crate::task::join_all;
use crate::types::{Key, MergeMode, Op, RegionId, Timestamp, ViewReads};

/// The most regions in which a statement repeats its write at the same time.
const REGIONS_TOGETHER: usize = 16;

/// An UPDATE or DELETE with its names resolved.
#[derive(Clone)]
pub(in crate::frontend) struct Resolved {
    pub table: Arc<TableDef>,
    /// Reads the rows, see [`Resolved::columns`].
    pub query: ast::Query,
    /// Where each column of the new images comes from; none: the rows are deleted.
    set: Option<Vec<New>>,
    /// For a table that ignores written NULLs: the query's column with the old value of each column in SET.
    before: Vec<Option<usize>>,
}

/// The new value of a column.
#[derive(Clone, Copy)]
enum New {
    /// The old value, in this column of the query.
    Old(usize),
    /// The value from SET, in this column of the query.
    Set(usize),
    /// Its default.
    Default,
}

/// An UPDATE or DELETE that has sent its first write.
#[derive(Clone, Copy)]
struct Running<'a> {
    change: &'a Change,
    open: &'a OpenStatement,
    began: Instant,
    deadline: Deadline,
}

/// The rows of the table that an attempt reads.
#[derive(Default)]
struct Candidates {
    region: Option<RegionId>,
    keys: Option<BTreeSet<Key>>,
}

impl Resolved {
    fn has_subqueries(&self) -> bool {
        Planner::tables(&self.query).is_ok_and(|names| names.iter().any(|name| name != TARGET))
    }
}

impl Session {
    /// Runs an UPDATE or DELETE. Returns the number of rows written.
    pub(in crate::frontend) async fn change(
        &self,
        change: &Change,
        reads: ViewReads,
        deadline: Deadline,
    ) -> Result<u64> {
        let began = Instant::now();
        let resolved = self.frontend().resolve(change, deadline).await?;
        let (snapshot, images) = self.read_all(&resolved, reads, deadline).await?;
        let Some(images) = images else { return Ok(0) };
        // Further attempts keep this share. They may hold a lock, and must not wait for another one.
        let bytes = cell_bytes(images.rows.columns());
        let _sending = self.frontend().reserve_write(resolved.table.id, bytes, bytes, deadline).await?;
        let open = self.begin(deadline).await?;
        let mut written = Written::default();
        self.frontend().write(&open, &resolved.table, images, None, &mut written, deadline).await?;
        if written.refused.is_empty() {
            return Ok(written.rows);
        }
        let running = Running { change, open: &open, began, deadline };
        self.repeat(running, &resolved, reads, snapshot, written).boxed().await
    }

    /// Writes what the regions have refused.
    async fn repeat(
        &self,
        running: Running<'_>,
        resolved: &Resolved,
        reads: ViewReads,
        mut snapshot: Arc<Snapshot>,
        mut written: Written,
    ) -> Result<u64> {
        let Running { open, deadline, .. } = running;

        // Start over while that takes only one lock.
        let mut contention = Contention::new(self.frontend(), running.began);
        while written.regions.is_empty()
            && written.refused.len() == 1
            && let Some((region, keys)) = written.refused.pop_first()
        {
            let lock = self.prepare(running, &mut contention, &resolved.table, region, &keys).await?;
            let attempt = async {
                let (snapshot, images) = self.read_all(resolved, reads, deadline).await?;
                if let Some(images) = images {
                    self.frontend().write(open, &resolved.table, images, lock.as_ref(), &mut written, deadline).await?;
                }
                Ok::<_, Error>(snapshot)
            };
            snapshot = Lock::during(lock.as_ref(), attempt.boxed(), deadline).await?;
        }

        // Each region goes on by itself. Each attempt computes the subqueries, and needs their memory.
        let snapshot = Arc::new(snapshot.kept());
        let together = if resolved.has_subqueries() { 1 } else { REGIONS_TOGETHER };
        while !written.refused.is_empty() {
            let mut attempts = Vec::new();
            while attempts.len() < together
                && let Some((region, keys)) = written.refused.pop_first()
            {
                let regions = written.regions.clone();
                let own = Written { rows: 0, regions, refused: [(region, keys)].into() };
                attempts.push(self.finish_region(running, resolved.clone(), &snapshot, own).boxed());
            }
            let mut failures = Vec::new();
            for (own, finished) in join_all(attempts).await {
                written.rows += own.rows;
                written.regions.extend(own.regions);
                failures.extend(finished.err());
            }
            // Report an unknown outcome before a certain failure.
            if let Some(failure) = failures.into_iter().min_by_key(|err| !err.may_have_applied()) {
                return Err(written.failed(failure, false));
            }
        }
        Ok(written.rows)
    }

    /// Writes the rows that the one region in `written` has refused. Subqueries read at `snapshot`.
    async fn finish_region(
        &self,
        running: Running<'_>,
        mut resolved: Resolved,
        snapshot: &Arc<Snapshot>,
        mut written: Written,
    ) -> (Written, Result<()>) {
        let Running { change, open, deadline, .. } = running;
        let mut contention = Contention::new(self.frontend(), running.began);
        let finishing = async {
            // Once rows are written, only the refused ones may be read again. A split may move both kinds to a sibling.
            let (mut is_limited, mut outdated) = (resolved.has_subqueries(), None);
            while let Some((region, keys)) = written.refused.pop_first() {
                let lock = self.prepare(running, &mut contention, &resolved.table, region, &keys).await?;
                is_limited |= written.regions.contains(&region);
                let regions = resolved.table.regions.len();
                let only =
                    Candidates { region: Some(region), keys: is_limited.then(|| keys.iter().cloned().collect()) };
                let attempt = async {
                    let Some(images) = self.images(&resolved, only, snapshot, deadline).await? else { return Ok(()) };
                    self.frontend().write(open, &resolved.table, images, lock.as_ref(), &mut written, deadline).await
                };
                match Lock::during(lock.as_ref(), attempt.boxed(), deadline).await {
                    Ok(()) => continue,
                    Err(Error::SchemaChanged { region: changed, version }) => {
                        // It may be any table that the statement reads.
                        self.frontend().routes().forget_tables();
                        if outdated.replace((changed, version)) == Some((changed, version))
                            && let Some(name) = snapshot.outdated_table(changed, version)
                        {
                            self.check_not_split(&name, snapshot, deadline).await?;
                        }
                        let again = self.frontend().resolve(change, deadline).await?;
                        if again.table.id != resolved.table.id {
                            return Err(another_table(&change.table));
                        }
                        resolved = again;
                    }
                    // The region dropped old versions between two pages of the repeated read.
                    Err(Error::TooOld { region, oldest }) if !snapshot.lacks(region, oldest) => {}
                    Err(err) => return Err(err),
                }
                written.refused.insert(region, keys);
                if resolved.table.regions.len() > regions {
                    written.follow_split(&resolved.table);
                }
            }
            Ok(())
        };
        let finished = finishing.await;
        (written, finished)
    }

    /// Fails if the table `name` has split since `snapshot`. Called when a region has twice refused a read at that moment.
    async fn check_not_split(&self, name: &str, snapshot: &Snapshot, deadline: Deadline) -> Result<()> {
        let table = self.frontend().routes().table(name, deadline).await?;
        if snapshot.bind(name, table.clone())?.regions.len() == table.regions.len() {
            return Ok(());
        }
        let message = format!("table {name} was split, and a subquery can no longer read the moment at which it began");
        Err(Error::Busy { what: message })
    }

    /// Waits for the next attempt, after `region` has refused a write of `keys`.
    async fn prepare(
        &self,
        Running { open, deadline, .. }: Running<'_>,
        contention: &mut Contention,
        table: &TableDef,
        region: RegionId,
        keys: &[Key],
    ) -> Result<Option<Lock>> {
        let region = table.regions.iter().find(|def| def.id == region).ok_or(Error::RegionNotFound { region })?;
        let lock = contention.prepare(self.frontend(), open, region, keys, deadline).await;
        if deadline.is_over() {
            let waiting_for =
                format!("{} rows of table {} that other statements keep changing", keys.len(), table.name);
            return Err(Error::Deadline { waiting_for });
        }
        Ok(lock)
    }

    /// Computes all rows to write, at a new snapshot.
    async fn read_all(
        &self,
        resolved: &Resolved,
        reads: ViewReads,
        deadline: Deadline,
    ) -> Result<(Arc<Snapshot>, Option<Images>)> {
        let snapshot = self.snapshot_for(&resolved.query, reads, Duration::ZERO, deadline).await?;
        let images = self.images(resolved, Candidates::default(), &snapshot, deadline).await?;
        Ok((snapshot, images))
    }

    /// Computes the rows to write from the current `candidates`. Subqueries read at `snapshot`. None: there is nothing
    /// to write.
    async fn images(
        &self,
        resolved: &Resolved,
        Candidates { region, keys }: Candidates,
        snapshot: &Arc<Snapshot>,
        deadline: Deadline,
    ) -> Result<Option<Images>> {
        let table = &resolved.table;
        let of_target = match snapshot.is_kept() {
            true => Arc::new(Snapshot::new(snapshot.now())),
            false => snapshot.clone(),
        };
        let target =
            RegionTable::target(self.frontend().clone(), table.clone(), keys, of_target, deadline).in_region(region);
        let mut tables = Tables::new();
        tables.insert(TARGET.to_string(), Arc::new(target));
        let (schema, batches) = self
            .frontend()
            .query_over(&resolved.query, tables, Mode::Plain, snapshot, Duration::ZERO, deadline)
            .await?;
        let batch = concat_batches(&schema, &batches).map_err(|err| invalid(err.into()))?;
        if batch.num_rows() == 0 {
            return Ok(None);
        }
        self.compute(resolved, &batch, snapshot.now()).map(Some)
    }

    fn compute(&self, resolved: &Resolved, batch: &RecordBatch, now: Timestamp) -> Result<Images> {
        let table = &resolved.table;
        let columns = table.schema.columns();
        let rows = batch.num_rows();
        let expected: UInt64Array = batch.column(0).as_primitive::<UInt64Type>().clone();
        let key = table.schema.key();
        let images: Vec<ArrayRef> = match &resolved.set {
            None => columns
                .iter()
                .enumerate()
                .map(|(at, column)| match key.iter().position(|key| *key == at) {
                    Some(position) => batch.column(1 + position).clone(),
                    None => new_null_array(&column.column_type.to_arrow(), rows),
                })
                .collect(),
            Some(set) => {
                let evaluator = self.frontend().planner().evaluator(now);
                let images = columns
                    .iter()
                    .zip(set)
                    .map(|(column, new)| match new {
                        New::Old(at) => Ok(batch.column(*at).clone()),
                        New::Set(at) => result_to_column(batch.column(*at), column, &table.name),
                        New::Default => evaluator.default(column, &table.name, rows),
                    })
                    .collect::<Result<Vec<_>>>()?;
                check_nulls(table, &images)?;
                check_set_nulls(resolved, batch, &images)?;
                images
            }
        };
        let rows = RecordBatch::try_new(table.schema.to_arrow(), images).map_err(|err| invalid(err.into()))?;
        let op = if resolved.set.is_some() { Op::Put } else { Op::Delete };
        Ok(Images { rows, op, expected: Some(expected), file: None })
    }
}

/// Refuses to set a value to NULL under `last_non_null`, where that write would have no effect.
fn check_set_nulls(resolved: &Resolved, was: &RecordBatch, images: &[ArrayRef]) -> Result<()> {
    let table = &resolved.table;
    for ((column, before), image) in table.schema.columns().iter().zip(&resolved.before).zip(images) {
        let Some(was) = before.map(|at| was.column(at)) else { continue };
        if (0..image.len()).any(|row| image.is_null(row) && was.is_valid(row)) {
            let message = format!(
                "UPDATE of column {:?} of table {} to NULL: with merge_mode = last_non_null, NULL keeps the old value; DELETE the row and INSERT it again",
                column.name, table.name
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
    }
    Ok(())
}

/// Refuses a SET of an unknown column, or of a column of the row key.
fn check_assignable(table: &TableDef, assignments: &[(String, ast::Expr)]) -> Result<()> {
    for (name, _) in assignments {
        let Some((at, _)) = table.schema.visible_column(name) else {
            let known = suggest(name, table.schema.visible_columns().map(|column| column.name.as_str()));
            let message = format!("table {} has no column {name:?}{known}", table.name);
            return Err(Error::invalid(Invalid::UnknownColumn, message));
        };
        if table.schema.is_key(at) {
            let message = format!(
                "column {name:?} is in the row key of table {}, which never changes; DELETE the row and INSERT \
                 another",
                table.name
            );
            return Err(Error::invalid(Invalid::KeyChange, message));
        }
    }
    Ok(())
}

impl crate::frontend::Frontend {
    /// Resolves the names in `change`, and builds the query that reads its rows. The query returns the sequence, the
    /// old columns (only the key for a DELETE), and the values of SET.
    pub(in crate::frontend) async fn resolve(&self, change: &Change, deadline: Deadline) -> Result<Resolved> {
        let table = self.routes().table(&change.table, deadline).await?;
        refuse_view(&table, "UPDATE or DELETE of")?;
        if table.schema.options().merge_mode == MergeMode::Append {
            let message = format!(
                "UPDATE or DELETE of table {}, which has merge_mode = append: its rows cannot change; TRUNCATE removes all rows, and a ttl removes old ones",
                table.name
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        let mut projection = vec![SEQUENCE.to_string()];
        let mut values = Vec::new();
        let mut before = Vec::new();
        let set = match &change.set {
            None => {
                projection.extend(table.schema.key().iter().map(|at| table.schema.columns()[*at].name.clone()));
                None
            }
            Some(assignments) => {
                let mut set: Vec<New> = Vec::with_capacity(table.schema.columns().len());
                let keeps = table.schema.options().merge_mode == MergeMode::LastNonNull;
                check_assignable(&table, assignments)?;
                for column in table.schema.columns() {
                    let assigned = assignments.iter().find(|(name, _)| *name == column.name);
                    before.push((keeps && assigned.is_some()).then(|| {
                        projection.push(column.name.clone());
                        projection.len() - 1
                    }));
                    set.push(match assigned {
                        None => {
                            projection.push(column.name.clone());
                            New::Old(projection.len() - 1)
                        }
                        Some((_, expr)) if is_default(expr) => New::Default,
                        Some((_, expr)) => {
                            values.push(for_column(expr.clone(), column.column_type));
                            New::Set(values.len() - 1)
                        }
                    });
                }
                // The values follow the columns.
                for new in &mut set {
                    if let New::Set(at) = new {
                        *at += projection.len();
                    }
                }
                Some(set)
            }
        };
        let column = |name: &String| {
            let idents = [&change.alias, name].map(|name| ast::Ident::with_quote('"', name.as_str()));
            SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(idents.into()))
        };
        let value = |(at, expr): (usize, ast::Expr)| SelectItem::ExprWithAlias {
            expr,
            alias: ast::Ident::with_quote('"', format!("__new_{at}")),
        };
        let items = projection.iter().map(column).chain(values.into_iter().enumerate().map(value)).collect();
        let query = select_from(TARGET, &change.alias, items, change.selection.clone());
        Ok(Resolved { table, query, set, before })
    }
}
