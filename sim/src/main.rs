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
    "sim/docs/": [
        "account" "ci" "data" "debug-tools" "debugging" "endings" "faults" "generated" "hunting" "kafka" "language"
        "oracle-rules" "oracles" "other-runs" "recipes" "reference" "rust" "scenarios" "search" "snapshots" "sweeps"
        "testing" "tutorial" "vacuous" "workloads"
    ]
    "sim/world/": ["README"]
    "engine/docs/": [
        "architecture" "connecting" "contributing" "errors" "events" "fill" "formats" "glossary" "limits" "metrics"
        "operations" "options" "performance" "repair" "sinks" "sources" "sql"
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
