//! What a run records for its report. A record reads the [facts](crate::facts), checks nothing, and never acts on the
//! cluster. So it is no part of the fingerprint.
//!
//! | Module | Records |
//! |---|---|
//! | [`fills`] | The fill snapshot, and the rules that missed their fill |
//! | [`curves`], [`chronicle`] | The progress of fills and the elections, for the timeline and `sim diff` |
//! | [`story`] | The story snapshot |
//! | [`cells`] | The rows of the result snapshot |
//! | [`logbook`], [`failure`] | The events that a failure shows, and what a stalled run waited for |
//! | [`history`] | What happened to the wrong item of a failure |
//! | [`marks`] | The situations that a sweep should reach |

pub(crate) mod cells;
pub(crate) mod chronicle;
pub(crate) mod curves;
pub(crate) mod failure;
pub(crate) mod fills;
pub(crate) mod history;
pub(crate) mod logbook;
pub(crate) mod marks;
pub(crate) mod story;
