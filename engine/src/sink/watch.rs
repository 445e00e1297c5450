//! Compares what the brokers report of the topic with what the sink has stored: the topic's id, and each tail.
//!
//! The watch also runs while the sink is paused or idle. It stops the sink if the topic is another one, and it logs that
//! an audit is due if a partition has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use seedbed_io::runtime::{Instant, timeout};

use super::Leader;
use super::topic::describe;
use crate::error::{Error, Result};
use crate::event::LaterEvent;
use crate::protocol::sink::{Due, Ledger, Ship};
use crate::region::Region;
use crate::source::reports::{Reports, busy, no_leader};
use crate::source::survey::Survey;

/// What the reports say about the tails.
struct Findings {
    due: BTreeMap<u32, Due>,
    /// Why they say nothing about some partition.
    gap: Option<Error>,
}

impl Leader<'_> {
    /// Never returns.
    pub(super) async fn watch(&self) {
        let mut changes = self.survey.changes();
        // A report from before the end of an audit may show what that has repaired.
        let mut since = None;
        let mut was_due = false;
        loop {
            let _ = changes.changed().await;
            let (shipping, ledger) = self.region.shipping_with_ledger();
            let Some(attempt) = shipping.attempt else { continue };
            let entry = if matches!(describe(self.survey, attempt.topic_id).await, Ok(None)) {
                self.sinks.events.emit_later(LaterEvent::SinkStopped { region: self.region.region() });
                Ship::Stop
            } else {
                if std::mem::replace(&mut was_due, !ledger.due.is_empty()) || was_due {
                    since = Some(Instant::now());
                }
                let Findings { due, .. } =
                    self.survey.read(|reports| inspect(reports, attempt.topic_id, since, &ledger));
                if due.is_empty() {
                    continue;
                }
                was_due = true;
                Ship::note(Ledger { due, ..Ledger::default() })
            };
            // The next report repeats the finding.
            if let Err(err) = self.log(entry).await {
                self.sinks.report(self.region.region(), &err);
            }
        }
    }

    /// Whether the brokers do not tell this leader about some partition.
    pub(super) fn is_blind(&self) -> bool {
        let (shipping, ledger) = self.region.shipping_with_ledger();
        let id = shipping.attempt.map_or(0, |attempt| attempt.topic_id);
        self.survey.read(|reports| inspect(reports, id, None, &ledger).gap.is_some())
    }
}

/// Succeeds if reports of at most `age_max` show that the topic is the same one, and has what the sink has sent.
pub(super) async fn confirm(survey: &Survey, region: &Region, age_max: Duration, within: Duration) -> Result<()> {
    let now = Instant::now();
    let since = now.checked_sub(age_max).unwrap_or(now);
    let (shipping, ledger) = region.shipping_with_ledger();
    let id = shipping.attempt.map_or(0, |attempt| attempt.topic_id);
    let check = |reports: &Reports| {
        if !reports.is_fresh(since) {
            return Err(reports.error().cloned().unwrap_or_else(|| busy("a broker has not answered yet".into())));
        }
        let Findings { due, gap } = inspect(reports, id, Some(since), &ledger);
        gap.map_or(Ok(due), Err)
    };

    // A newer report would only show newer messages of other producers. So an audit could never catch up with it.
    let is_enough = |reports: &Reports| check(reports).is_ok_and(|due| !due.values().any(|due| *due == Due::Loss));
    if !survey.read(is_enough) {
        let _ = timeout(within, survey.refresh(is_enough)).await;
    }
    match survey.read(check)?.keys().next() {
        Some(partition) => Err(busy(format!("partition {partition} has changed, and needs an audit"))),
        None => Ok(()),
    }
}

fn inspect(reports: &Reports, id: u128, since: Option<Instant>, ledger: &Ledger) -> Findings {
    let mut findings = Findings { due: BTreeMap::new(), gap: None };
    let ends = match reports.ends(id, since) {
        Ok(_) if id != 0 && reports.ids(None).iter().any(|other| *other != id) => {
            Err(busy("a broker reports another id of the topic".into()))
        }
        ends => ends,
    };
    let ends = match ends {
        Ok(ends) => ends,
        Err(err) => return Findings { gap: Some(err), ..findings },
    };

    for (&partition, tail) in &ledger.tails {
        match ends.get(partition as usize).cloned().unwrap_or_else(|| Err(no_leader(partition))) {
            Err(err) => findings.gap = Some(err),
            Ok(end) if !end.is_intact => _ = findings.due.insert(partition, Due::Loss),
            Ok(end) if !tail.is_fenced && end.offset > tail.end => {
                findings.due.insert(partition, Due::After(tail.end));
            }
            Ok(_) => {}
        }
    }
    findings
}
