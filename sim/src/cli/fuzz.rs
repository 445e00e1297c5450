//! `sim fuzz`

use clap::Args;

use super::run::Run;
use super::{Ended, Failure, say};
use crate::outcome::Outcome;
use crate::search::generate;
use crate::sweep::seeds::{END, Wanted};

/// Scenarios without `--seeds` and `--for`.
const SOME: u64 = 20;
const SEEDS: &str =
    "N fresh seeds, the range a..b (b included), a list, or `git` for one derived from the commit [default: 20]";

pub(super) const DRAWS_ITS_OPTIONS: &str = "--vary needs a written scenario: a generated one draws its own options";

#[derive(Debug, Args)]
#[command(mut_arg("scenarios", |arg| arg.hide(true)), mut_arg("pinned", |arg| arg.hide(true)))]
#[command(mut_arg("update_snapshots", |arg| arg.hide(true)), mut_arg("vary", |arg| arg.hide(true)))]
#[command(mut_arg("seeds", |arg| arg.help(SEEDS)), mut_arg("real", |arg| arg.hide(true)))]
#[command(mut_arg("exclude", |arg| arg.hide(true)))]
pub(super) struct Fuzz {
    /// Print the scenario of this seed and run nothing.
    #[arg(long, value_name = "SEED", value_parser = clap::value_parser!(u64).range(..END))]
    print: Option<u64>,
    /// Changes nothing: there is one generator.
    #[arg(long, hide = true)]
    short: bool,
    #[command(flatten)]
    run: Run,
}

impl Fuzz {
    pub(super) fn run(self) -> Ended {
        let Fuzz { print, short: _, mut run } = self;
        let has_names = !run.scenarios.is_empty() || !run.exclude.is_empty();
        if has_names || run.pinned || run.update_snapshots || run.real.is_some() {
            return Err(Failure::usage(
                "`fuzz` generates its scenarios, so it takes no names, pinned seeds, snapshots or server; `run` does",
            ));
        }
        if run.vary {
            return Err(Failure::usage(DRAWS_ITS_OPTIONS));
        }
        if let Some(seed) = print {
            say(generate::file_text(seed).trim_end());
            return Ok(Outcome::Pass);
        }
        if run.seeds.is_none() && run.seed.is_empty() && run.time.is_none() {
            run.seeds = Some(Wanted::Fresh(SOME));
        }
        run.is_generated = true;
        run.run()
    }
}
