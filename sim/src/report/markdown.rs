//! The page that GitHub shows of a step: what failed as a table, and the screens folded below it.
//! The page of a passing sweep is short, and has only what the scenarios demand.

use std::fmt::Write;

use super::directory::RunFile;
use super::full::FullSummary;
use super::summary::Summary;
use super::text::{counted, outcomes};
pub use crate::compat::report::page;
use crate::outcome::Outcome;

/// Screens on the page.
const SCREENS: usize = 10;
/// Errors and warnings of `--deny` and `--allow` on the page.
const FINDINGS: usize = 50;
/// No screen is added beyond this: GitHub takes a mebibyte, and refuses what is longer as a whole.
const ROOM: usize = 512 << 10;

/// Lines of each of the three lists of a passing sweep. The page then has at most 40.
const LIST_LINES: usize = 9;

/// The page of a sweep that took `wall_ms`.
pub(crate) fn summary_page(full: &FullSummary, run: &RunFile, wall_ms: u64) -> String {
    let (summary, all) = (&full.base, full.all());
    let headline = full.headline().map(|headline| headline + ". ").unwrap_or_default();
    let worst = full.worst();
    let is_evident = worst == Outcome::Pass || all.outcomes.contains_key(&worst);
    let verdict = if is_evident { String::new() } else { format!(". The sweep failed: {worst}") };
    let mut page = format!("### {headline}{}: {}{verdict}\n\n", counted(all.seeds, "seed"), told(&all));
    let (command, build) = (code(&run.command), code(&run.build));
    let _ = writeln!(page, "To repeat: {command}, build {build}, Seedbed at {}\n", plain(&full.seedbed));
    if worst == Outcome::Pass {
        return page + &passed(full, wall_ms);
    }

    let failures = summary.worst_first();
    if !failures.is_empty() {
        page += "| outcome | seeds | signature | to replay one |\n|---|---|---|---|\n";
        for (done, count) in &failures {
            let (outcome, signature) = (done.report.outcome, plain(&done.report.signature));
            let _ = writeln!(page, "| {outcome} | {count} | {signature} | {} |", code(&done.replay));
        }
        page.push('\n');
    }

    for expiry in full.stale_entries() {
        let _ = writeln!(page, "**warning:** {}\n", plain(&expiry));
    }
    let mut findings = [full.findings(), full.known_findings()].concat();
    findings.sort_by_key(|finding| !finding.is_error);
    for finding in findings.iter().take(FINDINGS) {
        let _ = writeln!(page, "**{}:** {}\n", finding.level(), plain(&finding.message));
    }
    if findings.len() > FINDINGS {
        let _ = writeln!(page, "The log has {} more errors and warnings.\n", findings.len() - FINDINGS);
    }
    if summary.unlisted > 0 {
        let _ = writeln!(page, "{} failures with other signatures are not listed.\n", summary.unlisted);
    }
    for (done, count) in failures.iter().take(SCREENS) {
        let title = format!("{} with seed {}", done.scenario, done.seed);
        let screen = folded(&title, &done.screen(*count).lines().join("\n"));
        if page.len() + screen.len() <= ROOM {
            let _ = writeln!(page, "{screen}");
        }
    }
    let mut lines = all.lines(wall_ms);
    lines.extend(all.by_scenario());
    lines.extend(full.shares());
    let checks = folded("checks", &full.ledger.lines().join("\n"));
    if page.len() + checks.len() > ROOM {
        page += "The account of checks is too long for this page. `index.html` has it.\n\n";
    } else if !full.ledger.lines().is_empty() {
        let _ = writeln!(page, "{checks}");
    }
    page + &folded("counts", &lines.join("\n")) + "\n"
}

/// The body of the page of a passing sweep.
fn passed(full: &FullSummary, wall_ms: u64) -> String {
    let mut body = String::new();
    let mut warnings = full.stale_entries();
    warnings.extend([full.findings(), full.known_findings()].concat().into_iter().map(|finding| finding.message));
    warnings.extend(full.notes());
    for warning in shortened(warnings) {
        let _ = writeln!(body, "- **warning:** {}", plain(warning.trim_start()));
    }

    let all = full.all();
    let counts = [all.brief_lines(wall_ms), all.by_scenario()].concat();
    for (title, lines) in [("checks", full.ledger.written_lines()), ("counts", counts)] {
        if !lines.is_empty() {
            let _ = write!(body, "\n{}", folded(title, &shortened(lines).join("\n")));
        }
    }
    body + "\n"
}

/// At most [`LIST_LINES`] lines. The last one counts those that are left out.
fn shortened(lines: Vec<String>) -> Vec<String> {
    let mut lines: Vec<String> = lines.iter().map(|line| line.replace(['\n', '\r'], " ")).collect();
    if lines.len() > LIST_LINES {
        let rest = lines.split_off(LIST_LINES - 1);
        lines.push(format!("  {} more are in index.html", rest.len()));
    }
    lines
}

fn told(summary: &Summary) -> String {
    let missing = if summary.gaps.is_empty() { "" } else { ", and parts are missing" };
    match summary.seeds {
        0 => format!("nothing ran{missing}"),
        _ => format!("{}{missing}", outcomes(&summary.outcomes)),
    }
}

fn folded(title: &str, text: &str) -> String {
    format!("<details><summary>{}</summary><pre>\n{}\n</pre></details>\n", plain(title), html(text))
}

/// Text in a line or a cell of a table.
fn plain(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '\n' | '\r' => escaped.push(' '),
            '|' | '\\' | '`' | '*' | '_' | '[' | ']' | '~' | '#' => {
                let _ = write!(escaped, "&#{};", u32::from(c));
            }
            _ => escaped += &html(c.encode_utf8(&mut [0; 4])),
        }
    }
    escaped
}

fn code(text: &str) -> String {
    format!("<code>{}</code>", plain(text))
}

fn html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::summary::tests::done;

    fn run() -> RunFile {
        let (command, build, commit) = ("cargo sim run a_b".to_string(), "b".to_string(), "c".to_string());
        RunFile { v: 1, command, build, commit, interrupted: false, summary: None }
    }

    #[test]
    fn failures_are_rows_that_nothing_in_them_breaks() {
        let mut summary = Summary::default();
        summary.add(done(1, Outcome::Pass, ""));
        summary.add(done(2, Outcome::Panic, "panic: a | b\n<c>"));
        summary.add(done(3, Outcome::Safety, "raft: `two`"));
        let page = page(&summary, &run(), 1000);
        assert!(page.starts_with("### 3 seeds: 1 pass, 1 safety, 1 panic\n"), "{page}");
        let rows: Vec<&str> = page.lines().filter(|line| line.starts_with('|')).collect();
        assert_eq!(rows[2], "| safety | 1 | raft: &#96;two&#96; | <code>cargo sim replay x --seed 3</code> |");
        assert_eq!(rows[3], "| panic | 1 | panic: a &#124; b &lt;c&gt; | <code>cargo sim replay x --seed 2</code> |");
        assert!(page.contains("<code>cargo sim run a&#95;b</code>"), "{page}");
        assert_eq!(page.matches("<details>").count(), 3);
    }

    #[test]
    fn a_page_is_never_longer_than_github_takes() {
        let mut summary = Summary::default();
        for seed in 0..1000 {
            let mut done = done(seed, Outcome::Safety, &format!("raft: {}", "x".repeat(500 + seed as usize)));
            let failure = done.report.failure.get_or_insert_default();
            failure.evidence = vec!["<".repeat(2_000); 100];
            summary.add(done);
        }
        assert!(page(&summary, &run(), 1000).len() < 1 << 20);
    }
}
