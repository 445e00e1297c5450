//! The interruptions and the resumes of a fill. Claims, marks, the summary, the snapshot and the timeline all read these.
//!
//! A fill has *resumed* if it stored further rows of a round after an interruption, and that took a new attempt, a
//! resend, or a new leader of the view after a rule's fault. Its time counts from the interruption.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use engine::types::NodeId;

use super::course::{Attempt, Sequel};
use super::{Failover, Fill, FillId, Fills, Subject, Takeover};

/// What a fault does to the leader of a source region, under every schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impact {
    /// That leader may go on.
    Uncertain,
    /// Its attempt ends. The same node may lead next.
    Ends,
    /// Another node takes over.
    Moves,
}

/// A rule that fires at a place in a fill, and what it does there.
#[derive(Clone, Debug)]
pub(crate) struct Cause {
    pub rule: String,
    /// The rule's place among those of the scenario.
    pub order: usize,
    pub impact: Impact,
    /// It ends the work of a leader of the view, under every schedule.
    pub hits_view: bool,
    /// The time between the firing and the fault.
    pub delay: Duration,
    /// It can disturb a fill. A statement, a setting and the end of a partition cannot.
    pub disrupts: bool,
    /// The source's leader sends nothing after the rule has fired.
    pub kills_at_once: bool,
    pub removes_a_node: bool,
    /// The first table whose rows it changes.
    pub writes: Option<String>,
}

/// A rule has fired.
#[derive(Debug)]
pub(crate) struct Interruption {
    pub cause: Cause,
    /// The end of the first batch that reached the rule's progress.
    pub position: u64,
    /// All rows before it were stored. It is after `position` if the rule had to wait.
    pub stored: u64,
    pub time: Duration,
    pub attempt: Attempt,
    /// The batches that were stored by then.
    pub batches: usize,
    /// If the rule writes to the source first: the stored position when the next write was applied.
    pub written: Option<u64>,
    /// The fill was ready before the fault took effect.
    pub is_too_late: bool,
}

/// How a fill went on after one interruption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resume {
    /// The rule that interrupted it, if one did.
    pub rule: Option<String>,
    /// When the next row was stored, and the node that had read it.
    pub at: Duration,
    pub node: NodeId,
    /// That row's round and its place in the round, both from 1.
    pub round: u64,
    pub row: u64,
    /// Rows that were sent more than once.
    pub rows_resent: u64,
    pub took: Duration,
    /// The fault caused no new attempt, resend or leader, so the fill did not have to resume.
    pub was_undisturbed: bool,
    /// The same resume, as measured from each later fault that shares it.
    pub shared: Vec<Resume>,
}

impl Resume {
    /// Whether the fill had to resume after this rule.
    pub fn follows(&self, rule: &str) -> bool {
        !self.was_undisturbed && [self].into_iter().chain(&self.shared).any(|one| one.rule.as_deref() == Some(rule))
    }
}

impl Fills {
    /// One for each fault of a `progress` rule that left rows to store, and one for each other new attempt or
    /// leader of a destination. They are in the order of their times.
    pub fn resumes(&self, id: FillId) -> Vec<Resume> {
        let fill = self.get(id);
        let batches = &fill.course.batches;

        // Each resume comes with the index of its first batch.
        let mut found: Vec<(usize, Option<Resume>)> = Vec::new();
        for fault in fill.faults() {
            if let Some((next, since)) = fill.end_of_outage(fault) {
                found.push((next, self.measure(id, Some(fault), next, fault.attempt.epoch, since)));
            }
        }
        for &Takeover { batch: next, epoch, since } in &fill.takeovers {
            if found.iter().all(|(known, _)| *known != next) {
                found.push((next, self.measure(id, None, next, epoch, since)));
            }
        }
        for failover in &fill.failovers {
            let Some(next) = fill.first_batch_under(failover) else { continue };
            if found.iter().all(|(known, _)| known.abs_diff(next) > fill.batches_in_flight()) {
                let resume = self.measure(id, None, next, batches[next].attempt.epoch, failover.since);
                found.push((next, resume.filter(|resume| !resume.was_undisturbed)));
            }
        }
        found.sort_by_key(|(next, _)| *next);

        // Several faults may share a resume. Each leader that is killed or deposed makes another one take over.
        let fault_of = |resume: &Resume| fill.interruption(resume.rule.as_ref()?);
        let ends_another_leader = |first: &Resume, later: &Resume| {
            let is_later =
                |fault: &Interruption| fault_of(first).is_some_and(|one| one.attempt.epoch < fault.attempt.epoch);
            let ends = |fault: &Interruption| fault.cause.impact != Impact::Uncertain && is_later(fault);
            fault_of(later).is_some_and(|fault| fault.cause.kills_at_once || ends(fault))
        };
        let mut resumes: Vec<(usize, Resume)> = Vec::new();
        for (next, resume) in found.into_iter().filter_map(|(next, resume)| Some((next, resume?))) {
            let may_share = |first: &Resume| {
                !resume.was_undisturbed && !first.was_undisturbed && !ends_another_leader(first, &resume)
            };
            match resumes.iter_mut().rfind(|(known, first)| *known == next && may_share(first)) {
                Some((_, first)) => first.shared.push(resume),
                None => resumes.push((next, resume)),
            }
        }
        resumes.into_iter().map(|(_, resume)| resume).collect()
    }

    /// The resume at the batch `next`, after the attempt `epoch` was interrupted at the time `since`.
    fn measure(
        &self,
        id: FillId,
        fault: Option<&Interruption>,
        next: usize,
        epoch: u64,
        since: Duration,
    ) -> Option<Resume> {
        let fill = self.get(id);
        let course = &fill.course;
        let sequel = course.sequel(fault.map_or(0, |fault| fault.position), next)?;
        let (round, row, _) = course.row_after(sequel.at)?;

        let last = next.saturating_add(fill.batches_in_flight()).min(course.batches.len() - 1);
        let period = fault.map_or(since, |fault| fault.time)..=course.batches[last].time;
        let rows_resent = self.rows_resent(id, epoch..sequel.attempt.epoch, next, period);
        let is_of_same_attempt = course.batches[last].attempt.epoch == epoch;
        let has_new_leader = fault.and_then(|fault| fill.failover_after(fault)).is_some();
        Some(Resume {
            rule: fault.map(|fault| fault.cause.rule.clone()),
            at: course.batches[next].time,
            node: course.batches[next].attempt.node.unwrap_or_default(),
            round: round as u64,
            row,
            rows_resent,
            took: course.batches[next].time.saturating_sub(since),
            was_undisturbed: is_of_same_attempt && rows_resent == 0 && !has_new_leader,
            shared: Vec::new(),
        })
    }

    /// The rows of the batches from `next` on that one of these attempts had sent already, and of those that were
    /// sent again in `period`: the most of any destination.
    fn rows_resent(&self, id: FillId, epochs: Range<u64>, next: usize, period: RangeInclusive<Duration>) -> u64 {
        let fill = self.get(id);
        let resent = fill.course.destinations.iter().map(|region| {
            let lost = match id.subject {
                Subject::View(_) => self.link(id.source, *region).map(|link| &link.lost),
                Subject::Index(_) => Some(&fill.refused),
            };
            let lost = lost.into_iter().flatten().filter(|(epoch, _)| epochs.contains(*epoch));
            let lost = lost.map(|(_, batches)| *batches).max().unwrap_or(0);
            let again = fill.course.batches[next..].iter().filter(|batch| batch.destination == *region);
            let retried = fill.resent.iter().map(|one| &one.batch);
            let retried = retried.filter(|batch| batch.destination == *region && period.contains(&batch.time));

            // The positions of a batch also span the pages that had no row for its destination.
            let most = if fill.is_combined { u64::MAX } else { fill.batch_rows };
            let all = again.take(lost as usize).chain(retried);
            let by_end: BTreeMap<u64, u64> = all.map(|batch| (batch.to, (batch.to - batch.from).min(most))).collect();
            by_end.values().sum::<u64>()
        });
        resent.max().unwrap_or(0)
    }
}

impl Fill {
    /// Where the fill went on after the interruption. None: no rows were left to send.
    pub fn sequel(&self, interruption: &Interruption) -> Option<Sequel> {
        let Interruption { cause, position, attempt, .. } = interruption;
        self.course.sequel(*position, self.first_batch_after(interruption)).or_else(|| {
            // A dead leader's batches in flight may have had all remaining rows. Its successor then only ends the round.
            let attempt = self.finisher.filter(|last| cause.kills_at_once && last.epoch > attempt.epoch)?;
            Some(Sequel { attempt, at: self.course.stored().max(*position), is_seamless: true })
        })
    }

    /// The interruptions that can disturb a fill.
    fn faults(&self) -> impl Iterator<Item = &Interruption> {
        self.interruptions.iter().filter(|one| one.cause.disrupts)
    }

    /// The index of the first batch that shows how the fill went on.
    fn first_batch_after(&self, interruption: &Interruption) -> usize {
        let batches = &self.course.batches;
        let epoch = interruption.attempt.epoch;
        match interruption.cause.impact {
            Impact::Uncertain => interruption.batches,
            _ => batches.iter().position(|batch| batch.attempt.epoch > epoch).unwrap_or(batches.len()),
        }
    }

    /// The index of the first batch after the fault's outage, and the time at which that outage began.
    fn end_of_outage(&self, fault: &Interruption) -> Option<(usize, Duration)> {
        let batches = &self.course.batches;
        let injected = fault.time + fault.cause.delay;
        if fault.cause.impact != Impact::Uncertain {
            return Some((self.first_batch_after(fault), injected));
        }

        if let Some(next) = self.failover_after(fault) {
            return Some((next, injected));
        }

        // The attempt may survive. The fault then shows as the longest pause before the next fault.
        let end = self.faults().map(|other| other.batches).filter(|later| *later > fault.batches).min();
        let since = |next: usize| self.stored_before(next).max(injected);
        let after = (fault.batches..end.unwrap_or(batches.len())).filter(|next| batches[*next].time >= injected);
        // A removal hands the leadership over, which may take less time than a batch does.
        let is_handover =
            |next: &usize| fault.cause.removes_a_node && self.takeovers.iter().any(|takeover| takeover.batch == *next);
        let next = after.max_by_key(|next| (is_handover(next), batches[*next].time - since(*next)))?;
        Some((next, since(next)))
    }

    /// If the fault hits a leader of the view: the index of the first batch that the next leader stored.
    fn failover_after(&self, fault: &Interruption) -> Option<usize> {
        let injected = fault.time + fault.cause.delay;
        self.first_batch_under(self.failovers.iter().find(|failover| fault.cause.hits_view && failover.at >= injected)?)
    }

    fn first_batch_under(&self, failover: &Failover) -> Option<usize> {
        self.course.batches.iter().position(|batch| batch.destination == failover.region && batch.time >= failover.at)
    }

    /// The most batches that are in flight to all destinations.
    fn batches_in_flight(&self) -> usize {
        (self.window as usize).saturating_mul(self.course.destinations.len())
    }

    /// The time of the fill's last progress before the batch `next`.
    pub(super) fn stored_before(&self, next: usize) -> Duration {
        self.course.batches[..next].last().map_or(self.begun, |batch| batch.time)
    }
}
