//! Decodes the bytes of a user's text file.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::Charset;

/// Bytes that are not text.
pub(in crate::scenario) struct Undecodable {
    /// The text before them.
    pub before: String,
    pub cause: String,
}

impl Undecodable {
    pub(super) fn line(&self) -> u32 {
        self.before.matches('\n').count() as u32 + 1
    }
}

/// The text without its byte order mark. The mark decides the encoding, then `given`. Without either, the text is UTF-16, UTF-8 or
/// Windows-1252, if it looks so.
pub(in crate::scenario) fn decode(bytes: &[u8], given: Option<Charset>) -> Result<String, Undecodable> {
    if bytes.starts_with(b"\xff\xfe\0\0") || bytes.starts_with(b"\0\0\xfe\xff") {
        return Err(Undecodable { before: String::new(), cause: "UTF-32 is not supported".to_string() });
    }
    if let Some((encoding, mark)) = Encoding::for_bom(bytes) {
        return strictly(encoding, &bytes[mark..]);
    }
    match (given, bytes) {
        (Some(Charset(encoding)), _) => strictly(encoding, bytes),
        (None, [1..=255, 0, _, 0, ..]) => strictly(UTF_16LE, bytes),
        (None, [0, 1..=255, 0, _, ..]) => strictly(UTF_16BE, bytes),
        (None, _) => strictly(UTF_8, bytes).or_else(|wrong| western(bytes).ok_or(wrong)),
    }
}

fn strictly(encoding: &'static Encoding, bytes: &[u8]) -> Result<String, Undecodable> {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or_default();
    let mut text = String::with_capacity(room);
    match decoder.decode_to_string_without_replacement(bytes, &mut text, true) {
        (DecoderResult::Malformed(wrong, after), read) => {
            let byte = bytes[read.saturating_sub(usize::from(wrong) + usize::from(after))];
            let cause = format!("expected text in {}, found the byte 0x{byte:02x}", encoding.name());
            Err(Undecodable { before: text, cause })
        }
        _ => Ok(text),
    }
}

/// The bytes as Windows-1252, if that gives Western text. Any bytes decode in it, so other encodings and damaged UTF-8 are
/// recognized by what they turn into: runs of accented letters, unassigned codes, symbols inside words.
fn western(bytes: &[u8]) -> Option<String> {
    let has_utf8 = bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii());
    let has_runs = bytes.windows(4).any(|run| run.iter().all(|byte| !byte.is_ascii()));
    let is_rare = |byte: &u8| matches!(byte, 0x81..=0x83 | 0x86..=0x89 | 0x8d | 0x8f | 0x90 | 0x98 | 0x9d);
    let is_symbol = |byte: u8| matches!(byte, 0xa1..=0xa5 | 0xaf | 0xb1 | 0xb3 | 0xb6 | 0xb9 | 0xbc..=0xbf);
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte >= 0xc0;
    let splits_word = bytes.windows(3).any(|run| is_letter(run[0]) && is_symbol(run[1]) && is_letter(run[2]));
    let is_western = !(has_utf8 || has_runs || splits_word || bytes.iter().any(is_rare));
    is_western.then(|| WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned())
}
