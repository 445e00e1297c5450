//! The items, entries and pages of a history as text.

use engine::event::{Event, PageReader};
use engine::protocol::region::Taken;
use engine::region::command::{Command, LegAnswer, decode_answer, decode_outcome};
use engine::region::fill::progress::LegStep;
use engine::types::{FillPosition, Key, Position, RegionId, Schema};

use super::scope::Scope;
use super::tape::{CallSite, Moment, Page, What};
use crate::facts::Model;
use crate::facts::log::Entry;
use crate::facts::rows::Row;
use crate::oracle::evidence::{
    epoch_text, key_text, list, place_text, position_text, schema_of, source_text, value_text,
};
use crate::oracle::reference::rows::shown_columns;
use crate::outcome::item::{Miss, Part};
use crate::record::logbook::{Focus, wording};
use crate::text::counted;

/// The heading of a history.
pub(super) fn item_text(scope: &Scope<'_>, focus: &Focus) -> String {
    let item = scope.item;
    let place = match (item.replica.zip(item.region), item.region, item.node) {
        (Some((replica, region)), _, Some(node)) => format!("replica {replica} of {region} on {node}"),
        (_, Some(region), _) => region.to_string(),
        (_, None, Some(node)) if scope.regions.is_empty() => node.to_string(),
        _ => focus.describe(),
    };
    let key = |key| key_text(item.region.and_then(|region| schema_of(scope.model, region)), key);
    match &item.part {
        Part::Whole => place,
        Part::Row { key: row, .. } => format!("row {} in {place}", key(row)),
        Part::Group(group) => format!("group {} in {place}", group.name),
        Part::IndexEntry { index, key: row } => format!("the entry of index {index} for row {} in {place}", key(row)),
        Part::Entry(id) | Part::Step(Some(id)) => format!("entry {id} of {place}"),
        Part::Step(None) => format!("the pages of {place}"),
        Part::Fields { names, .. } => format!("{} of {place}", list(names.iter().map(|name| format!("`{name}`")))),
        Part::Disk => format!("the durable state of {place}"),
    }
}

/// Which row of a feeder explains a wrong group, and whether a page contained it.
pub(super) fn explanation(scope: &Scope<'_>, moments: &[Moment]) -> Option<String> {
    let (Part::Group(group), Some(row)) = (&scope.item.part, scope.feeder_row) else { return None };
    let cells = scope.model.region(row.region).and_then(|rows| rows.version(&row.key, row.sequence));
    let named = format!("{} of {}", row_text(schema_of(scope.model, row.region), cells), row.region);
    let mistake = match group.miss? {
        Miss::Lacks => format!("The group lacks the row {named}"),
        Miss::Doubles => format!("The group counts the row {named} twice"),
        Miss::Keeps => format!("The group still counts the removed row {named}"),
        Miss::Unchanged => format!("The group lacks all changes of the batch, such as that of the row {named}"),
    };
    let others = match group.rows.len() as u64 - 1 {
        others @ 1.. if group.miss != Some(Miss::Unchanged) => {
            format!(" ({} would fit too)", counted(others, "other row"))
        }
        _ => String::new(),
    };
    let page = match scope.last_page_with(row, moments) {
        Some(page) => format!("The page at event {} covered that row.", page.event),
        None => "No page covered that row.".to_string(),
    };
    Some(format!("{mistake}{others}. {page}"))
}

/// The text of a line. `entry` is the decoded entry of an `Applied` event.
pub(super) fn moment_text(scope: &Scope<'_>, moment: &Moment, entry: Option<&Entry>) -> String {
    match (&moment.what, entry) {
        (_, Some(entry)) => {
            let Entry { region, replica, id, .. } = entry;
            format!("{region} {replica} applies {id}: {}{}", command_text(scope.model, entry), effect(scope, entry))
        }
        (What::Event(Event::BecameLeader { region, replica, term }), _) => {
            format!("{replica} leads {region} in term {term}")
        }
        (What::Event(event @ Event::Appended { entries, .. }), _) if !entries.is_empty() => {
            let last = if entries.len() > 1 { format!(" to {}", entries[entries.len() - 1].0) } else { String::new() };
            let brief = wording::brief(event, scope.model);
            format!("Appended {} {}{last}", brief.split(" entries=").next().unwrap_or_default(), entries[0].0)
        }
        (What::Event(event), _) => format!("{} {}", event.name(), wording::brief(event, scope.model)),
        (What::Page(page), _) => page_text(scope.model, page),
        (What::Crash { power: true }, _) => format!("{} loses power", moment.node),
        (What::Crash { power: false }, _) => format!("the process of {} ends", moment.node),
    }
}

/// The cells that SELECT shows, or `no row`.
pub(super) fn row_text(schema: Option<&Schema>, row: Option<&Row>) -> String {
    let Some((schema, row)) = schema.zip(row) else { return "no row".to_string() };
    let cells = shown_columns(schema).filter_map(|column| Some(value_text(row.get(&column.id)?, column.column_type)));
    format!("({})", list(cells))
}

/// `engine/src/fill/batch.rs:288`. The folders above the engine's differ between machines.
pub(super) fn site_text(site: CallSite) -> String {
    let file = site.file();
    format!("{}:{}", file.rfind("engine/src/").map_or(file, |at| &file[at..]), site.line())
}

fn page_text(model: &Model, page: &Page) -> String {
    let reader = match page.reader {
        PageReader::Leg { since: Some(since), upto, .. } => format!("{since}..{upto}"),
        PageReader::Leg { upto, .. } => upto.to_string(),
        _ => "a backfill".to_string(),
    };
    let span = span(model, page.region, page.after.as_ref(), page.next.as_ref());
    format!("{} reads {} of {reader}, {span}", page.region, counted(page.rows, "row"))
}

/// `from after key (4) to before key (9)`
fn span(model: &Model, region: RegionId, from: Option<&Position>, to: Option<&Position>) -> String {
    let text = |place: Option<&Position>| place.map(|place| place_text(schema_of(model, region), place));
    format!("from {} to {}", text(from).as_deref().unwrap_or("the start"), text(to).as_deref().unwrap_or("the end"))
}

fn command_text(model: &Model, entry: &Entry) -> String {
    let position = |feeder, position: &FillPosition| position_text(schema_of(model, feeder), position);
    let answer = |feeder| match decode_answer(&entry.outcome) {
        Ok(Taken::At(at, _)) => format!("the view is at {}", position(feeder, &at)),
        Ok(Taken::Deposed { epoch }) => format!("{} has fenced it", epoch_text(epoch)),
        Ok(Taken::Failed { message }) => format!("the view has failed: {message}"),
        Ok(Taken::Gone) | Err(_) => "the view does not read this source".to_string(),
    };
    match entry.command() {
        Some(Command::Absorb(batch)) => {
            let [from, to] = [&batch.from, &batch.to].map(|end| end.within.as_ref().map(|(_, place)| place));
            let (feeder, source) = (batch.source.feeder, source_text(batch.source));
            let is_taken = entry.batch().is_some_and(|(_, taken)| matches!(taken, Taken::At(at, _) if at == batch.to));
            let refusal = if is_taken { String::new() } else { format!(", but {}", answer(feeder)) };
            let window = batch.from.done.zip(batch.to.upto()).map(|(since, upto)| format!(" for {since}..{upto},"));
            format!("batch of {source}{} {}{refusal}", window.unwrap_or_default(), span(model, feeder, from, to))
        }
        Some(Command::Fence { source, epoch }) => {
            format!("fence of {} in {}; {}", source_text(*source), epoch_text(*epoch), answer(source.feeder))
        }
        Some(Command::Leg { epoch, step, .. }) => match (step, decode_answer(&entry.outcome)) {
            (LegStep::Fail { message }, _) => format!("the fill fails: {message}"),
            (LegStep::TakeEpoch, _) => format!("the leader of {} takes the fill", epoch_text(*epoch)),
            (_, Ok(LegAnswer::Leg(leg))) if leg.is_live => "the fill goes live".to_string(),
            (_, Ok(LegAnswer::Leg(leg))) => format!("round {} starts at {}", leg.round, entry.sequence),
            _ => "a refused round".to_string(),
        },
        Some(Command::Backfill(chunk)) => {
            let after = |key: &Option<Key>| key.clone().map(|key| Position { key, sequence: Default::default() });
            format!("backfill {}", span(model, entry.region, after(&chunk.from).as_ref(), after(&chunk.to).as_ref()))
        }
        Some(Command::Write { .. }) => match decode_outcome(&entry.outcome) {
            Ok(answer) if entry.before == entry.sequence && answer.rows > 0 => "a repeated write".to_string(),
            Ok(answer) => format!("write of {} up to {}", counted(answer.rows, "row"), entry.sequence),
            Err(err) => format!("a refused write: {err}"),
        },
        _ => entry.kind().map_or("an entry of raft".to_string(), |kind| kind.name()),
    }
}

/// The watched row after the entry, if the entry writes it.
fn effect(scope: &Scope<'_>, entry: &Entry) -> String {
    let Some((key, rows)) = scope.written_by(entry).zip(scope.model.region(entry.region)) else { return String::new() };
    format!("; the model has {}", row_text(rows.newest(), rows.row_at(key, entry.sequence).as_ref()))
}
