//! `CREATE USER`, `ALTER USER` and `DROP USER`.
//!
//! Any token of such a statement may be a misplaced password, so an error gives a position and never quotes the text.

use std::borrow::Cow;

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::is_word;
use crate::access::{Password, Role, UserChange};
use crate::error::{Error, Invalid, Result};
use crate::sql::Statement;

/// Maximum length of a user's name, as in PostgreSQL.
const NAME_BYTES: usize = 63;

/// `sql` without its password, for a log.
pub fn redact(sql: &str) -> Cow<'_, str> {
    let upper = sql.to_ascii_uppercase();
    let is_of_user = |before: &str| before.contains("USER") || before.contains("ROLE");
    match upper.find("PASSWORD").filter(|at| is_of_user(&upper[..*at])) {
        Some(at) => format!("{} ***", &sql[..at + "PASSWORD".len()]).into(),
        None => sql.into(),
    }
}

/// The statement in `tokens`, if it is about a user.
pub(super) fn statement(tokens: &[TokenWithSpan]) -> Option<Result<Statement>> {
    let mut words = tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_)));
    let (verb, object) = (words.next()?, words.next()?);
    let verb = ["CREATE", "ALTER", "DROP"].into_iter().find(|known| is_word(verb, known))?;
    (is_word(object, "USER") || is_word(object, "ROLE")).then(|| Words(&words.collect::<Vec<_>>()).statement(verb))
}

/// The tokens that are left.
struct Words<'a>(&'a [&'a TokenWithSpan]);

impl Words<'_> {
    fn statement(&mut self, verb: &str) -> Result<Statement> {
        let is_optional = match verb {
            "CREATE" => self.take(&["IF", "NOT", "EXISTS"]),
            "DROP" => self.take(&["IF", "EXISTS"]),
            _ => false,
        };
        let name = self.name()?;
        let (mut role, mut password) = (None, None);
        self.take(&["WITH"]);
        while !matches!(self.0, [] | [TokenWithSpan { token: Token::SemiColon, .. }]) {
            if verb == "DROP" {
                return Err(self.expected("the end of the statement"));
            } else if password.is_none() && (self.take(&["PASSWORD"]) || self.take(&["ENCRYPTED", "PASSWORD"])) {
                password = Some(self.password()?);
            } else if role.is_none() && !self.starts_with(&["LOGIN"]) {
                role = Some(self.role()?);
            } else if !self.take(&["LOGIN"]) {
                return Err(self.expected("one PASSWORD and one ROLE at most, then the end of the statement"));
            }
        }
        let change = match verb {
            "CREATE" => {
                let role = role.unwrap_or(Role::ReadOnly);
                UserChange::Create { role, password: password.flatten(), if_not_exists: is_optional }
            }
            "ALTER" if role.is_none() && password.is_none() => return Err(self.expected("PASSWORD or ROLE")),
            "ALTER" => UserChange::Alter { role, password },
            _ => UserChange::Drop { if_exists: is_optional },
        };
        Ok(Statement::User { name, change })
    }

    fn name(&mut self) -> Result<String> {
        let name = match self.peek() {
            Some(Token::Word(word)) if word.quote_style.is_some() => word.value.clone(),
            Some(Token::Word(word)) => word.value.to_ascii_lowercase(),
            _ => String::new(),
        };
        if !(1..=NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            return Err(self.expected(&format!("a user name of 1 to {NAME_BYTES} bytes, bare or in double quotes")));
        }
        self.0 = &self.0[1..];
        Ok(name)
    }

    fn password(&mut self) -> Result<Option<Password>> {
        if self.take(&["NULL"]) {
            return Ok(None);
        }
        let text = match self.peek() {
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => text.clone(),
            Some(Token::DollarQuotedString(text)) => text.value.clone(),
            _ => return Err(self.expected("the password in single quotes, or NULL")),
        };
        self.0 = &self.0[1..];
        Ok(Some(Password(text)))
    }

    /// `[ROLE] name`, with the name in one word, two words or quotes.
    fn role(&mut self) -> Result<Role> {
        self.take(&["ROLE"]);
        let mut name = String::new();
        for (at, token) in self.0.iter().enumerate().take(3) {
            match &token.token {
                Token::Word(word) => name.push_str(&word.value),
                Token::SingleQuotedString(text) => name.push_str(text),
                Token::Minus => {}
                _ => break,
            }
            let role = match name.to_ascii_lowercase().replace(['_', '-', ' '], "").as_str() {
                "admin" | "superuser" => Role::Admin,
                "readwrite" => Role::ReadWrite,
                "readonly" => Role::ReadOnly,
                _ => continue,
            };
            self.0 = &self.0[at + 1..];
            return Ok(role);
        }
        Err(self.expected("PASSWORD '..', or ROLE with admin, read_write or read_only"))
    }

    fn peek(&self) -> Option<&Token> {
        self.0.first().map(|token| &token.token)
    }

    fn starts_with(&self, words: &[&str]) -> bool {
        self.0.len() >= words.len() && self.0.iter().zip(words).all(|(token, word)| is_word(token, word))
    }

    fn take(&mut self, words: &[&str]) -> bool {
        let is_there = self.starts_with(words);
        if is_there {
            self.0 = &self.0[words.len()..];
        }
        is_there
    }

    fn expected(&self, what: &str) -> Error {
        let place = self.0.first().map_or(" at the end".to_string(), |token| token.span.start.to_string());
        Error::invalid(Invalid::Syntax, format!("expected {what}{place}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::parse;

    #[test]
    fn a_role_has_several_spellings() {
        for (written, expected) in [
            ("", Role::ReadOnly),
            ("ROLE admin", Role::Admin),
            ("WITH LOGIN SUPERUSER ENCRYPTED PASSWORD 'x';", Role::Admin),
            ("PASSWORD 'x' ROLE read-write", Role::ReadWrite),
            ("READ WRITE PASSWORD NULL", Role::ReadWrite),
            ("role 'read_only'", Role::ReadOnly),
        ] {
            match parse(&format!("CREATE USER Ann {written}")) {
                Ok(Statement::User { name, change: UserChange::Create { role, .. } }) => {
                    assert_eq!((name.as_str(), role), ("ann", expected), "{written}");
                }
                other => panic!("{written}: {other:?}"),
            }
        }
    }

    #[test]
    fn no_error_and_no_debug_output_has_the_password() {
        for rest in [
            "PASSWORD 'sesame'",
            "PASSWORD sesame",
            "PASSWORD \"sesame\"",
            "PASSWORD 1sesame",
            "PASSWORD $sesame",
            "PASSWORD 'sesame",
            "PASSWORD 'a' 'sesame'",
            "PASSWORD 'a' PASSWORD 'sesame'",
            "PASWORD 'sesame'",
            "IDENTIFIED BY 'sesame'",
            "'sesame'",
        ] {
            for verb in ["CREATE USER", "/**/ alter role", "DROP USER"] {
                let told = format!("{:?}", parse(&format!("{verb} ann {rest}")));
                assert!(!told.contains("sesame"), "{verb} {rest}: {told}");
            }
        }
        assert_eq!(redact("alter user ann password 'sesame'"), "alter user ann password ***");
        assert_eq!(redact("SELECT password FROM t"), "SELECT password FROM t");
    }
}
