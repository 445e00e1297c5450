//! Reads the answers of a review: from a flag, as single keys, or as lines.

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use console::{Key, Term};

use crate::cli::Failure;

/// How long a pipe may take to give an answer. A CI job may leave the standard input open for ever.
const PIPE_TIMEOUT: Duration = Duration::from_secs(2);
const CTRL_D: char = '\u{4}';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Accept,
    /// Accepts this change and all later ones.
    AcceptAll,
    Reject,
    Skip,
    Quit,
}

#[derive(Debug)]
pub(super) enum Answers {
    Always(Answer),
    Keys(Term),
    /// The lines of the standard input, and how long each may take.
    Lines(Receiver<String>, Duration),
}

impl Answers {
    pub(super) fn of_input() -> Answers {
        let is_typed = io::stdin().is_terminal();
        if is_typed && let Some(terminal) = [Term::stderr(), Term::stdout()].into_iter().find(Term::is_term) {
            return Answers::Keys(terminal);
        }
        let (sender, lines) = mpsc::sync_channel(0);
        std::thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Answers::Lines(lines, if is_typed { Duration::MAX } else { PIPE_TIMEOUT })
    }

    pub(super) fn ask(&mut self, prompt: &str) -> Result<Answer, Failure> {
        let answer = match self {
            Answers::Always(answer) => *answer,
            Answers::Keys(terminal) => read_key(terminal, prompt).map_err(Failure::harness)?,
            Answers::Lines(lines, timeout) => {
                if io::stdin().is_terminal() {
                    crate::cli::note("accept, reject, skip, all or quit?");
                }
                let Ok(line) = lines.recv_timeout(*timeout) else {
                    *self = Answers::Always(Answer::Skip);
                    return Ok(Answer::Skip);
                };
                let wrong = || Failure::usage(format!("expected accept, reject, skip, all or quit, found \"{line}\""));
                parse(&line).ok_or_else(wrong)?
            }
        };
        if answer == Answer::AcceptAll {
            *self = Answers::Always(Answer::Accept);
        }
        Ok(answer)
    }
}

/// Waits for a key that is an answer, and echoes it.
fn read_key(terminal: &Term, prompt: &str) -> io::Result<Answer> {
    terminal.write_str(prompt)?;
    loop {
        let key = match terminal.read_key() {
            Ok(Key::Escape | Key::Char(CTRL_D)) => 'q',
            Ok(Key::Char(key)) => key,
            Ok(_) => continue,
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => 'q',
            Err(err) => return Err(err),
        };
        let key = key.to_string();
        if let Some(answer) = parse(if key == "A" { "all" } else { &key }) {
            terminal.write_line(&key)?;
            return Ok(answer);
        }
    }
}

fn parse(line: &str) -> Option<Answer> {
    match line.trim().to_lowercase().as_str() {
        "a" | "accept" | "y" | "yes" => Some(Answer::Accept),
        "all" | "accept all" => Some(Answer::AcceptAll),
        "r" | "reject" | "n" | "no" => Some(Answer::Reject),
        "s" | "skip" => Some(Answer::Skip),
        "q" | "quit" => Some(Answer::Quit),
        _ => None,
    }
}
