//! Chooses what an operator does next for a cluster that does not converge. Pure.
//!
//! The engine first gets its usual time to converge. Only an operator can help a closed replica or an erased majority,
//! so then the remedy comes after three election timeouts. One such run in ten still waits the whole time, which
//! exposes the broken cluster to its slow timers.
//!
//! Not here: the waits and the statements (`run::ending::operator`).

use super::owed::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    EnlargeDisks,
    ResumeFills,
    Recover,
    OpenReplicas,
}

/// None: the engine needs no help. `tried` has the earlier remedies in order.
pub(crate) fn next(world: &World, has_paused_fills: bool, tried: &[Remedy]) -> Option<Remedy> {
    let needed = [
        // Never twice in a row: a node that is lost for good stays without room, and needs another remedy.
        (Remedy::EnlargeDisks, world.lacks_room() && tried.last() != Some(&Remedy::EnlargeDisks)),
        // The pause may be the only obstacle.
        (Remedy::ResumeFills, has_paused_fills && !tried.contains(&Remedy::ResumeFills)),
        // A recovery leaves a region alone whose closed replicas may still give it a majority.
        (Remedy::OpenReplicas, tried.last() == Some(&Remedy::Recover) && world.can_open_replicas()),
        (Remedy::Recover, !world.without_majority().is_empty()),
        (Remedy::ResumeFills, has_paused_fills),
        (Remedy::OpenReplicas, world.has_closed_replicas()),
    ];
    needed.into_iter().find_map(|(remedy, is_needed)| is_needed.then_some(remedy))
}
