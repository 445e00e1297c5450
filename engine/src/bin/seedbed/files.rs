//! The files that commands write outside a store: configurations, keys and backups. Only their owner can read them.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "these files are not in a store")]

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use engine::error::{Error, Result};

/// Creates the folder and its missing parents, durably. A new folder is closed to other users.
pub fn make_private_folder(path: &Path) -> Result<()> {
    // The name of a folder that exists may not be durable yet.
    let is_new = !path.is_dir();
    engine::disk::create_folder_durably(path).map_err(at(path))?;
    if is_new {
        fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(at(path))?;
    }
    Ok(())
}

/// The names in a folder, sorted. The `lost+found` of a new file system and the `.DS_Store` of macOS do not count.
pub fn names(folder: &Path) -> Result<Vec<String>> {
    let entries: io::Result<Vec<_>> = fs::read_dir(folder).map_err(at(folder))?.collect();
    let mut names: Vec<String> =
        entries.map_err(at(folder))?.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| name != "lost+found" && name != ".DS_Store");
    names.sort();
    Ok(names)
}

pub fn open(path: &Path) -> Result<File> {
    File::open(path).map_err(at(path))
}

/// Creates the file, or replaces it.
pub fn create(path: &Path) -> Result<File> {
    remove(path)?;
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(at(path))
}

/// Writes a whole file durably. A crash leaves the old content or the new.
pub fn write(path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_added_extension("tmp");
    let mut file = create(&temporary)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(at(&temporary))?;
    fs::rename(&temporary, path).map_err(at(path))?;
    sync_parent(path)
}

/// A missing file is not an error.
pub fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(at(path)(err)),
        _ => Ok(()),
    }
}

/// Makes the creation or removal of `path` durable.
pub fn sync_parent(path: &Path) -> Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    open(parent)?.sync_all().map_err(at(parent))
}

/// Names `path` in an error of the operating system.
pub fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |err| Error::io(&err, path.display())
}
