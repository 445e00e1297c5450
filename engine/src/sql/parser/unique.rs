//! The clauses of `UNIQUE`.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::table::names;
use super::{is_word, unsupported};
use crate::error::Result;
use crate::sql::Unique;

/// Whether a constraint of the table follows. A column may be called `unique`, and then a type follows.
pub(super) fn follows(parser: &Parser) -> bool {
    let [first, second] = parser.peek_tokens_with_location();
    let is_clause = ["NULLS", "USING", "KEY", "INDEX"].iter().any(|word| is_word(&second, word));
    is_word(&first, "UNIQUE") && (second.token == Token::LParen || is_clause)
}

/// After UNIQUE: `[NULLS DISTINCT] (columns) [[NOT] DEFERRABLE] [INITIALLY IMMEDIATE]`. That of a `column` has no list.
///
/// A write is judged by its result, as under DEFERRABLE. So those clauses change nothing.
pub(super) fn constraint(parser: &mut Parser, name: Option<String>, column: Option<&str>) -> Result<Unique> {
    nulls(parser)?;
    if parser.peek_keyword(Keyword::USING) {
        return Err(unsupported(
            "UNIQUE USING INDEX",
            "remove the statement, because the unique index is the constraint",
        ));
    }
    if let Some(word) = parser.parse_one_of_keywords(&[Keyword::KEY, Keyword::INDEX]) {
        return Err(unsupported(format!("UNIQUE {word:?}"), "write [CONSTRAINT name] UNIQUE (columns)"));
    }
    let columns = match column {
        Some(column) => vec![column.to_string()],
        None => names(parser)?,
    };

    let _ = parser.parse_keyword(Keyword::DEFERRABLE) || parser.parse_keywords(&[Keyword::NOT, Keyword::DEFERRABLE]);
    let _ = parser.parse_keywords(&[Keyword::INITIALLY, Keyword::IMMEDIATE]);
    if parser.peek_keyword(Keyword::INITIALLY) {
        return Err(unsupported("INITIALLY DEFERRED", "remove that clause; each statement is checked at its end"));
    }
    if let Some(word) = parser.parse_one_of_keywords(&[Keyword::INCLUDE, Keyword::WITH, Keyword::USING]) {
        return Err(unsupported(format!("UNIQUE .. {word:?}"), "remove that clause"));
    }
    Ok(Unique { name, columns })
}

/// `[NULLS DISTINCT]`
pub(super) fn nulls(parser: &mut Parser) -> Result<()> {
    if parser.parse_keywords(&[Keyword::NULLS, Keyword::NOT, Keyword::DISTINCT]) {
        let instead = "remove that clause, and make the columns NOT NULL with a default that stands for NULL";
        return Err(unsupported("NULLS NOT DISTINCT", instead));
    }
    let _ = parser.parse_keywords(&[Keyword::NULLS, Keyword::DISTINCT]);
    Ok(())
}
