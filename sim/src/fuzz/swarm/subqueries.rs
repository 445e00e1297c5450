//! The subqueries in the expressions of a view.

use super::catalog::Relation;
use super::queries::{qualified, select};
use super::values::Term;
use super::walk::Walk;

const INEQUALITIES: &[&str] = &["<>", "<", "<=", ">", ">="];

impl Walk {
    /// A query of the item `from` that has a subquery over `table`.
    pub(super) fn with_subquery(
        &self,
        from: &str,
        terms: &[Term],
        table: &Relation,
        prefix: &str,
    ) -> (String, Vec<Term>) {
        let others = qualified("i", &table.terms());
        let compared = |operators: &[&str]| {
            let (outer, inner) = self.comparable(terms, &others);
            format!("{inner} {} {outer}", self.dice.pick(operators))
        };
        let form = self.dice.pick(&["exists", "in", "in", "quantified", "compared", "selected"]);

        // The subquery's rows.
        let mut conditions = Vec::new();
        conditions.extend(self.dice.percent(if form == "exists" { 85 } else { 40 }).then(|| compared(&["="])));
        conditions.extend((form == "exists" && self.dice.percent(35)).then(|| compared(INEQUALITIES)));
        conditions.extend(self.dice.percent(50).then(|| self.condition(&others, 1)));
        let keyword = if conditions.is_empty() { "" } else { " WHERE " };
        let rows = format!("FROM {} AS i{keyword}{}", table.name, conditions.join(" AND "));

        // What the query does with them.
        let mut items = self.projection(terms);
        let (outer, inner) = self.comparable(terms, &others);
        let not = self.dice.pick(&["", "NOT "]);
        let operator = self.dice.pick(INEQUALITIES);
        let mut test = match form {
            "exists" => format!("{not}EXISTS (SELECT 1 {rows})"),
            "in" => format!("{outer} {not}IN (SELECT {inner} {rows})"),
            "quantified" => format!("{outer} {operator} {} (SELECT {inner} {rows})", self.dice.pick(&["ANY", "ALL"])),
            "compared" => {
                let operator = self.dice.pick(&["=", operator]);
                format!("{outer} {operator} (SELECT {}({inner}) {rows})", self.dice.pick(&["min", "max"]))
            }
            _ => {
                let aggregate = self.aggregate(&others, true);
                items.push(aggregate.spelled(format!("(SELECT {} {rows})", aggregate.sql)));
                return select("SELECT", &items, prefix, &format!("FROM {from}"));
            }
        };
        if self.dice.percent(15) {
            items.push(Term::computed(format!("({test})"), "BOOLEAN", true));
            return select("SELECT", &items, prefix, &format!("FROM {from}"));
        }
        if self.dice.percent(30) {
            test = format!("{test} {} {}", self.dice.pick(&["AND", "OR"]), self.condition(terms, 0));
        }
        select("SELECT", &items, prefix, &format!("FROM {from} WHERE {test}"))
    }

    /// An expression over `terms`, and one of the same type over `others`.
    fn comparable(&self, terms: &[Term], others: &[Term]) -> (String, String) {
        let term = self.dice.pick(terms);
        match self.dice.any(others.iter().filter(|other| other.of == term.of)) {
            Some(other) => (term.sql, other.sql.clone()),
            None => (format!("({} IS NULL)", term.sql), format!("({} IS NULL)", self.dice.pick(others).sql)),
        }
    }
}
