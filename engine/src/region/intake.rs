//! A region's offsets and ingested files as of a recent sequence, and their restore.
//!
//! Rows have versions, and the [`Intake`] has none. A backup needs both at one sequence. So while a backup has a pin,
//! each replica keeps what its latest writes have replaced. That [`History`] is only in memory. If it does not reach
//! back to the sequence, the backup starts again.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::command::encode_outcome;
use super::{Region, State};
use crate::error::{Error, Invalid, Result};
use crate::protocol::intake::{BACKUP_PIN, Intake, KnownFile};
use crate::protocol::load::Piece;
use crate::protocol::region::{FileName, WriteAnswer};
use crate::protocol::source::Progress;
use crate::types::{LogId, Sequence};

/// The most writes that a history can undo. A backup asks right after it has chosen its sequences.
const HISTORY_WRITES_MAX: usize = 1_024;

/// What the latest writes have replaced in the intake.
pub(super) struct History {
    /// It has every change after this sequence.
    since: Sequence,
    /// Each with the sequence after its write, the oldest first.
    replaced: VecDeque<(Sequence, Replaced)>,
}

enum Replaced {
    Offsets(Progress),
    /// None: the region did not know a file of that name.
    File(String, Option<KnownFile>),
}

impl History {
    /// The history of a region that is at `since`, and cannot go back.
    pub(super) fn since(since: Sequence) -> History {
        History { since, replaced: VecDeque::new() }
    }

    fn push(&mut self, after: Sequence, replaced: Replaced) {
        self.replaced.push_back((after, replaced));
        if self.replaced.len() > HISTORY_WRITES_MAX
            && let Some((dropped, _)) = self.replaced.pop_front()
        {
            self.since = dropped;
        }
    }

    /// Takes `intake` from the present back to `upto`.
    fn undo(&self, intake: &mut Intake, upto: Sequence) {
        let mut files = BTreeMap::new();
        for (_, replaced) in self.replaced.iter().rev().take_while(|(after, _)| *after > upto) {
            match replaced {
                Replaced::Offsets(earlier) => {
                    Progress { offsets: intake.offsets, tracks: intake.tracks } = earlier.clone()
                }
                Replaced::File(name, earlier) => _ = files.insert(name, earlier),
            }
        }
        intake.files.retain(|file| !files.contains_key(&file.name));
        intake.files.extend(files.into_values().flatten().cloned());
    }
}

impl Region {
    /// The intake that belongs to the rows at `upto`, or to the newest ones.
    pub(crate) fn intake(&self, upto: Option<Sequence>) -> Result<Intake> {
        let state = self.state.lock();
        let upto = upto.unwrap_or(state.side.sequence);
        if upto < state.history.since {
            return Err(Error::TooOld { region: self.id, oldest: state.history.since });
        }

        let (offsets, tracks) = (state.side.source.clone(), state.side.tracks.clone());
        let mut intake = Intake { offsets, tracks, files: state.side.ingested.all() };
        state.history.undo(&mut intake, upto);
        Ok(intake)
    }

    /// Applies the entry `id`. An ALTER or a TRUNCATE ends the time for a restore, so a late copy cannot undo either.
    /// A source reads nothing before its RESUME, which is an ALTER.
    pub(super) fn apply_restore(&self, id: LogId, command: Bytes, intake: Intake) -> Bytes {
        self.finish(id, command, |state| {
            if state.side.procedure.is_some() {
                let message = format!("region {} was altered or truncated during its restore", self.id);
                return encode_outcome(&Err(Error::invalid(Invalid::Request, message)));
            }

            let sequence = state.side.sequence;
            state.side.source = intake.offsets;
            state.side.tracks = intake.tracks;
            for file in intake.files {
                state.side.ingested.restore(file, sequence);
            }
            encode_outcome(&Ok(state.no_rows()))
        })
    }
}

impl State {
    /// Remembers the file of the write that was just applied, among at most `limit` files.
    pub(super) fn record_file(&mut self, file: FileName, answer: WriteAnswer, limit: u64) {
        self.keep(|state| {
            let name = Piece::of(&file).map_or_else(|| file.name.clone(), |piece| piece.name);
            let earlier = state.side.ingested.known(&name);
            Replaced::File(name, earlier)
        });
        self.side.ingested.record(file, answer, limit);
    }

    /// Call it after the rows of a delivery were written, and before the offsets move.
    pub(super) fn keep_offsets(&mut self) {
        self.keep(|state| {
            Replaced::Offsets(Progress { offsets: state.side.source.clone(), tracks: state.side.tracks.clone() })
        });
    }

    fn keep(&mut self, replaced: impl FnOnce(&State) -> Replaced) {
        let after = self.side.sequence;
        if self.side.pins.keys().any(|name| name.starts_with(BACKUP_PIN)) {
            let replaced = replaced(self);
            self.history.push(after, replaced);
        } else {
            self.history = History::since(after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::load::FileProgress;

    fn file(name: &str, rows: u64) -> KnownFile {
        KnownFile { name: name.to_string(), progress: FileProgress { checksum: 1, pieces: None }, rows }
    }

    fn at_offset(offset: u64) -> Progress {
        let mut progress = Progress::default();
        progress.offsets.begin(0, 0, &[offset]);
        progress
    }

    #[test]
    fn a_history_undoes_the_writes_after_a_sequence() {
        let mut history = History::since(Sequence(0));
        history.push(Sequence(10), Replaced::File("a".into(), None));
        history.push(Sequence(20), Replaced::Offsets(at_offset(5)));
        history.push(Sequence(30), Replaced::File("a".into(), Some(file("a", 1))));
        history.push(Sequence(40), Replaced::Offsets(at_offset(6)));

        for (upto, offset, files) in
            [(0, 5, vec![]), (10, 5, vec![file("a", 1)]), (20, 6, vec![file("a", 1)]), (40, 7, vec![file("a", 2)])]
        {
            let mut intake = Intake { offsets: at_offset(7).offsets, files: vec![file("a", 2)], ..Intake::default() };
            history.undo(&mut intake, Sequence(upto));
            assert_eq!((intake.offsets.next(0), intake.files), (Some(offset), files), "{upto}");
        }
    }

    #[test]
    fn a_full_history_no_longer_reaches_its_first_write() {
        let mut history = History::since(Sequence(0));
        for after in 1..=HISTORY_WRITES_MAX as u64 + 1 {
            history.push(Sequence(after), Replaced::Offsets(at_offset(after)));
        }
        assert_eq!(history.since, Sequence(1));
    }
}
