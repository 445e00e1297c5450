//! Disk faults: rules that select operations by kind and file class, a hook at every operation, and counters.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Sorts files into classes by path, so that a [`Rule`] can hit only the log, for example. Usually an enum.
///
/// The displayed name is part of the names of draws: changing it changes what a seed does.
pub trait FileClass: Copy + Ord + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// The class of the file or folder at `path`.
    fn of(path: &str) -> Self;

    /// What a write to a file of this class contains, for the text of its event. Only a recorded run asks.
    fn describe(self, _path: &str, _offset: u64, _bytes: &bytes::Bytes) -> Option<String> {
        None
    }
}

/// The default: one class for all files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnyFile;

impl FileClass for AnyFile {
    fn of(_: &str) -> AnyFile {
        AnyFile
    }
}

impl fmt::Display for AnyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("file")
    }
}

/// Kinds of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    /// Reading content.
    Read,
    /// Writing content.
    Write,
    /// Truncating or extending a file.
    SetLen,
    /// Making the content of a file durable.
    Sync,
    /// Making the names in a folder durable.
    SyncDir,
    /// Creating a file or folder.
    Create,
    /// Renaming a file.
    Rename,
    /// Removing a file or folder.
    Remove,
    /// Opening an existing file, listing a folder, or reading a length.
    Look,
}

impl Op {
    /// All kinds.
    pub const ALL: [Op; 9] =
        [Op::Read, Op::Write, Op::SetLen, Op::Sync, Op::SyncDir, Op::Create, Op::Rename, Op::Remove, Op::Look];

    /// The name in draws, traces and scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Op::Read => "read",
            Op::Write => "write",
            Op::SetLen => "set_len",
            Op::Sync => "fsync",
            Op::SyncDir => "dir_sync",
            Op::Create => "create",
            Op::Rename => "rename",
            Op::Remove => "remove",
            Op::Look => "look",
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A fault aimed at some operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule<C = AnyFile> {
    /// The class of files to hit. `None` hits all files.
    pub class: Option<C>,
    /// The kinds of operations to hit. They are counted together.
    pub ops: Vec<Op>,
    /// The first operation to hit, counted from 1 after the rule is armed.
    pub nth: u64,
    /// The number of consecutive operations to hit.
    pub times: u64,
    /// What happens to them.
    pub effect: Effect,
}

/// What a rule does to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation fails. A failed write writes a drawn part of its bytes. A failed sync loses its pages. A draw
    /// decides whether a failed name change takes effect.
    Fail(Failure),
    /// A read finds a permanently flipped bit in the middle of its range.
    Rot,
    /// A sector in the range of a read becomes unreadable, until it is rewritten or
    /// [`mend_sectors`](super::SimDisk::mend_sectors) is called.
    BadSector,
    /// A write overwrites another place in the file. The intended place keeps its old content.
    Misdirect,
    /// A sync reports success without effect. The changes stay pending until the next sync.
    Lie,
    /// The operation stalls for this long, or with `None` until [`lift`](super::SimDisk::lift) is called.
    Stall(Option<Duration>),
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Effect::Fail(Failure::Io) => "I/O error",
            Effect::Fail(Failure::Full) => "no space",
            Effect::Rot => "rot",
            Effect::BadSector => "bad sector",
            Effect::Misdirect => "misdirect",
            Effect::Lie => "lie",
            Effect::Stall(None) => "stall",
            Effect::Stall(Some(time)) => return write!(f, "stall of {time:?}"),
        })
    }
}

/// The error of a failed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// EIO: an I/O error.
    Io,
    /// ENOSPC: the disk is full.
    Full,
}

impl Failure {
    pub(super) fn os_error(self) -> i32 {
        match self {
            Failure::Io => libc::EIO,
            Failure::Full => libc::ENOSPC,
        }
    }
}

impl Effect {
    /// Whether the effect damages stored data.
    pub fn is_damage(&self) -> bool {
        matches!(self, Effect::Rot | Effect::Misdirect | Effect::BadSector)
    }
}

/// Decides whether a rule may hit the file at a path. It may call other disks, and must not block.
pub type Guard = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Identifies an armed rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(pub(super) u64);

/// One operation, just before or just after it takes effect.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a, C = AnyFile> {
    /// The node that owns the disk.
    pub node: u64,
    /// The class of the file.
    pub class: C,
    /// The kind of operation.
    pub op: Op,
    /// The operation's number among those of its kind and class, counted from 1 over the whole run.
    pub nth: u64,
    /// The path. For a rename, the new path.
    pub path: &'a str,
    /// Before or after its effect.
    pub moment: Moment,
}

/// When a hook is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The operation has had no effect yet.
    Before,
    /// The operation has taken effect, but has not returned yet.
    After,
}

/// The decision of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The process continues.
    Live,
    /// The process dies here: this operation never returns, and later ones have no effect. The owner of the hook must
    /// then call [`crash`](super::SimDisk::crash) or [`power_loss`](super::SimDisk::power_loss) and kill the tasks.
    Die,
}

/// Called before and after every operation. It may call the disk's synchronous functions, and must not block.
pub type Hook<C = AnyFile> = Arc<dyn Fn(&Site<'_, C>) -> Fate + Send + Sync>;

/// The armed rules with their counters.
pub(super) struct Rules<C> {
    armed: Vec<Armed<C>>,
    next: u64,
}

struct Armed<C> {
    id: RuleId,
    rule: Rule<C>,
    /// Matching operations since the rule was armed.
    met: u64,
    /// How many of them it hit.
    fired: u64,
    active: bool,
    /// Operations on files that the guard rejects are not counted.
    guard: Option<Guard>,
}

impl<C: FileClass> Armed<C> {
    fn is_about(&self, class: C, op: Op) -> bool {
        self.active && self.rule.ops.contains(&op) && self.rule.class.is_none_or(|wanted| wanted == class)
    }
}

impl<C: FileClass> Rules<C> {
    pub(super) fn new() -> Self {
        Rules { armed: Vec::new(), next: 0 }
    }

    pub(super) fn arm(&mut self, rule: Rule<C>, guard: Option<Guard>) -> RuleId {
        let id = RuleId(self.next);
        self.next += 1;
        self.armed.push(Armed { id, rule, met: 0, fired: 0, active: true, guard });
        id
    }

    /// The guards of the matching rules. The caller runs them outside the disk's lock.
    pub(super) fn guards(&self, class: C, op: Op) -> Vec<(RuleId, Guard)> {
        let about = self.armed.iter().filter(|armed| armed.is_about(class, op));
        about.filter_map(|armed| Some((armed.id, armed.guard.clone()?))).collect()
    }

    pub(super) fn disarm(&mut self, id: RuleId) {
        for armed in self.armed.iter_mut().filter(|armed| armed.id == id) {
            armed.active = false;
        }
    }

    pub(super) fn disarm_all(&mut self) {
        for armed in &mut self.armed {
            armed.active = false;
        }
    }

    /// The active rules. `times` is the number of operations that each may still hit.
    pub(super) fn active(&self) -> Vec<Rule<C>> {
        let active = self.armed.iter().filter(|armed| armed.active);
        active.map(|armed| Rule { times: armed.rule.times - armed.fired, ..armed.rule.clone() }).collect()
    }

    pub(super) fn fired(&self, id: RuleId) -> u64 {
        self.armed.iter().find(|armed| armed.id == id).map_or(0, |armed| armed.fired)
    }

    /// Counts an operation against all rules except `refused`, and combines their effects. The first failure and the
    /// first stall win.
    pub(super) fn meet(&mut self, class: C, op: Op, refused: &[RuleId]) -> Met {
        let mut met = Met::default();
        for armed in self.armed.iter_mut().filter(|armed| armed.is_about(class, op) && !refused.contains(&armed.id)) {
            let rule = &armed.rule;
            armed.met += 1;
            if armed.met < rule.nth || armed.met - rule.nth >= rule.times {
                continue;
            }
            armed.fired += 1;
            match rule.effect {
                Effect::Fail(failure) => met.failure = met.failure.or(Some(failure)),
                Effect::Rot => met.rot = true,
                Effect::BadSector => met.bad_sector = true,
                Effect::Misdirect => met.misdirect = true,
                Effect::Lie => met.lie = true,
                Effect::Stall(duration) => met.stall = met.stall.or(Some(duration)),
            }
        }
        met
    }
}

/// See [`Rules::meet`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Met {
    pub(super) failure: Option<Failure>,
    pub(super) stall: Option<Option<Duration>>,
    pub(super) rot: bool,
    pub(super) bad_sector: bool,
    pub(super) misdirect: bool,
    pub(super) lie: bool,
}

/// Counters of operations and faults, so that a test can check that its faults had an effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Bytes of unsynced writes that power losses discarded.
    pub bytes_lost: u64,
    /// Lost sectors of writes that survived in part.
    pub sectors_torn: u64,
    /// Created, renamed and removed names that power losses undid.
    pub entries_lost: u64,
    /// Power losses.
    pub power_losses: u64,
    /// Operations that failed with ENOSPC.
    pub full: u64,
    /// Reads that failed with EIO.
    pub reads_failed: u64,
    /// Writes and length changes that failed with EIO.
    pub writes_failed: u64,
    /// Syncs of files and folders that failed with EIO.
    pub syncs_failed: u64,
    /// Name changes that failed with EIO.
    pub names_failed: u64,
    /// Corrupted bytes.
    pub rotted: u64,
    /// Sectors that became unreadable.
    pub bad_sectors: u64,
    /// Writes that landed elsewhere.
    pub misdirected: u64,
    /// Syncs that reported success without effect.
    pub lies: u64,
    /// Operations that had to wait for a stall to end.
    pub stalls: u64,
    /// Syncs of files that succeeded.
    pub syncs: u64,
    /// Syncs of folders that succeeded.
    pub dir_syncs: u64,
    /// Bytes written to the page cache.
    pub bytes_written: u64,
    /// Bytes that syncs made durable.
    pub bytes_synced: u64,
}

impl Effects {
    /// Operations that failed with EIO.
    pub fn io_errors(&self) -> u64 {
        self.reads_failed + self.writes_failed + self.syncs_failed + self.names_failed
    }

    /// Counts a failed operation: in `full` for ENOSPC, otherwise in the counter that `failed` selects.
    pub(super) fn refuse(&mut self, error: i32, failed: fn(&mut Effects) -> &mut u64) {
        *if error == libc::ENOSPC { &mut self.full } else { failed(self) } += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::tests::Class;

    #[test]
    fn a_rule_hits_from_its_nth_operation_as_often_as_it_says() {
        let mut rules = Rules::new();
        let fail = Effect::Fail(Failure::Io);
        let id = rules.arm(Rule { class: Some(Class::Log), ops: vec![Op::Sync], nth: 2, times: 2, effect: fail }, None);
        let hits: Vec<bool> = (0..5).map(|_| rules.meet(Class::Log, Op::Sync, &[]).failure.is_some()).collect();
        assert_eq!(hits, [false, true, true, false, false]);
        assert_eq!(rules.fired(id), 2);
        assert!(rules.meet(Class::Other, Op::Sync, &[]).failure.is_none());
    }
}
