//! The statements of sinks, and the view that stores a sink's rows.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::create::check_name;
use super::definition::name_list;
use super::parser::{column_list, query_of_text};
use super::source::check_topic;
use super::{CreateView, Evaluator, quote_name, row_key, suggest};
use crate::catalog::{CreateTable, PlanVersion, TableDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::types::{Gap, SinkDef};

const OWN_OPTIONS: [&str; 7] =
    ["broker", "topic", "key", "reuse_topic", "paused", "accept_retention", "accept_duplicates"];
/// The options that go to the sink's view.
const VIEW_OPTIONS: [&str; 3] = ["replicas", "fill_chunk_rows", "fill_rate_limit"];

/// A statement about one sink.
#[derive(Clone, Debug)]
pub struct SinkStatement {
    /// The sink.
    pub name: String,
    /// What it does.
    pub verb: SinkVerb,
}

/// What a [`SinkStatement`] does.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields are the clauses of their names")]
pub enum SinkVerb {
    /// `CREATE SINK`
    Create(CreateSink),
    /// `DROP SINK [IF EXISTS]`
    Drop { if_exists: bool },
    /// `PAUSE SINK`
    Pause,
    /// `RESUME SINK`
    Resume,
    /// `REFILL SINK .. [WITH (reuse_topic = .., delete_foreign_keys = ..)]`
    Refill { reuse_topic: Option<bool>, delete_foreign_keys: bool },
    /// `WAIT FOR SINK .. [TIMEOUT ..]`
    Wait { timeout: Option<Duration> },
    /// `ALTER SINK .. SET (accept_retention = ..)`, or `accept_duplicates`
    Alter { gap: Gap, accept: bool },
}

/// A `CREATE SINK` as written. It displays as SQL.
#[derive(Clone, Debug)]
pub struct CreateSink {
    /// The sink.
    pub name: String,
    /// Whether an existing object of that name counts as success.
    pub if_not_exists: bool,
    /// The table or view that it follows.
    pub feeder: String,
    /// `WITH (name = value)`
    pub options: Vec<(String, String)>,
}

impl CreateSink {
    /// The statement that creates `table` again, not paused. None: it is not a sink.
    pub fn of(table: &TableDef) -> Option<CreateSink> {
        let (sink, view) = table.schema.sink().zip(table.view.as_deref())?;
        let options = [
            ("broker", Some(sink.broker.clone())),
            ("topic", Some(sink.topic.clone())),
            ("key", (!sink.key.is_empty()).then(|| name_list(sink.key.iter().map(String::as_str)))),
            ("reuse_topic", sink.reuses_topic.then(|| "true".to_string())),
            ("accept_retention", sink.accepts_retention.then(|| "true".to_string())),
            ("accept_duplicates", sink.accepts_duplicates.then(|| "true".to_string())),
            ("fill_chunk_rows", view.chunk_rows.map(|rows| rows.to_string())),
            ("fill_rate_limit", view.rate_limit.map(|rows| rows.to_string())),
        ];
        let options = options.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?))).collect();
        Some(CreateSink {
            name: table.name.clone(),
            if_not_exists: false,
            feeder: view.legs.first()?.name.clone(),
            options,
        })
    }

    /// The same statement with this value of an option.
    pub fn with(mut self, option: &str, value: impl fmt::Display) -> CreateSink {
        self.options.retain(|(name, _)| name != option);
        self.options.push((option.to_string(), value.to_string()));
        self
    }

    /// The value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    /// The options of the view that stores the sink's rows.
    pub fn view_options(&self) -> Vec<(String, String)> {
        self.options.iter().filter(|(name, _)| VIEW_OPTIONS.contains(&name.as_str())).cloned().collect()
    }

    /// What meta is asked to create: a view with one row of `feeder` for each key.
    pub fn resolve(&self, feeder: &Arc<TableDef>, evaluator: &Evaluator) -> Result<CreateTable> {
        check_name("sink", &self.name, evaluator)?;
        let sink = self.definition(feeder)?;
        let view = CreateView {
            name: self.name.clone(),
            if_not_exists: self.if_not_exists,
            partition: None,
            options: self.view_options(),
            query: query_of_text(&first_of_each_key(feeder, &sink.key))?,
            versions: &[PlanVersion::CURRENT],
        };
        let table = view.resolve(&[(feeder.name.clone(), feeder.clone())].into(), evaluator)?;
        Ok(CreateTable { schema: table.schema.with_sink(sink), ..table })
    }

    fn definition(&self, feeder: &TableDef) -> Result<SinkDef> {
        let known = [&OWN_OPTIONS[..], &VIEW_OPTIONS].concat();
        if let Some((name, _)) = self.options.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            let message = format!("sink option {name:?} is unknown{}", suggest(name, known));
            return Err(Error::invalid(Invalid::UnknownOption, message));
        }
        let required = |name: &str| match self.option(name) {
            None | Some("") => Err(Error::invalid(Invalid::Option, format!("a sink needs the option {name} = '..'"))),
            Some(value) => Ok(value.to_string()),
        };
        let is_set = |name: &str| flag(name, self.option(name).unwrap_or("false"));

        let broker = required("broker")?;
        let topic = required("topic")?;
        check_topic(&topic).map_err(|legal| wrong("topic", &topic, legal))?;
        let key = self.key(feeder)?;
        Ok(SinkDef {
            broker,
            topic,
            key,
            reuses_topic: is_set("reuse_topic")?,
            starts_paused: is_set("paused")?,
            accepts_retention: is_set("accept_retention")?,
            accepts_duplicates: is_set("accept_duplicates")?,
            sweeps: false,
            refill: None,
            heritage: None,
        })
    }

    fn key(&self, feeder: &TableDef) -> Result<Vec<String>> {
        let Some(written) = self.option("key") else {
            let message = format!("no columns of {} are known to be unique; name them with key = 'a, b'", feeder.name);
            let key = row_key(&feeder.schema).filter(|key| !key.iter().any(|name| columns::is_hidden(name)));
            return key.ok_or_else(|| Error::invalid(Invalid::MissingKey, message));
        };
        let key = column_list(written).ok_or_else(|| wrong("key", written, "a list of columns, like 'a, b'"))?;
        for (at, name) in key.iter().enumerate() {
            if feeder.schema.visible_column(name).is_none() {
                let others = suggest(name, feeder.schema.visible_columns().map(|column| column.name.as_str()));
                let message = format!("key column {name:?} is not a column of {}{others}", feeder.name);
                return Err(Error::invalid(Invalid::UnknownColumn, message));
            }
            if key[..at].contains(name) {
                return Err(Error::invalid(Invalid::DuplicateColumn, format!("key column {name:?} is named twice")));
            }
        }
        Ok(key)
    }
}

impl fmt::Display for CreateSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = |(name, value): &(String, String)| match name.as_str() {
            "broker" | "topic" | "key" => format!("{name} = '{}'", value.replace('\'', "''")),
            _ => format!("{name} = {value}"),
        };
        let options = self.options.iter().map(option).collect::<Vec<_>>().join(", ");
        let condition = if self.if_not_exists { "IF NOT EXISTS " } else { "" };
        write!(
            f,
            "CREATE SINK {condition}{} FROM {} WITH ({options})",
            quote_name(&self.name),
            quote_name(&self.feeder)
        )
    }
}

/// The query of the sink's view. A key can move between rows, and the new row may arrive before the old one goes. A
/// top-1 keeps both.
fn first_of_each_key(feeder: &TableDef, key: &[String]) -> String {
    let all = name_list(feeder.schema.visible_columns().map(|column| column.name.as_str()));
    let mut place = "place".to_string();
    while feeder.schema.column(&place).is_some() {
        place.push('_');
    }
    let window = match key {
        [] => String::new(),
        key => format!("PARTITION BY {}", name_list(key.iter().map(String::as_str))),
    };
    let feeder = quote_name(&feeder.name);
    format!(
        "SELECT {all} FROM (SELECT {all}, row_number() OVER ({window}) AS {place} FROM {feeder}) AS ranked WHERE {place} = 1"
    )
}

pub(super) fn flag(name: &str, value: &str) -> Result<bool> {
    value.parse().map_err(|_| wrong(name, value, "true or false"))
}

fn wrong(name: &str, value: &str, legal: &str) -> Error {
    Error::invalid(Invalid::Option, format!("sink option {name} = {value:?}: must be {legal}"))
}
