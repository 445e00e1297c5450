//! Golden scripts: `testscripts/schemas/*`. A table is altered while there are rows in memory and in files, and what is
//! read of them is printed.
//!
//! - `add NAME TYPE [default=VALUE]`, `drop NAME`, `rename NAME to=NAME`, `widen NAME TYPE`, `default NAME [VALUE]`
//! - `put NUMBER [NAME=VALUE] ..`, `delete NUMBER`: the number is the row key `k`
//! - `flush`, `compact`: all rows in memory, all files
//! - `read [at=SEQUENCE]`: by the newest schema
//! - `files`: with the columns that each has

use std::error::Error as StdError;

use goldenscript::{Command, Context};

use super::modes::pages;
use super::*;
use crate::types::{Alteration, ColumnDefault, Place};

#[test]
fn scripts() {
    crate::testscripts::run_all::<Script>("schemas");
}

struct Script {
    disk: Arc<MemoryDisk>,
    version: Version,
    last: Sequence,
    files: u64,
}

impl Default for Script {
    fn default() -> Script {
        let schema = Schema::new(1, vec![column(1, "k", ColumnType::Int64)], &["k".to_string()], None).unwrap();
        let rules = rules(&Arc::new(schema));
        let flushed = Flushed { log_id: None, sequence: Sequence(0), rules, pinned: None };
        Script { disk: disk(), version: Version::new(flushed, [], Sequence(0), 1), last: Sequence(0), files: 0 }
    }
}

impl Script {
    fn alter(&mut self, alteration: Alteration) -> Result<(), Box<dyn StdError>> {
        let schema = Arc::new(self.version.schema().altered(&[alteration])?);
        self.version = self.version.with_rules(Rules::of(schema));
        Ok(())
    }

    fn write(&mut self, op: Op, row: Vec<Value>) {
        self.last.0 += 1;
        write(&self.version.mutable, &[(op, row)], self.last);
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn StdError>> {
        let mut args = command.consume_args();
        let schema = self.version.schema().clone();
        let mut lines = Vec::new();
        let mut word = || args.next_pos().map(str::to_string).ok_or("something is missing");
        match command.name.as_str() {
            "add" => {
                let (name, column_type) = (word()?, column_type(&word()?)?);
                let absent = args.take_key("default").map(|text| value(text, column_type)).transpose()?;
                let default = absent.clone().map(ColumnDefault::Constant);
                let absent = absent.unwrap_or(Value::Null);
                self.alter(Alteration::Add { name, column_type, nullable: true, default, absent, place: Place::Last })?;
            }
            "drop" => self.alter(Alteration::Drop { column: word()? })?,
            "rename" => {
                let (column, to) = (word()?, args.take_key("to").ok_or("to what?")?.to_string());
                self.alter(Alteration::Rename { column, to })?;
            }
            "widen" => self.alter(Alteration::SetType { column: word()?, to: column_type(&word()?)? })?,
            "default" => {
                let column = word()?;
                let of = schema.column(&column).ok_or("there is no such column")?.1.column_type;
                let default = word().ok().map(|text| value(&text, of)).transpose()?;
                self.alter(Alteration::SetDefault { column, default: default.map(ColumnDefault::Constant) })?;
            }
            "put" => {
                let mut row = vec![Value::Int(word()?.parse()?)];
                for column in &schema.columns()[1..] {
                    let usual = match &column.default {
                        Some(ColumnDefault::Constant(value)) => value.clone(),
                        _ => Value::Null,
                    };
                    let given = args.take_key(&column.name).map(|text| value(text, column.column_type));
                    row.push(given.transpose()?.unwrap_or(usual));
                }
                self.write(Op::Put, row);
            }
            "delete" => {
                let mut row = vec![Value::Null; schema.columns().len()];
                row[0] = Value::Int(word()?.parse()?);
                self.write(Op::Delete, row);
            }
            "flush" => {
                self.version = self.version.with_frozen();
                let (frozen, rules) = (self.version.frozen.clone(), self.version.rules.clone());
                self.files += 1;
                let mut merge = Merge::all_versions(&rules, frozen.iter().cloned(), [], 2);
                let (disk, file, options) = (self.disk.as_ref(), FileId(self.files), options());
                let meta = block_on(sst::write(disk, DIR, file, &rules.schema, &options, u64::MAX, &mut merge))?;
                let added = meta.map(|meta| open(disk, &meta));
                let flushed = Flushed { log_id: None, sequence: self.last, rules, pinned: None };
                self.version = self.version.with_flushed(&frozen, added, flushed).ok_or("the flush is stale")?;
            }
            "compact" => {
                let inputs: Vec<FileId> = self.version.ssts.keys().copied().collect();
                self.version = compact(&self.disk, &self.version, &inputs, self.version.flushed.sequence, u64::MAX);
            }
            "read" => {
                let at = args.take_key("at").map(|text| text.parse().map(Sequence)).transpose()?.unwrap_or(self.last);
                let names: Vec<&str> = schema.columns().iter().map(|column| column.name.as_str()).collect();
                lines.push(names.join(" "));
                for (.., cells) in pages(&self.version, at, 9) {
                    lines.push(cells.iter().map(Value::to_string).collect::<Vec<_>>().join(" "));
                }
            }
            "files" => {
                for (id, sst) in &self.version.ssts {
                    let columns = sst.schema()?.columns().iter();
                    let columns: Vec<_> = columns.map(|of| format!("{} {}", of.name, of.column_type)).collect();
                    lines.push(format!("{id}: {}", columns.join(", ")));
                }
            }
            other => return Err(format!("command {other}").into()),
        }
        args.reject_next()?;
        Ok(lines.join("\n"))
    }
}

fn column_type(name: &str) -> Result<ColumnType, String> {
    use ColumnType::{Float64, Int16, Int32, Int64, String};
    let known = [("SMALLINT", Int16), ("INT", Int32), ("BIGINT", Int64), ("DOUBLE", Float64), ("STRING", String)];
    known.into_iter().find(|(of, _)| *of == name).map(|(_, found)| found).ok_or(format!("type {name}"))
}

fn value(text: &str, column_type: ColumnType) -> Result<Value, Box<dyn StdError>> {
    Ok(match column_type {
        ColumnType::String => Value::String(text.to_string()),
        ColumnType::Float64 => Value::Float(text.parse()?),
        _ => Value::Int(text.parse()?),
    })
}
