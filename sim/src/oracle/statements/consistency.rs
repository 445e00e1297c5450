//! Knows which clients must read consistently, and the cuts at which they may. Checks that each cut is a real moment.
//!
//! A session at a node loses its settings with its connection. So it must read consistently only if the node's option
//! says so, and no client of that node has asked for anything else.
//!
//! A workload's query is compared with a cut if it reads a view or combines rows of several regions.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::{RegionId, Sequence, ViewReads};

use super::Reader;
use super::history::History;
use crate::facts::Model;
use crate::oracle::clients::NAME;
use crate::oracle::{Cut, Violation, fail};
use crate::text::in_seconds;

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

    /// Fails unless the tables of `cut` can have had its sequences at the same time.
    pub(super) fn record_cut(
        &mut self,
        at: Duration,
        cut: Cut,
        history: &History,
        model: &Model,
    ) -> Result<(), Violation> {
        let of_tables = cut.iter().filter(|(region, _)| !is_view(model, **region));
        let spans =
            Vec::from_iter(of_tables.map(|(region, sequence)| (region, sequence, history.span(*region, *sequence))));
        let first_left = spans.iter().min_by_key(|(.., span)| span.until);
        let last_reached = spans.iter().max_by_key(|(.., span)| span.from);
        if let Some((earlier, later)) =
            first_left.zip(last_reached).filter(|(left, reached)| left.2.until < reached.2.from)
        {
            let evidence = [
                format!(
                    "it has region {} at {}, whose leader applied a later write at {}",
                    earlier.0,
                    earlier.1,
                    in_seconds(earlier.2.until)
                ),
                format!(
                    "it has region {} at {}, which no replica reached before {}",
                    later.0,
                    later.1,
                    in_seconds(later.2.from)
                ),
            ];
            return fail(NAME, "a cut has a write without an earlier one", evidence);
        }
        self.cuts.push((at, cut));
        Ok(())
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

    /// The cuts that have every write from before `since`, the newest first.
    pub(super) fn recent(&self, since: Duration, history: &History, model: &Model) -> Vec<&Cut> {
        let is_recent = |(region, sequence): (&RegionId, &Sequence)| {
            is_view(model, *region) || history.span(*region, *sequence).until >= since
        };
        let later = self.cuts.iter().rev().take_while(|(at, _)| *at >= since).map(|(_, cut)| cut);
        Vec::from_iter(later.filter(|cut| cut.iter().all(is_recent)))
    }
}

fn is_view(model: &Model, region: RegionId) -> bool {
    model.table(region.table()).is_none_or(|table| table.view.is_some())
}
