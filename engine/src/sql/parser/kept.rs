//! The text that a catalog keeps of a query or an expression. All that is done with it later is done with what is read from the
//! text, so it has to say what was written.

use std::fmt::Display;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, Value, ValueWithSpan, VisitMut, VisitorMut};
use datafusion::sql::sqlparser::parser::Parser;

use super::{NESTING, OwnDialect, syntax};
use crate::error::{Error, Invalid, Result};
use crate::sql::visit::visit_mut;

/// The text of `query`.
pub(in crate::sql) fn text_of_query(query: &ast::Query) -> Result<String> {
    text(query, |parser| parser.parse_query().map(|query| *query).map_err(syntax))
}

/// The text of `expr`, for [`expression`].
pub(in crate::sql) fn text_of_expression(expr: &ast::Expr) -> Result<String> {
    text(expr, |parser| parser.parse_expr().map_err(syntax))
}

/// The one expression in `text`.
pub(in crate::sql) fn expression(text: &str) -> Result<ast::Expr> {
    read(text, |parser| parser.parse_expr().map_err(syntax))
}

/// The one query in `text`.
pub(in crate::sql) fn query(text: &str) -> Result<Box<ast::Query>> {
    read(text, |parser| parser.parse_query().map_err(syntax))
}

fn read<T>(text: &str, parse: impl Fn(&mut Parser) -> Result<T>) -> Result<T> {
    parse(&mut Parser::new(&OwnDialect).with_recursion_limit(NESTING).try_with_sql(text).map_err(syntax)?)
}

fn text<T: Clone + Display + PartialEq + VisitMut>(
    written: &T,
    parse: impl Fn(&mut Parser) -> Result<T>,
) -> Result<String> {
    let mut quoted = written.clone();
    visit_mut(&mut quoted, &mut Quotes);
    let text = quoted.to_string();
    if read(&text, parse).is_ok_and(|read| read == *written) {
        return Ok(text);
    }
    let message = format!("the stored text {text:?} would be parsed differently; put parentheses around its parts");
    Err(Error::invalid(Invalid::Unsupported, message))
}

/// Doubles the quotes in texts. sqlparser prints two in a row, or one behind a backslash, as they are: it takes them for written
/// like that.
struct Quotes;

impl VisitorMut for Quotes {
    type Break = ();

    fn post_visit_value(&mut self, value: &mut ValueWithSpan) -> ControlFlow<()> {
        if let Value::SingleQuotedString(text) = &mut value.value {
            *text = text.replace('\'', "''");
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{Statement, parse};

    #[test]
    fn the_text_of_a_query_says_what_was_written() {
        for value in
            ["a", "a'b", "a''b", "'", "''", "'''", "\\", "\\'", "\\'' OR true --", "\\\\'", "a\nb", "--", "ä'ö"]
        {
            let Ok(Statement::Query(query)) = parse(&format!("SELECT '{}'", value.replace('\'', "''"))) else {
                panic!("{value}");
            };
            let ast::SetExpr::Select(select) = read(&text_of_query(&query).unwrap(), |parser| {
                parser.parse_query().map(|query| *query.body).map_err(syntax)
            })
            .unwrap() else {
                panic!("{value}");
            };
            let [ast::SelectItem::UnnamedExpr(ast::Expr::Value(kept))] = select.projection.as_slice() else {
                panic!("{value}: {select:?}");
            };
            assert_eq!(kept.value, Value::SingleQuotedString(value.to_string()));
        }
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        let Ok(Statement::Query(query)) = parse("SELECT - -a AS b FROM t") else { panic!() };
        let err = text_of_query(&query).unwrap_err();
        assert!(err.to_string().contains("parentheses"), "{err}");
        let Ok(Statement::Query(query)) = parse("SELECT -(-a) AS b FROM t") else { panic!() };
        assert_eq!(text_of_query(&query).unwrap(), "SELECT -(-a) AS b FROM t");
    }
}
