//! The script of a workload: the user's statements, with parameters that `\set` lines draw, as in pgbench.
//!
//! A plan keeps the script as the user wrote it. This module parses it; `run/workload/script.rs` runs it.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use datafusion::sql::sqlparser::ast::Expr;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::WorkloadKind;
use super::sql_text::{self, Mistake};
use crate::statement::{Kind, facts, kind};
use crate::text::one_of;

const SET_FORMS: &str = "expected `\\set NAME` with random(LEAST, MOST), one_of(VALUE, ..) or value_of(TABLE.COLUMN)";

pub(crate) struct Script {
    /// By name, each with the offset of its line.
    pub parameters: BTreeMap<String, (usize, Parameter)>,
    pub statements: Vec<Template>,
}

/// Where a parameter gets its value. It gets a new one in each run of the script.
pub(crate) enum Parameter {
    Range(RangeInclusive<i64>),
    /// One of these SQL expressions.
    List(Vec<String>),
    /// One of the values that this query returns.
    Column(String),
    /// `:client_id`, from 0.
    Client,
    /// `:op`, from 1 to `ops`. No two runs have the same.
    Op,
}

/// A statement with parameters.
pub(crate) struct Template {
    /// Its offset in the script.
    pub at: usize,
    text: String,
    /// The places of `:name` in `text`.
    holes: Vec<Range<usize>>,
}

impl WorkloadKind {
    /// The script that the clients run. None for the built-in kinds.
    pub(crate) fn script(&self) -> Option<Script> {
        let WorkloadKind::Script { sql, .. } = self else { return None };
        Script::parse(sql).ok()
    }

    /// The tables that its script writes.
    pub(crate) fn scripted_writes(&self) -> Vec<String> {
        let Some(script) = self.script() else { return Vec::new() };
        script.statements.iter().filter_map(|one| facts(&script.example(one))?.writes).collect()
    }
}

impl Script {
    pub(crate) fn parse(text: &str) -> Result<Script, Mistake> {
        let built_in = [("client_id", Parameter::Client), ("op", Parameter::Op)];
        let mut parameters = BTreeMap::from(built_in.map(|(name, one)| (name.to_string(), (0, one))));

        // Spaces replace the `\set` lines, so that offsets stay.
        let mut sql = String::new();
        for line in text.split_inclusive('\n') {
            let Some(command) = line.trim_start().strip_prefix('\\') else {
                sql.push_str(line);
                continue;
            };
            let at = sql.len();
            let (name, parameter) = parse_set(command).map_err(|message| (at, message))?;
            if parameters.insert(name.clone(), (at, parameter)).is_some() {
                return Err((at, format!("there is a parameter :{name} already")));
            }
            sql.push_str(&" ".repeat(line.len()));
        }

        let names: Vec<&str> = parameters.keys().map(String::as_str).collect();
        let statements = sql_text::statements(&sql)?.into_iter().map(|span| Template::parse(&sql, span, &names));
        let statements = statements.collect::<Result<Vec<_>, _>>()?;
        if statements.is_empty() {
            return Err((0, "expected a statement".to_string()));
        }
        Ok(Script { parameters, statements })
    }

    /// Whether it is one statement that has no parameter and writes nothing, as the `query` of a `check` is.
    pub(super) fn is_fixed_query(&self) -> bool {
        matches!(&self.statements[..], [one] if one.holes.is_empty() && !kind(&one.text).is_some_and(Kind::is_write))
    }

    /// The statement with a value for each parameter. Only a run knows a column's values, so those are NULL.
    pub(super) fn example(&self, statement: &Template) -> String {
        statement.with(|name| match &self.parameters[name].1 {
            Parameter::Range(range) => range.end().to_string(),
            Parameter::List(values) => values[0].clone(),
            Parameter::Column(_) => "NULL".to_string(),
            Parameter::Client | Parameter::Op => "1".to_string(),
        })
    }

    /// The parameters that stand inside a quoted text, where they are not replaced.
    pub(super) fn quoted_parameters(&self) -> Vec<&str> {
        let mut found = Vec::new();
        for (_, token) in self.statements.iter().flat_map(|one| sql_text::tokens(&one.text).unwrap_or_default()) {
            let Token::SingleQuotedString(text) = token else { continue };
            let words = text
                .split(':')
                .skip(1)
                .filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
            found.extend(words.filter_map(|word| Some(self.parameters.get_key_value(word)?.0.as_str())));
        }
        found
    }

    pub(super) fn draws_from_a_column(&self, statement: &Template) -> bool {
        statement.holes.iter().any(|hole| matches!(self.parameters[statement.name(hole)].1, Parameter::Column(_)))
    }
}

impl Template {
    fn parse(sql: &str, span: Range<usize>, names: &[&str]) -> Result<Template, Mistake> {
        let mut template = Template { at: span.start, text: sql[span].to_string(), holes: Vec::new() };
        for pair in sql_text::tokens(&template.text)?.windows(2) {
            let [(colon, Token::Colon), (word, Token::Word(_))] = pair else { continue };
            let hole = colon.start..word.end;
            if !names.contains(&template.name(&hole)) {
                return Err((template.at + hole.start, one_of("a parameter", template.name(&hole), names)));
            }
            template.holes.push(hole);
        }
        Ok(template)
    }

    fn name(&self, hole: &Range<usize>) -> &str {
        &self.text[hole.start + 1..hole.end]
    }

    /// The statement with each parameter replaced by its value.
    pub(crate) fn with(&self, value_of: impl Fn(&str) -> String) -> String {
        let mut sql = self.text.clone();
        for hole in self.holes.iter().rev() {
            let value = value_of(self.name(hole));
            // After a minus, a negative number would start a comment.
            let value = if value.starts_with('-') { format!("({value})") } else { value };
            sql.replace_range(hole.clone(), &value);
        }
        sql
    }
}

/// Parses `set NAME FUNCTION(ARGUMENT, ..)`.
fn parse_set(command: &str) -> Result<(String, Parameter), String> {
    // The engine's parser refuses an expression that is too deep for the stack.
    if let Some(Err(err)) = command.find('(').map(|at| engine::sql::parse(&format!("SELECT f{}", &command[at..]))) {
        return Err(format!("{SET_FORMS}: {err}"));
    }
    let (words, arguments) = parse_call(command).map_err(|_| SET_FORMS)?;
    let [verb, name, function] = words;
    let parameter = match (verb.to_lowercase().as_str(), function.to_lowercase().as_str(), &arguments[..]) {
        ("set", "random", [least, most]) => match (least.to_string().parse::<i64>(), most.to_string().parse::<i64>()) {
            (Ok(least), Ok(most)) if least <= most => Parameter::Range(least..=most),
            _ => return Err(format!("expected two whole numbers, the smaller one first, found {least} and {most}")),
        },
        ("set", "one_of", values) => {
            let operand = |value: &Expr| match value {
                Expr::Value(_) | Expr::Identifier(_) => value.to_string(),
                _ => format!("({value})"),
            };
            Parameter::List(values.iter().map(operand).collect())
        }
        ("set", "value_of", [Expr::CompoundIdentifier(names)]) if names.len() == 2 => {
            let (table, column) = (&names[0], &names[1]);
            Parameter::Column(format!("SELECT DISTINCT {column} FROM {table} WHERE {column} IS NOT NULL ORDER BY 1"))
        }
        _ => return Err(SET_FORMS.to_string()),
    };
    Ok((name, parameter))
}

/// Parses three words, and at least one argument in parentheses.
fn parse_call(text: &str) -> Result<([String; 3], Vec<Expr>), ParserError> {
    let mut parser = Parser::new(&GenericDialect {}).try_with_sql(text.trim_end().trim_end_matches(';'))?;
    let words = [parser.parse_identifier()?, parser.parse_identifier()?, parser.parse_identifier()?];
    parser.expect_token(&Token::LParen)?;
    let arguments = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    parser.expect_token(&Token::EOF)?;
    Ok((words.map(|word| word.value), arguments))
}
