//! Names the edit for a command, flag or value that an earlier release had. sim/CHANGELOG.md has the reasons.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

use super::Failure;
use crate::text::command;

/// The name of the scenarios of the long generator.
pub(super) const LONG: &str = "fuzz";

/// The message for a command line that clap refuses, if an earlier release accepted it.
pub(super) fn advice(err: &Error) -> Option<String> {
    let text = |kind| match err.get(kind)? {
        ContextValue::String(text) => Some(text.as_str()),
        _ => None,
    };
    let flag = text(ContextKind::InvalidArg).and_then(|usage| usage.split(' ').next());
    let edit = match (err.kind(), text(ContextKind::InvalidSubcommand).or(flag)?, text(ContextKind::InvalidValue)) {
        (ErrorKind::UnknownArgument, "--corpus", _) => {
            "a hunt keeps no corpus any more: remove `--corpus DIR`, and the steps of the workflow that cache that folder"
        }
        (ErrorKind::InvalidSubcommand, "corpus", _) => "a hunt keeps no corpus any more: remove this command",
        (ErrorKind::InvalidSubcommand, "planted", _) => {
            "this command has moved: in a checkout, run `cargo sim-planted`"
        }
        (ErrorKind::InvalidValue, "--sources", Some("corpus" | "shrink" | "overlap" | "fuzz" | "diff")) => {
            "`--sources` takes only swarm, scenarios, vary and explore: remove the other values"
        }
        _ => return None,
    };
    Some(format!("{edit}. See `{}`", command(&["help", "changelog"])))
}

pub(super) fn long_generator() -> Failure {
    Failure::usage(format!(
        "there is no scenario {LONG}, and the long generator of that name is gone. Name the run's directory, or save its \
         scenario with `sim fuzz --print SEED` of the old program. The generated scenarios are called `swarm`"
    ))
}
