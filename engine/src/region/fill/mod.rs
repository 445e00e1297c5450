//! The part of a view's fill that regions store and apply. [`crate::fill`] describes the whole protocol.
//!
//! * [`progress`]: the stored records.
//! * [`source`]: the entries and reads of a feeder's region.
//! * [`target`]: the entries of a view's region.
//! * `health` and `backlog`: the errors and the deferred work of a view's region.
//! * `cut` and `hold`: a region's part of a consistent read.
//! * `stored`: how the operators of a view read its rows.
//! * `ends`: where recent writes ended, so that a live window never splits a write.
//! * `memory`: the budget that the fills of a node share.

mod backlog;
pub(crate) mod cut;
pub(super) mod ends;
pub(super) mod health;
pub(super) mod hold;
pub(crate) mod memory;
pub mod progress;
pub mod source;
mod stored;
pub mod target;
