//! From a file to a [`Scenario`]: the limit on its size, its encoding, and the cells of its matrix.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use toml_parser::lexer::TokenKind;

use super::data::encoding;
use super::dry_run::DryRun;
use super::position::{Problem, Problems, Source};
use super::{Scenario, decode, matrix};
use crate::outcome::Outcome;

/// The size of a scenario file at most. The TOML parser needs up to a hundred times as much memory.
pub(crate) const SCENARIO_BYTES_MAX: usize = 4 << 20;
/// The size of a plan at most, and of all cells of a matrix together.
pub(crate) const PLAN_BYTES_MAX: usize = 16 << 20;
/// Each brace, and each dot in a key, makes the TOML parser allocate a table of over a kilobyte.
const BRACES_AND_DOTS_MAX: usize = 500_000;

/// How far the SQL of a file is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Each statement is only parsed.
    Syntax,
    /// As in [`Scenario::dry_run`].
    DryRun,
}

/// Which cells of a matrix are decoded. A large matrix takes longer to decode than a seed takes to run.
#[derive(Clone, Copy)]
pub enum Cells<'a> {
    /// Every cell.
    All,
    /// Those that these seeds run, and the first, which gives the scenario its own keys. The others have only names.
    OfSeeds(&'a [u64]),
}

impl Cells<'_> {
    fn includes(self, position: usize, count: usize) -> bool {
        match self {
            Cells::All => true,
            Cells::OfSeeds(seeds) => position == 0 || seeds.iter().any(|seed| seed % count as u64 == position as u64),
        }
    }
}

impl Scenario {
    /// The scenario at `path`, without regard to its reviewed snapshots. Messages name the file `shown`.
    pub(crate) fn of_file(path: &Path, shown: &str, check: Check, cells: Cells<'_>) -> Result<Scenario, Problems> {
        let text = read_text(path, shown, "scenario", SCENARIO_BYTES_MAX)?;
        let name = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        let directory = path.parent().unwrap_or(Path::new("."));
        of_cells(&text, shown, name, directory, cells, (check == Check::DryRun).then(|| DryRun::new(directory)))
    }

    /// The scenario of `text`. Its SQL is only parsed, and its data files are in `directory`.
    pub fn parse(text: &str, shown: &str, name: &str, directory: &Path) -> Result<Scenario, Problems> {
        of_cells(text, shown, name, directory, Cells::All, None)
    }

    /// Also refuses the statements that the engine is certain to refuse, and data that does not fit its table.
    pub fn dry_run(text: &str, shown: &str, name: &str, directory: &Path) -> Result<Scenario, Problems> {
        of_cells(text, shown, name, directory, Cells::All, Some(DryRun::new(directory)))
    }
}

/// Whether the file is readable, and has no top-level key of a scenario. It is only lexed, up to the first such key.
pub(crate) fn is_other_toml(path: &Path) -> bool {
    let Ok(text) = read_text(path, "", "scenario", SCENARIO_BYTES_MAX) else { return false };
    let keys = super::language::SCENARIO.names();
    let (mut is_first_word, mut is_header, mut is_in_table, mut depth) = (true, false, false, 0);
    for token in toml_parser::Source::new(&text).lex() {
        match token.kind() {
            TokenKind::Whitespace | TokenKind::Comment => {}
            TokenKind::Newline => (is_first_word, is_header) = (depth == 0, false),
            TokenKind::LeftSquareBracket if is_first_word => (is_header, is_in_table) = (true, true),
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => depth += 1,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket if depth > 0 => depth -= 1,
            _ => {
                let word = text[token.span().start()..token.span().end()].trim_matches(['"', '\'']);
                if std::mem::take(&mut is_first_word) && (is_header || !is_in_table) && keys.contains(&word) {
                    return false;
                }
            }
        }
    }
    true
}

/// The text of a file of at most `limit` bytes. `what` names the kind of file.
pub(crate) fn read_text(path: &Path, shown: &str, what: &str, limit: usize) -> Result<String, Problems> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(limit as u64 + 1).read_to_end(&mut bytes))
        .map_err(|err| Problems(vec![Problem::of_file(shown, format!("cannot be read: {err}"))]))?;
    within_limit(bytes.len(), shown, what, limit)?;
    let text = encoding::decode(&bytes, None).map_err(|wrong| {
        let end = wrong.before.len();
        Source::new(shown, &wrong.before, &[]).only(end..end, format!("{}; save the file as UTF-8", wrong.cause))
    })?;
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// Refuses a file of more than `limit` bytes.
pub(crate) fn within_limit(bytes: usize, shown: &str, what: &str, limit: usize) -> Result<(), Problems> {
    if bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "the file is too large: the limit for a {what} is {} MiB. Use `repeat` for many steps, and `load` for many rows",
        limit >> 20
    );
    Err(Problems(vec![Problem::of_file(shown, message)]))
}

fn of_cells(
    text: &str,
    shown: &str,
    name: &str,
    directory: &Path,
    wanted: Cells<'_>,
    mut dry_run: Option<DryRun>,
) -> Result<Scenario, Problems> {
    within_limit(text.len(), shown, "scenario", SCENARIO_BYTES_MAX)?;
    let text = &text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    check_tokens(text, shown)?;
    let cells = matrix::cells(text, shown)?;
    let mut scenarios = Vec::new();
    let mut problems: BTreeMap<(String, usize, usize, String), Vec<&str>> = BTreeMap::new();
    let skipped = Scenario { is_skipped: true, ..Scenario::blank(1) };
    for (position, cell) in cells.iter().enumerate() {
        if !wanted.includes(position, cells.len()) {
            scenarios.push((cell.name.clone(), skipped.clone()));
            continue;
        }
        match decode::scenario(text, cell, shown, name, directory, dry_run.as_mut()) {
            Ok(scenario) => scenarios.push((cell.name.clone(), scenario)),
            Err(Problems(found)) => found.into_iter().for_each(|Problem { path, line, column, message }| {
                problems.entry((path, line, column, message)).or_default().push(&cell.name);
            }),
        }
    }
    if !problems.is_empty() {
        let with_cell = |((path, line, column, message), names): ((String, usize, usize, String), Vec<&str>)| {
            let everywhere = names.len() >= cells.len();
            let message = if everywhere { message } else { format!("{message} (in the cell \"{}\")", names[0]) };
            Problem { path, line, column, message }
        };
        return Err(Problems(problems.into_iter().map(with_cell).collect()));
    }
    let whole = combined(scenarios).map_err(|message| Problems(vec![Problem::of_file(shown, message)]))?;
    let can_be_measured = whole.cells.is_empty() && whole.storms.is_empty() && whole.expect.outcome == Outcome::Pass;
    if whole.is_measured() && !can_be_measured {
        let message = "`measure` needs runs that pass and do the same work at every seed: no storm, no matrix and no other `outcome`";
        return Err(Problems(vec![Problem::of_file(shown, message.to_string())]));
    }
    Ok(whole)
}

/// Refuses a text that would exhaust the parser's memory before its tables can be counted.
fn check_tokens(text: &str, shown: &str) -> Result<(), Problems> {
    let tokens = toml_parser::Source::new(text).lex();
    let mut costly = tokens.filter(|token| matches!(token.kind(), TokenKind::Dot | TokenKind::LeftCurlyBracket));
    let Some(token) = costly.nth(BRACES_AND_DOTS_MAX) else { return Ok(()) };
    let limit = format!("the limit is {BRACES_AND_DOTS_MAX} braces and dots outside strings");
    let at = token.span().start();
    Err(Source::new(shown, text, &[]).only(at..at, format!("the scenario is too long: {limit}")))
}

/// The scenario of all cells.
fn combined(cells: Vec<(String, Scenario)>) -> Result<Scenario, String> {
    let Some((name, first)) = cells.first() else { return Err("expected a cell".to_string()) };
    let mut scenario = first.clone();
    if name.is_empty() {
        return Ok(scenario);
    }
    let alike = |(_, cell): &(String, Scenario)| {
        (&cell.title, &cell.seeds) == (&first.title, &first.seeds)
            && (&cell.expect.result, cell.expect.outcome) == (&first.expect.result, first.expect.outcome)
    };
    if let Some((other, _)) = cells.iter().find(|cell| !cell.1.is_skipped && !alike(cell)) {
        return Err(format!(
            "expected the same `title`, `seeds`, `result` and `outcome` in all cells, but \"{other}\" differs from \"{name}\""
        ));
    }
    scenario.picked = cells.iter().flat_map(|(_, cell)| cell.picked.clone()).collect();
    scenario.cells = cells;
    Ok(scenario)
}
