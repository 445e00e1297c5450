//! What a plan shows about how its result can be compared.
//!
//! A query is *portable* if the engine means the same by it as DataFusion. It may use joins, UNION of equal types,
//! DISTINCT, GROUP BY, LIMIT, ranks, totals of whole partitions, uncorrelated subqueries, comparisons of equal types, and
//! the common operators, functions and aggregates on booleans, integers, doubles and strings. It may not compute with
//! decimals, times, REALs, NaN or infinity, sort floats, or use other windows: `engine/src/sql/compat` corrects those.
//! A sum or an average of integers is a decimal, so it may not divide such a sum or have such an average.

use std::collections::BTreeSet;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, WindowFrameUnits};
use datafusion::scalar::ScalarValue;

/// COALESCE and its relatives.
pub(super) const COALESCING: [&str; 3] = ["coalesce", "nvl", "nvl2"];

const PORTABLE_FUNCTIONS: [&str; 12] = [
    "abs",
    "btrim",
    "character_length",
    "coalesce",
    "concat",
    "greatest",
    "least",
    "lower",
    "nullif",
    "nvl",
    "substr",
    "upper",
];

/// The aggregates that return one of their inputs, or count them.
const CHOOSING: [&str; 3] = ["count", "max", "min"];

/// The starts of the names of the other aggregates whose results do not depend on the order of rows, except for
/// rounding.
const COMPUTING: [&str; 12] =
    ["avg", "bit_", "bool_", "corr", "covar", "grouping", "median", "percentile_cont", "regr_", "stddev", "sum", "var"];

/// The window functions that give equal rows equal values.
const RANKING: [&str; 4] = ["cume_dist", "dense_rank", "percent_rank", "rank"];

/// No product of a few floats below this is infinite.
const ORDINARY: f64 = 1e30;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Traits {
    pub(super) is_portable: bool,
    /// The result depends on the order in which rows are read. Limits and windows are left to [`ties`](super::ties).
    pub(super) depends_on_order: bool,
    /// An aggregate computes a float.
    pub(super) is_rounded: bool,
    /// Each such aggregate is the sum or the average of a column.
    pub(super) sums_only_columns: bool,
    pub(super) has_subquery: bool,
    pub(super) has_distinct: bool,
    pub(super) coalesces: bool,
    divides: bool,
    pub(super) sums: bool,
    /// The names of all columns that it uses.
    pub(super) columns: BTreeSet<String>,
}

impl Traits {
    pub(super) fn of(plan: &LogicalPlan) -> Traits {
        let mut traits = Traits { is_portable: true, sums_only_columns: true, ..Traits::default() };
        let visited = plan.apply_with_subqueries(|node| {
            traits.note_node(node);
            let schema = merge_schema(&node.inputs());
            node.apply_expressions(|expr| {
                expr.apply(|part| {
                    traits.note_expression(part, &schema);
                    Ok(TreeNodeRecursion::Continue)
                })
            })
        });
        visited.expect("no visit fails");
        traits.is_portable &= !(traits.divides && traits.sums);
        traits
    }

    fn note_node(&mut self, node: &LogicalPlan) {
        match node {
            LogicalPlan::Distinct(Distinct::On(_)) => self.depends_on_order = true,
            LogicalPlan::Distinct(_) => self.has_distinct = true,
            LogicalPlan::Subquery(_) => self.has_subquery = true,
            // DataFusion sorts -0.0 before 0.0.
            LogicalPlan::Sort(sort) => {
                self.is_portable &=
                    sort.expr.iter().all(|key| key.expr.get_type(sort.input.schema()).is_ok_and(|of| !of.is_floating()))
            }
            LogicalPlan::Unnest(_) => self.is_portable = false,
            LogicalPlan::Union(union) => {
                let types = |plan: &LogicalPlan| -> Vec<DataType> {
                    plan.schema().fields().iter().map(|field| field.data_type().clone()).collect()
                };
                self.is_portable &= union.inputs.iter().all(|input| types(input) == types(node));
            }
            // DataFusion takes a unique key of one side for a key of the join.
            LogicalPlan::Join(join) => {
                let has_no_key = |side: &LogicalPlan| side.schema().functional_dependencies().is_empty();
                self.is_portable &= has_no_key(&join.left) && has_no_key(&join.right);
            }
            _ => {}
        }
    }

    fn note_expression(&mut self, expr: &Expr, schema: &DFSchema) {
        self.is_portable = self.is_portable && is_portable(expr, schema);
        let is_float = || expr.get_type(schema).map_or(true, |of| of.is_floating());
        self.divides |= matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::Divide, .. }));
        self.sums |= matches!(expr, Expr::AggregateFunction(call) if call.func.name() == "sum")
            || matches!(expr, Expr::WindowFunction(call) if call.fun.name() == "sum");
        match expr {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
                self.columns.insert(column.name.clone());
            }
            Expr::ScalarFunction(call) => self.coalesces |= COALESCING.contains(&call.func.name()),
            Expr::AggregateFunction(call) if !CHOOSING.contains(&call.func.name()) => {
                let name = call.func.name();
                self.depends_on_order |= !is_computing(name);
                if is_float() {
                    self.is_rounded = true;
                    self.sums_only_columns &=
                        matches!(name, "sum" | "avg") && matches!(call.params.args[..], [Expr::Column(_)]);
                }
            }
            Expr::WindowFunction(call) => {
                let name = call.fun.name();
                if !RANKING.contains(&name) && !CHOOSING.contains(&name) && is_float() {
                    (self.is_rounded, self.sums_only_columns) = (true, false);
                }
            }
            _ => {}
        }
    }
}

/// Whether `call` can give different values to rows with equal sort keys, or depends on their order.
pub(super) fn counts_rows(call: &WindowFunction) -> bool {
    let name = call.fun.name();
    let has_row_frame = call.params.window_frame.units == WindowFrameUnits::Rows && !is_whole(call);
    let is_symmetric = CHOOSING.contains(&name) || is_computing(name);
    !RANKING.contains(&name) && (has_row_frame || !is_symmetric)
}

/// Whether the frame of `call` is its whole partition.
fn is_whole(call: &WindowFunction) -> bool {
    let frame = &call.params.window_frame;
    frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded()
}

fn is_computing(aggregate: &str) -> bool {
    COMPUTING.iter().any(|start| aggregate.starts_with(start))
}

/// Whether the engine means the same as DataFusion by the outermost operation of `expr`.
fn is_portable(expr: &Expr, schema: &DFSchema) -> bool {
    use DataType::{Boolean, Float64, Int8, Int16, Int32, Int64, Null, UInt8, UInt16, UInt32, Utf8};
    let type_of = |expr: &Expr| expr.get_type(schema).ok();
    let is_common = |of: &DataType| {
        matches!(of, Boolean | Float64 | Int8 | Int16 | Int32 | Int64 | Null | UInt8 | UInt16 | UInt32 | Utf8)
    };
    let prints_alike = |of: &DataType| is_common(of) && !matches!(of, Boolean | Float64);
    let operands = |holds: &dyn Fn(&DataType) -> bool| {
        let mut all = true;
        let _ = expr.apply_children(|operand| {
            all &= type_of(operand).is_some_and(|of| holds(&of));
            Ok(TreeNodeRecursion::Continue)
        });
        all
    };
    let has_subquery = || expr.exists(|part| Ok(matches!(part, Expr::InSubquery(_)))).unwrap_or(true);
    match expr {
        // The engine reads it as a decimal.
        Expr::Literal(ScalarValue::Float64(Some(number)), _) => number.abs() < 1e6 && (number * 16.0).fract() == 0.0,
        Expr::Alias(_) | Expr::Column(_) | Expr::Literal(..) | Expr::Exists(_) | Expr::ScalarSubquery(_) => true,
        // The NULL of an IN with a subquery becomes FALSE in a join.
        Expr::Not(_)
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::IsTrue(_)
        | Expr::IsFalse(_)
        | Expr::IsNotTrue(_)
        | Expr::IsNotFalse(_) => !has_subquery(),
        Expr::InSubquery(of) => {
            let listed = of.subquery.subquery.schema().fields().first().map(|field| field.data_type().clone());
            !of.negated && listed == type_of(&of.expr)
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And | Operator::Or => true,
            Operator::Plus | Operator::Minus | Operator::Multiply => operands(&is_common),
            Operator::StringConcat => operands(&prints_alike),
            Operator::Divide | Operator::Modulo => operands(&|of| is_common(of) && of.is_integer()),
            Operator::Eq
            | Operator::NotEq
            | Operator::Lt
            | Operator::LtEq
            | Operator::Gt
            | Operator::GtEq
            | Operator::IsDistinctFrom
            | Operator::IsNotDistinctFrom => {
                operands(&|of| is_common(of) && *of != Utf8)
                    || type_of(left).is_some_and(|of| Some(of) == type_of(right))
            }
            _ => false,
        },
        Expr::Negative(_) | Expr::Between(_) => operands(&is_common),
        Expr::Case(case) => operands(&|of| is_common(of) && (case.expr.is_none() || *of != Float64)),
        Expr::InList(_) => operands(&|of| is_common(of) && *of != Float64),
        Expr::Cast(cast) => {
            let to = cast.field.data_type();
            is_common(to) && operands(&|of| is_common(of) && *of != Utf8 && (*of != Float64 || *to == Float64))
        }
        Expr::Like(like) => {
            let is_simple =
                matches!(&*like.pattern, Expr::Literal(ScalarValue::Utf8(Some(text)), _) if !text.contains('\\'));
            is_simple && like.escape_char.is_none()
        }
        // DataFusion's NULLIF tells -0.0 from 0.0.
        Expr::ScalarFunction(call) if call.func.name() == "nullif" => operands(&|of| is_common(of) && *of != Float64),
        Expr::ScalarFunction(call) if call.func.name() == "concat" => operands(&prints_alike),
        Expr::ScalarFunction(call) => PORTABLE_FUNCTIONS.contains(&call.func.name()) && operands(&is_common),
        // DataFusion counts -0.0 and 0.0 as two values.
        Expr::AggregateFunction(call) if call.params.distinct && !operands(&|of| !of.is_floating()) => false,
        Expr::AggregateFunction(call) => match call.func.name() {
            "avg" => matches!(call.params.args[..], [Expr::Column(_)]) && operands(&|of| *of == Float64),
            "sum" | "bool_and" | "bool_or" => operands(&is_common),
            name => CHOOSING.contains(&name),
        },
        Expr::WindowFunction(call) => {
            let name = call.fun.name();
            let is_rank = matches!(name, "row_number" | "rank" | "dense_rank");
            let is_total = (name == "sum" || CHOOSING.contains(&name)) && is_whole(call) && !call.params.distinct;
            (is_rank || is_total) && operands(&|of| is_common(of) && *of != Float64)
        }
        _ => false,
    }
}

/// Whether no sum of the BIGINTs of `rows` wraps around in DataFusion.
pub(super) fn has_summable_bigints(rows: &RecordBatch) -> bool {
    let mut bigints = rows.columns().iter().filter(|column| *column.data_type() == DataType::Int64);
    bigints.all(|column| all_numbers(column, |number| number.abs() < 1e13))
}

/// Whether `rows` have no NaN, no infinity and no float that may become one.
pub(super) fn has_ordinary_floats(rows: &RecordBatch) -> bool {
    let mut floats = rows.columns().iter().filter(|column| column.data_type().is_floating());
    floats.all(|column| all_numbers(column, |number| number.abs() < ORDINARY))
}

/// Whether the numbers of `rows` add up as doubles without rounding, in any order.
pub(super) fn has_small_numbers(rows: &RecordBatch) -> bool {
    let mut numbers =
        rows.columns().iter().filter(|column| column.data_type().is_floating() || column.data_type().is_integer());
    numbers.all(|column| all_numbers(column, |number| number.abs() < 1e8 && (number * 1024.0).fract() == 0.0))
}

fn all_numbers(column: &ArrayRef, holds: impl Fn(f64) -> bool) -> bool {
    cast(column, &DataType::Float64)
        .is_ok_and(|numbers| numbers.as_primitive::<Float64Type>().iter().flatten().all(holds))
}
