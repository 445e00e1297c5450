//! What a statement means, without running it: the statements beyond what DataFusion parses, the types of columns, the
//! rules of partitions, constants and casts, and the settings that queries are planned with.
//!
//! 1. [`parse`] makes a [`Statement`] of the text; what is not supported is refused here, by name.
//! 2. [`CreateTable::resolve`] checks a table and gives what meta is asked to create; [`partition`] finds the gaps and
//!    overlaps of its regions.
//! 3. [`Planner`] plans queries and evaluates constants with DataFusion; [`cast`] turns values into those of a column.
//! 4. [`CreateView::resolve`] does for a materialized view what 2. does for a table, and [`view_plan`] says how its rows come
//!    from those of the tables that it reads.
//!
//! Pure: nothing here asks a node, waits, or reads a clock; the time of a statement and its [`Budget`] are passed in. Running a statement is
//! the [`frontend`](crate::frontend)'s.

mod alter;
mod budget;
mod cast;
mod class;
mod compat;
mod create;
mod definition;
mod error;
mod label;
pub(crate) mod lookup;
mod meter;
mod names;
mod parameters;
mod parser;
pub mod partition;
mod planner;
mod postgres;
mod scalar;
mod setting;
mod sink;
mod source;
pub(crate) mod text;
pub(crate) mod tree;
mod types;
mod unique;
mod values;
mod view;
pub(crate) mod visit;

use std::collections::BTreeSet;
use std::time::Duration;

use datafusion::sql::sqlparser::ast;

use crate::access::{Password, UserChange};
use crate::catalog::ClusterChange;
use crate::types::{NodeId, SourceControl};

pub use alter::{AlterTable, Written};
pub use budget::Budget;
pub(crate) use cast::result_to_column;
pub use cast::{to_column, to_value};
pub use class::{Class, Effect};
pub use compat::checked::{checked, checked_condition};
pub use create::{CreateTable, Partition};
pub use definition::{create_index_statements, create_statement, quote_name, with_real_for_float};
pub(crate) use definition::{default_text, shown_columns};
pub use error::invalid;
pub(crate) use label::is_labelled;
pub(crate) use meter::{Meter, array_bytes};
pub use names::{folded_name, nearest, suggest};
pub(crate) use parameters::ParameterTypes;
pub use parser::{parse, redact};
pub(crate) use parser::{parse_prepared, parse_tokens, tokenize};
pub use planner::{Evaluator, Planner, TARGET, Tables};
pub use postgres::groups::with_determined_groups;
pub(crate) use scalar::as_written;
pub(crate) use scalar::convert::{Excess, convert};
pub(crate) use scalar::decimal::{Rounding, divided};
pub use setting::Setting;
pub use sink::{CreateSink, SinkStatement, SinkVerb};
pub use unique::Unique;
pub use values::{Values, for_column, is_default};
#[cfg(test)]
pub(crate) use view::stages_under;
pub use view::{
    AggregatePlan, Call, CreateView, Function, KeyedPlan, LegPlan, Operator, StagePlan, break_ties, restated,
    stage_plan,
};
pub(crate) use view::{
    ViewPlan, as_staged, explain as explain_view, in_query_order, redefine as redefine_view, row_key,
};

/// One statement, as written: names are folded (an unquoted one to lower case), nothing is looked up.
#[derive(Clone, Debug)]
pub enum Statement {
    /// `CREATE TABLE ..` or `CREATE SOURCE ..`
    CreateTable(Box<CreateTable>),
    /// `DROP TABLE [IF EXISTS] name [CASCADE]`
    DropTable {
        /// The table.
        name: String,
        /// Whether it is fine that there is none.
        if_exists: bool,
        /// Whether the views that read it go with it.
        cascade: bool,
    },
    /// `DROP SOURCE [IF EXISTS] name [CASCADE]`
    DropSource {
        /// The source.
        name: String,
        /// Whether a missing source counts as success.
        if_exists: bool,
        /// Whether the views that read it are dropped too.
        cascade: bool,
    },
    /// `PAUSE SOURCE name`, `RESUME SOURCE name` or `ALTER SOURCE name ..`
    ControlSource {
        /// The source.
        name: String,
        /// The change.
        control: SourceControl,
    },
    /// `CREATE MATERIALIZED VIEW ..`
    CreateView(Box<CreateView>),
    /// `CREATE OR REPLACE MATERIALIZED VIEW ..`
    ReplaceView(Box<CreateView>),
    /// `DROP MATERIALIZED VIEW [IF EXISTS] name [CASCADE]`
    DropView {
        /// The view.
        name: String,
        /// Whether it is fine that there is none.
        if_exists: bool,
        /// Whether the views that read it go with it.
        cascade: bool,
    },
    /// `REFILL MATERIALIZED VIEW name`
    RefillView {
        /// The view.
        name: String,
    },
    /// `REFILL MATERIALIZED VIEW CONCURRENTLY name [WITH (regions = n)]`
    RefillConcurrently {
        /// The view.
        name: String,
        /// Its new number of regions, if any.
        regions: Option<u32>,
    },
    /// CREATE, ALTER, DROP, PAUSE, RESUME, REFILL or WAIT FOR of a sink.
    Sink(SinkStatement),
    /// `CREATE [UNIQUE] INDEX [IF NOT EXISTS] name ON table (columns)`
    CreateIndex {
        /// Its name.
        name: String,
        /// The table.
        table: String,
        /// The columns in order, each once.
        columns: Vec<String>,
        /// Whether no two rows may be equal in them.
        is_unique: bool,
        /// Whether it is fine that there is such an index.
        if_not_exists: bool,
    },
    /// `DROP INDEX [IF EXISTS] name ON table`
    DropIndex {
        /// The index.
        name: String,
        /// The table.
        table: String,
        /// Whether it is fine that there is none.
        if_exists: bool,
    },
    /// `ALTER TABLE ..`
    AlterTable(AlterTable),
    /// `TRUNCATE [TABLE] name`
    TruncateTable {
        /// The table.
        name: String,
    },
    /// `INSERT INTO ..`, an upsert.
    Insert(Insert),
    /// `UPDATE ..` or `DELETE FROM ..`.
    Change(Box<Change>),
    /// `SELECT ..`, `VALUES ..`, `WITH .. SELECT ..`
    Query(Box<ast::Query>),
    /// `EXPLAIN ..` of a statement that reads, or creates what reads.
    Explain(Box<Statement>),
    /// `SET name = value`, for the session
    Set(Setting),
    /// `SHOW TABLES`
    ShowTables,
    /// `SHOW JOBS`
    ShowJobs,
    /// `PAUSE | RESUME | CANCEL JOB n`, `ALTER JOB n ..`
    Job {
        /// The number of the job.
        id: u64,
        /// What becomes of it.
        verb: JobVerb,
    },
    /// `WAIT FOR .. [TIMEOUT time]`
    WaitFor {
        /// What is to be ready.
        what: WaitFor,
        /// How long; none: as long as a statement may take.
        timeout: Option<Duration>,
    },
    /// `FLUSH [MATERIALIZED VIEW name] [TIMEOUT time]`
    Flush {
        /// The view to wait for. None: all that are ready.
        view: Option<String>,
        /// How long to wait. None: as long as a statement may take.
        timeout: Option<Duration>,
    },
    /// `ADMIN CHECK MATERIALIZED VIEW name`
    CheckView {
        /// The view.
        name: String,
    },
    /// `ADMIN CHECK INDEX name ON table`
    CheckIndex {
        /// The index.
        name: String,
        /// The table.
        table: String,
    },
    /// `ADMIN CHECKSUM TABLE name`
    Checksum {
        /// The table.
        table: String,
    },
    /// `ADMIN .. TABLE name`
    Admin {
        /// What to do.
        verb: AdminVerb,
        /// The table.
        table: String,
    },
    /// `ADMIN MOVE REPLICA OF TABLE name REGION n FROM NODE n TO NODE n`
    MoveReplica {
        /// The table.
        table: String,
        /// The number of the region.
        region: u32,
        /// The node whose replica leaves.
        from: NodeId,
        /// The node that gets one.
        to: NodeId,
    },
    /// `DESCRIBE name`
    Describe {
        /// The table or view.
        name: String,
    },
    /// `SHOW CREATE TABLE name` or `SHOW CREATE MATERIALIZED VIEW name`
    ShowCreate {
        /// The table or view.
        name: String,
        /// Whether it must be a view.
        is_view: bool,
    },
    /// `CREATE USER ..`, `ALTER USER ..` or `DROP USER ..`
    User {
        /// The user's name.
        name: String,
        /// The change.
        change: UserChange<Password>,
    },
    /// `SHOW USERS`
    ShowUsers,
    /// `ALTER .. SET (replicas = n)`, `ADMIN REMOVE NODE n`, `ADMIN KEEP NODE n` or `ADMIN REBALANCE`
    ChangeCluster(ClusterChange),
    /// `ADMIN RECOVER ..`
    Recover(Recovery),
    /// `ALTER TABLE name SET (regions = n [, fill_rate_limit = m])`
    SplitTable {
        /// The table.
        name: String,
        /// Its new number of regions.
        regions: u32,
        /// The most rows per second to read from each region.
        rate_limit: Option<u64>,
    },
    /// `REFILL MATERIALIZED VIEW name WITH (regions = n)`
    RepartitionView {
        /// The view.
        name: String,
        /// Its new number of regions.
        regions: u32,
    },
}

impl Statement {
    /// The time that it may take where others have `usual`: one that waits says for how long. (A second more, for its answer.)
    pub fn patience(&self, usual: Duration) -> Duration {
        match self {
            Statement::WaitFor { timeout: Some(timeout), .. }
            | Statement::Flush { timeout: Some(timeout), .. }
            | Statement::Sink(SinkStatement { verb: SinkVerb::Wait { timeout: Some(timeout) }, .. }) => {
                usual.max(timeout.saturating_add(Duration::from_secs(1)))
            }
            _ => usual,
        }
    }

    /// Whether it changes a setting of its session.
    pub fn is_setting(&self) -> bool {
        matches!(self, Statement::Set(_))
    }

    /// The view that it gives a successor.
    pub fn replaced_view(&self) -> Option<&String> {
        match self {
            Statement::ReplaceView(view) => Some(&view.name),
            Statement::RefillConcurrently { name, .. } => Some(name),
            _ => None,
        }
    }
}

/// `ADMIN RECOVER WITHOUT NODES n, .. [WITH EMPTY REGIONS] [ACCEPT DATA LOSS]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The nodes whose replicas are lost.
    pub without: BTreeSet<NodeId>,
    /// Whether a region without a surviving replica starts empty.
    pub starts_empty: bool,
    /// False: the statement only reports.
    pub accepts_loss: bool,
}

/// What an administrator may ask for that happens by itself sooner or later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminVerb {
    /// Write the memtables of each replica to files.
    Flush,
    /// Merge the files of each replica; `is_strict`: split those first that have rows of several time windows.
    Compact {
        /// `STRICT WINDOW`
        is_strict: bool,
    },
    /// Keep what is visible now readable.
    Pin {
        /// Its name.
        name: String,
    },
    /// Let go what is pinned.
    Unpin {
        /// Its name.
        name: String,
    },
    /// Hand the leadership of a region over.
    Transfer {
        /// The number of the region.
        region: u32,
        /// The node whose replica is to lead.
        to: NodeId,
    },
    /// Stop replicas on a node.
    Close {
        /// The number of the region; none: all that have a replica there.
        region: Option<u32>,
        /// The node.
        on: NodeId,
        /// `WITH FLUSH`
        flush: bool,
    },
    /// Start replicas that were stopped.
    Open {
        /// As above.
        region: Option<u32>,
        /// The node.
        on: NodeId,
    },
}

/// What becomes of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobVerb {
    /// `PAUSE JOB n`
    Pause,
    /// `RESUME JOB n`
    Resume,
    /// `CANCEL JOB n`
    Cancel,
    /// `ALTER JOB n SET rate_limit = m`: rows a second, at least 1; none: `UNSET rate_limit`.
    RateLimit(Option<u64>),
}

/// What a statement waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// `WAIT FOR MATERIALIZED VIEW name`
    View(String),
    /// `WAIT FOR INDEX name ON table`
    Index {
        /// The index.
        name: String,
        /// The table.
        table: String,
    },
    /// `WAIT FOR TABLE name`
    Table(String),
    /// `WAIT FOR SOURCE name`
    Source(String),
    /// `WAIT FOR CLUSTER`
    Cluster,
}

/// `INSERT INTO table [(columns)] source`
#[derive(Clone, Debug)]
pub struct Insert {
    /// The table.
    pub table: String,
    /// The columns that the source gives, in its order; none: the first columns of the table.
    pub columns: Option<Vec<String>>,
    /// Where the rows come from.
    pub source: Source,
}

/// Where the rows of an INSERT come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// `VALUES (..), (..)`: one expression for each column of each row.
    Values(Values),
    /// A query.
    Query(Box<ast::Query>),
}

/// `UPDATE table [AS alias] SET .. [WHERE ..]` or `DELETE FROM table [AS alias] [WHERE ..]`
#[derive(Clone, Debug)]
pub struct Change {
    /// The table.
    pub table: String,
    /// What the expressions call it.
    pub alias: String,
    /// Which rows; none: all.
    pub selection: Option<ast::Expr>,
    /// The new values of an UPDATE by column; none: the rows are deleted.
    pub set: Option<Vec<(String, ast::Expr)>>,
}
