//! What queries that were written for PostgreSQL have, and DataFusion lacks.
//!
//! | module | job |
//! |---|---|
//! | `spelling` | rewrites expressions to those that DataFusion plans |
//! | `precedence` | `^` and the bitwise operators |
//! | `lower` | gives planned expressions PostgreSQL's types and values |
//! | `casts` | the types that a CAST can name |
//! | `groups` | GROUP BY a primary key |
//! | `interval_sums` | `sum` and `avg` of intervals |
//! | `series` | the arguments of `generate_series` |
//! | `zone` | AT TIME ZONE |
//! | `earlier_instants` | the same in views of the plan versions 12 and 13 |
//! | `time_bucket` | TimescaleDB's function |
//! | `functions` | the edit for a function that does not exist |
//!
//! The [parser](super::parser) drops the schemas, and gives the edits for statements and clauses.

pub(super) mod casts;
mod earlier_instants;
pub(super) mod functions;
pub(super) mod groups;
mod interval_sums;
pub(super) mod lower;
mod precedence;
pub(super) mod series;
pub(super) mod spelling;
pub(super) mod time_bucket;
pub(super) mod zone;
