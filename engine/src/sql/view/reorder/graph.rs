//! Joins without their order, and the rules that say which orders give the same rows.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;

use super::all_of;
use super::fallible::can_fail;
use crate::error::Result;
use crate::sql::view::join::Pairing;
use crate::sql::view::plan::{Walk, unqualified};
use crate::sql::view::stages::{Feeder, Leg, STAGES, Stage, Work, too_many_stages};

/// A set of inputs, with one bit for each.
pub(super) type Inputs = u32;

/// An order of joins.
#[derive(Clone)]
pub(super) enum Tree {
    Input(usize),
    Join(Arc<[Tree; 2]>),
}

#[derive(Default)]
pub(super) struct Graph {
    /// In the written order.
    pub inputs: Vec<Input>,
    pub equalities: Vec<Equality>,
    /// The conditions on pairs, in the order in which the written joins apply them.
    pub filters: Vec<Filter>,
    /// The right sides of left joins.
    pub padded: Inputs,
    /// The input of each column.
    owners: BTreeMap<String, usize>,
    /// Of the plan version.
    has_int_constants: bool,
}

/// A table, a UNION, an aggregate, a top-N, or the whole right side of a left join. Its legs have its own filters.
pub(super) struct Input {
    pub legs: Vec<Leg>,
    /// No other input has these names.
    pub columns: Arc<DFSchema>,
    /// The columns that tell its rows apart, if they are known.
    pub unique: Option<Vec<String>>,
}

/// Terms of different inputs that have the same value.
pub(super) struct Equality {
    pub terms: Vec<Term>,
    /// It belongs to a left join, and has the left term and then the right one.
    pub pads: bool,
}

/// A condition on pairs.
pub(super) struct Filter {
    pub term: Term,
    /// The inputs of the written join that applies it.
    written: Inputs,
    can_fail: bool,
}

/// An expression over the columns of the inputs.
#[derive(Clone, PartialEq)]
pub(super) struct Term {
    pub expr: Expr,
    /// The inputs that must be joined before it is evaluated. It is never empty.
    pub needs: Inputs,
}

/// What one join does.
pub(super) struct Step<'a> {
    /// Each equality that it applies, with a term of the left side and one of the right side.
    pub keys: Vec<(&'a Equality, [&'a Term; 2])>,
    /// Positions in [`Graph::filters`].
    pub filters: Vec<usize>,
    pub pads: bool,
}

impl Graph {
    /// The graph of the join `stage`, its written order, and its outputs over the columns of the inputs.
    pub(crate) fn of(walk: &mut Walk, stage: &Stage, pairing: &Pairing) -> Result<(Graph, Tree, Vec<Expr>)> {
        let mut graph = Graph { has_int_constants: walk.version.has_int_constants(), ..Graph::default() };
        let (written, outputs) = graph.add_join(walk, stage, pairing)?;
        graph.narrow_constant_keys();
        graph.drop_unmatched_padding();
        for equality in take(&mut graph.equalities) {
            graph.merge(equality);
        }
        Ok((graph, written, outputs))
    }

    /// The join of two disjoint sets of inputs. None: it has no key, or would change the result.
    pub(crate) fn step(&self, left: Inputs, right: Inputs) -> Option<Step<'_>> {
        let both = left | right;
        let pads = is_within(right, self.padded);
        if is_within(left, self.padded) {
            return None;
        }

        // An equality never becomes a filter, and a left join has exactly its written ones.
        let mut keys = Vec::new();
        for equality in &self.equalities {
            let term_of = |side| equality.terms.iter().find(|term| is_within(term.needs, side));
            let is_in = |inputs| is_within(equality.needs(), inputs);
            let is_of_padded = equality.pads && equality.terms[1].needs == right;
            match (term_of(left), term_of(right)) {
                (Some(a), Some(b)) if is_of_padded == pads => keys.push((equality, [a, b])),
                (Some(_), Some(_)) => return None,
                _ if is_of_padded || is_in(both) && !is_in(left) && !is_in(right) => return None,
                _ => {}
            }
        }
        if keys.is_empty() {
            return None;
        }

        // A filter runs in the first join that has all its inputs.
        let has =
            |inputs: Inputs, at: usize| !inputs.is_power_of_two() && is_within(self.filters[at].term.needs, inputs);
        let filters = (0..self.filters.len()).filter(|at| has(both, *at) && !has(left, *at) && !has(right, *at));
        let filters = Vec::from_iter(filters);

        // One join evaluates its filters in any order. So a guard from an earlier join must stay in an earlier one.
        let here = || filters.iter().map(|at| &self.filters[*at]);
        let precedes = |a: &Filter, b: &Filter| a.written != b.written && is_within(a.written, b.written);
        if here().any(|filter| filter.can_fail && here().any(|guard| precedes(guard, filter))) {
            return None;
        }
        Some(Step { keys, filters, pads })
    }

    /// Returns the written order of `stage`, and its outputs.
    fn add_join(&mut self, walk: &mut Walk, stage: &Stage, pairing: &Pairing) -> Result<(Tree, Vec<Expr>)> {
        let (left, right) = stage.legs.split_at(pairing.left_legs);
        let (left, mut columns) = self.add_side(walk, left, pairing, 0)?;
        let (right, right_columns) = self.add_side(walk, right, pairing, 1)?;
        columns.extend(right_columns);
        let sides = [left.inputs(), right.inputs()];
        let all = unqualified(self.inputs.iter().flat_map(|input| input.columns.fields()).cloned().collect())?;
        let mut over_inputs = |exprs: &[Expr]| walk.all_written_out(exprs, &stage.select.input, &columns);

        for filter in over_inputs(&stage.select.filters)? {
            let written = sides[0] | sides[1];
            let term = self.term(filter, &all, written);
            self.filters.push(Filter { can_fail: can_fail(&term.expr, &all, self.has_int_constants), term, written });
        }
        for (a, b) in over_inputs(&pairing.keys[0])?.into_iter().zip(over_inputs(&pairing.keys[1])?) {
            let terms = vec![self.term(a, &all, sides[0]), self.term(b, &all, sides[1])];
            self.equalities.push(Equality { terms, pads: pairing.pads });
        }
        if pairing.pads {
            self.padded |= sides[1];
        }
        Ok((Tree::Join(Arc::new([left, right])), over_inputs(&stage.select.outputs)?))
    }

    /// Returns the written order of one side of a join, and its columns.
    fn add_side(&mut self, walk: &mut Walk, legs: &[Leg], join: &Pairing, side: usize) -> Result<(Tree, Vec<Expr>)> {
        if let [Leg { feeder: Feeder::Stage(stage), select }] = legs
            && let Work::Pairing(pairing) = &stage.work
        {
            let (tree, outputs) = self.add_join(walk, stage, pairing)?;
            return Ok((tree, walk.all_written_out(&select.outputs, &select.input, &outputs)?));
        }

        let number = self.inputs.len();
        if number > STAGES {
            return Err(too_many_stages());
        }
        let mut fields = Vec::new();
        for field in join.sides[side].fields() {
            let mut name = field.name().clone();
            while self.owners.contains_key(&name) {
                name.push('\'');
            }
            self.owners.insert(name.clone(), number);
            fields.push(field.as_ref().clone().with_name(name));
        }
        let unique = join.unique[side].as_ref().map(|key| key.iter().map(|at| fields[*at].name().clone()).collect());
        let columns = unqualified(fields.into())?;
        self.inputs.push(Input { legs: legs.to_vec(), columns: columns.clone(), unique });
        Ok((Tree::Input(number), all_of(columns).outputs))
    }

    /// The written order evaluates `expr` on the join of `written`. If it can fail, it must wait for all of those.
    fn term(&self, expr: Expr, columns: &DFSchema, written: Inputs) -> Term {
        let owners = expr.column_refs().into_iter().filter_map(|column| self.owners.get(column.name()));
        let needs = owners.fold(0, |all, at| all | (1 << at));
        Term {
            needs: if needs == 0 || can_fail(&expr, columns, self.has_int_constants) { written } else { needs },
            expr,
        }
    }

    /// Lets a join on a constant wait only for the inputs that its other side is compared with: `n > (SELECT avg(n) ..)`.
    fn narrow_constant_keys(&mut self) {
        let links = self.equalities.iter().filter(|equality| !equality.is_constant()).map(Equality::needs);
        let conditions = Vec::from_iter(links.chain(self.filters.iter().map(|filter| filter.term.needs)));
        for Equality { terms, .. } in &mut self.equalities {
            for (side, other) in [(0, terms[1].needs), (1, terms[0].needs)] {
                let compared = conditions.iter().filter(|needs| *needs & other != 0).fold(0, |all, needs| all | needs);
                if !terms[side].expr.any_column_refs() && terms[side].needs & compared != 0 {
                    terms[side].needs &= compared;
                }
            }
        }
    }

    /// Makes a left join an inner one if a later inner join has a padded column as its key. NULL matches nothing.
    fn drop_unmatched_padding(&mut self) {
        for equality in self.equalities.iter_mut().rev() {
            equality.pads &= is_within(equality.terms[1].needs, self.padded);
            if !equality.pads {
                for owner in equality.terms.iter().filter_map(|term| self.owners.get(term.column()?)) {
                    self.padded &= !(1 << owner);
                }
            }
        }
    }

    /// Adds `new`, and unites it with the equalities that share a term. So `a = b AND b = c` also links `a` and `c`.
    fn merge(&mut self, mut new: Equality) {
        let is_plain =
            |term: &Term| term.needs.is_power_of_two() && term.needs & self.padded == 0 && term.expr.any_column_refs();
        self.equalities.retain(|old| {
            let mut united = old.terms.clone();
            united.extend(new.terms.iter().filter(|term| !old.terms.contains(term)).cloned());
            let shares_term = united.len() < old.terms.len() + new.terms.len();

            // No join would compare two terms of one input.
            let are_apart = (old.needs() | new.needs()).count_ones() as usize == united.len();
            let unites = shares_term && are_apart && united.iter().all(is_plain);
            if unites {
                new.terms = united;
            }
            !unites
        });
        self.equalities.push(new);
    }
}

impl Tree {
    pub(crate) fn inputs(&self) -> Inputs {
        match self {
            Tree::Input(at) => 1 << at,
            Tree::Join(sides) => sides[0].inputs() | sides[1].inputs(),
        }
    }

    /// The inputs of each of its joins.
    pub(crate) fn joins(&self) -> Vec<Inputs> {
        match self {
            Tree::Input(_) => Vec::new(),
            Tree::Join(sides) => [sides[0].joins(), sides[1].joins(), vec![self.inputs()]].concat(),
        }
    }
}

impl Equality {
    pub(crate) fn needs(&self) -> Inputs {
        self.terms.iter().fold(0, |all, term| all | term.needs)
    }

    pub(crate) fn is_constant(&self) -> bool {
        self.terms.iter().any(|term| !term.expr.any_column_refs())
    }

    pub(crate) fn has_column(&self, name: &str) -> bool {
        self.terms.iter().any(|term| term.column() == Some(name))
    }
}

impl Term {
    /// Its column, if it is nothing else but casts.
    fn column(&self) -> Option<&str> {
        let mut expr = &self.expr;
        while let Expr::Cast(cast) = expr {
            expr = &cast.expr;
        }
        expr.try_as_col().map(|column| column.name())
    }
}

pub(super) fn is_within(part: Inputs, whole: Inputs) -> bool {
    part & !whole == 0
}

/// The positions of `inputs`, ascending.
pub(super) fn members(inputs: Inputs) -> impl Iterator<Item = usize> {
    (0..=STAGES).filter(move |at| inputs & (1 << at) != 0)
}
