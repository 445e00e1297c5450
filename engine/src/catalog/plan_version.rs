//! The versions of a view's plan, and a name for each difference between them.
//!
//! A view is stored as SQL text, and planned again at each open. A leading comment such as `/* plan 17 */` gives the
//! version, by default 1. From version 5 on, the comment also holds `heal` and the stages.
//!
//! `ADMIN CHECK` compares a view of version 4 to 13 with its query in version 13, and one of version 14 in version 15. So it
//! reports the rows that an older plan gets wrong.
//!
//! The expression of a column's DEFAULT has no version, so it always behaves as in the newest one.
//!
//! Not here: how a stored view is planned under its version (`sql::view::version`).

use std::fmt;

/// Numbers the meaning of a view's query. It goes up when a fix changes the rows that a stored view computes, or their
/// layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlanVersion(pub u32);

impl PlanVersion {
    /// The version of the views that were stored without one.
    pub const FIRST: PlanVersion = PlanVersion(1);
    /// A view of the first version runs the plan of this one, if both compute the same.
    pub(crate) const FIRST_REPLANNED: PlanVersion = PlanVersion(3);
    /// The last version with DataFusion's values.
    pub(crate) const BEFORE_POSTGRES_VALUES: PlanVersion = PlanVersion(13);
    /// The last version with the results of DataFusion 55.
    pub(crate) const LAST_OF_DATAFUSION_55: PlanVersion = PlanVersion(15);
    /// New views get this one, or its variant [in the written order](PlanVersion::in_written_order).
    pub const CURRENT: PlanVersion = PlanVersion(17);

    /// The nearest version that keeps the joins in their written order, and still has this one's values.
    pub(crate) fn in_written_order(self) -> PlanVersion {
        PlanVersion(self.0.max(10) / 2 * 2)
    }

    /// A view runs the plan of its own version. That of version 1 computed wrong rows from ordinary values.
    pub(crate) fn keeps_its_plan(self) -> bool {
        self.0 >= 2
    }

    /// A key that GROUP BY names twice counts once.
    pub(crate) fn merges_group_keys(self) -> bool {
        self.0 >= 2
    }

    /// `round` of a DECIMAL has the same type wherever it occurs.
    pub(crate) fn rounds_to_one_type(self) -> bool {
        self.0 >= 2
    }

    /// `date_trunc` and `date_bin` have a bucket for every time. That of a DATE is a TIMESTAMP(6).
    pub(crate) fn buckets_all_times(self) -> bool {
        self.0 >= 2
    }

    /// The values of a group are stored in chunks, and not one in each row; see [`columns`](super::columns).
    pub(crate) fn packs_values(self) -> bool {
        self.0 >= 3
    }

    /// A cast of text, or of a float to a DECIMAL, converts as an INSERT does.
    pub(crate) fn casts_like_insert(self) -> bool {
        self.0 >= 4
    }

    /// A number keeps all its digits where it is compared with a DECIMAL or cast to one. FLOAT(53) is a DOUBLE.
    pub(crate) fn keeps_all_digits(self) -> bool {
        self.0 >= 4
    }

    /// Arithmetic on the constant columns of a subquery does not wrap around.
    pub(crate) fn checks_constants(self) -> bool {
        self.0 >= 4
    }

    /// Batches carry notes, so regions count errors and can defer work.
    pub fn has_notes(self) -> bool {
        self.0 >= 5
    }

    /// All readers of one top-N get the same winners.
    pub(crate) fn shares_winners(self) -> bool {
        self.0 >= 6
    }

    /// -0.0 and 0.0 tie in an order, and USING compares a DATE with a TIMESTAMP as ON does.
    pub(crate) fn has_exact_keys(self) -> bool {
        self.0 >= 6
    }

    /// A LEFT JOIN whose padded rows all fail WHERE is an inner join.
    pub(crate) fn drops_rejected_padding(self) -> bool {
        self.0 >= 6
    }

    /// Subqueries are rewritten to joins.
    pub(crate) fn has_subqueries(self) -> bool {
        self.0 >= 7
    }

    /// A join takes keys and filters out of an OR.
    pub(crate) fn splits_or(self) -> bool {
        self.0 >= 7
    }

    /// A column of a UNION or CASE has the common type of its branches everywhere, also inside a subquery.
    pub(crate) fn unifies_branches(self) -> bool {
        self.0 >= 8
    }

    /// A scalar subquery without a row is NULL, also below a UNION.
    pub(crate) fn has_nullable_subqueries(self) -> bool {
        self.0 >= 8
    }

    /// A quotient of DECIMALs fails only if the result does not fit.
    pub(crate) fn widens_quotients(self) -> bool {
        self.0 >= 8
    }

    /// Expressions that DataFusion gives one name stay distinct.
    pub(crate) fn tells_namesakes_apart(self) -> bool {
        self.0 >= 8
    }

    /// A side with at most one row can be joined without a key.
    pub(crate) fn joins_single_rows(self) -> bool {
        self.0 >= 8
    }

    /// Joins are ordered so that filters and subqueries apply early, and a filter on a join key applies to both sides.
    /// Each even version from 10 on is the next one without this.
    pub(crate) fn reorders_joins(self) -> bool {
        self.0 >= 9 && self != self.in_written_order()
    }

    /// A join may leave rows unpaired until the end of its fill.
    pub(crate) fn merges_joins(self) -> bool {
        self.0 >= 9
    }

    /// A condition with two IN lists on one column stays unknown if the column is NULL, also through a subquery.
    pub(crate) fn keeps_lists(self) -> bool {
        self.0 >= 10
    }

    /// All casts of a time with a zone use the same local time.
    pub(crate) fn converts_time_zones(self) -> bool {
        self.0 >= 12
    }

    /// PostgreSQL's spellings are rewritten. So AT TIME ZONE converts as it does there, and a function reads a constant
    /// that is cast to a string as it reads the bare constant.
    pub(crate) fn reads_postgres_spellings(self) -> bool {
        self.0 >= 12
    }

    /// `to_date` and `to_timestamp` refuse a pattern without `%`, on which each row would fail.
    pub(crate) fn refuses_postgres_patterns(self) -> bool {
        self.0 >= 12
    }

    /// Operators, casts and functions [have PostgreSQL's values](crate::sql), and time zones have the rules of 2026.
    pub fn has_postgres_values(self) -> bool {
        self.0 >= 14
    }

    /// A CAST can name only the [listed types](crate::sql::postgres::casts), and one to CHAR keeps one letter.
    pub(crate) fn has_listed_types(self) -> bool {
        self.0 >= 16
    }

    /// `time_bucket` of a DATE with a zone is an instant.
    pub(crate) fn buckets_dates_as_instants(self) -> bool {
        self.0 >= 16
    }

    /// A table whose name ends with `()` is not taken for a series.
    pub(crate) fn tells_tables_from_series(self) -> bool {
        self.0 >= 16
    }

    /// An integer constant is an INT if it fits one.
    pub(crate) fn has_int_constants(self) -> bool {
        self.0 >= 16
    }

    /// Intervals compare by their length, and a sum of differences of times keeps its days and hours apart.
    pub(crate) fn measures_intervals(self) -> bool {
        self.0 >= 16
    }

    /// A view's column that stores an instant is an instant for its readers.
    pub(crate) fn keeps_instants(self) -> bool {
        self.0 >= 16
    }

    /// A column of INTERSECT or EXCEPT has the common type of both sides. USING is refused where that would matter.
    pub(crate) fn unifies_keys(self) -> bool {
        self.0 >= 16
    }

    /// A sum of finite floats fails if it is not finite.
    pub fn checks_float_sums(self) -> bool {
        self.0 >= 16
    }

    /// The plan keeps the results that DataFusion 56 has corrected; see `sql::compat::earlier`.
    pub(crate) fn computes_as_datafusion_55(self) -> bool {
        self <= PlanVersion::LAST_OF_DATAFUSION_55
    }
}

impl fmt::Display for PlanVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_that_reorder_joins_have_one_in_the_written_order() {
        let all = (1..=PlanVersion::CURRENT.0).map(PlanVersion);
        let reordering = all.filter(|version| version.reorders_joins());
        let pairs = Vec::from_iter(reordering.map(|version| (version.0, version.in_written_order().0)));
        assert_eq!(pairs, [(9, 10), (11, 10), (13, 12), (15, 14), (17, 16)]);
    }
}
