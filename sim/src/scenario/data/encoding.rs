//! Decodes the bytes of a user's text file.
//!
//! A byte order mark takes precedence over the key `encoding`. Bytes that do not decode are refused with their line,
//! and so is a NUL in the first line.

use encoding_rs::{DecoderResult, UTF_8};

use super::Charset;

/// Bytes that are not text.
pub(in crate::scenario) struct Undecodable {
    /// The text before them.
    pub before: String,
    pub cause: String,
}

impl Undecodable {
    /// Their line. A line ends with LF, CRLF or CR.
    pub(super) fn line(&self) -> u32 {
        self.before.replace("\r\n", "\n").matches(['\r', '\n']).count() as u32 + 1
    }
}

/// The text without its byte order mark. The mark decides the encoding, then `given`. Without either, it is UTF-8.
pub(in crate::scenario) fn decode(bytes: &[u8], given: Option<Charset>) -> Result<String, Undecodable> {
    let mut decoder = given.map_or(UTF_8, |Charset(encoding)| encoding).new_decoder();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or_default();
    let mut text = String::with_capacity(room);
    let (result, read) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    let refuse = |before: &str, byte: u8| {
        let cause = format!("expected text in {}, found the byte 0x{byte:02x}", decoder.encoding().name());
        Err(Undecodable { before: before.to_string(), cause })
    };

    // ASCII text in a wider encoding decodes without an error, with NULs between its characters.
    let start = text.len() - text.trim_start_matches(['\r', '\n']).len();
    if let Some(nul) = text[start..].split(['\r', '\n']).next().and_then(|first| first.find('\0')) {
        return refuse(&text[..start + nul], 0);
    }
    match result {
        DecoderResult::Malformed(wrong, after) => {
            refuse(&text, bytes[read.saturating_sub(usize::from(wrong) + usize::from(after))])
        }
        _ => Ok(text),
    }
}
