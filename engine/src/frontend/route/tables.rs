//! Finds the definitions of tables, in the cache or at meta.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::{Instant, timeout};

use super::cache::Known;
use super::{Routes, mismatch};
use crate::catalog::{TableDef, successors};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::sql::suggest;

impl Routes {
    /// The table called `name`; an error with a suggestion if there is none.
    pub(crate) async fn table(&self, name: &str, deadline: Deadline) -> Result<Arc<TableDef>> {
        // No error tells a frontend that an index has become ready. So a definition with an unfinished index expires,
        // but only after `retry_max_ms`, so that not every statement asks meta.
        let age_max = Duration::from_millis(self.options.retry_max_ms);
        let is_good =
            |known: &&Known| known.table.indexes.values().all(|index| index.is_ready) || known.at.elapsed() < age_max;
        let known = self.cache().tables.get(name).filter(is_good).map(|known| known.table.clone());
        match known {
            Some(table) => Ok(table),
            None => self.table_refreshed(name, deadline).await,
        }
    }

    /// The table as it is at meta, or the cached one if meta does not answer soon.
    pub(crate) async fn table_refreshed(&self, name: &str, deadline: Deadline) -> Result<Arc<TableDef>> {
        let cached = self.cache().tables.get(name).map(|known| known.table.clone());
        let Some(cached) = cached else { return self.table_now(name, deadline).await };
        match timeout(self.soon(deadline), self.table_now(name, deadline)).await {
            Ok(Err(err)) if !err.is_retryable() => Err(err),
            Ok(Ok(table)) => Ok(table),
            Ok(Err(_)) | Err(_) => Ok(cached),
        }
    }

    /// The table called `name` as it is at meta.
    pub(crate) async fn table_now(&self, name: &str, deadline: Deadline) -> Result<Arc<TableDef>> {
        match self.meta(MetaRequest::Table { name: name.to_string() }, deadline).await.result? {
            MetaAnswer::Table(Some(table)) => {
                let table = Arc::new(table);
                self.remember(table.clone());
                Ok(table)
            }
            MetaAnswer::Table(None) => {
                self.forget(name);
                let tables = self.serving_tables(deadline).await?;
                let known = suggest(name, tables.iter().map(|table| table.name.as_str()));
                Err(Error::invalid(Invalid::UnknownTable, format!("there is no table {name:?}{known}")))
            }
            other => Err(mismatch(&other)),
        }
    }

    /// The tables that statements can name.
    pub(crate) async fn serving_tables(&self, deadline: Deadline) -> Result<Vec<TableDef>> {
        let mut tables = self.tables(deadline).await?;
        let successors = successors(&tables);
        tables.retain(|table| !successors.contains(&table.id));
        Ok(tables)
    }

    /// All tables by name, and then the successors of views.
    pub(crate) async fn tables(&self, deadline: Deadline) -> Result<Vec<TableDef>> {
        match self.meta(MetaRequest::Tables, deadline).await.result? {
            MetaAnswer::Tables(tables) => Ok(tables),
            other => Err(mismatch(&other)),
        }
    }

    /// Caches a definition that meta has just returned.
    pub(crate) fn remember(&self, table: Arc<TableDef>) {
        let mut cache = self.cache();
        let known = Known { table: table.clone(), at: Instant::now() };
        let before = cache.tables.insert(table.name.clone(), known);
        cache.changes += u64::from(before.is_some_and(|before| *before.table != *table));
    }

    /// Removes a stale definition from the cache.
    pub(crate) fn forget(&self, name: &str) {
        self.cache().tables.remove(name);
    }

    /// Removes all definitions from the cache. For an error that shows that one is stale, but not which one.
    pub(crate) fn forget_tables(&self) {
        let mut cache = self.cache();
        cache.tables.clear();
        cache.changes += 1;
    }

    /// How often a cached definition was found to be stale.
    pub(crate) fn changes(&self) -> u64 {
        self.cache().changes
    }

    /// Removes the cached definitions that differ from meta's, and returns whether there were any. A statement must not
    /// be refused because of a stale definition, so the caller checks this before it reports such an error.
    pub(crate) async fn forget_changed(&self, deadline: Deadline) -> Result<bool> {
        if self.cache().tables.is_empty() {
            return Ok(false);
        }
        let tables: BTreeMap<String, TableDef> =
            self.serving_tables(deadline).await?.into_iter().map(|table| (table.name.clone(), table)).collect();
        let mut cache = self.cache();
        let before = cache.tables.len();
        cache.tables.retain(|name, cached| tables.get(name).is_some_and(|table| *table == *cached.table));
        let is_changed = cache.tables.len() < before;
        cache.changes += u64::from(is_changed);
        Ok(is_changed)
    }

    /// The timeout of a request that a statement can do without. It is long enough to try a second node, and at most
    /// half of the statement's remaining time.
    fn soon(&self, deadline: Deadline) -> Duration {
        (deadline.left() / 2).min(3 * Duration::from_millis(self.options.rpc_timeout_ms))
    }
}
