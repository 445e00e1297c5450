//! The switches of the mutants. This file becomes a module of each mutated crate.

use std::io::Write;
use std::sync::atomic::{AtomicU8, Ordering};

const UNREACHED: u8 = 0;
const OFF: u8 = 1;
const ON: u8 = 2;

static STATES: [AtomicU8; 1 << 16] = [const { AtomicU8::new(UNREACHED) }; 1 << 16];

/// Whether the mutant `id`, whose state is in `slot`, is switched on.
#[inline(never)]
pub fn on(slot: usize, id: &str) -> bool {
    if STATES[slot].load(Ordering::Relaxed) == UNREACHED {
        STATES[slot].store(reach(id), Ordering::Relaxed);
    }
    STATES[slot].load(Ordering::Relaxed) == ON
}

/// Notes the mutant at once, because it may abort the process.
#[cold]
fn reach(id: &str) -> u8 {
    let Some(path) = std::env::var_os("MUTANTS_REACHED") else { return OFF };
    let file = std::fs::File::options().create(true).append(true).open(path);
    if file.and_then(|mut file| file.write_all(format!("{id}\n").as_bytes())).is_err() {
        // A panic would count as a finding.
        std::process::exit(16);
    }
    if std::env::var("MUTANTS_ON").is_ok_and(|ids| ids.split(',').any(|one| one == id)) { ON } else { OFF }
}
