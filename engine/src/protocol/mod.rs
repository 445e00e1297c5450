//! The messages between nodes, as plain data. A frame carries a [`Request`] or the `Result` of a [`Response`], encoded
//! by postcard.
//!
//! [`region`] has the payloads of requests to a region, and [`meta`] those of requests to meta.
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
mod request;
mod response;
pub(crate) mod roster;
pub mod sink;
pub mod source;
pub mod trash;

pub use self::kind::{Kind, Subkind};
pub(crate) use self::request::{ProcedureRef, Replacement};
pub use self::request::{RaftVerb, Request, Ticket};
pub use self::response::{Response, SqlAnswer};
