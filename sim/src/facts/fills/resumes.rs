//! The interruptions and the resumes of a fill. Claims, marks, the summary, the snapshot and the timeline all read these.
//!
//! A fill has *resumed* if it stored further rows of a round after an interruption, and needed one of these to do so: a
//! new attempt, a resend, or a new leader of the view after a rule's fault.
//!
//! The duration of a resume counts from the interruption. It excludes the time for which a breakpoint held the fill. A
//! resume continues the work of some node, and is attributed to the fault that hit that node.
//!
//! Two faults share a resume if no row is stored between them, unless each removes a different leader of the feeder.
//!
//! A fill that needed none of these *went on*. Its row is the first one stored after the fault, and its time is the
//! longest pause between two batches. Claims bound these too, but they do not satisfy `a fill was resumed`. For a fault
//! that no `progress` rule injected, the time counts from the leader's death, or else from the last batch before the next
//! election.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use engine::types::{NodeId, RegionId};

use super::course::{Attempt, Sequel};
use super::{Failover, Fill, FillId, Fills, Subject, Takeover};

/// The effect of a fault on the leader of a source region, as far as it is certain for every seed and task order.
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
    /// Whether the fault is certain to end the work of the leader of one of the view's regions.
    pub hits_view: bool,
    /// The time between the firing and the fault.
    pub delay: Duration,
    /// It can disturb a fill. A statement, a setting and the end of a partition cannot.
    pub disrupts: bool,
    /// The source's leader sends nothing after the rule has fired.
    pub kills_at_once: bool,
    /// It ends the process of each node that it hits.
    pub kills: bool,
    pub removes_a_node: bool,
    /// It has a statement that can take a region from its leader.
    pub may_move_a_leader: bool,
    /// The first table whose rows it changes.
    pub writes: Option<String>,
}

/// What a rule's fault has hit in this run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hit {
    pub nodes: Vec<NodeId>,
    /// The regions of the fill whose leader it has hit.
    pub regions: Vec<RegionId>,
    /// It has only asked the leader of one region to hand over.
    pub is_handover: bool,
}

/// A rule has fired.
#[derive(Debug)]
pub(crate) struct Interruption {
    pub cause: Cause,
    /// The end of the first batch that reached the row at which the rule is set to fire.
    pub position: u64,
    /// The position up to which all rows were stored when the rule fired. It is after `position` if the rule fired
    /// late.
    pub stored: u64,
    pub time: Duration,
    pub attempt: Attempt,
    /// The term of the source's leader, or 0 if the fill has seen no election.
    pub leader_term: u64,
    pub hit: Hit,
    /// The batches that were stored by then.
    pub batches: usize,
    /// For a rule that writes to the source's table before any other: the fill's stored position when the next write to
    /// that table was applied.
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

impl Interruption {
    fn injected(&self) -> Duration {
        self.time + self.cause.delay
    }

    /// Whether this fault has certainly ended the attempt that was reading `source`.
    fn ends_attempt(&self, source: RegionId) -> bool {
        self.cause.impact != Impact::Uncertain || self.cause.kills && self.hit.regions.contains(&source)
    }

    /// Whether this fault can have caused the takeover. If a node's death caused it, the fault must have hit that node.
    fn may_cause(&self, takeover: &Takeover) -> bool {
        match takeover.dead {
            Some(dead) => self.hit.nodes.contains(&dead),
            None => !self.hit.is_handover || !self.hit.regions.is_empty(),
        }
    }
}

impl Resume {
    /// Whether the fill had to resume after this rule.
    pub(crate) fn follows(&self, rule: &str) -> bool {
        !self.was_undisturbed && [self].into_iter().chain(&self.shared).any(|one| one.rule.as_deref() == Some(rule))
    }
}

impl Fills {
    /// The resumes of a fill, in the order of time. There is one for each fault of a `progress` rule after which rows
    /// were left to store. There is also one for each new attempt, and each new leader of a destination, that no such
    /// fault explains.
    pub(crate) fn resumes(&self, id: FillId) -> Vec<Resume> {
        let fill = self.get(id);
        let batches = &fill.course.batches;

        // Each resume comes with the index of its first batch.
        let mut found: Vec<(usize, Option<Resume>)> = Vec::new();
        for fault in fill.faults() {
            if let Some((next, since)) = fill.end_of_outage(id.source, fault) {
                found.push((next, self.measure(id, Some(fault), next, fault.attempt.epoch, since)));
            }
        }
        for takeover @ &Takeover { batch: next, epoch, since, .. } in &fill.takeovers {
            if found.iter().all(|(known, _)| *known != next) {
                let rule = fill.statement_before(takeover).map(|statement| statement.cause.rule.clone());
                found.push((next, self.measure(id, None, next, epoch, since).map(|resume| Resume { rule, ..resume })));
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

        // Merge the resumes that start at the same batch, because several faults may share one. A fault that kills or
        // deposes a further leader keeps its own resume, because it forces another takeover.
        let fault_of = |resume: &Resume| fill.interruption(resume.rule.as_ref()?);
        let ends_another_leader = |first: &Resume, later: &Resume| {
            let reign = |fault: &Interruption| (fault.attempt.epoch, fault.leader_term);
            let is_later = |fault: &Interruption| fault_of(first).is_some_and(|one| reign(one) < reign(fault));
            let ends = |fault: &Interruption| fault.ends_attempt(id.source) && is_later(fault);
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
        let position = fault.map_or(0, |fault| fault.position);
        let sequel = course.sequel(position, next)?;

        // Count the resends until one full window of batches after `next` is stored. Resends after the next fault
        // belong to that fault.
        let first = course.batches[next];
        let last = next.saturating_add(fill.batches_in_flight()).min(course.batches.len() - 1);
        let next_fault = fault.and_then(|fault| fill.next_fault(fault)).map_or(Duration::MAX, Interruption::injected);
        let until = course.batches[last].time.min(next_fault.max(first.time));
        let period = fault.map_or(since, |fault| fault.time)..=until;
        let rows_resent = self.rows_resent(id, epoch..sequel.attempt.epoch, next, period);

        let is_of_same_attempt = first.attempt.epoch <= epoch;
        let has_new_leader = fault.and_then(|fault| fill.failover_after(fault)).is_some();
        let was_undisturbed = is_of_same_attempt && rows_resent == 0 && !has_new_leader;

        // A fill that went on may have stored rows between the fault and its longest pause.
        let earlier = fault
            .filter(|_| was_undisturbed)
            .and_then(|fault| (fault.batches..next).find(|batch| course.batches[*batch].time >= fault.injected()));
        let shown = earlier.unwrap_or(next);
        let (round, row, _) = course.row_after(course.sequel(position, shown)?.at)?;
        Some(Resume {
            rule: fault.map(|fault| fault.cause.rule.clone()),
            at: course.batches[shown].time,
            node: first.attempt.node.unwrap_or_default(),
            round: round as u64,
            row,
            rows_resent,
            took: fill.unheld(since, first.time),
            was_undisturbed,
            shared: Vec::new(),
        })
    }

    /// The number of rows that were sent twice, for the destination that got the most. It counts the batches from
    /// `next` on that replace those lost by an attempt in `epochs`, and the batches that were resent during `period`.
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
    pub(crate) fn sequel(&self, interruption: &Interruption) -> Option<Sequel> {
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

    /// The last rule before the takeover, if it has asked by a statement to move the leader that was replaced.
    fn statement_before(&self, takeover: &Takeover) -> Option<&Interruption> {
        let last = self.interruptions.iter().filter(|one| one.batches <= takeover.batch).max_by_key(|one| one.time)?;
        (last.cause.may_move_a_leader && last.attempt.epoch == takeover.epoch && takeover.dead.is_none())
            .then_some(last)
    }

    /// The first fault that came after further batches were stored.
    fn next_fault(&self, fault: &Interruption) -> Option<&Interruption> {
        self.faults().filter(|other| other.batches > fault.batches).min_by_key(|other| other.batches)
    }

    /// The index of the first batch that shows how the fill continued. If the fault is certain to end the attempt, that
    /// is the first batch of a later attempt. Otherwise it is the next batch that was stored.
    fn first_batch_after(&self, interruption: &Interruption) -> usize {
        match interruption.cause.impact {
            Impact::Uncertain => interruption.batches,
            _ => self.first_batch_of_successor(interruption),
        }
    }

    fn first_batch_of_successor(&self, fault: &Interruption) -> usize {
        let batches = &self.course.batches;
        batches.iter().position(|batch| batch.attempt.epoch > fault.attempt.epoch).unwrap_or(batches.len())
    }

    /// The index of the first batch after the fault's outage, and the time at which that outage began.
    fn end_of_outage(&self, source: RegionId, fault: &Interruption) -> Option<(usize, Duration)> {
        let batches = &self.course.batches;
        let injected = fault.injected();
        if fault.ends_attempt(source) {
            return Some((self.first_batch_of_successor(fault), injected));
        }

        // Only the batches before the next fault, and before any takeover with another cause, can belong to this fault.
        let before_next = fault.batches..self.next_fault(fault).map_or(batches.len(), |next| next.batches);
        let is_after = |next: usize| before_next.contains(&next) && batches[next].time >= injected;
        let takeovers = Vec::from_iter(self.takeovers.iter().filter(|takeover| is_after(takeover.batch)));
        let foreign = takeovers.iter().find(|takeover| !fault.may_cause(takeover));
        let end = foreign.map_or(before_next.end, |takeover| takeover.batch);

        // If the fault hit a leader, the outage ends with the first batch after the takeover or failover. Batches that
        // the old attempt had in flight may be stored earlier, but they are not a resume.
        let takeover = takeovers.first().map(|takeover| takeover.batch).filter(|batch| *batch < end);
        let hits_source = fault.hit.regions.contains(&source);
        match (takeover, self.failover_after(fault)) {
            (Some(takeover), Some(failover)) if hits_source || takeover <= failover + self.batches_in_flight() => {
                return Some((takeover, injected));
            }
            (_, Some(failover)) => return Some((failover, injected)),
            (Some(takeover), None) if !fault.hit.regions.is_empty() => return Some((takeover, injected)),
            _ => {}
        }

        // Otherwise the attempt may have survived. Take the longest gap between two batches as the outage.
        let since = |next: usize| self.stored_before(next).max(injected);
        // A removal hands the leadership over, which may take less time than a batch does.
        let is_handover = |next: usize| fault.cause.removes_a_node && takeover == Some(next);
        let after = (fault.batches..end).filter(|next| is_after(*next));
        let next = after.max_by_key(|next| (is_handover(*next), self.unheld(since(*next), batches[*next].time)))?;
        Some((next, since(next)))
    }

    /// If the fault has taken a leader from the view: the index of the first batch that the next leader stored.
    fn failover_after(&self, fault: &Interruption) -> Option<usize> {
        let next_fault = self.next_fault(fault).map_or(Duration::MAX, Interruption::injected);
        let is_caused = |failover: &&Failover| {
            let is_hit = fault.hit.regions.contains(&failover.region) && failover.at < next_fault;
            failover.at >= fault.injected() && (fault.cause.hits_view || is_hit)
        };
        self.first_batch_under(self.failovers.iter().find(is_caused)?)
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
