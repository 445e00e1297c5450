//! Bounds the memory and time of expressions.
//!
//! DataFusion counts the memory of sorts, joins and aggregates, but not the values that expressions build. [`metered`]
//! rewrites a plan so that each function first asks the query's [`Meter`]: may the query go on, and is there memory for
//! the result? A result counts until it is dropped, or until its operator hands the batch on.
//!
//! DataFusion passes no context to an expression, so the meter is a task-local value. Expressions outside the scope of
//! a meter have no bounds: the rows of a view must not depend on a node's options or load.
//!
//! The concatenation of literals is not counted. Constants in `INSERT .. VALUES` obey the timeout, but not a cancel.

mod functions;
mod operators;
mod size;
mod windows;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use arrow::array::Array;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{ColumnarValue, Expr, LogicalPlan, Operator, WindowFunctionDefinition};

pub(super) use self::functions::metered_if_costly;
pub(crate) use self::size::array_bytes;
use super::budget::Budget;
use crate::sql::tree::{PlanTree, Tree};

/// A literal up to this size is copied to the rows of a batch without being counted.
const SMALL_LITERAL_BYTES: usize = 64;

tokio::task_local! {
    static METER: Arc<Meter>;
}

/// The bounds of one statement's expressions.
#[derive(Debug)]
pub(crate) struct Meter {
    budget: Budget,
    /// Reserves the values whose drop cannot be observed.
    scalars: MemoryReservation,
    arrays: Mutex<Vec<(Weak<dyn Array>, MemoryReservation)>>,
}

impl Meter {
    /// Expressions take their memory from `pool`, and fail when `budget` is over.
    pub(crate) fn new(pool: Arc<dyn MemoryPool>, budget: Budget) -> Arc<Meter> {
        let scalars = MemoryConsumer::new("expressions").register(&pool);
        Arc::new(Meter { budget, scalars, arrays: Mutex::default() })
    }

    /// A meter with its own pool of `bytes`.
    pub(super) fn of_size(bytes: usize, budget: Budget) -> Arc<Meter> {
        Meter::new(Arc::new(GreedyMemoryPool::new(bytes)), budget)
    }

    /// A meter with the same pool and another budget.
    pub(super) fn within(&self, budget: Budget) -> Arc<Meter> {
        Arc::new(Meter { budget, scalars: self.scalars.new_empty(), arrays: Mutex::default() })
    }

    /// Meters the expressions that `work` evaluates.
    pub(crate) fn scope<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        METER.sync_scope(self.clone(), work)
    }

    fn current() -> Option<Arc<Meter>> {
        METER.try_with(Arc::clone).ok()
    }

    /// Fails if the statement must stop.
    pub(crate) fn check(&self) -> Result<()> {
        self.budget.check_time()
    }

    /// Reserves `bytes` until the result is dropped.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<MemoryReservation> {
        self.arrays().retain(|(array, _)| array.strong_count() > 0);
        let reservation = self.scalars.new_empty();
        // The pool's own sum must not overflow.
        reservation.try_grow(bytes.min(usize::MAX / 2))?;
        Ok(reservation)
    }

    /// Counts a value that an expression has built.
    fn hold(&self, value: &ColumnarValue) -> Result<()> {
        let bytes = size::value_bytes(value, 1);
        let ColumnarValue::Array(array) = value else { return self.scalars.try_grow(bytes) };
        let reservation = self.reserve(bytes)?;
        self.arrays().push((Arc::downgrade(array), reservation));
        Ok(())
    }

    /// Stops counting all values, because an operator has finished a batch. Returns whether there were any.
    pub(crate) fn release(&self) -> bool {
        let arrays = std::mem::take(&mut *self.arrays());
        self.scalars.free() > 0 || !arrays.is_empty()
    }

    fn arrays(&self) -> MutexGuard<'_, Vec<(Weak<dyn Array>, MemoryReservation)>> {
        self.arrays.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the expressions of an optimized plan ask the meter. Names, types and values stay the same.
pub(super) fn metered(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.rewrite_nodes_up(|node| {
        // A table must still recognize the conditions that were pushed down to it.
        if matches!(node, LogicalPlan::TableScan(_)) {
            return Ok(Transformed::no(node));
        }

        let is_projection = matches!(node, LogicalPlan::Projection(_));
        let names = NamePreserver::new(&node);
        let rewrite = |expr: Expr| {
            if !expr.exists(|part| Ok(may_be_costly(part)))? {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            let mut expr = expr.transform_up(|part| Ok(Transformed::yes(metered_part(part)))).data()?;
            if is_projection {
                spread(&mut expr, &[]);
            }
            Ok(Transformed::yes(name.restore(expr)))
        };
        node.rewrite_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(rewrite),
            expr => rewrite(expr),
        })
    })
    .data()
}

fn may_be_costly(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(_) | Expr::WindowFunction(_) | Expr::ScalarSubquery(_) => true,
        Expr::BinaryExpr(binary) => binary.op == Operator::StringConcat,
        Expr::Literal(value, _) => size::scalar_bytes(value) > SMALL_LITERAL_BYTES,
        _ => false,
    }
}

fn metered_part(mut expr: Expr) -> Expr {
    let spread_first = |args: &mut [Expr]| {
        if let [first, others @ ..] = args {
            spread(first, others);
        }
    };
    match expr {
        Expr::BinaryExpr(binary) if binary.op == Operator::StringConcat => {
            return operators::concat(*binary.left, *binary.right);
        }
        Expr::ScalarFunction(ref mut call) => call.func = functions::metered(call.func.clone()),
        Expr::Case(ref mut case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
            results.for_each(|result| spread(result, &[]));
        }
        Expr::AggregateFunction(ref mut call) => {
            let first = call.params.args.first().cloned();
            spread_first(&mut call.params.args);
            // With DISTINCT, a sort key must stay equal to the argument.
            for key in call.params.order_by.iter_mut().filter(|key| Some(&key.expr) == first.as_ref()) {
                key.expr = call.params.args[0].clone();
            }
        }
        Expr::WindowFunction(ref mut call) => {
            spread_first(&mut call.params.args);
            if let WindowFunctionDefinition::AggregateUDF(aggregate) = &mut call.fun {
                *aggregate = windows::metered(aggregate.clone());
            }
        }
        _ => {}
    }
    expr
}

/// Meters a place where DataFusion copies constants to every row. `expr` also pays for its `siblings`, which cannot be
/// rewritten: the delimiter of `string_agg` must stay a literal.
fn spread(expr: &mut Expr, siblings: &[Expr]) {
    if let Expr::Alias(alias) = expr {
        return spread(&mut alias.expr, siblings);
    }
    let may_be_large =
        |expr: &Expr| !expr.any_column_refs() && expr.exists(|part| Ok(may_be_costly(part))).unwrap_or(true);
    let mut args: Vec<Expr> = siblings.iter().filter(|sibling| may_be_large(sibling)).cloned().collect();
    if may_be_large(expr) || !args.is_empty() {
        args.insert(0, std::mem::take(expr));
        *expr = operators::spread(args);
    }
}
