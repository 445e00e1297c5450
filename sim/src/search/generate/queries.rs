//! The grammar of queries: those that a view can have, and the reads that only a SELECT can do.

use std::collections::BTreeSet;

use super::catalog::{Relation, Role};
use super::script::VIEW_FAILED;
use super::topics;
use super::values::{Family, Term};
use super::walk::Walk;
use crate::scenario::Statement;

/// A query that a view can have.
#[derive(Clone, Debug, Default)]
pub(super) struct Query {
    pub sql: String,
    /// Its output, by name.
    pub columns: Vec<Term>,
    pub feeders: BTreeSet<String>,
    /// Its view has one region: it has aggregates and no GROUP BY, or ends with a LIMIT.
    pub has_one_row: bool,
    /// The constructs that it uses.
    pub shapes: Vec<&'static str>,
}

impl Walk {
    /// A query over `relation`. A UNION may also read another relation.
    pub(super) fn query(&self, relation: &Relation, is_view: bool) -> Query {
        let mut query = Query { feeders: BTreeSet::from([relation.name.clone()]), ..Query::default() };
        let shape = self.dice.weighted(&[
            ("rows", if self.focus.is_on(&topics::VIEW_FILL) { 8 } else { 5 }),
            ("groups", 11),
            ("total", 3),
            ("distinct", 2),
            ("union", 2),
            ("star", 1),
        ]);
        query.shapes.push(shape);
        // An output must not hide an input of the same name from GROUP BY and HAVING.
        let prefix = if relation.is_view() { format!("{}c", relation.name) } else { "c".to_string() };
        (query.sql, query.columns) = match shape {
            "star" => {
                (format!("SELECT * FROM {}{}", relation.name, self.filter(&relation.terms(), 60)), relation.terms())
            }
            "union" => self.union(relation, &prefix, &mut query),
            _ => {
                let (with, from, terms) =
                    if is_view && !self.is_large() && self.dice.percent(if shape == "rows" { 45 } else { 15 }) {
                        let (from, terms) = self.stateful(relation, self.dice.pick(&[1, 1, 1, 2]), &mut query);
                        (String::new(), from, terms)
                    } else {
                        self.source(relation, &mut query)
                    };
                let from = format!("FROM {from}{}", self.filter(&terms, 30));
                let (sql, columns) = match shape {
                    "rows" => select("SELECT", &self.projection(&terms), &prefix, &from),
                    "distinct" => select("SELECT DISTINCT", &self.projection(&terms), &prefix, &from),
                    _ => {
                        let (items, tail) = self.grouping(&terms, shape == "groups", is_view, &mut query);
                        select("SELECT", &items, &prefix, &(from + &tail))
                    }
                };
                (with + &sql, columns)
            }
        };
        query.has_one_row |= shape == "total";
        if is_view && self.dice.percent(5) {
            query.sql += " ORDER BY 1";
        }
        query
    }

    /// A query with groups in all regions, which shows each row that is skipped or added twice.
    pub(super) fn counting(&self, table: &Relation) -> Query {
        let key = format!("CAST({} AS BIGINT) % {}", table.number(), self.dice.pick(&[5, 11, 100]));
        let aggregate = self.aggregate(&table.terms(), true);
        let number = |name: &str| Term::computed(name.to_string(), "BIGINT", true);
        Query {
            sql: format!(
                "SELECT {key} AS c1, count(*) AS c2, {} AS c3 FROM {} GROUP BY {key}",
                aggregate.sql, table.name
            ),
            columns: vec![number("c1"), number("c2"), aggregate.spelled("c3".to_string())],
            feeders: [table.name.clone()].into(),
            has_one_row: false,
            shapes: vec!["counting"],
        }
    }

    /// What a query reads: its WITH clause, the item of its FROM clause, and the terms that the item offers.
    fn source(&self, relation: &Relation, query: &mut Query) -> (String, String, Vec<Term>) {
        let shape =
            self.dice.weighted(&[("table", 12), ("alias", 2), ("subquery", 2), ("with", 1), ("nested union", 2)]);
        query.shapes.push(shape);
        let (inner, terms) = match shape {
            "table" => return (String::new(), relation.name.clone(), relation.terms()),
            "alias" => return (String::new(), format!("{} AS a", relation.name), qualified("a", &relation.terms())),
            "nested union" => self.union(relation, "e", query),
            _ => {
                let terms = relation.terms();
                select(
                    "SELECT",
                    &self.projection(&terms),
                    "e",
                    &format!("FROM {}{}", relation.name, self.filter(&terms, 40)),
                )
            }
        };
        match shape {
            "with" => (format!("WITH q AS ({inner}) "), "q".to_string(), terms),
            _ => (String::new(), format!("({inner}) AS q"), terms),
        }
    }

    pub(super) fn projection(&self, terms: &[Term]) -> Vec<Term> {
        (0..self.dice.range(1, 3)).map(|_| self.expression(terms, 2)).collect()
    }

    /// Two branches with columns of the same types. The second often reads the same relation again.
    fn union(&self, relation: &Relation, prefix: &str, query: &mut Query) -> (String, Vec<Term>) {
        let other = self.relation(|_| true);
        let other =
            other.filter(|other| !other.is_fragile && self.dice.percent(50)).unwrap_or_else(|| relation.clone());
        query.feeders.insert(other.name.clone());
        self.union_of(relation, &other, prefix)
    }

    pub(super) fn union_of(&self, relation: &Relation, other: &Relation, prefix: &str) -> (String, Vec<Term>) {
        let (terms, others) = (relation.terms(), other.terms());
        let mut left = self.projection(&terms);
        let mut right = Vec::new();
        for term in &mut left {
            // The common type of two decimals may not hold the extremes of both.
            let fits =
                |one: &&Term| one.of == term.of && (one.of.family != Family::Decimal || one.is_small && term.is_small);
            let partner = self.dice.any(others.iter().filter(fits)).cloned();
            let partner = partner.unwrap_or_else(|| term.spelled("NULL".to_string()));
            term.is_small &= partner.is_small;
            term.has_extremes &= partner.has_extremes;
            right.push(partner);
        }
        let (left, columns) =
            select("SELECT", &left, prefix, &format!("FROM {}{}", relation.name, self.filter(&terms, 30)));
        let (right, _) = select("SELECT", &right, prefix, &format!("FROM {}{}", other.name, self.filter(&others, 50)));
        let all = if self.is_large() || self.dice.percent(80) { " ALL" } else { "" };
        (format!("{left} UNION{all} {right}"), columns)
    }

    /// The items and the last clauses of a query with aggregates. Keys and aggregates may repeat, and a key need not be selected.
    pub(super) fn grouping(
        &self,
        terms: &[Term],
        has_keys: bool,
        is_view: bool,
        query: &mut Query,
    ) -> (Vec<Term>, String) {
        let count = if has_keys { self.dice.pick(&[1, 1, 1, 2]) } else { 0 };
        let mut keys: Vec<Term> = (0..count).map(|_| self.expression(terms, 1)).collect();
        // DataFusion names a cast after its operand, and refuses two keys of one name.
        if keys.iter().any(|key| key.sql.starts_with("CAST(")) {
            keys.truncate(1);
        }
        let mut items: Vec<Term> = keys.iter().filter(|_| self.dice.percent(90)).cloned().collect();
        let mut aggregates: Vec<String> = Vec::new();
        for _ in 0..self.dice.pick(&[1, 1, 2, 3]) {
            let aggregate = self.aggregate(terms, is_view);
            // The same holds for two aggregates.
            if aggregates.iter().any(|other| *other != aggregate.sql && uncast(other) == uncast(&aggregate.sql)) {
                continue;
            }
            aggregates.push(aggregate.sql.clone());
            items.push(if self.dice.percent(25) { self.expression(&[aggregate], 1) } else { aggregate });
        }
        let mut tail = String::new();
        if has_keys {
            tail += &format!(" GROUP BY {}", keys.iter().map(|key| key.sql.as_str()).collect::<Vec<_>>().join(", "));
        }
        let having = self.aggregate(terms, false);
        let is_distinct = aggregates.iter().all(|other| *other == having.sql || uncast(other) != uncast(&having.sql));
        if is_distinct && self.dice.percent(20) {
            tail += &format!(" HAVING {}", self.comparison(&having));
            query.shapes.push("having");
        }
        (self.dice.shuffled(items), tail)
    }

    pub(super) fn read(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true) else { return false };
        let statement = self.any_read(&relation);
        self.send_query(&relation, statement);
        true
    }

    /// A query of `relation` with its legal errors.
    pub(super) fn any_read(&mut self, relation: &Relation) -> Statement {
        let has_index = !self.catalog.indexes(&relation.name).is_empty();
        let lookups = if has_index { 14 } else { 4 };
        let shapes = [
            ("all", 2),
            ("lookup", lookups),
            ("top", 2),
            ("grammar", 2),
            ("self-reference", 4),
            ("page", lookups / 2),
            ("ends", 1),
            ("list", 1),
            ("join by key", 2),
        ];
        let shape = self.dice.weighted(&shapes);
        self.note("read", shape);
        let (name, terms) = (&relation.name, relation.terms());
        let mut feeders = BTreeSet::from([name.clone()]);
        let sql = match shape {
            "all" => format!("SELECT {} FROM {name}", names(&terms)),
            "lookup" => {
                // By key, such reads share one compiled program, although their constants differ.
                let (step, last) = (self.steps.len(), &terms[terms.len() - 1].sql);
                let computed = format!(", CAST({last} IS NULL AS INT) + {step} AS computed");
                let computed = if step.is_multiple_of(2) { "" } else { &computed };
                format!("SELECT {}{computed} FROM {name} WHERE {}", self.some_names(&terms), self.lookup(relation))
            }
            "top" => {
                // Ordering by all selected columns leaves no tie between different rows.
                let mut shown = self.dice.shuffled(terms.clone());
                shown.truncate(self.dice.range(1, 3) as usize);
                let direction = || self.dice.pick(&["", " DESC", " NULLS FIRST"]);
                let order: Vec<String> = shown.iter().map(|term| format!("{}{}", term.sql, direction())).collect();
                let (filter, limit, offset) =
                    (self.filter(&terms, 40), self.dice.range(1, 5), self.dice.pick(&[0, 0, 2]));
                format!(
                    "SELECT {} FROM {name}{filter} ORDER BY {} LIMIT {limit} OFFSET {offset}",
                    names(&shown),
                    order.join(", ")
                )
            }
            "page" => self.page(relation),
            "ends" => {
                let (equal, rest) = self.sorted_prefix(relation);
                let calls = self.dice.pick(&[&["min"][..], &["max"], &["min", "max"]]);
                let calls: Vec<String> =
                    calls.iter().map(|call| format!("{call}({}) AS c_{call}", rest[0].sql)).collect();
                format!("SELECT {} FROM {name}{}", calls.join(", "), self.narrowed(equal, &terms))
            }
            "list" => {
                let mut parts = Vec::new();
                for term in self.sorted_by(relation).iter().take(self.dice.range(1, 2) as usize) {
                    let values: Vec<String> = (0..self.dice.spread(1, 40)).map(|_| self.literal(term)).collect();
                    parts.push(format!("{} IN ({})", term.sql, values.join(", ")));
                }
                format!("SELECT {} FROM {name}{}", self.some_names(&terms), self.narrowed(parts, &terms))
            }
            "join by key" => self.join_by_key(relation),
            "grammar" => {
                let query = self.query(relation, false);
                feeders = query.feeders;
                query.sql
            }
            _ => self.self_reference(relation),
        };
        feeders.iter().fold(Statement::new(sql), |statement, feeder| self.reading(feeder, statement))
    }

    /// Adds the errors that a read of the table or view may get.
    pub(super) fn reading(&self, name: &str, statement: Statement) -> Statement {
        let is_filling = self.catalog.jobs.iter().any(|job| job.name == name && !job.is_ready);
        let is_fragile = self.catalog.get(name).is_some_and(|relation| relation.is_fragile);
        statement.or_if(is_filling || is_fragile, &["view_not_ready"]).or_if(is_fragile, VIEW_FAILED)
    }

    /// The columns of one of the relation's indexes, or of its row key. It may have none.
    fn key_terms(&self, relation: &Relation) -> Vec<Term> {
        let key = relation.columns.iter().filter(|column| column.role != Role::Field).map(|column| column.id);
        let index = self.dice.any(self.catalog.indexes(&relation.name)).filter(|_| self.dice.percent(85));
        let ids = index.unwrap_or_else(|| key.collect());
        let column = |id: &u64| relation.columns.iter().find(|column| column.id == *id);
        ids.iter().filter_map(column).map(|column| column.term.clone()).collect()
    }

    /// As `key_terms`, or else any column.
    fn sorted_by(&self, relation: &Relation) -> Vec<Term> {
        let terms = self.key_terms(relation);
        if terms.is_empty() { vec![self.dice.pick(&relation.terms())] } else { terms }
    }

    /// Equalities for some leading columns of an index or of the row key, and its other columns. There is at least one.
    fn sorted_prefix(&self, relation: &Relation) -> (Vec<String>, Vec<Term>) {
        let mut terms = self.sorted_by(relation);
        let rest = terms.split_off(self.dice.range(0, terms.len() as u64 - 1) as usize);
        (terms.iter().map(|term| format!("{} = {}", term.sql, self.literal(term))).collect(), rest)
    }

    /// ` WHERE ..` with `parts`, and sometimes with any further condition.
    fn narrowed(&self, mut parts: Vec<String>, terms: &[Term]) -> String {
        if self.dice.percent(40) {
            parts.push(self.condition(terms, 1));
        }
        if parts.is_empty() { String::new() } else { format!(" WHERE {}", parts.join(" AND ")) }
    }

    /// The first or last rows by an index or by the row key. Only its sort keys are selected, so ties do not show.
    fn page(&self, relation: &Relation) -> String {
        let (mut parts, mut keys) = self.sorted_prefix(relation);
        if self.dice.percent(30) {
            parts.push(self.comparison(&keys[0]));
        }
        keys.truncate(self.dice.range(1, 3) as usize);
        let other = self.dice.pick(&relation.terms());
        if self.dice.percent(50) && keys.iter().all(|key| key.sql != other.sql) {
            keys.push(other);
        }

        let usual = self.dice.pick(&["", " DESC"]);
        let directions = [(usual, 6), (" DESC", 1), (" NULLS FIRST", 1), (" DESC NULLS LAST", 1)];
        let order: Vec<String> =
            keys.iter().map(|key| format!("{}{}", key.sql, self.dice.weighted(&directions))).collect();
        let filter = self.narrowed(parts, &relation.terms());
        let (limit, offset) = (self.dice.spread(1, 20), self.dice.pick(&[0, 0, 3]));
        let (shown, name) = (names(&keys), &relation.name);
        format!("SELECT {shown} FROM {name}{filter} ORDER BY {} LIMIT {limit} OFFSET {offset}", order.join(", "))
    }

    /// Some rows of the relation, joined with its rows of the same number. Either side may be written first.
    fn join_by_key(&self, relation: &Relation) -> String {
        let (name, terms, number) = (&relation.name, relation.terms(), relation.number());
        let few = format!("(SELECT * FROM {name} WHERE {}) a", self.lookup(relation));
        let sides = self.dice.shuffled(vec![few, format!("{name} b")]);
        let join = self.dice.pick(&["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN"]);
        let (first, second) = (self.dice.pick(&terms).sql, self.dice.pick(&terms).sql);
        format!(
            "SELECT a.{first} AS c1, b.{second} AS c2 FROM {} {join} {} ON a.{number} = b.{number}",
            sides[0], sides[1]
        )
    }

    /// A condition on a prefix of an index or of the row key: equalities, and then any comparison.
    pub(super) fn lookup(&self, relation: &Relation) -> String {
        let mut terms = self.key_terms(relation);
        terms.truncate(self.dice.range(1, 3) as usize);
        let last = terms.pop().unwrap_or_else(|| self.dice.pick(&relation.terms()));
        let mut parts: Vec<String> =
            terms.iter().map(|term| format!("{} = {}", term.sql, self.literal(term))).collect();
        parts.push(self.comparison(&last));
        parts.extend(self.dice.percent(25).then(|| self.condition(&relation.terms(), 0)));
        parts.join(" AND ")
    }

    fn some_names(&self, terms: &[Term]) -> String {
        let mut shown = self.dice.shuffled(terms.to_vec());
        shown.truncate(self.dice.range(1, terms.len() as u64) as usize);
        names(&shown)
    }

    /// A query that scans the relation twice.
    fn self_reference(&self, relation: &Relation) -> String {
        let (name, terms) = (&relation.name, relation.terms());
        let (link, shown) = (self.dice.pick(&terms).sql, self.dice.pick(&terms).sql);
        let (all, inner) = (names(&terms), self.filter(&terms, 60));
        match self.dice.range(0, 4) {
            0 => {
                let (join, number) = (self.dice.pick(&["JOIN", "LEFT JOIN"]), relation.number());
                let filter = self.filter(&qualified("a", &terms), 40);
                format!(
                    "SELECT a.{link} AS c1, b.{shown} AS c2 FROM {name} a {join} {name} b ON a.{number} = b.{number}{filter}"
                )
            }
            1 => format!("SELECT {all} FROM {name} WHERE {link} IN (SELECT {link} FROM {name}{inner})"),
            2 => format!("SELECT {all} FROM {name} WHERE {link} = (SELECT max({link}) FROM {name}{inner})"),
            3 => {
                let (exists, test) =
                    (self.dice.pick(&["EXISTS", "NOT EXISTS"]), self.condition(&qualified("b", &terms), 0));
                format!(
                    "SELECT {all} FROM {name} a WHERE {exists} (SELECT 1 FROM {name} b WHERE b.{link} = a.{link} AND {test})"
                )
            }
            _ => format!("SELECT {all} FROM {name}{inner} UNION ALL SELECT {all} FROM {name}"),
        }
    }

    /// A query that must return no row, whatever the rows are: a statement reads each region at one moment.
    pub(super) fn self_check(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true) else { return false };
        let (name, condition) = (&relation.name, self.lookup(&relation));
        // A scan cannot push CASE down, so the second count uses no index and skips no file.
        let sql = format!(
            "SELECT a.n, b.n FROM (SELECT count(*) AS n FROM {name} WHERE {condition}) a, \
             (SELECT count(CASE WHEN {condition} THEN 1 END) AS n FROM {name}) b WHERE a.n <> b.n"
        );
        let statement = self.reading(name, Statement::new(sql).without_rows());
        // The scans of a stale read may see different moments.
        self.aim(&topics::READ, name);
        self.send(statement);
        self.check_sum(&relation);
        true
    }

    /// A sum that may overflow must fail, or be close to that of the same values as floats. The reference cannot check
    /// this, because DataFusion's sum wraps around.
    fn check_sum(&mut self, relation: &Relation) {
        let may_overflow =
            |term: &Term| (term.of.is_integer() || term.of.family == Family::Decimal) && !term.has_room();
        let Some(term) = self.dice.any(relation.terms().into_iter().filter(may_overflow)) else { return };
        let sql = format!(
            "SELECT total FROM (SELECT sum(x) AS total, sum(y) AS rough, max(abs(y)) AS largest \
             FROM (SELECT {0} AS x, CAST({0} AS DOUBLE) AS y FROM {1}) a) b \
             WHERE abs(CAST(total AS DOUBLE) - rough) > largest / 1000",
            term.sql, relation.name
        );
        let statement = self.reading(&relation.name, Statement::new(sql).without_rows().or(&["out_of_range"]));
        self.send(statement);
    }
}

/// `SELECT` with the items named `PREFIX1`, `PREFIX2`, .., and the terms under those names.
pub(super) fn select(verb: &str, items: &[Term], prefix: &str, tail: &str) -> (String, Vec<Term>) {
    let columns: Vec<Term> =
        (1..).zip(items).map(|(at, item): (u64, _)| item.spelled(format!("{prefix}{at}"))).collect();
    let list: Vec<String> =
        items.iter().zip(&columns).map(|(item, column)| format!("{} AS {}", item.sql, column.sql)).collect();
    (format!("{verb} {} {tail}", list.join(", ")), columns)
}

/// The words of an expression, without those of its casts. The generator writes types in capitals.
fn uncast(sql: &str) -> Vec<&str> {
    let words = sql.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.filter(|word| word.starts_with(|letter: char| letter.is_ascii_lowercase())).collect()
}

pub(super) fn qualified(alias: &str, terms: &[Term]) -> Vec<Term> {
    terms.iter().map(|term| term.spelled(format!("{alias}.{}", term.sql))).collect()
}

pub(super) fn names(terms: &[Term]) -> String {
    terms.iter().map(|term| term.sql.as_str()).collect::<Vec<_>>().join(", ")
}
