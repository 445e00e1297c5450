//! The statements of sinks. A view stores a sink's rows, so CREATE, REFILL and DROP are its procedures.

mod feeder;
mod guard;
mod leader;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use seedbed_io::runtime::Instant;

use crate::catalog::{ClusterChange, CreateTable, SinkSetting, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::meta::{MetaRequest, ViewPhase, ViewStatus};
use crate::protocol::sink::{Shipping, SinkControl, SinkStatus};
use crate::protocol::{RegionRequest, Request, Response};
use crate::sql::{CreateSink, SinkStatement, SinkVerb, suggest};
use crate::types::{Gap, Heritage, Refill, RegionId, Sequence, SinkDef, TableId};

/// A sink as meta knows it.
struct Sink {
    status: ViewStatus,
    def: SinkDef,
}

/// What `WAIT FOR SINK` waits for. Later writes do not move it.
struct Goal {
    sink: TableId,
    sequence: Sequence,
    /// Since when the brokers have acknowledged it. Only a later report can confirm that they still have it.
    shipped_at: Option<Instant>,
    /// The end of each partition in the first such report. Later messages of other producers do not move it.
    ends: BTreeMap<u32, u64>,
}

/// Why a sink is refilled.
#[derive(Clone, Copy)]
enum Occasion {
    /// `REFILL SINK`
    Statement {
        reuse_topic: Option<bool>,
        sweeps: bool,
    },
    NewFeeder,
}

impl Session {
    pub(in crate::frontend) async fn run_sink(&self, statement: &SinkStatement, deadline: Deadline) -> Result<Output> {
        let (frontend, name) = (self.frontend(), &statement.name);
        match statement.verb {
            SinkVerb::Create(ref sink) => {
                let (table, _) = frontend.resolve_sink(sink, deadline).await?;
                frontend.check_broker(&table.schema.sink().expect("it is a sink").broker)?;
                self.change_table(|request| MetaRequest::CreateTable { table: table.clone(), request }, deadline).await
            }
            SinkVerb::Drop { if_exists } => match frontend.sink(name, deadline).await {
                Ok(_) => self.drop(name, if_exists, true, false, deadline).await,
                Err(Error::Invalid { code: Invalid::UnknownTable, .. }) if if_exists => Ok(Output::Done),
                Err(err) => Err(err),
            },
            SinkVerb::Alter { gap, accept } => {
                // Its error suggests a name.
                frontend.sink(name, deadline).await?;
                let setting = match gap {
                    Gap::Retention => SinkSetting::AcceptRetention(accept),
                    Gap::Duplicates => SinkSetting::AcceptDuplicates(accept),
                };
                let change = ClusterChange::AlterSink { name: name.clone(), setting };
                self.change_cluster(&change, deadline).await.inspect(|_| frontend.routes().forget(name))
            }
            SinkVerb::Pause => frontend.control_sink(name, true, deadline).await,
            SinkVerb::Resume => frontend.control_sink(name, false, deadline).await,
            SinkVerb::Refill { reuse_topic, delete_foreign_keys } => {
                let sink = frontend.sink(name, deadline).await?;
                frontend.check_broker(&sink.def.broker)?;
                let occasion = Occasion::Statement { reuse_topic, sweeps: delete_foreign_keys };
                let table = frontend.plan_refill(&sink, occasion, deadline).boxed().await?;
                let of = sink.status.view.id;
                let request = |request| MetaRequest::RedefineView { of, table: table.clone(), request };
                self.change_table(request, deadline).await.inspect_err(|_| frontend.routes().forget(name))
            }
            SinkVerb::Wait { timeout } => {
                let deadline = timeout.map_or(deadline, |timeout| Deadline::after(timeout.min(deadline.left())));
                frontend.wait_for_sink(name, deadline).await
            }
        }
    }
}

impl Frontend {
    /// The sink that takes the place of the one called `name`, when its feeder has changed.
    pub(in crate::frontend) async fn plan_following(&self, name: &str, deadline: Deadline) -> Result<CreateTable> {
        self.plan_refill(&self.sink(name, deadline).await?, Occasion::NewFeeder, deadline).await
    }

    /// The sink that takes the place of `sink`, with the columns that its feeder has now.
    async fn plan_refill(&self, sink: &Sink, occasion: Occasion, deadline: Deadline) -> Result<CreateTable> {
        let table = &sink.status.view;
        let status = match self.ask_sink(sink, None, self.soon(deadline)).await {
            Ok(status) => Some(status),
            // A recovery may have left its region without a replica.
            Err(_) if sink.failure(None).is_some() => None,
            Err(_) => Some(self.ask_sink(sink, None, deadline).await?),
        };
        let shipping = status.as_ref().map(|status| status.shipping).unwrap_or_default();
        let lineage = self.lineage_until(table, shipping.attempt, deadline).await?;

        let (reuse_topic, is_requested, sweeps) = match occasion {
            Occasion::Statement { reuse_topic, sweeps } => {
                let reuses = reuse_topic.unwrap_or(sink.def.reuses_topic);
                // A failed sink may get a new topic, which is not shared.
                if sweeps && (reuses || lineage.is_shared && sink.failure(Some(&shipping)).is_none()) {
                    let message = format!(
                        "sink {} shares topic {:?} with other producers, so it cannot delete their keys",
                        table.name, sink.def.topic
                    );
                    return Err(Error::invalid(Invalid::Option, message));
                }
                (reuse_topic, true, sweeps)
            }
            Occasion::NewFeeder => {
                // It only completes a REFILL SINK that it interrupts.
                let completes = sink.def.is_requested_refill() && status.as_ref().is_some_and(SinkStatus::is_starting);
                (None, completes, completes && sink.def.sweeps)
            }
        };
        let ends_reuse = sink.def.reuses_topic && reuse_topic == Some(false);
        if ends_reuse && lineage.is_shared && shipping.has_sent && sink.failure(Some(&shipping)).is_none() {
            let (name, topic) = (&table.name, &sink.def.topic);
            let message = format!("sink {name} shares topic {topic:?} with other producers, so it needs reuse_topic");
            return Err(Error::invalid(Invalid::Option, message));
        }

        let mut again = CreateSink::of(table).expect("it is a sink");
        again.options.retain(|(name, _)| name != "fill_rate_limit");
        if let Some(rows) = sink.status.rate_limit {
            again = again.with("fill_rate_limit", rows);
        }
        let again = again.with("reuse_topic", reuse_topic.unwrap_or(sink.def.reuses_topic));
        let (new, feeder) = self.resolve_sink(&again.with("paused", shipping.is_paused(&sink.def)), deadline).await?;

        // The change may have come through another view, or at the same time as the sink's first message.
        let mut is_unsent = sink.is_unsent(status.as_ref(), &lineage);
        let former_key_types = match sink.check_spelling(&new.schema, feeder.view.as_ref().map(|def| def.sql.as_str()))
        {
            _ if is_unsent => Vec::new(),
            Ok(former) => former,
            Err(refusal) => {
                is_unsent = status.is_some() && self.has_unwritten_topic(sink, &lineage, deadline).await?;
                if !is_unsent {
                    return Err(refusal);
                }
                Vec::new()
            }
        };
        let heritage = Heritage { is_unsent, former_key_types, ..sink.heritage(status.as_ref(), occasion) };
        let heritage = Some(Box::new(heritage));
        let refill = Some(Refill { is_requested, is_job_paused: sink.status.is_paused, had_unique_key: false });
        let def = SinkDef { refill, heritage, sweeps, ..new.schema.sink().expect("it is a sink").clone() };
        Ok(CreateTable { schema: new.schema.with_sink(def), ..new })
    }

    /// The sink's view, and its feeder.
    async fn resolve_sink(&self, sink: &CreateSink, deadline: Deadline) -> Result<(CreateTable, Arc<TableDef>)> {
        let feeder = self.routes().table_now(&sink.feeder, deadline).await?;
        let evaluator = self.planner().evaluator(self.shared.clock.now()).within(deadline.budget());
        Ok((sink.resolve(&feeder, &evaluator)?, feeder))
    }

    async fn control_sink(&self, name: &str, is_paused: bool, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let mut sink = self.sink(name, deadline).await?;
        loop {
            let mut shipping = self.ask_sink(&sink, None, deadline).await?.shipping;
            if !is_paused {
                sink.check_alive(Some(&shipping))?;
            }
            loop {
                let control = SinkControl { after: shipping.controls, is_paused };
                shipping = self.ask_sink(&sink, Some(control), deadline).await?.shipping;
                if shipping.is_paused == Some(is_paused) {
                    break;
                }
            }

            // A sink that follows a new feeder may have read the setting already, for its next region.
            let controlled = sink.status.view.id;
            sink = self.sink(name, deadline).await?;
            while sink.status.is_following() {
                if !deadline.pause(&mut backoff).await {
                    return Err(Error::Unknown { message: format!("sink {name} is still moving to its new feeder") });
                }
                sink = self.sink(name, deadline).await?;
            }
            if sink.status.view.id == controlled {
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

    /// Why the sink has not reached its `goal`, which is set once the fill has ended.
    async fn sink_lag(&self, name: &str, goal: &mut Option<Goal>, deadline: Deadline) -> Result<Option<String>> {
        let sink = self.sink(name, deadline).await?;
        sink.check_alive(None)?;
        if sink.status.is_following() {
            return Ok(Some("it is moving to its new feeder".to_string()));
        }
        goal.take_if(|goal| goal.sink != sink.status.view.id);
        match self.lag_of(&sink, goal, deadline).await {
            // The error may be that of a region or a feeder that has just been replaced.
            Err(err @ (Error::Invalid { .. } | Error::RegionNotFound { .. })) => {
                let now = self.sink(name, deadline).await?.status;
                let is_renewed = now.is_following() || now.view.id != sink.status.view.id;
                if is_renewed || matches!(err, Error::RegionNotFound { .. }) {
                    return Ok(Some(format!("last: {err}")));
                }
                Err(err)
            }
            lag => lag,
        }
    }

    async fn lag_of(&self, sink: &Sink, goal: &mut Option<Goal>, deadline: Deadline) -> Result<Option<String>> {
        let table = &sink.status.view;
        if goal.is_none() && sink.status.state == ViewPhase::Ready {
            *goal = Some(Goal {
                sink: table.id,
                sequence: self.sink_sequence(table, deadline).await?,
                shipped_at: None,
                ends: BTreeMap::new(),
            });
        }
        let mut status = self.ask_sink(sink, None, deadline).await?;
        sink.check_alive(Some(&status.shipping))?;

        if let Some(hidden) = sink.hidden_rows(&status) {
            // The write that ends this must reach the topic too.
            *goal = None;
            return Ok(Some(status.error.map_or(hidden.clone(), |error| format!("{hidden}; last: {error}"))));
        }

        if let Some(goal) = goal.as_mut().filter(|goal| status.has_shipped(goal.sequence)) {
            let age_ms_max = goal.shipped_at.get_or_insert_with(Instant::now).elapsed().as_millis() as u64;
            let request = RegionRequest::ConfirmSink { age_ms_max }.to(table.regions[0].id);
            status = self.ask_region_of(sink, request, deadline).await?;
            sink.check_alive(Some(&status.shipping))?;
            match &status.confirmation {
                Some(Ok(ends)) if status.has_shipped(goal.sequence) => return goal.lag(sink, &status, ends),
                Some(Err(err)) => return Ok(Some(format!("the brokers have not confirmed the topic: {err}"))),
                _ => {}
            }
        }
        let unsent_keys = status.shipping.unsent_keys;
        Ok(Some(match sink.state(&Ok(status), None) {
            (_, Some(error)) => format!("last: {error}"),
            (state, None) => format!("it is {state}; unsent keys: {unsent_keys}"),
        }))
    }

    /// The sequence of a sink's region at a new cut. It fails while the feeder lacks rows, which would become
    /// deletions.
    async fn sink_sequence(&self, sink: &TableDef, deadline: Deadline) -> Result<Sequence> {
        let region = RegionId::new(sink.id, 0);
        let cut = self.take_cut([sink.id].into(), &sink.name, deadline).boxed().await?;
        cut.check(region).map(|()| cut.sequences[&region])
    }

    async fn ask_sink(&self, sink: &Sink, control: Option<SinkControl>, deadline: Deadline) -> Result<SinkStatus> {
        self.ask_region_of(sink, RegionRequest::Sink { control }.to(sink.status.view.regions[0].id), deadline).await
    }

    async fn ask_region_of(&self, sink: &Sink, request: Request, deadline: Deadline) -> Result<SinkStatus> {
        match self.routes().region(&sink.status.view.regions[0], &request, deadline).boxed().await.result? {
            Response::Sink(status) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }

    async fn sink(&self, name: &str, deadline: Deadline) -> Result<Sink> {
        let mut sinks = Sink::all(&self.routes().views(deadline).boxed().await?);
        if let Some(at) = sinks.iter().position(|sink| sink.status.view.name == name) {
            return Ok(sinks.swap_remove(at));
        }
        let others = suggest(name, sinks.iter().map(|sink| sink.status.view.name.as_str()));
        Err(Error::invalid(Invalid::UnknownTable, format!("there is no sink {name:?}{others}")))
    }
}

impl Goal {
    /// Why the topic may lack rows, although the brokers have confirmed it with these `ends`.
    fn lag(&mut self, sink: &Sink, status: &SinkStatus, ends: &BTreeMap<u32, u64>) -> Result<Option<String>> {
        for (partition, end) in ends {
            let first = self.ends.entry(*partition).or_insert(*end);
            *first = (*first).min(*end);
        }
        if let Some((partition, _)) =
            self.ends.iter().find(|(partition, end)| status.ledger.is_unread(**partition, **end))
        {
            let unread = || format!("partition {partition} has new messages, and needs an audit");
            return Ok(Some(status.error.clone().unwrap_or_else(unread)));
        }

        let Some(lack) = sink.expiry(status).filter(|_| !sink.def.accepts_retention) else {
            return Ok(sink.hidden_rows(status));
        };
        let shipped = self.sequence.min(status.shipping.done);
        let has_expired = status.retained.values().any(|found| found.expired_keys > 0 && found.done >= shipped);
        if has_expired || sink.may_lack_deletions(status) {
            let name = &sink.status.view.name;
            let message = format!(
                "the topic of sink {name} is incomplete: {lack}; or accept that by ALTER SINK {name} SET (accept_retention = true)"
            );
            return Err(Error::invalid(Invalid::ViewFailed, message));
        }
        Ok(Some(lack))
    }
}

impl Sink {
    fn all(views: &[ViewStatus]) -> Vec<Sink> {
        let sink = |status: &ViewStatus| Some(Sink { def: status.view.schema.sink()?.clone(), status: status.clone() });
        views.iter().filter_map(sink).collect()
    }

    /// The sink's name, and those of all tables and views that it reads, directly or not.
    fn upstream(&self, views: &[ViewStatus]) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        let mut open = vec![self.status.view.name.clone()];
        while let Some(name) = open.pop() {
            if names.insert(name.clone()) {
                let named = views.iter().filter(|status| status.view.name == name);
                open.extend(named.flat_map(|status| &status.view.view).flat_map(|def| def.scans()).map(|leg| leg.name));
            }
        }
        names
    }

    /// What its next region must know. `status` is None if this one does not answer.
    fn heritage(&self, status: Option<&SinkStatus>, occasion: Occasion) -> Heritage {
        let mut heritage = self.def.heritage();
        if let Some(status) = status {
            heritage.sent_ms = heritage.sent_ms.max(status.trail.sent_ms);
            heritage.may_lack_deletions |= status.trail.may_lack_deletions;
            if !status.is_starting() {
                let oldest = |partition: &u32| {
                    let complete = status.retained.get(partition).filter(|found| found.expired_keys == 0);
                    (*partition, complete.map_or(0, |found| found.oldest))
                };
                heritage.oldest = status.ledger.tails.keys().map(oldest).collect();
            }
        }
        match occasion {
            Occasion::Statement { .. } => Heritage { sent_ms: heritage.sent_ms, ..Heritage::default() },
            Occasion::NewFeeder => heritage,
        }
    }

    fn may_lack_deletions(&self, status: &SinkStatus) -> bool {
        status.trail.may_lack_deletions || self.def.heritage().may_lack_deletions
    }

    /// Why it needs a REFILL.
    fn failure(&self, shipping: Option<&Shipping>) -> Option<String> {
        let is_stopped = shipping.is_some_and(|shipping| shipping.is_stopped) && !self.status.is_following();
        let stop = is_stopped.then(|| format!("topic {:?} was deleted and created again", self.def.topic));
        stop.or_else(|| self.status.failure().cloned())
    }

    fn check_alive(&self, shipping: Option<&Shipping>) -> Result<()> {
        let Some(reason) = self.failure(shipping) else { return Ok(()) };
        let name = &self.status.view.name;
        let message = format!("sink {name} has failed: {reason}; REFILL the view that has failed, or else the sink");
        Err(Error::invalid(Invalid::ViewFailed, message))
    }
}
