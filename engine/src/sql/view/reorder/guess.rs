//! Guesses the sizes of inputs from their keys, and the share of rows that a filter keeps from its form.
//!
//! Only basic arithmetic is used, which rounds alike on all machines.

use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

use super::graph::{Equality, Graph, Input, Inputs, is_within, members};
use crate::sql::view::stages::{Feeder, Leg, Select, Work};

/// The rows that refer to one row of another input.
pub(super) const FAN_OUT: f64 = 32.0;
/// The same if the reference is a part of their own key, as with the lines of an order.
const FAN_OUT_IN_KEY: f64 = 4.0;
/// The least share that the filters of one input keep.
const SHARE_MIN: f64 = 0.02;
/// The same for the largest inputs. A guess alone must not move their joins ahead.
const SHARE_MIN_IN_LARGEST: f64 = 0.5;
/// The size of an input that nothing refers to.
pub(super) const LARGEST: f64 = 1.0;

/// The rows of each input before its filters. An input is smaller than one that refers to its key.
pub(super) fn sizes(graph: &Graph) -> Vec<f64> {
    let count = graph.inputs.len();
    let mut references = Vec::new();
    for from in 0..count {
        references.extend((0..count).filter_map(|to| Some((from, to, fan_out(graph, from, to)?))));
    }

    // An input that is joined on no key is as large as its smallest partner.
    let keyed: Inputs = references.iter().fold(0, |all, (from, to, _)| all | (1 << from) | (1 << to));
    for linked in graph.equalities.iter().map(Equality::needs) {
        for to in members(linked & !keyed) {
            references.extend(members(linked).map(|from| (from, to, 1.0)));
        }
    }

    // References can form a cycle, so the number of rounds is fixed.
    let mut sizes = vec![LARGEST; count];
    for _ in 1..count {
        let before = sizes.clone();
        for (from, to, fan_out) in &references {
            sizes[*to] = sizes[*to].min(before[*from] / fan_out);
        }
    }
    sizes
}

/// None: `from` does not refer to the key of `to`.
fn fan_out(graph: &Graph, from: usize, to: usize) -> Option<f64> {
    let both = (1 << from) | (1 << to);
    let links: Vec<&Equality> = graph.equalities.iter().filter(|link| is_within(both, link.needs())).collect();
    let referrer = &graph.inputs[from];
    if from == to || links.is_empty() || !is_looked_up(&graph.inputs[to], &links) {
        None
    } else if is_looked_up(referrer, &links) {
        Some(1.0)
    } else if referrer.unique.iter().flatten().any(|name| is_linked(name, &links)) {
        Some(FAN_OUT_IN_KEY)
    } else {
        Some(FAN_OUT)
    }
}

/// Whether `links` have the whole key of `input`.
pub(super) fn is_looked_up(input: &Input, links: &[&Equality]) -> bool {
    input.unique.as_ref().is_some_and(|key| key.iter().all(|name| is_linked(name, links)))
}

fn is_linked(column: &str, links: &[&Equality]) -> bool {
    links.iter().any(|link| link.has_column(column))
}

/// The share of rows that pass the filters of an input of this `size`.
pub(super) fn share_of_input(graph: &Graph, input: &Input, size: f64) -> f64 {
    let matched = if is_joined_on_result(graph, input) { 0.1 } else { 1.0 };
    (matched * share_of_legs(&input.legs)).max(if size < LARGEST { SHARE_MIN } else { SHARE_MIN_IN_LARGEST })
}

/// Whether a join key is the result of an aggregate. Such a join filters, as in `n = (SELECT max(n) ..)`.
fn is_joined_on_result(graph: &Graph, input: &Input) -> bool {
    let ([Leg { feeder: Feeder::Stage(stage), .. }], Some(groups)) = (&input.legs[..], &input.unique) else {
        return false;
    };
    let links: Vec<&Equality> = graph.equalities.iter().filter(|link| !link.pads && !link.is_constant()).collect();
    let mut results = input.columns.fields().iter().map(|field| field.name()).filter(|name| !groups.contains(name));
    matches!(stage.work, Work::Groups { .. }) && results.any(|name| is_linked(name, &links))
}

/// The share of rows that pass the filters of `legs`, and of the stages below them.
fn share_of_legs(legs: &[Leg]) -> f64 {
    let of_leg = |Leg { feeder, select }: &Leg| {
        let Feeder::Stage(stage) = feeder else { return share_of_select(select) };
        let below = match stage.work {
            Work::Groups { groups: 0, .. } => 1.0,
            Work::Groups { .. } => share_of_legs(&stage.legs),
            Work::Join(_) | Work::Pairing(_) => stage.legs.chunks(1).map(share_of_legs).product(),
            Work::Top(_) => 0.1,
        };
        below * share_of_select(&stage.select) * share_of_select(select)
    };
    legs.iter().map(of_leg).sum::<f64>() / legs.len() as f64
}

fn share_of_select(select: &Select) -> f64 {
    // Several joins may have derived the same filter from an OR.
    let all: Vec<&Expr> = select.filters.iter().flat_map(split_conjunction).collect();
    (0..all.len()).filter(|at| !all[..*at].contains(&all[*at])).map(|at| share(all[at])).product()
}

/// The share of rows that pass `filter`.
pub(super) fn share(filter: &Expr) -> f64 {
    match filter {
        _ if !filter.any_column_refs() => 1.0,
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => share(left) * share(right),
            Operator::Or => (share(left) + share(right)).min(0.9),
            Operator::NotEq => 0.9,
            _ if left.any_column_refs() && right.any_column_refs() => 0.5,
            Operator::Eq => 0.1,
            _ => 0.3,
        },
        Expr::InList(list) if !list.negated => (0.1 * list.list.len() as f64).min(0.5),
        Expr::Between(range) if !range.negated => 0.25,
        Expr::Like(like) if !like.negated => 0.1,
        Expr::IsNotNull(_) => 0.9,
        _ => 0.5,
    }
}
