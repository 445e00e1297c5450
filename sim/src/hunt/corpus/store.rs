//! The files of a corpus, and the corpus that is built into the program.
//!
//! A file starts with [`FORMAT`]. Each other line is a CRC-32 and a JSON value, so damage costs only the lines that it
//! hits. The first value lists the names of the features. Each further one is an entry: its recipe, its CPU
//! milliseconds, and a bitmap over those names. The best entry is first.
//!
//! `--corpus DIR` reads all `*.corpus` files below `DIR`. The hunt replaces them by one file at its end, also after
//! Ctrl-C. It renames damaged files to `*.damaged`, ignores other formats, and drops entries that can no longer run.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Corpus, Entry};
use crate::bits::Bits;
use crate::hash::Hash128;
use crate::hunt::recipe::Recipe;
use crate::sweep::project::files_below;
use crate::text::counted;

const MAGIC: &str = "seedbed corpus ";
const FORMAT: &str = "seedbed corpus 1";

const SHIPPED: &[u8] = include_bytes!("../../../corpus/shipped.zst");
const SHIPPED_BYTES_MAX: usize = 2_000_000;
const SHIPPED_ZSTD_LEVEL: i32 = 17;
/// A hunt replays the shipped entries up to this cost. The others are its reserve.
const REPLAYED_MS: u64 = 80_000;

/// The files that a corpus was read from.
#[derive(Debug, Default)]
pub(crate) struct Store {
    /// Each with whether it was intact.
    files: Vec<(PathBuf, bool)>,
    pub warnings: Vec<String>,
}

impl Store {
    /// Reads the shipped corpus and the files below `folders`. It skips the runs of written scenarios that do not exist.
    pub(crate) fn open(folders: &[PathBuf], exists: &dyn Fn(&str) -> bool) -> Result<(Store, Corpus), String> {
        Store::open_with(folders, exists, true)
    }

    /// As [`Store::open`], but the files replace the shipped corpus. A hunt has saved the shipped entries that are worth
    /// keeping. The others would return with the coverage of an earlier build, whose removed lines look rare.
    pub(crate) fn open_for_renewal(folders: &[PathBuf]) -> Result<(Store, Corpus), String> {
        Store::open_with(folders, &|_| true, false)
    }

    fn open_with(
        folders: &[PathBuf],
        exists: &dyn Fn(&str) -> bool,
        adds_shipped: bool,
    ) -> Result<(Store, Corpus), String> {
        let mut store = Store::default();
        let mut corpus = Corpus::default();
        let can_run = |entry: &Entry| entry.recipe.text.is_some() || exists(&entry.recipe.name);

        // Each entry with its rank in its file.
        let mut entries: Vec<(usize, Entry)> = Vec::new();
        for folder in folders {
            for path in BTreeSet::from_iter(files_below(folder, "corpus")?) {
                let (usable, outdated): (Vec<_>, Vec<_>) =
                    store.read(&path, &mut corpus).into_iter().partition(can_run);
                for name in BTreeSet::from_iter(outdated.iter().map(|entry| &entry.recipe.name)) {
                    store.warn(&path, &format!("skipped the outdated entries of {name}: there is no such scenario"));
                }
                entries.extend(usable.into_iter().enumerate());
            }
        }
        let mut ids = BTreeSet::new();
        entries.retain(|(_, entry)| ids.insert(entry.recipe.id()));

        let shipped = zstd::decode_all(SHIPPED).map_err(|err| format!("the shipped corpus is damaged: {err}"))?;
        let mut total_ms = 0;
        for (rank, entry) in decode(&shipped, &mut corpus).0.into_iter().filter(can_run).enumerate() {
            total_ms += entry.cpu_ms;
            if ids.is_empty() || adds_shipped && !ids.contains(&entry.recipe.id()) {
                entries.push((rank, Entry { is_reserve: total_ms > REPLAYED_MS, ..entry }));
            }
        }

        entries.sort_by_key(|(rank, _)| *rank);
        entries.into_iter().for_each(|(_, entry)| corpus.add(entry));
        Ok((store, corpus))
    }

    /// Writes `entries` as one file in `folder`. It replaces the files that were read from there.
    ///
    /// The file is named after its content, so the folders of several hunts can be copied over each other.
    pub(crate) fn save(&self, folder: &Path, corpus: &Corpus, entries: &[&Entry]) -> Result<PathBuf, String> {
        let text = encode(corpus, entries);
        let saved = folder.join(format!("{:016x}.corpus", Hash128::of(text.as_bytes()) as u64));
        write(&saved, text.as_bytes())?;
        for (path, is_intact) in self.files.iter().filter(|(path, _)| path.starts_with(folder) && *path != saved) {
            let retired =
                if *is_intact { fs::remove_file(path) } else { fs::rename(path, path.with_extension("damaged")) };
            // Another hunt in the same folder may have been faster.
            if let Some(err) = retired.err().filter(|err| err.kind() != io::ErrorKind::NotFound) {
                return Err(format!("{} cannot be removed: {err}", path.display()));
            }
        }
        Ok(saved)
    }

    fn read(&mut self, path: &Path, corpus: &mut Corpus) -> Vec<Entry> {
        match fs::read(path) {
            Err(err) => self.warn(path, &format!("skipped, because it cannot be read: {err}")),
            Ok(bytes) if has_other_version(&bytes) => {
                self.warn(path, "skipped, because it has another version of the format");
            }
            Ok(bytes) => {
                let (entries, damaged) = decode(&bytes, corpus);
                if let Some(first) = damaged.first() {
                    let lines = counted(damaged.len() as u64, "damaged line");
                    self.warn(path, &format!("skipped {lines}, starting at line {first}"));
                }
                self.files.push((path.to_path_buf(), damaged.is_empty()));
                return entries;
            }
        }
        Vec::new()
    }

    fn warn(&mut self, path: &Path, what: &str) {
        self.warnings.push(format!("{}: {what}", path.display()));
    }
}

/// Writes the best of the `ranked` entries as a corpus to ship, and leaves only those in the list.
pub(crate) fn distil(path: &Path, corpus: &Corpus, ranked: &mut Vec<&Entry>) -> Result<(), String> {
    let mut best = ranked.len();
    loop {
        let bytes =
            zstd::encode_all(encode(corpus, ranked).as_bytes(), SHIPPED_ZSTD_LEVEL).map_err(|err| err.to_string())?;
        if bytes.len() <= SHIPPED_BYTES_MAX {
            return write(path, &bytes);
        }
        if best == 0 {
            return Err(format!("the coverage of the written scenarios alone exceeds {SHIPPED_BYTES_MAX} bytes"));
        }

        best = best * SHIPPED_BYTES_MAX / bytes.len() * 9 / 10;
        let mut written = BTreeSet::new();
        let mut rank = 0;
        ranked.retain(|entry| {
            rank += 1;
            (entry.recipe.is_as_written() && written.insert(entry.recipe.name.clone())) || rank <= best
        });
    }
}

/// Writes a whole file or none.
fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    let draft = path.with_extension(format!("{}.tmp", std::process::id()));
    let written = fs::File::create(&draft).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.and_then(|()| fs::rename(&draft, path)).map_err(|err| {
        let _ = fs::remove_file(&draft);
        format!("{} cannot be written: {err}", path.display())
    })
}

fn encode(corpus: &Corpus, entries: &[&Entry]) -> String {
    let all = &corpus.features.names;
    let mut used: Vec<usize> = (0..all.len()).collect();
    used.retain(|feature| entries.iter().any(|entry| entry.reached.contains(*feature)));
    used.sort_by_key(|feature| &all[*feature]);
    let mut numbers = vec![0; all.len()];
    used.iter().enumerate().for_each(|(number, feature)| numbers[*feature] = number);

    let mut text = format!("{FORMAT}\n");
    let mut push = |json: serde_json::Result<String>| {
        let json = json.expect("a recipe has only strings as keys");
        text += &format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes()));
    };
    push(serde_json::to_string(&Vec::from_iter(used.iter().map(|feature| &*all[*feature]))));
    for entry in entries {
        push(serde_json::to_string(&(
            &*entry.recipe,
            entry.cpu_ms,
            entry.reached.renumbered(&numbers, used.len()).encode(),
        )));
    }
    text
}

/// The entries of a file, and the numbers of its damaged lines. Without the line of names, entries have no coverage.
fn decode(bytes: &[u8], corpus: &mut Corpus) -> (Vec<Entry>, Vec<usize>) {
    let text = std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Into::into);
    let mut numbers: Vec<usize> = Vec::new();
    let mut entries = Vec::new();
    let mut damaged = Vec::from_iter(text.is_empty().then_some(1));
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_end);
    for (number, line) in (1..).zip(lines).filter(|(_, line)| ![FORMAT, ""].contains(line)) {
        let json = verified(line).unwrap_or_default();
        if let Ok(names) = serde_json::from_str::<Vec<String>>(json) {
            numbers = names.iter().map(|name| corpus.features.number(name)).collect();
        } else if let Ok((recipe, cpu_ms, bitmap)) = serde_json::from_str::<(Recipe, u32, &str)>(json)
            && let Some(reached) = Bits::decode(bitmap)
        {
            let reached = reached.renumbered(&numbers, corpus.features.names.len());
            entries.push(Entry { recipe: Arc::new(recipe), cpu_ms: cpu_ms.into(), reached, is_reserve: false });
        } else {
            damaged.push(number);
        }
    }
    (entries, damaged)
}

fn has_other_version(bytes: &[u8]) -> bool {
    let first = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    first.starts_with(MAGIC.as_bytes()) && first != FORMAT.as_bytes()
}

fn verified(line: &str) -> Option<&str> {
    let (checksum, json) = line.split_once(' ')?;
    (u32::from_str_radix(checksum, 16) == Ok(crc32fast::hash(json.as_bytes()))).then_some(json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hunt::corpus::tests::corpus;

    #[test]
    fn damage_costs_only_its_line_and_features_are_matched_by_name() {
        let stored = corpus(&[(100, &["b"]), (200, &["c", "a"])]);
        let text = encode(&stored, &Vec::from_iter(stored.entries()));
        let mut other = corpus(&[(1, &["c", "z"])]);
        let (entries, damaged) = decode(text.replace(":100", ":101").as_bytes(), &mut other);
        assert_eq!((entries.len(), damaged), (1, vec![3]));
        let mut names = Vec::new();
        entries[0].reached.each(|feature| names.push(other.features.names[feature].to_string()));
        assert_eq!(names, ["c", "a"]);

        let (entries, damaged) = decode(text.replace("\"b\"", "").as_bytes(), &mut other);
        assert_eq!((entries.len(), damaged), (2, vec![2]));
    }

    #[test]
    fn a_checkout_with_other_line_endings_is_neither_damage_nor_another_version() {
        let stored = corpus(&[(100, &["a"])]);
        let text = encode(&stored, &Vec::from_iter(stored.entries())).replace('\n', "\r\n");
        let (entries, damaged) = decode(text.as_bytes(), &mut Corpus::default());
        assert_eq!((entries.len(), damaged, has_other_version(text.as_bytes())), (1, vec![], false));
    }

    #[test]
    fn a_renewal_does_not_bring_back_the_shipped_entries_that_a_hunt_has_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let grown = corpus(&[(100, &["a"])]);
        Store::default().save(folder.path(), &grown, &grown.ranked()).unwrap();
        let (_, renewed) = Store::open_for_renewal(&[folder.path().into()]).unwrap();
        assert_eq!(renewed.entries().len(), 1);
    }

    /// The modules that no run of a hunt can reach, with their submodules.
    const NOT_SIMULATED: &[&[&str]] = &[
        // Only real processes use these.
        &["bin", "kafka/config", "kafka/sasl", "metrics/zeros", "pg/copy", "region/intake", "tls"],
        // Only tests, or the commands that show a run.
        &["disk/memory", "format/golden", "frontend/scripts", "meta/state/check", "server/scripts", "testscripts"],
        &["raft/describe", "server/inspect", "server/lease/model"],
        // Traits, and the entries and views of old formats.
        &["clock", "meta/mod", "net", "meta/state/legacy", "sql/postgres/earlier_instants"],
    ];

    #[test]
    fn the_shipped_corpus_reaches_each_module_of_the_engine() {
        let mut corpus = Corpus::default();
        decode(&zstd::decode_all(SHIPPED).unwrap(), &mut corpus);
        let files =
            BTreeSet::from_iter(corpus.features.names.iter().filter_map(|name| Some(name.split_once(".rs ")?.0)));

        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/src");
        let mut missing = BTreeSet::new();
        for file in files_below(&root, "rs").unwrap() {
            let has_code = fs::read_to_string(&file).unwrap().split("mod tests {").next().unwrap().contains("fn ");
            let module = file.strip_prefix(&root).unwrap().with_extension("");
            let is_test = module.iter().any(|part| part == "tests" || part == "testing");
            let is_simulated = !is_test && !NOT_SIMULATED.concat().iter().any(|other| module.starts_with(other));
            if has_code && is_simulated && !files.contains(module.to_str().unwrap()) {
                missing.insert(module);
            }
        }
        assert!(missing.is_empty(), "no entry reaches {missing:?}; see engine/docs/contributing.md#renew-the-corpus");
    }

    #[test]
    fn the_shipped_corpus_is_small_and_its_scenarios_still_parse() {
        let (entries, damaged) = decode(&zstd::decode_all(SHIPPED).unwrap(), &mut Corpus::default());
        assert!(SHIPPED.len() <= SHIPPED_BYTES_MAX && damaged.is_empty() && !entries.is_empty());
        for entry in entries.iter().filter(|entry| entry.recipe.text.is_some()).step_by(10) {
            entry.recipe.scenario(&crate::hunt::library::Library::default()).unwrap();
        }
    }
}
