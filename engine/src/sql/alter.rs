//! `ALTER TABLE`: from what is written to what meta is asked for.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast;

use super::Unique;
use super::create::{ColumnDef, check_width, default_of, set_option, short};
use super::definition::shown_columns;
use super::error::invalid;
use super::planner::Evaluator;
use crate::error::{Error, Invalid, Result};
use crate::types::{Alteration, Column, ColumnDefault, ColumnId, ColumnType, Place, Schema, TableOptions, Value};

/// An `ALTER TABLE` as written.
#[derive(Clone, Debug)]
pub struct AlterTable {
    /// The table.
    pub name: String,
    /// Its changes, in order.
    pub changes: Vec<Written>,
}

/// One change as written.
#[derive(Clone, Debug)]
pub enum Written {
    /// `ADD COLUMN ..`
    Add {
        /// The column.
        column: ColumnDef,
        /// Whether it is fine that there is one of that name.
        if_not_exists: bool,
        /// `FIRST`, `AFTER name`.
        place: Place,
    },
    /// `DROP COLUMN name`
    Drop {
        /// The column.
        column: String,
        /// Whether it is fine that there is none.
        if_exists: bool,
    },
    /// `RENAME COLUMN name TO name`
    Rename {
        /// The column.
        column: String,
        /// Its new name.
        to: String,
    },
    /// `ALTER COLUMN name TYPE ..`, `MODIFY COLUMN name ..`
    SetType {
        /// The column.
        column: String,
        /// Its new type.
        to: ColumnType,
        /// Whether it was written without a precision.
        is_plain: bool,
    },
    /// `ALTER COLUMN name SET DEFAULT ..`, `ALTER COLUMN name DROP DEFAULT`
    SetDefault {
        /// The column.
        column: String,
        /// The default; none: it has none any more.
        default: Option<ast::Expr>,
    },
    /// `SET (name = value)`, `UNSET (name)`
    SetOption {
        /// The option.
        option: String,
        /// Its value; none: `UNSET`.
        value: Option<String>,
    },
    /// `ADD [CONSTRAINT name] UNIQUE (..)`, or the UNIQUE of an added column
    AddUnique {
        /// The constraint.
        unique: Unique,
        /// It belongs to an `ADD COLUMN IF NOT EXISTS`, and is left out with that.
        if_column_is_new: bool,
    },
    /// `DROP CONSTRAINT name`
    DropConstraint {
        /// The unique index.
        name: String,
        /// Whether it is fine that there is none.
        if_exists: bool,
    },
}

impl AlterTable {
    /// What meta is asked to change of a table that has `schema`: each change is meant of what the ones before make of it,
    /// defaults are evaluated, what is done is left out.
    pub fn resolve(&self, schema: &Schema, evaluator: &Evaluator) -> Result<Vec<Alteration>> {
        self.check_growth(schema, evaluator)?;
        let mut schema = schema.clone();
        let mut alterations = Vec::new();
        let mut is_column_new = false;
        for change in &self.changes {
            evaluator.budget().check_time().map_err(invalid)?;
            let is_there = |name: &str| schema.column(name).is_some();
            let is_done = match change {
                Written::Add { column, if_not_exists, .. } => {
                    is_column_new = !is_there(&column.name);
                    *if_not_exists && !is_column_new
                }
                Written::AddUnique { if_column_is_new, .. } => *if_column_is_new && !is_column_new,
                Written::DropConstraint { name, if_exists } => *if_exists && !has_constraint(&schema, name),
                Written::Drop { column, if_exists } => *if_exists && !is_there(column),
                Written::SetOption { option, value } => {
                    let mut options = schema.options().clone();
                    set_option(&mut options, option, value.as_deref(), TableOptions::NAMES)?;
                    options == *schema.options()
                }
                _ => false,
            };
            if !is_done {
                let plain = match change {
                    Written::Add { column, .. } if column.is_plain => Some(column.name.clone()),
                    Written::SetType { column, is_plain: true, .. } => Some(column.clone()),
                    _ => None,
                };
                let mut made = vec![self.one(change, &schema, evaluator)?];
                made.extend(plain.map(|column| Alteration::MakePlain { column }));
                schema = schema.altered(&made)?;
                alterations.extend(made);
            }
        }
        Ok(alterations)
    }

    /// Refuses changes that end with too many columns. A stored table may be wider than the limit, as long as it does not grow.
    fn check_growth(&self, schema: &Schema, evaluator: &Evaluator) -> Result<()> {
        let mut names = BTreeSet::from_iter(shown_columns(schema).map(|column| &column.name));
        let before = names.len();
        for change in &self.changes {
            match change {
                Written::Add { column, .. } => _ = names.insert(&column.name),
                Written::Drop { column, .. } => _ = names.remove(column),
                Written::Rename { column, to } if names.remove(column) => _ = names.insert(to),
                _ => {}
            }
        }
        if names.len() > before { check_width("table", &self.name, names.len(), evaluator) } else { Ok(()) }
    }

    fn one(&self, change: &Written, schema: &Schema, evaluator: &Evaluator) -> Result<Alteration> {
        let table = &self.name;
        Ok(match change {
            Written::Add { column, place, .. } => {
                let mut added = Column {
                    // Meta gives it another one.
                    id: ColumnId(0),
                    name: column.name.clone(),
                    column_type: column.column_type,
                    nullable: column.nullable != Some(false),
                    default: None,
                    is_plain: column.is_plain,
                };
                added.default = default_of(&added, column.default.as_ref(), table, evaluator)?;
                // Rows that are there all get what the default is now.
                let absent = match &added.default {
                    Some(_) => short(Value::of_cell(&evaluator.default(&added, table, 1)?, 0), &added, table)?,
                    None => Value::Null,
                };
                let Column { name, column_type, nullable, default, .. } = added;
                Alteration::Add { name, column_type, nullable, default, absent, place: place.clone() }
            }
            Written::Drop { column, .. } => Alteration::Drop { column: column.clone() },
            Written::Rename { column, to } => Alteration::Rename { column: column.clone(), to: to.clone() },
            Written::SetType { column, to, .. } => Alteration::SetType { column: column.clone(), to: *to },
            Written::SetDefault { column, default } => {
                let Some((_, known)) = schema.column(column) else {
                    let message = format!("there is no column {column:?} in table {table}");
                    return Err(Error::invalid(Invalid::UnknownColumn, message));
                };
                let default: Option<ColumnDefault> = default_of(known, default.as_ref(), table, evaluator)?;
                Alteration::SetDefault { column: column.clone(), default }
            }
            Written::SetOption { option, value } => {
                Alteration::SetOption { option: option.clone(), value: value.clone() }
            }
            Written::AddUnique { unique, .. } => unique.alteration(table, schema),
            Written::DropConstraint { name, .. } if has_constraint(schema, name) => {
                Alteration::DropIndex { name: name.clone() }
            }
            Written::DropConstraint { name, .. } => {
                let message = format!(
                    "table {table} has no UNIQUE constraint {name:?}, and no other constraint can be dropped; remove the \
                     statement"
                );
                return Err(Error::invalid(Invalid::UnknownIndex, message));
            }
        })
    }

    /// Whether it adds a UNIQUE constraint, and so waits for a fill.
    pub fn adds_unique(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Written::AddUnique { .. }))
    }
}

fn has_constraint(schema: &Schema, name: &str) -> bool {
    schema.index(name).is_some_and(|index| index.is_unique)
}

#[cfg(test)]
mod tests {
    use crate::sql::{Planner, Statement, parse};
    use crate::types::Timestamp;

    #[test]
    fn a_table_above_the_limit_can_change_and_not_grow() {
        let Ok(Statement::CreateTable(create)) = parse("CREATE TABLE t (a INT, b INT, c INT)") else { panic!() };
        let planner = |columns| Planner::new().with_table_columns(columns);
        let schema = create.resolve(&planner(3).evaluator(Timestamp(0))).unwrap().schema;
        let err = create.resolve(&planner(2).evaluator(Timestamp(0))).unwrap_err();
        assert!(err.to_string().contains("3 columns, and the limit is 2"), "{err}");

        for (limit, changes, expected) in [
            (4, "ADD COLUMN d INT", Ok(())),
            (4, "ADD COLUMN d INT, ADD COLUMN e INT", Err("schema")),
            (3, "RENAME COLUMN a TO d, ADD COLUMN a INT", Err("schema")),
            (2, "ADD COLUMN d INT", Err("schema")),
            (2, "ADD COLUMN IF NOT EXISTS a INT", Ok(())),
            (2, "DROP COLUMN a, ADD COLUMN d INT", Ok(())),
        ] {
            let Ok(Statement::AlterTable(alter)) = parse(&format!("ALTER TABLE t {changes}")) else { panic!() };
            let resolved = alter.resolve(&schema, &planner(limit).evaluator(Timestamp(0)));
            assert_eq!(resolved.map(drop).map_err(|err| err.code()), expected, "{changes}");
        }
    }
}
