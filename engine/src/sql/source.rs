//! `CREATE SOURCE`: the options and the FROM clauses that a source has beyond a table.

use std::collections::BTreeMap;

use crate::error::{Error, Invalid, Result};
use crate::types::{
    ColumnType, Decimals, Format, OnError, Reading, Schema, Selector, SourceControl, SourceDef, StartAt,
};

/// The options of a source. All others are those of its table.
pub(super) const OPTIONS: [&str; 6] = ["broker", "topic", "start", "on_error", "format", "decimals"];

/// Kafka's limit.
const TOPIC_CHARS_MAX: usize = 249;

/// `schema` as a source with these FROM clauses, by column name, and these options.
pub(super) fn resolve(schema: Schema, written: &[(String, Selector)], options: &[(String, String)]) -> Result<Schema> {
    if schema.row_id().is_some() {
        let message =
            "a source needs a PRIMARY KEY; columns FROM PARTITION and FROM OFFSET make one that keeps every message";
        return Err(Error::invalid(Invalid::MissingKey, message));
    }
    let option = |name: &str| options.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str());
    let required = |name: &str| {
        let missing = || Error::invalid(Invalid::Option, format!("a source needs the option {name} = '..'"));
        option(name).filter(|value| !value.is_empty()).map(str::to_string).ok_or_else(missing)
    };
    let (broker, topic) = (required("broker")?, required("topic")?);
    check_topic(&topic).map_err(|legal| wrong("topic", &topic, legal))?;
    let format = match option("format") {
        None | Some("json") => Format::Json,
        Some("debezium") => Format::Debezium,
        Some(other) => return Err(wrong("format", other, "json or debezium")),
    };
    let reading = Reading { format, decimals: option("decimals").map(decimals).transpose()?, restarts: 0 };
    if reading.decimals.is_some() {
        format.check_decimals().map_err(|message| Error::invalid(Invalid::Option, message))?;
    }
    let start = match option("start") {
        None | Some("earliest") => StartAt::Earliest,
        Some("latest") => StartAt::Latest,
        Some(other) => return Err(wrong("start", other, "earliest or latest")),
    };
    let on_error = option("on_error").map(on_error).transpose()?.unwrap_or_default();

    let mut selectors = BTreeMap::new();
    for (name, selector) in written {
        let unknown = || Error::invalid(Invalid::UnknownColumn, format!("there is no column {name:?}"));
        let (_, column) = schema.column(name).ok_or_else(unknown)?;
        if let Some(legal) = unfit(selector, column.column_type) {
            let message = format!("column {name:?} comes FROM {selector}, so it must be {legal}");
            return Err(Error::invalid(Invalid::WrongType, message));
        }
        if selectors.insert(column.id, selector.clone()).is_some() {
            return Err(Error::invalid(Invalid::Schema, format!("FROM of column {name:?} is given twice")));
        }
    }
    let source = SourceDef { broker, topic, start, on_error, selectors, is_paused: false, resumes: 0 };
    Ok(schema.with_source(source)?.with_source_reading(reading))
}

/// Fails with Kafka's rule for the name of a topic.
pub(super) fn check_topic(topic: &str) -> Result<(), &'static str> {
    if topic.len() > TOPIC_CHARS_MAX || !topic.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        return Err("up to 249 ASCII letters, digits, dots, underscores and hyphens");
    }
    Ok(())
}

/// What `ALTER SOURCE .. SET (option = value)` does. None: the option cannot change.
pub(super) fn control(option: &str, value: &str) -> Result<Option<SourceControl>> {
    Ok(match (option, value) {
        ("on_error", _) => Some(SourceControl::OnError(on_error(value)?)),
        ("decimals", _) => Some(SourceControl::Decimals(decimals(value)?)),
        ("start", "earliest") => Some(SourceControl::Restart),
        _ => None,
    })
}

fn decimals(value: &str) -> Result<Decimals> {
    match value {
        "base64" => Ok(Decimals::Base64),
        "string" => Ok(Decimals::String),
        other => Err(wrong("decimals", other, "base64 or string")),
    }
}

fn on_error(value: &str) -> Result<OnError> {
    match value {
        "stop" => Ok(OnError::Stop),
        "skip" => Ok(OnError::Skip),
        other => Err(wrong("on_error", other, "stop or skip")),
    }
}

/// The types that `selector` can fill, unless `of` is one of them.
fn unfit(selector: &Selector, of: ColumnType) -> Option<&'static str> {
    match selector {
        Selector::Timestamp if !matches!(of, ColumnType::Timestamp(_) | ColumnType::Date | ColumnType::Int64) => {
            Some("a TIMESTAMP, a DATE or a BIGINT")
        }
        Selector::Partition | Selector::Offset if !of.to_arrow().is_integer() => Some("an integer"),
        _ => None,
    }
}

fn wrong(name: &str, value: &str, legal: &str) -> Error {
    Error::invalid(Invalid::Option, format!("source option {name} = {value:?}: must be {legal}"))
}
