//! The `sim` binary: the command line, and the workers that it starts from itself.

use std::process::ExitCode;

macro_rules! pages {
    ($($folder:literal: [$($name:literal)*])*) => {
        &[$($((concat!($folder, $name), include_str!(concat!("../../", $folder, $name, ".md"))),)*)*]
    };
}

/// The pages of `sim help`. They are here, so that an edit of a page does not compile the library again.
const MANUAL: &[(&str, &str)] = pages! {
    "": ["README"]
    "sim/": ["CHANGELOG"]
    "sim/docs/": ["tutorial" "scenarios" "faults" "recipes" "rust" "snapshots" "ci" "debugging" "oracles" "reference"]
    "sim/world/": ["README"]
    "engine/docs/": [
        "fill" "operations" "repair" "connecting" "sql" "kafka" "limits" "performance"
        "options" "events" "metrics" "errors" "glossary" "contributing" "formats"
    ]
};

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_some_and(|first| first == sim::internal::WORKER_ARGUMENT) && arguments.next().is_none() {
        return sim::internal::worker_main();
    }
    sim::internal::identify(seedbed_stamp::stamp!());
    sim::internal::main(MANUAL)
}
