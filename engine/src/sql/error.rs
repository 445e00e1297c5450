//! DataFusion's errors as those of a statement.

use arrow::error::ArrowError;
use datafusion::common::{Column, SchemaError};
use datafusion::error::DataFusionError;

use super::names::nearest;
use super::postgres::functions::unknown;
use crate::error::{Error, Invalid, Reason};

/// What DataFusion refused, with the code of the rule that the statement breaks. An error of the engine that only passed
/// through DataFusion (a scan's) comes out as it was.
pub fn invalid(err: DataFusionError) -> Error {
    match err {
        DataFusionError::Context(_, err) | DataFusionError::Diagnostic(_, err) => invalid(*err),
        DataFusionError::Collection(errors) => match errors.into_iter().next() {
            Some(err) => invalid(err),
            None => Error::invalid(Invalid::Evaluation, "the query failed without an error message"),
        },
        DataFusionError::External(err) => match err.downcast::<Error>() {
            Ok(err) => *err,
            Err(err) => evaluation(err.as_ref(), err.to_string()),
        },
        DataFusionError::Shared(err) => match find(&err) {
            Some(err) => err,
            None => classify(&err),
        },
        err => classify(&err),
    }
}

/// The engine's error inside a shared one, which cannot be taken apart.
fn find(err: &DataFusionError) -> Option<Error> {
    match err {
        DataFusionError::External(err) => err.downcast_ref::<Error>().cloned(),
        DataFusionError::Context(_, err) | DataFusionError::Diagnostic(_, err) => find(err),
        DataFusionError::Shared(err) => find(err),
        DataFusionError::Collection(errors) => errors.iter().find_map(find),
        _ => None,
    }
}

fn classify(err: &DataFusionError) -> Error {
    match err {
        DataFusionError::Context(_, err) | DataFusionError::Diagnostic(_, err) => classify(err),
        DataFusionError::Shared(err) => classify(err),
        DataFusionError::Collection(errors) if !errors.is_empty() => classify(&errors[0]),
        DataFusionError::SchemaError(err, _) => schema(err),
        DataFusionError::SQL(err, _) => Error::invalid(Invalid::Syntax, err.to_string()),
        // What is left of a subquery that could not be made a join.
        DataFusionError::NotImplemented(message) if message.contains("<subquery>") => {
            let message = "a subquery in this place, or one that compares outer columns in this way, is not supported; use it in WHERE, alone or under AND, compare outer columns with =, or write a join";
            Error::invalid(Invalid::Unsupported, message)
        }
        DataFusionError::NotImplemented(message) if message.starts_with("Could not plan array literal") => {
            Error::invalid(
                Invalid::Unsupported,
                "an array is supported only after = ANY and <> ALL; write a column or a row for each element",
            )
        }
        DataFusionError::NotImplemented(message) if message.starts_with("GetFieldAccess not supported") => {
            Error::invalid(
                Invalid::Unsupported,
                "there are no arrays; store each element as a row, or write substr(text, n, 1) for a character",
            )
        }
        DataFusionError::NotImplemented(message) => Error::invalid(Invalid::Unsupported, without_dump(message)),
        DataFusionError::Plan(message)
            if let Some(why) = message.strip_prefix("Regular expression did not compile: ") =>
        {
            Error::invalid(Invalid::Evaluation, why)
        }
        DataFusionError::Plan(message) if message.starts_with("Recursive CTE") => {
            let message =
                "a column whose type changes in WITH RECURSIVE is not supported; CAST it to one type in both parts";
            Error::invalid(Invalid::Unsupported, message)
        }
        DataFusionError::Plan(message) => match plan(message) {
            Invalid::WrongType => {
                let line = first_line(message);
                let cause = line.split_once(" No function matches").filter(|_| line.starts_with("Function "));
                let message = format!("{}; {}", cause.map_or(&*line, |(cause, _)| cause), retyping(message));
                Error::invalid(Invalid::WrongType, message)
            }
            Invalid::UnknownFunction => {
                Error::invalid(Invalid::UnknownFunction, unknown(message.split('\'').nth(1).unwrap_or_default()))
            }
            code if message.starts_with("Source table contains") => Error::invalid(
                code,
                "the list of names and its query have different numbers of columns; name each column",
            ),
            code if message.contains("unique expression names") => {
                let line = first_line(message);
                let expression = line.split('"').nth(1).unwrap_or_default().to_string();
                Error::invalid(code, line).with_reason(Reason::RepeatedName(expression))
            }
            code => Error::invalid(code, first_line(message)),
        },
        // The pool is the query's own: that it is used up is no matter of when it runs.
        DataFusionError::ResourcesExhausted(_) => {
            let message = "the query exceeds its memory limit; select fewer rows or columns (WHERE, LIMIT), aggregate them, or use several statements";
            Error::invalid(Invalid::QueryTooLarge, message)
        }
        DataFusionError::ArrowError(err, _) => match err.as_ref() {
            ArrowError::ArithmeticOverflow(message) => Error::invalid(Invalid::OutOfRange, message.clone()),
            err => evaluation(err, err.to_string()),
        },
        DataFusionError::Execution(message) => Error::invalid(Invalid::Evaluation, message.clone()),
        err => evaluation(err, err.strip_backtrace()),
    }
}

/// The error of an expression that has failed with `err`.
fn evaluation(err: &(dyn std::error::Error + 'static), message: String) -> Error {
    let failed = Error::invalid(Invalid::Evaluation, message);
    let mut causes = std::iter::successors(Some(err), |err| (*err).source());
    if causes.any(|cause| matches!(cause.downcast_ref(), Some(ArrowError::DivideByZero))) {
        return failed.with_reason(Reason::DivisionByZero);
    }
    failed
}

fn schema(err: &SchemaError) -> Error {
    match err {
        SchemaError::FieldNotFound { field, valid_fields } => {
            let named = |field: &&Column| !field.name.starts_with("__");
            let known: Vec<&str> = valid_fields.iter().filter(named).map(|field| field.name.as_str()).collect();
            let column = match &field.relation {
                Some(relation) => format!("{relation}.{}", field.name),
                None => field.name.clone(),
            };
            let hint = match nearest(&field.name, known.iter().copied()) {
                _ if field.name == "localtimestamp" => "; write now()".to_string(),
                // The name is right, so the table before it is not.
                Some(nearest) if nearest == field.name => match valid_fields.iter().find(|known| known.name == nearest)
                {
                    Some(known) => format!("; did you mean {}?", known.flat_name()),
                    None => String::new(),
                },
                Some(nearest) => format!("; did you mean {nearest:?}?"),
                None if known.is_empty() => "; no column can be named here".to_string(),
                None => format!("; there are: {}", known.join(", ")),
            };
            Error::invalid(Invalid::UnknownColumn, format!("there is no column {column:?} here{hint}"))
        }
        SchemaError::AmbiguousReference { field } => {
            let message = format!("column {:?} is in several tables; write table.{0}", field.name);
            Error::invalid(Invalid::UnknownColumn, message).with_reason(Reason::AmbiguousColumn(field.name.clone()))
        }
        SchemaError::DuplicateQualifiedField { name, .. } | SchemaError::DuplicateUnqualifiedField { name } => {
            Error::invalid(Invalid::DuplicateColumn, format!("column {name:?} occurs twice; give one an alias"))
        }
    }
}

/// DataFusion has one kind of error for everything that planning refuses and says in the text only what it was. The texts
/// are pinned by `testscripts/sql/errors`.
fn plan(message: &str) -> Invalid {
    const TYPES: &[&str] = &[
        "Cannot coerce",
        "Cannot infer common",
        "Cannot get result type",
        "Cannot cast",
        "Unsupported CAST",
        "Failed to coerce",
        "coercion",
        "Function '",
        "type must be",
        "must be boolean",
        "Cannot create filter with non-boolean",
        "argument types",
    ];
    if message.starts_with("Invalid function") {
        return Invalid::UnknownFunction;
    }
    if TYPES.iter().any(|text| message.contains(text)) {
        return Invalid::WrongType;
    }
    Invalid::Plan
}

/// The edit for the type error in `message`.
fn retyping(message: &str) -> &'static str {
    if message.contains("Invalid interval arithmetic operation") {
        "an INTERVAL cannot be multiplied or divided, so write (n || ' days')::INTERVAL, or date_bin for buckets of time"
    } else if message.contains("Duration(") && (message.contains(" / ") || message.contains(" * ")) {
        "a difference of times cannot be multiplied or divided, so compute with extract(epoch FROM a - b), which is in seconds"
    } else if message.contains("Duration(") && message.contains("Date32") {
        "CAST the DATE to TIMESTAMP"
    } else if message.contains("Utf8 + Utf8") {
        "strings are joined with ||"
    } else if message.contains("'date_trunc'") && message.contains("but received 3") {
        "for a zone, write date_trunc(unit, instant AT TIME ZONE zone) AT TIME ZONE zone"
    } else if message.contains("Function 'substr' requires Int64, but received String") {
        "substring takes positions, so write regexp_replace for a pattern"
    } else if message.contains("expected zero argument") {
        "remove the argument"
    } else {
        "CAST the values to types that fit"
    }
}

/// DataFusion ends some refusals with the Rust value of a part of the syntax.
fn without_dump(message: &str) -> String {
    match message.find(" { ").or_else(|| message.find("(Ident")).or_else(|| message.find("([")) {
        Some(at) => format!("{}; write it in another way", &message[..message[..at].find('(').unwrap_or(at)]),
        None => message.to_string(),
    }
}

/// DataFusion lists all signatures behind the first line.
fn first_line(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    line.replace("Internal error: ", "").replace("Error during planning: ", "")
}
