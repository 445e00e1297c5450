//! A region's part of a *cut*, the moment at which a consistent read sees several regions. `frontend::cut` describes
//! the protocol. Nothing here is logged.
//!
//! * `probe`: answers the frontend's requests.
//! * `pause`: briefly keeps the leader from applying entries.
//! * `hold`: briefly stops a view's live legs at a sequence.

pub(crate) mod hold;
pub(super) mod pause;
pub(crate) mod probe;
