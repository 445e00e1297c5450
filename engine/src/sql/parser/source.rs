//! The statements of sources, and the FROM clause of their columns. `CREATE SOURCE` is otherwise a `CREATE TABLE`.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::table::{option_name, option_value};
use super::{expected, is_word, syntax, unsupported, word, written_table};
use crate::error::{Error, Invalid, Result};
use crate::sql::Statement;
use crate::sql::source::control;
use crate::types::{JsonPath, Selector};

/// Takes the word SOURCE if it comes next.
pub(super) fn follows(parser: &mut Parser) -> bool {
    let is_source = is_word(&parser.peek_token(), "SOURCE");
    if is_source {
        parser.next_token();
    }
    is_source
}

/// After a column's FROM: `[VALUE] 'path'`, `FIELD 'name'`, `KEY ['path']`, `HEADER 'name'`, `TIMESTAMP`, `PARTITION` or `OFFSET`.
pub(super) fn selector(parser: &mut Parser) -> Result<Selector> {
    if let Some(path) = path(parser)? {
        return Ok(Selector::Value(path));
    }
    let token = parser.next_token();
    let part = if let Token::Word(word) = &token.token { word.value.to_uppercase() } else { String::new() };
    Ok(match part.as_str() {
        "VALUE" => Selector::Value(path(parser)?.unwrap_or(JsonPath(Vec::new()))),
        "FIELD" => Selector::Named(text(parser).ok_or_else(|| expected("the field's name", &parser.peek_token()))?),
        "KEY" => path(parser)?.map_or(Selector::Key, Selector::KeyField),
        "HEADER" => Selector::Header(text(parser).ok_or_else(|| expected("the header's name", &parser.peek_token()))?),
        "TIMESTAMP" => Selector::Timestamp,
        "PARTITION" => Selector::Partition,
        "OFFSET" => Selector::Offset,
        _ => {
            return Err(expected(
                "a JSON path like '$.a.b', KEY, HEADER 'name', TIMESTAMP, PARTITION or OFFSET",
                &token,
            ));
        }
    })
}

/// After DROP SOURCE: `[IF EXISTS] name [CASCADE]`.
pub(super) fn drop_source(parser: &mut Parser) -> Result<Statement> {
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    Ok(Statement::DropSource { name: name(parser)?, if_exists, cascade: parser.parse_keyword(Keyword::CASCADE) })
}

/// After ALTER SOURCE: `name SET (option = ..)`. The parentheses are optional.
pub(super) fn alter_source(parser: &mut Parser) -> Result<Statement> {
    const INSTEAD: &str =
        "it can SET on_error, decimals or start = 'earliest'; use ALTER TABLE for columns and table options";
    let name = name(parser)?;
    word(parser, "SET").map_err(|_| unsupported("this ALTER SOURCE", INSTEAD))?;
    let is_parenthesized = parser.consume_token(&Token::LParen);
    let option = option_name(parser)?;
    let control = control(&option, &option_value(parser, &option)?)?;
    let control = control.ok_or_else(|| unsupported(format!("this ALTER SOURCE of option {option}"), INSTEAD))?;
    if is_parenthesized {
        parser.expect_token(&Token::RParen).map_err(syntax)?;
    }
    Ok(Statement::ControlSource { name, control })
}

pub(super) fn name(parser: &mut Parser) -> Result<String> {
    written_table(&parser.parse_object_name(false).map_err(syntax)?)
}

fn path(parser: &mut Parser) -> Result<Option<JsonPath>> {
    let parsed = text(parser).map(|text| text.parse::<JsonPath>()).transpose();
    parsed.map_err(|message| Error::invalid(Invalid::Syntax, message))
}

/// Takes a string if one comes next.
fn text(parser: &mut Parser) -> Option<String> {
    let Token::SingleQuotedString(text) = parser.peek_token().token else { return None };
    parser.next_token();
    Some(text)
}
