//! The *backdrop* of a run: one slow fill that is half done while the run's actions and faults happen.
//!
//! A fill of a few rows ends within milliseconds, so little would meet it. The backdrop stores about one page a second. It is an
//! ordinary view or index of the catalog, so any action may pause, move or drop it.
//!
//! The walk cannot see how far a fill is, and estimates that from its own sleeps. No legal answer depends on the estimate.
//!
//! | the seed may draw | what happens |
//! |---|---|
//! | A later round | Rows are written during round 1. The other steps begin in round 2. |
//! | An interruption | At 45 to 75 % of the round, the feeder's leader dies or hands over. |
//! | A merge | The view defers its batches. A fault hits its leader in the merge, and an action runs while an entry of the merge is held. |
//! | A snapshot | A follower misses the start of the fill and gets a snapshot. It then compacts, and leads the fill. |
//! | A restart or a new replica | That replica compacts, and leads the fill. |
//!
//! A long fault may outlast the fill. The rate limit is lifted before the endings. A run with a backdrop draws fewer
//! other fills and fewer endings, which offsets its cost.

use super::actions::Deed;
use super::catalog::{Job, Merge, Relation};
use super::dice::Dice;
use super::drills::Deal;
use super::faults::Place;
use super::options::Settings;
use super::queries::Query;
use super::topics;
use super::walk::Walk;
use crate::scenario::Action;
use crate::scenario::build::{self, named};
use crate::scenario::fault::{Activity, Fault};
use crate::scenario::target::{Region, Regions, Target};

/// The most rows that are written for the backdrop.
const ROWS_MAX: u64 = 24;

/// A fill has begun its first round this long after its statement, unless a fault delays it.
const START_MS: u64 = 400;

/// How long a replica misses entries. That covers a definition, a write and a flush.
const ABSENCE_MS: u64 = 1_500;

/// What a run's backdrop is like.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backdrop {
    is_index: bool,
    /// The round in which the actions begin.
    round: u64,
    /// The rows of a page, and of a second.
    page_rows: u64,
    /// The view defers its batches, and merges them at the end.
    merges: bool,
    /// A replica of the feeder misses the start of the fill, and learns of it from a snapshot.
    has_absentee: bool,
}

/// A backdrop that the steps have started.
pub(super) struct Running {
    name: String,
    feeder: String,
    /// The fill has passed its rule when the steps have slept this long in all.
    until_ms: u64,
}

impl Backdrop {
    /// Draws the backdrop of a run, if it has one, and lowers the limits that it must reach.
    pub(super) fn draw(dice: &Dice, deal: Deal, is_single: bool, settings: &mut Settings) -> Option<Backdrop> {
        let percent = match () {
            () if deal.is_drill_of(Deed::Large) || deal.is_drill_of(Deed::DeepView) => 0,
            // They interrupt fills of their own many times.
            () if deal.is_drill_of(Deed::Stagger) || deal.is_drill_of(Deed::Age) => 0,
            // These runs are for live views and large batches.
            () if deal.focus.is_view_logic() => 30,
            () => 95,
        };
        if !dice.percent(percent) {
            return None;
        }

        let is_index = dice.percent(if deal.focus.is_on(&topics::INDEX_FILL) { 75 } else { 20 });
        let backdrop = Backdrop {
            is_index,
            round: if !is_index && dice.percent(60) { 2 } else { 1 },
            page_rows: dice.pick(if is_index || deal.pair.is_some() { &[1, 1, 2] } else { &[1, 2, 2, 3] }),
            merges: !is_index && dice.percent(25),
            has_absentee: !is_single && dice.percent(30),
        };

        if is_index {
            settings.lower(&[("fill_chunk_rows", backdrop.page_rows)]);
        }
        if backdrop.round > 1 {
            settings.lower(&[("fill_live_rows", 4)]);
        }
        if backdrop.merges {
            settings.lower(&[("fill_combine_entries", 1)]);
        }
        if backdrop.has_absentee {
            settings.lower(&[("raft_keep_entries", 0), ("version_keep_ms", 300)]);
        }
        Some(backdrop)
    }
}

impl Walk {
    /// Starts the run's backdrop, and lets it advance into its round.
    pub(super) fn start_backdrop(&mut self) {
        let feeder = self.relation(Relation::is_writable).or_else(|| self.relation(|table| self.is_source(table)));
        let (Some(backdrop), Some(feeder)) = (self.backdrop, feeder) else { return };
        let Backdrop { round, page_rows, .. } = backdrop;
        let is_index = backdrop.is_index && feeder.merge != Merge::Append;
        let name = self.name(if is_index { "x" } else { "v" });
        self.join_all();
        let was_terse = std::mem::replace(&mut self.is_terse, true);

        // An index stores some pages before its rate is limited, and the operation of a pair takes many seconds.
        let pages = self.dice.range(6, 8) + 8 * u64::from(is_index) + 4 * u64::from(self.pair.is_some());
        let old_rows = feeder.rows.len() as u64;
        let rate = page_rows.max(round * old_rows / feeder.regions / pages);
        let rows = (pages * rate * feeder.regions).min(ROWS_MAX);
        if round == 1 && old_rows < rows {
            self.write_rows(&feeder, rows);
        }

        let has_absentee = backdrop.has_absentee && feeder.replicas > 2 && self.may_interrupt();
        if has_absentee {
            self.inject(build::hold(Activity::Replication, Some(successor(&feeder)), 1, ABSENCE_MS, 3_000));
        }
        if is_index {
            self.create_index_on(name.clone(), &feeder, Some(rate));
        } else {
            self.create_view_at(name.clone(), self.backdrop_query(&feeder, backdrop), false, Some(rate));
        }
        let started_ms = self.slept_ms();

        // What is written during the first round makes the second.
        self.sleep(START_MS);
        if round > 1 {
            self.write_rows(&feeder, rows);
        }
        if has_absentee {
            self.purge_logs(&feeder);
            self.sleep(ABSENCE_MS - START_MS);
            self.promote(&feeder, &successor(&feeder));
            self.note("backdrop", "absentee");
        }

        // A changed row is read twice: with its old and its new value.
        let time_at = |percent: u64| {
            let (before, within) =
                if round > 1 { (old_rows, rows + rows.min(old_rows)) } else { (0, rows.max(old_rows)) };
            started_ms + 10 * (100 * before + percent * within) / (rate * feeder.regions)
        };
        self.sleep_until(time_at(self.dice.range(5, if is_index || self.pair.is_some() { 15 } else { 45 })));
        // An index has no second round. Its table is written while some rows have their entries and others lack them.
        if is_index && feeder.is_writable() {
            self.write_a_few(&feeder);
        }
        let percent = self.dice.range(45, 75);
        self.interrupt_backdrop(&name, &feeder, &format!("{percent}% of round {round}"));

        self.is_terse = was_terse;
        self.note("backdrop", &if is_index { "index".to_string() } else { format!("round {round}") });
        self.running = Some(Running { name, feeder: feeder.name.clone(), until_ms: time_at(percent) });
    }

    /// The percentage of runs that get an optional fill. The backdrop takes the place of half of them.
    pub(super) fn beside_backdrop(&self, percent: u64) -> u64 {
        if self.backdrop.is_some() { percent / 2 } else { percent }
    }

    fn backdrop_query(&self, feeder: &Relation, backdrop: Backdrop) -> Query {
        // A loose run may fail to lift the limit. Several stages would then take longer than the calm waits.
        let may_be_loose = self.pair.is_some();
        let mut avoided = Vec::new();
        if may_be_loose || self.dice.percent(50) {
            avoided.extend(["(SELECT ", " UNION ", " JOIN ", " LIMIT "]);
        }
        // Many drawn conditions leave no row to store.
        if self.dice.percent(80) {
            avoided.push(" WHERE ");
        }
        // A view with these defers nothing.
        if backdrop.merges {
            avoided.extend(["min(", "max(", "DISTINCT"]);
        }

        let counts = feeder.is_writable() && self.dice.percent(if backdrop.merges { 70 } else { 30 });
        loop {
            let query = if counts { self.counting(feeder) } else { self.query(feeder, true) };
            if !avoided.iter().any(|words| query.sql.contains(words)) {
                return query;
            }
        }
    }

    /// Adds the rules that interrupt the fill at `progress`, and in its merge.
    fn interrupt_backdrop(&mut self, name: &str, feeder: &Relation, progress: &str) {
        if !self.faults.only_intrude && self.dice.percent(if self.is_drill { 25 } else { 100 }) {
            self.aim_at_progress(name, feeder);
        }
        if !self.may_interrupt() {
            return;
        }

        let fault = self.end_attempt(feeder);
        self.scenario.add_rule(build::rule_in_fill(name, progress, feeder.regions > 1, fault));

        let merges = self.backdrop.is_some_and(|backdrop| backdrop.merges);
        if let Some(view) = self.catalog.get(name).filter(|_| merges).cloned() {
            let fault = if self.faults.are_injected() && self.dice.percent(50) {
                let place = Place { node: Target::Leader(Region::It), region: Regions::One(Region::It) };
                self.rule_fault(&topics::VIEW_FILL, place).fault
            } else {
                self.end_attempt(&view)
            };
            let nth = self.dice.spread(1, 2 * view.regions * view.replicas);
            self.scenario.add_rule(build::rule(named("BacklogSettled"), nth, fault));
        }
    }

    /// A cheap fault that stops the leader of the trigger's region.
    fn end_attempt(&self, relation: &Relation) -> Fault {
        if relation.replicas > 1 && self.dice.percent(60) {
            return build::transfer(Region::It, None);
        }
        self.brief_death(Target::Leader(Region::It))
    }

    fn brief_death(&self, node: Target) -> Fault {
        build::kill(self.dice.pick(&[Fault::Crash, Fault::PowerLoss]), node, self.dice.spread(5, 300))
    }

    /// A pair has faults, but no classes of them.
    fn may_interrupt(&self) -> bool {
        self.faults.are_injected() || self.pair.is_some()
    }

    /// The job and the feeder of the backdrop, unless a step has dropped it or waited for it.
    fn open_backdrop(&self) -> Option<(Job, Relation)> {
        let running = self.running.as_ref()?;
        let job = self.job_of(&running.name).filter(|job| !job.is_ready)?;
        Some((job, self.catalog.get(&running.feeder)?.clone()))
    }

    /// Lets `node` lead the backdrop, if that is still open.
    pub(super) fn hand_backdrop_to(&mut self, node: &Target) {
        if let Some((_, feeder)) = self.open_backdrop() {
            self.promote(&feeder, node);
        }
    }

    /// May let a restarted node lead the backdrop. Then lifts its limit, so that it does not delay the end of the run.
    pub(super) fn release_backdrop(&mut self) {
        let Some((job, feeder)) = self.open_backdrop() else { return };
        if self.faults.are_injected() && self.dice.percent(30) {
            // The versions that the fill needs then come from files, and not from the log.
            if self.dice.percent(60) {
                self.feed(&feeder);
                self.flush_of(&feeder);
            }
            self.join_all();
            self.inject(self.brief_death(successor(&feeder)));
            self.promote(&feeder, &successor(&feeder));
            self.note("backdrop", "restart");
        }

        if let Some(running) = self.running.take() {
            self.sleep_until(running.until_ms);
        }
        self.control(Job { is_limited: false, ..job }, "ALTER", " UNSET rate_limit");
        if self.backdrop.is_some_and(|backdrop| backdrop.merges) && self.faults.are_injected() {
            self.act_in_merge();
        }
    }

    /// No rate limits a merge, so its first entry is held.
    fn act_in_merge(&mut self) {
        let mut fault = build::hold(Activity::Commit, None, 1, 200, 2_000);
        if let Fault::Hold(hold) = &mut fault {
            hold.command = Some(named("settle"));
        }
        self.inject(fault);
        self.act(false);
        self.note("backdrop", "merge");
    }

    fn slept_ms(&self) -> u64 {
        self.steps.iter().map(|step| if let Action::Sleep(period) = step { period.ms } else { 0 }).sum()
    }

    fn sleep_until(&mut self, slept_ms: u64) {
        let ms = slept_ms.saturating_sub(self.slept_ms());
        if ms > 0 {
            self.sleep(ms);
        }
    }
}

/// A node that can lead the feeder's first region next.
fn successor(feeder: &Relation) -> Target {
    let region = Region::Of(feeder.name.clone(), 0);
    if feeder.replicas > 1 { Target::Follower(region) } else { Target::Leader(region) }
}
