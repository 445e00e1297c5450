//! Tools that start from a failed seed and run variations of it.
//!
//! [`kept`] reads the seed's run directory. [`trials`] runs the variations in workers, within a time budget.
//! [`shrink`] searches them for a small scenario with the same failure.

pub mod kept;
mod released;
pub mod shrink;
pub mod trials;
pub mod why;
