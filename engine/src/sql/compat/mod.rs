//! Workarounds for DataFusion 56 and its parser.
//!
//! Each module covers cases where DataFusion gives a wrong answer, differs from PostgreSQL, or would make a run nondeterministic.
//! A workaround either computes the right answer or refuses the query. Review this folder when you upgrade DataFusion.
//!
//! | module | what it works around |
//! |---|---|
//! | `refused` | syntax that the parser accepts and the planner silently ignores |
//! | `exact` | type coercion that changes the meaning of a comparison or a constant |
//! | `subquery` | subqueries that give wrong rows once they are rewritten to joins |
//! | `totals` | the total of a ROLLUP, which such a join loses |
//! | `scalar` | scalar subqueries that count as never NULL |
//! | `namesakes` | different expressions that get the same name |
//! | `optimizer` | logical optimizer rules that change results |
//! | `barrier` | physical operators that claim a false order or a false constant |
//! | `checked` | integer arithmetic that wraps, and conditions that do not short-circuit |
//! | `sealed` | the same in sorts, joins, windows and folded constants |
//! | `sums` | sums that wrap |
//! | `overflow` | sums of floats that become infinite |
//! | `literals` | numbers that lose digits when they are read, in such views |
//! | `conversions` | casts that convert text differently from an INSERT |
//! | `aggregates` | aggregates that lose precision or mishandle NaN |
//! | `frames` | sliding frames that keep the errors of former rows |
//! | `distinct` | DISTINCT aggregates that follow the order of a hash map |
//! | `buckets` | `date_trunc` and `date_bin` outside the years 1677 to 2262 |
//! | `using` | columns of USING that it calls ambiguous |
//! | `earlier` | results that have changed since a view was stored |
//! | `chain` | UNION ALL, which would spawn tasks |
//! | `type_names` | names of types that overflow the stack or take all memory |
//! | `wide` | planning that takes time by the square of a table's columns |

pub(super) mod aggregates;
pub(super) mod barrier;
pub(super) mod buckets;
pub(super) mod chain;
pub(super) mod checked;
pub(super) mod conversions;
mod distinct;
pub(super) mod earlier;
pub(super) mod exact;
mod frames;
pub(super) mod literals;
pub(super) mod namesakes;
pub(super) mod optimizer;
mod overflow;
pub(super) mod parts;
pub(super) mod refused;
pub(super) mod scalar;
pub(super) mod sealed;
pub(super) mod subquery;
mod sums;
mod totals;
pub(super) mod type_names;
pub(super) mod using;
pub(super) mod wide;
