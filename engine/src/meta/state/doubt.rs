//! Finds the entries that the survivor of meta must not commit.
//!
//! A later leader may have discarded the end of the survivor's log, and have used the same ids for other things. An
//! entry there that starts or aborts a procedure could drop or alter what has been in use since. Without the entry
//! nothing is destroyed: the catalog follows the regions.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::MetaState;
use crate::error::Result;
use crate::meta::command::{Command, Entry, Progress};
use crate::types::LogId;

/// The first entry of `tail` that starts or aborts a procedure, and is not known to be committed. `state` has all
/// entries before `tail`.
pub(crate) fn first_doubtful(
    mut state: MetaState,
    tail: &[(LogId, Bytes)],
    mut committed: Option<LogId>,
) -> Result<Option<LogId>> {
    let steps = |state: &MetaState| Vec::from_iter(state.procedures().map(|one| (one.id, one.step)));
    let mut reached_by = BTreeMap::from_iter(steps(&state).into_iter().map(|step| (step, None)));
    let mut decisions = Vec::new();
    for (id, bytes) in tail {
        let entry = Entry::decode(bytes)?;
        let mut aborts = None;
        if let Command::Advance { procedure, from, progress, .. } = &entry.command {
            // A leader works on a step only after it has applied the entry that began it.
            committed = committed.max(reached_by.get(&(*procedure, *from)).copied().flatten());
            aborts = Some(matches!(progress, Progress::Refused(_) | Progress::GivenUp(_)));
        }

        let next = state.next.procedure;
        state.apply_entry(entry);
        // Any other progress reports what the regions have done.
        if aborts.unwrap_or(state.next.procedure != next) {
            decisions.push(*id);
        }
        for step in steps(&state) {
            reached_by.entry(step).or_insert(Some(*id));
        }
    }
    Ok(decisions.into_iter().find(|id| Some(*id) > committed))
}
