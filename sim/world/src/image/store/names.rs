//! Folder entries: looking them up, changing them, and making the changes durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::{Entry, FileData, Folder, Id, NameChange, Naming, ROOT, Step, Store, os_error};

impl Store {
    pub(crate) fn create(&mut self, path: &str) -> io::Result<Id> {
        let (folder, name) = self.place(path)?;
        if self.folders[&folder].names.contains_key(name) {
            return Err(os_error(libc::EEXIST));
        }
        let id = self.new_id();
        self.files.insert(id, FileData::new(path));
        self.change(
            Naming::Create(path.into()),
            vec![Step { folder, name: name.into(), entry: Some(Entry::File(id)) }],
        );
        Ok(id)
    }

    pub(crate) fn file(&self, path: &str) -> io::Result<Id> {
        match self.entry(path)? {
            Entry::File(id) => Ok(id),
            Entry::Folder(_) => Err(os_error(libc::EISDIR)),
        }
    }

    pub(crate) fn list(&self, path: &str) -> io::Result<Vec<String>> {
        Ok(self.folders[&self.folder(path)?].names.keys().cloned().collect())
    }

    pub(crate) fn create_dir(&mut self, path: &str) -> io::Result<()> {
        let mut at = ROOT;
        let mut rest = path;
        while !rest.is_empty() {
            let (name, after) = rest.split_once('/').unwrap_or((rest, ""));
            check_name(name)?;
            at = match self.folders[&at].names.get(name) {
                Some(Entry::Folder(id)) => *id,
                Some(Entry::File(_)) if after.is_empty() => return Err(os_error(libc::EEXIST)),
                Some(Entry::File(_)) => return Err(os_error(libc::ENOTDIR)),
                None => {
                    let id = self.new_id();
                    self.folders.insert(id, Folder::default());
                    let made = &path[..path.len() - rest.len() + name.len()];
                    let step = Step { folder: at, name: name.into(), entry: Some(Entry::Folder(id)) };
                    self.change(Naming::Create(made.into()), vec![step]);
                    id
                }
            };
            rest = after;
        }
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let (from_folder, from_name) = self.place(from)?;
        let moved = *self.folders[&from_folder].names.get(from_name).ok_or_else(|| os_error(libc::ENOENT))?;
        let (to_folder, to_name) = self.place(to)?;
        let replaced = self.folders[&to_folder].names.get(to_name).copied();
        let is_within = |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
        match (moved, replaced) {
            (moved, Some(replaced)) if moved == replaced => return Ok(()),
            _ if is_within(from, to) => return Err(os_error(libc::ENOTEMPTY)),
            (Entry::File(_), Some(Entry::Folder(_))) => return Err(os_error(libc::EISDIR)),
            (Entry::Folder(_), Some(Entry::File(_))) => return Err(os_error(libc::ENOTDIR)),
            (Entry::Folder(_), _) if is_within(to, from) => return Err(os_error(libc::EINVAL)),
            (Entry::Folder(_), Some(Entry::Folder(id))) if !self.folders[&id].names.is_empty() => {
                return Err(os_error(libc::ENOTEMPTY));
            }
            _ => {}
        }
        let steps = vec![
            Step { folder: from_folder, name: from_name.into(), entry: None },
            Step { folder: to_folder, name: to_name.into(), entry: Some(moved) },
        ];
        self.change(Naming::Rename(from.into(), to.into()), steps);
        match moved {
            Entry::File(id) => self.files.get_mut(&id).expect("it has a name").path = to.to_string(),
            Entry::Folder(id) => {
                let mut inside = Vec::new();
                self.walk(id, &mut to.to_string(), &mut |path, entry| {
                    if let Entry::File(id) = entry {
                        inside.push((id, path.to_string()));
                    }
                });
                for (id, path) in inside {
                    self.files.get_mut(&id).expect("it has a name").path = path;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn remove_file(&mut self, path: &str) -> io::Result<()> {
        self.file(path)?;
        self.remove(path)
    }

    pub(crate) fn remove_dir(&mut self, path: &str) -> io::Result<()> {
        if !self.folders[&self.folder(path)?].names.is_empty() {
            return Err(os_error(libc::ENOTEMPTY));
        }
        self.remove(path)
    }

    /// Durably removes the folder `path` and its contents.
    pub(crate) fn wipe(&mut self, path: &str) -> io::Result<()> {
        self.folder(path)?;
        let (parent, _) = self.place(path)?;
        self.remove(path)?;
        self.sync_dir(parent, self.next_change);
        self.relink();
        Ok(())
    }

    fn remove(&mut self, path: &str) -> io::Result<()> {
        let (folder, name) = self.place(path)?;
        self.change(Naming::Remove(path.into()), vec![Step { folder, name: name.into(), entry: None }]);
        Ok(())
    }

    /// Returns the folder and a mark. A sync that starts now covers the changes before the mark.
    pub(crate) fn begin_sync_dir(&self, path: &str) -> io::Result<(Id, u64)> {
        Ok((self.folder(path)?, self.next_change))
    }

    /// Makes the changes of `folder` before `mark` durable, with the earlier changes that they depend on.
    pub(crate) fn sync_dir(&mut self, folder: Id, mark: u64) {
        let mut keys: BTreeSet<(Id, String)> = BTreeSet::new();
        let mut chosen: BTreeSet<u64> = BTreeSet::new();
        for change in self.changes.iter().rev().filter(|change| change.number < mark) {
            let builds_on = |step: &Step| step.folder == folder || keys.contains(&(step.folder, step.name.clone()));
            if change.steps.iter().any(builds_on) {
                chosen.insert(change.number);
                keys.extend(change.steps.iter().map(|step| (step.folder, step.name.clone())));
            }
        }
        let (durable, waiting): (Vec<NameChange>, _) =
            std::mem::take(&mut self.changes).into_iter().partition(|change| chosen.contains(&change.number));
        self.changes = waiting;
        // A power loss can bring a removed entry back until now. A rename over an entry also removes a name.
        let removes = durable.iter().flat_map(|change| &change.steps).any(|step| step.entry.is_none());
        self.make_durable(durable);
        if removes {
            self.collect();
        }
    }

    /// Makes the names in all folders durable.
    pub(crate) fn sync_names(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        self.make_durable(changes);
        self.collect();
    }

    pub(super) fn make_durable(&mut self, changes: Vec<NameChange>) {
        for step in changes.into_iter().flat_map(|change| change.steps) {
            // The folder may be gone from both views.
            if let Some(folder) = self.folders.get_mut(&step.folder) {
                put(&mut folder.durable, step.name, step.entry);
            }
        }
    }

    fn change(&mut self, what: Naming, steps: Vec<Step>) {
        for step in &steps {
            let folder = self.folders.get_mut(&step.folder).expect("it was just looked up");
            if let Some(Entry::File(id)) = put(&mut folder.names, step.name.clone(), step.entry) {
                self.set_linked(id, false);
            }
            if let Some(Entry::File(id)) = step.entry {
                self.set_linked(id, true);
            }
        }
        self.changes.push(NameChange { number: self.next_change, what, steps });
        self.next_change += 1;
    }

    fn set_linked(&mut self, id: Id, linked: bool) {
        self.recount(id, |file| file.linked = linked);
    }

    fn entry(&self, path: &str) -> io::Result<Entry> {
        let mut at = Entry::Folder(ROOT);
        if path.is_empty() {
            return Ok(at);
        }
        for name in path.split('/') {
            check_name(name)?;
            let Entry::Folder(folder) = at else { return Err(os_error(libc::ENOTDIR)) };
            at = *self.folders[&folder].names.get(name).ok_or_else(|| os_error(libc::ENOENT))?;
        }
        Ok(at)
    }

    pub(super) fn folder(&self, path: &str) -> io::Result<Id> {
        match self.entry(path)? {
            Entry::Folder(id) => Ok(id),
            Entry::File(_) => Err(os_error(libc::ENOTDIR)),
        }
    }

    /// The parent folder of `path`, which must exist, and the last component.
    fn place<'a>(&self, path: &'a str) -> io::Result<(Id, &'a str)> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        check_name(name)?;
        Ok((self.folder(folder)?, name))
    }
}

fn put(names: &mut BTreeMap<String, Entry>, name: String, entry: Option<Entry>) -> Option<Entry> {
    match entry {
        Some(entry) => names.insert(name, entry),
        None => names.remove(&name),
    }
}

fn check_name(name: &str) -> io::Result<()> {
    if matches!(name, "" | "." | "..") {
        return Err(os_error(libc::EINVAL));
    }
    Ok(())
}
