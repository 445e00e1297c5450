//! The check that ends the fill of a unique index.
//!
//! The leader reads the complete index in order, and looks for equal neighbours. It logs its cursor, or a *suspect*
//! value. The rows may have changed since that read, so each replica looks the suspect up when it applies the entry. The
//! fill fails only if two entries still have it. No new duplicate can arise meanwhile, so the check needs no pin.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Values, end_of, entries_with, value_text};
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
use crate::region::Region;
use crate::region::command::encode_outcome;
use crate::region::index::Stage;
use crate::storage::merge::Limit;
use crate::storage::rows::Rows;
use crate::storage::scan::Scan;
use crate::types::{IndexDef, IndexId, Key, LogId, Position, Sequence, index_column};

/// The state of a unique index in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::region) enum Check {
    /// The check goes on after this key, once the backfill is complete. None: at the first entry.
    After(Option<Key>),
    /// The region has no duplicate.
    Passed,
    /// It had this duplicate.
    Failed(Error),
}

/// A logged step of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStep {
    /// The index.
    pub index: IndexId,
    /// The term of the leader that read the entries.
    pub term: u64,
    /// The cursor that the step continues.
    pub from: Option<Key>,
    /// What the leader found after it.
    pub finding: Finding,
}

/// What a leader found among some entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// No neighbours are equal up to this entry.
    Distinct(Key),
    /// Two neighbours have this value, and no earlier ones are equal.
    Suspect(Key),
    /// No neighbours are equal up to the end of the index.
    End,
}

impl Check {
    pub(in crate::region) fn failure(&self) -> Option<Error> {
        if let Check::Failed(error) = self { Some(error.clone()) } else { None }
    }
}

impl Region {
    /// Reads the step after `from` for the leader of `term`, up to `rows` and `bytes`. Also returns its entry count.
    pub(crate) async fn check_step(
        &self,
        index: &IndexDef,
        term: u64,
        from: Option<Key>,
        (rows, bytes): (usize, usize),
    ) -> Result<(CheckStep, u64)> {
        let (version, upto) = {
            let state = self.state.lock();
            (state.version.clone(), state.side.sequence)
        };
        let dropped = || Error::invalid(Invalid::UnknownIndex, format!("index {} was dropped", index.name));
        let tree = version.indexes.get(&index.id).ok_or_else(dropped)?;

        let columns = (0..index.columns.len()).map(index_column).collect();
        let after = from.clone().map(|key| Position { key, sequence: Sequence(0) });
        let mut scan = Scan { columns, upto, after, ..Scan::default() };
        let limit = Limit { rows, bytes, taken: rows.saturating_mul(16) };
        let page = loop {
            let page = tree.scan_uncached(&scan, rows)?.page(limit).await.map_err(|err| self.noticed(err))?;
            match page.next {
                // The page ended before any entry was resolved. A cursor must follow an entry, so read on.
                Some(next) if next.sequence > Sequence(0) => scan.after = Some(next),
                _ => break page,
            }
        };

        let finding = match (first_suspect(index, from.as_ref(), &page.batches), &page.next) {
            (Some(value), _) => Finding::Suspect(value),
            (None, Some(next)) => Finding::Distinct(next.key.detached()),
            (None, None) => Finding::End,
        };
        let read = page.batches.iter().map(|rows| rows.keys.len() as u64).sum();
        Ok((CheckStep { index: index.id, term, from, finding }, read))
    }

    /// Applies a step. One that does not start at the cursor is only counted, and its outcome has 0 rows in place of 1.
    pub(in crate::region) async fn apply_check(&self, id: LogId, command: Bytes, step: CheckStep) -> Result<Bytes> {
        let CheckStep { index, term, from, finding } = step;
        let is_next = matches!(self.state.lock().side.stage(index), Some(Stage::Check(cursor)) if cursor == from);
        let next = match finding {
            _ if !is_next => None,
            Finding::Distinct(last) => Some(Check::After(Some(last))),
            Finding::End => Some(Check::Passed),
            Finding::Suspect(value) => match self.examine(index, &value).await {
                Err(err) => return Err(self.until_repaired(err).await),
                Ok(check) => Some(check),
            },
        };

        let outcome = self.finish(id, command, |state| {
            match (state.side.indexes.get_mut(&index), &next) {
                (Some(backfill), Some(check)) => {
                    backfill.continue_in(term);
                    state.side.checks.insert(index, check.clone());
                }
                (Some(backfill), None) => backfill.retries += 1,
                (None, _) => {}
            }
            let failure = next.as_ref().and_then(Check::failure);
            encode_outcome(
                &failure.map_or(Ok(WriteAnswer { rows: u64::from(is_next), sequence: state.side.sequence }), Err),
            )
        });

        if let Some(check) = next {
            let (region, replica) = (self.id, self.spec.replica);
            self.engine.events.emit(|| match check {
                Check::Failed(_) => Event::DuplicateFound { region, replica, index },
                _ => Event::UniqueChecked { region, replica, index, is_last: check == Check::Passed },
            });
            if !matches!(check, Check::After(_)) {
                self.legs_changed();
            }
        }
        Ok(outcome)
    }

    /// Fails the check if two entries have `value` now. Otherwise it goes on after that value.
    async fn examine(&self, index: IndexId, value: &Key) -> Result<Check> {
        let version = self.version();
        let mut entries = entries_with(&version.indexes[&index], &[&value.0[..]])?;
        let mut found = 0;
        while found < 2 {
            match entries.next().await? {
                Some(rows) => found += rows.keys.len(),
                None => return Ok(Check::After(Some(end_of(&value.0)))),
            }
        }

        let def = version.schema().indexes().iter().find(|def| def.id == index).expect("it has a tree");
        let value = value_text(version.schema(), def, &value.0);
        let message = format!("unique index {} was not created, because two rows have {value}", def.name);
        Ok(Check::Failed(Error::invalid(Invalid::UniqueViolation, message)))
    }
}

/// The first value in `batches` that the entry before it has too. The cursor `from` stands before the first entry.
fn first_suspect(index: &IndexDef, from: Option<&Key>, batches: &[Rows]) -> Option<Key> {
    let mut previous = from;
    for rows in batches {
        let values = Values::of(&rows.batch, index);
        for (at, key) in rows.keys.iter().enumerate() {
            if let (Some(previous), Some(value)) = (previous.replace(key), values.get(at))
                && previous.0.starts_with(value)
            {
                return Some(Key(value.to_vec().into()));
            }
        }
    }
    None
}
