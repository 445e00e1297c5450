//! Knows what a crash may leave, and checks that on copies of the disk.

use std::fmt::Debug;

use super::CrashTest;
use super::device::{Moment, Phase};
use super::open::Open;
use super::text::contrast;
use crate::draw::Draws;
use crate::image::Image;
use crate::image::store::{SECTOR, Style};
use crate::panics::raise;
use crate::runner::Case;

pub(super) const LOSES_DATA: &str = "a power loss discards an unsynced change";

pub(super) struct Oracle<'a, S, C, V> {
    pub test: &'a CrashTest<'a, S, C, V>,
    pub case: &'a Case,
    /// The contents since the last durable one. The last is the current one.
    pub allowed: Vec<V>,
}

/// A disk after a fault.
#[derive(Clone)]
pub(super) struct Wreck {
    pub image: Image,
    /// What has happened to it, as whole lines.
    pub story: String,
    pub luck: Draws,
}

impl Wreck {
    /// The disk at `moment`. `cause` continues the `earlier` story.
    pub fn at(moment: &Moment, earlier: &str, cause: &str, luck: &Draws) -> Wreck {
        let story = format!("{earlier}{cause} {}\n", moment.name);
        Wreck { image: moment.image.clone(), story, luck: luck.clone() }
    }
}

impl<'a, S, C, V: Debug + PartialEq> Oracle<'a, S, C, V> {
    pub fn current(&self) -> &V {
        self.allowed.last().expect("the store has been read")
    }

    /// From now on, no crash may lose the current content.
    pub fn make_durable(&mut self) {
        self.allowed.drain(..self.allowed.len() - 1);
    }

    pub fn verify(&self, found: &V) {
        let is_partial = |step: &[V]| (self.test.is_between)(&step[0], found, &step[1]);
        if !self.allowed.contains(found) && !self.allowed.windows(2).any(is_partial) {
            raise(format!(
                "the store has lost a finished step, or holds a part of one\n{}",
                contrast(self.current(), found)
            ));
        }
    }

    /// Opens the store, which must show an allowed content.
    pub fn recover(&self, wreck: &Wreck) -> (Open<'a, S, C, V>, V) {
        self.case.context(wreck.story.trim_end());
        let (open, found) = Open::on(self.test, self.case, wreck.image.clone(), Phase::new(&wreck.luck, None));
        let found = found.unwrap_or_else(|failure| raise(failure));
        self.verify(&found);
        (open, found)
    }

    /// Cuts the power at each moment of a phase.
    pub fn crash_during(&self, phase: &Phase, story: &str, luck: &Draws) {
        for (position, moment) in phase.moments().into_iter().enumerate() {
            self.recover(&self.power_loss(moment, None, story, &luck.split(format_args!("moment/{position}"))));
        }
    }

    /// Cuts the power several times at each moment of a step, and again during the recoveries.
    pub fn crash_during_step(&self, phase: &Phase, luck: &Draws) {
        for (position, moment) in phase.moments().into_iter().enumerate() {
            self.crash_twice(moment, None, "", &luck.split(format_args!("drawn/{position}")));
        }

        // Most is unsynced just before a sync.
        for (position, moment) in phase.before_syncs.iter().filter(|moment| has_unsynced(moment)).enumerate() {
            self.recover(&self.power_loss(moment, None, "", &luck.split(format_args!("sync/{position}"))));

            // Torn writes need the most repair, so their recovery is interrupted at every moment.
            let wreck = self.power_loss(moment, Some(Style::Sectors), "", &luck.split(format_args!("torn/{position}")));
            let recovery = self.recover(&wreck).0.end_phase();
            self.crash_during(&recovery, &in_recovery(&wreck), &wreck.luck);
        }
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
        let loss = wreck.image.0.lose_in_style(style, &draws, "");
        for decision in draws.decisions() {
            wreck.story += &format!("  {}: {}\n", decision.name.trim_start_matches('/'), decision.value);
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
        let recovery = self.recover(&wreck).0.end_phase();
        if let Some(moment) = luck.pick("second moment", &recovery.moments()) {
            self.recover(&self.power_loss(moment, None, &in_recovery(&wreck), &wreck.luck));
        }
    }
}

/// The start of the story of a fault during the recovery of `wreck`.
pub(super) fn in_recovery(wreck: &Wreck) -> String {
    format!("{}in the recovery, ", wreck.story)
}

fn has_unsynced(moment: &Moment) -> bool {
    moment.image.0.unsynced() != (0, 0)
}
