//! The syntax trees of a connection's prepared statements, so that a Bind need not parse.
//!
//! The tree depends on the kinds of tokens that the parameters become: `7`, `-7` and `NULL` give three trees. It does
//! not depend on their digits and letters. So the first Bind of each form parses, and later ones put their literals
//! into a copy of that tree. The tokens of a parameter have the span of its `$n`, by which its literal is found.
//!
//! A connection caches about 32 KiB of statements. One with an INTERVAL, or above about 8 KiB, is parsed at each Bind.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Value, ValueWithSpan, VisitorMut};
use datafusion::sql::sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::parameter::{Constant, length, number_of};
use super::words::is_word;
use crate::sql::visit::visit_mut;
use crate::sql::{Insert, Source, Statement};

/// The greatest [`Template::size`]. A tree takes about a hundred times that memory.
const SIZE: usize = 8 << 10;

/// The greatest size of a connection's templates together.
const TOTAL_SIZE: usize = 32 << 10;

/// The templates of a connection, the most recently used first.
#[derive(Default)]
pub(super) struct Templates(VecDeque<Template>);

struct Template {
    text: Arc<str>,
    /// See [`form`].
    forms: Vec<Constant>,
    /// The tree, without the literals of the parameters.
    statement: Statement,
    /// The position of the parameter at each `$n`.
    uses: BTreeMap<Span, usize>,
    /// The bytes of the text, and an allowance for the statement and its parameters.
    size: usize,
}

impl Templates {
    /// The statement `text` with these constants, whose copies may have `most` bytes. None: it must be parsed.
    pub(crate) fn bind(&mut self, text: &Arc<str>, constants: &[Constant], most: usize) -> Option<Statement> {
        let forms = constants.iter().map(form).collect::<Option<Vec<_>>>()?;
        let at = self.0.iter().position(|known| known.text == *text && known.forms == forms)?;
        let template = self.0.remove(at)?;
        self.0.push_front(template);

        let Template { statement, uses, .. } = &self.0[0];
        if uses.values().flat_map(|at| &constants[*at]).map(length).sum::<usize>() > most {
            return None;
        }
        let mut statement = statement.clone();
        each_value(&mut statement, &mut |value| {
            if let Some(literal) = uses.get(&value.span).and_then(|at| literal(&constants[*at])) {
                value.value = literal;
            }
        })?;
        Some(statement)
    }

    /// Keeps `statement`, which was parsed from the `tokens` of `text` with these constants, if others can replace
    /// them.
    pub(crate) fn add(
        &mut self,
        text: &Arc<str>,
        tokens: &[TokenWithSpan],
        constants: &[Constant],
        statement: &Statement,
    ) {
        let Some(template) = Template::new(text, tokens, constants, statement) else { return };
        self.0.push_front(template);
        let mut total = 0;
        self.0.retain(|template| {
            total += template.size;
            total <= TOTAL_SIZE
        });
    }
}

impl Template {
    fn new(text: &Arc<str>, tokens: &[TokenWithSpan], constants: &[Constant], parsed: &Statement) -> Option<Template> {
        let uses: BTreeMap<Span, usize> =
            tokens.iter().filter_map(|token| Some((token.span, number_of(&token.token)? - 1))).collect();
        let size = text.len() + 128 + 8 * uses.len().max(constants.len());
        // The parser refuses some texts of an interval.
        let mut all_tokens = tokens.iter().map(|token| &token.token).chain(constants.iter().flatten());
        if size > SIZE || all_tokens.any(|token| is_word(token, "INTERVAL")) {
            return None;
        }
        let forms = constants.iter().map(form).collect::<Option<Vec<_>>>()?;

        // Each literal must be in the tree once, unchanged. That of `DECIMAL($1)` is not.
        let mut literals = BTreeMap::new();
        for (span, at) in &uses {
            literals.extend(literal(constants.get(*at)?).map(|literal| (*span, Some(literal))));
        }
        let mut statement = parsed.clone();
        let mut is_unchanged = true;
        each_value(&mut statement, &mut |value| {
            if let Some(literal) = literals.get_mut(&value.span) {
                is_unchanged &= literal.take() == Some(std::mem::replace(&mut value.value, Value::Null));
            }
        })?;
        let is_complete = is_unchanged && literals.values().all(Option::is_none);
        is_complete.then(|| Template { text: text.clone(), forms, statement, uses, size })
    }
}

/// The position of the token that has the value of `constant`.
fn value_position(constant: &Constant) -> usize {
    match constant[..] {
        [Token::Minus, ..] => 1,
        [_, Token::LParen, ..] => 2,
        _ => 0,
    }
}

/// None: the value is a keyword, like NULL.
fn literal(constant: &Constant) -> Option<Value> {
    match constant.get(value_position(constant))? {
        Token::Number(digits, is_long) => Some(Value::Number(digits.clone(), *is_long)),
        Token::SingleQuotedString(text) => Some(Value::SingleQuotedString(text.clone())),
        Token::HexStringLiteral(digits) => Some(Value::HexStringLiteral(digits.clone())),
        _ => None,
    }
}

/// `constant` with an empty literal. None: the parser refuses its value.
fn form(constant: &Constant) -> Option<Constant> {
    let emptied = |(at, token): (usize, &Token)| match token {
        _ if at != value_position(constant) => Some(token.clone()),
        Token::Number(digits, _) if digits.parse().is_ok_and(f64::is_infinite) => None,
        Token::Number(_, is_long) => Some(Token::Number(String::new(), *is_long)),
        Token::SingleQuotedString(_) => Some(Token::SingleQuotedString(String::new())),
        Token::HexStringLiteral(_) => Some(Token::HexStringLiteral(String::new())),
        _ => Some(token.clone()),
    };
    constant.iter().enumerate().map(emptied).collect()
}

/// Calls `each` with the literals of `statement`. None: the parser interprets the literals of such a statement.
fn each_value(statement: &mut Statement, each: &mut dyn FnMut(&mut ValueWithSpan)) -> Option<()> {
    let visitor = &mut EachValue(each);
    match statement {
        Statement::Query(query) => visit_mut(query.as_mut(), visitor),
        Statement::Insert(Insert { source: Source::Values(values), .. }) => {
            values.cells_mut().for_each(|cell| visit_mut(cell, visitor));
        }
        Statement::Change(change) => {
            let values = change.set.iter_mut().flatten().map(|(_, value)| value);
            values.chain(&mut change.selection).for_each(|expr| visit_mut(expr, visitor));
        }
        _ => return None,
    }
    Some(())
}

struct EachValue<'a>(&'a mut dyn FnMut(&mut ValueWithSpan));

impl VisitorMut for EachValue<'_> {
    type Break = ();

    fn post_visit_value(&mut self, value: &mut ValueWithSpan) -> ControlFlow<()> {
        self.0(value);
        ControlFlow::Continue(())
    }
}
