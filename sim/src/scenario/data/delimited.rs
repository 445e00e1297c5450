//! Splits CSV and TSV. The header is the first line that names the most columns of the table, and it decides the delimiter.
//!
//! Lines end with LF, CRLF or CR, and a quoted field can contain them. Title lines, a byte order mark, empty rows,
//! trailing delimiters and spaces around unquoted fields are ignored.

use std::collections::BTreeSet;

use csv::{Reader, ReaderBuilder, StringRecord};
use engine::catalog::TableDef;

use super::columns::Names;
use super::sheet::{Cell, Kind, Row, Sheet, too_many_values};
use super::{Delimiter, Dialect, Format, Mistake, TEXT_VALUES_MAX, shown};
use crate::scenario::Load;
use crate::text::counted;

/// The header is among so many first lines that are not empty.
const HEADER_WITHIN: usize = 100;
/// The length of a line at most. The `csv` crate keeps eight bytes for each field.
const LINE_BYTES_MAX: usize = 4 << 20;

pub(super) fn split(text: &str, format: Format, load: &Load, table: &TableDef) -> Result<Sheet, Mistake> {
    let dialect = &load.dialect;
    let text = text.replace("\r\n", "\n");
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    if text.trim().is_empty() {
        return Err(Mistake::of_file("the file is empty"));
    }
    if let Some(long) = text.split('\n').position(|line| line.len() > LINE_BYTES_MAX) {
        return Err(Mistake::at(long as u32 + 1, format!("the limit for a line is {} MiB", LINE_BYTES_MAX >> 20)));
    }
    let (declared, body) = without_sep_line(&text);
    let delimiters = match dialect.delimiter.or(declared) {
        Some(Delimiter(given)) => vec![given],
        None if format == Format::Tsv => b"\t,;|".to_vec(),
        None => b",;\t|".to_vec(),
    };
    let has_header = dialect.header.unwrap_or(true);
    let (delimiter, start) = match has_header {
        true => find_header(body, &delimiters, table, dialect)?,
        false => {
            let width =
                |delimiter: u8| reader(body, delimiter).records().flatten().next().map_or(0, |first| first.len());
            let fits = delimiters.iter().copied().find(|delimiter| width(*delimiter) == table.schema.columns().len());
            (fits.unwrap_or(delimiters[0]), 0)
        }
    };
    let start = text.len() - body.len() + start;
    let first_line = lines_in(&text[..start]) + 1;
    if load.rows.is_none() && fields_in(&text[start..], delimiter) > 2 * TEXT_VALUES_MAX {
        return Err(Mistake { line: None, ..too_many_values(first_line) });
    }
    let (tidy, bad_quote) = tidy_quotes(&text[start..], delimiter, first_line);
    let mut sheet = Sheet::default();
    sheet.has_semicolons = delimiter == b';';
    if !has_header {
        sheet.names = table.schema.columns().iter().map(|column| column.name.clone()).collect();
    }
    sheet.stopped = read_rows(&mut sheet, &tidy, delimiter, first_line).err().or(bad_quote);
    // A writer that quotes everything writes NULL as "".
    if sheet.rows.iter().flat_map(|row| &row.cells).all(|cell| cell.kind == Kind::Quoted) {
        let cells = sheet.rows.iter_mut().flat_map(|row| &mut row.cells);
        cells.filter(|cell| cell.text.is_empty()).for_each(|cell| cell.kind = Kind::Bare);
    }
    Ok(sheet)
}

fn reader(text: &str, delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes())
}

fn lines_in(text: &str) -> u32 {
    text.bytes().filter(|byte| *byte == b'\n').count() as u32
}

/// An estimate that refuses a file far past the limit without splitting it. It also counts empty lines and trailing delimiters.
fn fields_in(text: &str, delimiter: u8) -> usize {
    let unquoted = text.split('"').step_by(2);
    unquoted.map(|part| part.matches(char::from(delimiter)).count() + part.matches('\n').count()).sum()
}

/// Excel's first line `sep=;` declares the delimiter.
fn without_sep_line(text: &str) -> (Option<Delimiter>, &str) {
    let Some((first, rest)) = text.split_once('\n') else { return (None, text) };
    let first = first.trim_matches('"').to_lowercase();
    match first.strip_prefix("sep=").and_then(|declared| declared.get(..1)?.parse().ok()) {
        Some(delimiter) => (Some(delimiter), rest),
        None => (None, text),
    }
}

/// The delimiter, and the offset of the header.
fn find_header(text: &str, delimiters: &[u8], table: &TableDef, dialect: &Dialect) -> Result<(u8, usize), Mistake> {
    let names = Names::new(table, dialect)?;
    let mut best = None;
    let mut offset = 0;
    let lines = text.split_inclusive('\n').map(|line| {
        offset += line.len();
        (offset - line.len(), line)
    });
    for (start, _) in lines.filter(|(_, line)| !line.trim().is_empty()).take(HEADER_WITHIN) {
        for delimiter in delimiters {
            // From each line on by itself: a stray quote in a title must not swallow the header.
            let rest = &text[start..text.floor_char_boundary(start + (64 << 10))];
            let Some(record) = reader(rest, *delimiter).records().flatten().next() else { continue };
            let named: BTreeSet<usize> = record.iter().filter_map(|name| names.position(name.trim())).collect();
            if named.len() > best.map_or(0, |(most, _, _)| most) {
                best = Some((named.len(), *delimiter, start));
            }
        }
        if best.is_some_and(|(most, _, _)| most == table.schema.columns().len()) {
            break;
        }
    }
    best.map(|(_, delimiter, start)| (delimiter, start)).ok_or_else(|| {
        let columns: Vec<&str> = table.schema.columns().iter().map(|column| column.name.as_str()).collect();
        Mistake::of_file(format!(
            "none of the first {HEADER_WITHIN} lines names a column of table {} ({}); the file begins with {}. Set `columns` for \
             other names, `delimiter` for another delimiter, or `header = false`",
            table.name,
            columns.join(", "),
            shown(text.trim_start().lines().next().unwrap_or_default())
        ))
    })
}

/// The text without spaces around quoted fields, up to the first row with a wrong quote. The `csv` crate accepts any input: it
/// would read an unclosed quote to the end of the file, and split `a, "b, c"` into three fields.
fn tidy_quotes(text: &str, delimiter: u8, first_line: u32) -> (String, Option<Mistake>) {
    let ends = [char::from(delimiter), '\n', '\r'];
    let is_padding = |c: char| c == ' ' && delimiter != b' ';
    let mut tidy = String::with_capacity(text.len());
    let (mut rest, mut row_start, mut column) = (text, 0, 1);
    while !rest.is_empty() {
        let unpadded = rest.trim_start_matches(is_padding);
        if unpadded.starts_with('"') {
            let closed = quoted_length(unpadded).map(|length| unpadded.split_at(length));
            let closed = closed.map(|(field, after)| (field, after.trim_start_matches(is_padding)));
            let Some((field, after)) = closed.filter(|(_, after)| after.is_empty() || after.starts_with(ends)) else {
                let line = first_line + lines_in(&tidy);
                let message = format!(
                    "column {column}: the quote that opens {} is not closed at the end of the field; a quote inside a quoted \
                     field is written twice",
                    shown(unpadded.lines().next().unwrap_or_default())
                );
                tidy.truncate(row_start);
                return (tidy, Some(Mistake::at(line, message)));
            };
            tidy.push_str(field);
            rest = after;
        } else {
            let (field, after) = rest.split_at(rest.find(ends).unwrap_or(rest.len()));
            tidy.push_str(field);
            rest = after;
        }
        match rest.bytes().next() {
            None => break,
            Some(end) if end == delimiter => {
                tidy.push(ends[0]);
                column += 1;
            }
            Some(_) => {
                tidy.push('\n');
                (row_start, column) = (tidy.len(), 1);
            }
        }
        rest = &rest[1..];
    }
    (tidy, None)
}

/// The length of the quoted field that `text` begins with, including its quotes.
fn quoted_length(text: &str) -> Option<usize> {
    let mut end = 0;
    while text[end..].starts_with('"') {
        end += text[end + 1..].find('"')? + 2;
    }
    Some(end)
}

/// Adds the rows of tidy `text`. The first is the header, unless the sheet has names.
fn read_rows(sheet: &mut Sheet, text: &str, delimiter: u8, first_line: u32) -> Result<(), Mistake> {
    let mut reader = reader(text, delimiter);
    let mut record = StringRecord::new();
    // The `csv` crate does not tell which fields were quoted, so `at` follows it through the text.
    let (mut at, mut line) = (0, first_line);
    let byte = |at: usize| text.as_bytes().get(at).copied();
    while reader.read_record(&mut record).map_err(|err| Mistake::at(line, err.to_string()))? {
        while byte(at) == Some(b'\n') {
            (at, line) = (at + 1, line + 1);
        }
        let mut row = Row { line, cells: Vec::with_capacity(record.len()) };
        for (column, field) in record.iter().enumerate() {
            let (kind, text, quotes) = match byte(at) {
                Some(b'"') => (Kind::Quoted, field, 2 + field.matches('"').count()),
                _ => (Kind::Bare, field.trim(), 0),
            };
            row.cells.push(Cell { column, line, kind, text: text.into() });
            at += field.len() + quotes + 1;
            line += lines_in(field);
        }
        line += 1;
        // DOS tools end a file with Ctrl-Z.
        let is_empty = |cell: &Cell| matches!(cell.text.trim(), "" | "\u{1a}");
        let is_one_empty_text = sheet.names.len() == 1 && row.cells.iter().all(|cell| cell.kind == Kind::Quoted);
        let Some(last) = row.cells.iter().rposition(|cell| !is_empty(cell)).or(is_one_empty_text.then_some(0)) else {
            continue;
        };
        if sheet.names.is_empty() {
            sheet.names = row.cells[..=last].iter().map(|cell| cell.text.trim().to_string()).collect();
            sheet.header_line = Some(row.line);
            continue;
        }
        let width = sheet.names.len();
        if row.cells.len() < width || last >= width {
            return Err(wrong_width(sheet, &row, last, delimiter));
        }
        row.cells.truncate(width);
        let is_name = |(cell, name): (&Cell, &String)| cell.text.trim_start_matches('\u{feff}') == name.as_str();
        if width > 1 && row.cells.iter().zip(&sheet.names).all(is_name) {
            return Err(Mistake::at(row.line, "the row repeats the names of the columns; remove it"));
        }
        sheet.push(row)?;
    }
    Ok(())
}

/// `last` is the row's last field that is not empty.
fn wrong_width(sheet: &Sheet, row: &Row, last: usize, delimiter: u8) -> Mistake {
    let (width, found) = (sheet.names.len(), counted(row.cells.len() as u64, "field"));
    let expected = if sheet.header_line.is_some() { "the header" } else { "the table" };
    let cause = match sheet.names.get(row.cells.len()) {
        Some(name) => {
            format!("column {} {} is missing after {}", row.cells.len() + 1, shown(name), shown(&row.cells[last].text))
        }
        None => format!(
            "column {} is {}. A value that contains {:?} needs quotes",
            last + 1,
            shown(&row.cells[last].text),
            char::from(delimiter)
        ),
    };
    Mistake::at(row.line, format!("the row has {found}, but {expected} has {width}: {cause}"))
}
