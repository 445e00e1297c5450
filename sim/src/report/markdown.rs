//! The page that GitHub shows of a step: what failed as a table, and the screens folded below it.
//! The page is short. `index.html` has every check and count.

use std::fmt::Write;

use super::directory::RunFile;
use super::summary::Summary;
use crate::outcome::Outcome;
use crate::text::seconds;

/// Screens on the page.
const SCREENS: usize = 3;
/// No screen is added beyond this: GitHub takes a mebibyte, and refuses what is longer as a whole.
const ROOM: usize = 512 << 10;

/// Lines of each of the four lists of a page. That of a passing sweep then has at most 55.
const LIST_LINES: usize = 9;

/// The page of a sweep that took `wall_ms`.
pub(crate) fn page(full: &Summary, run: &RunFile, wall_ms: u64) -> String {
    let (summary, all) = (&full.totals, full.all());
    let headline = full.headline().map(|headline| headline + ". ").unwrap_or_default();
    let mut page = format!("### {headline}{}: {}\n\n", all.extent(), full.verdict(run.interrupted));
    let (command, build) = (code(&run.command), code(&run.build));
    let _ = writeln!(page, "To repeat: {command}, build {build}, Seedbed at {}\n", plain(&full.seedbed));

    let failures = summary.worst_first();
    if !failures.is_empty() {
        page += "| outcome | seeds | signature | to replay one |\n|---|---|---|---|\n";
        for (done, count) in &failures {
            let (outcome, signature) = (done.report.outcome, plain(&done.report.signature));
            let _ = writeln!(page, "| {outcome} | {count} | {signature} | {} |", code(&done.replay));
        }
        page.push('\n');
    }

    for line in shortened(errors_and_warnings(full)) {
        let _ = writeln!(page, "- {}", line.trim_start());
    }
    for (done, count) in failures.iter().take(SCREENS) {
        let title = format!("{} with seed {}", done.scenario, done.seed);
        let screen = folded(&title, &done.screen(*count).lines().join("\n"));
        if page.len() + screen.len() <= ROOM {
            let _ = write!(page, "\n{screen}");
        }
    }

    let checks = if full.worst() == Outcome::Pass { full.ledger.written_lines() } else { Vec::new() };
    let time = vec![format!("{} in {}", all.extent(), seconds(wall_ms))];
    let counts = [time, full.brief_shares(), all.brief_details(), all.by_scenario_briefly()].concat();
    for (title, lines) in [("resumes", full.resumes.lines()), ("checks", checks), ("counts", counts)] {
        if !lines.is_empty() {
            let _ = write!(page, "\n{}", folded(title, &shortened(lines).join("\n")));
        }
    }
    page + "\n"
}

/// The errors come first.
fn errors_and_warnings(full: &Summary) -> Vec<String> {
    let mut errors = Vec::from_iter(full.totals.gaps.iter().map(|gap| format!("missing: {gap}")));
    if full.totals.unlisted > 0 {
        errors.push(format!("{} failures with other signatures are not listed", full.totals.unlisted));
    }
    let mut warnings = full.stale_entries();
    for finding in [full.findings(), full.known_findings()].concat() {
        let list = if finding.is_error { &mut errors } else { &mut warnings };
        list.push(finding.message);
    }
    warnings.extend(full.notes());

    let errors = errors.iter().map(|error| format!("**error:** {}", plain(error)));
    errors.chain(warnings.iter().map(|warning| format!("**warning:** {}", plain(warning.trim_start())))).collect()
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
    use crate::report::totals::Totals;
    use crate::report::totals::tests::done;

    fn run() -> RunFile {
        let (command, build, commit) = ("cargo sim run a_b".to_string(), "b".to_string(), "c".to_string());
        RunFile::new(command, build, commit)
    }

    #[test]
    fn failures_are_rows_that_nothing_in_them_breaks() {
        let mut summary = Totals::default();
        summary.add(done(1, Outcome::Pass, ""));
        summary.add(done(2, Outcome::Panic, "panic: a | b\n<c>"));
        summary.add(done(3, Outcome::Safety, "raft: `two`"));
        let page = page(&summary.into(), &run(), 1000);
        assert!(page.starts_with("### 3 seeds: 1 passed, 2 failed (1 safety, 1 panic)\n"), "{page}");
        let rows: Vec<&str> = page.lines().filter(|line| line.starts_with('|')).collect();
        assert_eq!(rows[2], "| safety | 1 | raft: &#96;two&#96; | <code>cargo sim replay x --seed 3</code> |");
        assert_eq!(rows[3], "| panic | 1 | panic: a &#124; b &lt;c&gt; | <code>cargo sim replay x --seed 2</code> |");
        assert!(page.contains("<code>cargo sim run a&#95;b</code>"), "{page}");
        assert_eq!(page.matches("<details>").count(), 3);
    }

    #[test]
    fn a_page_is_never_longer_than_github_takes() {
        let mut summary = Totals::default();
        for seed in 0..1000 {
            let mut done = done(seed, Outcome::Safety, &format!("raft: {}", "x".repeat(500 + seed as usize)));
            let failure = done.report.failure.get_or_insert_default();
            failure.evidence = vec!["<".repeat(2_000); 100];
            summary.add(done);
        }
        assert!(page(&summary.into(), &run(), 1000).len() < 1 << 20);
    }
}
