//! From text to [`Statement`].
//!
//! sqlparser parses expressions, types and queries. What it does not know is parsed here, token by token: definitions of
//! tables in [`table`], the statements of materialized views, indexes and jobs in [`view`], ADMIN in [`admin`]. What its
//! grammar knows but the engine does not is refused by name, and [`foreign`] gives the edits for the text of other systems.

mod admin;
mod depth;
mod dialect;
mod foreign;
mod kept;
mod placement;
mod schema;
mod sink;
mod source;
mod table;
mod tokens;
mod unique;
mod user;
mod view;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, AssignmentTarget, FromTable, Ident, ObjectName, SelectItem, SetExpr, TableFactor, TableObject,
    TableWithJoins, Visitor,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use super::compat::refused::{self, refuse};
use super::names::{nearest, suggest};
use super::{Change, Insert, JobVerb, Source, Statement, Values, setting};
use crate::error::{Error, Invalid, Result};
use crate::sql::visit::visit;
use crate::types::SourceControl;
use depth::NESTING;
use dialect::OwnDialect;
pub(super) use kept::{expression, query as query_of_text, text_of_expression, text_of_query};
pub(super) use sink::column_list;
pub use user::redact;

/// How long a statement may be. What it is parsed to takes a hundred times the memory.
const TEXT_BYTES: usize = 4 << 20;

/// The one statement in `sql`.
pub fn parse(sql: &str) -> Result<Statement> {
    parse_tokens(tokenize(sql)?)
}

/// The tokens of `sql`, including whitespace.
pub(crate) fn tokenize(sql: &str) -> Result<Vec<TokenWithSpan>> {
    if sql.len() > TEXT_BYTES {
        let message = format!(
            "the statement has {} bytes, and the limit is {TEXT_BYTES}: INSERT rows in several statements, or ingest a file",
            sql.len()
        );
        return Err(Error::invalid(Invalid::Syntax, message));
    }
    Tokenizer::new(&GenericDialect {}, sql)
        .tokenize_with_location()
        .map_err(|err| Error::invalid(Invalid::Syntax, err.to_string()))
}

/// The one statement in `tokens`.
pub(crate) fn parse_tokens(tokens: Vec<TokenWithSpan>) -> Result<Statement> {
    let parameter = tokens.iter().find(|token| matches!(token.token, Token::Placeholder(_))).map(ToString::to_string);
    match parameter {
        Some(name) if user::statement(&tokens).is_none() => {
            let instead = if name.starts_with('?') {
                "write the value; there is no JSON operator ? either"
            } else {
                "write the value"
            };
            Err(foreign::edit(&tokens).unwrap_or_else(|| unsupported(format!("the parameter {name}"), instead)))
        }
        _ => parse_prepared(tokens),
    }
}

/// As [`parse_tokens`], for a statement that may have parameters. Such a statement can be described, but not run.
pub(crate) fn parse_prepared(mut tokens: Vec<TokenWithSpan>) -> Result<Statement> {
    // First, because the other checks quote the tokens that they refuse.
    if let Some(statement) = user::statement(&tokens) {
        return statement;
    }
    tokens::respell(&mut tokens);
    let checked = refuse_torn(&tokens).and_then(|()| depth::limit(&tokens));
    let mut parser = Parser::new(&OwnDialect).with_recursion_limit(NESTING).with_tokens_with_locations(tokens);
    checked
        .and_then(|()| whole_statement(&mut parser))
        .map_err(|err| foreign::edit(&parser.into_tokens()).unwrap_or(err))
}

fn whole_statement(parser: &mut Parser) -> Result<Statement> {
    let statement = match sink::statement(parser)? {
        Some(statement) => Statement::Sink(statement),
        None => statement(parser)?,
    };
    let _ = parser.consume_token(&Token::SemiColon);
    match parser.peek_token() {
        TokenWithSpan { token: Token::EOF, .. } => Ok(statement),
        found => Err(expected("the end of the statement (one statement per call)", &found)),
    }
}

/// What is written as one thing, and would be read as two: `1_000` as 1 with the name _000, `'a' 'b'` as a text with a name. And a number that
/// is greater than all DOUBLEs.
fn refuse_torn(tokens: &[TokenWithSpan]) -> Result<()> {
    let refused = |code, message| Err(Error::invalid(code, message));
    for (at, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let place = span.start;
        match (token, tokens.get(at + 1).map(|next| &next.token)) {
            (Token::Number(number, _), Some(Token::Word(word))) => {
                let message =
                    format!("{number}{word}{place} is neither a number nor a name; write digits alone, or a space");
                return refused(Invalid::Syntax, message);
            }
            (Token::Number(number, _), _) if number.parse().is_ok_and(f64::is_infinite) => {
                return refused(Invalid::OutOfRange, format!("{number}{place} is out of range for a DOUBLE"));
            }
            (Token::SingleQuotedString(text), Some(Token::Whitespace(_))) => {
                let next = tokens[at + 1..].iter().find(|next| !matches!(next.token, Token::Whitespace(_)));
                if let Some(TokenWithSpan { token: Token::SingleQuotedString(other), .. }) = next {
                    let message =
                        format!("the strings '{text}' and '{other}'{place} are adjacent; write || between them");
                    return refused(Invalid::Syntax, message);
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// The name that an identifier stands for: as written in quotes, otherwise in lower case.
pub(super) fn fold(ident: &Ident) -> String {
    if ident.quote_style.is_some() { ident.value.clone() } else { ident.value.to_ascii_lowercase() }
}

fn syntax(err: ParserError) -> Error {
    let message = match err {
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => message,
        ParserError::RecursionLimitExceeded => "nested too deeply; write it in several statements".to_string(),
    };
    Error::invalid(Invalid::Syntax, message)
}

fn expected(what: &str, found: &TokenWithSpan) -> Error {
    Error::invalid(Invalid::Syntax, format!("expected {what}, found: {found}{}", found.span.start))
}

pub(super) fn unsupported(construct: impl std::fmt::Display, instead: &str) -> Error {
    let instead = if instead.is_empty() { String::new() } else { format!("; {instead}") };
    Error::invalid(Invalid::Unsupported, format!("{construct} is not supported{instead}"))
}

fn statement(parser: &mut Parser) -> Result<Statement> {
    let first = parser.peek_token();
    let Token::Word(word) = &first.token else {
        return match first.token {
            Token::LParen => query(parser),
            _ => Err(expected("a statement", &first)),
        };
    };
    match word.keyword {
        Keyword::CREATE => {
            parser.next_token();
            create(parser)
        }
        Keyword::DROP => {
            parser.next_token();
            drop_object(parser)
        }
        Keyword::ALTER => {
            parser.next_token();
            if source::follows(parser) {
                return source::alter_source(parser);
            }
            if is_word(&parser.peek_token(), "JOB") {
                return view::alter_job(parser);
            }
            if parser.peek_keyword(Keyword::MATERIALIZED) {
                return placement::alter_view(parser);
            }
            if !parser.parse_keyword(Keyword::TABLE) {
                return Err(unsupported(keywords("ALTER", parser), "use ALTER TABLE or ALTER JOB"));
            }
            table::alter_table(parser)
        }
        Keyword::TRUNCATE => {
            parser.next_token();
            let _ = parser.parse_keyword(Keyword::TABLE);
            let name = parser.parse_object_name(false).map_err(syntax)?;
            if parser.consume_token(&Token::Comma) {
                return Err(unsupported("TRUNCATE of several tables", "truncate one table per statement"));
            }
            Ok(Statement::TruncateTable { name: written_table(&name)? })
        }
        Keyword::EXPLAIN => {
            parser.next_token();
            let option = parser.peek_token();
            if let Token::Word(word) = &option.token
                && matches!(word.keyword, Keyword::ANALYZE | Keyword::VERBOSE | Keyword::FORMAT)
            {
                let option = word.value.to_uppercase();
                return Err(unsupported(format!("EXPLAIN {option}"), "write EXPLAIN and the statement"));
            }
            match statement(parser)? {
                Statement::ReplaceView(view) => Ok(Statement::Explain(Box::new(Statement::CreateView(view)))),
                Statement::Insert(Insert { source: Source::Values(_), .. }) => {
                    Err(unsupported("EXPLAIN of INSERT .. VALUES", "it reads nothing"))
                }
                inner @ (Statement::Query(_)
                | Statement::Change(_)
                | Statement::Insert(_)
                | Statement::CreateView(_)) => Ok(Statement::Explain(Box::new(inner))),
                _ => Err(unsupported("EXPLAIN of a statement that reads no table", "")),
            }
        }
        Keyword::SHOW => {
            parser.next_token();
            if parser.parse_keyword(Keyword::TABLES) {
                return Ok(Statement::ShowTables);
            }
            let what = parser.next_token();
            if is_word(&what, "JOBS") {
                return Ok(Statement::ShowJobs);
            }
            if is_word(&what, "USERS") {
                return Ok(Statement::ShowUsers);
            }
            if is_word(&what, "CREATE") {
                return show_create(parser);
            }
            let what = what.token.to_string().to_uppercase();
            let instead = "use SHOW TABLES, SHOW JOBS, SHOW USERS, SHOW CREATE TABLE or DESCRIBE";
            Err(unsupported(format!("SHOW {what}"), instead))
        }
        Keyword::DESCRIBE | Keyword::DESC => {
            parser.next_token();
            let _ =
                parser.parse_keyword(Keyword::TABLE) || parser.parse_keywords(&[Keyword::MATERIALIZED, Keyword::VIEW]);
            Ok(Statement::Describe { name: described_table(parser)? })
        }
        Keyword::ADMIN => {
            parser.next_token();
            admin::admin(parser)
        }
        Keyword::FLUSH => {
            parser.next_token();
            view::flush(parser)
        }
        Keyword::SET => {
            parser.next_token();
            set(parser)
        }
        Keyword::SELECT | Keyword::WITH | Keyword::VALUES | Keyword::FROM => query(parser),
        Keyword::INSERT => match parser.parse_statement().map_err(syntax)? {
            ast::Statement::Insert(insert) => self::insert(insert),
            other => Err(unsupported(first_words(&other), "")),
        },
        Keyword::UPDATE => match parser.parse_statement().map_err(syntax)? {
            ast::Statement::Update(update) => self::update(update),
            other => Err(unsupported(first_words(&other), "")),
        },
        Keyword::DELETE => match parser.parse_statement().map_err(syntax)? {
            ast::Statement::Delete(delete) => self::delete(delete),
            other => Err(unsupported(first_words(&other), "")),
        },
        Keyword::REFRESH => {
            let instead = "remove the statement: a view is kept up to date. FLUSH waits for that, and REFILL MATERIALIZED VIEW computes it again";
            Err(unsupported("REFRESH", instead))
        }
        Keyword::COPY => {
            Err(unsupported("COPY in this place", "use `seedbed ingest` for Parquet files, and psql's \\copy for CSV"))
        }
        keyword => {
            const KNOWN: [&str; 19] = [
                "SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "CREATE", "ALTER", "DROP", "EXPLAIN", "SHOW",
                "VALUES", "ADMIN", "SET", "FLUSH", "REFILL", "PAUSE", "RESUME", "CANCEL", "WAIT",
            ];
            let written = word.value.to_uppercase();
            if word.quote_style.is_none() && KNOWN[14..].contains(&written.as_str()) {
                parser.next_token();
                return of_jobs(&written, parser);
            }
            if keyword == Keyword::NoKeyword || nearest(&written, KNOWN).is_some() {
                let message =
                    format!("expected a statement, found: {first}{}{}", first.span.start, { suggest(&written, KNOWN) });
                return Err(Error::invalid(Invalid::Syntax, message));
            }
            parser.next_token();
            Err(unsupported(keywords(&written, parser), &format!("there are {}", KNOWN.join(", "))))
        }
    }
}

/// What no keyword of sqlparser begins: `REFILL MATERIALIZED VIEW v`, `WAIT FOR ..`, `PAUSE | RESUME | CANCEL JOB n`.
fn of_jobs(verb: &str, parser: &mut Parser) -> Result<Statement> {
    if matches!(verb, "PAUSE" | "RESUME") && source::follows(parser) {
        let control = if verb == "PAUSE" { SourceControl::Pause } else { SourceControl::Resume };
        return Ok(Statement::ControlSource { name: source::name(parser)?, control });
    }
    let verb = match verb {
        "REFILL" => return placement::refill(parser),
        "WAIT" => return view::wait_for(parser),
        "PAUSE" => JobVerb::Pause,
        "RESUME" => JobVerb::Resume,
        _ => JobVerb::Cancel,
    };
    Ok(Statement::Job { id: view::job(parser)?, verb })
}

/// After SHOW CREATE.
fn show_create(parser: &mut Parser) -> Result<Statement> {
    let is_view = parser.parse_keywords(&[Keyword::MATERIALIZED, Keyword::VIEW]) || parser.parse_keyword(Keyword::VIEW);
    if !is_view && !parser.parse_keyword(Keyword::TABLE) && !source::follows(parser) && !sink::takes(parser, &["SINK"])
    {
        return Err(expected("TABLE, SOURCE, SINK or MATERIALIZED VIEW", &parser.peek_token()));
    }
    Ok(Statement::ShowCreate { name: described_table(parser)?, is_view })
}

fn described_table(parser: &mut Parser) -> Result<String> {
    let name = parser.parse_object_name(false).map_err(syntax)?;
    written_table(&name).map_err(|err| match err {
        Error::Invalid { code: Invalid::Unsupported, .. } => {
            unsupported(format!("describing {name}"), &format!("SELECT * FROM {name} LIMIT 0 lists its columns"))
        }
        err => err,
    })
}

/// Behind CREATE.
fn create(parser: &mut Parser) -> Result<Statement> {
    if parser.parse_keyword(Keyword::TABLE) {
        return table::create_table(parser, false);
    }
    if source::follows(parser) {
        return table::create_table(parser, true);
    }
    if parser.parse_keywords(&[Keyword::MATERIALIZED, Keyword::VIEW]) {
        return Ok(Statement::CreateView(Box::new(view::create_view(parser)?)));
    }
    if parser.parse_keywords(&[Keyword::OR, Keyword::REPLACE, Keyword::MATERIALIZED, Keyword::VIEW]) {
        return view::replace_view(parser);
    }
    let is_unique = parser.parse_keywords(&[Keyword::UNIQUE, Keyword::INDEX]);
    if is_unique || parser.parse_keyword(Keyword::INDEX) {
        return view::create_index(parser, is_unique);
    }
    let instead = match parser.peek_token().token {
        Token::Word(word) if word.keyword == Keyword::OR => "DROP the existing object, then CREATE it",
        _ => "use CREATE TABLE, CREATE MATERIALIZED VIEW or CREATE INDEX",
    };
    Err(unsupported(keywords("CREATE", parser), instead))
}

/// Behind DROP.
fn drop_object(parser: &mut Parser) -> Result<Statement> {
    if source::follows(parser) {
        return source::drop_source(parser);
    }
    if parser.parse_keywords(&[Keyword::MATERIALIZED, Keyword::VIEW]) {
        return view::drop_view(parser);
    }
    if parser.parse_keyword(Keyword::INDEX) {
        return view::drop_index(parser);
    }
    if !parser.parse_keyword(Keyword::TABLE) {
        let instead = "use DROP TABLE, DROP MATERIALIZED VIEW or DROP INDEX";
        return Err(unsupported(keywords("DROP", parser), instead));
    }
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = parser.parse_object_name(false).map_err(syntax)?;
    if parser.consume_token(&Token::Comma) {
        return Err(unsupported("DROP TABLE of several tables", "drop one table per statement"));
    }
    let cascade = parser.parse_keyword(Keyword::CASCADE);
    Ok(Statement::DropTable { name: written_table(&name)?, if_exists, cascade })
}

/// Takes these words, keywords or not.
fn words(parser: &mut Parser, expected_words: &[&str]) -> Result<()> {
    expected_words.iter().try_for_each(|expected_word| word(parser, expected_word))
}

/// Takes the word `expected_word`, keyword or not.
fn word(parser: &mut Parser, expected_word: &str) -> Result<()> {
    let token = parser.next_token();
    if is_word(&token, expected_word) { Ok(()) } else { Err(expected(expected_word, &token)) }
}

/// Whether `token` is `word`, keyword or not.
fn is_word(token: &TokenWithSpan, word: &str) -> bool {
    matches!(&token.token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

/// `first` and the keywords that follow it: `CREATE OR REPLACE`.
fn keywords(first: &str, parser: &mut Parser) -> String {
    let mut words = vec![first.to_string()];
    while let Token::Word(word) = parser.next_token().token
        && word.keyword != Keyword::NoKeyword
        && words.len() < 3
    {
        words.push(word.value.to_uppercase());
    }
    words.join(" ")
}

/// `MERGE INTO` of `MERGE INTO t ..`: what is refused, in its own words.
fn first_words(statement: &ast::Statement) -> String {
    let text = statement.to_string();
    text.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
}

/// The table that a statement writes to.
fn written_table(name: &ObjectName) -> Result<String> {
    let idents: Option<Vec<&Ident>> = name.0.iter().map(|part| part.as_ident()).collect();
    match idents.as_deref() {
        Some([table]) => Ok(fold(table)),
        Some([schema, table]) if schema::is_public(schema) => Ok(fold(table)),
        Some([schema, _]) if fold(schema) == "sys" => {
            Err(unsupported(format!("writing to {name}"), "tables of schema sys can only be read"))
        }
        _ => Err(schema::unknown(name)),
    }
}

fn column(name: &ObjectName) -> Result<String> {
    match name.0.as_slice() {
        [part] => part.as_ident().map(fold),
        _ => None,
    }
    .ok_or_else(|| Error::invalid(Invalid::UnknownColumn, format!("{name}: name the column without its table")))
}

fn query(parser: &mut Parser) -> Result<Statement> {
    checked_query(parser).map(Statement::Query)
}

fn checked_query(parser: &mut Parser) -> Result<Box<ast::Query>> {
    let mut query = parser.parse_query().map_err(syntax)?;
    schema::remove_public(&mut query)?;
    refuse(&query)?;
    Ok(query)
}

fn insert(insert: ast::Insert) -> Result<Statement> {
    let table = match &insert.table {
        TableObject::TableName(name) => written_table(name)?,
        other => return Err(unsupported(format!("INSERT INTO {other}"), "name a table")),
    };
    if insert.on.is_some() {
        return Err(unsupported("INSERT .. ON CONFLICT", "an INSERT replaces the row that has its key"));
    }
    if insert.returning.is_some() || insert.output.is_some() {
        return Err(unsupported("INSERT .. RETURNING", "SELECT the rows afterwards"));
    }
    if insert.replace_into || insert.overwrite || insert.or.is_some() || insert.ignore {
        return Err(unsupported(
            "INSERT with OVERWRITE, IGNORE, OR or REPLACE",
            "write INSERT INTO: it replaces the row that has its key",
        ));
    }
    if insert.table_alias.is_some() || insert.insert_alias.is_some() {
        return Err(unsupported("an alias of the table of an INSERT", ""));
    }
    if insert.partitioned.is_some() || !insert.after_columns.is_empty() {
        return Err(unsupported("INSERT .. PARTITION", "rows are routed to their regions automatically"));
    }
    if !insert.assignments.is_empty() {
        return Err(unsupported("INSERT .. SET", "write INSERT INTO t (columns) VALUES (..)"));
    }
    if insert.multi_table_insert_type.is_some() || insert.settings.is_some() || insert.format_clause.is_some() {
        return Err(unsupported("INSERT with ALL, FIRST, SETTINGS or FORMAT", ""));
    }
    let columns = insert.columns.iter().map(column).collect::<Result<Vec<_>>>()?;
    let columns = if columns.is_empty() { None } else { Some(columns) };
    let Some(mut source) = insert.source else {
        return Err(unsupported("INSERT .. DEFAULT VALUES", "write VALUES (DEFAULT, ..)"));
    };
    refused::query(&source)?;
    let bare = source.with.is_none()
        && source.order_by.is_none()
        && source.limit_clause.is_none()
        && source.fetch.is_none()
        && source.pipe_operators.is_empty();
    let source = match *source.body {
        SetExpr::Values(values) if bare => Source::Values(Values::new(values)?),
        _ => {
            schema::remove_public(&mut source)?;
            refuse(&source)?;
            name_repeated(&mut source.body);
            Source::Query(source)
        }
    };
    Ok(Statement::Insert(Insert { table, columns, source }))
}

/// `INSERT INTO t SELECT k, 0, 0`: columns go by their place, and DataFusion wants each to have a name of its own.
fn name_repeated(body: &mut SetExpr) {
    match body {
        SetExpr::Select(select) => {
            let mut names = BTreeSet::new();
            for (at, item) in select.projection.iter_mut().enumerate() {
                if let SelectItem::UnnamedExpr(expr) = item
                    && !names.insert(expr.to_string())
                {
                    let (expr, alias) = (expr.clone(), Ident::with_quote('"', format!("__{at}")));
                    *item = SelectItem::ExprWithAlias { expr, alias };
                }
            }
        }
        SetExpr::Query(query) => name_repeated(&mut query.body),
        SetExpr::SetOperation { left, right, .. } => {
            name_repeated(left);
            name_repeated(right);
        }
        _ => {}
    }
}

/// The table and alias of an UPDATE or DELETE.
fn target(table: &TableWithJoins, verb: &str) -> Result<(String, String)> {
    refused::factor(&table.relation)?;
    let TableFactor::Table { name, alias, args: None, .. } = &table.relation else {
        return Err(unsupported(format!("{verb} {}", table.relation), "name one table"));
    };
    if !table.joins.is_empty() {
        return Err(unsupported(format!("{verb} of a join"), "put the other table into a subquery of WHERE"));
    }
    let table = written_table(name)?;
    let alias = match alias {
        Some(alias) if !alias.columns.is_empty() => {
            return Err(unsupported("an alias with columns", "write AS and a name"));
        }
        Some(alias) => fold(&alias.name),
        None => table.clone(),
    };
    Ok((table, alias))
}

fn update(mut update: ast::Update) -> Result<Statement> {
    let (table, alias) = target(&update.table, "UPDATE")?;
    if update.from.is_some() {
        return Err(unsupported("UPDATE .. FROM", "put the other table into a subquery of SET or WHERE"));
    }
    if update.returning.is_some() || update.output.is_some() {
        return Err(unsupported("UPDATE .. RETURNING", "SELECT the rows afterwards"));
    }
    if update.or.is_some() || !update.order_by.is_empty() || update.limit.is_some() {
        return Err(unsupported("UPDATE with OR, ORDER BY or LIMIT", "name the rows in WHERE"));
    }
    schema::remove_public(&mut update.selection)?;
    schema::remove_public(&mut update.assignments)?;
    refuse(&update.selection)?;
    let mut set: Vec<(String, ast::Expr)> = Vec::with_capacity(update.assignments.len());
    let mut assigned = BTreeSet::new();
    for assignment in update.assignments {
        refuse(&assignment.value)?;
        if has_window(&assignment.value) {
            let instead = "SET can use only the row's own values; put the function into a subquery";
            return Err(unsupported("a window function in SET", instead));
        }
        let column = match &assignment.target {
            AssignmentTarget::ColumnName(name) => {
                let idents: Option<Vec<&Ident>> = name.0.iter().map(|part| part.as_ident()).collect();
                match idents.as_deref() {
                    Some([qualifier, part]) if fold(qualifier) == alias => fold(part),
                    _ => column(name)?,
                }
            }
            AssignmentTarget::Tuple(_) => {
                return Err(unsupported("SET (a, b) = (..)", "write SET a = .., b = .."));
            }
        };
        if !assigned.insert(column.clone()) {
            return Err(Error::invalid(Invalid::DuplicateColumn, format!("column {column:?} is SET twice")));
        }
        set.push((column, assignment.value));
    }
    Ok(Statement::Change(Box::new(Change { table, alias, selection: update.selection, set: Some(set) })))
}

fn delete(mut delete: ast::Delete) -> Result<Statement> {
    let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
    let [table] = from.as_slice() else {
        return Err(unsupported("DELETE from several tables", "delete from one table per statement"));
    };
    let (table, alias) = target(table, "DELETE FROM")?;
    if !delete.tables.is_empty() || delete.using.is_some() {
        return Err(unsupported("DELETE .. USING", "put the other table into a subquery of WHERE"));
    }
    if delete.returning.is_some() || delete.output.is_some() {
        return Err(unsupported("DELETE .. RETURNING", "SELECT the rows first"));
    }
    if !delete.order_by.is_empty() || delete.limit.is_some() {
        return Err(unsupported("DELETE with ORDER BY or LIMIT", "name the rows in WHERE"));
    }
    schema::remove_public(&mut delete.selection)?;
    refuse(&delete.selection)?;
    Ok(Statement::Change(Box::new(Change { table, alias, selection: delete.selection, set: None })))
}

/// Whether `expr` is over a window of the rows that it is evaluated for. (A subquery has rows of its own.)
fn has_window(expr: &ast::Expr) -> bool {
    struct Windows {
        queries: usize,
    }
    impl Visitor for Windows {
        type Break = ();

        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            self.queries += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            self.queries -= 1;
            ControlFlow::Continue(())
        }

        fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
            match expr {
                ast::Expr::Function(function) if function.over.is_some() && self.queries == 0 => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        }
    }
    visit(expr, &mut Windows { queries: 0 }).is_break()
}

/// `SET name {= | TO} {'text' | number | DEFAULT}`
fn set(parser: &mut Parser) -> Result<Statement> {
    let name = fold(&parser.parse_identifier().map_err(syntax)?);
    if !parser.consume_token(&Token::Eq) && !parser.parse_keyword(Keyword::TO) {
        return Err(expected("= and a value", &parser.peek_token()));
    }
    if parser.parse_keyword(Keyword::DEFAULT) {
        return setting::statement(&name, None);
    }
    let value = parser.next_token();
    match &value.token {
        Token::SingleQuotedString(text) | Token::Number(text, _) => setting::statement(&name, Some(text)),
        Token::Word(word) if name != setting::READ_STALENESS => setting::statement(&name, Some(&word.value)),
        _ => Err(expected("a string, a number or DEFAULT", &value)),
    }
}
