//! Reads the text files that users write: configurations and SQL scripts.

use std::fmt::Display;
use std::path::Path;

use engine::error::{Error, Invalid, Result};

pub fn read(path: &Path) -> Result<String> {
    decode(&bytes_of(path)?, path.display())
}

#[expect(clippy::disallowed_methods, reason = "a user's file is not in a store")]
pub fn bytes_of(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|err| Error::io(&err, path.display()))
}

/// UTF-8, or UTF-16 with a byte order mark. `source` names the bytes in an error.
pub fn decode(bytes: &[u8], source: impl Display) -> Result<String> {
    let (encoding, mark) = encoding_rs::Encoding::for_bom(bytes).unwrap_or((encoding_rs::UTF_8, 0));
    let (text, is_malformed) = encoding.decode_without_bom_handling(&bytes[mark..]);
    // UTF-16 without a mark is valid UTF-8 that is full of NUL.
    match text.find(|c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER)) {
        None => Ok(text.into_owned()),
        Some(at) => {
            let line = text[..at].matches('\n').count() + 1;
            let message = format!("{source} is not {} text (line {line}); save it as UTF-8", encoding.name());
            Err(Error::invalid(Invalid::Option, message))
        }
    }
}
