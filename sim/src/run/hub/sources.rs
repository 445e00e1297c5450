//! What a run asks about the sources in the catalog.

use engine::catalog::TableDef;
use engine::types::RegionId;

use super::State;
use super::relations::Relations;
use crate::oracle::SourceOracle;

impl State {
    /// Why a running source is behind its topic. None: none is.
    pub(crate) fn source_lag(&self) -> Option<String> {
        self.relations().source_tables().find_map(|table| self.oracles.sources.lag(table))
    }

    /// The regions of all sources whose history is known.
    pub(crate) fn source_regions(&self) -> Vec<RegionId> {
        self.relations().source_tables().flat_map(|table| &table.regions).map(|region| region.id).collect()
    }
}

impl<'a> Relations<'a> {
    /// The first offset of the partition that some source still needs. None: no source reads the topic.
    pub(in crate::run) fn first_unread(self, sources: &SourceOracle, topic: &str, partition: u32) -> Option<u64> {
        let readers = self.source_tables().filter(|table| table.schema.source().is_some_and(|one| one.topic == topic));
        readers.map(|table| sources.least_offset(table, partition).unwrap_or(0)).min()
    }

    fn source_tables(self) -> impl Iterator<Item = &'a TableDef> {
        self.meta.tables().filter(move |table| !self.model.lacks_history && table.schema.source().is_some())
    }
}
