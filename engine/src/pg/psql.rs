//! Answers to the catalog queries of psql's `\d` commands, and to those that drivers send when they connect.
//!
//! There is no `pg_catalog`. A query is recognized by its first column and its first table, and its conditions are read
//! from the places where its client puts them. Columns are matched by name, and an unknown one is NULL, so other
//! versions of psql work too. Any other query of `pg_catalog` is refused.

use arrow::array::StringArray;
use arrow::compute::kernels::regexp::regexp_is_match_scalar;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::failure::{Failure, Outcome};
use super::words::{Words, is_space};
use crate::access::{Role, Users};
use crate::catalog::TableDef;
use crate::error::Invalid;
use crate::sql::{default_text, quote_name, shown_columns};
use crate::types::{Column, IndexDef};

/// Catalogs of features that the engine lacks. They have no rows.
const EMPTY: [&str; 9] = [
    "pg_policy",
    "pg_statistic_ext",
    "pg_publication",
    "pg_inherits",
    "pg_rewrite",
    "pg_trigger",
    "pg_proc",
    "pg_extension",
    "pg_tablespace",
];

/// The other catalogs that a client may name without their schema.
const OTHERS: [&str; 9] = [
    "pg_class",
    "pg_attribute",
    "pg_index",
    "pg_constraint",
    "pg_namespace",
    "pg_database",
    "pg_roles",
    "pg_type",
    "pg_tables",
];

/// What the answers are made from.
pub(super) struct Catalog<'a> {
    pub tables: &'a [TableDef],
    pub users: &'a Users,
    pub database: &'a str,
}

/// A SELECT from `pg_catalog` as words: `a.b` is one word, the schema is dropped, and a string starts with a quote.
#[derive(Debug)]
pub(super) struct CatalogQuery {
    /// The name and the expression of each column.
    items: Vec<(String, String)>,
    /// The first table; empty without FROM.
    from: String,
    words: Vec<String>,
}

/// The cells of a row. A key is a column's name, or the start of its expression if it has a parenthesis.
type Row = Vec<(&'static str, String)>;

impl CatalogQuery {
    /// None: `tokens` are not a query of `pg_catalog`.
    pub(crate) fn parse(tokens: &[TokenWithSpan]) -> Option<CatalogQuery> {
        let is_system = |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.value.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("pg_")));
        let mut rest = Words(tokens);
        if !rest.take("SELECT") || !tokens.iter().any(is_system) {
            return None;
        }
        let words = words(rest.0);
        let (mut items, mut start, mut depth, mut from) = (Vec::new(), 0, 0, "");
        for at in 0..=words.len() {
            match words.get(at).map_or("from", String::as_str) {
                "(" => depth += 1,
                ")" => depth -= 1,
                word @ ("," | "from") if depth == 0 => {
                    items.push(item(&words[start..at]));
                    start = at + 1;
                    if word == "from" {
                        from = words.get(start).map_or("", String::as_str);
                        break;
                    }
                }
                _ => {}
            }
        }
        let is_catalog = EMPTY.contains(&from) || OTHERS.contains(&from) || words.first()? == "pg_get_viewdef";
        is_catalog.then(|| CatalogQuery { items, from: from.to_string(), words: words.clone() })
    }

    pub(crate) fn column_names(&self) -> Vec<&str> {
        self.items.iter().map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn answer(&self, catalog: &Catalog) -> Outcome<Vec<Vec<Option<String>>>> {
        let cell = |row: &Row, (name, expr): &(String, String)| {
            let is_it = |key: &str| if key.contains('(') { expr.starts_with(key) } else { key == name };
            row.iter().find(|(key, _)| is_it(key)).map(|(_, value)| value.clone())
        };
        Ok(self.rows(catalog)?.iter().map(|row| self.items.iter().map(|item| cell(row, item)).collect()).collect())
    }

    fn rows(&self, catalog: &Catalog) -> Outcome<Vec<Row>> {
        let mut relations: Vec<Relation> = catalog.tables.iter().flat_map(Relation::all).collect();
        relations.sort_by_key(|relation| relation.name());
        let with_oid = |phrase: &str| {
            let oid = self.string_after(phrase).ok_or_else(unknown_query)?;
            Ok::<_, Failure>(relations.iter().filter(move |relation| relation.oid() == oid))
        };
        let has = |word: &str| self.words.iter().any(|found| found == word);
        let (name, expr) = self.items.first().map_or(("", ""), |(name, expr)| (name.as_str(), expr.as_str()));
        Ok(match (self.from.as_str(), expr) {
            ("pg_class", "n.nspname") if name == "Schema" => self.listed(&relations)?,
            ("pg_class", "c.oid") if self.string_after("c.relname operator ( ~ )").is_some() => {
                self.listed(&relations)?
            }
            ("pg_class", "c.oid") if self.string_after("n.nspname operator ( ~ )").is_some() => {
                self.listed(&relations)?
            }
            // SQLAlchemy's has_table and get_table_names
            ("pg_class", "pg_class.relname")
                if self.items.len() == 1 && self.after("pg_class.relkind = any (").is_some() =>
            {
                self.listed(&relations)?
            }
            ("pg_class", "c.relchecks") => with_oid("c.oid =")?.map(Relation::row).collect(),
            ("pg_class", "c2.relname") => with_oid("c.oid =")?.flat_map(Relation::index_rows).collect(),
            ("pg_index", "i.indisunique") => with_oid("c.oid =")?.filter_map(Relation::index_details).collect(),
            ("pg_attribute", "a.attname") => with_oid("a.attrelid =")?.flat_map(Relation::column_rows).collect(),
            ("", _) => {
                let shown =
                    with_oid("pg_get_viewdef (")?.map(|relation| crate::sql::restated(relation.table, catalog.tables));
                let views = shown.collect::<Result<Vec<_>, _>>()?.into_iter().filter_map(|table| table.view);
                views.map(|view| vec![("pg_get_viewdef (", format!(" {};", view.sql))]).collect()
            }
            ("pg_roles", "r.rolname") if has("r.rolcanlogin") => self.roles(catalog.users)?,
            ("pg_database", "d.datname") if name == "Name" => {
                vec![vec![("Name", catalog.database.to_string()), ("Encoding", "UTF8".to_string())]]
            }
            ("pg_namespace", "n.nspname") if name == "Name" => vec![vec![("Name", "public".to_string())]],
            // SQLAlchemy asks for this extension's type.
            ("pg_type", _) if has("'hstore") => Vec::new(),
            ("pg_constraint", _) if has("'f") || has("'c") || has("'n") => Vec::new(),
            ("pg_class", "c.oid :: regclass") if has("pg_inherits") => Vec::new(),
            (from, _) if EMPTY.contains(&from) && !expr.starts_with("count") => Vec::new(),
            _ => return Err(unknown_query()),
        })
    }

    /// The relations that pass the query's conditions on schema, name and kind.
    fn listed(&self, relations: &[Relation]) -> Outcome<Vec<Row>> {
        let is_public = self.matches("n.nspname", "public")?
            && self.string_after("pg_namespace.nspname =").is_none_or(|schema| schema == "public");
        let kinds = self.after("c.relkind in (").or_else(|| self.after("pg_class.relkind = any ("));
        let (exact, names) = (self.string_after("pg_class.relname ="), self.after("pg_class.relname in ("));
        let mut rows = Vec::new();
        for relation in relations.iter().filter(|relation| is_public && is_among(kinds, relation.kind().0)) {
            let is_named = exact.is_none_or(|name| name == relation.name()) && is_among(names, relation.name());
            if is_named && self.matches("c.relname", relation.name())? {
                rows.push(relation.row());
            }
        }
        Ok(rows)
    }

    fn roles(&self, users: &Users) -> Outcome<Vec<Row>> {
        let mut rows = Vec::new();
        for user in users.iter() {
            if self.matches("r.rolname", &user.name)? {
                rows.push(vec![
                    ("rolname", user.name.clone()),
                    ("rolsuper", flag(user.role == Role::Admin)),
                    ("rolinherit", flag(true)),
                    ("rolcanlogin", flag(user.verifier.is_some())),
                    ("rolconnlimit", "-1".to_string()),
                    ("memberof", format!("{{{}}}", user.role)),
                    ("description", user.role.to_string()),
                ]);
            }
        }
        Ok(rows)
    }

    /// Whether `name` passes the regular expression that the query has for `column`, if it has one.
    fn matches(&self, column: &str, name: &str) -> Outcome<bool> {
        let Some(pattern) = self.string_after(&format!("{column} operator ( ~ )")) else { return Ok(true) };
        let matched = regexp_is_match_scalar(&StringArray::from(vec![name]), pattern, None);
        let wrong =
            |_| Failure::new("2201B", Invalid::Syntax, format!("{pattern:?} is not a valid regular expression"));
        Ok(matched.map_err(wrong)?.value(0))
    }

    fn string_after(&self, phrase: &str) -> Option<&str> {
        self.after(phrase)?.first()?.strip_prefix('\'')
    }

    /// The words after `phrase`.
    fn after(&self, phrase: &str) -> Option<&[String]> {
        let phrase: Vec<&str> = phrase.split(' ').collect();
        let is_at = |at: &usize| self.words[*at..].iter().take(phrase.len()).eq(&phrase);
        let rests = (0..self.words.len()).filter(is_at).map(|at| &self.words[at + phrase.len()..]);
        // `c.oid = i.indrelid` is a join, and `c.oid = '7'` is the condition.
        rests.min_by_key(|rest| rest.first().is_none_or(|word| !word.starts_with('\'')))
    }
}

fn words(tokens: &[TokenWithSpan]) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for token in tokens.iter().filter(|token| !is_space(token)) {
        let word = match &token.token {
            Token::Word(word) if word.quote_style.is_some() => word.value.clone(),
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => format!("'{text}"),
            other => other.to_string().to_ascii_lowercase(),
        };
        match words.last_mut() {
            Some(last) if last == "pg_catalog." => *last = word,
            Some(last) if !last.starts_with('\'') && (word == "." || last.ends_with('.')) => last.push_str(&word),
            _ => words.push(word),
        }
    }
    words
}

/// The name and the expression of a column.
fn item(words: &[String]) -> (String, String) {
    match words {
        [expr @ .., keyword, name] if keyword == "as" => (name.clone(), expr.join(" ")),
        [column] => (column.rsplit('.').next().unwrap_or(column).to_string(), column.clone()),
        _ => ("?column?".to_string(), words.join(" ")),
    }
}

/// Whether `text` is one of the strings before the closing parenthesis of `list`. True if there is no list.
fn is_among(list: Option<&[String]>, text: &str) -> bool {
    let Some(list) = list else { return true };
    list.iter().take_while(|word| *word != ")").any(|word| word.strip_prefix('\'') == Some(text))
}

fn flag(is_set: bool) -> String {
    if is_set { "t" } else { "f" }.to_string()
}

fn unknown_query() -> Failure {
    let message =
        "pg_catalog answers only psql's \\d, \\dt, \\dm, \\di and \\du; use DESCRIBE, SHOW CREATE TABLE or sys.tables";
    Failure::invalid(Invalid::Unsupported, message)
}

/// A table, a view, or an index of a table.
struct Relation<'a> {
    table: &'a TableDef,
    index: Option<&'a IndexDef>,
}

impl<'a> Relation<'a> {
    /// What psql shows as the access method.
    const METHOD: &'static str = "lsm";

    /// `table` and its indexes.
    fn all(table: &'a TableDef) -> impl Iterator<Item = Relation<'a>> {
        [None].into_iter().chain(table.schema.indexes().iter().map(Some)).map(move |index| Relation { table, index })
    }

    /// psql passes it back as text.
    fn oid(&self) -> String {
        self.index.map_or(self.table.id.0.to_string(), |index| format!("{}.{}", self.table.id.0, index.id.0))
    }

    fn name(&self) -> &'a str {
        self.index.map_or(&self.table.name, |index| &index.name)
    }

    fn kind(&self) -> (&'static str, &'static str) {
        match (self.index, &self.table.view) {
            (Some(_), _) => ("i", "index"),
            (None, Some(_)) => ("m", "materialized view"),
            (None, None) => ("r", "table"),
        }
    }

    fn columns(&self) -> Vec<&'a Column> {
        match self.index {
            Some(index) => self.table.schema.indexed_columns(index).collect(),
            None => shown_columns(&self.table.schema).collect(),
        }
    }

    /// False while the index is being filled.
    fn is_valid(&self) -> bool {
        self.index.is_none_or(|index| self.table.is_index_ready(index.id))
    }

    fn is_unique(&self) -> bool {
        self.index.is_some_and(|index| index.is_unique)
    }

    fn row(&self) -> Row {
        let (kind, kind_name) = self.kind();
        let options = self.table.schema.options().to_string();
        let has_index = kind == "r" || kind == "m" && !self.table.schema.indexes().is_empty();
        let cells = [
            ("oid", self.oid().as_str()),
            ("nspname", "public"),
            ("Schema", "public"),
            ("relname", self.name()),
            ("Name", self.name()),
            ("relkind", kind),
            ("Type", kind_name),
            ("Table", if self.index.is_some() { &self.table.name } else { "" }),
            ("relhasindex", if has_index { "t" } else { "f" }),
            ("relpersistence", "p"),
            ("Persistence", "permanent"),
            ("relreplident", "d"),
            ("amname", Relation::METHOD),
            ("Access method", Relation::METHOD),
            ("array_to_string ( c.reloptions", if kind == "r" { &options } else { "" }),
        ]
        .map(|(key, value)| (key, value.to_string()));
        cells.to_vec()
    }

    fn column_rows(&self) -> Vec<Row> {
        let row = |column: &Column| {
            vec![
                ("attname", column.name.clone()),
                ("format_type (", column.column_type.to_string()),
                ("( select pg_get_expr (", default_text(column).unwrap_or_default()),
                ("attnotnull", flag(!column.nullable)),
                ("attstorage", "p".to_string()),
                ("is_key", "yes".to_string()),
                ("indexdef", quote_name(&column.name)),
            ]
        };
        self.columns().into_iter().map(row).collect()
    }

    /// The row key of a table, then the indexes.
    fn index_rows(&self) -> Vec<Row> {
        let row = |name: String, is_key: bool, is_unique: bool, is_valid: bool, columns: Vec<&Column>| {
            let names: Vec<String> = columns.iter().map(|column| quote_name(&column.name)).collect();
            vec![
                ("relname", name),
                ("indisprimary", flag(is_key)),
                ("indisunique", flag(is_unique)),
                ("indisvalid", flag(is_valid)),
                ("pg_get_indexdef (", format!(" USING {} ({})", Relation::METHOD, names.join(", "))),
            ]
        };
        let (schema, shown) = (&self.table.schema, self.columns());
        let key: Vec<&Column> =
            schema.key().iter().map(|at| &schema.columns()[*at]).filter(|column| shown.contains(column)).collect();
        // The visible part of a view's row key need not be unique.
        let key = (!key.is_empty() && self.table.view.is_none())
            .then(|| row(format!("{}_pkey", self.name()), true, true, true, key));
        let indexes = Relation::all(self.table).skip(1);
        key.into_iter()
            .chain(
                indexes
                    .map(|index| row(index.name().into(), false, index.is_unique(), index.is_valid(), index.columns())),
            )
            .collect()
    }

    fn index_details(&self) -> Option<Row> {
        let (method, table) = (Relation::METHOD.to_string(), self.table.name.clone());
        self.index.map(|_| {
            vec![
                ("indisunique", flag(self.is_unique())),
                ("indisvalid", flag(self.is_valid())),
                ("amname", method),
                ("relname", table),
            ]
        })
    }
}
