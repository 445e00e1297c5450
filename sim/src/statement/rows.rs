//! The rows that a statement writes or selects, as far as its text alone decides them.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use datafusion::execution::memory_pool::UnboundedMemoryPool;
use datafusion::physical_plan::collect;
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr, SelectItem, SetExpr, UnaryOperator, Visit};
use engine::sql::{Budget, Insert, Planner, Source, Statement, Tables, to_column};
use engine::types::{Column, ColumnDefault, ColumnId, Schema, Timestamp, Value};
use futures::executor::block_on;

use super::{Clauses, Facts, VOLATILE};

/// Some columns of some rows, in the types of their table. The other columns are unknown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows {
    pub count: usize,
    columns: Vec<(ColumnId, ArrayRef)>,
}

impl Rows {
    /// The columns of `batches` that `schema` has, by name.
    pub(crate) fn of_batches(batches: &[RecordBatch], schema: &Schema) -> Option<Rows> {
        let Some(first) = batches.first() else { return Some(Rows::default()) };
        let batch = concat_batches(&first.schema(), batches).ok()?;
        let cells =
            |column: &Column| Some((column.id, to_column(batch.column_by_name(&column.name)?, column, "").ok()?));
        Some(Rows { count: batch.num_rows(), columns: schema.visible_columns().filter_map(cells).collect() })
    }

    /// None: the rows depend on a table, on time or on chance.
    pub(crate) fn of_insert(mut insert: Insert, schema: &Schema, planner: &Planner) -> Option<Rows> {
        let given: Vec<&Column> = match &insert.columns {
            None => schema.visible_columns().take(listed_width(&insert.source).unwrap_or(usize::MAX)).collect(),
            Some(names) => names.iter().map(|name| Some(schema.column(name)?.1)).collect::<Option<_>>()?,
        };
        let blanked = blank_volatile_columns(&mut insert.source, given.len());
        let statement = Statement::Insert(insert);
        if Facts::of(&statement).is_volatile() {
            return None;
        }

        let mut given = Vec::from_iter(given.into_iter().enumerate());
        match statement {
            Statement::Insert(Insert { source: Source::Values(values), .. }) if values.width() == given.len() => {
                // A cell may be the word DEFAULT.
                given.retain(|(_, column)| !matches!(column.default, Some(ColumnDefault::Impure(_))));
                let evaluator = planner.evaluator(Timestamp(0));
                let cells =
                    |(at, column): (usize, &Column)| Some((column.id, values.column(at, column, "", &evaluator).ok()?));
                Some(Rows { count: values.rows(), columns: given.into_iter().filter_map(cells).collect() })
            }
            Statement::Insert(Insert { source: Source::Query(query), .. }) => {
                let batch = run(&query, planner).filter(|batch| batch.num_columns() == given.len())?;
                given.retain(|(at, _)| !blanked.contains(at));
                let cells =
                    |(at, column): (usize, &Column)| Some((column.id, to_column(batch.column(at), column, "").ok()?));
                Some(Rows { count: batch.num_rows(), columns: given.into_iter().filter_map(cells).collect() })
            }
            _ => None,
        }
    }

    /// None: the column is unknown, or had another type.
    pub(crate) fn column(&self, column: &Column) -> Option<&ArrayRef> {
        let (_, cells) = self.columns.iter().find(|(id, _)| *id == column.id)?;
        (*cells.data_type() == column.column_type.to_arrow()).then_some(cells)
    }
}

/// The number of values in each row of an INSERT. None: only a plan tells it.
pub(crate) fn listed_width(source: &Source) -> Option<usize> {
    let is_one = |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. });
    match source {
        Source::Values(values) => Some(values.width()),
        Source::Query(query) => {
            let items = &query.body.as_select().filter(|_| query.pipe_operators.is_empty())?.projection;
            (!items.is_empty() && items.iter().all(is_one)).then_some(items.len())
        }
    }
}

/// Replaces each output of time or chance with NULL, and returns their positions. No other output may depend on them.
fn blank_volatile_columns(source: &mut Source, width: usize) -> Vec<usize> {
    let Source::Query(query) = source else { return Vec::new() };
    let SetExpr::Select(select) = query.body.as_mut() else { return Vec::new() };
    if query.order_by.is_some() || select.projection.len() != width {
        return Vec::new();
    }
    let mut blanked = Vec::new();
    for (at, item) in select.projection.iter_mut().enumerate() {
        let mut clauses = Clauses::default();
        let _ = Visit::visit(&*item, &mut clauses);
        if !clauses.calls.is_disjoint(&VOLATILE) {
            let alias = ast::Ident::new(format!("__blank_{at}"));
            *item = SelectItem::ExprWithAlias { expr: Expr::value(ast::Value::Null), alias };
            blanked.push(at);
        }
    }
    blanked
}

/// None: the query fails, for example because it reads a table.
fn run(query: &ast::Query, planner: &Planner) -> Option<RecordBatch> {
    let state = planner.at(Timestamp(0));
    let plan = planner.plan(&state, query, &Tables::new(), &Budget::until(|| false)).ok()?;
    let physical = block_on(planner.physical(&state, &plan)).ok()?;
    let schema = physical.schema();
    let batches = block_on(collect(physical, planner.task(Arc::new(UnboundedMemoryPool::default())))).ok()?;
    concat_batches(&schema, &batches).ok()
}

/// An expression of a WHERE or a SET, with only its simple parts. It costs no planning.
#[derive(Clone, Debug)]
pub(crate) enum Term {
    Unknown,
    Constant(Value),
    Column(ColumnId),
    Binary(Box<Term>, BinaryOperator, Box<Term>),
    In(Box<Term>, Vec<Term>),
}

impl Term {
    pub(crate) fn of(expr: &Expr, schema: &Schema) -> Term {
        let term = |expr: &Expr| Box::new(Term::of(expr, schema));
        match expr {
            Expr::Nested(inner) => *term(inner),
            Expr::Identifier(name) => {
                let name = if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() };
                schema.column(&name).map_or(Term::Unknown, |(_, column)| Term::Column(column.id))
            }
            Expr::Value(value) => match &value.value {
                ast::Value::Number(digits, _) => digits.parse().map(Value::Int).map_or(Term::Unknown, Term::Constant),
                ast::Value::SingleQuotedString(text) => Term::Constant(Value::String(text.clone())),
                _ => Term::Unknown,
            },
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match *term(expr) {
                Term::Constant(Value::Int(number)) => Term::Constant(Value::Int(-number)),
                _ => Term::Unknown,
            },
            Expr::BinaryOp { left, op, right } => Term::Binary(term(left), op.clone(), term(right)),
            Expr::Between { expr, negated: false, low, high } => {
                let bound = |op, end: &Expr| Box::new(Term::Binary(term(expr), op, term(end)));
                Term::Binary(bound(BinaryOperator::GtEq, low), BinaryOperator::And, bound(BinaryOperator::LtEq, high))
            }
            Expr::InList { expr, list, negated: false } => {
                Term::In(term(expr), list.iter().map(|one| *term(one)).collect())
            }
            _ => Term::Unknown,
        }
    }

    /// Whether the condition holds of a row with these cells. None: they do not decide it.
    pub(crate) fn holds(&self, cell: &dyn Fn(ColumnId) -> Option<Value>) -> Option<bool> {
        use BinaryOperator::*;
        let compare = |left: &Term, right: &Term| match (left.value(cell)?, right.value(cell)?) {
            (Value::Int(left), Value::Int(right)) => Some(left.cmp(&right)),
            (Value::String(left), Value::String(right)) => Some(left.cmp(&right)),
            _ => None,
        };
        match self {
            Term::Constant(Value::Boolean(holds)) => Some(*holds),
            Term::In(left, list) => list.iter().try_fold(false, |is_in, one| Some(is_in | compare(left, one)?.is_eq())),
            Term::Binary(left, op @ (And | Or), right) => {
                let sides = [left.holds(cell), right.holds(cell)];
                let decisive = Some(*op == Or);
                if sides.contains(&decisive) { decisive } else { sides[0].and(sides[1]) }
            }
            Term::Binary(left, op, right) => {
                let order = compare(left, right)?;
                match op {
                    Eq => Some(order.is_eq()),
                    NotEq => Some(order.is_ne()),
                    Lt => Some(order.is_lt()),
                    LtEq => Some(order.is_le()),
                    Gt => Some(order.is_gt()),
                    GtEq => Some(order.is_ge()),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// The value in a row with these cells. All integers are signed.
    pub(crate) fn value(&self, cell: &dyn Fn(ColumnId) -> Option<Value>) -> Option<Value> {
        match self {
            Term::Constant(value) => Some(value.clone()),
            Term::Column(column) => match cell(*column)? {
                Value::UInt(number) => number.try_into().ok().map(Value::Int),
                value => Some(value),
            },
            Term::Binary(left, BinaryOperator::Modulo, right) => match (left.value(cell)?, right.value(cell)?) {
                (Value::Int(left), Value::Int(right)) => left.checked_rem(right).map(Value::Int),
                _ => None,
            },
            _ => None,
        }
    }

    /// The constant as a cell of `column`, if that needs no cast.
    pub(crate) fn constant(&self, column: &Column) -> Option<Value> {
        let Term::Constant(value) = self else { return None };
        let unsigned = if let Value::Int(number) = value { (*number).try_into().ok().map(Value::UInt) } else { None };
        [value.clone()].into_iter().chain(unsigned).find(|value| value.fits(column.column_type))
    }

    /// The value that the condition demands of `column`.
    pub(crate) fn demands(&self, column: &Column) -> Option<Value> {
        match self {
            Term::Binary(left, BinaryOperator::And, right) => left.demands(column).or_else(|| right.demands(column)),
            Term::Binary(left, BinaryOperator::Eq, right) if matches!(**left, Term::Column(id) if id == column.id) => {
                right.constant(column)
            }
            _ => None,
        }
    }
}
