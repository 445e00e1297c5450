//! Arrow batches on the wire and in the log: the IPC record-batch message without the schema message,
//! which the reader knows already (by table and schema version) and which would outweigh a small write.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, Float32Type, Float64Type, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, StreamWriter};
use arrow::ipc::{MetadataVersion, root_as_message};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Memory of the cells of one row at most, see [`row_bytes`]. A column of 2,048 of them, which are read together, is
/// just what an Arrow array can hold.
pub(crate) const ROW_BYTES: usize = 1 << 20;

/// A batch of this size is encoded without copies, at the price of encoding its schema.
const LARGE_BYTES: usize = 256 << 10;

/// Bytes that are no batch of the expected columns.
#[derive(Debug, thiserror::Error)]
#[error("not a batch of the expected columns: {0}")]
pub struct ColumnarError(String);

impl From<ArrowError> for ColumnarError {
    fn from(err: ArrowError) -> Self {
        ColumnarError(err.to_string())
    }
}

/// Memory of the cells of each row of `batch`, about: in the order of the rows.
pub fn row_bytes(batch: &RecordBatch) -> Vec<usize> {
    let mut bytes = vec![0; batch.num_rows()];
    for column in batch.columns() {
        let offsets = match column.data_type() {
            DataType::Utf8 => Some(column.as_string::<i32>().value_offsets()),
            DataType::Binary => Some(column.as_binary::<i32>().value_offsets()),
            _ => None,
        };
        let width = column.data_type().primitive_width().unwrap_or(size_of::<i32>());
        bytes.iter_mut().for_each(|bytes| *bytes += width);
        let lengths = offsets.into_iter().flat_map(|offsets| offsets.windows(2)).map(|pair| pair[1] - pair[0]);
        bytes.iter_mut().zip(lengths).for_each(|(bytes, length)| *bytes += length as usize);
    }
    bytes
}

/// `column` with one value for what is not a number. `0.0 / 0.0` has a sign, another one on other processors, by which
/// it would be less than all others, and not equal to `'NaN'`.
pub fn with_one_nan(column: &ArrayRef) -> ArrayRef {
    match column.data_type() {
        DataType::Float64 if column.as_primitive::<Float64Type>().values().iter().any(|cell| cell.is_nan()) => {
            let cells = column.as_primitive::<Float64Type>();
            Arc::new(cells.unary::<_, Float64Type>(|cell| if cell.is_nan() { f64::NAN } else { cell }))
        }
        DataType::Float32 if column.as_primitive::<Float32Type>().values().iter().any(|cell| cell.is_nan()) => {
            let cells = column.as_primitive::<Float32Type>();
            Arc::new(cells.unary::<_, Float32Type>(|cell| if cell.is_nan() { f32::NAN } else { cell }))
        }
        _ => column.clone(),
    }
}

/// The rows of `batch` without its schema: length of the IPC message (u32, little endian), message, body.
///
/// # Panics
/// If a column is dictionary-encoded: no [`ColumnType`](super::ColumnType) is.
pub fn encode_batch(batch: &RecordBatch) -> Bytes {
    try_encode_batch(batch).expect("plain columns have an IPC form")
}

/// As [`encode_batch`], for columns of any type; an error if one is dictionary-encoded, or has such a part.
pub(crate) fn try_encode_batch(batch: &RecordBatch) -> Result<Bytes, ColumnarError> {
    let mut dictionaries = DictionaryTracker::new(false);
    let (others, encoded) = IpcDataGenerator::default().encode(
        batch,
        &mut dictionaries,
        &IpcWriteOptions::default(),
        &mut IpcWriteContext::default(),
    )?;
    if !others.is_empty() {
        return Err(ColumnarError("a column is dictionary-encoded".to_string()));
    }
    let mut bytes = BytesMut::with_capacity(4 + encoded.ipc_message.len() + encoded.arrow_data.len());
    bytes.put_u32_le(encoded.ipc_message.len() as u32);
    bytes.put_slice(&encoded.ipc_message);
    bytes.put_slice(&encoded.arrow_data);
    Ok(bytes.freeze())
}

/// As [`encode_batch`], but a large batch is written straight into one buffer. Its message is then padded, so this
/// cannot replace that function: store format 1 has checksums of its bytes.
pub(crate) fn encode_bulk(batch: &RecordBatch) -> Bytes {
    let cells = batch.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or_default());
    let bytes: usize = cells.sum();
    if bytes < LARGE_BYTES {
        return encode_batch(batch);
    }

    // Each column also has a bitmap of its NULLs, its part of the message, and padding.
    let room = bytes + batch.num_columns() * (batch.num_rows() / 8 + 512);
    let plain = "plain columns have an IPC form";
    let mut stream = StreamWriter::try_new(Vec::with_capacity(room), batch.schema_ref()).expect(plain);
    stream.get_mut().clear();
    stream.write(batch).expect(plain);
    // In an IPC stream, a batch is a marker of four bytes and then our form.
    Bytes::from(std::mem::take(stream.get_mut())).slice(size_of::<u32>()..)
}

/// The rows that [`encode_batch`] wrote, as a batch of `schema`. The bytes are validated, buffers are shared with them.
pub fn decode_batch(bytes: &Bytes, schema: &SchemaRef) -> Result<RecordBatch, ColumnarError> {
    let broken = |what: &str| ColumnarError(what.to_string());
    let mut rest = bytes.clone();
    if rest.remaining() < 4 {
        return Err(broken("shorter than its header"));
    }
    let message_len = rest.get_u32_le() as usize;
    if rest.remaining() < message_len {
        return Err(broken("shorter than its message"));
    }
    let message = rest.split_to(message_len);
    let message = root_as_message(&message).map_err(|err| ColumnarError(err.to_string()))?;
    let header = message.header_as_record_batch().ok_or_else(|| broken("its message is not a record batch"))?;
    let body = Buffer::from(rest);
    // Arrow's reader panics where a buffer reaches beyond the body.
    let inside = |offset: i64, len: i64| {
        offset >= 0 && len >= 0 && offset.checked_add(len).is_some_and(|end| end as usize <= body.len())
    };
    if !header.buffers().is_some_and(|buffers| buffers.iter().all(|buffer| inside(buffer.offset(), buffer.length()))) {
        return Err(broken("its body is shorter than its message says"));
    }
    let version: MetadataVersion = message.version();
    #[expect(clippy::disallowed_types, reason = "Arrow asks for one; it is empty")]
    let dictionaries = std::collections::HashMap::new();
    Ok(arrow::ipc::reader::read_record_batch(&body, header, schema.clone(), &dictionaries, None, &version)?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, StringArray};
    use arrow::datatypes::{DataType, Field, Schema};

    use super::*;

    fn batch() -> RecordBatch {
        let schema = Schema::new(vec![Field::new("a", DataType::Int64, false), Field::new("b", DataType::Utf8, true)]);
        let a = Int64Array::from(vec![1, -2, 3]);
        let b = StringArray::from(vec![Some("x"), None, Some("")]);
        RecordBatch::try_new(Arc::new(schema), vec![Arc::new(a), Arc::new(b)]).unwrap()
    }

    #[test]
    fn a_batch_comes_back_as_it_went() {
        let batch = batch();
        assert_eq!(decode_batch(&encode_batch(&batch), &batch.schema()).unwrap(), batch);
        let slice = batch.slice(1, 1);
        assert_eq!(decode_batch(&encode_batch(&slice), &batch.schema()).unwrap(), slice);
    }

    #[test]
    fn a_large_batch_and_its_slices_come_back_as_they_went() {
        let small = batch();
        let large = arrow::compute::concat_batches(&small.schema(), &vec![small.clone(); LARGE_BYTES / 16]).unwrap();
        for batch in [large.slice(1, 2), large.slice(7, large.num_rows() - 9), large] {
            assert_eq!(decode_batch(&encode_bulk(&batch), &batch.schema()).unwrap(), batch);
        }
    }

    #[test]
    fn damaged_bytes_are_an_error() {
        let batch = batch();
        let bytes = encode_batch(&batch);
        for len in [0, 3, 10, bytes.len() / 2] {
            assert!(decode_batch(&bytes.slice(..len), &batch.schema()).is_err(), "{len} bytes were taken for a batch");
        }
    }
}
