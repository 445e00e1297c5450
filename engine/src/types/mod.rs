//! The words that every other module speaks: ids, positions in a log, values, schemas, keys.
//!
//! Nothing here does I/O, reads a clock or knows of a node; this module depends on no other.

mod alter;
mod batch;
mod column;
mod duration;
mod fill;
mod hash;
mod id;
mod index;
mod key;
mod options;
mod predicate;
mod room;
mod settings;
mod show;
mod sink;
mod source;
mod value;
mod view_reads;

pub(crate) use alter::AlterError;
pub use alter::{Alteration, Place, widens};
pub(crate) use batch::{ROW_BYTES, encode_bulk, try_encode_batch};
pub use batch::{decode_batch, encode_batch, row_bytes, with_one_nan};
pub use column::{Column, ColumnDefault, ColumnId, ColumnType, PLAIN_NUMERIC, Schema, TimeUnit, index_column};
pub(crate) use column::{INSTANT, ROW_ID, ROW_ID_TYPE, SchemaError, key_column};
pub use duration::{DurationError, parse_duration_ms};
pub use fill::{FeederLeg, FillPosition, LegId};
pub(crate) use hash::KeyHasher;
pub use hash::hashed_region;
pub use id::{
    Incarnation, IndexId, LogId, NodeId, Op, ProcedureId, RegionId, ReplicaId, RequestId, Sequence, SessionId, TableId,
    Timestamp, Vote,
};
pub use index::IndexDef;
pub(crate) use key::{FlatKeys, decode_columns, key_encoder};
pub use key::{Key, Position, ReadOrder, decode_key, encode_key, encode_keys};
pub(crate) use options::OptionError;
pub use options::{MergeMode, TableOptions};
pub use predicate::{Condition, Predicate};
pub(crate) use room::{Purpose, Room};
pub(crate) use show::{show, show_value};
pub(crate) use sink::{Attempt, FormerKeyTypes, Heritage, Lineage, Refill, StoredLineage, Tenure};
pub use sink::{Gap, SinkDef};
pub(crate) use source::JsonPath;
pub use source::{Decimals, Format, OnError, PathStep, Reading, Selector, SourceControl, SourceDef, StartAt};
pub use value::Value;
pub use view_reads::ViewReads;
