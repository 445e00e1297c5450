//! The messages between nodes, as plain data. A frame carries a [`Request`] or the `Result` of a [`Response`], encoded
//! by postcard.
//!
//! A [`RegionRequest`] goes to one region. [`region`] has its payloads, and [`meta`] those of requests to meta.
//!
//! Not here: framing and connections ([`rpc`](crate::rpc)), and the handlers ([`server`](crate::server)).

pub mod cluster;
pub mod cut;
pub mod intake;
pub(crate) mod inventory;
mod kind;
pub mod load;
pub mod lock;
pub mod meta;
pub mod readiness;
pub mod region;
mod region_request;
mod request;
mod response;
pub(crate) mod roster;
pub mod sink;
pub mod source;
pub mod split;
pub mod trash;

pub use self::kind::Kind;
pub use self::region_request::{RegionKind, RegionRequest};
pub use self::request::{NodeKind, RaftVerb, Request, Ticket};
pub(crate) use self::request::{ProcedureRef, Replacement};
pub use self::response::{Response, SqlAnswer};
