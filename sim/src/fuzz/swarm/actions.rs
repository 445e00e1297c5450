//! The list of everything that a walk can do next.

use super::ages::AGE;
use super::by_key::BY_KEY;
use super::contention::CONTEND;
use super::environment::DEEP_VIEW;
use super::old_routes::OLD_ROUTES;
use super::outages::OUTAGE;
use super::overlaps::OVERLAP;
use super::pairs::PAIR;
use super::quorums::QUORUMS;
use super::sources::SOURCE;
use super::walk::Walk;

/// Appends its steps and returns true, or returns false if the catalog has nothing that it applies to.
pub(super) type Act = fn(&mut Walk) -> bool;

/// An action, the percentage of runs that have it, its weight in them, and whether it leaves the catalog alone.
pub(super) const ACTIONS: &[(&str, Act, u64, u64, bool)] = &[
    ("insert", Walk::insert_some, 85, 6, true),
    ("near duplicates", Walk::near_duplicates, 75, 6, true),
    ("hot key", Walk::hot_key, 45, 3, true),
    ("range of rows", Walk::insert_range, 50, 2, true),
    ("tombstones", Walk::tombstones, 60, 3, true),
    ("delete and insert", Walk::delete_and_insert, 45, 3, true),
    ("swap", Walk::swap_rows, 35, 2, true),
    ("update", Walk::update, 60, 3, true),
    ("updates that cancel", Walk::updates_that_cancel, 25, 2, true),
    ("flip edges", Walk::flip_edges, 30, 2, true),
    ("take turns", Walk::take_turns, 5, 1, true),
    ("delete", Walk::delete, 50, 2, true),
    (CONTEND, Walk::contend, 25, 2, false),
    ("insert select", Walk::insert_select, 25, 2, true),
    ("ingest", Walk::ingest, 25, 3, false),
    ("truncate", Walk::truncate, 30, 2, true),
    ("read", Walk::read, 80, 5, true),
    (BY_KEY, Walk::by_key, 40, 3, true),
    ("self check", Walk::self_check, 40, 2, true),
    ("inspect", Walk::inspect, 30, 2, true),
    ("flush", Walk::flush, 60, 4, true),
    ("flush views", Walk::flush_views, 70, 4, true),
    ("compact", Walk::compact, 50, 3, true),
    ("pin", Walk::pin, 25, 3, true),
    ("transfer", Walk::transfer, 35, 2, true),
    ("move", Walk::move_replica, 60, 5, true),
    ("reshape", Walk::reshape, 30, 3, false),
    ("close", Walk::close_replica, 15, 2, false),
    ("create table", Walk::create_table, 25, 1, false),
    ("alter", Walk::alter, 45, 4, false),
    ("drop table", Walk::drop_table, 15, 1, false),
    ("create view", Walk::create_view, 55, 2, false),
    ("create index", Walk::create_index, 35, 2, false),
    ("drop fill", Walk::drop_fill, 25, 1, false),
    ("drop view", Walk::drop_view, 5, 1, false),
    ("drop index", Walk::drop_index, 5, 1, false),
    ("refill", Walk::refill, 25, 2, false),
    ("replace", Walk::replace_view, 15, 1, false),
    ("job", Walk::control_job, 40, 3, false),
    ("lag", Walk::lag, 35, 2, false),
    ("expire", Walk::lag_behind_expiry, 30, 2, false),
    ("stagger", Walk::stagger_regions, 3, 1, false),
    ("read behind", Walk::read_behind, 10, 1, false),
    ("depose", Walk::depose_leader, 15, 1, false),
    (QUORUMS, Walk::change_quorums, 5, 1, false),
    (OVERLAP, Walk::overlap, 50, 3, false),
    ("lose an answer", Walk::lose_an_answer, 20, 1, false),
    ("wipe twice", Walk::wipe_twice, 60, 4, false),
    (OUTAGE, Walk::outage, 45, 3, false),
    (PAIR, Walk::meet_faults, 0, 1, false),
    (OLD_ROUTES, Walk::reuse_a_name_apart, 0, 1, false),
    (DEEP_VIEW, Walk::deep_view, 0, 1, false),
    (AGE, Walk::age_a_table, 0, 1, false),
    ("chain", Walk::chain_views, 10, 1, false),
    ("watch", Walk::watch_a_field, 5, 1, false),
    ("slide", Walk::slide, 3, 1, false),
    ("undo", Walk::undo_a_fill, 5, 1, false),
    ("carry", Walk::carry_versions, 10, 1, false),
    ("define apart", Walk::define_apart, 8, 1, false),
    ("break commits", Walk::break_commits, 5, 1, false),
    ("wait", Walk::wait_for_fill, 60, 2, false),
    ("check", Walk::check_fill, 15, 1, false),
    ("race", Walk::race_definitions, 12, 1, false),
    ("refused", Walk::refused, 10, 1, false),
    ("forbidden write", Walk::forbidden_write, 50, 1, false),
    ("user", Walk::change_user, 50, 1, false),
    ("other options", Walk::restart_with_other_options, 100, 2, false),
    (SOURCE, Walk::use_source, 5, 6, false),
    ("produce", Walk::produce_some, 50, 3, false),
    ("control source", Walk::pause_or_resume_source, 50, 1, false),
    ("drop source", Walk::replace_source, 30, 1, false),
    ("sleep", Walk::idle, 70, 3, true),
];

/// Whether the action of this name leaves the catalog alone. None: there is no such action.
pub(super) fn keeps_catalog(name: &str) -> Option<bool> {
    ACTIONS.iter().find(|(known, ..)| *known == name).map(|(.., is_plain)| *is_plain)
}

/// The index of an action in [`ACTIONS`].
pub(super) fn action_named(name: &str) -> usize {
    ACTIONS.iter().position(|(known, ..)| *known == name).expect("the generator names only the actions that it lists")
}
