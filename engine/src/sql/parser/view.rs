//! The statements of materialized views, indexes and the jobs that fill them.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{Query, SelectItem, SetExpr, TableFactor};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::table::{Layout, layout, names, only_table, option_name, option_value};
use super::{
    checked_query, expected, fold, is_word, kept, name_repeated, source, syntax, unsupported, word, words,
    written_table,
};
use crate::catalog::PlanVersion;
use crate::error::{Error, Invalid, Result};
use crate::sql::names::suggest;
use crate::sql::postgres::spelling::output_name;
use crate::sql::setting::duration;
use crate::sql::view::CreateView;
use crate::sql::{JobVerb, Statement, WaitFor, quote_name};

/// Behind CREATE MATERIALIZED VIEW: `[IF NOT EXISTS] name [(column, ..)] [PARTITION ON COLUMNS ..] [WITH (..)] AS query`.
pub(super) fn create_view(parser: &mut Parser) -> Result<CreateView> {
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = written_table(&parser.parse_object_name(false).map_err(syntax)?)?;
    let columns = (parser.peek_token().token == Token::LParen).then(|| names(parser)).transpose()?;
    let Layout { partition, options } = layout(parser)?;
    if !parser.parse_keyword(Keyword::AS) {
        return Err(expected("PARTITION ON COLUMNS, WITH or AS and a query", &parser.peek_token()));
    }
    let mut query = checked_query(parser)?;
    if let Some(columns) = columns {
        query = with_columns(query, &name, columns)?;
    }
    Ok(CreateView { name, if_not_exists, partition, options, query, versions: &[PlanVersion::CURRENT] })
}

/// `SELECT * FROM (query) AS view (columns)`. The query keeps its own names, which its clauses may use.
fn with_columns(mut query: Box<Query>, view: &str, mut columns: Vec<String>) -> Result<Box<Query>> {
    // The list may leave out the last columns.
    let mut first = query.body.as_ref();
    let items = loop {
        match first {
            SetExpr::Select(select) => break &select.projection[..],
            SetExpr::Query(inner) => first = &inner.body,
            SetExpr::SetOperation { left, .. } => first = left,
            _ => break &[],
        }
    };
    if !items.iter().any(|item| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))) {
        columns.extend(items.iter().skip(columns.len()).map_while(output_name).map(fold));
    }
    name_repeated(&mut query.body);

    let columns = Vec::from_iter(columns.iter().map(|column| quote_name(column))).join(", ");
    let mut named = kept::query(&format!("SELECT * FROM (SELECT 1) AS {} ({columns})", quote_name(view)))?;
    let SetExpr::Select(select) = named.body.as_mut() else { unreachable!("the text is a SELECT") };
    let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation else {
        unreachable!("it reads a subquery")
    };
    *subquery = query;
    Ok(named)
}

/// After CREATE OR REPLACE MATERIALIZED VIEW.
pub(super) fn replace_view(parser: &mut Parser) -> Result<Statement> {
    let view = create_view(parser)?;
    if view.if_not_exists {
        return Err(unsupported("OR REPLACE together with IF NOT EXISTS", "write one of them"));
    }
    Ok(Statement::ReplaceView(Box::new(view)))
}

impl CreateView {
    /// The query as SQL text that parses to the same query.
    pub(crate) fn query_text(&self) -> Result<String> {
        kept::text_of_query(&self.query)
    }
}

/// Behind DROP MATERIALIZED VIEW: `[IF EXISTS] name [CASCADE]`.
pub(super) fn drop_view(parser: &mut Parser) -> Result<Statement> {
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = written_table(&parser.parse_object_name(false).map_err(syntax)?)?;
    if parser.consume_token(&Token::Comma) {
        return Err(unsupported("DROP MATERIALIZED VIEW of several views", "drop one view per statement"));
    }
    Ok(Statement::DropView { name, if_exists, cascade: parser.parse_keyword(Keyword::CASCADE) })
}

/// `MATERIALIZED VIEW name`
pub(super) fn view_name(parser: &mut Parser) -> Result<String> {
    words(parser, &["MATERIALIZED", "VIEW"])?;
    written_table(&parser.parse_object_name(false).map_err(syntax)?)
}

/// Behind CREATE [UNIQUE] INDEX: `[IF NOT EXISTS] name ON table [USING btree] (a, b)`.
pub(super) fn create_index(parser: &mut Parser, is_unique: bool) -> Result<Statement> {
    refuse_concurrently(parser, "CREATE")?;
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let (name, table) = index(parser)?;
    if parser.parse_keyword(Keyword::USING) {
        let method = fold(&parser.parse_identifier().map_err(syntax)?);
        if method != "btree" {
            let instead = "every index is ordered; write USING btree for = and ranges, or remove the statement";
            return Err(unsupported(format!("CREATE INDEX .. USING {method}"), instead));
        }
    }
    parser.expect_token(&Token::LParen).map_err(syntax)?;
    let (mut columns, mut named) = (Vec::new(), BTreeSet::new());
    loop {
        let column = index_column(parser)?;
        if !named.insert(column.clone()) {
            let message = format!("column {column:?} is named twice in index {name}");
            return Err(Error::invalid(Invalid::DuplicateColumn, message));
        }
        columns.push(column);
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    parser.expect_token(&Token::RParen).map_err(syntax)?;
    super::unique::nulls(parser)?;
    if is_unique && parser.peek_keyword(Keyword::WHERE) {
        let instead = "index a column that is NULL in the other rows, because a NULL equals nothing";
        return Err(unsupported("CREATE UNIQUE INDEX .. WHERE", instead));
    }
    if let Token::Word(word) = parser.peek_token().token {
        let message = format!("CREATE INDEX .. {}", word.value.to_uppercase());
        return Err(unsupported(
            message,
            "remove that clause: an index covers all rows and takes only a list of columns",
        ));
    }
    Ok(Statement::CreateIndex { name, table, columns, is_unique, if_not_exists })
}

/// A bare column: whatever else may stand in the parentheses of an index is refused in its own words.
fn index_column(parser: &mut Parser) -> Result<String> {
    const INSTEAD: &str = "remove the statement, or store the expression in a column and index that";
    let Token::Word(_) = parser.peek_token().token else {
        let found = parser.peek_token();
        return Err(match found.token {
            Token::LParen | Token::Number(..) | Token::SingleQuotedString(_) | Token::Minus => {
                unsupported("an index over an expression", INSTEAD)
            }
            _ => expected("the name of a column", &found),
        });
    };
    let column = fold(&parser.parse_identifier().map_err(syntax)?);
    let next = parser.peek_token();
    match &next.token {
        Token::Comma | Token::RParen => Ok(column),
        Token::Word(word) if matches!(word.keyword, Keyword::ASC | Keyword::DESC | Keyword::NULLS) => {
            let message = format!("{} of an index column", word.value.to_uppercase());
            Err(unsupported(message, "write the columns only"))
        }
        Token::Word(word) if word.keyword == Keyword::COLLATE || word.value.ends_with("_ops") => {
            Err(unsupported(format!("{word} of an index column"), "write the columns only"))
        }
        Token::EOF | Token::SemiColon => Err(expected("a comma or )", &next)),
        _ => Err(unsupported("an index over an expression", INSTEAD)),
    }
}

/// Behind DROP INDEX: `[IF EXISTS] name ON table`.
pub(super) fn drop_index(parser: &mut Parser) -> Result<Statement> {
    refuse_concurrently(parser, "DROP")?;
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let (name, table) = index(parser)?;
    Ok(Statement::DropIndex { name, table, if_exists })
}

/// An index may be called `concurrently`.
fn refuse_concurrently(parser: &Parser, verb: &str) -> Result<()> {
    if is_word(&parser.peek_token(), "CONCURRENTLY") && !is_word(&parser.peek_nth_token(1), "ON") {
        return Err(unsupported(
            format!("{verb} INDEX CONCURRENTLY"),
            "leave CONCURRENTLY out: writes continue in any case",
        ));
    }
    Ok(())
}

/// `name ON table`
pub(super) fn index(parser: &mut Parser) -> Result<(String, String)> {
    let found = parser.peek_token();
    if matches!(&found.token, Token::Word(word) if word.keyword == Keyword::ON && word.quote_style.is_none()) {
        return Err(expected("a name for the index before ON", &found));
    }
    if matches!(parser.peek_tokens(), [Token::Word(schema), Token::Period] if schema.value.eq_ignore_ascii_case("public"))
    {
        parser.advance_token();
        parser.advance_token();
    }
    let name = parser.parse_identifier().map_err(syntax)?;
    if !parser.parse_keyword(Keyword::ON) {
        return Err(expected(&format!("the table of the index, as in INDEX {name} ON table"), &parser.peek_token()));
    }
    Ok((fold(&name), only_table(parser, &["USING", "TIMEOUT"])?))
}

/// `JOB n`
pub(super) fn job(parser: &mut Parser) -> Result<u64> {
    word(parser, "JOB")?;
    let found = parser.peek_token();
    parser.parse_literal_uint().map_err(|_| expected("the number of a job, see SHOW JOBS", &found))
}

/// Behind ALTER: `JOB n SET rate_limit = m` or `JOB n UNSET rate_limit`.
pub(super) fn alter_job(parser: &mut Parser) -> Result<Statement> {
    let id = job(parser)?;
    let verb = parser.parse_one_of_keywords(&[Keyword::SET, Keyword::UNSET]);
    let Some(verb) = verb else { return Err(expected("SET or UNSET", &parser.peek_token())) };
    let name = option_name(parser)?;
    if name != "rate_limit" {
        let message = format!("a job has no option {name:?}{}", suggest(&name, ["rate_limit"]));
        return Err(Error::invalid(Invalid::UnknownOption, message));
    }
    let limit = match verb {
        Keyword::SET => {
            let value = option_value(parser, &name)?;
            let limit = value.parse().ok().filter(|limit: &u64| *limit >= 1);
            Some(limit.ok_or_else(|| {
                let message = format!(
                    "job option rate_limit = {value}: must be rows per second, at least 1; UNSET rate_limit removes the limit"
                );
                Error::invalid(Invalid::Option, message)
            })?)
        }
        _ => None,
    };
    Ok(Statement::Job { id, verb: JobVerb::RateLimit(limit) })
}

/// Behind WAIT: `FOR MATERIALIZED VIEW v [TIMEOUT '30s']` or `FOR INDEX i ON t [TIMEOUT '30s']`.
pub(super) fn wait_for(parser: &mut Parser) -> Result<Statement> {
    word(parser, "FOR")?;
    let what = if parser.parse_keyword(Keyword::INDEX) {
        let (name, table) = index(parser)?;
        WaitFor::Index { name, table }
    } else if parser.peek_keyword(Keyword::MATERIALIZED) {
        WaitFor::View(view_name(parser)?)
    } else if parser.parse_keyword(Keyword::TABLE) {
        WaitFor::Table(written_table(&parser.parse_object_name(false).map_err(syntax)?)?)
    } else if source::follows(parser) {
        WaitFor::Source(source::name(parser)?)
    } else if parser.parse_keyword(Keyword::CLUSTER) {
        WaitFor::Cluster
    } else {
        return Err(expected("MATERIALIZED VIEW, INDEX, TABLE, SOURCE, SINK or CLUSTER", &parser.peek_token()));
    };
    Ok(Statement::WaitFor { what, timeout: timeout(parser)? })
}

/// After FLUSH: `[MATERIALIZED VIEW v] [TIMEOUT '30s']`.
pub(super) fn flush(parser: &mut Parser) -> Result<Statement> {
    if parser.peek_keyword(Keyword::TABLE) || parser.peek_keyword(Keyword::TABLES) {
        let instead = "FLUSH waits for materialized views, and ADMIN FLUSH TABLE writes memtables to files";
        return Err(unsupported("FLUSH TABLE", instead));
    }
    let view = parser.peek_keyword(Keyword::MATERIALIZED).then(|| view_name(parser)).transpose()?;
    let next = parser.peek_token();
    if view.is_none() && matches!(next.token, Token::Word(_)) && !is_word(&next, "TIMEOUT") {
        return Err(expected("MATERIALIZED VIEW, TIMEOUT or the end of the statement", &next));
    }
    Ok(Statement::Flush { view, timeout: timeout(parser)? })
}

/// `[TIMEOUT '30s']`
pub(super) fn timeout(parser: &mut Parser) -> Result<Option<std::time::Duration>> {
    Ok(match parser.peek_token().token {
        Token::Word(_) => {
            word(parser, "TIMEOUT")?;
            let found = parser.next_token();
            match &found.token {
                Token::SingleQuotedString(text) => Some(duration(text)?),
                _ => return Err(expected("a time like '30s'", &found)),
            }
        }
        _ => None,
    })
}

/// Behind ADMIN CHECK: `MATERIALIZED VIEW v` or `INDEX i ON t`.
pub(super) fn check(parser: &mut Parser) -> Result<Statement> {
    if parser.parse_keyword(Keyword::INDEX) {
        let (name, table) = index(parser)?;
        return Ok(Statement::CheckIndex { name, table });
    }
    if !parser.peek_keyword(Keyword::MATERIALIZED) {
        return Err(expected("MATERIALIZED VIEW or INDEX", &parser.peek_token()));
    }
    Ok(Statement::CheckView { name: view_name(parser)? })
}

#[cfg(test)]
mod tests {
    //! Golden scripts: what each line is parsed to.

    use std::error::Error as StdError;

    use goldenscript::{Command, Context, Runner};

    use crate::sql::{CreateView, Statement, parse};

    #[test]
    fn scripts() {
        crate::testscripts::run_all::<Script>("statements");
    }

    #[derive(Default)]
    struct Script;

    impl Runner for Script {
        type Command = Command;

        fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn StdError>> {
            Ok(match parse(&command.name) {
                Err(err) => format!("Error: {err}\n"),
                Ok(Statement::CreateView(view)) => {
                    let CreateView { name, if_not_exists, partition, options, query, .. } = *view;
                    let partition = partition.map_or_else(
                        || "by hash".to_string(),
                        |partition| {
                            let expressions: Vec<String> =
                                partition.expressions.iter().map(|expr| expr.to_string()).collect();
                            format!("on {:?} {expressions:?}", partition.columns)
                        },
                    );
                    format!(
                        "CreateView {name:?}, if_not_exists: {if_not_exists}, {partition}, {options:?}\n    {query}\n"
                    )
                }
                Ok(Statement::Query(query)) => format!("{query}\n"),
                Ok(statement) => format!("{statement:?}\n"),
            })
        }
    }
}
