//! The lines that a worker writes to the process that started it.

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
        let mut line = serde_json::to_vec(self)?;
        line.push(b'\n');
        to.write_all(&line)?;
        to.flush()
    }
}
