//! Knows what a crash may leave, and checks that on copies of the disk.

use std::fmt::Debug;

use super::CrashTest;
use super::device::{Moment, Phase};
use super::open::Open;
use super::text::contrast;
use crate::draw::Draws;
use crate::image::Image;
use crate::image::store::{Naming, SECTOR, Style};
use crate::panics::{caught, raise};
use crate::runner::Case;

pub(super) const LOSES_DATA: &str = "a power loss discards an unsynced change";
pub(super) const WRONG_CONTENT: &str = "the store has lost a finished step, or holds a part of one";

/// Up to this many syncs between two steps get several power losses each.
const FEW_IDLE_SYNCS: usize = 8;
/// A thread that writes on a timer goes on while its syncs are checked. Without a limit, each pause could outlast the one before.
const IDLE_SYNCS_MAX: usize = 64;

pub(super) struct Oracle<'a, S, C, V> {
    pub test: &'a CrashTest<'a, S, C, V>,
    pub case: &'a Case,
    /// The contents since the last durable one. The last is the current one.
    pub allowed: Vec<V>,
    /// Whether the creation is complete. From then on, the store must open after any crash.
    pub is_created: bool,
    /// The empty disk, as long as a crash may undo the creation.
    pub blank: Option<Image>,
}

/// A disk after a fault.
#[derive(Clone)]
pub(super) struct Wreck {
    pub image: Image,
    /// What has happened to it, as whole lines.
    pub story: String,
    pub luck: Draws,
    /// Whether the store has closed without any fault.
    pub is_intact: bool,
}

impl Wreck {
    /// The disk at `moment`. `cause` continues the `earlier` story.
    pub fn at(moment: &Moment, earlier: &str, cause: &str, luck: &Draws) -> Wreck {
        let story = format!("{earlier}{cause} {}\n", moment.name);
        Wreck { image: moment.image.clone(), story, luck: luck.clone(), is_intact: false }
    }
}

impl<'a, S, C, V: Debug + PartialEq> Oracle<'a, S, C, V> {
    pub fn current(&self) -> &V {
        self.allowed.last().expect("the store has been read")
    }

    /// From now on, no crash may lose the current content.
    pub fn make_durable(&mut self) {
        if self.allowed[0] != *self.current() {
            self.is_created = true;
            self.blank = None;
        }
        self.allowed.drain(..self.allowed.len() - 1);
    }

    pub fn verify(&self, found: &V) {
        let is_partial = |step: &[V]| (self.test.is_between)(&step[0], found, &step[1]);
        if self.allowed.contains(found) || self.allowed.windows(2).any(is_partial) {
            return;
        }

        if let Some(doubt) = self.case.doubt().get() {
            raise(format!("`CrashTest::path` cannot test this store: {doubt}\n{}", contrast(self.current(), found)));
        }

        // The store may have created itself again, with another id.
        if let Some(blank) = &self.blank {
            self.case.event("a twin of the store is created, to see whether its content repeats");
            let (_twin, created) = Open::on(self.test, self.case, blank.clone(), Phase::new(&self.case.draws(), None));
            if let Some(difference) = created.ok().and_then(|created| unrepeatable(&self.allowed[0], &created)) {
                raise(difference);
            }
        }
        raise(format!("{WRONG_CONTENT}\n{}", contrast(self.current(), found)));
    }

    /// Opens the store, which must show an allowed content. `None` if it is half created, and does not open.
    pub fn recover(&self, wreck: &Wreck) -> Option<(Open<'a, S, C, V>, V)> {
        self.case.context(wreck.story.trim_end());
        let must_open = self.is_created || wreck.is_intact;
        let opened = caught(|| Open::on(self.test, self.case, wreck.image.clone(), Phase::new(&wreck.luck, None)));
        match opened {
            Ok((open, Ok(found))) => {
                self.verify(&found);
                Some((open, found))
            }
            Ok((_, Err(failure))) | Err(failure) if must_open || self.case.pending_failure().is_some() => {
                raise(failure)
            }
            _ => {
                self.case.warn("a half-created store did not open; `crash_creation()` makes that a failure");
                None
            }
        }
    }

    /// Like [`Oracle::recover`], but closes the store and returns the operations of its recovery.
    pub fn recovery(&self, wreck: &Wreck) -> Option<Phase> {
        self.recover(wreck).map(|(open, _)| open.end_phase())
    }

    /// Cuts the power at each moment of a phase.
    pub fn crash_during(&self, phase: &Phase, story: &str, luck: &Draws) {
        for (position, moment) in phase.moments().into_iter().enumerate() {
            self.recover(&self.power_loss(moment, None, story, &luck.split(format_args!("moment/{position}"))));
        }
    }

    /// Cuts the power several times at each moment of a step, and again during the recoveries.
    pub fn crash_during_step(&self, phase: &Phase, story: &str, luck: &Draws) {
        for (position, moment) in phase.moments().into_iter().enumerate() {
            self.crash_twice(moment, None, story, &luck.split(format_args!("drawn/{position}")));
        }

        // Most is unsynced just before a sync.
        for (position, moment) in phase.before_syncs.iter().filter(|moment| has_unsynced(moment)).enumerate() {
            self.recover(&self.power_loss(moment, None, story, &luck.split(format_args!("sync/{position}"))));

            // Torn writes need the most repair, so their recovery is interrupted at every moment.
            let wreck =
                self.power_loss(moment, Some(Style::Sectors), story, &luck.split(format_args!("torn/{position}")));
            let Some(recovery) = self.recovery(&wreck) else { continue };
            self.crash_during(&recovery, &in_recovery(&wreck), &wreck.luck);
        }
    }

    /// Cuts the power at the moments between two steps, which come from the store's threads and from `read`.
    pub fn crash_between_steps(&self, mut idle: Phase, story: &str, luck: &Draws) {
        let story = format!("{story}between two steps, ");
        let luck = luck.split("between steps");

        // Two syncs in a row that have nothing to write see the same disk.
        let syncs = &mut idle.before_syncs;
        syncs.dedup_by(|next, last| next.image.0.is_durable() && last.image.0.is_durable());
        if syncs.len() <= FEW_IDLE_SYNCS {
            return self.crash_during_step(&idle, &story, &luck);
        }

        while syncs.len() > IDLE_SYNCS_MAX {
            self.case.warn(format_args!("the store synced more than {IDLE_SYNCS_MAX} times between two steps; the power failed before {IDLE_SYNCS_MAX} drawn ones"));
            syncs.swap_remove(luck.range(format_args!("left out/{}", syncs.len()), 0..syncs.len() as u64) as usize);
        }
        self.crash_during(&idle, &story, &luck);
    }

    /// Cuts the power of a store that is idle.
    pub fn crash_at_rest(&self, moment: &Moment, story: &str, luck: &Draws) {
        self.recover(&self.power_loss(moment, Some(Style::Nothing), story, &luck.split("nothing kept")));
        if has_unsynced(moment) {
            self.crash_twice(moment, None, story, &luck.split("a part kept"));
        }
    }

    /// Cuts the power of a copy. Without a `style`, each file draws its own.
    pub fn power_loss(&self, moment: &Moment, style: Option<Style>, story: &str, luck: &Draws) -> Wreck {
        let mut wreck = Wreck::at(moment, story, "the power fails", &luck.split("recovery"));
        let draws = luck.split("loss");
        let (loss, lost_names) = wreck.image.0.lose_in_style(style, &draws, "");
        for decision in draws.decisions() {
            wreck.story += &format!("  {}: {}\n", decision.name.trim_start_matches('/'), decision.value);
        }

        if !lost_names.is_empty() {
            wreck.story += &format!("  lost: {}\n", Vec::from_iter(lost_names.iter().map(Naming::text)).join(", "));
            if !self.test.promises.journaled_names {
                wreck.story +=
                    "  a name needs a sync of its folder; with `journaled_names()`, any later sync is enough\n";
            }
        }

        let sector_bytes = wreck.image.0.sector_bytes;
        if loss.sectors_torn > 0 && sector_bytes < SECTOR && self.test.sector_bytes.is_none() {
            wreck.story +=
                &format!("  sectors have {sector_bytes} bytes; `sector_bytes(512)` makes larger ones atomic\n");
        }

        let took_effect = loss.bytes + loss.entries > 0;
        self.case.count_fault("PowerLoss", took_effect);
        self.case.sometimes(LOSES_DATA, took_effect);
        wreck
    }

    fn crash_twice(&self, moment: &Moment, style: Option<Style>, story: &str, luck: &Draws) {
        let wreck = self.power_loss(moment, style, story, luck);
        let Some(recovery) = self.recovery(&wreck) else { return };
        if let Some(moment) = luck.pick("second moment", &recovery.moments()) {
            self.recover(&self.power_loss(moment, None, &in_recovery(&wreck), &wreck.luck));
        }
    }
}

/// The start of the story of a fault during the recovery of `wreck`.
pub(super) fn in_recovery(wreck: &Wreck) -> String {
    format!("{}in the recovery, ", wreck.story)
}

/// The failure of a store whose twin shows another content.
pub(super) fn unrepeatable<V: Debug + PartialEq>(first: &V, second: &V) -> Option<String> {
    let advice = "Leave drawn ids and times out of what `read` returns, or draw them as a part of the command.";
    (first != second).then(|| {
        format!("two runs of the same commands gave different contents\n{}\n{advice}", contrast(first, second))
    })
}

fn has_unsynced(moment: &Moment) -> bool {
    moment.image.0.unsynced() != (0, 0)
}
