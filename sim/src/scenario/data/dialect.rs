//! The keys of a `load` step that say how its file is written. Each is needed only where the file does not tell.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use chrono::format::{Item, StrftimeItems};
use encoding_rs::Encoding;
use serde::{Deserialize, Serialize};

use crate::text::{as_text, one_of};

/// How a data file is written. What is absent is detected.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Dialect {
    /// The text of the file, if the scenario holds it. The file is then not read.
    pub content: Option<String>,
    /// The kind of file.
    pub format: Option<Format>,
    /// The character encoding of a text file.
    pub encoding: Option<Charset>,
    /// What separates the fields of a CSV file.
    pub delimiter: Option<Delimiter>,
    /// Whether a CSV file has a header. Without one, its columns are the table's, in order.
    pub header: Option<bool>,
    /// What precedes the fraction of a number.
    pub decimal: Option<DecimalMark>,
    /// How dates and timestamps are written.
    pub date_format: Option<DateFormat>,
    /// The texts that stand for NULL.
    pub null: Option<Vec<String>>,
    /// For a column of the table, its name in the file. An empty name says that the file lacks the column.
    pub columns: BTreeMap<String, String>,
}

impl Dialect {
    /// Whether the step sets none of the keys.
    pub(crate) fn is_detected(&self) -> bool {
        *self == Dialect::default()
    }
}

/// The kinds of data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Apache Parquet.
    Parquet,
    /// Delimited text.
    Csv,
    /// Delimited text, with tabs unless the header shows another delimiter.
    Tsv,
    /// JSON objects, one after the other or in one array.
    Jsonl,
}

impl Format {
    /// The values of the key `format`.
    pub(crate) const WORDS: &[&str] = &["parquet", "csv", "tsv", "jsonl"];

    /// The format of the file at `path` that begins with `start`. `given` is the step's key.
    pub(super) fn of(path: &Path, start: &[u8], given: Option<Format>) -> Result<Format, String> {
        const FOREIGN: &[(&[u8], &str)] = &[
            (b"PK\x03\x04", "a spreadsheet or a ZIP archive; export or unpack it as CSV"),
            (b"\xd0\xcf\x11\xe0", "an Excel workbook; export it as CSV"),
            (b"\x1f\x8b", "compressed with gzip; unpack it"),
            (b"\x28\xb5\x2f\xfd", "compressed with zstd; unpack it"),
            (b"version https://git-lfs", "a Git LFS pointer; run `git lfs pull`"),
        ];
        if let Some((_, what)) = FOREIGN.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(format!("the file is {what}"));
        }
        let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        match (given, extension.as_str()) {
            (Some(given), _) => Ok(given),
            // A Thrift field header follows the magic. A CSV header may begin with the same four letters.
            _ if start.starts_with(b"PAR1\x15") => Ok(Format::Parquet),
            (_, "" | "txt" | "dat") if start.trim_ascii_start().starts_with(b"{") => Ok(Format::Jsonl),
            (_, "" | "txt" | "dat" | "psv") => Ok(Format::Csv),
            (_, "tab") => Ok(Format::Tsv),
            (_, "pq") => Ok(Format::Parquet),
            (_, extension) => extension.parse().map_err(|_| {
                format!("the extension does not tell the format; set `format` to one of {}", Format::WORDS.join(", "))
            }),
        }
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        match text.to_lowercase().as_str() {
            "parquet" => Ok(Format::Parquet),
            "csv" => Ok(Format::Csv),
            "tsv" => Ok(Format::Tsv),
            "jsonl" | "ndjson" | "json" => Ok(Format::Jsonl),
            _ => Err(one_of("a format", text, Format::WORDS)),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Format::WORDS[*self as usize])
    }
}

/// A character encoding, by any of its labels in the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charset(pub(super) &'static Encoding);

impl FromStr for Charset {
    type Err = String;

    fn from_str(text: &str) -> Result<Charset, String> {
        let labels = [text.to_string(), text.replace('-', ""), text.replace('_', "-")];
        let found = labels.iter().find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()));
        found.map(Charset).ok_or_else(|| {
            format!("expected an encoding like \"utf-8\", \"windows-1250\", \"shift_jis\" or \"gbk\", found {text:?}")
        })
    }
}

impl fmt::Display for Charset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

/// The ASCII character between two fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delimiter(pub(super) u8);

impl FromStr for Delimiter {
    type Err = String;

    fn from_str(text: &str) -> Result<Delimiter, String> {
        match text.as_bytes() {
            b"tab" | b"\\t" => Ok(Delimiter(b'\t')),
            [one] if !one.is_ascii_alphanumeric() && !b"\"\r\n".contains(one) => Ok(Delimiter(*one)),
            _ => Err(format!("expected one character like \",\", \";\", \"|\" or \"\\t\", found {text:?}")),
        }
    }
}

impl fmt::Display for Delimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", char::from(self.0))
    }
}

/// What precedes the fraction of a number. The other mark may separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalMark {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

impl FromStr for DecimalMark {
    type Err = String;

    fn from_str(text: &str) -> Result<DecimalMark, String> {
        match text {
            "." | "point" => Ok(DecimalMark::Point),
            "," | "comma" => Ok(DecimalMark::Comma),
            _ => Err(format!("expected \".\" or \",\", found {text:?}")),
        }
    }
}

impl fmt::Display for DecimalMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == DecimalMark::Point { "." } else { "," })
    }
}

/// How dates are written, besides the spellings that have only one meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DateFormat {
    /// `31/01/2024`
    DayFirst,
    /// `01/31/2024`
    MonthFirst,
    /// Seconds since 1970.
    UnixSeconds,
    /// Milliseconds since 1970.
    UnixMilliseconds,
    /// Days since 30 December 1899, as spreadsheets count them.
    Spreadsheet,
    /// A `strftime` pattern.
    Pattern(String),
}

impl DateFormat {
    const NAMED: [(&str, DateFormat); 5] = [
        ("day first", DateFormat::DayFirst),
        ("month first", DateFormat::MonthFirst),
        ("unix seconds", DateFormat::UnixSeconds),
        ("unix milliseconds", DateFormat::UnixMilliseconds),
        ("spreadsheet", DateFormat::Spreadsheet),
    ];
}

impl FromStr for DateFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<DateFormat, String> {
        let words = text.to_lowercase().replace(['-', '_'], " ");
        if let Some((_, format)) = DateFormat::NAMED.into_iter().find(|(name, _)| *name == words) {
            return Ok(format);
        }
        if text.contains('%') && StrftimeItems::new(text).all(|item| item != Item::Error) {
            return Ok(DateFormat::Pattern(text.to_string()));
        }
        Err(one_of(
            "a pattern like \"%d/%m/%y %H:%M\" or a named format",
            text,
            &DateFormat::NAMED.map(|(name, _)| name),
        ))
    }
}

impl fmt::Display for DateFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let DateFormat::Pattern(pattern) = self {
            return f.write_str(pattern);
        }
        f.write_str(DateFormat::NAMED.into_iter().find(|(_, format)| format == self).map_or("", |(name, _)| name))
    }
}

as_text!(Format, Charset, Delimiter, DecimalMark, DateFormat);
