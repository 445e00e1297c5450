//! The answer of `sim why --samples`: the content of `why.json`, and its text.

use serde::Serialize;

use super::search::Tally;
use crate::outcome::injected::InjectedFault;
use crate::outcome::wording::Wording;
use crate::text::{counted, seconds};

/// What made a failure inevitable.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Answer {
    /// The version of this form.
    pub v: u32,
    /// Always `why`.
    pub r#type: &'static str,
    /// The scenario.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The failure's signature.
    pub signature: String,
    /// The fingerprint of the run that the numbers of events belong to.
    pub fingerprint: String,
    /// False if the time limit or Ctrl-C ended the search.
    pub complete: bool,
    /// The answer in a sentence or two.
    pub verdict: String,
    /// The last fault that was in every failing run. `None`: the failure needs no fault.
    pub cause: Option<InjectedFault>,
    /// The plain words for the faults.
    #[serde(skip)]
    pub(crate) wording: Wording,
    /// The tests of the faults before the cause, latest first.
    pub earlier: Vec<Earlier>,
    /// The number of faults after the cause. A run failed without them.
    pub later_faults: u64,
    /// `None` if some runs avoid the failure even after the last event.
    pub window: Option<Window>,
    /// The measured curve, by ascending event.
    pub points: Vec<Measured>,
    /// The virtual time at which runs were stopped if they had not failed. `None`: they ran to their end.
    pub horizon_ms: Option<u64>,
    /// Plans that repeat some of the runs.
    pub plans: Vec<Evidence>,
    /// The run directory that has `why.json` and the timeline.
    pub run_dir: String,
    /// The number of runs.
    pub runs: u64,
    /// Their CPU time.
    pub cpu_ms: u64,
}

/// The runs that branch from one event, reseeded and with all later faults muted.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Measured {
    /// The line of the file `events`. 0 is the start.
    pub event: u64,
    /// Its virtual time.
    pub at_us: u64,
    /// The number of runs.
    pub runs: u64,
    /// Those that failed with the same signature.
    pub failed: u64,
    /// Those that failed with another signature.
    pub other: u64,
    /// The lower end of the 95 % interval of the probability to fail.
    pub low: f64,
    /// Its upper end.
    pub high: f64,
}

/// The part of the run in which the probability of the failure rose most.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Window {
    /// The virtual time of its start.
    pub from_us: u64,
    /// The virtual time of its end.
    pub to_us: u64,
    /// The last event before it. 0 if it begins with the run.
    pub from_event: u64,
    /// Its last event.
    pub to_event: u64,
}

/// A fault before the cause.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Earlier {
    /// The fault.
    pub fault: InjectedFault,
    /// Whether the failure needs it.
    pub need: Need,
    /// The runs with this fault muted.
    pub without: Count,
    /// The reseeded runs that keep it.
    pub with: Count,
}

/// Whether a failure needs a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Need {
    /// Runs with it fail, and none without it.
    Needed,
    /// A run failed without it.
    NotNeeded,
    /// The failure also goes away if only the schedule changes there.
    Unclear,
    /// No runs were spent on it.
    Untested,
}

/// Runs, and how many of them failed with the same signature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Count {
    /// The number of runs.
    pub runs: u64,
    /// Those that failed.
    pub failed: u64,
}

/// A plan in the run directory that repeats one of the runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Evidence {
    /// Its file name.
    pub file: &'static str,
    /// What it shows.
    pub shows: &'static str,
    /// The command that runs it.
    pub replay: String,
}

impl Measured {
    pub(super) fn new(event: u64, at_us: u64, tally: Tally) -> Measured {
        let ((low, high), Tally { runs, failed, other }) = (tally.interval(), tally);
        Measured { event, at_us, runs, failed, other, low, high }
    }
}

impl Answer {
    /// The text for a terminal.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("{} with seed {}: {}", self.scenario, self.seed, self.signature)];
        lines.extend([String::new(), self.verdict.clone()]);
        for section in [self.curve_lines(), self.fault_lines()] {
            if !section.is_empty() {
                lines.push(String::new());
                lines.extend(section);
            }
        }
        lines.push(String::new());
        lines.extend(self.plans.iter().map(|plan| format!("{}:\n  {}", plan.shows, plan.replay)));
        let (runs, cpu) = (counted(self.runs, "run"), self.cpu_ms as f64 / 1e3);
        lines.push(format!("{runs}, {cpu:.1} s of CPU time. The curve is in {}/timeline.html", self.run_dir));
        lines
    }

    /// The verdict that the other fields support.
    pub(super) fn conclude(&self) -> String {
        let fault = self
            .cause
            .as_ref()
            .map(|cause| format!("the fault at {}: {}", time(cause.at_us), cause.line(&self.wording)));
        let Some(window) = &self.window else {
            return "No moment makes the failure inevitable: runs avoid it even after the last event.".to_string();
        };
        let span = format!("between {} and {}", time(window.from_us), time(window.to_us));
        if !self.complete {
            let fault = fault.map_or("It needs no fault".to_string(), |fault| format!("It may need {fault}"));
            return format!("The search was stopped early. So far, the failure seems to be decided {span}. {fault}.");
        }
        let end = self.points.iter().find(|point| point.event == window.to_event).filter(|end| end.failed < end.runs);
        let (certainty, share) = match end {
            None => ("inevitable", String::new()),
            Some(end) => ("likely", format!(" From there {} of {} runs fail.", end.failed, end.runs)),
        };
        let is_decided_by_cause = self.cause.as_ref().is_some_and(|cause| window.to_event <= cause.events_after);
        let verdict = match (fault, end) {
            (Some(fault), _) if is_decided_by_cause => format!("The failure was {certainty} after {fault}.{share}"),
            (Some(fault), _) => format!("No run failed without {fault}. The failure became {certainty} {span}.{share}"),
            (None, _) if window.to_event > 0 => {
                format!("The failure needs no fault. It became {certainty} {span}.{share}")
            }
            (None, None) => "The failure needs no fault and no particular schedule.".to_string(),
            (None, Some(end)) => {
                format!("The failure needs no fault: {} of {} schedules fail without one.", end.failed, end.runs)
            }
        };
        let start = self.points.iter().find(|point| point.event == window.from_event && point.other > 0);
        match start.filter(|_| window.to_event > 0) {
            Some(Measured { other, runs, .. }) => {
                format!("{verdict} Before that, {other} of {runs} runs already fail with another signature.")
            }
            None => verdict,
        }
    }

    fn curve_lines(&self) -> Vec<String> {
        let remark = |event: u64| {
            let window = self.window.as_ref();
            let remarks = [
                (self.cause.as_ref().is_some_and(|cause| cause.events_before == event), "before the fault"),
                (window.is_some_and(|window| window.from_event == event && window.to_event > 0), "start of the window"),
                (window.is_some_and(|window| window.to_event == event && event > 0), "end of the window"),
                (event == 0, "start of the run"),
            ];
            remarks.iter().filter(|(applies, _)| *applies).map(|(_, remark)| *remark).collect::<Vec<_>>().join(", ")
        };
        let shown = self.points.iter().filter(|point| point.runs > 1 || !remark(point.event).is_empty());
        let rows: Vec<String> = shown
            .map(|&Measured { event, at_us, runs, failed, other, low, high }| {
                let (share, interval) = (format!("{failed} of {runs}"), format!("{low:.2} to {high:.2}"));
                let other = if other > 0 { format!(" ({other} with another failure)") } else { String::new() };
                format!("  {:>13} {event:>8}  {share:<9} {interval}   {}{other}", time(at_us), remark(event))
            })
            .map(|row| row.trim_end().to_string())
            .collect();
        if rows.is_empty() {
            return rows;
        }
        let hidden = (self.points.len() - rows.len()) as u64;
        let mut lines = vec![
            "Runs that fail in the same way, if they are reseeded at an event and get no later fault:".to_string(),
            format!("  {:>13} {:>8}  {:<9} 95 % interval", "time", "event", "failed"),
        ];
        lines.extend(rows);
        let limits = |ms| format!("  runs that had not failed were stopped at {}", seconds(ms));
        lines.extend(self.horizon_ms.map(limits));
        lines.extend(
            (hidden > 0).then(|| format!("  why.json has {} with one run each", counted(hidden, "more point"))),
        );
        lines
    }

    fn fault_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Earlier { fault, need, without, with } in &self.earlier {
            let counts = format!(
                "{} of {} fail without it, {} of {} with it",
                without.failed, without.runs, with.failed, with.runs
            );
            let need = match need {
                Need::Needed => format!("needed too: {counts}"),
                Need::Unclear => format!("unclear, because the schedule alone matters there: {counts}"),
                Need::NotNeeded | Need::Untested => continue,
            };
            lines.extend([
                format!("  {:>13} {}", time(fault.at_us), fault.line(&self.wording)),
                format!("  {:13} {need}", ""),
            ]);
        }
        let count = |need: Need| self.earlier.iter().filter(|earlier| earlier.need == need).count() as u64;
        let kind = if self.cause.is_some() { "later fault" } else { "fault" };
        for (count, kind, remark) in [
            (count(Need::NotNeeded), "earlier fault", "not needed"),
            (count(Need::Untested), "earlier fault", "not tested; `sim shrink` tests all"),
            (self.later_faults, kind, "not needed"),
        ] {
            lines.extend((count > 0).then(|| format!("  {}: {remark}", counted(count, kind))));
        }
        if !lines.is_empty() {
            lines.insert(0, if self.cause.is_some() { "Other faults:" } else { "Faults:" }.to_string());
        }
        lines
    }
}

fn time(us: u64) -> String {
    format!("{}.{:06} s", us / 1_000_000, us % 1_000_000)
}
