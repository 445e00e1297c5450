//! The cells of a text file, before they have types.

use arrow::array::{ArrayRef, RecordBatch};
use engine::catalog::TableDef;
use engine::types::{ColumnDefault, Value};

use super::cells::Converter;
use super::columns::{Names, absent, absent_bytes};
use super::{Mistake, TEXT_VALUES_MAX, cast, check_bytes, check_rows, shown};
use crate::outcome::effect::Effect;
use crate::scenario::Load;

/// A split text file.
#[derive(Default)]
pub(super) struct Sheet {
    /// The names of its columns.
    pub names: Vec<String>,
    pub header_line: Option<u32>,
    pub rows: Vec<Row>,
    /// Semicolons separate its fields, as where the comma is the decimal mark.
    pub has_semicolons: bool,
    /// Why the rows end before the file does. It counts unless the step's `rows` stops earlier.
    pub stopped: Option<Mistake>,
    values: usize,
}

pub(super) struct Row {
    pub line: u32,
    pub cells: Vec<Cell>,
}

pub(super) struct Cell {
    /// Index into [`Sheet::names`].
    pub column: usize,
    pub line: u32,
    pub kind: Kind,
    pub text: Box<str>,
}

/// How a cell is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A field whose quotes, if any, have no meaning. It may stand for NULL.
    Bare,
    /// A quoted field or a JSON string.
    Quoted,
    /// Any other JSON value.
    Literal,
    /// JSON's `null`.
    Null,
}

impl Sheet {
    pub(super) fn push(&mut self, row: Row) -> Result<(), Mistake> {
        self.values += row.cells.len().max(1);
        if self.values > TEXT_VALUES_MAX {
            return Err(too_many_values(row.line));
        }
        self.rows.push(row);
        Ok(())
    }

    /// The rows that the step asks for, with the table's columns and types.
    pub(super) fn into_rows(mut self, load: &Load, table: &TableDef) -> Result<(RecordBatch, Effect), Mistake> {
        let count = self.count(load.rows)?;
        let names = Names::new(table, &load.dialect)?;
        let file: Vec<&str> = self.names.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
        let of_header = |message| Mistake { line: self.header_line, message };
        let filled = names.check(&file, &load.dialect).map_err(of_header)?;
        let columns = table.schema.columns();
        if count.saturating_mul(columns.len()) > TEXT_VALUES_MAX {
            return Err(too_many_values(self.rows[TEXT_VALUES_MAX / columns.len()].line));
        }
        let mut types: Vec<_> = columns.iter().map(|column| column.column_type).collect();
        for (name, to) in &load.casts {
            let unknown = || of_header(format!("`casts` names {name:?}, which is not a column that is loaded"));
            types[names.position(name).ok_or_else(unknown)?] = to.0;
        }
        let by_column = self.by_column(&names, columns.len())?;
        let lacking = by_column.iter().map(|cells| count.saturating_sub(cells.len()) as u64);
        check_bytes(columns.iter().zip(lacking).map(|(column, rows)| absent_bytes(column, rows)).sum(), count as u64)?;
        let mut arrays: Vec<ArrayRef> = Vec::new();
        for ((column, cells), read_as) in columns.iter().zip(by_column).zip(types) {
            let Some((_, first)) = cells.first() else {
                arrays.push(absent(column, count));
                continue;
            };
            let name = &self.names[first.column];
            let number = self.header_line.map_or(String::new(), |_| format!("{} ", first.column + 1));
            let wrong = |line, cause: String| Mistake::at(line, format!("column {number}{}: {cause}", shown(name)));
            let all: Vec<&Cell> = cells.iter().map(|(_, cell)| *cell).collect();
            let converter = Converter::new(name, read_as, &all, &load.dialect, self.has_semicolons);
            let converter = converter.map_err(|(line, cause)| wrong(line, cause))?;
            // A JSON object may lack the key.
            let missing = match &column.default {
                Some(ColumnDefault::Constant(value)) if read_as == column.column_type => value.clone(),
                _ => Value::Null,
            };
            let mut values = vec![missing; count];
            for (row, cell) in cells.iter().take_while(|(row, _)| *row < count) {
                values[*row] = converter.value(cell).map_err(|cause| wrong(cell.line, cause))?;
            }
            if let Some(row) = values.iter().position(Value::is_null).filter(|_| !column.nullable) {
                let cause = format!("the value is missing, but {}.{} is NOT NULL", table.name, column.name);
                return Err(wrong(self.rows[row].line, cause));
            }
            let read = Value::to_array(&values, read_as);
            arrays.push(cast(&read, column.column_type).map_err(|err| {
                let row = (0..count).find(|row| cast(&read.slice(*row, 1), column.column_type).is_err());
                wrong(self.rows[row.unwrap_or(0)].line, err.to_string())
            })?);
        }
        Ok((RecordBatch::try_new(table.schema.to_arrow(), arrays).map_err(Mistake::of_file)?, filled))
    }

    /// How many rows are loaded.
    fn count(&mut self, wanted: Option<u64>) -> Result<usize, Mistake> {
        let found = self.rows.len() as u64;
        if let Some(mistake) = self.stopped.take().filter(|_| wanted.is_none_or(|wanted| wanted > found)) {
            return Err(mistake);
        }
        check_rows(wanted, found).map_err(Mistake::of_file)?;
        let last = self.rows.last().ok_or_else(|| Mistake::of_file("the file has no rows"))?;
        let label = last.cells.iter().map(|cell| cell.text.trim_end_matches(':')).find(|text| !text.is_empty());
        let is_total = |label: &&str| ["total", "totals", "grand total"].contains(&label.to_lowercase().as_str());
        if let Some(label) = label.filter(is_total).filter(|_| wanted.is_none() && self.header_line.is_some()) {
            let message = format!(
                "the last row begins with {} and looks like a row of totals; set `rows = {}` to leave it out, or `rows = {found}` \
                 to load it",
                shown(label),
                found - 1
            );
            return Err(Mistake::at(last.line, message));
        }
        Ok(wanted.unwrap_or(found) as usize)
    }

    /// For each column of the table, its cells with the index of their row.
    fn by_column(&self, names: &Names<'_>, columns: usize) -> Result<Vec<Vec<(usize, &Cell)>>, Mistake> {
        let places: Vec<_> = self.names.iter().map(|name| (names.position(name), names.is_exact(name))).collect();
        let mut by_column: Vec<Vec<(usize, &Cell)>> = vec![Vec::new(); columns];
        for (row, cell) in
            self.rows.iter().enumerate().flat_map(|(at, row)| row.cells.iter().map(move |cell| (at, cell)))
        {
            let (Some(position), is_exact) = places[cell.column] else { continue };
            let cells = &mut by_column[position];
            match cells.last().copied().filter(|(last, _)| *last == row) {
                None => cells.push((row, cell)),
                Some((_, other)) if places[other.column].1 == is_exact => {
                    let (one, two) = (shown(&self.names[other.column]), shown(&self.names[cell.column]));
                    let message = format!("{one} and {two} name the same column; rename or remove one");
                    return Err(Mistake::at(self.header_line.unwrap_or(cell.line), message));
                }
                Some(_) if is_exact => {
                    cells.pop();
                    cells.push((row, cell));
                }
                Some(_) => {}
            }
        }
        Ok(by_column)
    }
}

pub(super) fn too_many_values(line: u32) -> Mistake {
    let message = format!("the limit for a text file is {TEXT_VALUES_MAX} values; load fewer `rows`, or use Parquet");
    Mistake::at(line, message)
}
