//! Estimates the CPU time of an exploration from its run without a fault. Pure.

use crate::outcome::injected::Point;
use crate::outcome::report::Report;

/// The cost of the recovery from a fault, as a share of the run without it.
const RECOVERY: f64 = 0.15;

/// The CPU time of trials that start at these points of `base`. A trial in a fresh process starts at point 0.
///
/// A trial costs as large a share of `base` as it has of its events.
pub(super) fn estimate_ms(base: &Report, points: &[Point], starts: impl Iterator<Item = u64>) -> u64 {
    let share = |start: u64| {
        let point = points.binary_search_by_key(&start, |point| point.number).ok().map(|index| &points[index]);
        let skipped = point.map_or(0, |point| events_before(base, point.at_us / 1000));
        1.0 - skipped as f64 / base.events.max(1) as f64 + RECOVERY
    };
    (starts.map(share).sum::<f64>() * base.cpu_ms as f64).round() as u64
}

/// A CPU time in the unit that suits it: `16 CPU-hours`.
pub(crate) fn in_words(ms: u64) -> String {
    let units = [(3_600_000, "CPU-hour"), (60_000, "CPU-minute")];
    let (unit_ms, unit) = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms).unwrap_or((1_000, "CPU-second"));
    crate::text::counted((ms + unit_ms / 2) / unit_ms, unit)
}

/// The events up to the last checkpoint before this time.
fn events_before(base: &Report, at_ms: u64) -> u64 {
    let passed = base.checkpoints.partition_point(|checkpoint| checkpoint.virtual_ms <= at_ms);
    base.checkpoints[..passed].last().map_or(0, |checkpoint| checkpoint.events)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::outcome::report::Checkpoint;
    use crate::search::explore::points::tests::points;

    #[test]
    fn a_fork_is_not_charged_for_the_events_before_its_point() {
        let checkpoints = vec![Checkpoint { events: 750, virtual_ms: 100, hash: String::new() }];
        let base = Report { events: 1_000, cpu_ms: 2_000, checkpoints, ..Report::new(Outcome::Pass) };
        let points = points(&[(1, "at Applied"), (1, "at Applied")]);
        let cost = |start| estimate_ms(&base, &points, [start].into_iter());
        assert_eq!([cost(0) - cost(1), cost(0) - cost(2)], [0, 1_500]);
        assert_eq!([900, 119_000, 57_000_000].map(in_words), ["1 CPU-second", "119 CPU-seconds", "16 CPU-hours"]);
    }
}
