//! Scalar functions that ask the meter before they run.

use std::cell::Cell;
use std::str::Chars;
use std::sync::Arc;

use arrow::array::{AsArray, Int64Array};
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use datafusion::scalar::ScalarValue;
use seedbed_io::compute::blocking;

use super::Meter;
use super::size::{array_bytes, growth, rows_of, total, value_bytes};

/// A smaller result is not counted. The size of a statement bounds their number.
pub(super) const SMALL_BYTES: usize = 1 << 10;

/// `levenshtein` compares this many pairs of characters without a check of the meter.
const UNCHECKED_PAIRS: usize = 1 << 22;

/// Meters a function whose cost can far exceed the size of its arguments. Such a function needs a bound even while the
/// optimizer folds constants. The others stay as they are, because the optimizer recognizes some by their type.
pub(in crate::sql) fn metered_if_costly(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    if growth(function.name()).is_some() || function.name() == "levenshtein" { metered(function) } else { function }
}

pub(super) fn metered(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    if function.inner().is::<Metered>() { function } else { Arc::new(Metered(function).into()) }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Metered(Arc<ScalarUDF>);

impl Metered {
    fn invoke(&self, call: ScalarFunctionArgs, meter: &Meter) -> Result<ColumnarValue> {
        meter.check()?;
        if self.name() == "levenshtein" && total(|sizes| sizes[0] * sizes[1], &call)? > UNCHECKED_PAIRS {
            return blocking(|| edit_distances(&call, meter));
        }

        let rows = rows_of(&call);
        let bound = match growth(self.name()) {
            Some(formula) => total(formula, &call)?,
            None if call.return_type().is_primitive() || *call.return_type() == DataType::Boolean => 0,
            None => call.args.iter().map(|arg| value_bytes(arg, rows)).sum(),
        };
        if bound <= SMALL_BYTES {
            return self.0.invoke_with_args(call);
        }

        let result = match meter.reserve(bound) {
            Ok(_reserved) => self.0.invoke_with_args(call)?,
            // The bound assumes a match at every position, so the result is usually far smaller.
            Err(_) if rows > 1 && matches!(self.name(), "replace" | "regexp_replace") => {
                self.in_halves(&call, meter)?
            }
            Err(err) => return Err(err),
        };
        meter.hold(&result)?;
        Ok(result)
    }

    fn in_halves(&self, call: &ScalarFunctionArgs, meter: &Meter) -> Result<ColumnarValue> {
        let part = |start: usize, rows: usize| {
            let slice = |arg: &ColumnarValue| match arg {
                ColumnarValue::Array(cells) => ColumnarValue::Array(cells.slice(start, rows)),
                scalar => scalar.clone(),
            };
            let args = call.args.iter().map(slice).collect();
            self.invoke(ScalarFunctionArgs { args, number_rows: rows, ..call.clone() }, meter)?.into_array(rows)
        };
        let middle = call.number_rows / 2;
        let first = part(0, middle)?;
        let second = part(middle, call.number_rows - middle)?;

        let _reserved = meter.reserve(array_bytes(&first) + array_bytes(&second))?;
        Ok(ColumnarValue::Array(concat(&[&first, &second])?))
    }
}

impl ScalarUDFImpl for Metered {
    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match Meter::current() {
            Some(meter) => self.invoke(call, &meter),
            None => self.0.invoke_with_args(call),
        }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(given)
    }

    fn return_type(&self, args: &[DataType]) -> Result<DataType> {
        self.0.return_type(args)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.0.return_field_from_args(args)
    }

    fn is_strict(&self) -> bool {
        self.0.inner().is_strict()
    }

    fn simplify(&self, args: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        self.0.simplify(args, context)
    }

    fn output_ordering(&self, inputs: &[ExprProperties]) -> Result<SortProperties> {
        self.0.output_ordering(inputs)
    }

    fn preserves_lex_ordering(&self, inputs: &[ExprProperties]) -> Result<bool> {
        self.0.preserves_lex_ordering(inputs)
    }
}

/// `levenshtein` of long texts. DataFusion's cannot be interrupted, and takes many minutes for two texts of 1 MiB.
fn edit_distances(call: &ScalarFunctionArgs, meter: &Meter) -> Result<ColumnarValue> {
    let rows = rows_of(call);
    let left = cast(&call.args[0].to_array(1)?, &DataType::Utf8)?;
    let right = cast(&call.args[1].to_array(1)?, &DataType::Utf8)?;
    let pairs = left.as_string::<i32>().iter().cycle().zip(right.as_string::<i32>().iter().cycle()).take(rows);
    let distances = pairs.map(|(left, right)| left.zip(right).map(|(a, b)| edit_distance(a, b, meter)).transpose());
    let distances = cast(&distances.collect::<Result<Int64Array>>()?, call.return_type())?;
    Ok(match rows {
        1 => ColumnarValue::Scalar(ScalarValue::try_from_array(&distances, 0)?),
        _ => ColumnarValue::Array(distances),
    })
}

fn edit_distance(left: &str, right: &str, meter: &Meter) -> Result<i64> {
    let width = right.chars().count();
    let _reserved = meter.reserve(width * size_of::<i64>())?;

    let left = MeteredText { text: left, meter, stopped: Cell::new(None) };
    let distance = strsim::generic_levenshtein(&left, &Text(right));
    left.stopped.take().map_or(Ok(distance as i64), Err)
}

/// Characters that can be iterated repeatedly.
struct Text<'a>(&'a str);

impl<'a> IntoIterator for &Text<'a> {
    type Item = char;
    type IntoIter = Chars<'a>;

    fn into_iter(self) -> Chars<'a> {
        self.0.chars()
    }
}

/// Characters that end early when the meter stops the query.
struct MeteredText<'a> {
    text: &'a str,
    meter: &'a Meter,
    stopped: Cell<Option<DataFusionError>>,
}

impl<'a> IntoIterator for &'a MeteredText<'_> {
    type Item = char;
    type IntoIter = Box<dyn Iterator<Item = char> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(
            self.text.chars().take_while(|_| self.meter.check().map_err(|err| self.stopped.set(Some(err))).is_ok()),
        )
    }
}
