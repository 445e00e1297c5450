//! Completes a failure with its history, the events that concern it, the positions of its views, and its `stall`.

mod stall;

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::types::{FeederLeg, FillPosition, NodeId, RegionId};

pub(crate) use self::stall::Impairments;
use crate::facts::Model;
use crate::oracle::evidence::{list, position_text, schema_of, source_text};
use crate::oracle::{ClientOracle, FillOracle, LIVENESS};
use crate::outcome::Outcome;
use crate::outcome::history::History;
use crate::outcome::report::{Failure, Report};
use crate::record::history::{ABOUT_LOG_ENTRIES, Tape, history, placed};
use crate::record::logbook::{Entry, Focus, Logbook, Selection, What, region_of_event, select};
use crate::text::with_region_names;

/// Up to this many faults rank as high among the events as a change of leader.
const FEW_FAULTS: usize = 8;
/// The faults that show among the events by themselves, in the column of the node that they hit.
const HAVE_EVENTS: &[&str] = &["crash", "power_loss", "transfer_leader"];

/// A view, with the positions of its regions as lines of evidence.
pub(crate) type Positions = (TableDef, Vec<String>);

/// What is known at the end of a run.
pub(crate) struct Explainer<'a> {
    pub model: &'a Model,
    pub meta: &'a MetaState,
    pub logbook: &'a Logbook,
    /// Only a recorded run has one.
    pub tape: Option<&'a Tape>,
    pub fills: &'a FillOracle,
    pub impairments: &'a Impairments,
    /// A procedure of meta that has not ended, and where it is.
    pub procedure: Option<String>,
}

impl Explainer<'_> {
    /// Adds the events and the stall to the report's failure, and names its regions by their tables. `positions` are
    /// those at the failure, if the run went on after it.
    pub(crate) fn explain(&self, report: &mut Report, positions: Option<Vec<Positions>>) {
        let Some(failure) = &mut report.failure else { return };
        // The failure's time is cut to milliseconds. A missed claim is found at the end of the run.
        let end = Duration::from_millis(failure.at_ms.unwrap_or(report.virtual_ms) + 1);
        let is_panic = failure.what.is_empty();
        let mut text = format!("{}\n{}", failure.what, failure.evidence.join("\n"));
        if is_panic {
            text = self.last_place(end).unwrap_or_default();
        } else if failure.oracle.is_empty() || failure.oracle == LIVENESS {
            text.extend(self.logbook.open_statements(end).map(|statement| format!("\n{}", statement.text)));
        }
        let mut focus = Focus::of(&text, self.model);
        let mut moment = end;
        if failure.oracle == LIVENESS {
            // The check of stalls knows when its work last advanced. For a timeout, the events tell.
            let mut stall = self.stall(&text, &mut focus, end);
            if let Some(found) = failure.stall.take() {
                (stall.since_ms, stall.last_progress) = (found.since_ms, found.last_progress);
            }
            moment = Duration::from_millis(stall.since_ms);
            failure.stall = Some(stall);
        }
        if matches!(report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic) {
            failure.item = placed(failure.item.take(), &focus, self.model);
            let stalled = failure.stall.is_some().then_some(moment);
            let recorded = self.tape.zip(failure.item.as_ref());
            failure.history = recorded.and_then(|(tape, item)| history(tape, self.model, item, &focus, stalled));
        }

        // A client's row may have been lost on its way into the log.
        let is_lost_write = failure.oracle == ClientOracle::NAME && !focus.regions.is_empty();
        let with_log_events = is_panic || is_lost_write || ABOUT_LOG_ENTRIES.contains(&failure.oracle.as_str());
        // The faults of a storm would leave no room for anything else, and the screen lists them anyway.
        let kind = if report.faults.len() > FEW_FAULTS { "one of many faults" } else { "fault" };
        let faults = report.faults.iter().filter(|fault| fault.hit && !HAVE_EVENTS.contains(&fault.verb.as_str()));
        let notes = Vec::from_iter(faults.map(|fault| {
            Entry::new(
                Duration::from_micros(fault.at_us),
                0,
                What::Note(kind, format!("fault: {}", report.wording.plain(&fault.what))),
            )
        }));
        failure.around = select(self.logbook, self.model, Selection { focus: &focus, moment, with_log_events, notes });
        failure.around.iter_mut().for_each(|line| line.text = report.wording.plain(&line.text));
        failure.about = focus.describe();
        if report.outcome != Outcome::Vacuous {
            let views = positions.unwrap_or_else(|| self.all_positions());
            let concerned = views.into_iter().filter(|(view, _)| self.is_concerned(view, &focus));
            add_positions(&mut failure.evidence, concerned.flat_map(|(_, lines)| lines).collect());
        }

        // Below its first line, a broken expectation of the scenario has the user's statement and rows.
        let is_expectation = report.outcome == Outcome::Safety && failure.oracle.is_empty();
        let Failure { what, evidence, around, about, stall, history, .. } = failure;
        let verbatim = what.find('\n').filter(|_| is_expectation).map(|end| what.split_off(end));
        let of_stall = stall.iter_mut().flat_map(|stall| stall.waits_for.iter_mut().chain([&mut stall.last_progress]));
        let texts = evidence.iter_mut().chain([&mut *what, about]).chain(around.iter_mut().map(|line| &mut line.text));
        let of_history = history.iter_mut().flat_map(|History { item, verdict, lines, .. }| {
            lines.iter_mut().map(|line| &mut line.text).chain([item, verdict])
        });
        texts.chain(of_stall).chain(of_history).for_each(|text| *text = with_region_names(self.model.names(), text));
        what.extend(verbatim);
    }

    /// Whether the failure is about the view, or about a region that is filling it.
    fn is_concerned(&self, view: &TableDef, focus: &Focus) -> bool {
        let is_filling = view.regions.iter().any(|region| self.fills.is_filled(region.id));
        let is_fed = self.fills.feeders(self.model, view).iter().any(|feeder| focus.regions.contains(feeder));
        focus.views.iter().any(|(id, _)| *id == view.id) || (is_filling && is_fed)
    }

    /// Each view, with the current positions of its regions as evidence.
    pub(crate) fn all_positions(&self) -> Vec<Positions> {
        self.meta.views().map(|(view, _)| (view.clone(), self.positions(view))).collect()
    }

    /// The position of each region of the view, with a line for each source region.
    fn positions(&self, view: &TableDef) -> Vec<String> {
        let mut lines = vec![format!("positions of view {}:", view.name)];
        for (leg, scan) in (0..).zip(view.view.iter().flat_map(|definition| &definition.legs)) {
            for feeder in self.model.table(scan.feeder).into_iter().flat_map(|table| &table.regions) {
                let source = FeederLeg { leg, feeder: feeder.id };
                let mut groups: BTreeMap<FillPosition, Vec<RegionId>> = BTreeMap::new();
                for region in &view.regions {
                    let frontier = self.fills.frontier(self.model, region.id, source);
                    let position = FillPosition { done: frontier.since, within: frontier.within };
                    groups.entry(position).or_default().push(region.id);
                }

                let schema = schema_of(self.model, feeder.id);
                let groups: Vec<String> = groups
                    .iter()
                    .map(|(position, regions)| format!("{} at {}", list(regions), position_text(schema, position)))
                    .collect();
                let newest = self.fills.sequence(feeder.id);
                lines.push(format!("  from {} (at {newest}): {}", source_text(source), groups.join("; ")));
            }
        }
        lines
    }

    /// The node and region of the last event, if it came just before `end`: a panic is most likely there.
    fn last_place(&self, end: Duration) -> Option<String> {
        let last = [self.logbook.entries().last(), self.logbook.log_events().next_back()];
        let last = last.into_iter().flatten().max_by_key(|entry| entry.last)?;
        let region = match &last.what {
            What::Event(event) => region_of_event(self.model, event),
            other => other.event()?.region(),
        };
        let region = region.map(|region| region.to_string()).unwrap_or_default();
        (last.last + Duration::from_millis(2) >= end).then(|| format!("{} {region}", NodeId(last.node)))
    }
}

/// A screen cuts long evidence. So the positions of all regions replace those of one, and precede the view's query.
fn add_positions(evidence: &mut Vec<String>, positions: Vec<String>) {
    evidence.retain(|line| positions.is_empty() || !line.starts_with("it has received "));
    let at = evidence.iter().position(|line| line.starts_with("query: ")).unwrap_or(evidence.len());
    evidence.splice(at..at, positions);
}
