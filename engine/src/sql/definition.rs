//! From the catalog back to SQL: the statements that create a relation as it is now.

use datafusion::sql::sqlparser::keywords::{ALL_KEYWORDS, RESERVED_FOR_COLUMN_ALIAS, RESERVED_FOR_TABLE_ALIAS};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::partition::show_with;
use super::sink::CreateSink;
use crate::catalog::{PartitionRule, TableDef, columns};
use crate::types::{
    Column, ColumnDefault, ColumnType, Format, IndexDef, Reading, Schema, SourceDef, Value, show_value,
};

/// Words beyond sqlparser's reserved ones that begin a constraint, an expression or a clause where a name may stand.
const AMBIGUOUS: &str = "all and any array as between by case cast check collate column constraint convert create \
    current_catalog current_date current_time current_timestamp current_user default distinct else exists false foreign \
    fulltext if in index interval is key like localtime localtimestamp map not null or primary prior session_user some \
    spatial struct table then time to trim true unique user when";

/// `name` as a statement must write it: bare if that is unambiguous, otherwise in double quotes.
pub fn quote_name(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    let is_reserved = ALL_KEYWORDS.binary_search(&name.to_ascii_uppercase().as_str()).is_ok()
        && (AMBIGUOUS.split(' ').any(|word| word == name)
            || matches!(Token::make_keyword(name), Token::Word(word)
                if RESERVED_FOR_COLUMN_ALIAS.contains(&word.keyword) || RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword)));
    if is_plain && !is_reserved { name.to_string() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// The statement that creates a table, a source, a view or a sink. It has the option `replicas` only if that is given,
/// because it depends on the cluster.
pub fn create_statement(table: &TableDef, replicas: Option<usize>) -> String {
    if let Some(sink) = CreateSink::of(table) {
        return replicas.into_iter().fold(sink, |sink, replicas| sink.with("replicas", replicas)).to_string();
    }
    let (name, schema) = (quote_name(&table.name), &table.schema);
    let mut options = Vec::new();
    let mut clauses = String::new();
    match &table.partition {
        PartitionRule::Hash { regions, .. } => {
            let regions = table.view.as_ref().and_then(|view| view.stage_regions()).unwrap_or(*regions);
            options.extend((regions > 1).then(|| format!("regions = {regions}")));
        }
        PartitionRule::Expressions { columns, expressions } => {
            let expressions: Vec<String> =
                expressions.iter().map(|expr| show_with(expr, schema, &quote_name, &literal)).collect();
            let columns = name_list(columns.iter().map(String::as_str));
            clauses = format!(" PARTITION ON COLUMNS ({columns}) ({})", expressions.join(", "));
        }
    }
    if let Some(SourceDef { broker, topic, start, on_error, .. }) = schema.source() {
        let broker = broker.replace('\'', "''");
        options.push(format!("broker = '{broker}', topic = '{topic}', start = '{start}', on_error = '{on_error}'"));
        let Reading { format, decimals, .. } = schema.source_reading();
        options.extend((format != Format::Json).then(|| format!("format = '{format}'")));
        options.extend(decimals.map(|decimals| format!("decimals = '{decimals}'")));
    }
    options.extend(replicas.map(|replicas| format!("replicas = {replicas}")));
    match &table.view {
        Some(view) => {
            options.extend(view.chunk_rows.map(|rows| format!("fill_chunk_rows = {rows}")));
            options.extend(view.rate_limit.map(|rows| format!("fill_rate_limit = {rows}")));
            options.extend(view.heals.then(|| "on_error = 'heal'".to_string()));
        }
        None => options.extend(schema.options().shown().iter().map(|(name, value)| format!("{name} = '{value}'"))),
    }
    if !options.is_empty() {
        clauses += &format!(" WITH ({})", options.join(", "));
    }
    if let Some(view) = &table.view {
        return format!("CREATE MATERIALIZED VIEW {name}{clauses} AS {}", view.sql);
    }
    let mut lines: Vec<String> =
        shown_columns(schema).map(|column| column_definition(column, schema.source())).collect();
    let key = key_names(schema, schema.primary_key());
    if !key.is_empty() {
        lines.push(format!("PRIMARY KEY ({})", name_list(key)));
    }
    lines.extend(schema.time_index().map(|at| format!("TIME INDEX ({})", quote_name(&schema.columns()[at].name))));
    let kind = if schema.source().is_some() { "SOURCE" } else { "TABLE" };
    format!("CREATE {kind} {name} (\n    {}\n){clauses}", lines.join(",\n    "))
}

/// The `CREATE INDEX` of each index of `table`.
pub fn create_index_statements(table: &TableDef) -> Vec<String> {
    let statement = |index: &IndexDef| {
        let columns = name_list(table.schema.indexed_columns(index).map(|column| column.name.as_str()));
        let unique = if index.is_unique { "UNIQUE " } else { "" };
        format!("CREATE {unique}INDEX {} ON {} ({columns})", quote_name(&index.name), quote_name(&table.name))
    };
    table.schema.indexes().iter().map(statement).collect()
}

/// The columns that `SELECT *` returns.
pub(crate) fn shown_columns(schema: &Schema) -> impl Iterator<Item = &Column> {
    schema.columns().iter().filter(|column| !columns::is_hidden(&column.name))
}

/// The default of `column` as SQL.
pub(crate) fn default_text(column: &Column) -> Option<String> {
    column.default.as_ref().map(|default| match default {
        ColumnDefault::Constant(value) => literal(value, column.column_type),
        ColumnDefault::Impure(text) => text.clone(),
    })
}

fn key_names<'a>(schema: &'a Schema, key: &[usize]) -> Vec<&'a str> {
    key.iter().map(|at| schema.columns()[*at].name.as_str()).filter(|name| !columns::is_hidden(name)).collect()
}

pub(super) fn name_list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(quote_name).collect::<Vec<_>>().join(", ")
}

fn column_definition(column: &Column, source: Option<&SourceDef>) -> String {
    let selector = source.and_then(|source| source.selectors.get(&column.id));
    let from = selector.map(|selector| format!(" FROM {selector}")).unwrap_or_default();
    let not_null = if column.nullable { "" } else { " NOT NULL" };
    let default = default_text(column).map(|text| format!(" DEFAULT {text}")).unwrap_or_default();
    format!("{} {}{from}{not_null}{default}", quote_name(&column.name), column.declared_type())
}

/// A constant that a column of `column_type` reads back as `value`.
fn literal(value: &Value, column_type: ColumnType) -> String {
    let text = show_value(value, column_type);
    match value {
        Value::Float(number) if !number.is_finite() => format!("'{text}'"),
        _ => text,
    }
}

/// The CREATE TABLE of a backup of format 1 or 2 in today's spelling. Its type FLOAT had 32 bits.
pub fn with_real_for_float(statement: &str) -> String {
    // A name is in lower case or in quotes, and a quote inside quotes is doubled.
    let mut quote = None;
    let pieces = statement.split_inclusive(['\'', '"']).map(|piece| {
        let spelled = if quote.is_none() { piece.replace(" FLOAT", " REAL") } else { piece.to_string() };
        let last = piece.chars().last();
        quote = if quote.is_none() { last } else { quote.filter(|_| quote != last) };
        spelled
    });
    pieces.collect()
}
