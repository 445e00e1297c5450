//! `sim upgrade`

use std::path::PathBuf;

use clap::Args;

use super::run::{Run, program};
use super::{Ended, Failure};
use crate::sweep::mode::Mode;
use crate::sweep::upgrade::OldSim;

/// The options of `run` that need a plain simulation.
const ONLY_OF_RUN: [&str; 7] = ["real", "failed", "update_snapshots", "shrink", "shrink_for", "profile", "vary"];

#[derive(Debug, Args)]
#[command(mut_args(|arg| if ONLY_OF_RUN.contains(&arg.get_id().as_str()) { arg.hide(true) } else { arg }))]
pub(super) struct Upgrade {
    /// The `sim` program of the earlier release. It begins each run.
    #[arg(long, value_name = "OLD-SIM", conflicts_with_all = ONLY_OF_RUN)]
    from: PathBuf,
    #[command(flatten)]
    run: Run,
}

impl Upgrade {
    pub(super) fn run(mut self) -> Ended {
        let old = OldSim::open(program("--from", &self.from)?);
        self.run.mode = Mode::Upgrade(old.map_err(|err| Failure::usage(format!("--from: {err}")))?);
        self.run.run()
    }
}
