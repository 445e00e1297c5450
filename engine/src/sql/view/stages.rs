//! Cuts a view's query into stages, each with at most one aggregate, join or top-N.
//!
//! The tree is finished from the top down. So a stage gets the filters of its reader, and stores only the columns that
//! its reader uses. The result is stored in the hidden views: any change here needs a new plan version.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, lit};

use super::join::{Join, Pairing};
use super::plan::{Walk, cast, column, column_type, unqualified};
use super::top::Top;
use super::{AggregatePlan, Call, LegPlan, StagePlan, ViewPlan};
use crate::catalog::columns;
use crate::error::{Error, Invalid, Result};
use crate::sql::error::invalid;
use crate::types::ColumnType;

/// The most stages of one view.
pub(super) const STAGES: usize = 16;

/// A planned query.
#[derive(Default)]
pub(super) struct Stages {
    /// Each stage with the feeders of its legs, after the stages that it reads.
    pub planned: Vec<(StagePlan, Vec<Feeder<usize>>)>,
    /// The tables that the rewritten query scans, in order.
    pub scans: Vec<String>,
    /// The positions in `scans`, in the order in which the stages read them from left to right.
    pub scan_order: Vec<usize>,
    /// For each top-N, from the scans upwards: the positions of the input columns that break its ties.
    pub ties: Vec<Vec<usize>>,
    /// The same for each top-N of the query as it is written.
    pub written_ties: Vec<Vec<usize>>,
    /// The positions of the query's columns that are instants.
    pub instants: Vec<usize>,
}

/// What a part of the query gives.
pub(super) enum Relation {
    /// The outputs of the legs, one after the other.
    Rows(Vec<Leg>),
    Stage(Stage),
}

/// An operator with state, and what is done with its rows so far.
#[derive(Clone)]
pub(super) struct Stage {
    pub legs: Vec<Leg>,
    pub work: Work,
    pub select: Select,
}

#[derive(Clone)]
pub(super) enum Work {
    Groups { groups: usize, calls: Vec<Call> },
    Join(Join),
    Pairing(Pairing),
    Top(Top),
}

/// A scan, and what is done with its rows so far.
#[derive(Clone)]
pub(super) struct Leg {
    pub feeder: Feeder<Box<Stage>>,
    pub select: Select,
}

#[derive(Clone)]
pub(super) enum Feeder<S> {
    /// A position in [`Stages::scans`].
    Table(usize),
    Stage(S),
}

/// Filters and outputs over the columns of `input`.
#[derive(Clone)]
pub(super) struct Select {
    pub input: Arc<DFSchema>,
    pub filters: Vec<Expr>,
    pub outputs: Vec<Expr>,
}

impl Relation {
    /// The selects that compute its rows.
    pub(crate) fn selects(&mut self) -> Vec<&mut Select> {
        match self {
            Relation::Rows(legs) => legs.iter_mut().map(|leg| &mut leg.select).collect(),
            Relation::Stage(stage) => vec![&mut stage.select],
        }
    }
}

impl Select {
    /// Gives `fields` the types of `schema`.
    pub(crate) fn over(fields: Vec<Field>, schema: &DFSchema) -> Result<Select> {
        let outputs = fields.iter().map(|field| column(field.name())).collect();
        let mut select = Select { input: unqualified(fields.into())?, filters: Vec::new(), outputs };
        select.cast_to(schema.fields().iter().map(|field| field.data_type().clone()))?;
        Ok(select)
    }

    /// Reads the columns of `schema` from stored rows. Messages show the names of the input, so they stay close to the query's.
    pub(crate) fn of_stored(schema: &DFSchema) -> Result<Select> {
        let mut names = BTreeSet::new();
        let mut fields = Vec::new();
        for (column, field) in schema.columns().iter().zip(schema.fields()) {
            let mut name = column.flat_name().trim_start_matches('_').to_string();
            while name.is_empty() || !names.insert(name.clone()) {
                name.push('\'');
            }
            // Another type is refused later, if the column is used.
            let stored = column_type(field.data_type(), "").map_or(field.data_type().clone(), ColumnType::to_arrow);
            fields.push(Field::new(name, stored, true));
        }
        Select::over(fields, schema)
    }

    pub(crate) fn cast_to(&mut self, types: impl Iterator<Item = DataType>) -> Result<()> {
        let outputs = take(&mut self.outputs).into_iter().zip(types);
        self.outputs = outputs.map(|(output, to)| cast(output, &self.input, &to)).collect::<Result<_>>()?;
        Ok(())
    }

    /// Removes the unused columns from the input, except those at `kept`. Returns the former positions of the others.
    pub(crate) fn prune(&mut self, kept: &[usize]) -> Result<Vec<usize>> {
        let columns = self.filters.iter().chain(&self.outputs).flat_map(Expr::column_refs);
        let names: BTreeSet<&str> = columns.map(|column| column.name()).collect();
        let fields = self.input.fields();
        let used: Vec<usize> =
            (0..fields.len()).filter(|at| kept.contains(at) || names.contains(fields[*at].name().as_str())).collect();
        self.input = unqualified(used.iter().map(|at| fields[*at].clone()).collect())?;
        output_columns(&self.input)?;
        Ok(used)
    }
}

impl Walk<'_> {
    /// The legs that give the rows of `plan`. If it has state, it becomes a stage that one leg reads.
    pub(super) fn legs(&mut self, plan: &LogicalPlan) -> Result<Vec<Leg>> {
        Ok(match self.relation(plan)? {
            Relation::Rows(legs) => legs,
            Relation::Stage(mut stage) => {
                let select = Select::of_stored(plan.schema())?;
                stage.select.cast_to(types_of(&select.input))?;
                vec![Leg { feeder: Feeder::Stage(Box::new(stage)), select }]
            }
        })
    }

    /// The stages of the whole query `plan`, which gives `relation`.
    pub(super) fn finish(mut self, plan: &LogicalPlan, mut relation: Relation) -> Result<Stages> {
        let mut columns = output_columns(plan.schema())?;
        if columns.is_empty() {
            return Err(Error::invalid(Invalid::Schema, "a view needs at least one column"));
        }

        // Simplification may change the scale of a DECIMAL: in version 1 it did so for each `round(x, 2)`.
        if let [Select { input, outputs, .. }] = &relation.selects()[..] {
            for (output, (name, of)) in outputs.iter().zip(&mut columns) {
                let decimal = self.simplified(output.clone(), input)?.get_type(input.as_ref()).map_err(invalid)?;
                if matches!(decimal, DataType::Decimal128(..)) {
                    *of = column_type(&decimal, format_args!("column {name:?}"))?;
                }
            }
        }
        for select in relation.selects() {
            select.cast_to(columns.iter().map(|(_, of)| of.to_arrow()))?;
        }
        self.finish_stage(relation, columns)?;
        Ok(self.stages)
    }

    /// Adds the stages that `relation` reads, and then itself. Returns its number.
    fn finish_stage(&mut self, relation: Relation, columns: Vec<(String, ColumnType)>) -> Result<usize> {
        let mut plan = ViewPlan { legs: Vec::new(), aggregate: None, columns };
        let mut keyed = None;
        let legs = match relation {
            Relation::Rows(legs) => legs,
            Relation::Stage(Stage { mut legs, work, select }) => {
                match work {
                    Work::Groups { groups, calls } => {
                        let LegPlan { input, filter: having, outputs } = self.planned(select)?;
                        plan.aggregate = Some(AggregatePlan { groups, calls, input, having, outputs });
                    }
                    Work::Join(_) => {
                        let stage = self.with_ordered_joins(Stage { legs, work, select })?;
                        return self.finish_stage(Relation::Stage(stage), plan.columns);
                    }
                    Work::Pairing(pairing) => keyed = Some(self.finish_join(pairing, &mut legs, select)?),
                    Work::Top(top) => keyed = Some(self.finish_top(top, &mut legs, select)?),
                }
                legs
            }
        };

        let mut feeders = Vec::new();
        for Leg { feeder, mut select } in legs {
            feeders.push(match feeder {
                Feeder::Table(scan) => {
                    self.stages.scan_order.push(scan);
                    Feeder::Table(scan)
                }
                Feeder::Stage(stage) => Feeder::Stage(self.finish_hidden(*stage, &mut select)?),
            });
            plan.legs.push(self.planned(select)?);
        }

        if self.stages.planned.len() == STAGES {
            return Err(too_many_stages());
        }
        self.stages.planned.push((StagePlan { plan, keyed, outdated: None }, feeders));
        Ok(self.stages.planned.len() - 1)
    }

    /// Moves the filters of `reader` into the stage that it reads.
    pub(super) fn push_filters(&mut self, reader: &mut Select, stage: &mut Stage) -> Result<()> {
        for filter in take(&mut reader.filters) {
            self.restrict(&mut stage.select, &filter, &reader.input)?;
        }
        Ok(())
    }

    fn finish_hidden(&mut self, mut stage: Stage, reader: &mut Select) -> Result<usize> {
        self.push_filters(reader, &mut stage)?;
        stage.select.outputs = reader.prune(&[])?.into_iter().map(|at| stage.select.outputs[at].clone()).collect();

        // The reader only counts rows, but a view needs a column.
        if stage.select.outputs.is_empty() {
            stage.select.outputs.push(lit(true));
            reader.input = unqualified(vec![Field::new("present", DataType::Boolean, true)].into())?;
        }
        self.finish_stage(Relation::Stage(stage), output_columns(&reader.input)?)
    }
}

pub(super) fn too_many_stages() -> Error {
    let message = format!("a view can have {STAGES} joins, aggregates and top-Ns in all; make several views");
    Error::invalid(Invalid::QueryTooLarge, message)
}

pub(super) fn types_of(schema: &DFSchema) -> impl Iterator<Item = DataType> {
    schema.fields().iter().map(|field| field.data_type().clone())
}

/// Casts each key to a column type, and returns these types.
pub(super) fn key_types(keys: &mut [Expr], input: &DFSchema) -> Result<Vec<ColumnType>> {
    let mut types = Vec::new();
    for key in keys {
        let of = column_type(&key.get_type(input).map_err(invalid)?, &key)?;
        *key = cast(take(key), input, &of.to_arrow())?;
        types.push(of);
    }
    Ok(types)
}

/// See `KeyedPlan::shown_keys`. Each of `spellings` is a list of expressions that equals the key.
pub(super) fn shown_keys(types: &[ColumnType], spellings: &[Vec<Expr>], outputs: &[Expr]) -> Vec<Option<usize>> {
    let mut shown = Vec::new();
    for (key, of) in types.iter().enumerate() {
        // A key stores -0.0 as 0.0.
        let is_exact = !matches!(of, ColumnType::Float32 | ColumnType::Float64);
        let is_it = |at: &usize| spellings.iter().any(|keys| keys[key] == outputs[*at]) && !shown.contains(&Some(*at));
        shown.push((0..outputs.len()).find(is_it).filter(|_| is_exact));
    }
    shown
}

/// The columns of a view whose query gives `schema`.
fn output_columns(schema: &DFSchema) -> Result<Vec<(String, ColumnType)>> {
    let mut columns: Vec<(String, ColumnType)> = Vec::with_capacity(schema.fields().len());
    for field in schema.fields() {
        let name = field.name();
        if name.is_empty() {
            return Err(Error::invalid(Invalid::Schema, "a column of the view has no name; name it with AS"));
        }
        if columns::is_hidden(name) {
            let message = format!(
                "column name {name:?} is reserved: names that start with two underscores belong to the engine; rename it with AS"
            );
            return Err(Error::invalid(Invalid::Schema, message));
        }
        if columns.iter().any(|(other, _)| other == name) {
            let message = format!("column {name:?} occurs twice; rename one with AS");
            return Err(Error::invalid(Invalid::DuplicateColumn, message));
        }
        columns.push((name.clone(), column_type(field.data_type(), format_args!("column {name:?}"))?));
    }
    Ok(columns)
}
