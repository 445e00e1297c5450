//! What the fills of one seed did: who sent each range of rows, and which fault caused each resume.
//!
//! It follows the schedule, so it is in no reviewed file.

use super::snapshot::leg_name;
use crate::facts::Model;
use crate::facts::fills::Fill;
use crate::facts::fills::resumes::Resume;
use crate::outcome::injected::InjectedFault;
use crate::outcome::receipt::{Entry, Item};
use crate::outcome::resumed::Cause;

/// The stored ranges and the intercepted batches of each fill, in the order of their rows.
pub(crate) fn receipt(model: &Model) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (id, fill) in model.fills.iter() {
        let entry = |position: u64, item: Item| {
            let (round, row, _) = fill.course.row_after(position)?;
            Some(Entry { fill: leg_name(model, id), round: round as u64, row, item })
        };
        for (rule, intercepted) in &fill.intercepted {
            let item = Item::InFlight { batches: intercepted.batches, is_late: intercepted.is_late };
            entries.extend(fill.interruption(rule).and_then(|fired| entry(fired.position, item)));
        }

        // A range ends with its round, with its attempt, and where a rule has fired or the fill has resumed.
        let resumes = model.fills.resumes(id);
        let starts = resumes.iter().map(|resume| fill.course.start_of(resume.round as usize - 1) + resume.row - 1);
        let starts =
            Vec::from_iter(starts.chain((0..fill.course.rounds.len()).map(|round| fill.course.start_of(round))));
        let (mut stored, mut ranges) = (0, Vec::<(u64, u64, _)>::new());
        for batch in fill.course.batches.iter() {
            // With several destinations, the first one that stores a row counts.
            let from = std::mem::replace(&mut stored, batch.to).max(batch.from);
            stored = stored.max(from);
            match ranges.last_mut() {
                _ if from >= batch.to => {}
                Some((_, to, attempt)) if *to == from && *attempt == batch.attempt && !starts.contains(&from) => {
                    *to = batch.to
                }
                _ => ranges.push((from, batch.to, batch.attempt)),
            }
        }
        for (from, to, attempt) in ranges {
            entries.extend(entry(from, Item::Stored { rows: to - from, sender: attempt.node.map(|node| node.0) }));
        }
    }
    entries
}

/// The fault that caused a resume without being aimed at this fill.
///
/// That is the last one before the resume that hit the node which had sent the earlier rows. If none did, it is the last
/// one of all.
pub(super) fn cause_of(fill: &Fill, resume: &Resume, faults: &[InjectedFault]) -> Option<Cause> {
    let before = fill.course.batches.iter().rfind(|batch| batch.time < resume.at);
    let sender = before.and_then(|batch| batch.attempt.node);
    let earlier =
        faults.iter().filter(|fault| fault.hit && fault.disrupts && u128::from(fault.at_us) <= resume.at.as_micros());
    let fault = earlier.max_by_key(|fault| {
        // A batch that was in flight may be stored after the fault, but not long after it.
        let is_recent =
            before.is_none_or(|batch| batch.time.as_micros() <= u128::from(fault.at_us) + resume.took.as_micros());
        (is_recent && sender.is_some_and(|sender| fault.victims.contains(&sender.0)), fault.at_us)
    })?;
    Some(Cause { source: fault.source.clone(), verb: fault.verb.clone() })
}
