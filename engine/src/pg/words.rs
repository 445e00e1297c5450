//! A cursor over the tokens of a command that only PostgreSQL has.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::failure::{Failure, Outcome};
use crate::error::Invalid;

/// The tokens that are left. It skips whitespace.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub &'a [TokenWithSpan]);

impl<'a> Words<'a> {
    pub(crate) fn peek(self) -> Option<&'a Token> {
        { self }.advance()
    }

    pub(crate) fn advance(&mut self) -> Option<&'a Token> {
        let at = self.0.iter().position(|token| !is_space(token))?;
        let token = &self.0[at].token;
        self.0 = &self.0[at + 1..];
        Some(token)
    }

    /// Takes the words of `phrase` if all of them come next.
    pub(crate) fn take(&mut self, phrase: &str) -> bool {
        let mut rest = *self;
        let is_there = phrase.split(' ').all(|word| rest.advance().is_some_and(|token| is_word(token, word)));
        if is_there {
            *self = rest;
        }
        is_there
    }

    /// Takes the first of `phrases` that comes next.
    pub(crate) fn take_any(&mut self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.take(phrase))
    }

    pub(crate) fn take_token(&mut self, token: &Token) -> bool {
        self.peek() == Some(token) && self.advance().is_some()
    }

    /// A name: as written if it is quoted, otherwise in lower case.
    pub(crate) fn name(&mut self) -> Outcome<String> {
        let Some(Token::Word(word)) = self.peek() else { return Err(self.expected("a name")) };
        self.advance();
        Ok(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() })
    }

    /// Names with commas between them.
    pub(crate) fn names(&mut self) -> Outcome<Vec<String>> {
        let mut names = vec![self.name()?];
        while self.take_token(&Token::Comma) {
            names.push(self.name()?);
        }
        Ok(names)
    }

    /// A string, a number or a word.
    pub(crate) fn value(&mut self) -> Outcome<String> {
        let sign = if self.take_token(&Token::Minus) { "-" } else { "" };
        let text = match self.peek() {
            Some(Token::Word(word)) => &word.value,
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::Number(text, _)) => text,
            _ => return Err(self.expected("a value")),
        };
        self.advance();
        Ok(format!("{sign}{text}"))
    }

    pub(crate) fn expect(&mut self, token: &Token) -> Outcome<()> {
        if self.take_token(token) { Ok(()) } else { Err(self.expected(&token.to_string())) }
    }

    pub(crate) fn end(self) -> Outcome<()> {
        if self.peek().is_none() { Ok(()) } else { Err(self.expected("the end of the statement")) }
    }

    pub(crate) fn expected(self, what: &str) -> Failure {
        let found = self.0.iter().find(|token| !is_space(token));
        let found = found.map_or("the end".to_string(), |token| format!("{token}{}", token.span.start));
        Failure::invalid(Invalid::Syntax, format!("expected {what}, found: {found}"))
    }
}

pub(super) fn is_space(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::Whitespace(_))
}

/// Whether `token` is `word` without quotes, in any case.
pub(super) fn is_word(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}
