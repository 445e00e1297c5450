//! Estimates the stored bytes of each version. A column chunk's bytes are divided by the lengths of its cells.

use arrow::array::{Array, ArrayRef, AsArray};
use parquet::basic::Type;
use parquet::file::metadata::ColumnChunkMetaData;
use tokio::task::yield_now;

use super::Sst;
use super::reader::{Content, Span};
use crate::error::Result;

impl Sst {
    /// The bytes of the column chunks whose cells may differ in length. An unreadable file counts none.
    pub(crate) fn uneven_bytes(&self) -> u64 {
        let groups = self.content().into_iter().flat_map(|content| content.footer.metadata().row_groups());
        groups.flat_map(|group| group.columns()).filter(|chunk| is_uneven(chunk)).map(bytes_of).sum()
    }

    /// Shows the bytes of each version to `see`, in the file's order. It reads only the uneven column chunks.
    pub(crate) async fn weigh(&self, see: &mut (dyn FnMut(f64) + Send)) -> Result<()> {
        let content = self.content()?;
        for (number, group) in content.footer.metadata().row_groups().iter().enumerate() {
            let even_bytes: u64 = group.columns().iter().filter(|chunk| !is_uneven(chunk)).map(bytes_of).sum();
            let rows = content.index.groups[number].rows;
            let mut widths = vec![even_bytes as f64 / f64::from(rows); rows as usize];

            for (column, chunk) in group.columns().iter().enumerate() {
                if !is_uneven(chunk) {
                    continue;
                }
                let lengths = content.lengths(number, column).await?;
                let scale = bytes_of(chunk) as f64 / lengths.iter().sum::<f64>();
                widths.iter_mut().zip(lengths).for_each(|(width, length)| *width += length * scale);
            }
            widths.into_iter().for_each(&mut *see);
        }
        Ok(())
    }
}

impl Content {
    /// The length of each cell of a column chunk.
    async fn lengths(&self, group: usize, column: usize) -> Result<Vec<f64>> {
        let whole = Span { group, blocks: 0..self.index.groups[group].blocks.len() };
        let mut decoder = self.decoder(vec![column], &[whole], self.index.block_rows as usize)?;
        let mut lengths = Vec::new();
        while let Some(batch) = self.decode(&mut decoder).await? {
            lengths.extend((0..batch.num_rows()).map(|row| length(batch.column(0), row)));
            yield_now().await;
        }
        Ok(lengths)
    }
}

/// Whether it has strings, binary values, or both NULLs and values.
fn is_uneven(chunk: &ColumnChunkMetaData) -> bool {
    let nulls = chunk.statistics().and_then(|statistics| statistics.null_count_opt()).unwrap_or(0);
    nulls < chunk.num_values() as u64 && (nulls > 0 || chunk.column_type() == Type::BYTE_ARRAY)
}

fn bytes_of(chunk: &ColumnChunkMetaData) -> u64 {
    chunk.byte_range().1
}

/// The bytes of a cell before compression. A NULL takes one bit.
fn length(cells: &ArrayRef, row: usize) -> f64 {
    if cells.is_null(row) {
        return 0.125;
    }
    let of_string = cells.as_string_opt::<i32>().map(|cells| cells.value_length(row));
    let of_value = of_string.or_else(|| cells.as_binary_opt::<i32>().map(|cells| cells.value_length(row)));
    f64::from(of_value.unwrap_or(0)) + 4.0
}
