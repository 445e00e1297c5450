//! Assertions on a region's state. They run around each applied entry and each swap of the version.
//!
//! Part of the state comes from a manifest or from a peer's snapshot, and no such bytes may cause a panic. So an
//! invariant of that part is asserted only to be preserved: it must hold after a change if it held before.
//!
//! The checks of an entry take time for each index, pin, leg and source, but none for rows or files.

use std::collections::BTreeSet;

use super::State;
use super::fill::progress::{FillState, TargetState};
use crate::storage::FileId;
use crate::types::{ProcedureId, Sequence};

/// What the checks need to know of the state before a change.
pub(super) struct Before {
    sequence: Sequence,
    readable: Sequence,
    procedure: Option<ProcedureId>,
    generation: u64,
    manifest: u64,
    fill_stage: u8,
    fences: u128,
    was_sound: bool,
}

impl State {
    pub(super) fn before_entry(&self) -> Before {
        Before {
            sequence: self.side.sequence,
            readable: self.version.readable(),
            procedure: self.side.procedure,
            generation: self.version.generation,
            manifest: self.manifest.version,
            fill_stage: self.fill_stage(),
            fences: self.fences(),
            was_sound: self.flaw_of_metadata().is_none(),
        }
    }

    pub(super) fn before_swap(&self) -> Before {
        let before = self.before_entry();
        Before { was_sound: before.was_sound && self.flaw_of_files().is_none(), ..before }
    }

    pub(super) fn assert_after_entry(&self, before: &Before) {
        self.assert_copies_agree();
        assert!(self.side.sequence >= before.sequence, "an entry lowered the sequence");
        assert!(self.side.procedure >= before.procedure, "an entry forgot the last procedure");
        assert!(self.version.generation >= before.generation, "an entry went back to an earlier generation");
        assert!(self.fences() >= before.fences, "an entry lowered or forgot the fence of a source");
        assert!(self.fill_stage() >= before.fill_stage, "an entry moved a view back to an earlier state");
        if before.was_sound {
            assert_eq!(self.flaw_of_metadata(), None, "an entry broke an invariant");
            assert!(self.version.readable() >= before.readable, "an entry made dropped versions readable");
        }
    }

    pub(super) fn assert_after_swap(&self, before: &Before) {
        self.assert_copies_agree();
        // The pin of a new generation is derived here, whatever a snapshot says.
        let is_new = self.version.generation != before.generation;
        assert!(!(is_new && self.files_lack_a_pin()), "a compaction of the installed files would ignore a pin");
        // A snapshot starts a generation with a peer's state. A manifest that skips an edit was read from the disk.
        let is_own = self.version.generation == before.generation
            && (before.manifest..=before.manifest + 1).contains(&self.manifest.version);
        if before.was_sound && is_own {
            let flaw = self.flaw_of_metadata().or_else(|| self.flaw_of_files());
            assert_eq!(flaw, None, "a flush or a compaction broke an invariant");
            assert_eq!(self.side.sequence, before.sequence, "the rows changed within a generation, without an entry");
            assert!(self.version.readable() >= before.readable, "a swap made dropped versions readable");
        }
    }

    /// The progress of a view's fill. A sibling forgets that of its copy when it opens.
    fn filled_view(&self) -> Option<&TargetState> {
        self.side.filled.as_ref().filter(|_| self.table.view.is_some())
    }

    /// A region of a view passes these states in this order. A refill uses new regions.
    fn fill_stage(&self) -> u8 {
        match self.filled_view().map(|filled| &filled.state) {
            None => 0,
            Some(FillState::Filling) => 1,
            Some(FillState::Ready(_)) => 2,
            Some(FillState::Failed(_)) => 3,
        }
    }

    /// The sum of the sources' epochs. An entry changes at most one of them.
    fn fences(&self) -> u128 {
        let sources = self.filled_view().into_iter().flat_map(|filled| filled.sources.values());
        sources.map(|absorbed| u128::from(absorbed.epoch)).sum()
    }

    /// The version holds copies of the definition and of the metadata. They are derived here, so they always agree.
    fn assert_copies_agree(&self) {
        let State { table, version, side, .. } = self;
        let schema = version.schema();
        assert_eq!(table.schema.version, schema.version, "the definition and the rows have different schemas");
        assert_eq!(version.mutable.schema().version, schema.version, "the memtable has an outdated schema");
        assert_eq!(version.rules.appends_after, side.appends_after, "reads use another start of the append mode");
        assert!(version.indexes.len() <= schema.indexes().len(), "a dropped index still has a tree");
        assert!(schema.indexes().iter().all(|index| version.indexes.contains_key(&index.id)), "an index has no tree");
        for (_, tree) in version.trees() {
            assert!(tree.rules.ranges == side.ranges, "a tree has outdated range tombstones");
            assert_eq!(tree.generation, version.generation, "an index belongs to another generation");
        }
        let newest = version.mutable.sequences().map(|(_, newest)| newest);
        assert!(newest <= Some(side.sequence), "the memtable has a row after the region's sequence");
    }

    /// Compaction knows only the pin of the flushed entry. No later entry may pin an older sequence than that keeps.
    fn files_lack_a_pin(&self) -> bool {
        let flushed = &self.version.flushed;
        self.side.pinned().is_some_and(|pinned| pinned < flushed.pinned.unwrap_or(flushed.sequence))
    }

    fn flaw_of_metadata(&self) -> Option<&'static str> {
        let State { version, side, .. } = self;
        let legs = || side.legs.values();
        let ready = side.filled.as_ref().filter(|filled| matches!(filled.state, FillState::Ready(_)));
        first_flaw(&[
            (version.flushed.sequence > side.sequence, "the files are ahead of the applied entries"),
            (version.readable() > side.sequence, "the newest sequence is not readable"),
            (side.pinned().is_some_and(|pinned| pinned < version.readable()), "a pinned sequence is not readable"),
            (self.files_lack_a_pin(), "a compaction would ignore a pin"),
            (legs().any(|leg| leg.is_live && leg.done.is_none()), "a live leg has finished no round"),
            (legs().any(|leg| leg.is_live && leg.upto.is_some()), "a live leg has an open round"),
            (legs().any(|leg| leg.upto.is_some() && leg.upto < leg.done), "a round ends before its start"),
            (legs().any(|leg| leg.upto > Some(side.sequence)), "a round ends after the newest sequence"),
            (side.legs.keys().any(|leg| side.ended.contains(&leg.view)), "a detached view has a leg"),
            (ready.is_some_and(|filled| filled.broken > 0), "a ready view has broken groups"),
            (side.indexes.keys().any(|index| !version.indexes.contains_key(index)), "a dropped index has a backfill"),
            (side.checks.keys().any(|index| !side.indexes.contains_key(index)), "a dropped index has a check"),
        ])
    }

    fn flaw_of_files(&self) -> Option<&'static str> {
        let State { version, manifest, truncated, .. } = self;
        let flushed = &version.flushed;
        let open: BTreeSet<FileId> = version.files().chain(truncated).map(|sst| sst.meta().id).collect();
        let mut in_memory = version.memtables().filter_map(|memtable| memtable.sequences());
        first_flaw(&[
            (!open.iter().eq(manifest.files.keys()), "the open files are not those of the manifest"),
            (flushed.log_id != manifest.past.flushed, "the manifest has another flushed entry"),
            (flushed.sequence != manifest.past.sequence, "the manifest has another flushed sequence"),
            (version.files().any(|sst| sst.meta().last_sequence > flushed.sequence), "a file has unflushed rows"),
            (in_memory.any(|(oldest, _)| oldest <= flushed.sequence), "a memtable has flushed rows"),
        ])
    }
}

fn first_flaw(checks: &[(bool, &'static str)]) -> Option<&'static str> {
    checks.iter().find(|(is_flawed, _)| *is_flawed).map(|(_, flaw)| *flaw)
}
