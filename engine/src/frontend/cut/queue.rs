//! What the cuts of the same regions share in one frontend. This module does no I/O and reads no clock.
//!
//! * Callers share the next attempt, never the running one. That may lack a write that was acknowledged meanwhile.
//! * One attempt runs at a time. After its lease another may start beside it, so a stuck one delays callers only once.
//! * Each attempt learns from the last one whether it must stop the regions, and for how long.
//!
//! Pauses and holds are leases, so a frontend that dies leaves nothing behind. A pause lasts about three times the last
//! round, between `retry_min_ms` and `rpc_timeout_ms`. A hold lasts twice the time of the last cut, between
//! `rpc_timeout_ms` and half of `statement_timeout_ms`. Both leases grow after an attempt in which a region has moved.

use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::Instant;

use super::verify::{Cut, Marks};
use crate::error::Result;
use crate::options::Options;

/// After a write, this many attempts must find no further one before the regions count as quiet.
const COOLING: u8 = 2;

#[derive(Default)]
pub(super) struct Queue {
    /// The number of attempts that have begun.
    begun: u64,
    /// The end of the newest attempt's lease, while that attempt runs.
    running: Option<Instant>,
    /// The newest result, and the number of its attempt.
    last: Option<(u64, Result<Arc<Cut>>)>,
    /// The newest marks of the roots, and their time.
    marks: Option<(Instant, Arc<Marks>)>,
    heat: u8,
    /// How long the next attempt may pause the roots, and hold their legs.
    pause: Duration,
    hold: Duration,
}

/// What a caller does next.
pub(super) enum Turn {
    Share(Result<Arc<Cut>>),
    /// It waits for a change of the queue, at most until then.
    Wait(Instant),
    Run(Attempt),
}

pub(super) struct Attempt {
    pub number: u64,
    /// It stops the regions, because they are being written.
    pub is_firm: bool,
    /// A round that ended before the attempt began.
    pub marks: Arc<Marks>,
    pub pause: Duration,
    pub hold: Duration,
}

/// What an attempt has found, if all regions have answered.
pub(super) struct Finding {
    /// None: a region has moved.
    pub cut: Option<Arc<Cut>>,
    pub marks: Marks,
    /// The time of its first round, if that waited for no leg.
    pub round: Duration,
    pub took: Duration,
}

impl Queue {
    /// The first attempt whose cut is recent enough for a caller that arrives now.
    pub(super) fn next_number(&self) -> u64 {
        self.begun + 1
    }

    /// Whether the regions were being written just now. An older finding does not count: a region may be down since,
    /// and the others would be stopped in vain.
    pub(super) fn is_busy(&self, now: Instant, options: &Options) -> bool {
        self.heat > 0 && self.has_recent_marks(now, options)
    }

    /// The result of the attempt `number`, or of a later one.
    pub(super) fn result(&self, number: u64) -> Option<&Result<Arc<Cut>>> {
        self.last.as_ref().filter(|(last, _)| *last >= number).map(|(_, result)| result)
    }

    /// The turn of a caller that needs at least the attempt `number`.
    pub(super) fn turn(&mut self, number: u64, now: Instant, options: &Options) -> Turn {
        if let Some(result) = self.result(number) {
            return Turn::Share(result.clone());
        }
        if let Some(until) = self.running.filter(|until| *until > now) {
            return Turn::Wait(until);
        }
        let hold = self.hold.max(Duration::from_millis(options.rpc_timeout_ms));
        self.begun += 1;
        self.running = Some(now + hold);
        Turn::Run(Attempt {
            number: self.begun,
            is_firm: self.is_busy(now, options),
            marks: self.marks.as_ref().map(|(_, marks)| marks.clone()).unwrap_or_default(),
            pause: self.pause.max(Duration::from_millis(options.retry_min_ms)),
            hold,
        })
    }

    /// Learns from the `finding` of an attempt.
    pub(super) fn record(&mut self, attempt: &Attempt, finding: Finding, now: Instant, options: &Options) {
        let Finding { cut, marks, round, took } = finding;
        let is_written = self.has_recent_marks(now - took, options) && marks != *attempt.marks;
        self.heat = if is_written || cut.is_none() { COOLING } else { self.heat.saturating_sub(1) };
        self.marks = Some((now, Arc::new(marks)));

        // A pause must last until the slowest region has answered, and the next round has arrived.
        let is_spoiled = attempt.is_firm && cut.is_none();
        let pause = (3 * round).max(if is_spoiled { 2 * attempt.pause } else { self.pause / 2 });
        self.pause = pause.min(Duration::from_millis(options.rpc_timeout_ms));

        // A longer hold than a statement could use must have proved necessary.
        let usual = Duration::from_millis(options.statement_timeout_ms) / 2;
        if attempt.is_firm {
            self.hold = (2 * took).min(usual.max(if is_spoiled { 4 * attempt.hold } else { attempt.hold }));
        }
        if let Some(cut) = cut {
            self.publish(attempt.number, Ok(cut));
        }
    }

    pub(super) fn publish(&mut self, number: u64, result: Result<Arc<Cut>>) {
        if self.result(number).is_none() {
            self.last = Some((number, result));
        }
    }

    /// The attempt `number` has ended, with or without a finding.
    pub(super) fn end(&mut self, number: u64) {
        if number == self.begun {
            self.running = None;
        }
    }

    fn has_recent_marks(&self, now: Instant, options: &Options) -> bool {
        let recent = Duration::from_millis(options.heartbeat_ms);
        self.marks.as_ref().is_some_and(|(at, _)| now.saturating_duration_since(*at) < recent)
    }
}
