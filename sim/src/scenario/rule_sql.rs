//! The `sql` of a rule: statements that are separated by semicolons, or `START WORKLOAD name`.

use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Location, Token, Tokenizer};

/// The statements of `sql`, in order. A single or a malformed one is returned as it is.
pub(crate) fn statements(sql: &str) -> Vec<String> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize_with_location().unwrap_or_default();
    // Printed tokens are not always the user's text, so the text is cut at their locations.
    let mut characters = (1..).zip(sql.split_inclusive('\n')).flat_map(|(line, text)| {
        (1..).zip(text.chars()).map(move |(column, character)| (Location::new(line, column), character))
    });
    let mut statements = Vec::new();
    for tokens in tokens.split_inclusive(|one| one.token == Token::SemiColon) {
        let end = tokens.last().filter(|one| one.token == Token::SemiColon).map(|one| one.span.start);
        let text: String = characters.by_ref().map_while(|(at, one)| (Some(at) != end).then_some(one)).collect();
        if tokens.iter().any(|one| !matches!(one.token, Token::Whitespace(_) | Token::SemiColon)) {
            statements.push(text.trim().to_string());
        }
    }
    if statements.len() > 1 { statements } else { vec![sql.to_string()] }
}

/// The name in `START WORKLOAD name`.
pub(crate) fn started_workload(sql: &str) -> Option<&str> {
    let (verb, rest) =
        crate::statement::without_comment(sql).trim_end().trim_end_matches(';').split_once(char::is_whitespace)?;
    let (noun, name) = rest.trim_start().split_once(char::is_whitespace)?;
    let is_start = verb.eq_ignore_ascii_case("start") && noun.eq_ignore_ascii_case("workload");
    is_start.then(|| name.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_semicolon_between_statements_separates_them() {
        let first = r"INSERT INTO t VALUES ('a;''b\', '''''', x'0a', -1.50e3)";
        assert_eq!(statements(&format!("{first};\n DELETE FROM \"t;\"; -- c; d")), [first, "DELETE FROM \"t;\""]);
        assert_eq!(statements("SELECT 1; "), ["SELECT 1; "]);
    }
}
