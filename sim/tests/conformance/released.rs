//! A user's program, written against commit 8754fc7. **Never edit this file.** If it stops compiling or passing, a change
//! has broken the released API of `engine`, `sim` or `seedbed-world`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine::event::Events;
use engine::frontend::Output;
use engine::options::Options;
use engine::server::message::{Request, Response};
use engine::server::{Node, NodeConfig, Seams};
use engine::types::{NodeId, RegionId};
use seedbed_world::{Io, Machine};
use sim::outcome::Outcome;
use sim::plan::Plan;
use sim::run::live::Live;
use sim::run::{Setup, run_plan};

const WITHIN: Duration = Duration::from_secs(30);

/// Starts a node on `machine`, and returns the output of the last statement.
async fn serve(machine: &Machine, is_new: bool, statements: &'static [&'static str]) -> Output {
    let id = machine.id();
    let process = move |Io { disk, net, clock }| async move {
        let listen = format!("{id}:7000");
        let nodes = [(id, listen.clone())].into();
        let config = NodeConfig { cluster: "mine".into(), node: id, listen, nodes, options: Options::default() };
        if is_new {
            Node::init(&config, disk.as_ref()).await.unwrap();
        }

        let form = Request::InitGroup { region: RegionId::META, members: Node::meta_members(&config) };
        let (started, node) = tokio::sync::oneshot::channel();
        let seams = Seams { disk, net, clock, events: Events::of(id) };
        tokio::spawn(Node::run(config, seams, |node| drop(started.send(node))));
        let node: Node = node.await.unwrap();
        while node.handle(NodeId(0), form.clone(), WITHIN).await != Ok(Response::Done) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        let session = node.frontend().session();
        let mut output = Output::Done;
        for sql in statements {
            output = session.execute_within(sql, WITHIN).await.unwrap();
        }
        output
    };
    machine.start(process).await.unwrap()
}

#[test]
fn a_program_runs_the_engine_in_a_simulated_world() {
    let run = seedbed_world::run(1, async |world| {
        let machine = world.add_machine();
        serve(&machine, true, &["CREATE TABLE t (k INT PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)"]).await;
        machine.power_loss();
        serve(&machine, false, &["DELETE FROM t"]).await
    });
    assert!(matches!(run.output, Output::Affected(2)));
}

#[test]
fn a_program_runs_a_scenario() {
    let text = r#"# A row outlives a crash.
        title = "mine"
        cluster = { nodes = 1 }
        step = [
            { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
            { sql = "INSERT INTO t VALUES (1)" },
            { crash = "n1", restart_after = "1s" },
            { sql = "SELECT k FROM t", returns = [[1]] },
        ]
        expect = { result = ["SELECT k FROM t"] }"#;
    let scenario = sim::scenario::parse(text, "mine.toml", "mine", Path::new(".")).unwrap();
    let setup = Setup { plan: Plan::resolve(&scenario, 1), directory: ".".into(), until: None, disks: None };
    let report = std::thread::spawn(|| run_plan(setup, &Arc::new(Live::new(None)))).join().unwrap();
    assert_eq!(report.outcome, Outcome::Pass);
}

/// Programs build these structs by literal, so none may gain or lose a field.
#[allow(dead_code, unused_variables, reason = "compiling it is the test")]
#[rustfmt::skip]
fn literals() {
    let _ = |engine::options::Options { heartbeat_ms, election_min_ms, election_max_ms, raft_batch_entries,
        raft_keep_entries, log_segment_bytes, log_segments, log_cache_bytes, block_cache_bytes, memtable_rows,
        memtable_bytes, write_buffer_bytes, write_buffer_stall_bytes, write_buffer_reject_bytes,
        region_buffer_stall_bytes, region_buffer_reject_bytes, flush_interval_ms, version_keep_ms,
        compaction_active_runs, compaction_inactive_runs, compaction_small_files, compaction_max_inputs,
        compaction_output_bytes, compaction_jobs, open_jobs, expire_interval_ms, expire_step_ms, fill_chunk_rows,
        fill_chunk_bytes, fill_combine_entries, fill_buffer_bytes, fill_window, fill_live_rows, fill_advance_ms,
        fill_silent_pages, fill_slow_min_ms, fill_slow_max_ms, fill_stale_bytes, fill_stale_ms, index_keys,
        source_fetch_bytes, source_batch_bytes, source_poll_ms, manifest_checkpoint_edits, sst_row_group_rows,
        scan_batch_rows, snapshot_chunk_bytes, rpc_timeout_ms, rpc_window, rpc_frame_bytes, statement_timeout_ms,
        pg_connections, pg_message_bytes, pg_login_timeout_ms, pg_idle_timeout_ms, user_cache_ms, query_memory_bytes,
        queries_memory_bytes, write_batch_rows, write_window, session_window, session_requests, ingested_files,
        meta_results, table_regions, meta_flush_entries, node_dead_ms, node_repairs, move_patience_ms,
        balance_interval_ms, retry_min_ms, retry_max_ms, mend_pause_max_ms }| ();
    let _ = |engine::kafka::Broker { net, addresses, tls, sasl }| ();
    let _ = |engine::kafka::BrokerConfig { addresses, tls, ca, cert, key, sasl, username, password, password_file }| ();
    let _ = |engine::catalog::TableDef { id, name, schema, partition, regions, view, indexes }| ();
    let _ = |engine::protocol::region::ScanRequest { schema_version, columns, predicates, since, upto, after, order,
        page_rows, with_sequence, include_deleted, index, stale_ms }| ();
    let _ = |engine::protocol::region::WriteRequest { schema_version, rows, ops, expected, request, acknowledged, file
        }| ();
    let _ = |sim::scenario::Scenario { name, directory, goal, title, seeds, budget, cluster, steps, rules, workloads,
        storms, expect, cells }| ();
    let _ = |sim::plan::Plan { scenario, title, seed, stir, profile, budget, cluster, expect, cell, list_points, steps,
        rules, workloads, faults, mutes, branches }| ();
    let _ = |sim::outcome::report::SeedReport { outcome, signature, fingerprint, checkpoints, events, virtual_ms,
        cpu_ms, peak_memory_kb, ops, rows, oracles, exempted, effects, marks, features, history, result, story, fills,
        curves, decisions, tables, faults, first_step_us, points, stopped, failure }| ();
    let _ = |seedbed_world::RunOptions { net, disk, time_limit, listener }| ();
}
