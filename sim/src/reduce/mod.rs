//! Tools that start from a failed seed and run variations of it.
//!
//! `model` reads the seed's run directory. [`trials`] runs the variations in workers, within a time budget.
//! [`shrink`] searches them for a small scenario with the same failure.

pub(crate) mod model;
pub mod shrink;
pub mod trials;
pub mod why;

/// A failed seed, read from its run directory.
pub mod kept {
    #[allow(clippy::disallowed_types, reason = "a released path")]
    pub use crate::compat::reduce::Kept;
}
