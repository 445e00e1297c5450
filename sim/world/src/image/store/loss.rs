//! What survives a crash and a power loss. The [`image`](crate::image) module states the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::{Change, Content, FileData, Id, Naming, Pending, Store};
use crate::draw::{Draws, below, uniform};

/// Which unsynced changes a power loss keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// None: only synced data survives.
    Nothing,
    /// All, as if they had been synced in time.
    Everything,
    /// A part that the draws select, for each file and each name.
    Drawn,
}

/// What a power loss discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Bytes of unsynced writes that were lost.
    pub bytes: u64,
    /// Lost sectors of writes that survived in part.
    pub sectors_torn: u64,
    /// Creates, renames and removes that were undone.
    pub entries: u64,
}

impl Store {
    /// Closes all handles. The page cache stays.
    pub(crate) fn crash(&mut self) {
        for file in self.files.values_mut() {
            file.opens = 0;
        }
        self.collect();
        self.recount_all();
    }

    /// Applies a power loss. `name` is the prefix of its draws and of the decisions that it records.
    pub(crate) fn lose(&mut self, keep: Keep, draws: &Draws, name: &str) -> Loss {
        let forced = match keep {
            Keep::Nothing => Some(Style::Nothing),
            Keep::Everything => Some(Style::Everything),
            Keep::Drawn => None,
        };
        self.lose_in_style(forced, draws, name).0
    }

    /// As [`Store::lose`]. Without a `forced` style, each file draws its own. Also returns the lost changes of names.
    pub(crate) fn lose_in_style(&mut self, forced: Option<Style>, draws: &Draws, name: &str) -> (Loss, Vec<Naming>) {
        let lost_names = self.lose_names(forced, draws, name);
        let mut loss = Loss { entries: lost_names.len() as u64, ..Loss::default() };
        for file in self.files.values_mut() {
            file.lose(forced, self.sector_bytes, draws, name, &mut loss);
            file.opens = 0;
        }
        for folder in self.folders.values_mut() {
            folder.names = folder.durable.clone();
        }
        self.relink();
        (loss, lost_names)
    }

    fn lose_names(&mut self, forced: Option<Style>, draws: &Draws, name: &str) -> Vec<Naming> {
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() {
            return Vec::new();
        }
        let style = Style::draw(forced, draws, format_args!("{name}/names"));
        let cut = draws.range(format_args!("{name}/names/cut"), 0..changes.len() as u64 + 1) as usize;
        let total = changes.len();
        let mut lost_keys: BTreeSet<(Id, String)> = BTreeSet::new();
        let mut kept = Vec::new();
        let mut lost = Vec::new();
        for (at, change) in changes.into_iter().enumerate() {
            let survives = match style {
                Style::Nothing => false,
                Style::Everything => true,
                Style::Prefix => at < cut,
                Style::Subset | Style::Sectors => draws.chance(format_args!("{name}/names/{}", change.what.key()), 0.5),
            };
            let broken = change.steps.iter().any(|step| lost_keys.contains(&(step.folder, step.name.clone())));
            if survives && !broken {
                kept.push(change);
            } else {
                lost_keys.extend(change.steps.into_iter().map(|step| (step.folder, step.name)));
                lost.push(change.what);
            }
        }
        let list: Vec<String> = kept.iter().map(|change| change.what.key()).collect();
        draws
            .decide(format_args!("{name}/names"), format_args!("kept {} of {total} [{}]", list.len(), list.join(", ")));
        self.make_durable(kept);
        lost
    }
}

impl FileData {
    /// Replaces the content with the part that survives.
    fn lose(&mut self, forced: Option<Style>, sector_bytes: u64, draws: &Draws, name: &str, loss: &mut Loss) {
        let pending: Vec<Pending> = std::mem::take(&mut self.pending).into();
        if !pending.is_empty() {
            let name = format!("{name}/files/{}", self.path);
            let survivors = Survivors::draw(&pending, self.durable.len(), forced, sector_bytes, draws, &name);
            let lost = survivors.apply(&pending, &mut self.durable);
            loss.bytes += lost.bytes;
            loss.sectors_torn += lost.sectors_torn;
            draws.decide(
                &name,
                format_args!(
                    "lost {} of {} unsynced bytes, {} sectors torn, length {} of {}",
                    lost.bytes,
                    pending.iter().map(|pending| pending.change.bytes()).sum::<u64>(),
                    lost.sectors_torn,
                    self.durable.len(),
                    self.cache.len()
                ),
            );
        }
        self.cache = self.durable.clone();
        self.unwritten.clear();
    }
}

/// How one power loss treats one file, or all names. Independent draws for each sector would rarely produce these
/// patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    Nothing,
    Everything,
    /// A prefix of the changes survives, and a prefix of the sectors of the next write.
    Prefix,
    /// Each change survives or not.
    Subset,
    /// Each sector of each write survives or not.
    Sectors,
}

impl Style {
    fn draw(forced: Option<Style>, draws: &Draws, name: impl fmt::Display) -> Style {
        use Style::{Everything, Nothing, Prefix, Sectors, Subset};
        let styles = [Nothing, Nothing, Everything, Prefix, Prefix, Prefix, Subset, Subset, Sectors, Sectors];
        forced.unwrap_or_else(|| *draws.pick(format_args!("{name}/style"), &styles).unwrap_or(&Nothing))
    }
}

/// The pending changes of one file that reached the medium.
struct Survivors {
    /// For each sector, the length of the prefix of changes that it reflects. A missing entry means 0.
    sectors: BTreeMap<u64, usize>,
    /// The length of the prefix of changes that the file length reflects.
    lengths: usize,
    sector_bytes: u64,
}

impl Survivors {
    fn draw(
        pending: &[Pending],
        durable_len: u64,
        forced: Option<Style>,
        sector_bytes: u64,
        draws: &Draws,
        name: &str,
    ) -> Survivors {
        let style = Style::draw(forced, draws, name);
        if style == Style::Nothing {
            return Survivors { sectors: BTreeMap::new(), lengths: 0, sector_bytes };
        }
        let cut = draws.range(format_args!("{name}/cut"), 0..pending.len() as u64 + 1) as usize;
        let lengths = match style {
            Style::Nothing => 0,
            Style::Everything => pending.len(),
            Style::Prefix if cut < pending.len() => cut + usize::from(draws.chance(format_args!("{name}/grown"), 0.5)),
            Style::Prefix => cut,
            Style::Subset | Style::Sectors => {
                draws.range(format_args!("{name}/lengths"), 0..pending.len() as u64 + 1) as usize
            }
        };
        let lengths = match forced {
            Some(Style::Everything) => lengths,
            _ => stale_length(pending, durable_len, draws, name).unwrap_or(lengths),
        };
        // Lost truncations, as (position, first sector). Later writes to the truncated range are lost too.
        let mut undone: Vec<(usize, u64)> = Vec::new();
        let mut len = durable_len;
        for (at, pending) in pending.iter().enumerate() {
            let after = pending.change.len_after(len);
            if after < len && at >= lengths {
                undone.push((at, after / sector_bytes));
            }
            len = after;
        }
        let mut sectors: BTreeMap<u64, usize> = BTreeMap::new();
        for (at, pending) in pending.iter().enumerate() {
            let Change::Write { offset, bytes } = &pending.change else { continue };
            let touched = touched(sector_bytes, *offset, bytes.len());
            let mut stream = draws.rng(format_args!("{name}/{}", pending.number));
            let whole = uniform(&mut stream) < 0.5;
            let share = uniform(&mut stream);
            let head = touched.start + below(&mut stream, touched.end - touched.start + 1);
            for sector in touched {
                let survives = match style {
                    Style::Nothing => false,
                    Style::Everything => true,
                    Style::Prefix => at < cut || (at == cut && sector < head),
                    Style::Subset => whole,
                    Style::Sectors => uniform(&mut stream) < share,
                };
                if survives && !undone.iter().any(|(cut, from)| at > *cut && sector >= *from) {
                    sectors.insert(sector, at + 1);
                }
            }
        }
        Survivors { sectors, lengths, sector_bytes }
    }

    /// Applies the surviving changes to `content`, the durable content.
    fn apply(&self, pending: &[Pending], content: &mut Content) -> Loss {
        let mut loss = Loss::default();
        let kept_changes = &pending[..self.lengths];
        let len = kept_changes.iter().fold(content.len(), |len, pending| pending.change.len_after(len));
        for (at, pending) in pending.iter().enumerate() {
            match &pending.change {
                Change::Write { offset, bytes } => {
                    let (mut kept, mut lost) = (0, 0);
                    for sector in touched(self.sector_bytes, *offset, bytes.len()) {
                        let piece = piece(self.sector_bytes, sector, *offset, bytes.len());
                        let start = offset + piece.start as u64;
                        // Data beyond the surviving length is lost.
                        let covered = at < self.lengths || start < len;
                        if covered && at < self.sectors.get(&sector).copied().unwrap_or(0) {
                            content.write(start, &bytes[piece]);
                            kept += 1;
                        } else {
                            loss.bytes += piece.len() as u64;
                            lost += 1;
                        }
                    }
                    if kept > 0 {
                        loss.sectors_torn += lost;
                    }
                }
                Change::SetLen(cut) if at < self.lengths && *cut < content.len() => content.set_len(*cut),
                Change::SetLen(_) => {}
            }
        }
        content.set_len(len);
        loss
    }
}

/// Sometimes, the position of a length change that is lost whatever data survives.
///
/// A draw over all changes would hardly ever lose a length change that many overwrites follow. A file that only grows needs no
/// such draw, because each of its changes is a length change.
fn stale_length(pending: &[Pending], durable_len: u64, draws: &Draws, name: &str) -> Option<usize> {
    let mut len = durable_len;
    let mut resizes = Vec::new();
    for (at, pending) in pending.iter().enumerate() {
        let after = pending.change.len_after(len);
        if after != len {
            resizes.push(at);
        }
        len = after;
    }
    if resizes.len() == pending.len() || !draws.chance(format_args!("{name}/stale length"), 1.0 / 3.0) {
        return None;
    }
    draws.pick(format_args!("{name}/stale length/at"), &resizes).copied()
}

/// The sectors that a write of `len` bytes at `offset` touches.
pub(super) fn touched(sector_bytes: u64, offset: u64, len: usize) -> Range<u64> {
    offset / sector_bytes..(offset + len as u64).div_ceil(sector_bytes)
}

/// The part of a write of `len` bytes at `offset` that lies in `sector`, counted from the start of the write.
pub(super) fn piece(sector_bytes: u64, sector: u64, offset: u64, len: usize) -> Range<usize> {
    let from = (sector * sector_bytes).max(offset) - offset;
    let to = ((sector + 1) * sector_bytes).min(offset + len as u64) - offset;
    from as usize..to as usize
}
