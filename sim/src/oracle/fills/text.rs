//! The evidence of the fill oracle: legs, batches and answers in words.

use std::fmt;

use engine::protocol::region::{Absorb, Taken};
use engine::region::command::LegAnswer;
use engine::region::fill::progress::LegStep;
use engine::types::{FeederLeg, FillPosition, LegId, LogId, RegionId, Sequence};

use super::{Job, Leg};
use crate::facts::Model;
use crate::oracle::evidence::{epoch_text, list, position_text, schema_of, source_text};
use crate::text::counted;

/// The log entry that is being checked.
pub(super) struct At<'a> {
    pub(super) model: &'a Model,
    pub(super) region: RegionId,
    pub(super) log_id: LogId,
}

impl fmt::Display for At<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "region {}, entry {}", self.region, self.log_id)
    }
}

impl At<'_> {
    pub(super) fn position(&self, source: FeederLeg, position: &FillPosition) -> String {
        position_text(schema_of(self.model, source.feeder), position)
    }

    pub(super) fn batch(&self, batch: &Absorb) -> Vec<String> {
        vec![
            format!(
                "{self}: a batch from {}, sent by the leader of {}",
                source_text(batch.source),
                epoch_text(batch.epoch)
            ),
            format!("the batch starts at    {}", self.position(batch.source, &batch.from)),
            format!("the batch ends at      {}", self.position(batch.source, &batch.to)),
        ]
    }

    pub(super) fn taken(&self, source: FeederLeg, answer: &Taken) -> String {
        match answer {
            Taken::At(position, read) => {
                format!("it is at {}, with {} read", self.position(source, position), counted(*read, "row"))
            }
            Taken::Deposed { epoch } => format!("the sender is fenced by the leader of {}", epoch_text(*epoch)),
            Taken::Failed { message } => format!("the view has failed: {message}"),
            Taken::Gone => "the view does not read this source".to_string(),
        }
    }

    pub(super) fn step(&self, leg: LegId, epoch: u64, step: &LegStep) -> String {
        let leader = epoch_text(epoch);
        let fill = fill_name(self.model, leg);
        let does = match step {
            LegStep::TakeEpoch => format!("takes over {fill}"),
            LegStep::Round { done: 0, .. } => format!("starts round 1 of {fill}"),
            LegStep::Round { done, goes_live, rows, .. } => {
                let live = if *goes_live { " and goes live" } else { "" };
                format!("ends round {done} of {fill} after {}{live}", counted(*rows, "row"))
            }
            LegStep::Fail { message } => format!("aborts {fill}: {message}"),
        };
        format!("{self}: the leader of {leader} {does}")
    }

    pub(super) fn sequences(&self, legs: impl Iterator<Item = (LegId, Sequence)>) -> String {
        list(legs.map(|(leg, sequence)| format!("{} at {sequence}", fill_name(self.model, leg))))
    }
}

/// `the fill of late`
pub(super) fn fill_name(model: &Model, leg: LegId) -> String {
    let view = model.table(leg.view).map_or_else(|| leg.view.to_string(), |view| view.name.clone());
    format!("the fill of {view}{}", if leg.leg == 0 { String::new() } else { format!(" (leg {})", leg.leg) })
}

pub(super) fn leg_answer(answer: &LegAnswer) -> String {
    match answer {
        LegAnswer::Leg(leg) => {
            format!("the fill is in round {} under the leader of {}", leg.round, epoch_text(leg.epoch))
        }
        LegAnswer::Deposed { epoch } => format!("the sender is fenced by the leader of {}", epoch_text(*epoch)),
        LegAnswer::Gone => "there is no such fill".to_string(),
    }
}

impl fmt::Display for Leg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_live, self.round) {
            (true, rounds) => write!(f, "live after {}", counted(rounds, "round"))?,
            (false, 0) => f.write_str("not started")?,
            (false, round) => match self.upto {
                Some(upto) => write!(f, "round {round} up to {upto}")?,
                None => write!(f, "round {round} without an end")?,
            },
        }
        let done = self.done.map_or("no round finished".to_string(), |done| format!("finished up to {done}"));
        let rows = counted(self.rows, "row");
        let takeovers = counted(self.begun.0, "takeover");
        write!(f, ", {done} ({rows}), {}, {takeovers}, {}", epoch_text(self.epoch), counted(self.begun.1, "restart"))
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Job { object, state, percent, regions_done, rows_done, rows } = self;
        let regions = counted(*regions_done, "region");
        write!(f, "SHOW JOBS reports {object} as {state} at {percent} %: {rows_done} of {rows} rows, {regions} done")
    }
}
