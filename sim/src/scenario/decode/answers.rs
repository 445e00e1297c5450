//! The keys of a step that say which answers it accepts: `error`, `rows`, `returns` and `one_of`.

use std::ops::Range;

use engine::error::Error;
use toml::{Spanned, Value};

use super::super::answer::{Answer, Literal, Rows};
use super::super::position::one_of;
use super::super::raw;
use super::{Decoder, place};

impl Decoder<'_> {
    /// Empty if the step accepts any success.
    pub(super) fn answers(&mut self, raw: &mut raw::Step) -> Vec<Answer> {
        let own = raw::Answer { ok: None, error: raw.error.take(), rows: raw.rows.take(), returns: raw.returns.take() };
        let Some(listed) = raw.one_of.take() else { return self.answer(own) };
        if let Some(at) = keys(&own).into_iter().find_map(|(_, at)| at) {
            self.source.wrong(at, "`one_of` lists all accepted answers; move this key into the list");
        }
        if listed.get_ref().is_empty() {
            self.source.wrong(listed.span(), "expected at least one answer, like `{ rows = 1 }`");
        }
        let mut answers = Vec::new();
        for one in listed.into_inner() {
            if keys(one.get_ref()).iter().all(|(_, at)| at.is_none()) {
                self.source.wrong(one.span(), "expected `ok = true`, `error`, `rows` or `returns`");
            }
            answers.extend(self.answer(one.into_inner()));
        }
        answers
    }

    /// A list of error codes is one answer for each.
    fn answer(&mut self, raw: raw::Answer) -> Vec<Answer> {
        let given: Vec<_> = keys(&raw).into_iter().filter_map(|(key, at)| Some((key, at?))).collect();
        match given.as_slice() {
            [] => return Vec::new(),
            [_] => {}
            [(first, _), (second, at), ..] => {
                let message =
                    format!("expected `{first}` or `{second}`, not both; `one_of` lists several accepted answers");
                self.source.wrong(at.clone(), message);
            }
        }
        if let Some(ok) = raw.ok.as_ref().filter(|ok| !ok.get_ref()) {
            self.source.wrong(ok.span(), "expected `ok = true`; `error` names the code of an accepted failure");
        }
        if let Some(error) = &raw.error {
            let failure = |code: String| Answer { error: Some(code), ..Answer::default() };
            let codes = self.texts(error, "an error code, or a list of codes");
            if codes.is_empty() && error.get_ref().as_array().is_some_and(Vec::is_empty) {
                self.source.wrong(error.span(), "expected at least one error code");
            }
            for unknown in codes.iter().filter(|code| !Error::CODES.contains(&code.as_str())) {
                self.source.wrong(error.span(), one_of("an error code", unknown, Error::CODES));
            }
            return codes.into_iter().map(failure).collect();
        }
        let returns = raw.returns.and_then(|rows| self.source.take(rows.span(), rows_of(rows.get_ref())));
        vec![Answer { ok: raw.ok.is_some(), error: None, rows: self.number(&raw.rows, 0, i64::MAX), returns }]
    }

    /// One text, or a list of texts.
    pub(super) fn texts(&mut self, raw: &Spanned<Value>, what: &str) -> Vec<String> {
        let values = raw.get_ref().as_array().map_or(std::slice::from_ref(raw.get_ref()), Vec::as_slice);
        let texts: Option<Vec<String>> = values.iter().map(|value| value.as_str().map(str::to_string)).collect();
        self.source.take(raw.span(), texts.ok_or_else(|| format!("expected {what}, in quotes"))).unwrap_or_default()
    }
}

fn keys(raw: &raw::Answer) -> [(&'static str, Option<Range<usize>>); 4] {
    [("ok", place(&raw.ok)), ("error", place(&raw.error)), ("rows", place(&raw.rows)), ("returns", place(&raw.returns))]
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
