//! Golden scripts: `testscripts/meanings/*`. They record what the query of a stored view computes under each plan version.
//!
//! A stored view is planned again at each open, and must retract exactly the rows that an earlier release computed. So no
//! upgrade of DataFusion or Arrow may change a recorded result. Only a query that was refused may get one.
//!
//! - `> CREATE TABLE ..` adds a table.
//! - `> QUERY` prints each stage, once for all versions that agree. Each expression runs on the same [`samples`] of its input.
//!   `!` marks a row on which it fails. The text of an expression is not recorded, because it changes between releases.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::fmt::Write;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Int32Array, Int64Array, RecordBatch, StringArray};
use arrow::array::{RecordBatchOptions, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, TimeUnit};
use arrow::util::display::array_value_to_string;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;
use goldenscript::{Command, Context, Runner};

use crate::catalog::PlanVersion;
use crate::sql::{Planner, StagePlan, Statement, parse, stages_under};
use crate::types::{Schema, Timestamp};
use crate::view::expression::{Expression, cells, pick};

/// The number of sample values of each type. The last one is NULL.
const VALUES: usize = 10;

#[test]
fn stored_views_keep_their_meaning() {
    crate::testscripts::run_all::<Script>("meanings");
}

#[derive(Default)]
struct Script {
    tables: BTreeMap<String, Schema>,
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn StdError>> {
        let sql = &command.name;
        if let Ok(Statement::CreateTable(table)) = parse(sql) {
            let table = table.resolve(&Planner::new().evaluator(Timestamp(0)))?;
            self.tables.insert(table.name, table.schema);
            return Ok(String::new());
        }

        // A view of version 1 runs the plan of version 3, or is outdated.
        let mut meanings: Vec<(Vec<u32>, String)> = Vec::new();
        for version in 2..=PlanVersion::CURRENT.0 {
            let meaning = self.meaning(sql, PlanVersion(version));
            match meanings.iter_mut().find(|(_, known)| *known == meaning) {
                Some((versions, _)) => versions.push(version),
                None => meanings.push((vec![version], meaning)),
            }
        }
        Ok(meanings.iter().map(|(versions, meaning)| format!("versions {}:{meaning}\n", ranges(versions))).collect())
    }
}

impl Script {
    fn meaning(&self, query: &str, version: PlanVersion) -> String {
        match stages_under(query, &self.tables, version) {
            Ok(stages) => stages.iter().map(|(stage, feeders)| show_stage(stage, feeders)).collect(),
            Err(_) => " refused".to_string(),
        }
    }
}

/// Writes ascending numbers as `2-9, 11`.
fn ranges(versions: &[u32]) -> String {
    let runs = versions.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    Vec::from_iter(runs).join(", ")
}

/// The layout of `stage`, and the results of all its expressions.
fn show_stage(stage: &StagePlan, feeders: &[String]) -> String {
    let columns = Vec::from_iter(stage.plan.columns.iter().map(|(name, of)| format!("{name} {of}")));
    let mut text = format!("\n  stage ({})", columns.join(", "));
    for (leg, feeder) in stage.plan.legs.iter().zip(feeders) {
        write!(text, "\n    leg of {feeder}{}", results(&leg.input, leg.filter.as_ref(), &leg.outputs)).unwrap();
    }
    if let Some(fold) = &stage.plan.aggregate {
        write!(text, "\n    fold by {}:", fold.groups).unwrap();
        for call in &fold.calls {
            let input = call.input.map_or("*".to_string(), |input| format!("#{input} {}", call.input_type));
            write!(text, " {:?}({input}) {}", call.function, call.output_type).unwrap();
        }
        text += &results(&fold.input, fold.having.as_ref(), &fold.outputs);
    }
    if let Some(keyed) = &stage.keyed {
        let results = results(&keyed.result.input, keyed.result.filter.as_ref(), &keyed.result.outputs);
        write!(text, "\n    {:?} by {:?}, shown as {:?}{results}", keyed.operator, keyed.keys, keyed.shown_keys)
            .unwrap();
    }
    text
}

/// One line for the condition, and one for each output.
fn results(input: &DFSchema, condition: Option<&Expr>, outputs: &[Expr]) -> String {
    let rows = samples(input);
    let mut text = String::new();
    if let Some(condition) = condition {
        let show = |column: &ArrayRef, row| match column.is_valid(row) && column.as_boolean().value(row) {
            true => "+".to_string(),
            false => "-".to_string(),
        };
        let holds = Expression::condition(condition, input).map(|condition| evaluate(&condition, &rows, show).concat());
        write!(text, "\n      where {}", holds.as_deref().unwrap_or("refused")).unwrap();
    }
    for output in outputs {
        let line = match output {
            Expr::Column(column) => format!("column {}", column.name),
            _ => Expression::new(output, input).map_or("refused".to_string(), |output| {
                format!("{}: {}", output.data_type(), evaluate(&output, &rows, show_cell).join(" "))
            }),
        };
        write!(text, "\n      {line}").unwrap();
    }
    text
}

/// The result for each row by itself. A batch of the rows that do not fail must give the same results.
fn evaluate(expression: &Expression, rows: &RecordBatch, show: fn(&ArrayRef, usize) -> String) -> Vec<String> {
    let column = |rows: &RecordBatch| expression.column(rows, &|_| String::new());
    let alone = Vec::from_iter((0..rows.num_rows()).map(|row| column(&rows.slice(row, 1)).ok()));
    let shown = Vec::from_iter(alone.iter().map(|cell| cell.as_ref().map_or("!".to_string(), |cell| show(cell, 0))));

    let computed = Vec::from_iter((0..alone.len()).filter(|row| alone[*row].is_some()));
    let together = column(&pick(rows, &UInt32Array::from_iter_values(computed.iter().map(|row| *row as u32)))).unwrap();
    for (at, row) in computed.into_iter().enumerate() {
        assert_eq!(show(&together, at), shown[row], "{expression} differs in a batch");
    }
    shown
}

/// Times are shown as the numbers that are stored, and floats with their sign.
fn show_cell(column: &ArrayRef, row: usize) -> String {
    match column.data_type() {
        _ if column.is_null(row) => "NULL".to_string(),
        DataType::Utf8 => format!("{:?}", column.as_string::<i32>().value(row)),
        DataType::Date32 | DataType::Timestamp(..) => show_cell(&cast(column, &DataType::Int64).unwrap(), row),
        _ => array_value_to_string(column, row).unwrap(),
    }
}

/// Fixed rows for `input`. In the first half, all columns have their nth value. In the second half, they have different ones.
fn samples(input: &DFSchema) -> RecordBatch {
    let column = |(at, field): (usize, &Arc<Field>)| {
        let count = if field.is_nullable() { VALUES } else { VALUES - 1 };
        let rows = (0..VALUES).chain((0..VALUES).map(|row| row + 1 + at % (VALUES - 1)));
        cells(&values(field.data_type()), &UInt32Array::from_iter_values(rows.map(|row| (row % count) as u32)))
    };
    let columns = input.fields().iter().enumerate().map(column).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(2 * VALUES));
    RecordBatch::try_new_with_options(input.inner().clone(), columns, &options).unwrap()
}

/// Ordinary values of a type, its extremes, and NULL.
fn values(of: &DataType) -> ArrayRef {
    fn and_null<T>(values: [T; VALUES - 1]) -> Vec<Option<T>> {
        values.into_iter().map(Some).chain([None]).collect()
    }
    let parsed = |texts: [&str; VALUES - 1]| cast(&StringArray::from(and_null(texts)), of).unwrap();
    match of {
        DataType::Boolean => parsed(["t", "f", "t", "t", "f", "f", "t", "f", "t"]),
        DataType::Utf8 | DataType::Binary => {
            parsed(["", "1", "a", "Hello wörld", " a,b ", "-2.5", "2024-03-31 02:30:00", "ßİ😀", "%_\\"])
        }
        DataType::Float32 => parsed(["0", "1", "2.5", "-0.5", "0.1", "-0.0", "3.4e38", "-inf", "NaN"]),
        DataType::Float64 => parsed(["0", "1", "2.5", "-0.5", "0.1", "-0.0", "1.7e308", "-inf", "NaN"]),
        _ if of.is_integer() => {
            let bits = 8 * of.primitive_width().unwrap();
            let numbers: [i128; _] = match of.is_signed_integer() {
                true => [0, 1, 2, 3, -1, -7, 100, (1 << (bits - 1)) - 1, -(1 << (bits - 1))],
                false => [0, 1, 2, 3, 5, 7, 100, (1 << bits) - 1, 1 << (bits - 1)],
            };
            parsed(numbers.map(|number| number.to_string()).each_ref().map(String::as_str))
        }
        DataType::Decimal128(precision, scale) => {
            let (one, max) = (10_i128.pow(*scale as u32), 10_i128.pow(u32::from(*precision)) - 1);
            let digits = [0, one, one.saturating_mul(5) / 2, -one / 2, 1, one.saturating_mul(-7), 1999, max, -max];
            let digits = Decimal128Array::from(and_null(digits.map(|digits| digits.clamp(-max, max))));
            Arc::new(digits.with_precision_and_scale(*precision, *scale).unwrap())
        }
        // 29 February and 31 March 2024, the last day of 1999, a day in 2100, and the ends of the years 1 to 9999.
        DataType::Date32 => {
            let days = [0, 1, -1, 19_782, 19_813, 10_956, 47_663, 2_932_896, -719_162];
            cast(&Int32Array::from(and_null(days)), of).unwrap()
        }
        // Berlin skips 02:30 on 31 March 2024, and has it twice on 27 October.
        DataType::Timestamp(unit, _) => {
            let second: i64 = match unit {
                TimeUnit::Second => 1,
                TimeUnit::Millisecond => 1_000,
                TimeUnit::Microsecond => 1_000_000,
                TimeUnit::Nanosecond => 1_000_000_000,
            };
            let [skipped, twice, leap, late, last, first] =
                [1_711_852_200, 1_729_996_200, 1_709_249_400, 4_118_164_200, 253_402_300_799, -62_135_596_800]
                    .map(|seconds: i64| seconds.saturating_mul(second));
            let times = [0, -1, skipped, twice, leap + second / 2, late, 86_399 * second, last, first];
            cast(&Int64Array::from(and_null(times)), of).unwrap()
        }
        _ => panic!("no column has the type {of}"),
    }
}
