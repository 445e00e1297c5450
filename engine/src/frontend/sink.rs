//! The statements of sinks, and `sys.sinks`. A view stores a sink's rows, so CREATE, REFILL and DROP are its procedures.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::datatypes::SchemaRef;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::deadline::Deadline;
use super::route::mismatch;
use super::system::{batch, texts};
use super::{Frontend, Output, Session};
use crate::catalog::{CreateTable, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::full::{FullRequest, FullResponse};
use crate::protocol::meta::{MetaRequest, ViewStatus};
use crate::protocol::sink::{Shipping, SinkControl, SinkStatus};
use crate::sql::{CreateSink, SinkStatement, SinkVerb, suggest};
use crate::task::join_all;
use crate::types::{RegionId, Sequence, SinkDef, TableId};

/// A sink as meta knows it.
struct Sink {
    status: ViewStatus,
    def: SinkDef,
}

impl Session {
    pub(super) async fn run_sink(&self, statement: &SinkStatement, deadline: Deadline) -> Result<Output> {
        let class = statement.class();
        self.require(class.role, class.name, deadline).await?;
        let (frontend, name) = (self.frontend(), &statement.name);
        match statement.verb {
            SinkVerb::Create(ref sink) => {
                let table = frontend.resolve_sink(sink, deadline).await?;
                self.change_table(|request| MetaRequest::CreateTable { table: table.clone(), request }, deadline).await
            }
            SinkVerb::Drop { if_exists } => match frontend.sink(name, deadline).await {
                Ok(_) => self.drop(name, if_exists, true, false, deadline).await,
                Err(Error::Invalid { code: Invalid::UnknownTable, .. }) if if_exists => Ok(Output::Done),
                Err(err) => Err(err),
            },
            SinkVerb::Pause => frontend.control_sink(name, true, deadline).await,
            SinkVerb::Resume => frontend.control_sink(name, false, deadline).await,
            SinkVerb::Refill { reuse_topic } => self.refill_sink(name, reuse_topic, deadline).await,
            SinkVerb::Wait { timeout } => {
                let deadline = timeout.map_or(deadline, |timeout| Deadline::after(timeout.min(deadline.left())));
                frontend.wait_for_sink(name, deadline).await
            }
        }
    }

    /// Replaces the sink by a new one, with the columns that its feeder has now.
    async fn refill_sink(&self, name: &str, reuse_topic: Option<bool>, deadline: Deadline) -> Result<Output> {
        let frontend = self.frontend();
        let sink = frontend.sink(name, deadline).await?;
        let reuse_topic = reuse_topic.unwrap_or(sink.def.reuses_topic);
        let shipping = match frontend.ask_sink(&sink, None, frontend.soon(deadline)).await {
            Ok(status) => status.shipping,
            // A recovery may have left its region without a replica.
            Err(_) if sink.failure(None).is_some() => Shipping::default(),
            Err(_) => frontend.ask_sink(&sink, None, deadline).await?.shipping,
        };
        // The new sink would refuse the topic, and a working one would be gone.
        if shipping.has_sent && !reuse_topic && sink.failure(Some(&shipping)).is_none() {
            let message = format!(
                "sink {name} has written to topic {:?}, and a new fill would not delete the keys that are gone by then; add WITH \
                 (reuse_topic = true)",
                sink.def.topic
            );
            return Err(Error::invalid(Invalid::Option, message));
        }

        let again = CreateSink::of(&sink.status.view).expect("it is a sink");
        let again = again.with("reuse_topic", reuse_topic).with("paused", shipping.is_paused(&sink.def));
        let table = frontend.resolve_sink(&again, deadline).await?;
        let request = |request| MetaRequest::RedefineView { of: sink.status.view.id, table: table.clone(), request };
        self.change_table(request, deadline).await.inspect_err(|_| frontend.routes().forget(name))
    }
}

impl Frontend {
    /// The sequence of a sink's region at a new cut. It fails while the feeder lacks rows, which would become deletions.
    pub(crate) fn cut_for_sink<'a>(&'a self, sink: &'a TableDef) -> BoxFuture<'a, Result<Sequence>> {
        let deadline = Deadline::after(Duration::from_millis(self.options().statement_timeout_ms));
        Box::pin(async move {
            // The region is ready a moment before the catalog says so.
            let (soon, mut backoff) = (self.soon(deadline), self.options().pauses());
            loop {
                match self.sink_sequence(sink, deadline).await {
                    Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) if soon.pause(&mut backoff).await => {}
                    result => return result,
                }
            }
        })
    }

    /// One row for each sink.
    pub(super) async fn sinks(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let sinks = self.all_sinks(deadline).await?;
        let soon = self.soon(deadline);
        let answers = join_all(sinks.iter().map(|sink| self.ask_sink(sink, None, soon))).await;
        let states: Vec<_> = sinks.iter().zip(&answers).map(|(sink, answer)| sink.state(answer)).collect();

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

    async fn resolve_sink(&self, sink: &CreateSink, deadline: Deadline) -> Result<CreateTable> {
        let feeder = self.routes().table_now(&sink.feeder, deadline).await?;
        let table =
            sink.resolve(&feeder, &self.planner().evaluator(self.shared.clock.now()).within(deadline.budget()))?;
        let def = table.schema.sink().expect("it is a sink");
        self.check_broker(&def.broker)?;

        // Both sinks might find the topic empty.
        let shares_topic = |other: &Sink| {
            other.status.view.name != sink.name && (&other.def.broker, &other.def.topic) == (&def.broker, &def.topic)
        };
        if !def.reuses_topic
            && let Some(other) = self.all_sinks(deadline).await?.into_iter().find(shares_topic)
        {
            let (other, topic) = (other.status.view.name, &def.topic);
            let message =
                format!("sink {other} writes to topic {topic:?}; if their keys differ, add reuse_topic = true");
            return Err(Error::invalid(Invalid::Option, message));
        }
        Ok(table)
    }

    async fn control_sink(&self, name: &str, is_paused: bool, deadline: Deadline) -> Result<Output> {
        let sink = self.sink(name, deadline).await?;
        let mut shipping = self.ask_sink(&sink, None, deadline).await?.shipping;
        if !is_paused {
            sink.check_alive(Some(&shipping))?;
        }
        loop {
            let control = SinkControl { after: shipping.controls, is_paused };
            shipping = self.ask_sink(&sink, Some(control), deadline).await?.shipping;
            if shipping.is_paused == Some(is_paused) {
                return Ok(Output::Done);
            }
        }
    }

    /// Waits until the topic has every write that was acknowledged before the call.
    async fn wait_for_sink(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let mut goal = None;
        let mut reason = String::new();
        loop {
            match self.sink_lag(name, &mut goal, deadline).boxed().await {
                Ok(None) => return Ok(Output::Done),
                Ok(Some(lag)) => reason = lag,
                Err(Error::Deadline { .. }) if !reason.is_empty() => break,
                Err(err) => return Err(err),
            }
            if !deadline.pause(&mut backoff).await {
                break;
            }
        }
        Err(Error::Deadline { waiting_for: format!("sink {name} to catch up ({reason})") })
    }

    /// Why the sink has not reached its `goal`, which is set once the fill has ended. Later writes do not move it.
    async fn sink_lag(
        &self,
        name: &str,
        goal: &mut Option<(TableId, Sequence)>,
        deadline: Deadline,
    ) -> Result<Option<String>> {
        let sink = self.sink(name, deadline).await?;
        sink.check_alive(None)?;
        let table = &sink.status.view;
        goal.take_if(|(id, _)| *id != table.id);
        if goal.is_none() && sink.status.state == "ready" {
            *goal = Some((table.id, self.sink_sequence(table, deadline).await?));
        }

        let status = self.ask_sink(&sink, None, deadline).await?;
        let shipping = status.shipping;
        sink.check_alive(Some(&shipping))?;
        Ok(match sink.state(&Ok(status)) {
            _ if goal.is_some_and(|(_, sequence)| shipping.has_shipped(sequence)) => None,
            (_, Some(error)) => Some(format!("last: {error}")),
            (state, None) => Some(format!("it is {state}; unsent keys: {}", shipping.unsent_keys)),
        })
    }

    async fn sink_sequence(&self, sink: &TableDef, deadline: Deadline) -> Result<Sequence> {
        let region = RegionId::new(sink.id, 0);
        let cut = self.take_cut([sink.id].into(), &sink.name, deadline).boxed().await?;
        cut.check(region).map(|()| cut.sequences[&region])
    }

    async fn ask_sink(&self, sink: &Sink, control: Option<SinkControl>, deadline: Deadline) -> Result<SinkStatus> {
        let region = &sink.status.view.regions[0];
        let request = FullRequest::Sink { region: region.id, control };
        match self.routes().ask_region(region, request, deadline).boxed().await.result? {
            FullResponse::Sink(status) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }

    async fn all_sinks(&self, deadline: Deadline) -> Result<Vec<Sink>> {
        let views = self.routes().views(deadline).boxed().await?;
        Ok(views
            .into_iter()
            .filter_map(|status| Some(Sink { def: status.view.schema.sink()?.clone(), status }))
            .collect())
    }

    async fn sink(&self, name: &str, deadline: Deadline) -> Result<Sink> {
        let mut sinks = self.all_sinks(deadline).await?;
        if let Some(at) = sinks.iter().position(|sink| sink.status.view.name == name) {
            return Ok(sinks.swap_remove(at));
        }
        let others = suggest(name, sinks.iter().map(|sink| sink.status.view.name.as_str()));
        Err(Error::invalid(Invalid::UnknownTable, format!("there is no sink {name:?}{others}")))
    }
}

impl Sink {
    /// Why it needs a REFILL.
    fn failure(&self, shipping: Option<&Shipping>) -> Option<String> {
        let is_stopped = shipping.is_some_and(|shipping| shipping.is_stopped);
        let stop = is_stopped.then(|| format!("topic {:?} was deleted and created again", self.def.topic));
        stop.or_else(|| self.status.failed.clone())
    }

    fn check_alive(&self, shipping: Option<&Shipping>) -> Result<()> {
        let Some(reason) = self.failure(shipping) else { return Ok(()) };
        let name = &self.status.view.name;
        Err(Error::invalid(
            Invalid::ViewFailed,
            format!("sink {name} has failed: {reason}; use REFILL SINK or DROP SINK"),
        ))
    }

    /// Its state and its error in `sys.sinks`.
    fn state(&self, answer: &Result<SinkStatus>) -> (&'static str, Option<String>) {
        let failure = self.failure(answer.as_ref().ok().map(|status| &status.shipping));
        match answer {
            _ if failure.is_some() => ("failed", failure),
            Err(err) => ("unknown", Some(err.to_string())),
            Ok(status) if status.shipping.is_paused(&self.def) => ("paused", None),
            Ok(SinkStatus { error: error @ Some(_), .. }) => ("retrying", error.clone()),
            Ok(_) if self.status.state == "ready" => ("running", None),
            Ok(_) => ("filling", None),
        }
    }
}
