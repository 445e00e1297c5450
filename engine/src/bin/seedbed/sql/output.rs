//! Prints results as a table, CSV or JSON. Each format tells NULL from the empty string.

use std::io::IsTerminal;

use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use arrow::util::display::FormatOptions;
use arrow::util::pretty::pretty_format_batches_with_options;
use engine::error::Result;
use engine::protocol::SqlAnswer;

use super::rows::{Rows, cells, unprintable};
use crate::args::Format;
use crate::console;

pub struct Printer {
    pub format: Format,
    /// The text for NULL in a table or in CSV.
    pub null: Option<String>,
}

impl Printer {
    /// Scripts parse the tables that statements in the arguments print without `--format`. NULL stays an empty cell
    /// there.
    pub fn new(format: Option<Format>, null: Option<String>, has_arguments: bool) -> Printer {
        let is_parsed = format.is_none() && has_arguments && !std::io::stdout().is_terminal();
        Printer { format: format.unwrap_or(Format::Table), null: null.or(is_parsed.then(String::new)) }
    }

    pub fn print(&self, answer: &SqlAnswer) -> Result<()> {
        let Some(bytes) = &answer.rows else {
            let status = answer.affected.map_or("done\n".to_string(), |rows| format!("{rows} rows\n"));
            if self.format == Format::Table {
                return console::print(status);
            }
            // Standard output stays valid CSV or JSON.
            console::print_aside(status);
            return Ok(());
        };
        let rows = Rows::decode(bytes)?;
        match self.format {
            Format::Table => table(rows, self.null.as_deref().unwrap_or("NULL")),
            Format::Csv => csv(&rows, self.null.as_deref().unwrap_or_default()),
            Format::Json => json(&rows, true),
            Format::Jsonl => json(&rows, false),
        }
    }
}

fn table(mut rows: Rows, null: &str) -> Result<()> {
    // A result without rows has its header too.
    rows.batches.push(RecordBatch::new_empty(rows.schema));
    let options = FormatOptions::default().with_display_error(true).with_null(null);
    console::print(format!("{}\n", pretty_format_batches_with_options(&rows.batches, &options).map_err(unprintable)?))
}

/// CSV as PostgreSQL's COPY writes it: a value that looks like NULL is quoted.
fn csv(rows: &Rows, null: &str) -> Result<()> {
    let field = |text: &str| {
        if text.is_empty() || text == null || text == r"\." || text.contains([',', '"', '\n', '\r']) {
            return format!("\"{}\"", text.replace('"', "\"\""));
        }
        text.to_owned()
    };
    console::print(rows.names().map(field).collect::<Vec<_>>().join(",") + "\n")?;
    for batch in &rows.batches {
        let mut text = String::new();
        for row in cells(batch)? {
            let cell = |(cell, data_type): (Option<String>, &DataType)| {
                cell.map_or_else(|| null.to_owned(), |cell| field(&marked(cell, data_type)))
            };
            text += &row.into_iter().zip(types(rows)).map(cell).collect::<Vec<_>>().join(",");
            text.push('\n');
        }
        console::print(text)?;
    }
    Ok(())
}

/// One object on each line, in an array or not.
fn json(rows: &Rows, is_array: bool) -> Result<()> {
    let keys: Vec<String> = unique(rows.names().collect()).iter().map(|name| json_string(name)).collect();
    let mut is_first = true;
    for batch in &rows.batches {
        let mut text = String::new();
        for row in cells(batch)? {
            let values = row.into_iter().zip(types(rows)).map(|(cell, data_type)| json_value(cell, data_type));
            let members: Vec<String> = keys.iter().zip(values).map(|(key, value)| format!("{key}:{value}")).collect();
            let (before, after) = match (is_array, std::mem::take(&mut is_first)) {
                (true, true) => ("[", ""),
                (true, false) => (",\n ", ""),
                (false, _) => ("", "\n"),
            };
            text += &format!("{before}{{{}}}{after}", members.join(","));
        }
        console::print(text)?;
    }
    match (is_array, is_first) {
        (true, true) => console::print("[]\n"),
        (true, false) => console::print("]\n"),
        (false, _) => Ok(()),
    }
}

/// Numbers keep all their digits. JSON has no number for NaN and the infinities, so they are strings.
fn json_value(cell: Option<String>, data_type: &DataType) -> String {
    match cell {
        None => "null".into(),
        Some(text) if *data_type == DataType::Boolean => text,
        Some(text) if data_type.is_numeric() => match text.as_str() {
            "NaN" => json_string("NaN"),
            "inf" => json_string("Infinity"),
            "-inf" => json_string("-Infinity"),
            _ => text,
        },
        Some(text) => json_string(&marked(text, data_type)),
    }
}

fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Bytes are hex digits after `\x`, as in PostgreSQL.
fn marked(text: String, data_type: &DataType) -> String {
    use DataType::{Binary, BinaryView, FixedSizeBinary, LargeBinary};
    if matches!(data_type, Binary | LargeBinary | BinaryView | FixedSizeBinary(_)) {
        format!(r"\x{text}")
    } else {
        text
    }
}

fn types(rows: &Rows) -> impl Iterator<Item = &DataType> {
    rows.schema.fields().iter().map(|field| field.data_type())
}

/// A join can have two columns `id`, and a JSON reader would keep only one. The second becomes `id_2`.
fn unique(names: Vec<&str>) -> Vec<String> {
    let mut keys: Vec<String> = Vec::new();
    for name in &names {
        let (mut key, mut number) = (name.to_string(), 1);
        while keys.contains(&key) || number > 1 && names.contains(&key.as_str()) {
            number += 1;
            key = format!("{name}_{number}");
        }
        keys.push(key);
    }
    keys
}
