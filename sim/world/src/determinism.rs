//! Gives hash maps the same iteration order in every process.
//!
//! With time, network, disk and randomness simulated, the remaining nondeterminism is hashers that take their seeds
//! from addresses or from the system:
//!
//! - ahash gets fixed seeds from [`settle`], which must run before the first map is created.
//! - foldhash, the default of hashbrown, has no such switch. The workspace replaces it with a stand-in from `sim/foldhash`.
//! - madsim seeds the hasher of `std` on the simulation's thread. That hasher counts the maps created on a thread, so
//!   the order of a map may depend on how many were created before it.

use std::fmt;
use std::thread;

/// The seed of the short simulation in which ahash takes its keys. The value is arbitrary.
const KEYS: u64 = 0x5eed_bed0;

/// [`settle`] was called too late or twice. Maps created before it iterate in a different order in each process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsettled;

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the hashers were seeded after the first hash map was created, or twice")
    }
}

impl std::error::Error for Unsettled {}

/// Gives ahash fixed seeds. Call it once, outside a simulation, before any ahash map is created.
pub fn settle() -> Result<(), Unsettled> {
    ahash::random_state::set_random_source(Same).map_err(|_| Unsettled)?;
    // ahash also takes keys from the system when the first map is created. Inside a simulation madsim supplies those
    // bytes from its seed, so create that map in a simulation with a constant seed. It needs its own thread, because
    // madsim also seeds the thread's `std` hashers.
    thread::spawn(|| {
        let simulation = madsim::runtime::Runtime::with_seed_and_config(KEYS, madsim::Config::default());
        simulation.block_on(async { ahash::RandomState::new() });
    })
    .join()
    .map_err(|_| Unsettled)
}

/// Gives every map the same seed, so that its order depends only on its content.
struct Same;

impl ahash::random_state::RandomSource for Same {
    fn gen_hasher_seed(&self) -> usize {
        1
    }
}

#[cfg(test)]
#[expect(clippy::print_stdout, reason = "child processes report on it")]
mod tests {
    use std::collections::HashMap;
    use std::hash::BuildHasher;
    use std::process::Command;

    use super::*;

    /// Runs the ignored test `name` in a child process and returns its output. The child has randomized addresses, and
    /// an environment of `padding` bytes that shifts its stack.
    fn child(name: &str, padding: usize) -> String {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact", "--nocapture", &format!("determinism::tests::{name}")])
            .env_clear()
            .env("PADDING", "x".repeat(padding))
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        let lines: Vec<&str> = text.lines().filter(|line| line.contains("order")).collect();
        assert!(!lines.is_empty(), "{text}");
        lines.join("\n")
    }

    fn order<S: BuildHasher + Default>() -> String {
        // Earlier maps must not matter.
        let mut map: HashMap<String, u32, S> = HashMap::default();
        map.extend((0..100).map(|key| (format!("key {key}"), key)));
        let values: Vec<u32> = map.into_values().collect();
        format!("order {values:?}")
    }

    /// Runs `work` in a simulation on a fresh thread, as a worker does.
    fn simulated(work: fn() -> String) -> String {
        thread::spawn(move || {
            madsim::runtime::Runtime::with_seed_and_config(7, madsim::Config::default()).block_on(async { work() })
        })
        .join()
        .unwrap()
    }

    #[test]
    #[ignore = "run by others as a child process"]
    fn child_with_maps() {
        settle().unwrap();
        let first = order::<ahash::RandomState>();
        assert_eq!(order::<ahash::RandomState>(), first, "every map has the same seed");
        println!("{first}\nstd's {}", simulated(order::<std::hash::RandomState>));
        assert_eq!(settle(), Err(Unsettled));
    }

    #[test]
    #[ignore = "run by others as a child process"]
    fn child_with_foldhash() {
        let (one, two) = (order::<foldhash_0_1::fast::RandomState>, order::<foldhash_0_2::fast::RandomState>);
        assert_eq!((one(), two()), (one(), two()), "every map has the same seed");
        println!("{}\n{}", one(), two());
        let (one, two) = (order::<foldhash_0_1::quality::RandomState>, order::<foldhash_0_2::quality::RandomState>);
        println!("{}\n{}", one(), two());
    }

    #[test]
    fn maps_have_the_same_order_in_every_process() {
        let first = child("child_with_maps", 0);
        for padding in [1, 100, 5000, 9999] {
            assert_eq!(child("child_with_maps", padding), first);
        }
    }

    #[test]
    fn maps_of_hashbrown_have_the_same_order_in_every_process() {
        let first = child("child_with_foldhash", 0);
        for padding in [1, 100, 5000, 9999] {
            assert_eq!(child("child_with_foldhash", padding), first);
        }
    }
}
