//! The words that every other module speaks: ids, positions in a log, values, schemas, keys.
//!
//! Nothing here does I/O, reads a clock or knows of a node; this module depends on no other.

mod alter;
mod batch;
mod column;
mod duration;
mod fill;
mod id;
mod key;
mod options;
mod predicate;
mod room;
mod settings;
mod sink;
mod source;
mod value;
mod view_reads;

pub use alter::{AlterError, Alteration, Place, widens};
pub(crate) use batch::encode_bulk;
pub use batch::{ColumnarError, ROW_BYTES, decode_batch, encode_batch, row_bytes, try_encode_batch, with_one_nan};
pub use column::{
    Column, ColumnDefault, ColumnId, ColumnType, IndexDef, ROW_ID, ROW_ID_TYPE, Schema, SchemaError, TimeUnit,
    index_column, key_column,
};
pub use duration::{DurationError, parse_duration_ms};
pub use fill::{FillPosition, LegId, Source};
pub use id::{
    Incarnation, IndexId, LogId, NodeId, Op, ProcedureId, RegionId, ReplicaId, RequestId, Sequence, SessionId, TableId,
    Timestamp, Vote,
};
pub(crate) use key::{FlatKeys, decode_columns};
pub use key::{Key, KeyError, Position, ReadOrder, decode_key, encode_key, encode_keys};
pub use options::{MergeMode, OptionError, TableOptions};
pub use predicate::{Condition, Predicate};
pub(crate) use room::{Purpose, Room};
pub(crate) use sink::{Attempt, FormerKeyTypes, Heritage, Refill, Replacement, StoredLineage};
pub use sink::{Lineage, SinkDef};
pub use source::{Decimals, Format, JsonPath, OnError, PathStep, Reading, Selector, SourceControl, SourceDef, StartAt};
pub use value::Value;
pub use view_reads::ViewReads;
