//! Short generated scenarios: a random walk over everything the engine offers, with few keys and tiny limits.
//!
//! Swarm style: each run has only some of the actions, options and faults, and a few of them dominate it. The result is ordinary
//! scenario text, so it can be replayed, edited and shrunk. The generator predicts no rows; the oracles check them.
//!
//! Invariant: a correct engine passes every scenario. Each statement lists its legal errors, each fault ends by itself, and no
//! combination of faults destroys a majority.
//!
//! | module | job |
//! |---|---|
//! | `walk`, `actions` | draws the actions of a run and takes them |
//! | `drills` | very short runs that repeat one action |
//! | `catalog`, `script` | the state of the walk, and its steps |
//! | `focus`, `options`, `clients`, `values` | what a run is like |
//! | `tables`, `writes`, `fills`, `sources`, `admin`, `postgres`, `episodes`, `view_episodes` | the actions |
//! | `expressions`, `queries` | the grammar of reads and views |
//! | `faults`, `rules`, `stutter`, `topics` | which faults are injected, and when |

mod actions;
mod admin;
mod catalog;
mod clients;
mod dice;
mod drills;
mod episodes;
mod expressions;
mod faults;
mod fills;
mod focus;
mod options;
mod postgres;
mod queries;
mod rules;
mod script;
mod sources;
mod stutter;
mod tables;
#[cfg(test)]
mod tests;
mod topics;
mod values;
mod view_episodes;
mod walk;
mod writes;

use std::collections::BTreeSet;
use std::path::Path;

use super::Generator;
use crate::scenario::Scenario;
use walk::Walk;

/// The name of every short scenario, as reports and `sim replay` use it.
pub const NAME: &str = "swarm";

/// The file that keeps the scenario of a seed in its run directory.
pub const FILE: &str = "swarm.toml";

/// The scenario of `seed`, as if it had been read from a file in `directory`.
pub fn scenario(seed: u64, directory: &Path) -> Result<Scenario, String> {
    Generator::Short.scenario(seed, directory)
}

/// The scenario of `seed` as a file that runs by itself.
pub fn text(seed: u64) -> String {
    let walk = Walk::of(seed);
    let mut parts = vec![
        format!(
            "# Generated: sim fuzz --short --print {seed}. With the name {FILE} and this seed it is the same run.\n\
             # Goal: acknowledged rows survive, reads are right, replicas agree, and views equal their queries.\n\
             title = \"generated with seed {seed}\"\nseeds = [{seed}]\n"
        ),
        cluster(&walk),
        walk.clients.text(walk.nodes),
    ];
    parts.extend(walk.steps.iter().map(ToString::to_string));
    parts.extend(walk.sections.iter().cloned());
    // A claim about failed views tells the `views` oracle that they may fail.
    let may_fail = walk.settings.fail_views() || walk.features.contains("view:may fail");
    let failures = if may_fail { ", \"ViewFailed at most 10000 times\"" } else { "" };
    let checks = format!("scan_percent = {}\nimage_percent = {}", walk.focus.scan_percent, walk.focus.image_percent);
    parts.push(format!("[expect]\nmay_idle = true\n{checks}\nhappened = [\"Applied\"{failures}]\n"));
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// What the scenario of `seed` contains, each as `family:name`, like `action:truncate` or `fault:power_loss`.
pub fn features(seed: u64) -> BTreeSet<String> {
    let mut walk = Walk::of(seed);
    let (nodes, options) = (walk.nodes, options::changes(&options::usual(), &walk.settings.first));
    walk.note("nodes", &nodes.to_string());
    walk.note("focus", walk.focus.name);
    if walk.settings.are_server_defaults {
        walk.note("options", "the server's defaults");
    } else {
        options.keys().for_each(|name| walk.note("option", name));
    }
    walk.features
}

fn cluster(walk: &Walk) -> String {
    let mut text = format!("[cluster]\nnodes = {}\n", walk.nodes);
    let options = options::changes(&options::usual(), &walk.settings.first);
    if !options.is_empty() {
        text += &format!("options = {}\n", toml::Value::Table(options));
    }
    text.extend(walk.source.as_ref().map(|source| source.cluster()));
    let mut disks = Vec::new();
    if walk.dice.percent(40) {
        disks.push(format!("sector_bytes = {}", walk.dice.pick(&[8, 64, 4_096])));
    }
    // Reads take no virtual time by default, so nothing could happen in the middle of a scan or a compaction.
    // A page of rows can take a thousand reads, and a request that outlasts its timeout never succeeds.
    let read_ms = walk.dice.pick(&[1, 1, 4]);
    if walk.dice.percent(40) && walk.settings.least("rpc_timeout_ms") >= 1_000 * read_ms {
        disks.push(format!("read_page = \"{read_ms}ms\""));
    }
    if walk.dice.percent(10) {
        disks.push("bytes_per_second = 200000".to_string());
    }
    if !disks.is_empty() {
        text += &format!("disks = {{ {} }}\n", disks.join(", "));
    }
    text
}
