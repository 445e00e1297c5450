//! Knows which clients must read consistently, and the cuts at which they may.
//!
//! A session at a node loses its settings with its connection. So it must read consistently only if the node's option
//! says so, and no client of that node has asked for anything else.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::types::{RegionId, Sequence, ViewReads};

use super::Reader;
use super::history::History;
use crate::facts::Model;
use crate::oracle::Cut;

/// The clients of the harness that read views as they are, whatever the option says. They also read paused views.
pub(crate) const LATEST_READERS: [&str; 2] = [super::FINAL_READER, "ending"];

#[derive(Default)]
pub(crate) struct Consistency {
    /// The option at the start of the run.
    default: ViewReads,
    /// A node may have started with another option since.
    has_changed: bool,
    /// The modes that readers have set.
    modes: BTreeMap<Reader, ViewReads>,
    /// In the order of their times.
    cuts: Vec<(Duration, Cut)>,
}

impl Consistency {
    pub(super) fn new(default: ViewReads) -> Consistency {
        let modes = LATEST_READERS.map(|name| (Reader::Client(name.to_string()), ViewReads::Latest)).into();
        Consistency { default, modes, ..Consistency::default() }
    }

    pub(crate) fn record_option(&mut self, mode: ViewReads) {
        self.has_changed |= mode != self.default;
    }

    pub(crate) fn record_cut(&mut self, at: Duration, cut: Cut) {
        self.cuts.push((at, cut));
    }

    /// `reader` has sent `SET view_reads`.
    pub(super) fn record_set(&mut self, reader: &Reader, mode: Option<ViewReads>) {
        let mode = mode.unwrap_or(self.default);
        if matches!(reader, Reader::Client(_)) || mode != ViewReads::Consistent {
            self.modes.insert(reader.clone(), mode);
        }
    }

    pub(super) fn is_owed_to(&self, reader: &Reader) -> bool {
        let is_known = matches!(reader, Reader::Client(_)) || !self.has_changed;
        is_known && *self.modes.get(reader).unwrap_or(&self.default) == ViewReads::Consistent
    }

    /// The cuts of `tables` that have every write from before `since`, the newest first.
    pub(super) fn recent(&self, tables: &[&TableDef], since: Duration, history: &History, model: &Model) -> Vec<&Cut> {
        let has_all = |cut: &Cut| tables.iter().flat_map(|table| &table.regions).all(|def| cut.contains_key(&def.id));
        let is_recent = |(region, sequence): (&RegionId, &Sequence)| {
            let is_view = model.table(region.table()).is_some_and(|table| table.view.is_some());
            is_view || *sequence >= history.between(*region, since, since)[0]
        };
        let later = self.cuts.iter().rev().take_while(|(at, _)| *at >= since).map(|(_, cut)| cut);
        let mut cuts = Vec::from_iter(later.filter(|cut| has_all(cut) && cut.iter().all(is_recent)));
        cuts.dedup();
        cuts
    }
}
