//! The definition of a sink. It is part of the [`Schema`](super::Schema) of the view that stores the sink's rows.

use serde::{Deserialize, Serialize};

/// The topic that a sink writes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SinkDef {
    /// The name of a broker in the nodes' configuration.
    pub broker: String,
    /// The topic.
    pub topic: String,
    /// The columns of a message's key. It is empty for a view without GROUP BY.
    pub key: Vec<String>,
    /// Whether the topic may have messages when the sink starts.
    pub reuses_topic: bool,
    /// Whether it sends nothing before the first RESUME.
    pub starts_paused: bool,
}
