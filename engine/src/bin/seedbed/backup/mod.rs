//! `seedbed backup` and `seedbed restore`.
//!
//! A backup is a folder: one Parquet file for each region, and a [`manifest`] with the definitions as SQL, the offsets
//! of sources and the names of ingested files. Both commands run a frontend in their own process, which reads and
//! writes at the leaders and follows them through failures.

mod definitions;
mod intake;
mod load;
mod manifest;
mod restore;
mod rows;
mod save;

use std::time::Duration;

use engine::catalog::TableDef;
use engine::error::Result;
use engine::frontend::Frontend;
use engine::protocol::meta::{MetaAnswer, MetaRequest};

pub use self::restore::Restore;
pub use self::save::save;
use crate::client::unexpected_answer;

/// The cluster's tables, and the views that serve. The statement of a view creates its hidden stages.
async fn catalog(frontend: &Frontend, within: Duration) -> Result<Vec<TableDef>> {
    match frontend.ask_meta(MetaRequest::Tables, within).await? {
        MetaAnswer::Tables(tables) => {
            let successors = engine::catalog::successors(&tables);
            Ok(tables.into_iter().filter(|table| !table.is_hidden() && !successors.contains(&table.id)).collect())
        }
        _ => Err(unexpected_answer()),
    }
}
