//! The part of the oracle `availability` that reads events: a fill's pause and rate limit hold through every takeover.
//!
//! The controls are replayed from each feeder's log. An attempt must start with the control that precedes it there.
//! Until the next control, it stores no batch if it is paused, and no more rows than its limit allows.
//!
//! The other part is `owed`, whose demands `run::ending::judge` checks.
//!
//! `availability/serves`, `/heals` and `/rests` count each check of a region. `availability/regions` counts a region
//! once, as checked if one ending checked all three demands without an excuse. `availability/regions_beside_faults`
//! counts only checks that began while a node or a link was not usable.
//!
//! Does not check: the files of a removed node.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use engine::event::Event;
use engine::meta::MetaState;
use engine::protocol::region::{Absorb, Taken, ViewChange};
use engine::protocol::split::SplitChange;
use engine::region::command::{Command, LegAnswer, decode_answer, decode_outcome};
use engine::region::fill::progress::{LegState, LegStep};
use engine::region::index::Chunk;
use engine::types::{FeederLeg, FillPosition, IndexId, LegId, ProcedureId, RegionId, Sequence, TableId};

use super::checks::Checks;
use super::{Contents, Context, Oracle, Violation, fail};
use crate::facts::Model;
use crate::facts::leaders::Election;
use crate::facts::unrest::Unrest;

pub(crate) const NAME: &str = "availability";

#[derive(Default)]
pub(crate) struct Availability {
    pub(crate) checks: Checks,
    /// How often a position of each view, source or indexed table has advanced.
    pub advances: BTreeMap<TableId, u64>,
    /// The position of each region of a view in each of its sources.
    positions: BTreeMap<(RegionId, FeederLeg), FillPosition>,
    /// By feeder and view.
    controls: BTreeMap<(RegionId, TableId), Control>,
    /// The attempts of legs that are not live, while their control is the newest.
    attempts: BTreeMap<(RegionId, LegId), Attempt>,
    /// The chunks that an index has stored since it was paused.
    paused_chunks: BTreeMap<(RegionId, IndexId), u64>,
    /// By index and term: when the first chunk after the last control was stored, and the rows of the later ones.
    chunk_rows: BTreeMap<(RegionId, IndexId, u64), (Duration, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Control {
    is_paused: bool,
    rate_limit: Option<u64>,
    /// The procedure, and the step of a split.
    by: (ProcedureId, u32),
}

struct Attempt {
    epoch: u64,
    control: Control,
    since: Duration,
    /// The window of its first batch, and the rows of that window up to the batch's end.
    first: Option<(Option<Sequence>, u64)>,
}

/// The region's leader, its term and its last contact with a majority, for a report.
pub(crate) fn describe(model: &Model, region: RegionId) -> String {
    let Some(leader) = model.leaders.of(region) else { return format!("region {region} has no elected leader") };
    let Election { at, term, node, .. } = leader.election;
    let contact = model.log.last(region).map_or(at, |entry| entry.at.max(at)).as_secs_f64();
    format!("region {region}: leader {node}, term {term}, last election or commit by a majority at {contact:.3} s")
}

impl fmt::Display for Unrest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unrest::Election => f.write_str("an election"),
            Unrest::Transfer => f.write_str("a leader transfer"),
            Unrest::Snapshot => f.write_str("a snapshot"),
            Unrest::NewReplica => f.write_str("a new replica"),
            Unrest::Repair => f.write_str("a repair"),
            Unrest::Other(event, node) => write!(f, "{event} on {node}"),
        }
    }
}

impl Availability {
    fn advance(&mut self, region: RegionId) {
        *self.advances.entry(region.table()).or_default() += 1;
    }

    fn check_command(
        &mut self,
        context: &Context<'_>,
        region: RegionId,
        command: &Command,
        outcome: &bytes::Bytes,
    ) -> Result<(), Violation> {
        match *command {
            Command::View { change: ViewChange::Attach { ref view, .. }, by } if decode_outcome(outcome).is_ok() => {
                let rate_limit = view.view.as_ref().and_then(|def| def.rate_limit);
                let is_paused = view.schema.sink().is_some_and(|sink| sink.starts_with_paused_job());
                self.controls.entry((region, view.id)).or_insert(Control { is_paused, rate_limit, by: (by, 0) });
            }
            Command::View { change: ViewChange::Control { view, is_paused, rate_limit }, by }
                if decode_outcome(outcome).is_ok() =>
            {
                self.control(region, view, Control { is_paused, rate_limit, by: (by, 0) });
            }
            Command::Split { ref change, by } => {
                let current = context.model.region(region).and_then(|rows| rows.newest()).map(|schema| schema.version);
                if let SplitChange::Copy { ref schema, is_paused, rate_limit, .. } = **change
                    && Some(schema.version) == current
                {
                    let control = Control { is_paused, rate_limit, by };
                    self.controls.entry((region, region.table())).or_insert(control);
                    self.control(region, region.table(), control);
                }
            }
            Command::Leg { leg: id, ref step, .. } => match (step, decode_answer(outcome)) {
                (LegStep::TakeEpoch, Ok(LegAnswer::Leg(leg))) => self.check_takeover(context.at, region, id, &leg)?,
                (_, Ok(LegAnswer::Leg(leg))) if leg.is_live => _ = self.attempts.remove(&(region, id)),
                _ => {}
            },
            Command::Absorb(ref batch) => {
                // A refused batch is answered with the position before it.
                if let Ok(Taken::At(position, _)) = decode_answer(outcome)
                    && self.positions.insert((region, batch.source), position.clone()) != Some(position)
                {
                    self.advance(region);
                }
                self.check_batch(context.at, region.table(), batch)?;
            }

            Command::Alter { .. } => {
                self.paused_chunks.retain(|(of, _), _| *of != region);
                self.chunk_rows.retain(|(of, ..), _| *of != region);
            }
            Command::Backfill(ref chunk) => {
                self.check_chunk(context, region, chunk)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The legs of `view` in `region` get the control `new`, unless it is late.
    fn control(&mut self, region: RegionId, view: TableId, new: Control) {
        if let Some(control) = self.controls.get_mut(&(region, view)).filter(|control| control.by <= new.by) {
            *control = new;
            self.attempts.retain(|(feeder, leg), _| (*feeder, leg.view) != (region, view));
        }
    }

    fn check_takeover(&mut self, at: Duration, feeder: RegionId, id: LegId, leg: &LegState) -> Result<(), Violation> {
        let Some(&control) = self.controls.get(&(feeder, id.view)) else { return Ok(()) };
        let (expected, found) = ((control.is_paused, control.rate_limit), (leg.is_paused, leg.rate_limit));
        if expected != found {
            let [expected, found] = [expected, found].map(|(is_paused, limit)| {
                let limit = limit.map_or("no rate limit".to_string(), |limit| format!("the rate limit {limit}"));
                format!("{} with {limit}", if is_paused { "paused" } else { "running" })
            });
            let evidence = format!("view {} from region {feeder}: expected {expected}, found {found}", leg.view.name);
            let signature = "a takeover changes the pause or the rate limit of a fill";
            return self.checks.report(NAME, fail(NAME, signature, [evidence]));
        }
        self.checks.held(NAME);
        if !leg.is_live {
            self.attempts.insert((feeder, id), Attempt { epoch: leg.epoch, control, since: at, first: None });
        }
        Ok(())
    }

    fn check_batch(&mut self, at: Duration, view: TableId, batch: &Absorb) -> Result<(), Violation> {
        let feeder = batch.source.feeder;
        let attempt = self.attempts.get_mut(&(feeder, LegId { view, leg: batch.source.leg }));
        let Some(attempt) = attempt.filter(|attempt| attempt.epoch == batch.epoch) else { return Ok(()) };
        if attempt.control.is_paused {
            return fail(
                NAME,
                "a paused fill goes on",
                [format!("view {view} from region {feeder} is at {}", batch.to)],
            );
        }

        let end = batch.to.within.as_ref().map(|(upto, _)| *upto).or(batch.to.done);
        let (window, before) = *attempt.first.get_or_insert((end, batch.read));
        let Some(rate) = attempt.control.rate_limit.filter(|_| window == end) else { return Ok(()) };
        // A page has the rows of one second at most, and is sent before that second has passed.
        let (rows, seconds) = (batch.read.saturating_sub(before), (at - attempt.since).as_secs_f64());
        if rows as f64 > rate as f64 * (seconds + 2.0) {
            let evidence =
                format!("view {view} from region {feeder}: {rows} rows in {seconds:.3} s, at a limit of {rate}");
            return self.checks.report(NAME, fail(NAME, "a fill exceeds its rate limit", [evidence]));
        }
        self.checks.report(NAME, Ok(()))
    }

    fn check_chunk(&mut self, context: &Context<'_>, region: RegionId, chunk: &Chunk) -> Result<(), Violation> {
        let schema = context.model.region(region).and_then(|region| region.newest());
        let mut indexes = schema.into_iter().flat_map(|schema| schema.indexes());
        let Some(index) = indexes.find(|one| one.id == chunk.index) else { return Ok(()) };
        let place = || format!("index {} in region {region}", index.name);
        if let Some(rate) = index.rate_limit {
            // The first chunk may have been read under an earlier limit. One that was committed late lets the next follow at once.
            let later = self
                .chunk_rows
                .entry((region, index.id, chunk.term))
                .and_modify(|(_, rows)| *rows += chunk.sequences.len() as u64);
            let (since, rows) = *later.or_insert((context.at, 0));
            let seconds = (context.at - since).as_secs_f64();
            if rows as f64 > rate as f64 * (seconds + 2.0) {
                let evidence = format!("{}: {rows} rows in {seconds:.3} s, at a limit of {rate}", place());
                return self.checks.report(NAME, fail(NAME, "a fill exceeds its rate limit", [evidence]));
            }
            self.checks.held(NAME);
        }
        if !index.is_paused {
            return Ok(());
        }

        let chunks = self.paused_chunks.entry((region, index.id)).or_default();
        *chunks += 1;
        // The old leader and the new one may each have read a chunk before they applied the pause.
        let checked = if *chunks > 2 { fail(NAME, "a paused fill goes on", [place()]) } else { Ok(()) };
        self.checks.report(NAME, checked)
    }
}

impl Oracle for Availability {
    fn name(&self) -> &'static str {
        NAME
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, _: Contents) -> bool {
        false
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match *event {
            // A leader that restarts may go on in its term.
            Event::ReplicaOpened { .. } => self.chunk_rows.clear(),
            Event::BacklogSettled { region, .. }
            | Event::DeliveryStored { region, .. }
            | Event::IndexBackfilled { region, .. }
            | Event::UniqueChecked { region, .. } => self.advance(region),
            _ => {}
        }
        let Some(entry) = context.model.log.new_entry(event) else { return Ok(()) };
        entry.command().map_or(Ok(()), |command| self.check_command(context, entry.region, command, &entry.outcome))
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::testing::{BY, FEEDER, PLACE, absorb, leg};

    /// A fill has this control. A leader takes it over as `leg`, and has read so many `rows` one second later.
    fn check(is_paused: bool, rate_limit: Option<u64>, leg: LegState, rows: u64) -> Result<(), String> {
        let (mut oracle, view) = (Availability::default(), PLACE.table());
        oracle.controls.insert((FEEDER, view), Control { is_paused, rate_limit, by: (BY, 0) });
        let taken = oracle.check_takeover(Duration::ZERO, FEEDER, LegId { view, leg: 0 }, &leg);
        let batches =
            [0, rows].map(|read| Absorb { read, ..absorb(0, FillPosition::default(), FillPosition::default()) });
        let stored = batches.iter().try_for_each(|batch| oracle.check_batch(Duration::from_secs(1), view, batch));
        taken.and(stored).map_err(|violation| violation.signature)
    }

    #[test]
    fn a_takeover_keeps_the_control() {
        for (is_paused, rate_limit) in [(true, None), (false, Some(10))] {
            assert_eq!(
                check(is_paused, rate_limit, leg(), 1).unwrap_err(),
                "a takeover changes the pause or the rate limit of a fill"
            );
        }
    }

    #[test]
    fn a_paused_fill_stores_no_batch() {
        assert_eq!(check(true, None, LegState { is_paused: true, ..leg() }, 1).unwrap_err(), "a paused fill goes on");
    }

    #[test]
    fn a_fill_may_be_two_seconds_ahead_of_its_limit() {
        let read = |rows| check(false, Some(10), LegState { rate_limit: Some(10), ..leg() }, rows);
        assert_eq!([30, 31].map(read), [Ok(()), Err("a fill exceeds its rate limit".to_string())]);
    }
}
