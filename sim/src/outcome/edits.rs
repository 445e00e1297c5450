//! The edit of a scenario or a command that ends a skipped check. Pure.
//!
//! Not here: a message that has the run's own numbers. It names its edit where it is made.

use super::account::{Demand, Kind, RESULTS, SCANS, Skip};

/// The `reasons` of a demand's skips, followed by a sentence for each of `skips` that an edit can end.
pub(crate) fn with_edits(reasons: &str, demand: &Demand, skips: impl IntoIterator<Item = Skip>) -> String {
    let edits = skips.into_iter().filter_map(|skip| edit(demand, skip));
    Vec::from_iter([reasons].into_iter().chain(edits)).join(". ")
}

fn edit(demand: &Demand, skip: Skip) -> Option<&'static str> {
    Some(match (demand.kind, skip) {
        (Kind::Rule | Kind::Claim, Skip::DidNotHappen) => "Add the work or the fault that causes it",
        (Kind::Rule, Skip::TooLate) => "Load more rows, or lower the option `fill_chunk_rows`",
        (Kind::Rule | Kind::Fault, Skip::NoEffect) => "Add work that the fault meets, or choose another target",
        (Kind::Fault, Skip::NotReached) => {
            "Move it before any step that times out, or add `wait_for_faults = true` for a storm"
        }
        (Kind::Reply, Skip::NoAnswer) => "Raise `within`, or remove the expected reply",
        (Kind::Reply | Kind::Query, Skip::NotReached) => {
            "A step that times out ends the scenario, even if `liveness` is exempt: check it before that step"
        }
        (Kind::Workload, Skip::NotReached) => "Make the rule that starts it fire",
        (Kind::Workload, Skip::ViewNotReady | Skip::UnknownTable) => "To fail on that error, list it in `forbid`",
        (Kind::Source, Skip::Unmoved) => "Produce a message, and end the steps with `WAIT FOR SOURCE`",
        (Kind::Sink, Skip::Unmoved) => "Write a row, and end the steps with `WAIT FOR SINK`",

        (Kind::Ending, Skip::NoLastingFault) => "Remove the fault's `for` or `restart_after`, or use `settle`",
        (Kind::Ending, Skip::NoSpareNode) => "Add nodes, so that there are three or more and one can be spared",
        (Kind::Ending, Skip::NothingToCheck) => "Create a table",
        (Kind::Ending, Skip::NoRoom) => "Load fewer rows, or use `settle`, `idle` or `drop`",
        (Kind::Ending, Skip::HarshEnvironment) => "`sim check` names the key of `environment` and its limit",
        (Kind::Ending, Skip::BeyondRepair) => {
            "Damage fewer replicas, or use `settle`. If `liveness` is exempt or a disk has lied, remove the ending"
        }
        (_, Skip::ReliesOnSickNode) => "Break fewer nodes, or add nodes and replicas",

        (Kind::Oracle, Skip::TooLarge) if demand.name == RESULTS => "Use fewer rows, smaller joins or shorter SQL",
        (Kind::Oracle, Skip::TooLarge) => "Use fewer rows",
        (Kind::Oracle, Skip::OverBudget) if demand.name == SCANS => "Raise `scan_percent`",
        (Kind::Oracle, Skip::OverBudget) => "Run fewer queries, or use fewer rows",
        (Kind::Oracle, Skip::Uncomputable) if demand.name == RESULTS => {
            "Avoid recursive queries and expressions that can fail, or give the step `returns`"
        }

        (_, Skip::NotSelected) => "Leave out `--seeds`, or add `--cells` and `--pinned`",
        (_, Skip::Vacuous) => "Replay one of its seeds to see why",
        _ => return None,
    })
}

/// How a scenario causes an event that ordinary statements rarely cause.
pub(crate) fn how_to_cause(event: &str) -> Option<&'static str> {
    match event {
        "FlushStarted" | "FlushFinished" => Some("For a flush, run `ADMIN FLUSH TABLE` or lower `memtable_rows`"),
        "CompactionStarted" | "CompactionFinished" => Some(
            "A compaction needs overlapping files: write the keys 1 and 3, and then 2, each followed by \
             `ADMIN FLUSH TABLE`",
        ),
        "IndexUsed" => Some("Only a query of the scenario counts, and no read of an oracle"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_depends_on_the_demand_and_the_reason() {
        let skips = [Skip::Volatile, Skip::OverBudget];
        assert_eq!(with_edits("why", &Demand::oracle(SCANS), skips), "why. Raise `scan_percent`");
        assert_eq!(with_edits("why", &Demand::oracle(RESULTS), skips), "why. Run fewer queries, or use fewer rows");
        assert_eq!(with_edits("why", &Demand::new(Kind::Claim, "x"), skips), "why");
    }
}
