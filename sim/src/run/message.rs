//! The lines that a worker writes to the process that started it.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::outcome::report::Report;

/// A message of a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Message {
    /// A recorded event.
    Event(String),
    /// The final report.
    Report(Box<Report>),
    /// The system refused a limit or a setting. The run goes on without it.
    Warning(String),
    /// The CPU time of a trunk and of all its forks so far.
    TotalCpuMs(u64),
}

impl Message {
    /// Writes it as one line.
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut line = serde_json::to_vec(self)?;
        line.push(b'\n');
        to.write_all(&line)?;
        to.flush()
    }
}
