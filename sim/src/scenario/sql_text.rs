//! Cuts a user's SQL into tokens and statements, and keeps their byte offsets.

use std::ops::Range;

use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Location, Token, Tokenizer};

/// A byte offset in the text, and what is wrong there.
pub(super) type Mistake = (usize, String);

/// The tokens of `sql`, without spaces and comments.
pub(super) fn tokens(sql: &str) -> Result<Vec<(Range<usize>, Token)>, Mistake> {
    // Locations only grow, so one pass over the text converts them all.
    let (mut here, mut rest) = (Location::new(1, 1), sql.chars());
    let mut offset = |wanted: Location| {
        while here < wanted {
            match rest.next() {
                Some('\n') => here = Location::new(here.line + 1, 1),
                Some(_) => here.column += 1,
                None => break,
            }
        }
        sql.len() - rest.as_str().len()
    };

    let all = Tokenizer::new(&GenericDialect {}, sql).tokenize_with_location();
    let mut all = all.map_err(|err| (offset(err.location), format!("the SQL cannot be read: {}", err.message)))?;
    all.retain(|one| !matches!(one.token, Token::Whitespace(_)));
    Ok(all.into_iter().map(|one| (offset(one.span.start)..offset(one.span.end), one.token)).collect())
}

/// The statements of `sql`, without their semicolons and the comments between them.
pub(super) fn statements(sql: &str) -> Result<Vec<Range<usize>>, Mistake> {
    let tokens = tokens(sql)?;
    let statements = tokens.split(|(_, token)| *token == Token::SemiColon);
    Ok(statements.filter_map(|tokens| Some(tokens.first()?.0.start..tokens.last()?.0.end)).collect())
}
