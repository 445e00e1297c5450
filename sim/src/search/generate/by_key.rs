//! Statements that name one row by its whole key. The engine runs them without its planner, from a cache of programs.
//!
//! Each statement is sent twice, with other constants. The second one then meets the program of the first.

use super::catalog::{Merge, Relation, Role};
use super::values::Term;
use super::walk::Walk;
use crate::scenario::Statement;

/// Stands for a constant that differs between the executions.
const CONSTANT: &str = "$constant";

impl Walk {
    pub(super) fn by_key(&mut self) -> bool {
        let has_keys = |table: &Relation| table.is_writable() && !table.is_keyless && !table.rows.is_empty();
        let Some(table) = self.relation(has_keys) else { return false };
        let (name, terms) = (&table.name, table.terms());
        let field = self.dice.any(table.fields()).map(|field| field.term.clone());
        let term = field.clone().unwrap_or_else(|| self.dice.pick(&terms));

        let head = match self.dice.range(0, 7) {
            0 if table.merge != Merge::Append => format!("DELETE FROM {name}"),
            1 | 2 if table.merge != Merge::Append && field.is_some() => {
                format!("UPDATE {name} SET {} = {}", term.sql, self.choice(&term, &terms))
            }
            _ => format!("SELECT {} FROM {name}", self.outputs(&term, &terms)),
        };
        let condition = match self.dice.range(0, 3) {
            0 => format!(" AND {}", self.condition(&terms, 1)),
            1 => format!(" AND {} {} {CONSTANT}", term.sql, self.dice.pick(&["=", "<>", "<", ">="])),
            _ => String::new(),
        };

        for _ in 0..2 {
            let sql = format!("{head} WHERE {}{condition}", self.whole_key(&table));
            let statement = Statement::new(sql.replace(CONSTANT, &self.constant(&term)));
            if statement.is_write() {
                self.send_write(name, statement);
            } else {
                self.send_query(&table, statement);
            }
        }
        true
    }

    /// A select list of stored and computed columns.
    fn outputs(&self, term: &Term, terms: &[Term]) -> String {
        let output = |at: u64| match self.dice.range(0, 5) {
            0 => format!("{} AS c{at}", self.choice(term, terms)),
            1 => format!("{} <= {CONSTANT} AS c{at}", term.sql),
            _ => format!("{} AS c{at}", self.expression(terms, 2).sql),
        };
        Vec::from_iter((0..self.dice.range(1, 3)).map(output)).join(", ")
    }

    /// A value of the term's type that is never NULL.
    fn choice(&self, term: &Term, terms: &[Term]) -> String {
        match self.dice.range(0, 2) {
            0 => CONSTANT.to_string(),
            1 => format!("coalesce({}, {CONSTANT})", term.sql),
            _ => format!("CASE WHEN {} THEN {CONSTANT} ELSE {} END", self.condition(terms, 0), self.constant(term)),
        }
    }

    /// Clients write small numbers and strings without a cast.
    fn constant(&self, term: &Term) -> String {
        let is_plain = !term.has_extremes && (term.of.is_integer() || term.of.sql == "STRING");
        if is_plain { self.literal(term) } else { term.of.cast(&self.literal(term)) }
    }

    /// Equalities for the key of a row that was inserted.
    fn whole_key(&self, table: &Relation) -> String {
        let row = self.dice.any(table.rows.values()).expect("the table has had a row");
        let mut equalities = Vec::new();
        for column in table.columns.iter().filter(|column| column.role != Role::Field) {
            let value = row.get(&column.id).cloned().unwrap_or_else(|| self.literal(&column.term));
            equalities.push(self.dice.shuffled(vec![column.name().to_string(), value]).join(" = "));
        }
        self.dice.shuffled(equalities).join(" AND ")
    }
}
