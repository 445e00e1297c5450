//! One machine of a cluster. Faults may overlap, so it recovers only when the last of them ends.

use std::sync::{Mutex, MutexGuard, PoisonError};

use madsim::task::JoinHandle;

use crate::machine::Machine;

type Boot = Box<dyn Fn(&Machine) -> JoinHandle<()> + Send + Sync>;

pub(super) struct Member {
    pub machine: Machine,
    boot: Boot,
    faults: Mutex<Faults>,
}

/// The numbers of the faults in flight.
#[derive(Default)]
struct Faults {
    outages: u64,
    stalls: u64,
}

impl Member {
    pub fn start(machine: Machine, boot: Boot) -> Member {
        drop(boot(&machine));
        Member { machine, boot, faults: Mutex::default() }
    }

    pub fn is_up(&self) -> bool {
        self.faults().outages == 0
    }

    /// Returns whether the machine was up.
    pub fn begin_outage(&self, loses_power: bool) -> bool {
        let was_up = self.is_up();
        self.faults().outages += 1;
        if loses_power {
            self.machine.power_loss();
        } else {
            self.machine.crash();
        }
        was_up
    }

    pub fn end_outage(&self) {
        self.faults().outages -= 1;
        if self.is_up() {
            drop((self.boot)(&self.machine));
        }
    }

    pub fn begin_stall(&self) {
        self.faults().stalls += 1;
        self.machine.disk().stall(None);
    }

    pub fn end_stall(&self) {
        let mut faults = self.faults();
        faults.stalls -= 1;
        if faults.stalls == 0 {
            self.machine.disk().lift();
        }
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
