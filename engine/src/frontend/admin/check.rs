//! `ADMIN CHECK MATERIALIZED VIEW`: the view against its query.
//!
//! 1. The check finds a [cut](crate::frontend::cut) of the view's stages. Each leg may have its own sequences of its
//!    feeder, so the view need not be current and may be paused.
//! 2. It runs the query on the feeders as of the cut, and reads the view as of the cut.
//! 3. It returns the rows that only one side has.
//!
//! A view that is being written seldom has a cut, so the check then holds its legs during step 1 (`region::cut::hold`).
//! If the cut's versions are removed before they are read, the check starts again and holds the legs to its end.
//!
//! The query adds floats exactly, as the view does. Floats are compared to nine digits, and DECIMALs by their value,
//! whatever their scale.
//!
//! A hold delays the view's updates and `FLUSH`, until at most two `rpc_timeout_ms` after the check.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, AsArray, Float32Array, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DataType, Fields, Float32Type, Float64Type, Schema as ArrowSchema, SchemaRef,
};
use datafusion::common::TableReference;
use datafusion::datasource::{TableProvider, ViewTable, provider_as_source};
use datafusion::error::Result as DataFusionResult;
use datafusion::logical_expr::{Expr, LogicalPlanBuilder, cast, ident, lit};
use datafusion::scalar::ScalarValue;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use seedbed_io::runtime::sleep;

use crate::catalog::columns::is_hidden;
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::cut::Cut;
use crate::frontend::cut::survey::Survey;
use crate::frontend::cut::verify::verify;
use crate::frontend::deadline::Deadline;
use crate::frontend::read::flush::levels;
use crate::frontend::read::query::Mode;
use crate::frontend::read::scan::RegionTable;
use crate::frontend::read::snapshot::Snapshot;
use crate::frontend::system::batch;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::RegionRequest;
use crate::protocol::cut::Goal;
use crate::protocol::meta::ViewPhase;
use crate::sql::{Statement, Tables, invalid, parse};
use crate::types::{Column, ColumnType, LegId, RegionId, Schema, Sequence, TableId, Value, show_value};

/// The first lease of a hold. Each renewal doubles it, so a hold outlasts a short check only briefly.
const FIRST_LEASE_MS: u32 = 100;

/// A table, and a sequence for each of its regions.
type Frontier = (Arc<TableDef>, BTreeMap<RegionId, Sequence>);

/// A state of a view that consists of whole windows.
struct Whole {
    /// For each scan of the query: what the view contains of it.
    frontiers: Vec<Frontier>,
    cut: Cut,
}

/// The check of one view.
struct Check<'a> {
    frontend: &'a Frontend,
    view: &'a TableDef,
    /// The view's stages, and the relations that its query names.
    feeders: &'a BTreeMap<TableId, Arc<TableDef>>,
    survey: Survey<'a>,
    deadline: Deadline,
}

impl Session {
    pub(in crate::frontend) async fn check_view(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let frontend = self.frontend();
        let mut views = frontend.routes().serving_views(deadline).await?;
        if frontend.is_unlisted_view(name, &views, deadline).await? {
            let message = format!("materialized view {name} is filling; only a view that is ready can be checked");
            return Err(Error::invalid(Invalid::ViewNotReady, message));
        }
        views.retain(|status| status.view.public_name() == name);
        views.sort_by_key(|status| status.view.id);
        let status = views.iter().find(|status| status.view.name == name);
        let status = status
            .ok_or_else(|| Error::invalid(Invalid::UnknownTable, format!("there is no materialized view {name:?}")))?;
        if status.state != ViewPhase::Ready {
            let message = format!(
                "materialized view {name} is {}; only a view that is ready can be checked",
                status.state.name()
            );
            return Err(Error::invalid(Invalid::ViewNotReady, message));
        }

        let mut feeders = BTreeMap::new();
        let legs = Vec::from_iter(views.iter().flat_map(|stage| &stage.view.view).flat_map(|stage| &stage.legs));
        for scan in legs {
            if views.iter().any(|stage| stage.view.id == scan.feeder) {
                continue;
            }
            let feeder = frontend.routes().table(&scan.name, deadline).await?;
            // The cache has an earlier table of that name.
            if feeder.id != scan.feeder {
                return Err(Error::RegionNotFound { region: RegionId::new(feeder.id, 0) });
            }
            feeders.insert(feeder.id, feeder);
        }
        let roots = feeders.values().flat_map(|feeder| &feeder.regions).collect();
        let survey = Survey { frontend, catalog: &views, roots, levels: levels(&views, [status.view.id].into()) };
        let check = Check { frontend, view: &status.view, feeders: &feeders, survey, deadline };

        let err = match check.run().boxed().await {
            Err(err @ Error::Invalid { code: Invalid::ViewFailed, .. }) => err,
            checked => return checked,
        };
        // The error may come from legs at different sequences. At a consistent cut, they all have the same ones.
        match frontend.take_cut([status.view.id].into(), name, deadline).await {
            Ok(cut) => {
                let frontiers = check.frontiers(&status.view, &|_, region| cut.sequences.get(&region).copied());
                check.compare(Whole { frontiers, cut }).boxed().await
            }
            Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => Err(err),
            Err(other) => Err(other),
        }
    }
}

impl Check<'_> {
    async fn run(&self) -> Result<Output> {
        let whole = match self.try_cut().await? {
            Some(whole) => whole,
            None => self.holding(Box::pin(self.cut())).await?,
        };
        match self.compare(whole).await {
            Err(Error::TooOld { .. }) => self.holding(Box::pin(self.compare_until_readable())).await,
            compared => compared,
        }
    }

    /// Holds the legs that read no stage while `work` runs.
    async fn holding<T>(&self, work: BoxFuture<'_, T>) -> T {
        let mut holds = FuturesUnordered::new();
        for feeder in self.feeders.values() {
            for stage in self.survey.readers(feeder.id) {
                holds.extend(feeder.regions.iter().map(|region| self.renew_hold(stage, region)));
            }
        }
        tokio::select! {
            biased;
            Some(never) = holds.next() => match never {},
            done = work => done,
        }
    }

    async fn renew_hold(&self, view: TableId, region: &RegionDef) -> Infallible {
        let longest = u32::try_from(self.frontend.options().rpc_timeout_ms.saturating_mul(2)).unwrap_or(u32::MAX);
        let mut lease_ms = FIRST_LEASE_MS;
        loop {
            // The check's own requests report a region that cannot be reached.
            let request = RegionRequest::Hold { view, lease_ms }.to(region.id);
            self.frontend.routes().region(region, &request, self.deadline).await;
            sleep(Duration::from_millis(lease_ms.into()) / 4).await;
            lease_ms = lease_ms.saturating_mul(2).min(longest);
        }
    }

    /// Waits until the view has a cut.
    async fn cut(&self) -> Result<Whole> {
        let mut backoff = self.frontend.options().pauses();
        while self.deadline.pause(&mut backoff).await {
            if let Some(whole) = self.try_cut().await? {
                return Ok(whole);
            }
        }
        Err(Error::Deadline { waiting_for: format!("the fill of {} to finish its window", self.view.name) })
    }

    /// None: a stage has moved meanwhile.
    async fn try_cut(&self) -> Result<Option<Whole>> {
        // Every live leg has reached sequence 0, so the legs stay where they are.
        let answers = self.survey.run(Goal::Reach(Sequence(0)), self.deadline).boxed().await?;
        let Ok(cut) = verify(&answers, |region| self.root(region.table()).is_none()) else { return Ok(None) };
        let frontiers = self.frontiers(self.view, &|leg, region| answers.get(&region)?.legs.get(&leg)?.done);
        Ok(Some(Whole { frontiers, cut }))
    }

    /// The frontiers of the scans below `stage`, in the order of the query. `done` gives the progress of a leg.
    fn frontiers(&self, stage: &TableDef, done: &dyn Fn(LegId, RegionId) -> Option<Sequence>) -> Vec<Frontier> {
        let mut frontiers = Vec::new();
        for (leg, def) in (0..).zip(stage.view.iter().flat_map(|view| &view.legs)) {
            if let Some(feeder) = self.root(def.feeder) {
                let at = |region: &RegionDef| {
                    (region.id, done(LegId { view: stage.id, leg }, region.id).unwrap_or_default())
                };
                frontiers.push((Arc::new(feeder.clone()), feeder.regions.iter().map(at).collect()));
            } else if let Some(earlier) = self.survey.catalog.iter().find(|status| status.view.id == def.feeder) {
                frontiers.extend(self.frontiers(&earlier.view, done));
            }
        }
        frontiers
    }

    fn root(&self, id: TableId) -> Option<&TableDef> {
        self.feeders.get(&id).map(Arc::as_ref)
    }

    /// A hold can lapse, such as at a change of leader.
    async fn compare_until_readable(&self) -> Result<Output> {
        loop {
            match self.compare(self.cut().await?).await {
                Err(Error::TooOld { .. }) => {}
                compared => return compared,
            }
        }
    }

    async fn compare(&self, Whole { frontiers, cut }: Whole) -> Result<Output> {
        self.view.regions.iter().try_for_each(|region| cut.check(region.id))?;
        let Check { frontend, view: table, deadline, .. } = *self;
        let def = table.view.as_ref().expect("it is a view");
        let snapshot = frontend.snapshot();
        let (mut legs, mut feeders) = (Vec::new(), Tables::new());
        for (feeder, (read, upto)) in def.scans().iter().zip(frontiers) {
            let columns = as_known(&feeder.schema, &read.schema);
            let as_of = Arc::new(Snapshot::as_of(snapshot.now(), upto));
            let schema = as_planned(&read.schema);
            let leg = RegionTable::of_columns(frontend.clone(), read.clone(), schema, as_of, Duration::ZERO, deadline);
            let leg: Arc<dyn TableProvider> = Arc::new(leg);
            feeders.insert(feeder.name.clone(), projected(&feeder.name, leg.clone(), columns).map_err(invalid)?);
            legs.push(leg);
        }
        let Statement::Query(query) = parse(&def.sql)? else {
            return Err(Error::invalid(Invalid::Mismatch, format!("the definition of {} is not a query", table.name)));
        };
        let kept = Arc::new(snapshot.kept());
        let (schema, expected) =
            frontend.query_over(&query, feeders, Mode::View(&legs, def), &kept, Duration::ZERO, deadline).await?;

        let quoted = table.name.replace('"', "\"\"");
        let Statement::Query(all) = parse(&format!("SELECT * FROM \"{quoted}\""))? else {
            unreachable!("it is a query")
        };
        // By its definition and not by its name, which a REFILL can give to another view.
        let as_of = Arc::new(Snapshot::as_of(snapshot.now(), cut.sequences));
        let stored = RegionTable::new(frontend.clone(), Arc::new(table.clone()), as_of, Duration::ZERO, deadline);
        let stored = Tables::from([(table.name.clone(), Arc::new(stored) as Arc<dyn TableProvider>)]);
        let (_, found) = frontend.query_over(&all, stored, Mode::Plain, &kept, Duration::ZERO, deadline).await?;
        differences(&schema, &expected, &found)
    }
}

/// The columns of a feeder as a view's planner sees them: only a key column can be NOT NULL. Whether a column is
/// nullable decides how many scans a NOT IN needs.
fn as_planned(feeder: &Schema) -> SchemaRef {
    let all = feeder.to_arrow();
    let shown = all.fields().iter().filter(|field| !is_hidden(field.name()));
    Arc::new(ArrowSchema::new(Fields::from_iter(shown.map(|field| feeder.marked(field.as_ref().clone())))))
}

/// The columns that a view's query may name, by the names that they had when it was made. Of one that is gone since
/// only the name is in the query: no view reads it.
fn as_known(known: &Schema, now: &Schema) -> Vec<Expr> {
    let shown = known.columns().iter().filter(|column| !is_hidden(&column.name));
    let column = |column: &Column| match now.columns().iter().find(|now| now.id == column.id) {
        Some(now) => ident(&now.name).alias(&column.name),
        None => cast(lit(ScalarValue::Null), column.column_type.to_arrow()).alias(&column.name),
    };
    shown.map(column).collect()
}

fn projected(
    name: &str,
    table: Arc<dyn TableProvider>,
    columns: Vec<Expr>,
) -> DataFusionResult<Arc<dyn TableProvider>> {
    let scan = LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(table), None)?;
    Ok(Arc::new(ViewTable::new(scan.project(columns)?.build()?, None)))
}

/// The rows that only one side has, each with how often.
fn differences(schema: &SchemaRef, expected: &[RecordBatch], found: &[RecordBatch]) -> Result<Output> {
    let mut counts: BTreeMap<Vec<Value>, i64> = BTreeMap::new();
    // For a column of DECIMALs: the larger scale of the two sides.
    let decimal = |at: usize| {
        let scales = expected.iter().chain(found).filter_map(|batch| match batch.column(at).data_type() {
            DataType::Decimal128(_, scale) => Some(*scale),
            _ => None,
        });
        scales.max().map(|scale| ColumnType::Decimal { precision: DECIMAL128_MAX_PRECISION, scale })
    };
    let decimals: Vec<Option<ColumnType>> = (0..schema.fields().len()).map(decimal).collect();
    let comparable = |(column, decimal): (&ArrayRef, &Option<ColumnType>)| match decimal {
        Some(of) => cast_with_options(column, &of.to_arrow(), &CastOptions { safe: false, ..CastOptions::default() }),
        None => Ok(shown(column)),
    };
    for (batches, one) in [(expected, -1), (found, 1)] {
        for batch in batches {
            let columns = batch.columns().iter().zip(&decimals).map(comparable);
            let columns = columns.collect::<Result<Vec<ArrayRef>, _>>().map_err(|err| invalid(err.into()))?;
            for row in 0..batch.num_rows() {
                let cells = columns.iter().map(|column| Value::of_cell(column, row)).collect();
                *counts.entry(cells).or_default() += one;
            }
        }
    }
    counts.retain(|_, count| *count != 0);
    let kind = |count: &i64| if *count < 0 { "missing" } else { "not expected" };
    let names: Vec<&String> = schema.fields().iter().map(|field| field.name()).collect();
    let row = |cells: &Vec<Value>| {
        let cells = names.iter().zip(cells).zip(&decimals).map(|((name, cell), decimal)| match decimal {
            Some(of) if !cell.is_null() => format!("{name} = {}", show_value(cell, *of)),
            _ => format!("{name} = {cell}"),
        });
        cells.collect::<Vec<_>>().join(", ")
    };
    let (schema, batch) = batch(vec![
        ("difference", false, Arc::new(StringArray::from_iter_values(counts.values().map(kind)))),
        ("row", false, Arc::new(StringArray::from_iter_values(counts.keys().map(row)))),
        ("times", false, Arc::new(Int64Array::from_iter_values(counts.values().map(|count| count.abs())))),
    ])?;
    Ok(Output::Rows { schema, batches: vec![batch] })
}

/// Floats to nine digits.
fn shown(column: &ArrayRef) -> ArrayRef {
    // -0.0 is 0.0.
    let nine = |value: f64| format!("{value:.8e}").parse().unwrap_or(value) + 0.0;
    match column.data_type() {
        DataType::Float64 => {
            let cells = column.as_primitive::<Float64Type>();
            Arc::new(cells.iter().map(|cell| cell.map(nine)).collect::<Float64Array>())
        }
        DataType::Float32 => {
            let cells = column.as_primitive::<Float32Type>();
            Arc::new(cells.iter().map(|cell| cell.map(|cell| nine(cell.into()) as f32)).collect::<Float32Array>())
        }
        _ => column.slice(0, column.len()),
    }
}

#[cfg(test)]
mod tests {
    use arrow::util::pretty::pretty_format_batches;

    use super::*;

    #[test]
    fn decimals_are_compared_by_value() {
        let rows = |unscaled: i128, scale: i8| {
            batch(vec![("s", false, ScalarValue::Decimal128(Some(unscaled), 12, scale).to_array().unwrap())]).unwrap()
        };
        let told = |(schema, expected), (_, found)| match differences(&schema, &[expected], &[found]).unwrap() {
            Output::Rows { batches, .. } => pretty_format_batches(&batches).unwrap().to_string(),
            other => panic!("{other:?}"),
        };
        assert!(!told(rows(11, 1), rows(110, 2)).contains("s = "));
        let different = told(rows(11, 1), rows(11, 2));
        assert!(different.contains("s = 1.10") && different.contains("s = 0.11"), "{different}");
    }

    #[test]
    fn rows_that_only_one_side_has_are_told_with_how_often() {
        let rows = |rows: &[(&str, f64)]| {
            let carriers = StringArray::from_iter_values(rows.iter().map(|(carrier, _)| carrier));
            let means = Float64Array::from_iter_values(rows.iter().map(|(_, mean)| *mean));
            batch(vec![("carrier", false, Arc::new(carriers)), ("mean", false, Arc::new(means))]).unwrap()
        };
        let told = |expected: &[(&str, f64)], found: &[(&str, f64)]| {
            let (schema, expected) = rows(expected);
            let Output::Rows { batches, .. } = differences(&schema, &[expected], &[rows(found).1]).unwrap() else {
                unreachable!("rows are the answer")
            };
            pretty_format_batches(&batches).unwrap().to_string()
        };
        // Sums that were added in another order are the same.
        assert!(!told(&[("B6", 0.1 + 0.2), ("B6", 0.0)], &[("B6", -0.0), ("B6", 0.3)]).contains("B6"));
        let expected = "\
+--------------+-----------------------------+-------+
| difference   | row                         | times |
+--------------+-----------------------------+-------+
| missing      | carrier = 'AA', mean = 1.0  | 1     |
| not expected | carrier = 'UA', mean = 2.25 | 2     |
+--------------+-----------------------------+-------+";
        assert_eq!(told(&[("AA", 1.0), ("B6", 3.0)], &[("UA", 2.25), ("B6", 3.0), ("UA", 2.25)]), expected);
    }
}
