//! Refuses a change of a feeder that would cost the readers of a sink's topic rows.
//!
//! A key may get other bytes: a reader that parses keys then takes the deletion of the old one for that of the new one.
//! Or several rows may get one key, and the sink sends only one of them.
//!
//! These checks can race with other statements. So a sink checks its key again when it follows, and reports duplicates.

use std::collections::BTreeMap;

use super::Sink;
use crate::catalog::{TableDef, ViewDef, WrittenView, successors};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::sink::SinkStatus;
use crate::sql::{quote_name, row_key};
use crate::types::{Alteration, ColumnType, Lineage, Schema, Value};

impl Session {
    /// Before `view` replaces the view of its name. `schema` has its columns.
    pub(in crate::frontend) async fn check_replacement_for_sinks(
        &self,
        view: &WrittenView,
        schema: &Schema,
        deadline: Deadline,
    ) -> Result<()> {
        let frontend = self.frontend();
        for sink in frontend.sinks_of(&view.name, deadline).await? {
            let key = &sink.def.key;
            if let Some(column) = key.iter().find(|name| schema.visible_column(name).is_none()) {
                return Err(sink.refusal(format!("the new query lacks its key column {column:?}")));
            }
            frontend.check_spelling(&sink, schema, deadline).await?;
            if is_unique(key, schema) {
                continue;
            }

            let loses_rows = match self.has_duplicates(&format!("({})", view.query), key, deadline).await {
                Some(has_duplicates) => has_duplicates,
                None => key.is_empty() || frontend.splits(view, key, deadline).await?,
            };
            if loses_rows && !self.accepts_duplicates(&sink, &view.name, deadline).await {
                return Err(
                    sink.refusal(format!("the new query can have several rows for its key ({})", key.join(", ")))
                );
            }
        }
        Ok(())
    }

    /// Whether the sink is known to choose among several rows of `feeder` already.
    async fn accepts_duplicates(&self, sink: &Sink, feeder: &str, deadline: Deadline) -> bool {
        if sink.has_unique_key() {
            return false;
        }
        let status = self.frontend().ask_sink(sink, None, self.frontend().soon(deadline)).await;
        status.is_ok_and(|status| status.shipping.duplicate_rows > 0)
            || self.has_duplicates(&quote_name(feeder), &sink.def.key, deadline).await == Some(true)
    }

    /// Whether several of `rows` have one key. None: there is no row or key, or the query fails, for example for lack of memory.
    async fn has_duplicates(&self, rows: &str, key: &[String], deadline: Deadline) -> Option<bool> {
        if key.is_empty() {
            return None;
        }
        let key = Vec::from_iter(key.iter().map(|name| format!("r.{}", quote_name(name)))).join(", ");
        let query = format!(
            "SELECT max(copies) > 1 FROM (SELECT count(*) AS copies FROM {rows} AS r GROUP BY {key}) AS counted"
        );
        let within = deadline.left().min(self.frontend().usual_deadline().left()) / 2;
        let answer = self.execute_within(&query, within).await;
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
        if table.schema.columns().iter().any(|column| respelling(&column.name, &table.schema, &schema).is_some()) {
            for sink in self.sinks_of(&table.name, deadline).await? {
                self.check_spelling(&sink, &schema, deadline).await?;
            }
        }
        Ok(())
    }

    /// Before the sink with this `schema` and `def` begins to send: refuses a feeder that is about to respell its key.
    pub(super) async fn check_next_feeder(
        &self,
        schema: &Schema,
        def: Option<&ViewDef>,
        deadline: Deadline,
    ) -> Result<()> {
        let Some(feeder) = def.and_then(|def| def.legs.first()).filter(|leg| leg.reads_view()) else { return Ok(()) };
        let views = self.routes().views(deadline).await?;
        let successors = successors(views.iter().map(|status| &status.view));
        let next = views.iter().find(|status| status.view.name == feeder.name && successors.contains(&status.view.id));
        let mut key = schema.sink().into_iter().flat_map(|sink| &sink.key);
        let Some(column) = next.and_then(|next| key.find(|name| respelling(name, schema, &next.view.schema).is_some()))
        else {
            return Ok(());
        };
        let name = &feeder.name;
        let message = format!(
            "{name} is being replaced, and key column {column:?} gets other JSON; WAIT FOR MATERIALIZED VIEW {name} first"
        );
        Err(Error::invalid(Invalid::HasDependants, message))
    }

    /// Allows other bytes only if the sink has sent no key, and is not about to.
    async fn check_spelling(&self, sink: &Sink, schema: &Schema, deadline: Deadline) -> Result<()> {
        let Err(refusal) = sink.check_spelling(schema) else { return Ok(()) };
        let soon = self.soon(deadline);
        let is_current = sink.status.state == "ready" && self.sink_sequence(&sink.status.view, soon).await.is_ok();
        let Ok(status) = self.ask_sink(sink, None, self.soon(deadline)).await else { return Err(refusal) };
        let shipping = status.shipping;
        let lineage = self.lineage_until(&sink.status.view, shipping.attempt, deadline).await?;
        let rests = shipping.is_paused(&sink.def) || is_current && shipping.unsent_keys == 0;
        if rests && !may_have_keys(Some(&status), &lineage) { Ok(()) } else { Err(refusal) }
    }

    async fn splits(&self, view: &WrittenView, key: &[String], deadline: Deadline) -> Result<bool> {
        let view = view.parse()?;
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
    /// Whether its feeder, or an earlier one, can have only one row for each key.
    pub(super) fn has_unique_key(&self) -> bool {
        let mut legs = self.status.view.view.iter().flat_map(|def| &def.legs);
        self.def.had_unique_key() || legs.any(|leg| is_unique(&self.def.key, &leg.schema))
    }

    /// Fails if its keys would have other bytes with the columns of `schema`.
    pub(super) fn check_spelling(&self, schema: &Schema) -> Result<()> {
        for name in &self.def.key {
            if let Some([was, is]) = respelling(name, &self.status.view.schema, schema) {
                return Err(self.refusal(format!("its key column {name:?} has other JSON as {is} than as {was}")));
            }
        }
        Ok(())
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

/// Whether the topic may have a message of the sink. `status` is None if its region does not answer.
pub(super) fn may_have_keys(status: Option<&SinkStatus>, lineage: &Lineage) -> bool {
    let is_untouched = |status: &SinkStatus| {
        !status.is_starting() && !status.shipping.has_sent && status.ledger.tails.values().all(|tail| tail.end == 0)
    };
    lineage.attempt.is_some() && !status.is_some_and(is_untouched)
}

fn is_unique(key: &[String], feeder: &Schema) -> bool {
    row_key(feeder).is_some_and(|own| own.iter().all(|name| key.contains(name)))
}

/// The old and the new type of a column, if one value can have different JSON in them.
fn respelling(column: &str, was: &Schema, is: &Schema) -> Option<[ColumnType; 2]> {
    let types = [was.column(column)?.1.column_type, is.column(column)?.1.column_type];
    let is_same = match types {
        [ColumnType::Decimal { scale: was, .. }, ColumnType::Decimal { scale: is, .. }] => was == is,
        // Their JSON is a string already.
        [ColumnType::Decimal { .. } | ColumnType::Date, ColumnType::String] => true,
        [was, is] => was == is || was.to_arrow().is_integer() && is.to_arrow().is_integer(),
    };
    (!is_same).then_some(types)
}
