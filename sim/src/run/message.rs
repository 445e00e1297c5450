//! The lines that a worker writes to the process that started it.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::outcome::report::SeedReport;

/// What a worker says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// A recorded event.
    Event(String),
    /// The end.
    Report(Box<SeedReport>),
    /// The system refused a limit or a setting. The run goes on without it.
    Warning(String),
}

impl Message {
    /// Writes it as one line.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        write_line(serde_json::to_vec(self)?, to)
    }
}

/// Named texts that travel with a job or with its report. The module that defines a name defines its text.
pub(crate) type Extras = BTreeMap<String, String>;

/// The line that carries the extras of a report.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attached {
    pub(crate) attached: Extras,
}

impl Attached {
    /// Writes it as one line.
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        write_line(serde_json::to_vec(self)?, to)
    }
}

fn write_line(mut line: Vec<u8>, to: &mut dyn Write) -> io::Result<()> {
    line.push(b'\n');
    to.write_all(&line)?;
    to.flush()
}
