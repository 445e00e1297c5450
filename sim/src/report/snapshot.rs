//! The three kinds of snapshot: which ones a run has, their text, and their files.
//!
//! | kind | file in `snapshots/` | holds for |
//! |---|---|---|
//! | fill | `SCENARIO.fill.snap`; with a matrix, `SCENARIO@CELL.fill.snap` | every seed (of the cell) |
//! | result | `SCENARIO.snap` | every seed |
//! | story | `SCENARIO@seed-N.snap` | one pinned seed of a scenario without storms |
//!
//! The files have insta's format. A pending file has `.new` after its name, and waits for `sim review` or
//! `cargo insta review`.
//!
//! The header of a fill or a result names its format. A file without that line is of format 1. A file of an earlier
//! format passes if it has the text that the run gives in that format.
//!
//! An update rewrites such a file, which can reorder rows, quote texts, and replace a digest by its rows. Comparisons
//! ignore line endings, byte order marks and trailing spaces.
//!
//! The folders of `snapshots/` mirror those of `scenarios/`, unless a scenario's files already exist in a folder above.
//! The files of `scenarios/regressions/` go to `snapshots/` until `snapshots/regressions/` exists. A scenario outside
//! `scenarios/` has no snapshots.

use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use super::diff::is_same;
use super::text::{RESULT_ROWS, result_text, story_text, tables};
use crate::hash::Hash128;
use crate::outcome::Outcome;
use crate::outcome::account::{self, Demand};
use crate::outcome::report::Report;
use crate::scenario::Scenario;
use crate::scenario::folders::{SCENARIOS, is_flat};
use crate::scenario::trigger::Trigger;
use crate::text::{near, printable_line, quoted};

/// The end of a pending file's name.
pub(crate) const PENDING: &str = ".snap.new";

/// The value of `info` in the header of a new fill or result snapshot.
const FORMAT: &str = "format 3";
/// Results of this format have their rows sorted, and list fewer of them.
const SORTED_FORMAT: &str = "format 2";

/// The most characters of a cell's name in a file name.
const CELL_NAME_MAX: usize = 60;

/// What a snapshot records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Where faults interrupted each fill, and where it resumed.
    Fill,
    /// The rows of the `result` queries.
    Result,
    /// The outcome of each step and fault, without times and ids.
    Story,
}

/// One snapshot, as a run produced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// What it records.
    pub kind: Kind,
    /// The reviewed file. It may not exist yet.
    pub file: PathBuf,
    /// The run's text.
    pub text: String,
    /// The arguments of the command that produces it, quoted.
    pub arguments: String,
}

/// The content of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The lines of YAML between the two lines of dashes.
    pub header: Vec<String>,
    /// The snapshot.
    pub text: String,
}

impl Kind {
    /// All kinds. The fill is first, because a wrong fill explains a wrong result.
    pub const ALL: [Kind; 3] = [Kind::Fill, Kind::Result, Kind::Story];

    /// A run's text of this kind.
    pub fn text(self, report: &Report) -> String {
        match self {
            Kind::Fill => story_text(&report.fills),
            Kind::Result => tables(report.quoted_result.as_ref().unwrap_or(&report.result), RESULT_ROWS),
            Kind::Story => story_text(&report.story),
        }
    }

    /// The value of `info` in the header of a new file. Stories have only one format, and no such line.
    pub fn format(self) -> Option<&'static str> {
        match self {
            Kind::Fill | Kind::Result => Some(FORMAT),
            Kind::Story => None,
        }
    }

    /// A result as an earlier release would have written it into the `reviewed` file.
    pub(crate) fn former_text(self, report: &Report, reviewed: &Stored) -> Option<String> {
        match self {
            Kind::Result if reviewed.has_format(FORMAT) => None,
            Kind::Result => {
                // A file without a format may have the text of format 1 or 2.
                let unquoted = result_text(&report.result);
                if !reviewed.has_format(SORTED_FORMAT) && is_same(&reviewed.text, &unquoted) {
                    return Some(unquoted);
                }
                let mut result = report.quoted_result.as_ref().unwrap_or(&report.result).clone();
                result.iter_mut().for_each(|one| one.rows.sort());
                Some(result_text(&result))
            }
            Kind::Fill | Kind::Story => None,
        }
    }

    /// Its place in the account of checks.
    pub(crate) fn demand(self, seed: u64) -> Demand {
        let demand = Demand::new(account::Kind::Snapshot, self);
        if self == Kind::Story { demand.at(format!("seed {seed}")) } else { demand }
    }

    /// The name of the file with that text in a run directory.
    pub(crate) const fn kept_as(self) -> &'static str {
        match self {
            Kind::Fill => "fill.txt",
            Kind::Result => "result.txt",
            Kind::Story => "reviewed-story.txt",
        }
    }

    /// The reviewed file in or below `snapshots`. None if the seed cannot have a snapshot of this kind.
    ///
    /// Only a run shows whether it has a fill snapshot: see [`to_compare`].
    pub fn path(self, snapshots: &Path, scenario: &Scenario, seed: u64) -> Option<PathBuf> {
        let must_pass = scenario.expect.outcome == Outcome::Pass;
        let suffix = match self {
            Kind::Fill => must_pass.then(|| format!("{}.fill", cell_suffix(scenario, seed))),
            Kind::Result => (!scenario.expect.result.is_empty()).then(String::new),
            Kind::Story => {
                let is_pinned = scenario.seeds.contains(&seed);
                (must_pass && is_pinned && scenario.storms.is_empty()).then(|| format!("@seed-{seed}"))
            }
        };
        Some(place(snapshots, scenario, &format!("{}{}.snap", scenario.name, suffix?)))
    }
}

/// The file of the scenario's [costs](super::costs). No single run has that snapshot, so it has no [`Kind`].
pub(crate) fn cost_file(snapshots: &Path, scenario: &Scenario) -> PathBuf {
    place(snapshots, scenario, &format!("{}.cost.snap", scenario.name))
}

/// The path of a scenario's snapshot file `name`. The folders of `snapshots/` mirror those of `scenarios/`.
///
/// An existing file in a folder above the mirror counts too, so a scenario is still compared after it moves down. New
/// snapshots of regressions stay at the top until the project has a folder for them.
fn place(snapshots: &Path, scenario: &Scenario, name: &str) -> PathBuf {
    let top = snapshots.with_file_name(SCENARIOS);
    let through_links = || {
        let file = fs::canonicalize(scenario.directory.join(format!("{}.toml", scenario.name))).ok()?;
        Some(file.parent()?.strip_prefix(fs::canonicalize(&top).ok()?).ok()?.to_path_buf())
    };
    let below = scenario.directory.strip_prefix(&top).ok().map(Path::to_path_buf);
    let below = below.or_else(through_links).unwrap_or_default();

    let mirror = snapshots.join(&below);
    let new = if is_flat(&below) && !mirror.is_dir() { snapshots.join(name) } else { mirror.join(name) };
    below.ancestors().map(|folder| snapshots.join(folder).join(name)).find(|file| file.exists()).unwrap_or(new)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Fill => "fill",
            Kind::Result => "result",
            Kind::Story => "story",
        })
    }
}

/// The snapshots of a run. A scenario that must fail has none.
///
/// If a fill snapshot was reviewed and the run has none, it is here with an empty text, so that it differs. A result
/// that agrees with a file of an earlier release has that file's text.
pub fn to_compare(snapshots: &Path, scenario: &Scenario, seed: u64, report: &Report) -> Vec<Snapshot> {
    let mut all = to_record(snapshots, scenario, seed, report);
    for snapshot in &mut all {
        if let Ok(Some(reviewed)) = Stored::read(&snapshot.file)
            && let Some(text) = snapshot.kind.former_text(report, &reviewed)
            && is_same(&reviewed.text, &text)
        {
            snapshot.text = text;
        }
    }
    all
}

/// As [`to_compare`], always in the current format.
pub(crate) fn to_record(snapshots: &Path, scenario: &Scenario, seed: u64, report: &Report) -> Vec<Snapshot> {
    if scenario.expect.outcome != Outcome::Pass {
        return Vec::new();
    }
    let name = quoted(&scenario.name);
    let of_kind = |kind: Kind| {
        let file = kind.path(snapshots, scenario, seed)?;
        let arguments = match kind {
            Kind::Fill if report.fills.is_empty() && !file.exists() => return None,
            Kind::Fill | Kind::Result => format!("run {name}"),
            Kind::Story => format!("replay {name} --seed {seed}"),
        };
        Some(Snapshot { kind, file, text: kind.text(report), arguments })
    };
    Kind::ALL.into_iter().filter_map(of_kind).collect()
}

/// The files that a scenario needs whichever seeds run: its result, the story of each pinned seed, and the fill snapshot
/// of each cell that asks for one.
pub(crate) fn required_files(snapshots: &Path, scenario: &Scenario) -> Vec<PathBuf> {
    if scenario.expect.outcome != Outcome::Pass {
        return Vec::new();
    }

    let fills = scenario.seeds_of_cells().filter(|seed| asks_for_fill(scenario, *seed)).map(|seed| (Kind::Fill, seed));
    let stories = scenario.seeds.iter().map(|seed| (Kind::Story, *seed));
    let all = fills.chain([(Kind::Result, 0)]).chain(stories);
    all.filter_map(|(kind, seed)| kind.path(snapshots, scenario, seed)).collect()
}

fn asks_for_fill(scenario: &Scenario, seed: u64) -> bool {
    let (cell, _) = scenario.of_seed(seed);
    cell.expect.fills.is_some() || cell.rules.iter().any(|drawn| matches!(drawn.rule.on, Trigger::Fill(_)))
}

/// The kinds of snapshot that a seed must have.
pub(crate) fn demanded(snapshots: &Path, scenario: &Scenario, seed: u64) -> Vec<Kind> {
    let is_demanded = |kind: &Kind| {
        kind.path(snapshots, scenario, seed)
            .is_some_and(|file| *kind != Kind::Fill || asks_for_fill(scenario, seed) || file.exists())
    };
    Kind::ALL.into_iter().filter(is_demanded).collect()
}

/// The pending file of a reviewed file.
pub(crate) fn pending(file: &Path) -> PathBuf {
    file.with_extension("snap.new")
}

/// Whether the pending file of this name belongs to the scenario.
pub(crate) fn is_pending_of(file_name: &str, scenario: &str) -> bool {
    file_name.strip_suffix(PENDING).is_some_and(|stem| possible_scenarios(stem).any(|name| name == scenario))
}

/// The names of the scenarios that the file `STEM.snap` may belong to, the longest first.
pub(crate) fn possible_scenarios(stem: &str) -> impl Iterator<Item = &str> {
    let without_kind = [".fill", ".cost"].into_iter().filter_map(|kind| stem.strip_suffix(kind));
    let without_cell = stem.rmatch_indices('@').map(|(at, _)| &stem[..at]);
    [stem].into_iter().chain(without_kind).chain(without_cell)
}

/// `@CELL` for a scenario with a matrix. A hash tells apart the cells whose names are long or differ only in signs.
fn cell_suffix(scenario: &Scenario, seed: u64) -> String {
    let Some(cell) = scenario.cell_name(seed) else { return String::new() };
    let own = String::from_iter(slug(cell));
    match scenario.cells.iter().any(|(other, _)| slug(other).eq(own.chars()) && other != cell) {
        true => format!("@{own}-{:08x}", Hash128::of(cell.as_bytes()) as u32),
        false => format!("@{own}"),
    }
}

/// The words of a cell's name, in lower case and joined by dashes. It is lazy, so a comparison ends at the first difference.
fn slug(name: &str) -> impl Iterator<Item = char> {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let joined = words.flat_map(|word| ['-'].into_iter().chain(word.chars())).skip(1);
    joined.map(|c| c.to_ascii_lowercase()).take(CELL_NAME_MAX)
}

impl Snapshot {
    /// The content of its file. It keeps the header of the `reviewed` one; a new file names `source`, the scenario.
    pub fn stored(&self, reviewed: Option<Stored>, source: &str) -> Stored {
        let header = reviewed.map(|reviewed| reviewed.header).filter(|header| !header.is_empty());
        let new = || new_header(source, &self.arguments);
        let mut stored = Stored { header: header.unwrap_or_else(new), text: self.text.clone() };
        if stored.is_outdated(self.kind) {
            stored.header.retain(|line| !line.starts_with("info:"));
            stored.header.extend(self.kind.format().map(|format| yaml("info", format)));
        }
        stored
    }
}

/// The header of a new file. `arguments` are those of the command that produces it.
pub(crate) fn new_header(source: &str, arguments: &str) -> Vec<String> {
    vec![yaml("source", source), yaml("description", &format!("sim {arguments}"))]
}

fn yaml(key: &str, value: &str) -> String {
    match value.chars().all(|c| c.is_ascii_alphanumeric() || " _-./".contains(c)) {
        true => format!("{key}: {value}"),
        // A JSON string is a YAML string.
        false => format!("{key}: {}", printable_line(&serde_json::Value::from(value).to_string())),
    }
}

impl Stored {
    /// Reads a file; none if it does not exist. It may have a byte order mark and CRLF line ends.
    pub fn read(file: &Path) -> Result<Option<Stored>, String> {
        match fs::read(file) {
            Ok(bytes) => Ok(Some(Stored::parse(&encoding_rs::UTF_8.decode(&bytes).0))),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(err) => Err(format!("{} cannot be read: {err}", near(file))),
        }
    }

    /// Whether it has an earlier format than new files of its kind.
    pub(crate) fn is_outdated(&self, kind: Kind) -> bool {
        kind.format().is_some_and(|format| !self.has_format(format))
    }

    /// The value of a key of the header, without its quotes.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        let (_, value) = self.header.iter().filter_map(|line| line.split_once(':')).find(|(name, _)| *name == key)?;
        Some(value.trim().trim_matches(['"', '\'']))
    }

    /// Whether the header names a scenario as its source, or a command of the simulator.
    pub(crate) fn names_the_simulator(&self) -> bool {
        let command: Vec<&str> = self.value("description").unwrap_or_default().split(' ').collect();
        let source = Path::new(self.value("source").unwrap_or_default());
        matches!(command[..], ["sim", "run" | "replay", ..] | ["cargo", "sim", "run" | "replay", ..])
            || source.extension() == Some("toml".as_ref()) && source.iter().any(|folder| folder == SCENARIOS)
    }

    fn has_format(&self, format: &str) -> bool {
        self.header.iter().any(|line| line.starts_with("info:") && line.contains(format))
    }

    fn parse(content: &str) -> Stored {
        let lines: Vec<&str> = content.lines().collect();
        let is_dashes = |line: &&str| line.trim_end() == "---";
        let end = lines.iter().skip(1).position(is_dashes).filter(|_| lines.first().is_some_and(is_dashes));
        let (header, text) = end.map_or((&lines[..0], &lines[..]), |end| (&lines[1..=end], &lines[end + 2..]));
        // insta writes this key only to pending files.
        let header = header.iter().filter(|line| !line.starts_with("assertion_line:"));
        Stored { header: header.map(|line| (*line).to_string()).collect(), text: text.join("\n") }
    }

    /// Writes the file in one step, so that no reader sees half of it.
    pub fn write(&self, file: &Path) -> Result<(), String> {
        let content = format!("---\n{}---\n{}\n", story_text(&self.header), self.text.trim_end());
        let folder = file.parent().unwrap_or(Path::new("."));
        let write = || -> io::Result<()> {
            fs::create_dir_all(folder)?;
            let mut new =
                tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o666)).tempfile_in(folder)?;
            new.write_all(content.as_bytes())?;
            new.persist(file)?;
            Ok(())
        };
        write().map_err(|err| format!("{} cannot be written: {err}", near(file)))
    }

    /// Makes this the reviewed `file`, and removes the pending one. An empty fill or cost snapshot removes both.
    pub(crate) fn accept(&self, file: &Path) -> Result<(), String> {
        match self.text.trim().is_empty()
            && [".fill.snap", ".cost.snap"].iter().any(|end| file.to_string_lossy().ends_with(end))
        {
            true => remove(file)?,
            false => self.write(file)?,
        }
        remove(&pending(file))
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove(file: &Path) -> Result<(), String> {
    match fs::remove_file(file) {
        Err(err) if file.symlink_metadata().is_ok() => Err(format!("{} cannot be removed: {err}", near(file))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::report::{Report, ResultRows};

    fn scenario(rest: &str) -> Scenario {
        let text = format!("# Goal.\ntitle = \"x\"\nseeds = [1]\n{rest}\n[expect]\nresult = [\"SELECT 1\"]\n");
        Scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"))
    }

    fn files(scenario: &Scenario, seed: u64, fills: &[&str]) -> Vec<String> {
        let fills = fills.iter().map(ToString::to_string).collect();
        let report = Report { fills, ..Report::new(Outcome::Pass) };
        to_compare(Path::new(""), scenario, seed, &report).iter().map(|one| one.file.display().to_string()).collect()
    }

    #[test]
    fn a_run_has_a_fill_snapshot_only_if_it_reports_a_fill() {
        assert_eq!(files(&scenario(""), 1, &[]), ["x.snap", "x@seed-1.snap"]);
        assert_eq!(files(&scenario(""), 2, &["v <- t/0"]), ["x.fill.snap", "x.snap"]);
    }

    #[test]
    fn a_result_lists_2000_rows_and_format_2_keeps_its_digest() {
        let report = |count: usize| {
            let rows = vec![vec!["x".to_string()]; count];
            let result = vec![ResultRows { query: "q".into(), columns: vec!["a".into()], rows }];
            Report { result, ..Report::new(Outcome::Pass) }
        };
        assert_eq!([2_000, 2_001].map(|count| Kind::Result.text(&report(count)).lines().count()), [2_003, 14]);
        let former = Kind::Result.former_text(&report(41), &Stored::parse("---\ninfo: format 2\n---"));
        assert!(former.unwrap().contains(".. 41 rows, digest "));
    }

    #[test]
    fn each_cell_has_its_own_fill_snapshot() {
        let matrix = "[matrix]\nwait = [\"1.5s\", \"2s\"]\n[[step]]\nsleep = \"$wait\"";
        let mut scenario = scenario(matrix);
        let fill = |scenario: &Scenario, seed| files(scenario, seed, &["v"]).remove(0);
        assert_eq!(
            [2, 3, 4].map(|seed| fill(&scenario, seed)),
            ["x@1-5s.fill.snap", "x@2s.fill.snap", "x@1-5s.fill.snap"]
        );
        scenario.cells[1].0 = "1/5S".to_string();
        assert_ne!(fill(&scenario, 2), fill(&scenario, 3));
        assert!(is_pending_of("x@2s.fill.snap.new", "x") && !is_pending_of("x_y.snap.new", "x"));
    }

    #[test]
    fn the_fill_snapshot_of_each_cell_is_required_before_any_seed_ran() {
        let mut scenario = scenario("[matrix]\nwait = [\"1s\", \"2s\"]\n[[step]]\nsleep = \"$wait\"");
        scenario.cells[1].1.expect.fills = Some(crate::scenario::progress::FillDetail::Exact);
        assert_eq!(
            required_files(Path::new(""), &scenario),
            ["x@2s.fill.snap", "x.snap", "x@seed-1.snap"].map(PathBuf::from)
        );
    }

    #[test]
    fn a_file_is_read_however_an_editor_saved_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("x.snap");
        let stored = Stored { header: vec!["source: x".into()], text: "größe\n---\n  1".into() };
        stored.write(&file).unwrap();
        let plain = fs::read_to_string(&file).unwrap();
        let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let of_insta = plain.replace("source: x\n", "source: x\nassertion_line: 7\n");
        for bytes in [plain.into_bytes(), windows.into_bytes(), utf16, of_insta.into_bytes()] {
            fs::write(&file, bytes).unwrap();
            assert_eq!(Stored::read(&file).unwrap().as_ref(), Some(&stored));
        }
        assert_eq!(Stored::parse("---\n---\na").text, "a");
        assert_eq!(Stored::read(&folder.path().join("missing.snap")), Ok(None));
        assert!(Stored::read(folder.path()).is_err());
    }
}
