//! What DataFusion 55 and Arrow 59 computed, for views up to plan version 15.
//!
//! A stored view must retract exactly the rows that it has added, and must fail on the same rows. So its plan version keeps
//! each result, even a wrong one. `testscripts/meanings` has the results.
//!
//! | module | what it keeps |
//! |---|---|
//! | `branches` | the types of outer columns |
//! | `conditions` | what the simplifier made of conditions |
//! | `functions` | types and values of functions |
//! | `operators` | casts, AT TIME ZONE and quotients |
//! | `texts` | which texts are no times or numbers |

pub(in crate::sql) mod branches;
pub(in crate::sql) mod conditions;
pub(in crate::sql) mod functions;
pub(in crate::sql) mod operators;
mod texts;
