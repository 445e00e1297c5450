//! Compares what the brokers report of the topic with what the sink has stored: the topic's id, and each tail.
//!
//! The watch also runs while the sink is paused or idle. It stops the sink if the topic is another one, and it logs
//! that an audit is due if a partition has changed, or if retention may have removed a live key.
//!
//! A report of removed keys ends with a refill, or once all those rows have changed or gone. The sink cannot tell who
//! wrote an expired message. So a row that is inserted and deleted during a pause can cause a report too.

use std::collections::BTreeMap;
use std::time::Duration;

use seedbed_io::runtime::{Instant, timeout};

use super::Leader;
use super::topic::describe;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::sink::{Due, Ledger, Retained, Ship};
use crate::region::Region;
use crate::source::reports::{Reports, busy, no_leader};
use crate::source::survey::Survey;

/// What the reports say about the tails.
#[derive(Default)]
struct Findings {
    due: BTreeMap<u32, Due>,
    /// The partitions whose start has passed a message that the sink may need.
    passed: BTreeMap<u32, Retained>,
    ends: BTreeMap<u32, u64>,
    /// Why they say nothing about some partition.
    gap: Option<Error>,
}

impl Leader<'_> {
    /// Never returns.
    pub(super) async fn watch(&self) {
        let mut changes = self.survey.changes();
        loop {
            let _ = changes.changed().await;
            // The next report repeats the finding.
            if let Err(err) = self.check_reports().await {
                self.sinks.report(self.region.region(), &err);
            }
        }
    }

    /// Stops the sink, because its topic is another one.
    pub(super) async fn stop(&self) -> Result<()> {
        self.sinks.events.detail(|| Event::SinkStopped { region: self.region.region() });
        self.log(Ship::Stop).await.map(drop)
    }

    /// Whether the brokers do not tell this leader about some partition.
    pub(super) fn is_blind(&self) -> bool {
        self.survey.read(|reports| inspect(reports, self.region, None).gap.is_some())
    }

    async fn check_reports(&self) -> Result<()> {
        let Some(attempt) = self.region.shipping().attempt else { return Ok(()) };
        if matches!(describe(self.survey, attempt.topic_id).await, Ok(None)) {
            return self.stop().await;
        }
        let Findings { due, passed, .. } = self.survey.read(|reports| inspect(reports, self.region, None));
        if !passed.is_empty() || !self.region.ledger().knows(&due) {
            let news = Ledger { due, ..Ledger::default() };
            self.log(Ship::Findings { audited: BTreeMap::new(), news, retained: passed }).await?;
        }
        Ok(())
    }
}

/// The ends of the partitions, if reports of at most `age_max` show the same topic, and no new loss.
pub(super) async fn confirm(
    survey: &Survey,
    region: &Region,
    age_max: Duration,
    within: Duration,
) -> Result<BTreeMap<u32, u64>> {
    let now = Instant::now();
    let since = now.checked_sub(age_max).unwrap_or(now);
    let check = |reports: &Reports| {
        if !reports.is_fresh(since) {
            return Err(reports.error().cloned().unwrap_or_else(|| busy("a broker has not answered yet".into())));
        }
        let Findings { due, passed, ends, gap } = inspect(reports, region, Some(since));
        let lost = due.iter().filter(|(_, due)| **due == Due::Loss).map(|(partition, _)| partition);
        match lost.chain(passed.keys()).next() {
            Some(partition) => Err(busy(format!("partition {partition} has changed, and needs an audit"))),
            None => gap.map_or(Ok(ends), Err),
        }
    };
    if survey.read(check).is_err() {
        let _ = timeout(within, survey.refresh(|reports| check(reports).is_ok())).await;
    }
    survey.read(check)
}

/// The id of the topic, if it has never had a message.
pub(super) fn unwritten_topic(reports: &Reports) -> Result<Option<u128>> {
    let id = reports.merged(0)?.id;
    if reports.ids(None).len() != 1 {
        return Err(busy("the brokers do not report one id of the topic".into()));
    }
    let ends = reports.ends(id, None)?.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(ends.iter().all(|end| end.offset == 0).then_some(id))
}

fn inspect(reports: &Reports, region: &Region, since: Option<Instant>) -> Findings {
    let (shipping, ledger) = region.shipping_with_ledger();
    let id = shipping.attempt.map_or(0, |attempt| attempt.topic_id);
    let mut findings = Findings::default();
    let (ends, leaders) = match (reports.ends(id, since), reports.merged(id)) {
        (Err(err), _) | (_, Err(err)) => return Findings { gap: Some(err), ..findings },
        _ if id != 0 && reports.ids(None).iter().any(|other| *other != id) => {
            return Findings { gap: Some(busy("a broker reports another id of the topic".into())), ..findings };
        }
        (Ok(ends), Ok(found)) => (ends, found.leaders),
    };

    let retained = region.custody().retained;
    for (&partition, tail) in &ledger.tails {
        let end = match ends.get(partition as usize).cloned().unwrap_or_else(|| Err(no_leader(partition))) {
            Ok(end) => end,
            Err(err) => {
                findings.gap = Some(err);
                continue;
            }
        };
        findings.ends.insert(partition, end.offset);
        // That audit finds everything.
        if ledger.due.get(&partition).is_some_and(|due| due.is_whole()) {
            continue;
        }

        // The report may show a loss that is repaired by now, or may come from a deposed leader.
        let is_behind = leaders[partition as usize].epoch.zip(tail.epoch).is_some_and(|(its, own)| its < own.number);
        let is_outdated = end.checked != Some((tail.end, tail.epoch)) || is_behind && !reports.all_answered();
        if !end.is_intact && is_outdated {
            findings.gap = Some(busy(format!("the report on partition {partition} is out of date")));
        } else if !end.is_intact {
            findings.due.insert(partition, Due::Loss);
        } else if !ledger.due.contains_key(&partition) && ledger.is_unread(partition, end.offset) {
            findings.due.insert(partition, Due::After(tail.end));
        }
        let known = retained.get(&partition).copied().unwrap_or_default();
        if !known.is_passed && end.start > Some(known.oldest) {
            findings.passed.insert(partition, Retained { is_passed: true, ..known });
        }
    }
    findings
}
