//! `CREATE MATERIALIZED VIEW`: what its query asks for, as stages. A stage has legs and at most one aggregate, join or top-N.
//!
//! The plan is made from the definition in the catalog ([`plan`]), on every node and after every restart, and is the same each
//! time: it depends on the text of the query and the columns of its feeders as they were at CREATE, on no catalog, clock or option.
//! What a new release does with a view whose plan it would make differently is in [`version`].

mod certain;
mod condition;
mod explain;
mod join;
mod plan;
mod refuse;
mod reorder;
mod resolve;
mod restate;
mod rewrite;
mod stages;
mod stored;
#[cfg(test)]
mod tests;
mod top;
mod unused;
mod version;

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;

use crate::catalog::PlanVersion;
use crate::types::ColumnType;

pub(crate) use explain::explain;
pub(crate) use plan::{as_staged, in_query_order};
pub use resolve::CreateView;
pub(crate) use resolve::redefine;
pub use restate::restated;
pub(crate) use rewrite::row_key;
pub(super) use rewrite::with_joins;
#[cfg(test)]
pub(crate) use tests::stages_under;
pub use top::break_ties;
pub use version::stage_plan;

/// All that one stage of a view does.
#[derive(Clone, Debug)]
pub struct StagePlan {
    /// Its legs, its columns, and its aggregate if it has one.
    pub plan: ViewPlan,
    /// Its join or top-N, if it has one.
    pub keyed: Option<KeyedPlan>,
    /// Why the view must be refilled. None: it goes on.
    pub(crate) outdated: Option<String>,
}

/// A join or a top-N. It stores the rows of its legs by a key.
///
/// The outputs of each leg are the key, the sort keys of a top-N, and then that leg's columns of `result.input`.
#[derive(Clone, Debug)]
pub struct KeyedPlan {
    /// What it does with the rows of one key.
    pub operator: Operator,
    /// The types of the join key, or of PARTITION BY.
    pub keys: Vec<ColumnType>,
    /// For each column of the key, the view's column that shows it unchanged.
    pub(crate) shown_keys: Vec<Option<usize>>,
    /// Computes the view's row from a pair or a winner.
    pub result: LegPlan,
}

/// The operator of a [`KeyedPlan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Pairs each left row with each right row. A key with a NULL matches nothing.
    Join {
        /// The number of legs on the left side. They come first.
        left_legs: usize,
        /// The number of the left side's columns in a pair. They come first.
        left_columns: usize,
        /// Whether a left row without a match is padded with NULLs.
        keeps_left: bool,
    },
    /// Keeps the first rows. Ties are broken by the columns of the rows, ascending with NULLs first.
    Top {
        /// The direction of each sort key.
        order: Vec<SortOptions>,
        /// The number of rows.
        limit: u64,
    },
}

/// What a view does with the rows of its feeders.
#[derive(Clone, Debug)]
pub struct ViewPlan {
    /// One for each scan of a feeder, in the order of [`ViewDef::legs`](crate::catalog::ViewDef::legs).
    pub legs: Vec<LegPlan>,
    /// What the outputs of the legs are folded by; none: they are the rows of the view, or the input of a [`KeyedPlan`].
    pub aggregate: Option<AggregatePlan>,
    /// The columns that `SELECT *` shows.
    pub columns: Vec<(String, ColumnType)>,
}

/// What becomes of one row of a feeder: nothing, or one row.
#[derive(Clone, Debug)]
pub struct LegPlan {
    /// The feeder's columns that SELECT shows, by name (without qualifiers): what the expressions are over.
    pub input: Arc<DFSchema>,
    /// Rows for which it is not true are left out.
    pub filter: Option<Expr>,
    /// Of a view without aggregates its columns; otherwise the expressions of GROUP BY, then the inputs of the aggregates. Each is
    /// cast to the type that the column, or the aggregate, has.
    pub outputs: Vec<Expr>,
}

/// GROUP BY, aggregates, HAVING and what is computed of them.
#[derive(Clone, Debug)]
pub struct AggregatePlan {
    /// How many of the legs' outputs are grouped by. 0: all rows are one group, which is always there.
    pub groups: usize,
    /// The aggregates.
    pub calls: Vec<Call>,
    /// What `having` and `outputs` are over: the columns of GROUP BY (`g0`, `g1`, ..), then the results of the calls (`a0`, ..).
    pub input: Arc<DFSchema>,
    /// Groups for which it is not true are not shown.
    pub having: Option<Expr>,
    /// The view's columns.
    pub outputs: Vec<Expr>,
}

/// One aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// What it computes.
    pub function: Function,
    /// Position, in the legs' outputs, of its input; none: it counts rows.
    pub input: Option<usize>,
    /// The type of the input; that of a count of rows says nothing.
    pub input_type: ColumnType,
    /// The type of the result.
    pub output_type: ColumnType,
    /// It decides how an average of DECIMALs is rounded, and whether a sum of floats can overflow.
    pub version: PlanVersion,
}

/// What an aggregate computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Function {
    /// `COUNT(*)`; and `COUNT(x)`: how many are not NULL.
    Count,
    /// `SUM(x)`
    Sum,
    /// `AVG(x)`
    Avg,
    /// `MIN(x)`
    Min,
    /// `MAX(x)`
    Max,
    /// `COUNT(DISTINCT x)`
    CountDistinct,
    /// `SUM(DISTINCT x)`
    SumDistinct,
    /// `AVG(DISTINCT x)`
    AvgDistinct,
    /// `BOOL_AND(x)`
    BoolAnd,
    /// `BOOL_OR(x)`
    BoolOr,
}

impl Function {
    /// The function that it applies to the distinct values; itself if it has no DISTINCT.
    pub fn without_distinct(self) -> Function {
        match self {
            Function::CountDistinct => Function::Count,
            Function::SumDistinct => Function::Sum,
            Function::AvgDistinct => Function::Avg,
            other => other,
        }
    }

    /// Whether it counts each value once.
    pub fn is_distinct(self) -> bool {
        self.without_distinct() != self
    }

    /// The SQL before its argument, such as `count(DISTINCT `.
    pub(crate) fn opening(self) -> &'static str {
        match self {
            Function::Count => "count(",
            Function::Sum => "sum(",
            Function::Avg => "avg(",
            Function::Min => "min(",
            Function::Max => "max(",
            Function::CountDistinct => "count(DISTINCT ",
            Function::SumDistinct => "sum(DISTINCT ",
            Function::AvgDistinct => "avg(DISTINCT ",
            Function::BoolAnd => "bool_and(",
            Function::BoolOr => "bool_or(",
        }
    }
}
