//! Checks that every count in an answer is backed by bytes.
//!
//! The codec reserves memory for an array before it reads the elements, so a wrong count would abort the process.

use self::Field::{Array, Blob, Fixed, Integers, Text};

/// A field of a struct on the wire.
pub(super) enum Field {
    /// Numbers of so many bytes together.
    Fixed(usize),
    Text,
    Blob,
    /// An array of 32-bit numbers.
    Integers,
    /// An array of structs.
    Array(&'static [Field]),
}

/// One version of an answer.
pub(super) struct Shape {
    pub version: i16,
    /// Lengths are varints, and each struct ends with tagged fields.
    is_flexible: bool,
    fields: &'static [Field],
}

const fn shape(version: i16, fields: &'static [Field]) -> Shape {
    Shape { version, is_flexible: false, fields }
}

const BROKERS: Field = Array(&[Fixed(4), Text, Fixed(4), Text]);

pub(super) const API_VERSIONS: Shape = shape(0, &[Fixed(2), Array(&[Fixed(6)])]);
pub(super) const SASL_HANDSHAKE: Shape = shape(1, &[Fixed(2), Array(&[Text])]);
pub(super) const SASL_AUTHENTICATE: Shape = shape(0, &[Fixed(2), Text, Blob]);
pub(super) const LIST_OFFSETS: Shape = shape(2, &[Fixed(4), Array(&[Text, Array(&[Fixed(22)])])]);
pub(super) const EPOCH_ENDS: Shape = shape(2, &[Fixed(4), Array(&[Text, Array(&[Fixed(18)])])]);
pub(super) const PRODUCER_ID: Shape = shape(1, &[Fixed(16)]);
pub(super) const PRODUCE: Shape = shape(7, &[Array(&[Text, Array(&[Fixed(30)])]), Fixed(4)]);
/// The first version that may carry zstd.
pub(super) const FETCH: Shape = shape(10, &[Fixed(10), Array(&[Text, Array(&[Fixed(30), Array(&[Fixed(16)]), Blob])])]);
pub(super) const METADATA: Shape = shape(
    4,
    &[Fixed(4), BROKERS, Text, Fixed(4), Array(&[Fixed(2), Text, Fixed(1), Array(&[Fixed(10), Integers, Integers])])],
);
const PARTITIONS: Field = Array(&[Fixed(14), Integers, Integers, Integers]);
/// Versions 7 and 8 have leader epochs too, but their brokers can report old ones during a reassignment.
pub(super) const METADATA_WITH_EPOCHS: Shape = Shape {
    version: 9,
    is_flexible: true,
    fields: &[Fixed(4), BROKERS, Text, Fixed(4), Array(&[Fixed(2), Text, Fixed(1), PARTITIONS, Fixed(4)]), Fixed(4)],
};
/// The first version with the id of a topic.
pub(super) const METADATA_WITH_IDS: Shape = Shape {
    version: 10,
    is_flexible: true,
    fields: &[Fixed(4), BROKERS, Text, Fixed(4), Array(&[Fixed(2), Text, Fixed(17), PARTITIONS, Fixed(4)]), Fixed(4)],
};

impl Shape {
    /// Whether `body` starts with a whole answer of this shape.
    pub(crate) fn fits(&self, mut body: &[u8]) -> bool {
        self.skip_struct(self.fields, &mut body).is_some()
    }

    fn skip_struct(&self, fields: &[Field], bytes: &mut &[u8]) -> Option<()> {
        for field in fields {
            let skipped = match field {
                Fixed(width) => *width,
                Text => self.length(2, bytes)?,
                Blob => self.length(4, bytes)?,
                Integers => self.length(4, bytes)?.checked_mul(4)?,
                Array(element) => {
                    (0..self.length(4, bytes)?).try_for_each(|_| self.skip_struct(element, bytes))?;
                    0
                }
            };
            bytes.split_off(..skipped)?;
        }
        for _ in 0..if self.is_flexible { varint(bytes)? } else { 0 } {
            let (_tag, size) = (varint(bytes)?, varint(bytes)?);
            bytes.split_off(..usize::try_from(size).ok()?)?;
        }
        Some(())
    }

    /// A length of `width` bytes. That of a null is 0.
    fn length(&self, width: usize, bytes: &mut &[u8]) -> Option<usize> {
        if self.is_flexible {
            return usize::try_from(varint(bytes)?.saturating_sub(1)).ok();
        }
        let digits = bytes.split_off(..width)?;
        let is_null = digits.iter().all(|byte| *byte == 0xff);
        Some(if is_null { 0 } else { digits.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)) })
    }
}

/// Takes an unsigned varint.
pub(super) fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::{BrokerId, MetadataResponse};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn a_whole_answer_fits_and_no_prefix_does() {
        let partition = MetadataResponsePartition::default().with_replica_nodes(vec![BrokerId(1), BrokerId(2)]);
        let answer = MetadataResponse::default()
            .with_brokers(vec![MetadataResponseBroker::default().with_host("kafka".into())])
            .with_topics(vec![MetadataResponseTopic::default().with_partitions(vec![partition])]);
        for shape in [METADATA, METADATA_WITH_EPOCHS, METADATA_WITH_IDS] {
            let mut bytes = Vec::new();
            answer.encode(&mut bytes, shape.version).unwrap();
            assert!(shape.fits(&bytes));
            assert!((0..bytes.len()).all(|length| !shape.fits(&bytes[..length])));
        }
    }

    #[test]
    fn a_count_without_elements_does_not_fit() {
        assert!(API_VERSIONS.fits(&[0, 0, 0, 0, 0, 0]));
        assert!(!API_VERSIONS.fits(&[0, 0, 0x7f, 0xff, 0xff, 0xff]));
    }
}
