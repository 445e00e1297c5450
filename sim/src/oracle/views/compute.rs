//! Runs the filter and the outputs of a plan, and finds the rows for which they cannot be computed.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, new_empty_array};
use arrow::compute::{cast, concat_batches, filter_record_batch};
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use engine::sql::{LegPlan, checked, checked_condition};
use engine::types::with_one_nan;

pub(super) struct Compute {
    pub input: SchemaRef,
    /// Its outputs, named `c0`, `c1` and so on.
    pub output: SchemaRef,
    filter: Option<Arc<dyn PhysicalExpr>>,
    outputs: Vec<Arc<dyn PhysicalExpr>>,
}

pub(super) struct Computed {
    /// The positions of the rows that pass the filter, and their outputs.
    pub passed: Vec<usize>,
    pub outputs: RecordBatch,
    /// The positions of the rows that cannot be computed.
    pub bad: Vec<usize>,
}

impl Compute {
    pub(super) fn new(plan: &LegPlan) -> Result<Compute> {
        let input = plan.input.inner().clone();
        let physical = |expr: &Expr| {
            create_physical_expr(expr, &plan.input, &ExecutionProps::new(), &PhysicalPlanningContext::default())
        };
        let filter = plan.filter.as_ref().map(|filter| checked_condition(physical(filter)?, &input)).transpose()?;
        let mut outputs = Vec::new();
        let mut fields = Vec::new();
        for (at, output) in plan.outputs.iter().enumerate() {
            let output = checked(physical(output)?, &input)?.data;
            fields.push(Field::new(format!("c{at}"), output.data_type(&input)?, true));
            outputs.push(output);
        }
        Ok(Compute { input, output: Arc::new(Schema::new(fields)), filter, outputs })
    }

    pub(super) fn run(&self, rows: &RecordBatch) -> Result<Computed> {
        if let Ok(all) = self.at_once(rows) {
            return Ok(all);
        }
        let (mut passed, mut outputs, mut bad) = (Vec::new(), Vec::new(), Vec::new());
        for row in 0..rows.num_rows() {
            match self.at_once(&rows.slice(row, 1)) {
                Ok(one) => {
                    passed.extend(one.passed.first().map(|_| row));
                    outputs.push(one.outputs);
                }
                Err(_) => bad.push(row),
            }
        }
        Ok(Computed { passed, outputs: concat_batches(&self.output, &outputs)?, bad })
    }

    fn at_once(&self, rows: &RecordBatch) -> Result<Computed> {
        let mut rows = rows.clone();
        let mut passed: Vec<usize> = (0..rows.num_rows()).collect();
        if let Some(filter) = &self.filter {
            let holds = filter.evaluate(&rows)?.into_array(passed.len())?;
            rows = filter_record_batch(&rows, holds.as_boolean())?;
            let mut holds = holds.as_boolean().iter();
            passed.retain(|_| holds.next() == Some(Some(true)));
        }

        let mut columns = Vec::new();
        for (output, field) in self.outputs.iter().zip(self.output.fields()) {
            columns.push(match passed.len() {
                0 => new_empty_array(field.data_type()),
                count => with_one_nan(&output.evaluate(&rows)?.into_array(count)?),
            });
        }
        Ok(Computed { outputs: batch_of(&self.output, &columns, passed.len())?, passed, bad: Vec::new() })
    }
}

/// Gives the first of `columns` the names and types of `schema`.
pub(super) fn batch_of(schema: &SchemaRef, columns: &[ArrayRef], rows: usize) -> Result<RecordBatch> {
    let columns = columns.iter().zip(schema.fields()).map(|(cells, field)| cast(cells, field.data_type()));
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(schema.clone(), columns.collect::<Result<_, _>>()?, &options)?)
}
