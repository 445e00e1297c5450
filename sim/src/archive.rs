//! Stores that a run starts from: a `.tar.gz` with one data folder for each node.
//!
//! An archive keeps empty folders, which a store has and git does not keep.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path};

use bytes::Bytes;
use engine::disk::{Disk, Open, parent};
use engine::types::NodeId;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use tar::EntryType;

/// The unpacked size of an archive at most. Simulated disks are held in memory.
const MOST_BYTES: u64 = 256 << 20;

/// Files and folders, by their paths. A folder has no content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archive(BTreeMap<String, Option<Bytes>>);

impl Archive {
    /// Unpacks the `.tar.gz` at `path` into memory.
    pub fn read(path: &Path) -> Result<Archive, String> {
        let unpacked = std::fs::File::open(path).and_then(Archive::unpack);
        unpacked.map_err(|err| format!("{} cannot be read as a .tar.gz: {err}", path.display()))
    }

    /// Writes the content of `folder` to a new `.tar.gz` at `path`.
    pub(crate) fn pack(folder: &Path, path: &Path) -> io::Result<()> {
        let mut packed = tar::Builder::new(GzEncoder::new(std::fs::File::create(path)?, Compression::fast()));
        packed.sparse(false);
        packed.append_dir_all(".", folder)?;
        packed.into_inner()?.finish().map(drop)
    }

    fn unpack(packed: impl Read) -> io::Result<Archive> {
        let (mut all, mut bytes) = (BTreeMap::new(), 0u64);
        for entry in tar::Archive::new(GzDecoder::new(packed)).entries()? {
            let mut entry = entry?;
            let path = normalized(&entry.path()?)?;
            bytes = bytes.saturating_add(entry.size()).saturating_add(512);
            if bytes > MOST_BYTES {
                return Err(io::Error::other(format!("it unpacks to more than {} MiB", MOST_BYTES >> 20)));
            }
            let content = match entry.header().entry_type() {
                EntryType::Directory => None,
                EntryType::XGlobalHeader => continue,
                EntryType::Regular => {
                    let mut content = Vec::new();
                    entry.read_to_end(&mut content)?;
                    Some(content.into())
                }
                _ => return Err(io::Error::other(format!("{path} is neither a file nor a folder"))),
            };
            // An archive need not list the folders that hold its files.
            let mut folder = parent(&path);
            while !folder.is_empty() {
                all.entry(folder.to_string()).or_insert(None);
                folder = parent(folder);
            }
            all.insert(path, content);
        }
        Ok(Archive(all))
    }

    /// The content of the file at `path`.
    pub fn file(&self, path: &str) -> Option<&Bytes> {
        self.0.get(path)?.as_ref()
    }

    /// The stores of the nodes 1 to `nodes` in `folder`. Node 2 has `n2`, as `sim replay --disks` writes it, or `data2`.
    pub(crate) fn stores(&self, folder: &str, nodes: u32) -> Result<BTreeMap<NodeId, Archive>, String> {
        let store = |node: u32| {
            let paths = ["n", "data"].map(|name| normalized(&Path::new(folder).join(format!("{name}{node}"))));
            let path = paths.into_iter().flatten().find(|path| self.file(&format!("{path}/identity")).is_some())?;
            let below = |(name, content): (&String, &Option<Bytes>)| {
                Some((name.strip_prefix(&path)?.strip_prefix('/')?.to_string(), content.clone()))
            };
            Some((NodeId(node.into()), Archive(self.0.iter().filter_map(below).collect())))
        };
        let stores: BTreeMap<NodeId, Archive> = (1..).map_while(store).collect();
        match stores.len() {
            0 => Err(format!("the archive has no store n1 or data1 in the folder {folder:?}")),
            found if found != nodes as usize => {
                Err(format!("expected `nodes = {found}`: {folder:?} has so many stores"))
            }
            _ => Ok(stores),
        }
    }

    /// Writes all files and folders to `disk`, durably.
    pub(crate) async fn copy_to(&self, disk: &dyn Disk) -> io::Result<()> {
        // A folder sorts before its content.
        for (path, content) in &self.0 {
            match content {
                None => disk.create_dir(path).await?,
                Some(content) => disk.open(path, Open::Create).await?.write_synced(0, content.clone()).await?,
            }
            disk.sync_dir(parent(path)).await?;
        }
        Ok(())
    }
}

/// `path` with `/` between its names, and without `.`.
fn normalized(path: &Path) -> io::Result<String> {
    let name = |part| match part {
        Component::Normal(name) => name.to_str(),
        _ => None,
    };
    let names: Option<Vec<&str>> = path.components().filter(|part| *part != Component::CurDir).map(name).collect();
    let refused = || io::Error::other(format!("{} is no relative path in UTF-8", path.display()));
    Ok(names.ok_or_else(refused)?.join("/"))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn packed(entries: &[(&str, EntryType, u64)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, kind, size) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_size(*size);
            builder.append_data(&mut header, path, io::empty()).unwrap();
        }
        builder.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn a_store_is_found_under_either_name_and_keeps_its_empty_folders() {
        let file = |path| (path, EntryType::Regular, 0);
        let entries = [file("./a/n1/identity"), ("a/n1/r/sst/", EntryType::Directory, 0), file("a/data2/identity")];
        let archive = Archive::unpack(&packed(&entries)[..]).unwrap();
        let stores = archive.stores("./a/", 2).unwrap();
        assert_eq!(Vec::from_iter(stores[&NodeId(1)].0.keys()), ["identity", "r", "r/sst"]);
        assert_eq!(archive.stores("a", 3).unwrap_err(), "expected `nodes = 2`: \"a\" has so many stores");
        assert!(archive.stores("b", 2).unwrap_err().contains("no store n1 or data1"));
    }

    #[test]
    fn a_bad_archive_is_refused() {
        let told = |bytes: &[u8]| Archive::unpack(bytes).unwrap_err().to_string();
        assert!(told(b"this is no archive").contains("gzip"));
        assert_eq!(told(&packed(&[("link", EntryType::Symlink, 0)])), "link is neither a file nor a folder");
        assert_eq!(told(&packed(&[("large", EntryType::Regular, 1 << 40)])), "it unpacks to more than 256 MiB");
    }
}
