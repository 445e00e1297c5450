//! From tokens to a command. The port answers the commands that only PostgreSQL has, and passes the others to the
//! engine.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::block::{Block, Control, Isolation, Modes};
use super::copy::{self, Copy};
use super::failure::{Failure, Outcome};
use super::psql::CatalogQuery;
use super::settings;
use super::words::{Words, is_space};
use crate::error::Invalid;
use crate::sql::{self, Setting, Statement};

/// One statement of a client.
#[derive(Debug)]
pub(super) enum Command {
    /// The text has no statement.
    Empty,
    Engine(Statement),
    Transaction(Control),
    /// SET or RESET of a setting of the port. `value` is none for its default.
    Set {
        name: String,
        value: Option<String>,
    },
    /// SET SESSION CHARACTERISTICS
    SetDefaults(Modes),
    ResetAll,
    /// SHOW of one setting, or of all.
    Show(Option<String>),
    /// DEALLOCATE of one prepared statement, or of all.
    Deallocate(Option<String>),
    DiscardAll,
    /// It clears state that the port never has. The text is its tag.
    Nothing(&'static str),
    Copy(Box<Copy>),
    Catalog(CatalogQuery),
}

/// Whether a statement may still have `$n` in it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Parameters {
    Bound,
    Unbound,
}

/// The tokens of each statement in `text`.
pub(super) fn split(text: &str) -> Outcome<Vec<Vec<TokenWithSpan>>> {
    let mut statements = vec![Vec::new()];
    for token in sql::tokenize(text)? {
        match statements.last_mut() {
            Some(last) if token.token != Token::SemiColon => last.push(token),
            _ => statements.push(Vec::new()),
        }
    }
    statements.retain(|tokens| !tokens.iter().all(is_space));
    Ok(statements)
}

impl Command {
    pub(crate) fn parse(tokens: Vec<TokenWithSpan>, parameters: Parameters) -> Outcome<Command> {
        if let Some(query) = CatalogQuery::parse(&tokens) {
            return Ok(Command::Catalog(query));
        }
        let mut words = Words(&tokens);
        if let Some(command) = own(&mut words)? {
            return words.end().map(|()| command);
        }
        let statement =
            if parameters == Parameters::Bound { sql::parse_tokens(tokens) } else { sql::parse_prepared(tokens) };
        Ok(Command::Engine(statement?))
    }

    /// Fails in a block that has failed, unless the command can end that state.
    pub(crate) fn check_in(&self, block: &Block) -> Outcome<()> {
        match self {
            Command::Empty
            | Command::Transaction(Control::Commit | Control::Rollback | Control::RollbackToSavepoint(_)) => Ok(()),
            _ => block.check(),
        }
    }

    /// Whether it returns rows. Such a command changes no data, so the port may start it to learn its columns.
    pub(crate) fn has_rows(&self) -> bool {
        match self {
            Command::Engine(statement) => statement.class().has_rows(),
            Command::Show(_) | Command::Catalog(_) => true,
            _ => false,
        }
    }
}

/// None: the statement is the engine's.
fn own(words: &mut Words) -> Outcome<Option<Command>> {
    Ok(Some(if words.peek().is_none() {
        Command::Empty
    } else if let Some(control) = transaction(words)? {
        Command::Transaction(control)
    } else if words.take("SET") {
        return set(words);
    } else if words.take("SHOW") {
        return show(words);
    } else if words.take("RESET ALL") {
        Command::ResetAll
    } else if words.take("RESET read_staleness") {
        Command::Engine(Statement::Set(Setting::ReadStaleness(Default::default())))
    } else if words.take("RESET") {
        Command::Set { name: setting_name(words)?, value: None }
    } else if words.take_any(&["DEALLOCATE PREPARE", "DEALLOCATE"]) {
        Command::Deallocate(if words.take("ALL") { None } else { Some(words.name()?) })
    } else if words.take("DISCARD ALL") {
        Command::DiscardAll
    } else if words.take("CLOSE ALL") {
        Command::Nothing("CLOSE CURSOR ALL")
    } else if words.take("UNLISTEN") {
        words.advance();
        Command::Nothing("UNLISTEN")
    } else if words.take("COPY") {
        Command::Copy(Box::new(copy::parse(words)?))
    } else {
        return Ok(None);
    }))
}

fn transaction(words: &mut Words) -> Outcome<Option<Control>> {
    let noise = ["WORK", "TRANSACTION"];
    Ok(Some(if words.take_any(&["BEGIN", "START TRANSACTION"]) {
        words.take_any(&noise);
        Control::Begin(modes(words))
    } else if words.take("SET TRANSACTION") {
        Control::SetTransaction(modes(words))
    } else if words.take_any(&["COMMIT", "END"]) {
        words.take_any(&noise);
        Control::Commit
    } else if words.take_any(&["ROLLBACK", "ABORT"]) {
        words.take_any(&noise);
        match words.take_any(&["TO SAVEPOINT", "TO"]) {
            true => Control::RollbackToSavepoint(savepoint(words)?),
            false => Control::Rollback,
        }
    } else if words.take("SAVEPOINT") {
        Control::Savepoint(savepoint(words)?)
    } else if words.take_any(&["RELEASE SAVEPOINT", "RELEASE"]) {
        Control::Release(savepoint(words)?)
    } else {
        return Ok(None);
    }))
}

/// PostgreSQL also tells names apart only by their start.
fn savepoint(words: &mut Words) -> Outcome<String> {
    Ok(words.name()?.chars().take(63).collect())
}

/// Takes the modes of a transaction.
fn modes(words: &mut Words) -> Modes {
    let mut modes = Modes::default();
    loop {
        let is_next = |level: &Isolation| words.take(&format!("ISOLATION LEVEL {}", level.name()));
        if let Some(level) = Isolation::ALL.into_iter().find(is_next) {
            modes.isolation = Some(level);
        } else if words.take("READ ONLY") {
            modes.is_read_only = Some(true);
        } else if words.take("READ WRITE") {
            modes.is_read_only = Some(false);
        } else if !words.take_any(&["DEFERRABLE", "NOT DEFERRABLE"]) && !words.take_token(&Token::Comma) {
            return modes;
        }
    }
}

fn set(words: &mut Words) -> Outcome<Option<Command>> {
    if words.take("SESSION CHARACTERISTICS AS TRANSACTION") {
        return Ok(Some(Command::SetDefaults(modes(words))));
    }
    if words.take("LOCAL") {
        return Err(Failure::invalid(Invalid::Unsupported, "SET LOCAL is not supported: there are no transactions"));
    }
    if { *words }.take("read_staleness") {
        return Ok(None);
    }
    words.take("SESSION");
    let name = setting_name(words)?;
    let _ = words.take("TO") || words.take_token(&Token::Eq);
    if words.take("DEFAULT") {
        return Ok(Some(Command::Set { name, value: None }));
    }
    let mut values = vec![words.value()?];
    while words.take_token(&Token::Comma) {
        values.push(words.value()?);
    }
    Ok(Some(Command::Set { name, value: Some(values.join(", ")) }))
}

fn show(words: &mut Words) -> Outcome<Option<Command>> {
    if words.take("ALL") {
        return Ok(Some(Command::Show(None)));
    }
    let name = setting_name(words)?;
    let is_own = settings::is_known(&name) || ["read_staleness", "transaction_read_only"].contains(&name.as_str());
    Ok(is_own.then_some(Command::Show(Some(name))))
}

fn setting_name(words: &mut Words) -> Outcome<String> {
    const SPELLED: [(&str, &str); 4] = [
        ("TIME ZONE", "timezone"),
        ("NAMES", "client_encoding"),
        ("TRANSACTION ISOLATION LEVEL", "transaction_isolation"),
        ("SESSION AUTHORIZATION", "session_authorization"),
    ];
    match SPELLED.iter().find(|(phrase, _)| words.take(phrase)) {
        Some((_, name)) => Ok(name.to_string()),
        None => words.name(),
    }
}
