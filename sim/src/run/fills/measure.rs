//! Finds the resumes of a fill, for the claims, the marks, the summary and the proof of the snapshot.
//!
//! A fill has *resumed* if it stored further rows of a round after an interruption, and that took a new attempt or a
//! resend. The exact figures differ between seeds, so no snapshot has them.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use engine::types::NodeId;

use super::impact::{Impact, disrupts};
use super::record::{Fired, Record};
use super::{Subject, snapshot};
use crate::outcome::observed::Resumed;
use crate::scenario::fault::model::Fault;
use crate::text::printable_line;

impl Record<'_> {
    /// One for each fault of a `progress` rule that left rows to store, and one for each other new attempt or
    /// leader of a destination. With each comes the node that resumed the fill, unless that resume is listed already.
    pub(super) fn resumes(&self) -> Vec<(Resumed, Option<NodeId>)> {
        let batches = &self.fill.course.batches;
        let mut faults = self.fired();
        faults.retain(|fired| disrupts(&fired.rule.fault));

        let mut found: Vec<(usize, Option<Resumed>)> = Vec::new();
        for fired in &faults {
            let Fired { at, rule, .. } = fired;
            let injected = at.time + rule.after.map_or(Duration::ZERO, |after| after.duration());
            let (next, since) = match fired.impact {
                Impact::Ends | Impact::Moves => (self.first_batch_after(fired), injected),
                // The attempt may survive. The fault then shows as the longest pause before the next fault.
                Impact::Uncertain => {
                    let end = faults.iter().map(|other| other.at.batches).filter(|later| *later > at.batches).min();
                    let since = |next: usize| self.stored_before(next).max(injected);
                    let after =
                        (at.batches..end.unwrap_or(batches.len())).filter(|next| batches[*next].time >= injected);
                    // A removal hands the leadership over, which may take less time than a batch does.
                    let is_removal = matches!(rule.fault, Fault::RemoveNode(_));
                    let is_handover = |next: &usize| is_removal && self.fill.takeovers.iter().any(|(at, _)| at == next);
                    let Some(next) = after.max_by_key(|next| (is_handover(next), batches[*next].time - since(*next)))
                    else {
                        continue;
                    };
                    (next, since(next))
                }
            };
            found.push((next, self.measure(Some(fired), next, at.attempt.epoch, since)));
        }

        for (next, epoch) in &self.fill.takeovers {
            if found.iter().all(|(known, _)| known != next) {
                found.push((*next, self.measure(None, *next, *epoch, self.stored_before(*next))));
            }
        }
        for (region, at) in &self.fill.failovers {
            let Some(next) = batches.iter().position(|batch| batch.destination == *region && batch.time >= *at) else {
                continue;
            };
            if found.iter().all(|(known, _)| known.abs_diff(next) > self.batches_in_flight()) {
                let resumed = self.measure(None, next, batches[next].attempt.epoch, self.stored_before(next));
                found.push((next, resumed.filter(|resumed| !resumed.was_undisturbed)));
            }
        }
        found.sort_by_key(|(next, _)| *next);

        // Several faults may share a resume. Each leader that is killed makes another one take over.
        let kills = |rule: &String| faults.iter().any(|fired| fired.rule.name == *rule && fired.kills_at_once());
        let mut counted = None;
        let mut resumes = Vec::new();
        for (next, resumed) in found.into_iter().filter_map(|(next, resumed)| Some((next, resumed?))) {
            let counts = !resumed.was_undisturbed
                && (counted.replace(next) != Some(next) || resumed.rule.as_ref().is_some_and(kills));
            resumes.push((resumed, counts.then(|| batches[next].attempt.node.unwrap_or_default())));
        }
        resumes
    }

    /// The most batches that are in flight to all destinations.
    fn batches_in_flight(&self) -> usize {
        (self.window() as usize).saturating_mul(self.fill.course.destinations.len())
    }

    /// The time of the fill's last progress before the batch `next`.
    fn stored_before(&self, next: usize) -> Duration {
        self.fill.course.batches[..next].last().map_or(self.fill.begun, |batch| batch.time)
    }

    /// The resume at the batch `next`, after the attempt `epoch` was interrupted at the time `since`.
    fn measure(&self, fired: Option<&Fired<'_>>, next: usize, epoch: u64, since: Duration) -> Option<Resumed> {
        let course = &self.fill.course;
        let resume = course.resume(fired.map_or(0, |fired| fired.at.position), next)?;
        let (round, row, _) = course.row_after(resume.at)?;

        let last = next.saturating_add(self.batches_in_flight()).min(course.batches.len() - 1);
        let period = fired.map_or(since, |fired| fired.at.time)..=course.batches[last].time;
        let rows_resent = self.rows_resent(epoch..resume.attempt.epoch, next, period);
        let is_of_same_attempt = course.batches[last].attempt.epoch == epoch;
        Some(Resumed {
            fill: format!("{} <- {}", printable_line(&self.fill.name), snapshot::region(self.model, self.id.source)),
            rule: fired.map(|fired| fired.rule.name.clone()),
            round: round as u64,
            row,
            rows_resent,
            was_undisturbed: is_of_same_attempt && rows_resent == 0,
            took_ms: course.batches[next].time.saturating_sub(since).as_millis() as u64,
        })
    }

    /// The rows of the batches from `next` on that one of these attempts had sent already, and of those that were
    /// sent again in `period`: the most of any destination.
    fn rows_resent(&self, epochs: Range<u64>, next: usize, period: RangeInclusive<Duration>) -> u64 {
        let course = &self.fill.course;
        let resent = course.destinations.iter().map(|region| {
            let lost = match self.id.subject {
                Subject::View(_) => self.journal.links.get(&(self.id.source, *region)).map(|link| &link.lost),
                Subject::Index(_) => Some(&self.fill.refused),
            };
            let lost = lost.into_iter().flatten().filter(|(epoch, _)| epochs.contains(*epoch));
            let lost = lost.map(|(_, batches)| *batches).max().unwrap_or(0);
            let again = course.batches[next..].iter().filter(|batch| batch.destination == *region);
            // The positions of a batch also span the pages that had no row for its destination.
            let most = if self.fill.is_combined { u64::MAX } else { self.fill.batch_rows };
            let retried = self
                .fill
                .resent
                .iter()
                .map(|one| &one.batch)
                .filter(|batch| batch.destination == *region && period.contains(&batch.time));
            let by_end: BTreeMap<u64, u64> = again
                .take(lost as usize)
                .chain(retried)
                .map(|batch| (batch.to, (batch.to - batch.from).min(most)))
                .collect();
            by_end.values().sum::<u64>()
        });
        resent.max().unwrap_or(0)
    }
}
