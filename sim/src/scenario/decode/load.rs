//! The `load` step.

use std::collections::BTreeMap;
use std::path::Path;

use arrow::compute::can_cast_types;
use arrow::datatypes::SchemaRef;
use toml::Spanned;

use super::super::data::{self, Dialect};
use super::super::position::one_of;
use super::super::raw;
use super::super::sql_type::SqlType;
use super::super::target::table_name;
use super::super::{Load, Unknown};
use super::{Decoder, MANY, place, text_span};

impl Decoder<'_> {
    pub(super) fn load(&mut self, raw: raw::Step) -> Option<Load> {
        let load = raw.load?;
        let span = load.span();
        let load = load.into_inner();
        let table = self.required(&load.table, span.clone(), "`table`: the table that gets the rows");
        let table = table.and_then(|table| self.source.take(text_span(&load.table), table_name(&table)));
        if let Some(table) = &table {
            self.speaks_of(text_span(&load.table), table);
        }
        let dialect = self.dialect(&load);
        let rows = self.number(&load.rows, 1, i64::MAX);
        let file =
            self.required(&load.file, span, "`file`: a CSV, TSV, JSON Lines or Parquet file, relative to the scenario");
        let parquet = file.as_ref().filter(|_| dialect.content.is_none()).and_then(|file| {
            let inspected = match Path::new(file).is_absolute() {
                true => Err("expected a path relative to the scenario".to_string()),
                false => data::inspect(self.directory, file, dialect.format),
            };
            self.source.take(text_span(&load.file), inspected)?
        });
        if let Some((_, found)) = &parquet {
            self.source.take(place(&load.rows).unwrap_or_default(), data::check_rows(rows, *found));
            let of_text = [&load.encoding, &load.delimiter, &load.decimal, &load.date_format].map(place);
            for at in of_text.into_iter().chain([place(&load.header), place(&load.null)]).flatten() {
                self.source.wrong(at, "this key applies to text files, and the file is Parquet");
            }
        }
        let client = raw.client.map(Spanned::into_inner);
        let within = self.parsed(&raw.within);
        let unknown = self.unknown(&raw.unknown);
        if unknown == Unknown::Ignore {
            let message = "`ignore` cannot be used with `load`, because the table's rows would be unknown; use `retry`";
            self.source.wrong(text_span(&raw.unknown), message);
        }
        let start = self.start(raw.start);
        let mut casts = BTreeMap::new();
        for (name, to) in load.casts {
            let Some(to) = self.source.take(to.span(), to.get_ref().parse::<SqlType>()) else { continue };
            if let Some((columns, _)) = &parquet {
                self.source.take(name.span(), can_be_cast(columns, name.get_ref(), to));
            }
            casts.insert(name.into_inner(), to);
        }
        let batch = self.number(&load.batch, 1, MANY).unwrap_or(500);
        let pieces = load.pieces.as_ref().is_some_and(|pieces| *pieces.get_ref());
        if pieces && load.ingest.is_none() {
            self.source.wrong(place(&load.pieces).unwrap_or_default(), "`pieces` needs `ingest`, the name of the file");
        }
        let ingest = load.ingest.map(Spanned::into_inner);
        Some(Load {
            table: table?,
            file: file?,
            rows,
            batch,
            ingest,
            pieces,
            casts,
            client,
            within,
            unknown,
            start,
            dialect,
        })
    }

    fn dialect(&mut self, raw: &raw::Load) -> Dialect {
        Dialect {
            content: raw.content.as_ref().map(|content| content.get_ref().clone()),
            format: self.parsed(&raw.format),
            encoding: self.parsed(&raw.encoding),
            delimiter: self.parsed(&raw.delimiter),
            header: raw.header.as_ref().map(|header| *header.get_ref()),
            decimal: self.parsed(&raw.decimal),
            date_format: self.parsed(&raw.date_format),
            null: raw.null.as_ref().map(|null| self.texts(null, "the text that stands for NULL, or a list of texts")),
            columns: raw.columns.clone(),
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
