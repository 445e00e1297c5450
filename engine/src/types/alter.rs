//! Changes of a table's columns and options: from a schema to the next one, or a reason why not. Pure.
//!
//! A column is known by its id, which is never used again: one that is dropped and added under its old name is another
//! one, and does not find the cells of the first. Rows that are older than a column read in it what its default was
//! *when it was added* ([`Schema::absent`]), however the default is changed later. The row key never changes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::column::{Column, ColumnDefault, ColumnType, Schema, SchemaError};
use super::index::IndexDef;
use super::options::{MergeMode, OptionError};
use super::source::{Selector, SourceControl};
use super::value::Value;

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Alteration {
    /// A new column.
    Add {
        /// Its name.
        name: String,
        /// What it holds.
        column_type: ColumnType,
        /// Whether NULL is allowed.
        nullable: bool,
        /// What an INSERT that does not name it writes.
        default: Option<ColumnDefault>,
        /// What rows that are there already read in it: the default, evaluated once.
        absent: Value,
        /// Where it stands.
        place: Place,
    },
    /// A column goes, with what it held.
    Drop {
        /// Its name.
        column: String,
    },
    /// A column gets another name.
    Rename {
        /// Its name until now.
        column: String,
        /// Its name from now on.
        to: String,
    },
    /// A column gets a type that holds every value of the one that it has.
    SetType {
        /// Its name.
        column: String,
        /// The type.
        to: ColumnType,
    },
    /// A column gets another default, or none. Rows that are there are not changed.
    SetDefault {
        /// Its name.
        column: String,
        /// The default.
        default: Option<ColumnDefault>,
    },
    /// An option of the table changes.
    SetOption {
        /// Its name.
        option: String,
        /// What it is from now on; none: as if it never was set.
        value: Option<String>,
    },
    /// A new index.
    AddIndex {
        /// Its name.
        name: String,
        /// The columns that it is ordered by.
        columns: Vec<String>,
    },
    /// An index goes.
    DropIndex {
        /// Its name.
        name: String,
    },
    /// The backfill of an index is to wait, or to go on, or to be so fast.
    ControlIndex {
        /// Its name.
        name: String,
        /// Whether it is to wait.
        is_paused: bool,
        /// Rows a second; none: as fast as it goes.
        rate_limit: Option<u64>,
    },
    /// Pauses or resumes a source, or changes one of its options.
    ControlSource(SourceControl),
    /// Follows the change that gives a column a type [without a precision](Column::is_plain).
    MakePlain {
        /// The column.
        column: String,
    },
    /// A new unique index.
    AddUniqueIndex {
        /// Its name.
        name: String,
        /// The columns in which no two rows may be equal.
        columns: Vec<String>,
    },
}

impl Alteration {
    /// The change of a `CREATE [UNIQUE] INDEX`.
    pub fn add_index(name: &str, columns: &[String], is_unique: bool) -> Alteration {
        let (name, columns) = (name.to_string(), columns.to_vec());
        if is_unique { Alteration::AddUniqueIndex { name, columns } } else { Alteration::AddIndex { name, columns } }
    }

    /// Whether it adds, drops or controls an index. A view takes no other change.
    pub(crate) fn is_of_index(&self) -> bool {
        use Alteration::{AddIndex, AddUniqueIndex, ControlIndex, DropIndex};
        matches!(self, AddIndex { .. } | AddUniqueIndex { .. } | DropIndex { .. } | ControlIndex { .. })
    }
}

/// Where a new column stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// Before all others.
    First,
    /// Right behind this one.
    After(String),
    /// Behind all others.
    #[default]
    Last,
}

/// Why a table cannot be changed so. The message names the column.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterError {
    #[error("there is no column {0:?}")]
    UnknownColumn(String),
    #[error("column {0:?} is part of the row key, which cannot change")]
    KeyColumn(String),
    #[error("column {0:?} is NOT NULL and has no default, so existing rows would have no value for it")]
    NothingForOldRows(String),
    #[error("column {column:?} is {from}, and not all of its values fit {to}")]
    Narrower { column: String, from: ColumnType, to: ColumnType },
    #[error("column {column:?} is {column_type}, its default is not")]
    Default { column: String, column_type: ColumnType },
    #[error("there is an index {0:?} already")]
    DuplicateIndex(String),
    #[error("there is no index {0:?}")]
    UnknownIndex(String),
    #[error("index {0:?} has no columns, or one of them twice")]
    IndexColumns(String),
    #[error("column {column:?} is used by index {index}; drop that first")]
    Indexed { column: String, index: String },
    #[error("a table with merge_mode = append cannot have indexes, because its keys are not unique")]
    IndexedAppend,
    #[error(transparent)]
    Schema(#[from] SchemaError),
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("column {0:?} cannot have this DEFAULT: a source takes only constants, and none for a key column")]
    SourceDefault(String),
    #[error("the table is not a source")]
    NoSource,
}

impl Schema {
    /// The schema after all of `alterations`, one version on.
    pub fn altered(&self, alterations: &[Alteration]) -> Result<Schema, AlterError> {
        let mut next = self.clone();
        for alteration in alterations {
            next.alter(alteration)?;
            // An index changes no column, and the hidden columns of a view would fail the check.
            if !alteration.is_of_index() {
                // At once: the next one may mean a column by a name that two have.
                next = next.checked()?;
            }
        }
        next.version += 1;
        Ok(next)
    }

    /// The changes that give this schema the indexes of `other`, with their pauses and rate limits, and no others.
    /// Indexes and columns are matched by name. An index is left out if this schema lacks one of its columns.
    pub(crate) fn changes_to_indexes_of(&self, other: &Schema) -> Vec<Alteration> {
        let names = |schema: &Schema, index: &IndexDef| {
            Vec::from_iter(schema.indexed_columns(index).map(|column| column.name.clone()))
        };
        let is_same =
            |own: &IndexDef, wanted: &IndexDef| own.name == wanted.name && names(self, own) == names(other, wanted);

        let unwanted = self.indexes().iter().filter(|own| !other.indexes().iter().any(|wanted| is_same(own, wanted)));
        let mut changes = Vec::from_iter(unwanted.map(|own| Alteration::DropIndex { name: own.name.clone() }));
        for wanted in other.indexes().iter().filter(|wanted| self.missing_column(other, wanted).is_none()) {
            let IndexDef { name, is_paused, rate_limit, .. } = wanted.clone();
            let own = self.indexes().iter().find(|own| is_same(own, wanted));
            if own.is_none() {
                changes.push(Alteration::AddIndex { name: name.clone(), columns: names(other, wanted) });
            }
            if own.map_or((false, None), |own| (own.is_paused, own.rate_limit)) != (is_paused, rate_limit) {
                changes.push(Alteration::ControlIndex { name, is_paused, rate_limit });
            }
        }
        changes
    }

    /// Fails if this schema lacks a column that an index of `other` uses.
    pub(crate) fn check_fits_indexes_of(&self, other: &Schema) -> Result<(), AlterError> {
        for index in other.indexes() {
            if let Some(column) = self.missing_column(other, index) {
                return Err(AlterError::Indexed { column: column.name.clone(), index: index.name.clone() });
            }
        }
        Ok(())
    }

    /// The first column of `index`, an index of `other`, that this schema lacks.
    fn missing_column<'a>(&self, other: &'a Schema, index: &'a IndexDef) -> Option<&'a Column> {
        other.indexed_columns(index).find(|column| self.visible_column(&column.name).is_none())
    }

    fn alter(&mut self, alteration: &Alteration) -> Result<(), AlterError> {
        match alteration {
            Alteration::Add { name, column_type, nullable, default, absent, place } => {
                if !nullable && absent.is_null() {
                    return Err(AlterError::NothingForOldRows(name.clone()));
                }
                check_default(name, *column_type, default.as_ref())?;
                if !absent.is_null() && !absent.fits(*column_type) {
                    return Err(AlterError::Default { column: name.clone(), column_type: *column_type });
                }
                let at = match place {
                    Place::First => 0,
                    Place::After(column) => self.position(column)? + 1,
                    Place::Last => self.columns().len(),
                };
                let id = self.next_column();
                let (name, column_type, nullable) = (name.clone(), *column_type, *nullable);
                self.insert(
                    at,
                    Column { id, name, column_type, nullable, default: default.clone(), is_plain: false },
                    absent.clone(),
                );
            }
            Alteration::Drop { column } => {
                let at = self.field(column)?;
                self.refuse_if_indexed(at)?;
                self.remove(at);
            }
            Alteration::Rename { column, to } => self.rename_column(column, to)?,
            Alteration::SetType { column, to } => {
                let at = self.field(column)?;
                let from = self.columns()[at].column_type;
                self.refuse_if_indexed(at)?;
                if !widens(from, *to) {
                    return Err(AlterError::Narrower { column: column.clone(), from, to: *to });
                }
                self.widen(at, *to);
            }
            Alteration::SetDefault { column, default } => {
                let at = self.position(column)?;
                check_default(column, self.columns()[at].column_type, default.as_ref())?;
                self.change(at, |column| column.default.clone_from(default));
            }
            Alteration::SetOption { option, value } => self.set_option(option, value.as_deref())?,
            Alteration::AddIndex { name, columns } => self.create_index(name, columns, false)?,
            Alteration::AddUniqueIndex { name, columns } => self.create_index(name, columns, true)?,
            Alteration::DropIndex { name } => {
                let at = self.index_position(name)?;
                self.indexes_mut().remove(at);
            }
            Alteration::MakePlain { column } => self.change(self.position(column)?, |column| column.is_plain = true),
            Alteration::ControlSource(control) => self.control_source(*control)?,
            Alteration::ControlIndex { name, is_paused, rate_limit } => {
                let at = self.index_position(name)?;
                let index = &mut self.indexes_mut()[at];
                (index.is_paused, index.rate_limit) = (*is_paused, *rate_limit);
            }
        }
        match self.options().merge_mode == MergeMode::Append && !self.indexes().is_empty() {
            true => Err(AlterError::IndexedAppend),
            false => Ok(()),
        }
    }

    fn rename_column(&mut self, column: &str, to: &str) -> Result<(), AlterError> {
        let at = self.position(column)?;
        let id = self.columns()[at].id;
        // The messages keep the field's name.
        if let Some(source) = self.source_mut() {
            source.selectors.entry(id).or_insert_with(|| Selector::Named(column.to_string()));
        }
        self.change(at, |column| column.name = to.to_string());
        Ok(())
    }

    fn create_index(&mut self, name: &str, columns: &[String], is_unique: bool) -> Result<(), AlterError> {
        if self.index(name).is_some() {
            return Err(AlterError::DuplicateIndex(name.to_string()));
        }
        let id = |column: &String| Ok(self.columns()[self.position(column)?].id);
        let ids = columns.iter().map(id).collect::<Result<Vec<_>, AlterError>>()?;
        if ids.is_empty() || ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
            return Err(AlterError::IndexColumns(name.to_string()));
        }
        self.add_index(name, ids, is_unique);
        Ok(())
    }

    fn index_position(&self, name: &str) -> Result<usize, AlterError> {
        let at = self.indexes().iter().position(|index| index.name == name);
        at.ok_or_else(|| AlterError::UnknownIndex(name.to_string()))
    }

    /// A column that an index is ordered by stays, and keeps its type.
    fn refuse_if_indexed(&self, at: usize) -> Result<(), AlterError> {
        let column = &self.columns()[at];
        match self.indexes().iter().find(|index| index.columns.contains(&column.id)) {
            Some(index) => Err(AlterError::Indexed { column: column.name.clone(), index: index.name.clone() }),
            None => Ok(()),
        }
    }

    fn position(&self, name: &str) -> Result<usize, AlterError> {
        self.visible_column(name).map(|(at, _)| at).ok_or_else(|| AlterError::UnknownColumn(name.to_string()))
    }

    /// The position of a column that is no part of the row key.
    fn field(&self, name: &str) -> Result<usize, AlterError> {
        let at = self.position(name)?;
        if self.is_key(at) { Err(AlterError::KeyColumn(name.to_string())) } else { Ok(at) }
    }
}

fn check_default(column: &str, column_type: ColumnType, default: Option<&ColumnDefault>) -> Result<(), AlterError> {
    match default {
        Some(ColumnDefault::Constant(value)) if !value.fits(column_type) => {
            Err(AlterError::Default { column: column.to_string(), column_type })
        }
        _ => Ok(()),
    }
}

/// Whether every value of `from` is one of `to`.
///
/// So it does not matter by which types a value comes to one: a file may be read, or merged, at each step or at none.
/// Of a text that is not so: an INT that was a DOUBLE in between would be '5.0'.
pub fn widens(from: ColumnType, to: ColumnType) -> bool {
    use ColumnType::*;
    if from == to {
        return true;
    }
    // Whether it has a sign, its bits without that, and how many decimal digits they may take.
    let whole = |column_type| match column_type {
        Int8 => Some((true, 7, 3)),
        Int16 => Some((true, 15, 5)),
        Int32 => Some((true, 31, 10)),
        Int64 => Some((true, 63, 19)),
        UInt8 => Some((false, 8, 3)),
        UInt16 => Some((false, 16, 5)),
        UInt32 => Some((false, 32, 10)),
        UInt64 => Some((false, 64, 20)),
        _ => None,
    };
    match (from, to) {
        (Float32, Float64) => true,
        (Decimal { precision: p, scale: s }, Decimal { precision, scale }) => {
            s <= scale && i16::from(p) - i16::from(s) <= i16::from(precision) - i16::from(scale)
        }
        _ => whole(from).is_some_and(|(signed, bits, digits)| match to {
            Float32 => bits <= 24,
            Float64 => bits <= 53,
            Decimal { precision, scale } => digits <= i16::from(precision) - i16::from(scale),
            _ => whole(to).is_some_and(|(is_signed, room, _)| bits <= room && signed <= is_signed),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ColumnId;

    fn schema() -> Schema {
        let column = |id, name: &str, column_type| Column {
            id: ColumnId(id),
            name: name.to_string(),
            column_type,
            nullable: true,
            default: None,
            is_plain: false,
        };
        let columns = vec![column(1, "k", ColumnType::Int32), column(2, "v", ColumnType::Int16)];
        Schema::new(1, columns, &["k".to_string()], None).unwrap()
    }

    fn add(name: &str, place: Place) -> Alteration {
        let (name, column_type) = (name.to_string(), ColumnType::String);
        Alteration::Add { name, column_type, nullable: true, default: None, absent: Value::Null, place }
    }

    fn shown(schema: &Schema) -> Vec<(u32, &str)> {
        schema.columns().iter().map(|column| (column.id.0, column.name.as_str())).collect()
    }

    #[test]
    fn a_column_that_comes_back_is_another_one() {
        let drop = |column: &str| Alteration::Drop { column: column.to_string() };
        let first = schema().altered(&[add("x", Place::First)]).unwrap();
        assert_eq!((first.version, shown(&first)), (2, vec![(3, "x"), (1, "k"), (2, "v")]));
        assert!(first.is_key(1) && !first.is_key(0), "the key is where its column is");
        let again = first.altered(&[drop("x"), add("x", Place::After("k".into())), add("y", Place::Last)]).unwrap();
        assert_eq!((again.version, shown(&again)), (3, vec![(1, "k"), (4, "x"), (2, "v"), (5, "y")]));
        let after_a_restart: Schema = postcard::from_bytes(&postcard::to_vec(&again).unwrap()).unwrap();
        let once_more = after_a_restart.altered(&[drop("x"), add("x", Place::Last)]).unwrap();
        assert_eq!(once_more.columns().last().map(|column| column.id), Some(ColumnId(6)));
    }

    #[test]
    fn old_rows_keep_what_the_default_was() {
        let number = |n| Some(ColumnDefault::Constant(Value::Int(n)));
        let added = Alteration::Add {
            name: "n".into(),
            column_type: ColumnType::Int64,
            nullable: false,
            default: number(7),
            absent: Value::Int(7),
            place: Place::Last,
        };
        let schema = schema().altered(&[added]).unwrap();
        let schema = schema.altered(&[Alteration::SetDefault { column: "n".into(), default: number(8) }]).unwrap();
        assert_eq!(schema.absent(ColumnId(3)), Value::Int(7));
        assert_eq!(schema.column("n").unwrap().1.default, number(8));
    }

    #[test]
    fn indexes_are_copied_by_the_names_of_their_columns() {
        let index = |name: &str, column: &str| Alteration::AddIndex { name: name.into(), columns: vec![column.into()] };
        let drop = |name: &str| Alteration::DropIndex { name: name.into() };
        let pause = Alteration::ControlIndex { name: "same".into(), is_paused: true, rate_limit: Some(7) };
        let old = [add("x", Place::Last), index("same", "v"), index("other", "v"), index("lost", "x"), pause.clone()];
        let old = schema().altered(&old).unwrap();
        let new = schema().altered(&[index("stale", "v"), index("other", "k"), index("same", "v")]).unwrap();

        let changes = new.changes_to_indexes_of(&old);
        assert_eq!(changes, [drop("stale"), drop("other"), pause, index("other", "v")]);
        assert_eq!(new.altered(&changes).unwrap().changes_to_indexes_of(&old), []);
        let refusal = new.check_fits_indexes_of(&old).unwrap_err();
        assert_eq!(refusal.to_string(), "column \"x\" is used by index lost; drop that first");
    }

    #[test]
    fn what_cannot_be_changed_is_refused() {
        let named = |column: &str| column.to_string();
        let default = |column: &str, value| {
            let default = Some(ColumnDefault::Constant(value));
            Alteration::SetDefault { column: named(column), default }
        };
        let not_null = Alteration::Add {
            name: named("n"),
            column_type: ColumnType::Int8,
            nullable: false,
            default: None,
            absent: Value::Null,
            place: Place::Last,
        };
        for (alteration, message) in [
            (Alteration::Drop { column: named("k") }, "column \"k\" is part of the row key, which cannot change"),
            (Alteration::Drop { column: named("x") }, "there is no column \"x\""),
            (add("v", Place::Last), "column \"v\" is defined twice"),
            (
                add("__x", Place::Last),
                "column name \"__x\" is reserved: names that start with two underscores belong to the engine",
            ),
            (add("x", Place::After(named("y"))), "there is no column \"y\""),
            (Alteration::Rename { column: named("v"), to: named("k") }, "column \"k\" is defined twice"),
            (
                Alteration::SetType { column: named("v"), to: ColumnType::Int8 },
                "column \"v\" is SMALLINT, and not all of its values fit TINYINT",
            ),
            (
                Alteration::SetType { column: named("k"), to: ColumnType::Int64 },
                "column \"k\" is part of the row key, which cannot change",
            ),
            (not_null, "column \"n\" is NOT NULL and has no default, so existing rows would have no value for it"),
        ] {
            assert_eq!(schema().altered(&[alteration]).unwrap_err().to_string(), message);
        }
        let wrong = "column \"v\" is SMALLINT, its default is not";
        for value in [Value::UInt(5), Value::Int(1 << 20), Value::String(named("x"))] {
            assert_eq!(schema().altered(&[default("v", value)]).unwrap_err().to_string(), wrong);
        }
        // Each is meant of what the ones before have made.
        let two = [Alteration::Rename { column: named("v"), to: named("k") }, Alteration::Drop { column: named("k") }];
        assert_eq!(schema().altered(&two).unwrap_err().to_string(), "column \"k\" is defined twice");
    }

    #[test]
    fn a_type_widens_to_one_that_holds_all_its_values() {
        use ColumnType::*;
        let decimal = |precision, scale| Decimal { precision, scale };
        for (from, to) in [
            (Int8, Int64),
            (UInt8, Int16),
            (Float32, Float64),
            (String, String),
            (Int16, Float32),
            (UInt32, Float64),
            (Int32, decimal(12, 2)),
            (UInt64, decimal(20, 0)),
            (decimal(5, 2), decimal(7, 4)),
        ] {
            assert!(widens(from, to), "{from} to {to}");
        }
        for (from, to) in [
            (Int64, Int8),
            (Int8, UInt64),
            (UInt64, Int64),
            (UInt8, Int8),
            (Float64, Float32),
            (Int32, String),
            (Int32, Float32),
            (Int64, Float64),
            (Int32, decimal(11, 2)),
            (decimal(5, 2), decimal(6, 4)),
            (decimal(5, 2), decimal(5, 0)),
            (decimal(5, 0), Int64),
        ] {
            assert!(!widens(from, to), "{from} to {to}");
        }
    }

    /// Rows that are cast, and constants and rows that a model keeps, are the same.
    #[test]
    fn a_value_is_widened_as_its_column_is() {
        use ColumnType::*;
        let of = |precision, scale| Decimal { precision, scale };
        let types = [
            Int8,
            Int16,
            Int32,
            Int64,
            UInt8,
            UInt16,
            UInt32,
            UInt64,
            Float32,
            Float64,
            of(3, 0),
            of(5, 2),
            of(12, 2),
            of(20, 0),
            of(38, 18),
        ];
        let mut widened = 0;
        for from in types {
            let values = [0, 1, 100, 127, -128, 255, 1 << 20, i64::MAX, i64::MIN].into_iter().flat_map(|number| {
                [
                    Value::Int(number),
                    Value::UInt(number as u64),
                    Value::Float(number as f64),
                    Value::Decimal(number.into()),
                ]
            });
            let has_room = |value: &Value| match (value, from) {
                (Value::Decimal(number), Decimal { precision, .. }) => number.abs() < 10i128.pow(precision.into()),
                _ => value.fits(from),
            };
            let values: Vec<Value> = values.filter(has_room).chain([Value::Null]).collect();
            let column = Value::to_array(&values, from);
            for to in types.into_iter().filter(|to| widens(from, *to)) {
                let cast = arrow::compute::cast(&column, &to.to_arrow()).unwrap();
                for (row, value) in values.iter().enumerate() {
                    let is = Value::of_cell(&cast, row);
                    assert_eq!(is, value.widened(from, to), "{value} of {from} to {to}");
                    widened += usize::from(is != *value);
                }
            }
        }
        assert!(widened > 50, "{widened}");
    }
}
