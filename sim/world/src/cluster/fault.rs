//! The faults of a cluster, as data.

use std::time::Duration;

use crate::draw::Draws;

/// A fault that ends by itself. The numbers name machines, and start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The process dies, and starts again at the end. The page cache survives.
    Crash(u64),
    /// The machine has no power until the end.
    PowerLoss(u64),
    /// The same from the machine's next sync on, when it has unsynced data to lose.
    PowerLossInSync(u64),
    /// All machines lose their power.
    Blackout,
    /// No disk operation of the machine returns.
    StallDisk(u64),
    /// The machine reaches no other, and no client.
    Isolate(u64),
    /// Half of the machines, from this one on, do not reach the others.
    Split(u64),
    /// Two machines do not reach each other.
    Partition(u64, u64),
    /// The bytes from the first machine to the second are held, and arrive at the end.
    Clog(u64, u64),
    /// The connections between two machines are reset once.
    Cut(u64, u64),
}

impl Fault {
    /// Any fault for a cluster of `machines`. A single machine gets no network fault.
    pub fn draw(step: &Draws, machines: u64) -> Fault {
        use Fault::*;
        assert!(machines > 0, "expected at least one machine");
        let draws = step.split("cluster fault");
        let one = draws.range("machine", 0..machines) + 1;
        let other = (one + draws.range("peer", 0..machines - 1)) % machines + 1;

        // A blackout is rare, because it erases the states that other faults have built up.
        if draws.chance("is blackout", 0.02) {
            return Blackout;
        }
        let mut faults = vec![Crash(one), PowerLoss(one), PowerLossInSync(one), StallDisk(one)];
        if machines > 1 {
            faults.extend([Isolate(one), Partition(one, other), Clog(one, other), Cut(one, other)]);
        }
        if machines > 3 {
            faults.push(Split(one));
        }
        *draws.pick("kind", &faults).expect("the list is not empty")
    }

    /// The fault's line in a report.
    pub(super) fn note(self, lasts: Duration) -> String {
        let what = match self {
            Fault::Crash(one) => format!("n{one} crashes and is down"),
            Fault::PowerLoss(one) => format!("n{one} loses power"),
            Fault::PowerLossInSync(one) => format!("n{one} loses power in its next sync,"),
            Fault::Blackout => "all machines lose power".to_string(),
            Fault::StallDisk(one) => format!("the disk of n{one} hangs"),
            Fault::Isolate(one) => format!("n{one} is isolated"),
            Fault::Split(one) => format!("half of the machines, from n{one} on, are split off"),
            Fault::Partition(one, other) => format!("n{one} and n{other} are partitioned"),
            Fault::Clog(from, to) => format!("the link from n{from} to n{to} is clogged"),
            Fault::Cut(one, other) => return format!("the connections between n{one} and n{other} are reset"),
        };
        let limit = if matches!(self, Fault::PowerLossInSync(_)) { "up to " } else { "" };
        format!("{what} for {limit}{:.3} s", lasts.as_secs_f64())
    }

    /// The name of the variant.
    pub(super) fn kind(self) -> String {
        format!("{self:?}").chars().take_while(char::is_ascii_alphabetic).collect()
    }

    pub(super) fn hits_network(self) -> bool {
        use Fault::*;
        matches!(self, Isolate(_) | Split(_) | Partition(..) | Clog(..) | Cut(..))
    }
}
