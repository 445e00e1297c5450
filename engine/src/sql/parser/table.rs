//! `CREATE TABLE` and `ALTER TABLE`, with `TIME INDEX`, `PARTITION ON COLUMNS` and options.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::ColumnOption;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::foreign::NO_SEQUENCES;
use super::schema::remove_public;
use super::{expected, fold, is_word, source, syntax, unique, unsupported, written_table};
use crate::error::{Error, Invalid, Result};
use crate::sql::Statement;
use crate::sql::alter::{AlterTable, Written};
use crate::sql::create::{ColumnDef, CreateTable, Partition};
use crate::sql::names::nearest;
use crate::sql::types::{column_type, is_plain};
use crate::types::ColumnType;
use crate::types::Place;

/// `[IF NOT EXISTS] name (element, ..) ..`, after CREATE TABLE or CREATE SOURCE.
pub(super) fn create_table(parser: &mut Parser, is_source: bool) -> Result<Statement> {
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = written_table(&parser.parse_object_name(false).map_err(syntax)?)?;
    if parser.parse_keyword(Keyword::AS) {
        return Err(unsupported("CREATE TABLE .. AS", "write CREATE TABLE, then INSERT INTO .. SELECT"));
    }
    let mut table = CreateTable { if_not_exists, source: is_source.then(Vec::new), ..CreateTable::named(&name) };
    parser.expect_token(&Token::LParen).map_err(syntax)?;
    loop {
        element(parser, &mut table)?;
        let next = parser.next_token();
        match next.token {
            Token::Comma => {}
            Token::RParen => break,
            _ => return Err(unknown_column_option(&next, &table)),
        }
    }
    Layout { partition: table.partition, options: table.options } = layout(parser)?;
    let next = parser.peek_token();
    if !matches!(next.token, Token::EOF | Token::SemiColon) {
        return Err(expected("PARTITION ON COLUMNS, WITH or the end of the statement", &next));
    }
    Ok(Statement::CreateTable(Box::new(table)))
}

/// What stands behind the columns of a table, and behind the name of a view.
pub(super) struct Layout {
    pub(super) partition: Option<Partition>,
    pub(super) options: Vec<(String, String)>,
}

/// `[PARTITION ON COLUMNS ..] [WITH (name = value, ..)]`, in any order.
pub(super) fn layout(parser: &mut Parser) -> Result<Layout> {
    let mut partition = None;
    let (mut options, mut named) = (Vec::new(), BTreeSet::new());
    loop {
        if parser.parse_keyword(Keyword::PARTITION) {
            if partition.is_some() {
                return Err(twice("PARTITION ON COLUMNS"));
            }
            partition = Some(self::partition(parser)?);
        } else if parser.parse_keyword(Keyword::WITH) {
            parser.expect_token(&Token::LParen).map_err(syntax)?;
            if parser.consume_token(&Token::RParen) {
                continue;
            }
            loop {
                let option = option(parser)?;
                if !named.insert(option.0.clone()) {
                    return Err(twice(&format!("option {}", option.0)));
                }
                options.push(option);
                if !parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            parser.expect_token(&Token::RParen).map_err(syntax)?;
        } else {
            break;
        }
    }
    Ok(Layout { partition, options })
}

/// A column, `PRIMARY KEY (..)`, `TIME INDEX (..)` or `UNIQUE (..)`.
fn element(parser: &mut Parser, table: &mut CreateTable) -> Result<()> {
    let constraint = constraint_name(parser)?;
    if unique::follows(parser) {
        parser.next_token();
        table.unique.push(unique::constraint(parser, constraint, None)?);
        return Ok(());
    }
    if parser.parse_keywords(&[Keyword::PRIMARY, Keyword::KEY]) {
        let names = names(parser)?;
        return primary_key(table, names);
    }
    if time_index_follows(parser) && parser.peek_nth_token(2).token == Token::LParen {
        parser.next_token();
        parser.next_token();
        return match names(parser)?.as_slice() {
            [name] => time_index(table, name.clone()),
            _ => Err(Error::invalid(Invalid::Schema, "TIME INDEX takes one column")),
        };
    }
    refuse_constraint(parser)?;
    let name = fold(&parser.parse_identifier().map_err(syntax)?);
    if parser.peek_keyword(Keyword::AS) {
        return Err(computed(&name));
    }
    let (column_type, is_plain) = declared_type(parser)?;
    let mut column = ColumnDef { name, column_type, is_plain, nullable: None, default: None };
    loop {
        let constraint = constraint_name(parser)?;
        if parser.parse_keyword(Keyword::UNIQUE) {
            table.unique.push(unique::constraint(parser, constraint, Some(&column.name))?);
            continue;
        }
        if parser.peek_keyword(Keyword::AS) {
            return Err(computed(&column.name));
        }
        if time_index_follows(parser) {
            parser.next_token();
            parser.next_token();
            time_index(table, column.name.clone())?;
            continue;
        }
        if parser.parse_keyword(Keyword::FROM) {
            let elsewhere = || {
                unsupported(
                    "FROM of a column outside of CREATE SOURCE",
                    "an added column comes from the field of its name",
                )
            };
            table.source.as_mut().ok_or_else(elsewhere)?.push((column.name.clone(), source::selector(parser)?));
            continue;
        }
        match parser.parse_optional_column_option().map_err(syntax)? {
            None => break,
            Some(ColumnOption::NotNull) => nullable(&mut column, false)?,
            Some(ColumnOption::Null) => nullable(&mut column, true)?,
            Some(ColumnOption::PrimaryKey(_)) => primary_key(table, vec![column.name.clone()])?,
            Some(ColumnOption::Default(mut expr)) => {
                remove_public(&mut expr)?;
                if column.default.replace(expr).is_some() {
                    return Err(twice(&format!("DEFAULT of column {:?}", column.name)));
                }
            }
            Some(ColumnOption::Generated { generation_expr: Some(_), .. }) => return Err(computed(&column.name)),
            Some(other) => {
                let instead = match other {
                    ColumnOption::Generated { .. } | ColumnOption::Identity(_) => NO_SEQUENCES,
                    _ => "remove it; columns have NOT NULL, NULL, DEFAULT, PRIMARY KEY, TIME INDEX, UNIQUE",
                };
                return Err(unsupported(format!("{other} of column {:?}", column.name), instead));
            }
        }
    }
    table.columns.push(column);
    Ok(())
}

/// `[CONSTRAINT name]`. Only that of a UNIQUE is kept.
fn constraint_name(parser: &mut Parser) -> Result<Option<String>> {
    if parser.parse_keyword(Keyword::CONSTRAINT) && !parser.peek_keyword(Keyword::PRIMARY) {
        return Ok(Some(fold(&parser.parse_identifier().map_err(syntax)?)));
    }
    Ok(None)
}

/// Refuses a constraint or an index among the columns. A column may have such a name, and then a type follows.
fn refuse_constraint(parser: &Parser) -> Result<()> {
    let [first, second] = parser.peek_tokens_with_location();
    let is_any = |token, words: &[&str]| words.iter().any(|word| is_word(token, word));
    let is_constraint = match second.token {
        Token::LParen => is_any(&first, &["CHECK", "EXCLUDE", "INDEX", "KEY"]),
        _ => is_any(&first, &["FOREIGN", "EXCLUDE"]) && is_any(&second, &["KEY", "USING"]),
    };
    if is_constraint {
        let instead = "remove it, because the only constraints are PRIMARY KEY, TIME INDEX, UNIQUE and NOT NULL";
        return Err(unsupported(first.to_string().to_uppercase().replace("FOREIGN", "FOREIGN KEY"), instead));
    }
    Ok(())
}

fn computed(column: &str) -> Error {
    let instead =
        "remove the column and write its expression in the queries, or make it a plain column that each INSERT fills";
    unsupported(format!("the computed column {column:?}"), instead)
}

fn nullable(column: &mut ColumnDef, nullable: bool) -> Result<()> {
    match column.nullable.replace(nullable) {
        Some(before) if before != nullable => {
            let message = format!("column {:?} is both NULL and NOT NULL", column.name);
            Err(Error::invalid(Invalid::Schema, message))
        }
        _ => Ok(()),
    }
}

fn primary_key(table: &mut CreateTable, names: Vec<String>) -> Result<()> {
    if !table.primary_key.is_empty() {
        return Err(twice("PRIMARY KEY"));
    }
    table.primary_key = names;
    Ok(())
}

fn time_index(table: &mut CreateTable, name: String) -> Result<()> {
    match table.time_index.replace(name) {
        Some(_) => Err(twice("TIME INDEX")),
        None => Ok(()),
    }
}

fn time_index_follows(parser: &Parser) -> bool {
    let word = |token: Token, keyword: Keyword| matches!(token, Token::Word(word) if word.keyword == keyword);
    word(parser.peek_token().token, Keyword::TIME) && word(parser.peek_nth_token(1).token, Keyword::INDEX)
}

fn unknown_column_option(found: &TokenWithSpan, table: &CreateTable) -> Error {
    const KNOWN: [&str; 6] = ["NOT NULL", "NULL", "DEFAULT", "PRIMARY KEY", "TIME INDEX", "UNIQUE"];
    match (&found.token, table.columns.last()) {
        (Token::Word(word), Some(column)) => {
            let written = word.value.to_uppercase();
            let nearest = nearest(&written, ["NOT", "NULL", "DEFAULT", "PRIMARY", "TIME", "UNIQUE"])
                .and_then(|near| KNOWN.iter().find(|known| known.starts_with(near)));
            let hint = match nearest {
                Some(known) => format!("; did you mean {known}?"),
                None => format!("; remove it; there are: {}", KNOWN.join(", ")),
            };
            let message = format!("column {:?} has an unknown option {written}{}{hint}", column.name, found.span.start);
            Error::invalid(Invalid::UnknownOption, message)
        }
        _ => expected("a comma or )", found),
    }
}

/// `ON COLUMNS (a, b) (expr, expr, ..)`, behind PARTITION.
fn partition(parser: &mut Parser) -> Result<Partition> {
    if !parser.parse_keywords(&[Keyword::ON, Keyword::COLUMNS]) {
        let found = parser.peek_token();
        return Err(expected("ON COLUMNS after PARTITION", &found));
    }
    let columns = names(parser)?;
    parser.expect_token(&Token::LParen).map_err(syntax)?;
    let expressions = if parser.peek_token().token == Token::RParen {
        Vec::new()
    } else {
        parser.parse_comma_separated(Parser::parse_expr).map_err(syntax)?
    };
    parser.expect_token(&Token::RParen).map_err(syntax)?;
    Ok(Partition { columns, expressions })
}

/// `(a, b)`
pub(super) fn names(parser: &mut Parser) -> Result<Vec<String>> {
    parser.expect_token(&Token::LParen).map_err(syntax)?;
    let names = parser.parse_comma_separated(Parser::parse_identifier).map_err(syntax)?;
    parser.expect_token(&Token::RParen).map_err(syntax)?;
    Ok(names.iter().map(fold).collect())
}

fn twice(what: &str) -> Error {
    Error::invalid(Invalid::Schema, format!("{what} is given twice"))
}

/// `name change, ..`, behind ALTER TABLE.
pub(super) fn alter_table(parser: &mut Parser) -> Result<Statement> {
    if parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]) {
        return Err(unsupported("ALTER TABLE IF EXISTS", "remove IF EXISTS"));
    }
    let name = only_table(parser, &["ADD", "DROP", "RENAME", "ALTER", "MODIFY", "SET", "UNSET"])?;
    let changes = alterations(parser)?;
    if let Some(split) = super::placement::set_regions(&name, &changes)? {
        return Ok(split);
    }
    Ok(super::placement::set_replicas(&name, false, &changes)?
        .unwrap_or(Statement::AlterTable(AlterTable { name, changes })))
}

/// `[ONLY] name`. No table inherits, so ONLY changes nothing. Before one of `next`, it is the table's name.
pub(super) fn only_table(parser: &mut Parser, next: &[&str]) -> Result<String> {
    let second = parser.peek_nth_token(1);
    if matches!(second.token, Token::Word(_)) && !next.iter().any(|word| is_word(&second, word)) {
        let _ = parser.parse_keyword(Keyword::ONLY);
    }
    written_table(&parser.parse_object_name(false).map_err(syntax)?)
}

pub(super) fn alterations(parser: &mut Parser) -> Result<Vec<Written>> {
    let mut changes = Vec::new();
    loop {
        match parser.parse_one_of_keywords(&[Keyword::SET, Keyword::UNSET]) {
            Some(verb) => set_options(parser, verb == Keyword::SET, &mut changes)?,
            None if parser.parse_keyword(Keyword::ADD) => addition(parser, &mut changes)?,
            None => changes.push(alteration(parser)?),
        }
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    Ok(changes)
}

/// `(name = value, ..)` behind SET, `(name, ..)` behind UNSET.
fn set_options(parser: &mut Parser, to_set: bool, changes: &mut Vec<Written>) -> Result<()> {
    parser.expect_token(&Token::LParen).map_err(syntax)?;
    loop {
        let name = option_name(parser)?;
        let value = if to_set { Some(option_value(parser, &name)?) } else { None };
        changes.push(Written::SetOption { option: name, value });
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    parser.expect_token(&Token::RParen).map_err(syntax).map(drop)
}

const ALTERATIONS: &str = "ADD, DROP, RENAME, ALTER, MODIFY, SET or UNSET";

/// A column or a UNIQUE constraint, behind ADD.
fn addition(parser: &mut Parser, changes: &mut Vec<Written>) -> Result<()> {
    let _ = parser.parse_keyword(Keyword::COLUMN);
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let mut holder = CreateTable::named("");
    element(parser, &mut holder)?;
    if !holder.primary_key.is_empty() || holder.time_index.is_some() {
        let instead = "the row key never changes, so move it into CREATE TABLE";
        return Err(unsupported("ADD of a PRIMARY KEY or TIME INDEX", instead));
    }

    let if_column_is_new = !holder.columns.is_empty();
    if let Some(column) = holder.columns.pop() {
        let place = match (parser.parse_keyword(Keyword::FIRST), parser.parse_keyword(Keyword::AFTER)) {
            (true, _) => Place::First,
            (_, true) => Place::After(fold(&parser.parse_identifier().map_err(syntax)?)),
            _ => Place::Last,
        };
        changes.push(Written::Add { column, if_not_exists, place });
    } else if if_not_exists {
        return Err(unsupported("IF NOT EXISTS of a constraint", "write CREATE UNIQUE INDEX IF NOT EXISTS"));
    }
    changes.extend(holder.unique.into_iter().map(|unique| Written::AddUnique { unique, if_column_is_new }));
    Ok(())
}

fn alteration(parser: &mut Parser) -> Result<Written> {
    if parser.parse_keywords(&[Keyword::DROP, Keyword::CONSTRAINT]) {
        let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
        let name = fold(&parser.parse_identifier().map_err(syntax)?);
        // Nothing can depend on a constraint.
        let _ = parser.parse_one_of_keywords(&[Keyword::CASCADE, Keyword::RESTRICT]);
        return Ok(Written::DropConstraint { name, if_exists });
    }
    let verb = parser.next_token();
    let Token::Word(word) = &verb.token else { return Err(expected(ALTERATIONS, &verb)) };
    let _ = matches!(word.keyword, Keyword::DROP | Keyword::RENAME | Keyword::ALTER | Keyword::MODIFY)
        && parser.parse_keyword(Keyword::COLUMN);
    let column = |parser: &mut Parser| parser.parse_identifier().map(|name| fold(&name)).map_err(syntax);
    Ok(match word.keyword {
        Keyword::DROP => {
            let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
            Written::Drop { column: column(parser)?, if_exists }
        }
        Keyword::RENAME if parser.peek_keyword(Keyword::TO) => {
            return Err(unsupported(
                "ALTER TABLE .. RENAME TO",
                "a table keeps its name; columns are renamed: RENAME COLUMN a TO b",
            ));
        }
        Keyword::RENAME => {
            let from = column(parser)?;
            parser.expect_keyword(Keyword::TO).map_err(syntax)?;
            Written::Rename { column: from, to: column(parser)? }
        }
        Keyword::MODIFY => {
            let column = column(parser)?;
            declared_type(parser).map(|(to, is_plain)| Written::SetType { column, to, is_plain })?
        }
        Keyword::ALTER => {
            let column = column(parser)?;
            if parser.parse_keywords(&[Keyword::SET, Keyword::DEFAULT]) {
                let mut default = parser.parse_expr().map_err(syntax)?;
                remove_public(&mut default)?;
                Written::SetDefault { column, default: Some(default) }
            } else if parser.parse_keywords(&[Keyword::DROP, Keyword::DEFAULT]) {
                Written::SetDefault { column, default: None }
            } else if parser.parse_keyword(Keyword::TYPE)
                || parser.parse_keywords(&[Keyword::SET, Keyword::DATA, Keyword::TYPE])
            {
                declared_type(parser).map(|(to, is_plain)| Written::SetType { column, to, is_plain })?
            } else {
                return Err(expected("SET DEFAULT, DROP DEFAULT or TYPE", &parser.peek_token()));
            }
        }
        _ => return Err(expected(ALTERATIONS, &verb)),
    })
}

/// `name = value`
fn option(parser: &mut Parser) -> Result<(String, String)> {
    let name = option_name(parser)?;
    let value = option_value(parser, &name)?;
    Ok((name, value))
}

pub(super) fn option_name(parser: &mut Parser) -> Result<String> {
    let token = parser.next_token();
    let mut name = option_word(&token).ok_or_else(|| expected("the name of an option", &token))?;
    while parser.consume_token(&Token::Period) {
        name += &format!(".{}", parser.next_token());
    }
    if name.contains('.') || name == "security_barrier" {
        return Err(Error::invalid(
            Invalid::UnknownOption,
            format!("option {name} belongs to another system; remove it"),
        ));
    }
    Ok(name)
}

/// `= value`
pub(super) fn option_value(parser: &mut Parser, name: &str) -> Result<String> {
    parser.expect_token(&Token::Eq).map_err(syntax)?;
    let token = parser.next_token();
    Ok(match &token.token {
        // These name things outside of SQL, where case matters.
        Token::SingleQuotedString(text) if matches!(name, "broker" | "topic") => text.clone(),
        Token::Word(word) if matches!(name, "broker" | "topic") => word.value.clone(),
        // A list of columns, which may be quoted.
        Token::SingleQuotedString(text) if name == "key" => text.clone(),
        Token::Word(word) if name == "key" => crate::sql::quote_name(&fold(&word.clone().into_ident(token.span))),
        Token::Number(number, _) => number.clone(),
        Token::Minus => {
            let number = parser.next_token();
            match &number.token {
                Token::Number(digits, _) => format!("-{digits}"),
                _ => return Err(expected("a number", &number)),
            }
        }
        _ => option_word(&token).ok_or_else(|| expected(&format!("the value of option {name}"), &token))?,
    })
}

fn option_word(token: &TokenWithSpan) -> Option<String> {
    match &token.token {
        Token::Word(word) => Some(word.value.to_lowercase()),
        Token::SingleQuotedString(text) => Some(text.to_lowercase()),
        _ => None,
    }
}

/// A column's type, and whether it lacks a precision.
fn declared_type(parser: &mut Parser) -> Result<(ColumnType, bool)> {
    let written = parser.parse_data_type().map_err(syntax)?;
    Ok((column_type(&written)?, is_plain(&written)))
}
