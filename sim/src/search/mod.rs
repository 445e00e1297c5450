//! Makes the runs that nobody wrote. Each of them follows from a seed.
//!
//! | Module | Makes | Command |
//! |---|---|---|
//! | [`generate`] | A whole scenario | `sim fuzz` |
//! | [`vary`] | A written scenario under other options and leaders, or with more statements | `sim run --vary` |
//! | [`explore`] | A run with one more fault at one of its points | `sim explore` |
//! | [`hunt`] | All of these and the written scenarios, in a fixed rotation | `sim hunt` |
//!
//! A plan records which of them it comes from, as its [origin](crate::plan::Origin).

pub(crate) mod explore;
pub(crate) mod generate;
pub(crate) mod hunt;
pub(crate) mod vary;
