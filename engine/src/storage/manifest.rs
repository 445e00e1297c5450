//! The durable list of a replica's SSTs, with the replicated metadata that belongs to them.
//!
//! Each change is one numbered *delta* file. A periodic *checkpoint* holds the whole state, and `CURRENT` names it.
//! Every file has a checksum and is written atomically: write a temporary file, sync, rename, sync the folder.
//!
//! # Invariants
//!
//! * The metadata describes one log entry ([`Past`]). It changes in the same delta as the files.
//! * After a write error the delta may or may not be durable. The manifest is then *uncertain*, and refuses changes
//!   until [`Manifest::settle`] has reread the disk. The files that the delta names must be kept.
//! * The folder is synced before it is read. A killed process may have renamed a file without a sync, and a later power
//!   loss would undo state that was already acted on.
//! * A checkpoint is durable before `CURRENT` names it. `CURRENT` is durable before older files are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::sst::FileMeta;
use super::{FileId, create_dir_durably, damaged, list_if_there, sst};
use crate::disk::{Disk, read_uncached, read_whole, remove_if_there, write_atomically};
use crate::error::{Error, Invalid, Result};
use crate::event::{Event, Events};
use crate::format;
use crate::options::Options;
use crate::types::{LogId, RegionId, ReplicaId, Sequence};

/// A replica's state at one log entry, apart from its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The last entry whose effects are all in files. `None` before the first flush.
    pub flushed: Option<LogId>,
    /// Sequence of the newest row as of that entry.
    pub sequence: Sequence,
    /// Schema and options of the table as of that entry, encoded by the region.
    pub definition: Bytes,
    /// Everything else as of that entry (membership, sessions, ..), encoded by the region.
    pub side: Bytes,
}

/// The content of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestState {
    /// The region that this is a replica of.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// The metadata as of the last flush.
    pub past: Past,
    /// The live SSTs.
    pub files: BTreeMap<FileId, FileMeta>,
    /// The inferred compaction window, in units of the TIME INDEX. It is stored so that late rows cannot widen it.
    pub window: Option<i64>,
    /// Greater than every file that was ever in `files`.
    pub next_file: FileId,
    /// The oldest readable sequence. Compaction may have dropped the versions that older reads need.
    pub oldest: Sequence,
    /// Counts the changes; the state that a replica was created with is number 1.
    pub version: u64,
}

/// A change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The result of a flush, a compaction or a snapshot install.
    Edit(Edit),
}

/// An atomic change of the files and their metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// Files to add. Their content and names must be durable.
    pub add: Vec<FileMeta>,
    /// Files to remove. They may be deleted once the edit is durable and no read uses them.
    pub remove: Vec<FileId>,
    /// The new metadata, if it changes.
    pub past: Option<Past>,
    /// The new oldest readable sequence, if it changes.
    pub oldest: Option<Sequence>,
    /// The new [`ManifestState::window`], if it changes.
    pub window: Option<i64>,
}

/// Why an edit is invalid: for example, it removes a missing file, adds a file twice or moves [`Past`] backwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit(String);

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ManifestState {
    fn new(region: RegionId, replica: ReplicaId, past: Past) -> ManifestState {
        ManifestState {
            region,
            replica,
            past,
            files: BTreeMap::new(),
            window: None,
            next_file: FileId(1),
            oldest: Sequence(0),
            version: 1,
        }
    }

    /// Applies `action`. An invalid action changes nothing.
    pub fn apply(&mut self, action: &Action) -> Result<(), Misfit> {
        let Action::Edit(edit) = action;
        let mut files = self.files.clone();
        for id in &edit.remove {
            if files.remove(id).is_none() {
                return Err(Misfit(format!("file {id} cannot be removed: it is not in the manifest")));
            }
        }
        let mut next_file = self.next_file;
        for file in &edit.add {
            if files.insert(file.id, file.clone()).is_some() {
                return Err(Misfit(format!("file {} cannot be added: it is already in the manifest", file.id)));
            }
            next_file = next_file.max(FileId(file.id.0 + 1));
        }

        if let Some(past) = &edit.past {
            let index = |past: &Past| past.flushed.map(|flushed| flushed.index);
            if index(past) < index(&self.past) || past.sequence < self.past.sequence {
                let entry = |past: &Past| past.flushed.map_or("nothing".to_string(), |flushed| flushed.to_string());
                let (from, to) = (&self.past, past);
                let (was, is) = (entry(from), entry(to));
                return Err(Misfit(format!("it goes back from {was} at {} to {is} at {}", from.sequence, to.sequence)));
            }
        }
        let sequence = edit.past.as_ref().unwrap_or(&self.past).sequence;
        if let Some(oldest) = edit.oldest.filter(|oldest| *oldest > sequence) {
            return Err(Misfit(format!("the oldest sequence {oldest} is after the newest sequence {sequence}")));
        }

        self.past = edit.past.clone().unwrap_or_else(|| self.past.clone());
        self.oldest = edit.oldest.unwrap_or(self.oldest);
        self.window = edit.window.or(self.window);
        self.files = files;
        self.next_file = next_file;
        self.version += 1;
        Ok(())
    }

    /// The ids of its files.
    pub(crate) fn file_ids(&self) -> BTreeSet<FileId> {
        self.files.keys().copied().collect()
    }
}

/// The open manifest of one replica.
#[derive(Debug)]
pub struct Manifest {
    disk: Arc<dyn Disk>,
    events: Events,
    /// The replica's folder.
    dir: String,
    checkpoint_edits: u64,
    state: ManifestState,
    /// The last version that is in a checkpoint.
    checkpointed: u64,
    uncertain: bool,
    /// The last edit has returned an error, and no checkpoint has succeeded since. The edit may be durable anyway.
    has_failed: bool,
}

impl Manifest {
    /// Durably creates a replica's folders and first state. It replaces the remains of an interrupted attempt, and
    /// fails if a manifest exists.
    pub async fn create(
        disk: Arc<dyn Disk>,
        dir: &str,
        region: RegionId,
        replica: ReplicaId,
        past: Past,
        options: &Options,
        events: Events,
    ) -> Result<Manifest> {
        if let Some(state) = read(&*disk, dir, Reading::Open).await? {
            let found = state.state.replica;
            return Err(Error::invalid(Invalid::Mismatch, format!("{dir} holds the manifest of replica {found}")));
        }
        create_dir_durably(&*disk, &folder(dir)).await?;
        create_dir_durably(&*disk, &sst::folder(dir)).await?;
        let mut manifest = Manifest {
            disk,
            events,
            dir: dir.to_string(),
            checkpoint_edits: options.manifest_checkpoint_edits,
            state: ManifestState::new(region, replica, past),
            checkpointed: 0,
            uncertain: false,
            has_failed: false,
        };
        manifest.checkpoint().await?;
        Ok(manifest)
    }

    /// Reads the manifest of the replica in `dir`. None: the replica was never completely created.
    pub async fn open(disk: Arc<dyn Disk>, dir: &str, options: &Options, events: Events) -> Result<Option<Manifest>> {
        let Some(read) = read(&*disk, dir, Reading::Open).await? else { return Ok(None) };
        let manifest = Manifest {
            disk,
            events,
            dir: dir.to_string(),
            checkpoint_edits: options.manifest_checkpoint_edits,
            state: read.state,
            checkpointed: read.checkpointed,
            uncertain: false,
            has_failed: false,
        };
        manifest.remove_leftovers(&read.leftovers).await;
        Ok(Some(manifest))
    }

    /// The current state. While the manifest is uncertain, this is the state before the unresolved change.
    pub fn state(&self) -> &ManifestState {
        &self.state
    }

    /// Whether the outcome of the last change is unknown. See [`Manifest::settle`].
    pub(crate) fn is_uncertain(&self) -> bool {
        self.uncertain
    }

    /// Makes `action` durable. An invalid action returns [`Invalid::Mismatch`] and changes nothing. Any other error
    /// leaves the manifest uncertain, and so does dropping the future.
    pub async fn commit(&mut self, action: &Action) -> Result<()> {
        self.refuse_if_uncertain()?;
        let mut next = self.state.clone();
        if let Err(misfit) = next.apply(action) {
            return Err(Error::invalid(Invalid::Mismatch, format!("manifest of {}: {misfit}", self.state.replica)));
        }
        let path = delta_path(&self.dir, next.version);
        let delta = encode(DELTA, &Delta { version: next.version, action: action.clone() });
        (self.uncertain, self.has_failed) = (true, true);
        write(&*self.disk, &path, delta).await?;
        (self.uncertain, self.has_failed) = (false, false);
        self.state = next;
        let (replica, version) = (self.state.replica, self.state.version);
        self.events.emit(|| Event::ManifestEdited { replica, version });
        if version - self.checkpointed >= self.checkpoint_edits
            && let Err(err) = self.checkpoint().await
        {
            // The delta is durable anyway. The next commit retries the checkpoint.
            tracing::warn!(node = self.events.node().0, %replica, version, %err, "cannot write a manifest checkpoint");
        }
        Ok(())
    }

    /// Resolves an uncertain change by rereading the disk. Afterwards [`Manifest::state`] is durable.
    pub async fn settle(&mut self) -> Result<()> {
        let Some(read) = read(&*self.disk, &self.dir, Reading::Open).await? else {
            return Err(damaged(&current_path(&self.dir), "it is missing"));
        };
        self.state = read.state;
        self.checkpointed = read.checkpointed;
        self.remove_leftovers(&read.leftovers).await;
        self.uncertain = false;
        Ok(())
    }

    /// Writes a checkpoint if the last edit has failed, to test whether the disk accepts writes again. It does nothing
    /// while the outcome of that edit is uncertain.
    pub(crate) async fn probe(&mut self) -> Result<()> {
        if self.has_failed && !self.uncertain {
            self.checkpoint().await?;
            self.has_failed = false;
        }
        Ok(())
    }

    /// Removes the SSTs that neither the manifest nor `needed` names, and returns their number. Call it at open and
    /// after failures. `needed` is called after the folder is listed, so a file created meanwhile is safe.
    pub async fn remove_orphans(&self, needed: impl FnOnce() -> BTreeSet<FileId>) -> Result<usize> {
        self.refuse_if_uncertain()?;
        let folder = sst::folder(&self.dir);
        let names = list_if_there(&*self.disk, &folder).await?;
        let orphans = sst::orphans(&names, &self.state.file_ids(), &needed());
        for name in &orphans {
            let path = format!("{folder}/{name}");
            remove_if_there(&*self.disk, &path).await.map_err(|err| Error::io(&err, format_args!("remove {path}")))?;
        }
        Ok(orphans.len())
    }

    /// Reads the manifest from the disk. If a restart would not find this state there, it writes a checkpoint.
    pub(crate) async fn verify(&mut self) -> Result<()> {
        self.refuse_if_uncertain()?;
        let damage = match self.compare_with_disk().await {
            // This process has read or written each file, so none is of a later release.
            Err(damage @ (Error::Damaged { .. } | Error::Invalid { .. })) => damage,
            other => return other,
        };
        tracing::warn!(replica = %self.state.replica, %damage, "a manifest is damaged: it is written again");
        self.events.file_rewritten(&folder(&self.dir));
        self.checkpoint().await?;
        self.compare_with_disk().await
    }

    async fn compare_with_disk(&self) -> Result<()> {
        match read(&*self.disk, &self.dir, Reading::Check).await? {
            Some(stored) if stored.state.version == self.state.version => Ok(()),
            _ => Err(Error::Damaged {
                file: folder(&self.dir),
                message: format!("it lacks version {}", self.state.version),
            }),
        }
    }

    fn refuse_if_uncertain(&self) -> Result<()> {
        if !self.uncertain {
            return Ok(());
        }
        let message = format!("a change of the manifest of {} may or may not be durable", self.state.replica);
        Err(Error::Unknown { message })
    }

    async fn checkpoint(&mut self) -> Result<()> {
        let version = self.state.version;
        let checkpoint = encode(CHECKPOINT, &self.state);
        let current = encode(CURRENT, &Current { version, checksum: crc32fast::hash(&checkpoint) });
        write(&*self.disk, &checkpoint_path(&self.dir, version), checkpoint).await?;
        write(&*self.disk, &current_path(&self.dir), current).await?;
        self.checkpointed = version;
        let replica = self.state.replica;
        self.events.emit(|| Event::ManifestCheckpointed { replica, version });
        let names = list_if_there(&*self.disk, &folder(&self.dir)).await?;
        self.remove_leftovers(&leftovers(&names, version)).await;
        Ok(())
    }

    /// A file that cannot be removed is tried again at the next checkpoint or open.
    async fn remove_leftovers(&self, names: &[String]) {
        for name in names {
            let path = format!("{}/{name}", folder(&self.dir));
            if let Err(err) = remove_if_there(&*self.disk, &path).await {
                tracing::warn!(node = self.events.node().0, path, %err, "a file of the manifest cannot be removed");
            }
        }
    }
}

/// The folder of a replica's manifest.
pub fn folder(dir: &str) -> String {
    format!("{dir}/manifest")
}

struct Read {
    state: ManifestState,
    checkpointed: u64,
    /// Names of obsolete files.
    leftovers: Vec<String>,
}

async fn read(disk: &dyn Disk, dir: &str, why: Reading) -> Result<Option<Read>> {
    let folder = folder(dir);
    match disk.sync_dir(&folder).await {
        Ok(()) => {}
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(Error::io(&err, format_args!("sync folder {folder}"))),
    }
    let names = list_if_there(disk, &folder).await?;
    let current_path = current_path(dir);
    if !names.iter().any(|name| name == CURRENT_NAME) {
        // Creation writes CURRENT last. Until then only the first checkpoint can exist.
        let only = format!("{FIRST:020}.checkpoint");
        return match names.iter().find(|name| !name.ends_with(".tmp") && **name != only) {
            None => Ok(None),
            Some(name) => Err(damaged(&current_path, format_args!("it is missing, but {name} exists"))),
        };
    }

    let current: Current = decode(CURRENT, &current_path, &read_file(disk, &current_path, why).await?)?;
    let path = checkpoint_path(dir, current.version);
    let bytes = read_file(disk, &path, why).await?;
    // This checksum covers the checkpoint's magic too.
    if crc32fast::hash(&bytes) != current.checksum {
        return Err(damaged(&path, "it is not the checkpoint that CURRENT names"));
    }
    let mut state: ManifestState = decode(CHECKPOINT, &path, &bytes)?;
    if state.version != current.version {
        return Err(damaged(&path, format_args!("it is the checkpoint of version {}", state.version)));
    }

    // Apply the later deltas, which must have no gap.
    let mut deltas: Vec<u64> = names.iter().filter_map(|name| numbered(name, "delta")).collect();
    deltas.sort_unstable();
    for version in deltas.into_iter().filter(|version| *version > current.version) {
        let path = delta_path(dir, version);
        if version != state.version + 1 {
            let missing = delta_path(dir, state.version + 1);
            return Err(damaged(&missing, format_args!("it is missing, but {path} exists")));
        }
        let delta: Delta = decode(DELTA, &path, &read_file(disk, &path, why).await?)?;
        if delta.version != version {
            return Err(damaged(&path, format_args!("it is the change to version {}", delta.version)));
        }
        state.apply(&delta.action).map_err(|misfit| damaged(&path, misfit))?;
    }
    let leftovers = leftovers(&names, current.version);
    Ok(Some(Read { state, checkpointed: current.version, leftovers }))
}

/// The manifest's files that are obsolete once `CURRENT` names the checkpoint `version`. Foreign files are ignored.
fn leftovers(names: &[String], version: u64) -> Vec<String> {
    let is_leftover = |name: &&String| {
        let temporary = name.strip_suffix(".tmp").is_some_and(|name| {
            name == CURRENT_NAME || numbered(name, "delta").is_some() || numbered(name, "checkpoint").is_some()
        });
        temporary
            || numbered(name, "delta").is_some_and(|number| number <= version)
            || numbered(name, "checkpoint").is_some_and(|number| number != version)
    };
    names.iter().filter(is_leftover).cloned().collect()
}

const FIRST: u64 = 1;
const CURRENT_NAME: &str = "CURRENT";

fn current_path(dir: &str) -> String {
    format!("{dir}/manifest/{CURRENT_NAME}")
}

fn checkpoint_path(dir: &str, version: u64) -> String {
    format!("{dir}/manifest/{version:020}.checkpoint")
}

fn delta_path(dir: &str, version: u64) -> String {
    format!("{dir}/manifest/{version:020}.delta")
}

fn numbered(name: &str, kind: &str) -> Option<u64> {
    let number = name.strip_suffix(kind)?.strip_suffix('.')?;
    (number.len() == 20).then(|| number.parse().ok())?
}

/// Content of `CURRENT`, which identifies a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
struct Current {
    version: u64,
    /// CRC-32 of the checkpoint's file.
    checksum: u32,
}

#[derive(Debug, Serialize, Deserialize)]
struct Delta {
    /// The manifest's version after this change.
    version: u64,
    action: Action,
}

/// A file's kind and layout. It is followed by the content's CRC-32 (little endian) and the content (postcard). The
/// checksum omits the magic: a higher last digit means a later layout, and any other difference is damage.
type Magic = [u8; 4];
const CURRENT: Magic = *b"SBM2";
const CHECKPOINT: Magic = *b"SBK4";
const DELTA: Magic = *b"SBD4";

fn encode<T: Serialize>(magic: Magic, content: &T) -> Bytes {
    let content = postcard::to_vec(content).expect("plain data has a postcard form");
    let mut bytes = BytesMut::with_capacity(8 + content.len());
    bytes.put_slice(&magic);
    bytes.put_u32_le(crc32fast::hash(&content));
    bytes.put_slice(&content);
    bytes.freeze()
}

fn decode<T: DeserializeOwned>(magic: Magic, path: &str, bytes: &Bytes) -> Result<T> {
    let Some((found, rest)) = bytes.split_first_chunk::<4>() else { return Err(damaged(path, "it has no header")) };
    let is_later = found[..3] == magic[..3] && found[3] > magic[3] && found[3].is_ascii_digit();
    if *found != magic && !is_later {
        let (found, magic) = (found.escape_ascii(), magic.escape_ascii());
        return Err(damaged(path, format_args!("it starts with \"{found}\", not \"{magic}\"")));
    }
    let Some((checksum, content)) = rest.split_first_chunk::<4>() else {
        return Err(damaged(path, "it has no checksum"));
    };
    if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
        return Err(damaged(path, "its checksum is wrong"));
    }
    if is_later {
        let (found, known) = (found.escape_ascii(), magic.escape_ascii());
        return Err(format::unknown(path, format_args!("layout {found}, this program reads {known}")));
    }
    format::decode(content, path)
}

#[derive(Clone, Copy)]
enum Reading {
    /// A read error is retried, because damage would cost the replica.
    Open,
    /// It reads past the page cache, and a bad sector is damage.
    Check,
}

async fn read_file(disk: &dyn Disk, path: &str, why: Reading) -> Result<Bytes> {
    let read = match why {
        Reading::Open => read_whole(disk, path).await,
        Reading::Check => read_uncached(disk, path).await,
    };
    match read {
        Ok(bytes) => Ok(bytes),
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Err(damaged(path, "it is missing")),
        Err(err) => Err(Error::io(&err, format_args!("read {path}"))),
    }
}

/// The parts of the edit in `bytes`, for a person. None if they are not the file of a delta.
pub fn describe(bytes: &Bytes) -> Option<Vec<String>> {
    let Delta { version, action: Action::Edit(edit) } = decode(DELTA, "", bytes).ok()?;
    let mut parts = vec![format!("edit {version}")];
    parts.extend(
        edit.add.iter().map(|file| format!("add file {} ({} rows; crc {:08x})", file.id, file.rows, file.checksum)),
    );
    parts.extend(edit.remove.iter().map(|file| format!("remove file {file}")));
    parts.extend(edit.oldest.map(|oldest| format!("oldest {oldest}")));
    if let Some(Past { flushed: Some(flushed), sequence, definition, side }) = &edit.past {
        parts.push(format!("flushed {flushed} at {sequence}"));
        parts.push(format!("definition crc {:08x}", crc32fast::hash(definition)));
        parts.push(format!("metadata crc {:08x}", crc32fast::hash(side)));
    }
    Some(parts)
}

async fn write(disk: &dyn Disk, path: &str, bytes: Bytes) -> Result<()> {
    write_atomically(disk, path, bytes).await.map_err(|err| Error::io(&err, format_args!("write {path}")))
}

#[cfg(test)]
mod tests;
