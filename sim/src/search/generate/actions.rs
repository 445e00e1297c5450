//! The list of everything that a walk can do next, and the features on which it decides.

use std::fmt;

use super::walk::Walk;
use crate::scenario::overlap::Operation;

/// Appends its steps and returns true, or returns false if the catalog has nothing that it applies to.
pub(super) type Act = fn(&mut Walk) -> bool;

/// A row of the table of actions.
pub(super) struct Row {
    pub deed: Deed,
    /// Its name in features.
    pub name: &'static str,
    pub act: Act,
    /// The percentage of runs that have it.
    pub percent: u64,
    /// Its weight in those runs.
    pub weight: u64,
    pub keeps_catalog: bool,
}

macro_rules! actions {
    ($(($deed:ident, $name:literal, $act:path, $percent:literal, $weight:literal, $keeps_catalog:literal),)*) => {
        /// Names an action of a walk. A scenario's `Action` is a single step.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Deed {
            $($deed,)*
            /// The drill of a large table. It takes no action.
            Large,
        }

        /// The actions, in the order of [`Deed`].
        pub(super) const ACTIONS: &[Row] = &[$(Row {
            deed: Deed::$deed,
            name: $name,
            act: $act,
            percent: $percent,
            weight: $weight,
            keeps_catalog: $keeps_catalog,
        },)*];
    };
}

actions! {
    (Insert, "insert", Walk::insert_some, 85, 6, true),
    (NearDuplicates, "near duplicates", Walk::near_duplicates, 75, 6, true),
    (HotKey, "hot key", Walk::hot_key, 45, 3, true),
    (RangeOfRows, "range of rows", Walk::insert_range, 50, 2, true),
    (Tombstones, "tombstones", Walk::tombstones, 60, 3, true),
    (DeleteAndInsert, "delete and insert", Walk::delete_and_insert, 45, 3, true),
    (Swap, "swap", Walk::swap_rows, 35, 2, true),
    (Update, "update", Walk::update, 60, 3, true),
    (UpdatesThatCancel, "updates that cancel", Walk::updates_that_cancel, 25, 2, true),
    (FlipEdges, "flip edges", Walk::flip_edges, 30, 2, true),
    (TakeTurns, "take turns", Walk::take_turns, 5, 1, true),
    (Delete, "delete", Walk::delete, 50, 2, true),
    (Contend, "contend", Walk::contend, 25, 2, false),
    (InsertSelect, "insert select", Walk::insert_select, 25, 2, true),
    (Ingest, "ingest", Walk::ingest, 25, 3, false),
    (Truncate, "truncate", Walk::truncate, 30, 2, true),
    (Read, "read", Walk::read, 80, 5, true),
    (ByKey, "by key", Walk::by_key, 40, 3, true),
    (SelfCheck, "self check", Walk::self_check, 40, 2, true),
    (Inspect, "inspect", Walk::inspect, 30, 2, true),
    (Flush, "flush", Walk::flush, 60, 4, true),
    (FlushViews, "flush views", Walk::flush_views, 70, 4, true),
    (Compact, "compact", Walk::compact, 50, 3, true),
    (Pin, "pin", Walk::pin, 25, 3, true),
    (Transfer, "transfer", Walk::transfer, 35, 2, true),
    (Move, "move", Walk::move_replica, 60, 5, true),
    (Reshape, "reshape", Walk::reshape, 30, 3, false),
    (Close, "close", Walk::close_replica, 15, 2, false),
    (CreateTable, "create table", Walk::create_table, 25, 1, false),
    (Alter, "alter", Walk::alter, 45, 4, false),
    (DropTable, "drop table", Walk::drop_table, 15, 1, false),
    (CreateView, "create view", Walk::create_view, 55, 2, false),
    (CreateIndex, "create index", Walk::create_index, 35, 2, false),
    (DropFill, "drop fill", Walk::drop_fill, 25, 1, false),
    (DropView, "drop view", Walk::drop_view, 5, 1, false),
    (DropIndex, "drop index", Walk::drop_index, 5, 1, false),
    (Refill, "refill", Walk::refill, 25, 2, false),
    (Replace, "replace", Walk::replace_view, 15, 1, false),
    (Job, "job", Walk::control_job, 40, 3, false),
    (Lag, "lag", Walk::lag, 35, 2, false),
    (Expire, "expire", Walk::lag_behind_expiry, 30, 2, false),
    (Stagger, "stagger", Walk::stagger_regions, 3, 1, false),
    (ReadBehind, "read behind", Walk::read_behind, 10, 1, false),
    (Depose, "depose", Walk::depose_leader, 15, 1, false),
    (Quorums, "quorums", Walk::change_quorums, 5, 1, false),
    (Overlap, "overlap", Walk::overlap, 50, 3, false),
    (LoseAnAnswer, "lose an answer", Walk::lose_an_answer, 20, 1, false),
    (WipeTwice, "wipe twice", Walk::wipe_twice, 60, 4, false),
    (Outage, "outage", Walk::outage, 45, 3, false),
    (Pair, "pair", Walk::meet_faults, 0, 1, false),
    (OldRoutes, "old routes", Walk::reuse_a_name_apart, 0, 1, false),
    (DeepView, "deep view", Walk::deep_view, 0, 1, false),
    (Age, "age", Walk::age_a_table, 0, 1, false),
    (Chain, "chain", Walk::chain_views, 10, 1, false),
    (Watch, "watch", Walk::watch_a_field, 5, 1, false),
    (Slide, "slide", Walk::slide, 3, 1, false),
    (Undo, "undo", Walk::undo_a_fill, 5, 1, false),
    (Carry, "carry", Walk::carry_versions, 10, 1, false),
    (DefineApart, "define apart", Walk::define_apart, 8, 1, false),
    (BreakCommits, "break commits", Walk::break_commits, 5, 1, false),
    (Wait, "wait", Walk::wait_for_fill, 60, 2, false),
    (Check, "check", Walk::check_fill, 15, 1, false),
    (Race, "race", Walk::race_definitions, 12, 1, false),
    (Refused, "refused", Walk::refused, 10, 1, false),
    (ForbiddenWrite, "forbidden write", Walk::forbidden_write, 50, 1, false),
    (User, "user", Walk::change_user, 50, 1, false),
    (OtherOptions, "other options", Walk::restart_with_other_options, 100, 2, false),
    (Source, "source", Walk::use_source, 5, 6, false),
    (Produce, "produce", Walk::produce_some, 50, 3, false),
    (ControlSource, "control source", Walk::pause_or_resume_source, 50, 1, false),
    (DropSource, "drop source", Walk::replace_source, 30, 1, false),
    (Sleep, "sleep", Walk::idle, 70, 3, true),
}

impl Deed {
    /// The action that makes such a statement, if it has the operation's name.
    pub(super) fn of(operation: Operation) -> Option<Deed> {
        ACTIONS.iter().find(|row| row.name == operation.name()).map(|row| row.deed)
    }

    pub(super) fn row(self) -> &'static Row {
        &ACTIONS[self as usize]
    }

    pub(super) fn name(self) -> &'static str {
        if self == Deed::Large { "large" } else { self.row().name }
    }
}

/// Something in a walk on which a later draw depends. Reports list it among the run's features.
#[derive(Clone, Copy, Debug)]
pub(super) enum Feature {
    Took(Deed),
    Drill(Deed),
    ChangedOption,
    /// A view whose query may fail.
    FragileView,
    IndexFill,
    LargeTable,
    RuleAtLocks,
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Feature::Took(deed) => write!(f, "action:{}", deed.name()),
            Feature::Drill(deed) => write!(f, "drill:{}", deed.name()),
            Feature::ChangedOption => f.write_str("fault:option"),
            Feature::FragileView => f.write_str("view:may fail"),
            Feature::IndexFill => f.write_str("fill:index"),
            Feature::LargeTable => f.write_str("size:large"),
            Feature::RuleAtLocks => f.write_str("trigger:RowsLocked"),
        }
    }
}
