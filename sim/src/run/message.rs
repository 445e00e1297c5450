//! The lines that a worker writes to the process that started it.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::outcome::full::FullReport;
use crate::outcome::report::SeedReport;

/// A message of a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// A recorded event.
    Event(String),
    /// The final report.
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

/// The successor of [`Message`]. The lines that both have are the same.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FullMessage {
    Event(String),
    Report(Box<FullReport>),
    Warning(String),
    /// The CPU time of a trunk and of all its forks so far.
    TotalCpuMs(u64),
}

impl FullMessage {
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
