//! The records of a COPY FROM that are not written yet. The engine casts their texts, as it does those of an INSERT.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, StringArray};

use super::format::{Format, Header};
use super::reader::{Field, Record, malformed};
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Reason};
use crate::pg::failure::{Failure, Outcome};
use crate::sql::text::parse_bytea;
use crate::sql::{folded_name, shown_columns, suggest};
use crate::types::{Column, ColumnType};

pub(super) struct Batch {
    table: String,
    names: Vec<String>,
    types: Vec<ColumnType>,
    force_null: Vec<bool>,
    force_not_null: Vec<bool>,
    null: String,
    delimiter: char,
    /// What the next record is.
    header: Header,
    records: Vec<Record>,
    /// The bytes of the omitted columns, for each row.
    omitted: usize,
    bytes: usize,
}

/// How closely a field of a header names a column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    None,
    ButPunctuation,
    ButCase,
    Exact,
}

/// The names of some columns in each form that a [`Likeness`] compares.
struct Spellings<'a> {
    exact: BTreeSet<&'a str>,
    lower: BTreeSet<String>,
    folded: BTreeSet<String>,
}

impl Spellings<'_> {
    fn of(columns: &[String]) -> Spellings<'_> {
        Spellings {
            exact: columns.iter().map(String::as_str).collect(),
            lower: columns.iter().map(|name| name.to_lowercase()).collect(),
            folded: columns.iter().map(|name| folded_name(name)).filter(|name| !name.is_empty()).collect(),
        }
    }

    /// How closely `field` names the nearest of the columns.
    fn likeness(&self, field: &str) -> Likeness {
        let field = field.trim();
        let unqualified = field.rsplit('.').next().unwrap_or(field);
        if self.exact.contains(field) {
            Likeness::Exact
        } else if self.lower.contains(&field.to_lowercase()) {
            Likeness::ButCase
        } else if [field, unqualified].iter().any(|name| self.folded.contains(&folded_name(name))) {
            Likeness::ButPunctuation
        } else {
            Likeness::None
        }
    }
}

impl Batch {
    /// For the columns `names` of `table`, or for all of them.
    pub(crate) fn new(table: &TableDef, names: Option<Vec<String>>, format: &Format) -> Outcome<Batch> {
        let all: Vec<String> = shown_columns(&table.schema).map(|column| column.name.clone()).collect();
        let names = names.unwrap_or_else(|| all.clone());
        let type_of = |name: &String| {
            let column = table.schema.column(name).filter(|_| all.contains(name));
            column.map(|(_, column)| column.column_type).ok_or_else(|| {
                let known = suggest(name, all.iter().map(String::as_str));
                Failure::invalid(Invalid::UnknownColumn, format!("table {} has no column {name:?}{known}", table.name))
            })
        };
        let given = BTreeSet::from_iter(&names);
        let omitted = shown_columns(&table.schema).filter(|column| !given.contains(&column.name));
        let omitted = omitted.map(Column::default_bytes).sum();
        Ok(Batch {
            table: table.name.clone(),
            types: names.iter().map(type_of).collect::<Outcome<_>>()?,
            force_null: format.force_null.among(&names)?,
            force_not_null: format.force_not_null.among(&names)?,
            names,
            null: format.null.clone(),
            delimiter: format.delimiter,
            header: format.header,
            records: Vec::new(),
            omitted,
            bytes: 0,
        })
    }

    pub(crate) fn table(&self) -> &str {
        &self.table
    }

    pub(crate) fn width(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn rows(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.omitted_bytes()
    }

    /// The bytes that the engine will add to the records, for the columns that the COPY omits.
    pub(crate) fn omitted_bytes(&self) -> usize {
        self.records.len() * self.omitted
    }

    pub(crate) fn push(&mut self, record: Record) -> Outcome<()> {
        let (found, width) = (record.fields.len(), self.width());
        if width > 1 && matches!(&record.fields[..], [only] if only.text.trim().is_empty()) {
            return Ok(());
        }
        if found != width {
            let (columns, delimiter) = (self.names.join(", "), self.delimiter);
            let problem = format!(
                "has {found} fields with the delimiter {delimiter:?}, and COPY expects {width}: {columns}. Check FORMAT and DELIMITER"
            );
            return Err(malformed(record.line, &problem));
        }
        match std::mem::take(&mut self.header) {
            Header::None => {
                self.bytes += record.fields.iter().map(|field| field.text.len() + size_of::<Field>()).sum::<usize>();
                self.records.push(record);
                Ok(())
            }
            header => self.check_header(&record, header),
        }
    }

    /// Fields go by position. A header that puts one of the columns elsewhere would load it into another column.
    fn check_header(&self, record: &Record, header: Header) -> Outcome<()> {
        let all = Spellings::of(&self.names);
        for (at, (field, name)) in record.fields.iter().zip(&self.names).enumerate() {
            let own = Spellings::of(std::slice::from_ref(name)).likeness(&field.text);
            let names_another = all.likeness(&field.text) > own;
            if names_another || header == Header::Match && own < Likeness::ButCase {
                let problem = format!(
                    "has the header {:?} in field {}, where COPY expects {name:?}; list the columns in the file's order: COPY {} (..)",
                    field.text,
                    at + 1,
                    self.table
                );
                return Err(malformed(record.line, &problem));
            }
        }
        Ok(())
    }

    /// Empties the batch, and returns its rows with the line of each.
    pub(crate) fn take(&mut self) -> Outcome<Option<(RecordBatch, Vec<u64>)>> {
        if self.records.is_empty() {
            return Ok(None);
        }
        let columns =
            (0..self.width()).map(|at| Ok((&self.names[at], self.column(at)?))).collect::<Outcome<Vec<_>>>()?;
        let rows = RecordBatch::try_from_iter(columns).expect("each column has a cell for each record");
        self.bytes = 0;
        Ok(Some((rows, self.records.drain(..).map(|record| record.line).collect())))
    }

    fn column(&self, at: usize) -> Outcome<ArrayRef> {
        let texts = self.records.iter().map(|record| {
            let field = &record.fields[at];
            let is_null =
                if field.is_null { !self.force_not_null[at] } else { self.force_null[at] && field.text == self.null };
            (!is_null).then_some(field.text.as_str())
        });
        Ok(match self.types[at] {
            ColumnType::String => Arc::new(texts.collect::<StringArray>()),
            ColumnType::Binary => {
                let cell = |(text, record): (Option<&str>, &Record)| {
                    let problem = || format!("has no valid bytea, like \\x00ff, in column {:?}", self.names[at]);
                    text.map(|text| parse_bytea(text).ok_or_else(|| malformed(record.line, &problem()))).transpose()
                };
                Arc::new(texts.zip(&self.records).map(cell).collect::<Outcome<BinaryArray>>()?)
            }
            _ => {
                let cell = |(text, record): (Option<_>, &Record)| {
                    text.map(|text| self.castable(str::trim(text), at, record.line)).transpose()
                };
                Arc::new(texts.zip(&self.records).map(cell).collect::<Outcome<StringArray>>()?)
            }
        })
    }

    /// `text` in a form that the engine casts to the column `at`, which is neither STRING nor BINARY.
    fn castable<'a>(&self, text: &'a str, at: usize, line: u64) -> Outcome<&'a str> {
        let of = self.types[at];
        let invalid = |hint: &str| {
            let column = format!("column {:?} of table {}", self.names[at], self.table);
            let message = format!("line {line}: '{text:.60}' is not a valid {of}, the type of {column}; {hint}");
            Failure::from(Error::invalid(Invalid::WrongType, message).with_reason(Reason::InvalidValue))
        };
        if text.is_empty() {
            return Err(invalid("to read it as NULL, use the option FORCE_NULL or NULL"));
        }
        if !(text.contains(['.', 'e', 'E']) && of.to_arrow().is_integer() && text.parse::<f64>().is_ok()) {
            return Ok(text);
        }
        match text.split_once('.') {
            // pandas writes an integer column that has a NULL as 1.0, 2.0, ..
            Some((whole, zeros)) if zeros.bytes().all(|digit| digit == b'0') => Ok(whole),
            // A spreadsheet that writes 1.23457E+17 has lost digits.
            _ => Err(invalid("write it without a fraction or an exponent")),
        }
    }
}

/// An error of the engine about a row of a batch, with the row's line in place of its position.
pub(super) fn with_line(err: Error, lines: &[u64]) -> Error {
    let Error::Invalid { code: Invalid::WrongType | Invalid::OutOfRange | Invalid::NotNull, message, .. } = &err else {
        return err;
    };
    let (line, problem) = match (lines, err.bad_row()) {
        ([line], _) => (*line, message),
        (_, Some(row)) if row.index < lines.len() => (lines[row.index], &row.problem),
        _ => return err,
    };
    let message = format!("line {line}: {problem}");
    err.with_message(message)
}
