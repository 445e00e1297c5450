//! The options of a COPY, and how they write a field.

use encoding_rs::Encoding;

use crate::error::Invalid;
use crate::pg::failure::{Failure, Outcome};

/// How rows look as text.
#[derive(Clone, Debug)]
pub(in crate::pg) struct Format {
    /// Otherwise it is the text format, which has backslashes in place of quotes.
    pub(super) is_csv: bool,
    pub(super) delimiter: char,
    /// NULL, unless it is quoted.
    pub(super) null: String,
    pub(super) quote: char,
    /// Precedes a quote inside quotes.
    pub(super) escape: char,
    pub(super) header: Header,
    /// A byte order mark overrides it.
    pub(super) encoding: &'static Encoding,
    pub(super) force_quote: Columns,
    /// The NULL text is NULL in these columns even if it is quoted.
    pub(super) force_null: Columns,
    /// The NULL text is never NULL in these columns.
    pub(super) force_not_null: Columns,
}

/// Whether the first line has the names of the columns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Header {
    #[default]
    None,
    Present,
    /// Its names must be those of the columns.
    Match,
}

/// The columns that an option applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Columns {
    All,
    Named(Vec<String>),
}

impl Default for Columns {
    fn default() -> Columns {
        Columns::Named(Vec::new())
    }
}

impl Columns {
    /// Whether the option applies to each of `names`.
    pub(crate) fn among(&self, names: &[String]) -> Outcome<Vec<bool>> {
        let Columns::Named(named) = self else { return Ok(vec![true; names.len()]) };
        if let Some(name) = named.iter().find(|name| !names.contains(name)) {
            let message = format!("an option of COPY names the column {name:?}, which is not copied");
            return Err(Failure::invalid(Invalid::UnknownColumn, message));
        }
        Ok(names.iter().map(|name| named.contains(name)).collect())
    }
}

impl Format {
    /// Appends the field at position `at` to `line`. None is NULL.
    pub(super) fn write(&self, at: usize, value: Option<&str>, force_quote: bool, line: &mut String) {
        if at > 0 {
            line.push(self.delimiter);
        }
        match value {
            None => line.push_str(&self.null),
            Some(value) if self.is_csv => self.write_csv(value, force_quote, line),
            Some(value) => value.chars().for_each(|next| match next {
                '\n' => line.push_str("\\n"),
                '\r' => line.push_str("\\r"),
                '\t' => line.push_str("\\t"),
                '\0' => line.push_str("\\000"),
                _ if next == '\\' || next == self.delimiter => line.extend(['\\', next]),
                _ => line.push(next),
            }),
        }
    }

    fn write_csv(&self, value: &str, force_quote: bool, line: &mut String) {
        let special = [self.delimiter, self.quote, '\r', '\n', '\u{feff}'];
        if !force_quote && value != self.null && value != "\\." && !value.contains(special) {
            return line.push_str(value);
        }
        line.push(self.quote);
        for next in value.chars() {
            line.extend((next == self.quote || next == self.escape).then_some(self.escape));
            line.push(next);
        }
        line.push(self.quote);
    }
}
