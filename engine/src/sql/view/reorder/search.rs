//! Looks for the order of joins that stores the fewest rows.
//!
//! Every order stores the inputs and the result. So its cost is the rows that its joins give to other joins.
//!
//! A guess may be far off, and the author may know better. So an order is costed in several *cases*: as guessed, and once
//! for each filter as if it kept almost nothing. Its *score* is the mean of its costs, each as a multiple of the written
//! order's. An order that delays a filter thus loses more in that filter's case than it can gain in another.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::graph::{Equality, Graph, Inputs, Step, Tree, is_within, members};
use super::guess::{FAN_OUT, LARGEST, is_looked_up, share, share_of_input, sizes};

/// The written order stays unless another one has a lower score than this.
const SCORE_MAX: f64 = 0.8;
/// The share of rows that a filter keeps in its own case.
const RARE: f64 = 0.002;
/// The same for an input that nothing refers to. Delaying its filter stores only rows of smaller inputs.
const RARE_IN_LARGEST: f64 = 0.02;
/// Multiplies the cost of a join that passes over an earlier input. So the written order decides between similar filters.
const OVERTAKING: f64 = 1.25;
/// The most sets of inputs of one size that are extended. It bounds the time for many tables.
const BEAM: usize = 32;

/// An order that is clearly cheaper than the `written` one.
pub(super) fn cheaper(graph: &Graph, written: &Tree) -> Option<Tree> {
    let search = Search::new(graph, written);
    if search.written.iter().all(|join| is_within(search.filtered, *join)) {
        return None;
    }
    let baseline = search.costed(written)?.costs;
    let score = |order: &Order| {
        order.costs.iter().zip(&baseline).map(|(cost, written)| cost / written).sum::<f64>() / baseline.len() as f64
    };

    // `levels[n]` has the best orders with n joins.
    let mut levels: Vec<Vec<Order>> = vec![(0..graph.inputs.len()).map(|at| search.input(at)).collect()];
    while levels.len() < graph.inputs.len() {
        let mut best: BTreeMap<Inputs, (f64, Order)> = BTreeMap::new();
        for (lefts, rights) in levels.iter().rev().zip(&levels) {
            for left in lefts {
                for order in rights.iter().filter_map(|right| search.joined(left, right)) {
                    let score = score(&order);
                    if score.is_finite() && best.get(&order.inputs).is_none_or(|(known, _)| score < *known) {
                        best.insert(order.inputs, (score, order));
                    }
                }
            }
        }
        let mut best = Vec::from_iter(best.into_values());
        best.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        levels.push(best.into_iter().take(BEAM).map(|(_, order)| order).collect());
    }
    let best = levels.pop()?.pop()?;
    (score(&best) < SCORE_MAX).then_some(best.tree)
}

struct Search<'a> {
    graph: &'a Graph,
    /// The inputs of each written join.
    written: Vec<Inputs>,
    /// The inputs that have a filter, or that a filter of pairs needs.
    filtered: Inputs,
    sizes: Vec<f64>,
    /// For each case: the share of rows that each input keeps, and then each filter of pairs.
    cases: Vec<Vec<f64>>,
}

/// A tree of joins, with its rows and its cost in each case.
struct Order {
    tree: Tree,
    inputs: Inputs,
    rows: Vec<f64>,
    costs: Vec<f64>,
}

impl<'a> Search<'a> {
    fn new(graph: &'a Graph, written: &Tree) -> Search<'a> {
        let sizes = sizes(graph);
        let mut guessed: Vec<f64> =
            graph.inputs.iter().zip(&sizes).map(|(input, size)| share_of_input(graph, input, *size)).collect();
        guessed.extend(graph.filters.iter().map(|filter| share(&filter.term.expr)));

        // The own filter of a padded input removes no row from the result.
        let own = (0..sizes.len()).map(|at| (1 << at) & !graph.padded);
        let mut filtered = 0;
        let mut cases = vec![guessed.clone()];
        for (at, needs) in own.chain(graph.filters.iter().map(|filter| filter.term.needs)).enumerate() {
            if needs != 0 && guessed[at] < 1.0 {
                let mut case = guessed.clone();
                case[at] = case[at].min(if sizes.get(at) == Some(&LARGEST) { RARE_IN_LARGEST } else { RARE });
                cases.push(case);
                filtered |= needs;
            }
        }
        Search { graph, written: written.joins(), filtered, sizes, cases }
    }

    fn costed(&self, tree: &Tree) -> Option<Order> {
        match tree {
            Tree::Input(at) => Some(self.input(*at)),
            Tree::Join(sides) => self.joined(&self.costed(&sides[0])?, &self.costed(&sides[1])?),
        }
    }

    fn input(&self, at: usize) -> Order {
        let rows = self.cases.iter().map(|shares| self.sizes[at] * shares[at]).collect();
        Order { tree: Tree::Input(at), inputs: 1 << at, rows, costs: vec![0.0; self.cases.len()] }
    }

    /// None: the join is not possible, or no filter is a reason for it. The side that is written first is the left one.
    fn joined(&self, left: &Order, right: &Order) -> Option<Order> {
        let inputs = left.inputs | right.inputs;
        let before_right = (1 << right.inputs.trailing_zeros()) - 1;
        if left.inputs & right.inputs != 0 || left.inputs & before_right == 0 {
            return None;
        }
        if inputs & self.filtered == 0 && !self.written.contains(&inputs) {
            return None;
        }
        let step = self.graph.step(left.inputs, right.inputs)?;
        let keys = self.distinct_keys(&step, [left.inputs, right.inputs])?;
        let weight = match inputs {
            _ if self.written.last() == Some(&inputs) => 0.0,
            _ if is_within(before_right, inputs) => 1.0,
            _ => OVERTAKING,
        };

        let tree = Tree::Join(Arc::new([left.tree.clone(), right.tree.clone()]));
        let mut order = Order { tree, inputs, rows: Vec::new(), costs: Vec::new() };
        for (case, shares) in self.cases.iter().enumerate() {
            let matches = right.rows[case] / keys;
            let kept: f64 = step.filters.iter().map(|at| shares[self.sizes.len() + at]).product();
            let rows = left.rows[case] * if step.pads { matches.max(1.0) } else { matches } * kept;
            order.rows.push(rows);
            order.costs.push(left.costs[case] + right.costs[case] + rows * weight);
        }
        Some(order)
    }

    /// The number of values of the join key. None: it is a new cross join, and neither side is a single row.
    fn distinct_keys(&self, step: &Step, sides: [Inputs; 2]) -> Option<f64> {
        let links: Vec<&Equality> = step.keys.iter().map(|(link, _)| *link).collect();
        let linked = links.iter().fold(0, |all, link| all | link.needs()) & (sides[0] | sides[1]);
        let looked_up = Vec::from_iter(members(linked).filter(|at| is_looked_up(&self.graph.inputs[*at], &links)));

        let is_cross = links.iter().all(|link| link.is_constant());
        let is_written = |inputs: &Inputs| inputs.is_power_of_two() || self.written.contains(inputs);
        let is_new = ![sides[0], sides[1], sides[0] | sides[1]].iter().all(is_written);
        if is_cross && is_new && !looked_up.iter().any(|at| sides.contains(&(1 << at))) {
            return None;
        }

        // Without a key, each row of the larger input has many matches.
        let of_key = looked_up.iter().map(|at| self.sizes[*at]).reduce(f64::max);
        of_key.or_else(|| members(linked).map(|at| self.sizes[at] / FAN_OUT).reduce(f64::min))
    }
}
