//! Tools that start from a failed seed and run variations of it.
//!
//! [`Kept`] reads the seed's run directory. [`trials`] runs the variations in workers, within a time budget.
//! [`shrink`] searches them for a small scenario with the same failure.

mod kept;
pub(crate) mod shrink;
pub(crate) mod trials;
pub(crate) mod why;

pub(crate) use kept::Kept;
