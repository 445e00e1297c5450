//! Runs queries.
//!
//! * [`query`] plans a query over the tables of [`scan`]. [`lookup`] reads by key without a plan.
//! * [`snapshot`] fixes the sequences and the time at which a statement reads. [`flush`] lets views catch up first.
//! * [`running`], [`checkpoint`] and [`memory`] limit and stop a query.
//! * [`stream`] hands a result to its client batch by batch.
//!
//! Not here: how several regions agree on one moment ([`cut`](super::cut)).

pub(super) mod checkpoint;
pub(super) mod flush;
pub(super) mod lookup;
pub(super) mod memory;
pub(super) mod query;
pub(super) mod running;
pub(super) mod scan;
pub(super) mod snapshot;
pub(super) mod stream;
