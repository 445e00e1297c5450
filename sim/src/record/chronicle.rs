//! Writes the [`Chronicle`] of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::protocol::region::Taken;
use engine::types::{FillPosition, RegionId};

use crate::facts::Model;
use crate::facts::fills::{Fill, FillId, Subject};
use crate::oracle::evidence::{epoch_text, position_text, schema_of};
use crate::outcome::chronicle::{Chronicle, Held, Positions, Reign};

pub(crate) fn chronicle(model: &Model) -> Chronicle {
    let mut chronicle = Chronicle::default();
    for (region, reigns) in model.leaders.reigns(&model.nodes) {
        chronicle.reigns.extend(reigns.into_iter().map(|(election, until)| Reign {
            region: region.to_string(),
            node: election.node.0,
            term: election.term,
            from_us: micros(election.at),
            until_us: until.map(micros),
        }));
    }
    for (id, fill) in model.fills.iter() {
        chronicle
            .positions
            .extend(fill.course.destinations.iter().filter_map(|region| positions(model, id, fill, *region)));
        chronicle.holds.extend(fill.holds.iter().map(|hold| Held {
            node: hold.node.0,
            from_us: micros(hold.during.start),
            until_us: micros(hold.during.end),
            what: hold.what.clone(),
        }));
    }
    chronicle.holds.sort_by_key(|held| held.from_us);
    chronicle
}

/// None: it is an index, or the region has stored nothing.
fn positions(model: &Model, id: FillId, fill: &Fill, region: RegionId) -> Option<Positions> {
    let (Subject::View(leg), Some((_, last))) = (id.subject, fill.last_stored.get(&region)) else { return None };
    let text = |position: &FillPosition| position_text(schema_of(model, id.source), position);
    let stored = fill.course.batches.iter().filter(|batch| batch.destination == region);
    // The course counts rows, so only a batch's entry has the side of its key.
    let logged = model.log.entries(region).filter_map(|entry| Some(((entry.id.index, entry.at), &entry.batch()?.0.to)));
    let ends = BTreeMap::from_iter(logged);
    let end =
        |entry, time, rows| ends.get(&(entry, time)).map_or_else(|| fill.course.place(rows), |end| (*end).clone());
    let rejected = fill.rejections.iter().filter(|(_, destination, _)| *destination == region);
    Some(Positions {
        region: region.to_string(),
        feeder: id.source.to_string(),
        leg: leg.leg,
        stored: stored.map(|batch| (micros(batch.time), text(&end(batch.entry, batch.time, batch.to)))).collect(),
        rejected: rejected.map(|(at, _, answer)| (micros(*at), reason(answer))).collect(),
        last: text(last),
    })
}

fn reason(answer: &Taken) -> String {
    match answer {
        Taken::Deposed { epoch } => format!("the sender is fenced by the leader of {}", epoch_text(*epoch)),
        Taken::Failed { message } => format!("the view has failed: {message:?}"),
        Taken::Gone => "the view does not read this source".to_string(),
        Taken::At(..) => unreachable!("a batch at another position is no rejection"),
    }
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
