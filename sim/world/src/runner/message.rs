//! What a worker tells the runner. Each message is a line of the standard output, among the test's own prints.

use std::sync::{Mutex, PoisonError};

use nix::errno::Errno;

/// Starts a message. It may follow a print that has no line break.
const MARK: &str = "\u{1e}seedbed ";
/// Replaces a line break inside a message.
const BREAK: &str = "\u{1f}";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The worker has reached `check`.
    Greeting,
    /// The step of this number begins.
    Step,
    Note,
    Event,
    /// What the harness does now. It replaces the earlier context.
    Context,
    /// A goal that some run must reach.
    Goal,
    Reached,
    /// A fault of this kind was injected.
    Injected,
    TookEffect,
    Warning,
    /// The place and the message of a panic, which the test may still catch.
    Panic,
    Failure,
    /// The run has ended with this fingerprint.
    End,
}

impl Kind {
    pub fn encode(self, text: &str) -> String {
        format!("{MARK}{} {}", self as u8, text.replace('\n', BREAK))
    }

    pub fn decode(line: &str) -> Option<(Kind, String)> {
        use Kind::*;
        let all =
            [Greeting, Step, Note, Event, Context, Goal, Reached, Injected, TookEffect, Warning, Panic, Failure, End];
        let (_, message) = line.split_once(MARK)?;
        let (number, text) = message.split_once(' ')?;
        let number: u8 = number.parse().ok()?;
        Some((all.into_iter().find(|kind| *kind as u8 == number)?, text.replace(BREAK, "\n")))
    }
}

/// Writes a line to the standard output, without the lock of `std`. The holder of that lock may be waiting for the listener,
/// which prints too, and also waits for other threads that print.
pub(super) fn print(mut line: String) {
    static WHOLE_LINES: Mutex<()> = Mutex::new(());
    line.push('\n');
    let _turn = WHOLE_LINES.lock().unwrap_or_else(PoisonError::into_inner);

    let mut rest = line.as_bytes();
    while !rest.is_empty() {
        match nix::unistd::write(std::io::stdout(), rest) {
            Ok(written @ 1..) => rest = &rest[written..],
            Err(Errno::EINTR | Errno::EAGAIN) => std::thread::yield_now(),
            // The reader is gone.
            _ => return,
        }
    }
}
