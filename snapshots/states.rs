//! The scenarios that interrupt each state of a fill and of other work. `cargo test-quick` runs them.
//!
//! A leader that takes a fill over finds one of the states of the protocol (engine/docs/fill.md#the-protocol). Each
//! scenario claims that it has interrupted its state. A change that adds a state to the protocol adds a scenario here.

/// The names of the scenarios, each below the state that it interrupts.
pub(crate) const SCENARIOS: &[&str] = &[
    // --- A new leader inherits the fill of a view.
    // A logged round without a batch
    "resume_before_the_first_batch",
    // A half-sent first round
    "resume_after_leader_power_loss",
    // Batches in flight
    "resume_with_batches_in_flight",
    // A stored batch whose answer is lost, and late batches of the old leader
    "resume_beside_batches_of_the_old_leader",
    // A whole round whose end is not logged
    "resume_after_the_last_batch",
    // The logged end of a round
    "resume_at_the_end_of_a_round",
    // A half-sent later round
    "resume_in_a_later_round",
    // A live leg of a view that is not ready
    "resume_while_going_live",
    // A half-sent live window
    "resume_a_half_sent_live_window",
    // Regions of the view at different positions of a round, also within a key
    "resume_regions_at_different_positions",
    // Regions of the view in different live windows
    "resume_regions_in_different_live_windows",
    // Regions that have skipped pages
    "resume_into_several_view_regions",
    // Feeder regions at different positions
    "resume_in_each_source_region",
    // A join's backlog, for the view's next leader
    "join_loses_its_leader_within_a_fan_out",
    // A join's backlog, for the feeder's next leader
    "flush_waits_for_the_pairs_of_a_join",
    // A half-done merge of groups, or of a join's rows
    "resume_a_merge_of_many_groups",
    "resume_a_merge_of_a_large_join",
    // A rate limit
    "resume_late_under_a_rate_limit",
    // A paused job
    "resume_a_paused_fill",
    // Each kind of window and of backlog, from a snapshot
    "resume_a_view_from_snapshots",
    // A position that only the logs have
    "resume_after_all_nodes_lose_power",
    //
    // --- A new leader inherits the fill of an index.
    // A cursor
    "resume_an_index_after_power_loss",
    // A cursor that only the logs have
    "resume_an_index_after_all_nodes_lose_power",
    // A cursor from a snapshot, with changed rows on both sides
    "resume_an_index_from_a_snapshot",
    // Regions at different cursors
    "resume_an_index_in_each_region",
    // A cursor among the visible rows of a view
    "resume_an_index_of_a_view",
    // A cursor that a recovery has set back
    "resume_after_a_recovery_that_lost_entries",
    // A paused job
    "resume_a_paused_fill",
    //
    // --- A new leader inherits other work.
    // A ready view, a source and a sink
    "pipeline_goes_on_after_each_leader_change",
    // The statements of clients
    "statements_go_on_after_each_leader_change",
    //
    // --- These states need no new leader.
    // An index chunk that writes have overtaken
    "backfill_leaves_out_rows_that_went",
    // A partial write on each side of an index's cursor
    "index_is_right_as_its_fill_ends",
    // A piece of an ingest that only some regions have
    "ingest_resumes_with_a_half_written_piece",
    // Elections, catch-ups, repairs, moves and switches, which must not stall
    "each_kind_of_upkeep_ends_in_time",
    // A node that catches up beside a cut link
    "wait_for_cluster_covers_a_node_beside_a_cut_link",
    // Large flushes
    "large_flushes_keep_their_rows",
];
