//! The extended protocol: prepared statements and portals.
//!
//! A prepared statement is its text and the types of its parameters. Each Bind puts the values into its syntax tree
//! ([`Templates`]). Names are resolved at each execution, so a statement never runs with the plan of a table that has
//! changed.
//!
//! A client decodes rows by the last description that it got, of the statement or of one of its portals. Rows are sent
//! in those types, or the execution fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::sql::sqlparser::tokenizer::TokenWithSpan;
use parking_lot::{Mutex, MutexGuard};
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, TARGET_TYPE_BYTE_PORTAL,
    TARGET_TYPE_BYTE_STATEMENT,
};

use super::command::{Command, Parameters, split};
use super::connection::Connection;
use super::cursor::{Column, Cursor, are_alike, are_binary, row_description};
use super::dialect::Names;
use super::execute::text_schema;
use super::failure::{Failure, Outcome};
use super::parameter::{Constant, Parameter, bind, number_of};
use super::template::Templates;
use crate::error::Invalid;
use crate::sql::{self, ParameterTypes};

/// Maximum number of prepared statements of a connection. Their texts may have `pg_message_bytes` together.
const STATEMENTS: usize = 10_000;

/// Maximum number of open portals of a connection. Each may hold a running query.
const PORTALS: usize = 32;

const DATATYPE_MISMATCH: &str = "42804";

/// The OIDs that leave the type of a parameter to the server: 0 and `unknown`.
const UNSPECIFIED: [u32; 2] = [0, 705];

/// The statements and portals of a connection, by name. The unnamed ones have the empty name.
#[derive(Default)]
pub(super) struct Prepared {
    statements: BTreeMap<String, Arc<Statement>>,
    /// The bytes of their names and texts.
    bytes: usize,
    portals: BTreeMap<String, Portal>,
    templates: Templates,
}

struct Statement {
    text: Arc<str>,
    parameters: Vec<Parameter>,
    has_rows: bool,
    described: Mutex<Described>,
}

/// What the client was told about the columns of a statement.
#[derive(Clone)]
enum Described {
    Nothing,
    /// The columns of the last portal that was described.
    Portal(Vec<Column>),
    Statement {
        columns: Vec<Column>,
        /// The columns of the last execution. They can differ, because a `smallint` becomes an INT literal.
        executed: Vec<Column>,
    },
}

enum Portal {
    Bound { command: Box<Command>, statement: Arc<Statement>, constants: Vec<Constant>, formats: Vec<i16> },
    Open(Box<Cursor>),
}

impl Prepared {
    pub(crate) fn close_portals(&mut self) {
        self.portals.clear();
    }

    pub(crate) fn deallocate(&mut self, name: &str) -> Outcome<()> {
        let statement = self.statements.remove(name).ok_or_else(|| no_statement(name))?;
        self.bytes -= statement.bytes(name);
        Ok(())
    }

    pub(crate) fn deallocate_all(&mut self) {
        (self.statements, self.bytes) = (BTreeMap::new(), 0);
    }

    fn add(&mut self, name: String, statement: Statement, most_bytes: usize) -> Outcome<()> {
        if self.statements.contains_key(&name) {
            return Err(Failure::new("42P05", Invalid::Request, format!("prepared statement {name:?} already exists")));
        }
        let bytes = self.bytes + statement.bytes(&name);
        if !name.is_empty() && (self.statements.len() >= STATEMENTS || bytes > most_bytes) {
            let message = format!(
                "a connection has at most {STATEMENTS} prepared statements, of {most_bytes} bytes together; close some"
            );
            return Err(Failure::limit(message));
        }
        self.bytes = bytes;
        self.statements.insert(name, Arc::new(statement));
        Ok(())
    }

    fn statement(&self, name: &str) -> Outcome<Arc<Statement>> {
        self.statements.get(name).cloned().ok_or_else(|| no_statement(name))
    }

    /// Takes the portal out. It is put back unless it fails or ends.
    fn take_portal(&mut self, name: &str) -> Outcome<Portal> {
        let missing = || Failure::new("34000", Invalid::Request, format!("there is no portal {name:?}"));
        self.portals.remove(name).ok_or_else(missing)
    }
}

impl Statement {
    fn bytes(&self, name: &str) -> usize {
        name.len() + self.text.len() + size_of_val(self.parameters.as_slice())
    }

    fn described(&self) -> MutexGuard<'_, Described> {
        self.described.lock()
    }

    /// `constants` with an integer for each whole `numeric`.
    fn with_integers(&self, constants: &[Constant]) -> Vec<Constant> {
        let pairs = self.parameters.iter().zip(constants);
        pairs.map(|(parameter, constant)| parameter.as_integer(constant).unwrap_or_else(|| constant.clone())).collect()
    }
}

impl Connection<'_> {
    pub(crate) async fn parse(&mut self, parse: Parse) -> Outcome<()> {
        let name = parse.name.unwrap_or_default();
        if name.is_empty() {
            let _ = self.prepared.deallocate(&name);
        }
        let (tokens, oids) = (single(&parse.query)?, parse.type_oids);
        let count = tokens.iter().filter_map(|token| number_of(&token.token)).fold(oids.len(), usize::max);
        let declared = |at: usize| oids.get(at).copied().filter(|oid| !UNSPECIFIED.contains(oid));
        let command = Command::parse(tokens, Parameters::Unbound)?;
        command.check_in(&self.block)?;
        let has_rows = command.has_rows();

        let inferred = match command {
            Command::Engine(statement) if (0..count).any(|at| declared(at).is_none()) => {
                self.session.parameter_types(&statement, self.settings.timeout()).await?
            }
            _ => ParameterTypes::default(),
        };
        let parameters = (0..count).map(|at| Parameter::new(declared(at), &inferred, at + 1)).collect();
        let statement =
            Statement { text: parse.query.into(), parameters, has_rows, described: Mutex::new(Described::Nothing) };
        self.prepared.add(name, statement, self.message_bytes)?;
        self.wire.send(&ParseComplete::new())
    }

    pub(crate) fn bind(&mut self, bind: Bind) -> Outcome<()> {
        let name = bind.portal_name.unwrap_or_default();
        if name.is_empty() {
            self.prepared.portals.remove(&name);
        } else if self.prepared.portals.contains_key(&name) {
            return Err(Failure::new("42P03", Invalid::Request, format!("portal {name:?} already exists")));
        } else if self.prepared.portals.len() >= PORTALS {
            return Err(Failure::limit(format!("a connection has at most {PORTALS} open portals; close some")));
        }
        let statement = self.prepared.statement(&bind.statement_name.unwrap_or_default())?;
        let (given, needed) = (bind.parameters.len(), statement.parameters.len());
        if given != needed {
            return Err(Failure::protocol(format!("the statement has {needed} parameters, and {given} were given")));
        }
        let are_binary = are_binary(&bind.parameter_format_codes, given)?;
        let constant = |at: usize| match &bind.parameters[at] {
            Some(bytes) => statement.parameters[at].constant(at + 1, bytes, are_binary[at]),
            None => Ok(statement.parameters[at].null(statement.has_rows)),
        };
        let constants = (0..given).map(constant).collect::<Outcome<Vec<Constant>>>()?;
        let command = Box::new(self.command(&statement, &constants)?);
        command.check_in(&self.block)?;
        let formats = bind.result_column_format_codes;
        self.prepared.portals.insert(name, Portal::Bound { command, statement, constants, formats });
        self.wire.send(&BindComplete::new())
    }

    pub(crate) async fn describe(&mut self, describe: Describe) -> Outcome<()> {
        let name = describe.name.unwrap_or_default();
        let columns = match describe.target_type {
            TARGET_TYPE_BYTE_STATEMENT => self.describe_statement(&name).await?,
            TARGET_TYPE_BYTE_PORTAL => self.describe_portal(name).await?,
            _ => return Err(unknown_target()),
        };
        match columns {
            Some(columns) => self.wire.send(&row_description(&columns)),
            None => self.wire.send(&NoData::new()),
        }
    }

    pub(crate) async fn execute(&mut self, execute: Execute) -> Outcome<()> {
        let name = execute.name.unwrap_or_default();
        let portal = self.prepared.take_portal(&name)?;
        let Some(mut cursor) = self.open(portal, false).await? else { return Ok(()) };
        self.send_rows(&mut cursor, u64::try_from(execute.max_rows).ok().filter(|most| *most > 0)).await?;
        self.prepared.portals.insert(name, Portal::Open(cursor));
        Ok(())
    }

    pub(crate) fn close(&mut self, close: Close) -> Outcome<()> {
        let name = close.name.unwrap_or_default();
        match close.target_type {
            TARGET_TYPE_BYTE_STATEMENT => drop(self.prepared.deallocate(&name)),
            TARGET_TYPE_BYTE_PORTAL => drop(self.prepared.portals.remove(&name)),
            _ => return Err(unknown_target()),
        }
        self.wire.send(&CloseComplete::new())
    }

    /// `statement` with `constants` in place of its parameters.
    fn command(&mut self, statement: &Statement, constants: &[Constant]) -> Outcome<Command> {
        let most_bytes = self.message_bytes.saturating_mul(4);
        if let Some(bound) = self.prepared.templates.bind(&statement.text, constants, most_bytes) {
            return Ok(Command::Engine(bound));
        }
        let tokens = single(&statement.text)?;
        let command = Command::parse(bind(&tokens, constants, most_bytes)?, Parameters::Bound)?;
        if let Command::Engine(parsed) = &command {
            self.prepared.templates.add(&statement.text, &tokens, constants, parsed);
        }
        Ok(command)
    }

    /// Sends the types of the parameters, and returns the columns.
    async fn describe_statement(&mut self, name: &str) -> Outcome<Option<Vec<Column>>> {
        let statement = self.prepared.statement(name)?;
        let columns = self.columns_without_values(&statement).await?;
        if let Some(columns) = &columns {
            *statement.described() = Described::Statement { columns: columns.clone(), executed: columns.clone() };
        }
        let oids = statement.parameters.iter().map(|parameter| parameter.oid).collect();
        self.wire.send(&ParameterDescription::new(oids))?;
        Ok(columns)
    }

    async fn columns_without_values(&mut self, statement: &Statement) -> Outcome<Option<Vec<Column>>> {
        if !statement.has_rows {
            return Ok(None);
        }
        self.block.check()?;
        let samples: Vec<Constant> = statement.parameters.iter().map(|parameter| parameter.sample()).collect();
        Ok(match self.command(statement, &samples)? {
            Command::Engine(mut statement @ sql::Statement::Query(_)) => {
                let names = self.adapt(&mut statement);
                let sql::Statement::Query(query) = statement else { unreachable!("it stays a query") };
                let schema = self.session.columns(&query, self.settings.timeout()).await?;
                Some(Column::all(&schema, &names)?)
            }
            Command::Catalog(query) => Some(Column::all(&text_schema(&query.column_names()), &Names::default())?),
            command => self.start(command).await?.map(|cursor| cursor.columns),
        })
    }

    /// Starts the portal's statement if it has rows, so that it is planned only once.
    async fn describe_portal(&mut self, name: String) -> Outcome<Option<Vec<Column>>> {
        let portal = self.prepared.take_portal(&name)?;
        if matches!(&portal, Portal::Bound { command, .. } if !command.has_rows()) {
            self.prepared.portals.insert(name, portal);
            return Ok(None);
        }
        let cursor = self.open(portal, true).await?.expect("the command has rows");
        let columns = cursor.columns.clone();
        self.prepared.portals.insert(name, Portal::Open(cursor));
        Ok(Some(columns))
    }

    /// None: the portal's command has no rows, and has run. `is_describing`: the client is about to be told the
    /// columns.
    async fn open(&mut self, portal: Portal, is_describing: bool) -> Outcome<Option<Box<Cursor>>> {
        let (command, statement, constants, formats) = match portal {
            Portal::Open(cursor) => return self.block.check().map(|()| Some(cursor)),
            Portal::Bound { command, statement, constants, formats } => (command, statement, constants, formats),
        };
        let started = match self.start(*command).await {
            // `round(x, $1)` and `day + $1` take no DECIMAL. The statement was refused before it had any effect.
            Err(refusal) if refusal.state == DATATYPE_MISMATCH => {
                let integers = statement.with_integers(&constants);
                if integers == constants {
                    return Err(refusal);
                }
                let command = self.command(&statement, &integers)?;
                self.start(command).await?
            }
            started => started?,
        };
        let Some(cursor) = started else { return Ok(None) };
        let mut cursor = Box::new(cursor);

        let described = statement.described().clone();
        let promised = match described {
            Described::Statement { columns, executed } if are_alike(&executed, &cursor.columns) => Some(columns),
            Described::Statement { columns, .. } => {
                // The rows are converted if the values of the parameters make the difference, and not a changed table.
                let now = Box::pin(self.columns_without_values(&statement)).await?;
                if !now.is_some_and(|now| are_alike(&now, &columns)) {
                    return Err(Failure::stale_statement());
                }
                *statement.described() =
                    Described::Statement { columns: columns.clone(), executed: cursor.columns.clone() };
                Some(columns)
            }
            _ if is_describing => None,
            Described::Portal(columns) if !are_alike(&columns, &cursor.columns) => {
                return Err(Failure::stale_statement());
            }
            _ => None,
        };

        cursor.conform(promised.as_deref(), &formats)?;
        if is_describing && promised.is_none() {
            *statement.described() = Described::Portal(cursor.columns.clone());
        }
        Ok(Some(cursor))
    }
}

/// The tokens of the one statement in `text`.
fn single(text: &str) -> Outcome<Vec<TokenWithSpan>> {
    let mut statements = split(text)?;
    if statements.len() > 1 {
        return Err(Failure::invalid(Invalid::Syntax, "a prepared statement must be a single statement"));
    }
    Ok(statements.pop().unwrap_or_default())
}

fn no_statement(name: &str) -> Failure {
    Failure::new("26000", Invalid::Request, format!("there is no prepared statement {name:?}"))
}

fn unknown_target() -> Failure {
    Failure::protocol("Describe and Close name a statement or a portal")
}
