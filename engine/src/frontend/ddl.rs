//! The statements that create, change and drop indexes, views, sources and sinks. Each resolves its definition, and
//! asks meta to run a procedure.
//!
//! Not here: the statements of tables, which [`Session`](super::Session) sends to meta directly.

pub(super) mod index;
pub(super) mod replace;
pub(super) mod sink;
pub(super) mod source;
pub(super) mod split;
pub(super) mod view;
