//! The faults that a scenario can name, and their wording. Each family declares its verbs in a file of its own.

mod disk;
mod environment;
mod hold;
pub(crate) mod lasting;
mod model;
pub(crate) mod network;
mod plain;
mod process;
pub(crate) mod producers;
pub(crate) mod properties;
pub(crate) mod requests;
pub(crate) mod storm;
pub(crate) mod wear;

use std::fmt;
use std::str::FromStr;

use super::period::as_text;
use super::position::one_of;
use super::raw::Key;

pub(crate) use disk::{DiskEffect, DiskFault, DiskOp, FileClass};
pub(crate) use hold::{Activity, Hold};
pub use model::Fault;
pub(super) use network::check_ends;
pub(crate) use network::{Cutoff, Direction, MessageEffect, Side, SlowLink};
pub(crate) use process::{Death, Stay, check_spare};

/// The verbs of all faults. Serde's names of a variant and its fields are the verb and its keys.
pub(super) fn verbs() -> impl Iterator<Item = Key> {
    [
        process::verbs(),
        network::verbs(),
        vec![disk::verb(), hold::verb()],
        environment::verbs(),
        wear::verbs(),
        vec![producers::verb()],
    ]
    .into_iter()
    .flatten()
}

#[cfg(test)]
pub(crate) fn verb_names() -> Vec<&'static str> {
    verbs().map(|verb| verb.name).collect()
}

/// A word out of a closed set, read and printed by name.
macro_rules! words {
    ($($(#[$doc:meta])* $type:ident ($what:literal) { $($(#[$word_doc:meta])* $name:ident = $text:literal),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(unreachable_pub, reason = "some kinds of words are fields of public types")]
        pub enum $type { $($(#[$word_doc])* $name),* }

        impl $type {
            /// The words.
            pub(crate) const WORDS: &'static [&'static str] = &[$($text),*];
            /// The values, in the order of the words.
            #[allow(dead_code, reason = "nothing draws some kinds of words")]
            pub(crate) const ALL: &'static [$type] = &[$($type::$name),*];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $($type::$name => $text),* })
            }
        }

        impl FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<$type, String> {
                match text {
                    $($text => Ok($type::$name),)*
                    _ => Err(one_of($what, text, $type::WORDS)),
                }
            }
        }

        as_text!($type);
    )*};
}

pub(crate) use words;

words! {
    /// How far the random faults of storms may go.
    #[derive(Default)]
    Profile("a profile") {
        /// As far as replicas can repair it: a whole copy of everything is left, and a majority that has its disks.
        #[default]
        Default = "default",
        /// Damage may hit anything but what was written to a log last. Only what is found to be wrong counts: not what is
        /// missing, refused or late.
        Unbounded = "unbounded",
        /// As the default, and disks may say that they have synced what they have not. Acknowledged rows can be lost then.
        Lying = "lying",
    }
}
