//! The two ways in which a statement can read views and several regions.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The value of `view_reads`, which is a setting of a session and an option of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ViewReads {
    /// Each region is read as it is now. A view may lag, and may mix two moments of one table.
    Latest,
    /// All tables and views are read at one moment, which has every acknowledged write.
    #[default]
    Consistent,
}

impl ViewReads {
    /// The legal values, for a message.
    pub(crate) const LEGAL: &str = "'latest' or 'consistent'";

    /// The mode with this name, in any case.
    pub(crate) fn named(name: &str) -> Option<ViewReads> {
        [ViewReads::Latest, ViewReads::Consistent].into_iter().find(|mode| name.eq_ignore_ascii_case(mode.name()))
    }

    fn name(self) -> &'static str {
        match self {
            ViewReads::Latest => "latest",
            ViewReads::Consistent => "consistent",
        }
    }
}

impl fmt::Display for ViewReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
