//! The items of a FROM clause that keep state in a view: joins, subqueries, top-Ns and aggregates. Under another such
//! operator, each becomes a hidden stage.

use super::catalog::{Merge, Relation};
use super::queries::{Query, names, qualified, select};
use super::values::Term;
use super::walk::Walk;

/// Only tables with at most this many rows are joined many to many.
const FEW_ROWS: u64 = 24;

impl Walk {
    /// An item over `relation` with up to `depth` operators, and the terms that it offers.
    pub(super) fn stateful(&self, relation: &Relation, depth: u64, query: &mut Query) -> (String, Vec<Term>) {
        if depth == 0 {
            return (format!("{} AS a", relation.name), qualified("a", &relation.terms()));
        }
        let (from, terms) = self.stateful(relation, depth - 1, query);
        // An append table repeats its row numbers. A second join with it would make thousands of rows.
        let may_repeat = |table: &Relation| table.merge == Merge::Append && query.shapes.contains(&"join");
        let table =
            self.dice.any(self.catalog.relations.iter().filter(|table| table.is_writable() && !may_repeat(table)));
        let shape = self.dice.weighted(&[
            ("join", if table.is_some() { 6 } else { 0 }),
            ("subquery in an expression", if table.is_some() { 5 } else { 0 }),
            ("any order", 3 * u64::from(depth == 1 && table.is_some_and(|table| table.merge != Merge::Append))),
            ("rank", 3),
            ("limit", 2),
            ("inner groups", 1),
        ]);
        query.shapes.push(shape);
        query.has_one_row = shape == "limit";
        if let ("join", Some(table)) = (shape, table) {
            let may_multiply = depth == 1 && relation.is_writable() && self.data.rows <= FEW_ROWS;
            query.feeders.insert(table.name.clone());
            return self.joined((from, terms), table, depth, may_multiply);
        }

        let prefix = format!("s{depth}c");
        if let ("subquery in an expression" | "any order", Some(table)) = (shape, table) {
            query.feeders.insert(table.name.clone());
            let (sql, columns) = match shape {
                "any order" => self.in_any_order(from, &terms, table, &prefix),
                _ => self.with_subquery(&from, &terms, table, &prefix),
            };
            return (format!("({sql}) AS s{depth}"), columns);
        }

        let from = format!("FROM {from}{}", self.filter(&terms, 20));
        let limit = self.dice.pick(&[1, 1, 2, 3, 5, 20]);
        let (sql, columns) = match shape {
            "limit" => select(
                "SELECT",
                &self.projection(&terms),
                &prefix,
                &format!("{from} {} LIMIT {limit}", self.order_by(&terms)),
            ),
            "rank" => {
                let window = format!("PARTITION BY {} {}", self.expression(&terms, 1).sql, self.order_by(&terms));
                let verb = format!("SELECT row_number() OVER ({window}) AS place,");
                let (ranked, columns) = select(&verb, &self.projection(&terms), &prefix, &from);
                (format!("SELECT {} FROM ({ranked}) AS r WHERE place <= {limit}", names(&columns)), columns)
            }
            _ => {
                let (items, tail) = self.grouping(&terms, true, true, query);
                select("SELECT", &items, &prefix, &(from + &tail))
            }
        };
        (format!("({sql}) AS s{depth}"), columns)
    }

    /// Joins an item with `table`. Unless it `may_multiply`, each of its rows matches one row number of the table.
    fn joined(
        &self,
        (from, terms): (String, Vec<Term>),
        table: &Relation,
        depth: u64,
        may_multiply: bool,
    ) -> (String, Vec<Term>) {
        let alias = format!("j{depth}");
        let others = qualified(&alias, &table.terms());
        let equality = || {
            let term = self.dice.pick(&terms);
            let other = self.dice.any(others.iter().filter(|other| other.of == term.of))?;
            Some(format!("{} = {}", term.sql, other.sql))
        };
        let by_number = || self.by_number(&terms, table, &alias);
        let mut on = vec![equality().filter(|_| may_multiply && self.dice.percent(50)).unwrap_or_else(by_number)];
        on.extend(equality().filter(|_| self.dice.percent(15)));
        for side in [&terms, &others] {
            on.extend(self.dice.percent(15).then(|| format!("({})", self.condition(side, 1))));
        }

        // An inner join can have its key in each branch of an OR.
        let verb = self.dice.pick(&[" JOIN ", " JOIN ", " LEFT JOIN ", " RIGHT JOIN "]);
        let mut on = on.join(" AND ");
        if verb == " JOIN " && self.dice.percent(25) {
            let branch = || format!("({on} AND {} AND {})", self.condition(&terms, 0), self.condition(&others, 0));
            on = format!("{} OR {}", branch(), branch());
        }

        let mut sides = [from, format!("{} AS {alias}", table.name)];
        // A join on the right side would need parentheses.
        if (depth == 1 || !sides[0].contains(" JOIN ")) && self.dice.percent(40) {
            sides.reverse();
        }
        (format!("{} ON {on}", sides.join(verb)), [terms, others].concat())
    }

    /// A query that joins an item with `table` twice. Only the item links the two scans, and it may come last.
    ///
    /// One scan often has a filter or a subquery, which makes the planner join it first.
    fn in_any_order(&self, from: String, terms: &[Term], table: &Relation, prefix: &str) -> (String, Vec<Term>) {
        let mut items = vec![from];
        let mut links = Vec::new();
        let mut all = terms.to_vec();
        for alias in ["o1", "o2"] {
            items.push(format!("{} AS {alias}", table.name));
            links.push(self.by_number(terms, table, alias));
            all.extend(qualified(alias, &table.terms()));
        }
        let number = table.number();
        let filter = self.condition(&qualified("o2", &table.terms()), 0);
        match self.dice.pick(&["", "filter", "filter", "IN", "NOT IN"]) {
            "" => {}
            "filter" => links.push(format!("({filter})")),
            test => {
                let rows = format!("FROM {} AS o3{}", table.name, self.filter(&qualified("o3", &table.terms()), 100));
                links.push(format!("o2.{number} {test} (SELECT o3.{number} {rows})"));
            }
        }
        let tail = format!("FROM {} WHERE {}", self.dice.shuffled(items).join(", "), links.join(" AND "));
        select("SELECT", &self.projection(&all), prefix, &tail)
    }

    /// An equality between an expression over `terms` and the row number of `table`.
    fn by_number(&self, terms: &[Term], table: &Relation, alias: &str) -> String {
        let key = match self.dice.any(terms.iter().filter(|term| term.of.is_integer() && term.has_room())) {
            Some(term) if self.dice.percent(30) => term.sql.clone(),
            Some(term) => {
                format!("CAST({} AS BIGINT) % {} + {}", term.sql, self.dice.pick(&[1, 2, 5]), self.row_number())
            }
            None => format!("CASE WHEN {} THEN {} END", self.condition(terms, 0), self.row_number()),
        };
        format!("{key} = {alias}.{}", table.number())
    }

    fn order_by(&self, terms: &[Term]) -> String {
        let mut keys = self.dice.shuffled(terms.to_vec());
        keys.truncate(self.dice.pick(&[1, 1, 2]));
        let directed =
            |key: &Term| key.sql.clone() + self.dice.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
        format!("ORDER BY {}", keys.iter().map(directed).collect::<Vec<_>>().join(", "))
    }
}
