//! The released generators. Their scenarios lack what the released types cannot hold.

use std::path::Path;

use super::scenario::Scenario;
use crate::fuzz::Generator;

impl Generator {
    /// The scenario of `seed` as a file that runs by itself, and that [`parse`](crate::scenario::parse) reads.
    ///
    /// It lacks what a [`Scenario`] cannot hold, such as the environment. `sim fuzz --print` prints all of it.
    pub fn text(self, seed: u64) -> String {
        self.print((&Scenario::from(&self.draw(seed))).into(), seed)
    }

    /// The scenario of `seed`, as if it had been read from a file in `directory`.
    pub fn scenario(self, seed: u64, directory: &Path) -> Result<Scenario, String> {
        self.generate(seed, directory).map(|full| Scenario::from(&full))
    }
}

/// The scenario of `seed`, as if it had been read from a file in `directory`.
pub fn scenario(seed: u64, directory: &Path) -> Result<Scenario, String> {
    Generator::Long.scenario(seed, directory)
}

/// The scenario of `seed` as a file that runs by itself.
pub fn text(seed: u64) -> String {
    Generator::Long.text(seed)
}

pub(crate) mod swarm {
    use super::{Generator, Path, Scenario};

    /// The scenario of `seed`, as if it had been read from a file in `directory`.
    pub fn scenario(seed: u64, directory: &Path) -> Result<Scenario, String> {
        Generator::Short.scenario(seed, directory)
    }

    /// The scenario of `seed` as a file that runs by itself.
    pub fn text(seed: u64) -> String {
        Generator::Short.text(seed)
    }
}
