//! Consistent reads: a statement sees its tables and views at one *cut*.
//!
//! Legs move independently, so a view can mix two moments of one table. A cut names one sequence in each region, such
//! that every view equals its query. Regions keep row versions, so a cut needs no stored state.
//!
//! A session asks meta's leader for a cut ([`reads`]). That node takes these steps ([`cutter`], [`survey`]):
//!
//! 1. **Hold.** The leader of each table region names its newest sequence, in a linearizable read. It limits the windows
//!    of the views' legs to that sequence. Writes continue.
//! 2. **Drain.** It answers when those legs have reached the sequence, and gives their progress and epochs.
//! 3. **Verify.** The regions of the next level of views give their sequences and positions, and drain their own readers.
//!    A pure function then decides whether each has exactly the sequences of its feeders ([`verify`]).
//! 4. **Release.** The holds end. The statement reads as of the cut.
//!
//! Step 3 alone gives safety. A lapsed hold, a new leader or a second cutter costs only a retry.
//!
//! Not here: a region's side of the steps (`region::fill::cut`).

mod cutter;
mod reads;
pub(super) mod survey;
pub(super) mod verify;

pub(crate) use cutter::Cutter;
pub(super) use reads::LastCut;
