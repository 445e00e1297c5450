//! The `load` step.

use arrow::compute::can_cast_types;
use arrow::datatypes::SchemaRef;

use super::{Decoder, Node, relative};
use crate::scenario::data::{self, Dialect};
use crate::scenario::dry_run::Task;
use crate::scenario::position::one_of;
use crate::scenario::sql_type::SqlType;
use crate::scenario::{Load, Unknown};

impl Decoder<'_> {
    pub(super) fn load(&mut self, step: &Node, raw: &Node) -> Option<Load> {
        raw.get::<String>("table").iter().for_each(|table| self.speaks_of(raw.at("table"), table));
        self.check_file(raw);
        // The oracles follow each piece of an ingested file by its events.
        if step.get("unknown") == Some(Unknown::Ignore) && !raw.has("ingest") {
            let message = "`ignore` cannot be used with `load`, because the table's rows would be unknown; use `retry`";
            self.source.wrong(step.at("unknown"), message);
        }
        if raw.get("pieces") == Some(true) && !raw.has("ingest") {
            self.source.wrong(raw.at("pieces"), "`pieces` needs `ingest`, the name of the file");
        }

        // All other keys describe the file.
        let mut fields = raw.table(&["table", "file", "rows", "batch", "ingest", "pieces", "casts"]);
        let mut dialect = raw.table(&raw.key.names());
        dialect.retain(|key, _| !fields.contains_key(key) && key != "null");
        fields.extend(step.table(raw.key.modifiers));
        let null = raw.child("null").and_then(|it| self.texts(it, "the text that stands for NULL, or a list of texts"));
        let mut load = Load { dialect: Dialect { null, ..self.build(raw, dialect)? }, ..self.build(raw, fields)? };
        if !step.has("unknown") {
            load.unknown = self.unknown_of_loads();
        }
        self.tasks.push((raw.at("file"), Task::Load(load.clone())));
        Some(load)
    }

    /// The file's `unknown`, except that a load cannot ignore an outcome.
    pub(super) fn unknown_of_loads(&self) -> Unknown {
        if self.unknown == Unknown::Ignore { Unknown::Retry } else { self.unknown }
    }

    /// Checks that the file exists. The footer of a Parquet file also tells whether the other keys fit it.
    fn check_file(&mut self, raw: &Node) {
        let Some(file) = raw.get::<String>("file").filter(|_| !raw.has("content")) else { return };
        let footer = relative(&file).and_then(|file| data::inspect(self.directory, file, raw.get("format")));
        let Some(Some((columns, rows))) = self.source.take(raw.at("file"), footer) else { return };
        self.source.take(raw.at("rows"), data::check_rows(raw.get("rows"), rows));
        let of_text = ["encoding", "delimiter", "decimal", "date_format", "header", "null"];
        for key in of_text.iter().filter_map(|key| raw.child(key)) {
            self.source.wrong(key.span(), "this key applies to text files, and the file is Parquet");
        }
        for cast in raw.items("casts") {
            let Ok(to) = cast.text().parse() else { continue };
            self.source.take(cast.name.span(), can_be_cast(&columns, cast.name.get_ref(), to));
        }
    }
}

/// Whether the file's column of that name can be cast to the type.
fn can_be_cast(columns: &SchemaRef, name: &str, to: SqlType) -> Result<(), String> {
    let Ok(column) = columns.field_with_name(name) else {
        let names: Vec<&str> = columns.fields().iter().map(|field| field.name().as_str()).collect();
        return Err(one_of("a column of the file", name, &names));
    };
    if can_cast_types(column.data_type(), &to.0.to_arrow()) {
        return Ok(());
    }
    Err(format!("the column is {} in the file, which cannot be cast to {to}", column.data_type()))
}
