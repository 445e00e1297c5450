//! From the text of a view's query to its plan.
//!
//! DataFusion plans the query over empty tables and coerces its types; it does not optimize. Its tree is
//! [rewritten](super::rewrite), and then taken apart from the scans upwards. Each expression is written out over the columns
//! of the nearest scan, aggregate, join or top-N below it.
//! [`stages`](super::stages) then finishes the result from the top down.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Fields, Metadata, Schema as ArrowSchema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion, TreeNodeVisitor};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::config::ConfigOptions;
use datafusion::datasource::empty::EmptyTable;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::{conjunction, grouping_set_to_exprlist};
use datafusion::logical_expr::{Aggregate, Case, Cast, Distinct, Expr, ExprSchemable, LogicalPlan, Union, lit};
use datafusion::sql::sqlparser::ast;

use super::refuse::{allowed, named_twice, refuse_by_name, refused, refused_aggregate, unsupported};
use super::rewrite::{Keys, analyzed, rewritten, without_idle_sorts};
use super::stages::{Feeder, Leg, Relation, Select, Stage, Stages, Work};
use super::top::{break_ties, shared_ties, tops, with_order};
use super::{Call, Function, LegPlan, StagePlan};
use crate::catalog::{PlanVersion, ViewDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::sql::compat::earlier::conditions;
use crate::sql::compat::sealed::seal_constant;
use crate::sql::error::invalid;
use crate::sql::postgres::lower::is_instant;
use crate::sql::postgres::zone::UTC;
use crate::sql::tree::Tree;
use crate::sql::{Budget, Planner, Statement, Tables, parse};
use crate::types::{ColumnType, Schema};

/// Scans of one query at most. A common table expression counts as often as it is read.
const LEGS: usize = 256;
/// Operators and operands of all expressions of a view at most. A subquery that computes `x + x` of `x + x` has twice as many
/// with each level, for an expression is written out where it is used.
const NODES: usize = 200_000;
/// How deep an expression may be, written out. What evaluates it recurses.
const DEPTH: usize = 600;

/// The plan that `version` makes of `view`.
pub(super) fn plan_as(view: &ViewDef, version: PlanVersion) -> Result<StagePlan> {
    let stage = stages_as(view, version)?.planned.into_iter().nth(view.stage_number().unwrap_or(0));
    let stage = stage.filter(|(_, feeders)| feeders.len() == view.legs.len());
    Ok(stage.ok_or_else(|| Error::invalid(Invalid::Mismatch, "the view's query has no such stage"))?.0)
}

/// All stages that `version` makes of the query of `view`.
pub(super) fn stages_as(view: &ViewDef, version: PlanVersion) -> Result<Stages> {
    let scans = view.scans();
    let schemas = scans.iter().map(|leg| (leg.name.as_str(), &leg.schema)).collect();
    let query = read(&view.sql)?;
    let stages = take_apart(&query, &schemas, version, &Budget::default())?;

    // Another version may order the joins differently.
    let staged = stages.scan_order.iter().map(|scan| &stages.scans[*scan]);
    if version == view.version && !staged.eq(scans.iter().map(|leg| &leg.name)) {
        let names = stages.scans.join(", ");
        let message = format!("the view's query reads other tables than those that it was created over: {names}");
        return Err(Error::invalid(Invalid::Mismatch, message));
    }
    Ok(stages)
}

/// The query that a definition keeps as text.
pub(super) fn read(text: &str) -> Result<Box<ast::Query>> {
    match parse(text)? {
        Statement::Query(query) => Ok(query),
        _ => Err(unsupported(format!("a view of {text:?}"), "a view must be defined by a query")),
    }
}

/// The analyzed plan of `query`, before any rewrite.
pub(super) fn as_written(
    query: &ast::Query,
    schemas: &BTreeMap<&str, &Schema>,
    version: PlanVersion,
    budget: &Budget,
) -> Result<(LogicalPlan, SessionState)> {
    let has_join = refuse_by_name(query)?;
    let tables: Tables = schemas
        .iter()
        .map(|(name, schema)| (name.to_string(), Arc::new(EmptyTable::new(Arc::new(visible(schema)))) as _))
        .collect();
    let planner = Planner::of_version(version);
    let state = planner.timeless();
    let plan = planner.plan(&state, query, &tables, budget).map_err(|err| named_twice(err, has_join))?;
    let written =
        analyzed(with_order(without_idle_sorts(plan).map_err(invalid)?, Vec::new())?, &state).map_err(invalid)?;
    Ok((written, state))
}

/// The stages of `query` over tables with these columns.
pub(super) fn take_apart(
    query: &ast::Query,
    schemas: &BTreeMap<&str, &Schema>,
    version: PlanVersion,
    budget: &Budget,
) -> Result<Stages> {
    let (written, state) = as_written(query, schemas, version, budget)?;
    let config = state.config_options();
    let keys = &Keys::of(schemas);
    let rewrite = |plan| rewritten(plan, &state, keys, version).map_err(invalid);
    let plan = rewrite(written.clone())?;
    let walk = |shared| {
        let mut walk = Walk { config, version, keys, budget, nodes: 0, shared, stages: Stages::default() };
        let relation = walk.relation(&plan)?;
        walk.finish(&plan, relation)
    };

    let mut stages = walk(Vec::new())?;
    let staged = tops(&plan);
    let shared = shared_ties(&staged, &staged, &stages.ties);
    if version.shares_winners() && shared != stages.ties {
        stages = walk(shared)?;
    }

    // The rewrite moves and copies top-Ns. Sharing their ties also holds an older view to one winner.
    let wanted = tops(&written).into_iter().map(rewrite).collect::<Result<Vec<_>>>()?;
    stages.written_ties = shared_ties(&wanted, &staged, &stages.ties);
    if version.keeps_instants() {
        stages.instants = (0..written.schema().fields().len()).filter(|at| is_instant(&written, *at)).collect();
    }
    Ok(stages)
}

/// `plan` with one scan for each of [`ViewDef::scans`], [`in_query_order`], and with the winners of `view` among tied rows.
/// `plan` is the view's query, and is not analyzed yet.
pub(crate) fn as_staged(view: &ViewDef, plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    let plan = break_ties(view, plan)?;
    if !view.version.has_subqueries() {
        return Ok(plan);
    }
    let scans = view.scans();
    let keys = Keys::of(&scans.iter().map(|leg| (leg.name.as_str(), &leg.schema)).collect());
    let analyzed = analyzed(plan.clone(), state).map_err(invalid)?;
    let staged = rewritten(analyzed.clone(), state, &keys, view.version).map_err(invalid)?;
    Ok(if staged == analyzed { plan } else { staged })
}

/// Sorts `legs`, one for each of [`ViewDef::scans`], into the order that the scans have before the joins are reordered.
pub(crate) fn in_query_order<T: Clone>(view: &ViewDef, legs: &[T]) -> Result<Vec<T>> {
    if !view.version.reorders_joins() || view.stage.is_none() {
        return Ok(legs.to_vec());
    }
    let order = stages_as(view, view.version)?.scan_order;
    Ok(BTreeMap::from_iter(order.into_iter().zip(legs)).into_values().cloned().collect())
}

/// What SELECT shows of a feeder.
fn visible(schema: &Schema) -> ArrowSchema {
    let arrow = schema.to_arrow();
    let fields = arrow.fields().iter().filter(|field| !columns::is_hidden(field.name()));
    ArrowSchema::new(Vec::from_iter(fields.map(|field| schema.marked(Field::clone(field)))))
}

pub(super) struct Walk<'a> {
    config: &'a Arc<ConfigOptions>,
    pub version: PlanVersion,
    pub keys: &'a Keys,
    budget: &'a Budget,
    /// How large all that was written out is.
    nodes: usize,
    /// The [`shared_ties`] of an earlier walk.
    pub shared: Vec<Vec<usize>>,
    pub stages: Stages,
}

impl Walk<'_> {
    pub(super) fn relation(&mut self, plan: &LogicalPlan) -> Result<Relation> {
        match plan {
            LogicalPlan::TableScan(scan) => {
                let number = self.stages.scans.len();
                self.stages.scans.push(scan.table_name.table().to_string());
                if self.stages.scans.len() > LEGS {
                    let message = format!("a view of a query that scans more than {LEGS} tables; make several views");
                    return Err(Error::invalid(Invalid::QueryTooLarge, message));
                }
                let fields = scan.source.schema().fields().clone();
                let outputs = fields.iter().map(|field| column(field.name())).collect();
                let select = Select { input: unqualified(fields)?, filters: Vec::new(), outputs };
                Ok(Relation::Rows(vec![Leg { feeder: Feeder::Table(number), select }]))
            }
            LogicalPlan::SubqueryAlias(alias) => self.relation(&alias.input),
            LogicalPlan::Filter(filter) => {
                let mut relation = self.relation(&filter.input)?;
                for select in relation.selects() {
                    self.restrict(select, &filter.predicate, filter.input.schema())?;
                }
                Ok(relation)
            }
            LogicalPlan::Projection(projection) => {
                let mut relation = self.relation(&projection.input)?;
                for select in relation.selects() {
                    select.outputs =
                        self.all_written_out(&projection.expr, projection.input.schema(), &select.outputs)?;
                }
                Ok(relation)
            }
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Sort(sort) => self.sort(sort),
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Window(window) => self.window(window),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let distinct = input
                    .schema()
                    .iter()
                    .map(|(qualifier, field)| Expr::Column(Column::new(qualifier.cloned(), field.name())));
                self.fold(input, &distinct.collect::<Vec<_>>(), &[], input.schema())
            }
            other => Err(refused(other)),
        }
    }

    fn union(&mut self, union: &Union) -> Result<Relation> {
        let mut all = Vec::new();
        for input in &union.inputs {
            for mut leg in self.legs(input)? {
                leg.select.cast_to(union.schema.fields().iter().map(|field| field.data_type().clone()))?;
                all.push(leg);
            }
        }
        Ok(Relation::Rows(all))
    }

    fn aggregate(&mut self, aggregate: &Aggregate) -> Result<Relation> {
        aggregate.group_expr.iter().try_for_each(allowed)?;
        // The schema of the aggregate has one column for a key that is named twice.
        let groups = if self.version.merges_group_keys() {
            grouping_set_to_exprlist(&aggregate.group_expr).map_err(invalid)?.into_iter().cloned().collect()
        } else {
            aggregate.group_expr.clone()
        };
        self.fold(&aggregate.input, &groups, &aggregate.aggr_expr, &aggregate.schema)
    }

    /// The rows of `input` by `groups`, with the aggregates `calls`. The result has the columns of `schema`.
    fn fold(&mut self, input: &LogicalPlan, groups: &[Expr], calls: &[Expr], schema: &DFSchema) -> Result<Relation> {
        let mut legs = self.legs(input)?;
        let over = input.schema();
        // What the legs give: each once.
        let mut inputs: Vec<(Expr, ColumnType)> = Vec::new();
        for group in groups {
            inputs.push((group.clone(), column_type(&group.get_type(over).map_err(invalid)?, group)?));
        }
        let mut fields: Vec<Field> =
            inputs.iter().enumerate().map(|(at, (_, of))| Field::new(format!("g{at}"), of.to_arrow(), true)).collect();
        let mut made = Vec::new();
        for (at, (call, field)) in calls.iter().zip(schema.fields().iter().skip(groups.len())).enumerate() {
            let (function, argument) = function(call, over)?;
            let output_type = column_type(field.data_type(), call)?;
            let (input, input_type) = match argument {
                None => (None, ColumnType::Int64),
                Some(argument) => {
                    let input_type = column_type(&argument.get_type(over).map_err(invalid)?, &argument)?;
                    let known = inputs[groups.len()..].iter().position(|(known, _)| *known == argument);
                    let input = groups.len() + known.unwrap_or(inputs.len() - groups.len());
                    if known.is_none() {
                        inputs.push((argument, input_type));
                    }
                    (Some(input), input_type)
                }
            };
            fields.push(Field::new(format!("a{at}"), output_type.to_arrow(), true));
            made.push(Call { function, input, input_type, output_type, version: self.version });
        }
        for Leg { select: leg, .. } in &mut legs {
            let mut outputs = Vec::with_capacity(inputs.len());
            for (expr, of) in &inputs {
                let expr = self.written_out(expr, over, &leg.outputs)?;
                outputs.push(cast(expr, &leg.input, &of.to_arrow())?);
            }
            leg.outputs = outputs;
        }
        let work = Work::Groups { groups: groups.len(), calls: made };
        Ok(Relation::Stage(Stage { legs, work, select: Select::over(fields, schema)? }))
    }

    /// Adds a filter to `select`, whose outputs are the columns of `schema`.
    pub(super) fn restrict(&mut self, select: &mut Select, filter: &Expr, schema: &DFSchema) -> Result<()> {
        select.filters.push(self.written_out(filter, schema, &select.outputs)?);
        Ok(())
    }

    pub(super) fn all_written_out(&mut self, exprs: &[Expr], schema: &DFSchema, outputs: &[Expr]) -> Result<Vec<Expr>> {
        exprs.iter().map(|expr| self.written_out(expr, schema, outputs)).collect()
    }

    /// `expr` over `schema`, with `outputs` in place of the columns of that.
    pub(super) fn written_out(&mut self, expr: &Expr, schema: &DFSchema, outputs: &[Expr]) -> Result<Expr> {
        self.budget.check_time().map_err(invalid)?;
        allowed(expr)?;
        let mut size = Size::of(expr);
        expr.apply(|part| {
            if let Expr::Column(column) = part {
                size.replace(Size::of(&outputs[schema.index_of_column(column)?]));
            }
            Ok(if size.nodes > NODES { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })
        .map_err(invalid)?;
        self.nodes += size.nodes;
        if self.nodes > NODES || size.depth() > DEPTH {
            let message = "the expressions of the view are too large when they are expanded to the columns of its tables; make a view of a part of the query and read that";
            return Err(Error::invalid(Invalid::QueryTooLarge, message));
        }
        expr.clone()
            .transform_up(|part| {
                Ok(match part {
                    Expr::Column(column) => Transformed::yes(outputs[schema.index_of_column(&column)?].clone()),
                    Expr::Alias(alias) => Transformed::yes(*alias.expr),
                    part => Transformed::no(part),
                })
            })
            .data()
            .map_err(invalid)
    }

    /// The plan of a select that is complete.
    pub(super) fn planned(&self, Select { input, filters, outputs }: Select) -> Result<LegPlan> {
        Ok(LegPlan { filter: self.condition(filters, &input)?, outputs: self.simple_all(outputs, &input)?, input })
    }

    /// All of `filters`; none if they always hold.
    fn condition(&self, filters: Vec<Expr>, schema: &Arc<DFSchema>) -> Result<Option<Expr>> {
        let filter = conjunction(filters).map(|filter| self.simple(filter, schema)).transpose()?;
        Ok(filter.filter(|filter| !matches!(filter, Expr::Literal(ScalarValue::Boolean(Some(true)), _))))
    }

    fn simple_all(&self, exprs: Vec<Expr>, schema: &Arc<DFSchema>) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.simple(expr, schema)).collect()
    }

    /// `expr` as a SELECT would evaluate it, of the same type.
    fn simple(&self, expr: Expr, schema: &Arc<DFSchema>) -> Result<Expr> {
        let of = expr.get_type(schema.as_ref()).map_err(invalid)?;
        let mut expr = self.simplified(expr, schema)?;
        // An instant is stored without its zone. A key that is only given its zone and stored again is still that key.
        if let Expr::Cast(outer) = &expr
            && let Expr::Cast(inner) = outer.expr.as_ref()
            && self.version.has_postgres_values()
            && matches!((inner.field.data_type(), &of), (DataType::Timestamp(a, Some(_)), DataType::Timestamp(b, None)) if a == b)
            && inner.expr.get_type(schema.as_ref()).is_ok_and(|stored| stored == of)
        {
            expr = inner.expr.as_ref().clone();
        }
        cast(expr, schema, &of)
    }

    /// Functions that DataFusion only evaluates in another form (COALESCE) need it.
    pub(super) fn simplified(&self, expr: Expr, schema: &Arc<DFSchema>) -> Result<Expr> {
        let context =
            SimplifyContext::builder().with_schema(schema.clone()).with_config_options(self.config.clone()).build();
        self.budget.check_expression(&expr).map_err(invalid)?;
        let expr = match self.version.checks_constants() {
            true => expr.transform_up(seal_constant).data().map_err(invalid)?,
            false => expr,
        };
        conditions::simplified(expr, context, self.version).map_err(invalid)
    }
}

pub(super) fn column(name: &str) -> Expr {
    Expr::Column(Column::new_unqualified(name))
}

pub(super) fn unqualified(fields: Fields) -> Result<Arc<DFSchema>> {
    DFSchema::from_unqualified_fields(fields, Metadata::default()).map(Arc::new).map_err(invalid)
}

pub(super) fn cast(expr: Expr, schema: &DFSchema, to: &DataType) -> Result<Expr> {
    let is_there = expr.get_type(schema).map_err(invalid)? == *to;
    Ok(if is_there { expr } else { Expr::Cast(Cast::new(Box::new(expr), to.clone())) })
}

/// How large an expression is once its columns are written out.
#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    at: usize,
    deepest: usize,
    replaced: usize,
}

impl Size {
    fn of(expr: &Expr) -> Size {
        let mut size = Size::default();
        // The visits themselves never fail.
        let _ = datafusion::common::tree_node::TreeNode::visit(expr, &mut size);
        size
    }

    fn replace(&mut self, by: Size) {
        self.nodes += by.nodes;
        self.replaced = self.replaced.max(by.deepest);
    }

    fn depth(&self) -> usize {
        self.deepest + self.replaced
    }
}

impl TreeNodeVisitor<'_> for Size {
    type Node = Expr;

    fn f_down(&mut self, _: &Expr) -> Result<TreeNodeRecursion, DataFusionError> {
        self.nodes += 1;
        self.at += 1;
        self.deepest = self.deepest.max(self.at);
        Ok(TreeNodeRecursion::Continue)
    }

    fn f_up(&mut self, _: &Expr) -> Result<TreeNodeRecursion, DataFusionError> {
        self.at -= 1;
        Ok(TreeNodeRecursion::Continue)
    }
}

/// What `call` computes, and of what; none: rows. A FILTER becomes part of the argument, because every aggregate ignores NULL.
fn function(call: &Expr, schema: &DFSchema) -> Result<(Function, Option<Expr>)> {
    const AGGREGATES: &str = "use COUNT, SUM, AVG, MIN, MAX, BOOL_AND or BOOL_OR";
    let mut call = call;
    while let Expr::Alias(alias) = call {
        call = &alias.expr;
    }
    let Expr::AggregateFunction(AggregateFunction { func, params }) = call else {
        return Err(unsupported(call, AGGREGATES));
    };
    let function = match (func.name(), params.distinct) {
        ("count", false) => Function::Count,
        ("count", true) => Function::CountDistinct,
        ("sum", false) => Function::Sum,
        ("sum", true) => Function::SumDistinct,
        ("avg", false) => Function::Avg,
        ("avg", true) => Function::AvgDistinct,
        ("min", _) => Function::Min,
        ("max", _) => Function::Max,
        ("bool_and", _) => Function::BoolAnd,
        ("bool_or", _) => Function::BoolOr,
        (other, _) => return Err(refused_aggregate(other)),
    };
    let written = func.name().to_uppercase();
    if !params.order_by.is_empty() || params.null_treatment.is_some() {
        let instead = "its result does not depend on the order; NULLs are left out already";
        return Err(unsupported(format!("{written}(..) with ORDER BY, IGNORE NULLS or RESPECT NULLS"), instead));
    }
    let [argument] = params.args.as_slice() else {
        return Err(unsupported(format!("{written} of {} columns", params.args.len()), "name one column"));
    };
    allowed(argument)?;
    // COUNT(*) comes as a count of a constant.
    let counts_rows = function == Function::Count && matches!(argument, Expr::Literal(value, _) if !value.is_null());
    let Some(filter) = &params.filter else { return Ok((function, (!counts_rows).then(|| argument.clone()))) };
    allowed(filter)?;
    let filter = cast(Expr::clone(filter), schema, &DataType::Boolean)?;
    let argument = if counts_rows { lit(true) } else { argument.clone() };
    Ok((function, Some(Expr::Case(Case::new(None, vec![(Box::new(filter), Box::new(argument))], None)))))
}

/// The type of a column that holds `data_type`.
pub(super) fn column_type(data_type: &DataType, what: impl std::fmt::Display) -> Result<ColumnType> {
    // An instant is stored in UTC.
    let has_zone = matches!(data_type, DataType::Timestamp(_, Some(zone)) if **zone != *UTC);
    match ColumnType::from_arrow(data_type).filter(|_| !has_zone) {
        Some(ColumnType::Decimal { precision, scale }) if !(0..=precision as i8).contains(&scale) => {
            let message = format!(
                "{what} is DECIMAL({precision}, {scale}), which is not a column type; CAST it to a DECIMAL that fits"
            );
            Err(Error::invalid(Invalid::WrongType, message))
        }
        Some(column_type) => Ok(column_type),
        None => {
            let edit = match data_type {
                DataType::Duration(_) | DataType::Interval(_) => "keep it in seconds: extract(epoch FROM a - b)",
                DataType::Time32(_) | DataType::Time64(_) => "CAST it to TEXT",
                DataType::Timestamp(..) => "CAST it to TIMESTAMP, which gives its local time",
                DataType::Struct(_) => "use each field by itself, or join them with concat_ws",
                _ => "CAST it to a column type",
            };
            let message = format!("{what} has type {data_type}, which is not a column type; {edit}");
            Err(Error::invalid(Invalid::Unsupported, message))
        }
    }
}
