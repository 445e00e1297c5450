//! A DISTINCT aggregate reads its values in ascending order, as in PostgreSQL.
//!
//! DataFusion reads them in the order of a hash map, which differs between processes and platforms. That order shows in
//! `array_agg` and `string_agg`, and in the last digit of a sum of floats.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::{SortOptions, sort};
use arrow::datatypes::{DataType, FieldRef, Schema};
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::scalar::ScalarValue;

/// Whether the order of its values shows in the `result` of the aggregate `name`.
pub(super) fn shows_order(name: &str, result: &DataType) -> bool {
    match name {
        "array_agg" | "string_agg" => true,
        "avg" | "sum" | "var" | "var_pop" => *result == DataType::Float64,
        _ => false,
    }
}

/// The accumulator of a call of `function`. None: its result does not depend on a hash map.
pub(super) fn ascending(function: &Arc<AggregateUDF>, args: &AccumulatorArgs) -> Result<Option<Box<dyn Accumulator>>> {
    let result = args.return_field.data_type();
    if !args.is_distinct || !shows_order(function.name(), result) {
        return Ok(None);
    }
    if result.is_floating() {
        let values = function.accumulator(args.clone())?;
        let (input, result) = (args.expr_fields[0].clone(), args.return_field.clone());
        return Ok(Some(Box::new(SortedFloats { values, function: function.clone(), input, result })));
    }

    // A list sorts itself if the call has an ORDER BY.
    let nulls_last = SortOptions { descending: false, nulls_first: false };
    let by_value = [PhysicalSortExpr::new(args.exprs[0].clone(), nulls_last)];
    let order_bys = if args.order_bys.is_empty() { &by_value } else { args.order_bys };
    function.accumulator(AccumulatorArgs { order_bys, ..args.clone() }).map(Some)
}

/// Collects the distinct values with DataFusion's accumulator. Its result is that of the call without DISTINCT, over the
/// sorted values.
#[derive(Debug)]
struct SortedFloats {
    /// Its state is the list of the values.
    values: Box<dyn Accumulator>,
    function: Arc<AggregateUDF>,
    input: FieldRef,
    result: FieldRef,
}

impl Accumulator for SortedFloats {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        let state = self.values.state()?[0].to_array()?;
        let sorted = sort(&state.as_list::<i32>().value(0), None)?;

        let fields = [self.input.clone()];
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(self.input.name(), 0));
        let mut plain = self.function.accumulator(AccumulatorArgs {
            return_field: self.result.clone(),
            schema: &Schema::new(fields.clone()),
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: self.result.name(),
            is_distinct: false,
            exprs: &[column],
            expr_fields: &fields,
        })?;
        plain.update_batch(&[sorted])?;
        plain.evaluate()
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.values.merge_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.values.state()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.size()
    }
}
