//! The simulated disk of [`seedbed_world::disk`], with the classes of Seedbed's files.

use std::fmt;

use seedbed_world::disk as world;
pub use seedbed_world::disk::DiskOptions;
pub(crate) use seedbed_world::disk::{Effect, Effects, Failure, Fate, FileInfo, Guard, Harm, Keep, Loss, Moment, Op};

/// The disk of one node.
pub type SimDisk = world::SimDisk<Class>;

/// A fault aimed at some operations on a class of files.
pub(crate) type Rule = world::Rule<Class>;

/// One disk operation, as a hook sees it.
pub(crate) type Site<'a> = world::Site<'a, Class>;

/// The class of a file in a store. Its path determines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// The node's log: everything in a folder `log`.
    Log,
    /// Manifests, their checkpoints and `CURRENT`.
    Manifest,
    /// Sorted tables.
    Sst,
    /// Everything else: identity, lock and temporary files.
    Other,
}

impl Class {
    /// All classes.
    pub const ALL: [Class; 4] = [Class::Log, Class::Manifest, Class::Sst, Class::Other];

    /// The class of the file, or folder, at `path`. A temporary name has the class of its final name.
    pub fn of(path: &str) -> Class {
        let path = path.strip_suffix(".tmp").unwrap_or(path);
        let parts = || path.as_bytes().split(|byte| *byte == b'/');
        let is_manifest = |part: &[u8]| part.get(..8).is_some_and(|start| start.eq_ignore_ascii_case(b"manifest"));
        if parts().any(|part| part == b"log") {
            Class::Log
        } else if parts().any(|part| is_manifest(part) || part == b"CURRENT") {
            Class::Manifest
        } else if path.ends_with(".sst") || path.ends_with(".parquet") || parts().any(|part| part == b"sst") {
            Class::Sst
        } else {
            Class::Other
        }
    }

    /// The name in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Class::Log => "log",
            Class::Manifest => "manifest",
            Class::Sst => "sst",
            Class::Other => "other",
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl world::FileClass for Class {
    fn of(path: &str) -> Class {
        Class::of(path)
    }

    fn describe(self, path: &str, offset: u64, bytes: &bytes::Bytes) -> Option<String> {
        let parts = match self {
            Class::Log => {
                let segment = path.rsplit('/').next()?.strip_suffix(".seg")?.parse().ok()?;
                engine::log::describe(segment, offset, bytes)
            }
            Class::Manifest => engine::storage::manifest::describe(bytes),
            Class::Sst | Class::Other => None,
        };
        Some(parts?.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_tells_the_kind_of_file() {
        for (path, class) in [
            ("log/00000001", Class::Log),
            ("log", Class::Log),
            ("region/4294967296/manifest/00000007", Class::Manifest),
            ("region/4294967296/manifest", Class::Manifest),
            ("r1/MANIFEST-3.tmp", Class::Manifest),
            ("r1/CURRENT.tmp", Class::Manifest),
            ("r1/sst/17.parquet", Class::Sst),
            ("r1/17.sst", Class::Sst),
            ("identity", Class::Other),
            ("catalog/x", Class::Other),
        ] {
            assert_eq!(Class::of(path), class, "{path}");
        }
    }
}
