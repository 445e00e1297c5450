//! The progress of each fill over time, for the timeline.
//!
//! A curve shows what is stored, and not what a leader believes. A row counts once every region of the view has stored its
//! share up to that row, as in a rule with `progress`.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::RegionId;

use crate::facts::Model;
use crate::facts::fills::course::{Batch, Course};
use crate::facts::fills::{Fill, FillId, Link, Subject};
use crate::outcome::curve::{FillCurve, Resume};

/// A time, and the rows that were stored by then.
type Point = (Duration, u64);

/// The curves of views, then those of indexes. They mark the resumes up to the time `judged`, which the run reports.
pub(crate) fn curves(model: &Model, judged: Duration) -> Vec<FillCurve> {
    model.fills.iter().filter_map(|(id, fill)| curve(model, id, fill, judged)).collect()
}

/// None: the fill has not begun.
fn curve(model: &Model, id: FillId, fill: &Fill, judged: Duration) -> Option<FillCurve> {
    let course = &fill.course;
    let micros = |time: Duration| time.as_micros() as u64;
    let (leg, destinations) = match id.subject {
        Subject::View(leg) => (leg.leg, course.destinations.as_slice()),
        // An index that was created with its table has no backfill.
        Subject::Index(_) if !course.is_live && course.batches.is_empty() && course.setbacks.is_empty() => return None,
        Subject::Index(_) => (0, &[][..]),
    };

    let mut resumes = model.fills.resumes(id);
    resumes.retain(|resume| !resume.was_undisturbed && resume.at <= judged);
    let mut curve = FillCurve {
        name: fill.own_name.clone(),
        is_index: matches!(id.subject, Subject::Index(_)),
        leg,
        source: id.source.to_string(),
        destinations: destinations.iter().map(RegionId::to_string).collect(),
        rows: course.start_of(1),
        points: vec![(micros(course.rounds.first()?.begun), 0)],
        resumes: resumes
            .iter()
            .map(|one| Resume { at_us: micros(one.at), node: one.node.0, round: one.round, row: one.row })
            .collect(),
        done_us: course.ends.last().filter(|_| course.is_live).map(|end| micros(*end)),
    };

    let has_unstored = |link: &Link| link.in_flight > 0 || link.lost.values().any(|batches| *batches > 0);
    let mut waiting = course.destinations.clone();
    waiting.retain(|region| model.fills.link(id.source, *region).is_some_and(has_unstored));
    points(course, &waiting).into_iter().for_each(|(at, rows)| curve.reach(micros(at), rows));

    // The model does not know the rows of a run that lacks its history.
    let first_round = course.counted.iter().filter(|batch| course.ends.first().is_none_or(|end| batch.time <= *end));
    curve.rows = first_round.map(|batch| batch.to).fold(curve.rows, u64::max);
    Some(curve)
}

/// In the order of their times. The `waiting` destinations may lack any page after their last batch.
fn points(course: &Course, waiting: &[RegionId]) -> Vec<Point> {
    let mut points = Vec::new();
    let mut pages = Pages::default();
    for batch in course.batches.iter().chain(&course.counted) {
        // A faulty engine has gone back, and so does the curve.
        if pages.stored.get(&batch.destination) >= Some(&batch.to) {
            let earlier = std::mem::take(&mut pages);
            points.extend(earlier.complete(earlier.slowest(&course.destinations)));
        }
        pages.add(batch);
    }

    // A round may end without a batch for its last rows.
    for (round, end) in course.ends.iter().enumerate().filter(|_| course.counted.is_empty()) {
        pages.times.entry(course.start_of(round + 1)).or_insert(*end);
    }
    points.extend(pages.complete(pages.slowest(waiting).max(course.start_of(course.ends.len()))));

    for setback in &course.setbacks {
        points.extend(setback.lost.iter().map(|batch| (batch.time, batch.to)));
        points.push((setback.at, setback.to));
    }
    points.sort_by_key(|(at, _)| *at);
    points
}

/// A destination gets no batch for a page without rows of its own. So only its later batches show which pages it lacked.
#[derive(Default)]
struct Pages {
    /// The end of each destination's last batch.
    stored: BTreeMap<RegionId, u64>,
    /// By the end of each page: when its last batch was stored.
    times: BTreeMap<u64, Duration>,
}

impl Pages {
    fn add(&mut self, batch: &Batch) {
        self.stored.insert(batch.destination, batch.to);
        // No row waits for an empty batch.
        if !batch.is_empty || self.times.range(batch.to..).next().is_none() {
            self.times.insert(batch.to, batch.time);
        }
    }

    /// The position that all of these destinations have stored.
    fn slowest(&self, destinations: &[RegionId]) -> u64 {
        destinations.iter().map(|region| self.stored.get(region).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }

    /// The pages up to the position `upto`. Each counts when all before it are stored too.
    fn complete(&self, upto: u64) -> Vec<Point> {
        let mut latest = Duration::ZERO;
        let point = |(end, at): (&u64, &Duration)| {
            latest = latest.max(*at);
            (latest, *end)
        };
        self.times.range(..=upto).map(point).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::fills::course::{Attempt, Setback};

    const A: RegionId = RegionId(1);
    const B: RegionId = RegionId(2);

    /// Each is (second, destination, end, changes).
    fn batches(batches: &[(u64, RegionId, u64, u64)]) -> Vec<Batch> {
        let batch = |&(at, destination, to, changes): &(u64, RegionId, u64, u64)| {
            let (attempt, time) = (Attempt::default(), Duration::from_secs(at));
            Batch { destination, attempt, from: 0, to, time, entry: 0, is_empty: changes == 0 }
        };
        batches.iter().map(batch).collect()
    }

    fn course(stored: &[(u64, RegionId, u64, u64)]) -> Course {
        Course { batches: batches(stored), ..Course::default() }
    }

    fn drawn(course: &Course, waiting: &[RegionId]) -> Vec<(u64, u64)> {
        points(course, waiting).into_iter().map(|(at, rows)| (at.as_secs(), rows)).collect()
    }

    #[test]
    fn a_page_counts_when_the_slowest_region_has_stored_it() {
        let batches = [(1, A, 16, 1), (2, A, 32, 1), (3, A, 48, 1), (4, B, 16, 1), (9, B, 32, 1)];
        assert_eq!(drawn(&course(&batches), &[]), [(4, 16), (9, 32), (9, 48)]);
        assert_eq!(drawn(&course(&batches[..4]), &[B]), [(4, 16)]);
    }

    #[test]
    fn a_region_without_a_share_does_not_hold_the_curve_back() {
        let batches = [(1, A, 16, 1), (2, A, 32, 1), (8, B, 16, 0), (9, B, 48, 0)];
        assert_eq!(drawn(&course(&batches), &[]), [(1, 16), (2, 32), (9, 48)]);
    }

    #[test]
    fn a_curve_goes_back_with_a_restart_and_with_a_recovery() {
        let restarted = course(&[(1, A, 16, 1), (2, A, 32, 1), (5, A, 16, 1)]);
        assert_eq!(drawn(&restarted, &[]), [(1, 16), (2, 32), (5, 16)]);

        let setback = Setback { at: Duration::from_secs(7), to: 16, lost: batches(&[(2, A, 32, 1), (3, A, 48, 1)]) };
        let recovered = Course { setbacks: vec![setback], ..course(&[(1, A, 16, 1), (9, A, 32, 1)]) };
        assert_eq!(drawn(&recovered, &[]), [(1, 16), (2, 32), (3, 48), (7, 16), (9, 32)]);
    }
}
