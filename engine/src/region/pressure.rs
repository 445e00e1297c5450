//! Admission control for write memory. From the sizes of memtables and writes, it decides which writes proceed, wait or
//! fail, and which memtables to flush.
//!
//! - Memtables count against the limits, and so do admitted writes until they are answered.
//! - A write queues only behind writes of its own region. At the node's limit, all regions wait.
//! - A region's queue is bounded, because each waiting write holds a slot of its connection.
//! - After each change, all waiting writes are checked again in order of arrival.
//! - Committed entries are always applied. A follower may therefore exceed any limit, and stall writes once it leads.
//! - A fill's batch waits while the node's memtables hold half of the write buffer, or those of its view an eighth. The
//!   rest is for the batches in flight.
//! - A write counts as at most half of a limit, so one of any size fits into empty memory.
//!
//! Not here: waiting, waking and flushing (`buffer`), and the flush of a full memtable (`flush`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::options::Options;

/// A fill never waits for memtables that hold less than this. Flushing them would only make tiny files.
const LEAST_FILL_LIMIT: Each = Each { region: 8 << 20, node: 16 << 20 };

/// Bounds in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Above it the biggest memtables of the node are flushed.
    pub flush: u64,
    /// Writes wait above this limit.
    pub stall: Each,
    /// Writes are refused above this limit. Waiting writes count towards it.
    pub reject: Each,
    /// The most writes that may wait in a region. Further ones are refused.
    pub queue: u64,
}

/// A limit for each region, and one for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Each {
    pub region: u64,
    pub node: u64,
}

/// Which of the two limits applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Region,
    Node,
}

/// Identifies an open replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Share(pub u64);

/// A write that is admitted or waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub u64);

/// The decision about a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admitted(Ticket),
    /// The write waits at this limit until [`Pressure::resume`] returns it.
    Stalled(Ticket, Scope),
    Rejected(Full),
    /// The write is refused, because this many are waiting in its region.
    Crowded(u64),
}

/// Why a write is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full {
    pub scope: Scope,
    /// Bytes in memtables and in admitted writes.
    pub used: u64,
    /// Bytes of waiting writes.
    pub waiting: u64,
    pub limit: u64,
}

/// A memtable that is to be flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Due {
    pub share: Share,
    pub bytes: u64,
    /// The limit that calls for the flush.
    pub why: Scope,
}

/// The write memory of a node.
#[derive(Debug)]
pub(crate) struct Pressure {
    limits: Limits,
    shares: BTreeMap<Share, Sizes>,
    /// Of all shares.
    node: Sums,
    writes: BTreeMap<Ticket, Write>,
    /// The waiting writes.
    queue: BTreeSet<Ticket>,
    /// The last write or batch was refused at this limit. It needs a flush as a waiting one does, or each retry is
    /// refused too.
    refused: Option<(Share, Scope)>,
    /// A fill was told to wait. It needs a flush too.
    is_fill_waiting: bool,
    next_share: u64,
    next_ticket: u64,
}

/// The write memory of a replica.
#[derive(Debug, Default)]
struct Sizes {
    /// The part of `sums.held` that is in the mutable memtable.
    mutable: u64,
    sums: Sums,
    /// Writes that wait.
    queued: u64,
    /// A flush is running or was requested.
    is_flushing: bool,
}

/// Bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    /// In memtables.
    held: u64,
    /// Of admitted writes.
    let_in: u64,
    /// Of writes that wait.
    waiting: u64,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    share: Share,
    /// The bytes that count against the limits.
    bytes: u64,
}

impl Limits {
    /// The limits in `options`.
    pub(crate) fn of(options: &Options) -> Limits {
        Limits {
            flush: options.write_buffer_bytes,
            stall: Each { region: options.region_buffer_stall_bytes, node: options.write_buffer_stall() },
            reject: Each { region: options.region_buffer_reject_bytes, node: options.write_buffer_reject_bytes },
            queue: (options.rpc_window / 8).max(1),
        }
    }
}

impl Each {
    fn of(&self, scope: Scope) -> u64 {
        match scope {
            Scope::Region => self.region,
            Scope::Node => self.node,
        }
    }
}

impl Pressure {
    pub(crate) fn new(limits: Limits) -> Pressure {
        Pressure {
            limits,
            shares: BTreeMap::new(),
            node: Sums::default(),
            writes: BTreeMap::new(),
            queue: BTreeSet::new(),
            refused: None,
            is_fill_waiting: false,
            next_share: 1,
            next_ticket: 1,
        }
    }

    /// A replica is opened.
    pub(crate) fn open(&mut self) -> Share {
        let share = Share(self.next_share);
        self.next_share += 1;
        self.shares.insert(share, Sizes::default());
        share
    }

    /// Releases the memory of a closed replica, and ends its writes.
    pub(crate) fn close(&mut self, share: Share) {
        let writes: Vec<Ticket> =
            self.writes.iter().filter(|(_, write)| write.share == share).map(|(ticket, _)| *ticket).collect();
        writes.into_iter().for_each(|ticket| self.over(ticket));
        if let Some(sizes) = self.shares.remove(&share) {
            self.node.held -= sizes.sums.held;
        }
    }

    /// Records the sizes of the replica's mutable and frozen memtables.
    pub(crate) fn holds(&mut self, share: Share, mutable: u64, frozen: u64) {
        if let Some(sizes) = self.shares.get_mut(&share) {
            self.node.held = self.node.held - sizes.sums.held + mutable + frozen;
            sizes.sums.held = mutable + frozen;
            sizes.mutable = mutable;
        }
    }

    /// Records that a flush has begun or ended, with any outcome.
    pub(crate) fn flushing(&mut self, share: Share, is_flushing: bool) {
        if let Some(sizes) = self.shares.get_mut(&share) {
            sizes.is_flushing = is_flushing;
        }
    }

    /// Decides about a write of `bytes`. None: the replica is closed.
    pub(crate) fn write(&mut self, share: Share, bytes: u64) -> Option<Verdict> {
        let bytes = bytes.min(self.limits.stall.region / 2).min(self.limits.stall.node / 2);
        let sizes = self.shares.get(&share)?;
        for (scope, sums) in [(Scope::Region, sizes.sums), (Scope::Node, self.node)] {
            let (used, limit) = (sums.held + sums.let_in, self.limits.reject.of(scope));
            if used + sums.waiting > 0 && used + sums.waiting + bytes > limit {
                self.refused = Some((share, scope));
                return Some(Verdict::Rejected(Full { scope, used, waiting: sums.waiting, limit }));
            }
        }

        let write = Write { share, bytes };
        let blocked = self.blocked(write).or((sizes.queued > 0).then_some(Scope::Region));
        if blocked.is_some() && sizes.queued >= self.limits.queue {
            return Some(Verdict::Crowded(sizes.queued));
        }

        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.writes.insert(ticket, write);
        let sizes = self.shares.get_mut(&share)?;
        let Some(scope) = blocked else {
            sizes.sums.let_in += bytes;
            self.node.let_in += bytes;
            return Some(Verdict::Admitted(ticket));
        };
        self.queue.insert(ticket);
        sizes.queued += 1;
        sizes.sums.waiting += bytes;
        self.node.waiting += bytes;
        Some(Verdict::Stalled(ticket, scope))
    }

    /// Whether a fill should wait before its next batch for `share`, which is one of the view's `regions`. If so,
    /// [`Pressure::due`] names the memtables that make room.
    pub(crate) fn holds_fill_back(&mut self, share: Share, regions: usize) -> bool {
        let most = (self.limits.flush / 8 / regions.max(1) as u64).max(LEAST_FILL_LIMIT.region);
        let is_full = self.shares.get(&share).is_some_and(|sizes| sizes.sums.held > most);
        if is_full {
            self.refused = Some((share, Scope::Region));
        }
        self.is_fill_waiting = self.node.held > (self.limits.flush / 2).max(LEAST_FILL_LIMIT.node);
        is_full || self.is_fill_waiting
    }

    /// Ends a write that was applied, failed or stopped waiting.
    pub(crate) fn over(&mut self, ticket: Ticket) {
        let Some(Write { share, bytes }) = self.writes.remove(&ticket) else { return };
        if self.queue.contains(&ticket) {
            self.let_in(ticket, share, bytes);
        }
        self.node.let_in -= bytes;
        if let Some(sizes) = self.shares.get_mut(&share) {
            sizes.sums.let_in -= bytes;
        }
    }

    /// The bytes of all memtables, admitted writes and waiting writes.
    pub(crate) fn used(&self) -> u64 {
        self.node.held + self.node.let_in + self.node.waiting
    }

    /// Whether the write waits.
    pub(crate) fn is_waiting(&self, ticket: Ticket) -> bool {
        self.queue.contains(&ticket)
    }

    /// Admits the waiting writes that now fit, and returns them.
    pub(crate) fn resume(&mut self) -> Vec<Ticket> {
        let mut resumed = Vec::new();
        let mut behind = BTreeSet::new();
        for ticket in self.queue.clone() {
            let write = self.writes[&ticket];
            if behind.contains(&write.share) {
                continue;
            }
            if self.blocked(write).is_some() {
                behind.insert(write.share);
                continue;
            }
            self.let_in(ticket, write.share, write.bytes);
            resumed.push(ticket);
        }
        resumed
    }

    /// The memtables that need a flush and have none running.
    pub(crate) fn due(&mut self) -> Vec<Due> {
        let mut due = BTreeMap::new();
        let mut node_waits = std::mem::take(&mut self.is_fill_waiting);
        let refused = self.refused.take().filter(|(share, _)| self.shares.contains_key(share));
        let waiting = self.queue.iter().map(|ticket| self.writes[ticket]);
        for (share, scope) in waiting.filter_map(|write| Some((write.share, self.blocked(write)?))).chain(refused) {
            match scope {
                Scope::Region => drop(due.insert(share, Scope::Region)),
                Scope::Node => node_waits = true,
            }
        }

        if node_waits || self.node.held > self.limits.flush {
            let mut biggest: Vec<(Share, u64)> =
                self.shares.iter().map(|(share, sizes)| (*share, sizes.mutable)).collect();
            // The replica that was opened first wins a tie.
            biggest.sort_by_key(|(share, bytes)| (Reverse(*bytes), *share));
            // Frozen memtables are already being flushed.
            let mut stays: u64 = biggest.iter().map(|(_, bytes)| bytes).sum();
            for (share, bytes) in biggest {
                if stays <= self.limits.flush / 2 {
                    break;
                }
                stays -= bytes;
                due.entry(share).or_insert(Scope::Node);
            }
        }

        let mut asked = Vec::new();
        for (share, why) in due {
            let sizes = self.shares.get_mut(&share).expect("only what is open waits");
            if !sizes.is_flushing && sizes.sums.held > 0 {
                sizes.is_flushing = true;
                asked.push(Due { share, bytes: sizes.sums.held, why });
            }
        }
        asked
    }

    /// The limit that blocks `write`, if any.
    fn blocked(&self, write: Write) -> Option<Scope> {
        let sums = [(Scope::Region, self.shares.get(&write.share)?.sums), (Scope::Node, self.node)];
        let is_full = |(scope, sums): &(Scope, Sums)| {
            let used = sums.held + sums.let_in;
            used > 0 && used + write.bytes > self.limits.stall.of(*scope)
        };
        sums.into_iter().find(is_full).map(|(scope, _)| scope)
    }

    fn let_in(&mut self, ticket: Ticket, share: Share, bytes: u64) {
        self.queue.remove(&ticket);
        let sizes = self.shares.get_mut(&share).expect("only what is open waits");
        sizes.queued -= 1;
        for sums in [&mut sizes.sums, &mut self.node] {
            sums.waiting -= bytes;
            sums.let_in += bytes;
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Scope::Region => "region",
            Scope::Node => "node",
        })
    }
}

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Full { scope, used, waiting, limit } = self;
        write!(
            f,
            "the write buffer of the {scope} is full: {used} bytes are in memory, writes of {waiting} bytes wait, "
        )?;
        write!(f, "and writes are rejected above {limit}")
    }
}

#[cfg(test)]
mod tests {
    //! Golden scripts: `testscripts/pressure/*`. Each command prints the resumed writes and the due flushes.
    //!
    //! - `limits flush=N region_stall=N region_reject=N stall=N reject=N [queue=N]`
    //! - `open`, `close SHARE`
    //! - `holds SHARE MUTABLE [frozen=N]`: the size of its memtables
    //! - `flush SHARE`, `flushed SHARE`: a flush starts and ends
    //! - `write SHARE BYTES`, `over TICKET`

    use std::error::Error as StdError;

    use goldenscript::{ArgumentConsumer, Context};

    use super::*;

    #[test]
    fn scripts() {
        crate::testscripts::run_all::<Script>("pressure");
    }

    fn number(args: &mut ArgumentConsumer<'_>) -> Result<u64, Box<dyn StdError>> {
        Ok(args.next_pos().ok_or("a number?")?.parse()?)
    }

    #[derive(Default)]
    struct Script(Option<Pressure>);

    impl goldenscript::Runner for Script {
        type Command = goldenscript::Command;

        fn run(&mut self, command: &goldenscript::Command, _: &Context) -> Result<String, Box<dyn StdError>> {
            let mut args = command.consume_args();
            if command.name == "limits" {
                let queue = args.take_key("queue").map_or(Ok(u64::MAX), str::parse)?;
                let mut limit = |name: &'static str| -> Result<u64, Box<dyn StdError>> {
                    Ok(args.take_key(name).ok_or(name)?.parse()?)
                };
                let limits = Limits {
                    flush: limit("flush")?,
                    stall: Each { region: limit("region_stall")?, node: limit("stall")? },
                    reject: Each { region: limit("region_reject")?, node: limit("reject")? },
                    queue,
                };
                self.0 = Some(Pressure::new(limits));
                args.reject_next()?;
                return Ok(String::new());
            }
            let pressure = self.0.as_mut().ok_or("no limits")?;
            let mut said = match command.name.as_str() {
                "open" => format!("share {}\n", pressure.open().0),
                "close" => {
                    pressure.close(Share(number(&mut args)?));
                    String::new()
                }
                "holds" => {
                    let (share, mutable) = (Share(number(&mut args)?), number(&mut args)?);
                    pressure.holds(share, mutable, args.take_key("frozen").map_or(Ok(0), str::parse)?);
                    String::new()
                }
                "write" => match pressure.write(Share(number(&mut args)?), number(&mut args)?) {
                    None => "closed\n".into(),
                    Some(Verdict::Admitted(ticket)) => format!("{} goes on\n", ticket.0),
                    Some(Verdict::Stalled(ticket, scope)) => format!("{} waits: {scope}\n", ticket.0),
                    Some(Verdict::Rejected(full)) => format!("refused: {full}\n"),
                    Some(Verdict::Crowded(queued)) => format!("refused: {queued} wait\n"),
                },
                "flush" | "flushed" => {
                    pressure.flushing(Share(number(&mut args)?), command.name == "flush");
                    String::new()
                }
                "over" => {
                    pressure.over(Ticket(number(&mut args)?));
                    String::new()
                }
                name => return Err(format!("unknown command {name}").into()),
            };
            args.reject_next()?;
            for ticket in pressure.resume() {
                said += &format!("{} goes on\n", ticket.0);
            }
            for due in pressure.due() {
                said += &format!("flush share {}: {} bytes, {}\n", due.share.0, due.bytes, due.why);
            }
            Ok(said)
        }
    }
}
