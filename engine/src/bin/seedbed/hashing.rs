//! Tells the operator if this build hashes with fixed seeds, as the simulator needs it to.

use std::hash::BuildHasher;

use datafusion::common::HashSet;

use crate::console;

pub(crate) fn note_fixed_seeds() {
    let hash_in_a_new_table = || HashSet::<u64>::new().hasher().hash_one(1u64);
    if hash_in_a_new_table() == hash_in_a_new_table() {
        console::note(
            "this build has fixed hash seeds, so chosen keys can slow it down. `cargo real` builds the optimized server",
        );
    }
}
