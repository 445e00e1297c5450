//! A *cut* is one moment of some regions: a sequence for each. The tables had these sequences at the same time, after
//! the cut was asked for, and each view equals its query over them. Regions keep row versions, so a cut needs no stored
//! state.
//!
//! A frontend takes its own cuts ([`cutter`]). It probes the leaders of the regions ([`survey`]), and two rules decide
//! whether their answers form a cut ([`verify`]):
//!
//! * Each region of a table names the same sequence in two rounds. All of them then had it between the rounds. A single
//!   region needs one round.
//! * Each region of a view is at the position at which it has exactly the sequences of its feeders.
//!
//! At rest, one round satisfies both rules, because the last cut counts as the first round. Under writes, the regions
//! must be stopped:
//!
//! 1. **Pause.** The leader of each table region names its sequence, and applies no entry until the next round.
//! 2. **Hold.** It names its sequence again, and limits the windows of the views' legs to it. Writes continue.
//! 3. **Drain.** It answers when those legs have reached the sequence.
//! 4. **Verify.** The regions of the next level of views give their positions, and drain their own readers.
//! 5. **Release.** The holds end. The statement reads as of the cut.
//!
//! The two rules alone give safety. A lapsed pause or hold, or a new leader, costs only a retry. The holds of several
//! frontends cannot deadlock. A region that has moved since its pause takes no hold, so the holds of a cut are one real
//! moment, and the earliest cut is ahead of none in any region.
//!
//! Not here: a region's side of the steps (`region::cut::probe`), and which statements need a cut ([`reads`]).

mod cutter;
mod queue;
mod reads;
pub(super) mod survey;
pub(super) mod verify;

pub(super) use cutter::{Cutter, Taking, Wanted};
pub(super) use reads::LastCut;
pub(super) use verify::Cut;
