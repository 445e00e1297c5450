//! `seedbed sql`: reads statements, runs them in a [`Session`], and prints their results with a [`Printer`].

mod output;
mod progress;
mod rows;
mod script;
mod session;

use std::fmt::Display;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use engine::error::{Error, Result};

pub use self::output::Printer;
pub use self::rows::cells;
use self::script::split_statements;
pub use self::session::Session;
use crate::{console, text};

const STDIN: &str = "standard input";

pub async fn run(mut session: Session<'_>, printer: &Printer, files: &[PathBuf], arguments: &[String]) -> Result<()> {
    for argument in arguments {
        let statements = split_statements(argument);
        // The node says what is wrong with an argument that has no statement.
        for statement in if statements.len() > 1 { statements } else { vec![argument.as_str()] } {
            printer.print(&session.execute(statement).await?)?;
        }
    }
    let mut files: Vec<&Path> = files.iter().map(PathBuf::as_path).collect();
    if arguments.is_empty() && files.is_empty() {
        if std::io::stdin().is_terminal() {
            return prompt(&mut session, printer).await;
        }
        files.push(Path::new("-"));
    }
    // No statement runs if one of the files cannot be read.
    let scripts = files.into_iter().map(read).collect::<Result<Vec<_>>>()?;
    for (name, script) in &scripts {
        run_script(&mut session, printer, name, script).await?;
    }
    Ok(())
}

/// The name of a script and its text.
fn read(path: &Path) -> Result<(String, String)> {
    if path != Path::new("-") {
        return Ok((path.display().to_string(), text::read(path)?));
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).map_err(|err| Error::io(&err, STDIN))?;
    Ok((STDIN.to_string(), text::decode(&bytes, STDIN)?))
}

async fn run_script(session: &mut Session<'_>, printer: &Printer, name: impl Display, script: &str) -> Result<()> {
    for statement in split_statements(script) {
        let answer = session.execute(statement).await.inspect_err(|_| {
            let start = statement.as_ptr().addr() - script.as_ptr().addr();
            let line = script[..start].matches('\n').count() + 1;
            console::note(format!("{name}, line {line}: the statement failed, and no later one was run"));
        })?;
        printer.print(&answer)?;
    }
    Ok(())
}

/// Runs what the user types, until Ctrl-D.
async fn prompt(session: &mut Session<'_>, printer: &Printer) -> Result<()> {
    console::print_aside("End each statement with a semicolon. Ctrl-D quits.\n");
    let mut typed = String::new();
    loop {
        let is_new = split_statements(&typed).is_empty();
        console::print_aside(if is_new { "seedbed> " } else { "    ...> " });
        let start = typed.len();
        let read = std::io::stdin().read_line(&mut typed).map_err(|err| Error::io(&err, STDIN))?;
        if read == 0 || is_new && matches!(typed[start..].trim().trim_end_matches(';'), r"\q" | "exit" | "quit") {
            // An unfinished DELETE may lack its WHERE.
            console::print_aside(if is_new { "\n" } else { "\nThe unfinished statement was not run.\n" });
            return Ok(());
        }
        if !is_complete(&typed) {
            continue;
        }
        for statement in split_statements(&std::mem::take(&mut typed)) {
            match session.execute(statement).await {
                Ok(answer) => printer.print(&answer)?,
                Err(err) => {
                    console::note(err);
                    break;
                }
            }
        }
    }
}

/// Whether a further word would start a new statement.
fn is_complete(typed: &str) -> bool {
    split_statements(&format!("{typed}\nword")).len() > split_statements(typed).len()
}
