//! Takes the place of `real` on systems without seccomp.

use std::convert::Infallible;
use std::path::Path;

use super::Folder;
use crate::runner::Case;

pub(super) struct RealFolder(Infallible);

impl RealFolder {
    pub fn of(_: &Folder, _: &Case) -> Result<RealFolder, String> {
        Err("it needs Linux".to_string())
    }

    pub fn path(&self) -> &Path {
        match self.0 {}
    }

    pub fn enter(&self) {
        match self.0 {}
    }

    pub fn compare(&self) {
        match self.0 {}
    }
}
