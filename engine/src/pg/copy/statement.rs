//! The COPY statement, with its options in parentheses or in the older form without them.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use encoding_rs::{Encoding, UTF_8};

use super::format::{Columns, Format, Header};
use crate::error::Invalid;
use crate::pg::failure::{Failure, Outcome};
use crate::pg::settings::boolean;
use crate::pg::words::Words;
use crate::sql::{self, Statement, quote_name};

/// A COPY statement.
#[derive(Debug)]
pub(in crate::pg) enum Copy {
    /// `columns` is none for all columns of the table.
    From {
        table: String,
        columns: Option<Vec<String>>,
        format: Format,
    },
    To {
        query: Statement,
        format: Format,
    },
}

/// Parses what follows the word COPY.
pub(in crate::pg) fn parse(words: &mut Words) -> Outcome<Copy> {
    if words.take_token(&Token::LParen) {
        let query = sql::parse_tokens(enclosed(words)?)?;
        return match words.take("TO") && matches!(query, Statement::Query(_)) {
            true => Ok(Copy::To { query, format: destination(words)? }),
            false => Err(Failure::invalid(Invalid::Syntax, "expected COPY (SELECT ..) TO STDOUT")),
        };
    }
    let mut table = words.name()?;
    if table == "public" && words.take_token(&Token::Period) {
        table = words.name()?;
    }
    let mut columns = None;
    if words.take_token(&Token::LParen) {
        columns = Some(words.names()?);
        words.expect(&Token::RParen)?;
    }
    if words.take("FROM") {
        stream(words)?;
        return Ok(Copy::From { table, columns, format: options(words)? });
    }
    if !words.take("TO") {
        return Err(words.expected("FROM STDIN or TO STDOUT"));
    }
    let list =
        columns.map_or("*".into(), |names| names.iter().map(|name| quote_name(name)).collect::<Vec<_>>().join(", "));
    Ok(Copy::To {
        query: sql::parse(&format!("SELECT {list} FROM {}", quote_name(&table)))?,
        format: destination(words)?,
    })
}

/// Takes the tokens up to the parenthesis that closes an open one.
fn enclosed(words: &mut Words) -> Outcome<Vec<TokenWithSpan>> {
    let mut depth = 1;
    let end = words.0.iter().position(|token| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0
    });
    let end = end.ok_or_else(|| Words(&[]).expected(")"))?;
    let tokens = words.0[..end].to_vec();
    words.0 = &words.0[end + 1..];
    Ok(tokens)
}

fn stream(words: &mut Words) -> Outcome<()> {
    if words.take_any(&["STDIN", "STDOUT"]) {
        return Ok(());
    }
    let message = "COPY with a file or a program of the server is not supported; use STDIN or STDOUT, or psql's \\copy; `seedbed ingest` loads Parquet files";
    Err(Failure::invalid(Invalid::Unsupported, message))
}

fn destination(words: &mut Words) -> Outcome<Format> {
    stream(words)?;
    let format = options(words)?;
    if format.encoding != UTF_8 {
        return Err(Failure::invalid(Invalid::Unsupported, "COPY TO writes only UTF8; leave ENCODING out"));
    }
    Ok(format)
}

/// The options that were given.
#[derive(Default)]
struct Given {
    is_csv: bool,
    delimiter: Option<char>,
    null: Option<String>,
    quote: Option<char>,
    escape: Option<char>,
    header: Header,
    encoding: Option<&'static Encoding>,
    force_quote: Columns,
    force_null: Columns,
    force_not_null: Columns,
}

fn options(words: &mut Words) -> Outcome<Format> {
    let mut given = Given::default();
    words.take("WITH");
    if words.take_token(&Token::LParen) {
        given.option(words)?;
        while words.take_token(&Token::Comma) {
            given.option(words)?;
        }
        words.expect(&Token::RParen)?;
    }
    while words.peek().is_some() {
        given.option(words)?;
    }
    given.format()
}

impl Given {
    fn option(&mut self, words: &mut Words) -> Outcome<()> {
        if words.take_any(&["FORCE_QUOTE", "FORCE QUOTE"]) {
            self.force_quote = columns(words)?;
        } else if words.take_any(&["FORCE_NULL", "FORCE NULL"]) {
            self.force_null = columns(words)?;
        } else if words.take_any(&["FORCE_NOT_NULL", "FORCE NOT NULL"]) {
            self.force_not_null = columns(words)?;
        } else if words.take("HEADER MATCH") {
            self.header = Header::Match;
        } else {
            let name = words.name()?;
            words.take("AS");
            match name.as_str() {
                "format" => self.set_format(&words.value()?)?,
                "csv" | "binary" => self.set_format(&name)?,
                "delimiter" => self.delimiter = Some(character(words, &name)?),
                "quote" => self.quote = Some(character(words, &name)?),
                "escape" => self.escape = Some(character(words, &name)?),
                "null" => self.null = Some(words.value()?),
                "header" => self.header = if switch(words) { Header::Present } else { Header::None },
                "freeze" => _ = switch(words),
                "encoding" => self.encoding = Some(encoding(&words.value()?)?),
                _ => {
                    let known = "FORMAT, HEADER, DELIMITER, NULL, QUOTE, ESCAPE, ENCODING, FORCE_QUOTE, FORCE_NULL, FORCE_NOT_NULL";
                    let message = format!("COPY has no option {name:?}; it has {known}");
                    return Err(Failure::invalid(Invalid::UnknownOption, message));
                }
            }
        }
        Ok(())
    }

    fn set_format(&mut self, name: &str) -> Outcome<()> {
        self.is_csv = name.eq_ignore_ascii_case("csv");
        if !self.is_csv && !name.eq_ignore_ascii_case("text") {
            let message = format!("COPY in the format {name:?} is not supported; use csv or text");
            return Err(Failure::invalid(Invalid::Unsupported, message));
        }
        Ok(())
    }

    fn format(self) -> Outcome<Format> {
        let Given { is_csv, header, force_quote, force_null, force_not_null, .. } = self;
        let delimiter = self.delimiter.unwrap_or(if is_csv { ',' } else { '\t' });
        let null = self.null.unwrap_or_else(|| if is_csv { "" } else { "\\N" }.to_string());
        let quote = self.quote.unwrap_or('"');
        let is_forced =
            [&force_quote, &force_null, &force_not_null].iter().any(|columns| **columns != Columns::default());
        let problem = if !is_csv && (is_forced || self.quote.or(self.escape).is_some()) {
            "QUOTE, ESCAPE and the FORCE options of COPY need FORMAT csv"
        } else if is_csv && delimiter == quote {
            "the DELIMITER and the QUOTE of COPY must differ"
        } else if !is_csv && (delimiter.is_ascii_alphanumeric() || matches!(delimiter, '\\' | '.')) {
            "the DELIMITER of COPY's text format cannot be a letter, a digit, a dot or a backslash"
        } else if null.contains([delimiter, '\r', '\n']) || is_csv && null.contains(quote) {
            "the NULL text of COPY cannot contain the delimiter, the quote or a line break"
        } else {
            let (escape, encoding) = (self.escape.unwrap_or(quote), self.encoding.unwrap_or(UTF_8));
            return Ok(Format {
                is_csv,
                delimiter,
                null,
                quote,
                escape,
                header,
                encoding,
                force_quote,
                force_null,
                force_not_null,
            });
        };
        Err(Failure::invalid(Invalid::Option, problem))
    }
}

/// `*`, `(a, b)` or `a, b`
fn columns(words: &mut Words) -> Outcome<Columns> {
    if words.take_token(&Token::Mul) {
        return Ok(Columns::All);
    }
    let is_enclosed = words.take_token(&Token::LParen);
    let names = words.names()?;
    if is_enclosed {
        words.expect(&Token::RParen)?;
    }
    Ok(Columns::Named(names))
}

/// Takes the value of a boolean option. Without one the option is on.
fn switch(words: &mut Words) -> bool {
    let mut rest = *words;
    let Some(is_on) = rest.value().ok().as_deref().and_then(boolean) else { return true };
    *words = rest;
    is_on
}

fn character(words: &mut Words, option: &str) -> Outcome<char> {
    match words.value()?.as_bytes() {
        [byte] if !matches!(byte, b'\r' | b'\n') => Ok(char::from(*byte)),
        _ => {
            let message = format!("the {} of COPY must be one ASCII character; a tab is E'\\t'", option.to_uppercase());
            Err(Failure::invalid(Invalid::Option, message))
        }
    }
}

/// An encoding by its name in PostgreSQL or on the web.
fn encoding(name: &str) -> Outcome<&'static Encoding> {
    let lower = match name.to_ascii_lowercase().as_str() {
        // On the web, `unicode` is UTF-16.
        "unicode" | "sql_ascii" => "utf-8",
        "latin9" => "iso-8859-15",
        "win866" => "ibm866",
        other => other,
    }
    .to_string();
    let windows = lower.strip_prefix("win").map(|page| format!("windows-{page}"));
    let find = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    let found = find(&lower).or_else(|| find(&windows?)).or_else(|| find(&lower.replace('_', "-")));
    found.ok_or_else(|| {
        Failure::invalid(Invalid::Option, format!("{name:?} is not a known encoding, like UTF8 or WIN1252"))
    })
}
