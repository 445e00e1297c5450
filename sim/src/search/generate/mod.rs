//! Generated scenarios: a seed is a random walk over everything the engine offers, with few keys and tiny limits.
//!
//! Swarm style: each run has only some of the actions, options and faults, and a few of them dominate it. The result is ordinary
//! scenario text, which is parsed again before it runs. So it can be replayed, edited and shrunk.
//! The generator predicts no rows; the oracles check them.
//!
//! Invariant: a correct engine passes every scenario. Each statement lists its legal errors, and no combination of faults
//! destroys a majority. A fault without an end may block a step, and the ending `outlast` then decides what is owed.
//! Only a loose run has no such limits, because it expects no particular answer.
//!
//! | module | job |
//! |---|---|
//! | `walk`, `actions` | draws the actions of a run and takes them |
//! | `backdrop` | keeps a view or an index half filled meanwhile |
//! | `drills` | very short runs that repeat one action |
//! | `overlaps`, `activities` | holds an activity open while actions and faults meet it |
//! | `pairs`, `stage`, `operations`, `columns` | a loose run, in which one operation meets one or two faults |
//! | `old_routes` | reuses a name while a client is cut off with its old owner |
//! | `quorums` | changes the majority of a raft group, round after round |
//! | `environment`, `outages` | sites, slow CPUs, slow disks, and faults without an end |
//! | `view_indexes`, `unique`, `split`, `sinks`, `cuts` | add an index on a view, a unique index, a split, a sink or consistent reads to a finished walk |
//! | `scripts` | holds a fill around the fault or the writes of a rule |
//! | `novelties` | uses at once what an action has made |
//! | `ages` | a table whose rows come and go through tens of flushes |
//! | `sizes`, `cost` | the few runs with a large table, and the bounds of all others |
//! | `catalog`, `script` | the state of the walk, and the legal answers of its statements |
//! | `focus`, `options`, `clients`, `values` | what a run is like |
//! | `tables`, `writes`, `by_key`, `contention`, `fills`, `sources`, `admin`, `postgres`, `episodes`, `view_episodes` | the actions |
//! | `expressions`, `queries` | the grammar of reads and views |
//! | `faults`, `kinds`, `rules`, `stutter`, `topics` | which faults are injected, and when |
//!
//! # The mix
//!
//! * In about half of the runs, most regions have one replica. That is cheaper, and no peer can hide a loss.
//! * About half have tiny row groups, which scale the thresholds of flushes, compactions, files and snapshots down to a
//!   few rows.
//! * A quarter are loose runs for the table of overlaps, on up to seven nodes.
//! * About one in twenty crosses a size threshold at its full value, and one in 3,500 reaches the largest, 32 MiB.
//! * About one in forty ages a table through 20 flushes or more.
//! * A fifth of the walks that end with a view then index it.
//! * An eighth of the walks end with a unique index, and with writes that collide in it.
//! * Any 600 consecutive seeds include every drill.
//!
//! # What is not generated
//!
//! * Storms over hundreds of rows and long workloads. Written scenarios have those, and run at fresh seeds.
//! * Timeouts shorter than a message, an fsync or a page of reads takes, and query memory below 16 MiB. They are legal,
//!   but a run could not finish.
//! * The request `ingest`, which only `seedbed ingest` sends.
//! * Runaway queries, and on the PostgreSQL port TLS, parameters, COPY and cancellation. Other tests cover them.
//! * Ingested files of more than a few dozen rows, and the limits on the size of statements and the number of
//!   connections.
//! * A disk that lies, except under `--profile lying`.
//!
//! # Extending the generator
//!
//! `cargo test --workspace --lib generate:: -- --include-ignored` fails if some statement, option, message or fault is
//! never generated. It draws thousands of scenarios, so it runs only on request. engine/docs/contributing.md has the
//! steps for a new fault.
//!
//! | to add | change |
//! |---|---|
//! | A statement | Write an action and list it in `actions`. Give it an `Operation` in `scenario::overlap`. |
//! | A background activity | Add it to `Activity`. |
//! | A constant that selects a code path | Pass it through `Options::scale`, unless it decides what an entry writes. List it in `sizes::SIZES`. |
//! | An option | Give it a range in `options::RANGES`. |
//! | A part of the engine that needs its own mix | Add a focus in `focus`. |
//! | An event, a message or a file that faults should aim at | List it in `topics`, under the work that causes it. |

mod actions;
mod activities;
mod admin;
mod ages;
mod backdrop;
mod by_key;
mod catalog;
mod clients;
mod cluster;
mod columns;
mod contention;
mod cost;
mod cuts;
mod dice;
mod drills;
mod endings;
mod environment;
mod episodes;
mod expressions;
mod faults;
mod fills;
mod focus;
mod kinds;
mod novelties;
mod old_routes;
mod operations;
mod operators;
mod options;
mod outages;
mod overlaps;
mod pairs;
mod postgres;
mod queries;
mod quorums;
mod replace;
mod rules;
mod script;
mod scripts;
mod sinks;
mod sizes;
mod sources;
mod split;
mod stage;
mod stutter;
mod subqueries;
mod tables;
#[cfg(test)]
mod tests;
mod topics;
mod unique;
mod values;
mod view_episodes;
mod view_indexes;
mod walk;
mod writes;

use std::collections::BTreeSet;
use std::path::Path;

use self::actions::Feature;
pub(crate) use self::cost::bound_options;
use self::walk::Walk;
use crate::plan::deadline::FLAT_BUDGET;
use crate::plan::{Origin, Plan};
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::{Fault, Profile};
use crate::scenario::{Action, Scenario, write};
use crate::text::command;

/// The name of every generated scenario, in reports and on the command line. The data of workloads is drawn by it.
pub(crate) const NAME: &str = "swarm";

/// The file that keeps the scenario of a seed in its run directory.
pub(crate) const FILE: &str = "swarm.toml";

/// The scenario of `seed` as a file that runs by itself.
pub fn file_text(seed: u64) -> String {
    let goal = format!(
        "Generated: sim fuzz --print {seed}. With the name {FILE} and this seed it is the same run.\n\
         Goal: acknowledged rows survive, reads are right, replicas agree, and views equal their queries."
    );
    let title = format!("generated with seed {seed}");
    let scenario = Scenario { goal, title, seeds: [seed].into(), accept_data_loss: true, ..finish(Walk::of(seed)) };
    write::to_toml(&scenario).expect("the generator draws only values that TOML can hold")
}

/// The scenario of `seed`, as if it had been read from a file in `directory`, and its plan.
pub(crate) fn generate(seed: u64, directory: &Path, profile: Profile) -> Result<(Scenario, Plan), String> {
    let scenario = Scenario::parse(&file_text(seed), FILE, NAME, directory).map_err(|err| {
        let print = command(&["fuzz", "--print", &seed.to_string()]);
        format!("the generated scenario of seed {seed} is invalid (`{print}` shows it)\n{err}")
    })?;
    // No timeout fails a run of this profile, so a long wait is useless.
    let budget = if profile == Profile::Unbounded { Scenario::USUAL_BUDGET } else { scenario.budget };
    let plan =
        Plan { origin: Origin::Generated, budget, has_flat_budget: true, ..Plan::resolve_as(&scenario, seed, profile) };
    Ok((scenario, plan))
}

/// ` WITH (a = 1, b = 2)`, or nothing.
fn with(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) }
}

fn finish(walk: Walk) -> Scenario {
    let is_large = walk.is_large();
    let views_may_fail = walk.settings.fail_views() || walk.has(Feature::FragileView);
    let Walk { mut scenario, steps, dice, focus, settings, .. } = walk;
    let has_latent_damage = steps.iter().any(|step| matches!(step, Action::Fault(Fault::Corrupt(_))));
    scenario.steps = build::steps(steps);
    scenario.cluster.options = options::with_settings(&scenario.cluster.options, &settings.first);
    scenario.budget = FLAT_BUDGET;

    let disks = &mut scenario.cluster.disks;
    disks.sector_bytes = dice.percent(40).then(|| dice.pick(&[8, 64, 4_096]));
    // Reads take no virtual time by default, so nothing could happen in the middle of a scan or a compaction.
    // A page of rows can take a thousand reads, and a request that outlasts its timeout never succeeds.
    let ms = dice.pick(&[1, 1, 4]);
    disks.read_page = millis(ms).filter(|_| dice.percent(40) && settings.least("rpc_timeout_ms") >= 1_000 * ms);
    disks.bytes_per_second = dice.percent(10).then_some(200_000);

    scenario.expect.scan_percent = Some(focus.scan_percent);
    scenario.expect.image_percent = Some(focus.image_percent);
    if is_large {
        scenario.cluster.disks = Default::default();
        scenario.expect.scan_percent = Some(1);
        scenario.expect.image_percent = None;
    }
    scenario.expect.happened.push(named("Applied"));
    // A claim about failed views tells the `views` oracle that they may fail.
    if views_may_fail {
        scenario.expect.happened.push(named("ViewFailed at most 10000 times"));
    }
    if !is_large && !settings.are_server_defaults && dice.percent(if has_latent_damage { 50 } else { 8 }) {
        scenario.cluster.options.scrub_period_ms = dice.pick(&[4_000, 20_000, 60_000]);
        scenario.cluster.options.scrub_bytes_per_s = dice.pick(&[0, 50_000, 1 << 24]);
    }
    if dice.percent(30) {
        scenario.cluster.options.trash_keep_ms = dice.pick(&[50, 3_000, 20_000]);
    }
    if !is_large && !settings.are_server_defaults && dice.percent(50) {
        scenario.cluster.options.memtable_bulk_rows = dice.pick(&[1, 2, 3, 8]);
    }
    scenario
}

/// What the scenario of `seed` contains, each as `family:name`, like `action:truncate` or `fault:power_loss`.
pub(crate) fn features(seed: u64) -> BTreeSet<String> {
    let mut walk = Walk::of(seed);
    let (nodes, options) = (walk.nodes, options::changes(&options::usual(), &walk.settings.first));
    walk.note("nodes", &nodes.to_string());
    let environment = walk.scenario.cluster.environment;
    let parts = [
        ("sites", environment.sites),
        ("loss", environment.loss_percent),
        ("slow disks", environment.fsync.map(|it| it.ms)),
    ];
    parts.iter().filter(|(_, value)| value.is_some()).for_each(|(name, _)| walk.note("environment", name));
    walk.note("focus", walk.focus.name);
    if walk.settings.are_server_defaults {
        walk.note("options", "the server's defaults");
    } else {
        options.keys().for_each(|name| walk.note("option", name));
    }
    walk.features
}
