//! Matches the columns of a file, and its partition folders, to the columns of a table.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use crc32fast::Hasher;

use super::keys::check_key;
use super::pandas::{RangeIndex, is_unnamed_index};
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::protocol::load::Folder;
use crate::sql::{suggest, to_column};
use crate::types::{Column, ColumnType, Value, encode_key};

/// The value of a partition folder whose rows have NULL.
const NULL_FOLDER: &str = "__HIVE_DEFAULT_PARTITION__";

impl Folder {
    /// None if `name` is no such name. `is_inside`: the folder is below the one that is ingested, so its column is part
    /// of the data. Any other folder counts only if the table has its column.
    pub fn parse(name: &str, is_inside: bool) -> Option<Folder> {
        let (column, value) = name.split_once('=').filter(|(column, _)| !column.is_empty())?;
        Some(Folder { column: unescaped(column), value: unescaped(value), is_inside })
    }

    /// Its value as one cell of `column`.
    fn cell(&self, column: &Column, table: &TableDef) -> Result<ArrayRef> {
        let is_text = matches!(column.column_type, ColumnType::String | ColumnType::Binary);
        let is_null = self.value == NULL_FOLDER || (!is_text && ["", "NULL"].contains(&self.value.as_str()));
        let text: ArrayRef = Arc::new(StringArray::from(vec![(!is_null).then_some(self.value.as_str())]));
        let cell = check_key(&text, &text, column, table).and_then(|()| to_column(&text, column, &table.name));
        cell.map_err(|err| match err {
            Error::Invalid { code, message, .. } => {
                Error::invalid(code, format!("folder {}={}: {message}", self.column, self.value))
            }
            err => err,
        })
    }
}

/// `text` with each `%2F` replaced by its byte. It stays as it is if the result is not UTF-8.
fn unescaped(text: &str) -> String {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some((first, after)) = rest.split_first() {
        let digit = |at: usize| char::from(*after.get(at)?).to_digit(16);
        match (first, digit(0).zip(digit(1))) {
            (b'%', Some((high, low))) => {
                bytes.push((high * 16 + low) as u8);
                rest = &after[2..];
            }
            _ => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8(bytes).unwrap_or_else(|_| text.to_string())
}

/// Where the columns of a table come from.
#[derive(Debug)]
pub(super) struct Mapping {
    /// The file's columns that are read, by ascending position in the file.
    pub read: Vec<(usize, Column)>,
    /// The columns that folders give, each with its one cell.
    pub constant: Vec<(Column, ArrayRef)>,
    /// The column that the range index of a data frame gives.
    pub counted: Option<(Column, RangeIndex)>,
    /// The names of the columns that the table lacks.
    pub skipped: Vec<String>,
    /// About how many bytes the node adds to each row, for the columns that the file lacks.
    pub added_bytes: usize,
}

impl Mapping {
    /// For a file with columns of these `names`. An error does not name the file.
    pub(crate) fn new(
        names: &[&str],
        folders: &[Folder],
        range: Option<RangeIndex>,
        table: &TableDef,
        skips_unknown: bool,
    ) -> Result<Mapping> {
        let (mut read, mut skipped) = (Vec::<(usize, Column)>::new(), Vec::new());
        for (at, name) in names.iter().enumerate().filter(|(_, name)| !is_unnamed_index(name)) {
            // A column with the exact name wins over one in another case.
            let column =
                find(name, table)?.filter(|column| column.name == *name || !names.contains(&column.name.as_str()));
            let Some(column) = column else {
                skipped.push(name.to_string());
                continue;
            };
            if let Some((other, _)) = read.iter().find(|(_, taken)| taken.id == column.id) {
                let message = format!(
                    "its columns {:?} and {name:?} both match column {:?} of table {}",
                    names[*other], column.name, table.name
                );
                return Err(Error::invalid(Invalid::DuplicateColumn, message));
            }
            read.push((at, column.clone()));
        }
        let mut mapping = Mapping { read, constant: Vec::new(), counted: None, skipped, added_bytes: 0 };
        // The file's own column wins over a folder, and an inner folder over an outer one.
        for folder in folders.iter().rev() {
            match find(&folder.column, table)? {
                Some(column) if mapping.has(column) => {}
                Some(column) => mapping.constant.push((column.clone(), folder.cell(column, table)?)),
                None if folder.is_inside && !mapping.skipped.contains(&folder.column) => {
                    mapping.skipped.push(folder.column.clone())
                }
                None => {}
            }
        }
        if let Some(range) = range
            && let Some(column) = find(&range.name, table)?.filter(|column| !mapping.has(column))
        {
            mapping.counted = Some((column.clone(), range));
        }
        mapping.refuse_unknown(table, skips_unknown)?;
        mapping.added_bytes =
            table.schema.columns().iter().filter(|column| !mapping.has(column)).map(Column::default_bytes).sum();
        Ok(mapping)
    }

    /// The table's columns that get values: those of the file, then those of folders, then that of a range index.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> {
        let read = self.read.iter().map(|(_, column)| column);
        read.chain(self.constant.iter().map(|(column, _)| column)).chain(self.counted.iter().map(|(column, _)| column))
    }

    /// The checksum of a file whose own values have `checksum`.
    pub(crate) fn whole_checksum(&self, checksum: u32) -> u32 {
        let mut hasher = Hasher::new_with_initial(checksum);
        for (column, cell) in &self.constant {
            let key = encode_key(&[Value::of_cell(cell, 0)], &[column.column_type]);
            hasher.update(&key.0);
        }
        if let Some((_, range)) = &self.counted {
            hasher.update(&range.start.to_le_bytes());
            hasher.update(&range.step.to_le_bytes());
        }
        hasher.finalize()
    }

    fn has(&self, column: &Column) -> bool {
        self.columns().any(|given| given.id == column.id)
    }

    fn refuse_unknown(&self, table: &TableDef, skips_unknown: bool) -> Result<()> {
        let missing =
            || table.schema.visible_columns().filter(|column| !self.has(column)).map(|column| column.name.as_str());
        let unknown = self.skipped.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
        let message = match &self.skipped[..] {
            [] if self.read.is_empty() => format!("it has no column of table {}", table.name),
            _ if self.read.is_empty() => format!("table {} has none of its columns: {unknown}", table.name),
            [] => return Ok(()),
            _ if skips_unknown => return Ok(()),
            [name] if missing().next().is_some() => {
                format!(
                    "table {} has no column {unknown} (--skip-unknown-columns skips it){}",
                    table.name,
                    suggest(name, missing())
                )
            }
            [_] => format!("table {} has no column {unknown} (--skip-unknown-columns skips it)", table.name),
            _ => format!("table {} has no columns {unknown} (--skip-unknown-columns skips them)", table.name),
        };
        Err(Error::invalid(Invalid::UnknownColumn, message))
    }
}

/// The table's column of that name, in any case.
fn find<'a>(name: &str, table: &'a TableDef) -> Result<Option<&'a Column>> {
    if let Some((_, exact)) = table.schema.visible_column(name) {
        return Ok(Some(exact));
    }
    let folded = name.to_lowercase();
    let mut alike = table.schema.visible_columns().filter(|column| column.name.to_lowercase() == folded);
    match (alike.next(), alike.next()) {
        (Some(one), Some(other)) => {
            let message =
                format!("its column {name:?} matches both {:?} and {:?} of table {}", one.name, other.name, table.name);
            Err(Error::invalid(Invalid::DuplicateColumn, message))
        }
        (one, _) => Ok(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{Planner, Statement, parse};
    use crate::types::{TableId, Timestamp};

    /// Where each column comes from, or the error.
    fn mapped(names: &[&str], path: &str, skips_unknown: bool) -> String {
        let sql = r#"CREATE TABLE t (id INT, "Größe" INT, year INT, city STRING, "Ab" INT, "AB" INT)"#;
        let Statement::CreateTable(table) = parse(sql).unwrap() else { panic!("{sql}") };
        let table = table.resolve(&Planner::new().evaluator(Timestamp(0))).unwrap();
        let (name, schema, partition) = (table.name, table.schema, table.partition);
        let table = TableDef {
            id: TableId(1),
            name,
            schema,
            partition,
            regions: Vec::new(),
            view: None,
            indexes: Default::default(),
        };
        let folders: Vec<Folder> =
            path.split('/').enumerate().filter_map(|(at, name)| Folder::parse(name, at > 0)).collect();
        match Mapping::new(names, &folders, None, &table, skips_unknown) {
            Err(err) => err.to_string(),
            Ok(mapping) => {
                let read = mapping.read.iter().map(|(at, column)| format!("{}<{}", column.name, names[*at]));
                let constant = mapping
                    .constant
                    .iter()
                    .map(|(column, cell)| format!("{}={}", column.name, Value::of_cell(cell, 0)));
                let skipped = mapping.skipped.iter().map(|name| format!("-{name}"));
                read.chain(constant).chain(skipped).collect::<Vec<_>>().join(" ")
            }
        }
    }

    #[test]
    fn names_match_in_any_case_and_others_are_named() {
        assert_eq!(mapped(&["ID", "GRÖßE", "__index_level_0__", "AB"], "", false), "id<ID Größe<GRÖßE AB<AB");
        assert_eq!(mapped(&["ID", "id", "__row_id"], "", true), "id<id -ID -__row_id");
        for (names, skips_unknown, expected) in [
            (
                &["id", "x", "y"][..],
                false,
                r#"[unknown_column] table t has no columns "x", "y" (--skip-unknown-columns"#,
            ),
            (&["id", "citty"], false, "did you mean"),
            (&["x"], true, r#"has none of its columns: "x""#),
            (&["ID", "Id"], true, r#"[duplicate_column] its columns "ID" and "Id" both match column "id""#),
            (&["id", "ab"], true, r#"matches both "Ab" and "AB""#),
        ] {
            let found = mapped(names, "", skips_unknown);
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn partition_folders_give_their_columns() {
        for (path, expected) in [
            ("data/YEAR=2024/city=S%C3%A3o%20Paulo%2F100%", "id<id city='São Paulo/100%' year=2024"),
            ("data/year=NULL/city=NULL", "id<id city='NULL' year=NULL"),
            ("data/year=/city=__HIVE_DEFAULT_PARTITION__", "id<id city=NULL year=NULL"),
            ("year=1/id=5/year=2", "id<id year=2"),
            ("run=7/data", "id<id"),
        ] {
            assert_eq!(mapped(&["id"], path, false), expected);
        }
        assert!(mapped(&["id"], "data/run=7", false).contains(r#"no column "run""#));
        assert_eq!(mapped(&["id"], "data/run=7", true), "id<id -run");
        assert!(
            mapped(&["id"], "data/year=x", false).starts_with("[wrong_type] folder year=x: 'x' is not a valid INT")
        );
    }
}
