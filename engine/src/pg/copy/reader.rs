//! From the bytes of a COPY to records, wherever the messages cut them.
//!
//! The `csv` crate does not report whether a field was quoted, and that is what tells NULL from the empty string.

use encoding_rs::{Decoder, DecoderResult};

use super::format::Format;
use crate::error::Invalid;
use crate::pg::failure::{Failure, Outcome};

/// Maximum number of fields of a record. The protocol counts columns in 16 bits.
const FIELDS: usize = i16::MAX as usize;

/// One row of the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// Where it begins, counted from 1.
    pub line: u64,
    pub fields: Vec<Field>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Field {
    /// Without quotes and escapes.
    pub text: String,
    /// It was written as the NULL text, without quotes.
    pub is_null: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Plain,
    /// After a backslash of the text format.
    Backslash,
    /// `is_inner`: the quote was not the first character of its field.
    Quoted {
        is_inner: bool,
    },
    /// After the escape character inside quotes. If that is the quote itself, it may have closed them.
    Escaped {
        is_inner: bool,
    },
}

pub(super) struct Reader {
    format: Format,
    decoder: Decoder,
    /// Maximum size of a record.
    most_bytes: usize,
    state: State,
    /// The current field: without its quotes, but with the backslashes of the text format.
    field: String,
    was_quoted: bool,
    record: Record,
    record_bytes: usize,
    line: u64,
    is_after_return: bool,
    /// The line `\.` has ended the data.
    is_over: bool,
}

impl Reader {
    pub(crate) fn new(format: Format, most_bytes: usize) -> Reader {
        Reader {
            decoder: format.encoding.new_decoder(),
            format,
            most_bytes,
            state: State::Plain,
            field: String::new(),
            was_quoted: false,
            record: Record { line: 1, fields: Vec::new() },
            record_bytes: 0,
            line: 1,
            is_after_return: false,
            is_over: false,
        }
    }

    /// The size of the record that is not complete yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.record_bytes
    }

    /// The records that `bytes` complete. `is_last`: the input ends with them.
    pub(crate) fn feed(&mut self, bytes: &[u8], is_last: bool) -> Outcome<Vec<Record>> {
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.expect("a piece is small"));
        let (decoded, _) = self.decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
        let mut records = Vec::new();
        text.chars().try_for_each(|next| self.step(next, &mut records))?;
        if decoded != DecoderResult::InputEmpty {
            let (line, name) = (self.line, self.decoder.encoding().name());
            let message =
                format!("line {line} is not {name}; name the encoding, as in (FORMAT csv, ENCODING 'WIN1252')");
            return Err(Failure::new("22021", Invalid::Syntax, message));
        }
        if is_last {
            match self.state {
                State::Plain => {}
                State::Escaped { .. } if self.format.escape == self.format.quote => {}
                State::Backslash => return Err(malformed(self.record.line, "ends with a backslash")),
                _ => return Err(malformed(self.record.line, "has a quote that is never closed")),
            }
            if self.record_bytes > 0 {
                self.end_record(&mut records)?;
            }
        }
        Ok(records)
    }

    fn step(&mut self, next: char, records: &mut Vec<Record>) -> Outcome<()> {
        let is_second_half = std::mem::replace(&mut self.is_after_return, next == '\r') && next == '\n';
        let is_break = matches!(next, '\r' | '\n');
        self.line += u64::from(is_break && !is_second_half);
        self.record_bytes += next.len_utf8();
        if self.record_bytes > self.most_bytes {
            let (line, most) = (self.record.line, self.most_bytes);
            let message =
                format!("the row at line {line} exceeds {most} bytes (pg_message_bytes); is a quote not closed?");
            return Err(Failure::limit(message));
        }
        if next == '\0' && self.line == 1 {
            return Err(malformed(1, "has a NUL byte; if the data is UTF-16, convert it to UTF-8"));
        }
        let Format { is_csv, delimiter, quote, escape, .. } = self.format;
        if let State::Escaped { is_inner } = self.state {
            self.state = State::Quoted { is_inner };
            if next == quote || next == escape {
                self.field.push(next);
                return Ok(());
            } else if escape == quote {
                self.state = State::Plain;
            } else {
                self.field.push(escape);
            }
        }
        match self.state {
            State::Quoted { is_inner } if next == escape => self.state = State::Escaped { is_inner },
            State::Quoted { .. } if next == quote => self.state = State::Plain,
            // PostgreSQL would join the lines up to the next stray quote into one row.
            State::Quoted { is_inner: true } if is_break => {
                return Err(malformed(
                    self.record.line,
                    "has a quote inside a field; quote the field and double the quote",
                ));
            }
            State::Quoted { .. } | State::Escaped { .. } => self.field.push(next),
            State::Backslash => {
                self.field.push(next);
                self.state = State::Plain;
            }
            State::Plain if is_second_half && self.record_bytes == 1 => self.record_bytes = 0,
            State::Plain if is_break => self.end_record(records)?,
            State::Plain if next == delimiter => self.end_field()?,
            State::Plain if is_csv && next == quote => {
                self.state = State::Quoted { is_inner: !self.field.is_empty() };
                self.was_quoted = true;
            }
            State::Plain => {
                self.field.push(next);
                if !is_csv && next == '\\' {
                    self.state = State::Backslash;
                }
            }
        }
        Ok(())
    }

    fn end_field(&mut self) -> Outcome<()> {
        let written = std::mem::take(&mut self.field);
        let is_null = !std::mem::take(&mut self.was_quoted) && written == self.format.null;
        let text = match self.format.is_csv || !written.contains('\\') {
            true => written,
            false => unescape(&written).ok_or_else(|| malformed(self.record.line, "has escapes that are not UTF-8"))?,
        };
        if self.record.fields.len() == FIELDS {
            return Err(malformed(self.record.line, &format!("has more than {FIELDS} fields")));
        }
        self.record.fields.push(Field { text, is_null });
        Ok(())
    }

    fn end_record(&mut self, records: &mut Vec<Record>) -> Outcome<()> {
        let is_alone = self.record.fields.is_empty() && !self.was_quoted;
        let (is_marker, is_blank) = (is_alone && self.field == "\\.", is_alone && self.field.is_empty());
        if self.is_over && !is_blank {
            return Err(malformed(self.record.line, "follows the end marker \\."));
        }
        self.is_over |= is_marker;
        self.end_field()?;
        let record = std::mem::replace(&mut self.record, Record { line: self.line, fields: Vec::new() });
        records.extend((!self.is_over).then_some(record));
        self.record_bytes = 0;
        Ok(())
    }
}

/// The error for a line that is not in the format of the COPY.
pub(super) fn malformed(line: u64, problem: &str) -> Failure {
    Failure::new("22P04", Invalid::Syntax, format!("line {line} {problem}"))
}

/// A field of the text format without its backslashes.
fn unescape(written: &str) -> Option<String> {
    let (mut bytes, mut rest) = (Vec::new(), written.as_bytes());
    // The byte that the digits at the start of `digits` spell, and their number.
    let number = |digits: &[u8], radix: u32, most: usize| {
        let digits = digits.iter().take(most).map_while(|digit| char::from(*digit).to_digit(radix));
        digits.fold((0, 0), |(sum, count), digit| ((u32::from(sum) * radix + digit) as u8, count + 1))
    };
    loop {
        let (byte, length) = match rest {
            [] => return String::from_utf8(bytes).ok(),
            [b'\\', b'0'..=b'7', ..] => {
                let (byte, count) = number(&rest[1..], 8, 3);
                (byte, 1 + count)
            }
            [b'\\', b'x', digit, ..] if digit.is_ascii_hexdigit() => {
                let (byte, count) = number(&rest[2..], 16, 2);
                (byte, 2 + count)
            }
            [b'\\', letter, ..] => {
                let control = b"btnvfr".iter().position(|known| known == letter);
                (control.map_or(*letter, |at| 8 + at as u8), 2)
            }
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::{Copy, parse};
    use super::*;
    use crate::pg::words::Words;
    use crate::sql::tokenize;

    const FORMATS: [&str; 4] = ["", "CSV", "(FORMAT csv, DELIMITER ';', NULL 'NA', ESCAPE '\\')", "DELIMITER ','"];

    fn format(options: &str) -> Format {
        match parse(&mut Words(&tokenize(&format!("t FROM STDIN {options}")).unwrap())).unwrap() {
            Copy::From { format, .. } => format,
            other => panic!("{other:?}"),
        }
    }

    fn read(format: Format, bytes: &[u8], piece: usize) -> Outcome<Vec<Vec<Option<String>>>> {
        let (mut reader, mut records) = (Reader::new(format, 1 << 16), Vec::new());
        for piece in bytes.chunks(piece) {
            records.extend(reader.feed(piece, false)?);
        }
        records.extend(reader.feed(&[], true)?);
        let cell = |field: Field| (!field.is_null).then_some(field.text);
        Ok(records.into_iter().map(|record| record.fields.into_iter().map(cell).collect()).collect())
    }

    #[test]
    fn a_file_reads_the_same_however_it_was_saved() {
        let plain = "ä,\"\"\n,\"b\"\"\"\n";
        let expected = vec![vec![Some("ä".to_string()), Some(String::new())], vec![None, Some("b\"".to_string())]];
        let utf16: Vec<u8> = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [plain.replace('\n', "\r\n"), plain.replace('\n', "\r"), format!("\u{feff}{}", plain.trim_end())];
        for bytes in texts.iter().map(String::as_bytes).chain([format!("{plain}\\.\n").as_bytes(), &utf16]) {
            assert_eq!(read(format("CSV"), bytes, 1), Ok(expected.clone()), "{bytes:?}");
        }
        let latin1 = b"\xe4,\"\"\n,\"b\"\"\"\n";
        assert_eq!(read(format("CSV ENCODING 'WIN1252'"), latin1, 3), Ok(expected));
        for (bytes, cause) in [
            (&latin1[..], "line 1 is not UTF-8"),
            (b"a\n\"b\nc", "line 2 has a quote that is never closed"),
            (b"5\" nail\n6\" nail\n", "line 1 has a quote inside a field"),
            (b"a\r\n\\.\r\nb\r\n", "line 3 follows the end marker"),
        ] {
            let message = read(format("CSV"), bytes, 2).unwrap_err().message;
            assert!(message.contains(cause), "{message}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn rows_come_back_as_they_were_written(
            rows in prop::collection::vec(prop::collection::vec(prop::option::of("[NA.,;\"\\\\\t\r\nä1x]{0,4}"), 1..4), 0..4),
            options in prop::sample::select(&FORMATS[..]),
            piece in 1..9_usize,
        ) {
            let (format, mut text) = (format(options), String::new());
            for row in &rows {
                row.iter().enumerate().for_each(|(at, cell)| format.write(at, cell.as_deref(), false, &mut text));
                text.push('\n');
            }
            prop_assert_eq!(read(format, text.as_bytes(), piece), Ok(rows));
        }

        #[test]
        fn any_bytes_read_the_same_wherever_they_are_cut(
            bytes in prop::collection::vec(prop::sample::select(&b"a7x.N,;\"\\\t\r\n\0\xc3\xa4\xff\xfe"[..]), 0..24),
            options in prop::sample::select(&FORMATS[..]),
        ) {
            prop_assert_eq!(read(format(options), &bytes, 1).ok(), read(format(options), &bytes, 100).ok());
        }
    }
}
