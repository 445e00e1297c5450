//! Checks the protocol of `engine::fill` from the logs of feeders and views, when an entry is first applied.
//!
//! # Invariants
//!
//! * A leg never goes back. A round ends at the sequence that the feeder has at the round's entry, or at a [`split`].
//! * No two leaders share an epoch. A region ignores an epoch once it has seen a later one.
//! * A destination absorbs a batch exactly if the batch starts at its position. No other batch writes rows.
//! * A window ends where a write to the feeder ended.
//! * A new leader resumes at the stored position. Each fence allows at most `fill_window` batches to be sent again.
//! * A resume wastes neither [reads](rereads) nor [time](super::stalls).
//! * A destination's leader does not log a batch again that it has stored, however slow it is.
//! * A view is READY only when all legs are live, and have the rows that each feeder view had when it became READY.
//! * SHOW JOBS never overstates progress. It reports 100 % exactly if the view is ready.
//! * At calm, a region's log and leader have exactly the catalog's legs, paused and limited as their jobs are.
//!
//! Does not check: the rows of the view (`views`), or that pinned versions are readable (`replicas_scan`).

mod effort;
pub(super) mod rereads;
pub(super) mod split;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::catalog::TableDef;
use engine::event::Event;
use engine::meta::MetaState;
use engine::meta::view::View;
use engine::protocol::region::{Absorb, LegStatus, Taken, ViewChange};
use engine::region::command::{Command, LegAnswer, decode_answer, decode_outcome};
use engine::region::fill::progress::LegStep;
use engine::types::{FeederLeg, FillPosition, LegId, LogId, RegionId, ReplicaId, Sequence, TableId};

use self::split::{PASSES_A_SPLIT, next_split};
use self::text::{At, fill_name, leg_answer};
use super::bounds::Bounds;
use super::checks::{Checked, Checks, HELD};
use super::evidence::{epoch_text, list, source_text};
use super::{Context, Notice, Oracle, Violation, excuse, fail, violation};
use crate::facts::Model;
use crate::facts::fills::EPOCH_ATTEMPTS;
use crate::facts::log::{Content, Entry};
use crate::facts::rows::{Frontier, is_before};
use crate::outcome::account::Skip;
use crate::outcome::overrun::Overrun;
use crate::text::counted;

pub(super) const NAME: &str = "fills";

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct FillOracle {
    regions: BTreeMap<RegionId, Region>,
    /// The destination of each new leader's first batch, and whether the batch started at the stored position.
    resumed: Vec<(RegionId, bool)>,
    /// The most batches that may be in flight to one region.
    window: u64,
    /// For the copy of each split: whether all its siblings had the right rows.
    copies: BTreeMap<LegId, bool>,
    /// The tables with a region that has lost entries.
    rewound: BTreeSet<TableId>,
    pub(crate) bounds: Bounds,
    pub(crate) checks: Checks,
}

/// The state of the fills in a region's log.
#[derive(Debug, Default)]
struct Region {
    last: Option<u64>,
    sequence: Sequence,
    /// The sequence after each entry.
    ends: BTreeSet<Sequence>,
    legs: BTreeMap<LegId, Leg>,
    /// The epoch of each leg's reader, and the term in which it was the leader.
    reigns: BTreeMap<LegId, (u64, u64)>,
    /// Views that never read it again.
    ended: BTreeSet<TableId>,
    /// The sequence that all destinations of a leg have reached. It stays when the leg is detached.
    done: BTreeMap<LegId, Sequence>,
    /// The leader of each term. None: it has restarted since, and has forgotten its proposals.
    leaders: BTreeMap<u64, Option<ReplicaId>>,
    /// Set in a region of a view, from `Begin` on, and in a sibling until it opens.
    filled: Option<Filled>,
}

/// A leg at a region of its feeder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Leg {
    epoch: u64,
    round: u64,
    done: Option<Sequence>,
    upto: Option<Sequence>,
    is_live: bool,
    /// Rows read in completed rounds.
    rows: u64,
    /// The numbers of takeovers by another leader, and of restarts by the same one.
    begun: (u64, u64),
    /// The epochs that it had.
    epochs: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Filled {
    stage: Stage,
    /// The sequence at which it became READY. It stays when the view fails later.
    ready_at: Option<Sequence>,
    sources: BTreeMap<FeederLeg, Progress>,
    /// The entry whose rows may be written.
    writes: Option<u64>,
    /// In a sibling: the number of the only leg that it accepts.
    copy: Option<u32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Filling,
    Ready,
    Failed,
}

/// A destination's progress with one source.
#[derive(Debug, Default)]
struct Progress {
    epoch: u64,
    position: FillPosition,
    /// Rows read so far in the current window.
    read: u64,
    /// The number of fences in this epoch.
    hellos: u64,
    /// Whether a batch of the epoch came.
    is_begun: bool,
    /// Whether a batch of an earlier epoch was taken.
    is_resumed: bool,
    /// The batches of this epoch that were absorbed, each with its entry, and those that were only refused.
    taken: BTreeMap<(FillPosition, FillPosition), LogId>,
    astray: BTreeSet<(FillPosition, FillPosition)>,
}

/// A row of SHOW JOBS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    /// The name of a view, or `INDEX on TABLE`.
    pub object: String,
    /// `filling`, `paused`, `ready` or `failed`.
    pub state: String,
    /// How much of it is done.
    pub percent: u64,
    /// The number of live legs, counted in each feeder region.
    pub regions_done: u64,
    /// Rows that were read.
    pub rows_done: u64,
    /// The estimated total of rows.
    pub rows: u64,
}

impl Oracle for FillOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match context.model.log.new_entry(event) {
            Some(entry) => self.applied(context.model, entry),
            None => self.follow(event),
        }
    }

    fn on_notice(&mut self, context: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::EntriesLost(rewind) => {
                self.rewound.insert(rewind.region.table());
                self.rewind(context.model, rewind.region);
            }
            Notice::Reborn(region) => _ = self.regions.remove(&region),
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, contents: super::Contents) -> bool {
        contents.views
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl FillOracle {
    /// How reports name it.
    pub(crate) const NAME: &str = NAME;

    /// For a cluster with this `fill_window`.
    pub(crate) fn new(window: u64) -> FillOracle {
        FillOracle { window, ..FillOracle::default() }
    }

    /// A node starts with this `fill_window`. The largest one so far counts, as batches outlive their sender.
    pub(crate) fn allow_window(&mut self, window: u64) {
        self.window = self.window.max(window);
    }

    /// The leaders so far belong to another release, which may log a batch twice.
    pub(crate) fn forget_leaders(&mut self) {
        self.regions.values_mut().flat_map(|region| region.leaders.values_mut()).for_each(|leader| *leader = None);
    }

    /// Checks an event that applies no new entry.
    fn follow(&mut self, event: &Event) -> Result<(), Violation> {
        match event {
            Event::ViewWritten { region, log_id, ops, .. } => self.written(*region, *log_id, ops),
            Event::BecameLeader { region, replica, term } => {
                self.regions.entry(*region).or_default().leaders.entry(*term).or_insert(Some(*replica));
                Ok(())
            }
            Event::ReplicaOpened { region, replica, .. } => {
                let leaders = self.regions.get_mut(region).into_iter().flat_map(|region| region.leaders.values_mut());
                leaders.for_each(|leader| _ = leader.take_if(|leader| leader == replica));
                Ok(())
            }
            // The outcome of a `Settle` does not show this.
            Event::ViewFailed { region, .. } => {
                self.regions.entry(*region).or_default().filled.get_or_insert_default().stage = Stage::Failed;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns `region` to the state after the entries that the model has kept. They were checked when they were new.
    fn rewind(&mut self, model: &Model, region: RegionId) {
        self.regions.remove(&region);
        let (resumed, checks) = (self.take_resumed(), std::mem::take(&mut self.checks));
        for (entry, effects) in model.log.history(region) {
            let _ = self.applied(model, entry);
            effects.iter().for_each(|effect| _ = self.follow(effect));
        }
        (self.resumed, self.checks) = (resumed, checks);
    }

    /// The sequences at which a window of the region may end, from `since` on.
    pub(crate) fn ends_from(&self, region: RegionId, since: Sequence) -> impl Iterator<Item = Sequence> {
        self.regions.get(&region).into_iter().flat_map(move |region| region.ends.range(since..).copied())
    }

    /// Whether the region has a leg of `view`.
    pub(crate) fn feeds(&self, region: RegionId, view: TableId) -> bool {
        self.regions.get(&region).is_some_and(|region| region.legs.keys().any(|leg| leg.view == view))
    }

    /// Whether the leg has ended its rounds in `feeder`. None: it is not attached.
    pub(super) fn is_live(&self, leg: LegId, feeder: RegionId) -> Option<bool> {
        self.leg_at((leg, feeder)).map(|leg| leg.is_live)
    }

    /// Whether the region has a leg that is not yet live.
    pub(crate) fn is_read(&self, region: RegionId) -> bool {
        self.regions.get(&region).is_some_and(|region| region.legs.values().any(|leg| !leg.is_live))
    }

    /// Whether it is a region of a view that is not READY.
    pub(crate) fn is_filled(&self, region: RegionId) -> bool {
        self.stage(region) == Some(Stage::Filling)
    }

    /// Whether it is a region of a view that is READY.
    pub(crate) fn is_ready(&self, region: RegionId) -> bool {
        self.stage(region) == Some(Stage::Ready)
    }

    fn stage(&self, region: RegionId) -> Option<Stage> {
        self.regions.get(&region)?.filled.as_ref().map(|filled| filled.stage)
    }

    /// The destinations whose fill has resumed since the last call, and whether it did so at the stored position.
    pub(crate) fn take_resumed(&mut self) -> Vec<(RegionId, bool)> {
        std::mem::take(&mut self.resumed)
    }

    /// How far `place`, a region of a view, is with `source`.
    pub(crate) fn frontier(&self, model: &Model, place: RegionId, source: FeederLeg) -> Frontier {
        let leg = LegId { view: place.table(), leg: source.leg };
        let done = self.done(leg, source.feeder);
        let filled = self.regions.get(&place).and_then(|region| region.filled.as_ref());
        let position = filled.and_then(|filled| filled.sources.get(&source)).map(|from| from.position.clone());
        let FillPosition { done: since, within } = position.unwrap_or_default();
        // The window may be complete without a last batch to this destination.
        let within = within.filter(|(upto, _)| Some(*upto) > done);
        Frontier { since: self.counted(model, leg, source.feeder, since.max(done)), within }
    }

    /// The number of rows that `source` claims to have read up to the position of `place`, while both are in round 1.
    pub(super) fn read_in_first_round(&self, place: RegionId, source: FeederLeg) -> Option<u64> {
        let leg = self.leg_at((LegId { view: place.table(), leg: source.leg }, source.feeder))?;
        let progress = self.regions.get(&place)?.filled.as_ref()?.sources.get(&source)?;
        (leg.done.is_none() && progress.position.upto() == leg.upto).then_some(progress.read)
    }

    /// The sequence that the log of `feeder` records as done for `leg`.
    pub(crate) fn done(&self, leg: LegId, feeder: RegionId) -> Option<Sequence> {
        self.regions.get(&feeder)?.done.get(&leg).copied()
    }

    /// Whether each stage of `view` is ready, and has the newest rows of its feeders.
    pub(crate) fn has_caught_up(&self, model: &Model, view: &TableDef) -> bool {
        model.stages(view).iter().all(|stage| self.lag(model, stage, &BTreeMap::new()).is_none())
    }

    /// The newest sequence of a region.
    pub(crate) fn sequence(&self, region: RegionId) -> Sequence {
        self.regions.get(&region).map(|known| known.sequence).unwrap_or_default()
    }

    /// The regions that `view` reads.
    pub(crate) fn feeders(&self, model: &Model, view: &TableDef) -> Vec<RegionId> {
        legs_of(model, view).into_iter().map(|(_, feeder)| feeder).collect()
    }

    /// Why `view` is behind its feeders, if it is. A feeder in `due` need only be read up to the sequence given there.
    pub(crate) fn lag(&self, model: &Model, view: &TableDef, due: &BTreeMap<RegionId, Sequence>) -> Option<String> {
        for (leg, feeder) in legs_of(model, view) {
            let known = self.regions.get(&feeder);
            let newest = due.get(&feeder).copied().unwrap_or_else(|| self.sequence(feeder));
            // The leg of its parent brings the rows that a sibling has got from the copy.
            if due.contains_key(&feeder) && model.region(feeder).and_then(|rows| rows.copied_until()) >= Some(newest) {
                continue;
            }
            let source = || source_text(FeederLeg { leg: leg.leg, feeder });
            match known.and_then(|known| known.legs.get(&leg)) {
                None => return Some(format!("the fill from {} has not been created", source())),
                Some(leg_there) if !leg_there.is_live => {
                    return Some(format!("the fill from {} is in round {}", source(), leg_there.round));
                }
                Some(Leg { done, .. }) if *done < Some(newest) => {
                    let done = done.map_or("nothing".to_string(), |done| done.to_string());
                    return Some(format!("the fill from {} is at {done} of {newest}", source()));
                }
                Some(_) => {}
            }
        }
        view.regions.iter().find(|region| !self.is_ready(region.id)).map(|region| format!("{} is not READY", region.id))
    }

    /// At calm: checks that the log and the `leader` of `region` have exactly the legs of `views`. It may have the `copy`
    /// of a paused split.
    pub(crate) fn judge_residue<'a>(
        &mut self,
        model: &Model,
        views: impl Iterator<Item = &'a TableDef>,
        copy: Option<LegId>,
        region: RegionId,
        leader: &[LegStatus],
    ) -> Result<(), Violation> {
        let checked = self.check_legs(model, views, copy, region, leader);
        self.checks.report(NAME, checked)
    }

    fn check_legs<'a>(
        &self,
        model: &Model,
        views: impl Iterator<Item = &'a TableDef>,
        copy: Option<LegId>,
        region: RegionId,
        leader: &[LegStatus],
    ) -> Result<(), Violation> {
        let wanted: BTreeSet<LegId> = views
            .flat_map(|view| legs_of(model, view))
            .filter(|(_, feeder)| *feeder == region)
            .map(|(leg, _)| leg)
            .chain(copy.filter(|copy| self.feeds(region, copy.view)))
            .collect();
        let known = self.regions.get(&region);
        let logged: BTreeSet<LegId> = known.into_iter().flat_map(|known| known.legs.keys()).copied().collect();
        let said: BTreeSet<LegId> = leader.iter().map(|status| status.leg).collect();
        for (whose, found) in [("its log", &logged), ("its leader", &said)] {
            if *found != wanted {
                let names = |legs: &BTreeSet<LegId>| list(legs.iter().map(|leg| fill_name(model, *leg)));
                let what = format!("region {region}, according to {whose}, has: {}", names(found));
                let wanted = format!("the catalog requires: {}", names(&wanted));
                return fail(NAME, "a region has other legs than the views have that read it", [what, wanted]);
            }
        }

        for status in leader {
            let Some(leg) = known.and_then(|known| known.legs.get(&status.leg)) else { continue };
            let LegStatus { epoch, round, done, upto, is_live, read, takeovers, retries, .. } = status.clone();
            let begun = (takeovers, retries);
            let epochs = leg.epochs.clone();
            let found = Leg { epoch, round, done, upto, is_live, rows: read, begun, epochs };
            if found != *leg {
                let what = format!("region {region}, {}", fill_name(model, status.leg));
                let evidence = vec![what, format!("in the log:  {leg}"), format!("its leader:  {found}")];
                return fail(NAME, "a leg is not what its log says", evidence);
            }
        }
        Ok(())
    }

    /// At calm: those of `legs` that feed the view are paused and limited as the catalog says.
    pub(crate) fn check_controls(table: &TableDef, view: &View, legs: &[LegStatus]) -> Result<(), Violation> {
        let wanted = (view.is_paused, view.rate_limit);
        let differs = |leg: &&LegStatus| leg.leg.view == table.id && (leg.is_paused, leg.rate_limit) != wanted;
        let Some(leg) = legs.iter().find(differs) else { return Ok(()) };
        let text = |is_paused: bool, limit: Option<u64>| {
            format!("{}, rate limit {}", if is_paused { "paused" } else { "running" }, super::or_nothing(limit))
        };
        let wanted = format!("view {} in the catalog: {}", table.name, text(view.is_paused, view.rate_limit));
        let found = format!("its fill from {}: {}", leg.feeder, text(leg.is_paused, leg.rate_limit));
        fail(NAME, "a fill is not paused or limited as its job is", [wanted, found])
    }

    /// Checks the rows of SHOW JOBS against the progress in the logs.
    pub(crate) fn judge_jobs(&mut self, model: &Model, jobs: &[Job]) -> Result<(), Violation> {
        for job in jobs {
            let mut of_name = model.tables().filter(|table| table.name == job.object && table.view.is_some());
            let checked = match (of_name.next(), of_name.next()) {
                // The oracle `indexes` checks the other jobs.
                (None, _) => continue,
                (Some(view), None) => self.check_job(model, view, job),
                (Some(_), Some(_)) => Ok(Some(Skip::Ambiguous)),
            };
            self.checks.conclude(NAME, checked)?;
        }
        Ok(())
    }

    fn check_job(&self, model: &Model, view: &TableDef, job: &Job) -> Checked {
        if let Some(skip) = excuse::doomed_view(model, view.id) {
            return Ok(Some(skip));
        }
        let evidence = |truth: String| vec![job.to_string(), truth];
        let is_ready = job.state == "ready";
        if is_ready != (job.percent == 100) || job.rows_done > job.rows {
            let rule = "a fill is at 100 % exactly when it is ready, and has no more rows done than rows";
            return fail(NAME, "a fill's progress contradicts itself", evidence(rule.into()));
        }
        // It may have failed since.
        if let Some(region) = view.regions.iter().find(|region| is_ready && self.is_filled(region.id)) {
            let truth = format!("region {} is still filling", region.id);
            return fail(NAME, "a fill is said to be ready before it is", evidence(truth));
        }

        let legs: Vec<_> = model.stages(view).iter().flat_map(|stage| legs_of(model, stage)).collect();
        let live = legs.iter().filter(|leg| self.leg_at(**leg).is_none_or(|leg| leg.is_live)).count() as u64;
        if job.regions_done > live {
            let truth = format!("{live} of {} feeder regions are live", legs.len());
            return fail(NAME, "a fill is said to be further than it is", evidence(truth));
        }
        // After round 1 a leg reports its feeder's row count, which may shrink.
        if legs.iter().any(|leg| self.leg_at(*leg).is_none_or(|leg| leg.done.is_some())) {
            return HELD;
        }
        let read: u64 = legs.iter().map(|(leg, feeder)| self.rows_read(model, *leg, *feeder)).sum();
        if job.rows_done > read {
            let truth = format!("the view has stored {}", counted(read, "feeder row"));
            return fail(NAME, "a fill is said to be further than it is", evidence(truth));
        }
        HELD
    }

    fn leg_at(&self, (leg, feeder): (LegId, RegionId)) -> Option<&Leg> {
        self.regions.get(&feeder)?.legs.get(&leg)
    }

    /// The rows of `feeder` up to the position of the furthest destination.
    fn rows_read(&self, model: &Model, leg: LegId, feeder: RegionId) -> u64 {
        let Some((rows, view)) = model.region(feeder).zip(model.table(leg.view)) else { return 0 };
        let source = FeederLeg { leg: leg.leg, feeder };
        let of_place = |place: RegionId| match self.frontier(model, place, source) {
            Frontier { since: Some(since), .. } => rows.visible(since).count(),
            Frontier { within: Some((upto, position)), .. } => {
                rows.visible(upto).take_while(|(key, sequence, _)| is_before(key, *sequence, &position)).count()
            }
            Frontier { .. } => 0,
        };
        view.regions.iter().map(|place| of_place(place.id) as u64).max().unwrap_or_default()
    }

    fn applied(&mut self, model: &Model, entry: &Entry) -> Result<(), Violation> {
        let &Entry { region: id, id: log_id, ref outcome, sequence, .. } = entry;
        if id == RegionId::META {
            return Ok(());
        }
        let region = self.regions.entry(id).or_default();
        region.last = Some(log_id.index);
        region.sequence = sequence;
        region.ends.insert(sequence);
        if matches!(entry.content, Content::Blank) {
            return Ok(());
        }

        let Some(command) = entry.command() else { return Ok(()) };
        if let Command::Output(_) = command {
            // A sink's own entries delete marks. The oracle `sinks` checks those.
            if model.table(id.table()).is_some_and(|table| table.schema.sink().is_some()) {
                region.filled.get_or_insert_default().writes = Some(log_id.index);
            }
            return Ok(());
        }
        let at = At { model, region: id, log_id };
        match *command {
            Command::Alter { .. } | Command::Split { .. } => self.follow_split(&at)?,
            Command::View { change: ViewChange::Attach { ref legs, ref view }, .. }
                if decode_outcome(outcome).is_ok() =>
            {
                for leg in legs.iter().copied().filter(|_| !region.ended.contains(&view.id)) {
                    region.legs.entry(LegId { view: view.id, leg }).or_default();
                }
            }
            Command::View { change: ViewChange::Detach { view }, .. } if decode_outcome(outcome).is_ok() => {
                region.ended.insert(view);
                region.legs.retain(|leg, _| leg.view != view);
            }
            Command::Leg { leg, epoch, ref step } => {
                let answer: LegAnswer = answer_of(&at, outcome)?;
                let mut checked = region.step(&at, leg, epoch, step, &answer);
                if *step == LegStep::TakeEpoch {
                    checked = checked.and_then(|()| region.reigns(&at, leg, log_id.term));
                }
                self.checks.report(NAME, checked)?;
            }
            Command::Advance { ref legs, .. } => {
                self.checks.report(NAME, region.advance(&at, legs, &answer_of(&at, outcome)?))?;
            }

            // The entries of a destination.
            Command::View { change: ViewChange::Begin, .. } | Command::Settle { .. } => {
                region.filled.get_or_insert_default().writes = Some(log_id.index);
            }
            Command::View { change: ViewChange::Ready, .. } => {
                let filled = region.filled.get_or_insert_default();
                let mut checked = HELD;
                match decode_outcome(outcome) {
                    _ if filled.stage != Stage::Filling => {}
                    Ok(_) => {
                        filled.stage = Stage::Ready;
                        filled.ready_at = Some(sequence);
                        checked = self.judge_ready(model, id);
                    }
                    // Some groups cannot be computed. Only a deterministic error is final.
                    Err(error) if error.is_deterministic() => filled.stage = Stage::Failed,
                    Err(_) => {}
                }
                self.checks.conclude(NAME, checked)?;
            }
            Command::View { change: ViewChange::Fail { .. }, .. } => {
                region.filled.get_or_insert_default().stage = Stage::Failed;
            }
            Command::Fence { source, epoch } => {
                let answer: Taken = answer_of(&at, outcome)?;
                let expected = region.greet(source, epoch);
                let what =
                    || vec![format!("{at}: the leader of {} takes over {}", epoch_text(epoch), source_text(source))];
                self.checks.report(NAME, same(&at, source, &what, &expected, &answer))?;
            }
            Command::Absorb(ref batch) => {
                let answer: Taken = answer_of(&at, outcome)?;
                let checked = self.absorbed(id, &at, log_id.index, batch, &answer);
                self.checks.conclude(NAME, checked)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn absorbed(&mut self, id: RegionId, at: &At<'_>, index: u64, batch: &Absorb, answer: &Taken) -> Checked {
        let source = batch.source;
        let feeder = self.regions.get(&source.feeder);
        let given = feeder.map(|feeder| feeder.sequence).unwrap_or_default();
        let upto = batch.to.upto().unwrap_or_default();
        let is_end = feeder.is_none_or(|feeder| feeder.ends.contains(&upto));
        let leg = feeder.and_then(|feeder| feeder.legs.get(&LegId { view: id.table(), leg: source.leg })).cloned();
        let leader = self.regions.get(&id).and_then(|region| *region.leaders.get(&at.log_id.term)?);
        let filled = self.regions.get_mut(&id).and_then(|region| region.filled.as_mut());
        let what = || at.batch(batch);
        let wrong = |signature: &str, lines: Vec<String>| fail(NAME, signature, [what(), lines].concat());

        // A destination that is gone, failed or fenced refuses the batch.
        let Some(filled) = filled else { return same(at, source, &what, &Taken::Gone, answer).and(HELD) };
        if filled.stage == Stage::Failed {
            return match answer {
                Taken::Failed { .. } => HELD,
                answer => wrong_answer(what(), "the view has failed", &at.taken(source, answer)).and(HELD),
            };
        }
        let Some(from) = filled.sources.get_mut(&source) else {
            return same(at, source, &what, &Taken::Gone, answer).and(HELD);
        };
        if batch.epoch != from.epoch {
            return same(at, source, &what, &Taken::Deposed { epoch: from.epoch }, answer).and(HELD);
        }

        let is_next = batch.from == from.position;
        // A batch that overtook the first one does not show where the leader resumes.
        let is_first = !from.is_begun && (self.window <= 1 || batch.from <= from.position);
        if is_first && from.is_resumed {
            self.resumed.push((id, is_next));
        }
        from.is_begun |= is_first;
        if is_first && !is_next {
            let stored = format!("but the view is at     {}", at.position(source, &from.position));
            return wrong("a leader does not begin where the region of the view is", vec![stored]);
        }

        // A batch at another position is refused, and counts as sent again.
        if !(is_next && batch.to > batch.from) {
            let stretch = (batch.from.clone(), batch.to.clone());
            match from.taken.get(&stretch) {
                None => _ = from.astray.insert(stretch),
                Some(first) if first.term == at.log_id.term && leader.is_some() => {
                    return wrong(
                        "a leader logs a batch twice",
                        vec![format!("its entry {first} has stored that batch")],
                    );
                }
                Some(_) => {}
            }
            let (resent, bound) = (from.astray.len() as u64, from.hellos * self.window.max(1));
            let overrun = || Overrun::of_work("the number of batches that a leader sends again", resent, bound, 1);
            if resent > bound && !self.bounds.tolerate(overrun()) {
                let stored = format!("but the view is at     {}", at.position(source, &from.position));
                let astray = format!("{} batches of this leader started at a wrong position", from.astray.len());
                let allowed = format!(
                    "it asked for the position {}, and its window is {}",
                    counted(from.hellos, "time"),
                    self.window
                );
                return wrong("more is sent again than a window for each hello", vec![stored, astray, allowed]);
            }
            return same(at, source, &what, &Taken::At(from.position.clone(), from.read), answer)
                .map(|()| (resent > bound).then_some(Skip::Slow));
        }

        match answer {
            // The view's query failed on these rows.
            Taken::Failed { .. } => {
                filled.stage = Stage::Failed;
                return HELD;
            }
            answer => same(at, source, &what, &Taken::At(batch.to.clone(), batch.read), answer)?,
        }
        let is_same = from.position.within.is_some() && batch.to.upto() == from.position.upto();
        if batch.settled > batch.read || (is_same && batch.read < from.read + batch.changes.min(1)) {
            let read = batch.read;
            let settled = batch.settled;
            let before = from.read;
            let counts =
                format!("it counts {read} rows as read and {settled} as settled; the batch before counted {before}");
            return wrong("a batch says that fewer rows were read than were", vec![counts]);
        }

        from.read = batch.read;
        // It may have been refused once, for overtaking the previous batch.
        from.astray.remove(&(batch.from.clone(), batch.to.clone()));
        from.taken.insert((batch.from.clone(), batch.to.clone()), at.log_id);
        from.position = batch.to.clone();
        filled.writes = Some(index);
        if let Some(skip) = excuse::doomed_view(at.model, id.table()) {
            return Ok(Some(skip));
        }
        // The batch must belong to the current round, unless the leg is live or detached.
        let is_due = leg.as_ref().is_none_or(|leg| leg.is_live || leg.upto == Some(upto));
        if upto > given || !is_due {
            let state = format!("the feeder is at {given}; its fill: {}", super::or_nothing(leg));
            return wrong("a batch is of a window that was not begun", vec![state]);
        }
        if !is_end {
            let end = format!("no write to the feeder ended at {upto}");
            return wrong("a batch is of a window that ends in the middle of a write", vec![end]);
        }
        self.check_handover(at, batch)
    }

    fn written(&mut self, id: RegionId, log_id: LogId, ops: &Bytes) -> Result<(), Violation> {
        let Some(region) = self.regions.get(&id) else { return Ok(()) };
        // Another replica applied it before.
        if region.last != Some(log_id.index) || ops.is_empty() {
            return Ok(());
        }
        if region.filled.as_ref().and_then(|filled| filled.writes) == Some(log_id.index) {
            return Ok(());
        }
        let evidence = vec![format!("region {id}, entry {log_id} wrote {}", counted(ops.len() as u64, "row"))];
        fail(NAME, "a region of a view writes rows of a batch that it does not take", evidence)
    }

    fn judge_ready(&self, model: &Model, id: RegionId) -> Checked {
        let Some(view) = model.table(id.table()) else { return HELD };
        if let Some(skip) = excuse::doomed_view(model, view.id) {
            return Ok(Some(skip));
        }
        for (leg, feeder) in legs_of(model, view) {
            let Some(known) = self.regions.get(&feeder).filter(|known| !known.ended.contains(&view.id)) else {
                continue;
            };
            // A sibling that goes on from its parent's leg has only later writes.
            if model.birth(feeder).is_some_and(|birth| birth.opened.is_none()) || model.is_heir(leg, feeder) {
                continue;
            }
            // A source that is a view must be read up to where it became READY. It may fail while this entry is in
            // flight.
            let needed = known.filled.as_ref().map_or(Some(Sequence(0)), |filled| filled.ready_at);
            let there = known.legs.get(&leg);
            let is_level =
                needed.is_some_and(|needed| there.is_some_and(|leg| leg.is_live && leg.done >= Some(needed)));
            if !is_level {
                let ready = format!("{id} of view {} is READY", view.name);
                let fill = format!(
                    "its fill from {}: {}",
                    source_text(FeederLeg { leg: leg.leg, feeder }),
                    super::or_nothing(there)
                );
                let required = match needed {
                    None => "the feeder is a view that was never READY".to_string(),
                    Some(Sequence(0)) => "the fill had to be live".to_string(),
                    Some(needed) => format!("the fill had to be live and finished up to {needed}"),
                };
                return fail(NAME, "a view is READY before it is filled", [ready, fill, required]);
            }
        }
        HELD
    }
}

impl Region {
    fn step(
        &mut self,
        at: &At<'_>,
        id: LegId,
        epoch: u64,
        step: &LegStep,
        answer: &LegAnswer,
    ) -> Result<(), Violation> {
        let wrong = |signature: &str, lines: Vec<String>| {
            fail(NAME, signature, [vec![at.step(id, epoch, step)], lines].concat())
        };
        let Some(before) = self.legs.get_mut(&id) else {
            return match answer {
                LegAnswer::Gone => Ok(()),
                answer => wrong("a leg that is gone goes on", vec![format!("answered: {}", leg_answer(answer))]),
            };
        };

        // Only the current epoch may change the leg.
        let is_late = epoch < before.epoch || (epoch > before.epoch && *step != LegStep::TakeEpoch);
        let now = match answer {
            LegAnswer::Leg(_) if is_late => {
                let known = format!("the fill belongs to the leader of {}", epoch_text(before.epoch));
                return wrong("a leader that does not read for a leg is heard", vec![known]);
            }
            LegAnswer::Leg(leg) => {
                let mut epochs = before.epochs.clone();
                epochs.extend((*step == LegStep::TakeEpoch).then_some(epoch));
                Leg {
                    epoch: leg.epoch,
                    round: leg.round,
                    done: leg.done,
                    upto: leg.upto,
                    is_live: leg.is_live,
                    rows: leg.rows,
                    begun: (leg.takeovers, leg.retries),
                    epochs,
                }
            }
            LegAnswer::Deposed { epoch } if is_late && *epoch == before.epoch => return Ok(()),
            answer => {
                let evidence = vec![format!("the fill: {before}"), format!("answered: {}", leg_answer(answer))];
                return wrong("a leg is answered wrongly", evidence);
            }
        };

        // The leg moves only forward, by whole rounds.
        let newest = self.sequence;
        let moved =
            || vec![format!("before: {before}"), format!("after:  {now}"), format!("the feeder is at {newest}")];
        let goes_back = now.epoch < before.epoch
            || now.round < before.round
            || now.done < before.done
            || (before.is_live && !now.is_live)
            || (!now.is_live && now.upto < before.upto);
        if goes_back {
            return wrong("a leg goes back", moved());
        }
        let split = next_split(at, now.done).map(|shed| shed.after);
        if now.round != before.round && split.is_some() && now.upto > split {
            return wrong(PASSES_A_SPLIT, moved());
        }
        if now.round != before.round && now.upto != Some(split.unwrap_or(self.sequence)) {
            return wrong("a round ends elsewhere than at the newest sequence of its entry", moved());
        }
        if now.upto != before.upto && now.round == before.round && !now.is_live {
            return wrong("a round's end moves", moved());
        }
        let allowed = match step {
            LegStep::Round { .. } => now.done == before.done || now.done == before.upto,
            LegStep::TakeEpoch | LegStep::Fail { .. } => now.done == before.done,
        };
        if !allowed || now.done > Some(self.sequence) {
            return wrong("a leg is through with what it did not read", moved());
        }

        // Its counters agree with the log.
        let terms: BTreeSet<u64> = now.epochs.iter().map(|epoch| epoch >> EPOCH_ATTEMPTS).collect();
        let begun = (terms.len().saturating_sub(1) as u64, (now.epochs.len() - terms.len()) as u64);
        if now.begun != begun {
            return wrong("a leg was not taken over as often as it says", moved());
        }
        let rows = match step {
            LegStep::Round { rows, .. } if now.done != before.done => *rows,
            _ => 0,
        };
        if now.rows != before.rows + rows {
            return wrong("rows of a round that is not through count, or those of one that is do not", moved());
        }
        if let Some(done) = now.done {
            self.done.insert(id, done);
        }
        *before = now;
        Ok(())
    }

    /// Checks an `Advance`. It moves only the live legs that still have the sender's epoch.
    fn advance(
        &mut self,
        at: &At<'_>,
        legs: &BTreeMap<LegId, (u64, Sequence)>,
        told: &BTreeMap<LegId, Sequence>,
    ) -> Result<(), Violation> {
        let (mut expected, mut skips_a_split) = (BTreeMap::new(), false);
        for (id, (epoch, done)) in legs {
            let leg = self.legs.get_mut(id).filter(|leg| leg.epoch == *epoch && leg.is_live);
            if let Some(leg) = leg.filter(|leg| Some(*done) >= leg.done) {
                skips_a_split |= next_split(at, leg.done).is_some_and(|shed| shed.after < *done);
                leg.done = Some(*done);
                self.done.insert(*id, *done);
                expected.insert(*id, *done);
            }
        }
        let signature = match expected.values().any(|done| *done > self.sequence) {
            true => "a leg is through with what it did not read",
            false if skips_a_split => PASSES_A_SPLIT,
            false if expected != *told => "a leg is answered wrongly",
            false => return Ok(()),
        };
        let listed = |legs: &BTreeMap<LegId, Sequence>| at.sequences(legs.iter().map(|(leg, done)| (*leg, *done)));
        let evidence = vec![
            format!("{at} advances {}", at.sequences(legs.iter().map(|(leg, (_, done))| (*leg, *done)))),
            format!("expected answer: {}", listed(&expected)),
            format!("actual answer:   {}", listed(told)),
            format!("the feeder is at {}", self.sequence),
        ];
        fail(NAME, signature, evidence)
    }

    /// The leader of `term` has taken the leg. With a reused epoch, earlier batches could not be told from its own.
    fn reigns(&mut self, at: &At<'_>, id: LegId, term: u64) -> Result<(), Violation> {
        let Some(epoch) = self.legs.get(&id).map(|leg| leg.epoch) else { return Ok(()) };
        match self.reigns.insert(id, (epoch, term)) {
            Some((before, other)) if before == epoch && other != term => {
                let takeover = format!("{at}: the leader of term {term} takes over {}", fill_name(at.model, id));
                let reused =
                    format!("it uses the same epoch as the leader of term {other}: that of {}", epoch_text(epoch));
                fail(NAME, "two leaders read for a leg under one epoch", [takeover, reused])
            }
            _ => Ok(()),
        }
    }

    fn greet(&mut self, source: FeederLeg, epoch: u64) -> Taken {
        let accepts = |filled: &&mut Filled| filled.copy.is_none_or(|copy| copy == source.leg);
        let Some(filled) = self.filled.as_mut().filter(accepts) else { return Taken::Gone };
        if filled.stage == Stage::Failed {
            return Taken::Failed { message: String::new() };
        }
        let from = filled.sources.entry(source).or_default();
        if epoch < from.epoch {
            return Taken::Deposed { epoch: from.epoch };
        }
        if epoch > from.epoch {
            let is_resumed = from.is_resumed || !from.taken.is_empty();
            let position = std::mem::take(&mut from.position);
            let read = from.read;
            *from = Progress { epoch, position, read, is_resumed, ..Progress::default() };
        }
        from.hellos += 1;
        Taken::At(from.position.clone(), from.read)
    }
}

/// The legs of a view, each at each region of its feeder.
pub(super) fn legs_of(model: &Model, view: &TableDef) -> Vec<(LegId, RegionId)> {
    let mut legs = Vec::new();
    for (number, leg) in view.view.iter().flat_map(|def| &def.legs).enumerate() {
        let regions = model.table(leg.feeder).into_iter().flat_map(|feeder| &feeder.regions);
        legs.extend(regions.map(|region| (LegId { view: view.id, leg: number as u32 }, region.id)));
    }
    legs
}

fn answer_of<T: serde::de::DeserializeOwned>(at: &At<'_>, outcome: &Bytes) -> Result<T, Violation> {
    decode_answer(outcome).map_err(|err| violation(NAME, "an outcome cannot be read", [format!("{at}: {err}")]))
}

fn same(
    at: &At<'_>,
    source: FeederLeg,
    what: &dyn Fn() -> Vec<String>,
    expected: &Taken,
    answer: &Taken,
) -> Result<(), Violation> {
    match (expected, answer) {
        (Taken::Failed { .. }, Taken::Failed { .. }) => Ok(()),
        _ if expected == answer => Ok(()),
        _ => wrong_answer(what(), &at.taken(source, expected), &at.taken(source, answer)),
    }
}

fn wrong_answer(mut evidence: Vec<String>, expected: &str, answer: &str) -> Result<(), Violation> {
    evidence.extend([format!("expected answer: {expected}"), format!("actual answer:   {answer}")]);
    fail(NAME, "a region of a view takes what it must not, or refuses what it must take", evidence)
}
