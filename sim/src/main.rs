//! The `sim` binary: the command line, and the workers that it starts from itself.

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_some_and(|first| first == sim::sweep::worker::ARGUMENT) && arguments.next().is_none() {
        return sim::sweep::worker::main();
    }
    sim::report::program::identify(seedbed_stamp::stamp!());
    sim::cli::main()
}
