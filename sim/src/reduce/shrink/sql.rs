//! Edits to the text of a statement. They work on tokens, because the engine's own statements have no printable tree.
//!
//! An edit may produce a statement that the engine refuses. Such a candidate fails differently and is rejected.

use std::fmt;
use std::ops::Range;

use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// A statement, or an item of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sql(Vec<Node>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    /// White space comes before it.
    spaced: bool,
    part: Part,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Token(String),
    /// The items between parentheses.
    List(Vec<Sql>),
}

impl Sql {
    /// None if the text has no tokens of SQL, or parentheses that do not match.
    pub(crate) fn parse(text: &str) -> Option<Sql> {
        let tokens = Tokenizer::new(&GenericDialect {}, text).with_unescape(false).tokenize().ok()?;
        let (mut nodes, mut outer, mut spaced) = (Vec::new(), Vec::new(), false);
        for token in tokens {
            match token {
                Token::Whitespace(_) => {
                    spaced = true;
                    continue;
                }
                Token::LParen => outer.push((std::mem::take(&mut nodes), spaced)),
                Token::RParen => {
                    let (before, spaced) = outer.pop()?;
                    let items = split(&std::mem::replace(&mut nodes, before));
                    nodes.push(Node { spaced, part: Part::List(items) });
                }
                other => nodes.push(Node { spaced, part: Part::Token(other.to_string()) }),
            }
            spaced = false;
        }
        outer.is_empty().then_some(Sql(nodes))
    }

    /// Whether it begins with these words.
    pub(crate) fn starts_with(&self, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(at, word)| self.word(at).as_deref() == Some(*word))
    }

    /// The token at this position, in lower case and without double quotes.
    pub(crate) fn word(&self, at: usize) -> Option<String> {
        match &self.0.get(at)?.part {
            Part::Token(token) => Some(token.trim_matches('"').to_lowercase()),
            Part::List(_) => None,
        }
    }

    /// The position of the first `word` outside of parentheses.
    pub(crate) fn find(&self, word: &str) -> Option<usize> {
        (0..self.0.len()).find(|at| self.word(*at).as_deref() == Some(word))
    }

    /// The names of the options in `WITH (..)` of a CREATE.
    pub(crate) fn options(&self) -> Vec<String> {
        let options = self.with().and_then(|at| self.list(at + 1));
        options.into_iter().flatten().filter_map(|option| option.word(0)).collect()
    }

    /// Removes these options from `WITH (..)`.
    pub(crate) fn remove_options(&mut self, names: &[String]) {
        let Some(at) = self.with() else { return };
        let Some(options) = self.list_mut(at + 1) else { return };
        options.retain(|option| option.word(0).is_none_or(|name| !names.contains(&name)));
        if options.is_empty() {
            self.0.drain(at..at + 2);
        }
    }

    /// Replaces the number of each option in `WITH (..)` by what `change` makes of its name and number.
    pub(crate) fn change_options(&mut self, change: impl Fn(&str, u64) -> u64) {
        let Some(options) = self.with().and_then(|at| self.list_mut(at + 1)) else { return };
        for option in options {
            if let (Some(name), Some(number)) = (option.word(0), option.number(2)) {
                option.0[2].part = Part::Token(change(&name, number).to_string());
            }
        }
    }

    /// Removes `PARTITION ON COLUMNS (..) (..)`.
    pub(crate) fn remove_partition(&mut self) {
        if let Some(at) = self.find("partition").filter(|at| self.list(at + 4).is_some()) {
            self.0.drain(at..at + 5);
        }
    }

    /// The rows after VALUES, or the expressions after the first SELECT.
    pub(crate) fn items(&self) -> Vec<String> {
        self.item_range().map_or_else(Vec::new, |range| split(&self.0[range]).iter().map(Sql::to_string).collect())
    }

    /// Removes these of the [items](Sql::items), unless none would be left. Of equal items each entry removes one.
    pub(crate) fn remove_items(&mut self, gone: &[String]) {
        self.edit_items(|items| {
            for text in gone {
                if let Some(at) = items.iter().rposition(|item| item.to_string() == *text) {
                    items.remove(at);
                }
            }
        });
    }

    /// Removes the first WHERE with its condition.
    pub(crate) fn remove_condition(&mut self) {
        let Some(from) = self.find("where") else { return };
        let ends = |at: &usize| self.word(*at).is_some_and(|word| ["group", "union", "order"].contains(&word.as_str()));
        let to = (from..self.0.len()).find(ends).unwrap_or(self.0.len());
        self.0.drain(from..to);
    }

    /// Replaces the length of each `generate_series(a, b)` by what `change` makes of it.
    pub(crate) fn change_series(&mut self, change: impl Fn(u64) -> u64) {
        let bounds = self.find("generate_series").and_then(|at| self.list_mut(at + 1));
        if let Some([from, to]) = bounds.map(Vec::as_mut_slice)
            && let (Some(first), Some(last), 1, 1) = (from.number(0), to.number(0), from.0.len(), to.0.len())
            && first < last
        {
            to.0[0].part = Part::Token((first + change(last - first + 1).max(1) - 1).to_string());
        }
    }

    /// The columns of a CREATE TABLE.
    pub(crate) fn columns(&self) -> Vec<String> {
        let definitions = self.first_list().and_then(|at| self.list(at)).into_iter().flatten();
        definitions.filter(|item| !item.is_key()).filter_map(|item| item.word(0)).collect()
    }

    /// Removes columns from a CREATE TABLE, and from its keys.
    pub(crate) fn remove_columns(&mut self, gone: &[String]) {
        let Some(definitions) = self.first_list().and_then(|at| self.list_mut(at)) else { return };
        let stays = |item: &Sql| item.word(0).is_none_or(|name| !gone.contains(&name));
        definitions.retain_mut(|item| match item.is_key() {
            true => item.list_mut(2).is_none_or(|key| {
                key.retain(stays);
                !key.is_empty()
            }),
            false => stays(item),
        });
    }

    /// Removes columns from an INSERT into a table that has `columns`.
    pub(crate) fn remove_inserted(&mut self, columns: &[String], gone: &[String]) {
        let named = self.list(3).map(|names| names.iter().map(|name| name.word(0).unwrap_or_default()).collect());
        let names: Vec<String> = named.unwrap_or_else(|| columns.to_vec());
        let thin = |items: &mut Vec<Sql>| {
            let mut names = names.iter();
            items.retain(|_| names.next().is_none_or(|name| !gone.contains(name)));
        };
        match self.find("values") {
            Some(_) => self.edit_items(|rows| rows.iter_mut().filter_map(|row| row.list_mut(0)).for_each(thin)),
            None => self.edit_items(thin),
        }
        self.list_mut(3).into_iter().for_each(thin);
    }

    fn edit_items(&mut self, edit: impl FnOnce(&mut Vec<Sql>)) {
        let Some(range) = self.item_range() else { return };
        let mut items = split(&self.0[range.clone()]);
        edit(&mut items);
        let mut nodes = Vec::new();
        for Sql(mut item) in items {
            if !nodes.is_empty() {
                nodes.push(Node { spaced: false, part: Part::Token(",".to_string()) });
            }
            item.iter_mut().take(1).for_each(|first| first.spaced = true);
            nodes.extend(item);
        }
        if !nodes.is_empty() {
            self.0.splice(range, nodes);
        }
    }

    fn item_range(&self) -> Option<Range<usize>> {
        match self.find("values") {
            Some(at) => Some(at + 1..self.0.len()),
            None => Some(self.find("select")? + 1..self.find("from")?).filter(|range| !range.is_empty()),
        }
    }

    fn is_key(&self) -> bool {
        self.starts_with(&["primary", "key"]) || self.starts_with(&["time", "index"])
    }

    fn with(&self) -> Option<usize> {
        self.find("with").filter(|_| self.starts_with(&["create"]))
    }

    fn number(&self, at: usize) -> Option<u64> {
        self.word(at)?.parse().ok()
    }

    fn first_list(&self) -> Option<usize> {
        self.0.iter().position(|node| matches!(node.part, Part::List(_)))
    }

    fn list(&self, at: usize) -> Option<&Vec<Sql>> {
        match &self.0.get(at)?.part {
            Part::List(items) => Some(items),
            Part::Token(_) => None,
        }
    }

    fn list_mut(&mut self, at: usize) -> Option<&mut Vec<Sql>> {
        match &mut self.0.get_mut(at)?.part {
            Part::List(items) => Some(items),
            Part::Token(_) => None,
        }
    }
}

/// Edits the statement `text`. If the edit changes nothing, the text keeps its layout.
pub(crate) fn edit(text: &mut String, change: impl FnOnce(&mut Sql)) {
    let Some(mut sql) = Sql::parse(text) else { return };
    let before = sql.to_string();
    change(&mut sql);
    if sql.to_string() != before {
        *text = sql.to_string();
    }
}

fn split(nodes: &[Node]) -> Vec<Sql> {
    let items = nodes.split(|node| matches!(&node.part, Part::Token(token) if token == ","));
    items.filter(|item| !item.is_empty()).map(|item| Sql(item.to_vec())).collect()
}

impl fmt::Display for Sql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Node { spaced, part }) in self.0.iter().enumerate() {
            f.write_str(if *spaced && at > 0 { " " } else { "" })?;
            match part {
                Part::Token(token) => f.write_str(token)?,
                Part::List(items) => {
                    write!(f, "({})", items.iter().map(Sql::to_string).collect::<Vec<_>>().join(", "))?
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str, change: impl FnOnce(&mut Sql)) -> String {
        let mut text = text.to_string();
        edit(&mut text, change);
        text
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_table_loses_options_partitions_and_columns() {
        let create = "CREATE TABLE t (\n a INT, b DECIMAL(12, 2), ts TIMESTAMP(3), PRIMARY KEY (a, b), TIME INDEX (ts)\n) \
                      PARTITION ON COLUMNS (a) (a < 1, a >= 1) WITH (ttl = '1, 2', memtable_rows = 40)";
        assert_eq!(Sql::parse(create).unwrap().columns(), ["a", "b", "ts"]);
        let smaller = edited(create, |sql| {
            sql.remove_partition();
            sql.remove_columns(&names(&["b", "ts"]));
            sql.remove_options(&names(&["ttl"]));
            sql.change_options(|_, number| number / 4);
        });
        assert_eq!(smaller, "CREATE TABLE t (a INT, PRIMARY KEY (a)) WITH (memtable_rows = 10)");
        let bare = edited(&smaller, |sql| sql.remove_options(&sql.options()));
        assert_eq!(bare, "CREATE TABLE t (a INT, PRIMARY KEY (a))");
        assert_eq!(edited(create, Sql::remove_condition), create);
    }

    #[test]
    fn an_insert_loses_rows_and_columns_and_its_text_stays_text() {
        let (columns, gone) = (names(&["a", "b", "c"]), names(&["b"]));
        let values = "INSERT INTO t VALUES (1, 2, 'it''s (a, b'), (3, 4, 'y')";
        let thinner = edited(values, |sql| sql.remove_inserted(&columns, &gone));
        assert_eq!(thinner, "INSERT INTO t VALUES (1, 'it''s (a, b'), (3, 'y')");
        assert_eq!(edited(values, |sql| sql.remove_items(&sql.items()[..1])), "INSERT INTO t VALUES (3, 4, 'y')");
        assert_eq!(edited(values, |sql| sql.remove_items(&sql.items())), values);
        let twice = edited("INSERT INTO t VALUES (1), (1)", |sql| sql.remove_items(&sql.items()[..1]));
        assert_eq!(twice, "INSERT INTO t VALUES (1)");
        let series = edited("INSERT INTO t (b, a) SELECT value % 3, value FROM generate_series(10, 49)", |sql| {
            sql.remove_inserted(&columns, &gone);
            sql.change_series(|rows| rows / 4);
        });
        assert_eq!(series, "INSERT INTO t (a) SELECT value FROM generate_series(10, 19)");
    }
}
