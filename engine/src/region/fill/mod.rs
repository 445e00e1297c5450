//! The part of a view's fill that regions store and apply. [`crate::fill`] describes the whole protocol.
//!
//! * [`progress`]: the stored records.
//! * [`feeder`]: the entries and reads of a feeder's region.
//! * [`target`]: the entries of a view's region.
//! * `health` and `backlog`: the errors and the deferred work of a view's region.
//! * `stored`: how the operators of a view read its rows.
//! * `ends`: where recent writes ended, so that a live window never splits a write.
//! * `memory`: the budget that the fills of a node share.

mod backlog;
pub(super) mod ends;
pub mod feeder;
pub(super) mod handover;
pub(super) mod health;
pub(crate) mod memory;
pub mod progress;
mod stored;
pub mod target;
