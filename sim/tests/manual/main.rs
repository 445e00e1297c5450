//! Checks the manual against the product: its generated tables, its links and its examples.
//!
//! `UPDATE_MANUAL=1` rewrites the generated tables. Not here: the commands in the pages (`documented` in `tests/cli`).

mod engine_tables;
mod examples;
mod links;
mod page;
mod projects;
mod scenario_tables;
