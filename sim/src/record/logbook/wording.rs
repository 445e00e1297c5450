//! Events as text, with keys and fill positions as values.
//!
//! The engine puts a position into an event as text with the key in hexadecimal, because only the catalog knows the key's types.

use engine::command_kind::CommandKind;
use engine::event::{Event, Fields};
use engine::region::command::Command;
use engine::types::{Key, Position, RegionId, Sequence};

use super::region_of_event;
use crate::facts::Model;
use crate::oracle::evidence::{epoch_text, place_text, position_text, schema_of, source_text, vote_text};

/// All fields of an event as `name=value`, for the `events` file.
pub(crate) fn fields(event: &Event, model: &Model) -> String {
    match event {
        Event::BatchAbsorbed { region, replica, feeder, rows, position } => {
            let position = position_of(position, *region, *feeder, model);
            format!("region={region} replica={replica} feeder={feeder} rows={rows} position={position}")
        }
        Event::BatchRefused { region, replica, feeder, answer } => {
            format!("region={region} replica={replica} feeder={feeder} answer={}", refusal(answer, *feeder, model))
        }
        Event::BatchResent { source, destination, from, to, was_refused, .. } => {
            let [from, to] = [from, to].map(|position| position_text(schema_of(model, source.feeder), position));
            let source = source_text(*source);
            format!("source={source} destination={destination} from={from} to={to} was_refused={was_refused}")
        }
        Event::BatchRepeated { region, source, .. } => format!("region={region} source={}", source_text(*source)),
        Event::Truncated { .. } | Event::ReplicaOpened { .. } => {
            let fields = Fields { event, regions: None }.to_string();
            fields.replace("=None", "=none").replace("=Some(", "=").replace(')', "")
        }
        Event::Applied { region, command, .. } => {
            let kind =
                CommandKind::of(*region, command).map_or("none".to_string(), |kind| kind.name().replace(' ', "_"));
            format!("{} command={kind}", Fields { event, regions: None })
        }
        Event::VoteSaved { replica, vote } => format!("replica={replica} vote={vote}"),
        event => Fields { event, regions: None }.to_string(),
    }
}

/// The fields of an event for the screen: its region and replica first and without their names, and no durations.
pub(crate) fn brief(event: &Event, model: &Model) -> String {
    match event {
        Event::BatchSent { region, destination, .. } | Event::BatchAcknowledged { region, destination, .. } => {
            return format!("{region} -> {destination}");
        }
        Event::BatchAbsorbed { region, feeder, position, .. } => {
            return format!("{feeder} -> {region}, up to {}", position_of(position, *region, *feeder, model));
        }
        Event::BatchRefused { region, feeder, answer, .. } => {
            return format!("{feeder} -> {region}: {}", refusal(answer, *feeder, model));
        }
        Event::BatchResent { source, destination, to, .. } => {
            return format!(
                "{} -> {destination}, up to {}",
                source.feeder,
                position_text(schema_of(model, source.feeder), to)
            );
        }
        Event::BatchRepeated { region, source } => return format!("{} -> {region}", source.feeder),
        Event::Applied { region, replica, log_id, sequence, .. } => {
            return format!("{region} {replica} entry={log_id} sequence={sequence}");
        }
        Event::VoteSaved { replica, vote } => {
            let region = region_of_event(model, event).map(|region| format!("{region} ")).unwrap_or_default();
            return format!("{region}{replica}: {}", vote_text(Some(*vote)));
        }
        _ => {}
    }
    shortened(region_of_event(model, event), &fields(event, model))
}

fn shortened(region: Option<RegionId>, fields: &str) -> String {
    let region = region.map(|region| region.to_string());
    let is_kept = |word: &&str| !word.starts_with("region=") && !word.starts_with("took_ms=") && *word != "leg=0";
    let words = fields.split(' ').filter(is_kept).map(|word| word.strip_prefix("replica=").unwrap_or(word));
    region.as_deref().into_iter().chain(words).collect::<Vec<_>>().join(" ")
}

/// The position that a region has reported as `text`. That text lacks the side of the key, so it is taken from the batch.
fn position_of(text: &str, region: RegionId, feeder: RegionId, model: &Model) -> String {
    let mut ends = model.log.entries(region).rev().filter_map(|entry| match entry.command()? {
        Command::Absorb(batch) if batch.source.feeder == feeder => Some(&batch.to),
        _ => None,
    });
    let end = ends.find(|end| end.to_string() == text);
    end.map_or_else(|| text.to_string(), |end| position_text(schema_of(model, feeder), end))
}

/// Reads the `Debug` text of the answer to a batch that was not applied.
fn refusal(answer: &str, feeder: RegionId, model: &Model) -> String {
    let after = |marker: &str| answer.split_once(marker)?.1.split(|letter: char| !letter.is_alphanumeric()).next();
    if answer.starts_with("At(") {
        let place = || {
            let sequence = Sequence(after("sequence: Sequence(")?.parse().ok()?);
            Some(Position { key: key_of(after("key: k")?)?, sequence })
        };
        let key = place().map(|place| format!("just {}", place_text(schema_of(model, feeder), &place)));
        let at = key.or_else(|| Some(format!("the end of s{}", after("done: Some(Sequence(")?)));
        return format!("the view is at {}", at.as_deref().unwrap_or("the start"));
    }
    if let Some(epoch) = after("Deposed { epoch: ").and_then(|epoch| epoch.parse().ok()) {
        return format!("the sender is fenced by the leader of {}", epoch_text(epoch));
    }
    match answer.strip_prefix("Failed { message: ") {
        Some(message) => format!("the view has failed: {}", message.trim_end_matches(" }")),
        None if answer == "Gone" => "the view does not read this source".to_string(),
        None => answer.to_string(),
    }
}

fn key_of(hex: &str) -> Option<Key> {
    let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    (0..hex.len()).step_by(2).map(byte).collect::<Option<Vec<u8>>>().map(|bytes| Key(bytes.into()))
}
