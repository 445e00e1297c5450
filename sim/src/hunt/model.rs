//! What a hunt reports while it runs.

use std::time::Duration;

use super::schedule::Source;
use crate::outcome::full::FullReport;
use crate::report::summary::Done;

/// A run has ended, or has used up its part of the time.
pub(crate) enum News {
    Ran { source: Source, faults: Vec<String>, done: Box<Done<FullReport>> },
    CutOff { after: Duration, replay: String },
}
