//! `sim corpus`

use std::path::{Path, PathBuf};

use clap::Args;

use super::{Ended, Failure, note, say};
use crate::hunt::corpus::Entry;
use crate::hunt::corpus::store::{Store, distil};
use crate::outcome::Outcome;

#[derive(Debug, Args)]
pub(super) struct Corpus {
    /// Folders of `hunt --corpus`. The shipped corpus takes part too, except in the file of --distil.
    #[arg(value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// Merge them into this folder.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write their best 2 MB to this file, as a corpus to ship.
    #[arg(long, value_name = "FILE")]
    distil: Option<PathBuf>,
    /// Leave out this entry. The name of its run directory ends with its id.
    #[arg(long, value_name = "ID")]
    without: Vec<String>,
    /// List the entries, the best first: id, CPU milliseconds, scenario and seed.
    #[arg(long)]
    list: bool,
}

impl Corpus {
    pub(super) fn run(mut self) -> Ended {
        if let Some(out) = &self.out {
            prepare("--out", out)?;
            self.folders.extend((!self.folders.contains(out)).then(|| out.clone()));
        }
        let (store, mut corpus) = Store::open(&self.folders, &|_| true).map_err(Failure::usage)?;
        store.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
        for id in &self.without {
            let found = corpus.entries().iter().position(|entry| entry.recipe.id() == *id);
            corpus.discard(found.ok_or_else(|| Failure::usage(format!("--without: there is no entry {id}")))?);
        }

        let ranked = corpus.ranked();
        for Entry { recipe, cpu_ms, .. } in ranked.iter().filter(|_| self.list) {
            say(format!("{} {cpu_ms:6} {}@{}", recipe.id(), recipe.name, recipe.seed));
        }
        say(corpus.describe(&ranked));
        if let Some(out) = &self.out {
            say(format!("wrote {}", store.save(out, &corpus, &ranked).map_err(Failure::harness)?.display()));
        }
        if let Some(file) = &self.distil {
            let (_, mut corpus) = Store::open_for_renewal(&self.folders).map_err(Failure::usage)?;
            for id in &self.without {
                if let Some(at) = corpus.entries().iter().position(|entry| entry.recipe.id() == *id) {
                    corpus.discard(at);
                }
            }
            let mut ranked = corpus.ranked();
            distil(file, &corpus, &mut ranked).map_err(Failure::harness)?;
            say(format!("wrote {}: {}", file.display(), corpus.describe(&ranked)));
        }
        Ok(Outcome::Pass)
    }
}

/// Creates the folder of a corpus and checks that it can be written, before a hunt has anything to lose.
pub(super) fn prepare(option: &str, folder: &Path) -> Result<(), Failure> {
    let probe = std::fs::create_dir_all(folder).and_then(|()| tempfile::tempfile_in(folder));
    probe
        .map(drop)
        .map_err(|err| Failure::usage(format!("{option}: {} is no writable folder: {err}", folder.display())))
}
