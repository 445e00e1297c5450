//! The name of one run: `SEED[/SCHEDULE][:STEP,STEP]`.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Recipe {
    /// Decides the steps.
    pub seed: u64,
    /// Decides delays, the order of tasks and what a power loss keeps.
    pub schedule: u64,
    /// The sorted numbers of the steps that run. `None` keeps all.
    pub kept: Option<Vec<u64>>,
}

impl Recipe {
    pub fn of_seed(seed: u64) -> Recipe {
        Recipe { seed, schedule: seed, kept: None }
    }

    pub fn keeps(&self, step: u64) -> bool {
        self.kept.as_ref().is_none_or(|kept| kept.binary_search(&step).is_ok())
    }
}

impl FromStr for Recipe {
    type Err = String;

    fn from_str(text: &str) -> Result<Recipe, String> {
        let expected = || format!("expected SEED[/SCHEDULE][:STEPS] like \"86/86:1,4\", found \"{text}\"");
        let number = |part: &str| part.parse::<u64>().map_err(|_| expected());

        let (seeds, kept) = match text.split_once(':') {
            Some((seeds, steps)) => {
                let mut kept = steps.split_terminator(',').map(number).collect::<Result<Vec<_>, _>>()?;
                kept.sort_unstable();
                (seeds, Some(kept))
            }
            None => (text, None),
        };
        let (seed, schedule) = seeds.split_once('/').unwrap_or((seeds, seeds));
        Ok(Recipe { seed: number(seed)?, schedule: number(schedule)?, kept })
    }
}

impl fmt::Display for Recipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.seed, self.schedule)?;
        let Some(kept) = &self.kept else { return Ok(()) };
        write!(f, ":{}", kept.iter().map(u64::to_string).collect::<Vec<_>>().join(","))
    }
}
