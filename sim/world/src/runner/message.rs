//! What a worker tells the runner. Each message is a line of the standard output, among the test's own prints.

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
