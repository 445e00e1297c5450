//! The store's format number, and what a reader does with bytes of a format that it does not know.
//!
//! `docs/formats.md` lists each stored format and says how to change one. Two rules hold for all of them:
//!
//! * Bytes whose checksum is right are never damage. If they cannot be decoded, another release wrote them. Damage makes a node
//!   give up replicas, which would turn the start of the wrong program into a loss of data.
//! * A stored value is decoded to its last byte. postcard ignores trailing bytes, and a field added by a later release is such bytes.
//!
//! Not here: the file that holds the number (`server::identity`).

#[cfg(test)]
pub(crate) mod golden;

use std::fmt::Display;

use serde::de::DeserializeOwned;

use crate::error::{Error, Invalid, Result};

/// The format that this program writes. It opens stores of this format and of every lower one.
pub const STORE_FORMAT: u32 = 20;

/// The error for intact bytes that this program cannot read. `what` names them, `detail` says what is unknown.
pub(crate) fn unknown(what: &str, detail: impl Display) -> Error {
    Error::invalid(Invalid::Mismatch, format!("{what} is of another format ({detail}): run the version that wrote it"))
}

/// Decodes the postcard form of a stored value whose checksum the caller has verified. `what` names it in the error.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(unknown(what, format_args!("{} bytes follow the last known field", rest.len()))),
        Err(postcard::DeserializerError::Custom(_)) => Err(unknown(what, "an unknown variant or value")),
        Err(err) => Err(unknown(what, err)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_variant_and_an_added_field_are_another_format() {
        type Stored = std::result::Result<u8, u8>;
        assert_eq!(decode::<Stored>(&[1, 7], "it"), Ok(Err(7)));
        let told = |bytes: &[u8]| decode::<Stored>(bytes, "it").unwrap_err().to_string();
        assert_eq!(
            told(&[2, 7]),
            "[mismatch] it is of another format (an unknown variant or value): run the version that wrote it"
        );
        assert!(told(&[1, 7, 0, 0]).starts_with("[mismatch] it is of another format (2 bytes follow"));
        assert!(told(&[1]).starts_with("[mismatch] it is of another format"));
    }
}
