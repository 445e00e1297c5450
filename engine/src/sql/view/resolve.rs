//! `CREATE MATERIALIZED VIEW`: from what is written to what meta is asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::logical_expr::Expr;
use datafusion::sql::sqlparser::ast;

use super::certain::refuse_certain_failures;
use super::plan::{as_written, read, stages_as, take_apart};
use super::refuse::{refuse_by_name, unsupported};
use super::rewrite::{Keys, row_key};
use super::stages::{Feeder, Stages};
use super::stored::STORED_VERSIONS;
use super::unused::remove_unused;
use super::{LegPlan, StagePlan, ViewPlan};
use crate::catalog::{
    self, LegDef, PartitionExpr, PartitionRule, PlanVersion, Stack, Stage, TableDef, ViewDef, columns, stage_name,
};
use crate::error::{Error, Invalid, Result};
use crate::sql::cast::{to_scalar, to_value};
use crate::sql::create::{Partition, check_name, check_width};
use crate::sql::names::{suggest, suggest_option};
use crate::sql::parser::text_of_query;
use crate::sql::partition;
use crate::sql::planner::{Evaluator, Planner};
use crate::sql::postgres::groups::with_determined_groups;
use crate::types::{Column, ColumnId, ColumnType, Schema, TableId, TableOptions};

/// A `CREATE MATERIALIZED VIEW` as written.
#[derive(Clone, Debug)]
pub struct CreateView {
    /// The name.
    pub name: String,
    /// Whether it is fine that there is such a view.
    pub if_not_exists: bool,
    /// `PARTITION ON COLUMNS ..`
    pub partition: Option<Partition>,
    /// `WITH (name = value)`
    pub options: Vec<(String, String)>,
    /// What its rows are.
    pub query: Box<ast::Query>,
    /// The plan versions that it may get. The first one that accepts the query is taken.
    pub versions: &'static [PlanVersion],
}

/// The options of a view and what their values are.
const OPTIONS: [(&str, &str); 5] = [
    ("regions", "the number of regions that the rows are hashed into, at least 1"),
    ("replicas", "the number of replicas of each region, at least 1"),
    ("fill_chunk_rows", "the maximum number of rows in a batch of the fill, at least 1"),
    ("fill_rate_limit", "the rows per second that the fill reads from each region, at least 1"),
    ("on_error", "'fail' or 'heal'"),
];

/// The options of `CREATE MATERIALIZED VIEW .. WITH (..)`.
#[derive(Default)]
struct Given {
    regions: Option<u32>,
    replicas: Option<u32>,
    chunk_rows: Option<u64>,
    rate_limit: Option<u64>,
    heals: Option<bool>,
}

/// The columns of a view and what its rows are told apart by.
struct Layout {
    schema: Schema,
    /// The columns of the row key that say where a row belongs: without those that tell the rows of one group apart.
    places: Vec<String>,
}

impl Layout {
    fn has_one_group(&self) -> bool {
        self.places == [columns::PART]
    }
}

impl CreateView {
    /// The tables and views that the query reads, each once.
    pub fn feeders(&self) -> Result<Vec<String>> {
        refuse_by_name(&self.query)?;
        let names: BTreeSet<String> = Planner::tables(&self.query)?.into_iter().collect();
        Ok(names.into_iter().collect())
    }

    /// What meta is asked to create, over `feeders` as they are now: checked, with the plan that all nodes will make of it.
    pub fn resolve(
        &self,
        feeders: &BTreeMap<String, Arc<TableDef>>,
        evaluator: &Evaluator,
    ) -> Result<catalog::CreateTable> {
        let view = in_valid_version(self.versions, |version| self.resolve_as(version, feeders, evaluator))?;
        check_width("view", &self.name, crate::sql::shown_columns(&view.schema).count(), evaluator)?;
        Ok(view)
    }

    /// Whether the query groups by something that its columns `key` do not determine.
    pub(crate) fn has_finer_groups(
        &self,
        key: &[String],
        feeders: &BTreeMap<String, Arc<TableDef>>,
        evaluator: &Evaluator,
    ) -> Result<bool> {
        let schemas = feeders.iter().map(|(name, feeder)| (name.as_str(), &feeder.schema)).collect();
        let (plan, _) = as_written(&self.query, &schemas, PlanVersion::CURRENT, evaluator.budget())?;
        let given = Vec::from_iter(plan.schema().fields().iter().map(|field| key.contains(field.name())));
        Ok(Keys::of(&schemas).has_finer_groups(&plan, &given))
    }

    fn resolve_as(
        &self,
        version: PlanVersion,
        feeders: &BTreeMap<String, Arc<TableDef>>,
        evaluator: &Evaluator,
    ) -> Result<catalog::CreateTable> {
        let view = &self.name;
        check_name("view", view, evaluator)?;
        let Given { regions, replicas, chunk_rows, rate_limit, heals } = self.options()?;
        let mut schemas: BTreeMap<_, _> =
            feeders.iter().map(|(name, feeder)| (name.as_str(), &feeder.schema)).collect();
        let grouped = with_determined_groups(&self.query, &schemas, &Planner::new());

        // The text is what is kept, so the text is what counts.
        let mut text = text_of_query(grouped.as_ref().unwrap_or(&self.query))?;
        let mut query = read(&text)?;
        let mut stages = take_apart(&query, &schemas, version, evaluator.budget())?;

        stages.planned.iter().try_for_each(|(stage, _)| refuse_certain_failures(stage))?;

        // Later plans know only the scanned tables.
        schemas.retain(|name, _| stages.scans.iter().any(|scan| scan == name));
        if Planner::tables(&query)?.iter().any(|name| !schemas.contains_key(name.as_str())) {
            remove_unused(&mut query);
            text = text_of_query(&query)?;
            stages = take_apart(&query, &schemas, version, evaluator.budget())?;
        }

        let scanned: Vec<&TableDef> = stages.scans.iter().map(|name| &*feeders[name]).collect();
        if let Some(hidden) = scanned.iter().find(|feeder| feeder.is_hidden()) {
            return Err(unsupported(
                format!("reading the stage {}", hidden.name),
                "make a view of that part of the query",
            ));
        }
        scanned.iter().try_for_each(|feeder| feeder.check_not_sink())?;
        let heals = self.heals(heals, &scanned)?;

        let ranges = self.partition.as_ref().map(|partition| partition.expressions.len() as u32);
        let can_spread = stages.planned.iter().any(|(stage, _)| has_keys(stage));
        let partition = |plan: &ViewPlan, layout: &Layout| {
            let is_for_stages = can_spread && layout.has_one_group();
            self.partition(plan, layout, if is_for_stages { None } else { regions }, evaluator)
        };
        let feeder = |name: &str| (feeders[name].id, &feeders[name].schema);
        let stack = stacked(view, &stages, &feeder, regions.or(ranges).unwrap_or(1), &partition)?;
        let (Stage { name, schema, partition, legs }, stage) = stack.into_last();
        let view = Some(Box::new(ViewDef { sql: text, version, heals, stage, legs, chunk_rows, rate_limit }));
        Ok(catalog::CreateTable { name, schema, partition, replicas, if_not_exists: self.if_not_exists, view })
    }

    /// Whether the view heals. `given` is its option `on_error`.
    fn heals(&self, given: Option<bool>, feeders: &[&TableDef]) -> Result<bool> {
        let healing = feeders.iter().find(|feeder| feeder.view.as_ref().is_some_and(|view| view.heals));
        let reason = match healing {
            Some(feeder) => format!("it reads {}, which heals", feeder.name),
            None if refuse_by_name(&self.query)? => "a join can pair rows that never existed together".to_string(),
            None => return Ok(given == Some(true)),
        };
        if given == Some(false) {
            let message = format!("view option on_error = fail: view {} must heal, because {reason}", self.name);
            return Err(Error::invalid(Invalid::Option, message));
        }
        Ok(true)
    }

    fn options(&self) -> Result<Given> {
        let mut given = Given::default();
        for (name, value) in &self.options {
            let Some((_, legal)) = OPTIONS.iter().find(|(known, _)| known == name) else {
                let known = OPTIONS.map(|(name, _)| name);
                let message = if TableOptions::NAMES.contains(&name.as_str()) {
                    format!("view option {name:?} applies only to tables; a view has: {}", known.join(", "))
                } else {
                    format!("view option {name:?} is unknown{}", suggest_option(name, known))
                };
                return Err(Error::invalid(Invalid::UnknownOption, message));
            };
            let is_set = match name.as_str() {
                "regions" => set(&mut given.regions, value),
                "replicas" => set(&mut given.replicas, value),
                "fill_chunk_rows" => set(&mut given.chunk_rows, value),
                "on_error" => {
                    given.heals = Some(value.eq_ignore_ascii_case("heal"));
                    given.heals == Some(true) || value.eq_ignore_ascii_case("fail")
                }
                _ => set(&mut given.rate_limit, value),
            };
            if !is_set {
                return Err(Error::invalid(Invalid::Option, format!("view option {name} = {value}: {legal}")));
            }
        }
        Ok(given)
    }

    fn partition(
        &self,
        plan: &ViewPlan,
        layout: &Layout,
        regions: Option<u32>,
        evaluator: &Evaluator,
    ) -> Result<PartitionRule> {
        let view = &self.name;
        if layout.has_one_group() && (self.partition.is_some() || regions.is_some_and(|regions| regions > 1)) {
            let reason = match plan.aggregate {
                Some(_) => "one row and one region, because its query has aggregates and no GROUP BY",
                None => "one region, because its query ranks all rows together",
            };
            let message = format!(
                "view {view} has {reason}; omit {}",
                if self.partition.is_some() { "PARTITION ON COLUMNS" } else { "regions" }
            );
            return Err(Error::invalid(Invalid::PartitionRule, message));
        }
        let Some(Partition { columns: named, expressions }) = &self.partition else {
            return Ok(PartitionRule::Hash { columns: layout.places.clone(), regions: regions.unwrap_or(1) });
        };
        if let Some(regions) = regions {
            let message = format!(
                "view option regions = {regions}: PARTITION ON COLUMNS already defines {}; omit one of the two",
                expressions.len()
            );
            return Err(Error::invalid(Invalid::Option, message));
        }
        let key: Vec<&str> =
            layout.places.iter().map(String::as_str).filter(|name| !columns::is_hidden(name)).collect();
        let there_are = match key.as_slice() {
            [] => "the query selects no column of the row key unchanged, so omit PARTITION".to_string(),
            key => format!("it can be partitioned on {}", key.join(", ")),
        };
        for name in named {
            if !plan.columns.iter().any(|(column, _)| column == name) {
                let known = suggest(name, plan.columns.iter().map(|(column, _)| column.as_str()));
                let message = format!("partition column {name:?} is not a column of view {view}{known}");
                return Err(Error::invalid(Invalid::UnknownColumn, message));
            }
            if !key.contains(&name.as_str()) {
                let message = format!("partition column {name:?} is not in the row key of view {view}; {there_are}");
                return Err(Error::invalid(Invalid::PartitionRule, message));
            }
        }
        partition::resolve(named, expressions, &layout.schema, evaluator)
    }
}

/// Defines a view with its joins reordered, or else as they are written. PARTITION ON COLUMNS may name the key of the
/// last written join, and reordered expressions may exceed a limit.
///
/// The error is that of the first of the `versions`.
fn in_valid_version(
    versions: &[PlanVersion],
    define: impl Fn(PlanVersion) -> Result<catalog::CreateTable>,
) -> Result<catalog::CreateTable> {
    let (first, others) = versions.split_first().expect("a view has a version");
    let in_valid_order = |version: &PlanVersion| define(*version).or_else(|_| define(version.in_written_order()));
    in_valid_order(first).or_else(|refusal| match refusal {
        Error::Invalid { .. } => others.iter().find_map(|version| in_valid_order(version).ok()).ok_or(refusal),
        refusal => Err(refusal),
    })
}

/// Whether the stage has a join key, GROUP BY or PARTITION BY.
fn has_keys(stage: &StagePlan) -> bool {
    stage.plan.aggregate.as_ref().is_some_and(|aggregate| aggregate.groups > 0)
        || stage.keyed.as_ref().is_some_and(|keyed| !keyed.keys.is_empty())
}

/// The stack of the view `name`. Hidden stages are hashed into `regions`, and the last one follows `partition`.
fn stacked<'a>(
    name: &str,
    stages: &Stages,
    table: &dyn Fn(&str) -> (TableId, &'a Schema),
    regions: u32,
    partition: &dyn Fn(&ViewPlan, &Layout) -> Result<PartitionRule>,
) -> Result<Stack> {
    let mut stack = Stack(Vec::new());
    for (number, (stage, reads)) in stages.planned.iter().enumerate() {
        let leg = |(feeder, leg): (&Feeder<usize>, &LegPlan)| match feeder {
            Feeder::Table(scan) => {
                let name = &stages.scans[*scan];
                let (id, schema) = table(name);
                leg_of(id, schema, name, leg)
            }
            Feeder::Stage(at) => leg_of(TableId(0), &stack.0[*at].schema, &stack.0[*at].name, leg),
        };
        let legs: Vec<LegDef> = reads.iter().zip(&stage.plan.legs).map(leg).collect();
        let mut layout = layout(stage, &legs);
        let (name, partition) = if number + 1 == stages.planned.len() {
            layout.schema = layout.schema.with_instants(&stages.instants);
            (name.to_string(), partition(&stage.plan, &layout)?)
        } else {
            let regions = if layout.has_one_group() { 1 } else { regions };
            (stage_name(name, number), PartitionRule::Hash { columns: layout.places, regions })
        };
        stack.0.push(Stage { name, schema: layout.schema, partition, legs });
    }
    Ok(stack)
}

/// What REFILL creates in the place of the view `table`: the same query and options, with the current plan version. The types of
/// its columns and the layout of its rows may differ.
pub(crate) fn redefine(table: &TableDef) -> Result<catalog::CreateTable> {
    let Some(view) = table.view.as_deref() else {
        return Err(Error::invalid(Invalid::UnknownTable, format!("there is no materialized view {:?}", table.name)));
    };
    table.check_not_sink()?;
    if view.version == PlanVersion::CURRENT {
        return Ok(catalog::CreateTable::again(table.clone()));
    }
    in_valid_version(STORED_VERSIONS, |version| redefine_as(version, table, view))
}

fn redefine_as(version: PlanVersion, table: &TableDef, view: &ViewDef) -> Result<catalog::CreateTable> {
    let partition = |_: &ViewPlan, Layout { schema, places }: &Layout| match &table.partition {
        PartitionRule::Hash { regions, .. } => Ok(PartitionRule::Hash { columns: places.clone(), regions: *regions }),
        PartitionRule::Expressions { columns, expressions } => {
            let expressions: Option<Vec<_>> =
                expressions.iter().map(|expr| retyped(expr, &table.schema, schema)).collect();
            let Some(expressions) = expressions.filter(|_| columns.iter().all(|column| places.contains(column))) else {
                let message = format!(
                    "the partitions of view {} do not fit the columns that its query has now; DROP and CREATE it",
                    table.name
                );
                return Err(Error::invalid(Invalid::PartitionRule, message));
            };
            Ok(PartitionRule::Expressions { columns: columns.clone(), expressions })
        }
    };

    let scans = view.scans();
    let feeders: BTreeMap<&str, _> = scans.iter().map(|leg| (leg.name.as_str(), (leg.feeder, &leg.schema))).collect();
    let stages = stages_as(view, version)?;
    let regions = view.stage_regions().unwrap_or(1).max(table.regions.len() as u32);
    let stack = stacked(&table.name, &stages, &|name| feeders[name], regions, &partition)?;
    let (Stage { schema, partition, legs, .. }, stage) = stack.into_last();
    let view = ViewDef { version, stage, legs, ..view.clone() };
    Ok(catalog::CreateTable {
        schema,
        partition,
        view: Some(Box::new(view)),
        ..catalog::CreateTable::again(table.clone())
    })
}

/// `expr` over the columns of `was`, with its bounds in the types that these have in `is`. None: a bound would change its value.
fn retyped(expr: &PartitionExpr, was: &Schema, is: &Schema) -> Option<PartitionExpr> {
    let side = |side: &PartitionExpr| retyped(side, was, is).map(Box::new);
    Some(match expr {
        PartitionExpr::And(a, b) => PartitionExpr::And(side(a)?, side(b)?),
        PartitionExpr::Or(a, b) => PartitionExpr::Or(side(a)?, side(b)?),
        PartitionExpr::Compare { column, op, value } => {
            let (from, to) = (was.column(column)?.1.column_type, is.column(column)?.1.column_type);
            let before = to_scalar(value, from);
            let after = before.cast_to(&to.to_arrow()).ok()?;
            if after.cast_to(&from.to_arrow()).ok()? != before {
                return None;
            }
            PartitionExpr::Compare { column: column.clone(), op: *op, value: to_value(&after, to)? }
        }
    })
}

fn set<T: std::str::FromStr + PartialOrd + From<u8>>(option: &mut Option<T>, value: &str) -> bool {
    *option = value.parse().ok().filter(|number: &T| *number >= T::from(1));
    option.is_some()
}

fn leg_of(feeder: TableId, schema: &Schema, name: &str, leg: &LegPlan) -> LegDef {
    let key = schema.key().into_iter().map(|at| schema.columns()[at].id);
    let named = leg.filter.iter().chain(&leg.outputs).flat_map(Expr::column_refs);
    let used = named.filter_map(|column| schema.column(&column.name)).map(|(_, column)| column.id);
    let uses = used.chain(key).collect();
    LegDef::new(feeder, name.to_string(), schema.clone(), uses)
}

/// How the rows are stored, see [`columns`].
fn layout(stage: &StagePlan, legs: &[LegDef]) -> Layout {
    let plan = &stage.plan;
    // Each column of the groups, with the output that shows it; and the last column of the row key.
    let (groups, last): (Vec<(ColumnType, Option<usize>)>, _) = match (&plan.aggregate, &stage.keyed) {
        (Some(aggregate), _) => {
            let group = |field: &FieldRef| {
                let of = ColumnType::from_arrow(field.data_type()).expect("groups are of columns' types");
                (of, aggregate.outputs.iter().position(|output| is_column(output, field.name())))
            };
            (aggregate.input.fields()[..aggregate.groups].iter().map(group).collect(), Some(columns::VALUE))
        }
        (_, Some(keyed)) => (keyed.keys.iter().copied().zip(keyed.shown_keys.clone()).collect(), Some(columns::ID)),
        (None, None) => (Vec::new(), None),
    };

    let mut all = plan.columns.clone();
    let mut add = |name: &str, of: ColumnType| {
        all.push((name.to_string(), of));
        name.to_string()
    };
    let mut places = Vec::new();
    for (group, (of, shown)) in groups.into_iter().enumerate() {
        places.push(match shown {
            Some(at) => plan.columns[at].0.clone(),
            None => add(&format!("{}{group}", columns::GROUP), of),
        });
    }
    let key = match last {
        Some(last) => {
            let key =
                [vec![add(columns::PART, ColumnType::UInt8)], places.clone(), vec![add(last, ColumnType::Binary)]];
            add(columns::STATE, ColumnType::Binary);
            key.concat()
        }
        None => {
            places = feeder_key(plan, legs).unwrap_or_else(|| vec![add(columns::KEY, ColumnType::Binary)]);
            places.clone()
        }
    };

    let column = |(at, (name, column_type)): (usize, (String, ColumnType))| Column {
        id: ColumnId(at as u32 + 1),
        name,
        column_type,
        nullable: true,
        default: None,
        is_plain: false,
    };
    let schema = Schema::of_view(all.into_iter().enumerate().map(column).collect(), &key);
    // All there is of the one row of a view without GROUP BY.
    let places = if places.is_empty() { vec![columns::PART.to_string()] } else { places };
    Layout { schema, places }
}

/// The feeder's row key by the names that it has in the view, if it is there: there is one row for each of the feeder's, and
/// all columns of the key are selected by themselves.
fn feeder_key(plan: &ViewPlan, legs: &[LegDef]) -> Option<Vec<String>> {
    let ([leg], [def]) = (plan.legs.as_slice(), legs) else { return None };
    let key: Vec<String> = row_key(&def.schema)?
        .iter()
        .map(|name| {
            let at = leg.outputs.iter().position(|output| is_column(output, name))?;
            Some(plan.columns[at].0.clone())
        })
        .collect::<Option<_>>()?;
    (!key.is_empty()).then_some(key)
}

fn is_column(expr: &Expr, name: &str) -> bool {
    matches!(expr, Expr::Column(column) if column.name == name)
}
