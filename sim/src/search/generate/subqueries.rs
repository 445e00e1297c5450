//! The subqueries in the expressions of a view.

use super::catalog::{Merge, Relation, Role};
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
        let form = self.dice.pick(&["exists", "in", "in", "quantified", "compared", "selected", "lookup", "total"]);
        if form == "lookup"
            && let Some(lookup) = self.keyed_subquery(terms, table, &others)
        {
            let mut items = self.projection(terms);
            items.push(lookup);
            return select("SELECT", &items, prefix, &format!("FROM {from}"));
        }

        // The subquery's rows.
        let mut conditions = Vec::new();
        let is_linked = form != "total" && self.dice.percent(if form == "exists" { 85 } else { 40 });
        conditions.extend(is_linked.then(|| compared(&["="])));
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
            "exists" => format!("{not}EXISTS (SELECT 1 {rows}{})", self.dice.pick(&["", "", " LIMIT 1"])),
            "in" => format!("{outer} {not}IN (SELECT {inner} {rows})"),
            "quantified" => format!("{outer} {operator} {} (SELECT {inner} {rows})", self.dice.pick(&["ANY", "ALL"])),
            "compared" => {
                let operator = self.dice.pick(&["=", operator]);
                format!("{outer} {operator} (SELECT {}({inner}) {rows})", self.dice.pick(&["min", "max"]))
            }
            "total" => {
                let aggregate = self.aggregate(&others, true);
                items.push(aggregate.spelled(format!("{prefix}_total")));
                let total = format!("(SELECT {} AS {prefix}_total {rows}) AS {prefix}_row", aggregate.sql);
                return select("SELECT", &items, prefix, &format!("FROM {from} CROSS JOIN {total}"));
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

    /// A subquery that equates the whole key of `table` with `terms`, and selects one of `others`.
    fn keyed_subquery(&self, terms: &[Term], table: &Relation, others: &[Term]) -> Option<Term> {
        if table.is_view() || table.is_keyless || table.merge == Merge::Append {
            return None;
        }
        let mut equalities = Vec::new();
        for column in table.columns.iter().filter(|column| column.role != Role::Field) {
            let outer = self.dice.any(terms.iter().filter(|term| term.of == column.term.of))?;
            // A computed number may have a wider type, in which two keys are equal.
            let is_number = outer.of.sql.contains("INT") || outer.of.sql.starts_with("DECIMAL");
            let value = if is_number { format!("CAST({} AS {})", outer.sql, outer.of.sql) } else { outer.sql.clone() };
            equalities.push(format!("i.{} = {value}", column.name()));
        }
        let selected = self.dice.pick(others);
        let sql = format!("(SELECT {} FROM {} AS i WHERE {})", selected.sql, table.name, equalities.join(" AND "));
        (!equalities.is_empty()).then_some(Term { sql, is_row_number: false, ..selected })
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
