//! The stored form of a table's options, and of its source or sink.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::ColumnId;
use super::options::{MergeMode, TableOptions};
use super::sink::{FormerKeyTypes, Heritage, Refill, Replacement, SinkDef};
use super::source::{Reading, SourceControl, SourceDef, StartAt};

/// The options of a table, and its source or sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredOptions", into = "StoredOptions")]
pub(super) struct Settings {
    pub options: TableOptions,
    pub source: Option<SourceDef>,
    pub reading: Reading,
    pub sink: Option<SinkDef>,
    pub replacement: Option<Box<Replacement>>,
    /// The columns that hold instants. Only a view that is no sink has any.
    pub instants: BTreeSet<ColumnId>,
    /// The number of regions since the table's last split.
    pub split_regions: Option<u32>,
}

impl Settings {
    /// None: the table is not a source.
    pub(crate) fn control(&mut self, control: SourceControl) -> Option<()> {
        let source = self.source.as_mut()?;
        match control {
            SourceControl::Pause => source.is_paused = true,
            SourceControl::Resume => {
                source.is_paused = false;
                source.resumes += 1;
            }
            SourceControl::OnError(on_error) => source.on_error = on_error,
            SourceControl::Restart => {
                source.start = StartAt::Earliest;
                self.reading.restarts += 1;
            }
            SourceControl::Decimals(decimals) => self.reading.decimals = Some(decimals),
        }
        Some(())
    }
}

/// The stored form of [`Settings`]. postcard can extend only an enum, so a source or a sink is a variant of the merge
/// mode. Any other table has the bytes of its [`TableOptions`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "TableOptions")]
struct StoredOptions {
    merge_mode: StoredMode,
    ttl_ms: Option<u64>,
    compaction_window_ms: Option<u64>,
    compaction_active_runs: Option<u64>,
    compaction_inactive_runs: Option<u64>,
    memtable_rows: Option<u64>,
    memtable_bytes: Option<u64>,
    flush_interval_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "MergeMode")]
enum StoredMode {
    LastRow,
    LastNonNull,
    Append,
    Source(MergeMode, SourceDef),
    SourceWith(MergeMode, SourceDef, Reading),
    Sink(SinkDef),
    RefilledSink(SinkDef, Refill),
    HeirSink(SinkDef, Refill, Box<Heritage>),
    Replacement(MergeMode, Box<Replacement>),
    SinkWith(SinkDef, Box<SinkExtras>),
    LenientSink { sink: SinkDef, extras: Box<SinkExtras>, accepts_duplicates: bool, sweeps: bool },
    ViewWithInstants(BTreeSet<ColumnId>),
    Split(MergeMode, u32),
}

/// What the bytes of a [`SinkDef`] lack, as of format 15.
#[derive(Serialize, Deserialize)]
struct SinkExtras {
    accepts_retention: bool,
    refill: Option<Refill>,
    heritage: Option<(Heritage, FormerKeyTypes)>,
}

impl SinkExtras {
    fn added_to(&self, sink: &SinkDef) -> SinkDef {
        let whole = |(heritage, former_key_types)| Box::new(Heritage { former_key_types, ..heritage });
        let SinkExtras { accepts_retention, refill, ref heritage } = *self;
        SinkDef { accepts_retention, refill, heritage: heritage.clone().map(whole), ..sink.clone() }
    }
}

impl StoredMode {
    fn of_sink(mut sink: SinkDef) -> StoredMode {
        let former_key_types = sink.heritage().former_key_types;
        let SinkDef { accepts_duplicates, sweeps, .. } = sink;
        let is_lenient = accepts_duplicates || sweeps;
        if is_lenient || sink.accepts_retention || !former_key_types.is_empty() {
            let heritage = sink.heritage.take().map(|heritage| (*heritage, former_key_types));
            let extras = SinkExtras { accepts_retention: sink.accepts_retention, refill: sink.refill, heritage };
            return match is_lenient {
                true => StoredMode::LenientSink { sink, extras: Box::new(extras), accepts_duplicates, sweeps },
                false => StoredMode::SinkWith(sink, Box::new(extras)),
            };
        }
        match (sink.refill, sink.heritage.take()) {
            (Some(refill), Some(heritage)) => StoredMode::HeirSink(sink, refill, heritage),
            (Some(refill), None) => StoredMode::RefilledSink(sink, refill),
            (None, _) => StoredMode::Sink(sink),
        }
    }
}

impl From<Settings> for StoredOptions {
    fn from(settings: Settings) -> StoredOptions {
        let Settings { options, source, reading, sink, replacement, instants, split_regions } = settings;
        let merge_mode = match (options.merge_mode, source, replacement) {
            (mode, ..) if let Some(regions) = split_regions => StoredMode::Split(mode, regions),
            (mode, Some(source), _) if reading == Reading::default() => StoredMode::Source(mode, source),
            (mode, Some(source), _) => StoredMode::SourceWith(mode, source, reading),
            (mode, None, Some(replacement)) => StoredMode::Replacement(mode, replacement),
            (MergeMode::LastRow, None, None) if !instants.is_empty() => StoredMode::ViewWithInstants(instants),
            (MergeMode::LastRow, None, None) => sink.map_or(StoredMode::LastRow, StoredMode::of_sink),
            (MergeMode::LastNonNull, None, None) => StoredMode::LastNonNull,
            (MergeMode::Append, None, None) => StoredMode::Append,
        };
        StoredOptions {
            merge_mode,
            ttl_ms: options.ttl_ms,
            compaction_window_ms: options.compaction_window_ms,
            compaction_active_runs: options.compaction_active_runs,
            compaction_inactive_runs: options.compaction_inactive_runs,
            memtable_rows: options.memtable_rows,
            memtable_bytes: options.memtable_bytes,
            flush_interval_ms: options.flush_interval_ms,
        }
    }
}

impl From<StoredOptions> for Settings {
    fn from(stored: StoredOptions) -> Settings {
        let reading =
            if let StoredMode::SourceWith(.., reading) = stored.merge_mode { reading } else { Reading::default() };
        let sink = match &stored.merge_mode {
            StoredMode::Sink(sink) => Some(sink.clone()),
            StoredMode::RefilledSink(sink, refill) => Some(SinkDef { refill: Some(*refill), ..sink.clone() }),
            StoredMode::HeirSink(sink, refill, heritage) => {
                Some(SinkDef { refill: Some(*refill), heritage: Some(heritage.clone()), ..sink.clone() })
            }
            StoredMode::SinkWith(sink, extras) => Some(extras.added_to(sink)),
            &StoredMode::LenientSink { ref sink, ref extras, accepts_duplicates, sweeps } => {
                Some(SinkDef { accepts_duplicates, sweeps, ..extras.added_to(sink) })
            }
            _ => None,
        };
        let replacement = if let StoredMode::Replacement(_, it) = &stored.merge_mode { Some(it.clone()) } else { None };
        let instants =
            if let StoredMode::ViewWithInstants(ids) = &stored.merge_mode { ids.clone() } else { BTreeSet::new() };
        let split_regions = if let StoredMode::Split(_, regions) = stored.merge_mode { Some(regions) } else { None };
        let (merge_mode, source) = match stored.merge_mode {
            StoredMode::LastRow
            | StoredMode::ViewWithInstants(_)
            | StoredMode::Sink(_)
            | StoredMode::RefilledSink(..)
            | StoredMode::HeirSink(..)
            | StoredMode::SinkWith(..)
            | StoredMode::LenientSink { .. } => (MergeMode::LastRow, None),
            StoredMode::Replacement(mode, _) | StoredMode::Split(mode, _) => (mode, None),
            StoredMode::LastNonNull => (MergeMode::LastNonNull, None),
            StoredMode::Append => (MergeMode::Append, None),
            StoredMode::Source(mode, source) | StoredMode::SourceWith(mode, source, _) => (mode, Some(source)),
        };
        let options = TableOptions {
            merge_mode,
            ttl_ms: stored.ttl_ms,
            compaction_window_ms: stored.compaction_window_ms,
            compaction_active_runs: stored.compaction_active_runs,
            compaction_inactive_runs: stored.compaction_inactive_runs,
            memtable_rows: stored.memtable_rows,
            memtable_bytes: stored.memtable_bytes,
            flush_interval_ms: stored.flush_interval_ms,
        };
        Settings { options, source, reading, sink, replacement, instants, split_regions }
    }
}
