//! The statements of sinks.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Span, Token};

use super::source::name;
use super::table::{layout, option_name, option_value};
use super::view::timeout;
use super::{fold, is_word, syntax, tokenize, unsupported, word};
use crate::error::Result;
use crate::sql::sink::{CreateSink, SinkStatement, SinkVerb, flag};
use crate::types::Gap;

/// None: the statement is not about a sink, and no token was taken.
pub(super) fn statement(parser: &mut Parser) -> Result<Option<SinkStatement>> {
    let (name, verb) = if takes(parser, &["CREATE", "SINK"]) {
        let sink = create(parser)?;
        (sink.name.clone(), SinkVerb::Create(sink))
    } else if takes(parser, &["ALTER", "SINK"]) {
        (name(parser)?, alter(parser)?)
    } else if takes(parser, &["DROP", "SINK"]) {
        let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
        (name(parser)?, SinkVerb::Drop { if_exists })
    } else if takes(parser, &["PAUSE", "SINK"]) {
        (name(parser)?, SinkVerb::Pause)
    } else if takes(parser, &["RESUME", "SINK"]) {
        (name(parser)?, SinkVerb::Resume)
    } else if takes(parser, &["REFILL", "SINK"]) {
        (name(parser)?, refill(parser)?)
    } else if takes(parser, &["WAIT", "FOR", "SINK"]) {
        (name(parser)?, SinkVerb::Wait { timeout: timeout(parser)? })
    } else {
        return Ok(None);
    };
    Ok(Some(SinkStatement { name, verb }))
}

/// The names in a text like `a, "B"`. None: it is not such a list.
pub(in crate::sql) fn column_list(text: &str) -> Option<Vec<String>> {
    let mut tokens: Vec<Token> = tokenize(text).ok()?.into_iter().map(|token| token.token).collect();
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let column = |tokens: &[Token]| match tokens {
        [Token::Word(word)] => Some(fold(&word.clone().into_ident(Span::empty()))),
        _ => None,
    };
    tokens.split(|token| *token == Token::Comma).map(column).collect()
}

/// Takes `words` if all of them come next.
pub(super) fn takes(parser: &mut Parser, words: &[&str]) -> bool {
    let follow = words.iter().enumerate().all(|(at, word)| is_word(parser.peek_nth_token_ref(at), word));
    if follow {
        words.iter().for_each(|_| parser.advance_token());
    }
    follow
}

/// After CREATE SINK: `[IF NOT EXISTS] name FROM feeder WITH (..)`.
fn create(parser: &mut Parser) -> Result<CreateSink> {
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let sink = name(parser)?;
    if parser.peek_keyword(Keyword::AS) {
        return Err(unsupported("CREATE SINK .. AS", "make a materialized view of the query, and a sink FROM that"));
    }
    word(parser, "FROM")?;
    Ok(CreateSink { name: sink, if_not_exists, feeder: name(parser)?, options: options(parser)? })
}

/// After the name: `SET (option = ..)`. The parentheses are optional, as for a source.
fn alter(parser: &mut Parser) -> Result<SinkVerb> {
    const INSTEAD: &str = "it can SET accept_retention or accept_duplicates; use REFILL SINK for reuse_topic, and ALTER JOB for the rate limit";
    word(parser, "SET").map_err(|_| unsupported("this ALTER SINK", INSTEAD))?;
    let is_parenthesized = parser.consume_token(&Token::LParen);
    let option = option_name(parser)?;
    let gap = match option.as_str() {
        "accept_retention" => Gap::Retention,
        "accept_duplicates" => Gap::Duplicates,
        _ => return Err(unsupported(format!("this ALTER SINK of option {option}"), INSTEAD)),
    };
    let accept = flag(&option, &option_value(parser, &option)?)?;
    if is_parenthesized {
        parser.expect_token(&Token::RParen).map_err(syntax)?;
    }
    Ok(SinkVerb::Alter { gap, accept })
}

fn refill(parser: &mut Parser) -> Result<SinkVerb> {
    const OTHER: &str = "REFILL SINK with other options than reuse_topic and delete_foreign_keys";
    let (mut reuse_topic, mut delete_foreign_keys) = (None, false);
    for (name, value) in options(parser)? {
        match name.as_str() {
            "reuse_topic" => reuse_topic = Some(flag(&name, &value)?),
            "delete_foreign_keys" => delete_foreign_keys = flag(&name, &value)?,
            _ => return Err(unsupported(OTHER, "DROP the sink and CREATE it")),
        }
    }
    Ok(SinkVerb::Refill { reuse_topic, delete_foreign_keys })
}

fn options(parser: &mut Parser) -> Result<Vec<(String, String)>> {
    let layout = layout(parser)?;
    match layout.partition {
        Some(_) => Err(unsupported("PARTITION ON COLUMNS of a sink", "the option key chooses the topic's partition")),
        None => Ok(layout.options),
    }
}
