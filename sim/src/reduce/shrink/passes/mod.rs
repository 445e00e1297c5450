//! The passes: each proposes edits that make a scenario smaller or simpler, the largest first.
//!
//! A pass is a pure function. An edit names what it changes by line or by name, so it still applies after other edits.

mod clients;
mod faults;
mod schema;
mod scripts;
mod steps;

pub(crate) use clients::sent_by;
pub(crate) use faults::{expand_storms, without_faults};

use seedbed_world::sweep::chunk_sizes;

use super::goal::Goal;
use super::search::Found;
use crate::scenario::Scenario;

/// Changes a copy of the best scenario. It may look at how that one failed.
pub(crate) type Edit = Box<dyn Fn(&mut Scenario, &Found)>;

/// The first round in which every pass runs and takes its smallest bites.
pub(crate) const LAST_ROUND: usize = 2;

/// One kind of edits.
pub(crate) struct Pass {
    /// What the progress line calls it.
    pub name: &'static str,
    /// The first round that it runs in. A pass that saves little waits until runs are cheap.
    pub from_round: usize,
    /// It lowers the number of faults or statements.
    pub counts: bool,
    /// Its edits of the best scenario, in a round.
    pub edits: fn(&Found, &Goal, usize) -> Vec<Edit>,
}

const fn pass(
    name: &'static str,
    from_round: usize,
    counts: bool,
    edits: fn(&Found, &Goal, usize) -> Vec<Edit>,
) -> Pass {
    Pass { name, from_round, counts, edits }
}

/// The passes of a round. Those that make later runs cheaper come first.
pub(crate) const ALL: &[Pass] = &[
    pass("cutting what follows the failure", 0, true, steps::cut_tail),
    pass("turning storms into faults", 0, true, faults::expand),
    pass("removing workloads", 0, true, clients::remove_workloads),
    pass("removing tables and views", 0, true, steps::remove_relations),
    pass("removing faults", 0, true, faults::remove),
    pass("removing the steps of scripts", 0, true, scripts::remove),
    pass("narrowing message faults", 0, false, faults::narrow),
    pass("removing the settings of clients", 0, false, clients::remove_settings),
    pass("anchoring faults", 0, false, faults::anchor),
    pass("cutting rows and operations", 0, true, clients::scale),
    pass("removing regions and nodes", 0, false, schema::thin),
    pass("removing steps", 0, true, steps::remove),
    pass("simplifying faults", 1, true, faults::simplify),
    pass("cutting each load and workload", 1, true, clients::shorten),
    pass("turning loads and workloads into statements", 1, true, clients::spell_out),
    pass("removing options", 1, false, schema::remove_options),
    pass("removing rows and columns", LAST_ROUND, false, schema::remove_columns),
    pass("tidying", LAST_ROUND, false, steps::tidy),
];

fn edit(change: impl Fn(&mut Scenario, &Found) + 'static) -> Edit {
    Box::new(change)
}

/// Delta debugging: an edit that removes all `items`, then one for each half, quarter and so on, the last ones first.
/// Early rounds stop before the chunks get small.
fn in_chunks<T: Clone + 'static>(items: &[T], round: usize, remove: fn(&mut Scenario, &[T])) -> Vec<Edit> {
    const FEW: usize = 5;
    let most = if round < LAST_ROUND { 4 << (2 * round) } else { usize::MAX };
    let sizes = chunk_sizes(items.len()).filter(|size| match items.len() {
        all @ ..=FEW => *size == all || *size == 1,
        all => all.div_ceil(*size) <= most,
    });
    let chunks = sizes.flat_map(|size| items.rchunks(size)).map(<[T]>::to_vec);
    chunks.map(|chunk| edit(move |scenario, _| remove(scenario, &chunk))).collect()
}

/// Numbers from 1 to below `now`, ascending. Once one is accepted the larger ones change nothing.
fn ladder(now: u64, round: usize) -> Vec<u64> {
    let mut rungs = vec![1, now / 8, now / 2];
    if round >= LAST_ROUND {
        rungs.extend([now / 4, now - now / 4, if now <= 8 { now.saturating_sub(1) } else { 0 }]);
    }
    rungs.retain(|rung| (1..now).contains(rung));
    rungs.sort_unstable();
    rungs.dedup();
    rungs
}
