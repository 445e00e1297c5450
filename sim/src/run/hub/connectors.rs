//! Sources and sinks as demands. Each must have moved a row and must still work, unless the scenario expects otherwise.
//! A view only reports its effect.
//!
//! A scenario expects a trouble if it names the trouble's event, or if a checked statement shows the trouble.

use std::collections::BTreeSet;

use engine::Error;
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::meta::view::ViewState;
use engine::sql::{Statement, WaitFor};
use engine::types::Sequence;

use super::relations::Relations;
use super::{Hub, State};
use crate::facts::rows::RegionModel;
use crate::oracle::sinks::Sinks;
use crate::oracle::{SourceOracle, is_shown};
use crate::outcome::account::{Demand, Kind, Skip};
use crate::outcome::effect::{Effect, Unit};
use crate::plan::Plan;
use crate::record::logbook::mentions;
use crate::scenario::condition::{Condition, Test};
use crate::scenario::happened::{Claim, Happened};
use crate::scenario::trigger::Trigger;
use crate::statement::{Facts, parse_on_storage};

/// The columns of `sys.sources` and `sys.sinks` that show a stop.
const STATUS: [&str; 2] = ["state", "last_error"];

/// Why a source or a sink has not done its work.
struct Trouble<'a> {
    skip: Skip,
    /// The rest of a sentence that begins with its name. For a view, the whole sentence.
    what: String,
    /// Itself, and the views whose errors hold it up.
    tables: Vec<&'a TableDef>,
    /// The events that report it. For [`Skip::Unmoved`], the events that it lacks.
    events: &'static [&'static str],
}

impl Hub {
    /// A statement has got the `answer` that the scenario expects.
    pub(in crate::run) fn note_expected(&self, sql: &str, answer: Result<&Output, &Error>) {
        let mut state = self.state();
        let shown = Vec::from_iter(state.relations().connectors().filter_map(|(kind, table)| {
            let trouble = state.relations().trouble(&state.oracles.sources, &state.oracles.sinks, kind, table)?;
            trouble.is_shown_by(kind, sql, answer).then_some((table.id, trouble.skip))
        }));
        state.shown_troubles.extend(shown);
    }
}

impl State {
    /// Lists and reports each source and sink. Of several with one name, the last one counts.
    pub(in crate::run) fn settle_connectors(&mut self, plan: &Plan) {
        let verdicts = Vec::from_iter(self.relations().connectors().map(|(kind, table)| {
            let unexpected =
                self.relations().trouble(&self.oracles.sources, &self.oracles.sinks, kind, table).filter(|trouble| {
                    !self.shown_troubles.contains(&(table.id, trouble.skip)) && !trouble.is_named_in(plan)
                });
            let regions = table.regions.iter().filter_map(|region| self.model.region(region.id));
            let keys: usize = regions.filter(|_| kind == Kind::View).map(|region| shown_keys(table, region)).sum();
            let unexpected = unexpected.map(|trouble| (trouble.skip, trouble.text(kind)));
            let is_unready = match self.meta.table_by_id(table.id) {
                Some(_) => self.unready(&table.name).is_some(),
                None => self.oracles.views.is_in_error(table),
            };
            (Demand::new(kind, &table.name), unexpected, keys as u64, is_unready)
        }));

        for (demand, unexpected, keys, is_unready) in verdicts {
            if demand.kind == Kind::View {
                let effect = match unexpected {
                    Some((_, text)) => Effect::new(Unit::ViewRows, 0).or_else(text),
                    None if is_unready => continue,
                    None => Effect::new(Unit::ViewRows, keys),
                };
                self.account.item(demand).count(effect);
                continue;
            }
            self.account.list(demand.clone(), plan.need_of_effects());
            match unexpected {
                Some((skip, text)) => self.account.void(&demand, skip, text),
                None => self.account.report(&demand, Ok(())),
            }
        }
    }
}

impl<'a> Relations<'a> {
    /// All sources and sinks, also the dropped ones, and the last view of each name. A scenario may drop a view
    /// before it is ready.
    fn connectors(self) -> impl Iterator<Item = (Kind, &'a TableDef)> {
        self.model.tables().filter_map(move |table| {
            let kind = table.schema.source().map(|_| Kind::Source).or(table.schema.sink().map(|_| Kind::Sink));
            let is_last = || match self.meta.table_by_id(table.id) {
                Some(_) => true,
                None if self.meta.table(&table.name).is_some()
                    || !self.views.was_ready(table) && !self.views.is_in_error(table) =>
                {
                    false
                }
                None => self.model.tables().all(|other| other.name != table.name || other.id <= table.id),
            };
            let kind =
                kind.or_else(|| (table.view.is_some() && !table.is_hidden() && is_last()).then_some(Kind::View))?;
            (!self.model.lacks_history).then(|| (kind, self.meta.table_by_id(table.id).unwrap_or(table)))
        })
    }

    fn trouble(self, sources: &SourceOracle, sinks: &Sinks, kind: Kind, table: &'a TableDef) -> Option<Trouble<'a>> {
        let own =
            |skip, what: &str, events| Some(Trouble { skip, what: what.to_string(), tables: vec![table], events });
        if let Some(reason) = sources.stop_of(table) {
            return own(Skip::Halted, &format!("has stopped: {reason}"), &["SourceStopped"]);
        }
        if sinks.is_stopped(table.id) {
            return own(Skip::Halted, "has stopped: its topic was created again", &["SinkStopped", "ViewFailed"]);
        }

        // A scenario may drop it before its first row.
        if self.meta.table_by_id(table.id).is_none() {
            let what =
                format!("it was dropped with an error: {}", self.views.error_of(table).unwrap_or("a feeder has it"));
            let has_error = kind == Kind::View && self.views.is_in_error(table);
            return if has_error { own(Skip::Halted, &what, &["ViewErrors", "ViewFailed"]) } else { None };
        }
        if kind == Kind::Source {
            let mut regions = table.regions.iter().filter_map(|region| self.model.region(region.id));
            let has_stored = regions.any(|region| region.sequence().0 > 0);
            return if has_stored { None } else { own(Skip::Unmoved, "has stored no row", &["DeliveryStored"]) };
        }

        let broken = self.broken_views(table);
        if let Some(cause) = broken.iter().rfind(|view| !view.is_hidden()).or(broken.last()) {
            let verb = if kind == Kind::View { "" } else { "cannot send: " };
            let error = self.views.error_of(cause).map(|error| format!(": {error}")).unwrap_or_default();
            let what = format!("{verb}{}{error}", self.unready(&cause.name).unwrap_or_default());
            let events: &[&str] =
                if self.views.is_in_error(cause) { &["ViewErrors", "ViewFailed"] } else { &["ViewFailed"] };
            return Some(Trouble { skip: Skip::Halted, what, tables: [vec![table], broken].concat(), events });
        }
        let has_sent = kind == Kind::View || sinks.has_sent(table.id);
        if has_sent { None } else { own(Skip::Unmoved, "has sent no message", &["SinkAcknowledged", "SinkSending"]) }
    }

    /// The views at or below `top` that have failed or have an error, each before its feeders.
    fn broken_views(self, top: &'a TableDef) -> Vec<&'a TableDef> {
        let has_failed =
            |id| self.meta.views().any(|(it, view)| it.id == id && matches!(view.state, ViewState::Failed(_)));
        let mut broken = self.model.with_feeders(vec![top]);
        broken.retain(|view| has_failed(view.id) || self.views.is_in_error(view));
        // Feeders have lower ids.
        broken.sort_unstable_by_key(|view| std::cmp::Reverse(view.id));
        broken
    }
}

/// The number of keys at which a view has ever had a row for its readers.
fn shown_keys(view: &TableDef, region: &RegionModel) -> usize {
    let mut keys = BTreeSet::from_iter(region.written(Sequence(0), Sequence(u64::MAX)));
    keys.retain(|key| region.history(key).any(|(_, row)| row.is_some_and(|row| is_shown(&view.schema, row))));
    keys.len()
}

impl Trouble<'_> {
    fn text(&self, kind: Kind) -> String {
        let name = &self.tables[0].name;
        let claim = match (self.skip, kind) {
            (Skip::Unmoved, Kind::Source) => {
                format!("DeliveryStored with region = {name}/* and rows > 0 exactly 0 times")
            }
            (Skip::Unmoved, _) => format!("SinkAcknowledged with region = {name}/* exactly 0 times"),
            _ => self.events[0].to_string(),
        };
        let subject = if kind == Kind::View { String::new() } else { format!("{kind} {name} ") };
        let edit = match (self.skip, kind) {
            (Skip::Unmoved, Kind::Source) => format!("end the steps with `WAIT FOR SOURCE {name}`"),
            (Skip::Unmoved, _) => format!("end the steps with `WAIT FOR SINK {name}`"),
            _ => "correct the data or the steps".to_string(),
        };
        format!("{subject}{}. If that is intended, add \"{claim}\" to `happened`. Otherwise {edit}", self.what)
    }

    fn concerns(&self, name: &str) -> bool {
        self.tables.iter().any(|table| table.name == name)
    }

    /// Whether a claim, a wait or a rule expects it.
    fn is_named_in(&self, plan: &Plan) -> bool {
        let is_absence = self.skip == Skip::Unmoved;
        let fits = |(field, test): &(String, Test)| match test {
            Test::Region(regions) => regions.table_name().is_none_or(|name| self.concerns(name)),
            // A bound on some of the events, such as those with many rows, does not expect that all are absent.
            _ => !is_absence || field != "skipped" && test.is_any_amount(),
        };
        let is_about = |condition: &Condition| {
            self.events.contains(&condition.event.as_str()) && condition.fields.iter().all(fits)
        };

        let demands_it = |claim: &&Happened| if is_absence { claim.at_most == Some(0) } else { claim.at_least > 0 };
        let mut claims = plan.expect.happened.iter().filter(demands_it);
        let is_claimed = claims.any(|claim| matches!(&claim.claim, Claim::Event(condition) if is_about(condition)));
        let has_rule =
            plan.rules.iter().any(|rule| matches!(&rule.on, Trigger::Event(condition) if is_about(condition)));
        is_claimed || !is_absence && (has_rule || plan.awaited().into_iter().any(is_about))
    }

    /// Whether the statement has failed on one of its tables, or has read its status.
    fn is_shown_by(&self, kind: Kind, sql: &str, answer: Result<&Output, &Error>) -> bool {
        let Some(statement) = parse_on_storage(sql) else { return false };
        let reads = Facts::of(&statement).reads;
        match (answer, &statement) {
            (Err(_), Statement::WaitFor { what: WaitFor::Source(name) | WaitFor::View(name), .. }) => {
                self.concerns(name)
            }
            (Err(_), Statement::Query(_)) => self.tables[1..].iter().any(|view| reads.contains(&view.name)),
            (Ok(Output::Rows { schema, batches }), _) if reads.contains(&format!("sys.{kind}s")) => {
                let has_rows = batches.iter().any(|batch| batch.num_rows() > 0);
                let shows = |column: &&str| mentions(sql, column) || has_rows && schema.index_of(column).is_ok();
                // A query without rows shows a stop only if it asks for what is not stopped.
                let halted = if kind == Kind::Source { "stopped" } else { "failed" };
                let mut literals = sql.split('\'').skip(1).step_by(2);
                let names_the_stop = literals.any(|literal| literal == halted) || mentions(sql, "last_error");
                match self.skip {
                    Skip::Unmoved => has_rows,
                    _ => STATUS.iter().any(shows) && (has_rows || names_the_stop),
                }
            }
            _ => false,
        }
    }
}
