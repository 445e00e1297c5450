//! The exact figures of each resume. They differ between seeds, so no snapshot has them.

use std::ops::Range;
use std::time::Duration;

use super::impact::{Impact, disrupts};
use super::record::{Fired, Record};
use super::{Subject, snapshot};
use crate::outcome::observed::Resumed;
use crate::scenario::fault::Fault;
use crate::text::printable_line;

impl Record<'_> {
    /// One for each fault of a `progress` rule that left rows to store, and one for each other new attempt.
    pub(super) fn resumes(&self) -> Vec<Resumed> {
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
        found.sort_by_key(|(next, _)| *next);
        found.into_iter().filter_map(|(_, resumed)| resumed).collect()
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
        Some(Resumed {
            fill: format!("{} <- {}", printable_line(&self.fill.name), snapshot::region(self.model, self.id.source)),
            rule: fired.map(|fired| fired.rule.name.clone()),
            round: round as u64,
            row,
            rows_resent: self.rows_resent(epoch..resume.attempt.epoch, next),
            took_ms: course.batches[next].time.saturating_sub(since).as_millis() as u64,
        })
    }

    /// The rows of the batches from `next` on that one of these attempts had sent already: the most of any destination.
    fn rows_resent(&self, epochs: Range<u64>, next: usize) -> u64 {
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
            again.take(lost as usize).map(|batch| (batch.to - batch.from).min(most)).sum::<u64>()
        });
        resent.max().unwrap_or(0)
    }
}
