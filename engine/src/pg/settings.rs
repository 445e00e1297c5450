//! The settings of a connection, as SET, SHOW and the startup message name them.
//!
//! A value that would change the meaning or the format of results is refused, unless the port implements it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::block::{Isolation, Modes};
use super::failure::{Failure, Outcome};
use crate::error::Invalid;
use crate::types::{ViewReads, parse_duration_ms};

/// Clients choose their catalog queries and features by it.
pub(super) const SERVER_VERSION: &str = "14.0";

/// What SET does with a value.
#[derive(Clone, Copy)]
enum Rule {
    /// The setting cannot be changed.
    Fixed,
    /// Any value is kept.
    Any,
    /// These words spell the one supported value.
    Only(&'static [&'static str]),
    Boolean,
    Time,
    Isolation,
    ViewReads,
}

/// The name, the default, the rule, and whether a change is reported to the client.
const KNOWN: &[(&str, &str, Rule, bool)] = &[
    ("server_version", SERVER_VERSION, Rule::Fixed, true),
    ("server_version_num", "140000", Rule::Fixed, false),
    ("server_encoding", "UTF8", Rule::Fixed, true),
    ("integer_datetimes", "on", Rule::Fixed, true),
    ("in_hot_standby", "off", Rule::Fixed, true),
    ("is_superuser", "off", Rule::Fixed, true),
    ("session_authorization", "", Rule::Fixed, true),
    ("max_identifier_length", "63", Rule::Fixed, false),
    // As in PostgreSQL, READ UNCOMMITTED acts as READ COMMITTED.
    ("transaction_isolation", "read committed", Rule::Isolation, false),
    ("default_transaction_isolation", "read committed", Rule::Isolation, false),
    // SQL_ASCII asks for no conversion.
    ("client_encoding", "UTF8", Rule::Only(&["utf8", "utf-8", "unicode", "sql_ascii"]), true),
    ("DateStyle", "ISO, MDY", Rule::Only(&["iso"]), true),
    ("IntervalStyle", "postgres", Rule::Only(&["postgres"]), true),
    ("TimeZone", "UTC", Rule::Only(&["utc", "etc/utc", "gmt", "etc/gmt", "+00:00", "0"]), true),
    ("standard_conforming_strings", "on", Rule::Only(&["on", "true"]), true),
    ("bytea_output", "hex", Rule::Only(&["hex"]), false),
    ("password_encryption", "scram-sha-256", Rule::Only(&["scram-sha-256"]), false),
    ("application_name", "", Rule::Any, true),
    ("client_min_messages", "notice", Rule::Any, false),
    ("default_transaction_read_only", "off", Rule::Boolean, true),
    ("statement_timeout", "0", Rule::Time, false),
    // PostgreSQL has no such setting. Some drivers fail on a timestamp with more than six decimals.
    ("nanoseconds", "off", Rule::Boolean, false),
    ("view_reads", "consistent", Rule::ViewReads, false),
    // For tools that cannot turn on autocommit.
    ("allow_writes_in_begin", "off", Rule::Boolean, false),
    // These have no effect.
    ("extra_float_digits", "1", Rule::Any, false),
    ("search_path", "public", Rule::Any, false),
    ("synchronous_commit", "on", Rule::Any, false),
    ("lock_timeout", "0", Rule::Time, false),
    ("idle_in_transaction_session_timeout", "0", Rule::Time, false),
];

/// Maximum length of a value.
const VALUE_BYTES: usize = 1_000;

/// The value of each setting of [`KNOWN`].
#[derive(Debug)]
pub(super) struct Settings {
    pub user: String,
    pub database: String,
    values: Vec<String>,
    /// What RESET restores.
    at_startup: Vec<String>,
    /// What the client was last told.
    reported: Vec<Option<String>>,
}

impl Settings {
    /// The settings that a startup message asks for. `timeout` and `view_reads` are the node's defaults.
    pub(crate) fn at_startup(
        parameters: &BTreeMap<String, String>,
        is_admin: bool,
        timeout: Duration,
        view_reads: ViewReads,
    ) -> Outcome<Settings> {
        let user = parameters.get("user").cloned().unwrap_or_default();
        let database = parameters.get("database").filter(|name| !name.is_empty()).unwrap_or(&user).clone();
        let mut values: Vec<String> = KNOWN.iter().map(|(_, default, ..)| default.to_string()).collect();
        values[position("session_authorization")?] = user.clone();
        values[position("is_superuser")?] = if is_admin { "on" } else { "off" }.to_string();
        values[position("statement_timeout")?] = format!("{}ms", timeout.as_millis());
        values[position("view_reads")?] = view_reads.to_string();
        // psql only prints the text.
        if parameters.get("application_name").is_some_and(|name| name == "psql") {
            values[position("nanoseconds")?] = "on".to_string();
        }
        let reported = vec![None; KNOWN.len()];
        let mut settings = Settings { user, database, values, at_startup: Vec::new(), reported };
        for (name, value) in parameters {
            match name.to_ascii_lowercase().as_str() {
                // Drivers send the zone of their machine without being asked. They are told UTC.
                "user" | "database" | "timezone" => {}
                "options" => settings.set_options(value)?,
                _ => settings.set(name, Some(value))?,
            }
        }
        settings.at_startup = settings.values.clone();
        Ok(settings)
    }

    /// `-c name=value --name=value ..`
    fn set_options(&mut self, options: &str) -> Outcome<()> {
        for option in options.replace("\\ ", "\0").split_whitespace().filter(|word| *word != "-c") {
            let option = option.strip_prefix("-c").or_else(|| option.strip_prefix("--")).unwrap_or(option);
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            self.set(&name.replace('-', "_"), Some(&value.replace('\0', " ")))?;
        }
        Ok(())
    }

    /// None: the value that the connection began with.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> Outcome<()> {
        let at = position(name)?;
        let (name, default, rule, _) = KNOWN[at];
        let Some(value) = value else {
            self.values[at] = self.at_startup[at].clone();
            return Ok(());
        };
        let wrong = |legal: &str| Failure::invalid(Invalid::Option, format!("{name} must be {legal}"));
        if value.len() > VALUE_BYTES || value.contains('\0') {
            return Err(wrong(&format!("a text of at most {VALUE_BYTES} bytes, without NUL")));
        }
        let lower = value.trim_matches('\'').to_ascii_lowercase();
        self.values[at] = match rule {
            Rule::Fixed => return Err(Failure::new("55P02", Invalid::Option, format!("{name} cannot be changed"))),
            Rule::Any => value.to_string(),
            Rule::Only(spellings) if lower.split(',').any(|part| spellings.contains(&part.trim())) => {
                default.to_string()
            }
            Rule::Only(_) => return Err(wrong(&format!("{default}; {value:?} is not supported"))),
            Rule::Boolean => if boolean(&lower).ok_or_else(|| wrong("on or off"))? { "on" } else { "off" }.to_string(),
            Rule::ViewReads => ViewReads::named(&lower).ok_or_else(|| wrong(ViewReads::LEGAL))?.to_string(),
            Rule::Isolation => {
                let level = Isolation::ALL.into_iter().find(|level| level.name() == lower);
                level.ok_or_else(|| wrong(&format!("'{default}'")))?.check()?;
                default.to_string()
            }
            Rule::Time => match milliseconds(&lower).ok_or_else(|| wrong("a time like '30s', or milliseconds"))? {
                0 => "0".to_string(),
                ms => format!("{ms}ms"),
            },
        };
        Ok(())
    }

    /// Sets the modes of later transactions.
    pub(crate) fn set_defaults(&mut self, modes: Modes) -> Outcome<()> {
        modes.isolation.map_or(Ok(()), Isolation::check)?;
        match modes.is_read_only {
            Some(is_on) => self.set("default_transaction_read_only", Some(&is_on.to_string())),
            None => Ok(()),
        }
    }

    pub(crate) fn reset(&mut self) {
        self.values = self.at_startup.clone();
    }

    /// The name as PostgreSQL spells it, and the value.
    pub(crate) fn show(&self, name: &str) -> Outcome<(&'static str, &str)> {
        position(name).map(|at| (KNOWN[at].0, self.values[at].as_str()))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        KNOWN.iter().zip(&self.values).map(|((name, ..), value)| (*name, value.as_str()))
    }

    /// The settings that the client must be told of now.
    pub(crate) fn take_changes(&mut self) -> Vec<(&'static str, String)> {
        let mut changes = Vec::new();
        for (((name, .., is_reported), value), reported) in KNOWN.iter().zip(&self.values).zip(&mut self.reported) {
            if *is_reported && reported.as_ref() != Some(value) {
                *reported = Some(value.clone());
                changes.push((*name, value.clone()));
            }
        }
        changes
    }

    /// `statement_timeout`; a year if it is 0.
    pub(crate) fn timeout(&self) -> Duration {
        const YEAR_MS: u64 = 365 * 86_400_000;
        let ms = milliseconds(self.value("statement_timeout")).filter(|ms| *ms > 0);
        Duration::from_millis(ms.unwrap_or(YEAR_MS).min(YEAR_MS))
    }

    pub(crate) fn view_reads(&self) -> ViewReads {
        ViewReads::named(self.value("view_reads")).expect("`set` has checked the value")
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.value("default_transaction_read_only") == "on"
    }

    pub(crate) fn allows_writes_in_begin(&self) -> bool {
        self.value("allow_writes_in_begin") == "on"
    }

    pub(crate) fn wants_nanoseconds(&self) -> bool {
        self.value("nanoseconds") == "on"
    }

    pub(crate) fn wants_notices(&self) -> bool {
        !["warning", "error"].iter().any(|level| self.value("client_min_messages").eq_ignore_ascii_case(level))
    }

    fn value(&self, name: &str) -> &str {
        self.show(name).expect("the name is in the table").1
    }
}

/// Whether `name` is a setting of the port. Other names are left to the engine.
pub(super) fn is_known(name: &str) -> bool {
    position(name).is_ok()
}

/// A boolean in one of PostgreSQL's spellings.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "on" | "y" | "yes" | "1" => Some(true),
        "f" | "false" | "off" | "n" | "no" | "0" => Some(false),
        _ => None,
    }
}

fn position(name: &str) -> Outcome<usize> {
    let found = KNOWN.iter().position(|(known, ..)| known.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        Failure::invalid(
            Invalid::UnknownOption,
            format!("a connection has no setting {name:?}; remove it, or see SHOW ALL"),
        )
    })
}

fn milliseconds(text: &str) -> Option<u64> {
    text.trim().parse().ok().or_else(|| parse_duration_ms(text).ok())
}
