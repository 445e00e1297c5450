//! Literals, expressions, conditions and aggregates over given terms. None of them can fail to be computed.

use super::values::{DECIMAL_38, Family, Term};
use super::walk::Walk;

const COMPARISONS: &[&str] = &["=", "=", "<", "<=", ">", ">=", "<>"];

impl Walk {
    pub(super) fn row_number(&self) -> i64 {
        self.data.first + self.dice.range(0, self.data.rows - 1) as i64
    }

    /// A value of the term that is not NULL.
    pub(super) fn literal(&self, term: &Term) -> String {
        if term.is_row_number {
            return self.row_number().to_string();
        }
        let is_extreme = term.has_extremes && self.dice.percent(50);
        match term.of.family {
            _ if is_extreme || !term.is_wide => {}
            Family::Signed | Family::Unsigned | Family::Decimal => return self.dice.range(0, 60).to_string(),
            Family::Float => return format!("{}.5", self.dice.range(0, 60)),
            Family::Text => return format!("'a{}'", self.dice.range(0, 60)),
            Family::Time => return format!("'2013-02-01 00:00:0{}'", self.dice.spread(0, 9)),
            Family::Boolean | Family::Binary | Family::Date => {}
        }
        let values = if is_extreme { term.of.extremes } else { term.of.ordinary() };
        let used = if is_extreme { values.len() } else { values.len().min(self.data.values) };
        self.dice.pick(&values[..used]).to_string()
    }

    /// One of `terms`, or an expression over them that nests at most `depth` operators.
    pub(super) fn expression(&self, terms: &[Term], depth: u64) -> Term {
        if depth == 0 || self.dice.percent(55) {
            return self.dice.pick(terms);
        }
        let term = self.expression(terms, depth - 1);
        let (sql, literal) = (&term.sql, term.of.cast(&self.literal(&term)));
        let general = match self.dice.range(0, 9) {
            0 => return Term::computed(format!("({sql} IS NULL)"), "BOOLEAN", true),
            1 => format!("coalesce({sql}, {literal})"),
            2 => format!("nullif({sql}, {literal})"),
            3 => format!("CASE WHEN {} THEN {sql} END", self.condition(terms, 0)),
            _ => return self.operation(&term, terms),
        };
        term.spelled(general)
    }

    /// An operator or function of the term's family.
    fn operation(&self, term: &Term, terms: &[Term]) -> Term {
        let apply = |patterns: &[&str], operand: &str| self.dice.pick(patterns).replace('@', operand);
        let sql = term.sql.as_str();
        match term.of.family {
            Family::Signed | Family::Unsigned if term.has_room() => {
                let operand = if term.of.sql == "BIGINT" { sql.to_string() } else { format!("CAST({sql} AS BIGINT)") };
                let others = terms.iter().filter(|other| other.of.family == Family::Signed && other.has_room());
                let computed = match self.dice.any(others).filter(|_| self.dice.percent(20)) {
                    Some(other) => format!("({operand} {} {})", self.dice.pick(&["+", "-"]), other.sql),
                    None => {
                        apply(&["(@ % 2)", "(@ % 3)", "(@ / 4)", "(@ + 1)", "(@ * 0)", "(- @)", "abs(@)"], &operand)
                    }
                };
                Term::computed(computed, "BIGINT", true)
            }
            Family::Float => {
                Term::computed(apply(&["(- @)", "(@ * 2)", "abs(@)", "(@ + 0.5)"], sql), "DOUBLE", term.is_small)
            }
            Family::Decimal => term.spelled(apply(&["(- @)", "abs(@)"], sql)),
            Family::Text if self.dice.percent(30) => Term::computed(format!("length({sql})"), "INT", true),
            Family::Text => term.spelled(apply(&["upper(@)", "concat(@, 'a')", "substr(@, 1, 1)", "(@ || 'b')"], sql)),
            Family::Time if self.dice.percent(50) => Term::computed(format!("CAST({sql} AS DATE)"), "DATE", true),
            Family::Time => term.spelled(apply(&["date_trunc('day', @)", "date_trunc('month', @)"], sql)),
            Family::Boolean => term.spelled(format!("(NOT {sql})")),
            _ => term.clone(),
        }
    }

    /// A condition that nests AND, OR and NOT at most `depth` times.
    pub(super) fn condition(&self, terms: &[Term], depth: u64) -> String {
        if depth == 0 || self.dice.percent(65) {
            let term = self.expression(terms, depth.min(self.dice.range(0, 1)));
            let alike = terms.iter().filter(|other| other.of == term.of && other.sql != term.sql);
            return match self.dice.any(alike).filter(|_| self.dice.percent(15)) {
                Some(other) => format!("{} {} {}", term.sql, self.dice.pick(COMPARISONS), other.sql),
                None => self.comparison(&term),
            };
        }
        let (left, right) = (self.condition(terms, depth - 1), self.condition(terms, depth - 1));
        match self.dice.range(0, 4) {
            0 => format!("NOT ({left})"),
            1 | 2 => format!("({left} OR {right})"),
            _ => format!("({left} AND {right})"),
        }
    }

    /// A comparison of the term with literals. A scan can push it down, and an index can serve it.
    pub(super) fn comparison(&self, term: &Term) -> String {
        let (sql, one, other) = (&term.sql, self.literal(term), self.literal(term));
        match self.dice.range(0, 11) {
            0 => format!("{sql} IS NULL"),
            1 => format!("{sql} IS NOT NULL"),
            2 => format!("{sql} IN ({one}, {other})"),
            3 => format!("{sql} {} ({one}, {other}, NULL)", self.dice.pick(&["IN", "IN", "NOT IN"])),
            4 => format!("{sql} BETWEEN {one} AND {other}"),
            5 => format!("{one} {} {sql}", self.dice.pick(COMPARISONS)),
            6 if term.of.family == Family::Text => format!("{sql} LIKE 'a%'"),
            _ => format!("{sql} {} {one}", self.dice.pick(COMPARISONS)),
        }
    }

    /// ` WHERE ..` in `percent` of the calls, otherwise nothing.
    pub(super) fn filter(&self, terms: &[Term], percent: u64) -> String {
        if self.dice.percent(percent) { format!(" WHERE {}", self.condition(terms, 2)) } else { String::new() }
    }

    /// An aggregate of one of `terms`, or of an expression over them.
    pub(super) fn aggregate(&self, terms: &[Term], is_in_view: bool) -> Term {
        let fields: Vec<Term> = terms.iter().filter(|term| !term.is_row_number).cloned().collect();
        let term = self.expression(if fields.is_empty() || self.dice.percent(15) { terms } else { &fields }, 1);
        self.aggregate_of(&term, terms, is_in_view)
    }

    /// An aggregate of `term`. Its conditions are over `terms`.
    pub(super) fn aggregate_of(&self, term: &Term, terms: &[Term], is_in_view: bool) -> Term {
        let (sql, sum) = (&term.sql, sum_type(term, is_in_view));
        let distinct = if self.dice.percent(25) { "DISTINCT " } else { "" };
        let filter =
            if self.dice.percent(20) { format!(" FILTER (WHERE {})", self.condition(terms, 1)) } else { String::new() };
        let call = |name: &str| format!("{name}({distinct}{sql}){filter}");
        match (self.dice.range(0, 11), sum) {
            // MIN and MAX keep every value, so they have the most to do with many.
            _ if term.is_wide && self.dice.percent(50) => term.spelled(call(self.dice.pick(&["min", "max"]))),
            (0, _) => Term::computed(format!("count(*){filter}"), "BIGINT", true),
            (1 | 10, _) => Term::computed(call("count"), "BIGINT", true),
            (2..=5, Some(of)) => Term::computed(call("sum"), of, term.is_small || term.of.is_integer()),
            (6 | 7, Some(DECIMAL_38)) => Term::computed(call("avg"), DECIMAL_38, false),
            (6 | 7, Some(_)) => Term::computed(call("avg"), "DOUBLE", false),
            (11, _) => {
                let name = self.dice.pick(&["bool_and", "bool_or"]);
                Term::computed(format!("{name}({}){filter}", self.condition(terms, 0)), "BOOLEAN", true)
            }
            _ => term.spelled(call(self.dice.pick(&["min", "max"]))),
        }
    }
}

/// The type of the term's sum, if no sum of it overflows. A view adds floats exactly; a query's sum of large floats depends on the order
/// of the rows.
pub(super) fn sum_type(term: &Term, is_in_view: bool) -> Option<&'static str> {
    match term.of.family {
        Family::Signed if term.has_room() => Some("BIGINT"),
        Family::Unsigned if term.has_room() => Some("BIGINT UNSIGNED"),
        Family::Decimal if term.has_room() => Some(DECIMAL_38),
        Family::Float if term.is_small || is_in_view => Some("DOUBLE"),
        _ => None,
    }
}
