//! `sys.sinks`. A sink without marks does not know whether its feeder lags, so each row is decided at a cut.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::datatypes::SchemaRef;
use futures::FutureExt as _;

use super::Sink;
use crate::catalog::successors;
use crate::error::{Error, Invalid, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::system::{batch, texts};
use crate::protocol::meta::{ViewPhase, ViewStatus};
use crate::protocol::sink::{Due, Shipping, SinkStatus};
use crate::sql::CreateSink;
use crate::task::join_all;

/// Why writes to the tables do not reach a sink's rows.
pub(super) enum Hindrance {
    /// They are late.
    Slow(String),
    /// They cannot, until the cause is gone.
    Blocked(String),
}

impl Frontend {
    /// One row for each sink.
    pub(in crate::frontend) async fn sinks(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let views = self.routes().views(deadline).boxed().await?;
        let sinks = Sink::all(&views);
        // The cuts come first, so that `unsent_keys` counts every earlier write.
        let soon = self.soon(deadline);
        let hindrances = join_all(sinks.iter().map(|sink| self.hindrance(sink, &views, soon))).await;
        let soon = self.soon(deadline);
        let answers = join_all(sinks.iter().map(|sink| self.ask_sink(sink, None, soon))).await;
        let all = sinks.iter().zip(&answers).zip(hindrances);
        let states: Vec<_> = all.map(|((sink, answer), hindrance)| sink.state(answer, hindrance)).collect();

        let text = |value: fn(&Sink) -> &String| texts(sinks.iter().map(|sink| Some(value(sink).clone())));
        let number = |value: fn(&Shipping) -> u64| -> ArrayRef {
            Arc::new(UInt64Array::from_iter(answers.iter().map(|answer| Some(value(&answer.as_ref().ok()?.shipping)))))
        };
        batch(vec![
            ("sink_name", false, text(|sink| &sink.status.view.name)),
            ("feeder", false, texts(sinks.iter().map(|sink| Some(CreateSink::of(&sink.status.view)?.feeder)))),
            ("broker", false, text(|sink| &sink.def.broker)),
            ("topic", false, text(|sink| &sink.def.topic)),
            ("state", false, texts(states.iter().map(|(state, _)| Some(state.to_string())))),
            ("unsent_keys", true, number(|shipping| shipping.unsent_keys)),
            ("duplicate_rows", true, number(|shipping| shipping.duplicate_rows)),
            ("last_error", true, texts(states.into_iter().map(|(_, error)| error))),
        ])
    }

    async fn hindrance(&self, sink: &Sink, views: &[ViewStatus], deadline: Deadline) -> Option<Hindrance> {
        let paused = || {
            let (upstream, successors) = (sink.upstream(views), successors(views.iter().map(|status| &status.view)));
            let mut serving = views.iter().filter(|status| !successors.contains(&status.view.id));
            let paused = serving.find(|status| status.is_paused && upstream.contains(&status.view.name))?;
            Some(format!("the job of {} is paused; RESUME JOB {}", paused.view.name, paused.job.0))
        };
        if sink.status.state != ViewPhase::Ready {
            return paused().map(Hindrance::Slow);
        }
        Some(match self.sink_sequence(&sink.status.view, deadline).await.err()? {
            Error::Deadline { .. } => Hindrance::Slow("it lags behind its tables; SHOW JOBS says why".to_string()),
            err @ Error::Invalid { code: Invalid::ViewNotReady, .. } => {
                Hindrance::Blocked(paused().unwrap_or_else(|| err.to_string()))
            }
            err => Hindrance::Blocked(err.to_string()),
        })
    }
}

impl Sink {
    /// Its state and its error in `sys.sinks`.
    pub(super) fn state(
        &self,
        answer: &Result<SinkStatus>,
        hindrance: Option<Hindrance>,
    ) -> (&'static str, Option<String>) {
        let status = match (self.failure(answer.as_ref().ok().map(|status| &status.shipping)), answer) {
            (failure @ Some(_), _) => return ("failed", failure),
            (None, Err(_)) if self.status.is_following() => return ("filling", None),
            (None, Err(err)) => return ("unknown", Some(err.to_string())),
            (None, Ok(status)) => status,
        };
        let lost = status.ledger.due.iter().find(|(_, due)| **due == Due::Loss);
        let lost =
            lost.map(|(partition, _)| format!("partition {partition} has lost messages, which the sink sends again"));
        if status.shipping.is_paused(&self.def) {
            return ("paused", lost.or_else(|| self.lack(status)));
        }

        // A refill ends with its audit.
        let is_filled = self.status.state == ViewPhase::Ready && !status.is_starting();
        let state = if is_filled { "running" } else { "filling" };
        match (status.error.clone().or(lost), hindrance) {
            (_, Some(Hindrance::Blocked(cause))) | (Some(cause), _) => ("retrying", Some(cause)),
            (None, Some(Hindrance::Slow(cause))) => (state, self.lack(status).or(Some(cause))),
            (None, None) => (state, self.lack(status)),
        }
    }

    /// Why the topic may lack rows that the sink will not send by itself.
    fn lack(&self, status: &SinkStatus) -> Option<String> {
        let (expiry, hidden_rows) = (self.expiry(status), self.hidden_rows(status));
        // What holds WAIT FOR SINK back comes first.
        if self.def.accepts_retention { hidden_rows.or(expiry) } else { expiry.or(hidden_rows) }
    }

    /// What retention has taken from the topic.
    pub(super) fn expiry(&self, status: &SinkStatus) -> Option<String> {
        let name = &self.status.view.name;
        let expired_keys: u64 = status.retained.values().map(|found| found.expired_keys).sum();
        if expired_keys > 0 {
            return Some(format!(
                "retention has removed {expired_keys} of its keys; give the topic cleanup.policy = compact, and REFILL SINK {name}"
            ));
        }
        if self.may_lack_deletions(status) {
            return Some(format!(
                "retention has removed keys that may have needed a deletion, so a running reader may keep their rows; \
                 give the topic cleanup.policy = compact, REFILL SINK {name}, and rebuild its readers"
            ));
        }
        let (partition, _) = status.retained.iter().find(|(_, found)| found.is_passed)?;
        Some(format!("retention has removed messages of partition {partition}, which may include live keys"))
    }

    /// The report of rows that are not sent, because they share a key.
    pub(super) fn hidden_rows(&self, status: &SinkStatus) -> Option<String> {
        let (name, rows) = (&self.status.view.name, status.shipping.duplicate_rows);
        (rows > 0 && !self.def.accepts_duplicates).then(|| {
            format!(
                "its feeder has several rows for one key, so the topic lacks {rows} of them; make the key unique, or \
                 accept that by ALTER SINK {name} SET (accept_duplicates = true)"
            )
        })
    }
}
