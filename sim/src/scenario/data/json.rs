//! Splits JSON Lines, or one JSON array of objects.
//!
//! `serde_json` reads each key and each value. The objects are walked here, because a number must keep its digits: through a
//! `serde_json::Value`, a DECIMAL would pass through a float.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::sheet::{Cell, Kind, Row, Sheet, too_many_values};
use super::{Mistake, TEXT_VALUES_MAX, shown};

/// The different keys of a file at most.
const KEYS_MAX: usize = 10_000;

pub(super) fn split(text: &str) -> Sheet {
    let mut walk = Walk { rest: text, line: 1, sheet: Sheet::default(), columns: BTreeMap::new() };
    walk.sheet.stopped = walk.file().err();
    walk.sheet
}

struct Walk<'a> {
    rest: &'a str,
    line: u32,
    sheet: Sheet,
    columns: BTreeMap<String, usize>,
}

impl<'a> Walk<'a> {
    fn file(&mut self) -> Result<(), Mistake> {
        let mut in_array = self.eat('[');
        loop {
            if in_array && self.eat(']') {
                in_array = false;
            }
            self.skip_space();
            match (self.rest.is_empty(), in_array) {
                (true, true) => return Err(self.expected("`]`")),
                (true, false) => return Ok(()),
                (false, _) => self.object()?,
            }
            self.eat(',');
        }
    }

    fn object(&mut self) -> Result<(), Mistake> {
        let mut row = Row { line: self.line, cells: Vec::new() };
        if !self.eat('{') {
            return Err(self.expected("a JSON object like {\"id\": 1}"));
        }
        while !self.eat('}') {
            if !self.rest.starts_with('"') {
                return Err(self.expected("a key in double quotes"));
            }
            let (name, _) = self.value::<String>("a key")?;
            if !self.eat(':') {
                return Err(self.expected(&format!("`:` after the key {}", shown(&name))));
            }
            self.skip_space();
            let line = self.line;
            let (kind, text) = self.cell(&format!("column {}", shown(&name)))?;
            if !self.eat(',') && !self.rest.starts_with('}') {
                return Err(self.expected(&format!("`,` or `}}` after the value of {}", shown(&name))));
            }
            row.cells.push(Cell { column: self.column(name)?, line, kind, text });
            if row.cells.len() > TEXT_VALUES_MAX {
                return Err(too_many_values(line));
            }
        }
        self.sheet.push(row)
    }

    fn column(&mut self, name: String) -> Result<usize, Mistake> {
        if let Some(column) = self.columns.get(&name) {
            return Ok(*column);
        }
        let column = self.sheet.names.len();
        if column == KEYS_MAX {
            return Err(Mistake::at(self.line, format!("the limit for a JSON file is {KEYS_MAX} different keys")));
        }
        self.sheet.names.push(name.clone());
        self.columns.insert(name, column);
        Ok(column)
    }

    /// A nested array or object stays JSON text.
    fn cell(&mut self, what: &str) -> Result<(Kind, Box<str>), Mistake> {
        if self.rest.starts_with('"') {
            return self.value::<String>(what).map(|(text, _)| (Kind::Quoted, text.into()));
        }
        // Python writes these, although JSON does not have them.
        if let Some(word) = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| self.rest.starts_with(word)) {
            return Ok((Kind::Literal, self.advance(word.len()).into()));
        }
        let (_, written) = self.value::<IgnoredAny>(what)?;
        Ok((if written == "null" { Kind::Null } else { Kind::Literal }, written.into()))
    }

    /// The next value, and how it is written.
    fn value<T: DeserializeOwned>(&mut self, what: &str) -> Result<(T, &'a str), Mistake> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<T>();
        match values.next() {
            Some(Ok(value)) => Ok((value, self.advance(values.byte_offset()))),
            Some(Err(err)) => {
                let cause = err.to_string();
                let cause = cause.split(" at line ").next().unwrap_or_default();
                Err(Mistake::at(self.line, format!("{what}: invalid JSON at {}: {cause}", self.next_text())))
            }
            None => Err(self.expected("a value")),
        }
    }

    fn eat(&mut self, mark: char) -> bool {
        self.skip_space();
        let is_next = self.rest.starts_with(mark);
        self.advance(usize::from(is_next));
        is_next
    }

    /// Concatenated files have byte order marks between their lines.
    fn skip_space(&mut self) {
        let after = self.rest.trim_start_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
        self.advance(self.rest.len() - after.len());
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (passed, rest) = self.rest.split_at(bytes);
        self.line += (passed.matches(['\n', '\r']).count() - passed.matches("\r\n").count()) as u32;
        self.rest = rest;
        passed
    }

    fn expected(&self, what: &str) -> Mistake {
        Mistake::at(self.line, format!("expected {what}, found {}", self.next_text()))
    }

    fn next_text(&self) -> String {
        self.rest.lines().next().map_or("the end of the file".to_string(), shown)
    }
}
