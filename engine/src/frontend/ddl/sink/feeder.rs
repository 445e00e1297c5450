//! Refuses a change of a feeder that would cost the readers of a sink's topic rows.
//!
//! A key may get other bytes: a reader that parses keys then takes the deletion of the old one for that of the new one.
//! That cannot happen if the sink has sent no key, or if a label tells each new key from all old ones (`sql::label`).
//! Or several rows may get one key, and the sink sends only one of them.
//!
//! These checks can race with other statements. So a sink checks its key again when it follows, and reports duplicates.
//!
//! To find duplicates, the statement runs the new query once, for up to half of its timeout. If that fails or returns
//! no row, only a query with finer groups is refused.
//!
//! A key may also get other bytes if the sink's own topic was created again and is still empty. Deleting all rows is
//! not enough, because a reader can get the deletion of an old key after the new value. A label must be in the view's
//! own SELECT list, and later replacements need one too. A BINARY key cannot get a label.

use std::collections::BTreeMap;

use futures::FutureExt as _;

use super::Sink;
use crate::catalog::{LegDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::RegionRequest;
use crate::protocol::meta::ViewPhase;
use crate::protocol::sink::SinkStatus;
use crate::sql::{CreateView, is_labelled, quote_name, row_key};
use crate::types::{Alteration, ColumnType, FormerKeyTypes, Lineage, Schema, Value};

impl Session {
    /// Before `view` replaces the view of its name. `schema` has its columns, and must store the result.
    pub(in crate::frontend) async fn check_replacement_for_sinks(
        &self,
        view: &CreateView,
        schema: &Schema,
        deadline: Deadline,
    ) -> Result<()> {
        let frontend = self.frontend();
        let sinks = frontend.sinks_of(&view.name, deadline).await?;
        for sink in &sinks {
            let key = &sink.def.key;
            if let Some(column) = key.iter().find(|name| schema.visible_column(name).is_none()) {
                return Err(sink.refusal(format!("the new query lacks its key column {column:?}")));
            }
            if !is_unique(key, schema) && !sink.def.accepts_duplicates {
                self.check_duplicates(sink, view, deadline).await?;
            }
        }
        // This comes last, because a sink may send its first message during those queries.
        for sink in &sinks {
            frontend.check_spelling(sink, schema, Some(&view.query_text()?), deadline).await?;
        }
        Ok(())
    }

    /// Refuses a query that has several rows for a key of the sink.
    async fn check_duplicates(&self, sink: &Sink, view: &CreateView, deadline: Deadline) -> Result<()> {
        let key = &sink.def.key;
        let new = format!("({})", view.query_text()?);
        let loses_rows = match self.has_duplicates(&new, key, deadline).await {
            Some(has_duplicates) => has_duplicates,
            None => key.is_empty() || self.frontend().splits(view, key, deadline).await?,
        };
        if loses_rows {
            return Err(sink.refusal(format!("the new query can have several rows for its key ({})", key.join(", "))));
        }
        Ok(())
    }

    /// Whether several of `rows` have one key. None: there is no row or key, or the query fails, for example for lack
    /// of memory.
    async fn has_duplicates(&self, rows: &str, key: &[String], deadline: Deadline) -> Option<bool> {
        if key.is_empty() {
            return None;
        }
        let key = Vec::from_iter(key.iter().map(|name| format!("r.{}", quote_name(name)))).join(", ");
        let query = format!(
            "SELECT max(copies) > 1 FROM (SELECT count(*) AS copies FROM {rows} AS r GROUP BY {key}) AS counted"
        );
        self.ask_feeder(&query, deadline).await
    }

    /// Runs a query with one boolean. None: it fails, or returns NULL.
    async fn ask_feeder(&self, query: &str, deadline: Deadline) -> Option<bool> {
        let within = deadline.left().min(self.frontend().usual_deadline().left()) / 2;
        let answer = self.execute_within(query, within).await;
        let answer =
            answer.inspect_err(|error| tracing::warn!(%error, "a sink's feeder is not checked for duplicate keys"));
        let Ok(Output::Rows { batches, .. }) = answer else { return None };
        let cell = Value::of_cell(batches.iter().find(|rows| rows.num_rows() > 0)?.column(0), 0);
        (!cell.is_null()).then_some(cell == Value::Boolean(true))
    }
}

impl Frontend {
    /// Before `table` is altered.
    pub(in crate::frontend) async fn check_alter_for_sinks(
        &self,
        table: &TableDef,
        alterations: &[Alteration],
        deadline: Deadline,
    ) -> Result<()> {
        let Ok(schema) = table.schema.altered(alterations) else { return Ok(()) };
        if table.schema.columns().iter().any(|column| is_respelled_in(&column.name, &table.schema, &schema)) {
            for sink in self.sinks_of(&table.name, deadline).await? {
                self.check_spelling(&sink, &schema, None, deadline).await?;
            }
        }
        Ok(())
    }

    /// Before the first message of `sink`: fails while a replacement of its feeder is about to respell its key.
    pub(crate) async fn check_next_feeder(&self, sink: &TableDef) -> Result<()> {
        let feeder = sink.view.as_ref().and_then(|def| def.legs.first());
        let Some(LegDef { name, .. }) = feeder.filter(|leg| leg.reads_view) else { return Ok(()) };
        let views = self.routes().views(self.usual_deadline()).boxed().await?;
        for next in views.iter().filter(|status| status.view.name == *name && status.failure().is_none()) {
            let mut key = sink.schema.sink().into_iter().flat_map(|def| &def.key);
            if let Some(column) = key.find(|column| is_respelled_in(column, &sink.schema, &next.view.schema)) {
                let message =
                    format!("it waits for the replacement of {name}, in which key column {column:?} has other JSON");
                return Err(Error::invalid(Invalid::ViewNotReady, message));
            }
        }
        Ok(())
    }

    /// Whether the sink's topic was created again, and is still without a message.
    pub(super) async fn has_unwritten_topic(&self, sink: &Sink, lineage: &Lineage, deadline: Deadline) -> Result<bool> {
        let old = lineage.attempt.map_or(0, |attempt| attempt.topic_id);
        // Another producer could write before the sink has followed.
        if old == 0 || sink.def.reuses_topic || lineage.is_shared {
            return Ok(false);
        }
        let request = RegionRequest::ConfirmSink { age_ms_max: 0 }.to(sink.status.view.regions[0].id);
        Ok(self.ask_region_of(sink, request, deadline).await?.unwritten_topic?.is_some_and(|id| id != old))
    }

    /// Allows a key that a reader could take for an old one only if the topic has no message of the sink.
    async fn check_spelling(
        &self,
        sink: &Sink,
        schema: &Schema,
        query: Option<&str>,
        deadline: Deadline,
    ) -> Result<()> {
        let Err(refusal) = sink.check_spelling(schema, query) else { return Ok(()) };
        let (soon, mut backoff) = (self.soon(deadline), self.options().pauses());
        loop {
            let is_current =
                sink.status.state == ViewPhase::Ready && self.sink_sequence(&sink.status.view, soon).await.is_ok();
            let Ok(status) = self.ask_sink(sink, None, self.soon(deadline)).await else { return Err(refusal) };
            let shipping = status.shipping;
            let lineage = self.lineage_until(&sink.status.view, shipping.attempt, deadline).await?;
            let is_paused = shipping.is_paused(&sink.def);
            if !sink.is_unsent(Some(&status), &lineage) {
                // A region that has started sends nothing to another topic.
                let is_safe = (is_paused || shipping.attempt.is_some())
                    && self.has_unwritten_topic(sink, &lineage, self.soon(deadline)).await == Ok(true);
                return if is_safe { Ok(()) } else { Err(refusal) };
            }

            // A sink that is about to send its first key gets the time for that. The change would fail it afterwards.
            let is_idle = is_paused || shipping.is_stopped || is_current && shipping.unsent_keys == 0;
            if is_idle || !soon.pause(&mut backoff).await {
                return Ok(());
            }
        }
    }

    async fn splits(&self, view: &CreateView, key: &[String], deadline: Deadline) -> Result<bool> {
        let mut feeders = BTreeMap::new();
        for name in view.feeders()? {
            let table = self.routes().table(&name, deadline).await?;
            feeders.insert(name, table);
        }
        view.has_finer_groups(
            key,
            &feeders,
            &self.planner().evaluator(self.shared.clock.now()).within(deadline.budget()),
        )
    }

    async fn sinks_of(&self, feeder: &str, deadline: Deadline) -> Result<Vec<Sink>> {
        let mut sinks = Sink::all(&self.routes().views(deadline).await?);
        sinks.retain(|sink| sink.status.view.view.iter().flat_map(|def| &def.legs).any(|leg| leg.name == feeder));
        Ok(sinks)
    }
}

impl Sink {
    /// Whether the topic is known to have no message of it. `status` is None if its region does not answer.
    pub(super) fn is_unsent(&self, status: Option<&SinkStatus>, lineage: &Lineage) -> bool {
        let is_untouched = |status: &SinkStatus| {
            let found_nothing = !status.is_starting() && status.ledger.tails.values().all(|tail| tail.end == 0);
            !status.shipping.has_sent && (found_nothing || self.def.heritage().is_unsent)
        };
        lineage.attempt.is_none() || status.is_some_and(is_untouched)
    }

    /// Fails if a reader could take a key with the columns of `schema` for an earlier one with other bytes. `query` is
    /// that of the feeder, if it is a view. Returns the earlier types that such a feeder leaves behind.
    pub(super) fn check_spelling(&self, schema: &Schema, query: Option<&str>) -> Result<FormerKeyTypes> {
        let own = &self.status.view.schema;
        let mut sent = self.def.heritage().former_key_types;
        sent.extend(self.def.key.iter().filter_map(|name| Some((name.clone(), type_of(name, own)?))));

        let mut former = Vec::new();
        for (name, was) in sent {
            let Some(is) = type_of(&name, schema).filter(|is| is_respelled(was, *is)) else { continue };
            if is != ColumnType::String || !query.is_some_and(|query| is_labelled(query, &name, was)) {
                return Err(self.refusal(format!("its key column {name:?} has other JSON as {is} than as {was}")));
            }
            former.push((name, was));
        }
        Ok(former)
    }

    fn refusal(&self, cause: String) -> Error {
        let name = &self.status.view.name;
        let message = format!(
            "the readers of sink {name} would lose rows, because {cause}; keep the key as it is, or DROP SINK {name} \
             and create a sink with a new topic"
        );
        Error::invalid(Invalid::HasDependants, message)
    }
}

fn is_unique(key: &[String], feeder: &Schema) -> bool {
    row_key(feeder).is_some_and(|own| own.iter().all(|name| key.contains(name)))
}

fn type_of(column: &str, schema: &Schema) -> Option<ColumnType> {
    Some(schema.column(column)?.1.column_type)
}

fn is_respelled_in(column: &str, was: &Schema, is: &Schema) -> bool {
    type_of(column, was).zip(type_of(column, is)).is_some_and(|(was, is)| is_respelled(was, is))
}

/// Whether one value can have different JSON in the two types.
fn is_respelled(was: ColumnType, is: ColumnType) -> bool {
    match [was, is] {
        [ColumnType::Decimal { scale: was, .. }, ColumnType::Decimal { scale: is, .. }] => was != is,
        // Their JSON is a string already.
        [ColumnType::Decimal { .. } | ColumnType::Date, ColumnType::String] => false,
        _ => was != is && !(was.to_arrow().is_integer() && is.to_arrow().is_integer()),
    }
}
