//! Chooses the branches that `sim why` runs. It is pure: probes go out and their endings come in.
//!
//! One run that avoids the failure proves that it was not yet inevitable, and one run that fails proves that the muted faults
//! are not needed. The opposite claims need many runs. So the search bisects with single runs, and repeats runs only at the
//! points that it is about to report. A surprise there sends it back to bisecting.
//!
//! The curve often has a plateau: a fault makes the failure possible, and a later moment decides it. The window is the higher
//! of these two steps. Locating the lower one would take many runs and tell little.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A window of so many events is not split further.
const SHORT: u64 = 20;

/// The runs that a point needs before bisection relies on it, once the failure is known to depend on chance.
const TRUSTED: u64 = 3;

/// One run that follows the failed run up to `event`, and has all later faults muted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    pub event: u64,
    /// `None` keeps the seed's draws, and so stays as near to the failed run as possible.
    pub salt: Option<u64>,
    /// Whether it may be stopped a little after the time of the failure.
    pub is_cut_short: bool,
}

/// How a probe ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ending {
    /// It came to its end without a failure.
    Passed,
    /// It was stopped, and had not failed.
    Stopped,
    /// It failed with another signature.
    Other,
    /// It failed with the signature that is being explained.
    Failed,
}

/// The reseeded runs from one point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub runs: u64,
    pub failed: u64,
    pub other: u64,
}

/// The search for the window and the fault of one failed run.
#[derive(Debug)]
pub(crate) struct Search {
    /// The number of the run's last event.
    end: u64,
    /// For each fault, in order: the events before it, and the events when it was complete.
    faults: Vec<Range<u64>>,
    /// The runs behind each reported point.
    samples: u64,
    cuts_short: bool,
    last_salt: u64,
    probes: Vec<(Probe, Ending)>,
}

impl Tally {
    /// The 95 % Wilson interval of the probability to fail.
    pub(crate) fn interval(self) -> (f64, f64) {
        const Z: f64 = 1.96;
        if self.runs == 0 {
            return (0.0, 1.0);
        }
        let (runs, failed) = (self.runs as f64, self.failed as f64);
        let spread = Z * (failed * (runs - failed) / runs + Z * Z / 4.0).sqrt();
        let bound = |spread: f64| ((failed + Z * Z / 2.0 + spread) / (runs + Z * Z)).clamp(0.0, 1.0);
        (bound(-spread), bound(spread))
    }

    fn has_avoided(self) -> bool {
        self.failed < self.runs
    }
}

impl Search {
    /// A search in a run of `end` events. With `cuts_short`, probes are stopped early until that proves to hide failures.
    pub(crate) fn new(end: u64, faults: Vec<Range<u64>>, samples: u64, cuts_short: bool) -> Search {
        Search { end, faults, samples, cuts_short, last_salt: 0, probes: Vec::new() }
    }

    /// Up to `width` probes to run next, and what they are for. `None`: the search is complete.
    pub(crate) fn next(&mut self, width: u64) -> Option<(Vec<Probe>, &'static str)> {
        let curve = self.curve();
        let tally = |event: u64| curve.get(&event).copied().unwrap_or_default();
        let half = self.samples.div_ceil(2);
        let (low, high) = self.bracket();
        if let Some(high) = high {
            // One of the two ends rests on a single run that may have been luck.
            let doubtful = match self.plateau() {
                None => None,
                Some(_) if self.rises_most_at_first() => low,
                Some(_) => Some(high).filter(|high| *high < self.end),
            };
            let trusted = TRUSTED.min(half);
            if let Some(doubtful) = doubtful.filter(|doubtful| tally(*doubtful).runs < trusted) {
                return Some((self.fill(doubtful, trusted, width), "locating the window"));
            }
            let between = self.split(low, high, width);
            if !between.is_empty() {
                return Some((between.into_iter().map(|event| self.reseeded(event)).collect(), "locating the window"));
            }
            if tally(high).runs < self.samples {
                return Some((self.fill(high, self.samples, width), "confirming the end of the window"));
            }
        }
        if let Some((probe, Ending::Stopped)) = low.and_then(|low| self.avoiding(low)) {
            return Some((
                vec![Probe { is_cut_short: false, ..probe }],
                "checking that the failure does not come later",
            ));
        }
        if let Some(Range { start: event, end }) = self.cause().map(|cause| self.faults[cause].clone()) {
            if !self.probes.iter().any(|(probe, _)| probe.event == event && probe.salt.is_none()) {
                return Some((vec![Probe { event, salt: None, is_cut_short: self.cuts_short }], "muting the fault"));
            }
            // Runs that pass cost most. A fault that is the window itself is named even if rare runs fail without it.
            let wanted = if high.is_some_and(|high| high <= end) { half } else { self.samples };
            if tally(event).runs < wanted {
                return Some((self.fill(event, wanted, width), "muting the fault"));
            }
        }
        let from = self.window()?.0?;
        let wanted = if tally(from).failed == 0 { half } else { self.samples };
        (tally(from).runs < wanted).then(|| (self.fill(from, wanted, width), "confirming the start of the window"))
    }

    /// Takes the ending of a probe.
    pub(crate) fn record(&mut self, probe: Probe, ending: Ending) {
        let cut_short = (Probe { is_cut_short: true, ..probe }, Ending::Stopped);
        let is_rerun = !probe.is_cut_short && self.probes.contains(&cut_short);
        self.probes.retain(|known| *known != cut_short);
        if is_rerun && ending == Ending::Failed {
            // The failure can come late, so a run that was stopped shows nothing.
            self.cuts_short = false;
            self.probes.retain(|(_, ending)| *ending != Ending::Stopped);
        }
        self.probes.push((probe, ending));
    }

    /// The lower bound of the bisection. Few of the next probes branch before this event.
    pub(crate) fn floor(&self) -> u64 {
        self.bracket().0.unwrap_or(0)
    }

    /// Whether probes are still stopped early.
    pub(crate) fn cuts_short(&self) -> bool {
        self.cuts_short
    }

    /// The reseeded runs by the event that they branch from.
    pub(crate) fn curve(&self) -> BTreeMap<u64, Tally> {
        let mut curve = BTreeMap::<u64, Tally>::new();
        for (probe, ending) in self.probes.iter().filter(|(probe, _)| probe.salt.is_some()) {
            let tally = curve.entry(probe.event).or_default();
            tally.runs += 1;
            tally.failed += u64::from(*ending == Ending::Failed);
            tally.other += u64::from(*ending == Ending::Other);
        }
        curve
    }

    /// The event before the window, if it does not begin with the run, and its last event. `None`: runs avoid the failure
    /// even after the last event.
    pub(crate) fn window(&self) -> Option<(Option<u64>, u64)> {
        let to = self.bracket().1?;
        let is_unlikely = |tally: &Tally| {
            // A point that lacks runs may still turn out to be unlikely.
            let slack = u64::from(tally.runs < self.samples);
            tally.has_avoided() && tally.failed <= tally.runs - tally.failed + slack
        };
        Some((self.curve().range(..to).rfind(|(_, tally)| is_unlikely(tally)).map(|(event, _)| *event), to))
    }

    /// The index of the last fault that was in every failing run. `None`: a run failed without any fault.
    pub(crate) fn cause(&self) -> Option<usize> {
        let possible = self.earliest_failing().map_or(u64::MAX, |probe| probe.event);
        self.faults.iter().rposition(|fault| fault.start < possible)
    }

    /// The failing probe that follows the failed run least far.
    pub(crate) fn earliest_failing(&self) -> Option<Probe> {
        let failing = self.probes.iter().filter(|(_, ending)| *ending == Ending::Failed);
        failing.map(|(probe, _)| *probe).min_by_key(|probe| probe.event)
    }

    /// A reseeded probe from `event` that did not fail in the same way. One that passed is preferred.
    pub(crate) fn avoiding(&self, event: u64) -> Option<(Probe, Ending)> {
        self.reseeded_at(event).filter(|(_, ending)| *ending != Ending::Failed).min_by_key(|(_, ending)| *ending)
    }

    /// A reseeded probe from `event` that failed.
    pub(crate) fn failing(&self, event: u64) -> Option<Probe> {
        self.reseeded_at(event).find(|(_, ending)| *ending == Ending::Failed).map(|(probe, _)| probe)
    }

    fn reseeded_at(&self, event: u64) -> impl Iterator<Item = (Probe, Ending)> {
        self.probes.iter().copied().filter(move |(probe, _)| probe.event == event && probe.salt.is_some())
    }

    /// The two neighbouring points between which the probability rises most.
    fn bracket(&self) -> (Option<u64>, Option<u64>) {
        let curve = self.curve();
        if let Some((first, _)) = self.plateau().filter(|_| self.rises_most_at_first()) {
            return (curve.range(..first).next_back().map(|(event, _)| *event), Some(first));
        }
        let avoided = curve.iter().rfind(|(_, tally)| tally.has_avoided()).map(|(event, _)| *event);
        let after = avoided.map_or(0, |avoided| avoided + 1);
        (avoided, (after <= self.end).then(|| curve.range(after..).next().map_or(self.end, |(event, _)| *event)))
    }

    /// The first point from which a run failed and the last one from which a run did not, if they are in this order.
    fn plateau(&self) -> Option<(u64, u64)> {
        let curve = self.curve();
        let (first, _) = curve.iter().find(|(_, tally)| tally.failed > 0)?;
        let (last, _) = curve.iter().rfind(|(_, tally)| tally.has_avoided())?;
        (first <= last).then_some((*first, *last))
    }

    /// Whether so many runs on the plateau fail that the step onto it is clearly higher than the step from it to certainty.
    fn rises_most_at_first(&self) -> bool {
        let Some((first, last)) = self.plateau() else { return false };
        let add = |(runs, failed), (_, tally): (&u64, &Tally)| (runs + tally.runs, failed + tally.failed);
        let (runs, failed): (u64, u64) = self.curve().range(first..=last).fold((0, 0), add);
        failed >= 2 * (runs - failed) + 2
    }

    /// Up to `width` events between the two. The edges of faults come first, because the probability usually jumps there.
    fn split(&self, avoided: Option<u64>, to: u64, width: u64) -> Vec<u64> {
        let open = avoided.map_or(0, |avoided| avoided + 1)..to;
        let edges = self.faults.iter().flat_map(|fault| [fault.start, fault.end]).chain([0]);
        let edges = Vec::from_iter(edges.filter(|edge| open.contains(edge)).collect::<BTreeSet<u64>>());
        let spread = |count: u64| (1..=width).map(move |part| count * part / (width + 1));
        let events: BTreeSet<u64> = match open.end - open.start {
            _ if !edges.is_empty() => spread(edges.len() as u64).map(|at| edges[at as usize]).collect(),
            count if count >= SHORT => spread(count).map(|at| open.start + at).collect(),
            _ => BTreeSet::new(),
        };
        events.into_iter().collect()
    }

    /// Up to `width` of the probes that `event` lacks to have `wanted` runs.
    fn fill(&mut self, event: u64, wanted: u64, width: u64) -> Vec<Probe> {
        let missing = wanted.saturating_sub(self.reseeded_at(event).count() as u64);
        (0..missing.min(width)).map(|_| self.reseeded(event)).collect()
    }

    /// Each probe has its own salt. With a shared one, runs from different points would tear the same writes.
    fn reseeded(&mut self, event: u64) -> Probe {
        self.last_salt += 1;
        Probe { event, salt: Some(self.last_salt), is_cut_short: self.cuts_short }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::Draws;

    /// Twenty faults of three events each, in a run of 50,000 events.
    fn storm() -> Search {
        Search::new(50_000, (1..=20).map(|fault| fault * 2_000..fault * 2_000 + 3).collect(), 8, true)
    }

    /// Runs the search to its end, and returns the number of runs.
    fn complete(search: &mut Search, width: u64, ending: impl Fn(Probe) -> Ending) -> usize {
        let mut runs = 0;
        while let Some((probes, _)) = search.next(width) {
            assert!((1..=width as usize).contains(&probes.len()) && runs < 1_000);
            runs += probes.len();
            probes.into_iter().for_each(|probe| search.record(probe, ending(probe)));
        }
        runs
    }

    /// A run that fails with the probability of its branch point.
    fn by_chance(seed: u64, probability: impl Fn(u64) -> f64) -> impl Fn(Probe) -> Ending {
        move |probe| match Draws::new(seed)
            .chance(format_args!("{}/{:?}", probe.event, probe.salt), probability(probe.event))
        {
            true => Ending::Failed,
            false if probe.is_cut_short => Ending::Stopped,
            false => Ending::Passed,
        }
    }

    fn step(at: u64) -> impl Fn(Probe) -> Ending {
        by_chance(0, move |event| if event >= at { 1.0 } else { 0.0 })
    }

    fn answer(search: &Search) -> (Option<usize>, Option<u64>, Option<u64>) {
        (search.cause(), search.window().and_then(|(from, _)| from), search.window().map(|(_, to)| to))
    }

    #[test]
    fn a_fault_that_decides_the_failure_is_found_in_few_runs() {
        for width in [1, 2, 7] {
            let mut search = storm();
            let runs = complete(&mut search, width, step(14_002));
            assert_eq!(answer(&search), (Some(6), Some(14_000), Some(14_003)));
            assert!(width > 1 || runs <= 22, "{runs}");
        }
    }

    #[test]
    fn a_failure_without_a_fault_has_a_window_and_no_cause() {
        let mut search = Search::new(50_000, Vec::new(), 8, false);
        complete(&mut search, 1, step(31_234));
        let (None, Some(from), Some(to)) = answer(&search) else { panic!("{search:?}") };
        assert!(from < 31_234 && 31_234 <= to && to - from <= SHORT, "{from} {to}");
        let mut certain = storm();
        complete(&mut certain, 1, step(0));
        assert_eq!(answer(&certain), (None, None, Some(0)));
    }

    #[test]
    fn the_fault_that_makes_the_failure_possible_is_named_though_others_follow() {
        let probability = |event| match event {
            ..14_002 => 0.0,
            14_002..19_000 => 0.35,
            _ => 1.0,
        };
        let (mut right, mut runs) = (0, 0);
        for seed in 0..100 {
            let mut search = storm();
            runs += complete(&mut search, 1, by_chance(seed, probability));
            let (cause, Some(from), Some(to)) = answer(&search) else { continue };
            right += u64::from(cause == Some(6) && from < 19_000 && (19_000..19_000 + SHORT).contains(&to));
        }
        assert!(right >= 80 && runs <= 100 * 60, "{right} right in {runs} runs");
    }

    #[test]
    fn a_fault_that_makes_the_failure_likely_is_the_window() {
        let probability = |event| match event {
            ..14_002 => 0.0,
            14_002..45_000 => 0.8,
            _ => 1.0,
        };
        let (mut right, mut runs) = (0, 0);
        for seed in 0..100 {
            let mut search = storm();
            runs += complete(&mut search, 1, by_chance(seed, probability));
            right += u64::from(answer(&search) == (Some(6), Some(14_000), Some(14_003)));
        }
        assert!(right >= 66 && runs <= 100 * 60, "{right} right in {runs} runs");
    }

    #[test]
    fn runs_are_no_longer_stopped_early_if_the_failure_can_come_late() {
        let mut search = storm();
        // Without the last fault, only the final checks find the damage of the third one.
        let ending = |probe: Probe| match probe.event {
            ..40_002 if probe.is_cut_short => Ending::Stopped,
            ..6_002 => Ending::Passed,
            _ => Ending::Failed,
        };
        complete(&mut search, 1, ending);
        assert_eq!((answer(&search), search.cuts_short()), ((Some(2), Some(6_000), Some(6_003)), false));
    }

    #[test]
    fn a_failure_that_no_branch_repeats_has_no_window() {
        let mut search = storm();
        complete(&mut search, 2, step(u64::MAX));
        assert_eq!(search.window(), None);
    }

    #[test]
    fn sixteen_of_sixteen_means_only_four_in_five() {
        let percent = |runs, failed| {
            let (low, high) = Tally { runs, failed, other: 0 }.interval();
            ((low * 100.0).round(), (high * 100.0).round())
        };
        assert_eq!([percent(16, 16), percent(8, 0), percent(10, 5)], [(81.0, 100.0), (0.0, 32.0), (24.0, 76.0)]);
    }
}
