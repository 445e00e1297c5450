//! Tests whether a failure also needs the faults before its cause.
//!
//! Muting a fault changes the schedule after it, and that alone can hide the failure. So a fault counts as needed only if
//! reseeded runs that keep it still fail.

use super::answer::{Count, Earlier, Need};
use super::search::Ending;
use super::{Failed, Halt};
use crate::outcome::injected::InjectedFault;
use crate::plan::{At, Branch, Mute};
use crate::run::fork::Fork;

impl Earlier {
    pub(super) fn untested(fault: &InjectedFault) -> Earlier {
        Earlier { fault: fault.clone(), need: Need::Untested, without: Count::default(), with: Count::default() }
    }
}

/// Tests `earlier`, latest first. No further fault is tested after `budget` runs.
pub(super) fn test(failed: &Failed<'_>, earlier: &mut [Earlier], budget: u64, is_cut_short: bool) -> Result<(), Halt> {
    let fails_from = |event: u64, mutes: Vec<Mute>, reseed: Option<Branch>| -> Result<bool, Halt> {
        let fork = Fork { mutes, branches: Vec::from_iter(reseed), ..Fork::at(At::Event(event)) };
        Ok(failed.run(&fork, is_cut_short)? == Ending::Failed)
    };
    let first = earlier.iter().map(|one| one.fault.events_before).min().unwrap_or(0);
    if earlier.len() > 1 && fails_from(first, earlier.iter().map(|one| Mute::one(&one.fault)).collect(), None)? {
        for one in earlier {
            (one.need, one.without) = (Need::NotNeeded, Count { runs: 1, failed: 1 });
        }
        return Ok(());
    }
    let mut spent = 0;
    for Earlier { fault, need, without, with } in earlier {
        let fails = |mutes, reseed| fails_from(fault.events_before, mutes, reseed);
        let reseed = |salt| Some(Branch { reseed: Some(salt), ..Branch::at(At::Event(fault.events_before)) });
        let mut test = || {
            // This run keeps the seed's draws, so it is the most likely to fail.
            if without.add(fails(vec![Mute::one(fault)], None)?) {
                return Ok(Need::NotNeeded);
            }
            while !with.is_telling() {
                if with.runs >= 2 * with.failed + 2 {
                    return Ok(Need::Unclear);
                }
                let has_failed = fails(Vec::new(), reseed(with.runs + 1))?;
                with.add(has_failed);
            }
            while without.runs < with.runs {
                let has_failed = fails(vec![Mute::one(fault)], reseed(without.runs))?;
                if without.add(has_failed) {
                    return Ok(Need::NotNeeded);
                }
            }
            Ok::<Need, Halt>(Need::Needed)
        };
        let found = test()?;
        *need = found;
        spent += without.runs + with.runs;
        // A still earlier fault leaves even more to the schedule.
        if found == Need::Unclear || spent >= budget {
            break;
        }
    }
    Ok(())
}

impl Count {
    /// Whether as many runs without any failure would differ from these at the 5 % level of Fisher's exact test.
    fn is_telling(self) -> bool {
        self.failed >= 4 || (self.failed, self.runs) == (3, 3)
    }

    /// Counts a run, and returns whether it failed.
    fn add(&mut self, has_failed: bool) -> bool {
        self.runs += 1;
        self.failed += u64::from(has_failed);
        has_failed
    }
}
