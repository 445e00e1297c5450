//! `PAUSE JOB OF name`: a scenario may name a job by its view or index.

pub use crate::statement::job::with_id;
