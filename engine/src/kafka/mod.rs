//! A Kafka client over the [`Net`](crate::net::Net) seam: a consumer without groups, and an idempotent producer. Its
//! caller keeps the offsets and the producer's epoch.
//!
//! | module | job |
//! |---|---|
//! | `config` | the brokers that a node's configuration names |
//! | `connection` | TLS, version check and the frames of one connection |
//! | `sasl` | PLAIN and SCRAM; pure |
//! | `requests` | Metadata, ListOffsets, OffsetForLeaderEpoch and Fetch |
//! | `produce` | InitProducerId and Produce |
//! | `producer` | the partition of a key, and the sequence numbers of one epoch; pure |
//! | `shape` | checks the counts in an answer before the codec allocates by them; pure |
//! | `records` | record batches, compression and aborted transactions; pure |
//!
//! It needs Kafka 2.1 or later. It retries nothing: after an error the caller drops the connection.
//!
//! Not here: what a message means, and where offsets are stored ([`source`](crate::source)).

mod config;
mod connection;
mod produce;
mod producer;
mod records;
mod requests;
mod sasl;
mod shape;

pub use config::{Broker, BrokerConfig, Brokers, Credentials, Mechanism};
pub(crate) use connection::Connection;
pub(crate) use producer::{Batch, Outgoing, Producer, Verdict};
pub use records::{Message, Messages};
pub(crate) use requests::{Bound, EpochEnd, Fetched, Led, Metadata};

use crate::error::{Error, IoKind};

/// A failure of a broker, or of the connection to it.
fn failed(message: String) -> Error {
    Error::Io { kind: IoKind::Other, message }
}
