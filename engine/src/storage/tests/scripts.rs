//! Golden scripts: `testscripts/versions/*`. Rows are written, and what is read of their versions is printed.
//!
//! - `mode last_row|last_non_null|append [after=SEQUENCE]`: what the versions of a row come to
//! - `put KEY [v=NUMBER] [s=TEXT]`, `delete KEY`: each gets the next sequence; a key is `HOST/TIME` with the hosts a
//!   and b and the times 0 to 2
//! - `truncate`, `expire TIME`
//! - `freeze`, `flush`
//! - `compact [FILE ..] [horizon=SEQUENCE]`: these files, or all; what only older reads see goes
//! - `read [at=SEQUENCE]`
//! - `changes from=SEQUENCE [to=SEQUENCE]`: in the columns before and after
//! - `versions`: all that is kept, and where

use std::error::Error as StdError;

use goldenscript::Context;

use super::modes::{Step, build, change_pages, pages};
use super::*;
use crate::types::MergeMode;

#[test]
fn scripts() {
    crate::testscripts::run_all::<Script>("versions");
}

/// What was done so far: it is done anew for each question.
#[derive(Default)]
struct Script {
    mode: MergeMode,
    appends_after: Sequence,
    steps: Vec<Step>,
}

impl goldenscript::Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, _: &Context) -> Result<String, Box<dyn StdError>> {
        let mut args = command.consume_args();
        let mut lines = Vec::new();
        let disk = disk();
        let (version, _, last) = build(&disk, self.mode, self.appends_after, &self.steps);
        let mut sequence = |name| args.take_key(name).map(|text| text.parse().map(Sequence)).transpose();
        match command.name.as_str() {
            "mode" => {
                self.appends_after = sequence("after")?.unwrap_or_default();
                self.mode = match args.next_pos().ok_or("which mode?")? {
                    "last_row" => MergeMode::LastRow,
                    "last_non_null" => MergeMode::LastNonNull,
                    "append" => MergeMode::Append,
                    other => return Err(format!("mode {other}").into()),
                };
            }
            "put" => {
                let v = args.take_key("v").map(str::parse).transpose()?.map_or(Value::Null, Value::Int);
                let s = args.take_key("s").map_or(Value::Null, |text| Value::String(text.to_string()));
                self.steps.push(Step::Write(vec![(key(args.next_pos())?, Some((v, s)))]));
            }
            "delete" => self.steps.push(Step::Write(vec![(key(args.next_pos())?, None)])),
            "truncate" => self.steps.push(Step::Truncate),
            "expire" => self.steps.push(Step::Expire(args.next_pos().ok_or("before when?")?.parse()?)),
            "freeze" => self.steps.push(Step::Freeze),
            "flush" => self.steps.push(Step::Flush),
            "compact" => {
                let horizon = sequence("horizon")?.unwrap_or(version.flushed.sequence);
                let mut inputs = Vec::new();
                while let Some(id) = args.next_pos() {
                    inputs.push(FileId(id.parse()?));
                }
                if inputs.is_empty() {
                    inputs = version.ssts.keys().copied().collect();
                }
                self.steps.push(Step::Merge(inputs, horizon));
            }
            "read" => {
                let at = sequence("at")?.unwrap_or(last);
                if at < version.readable() {
                    return Err(
                        format!("{at} is too old: {} is the oldest that can be read", version.readable()).into()
                    );
                }
                let rows = pages(&version, at, 9);
                lines.extend(rows.iter().map(|(_, sequence, cells)| format!("{} {}", sequence.0, shown(cells))));
            }
            "changes" => {
                let (from, to) = (sequence("from")?, sequence("to")?.unwrap_or(last));
                lines.extend(change_pages(&version, from, to, 9).iter().map(|(_, cells)| {
                    let sign = if cells.last() == Some(&Value::Int(1)) { '+' } else { '-' };
                    format!("{sign} {}", shown(cells))
                }));
            }
            "versions" => {
                let all = |memtables: Vec<Arc<Memtable>>, files: Vec<Arc<Sst>>| {
                    let versions = collect(Merge::all_versions(&version.rules, memtables, files, 9));
                    let one = |(_, sequence, op, cells): &Seen| match op {
                        Op::Put => format!("  {sequence} {}", shown(cells)),
                        Op::Delete => format!("  {sequence} {} is deleted", shown_key(cells)),
                    };
                    versions.iter().map(one).collect::<Vec<_>>()
                };
                for (id, sst) in &version.ssts {
                    lines.push(id.to_string());
                    lines.extend(all(Vec::new(), vec![sst.clone()]));
                }
                for memtable in version.memtables() {
                    lines.push("memtable".to_string());
                    lines.extend(all(vec![memtable.clone()], Vec::new()));
                }
            }
            other => return Err(format!("command {other}").into()),
        }
        args.reject_next()?;
        Ok(lines.join("\n"))
    }
}

fn key(text: Option<&str>) -> Result<usize, Box<dyn StdError>> {
    let (host, time) = text.and_then(|text| text.split_once('/')).ok_or("which key?")?;
    let host = HOSTS.iter().position(|known| *known == host).ok_or("there is no such host")?;
    Ok(host * TIMES as usize + time.parse::<usize>()?)
}

fn shown_key(cells: &[Value]) -> String {
    format!("{}/{}", text(&cells[2]), text(&cells[1]))
}

fn shown(cells: &[Value]) -> String {
    format!("{} v={} s={}", shown_key(cells), text(&cells[0]), text(&cells[3]))
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_string(),
        Value::Int(number) | Value::Timestamp(number) => number.to_string(),
        Value::String(text) => text.clone(),
        other => format!("{other:?}"),
    }
}
