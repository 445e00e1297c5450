//! The keys of a step that say which answers it accepts: `error`, `rows`, `returns` and `one_of`.

use engine::error::Error;
use toml::Value;

use super::{Decoder, Node};
use crate::scenario::answer::{Answer, Literal, Rows};
use crate::scenario::position::among;

impl Decoder<'_> {
    /// Empty if the step accepts any success.
    pub(super) fn answers(&mut self, step: &Node) -> Vec<Answer> {
        let own: Vec<&Node> = ["error", "rows", "returns"].iter().filter_map(|key| step.child(key)).collect();
        let Some(listed) = step.child("one_of") else { return self.answer(&own).unwrap_or_default() };
        if let Some(key) = own.first() {
            self.source.wrong(key.span(), "`one_of` lists all accepted answers; move this key into the list");
        }
        if listed.children.is_empty() {
            self.source.wrong(listed.span(), "expected at least one answer, like `{ rows = 1 }`");
        }
        let answers = listed.children.iter().filter_map(|one| match one.children.is_empty() {
            true => self.refuse(one.span(), "expected `ok = true`, `error`, `rows` or `returns`"),
            false => self.answer(&Vec::from_iter(one.key.names().iter().filter_map(|key| one.child(key)))),
        });
        answers.flatten().collect()
    }

    /// A list of error codes is one answer for each.
    fn answer(&mut self, given: &[&Node]) -> Option<Vec<Answer>> {
        if let [first, second, ..] = given {
            let both = format!("expected `{}` or `{}`, not both", first.key.name, second.key.name);
            self.source.wrong(second.span(), format!("{both}; `one_of` lists several accepted answers"));
        }
        let raw = given.first()?;
        let mut answer = Answer::default();
        match (raw.key.name, raw.value()?) {
            ("error", _) => return self.failures(raw),
            ("rows", _) => answer.rows = self.decoded(raw),
            ("returns", rows) => answer.returns = self.source.take(raw.span(), rows_of(&rows)),
            (_, Value::Boolean(true)) => answer.ok = true,
            _ => self.source.wrong(raw.span(), "expected `ok = true`; `error` names the code of an accepted failure"),
        }
        Some(vec![answer])
    }

    fn failures(&mut self, raw: &Node) -> Option<Vec<Answer>> {
        let codes = self.texts(raw, "an error code, or a list of codes")?;
        if codes.is_empty() {
            self.source.wrong(raw.span(), "expected at least one error code");
        }
        codes.iter().for_each(|code| _ = self.source.take(raw.span(), among("an error code", code, Error::CODES)));
        Some(codes.into_iter().map(|code| Answer { error: Some(code), ..Answer::default() }).collect())
    }

    /// One text, or a list of texts.
    pub(super) fn texts(&mut self, raw: &Node, what: &str) -> Option<Vec<String>> {
        let value = raw.value()?;
        let values = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
        let texts: Option<Vec<String>> = values.iter().map(|value| value.as_str().map(str::to_string)).collect();
        texts.or_else(|| self.refuse(raw.span(), format!("expected {what}, in quotes")))
    }
}

fn rows_of(value: &Value) -> Result<Rows, String> {
    let expected = || "expected a list of rows, each a list of values, like [[\"DE\", 2], [\"SE\", 1]]".to_string();
    let row = |row: &Value| row.as_array().ok_or_else(expected)?.iter().map(literal).collect::<Result<Vec<_>, _>>();
    let rows = value.as_array().ok_or_else(expected)?.iter().map(row).collect::<Result<Rows, _>>()?;
    match rows.iter().position(|row| row.len() != rows[0].len()) {
        Some(at) => Err(format!(
            "expected rows of one length; row 1 has {}, row {} has {}",
            rows[0].len(),
            at + 1,
            rows[at].len()
        )),
        None => Ok(rows),
    }
}

fn literal(value: &Value) -> Result<Literal, String> {
    match value {
        Value::String(text) => Ok(Literal::Text(text.clone())),
        Value::Integer(number) => Ok(Literal::Text(number.to_string())),
        Value::Float(number) => Ok(Literal::Text(format!("{number:?}"))),
        Value::Boolean(truth) => Ok(Literal::Text(truth.to_string())),
        Value::Datetime(time) => Ok(Literal::Text(time.to_string())),
        Value::Table(table) if table.is_empty() => Ok(Literal::Null {}),
        other => Err(format!("expected a text, a number, true, false, a date, or {{}} for NULL, found {other}")),
    }
}
