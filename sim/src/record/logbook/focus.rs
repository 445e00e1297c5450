//! What a failure is about, read from the ids and names in its text.
//!
//! Reading the text serves every source of failures alike: oracles, steps, workloads and the engine's own error messages.

use std::collections::BTreeSet;

use engine::catalog::TableDef;
use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::{Entry, What, region_of_event, view_of};
use crate::facts::Model;
use crate::oracle::evidence::list;

/// A description names this many regions and counts the others.
const NAMED_REGIONS: usize = 5;

/// The parts of the cluster that a failure concerns. An empty focus concerns everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Focus {
    /// The regions.
    pub regions: BTreeSet<RegionId>,
    /// The views, by id and name.
    pub views: BTreeSet<(TableId, String)>,
    /// The replicas that the text names.
    pub replicas: BTreeSet<ReplicaId>,
    /// The nodes that the text names.
    pub nodes: BTreeSet<NodeId>,
}

/// The words of `text` outside string values. `t5/0` is one word.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_within = |letter: char| letter.is_alphanumeric() || matches!(letter, '/' | '_');
    // A quote after a letter is an apostrophe, unless it closes a value.
    let (mut is_value, mut before) = (false, ' ');
    let is_separator = move |letter: char| {
        match letter {
            '\'' if is_value || !before.is_alphanumeric() => is_value = !is_value,
            '\n' => is_value = false,
            _ => {}
        }
        before = letter;
        is_value || !is_within(letter)
    };
    text.split(is_separator).filter(|word| !word.is_empty())
}

impl Focus {
    /// The focus of `text`. Names of tables count only if the text has no id of a table's region or replica, because a name may be any word.
    pub(crate) fn of(text: &str, model: &Model) -> Focus {
        let mut focus = Focus::default();
        let number = |word: &str, prefix: &str| word.strip_prefix(prefix)?.split('/').next()?.parse::<u64>().ok();
        for word in words(text) {
            let replica = number(word, "r").or_else(|| number(word, "replicas/")).map(ReplicaId);
            if let Some((replica, region)) =
                replica.and_then(|replica| Some((replica, model.replicas.get(replica).region?)))
            {
                focus.replicas.insert(replica);
                focus.regions.insert(region);
            }
            focus.nodes.extend(number(word, "n").map(NodeId));
            focus.regions.extend(region_of(word));
        }
        let is_named = |table: &&TableDef| mentions(text, &table.name);
        let named: Vec<&TableDef> = model.tables().filter(is_named).collect();
        if focus.regions.iter().all(|region| *region == RegionId::META) {
            named.iter().for_each(|table| focus.add_table(model, table));
        }
        let owners: Vec<&TableDef> = focus.regions.iter().filter_map(|region| model.table(region.table())).collect();
        let views = named.into_iter().chain(owners).filter(|table| table.view.is_some());
        focus.views.extend(views.map(|view| (view.id, view.name.clone())));
        focus
    }

    /// Adds the regions of a table, and of a view also those of its sources.
    fn add_table(&mut self, model: &Model, table: &TableDef) {
        let sources = table.view.iter().flat_map(|view| &view.legs).filter_map(|leg| model.table(leg.feeder));
        self.regions.extend(sources.chain([table]).flat_map(|table| &table.regions).map(|region| region.id));
    }

    /// Whether the entry belongs on the failure's screen.
    pub(crate) fn concerns(&self, model: &Model, entry: &Entry) -> bool {
        let event = match &entry.what {
            // The answer to a step's statement says more than the end of the step.
            What::Note(kind, _) => return *kind != "step",
            _ if self.regions.is_empty() => return self.nodes.is_empty() || self.nodes.contains(&NodeId(entry.node)),
            What::Event(event) => event,
        };
        let is_view = |name: &str| self.views.iter().any(|(_, view)| view == name);
        if view_of(event).is_some_and(|view| !self.views.is_empty() && !is_view(view)) {
            return false;
        }
        match event {
            Event::BatchSent { region, destination, .. } | Event::BatchAcknowledged { region, destination, .. } => {
                self.concerns_batch(*region, *destination)
            }
            Event::BatchAbsorbed { region, feeder, .. } | Event::BatchRefused { region, feeder, .. } => {
                self.concerns_batch(*feeder, *region)
            }
            Event::BatchResent { source, destination: region, .. } | Event::BatchRepeated { source, region, .. } => {
                self.concerns_batch(source.feeder, *region)
            }
            Event::CutTaken { sequences, .. } => sequences.iter().any(|(region, _)| self.regions.contains(region)),
            Event::ProcedureStep { .. } => self.regions.contains(&RegionId::META),
            event => region_of_event(model, event).is_none_or(|region| self.regions.contains(&region)),
        }
    }

    /// One end of the batch is in the focus, and the other end is too or belongs to a table of which no region is.
    fn concerns_batch(&self, source: RegionId, destination: RegionId) -> bool {
        let has = |region: RegionId| self.regions.contains(&region);
        let fits = |region: RegionId| has(region) || self.regions.iter().all(|other| other.table() != region.table());
        let is_view = self.views.is_empty() || self.views.iter().any(|(view, _)| *view == destination.table());
        (has(source) || has(destination)) && fits(source) && fits(destination) && is_view
    }

    /// For the heading of the events: `t5/0, t6/1`, `n3`. Empty if the focus is.
    pub(crate) fn describe(&self) -> String {
        let has_region = |view: TableId| self.regions.iter().any(|region| region.table() == view);
        let mut parts: Vec<String> = self.regions.iter().take(NAMED_REGIONS).map(RegionId::to_string).collect();
        if self.regions.len() > NAMED_REGIONS {
            parts.push(format!("{} more", self.regions.len() - NAMED_REGIONS));
        }
        parts.extend(self.views.iter().filter(|(id, _)| !has_region(*id)).map(|(_, name)| format!("view {name}")));
        if self.regions.is_empty() {
            parts.extend(self.nodes.iter().map(NodeId::to_string));
        }
        if parts.is_empty() { String::new() } else { list(parts) }
    }
}

/// Whether `text` has `name` as a whole word or phrase, in any letter case.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    let (text, name): (Vec<&str>, Vec<&str>) = (words(text).collect(), words(name).collect());
    let is_name = |part: &[&str]| part.iter().zip(&name).all(|(word, of_name)| word.eq_ignore_ascii_case(of_name));
    !name.is_empty() && text.windows(name.len()).any(is_name)
}

/// `t5/0` or `meta`.
fn region_of(word: &str) -> Option<RegionId> {
    if word == "meta" {
        return Some(RegionId::META);
    }
    let (table, number) = word.strip_prefix('t')?.split_once('/')?;
    Some(RegionId::new(TableId(table.parse().ok()?), number.parse().ok()?))
}
