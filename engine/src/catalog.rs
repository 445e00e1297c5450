//! The objects of the catalog, as they are stored and sent: tables, views, regions and partition rules.
//!
//! Not here: the state machine that keeps the catalog ([`meta`](crate::meta)).

mod change;
mod findings;
mod plan_version;
mod split;
mod stack;
mod unique;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::change::{ClusterChange, LegacyChange, SinkSetting};
pub(crate) use self::change::{SinkChange, SinkStep, StoredChange, StoredSinkChange, StoredSinkStep};
pub use self::findings::Findings;
pub(crate) use self::findings::{Fate, FoundRegion, Traces};
pub use self::plan_version::PlanVersion;
pub use self::split::SplitJob;
pub use self::stack::successors;
pub(crate) use self::stack::{Stack, StackPlace, Stage, stage_name};
pub use self::unique::FailedIndex;
pub(crate) use self::unique::check_unique_indexes;
pub use self::view::ViewDef;
use crate::error::{Error, Invalid, Result};
use crate::types::{
    Column, ColumnId, ColumnType, IndexId, NodeId, ProcedureId, RegionId, ReplicaId, Schema, TableId, Timestamp, Value,
};

/// The definition of a table or view, and the placement of its regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDef {
    /// Never reused.
    pub id: TableId,
    /// Unique among the tables that exist, apart from [`successors`].
    pub name: String,
    /// Its columns, row key and options.
    pub schema: Schema,
    /// Which row belongs to which region.
    pub partition: PartitionRule,
    /// The regions, by number: region `i` holds partition `i`.
    pub regions: Vec<RegionDef>,
    /// The definition of a materialized view. None for a table.
    pub view: Option<Box<ViewDef>>,
    /// The backfill state of each index of the schema.
    pub indexes: BTreeMap<IndexId, IndexState>,
}

impl TableDef {
    /// Describes meta as a table of one region, so that its replicas can be moved like any other. The column is never
    /// read.
    pub fn of_meta(region: RegionDef) -> TableDef {
        let (name, column_type) = ("entry".to_string(), ColumnType::Binary);
        let column = Column {
            id: ColumnId(1),
            name: name.clone(),
            column_type,
            nullable: false,
            default: None,
            is_plain: false,
        };
        TableDef {
            id: region.id.table(),
            name: "meta".to_string(),
            schema: Schema::of_view(vec![column], &[name]),
            partition: PartitionRule::Hash { columns: Vec::new(), regions: 1 },
            regions: vec![region],
            view: None,
            indexes: BTreeMap::new(),
        }
    }

    /// The definition with only `region` in it. A replica does not need the table's other regions, which may be a
    /// thousand.
    pub fn of_region(&self, region: RegionId) -> TableDef {
        TableDef {
            id: self.id,
            name: self.name.clone(),
            schema: self.schema.clone(),
            partition: self.partition.clone(),
            regions: self.regions.iter().filter(|def| def.id == region).cloned().collect(),
            view: self.view.clone(),
            indexes: BTreeMap::new(),
        }
    }

    /// Returns an error for a view, because only its query determines its rows and columns.
    pub fn check_own(&self) -> Result<()> {
        if self.view.is_none() {
            return Ok(());
        }
        self.check_not_sink()?;
        let message =
            format!("{} is a materialized view: change the tables that it reads, or DROP and CREATE it", self.name);
        Err(Error::invalid(Invalid::Unsupported, message))
    }

    /// Returns an error for a sink or a hidden stage, which no query reads through an index.
    pub fn check_indexable(&self) -> Result<()> {
        self.check_not_sink()?;
        if !self.is_hidden() {
            return Ok(());
        }
        let (name, view) = (&self.name, self.public_name());
        let message = format!("{name} is a stage of materialized view {view}, and only {view} can have an index");
        Err(Error::invalid(Invalid::Unsupported, message))
    }

    /// Whether queries may use the index.
    pub(crate) fn is_index_ready(&self, index: IndexId) -> bool {
        self.indexes.get(&index).is_some_and(|state| state.is_ready)
    }

    /// Returns an error for a source, because only its topic writes its rows.
    pub fn check_not_source(&self) -> Result<()> {
        let Some(source) = self.schema.source() else { return Ok(()) };
        let message = format!("{} is a source: produce to topic {:?} to change its rows", self.name, source.topic);
        Err(Error::invalid(Invalid::Unsupported, message))
    }

    /// Returns an error for a sink, whose query users cannot change or build on.
    pub(crate) fn check_not_sink(&self) -> Result<()> {
        if self.schema.sink().is_none() {
            return Ok(());
        }
        Err(Error::invalid(
            Invalid::UnknownTable,
            format!("{} is a sink, not a table or a materialized view", self.name),
        ))
    }

    /// Why this view fails, or those that read this table, after one of its regions was recovered.
    pub(crate) fn why_recovery_fails_views(&self) -> String {
        format!("a region of {} was recovered and may have lost rows, so the view needs a REFILL", self.public_name())
    }

    /// Whether this is a view that reads `table` directly.
    pub fn reads(&self, table: TableId) -> bool {
        self.view.iter().flat_map(|view| &view.legs).any(|leg| leg.feeder == table)
    }
}

/// The backfill state of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexState {
    /// The procedure that watches its backfill, or watched it.
    pub job: ProcedureId,
    /// Whether the backfill is complete in all regions. Queries use the index from then on.
    pub is_ready: bool,
    /// When the index was recorded, by the clock of meta's leader at that time.
    pub started_at: Timestamp,
}

/// The hidden columns of a view, and the layout of its rows.
///
/// A view *without aggregates* has one row for each feeder row that passes its condition. Its row key is the feeder's
/// key if the query selects all of that key's columns unchanged. Otherwise it is [`KEY`](columns::KEY).
///
/// A view *with aggregates* has several rows for each group. The row key is [`PART`](columns::PART), the GROUP BY
/// columns, and [`VALUE`](columns::VALUE). GROUP BY columns that the query does not select unchanged are hidden. Part 0
/// is the row that SELECT shows, if it passes HAVING, so a read scans only those rows. Part 1 holds the state of the
/// group's aggregates in [`STATE`](columns::STATE). Parts 2 and up hold the values of DISTINCT, MIN and MAX calls.
///
/// Before plan version 3, the part follows the GROUP BY columns, and each value has a row of its own.
///
/// A *join* or a *top-N* has the same layout, with [`ID`](columns::ID) in place of the value. Its groups are its join
/// keys or its partitions, and each can show many rows.
///
/// A *sink* is a top-1 by the key of its messages. It also has the part [`MARKS`](columns::MARKS).
pub mod columns {
    use crate::types::{Condition, Predicate, Schema, Value};

    /// BINARY: tells the rows of a group apart in a join or a top-N.
    pub const ID: &str = "__id";
    /// BINARY: the leg (4 bytes, big endian), then the feeder's row key. For a feeder in append mode, the sequence
    /// follows (8 bytes, big endian).
    pub const KEY: &str = "__key";
    /// Prefix of the columns that a query groups by and does not select. The position in GROUP BY follows it.
    pub const GROUP: &str = "__group_";
    /// TINYINT UNSIGNED: which part of its group the row is.
    pub const PART: &str = "__part";
    /// BINARY: the value, encoded in the order in which the aggregate chooses. Empty in parts 0 and 1.
    pub const VALUE: &str = "__value";
    /// BINARY: the state of a group (part 1), or the number of occurrences of a value or a chunk of values (parts 2 and
    /// up).
    pub(crate) const STATE: &str = "__state";
    /// A part of a sink. It has one row for each key whose newest value the topic may lack.
    pub const MARKS: u8 = 3;

    /// Whether a column belongs to the engine and is hidden from users.
    pub fn is_hidden(name: &str) -> bool {
        name.starts_with("__")
    }

    /// The predicate that selects the rows that SELECT shows. None: it shows all rows.
    pub(crate) fn shown(schema: &Schema) -> Option<Predicate> {
        schema.column(PART).map(|_| Predicate { column: PART.to_string(), condition: Condition::Eq(Value::UInt(0)) })
    }
}

/// A scan of a feeder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLegDef")]
pub struct LegDef {
    /// The feeder: a table or a view.
    pub feeder: TableId,
    /// The feeder's name in the query.
    pub name: String,
    /// The feeder's schema when the view was created.
    pub schema: Schema,
    /// The columns that the query uses. While the view exists, they cannot be dropped, renamed or given another type.
    pub uses: BTreeSet<ColumnId>,
    /// Whether the feeder is a view.
    #[serde(skip_serializing)]
    pub reads_view: bool,
}

impl LegDef {
    /// A scan of `feeder`, equal to the one that its stored form decodes to.
    pub fn new(feeder: TableId, name: String, schema: Schema, uses: BTreeSet<ColumnId>) -> LegDef {
        // The stored form has no field for this. Only a view's row key can be NULL.
        let reads_view = schema.key().iter().filter_map(|at| schema.columns().get(*at)).any(|column| column.nullable);
        LegDef { feeder, name, schema, uses, reads_view }
    }
}

#[derive(Deserialize)]
#[serde(rename = "LegDef")]
struct StoredLegDef {
    feeder: TableId,
    name: String,
    schema: Schema,
    uses: BTreeSet<ColumnId>,
}

impl From<StoredLegDef> for LegDef {
    fn from(StoredLegDef { feeder, name, schema, uses }: StoredLegDef) -> LegDef {
        LegDef::new(feeder, name, schema, uses)
    }
}

/// A region and where its replicas are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionDef {
    /// Its id.
    pub id: RegionId,
    /// The replicas and their nodes. If possible, the group is initialized at the first replica, which becomes its
    /// first leader. Placement spreads the first replicas over the nodes.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
}

/// Which row belongs to which region. All columns are columns of the row key, so that a row never moves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionRule {
    /// One expression for each region. Exactly one is true for any row.
    Expressions {
        /// The columns that they name.
        columns: Vec<String>,
        /// In the order of the regions.
        expressions: Vec<PartitionExpr>,
    },
    /// By a stable hash of the encoded values of `columns`, into `regions` regions.
    Hash {
        /// The columns that are hashed.
        columns: Vec<String>,
        /// How many regions.
        regions: u32,
    },
}

impl PartitionRule {
    /// The rule with the column names after an ALTER that changed the schema `was` to `is`.
    pub fn renamed(&self, was: &Schema, is: &Schema) -> PartitionRule {
        let mut rule = self.clone();
        let follow = |name: &mut String| {
            let id = was.column(name).map(|(_, column)| column.id);
            if let Some(column) = is.columns().iter().find(|column| Some(column.id) == id) {
                name.clone_from(&column.name);
            }
        };
        match &mut rule {
            PartitionRule::Hash { columns, .. } => columns.iter_mut().for_each(follow),
            PartitionRule::Expressions { columns, expressions } => {
                columns.iter_mut().for_each(follow);
                expressions.iter_mut().for_each(|expression| expression.rename(&follow));
            }
        }
        rule
    }

    /// The columns that determine a row's region.
    pub fn columns(&self) -> &[String] {
        match self {
            PartitionRule::Expressions { columns, .. } | PartitionRule::Hash { columns, .. } => columns,
        }
    }

    /// How many regions a table with this rule has.
    pub fn regions(&self) -> u64 {
        match self {
            PartitionRule::Expressions { expressions, .. } => expressions.len() as u64,
            PartitionRule::Hash { regions, .. } => u64::from(*regions),
        }
    }
}

/// A boolean expression over the partition columns. A comparison with NULL treats NULL as less than every value.
///
/// Code that walks an expression recurses. So it is stored and sent as a list, and decoding refuses a list whose tree
/// would be too deep or too large ([`PartitionExpr::DEPTH`], [`PartitionExpr::COMPARISONS`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<Postfix>", try_from = "Vec<Postfix>")]
#[expect(missing_docs, reason = "the names say it")]
pub enum PartitionExpr {
    Compare { column: String, op: CompareOp, value: Value },
    And(Box<PartitionExpr>, Box<PartitionExpr>),
    Or(Box<PartitionExpr>, Box<PartitionExpr>),
}

impl PartitionExpr {
    /// Maximum depth of the tree. The limit for a statement is lower.
    pub(crate) const DEPTH: usize = 1_000;
    /// Maximum number of comparisons in one expression.
    pub const COMPARISONS: usize = 10_000;

    /// How many comparisons it has.
    pub fn comparisons(&self) -> usize {
        match self {
            PartitionExpr::Compare { .. } => 1,
            PartitionExpr::And(a, b) | PartitionExpr::Or(a, b) => a.comparisons() + b.comparisons(),
        }
    }

    fn rename(&mut self, follow: &impl Fn(&mut String)) {
        match self {
            PartitionExpr::Compare { column, .. } => follow(column),
            PartitionExpr::And(a, b) | PartitionExpr::Or(a, b) => {
                a.rename(follow);
                b.rename(follow);
            }
        }
    }
}

/// A [`PartitionExpr`] in postfix order: an operator follows its two operands.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Postfix {
    Compare { column: String, op: CompareOp, value: Value },
    And,
    Or,
}

impl From<PartitionExpr> for Vec<Postfix> {
    fn from(expr: PartitionExpr) -> Vec<Postfix> {
        // Built in reverse: the root, its right side, its left side.
        let mut reversed = Vec::new();
        let mut todo = vec![expr];
        while let Some(expr) = todo.pop() {
            let (join, a, b) = match expr {
                PartitionExpr::Compare { column, op, value } => {
                    reversed.push(Postfix::Compare { column, op, value });
                    continue;
                }
                PartitionExpr::And(a, b) => (Postfix::And, a, b),
                PartitionExpr::Or(a, b) => (Postfix::Or, a, b),
            };
            reversed.push(join);
            todo.extend([*a, *b]);
        }
        reversed.reverse();
        reversed
    }
}

impl TryFrom<Vec<Postfix>> for PartitionExpr {
    type Error = String;

    fn try_from(postfix: Vec<Postfix>) -> Result<PartitionExpr, String> {
        if postfix.len() >= PartitionExpr::COMPARISONS * 2 {
            return Err(format!("a partition of more than {} comparisons", PartitionExpr::COMPARISONS));
        }
        // Each operand with its depth.
        let mut operands: Vec<(PartitionExpr, usize)> = Vec::new();
        for next in postfix {
            let join = match next {
                Postfix::Compare { column, op, value } => {
                    operands.push((PartitionExpr::Compare { column, op, value }, 1));
                    continue;
                }
                Postfix::And => PartitionExpr::And,
                Postfix::Or => PartitionExpr::Or,
            };
            let (Some((b, right)), Some((a, left))) = (operands.pop(), operands.pop()) else {
                return Err("a partition that joins what is not there".into());
            };
            let depth = left.max(right) + 1;
            if depth > PartitionExpr::DEPTH {
                return Err(format!("a partition deeper than {}", PartitionExpr::DEPTH));
            }
            operands.push((join(Box::new(a), Box::new(b)), depth));
        }
        match (operands.pop(), operands.pop()) {
            (Some((expr, _)), None) => Ok(expr),
            _ => Err("a partition is not a single expression".into()),
        }
    }
}

/// A comparison operator of a partition expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum CompareOp {
    Eq,
    NotEq,
    Lt,
    LtEq,
    Gt,
    GtEq,
}

/// The request of a CREATE TABLE. Meta assigns the ids and places the replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTable {
    /// The name.
    pub name: String,
    /// Columns, row key and options, version 1.
    pub schema: Schema,
    /// Checked already: no gaps, no overlaps.
    pub partition: PartitionRule,
    /// Replicas of each region; none: three, or as many as there are nodes.
    pub replicas: Option<u32>,
    /// Whether an existing table of that name counts as success.
    pub if_not_exists: bool,
    /// The definition of a materialized view. None for a table.
    pub view: Option<Box<ViewDef>>,
}

impl RegionDef {
    /// The region's replica on `node`.
    pub(crate) fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas.iter().find(|(_, at)| **at == node).map(|(replica, _)| *replica)
    }
}

impl CreateTable {
    /// The request for a table like `table`, with new regions.
    pub fn again(table: TableDef) -> CreateTable {
        CreateTable {
            name: table.name,
            schema: table.schema,
            partition: table.partition,
            replicas: table.regions.first().map(|region| region.replicas.len() as u32),
            if_not_exists: false,
            view: table.view,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(value: i64) -> PartitionExpr {
        PartitionExpr::Compare { column: "a".into(), op: CompareOp::Eq, value: Value::Int(value) }
    }

    fn or(a: PartitionExpr, b: PartitionExpr) -> PartitionExpr {
        PartitionExpr::Or(Box::new(a), Box::new(b))
    }

    #[test]
    fn a_partition_comes_back_as_it_went() {
        let and = PartitionExpr::And(Box::new(or(compare(1), compare(2))), Box::new(compare(3)));
        let expr = or(compare(4), or(and, compare(5)));
        let bytes = postcard::to_vec(&expr).unwrap();
        assert_eq!(postcard::from_bytes::<PartitionExpr>(&bytes).unwrap(), expr);
        assert_eq!(expr.comparisons(), 5);
    }

    #[test]
    fn a_partition_that_would_use_up_the_stack_is_not_read() {
        let read = |postfix: Vec<Postfix>| postcard::from_bytes::<PartitionExpr>(&postcard::to_vec(&postfix).unwrap());
        let one = || Postfix::Compare { column: "a".into(), op: CompareOp::Eq, value: Value::Int(1) };
        let chain = |len: usize| {
            (1..len).fold(vec![one()], |mut chain, _| {
                chain.extend([one(), Postfix::Or]);
                chain
            })
        };
        assert!(read(chain(PartitionExpr::DEPTH)).is_ok());
        assert!(read(chain(PartitionExpr::DEPTH + 1)).is_err());
        assert!(read(chain(PartitionExpr::COMPARISONS + 1)).is_err());
        for wrong in [vec![], vec![Postfix::And], vec![one(), Postfix::Or], vec![one(), one()]] {
            assert!(read(wrong.clone()).is_err(), "{wrong:?}");
        }
    }
}
