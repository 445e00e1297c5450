//! Bounds the types that a statement makes: by a name in `arrow_cast` and `arrow_try_cast`, or by building a struct.
//!
//! Arrow's parser of type names recurses without a limit, and a stack overflow ends the process. A name can also ask for values of
//! gigabytes, which even a NULL takes. The functions themselves check the name, because it may be folded from an expression.
//!
//! A struct can hold its input many times, so its type can grow exponentially with the depth of subqueries.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::functions::core::planner::CoreFunctionPlanner;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawDictionaryExpr};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use datafusion::scalar::ScalarValue;

use super::exact::refused;
use crate::error::Invalid;

/// The most opening parentheses in a name. Closing ones are not subtracted, because a quoted field name can have them.
const PARENTHESES: usize = 64;
/// The most bytes that each value of a type takes. A batch has thousands of them.
const VALUE_BYTES: u64 = 4 << 10;
/// The same for a struct that a statement builds. Planning hashes and compares its whole type many times.
const STRUCT_BYTES: u64 = 32 << 10;

/// Guards a function that makes a type. Returns any other function as it is.
pub(in crate::sql) fn with_bounded_types(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match function.name() {
        "arrow_cast" | "arrow_try_cast" | "struct" | "named_struct" => Arc::new(Bounded(function).into()),
        _ => function,
    }
}

/// Guards the structs that have a syntax of their own, such as `(a, b)` and `{a: 1}`.
#[derive(Debug)]
pub(in crate::sql) struct BoundedStructs;

impl ExprPlanner for BoundedStructs {
    fn plan_struct_literal(&self, args: Vec<Expr>, is_named: bool) -> Result<PlannerResult<Vec<Expr>>> {
        CoreFunctionPlanner::default().plan_struct_literal(args, is_named).map(guarded)
    }

    fn plan_dictionary_literal(
        &self,
        fields: RawDictionaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawDictionaryExpr>> {
        CoreFunctionPlanner::default().plan_dictionary_literal(fields, schema).map(guarded)
    }
}

fn guarded<T>(planned: PlannerResult<T>) -> PlannerResult<T> {
    let PlannerResult::Planned(Expr::ScalarFunction(call)) = planned else { return planned };
    PlannerResult::Planned(with_bounded_types(call.func).call(call.args))
}

/// A cast, whose second argument is a type's name, or a function that builds a struct.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bounded(Arc<ScalarUDF>);

impl Bounded {
    fn builds_struct(&self) -> bool {
        matches!(self.name(), "struct" | "named_struct")
    }

    fn check(&self, name: Option<&ScalarValue>) -> Result<()> {
        let Some(name) = name.and_then(|name| name.try_as_str().flatten()) else { return Ok(()) };
        let function = self.name();
        if name.matches('(').count() > PARENTHESES {
            let message = format!("the type in {function} is nested too deeply: it can have {PARENTHESES} parentheses");
            return Err(refused(Invalid::Syntax, message));
        }
        if name.parse().is_ok_and(|of| value_bytes(&of) > VALUE_BYTES) {
            let message = format!("the type in {function} is too large: its fixed size can be {VALUE_BYTES} bytes");
            return Err(refused(Invalid::QueryTooLarge, message));
        }
        Ok(())
    }
}

impl ScalarUDFImpl for Bounded {
    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        match self.builds_struct() {
            true => check_struct(args.arg_fields)?,
            false => self.check(args.scalar_arguments.get(1).copied().flatten())?,
        }
        self.0.return_field_from_args(args)
    }

    fn simplify(&self, args: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        // The struct is checked by now, and DataFusion's rules only know its own function.
        if self.builds_struct() {
            return Ok(ExprSimplifyResult::Simplified(self.0.call(args)));
        }
        self.check(args.get(1).and_then(Expr::as_literal))?;
        self.0.simplify(args, context)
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

    fn return_type(&self, args: &[DataType]) -> Result<DataType> {
        self.0.return_type(args)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.0.invoke_with_args(call)
    }
}

fn check_struct(fields: &[FieldRef]) -> Result<()> {
    if fields.iter().try_fold(STRUCT_BYTES, |left, field| left.checked_sub(value_bytes(field.data_type()))).is_none() {
        let message = format!("a struct is too large: its fixed size can be {STRUCT_BYTES} bytes");
        return Err(refused(Invalid::QueryTooLarge, message));
    }
    Ok(())
}

/// About the bytes that a value of the type takes whatever it holds. A list counts with one element.
fn value_bytes(of: &DataType) -> u64 {
    use DataType::*;
    let of_field = |field: &FieldRef| value_bytes(field.data_type());
    // Arrow takes a negative size for a huge one.
    let count = |size: &i32| u64::try_from(*size).unwrap_or(u64::MAX).max(1);
    match of {
        FixedSizeBinary(size) => count(size),
        FixedSizeList(item, size) => count(size).saturating_mul(of_field(item)),
        List(item) | LargeList(item) | ListView(item) | LargeListView(item) | Map(item, _) | RunEndEncoded(_, item) => {
            of_field(item)
        }
        Struct(fields) => fields.iter().map(of_field).fold(1, u64::saturating_add),
        Union(fields, _) => fields.iter().map(|(_, field)| of_field(field)).fold(1, u64::saturating_add),
        Dictionary(keys, values) => value_bytes(keys).max(value_bytes(values)),
        _ => of.primitive_width().unwrap_or(4) as u64,
    }
}

#[cfg(test)]
mod tests {
    use crate::sql::parser::{expression, query_of_text};
    use crate::sql::{Budget, Planner, Tables};
    use crate::types::Timestamp;

    #[test]
    fn a_struct_cannot_double_without_end() {
        let planner = Planner::new();
        let state = planner.at(Timestamp(0));
        for pair in ["struct(x, x)", "row(x, x)", "(x, x)", "named_struct('a', x, 'b', x)", "{'a': x, 'b': x}"] {
            let plan = |depth: usize| {
                let sql = format!("SELECT {pair} AS x FROM (").repeat(depth) + "SELECT 1 AS x" + &")".repeat(depth);
                let planned = planner.plan(&state, &query_of_text(&sql).unwrap(), &Tables::new(), &Budget::default());
                planned.map(drop).map_err(|err| err.code())
            };
            assert_eq!([plan(3), plan(15)], [Ok(()), Err("query_too_large")], "{pair}");
        }
    }

    #[test]
    fn a_type_is_bounded_in_queries_and_in_constants() {
        let nested = |open: &str, depth| format!("'{}Int32{}'", open.repeat(depth), ")".repeat(depth));
        let planner = Planner::new();
        let state = planner.at(Timestamp(0));
        for function in ["arrow_cast", "arrow_try_cast"] {
            for (name, expected) in [
                (nested("List(", 64), Ok(())),
                (nested("List(", 65), Err("syntax")),
                (nested("Struct(\")\": ", 65), Err("syntax")),
                ("'FixedSizeList(1024 x Int32)'".to_string(), Ok(())),
                ("'FixedSizeList(1025 x Int32)'".to_string(), Err("query_too_large")),
                ("'Struct(\"a\": FixedSizeList(64 x FixedSizeBinary(65)))'".to_string(), Err("query_too_large")),
            ] {
                let call = format!("{function}(NULL, {name})");
                let query = query_of_text(&format!("SELECT {call}")).unwrap();
                let planned = planner.plan(&state, &query, &Tables::new(), &Budget::default());
                assert_eq!(planned.map(drop).map_err(|err| err.code()), expected, "{call}");
                let folded = planner.evaluator(Timestamp(0)).scalar(&expression(&format!("{call} IS NULL")).unwrap());
                assert_eq!(folded.map(drop).map_err(|err| err.code()), expected, "{call}");
            }
        }
    }
}
