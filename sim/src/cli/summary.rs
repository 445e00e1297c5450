//! Prints the end of a sweep: its warnings, its failures, and last its verdict.

use std::io::{self, IsTerminal};
use std::path::Path;

use super::{Failure, Format, add_step_summary, note, say};
use crate::outcome::Outcome;
use crate::report::directory::RunFile;
use crate::report::summary::Summary;
use crate::report::totals::Done;
use crate::report::{annotations, markdown};
use crate::text::{near, seconds};

/// How much of a summary is printed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Detail<'a> {
    pub(super) is_verbose: bool,
    /// The page that has everything, if one was written.
    pub(super) page: Option<&'a Path>,
}

/// The last lines of a summary. They are printed when it is dropped, so they follow the hints and the shrinking, and no
/// early return loses them.
#[derive(Debug, Default)]
pub(super) struct Verdict(Vec<String>);

impl Drop for Verdict {
    fn drop(&mut self) {
        self.0.iter().for_each(say);
    }
}

/// The most warnings, and the most notes on skipped checks, without --verbose.
const LISTED_MAX: usize = 12;
/// The notes that are printed of a longer list.
const NOTES_OF_MANY: usize = 3;

impl Format {
    /// A seed is over.
    pub(super) fn seed(self, done: &Done) -> Result<(), Failure> {
        if self == Format::Json {
            say(done.json().map_err(Failure::harness)?);
        }
        Ok(())
    }

    /// Prints the summary. Without a time there was one seed, which has no totals and no verdict.
    pub(super) fn tell(
        self,
        full: &Summary,
        run: &RunFile,
        json: &str,
        wall_ms: Option<u64>,
        detail: Detail<'_>,
    ) -> Verdict {
        if self == Format::Json {
            if !full.denies_unused() {
                full.unused.values().for_each(|message| note(format!("warning: {message}")));
            }
            say(json);
            return Verdict::default();
        }

        let all = full.all();
        Format::tell_checks(full, detail.is_verbose);
        if wall_ms.is_some() {
            let details = if detail.is_verbose { all.details() } else { all.brief_details() };
            details.iter().for_each(say);
        }
        let shares = if detail.is_verbose { full.shares() } else { full.brief_shares() };
        shares.iter().chain(&full.overview()).for_each(say);
        self.tell_findings(full, detail.is_verbose);
        self.tell_failures(full);

        let Some(wall_ms) = wall_ms else { return Verdict::default() };
        if self == Format::Github {
            add_step_summary(&markdown::page(full, run, wall_ms));
        }
        let mut lines = Vec::from_iter((!full.totals.failures.is_empty()).then(String::new));
        lines.extend(detail.page.map(|page| format!("Details: {}", near(page))));
        lines.push(format!("{} in {}: {}", all.extent(), seconds(wall_ms), full.verdict(run.interrupted)));
        Verdict(lines)
    }

    fn tell_checks(full: &Summary, is_verbose: bool) {
        let mut checks = if is_verbose { full.ledger.lines() } else { full.notes() };
        if checks.len() > LISTED_MAX && !is_verbose {
            let more = checks.split_off(NOTES_OF_MANY).len();
            checks.push(format!("  {more} more checks were skipped, wholly or in part; --verbose lists them"));
        }
        checks.iter().for_each(say);
    }

    fn tell_findings(self, full: &Summary, is_verbose: bool) {
        for expiry in full.stale_entries() {
            say(if self == Format::Github { annotations::warning(&expiry) } else { format!("warning: {expiry}") });
        }
        let mut findings = full.findings();
        let warnings = findings.iter().filter(|finding| !finding.is_error).count();
        if warnings > LISTED_MAX && !is_verbose {
            findings.sort_by_key(|finding| !finding.is_error);
            findings.truncate(findings.len() - warnings + LISTED_MAX);
            say(format!("{} more warnings; --verbose lists them", warnings - LISTED_MAX));
        }
        for finding in findings {
            say(if self == Format::Github { finding.github() } else { finding.line() });
        }
    }

    /// The failure that gives the exit code is last, and has its whole screen.
    fn tell_failures(self, full: &Summary) {
        let summary = &full.totals;
        if summary.unlisted > 0 {
            say(format!("{} failures with other signatures are not listed", summary.unlisted));
        }
        let mut failures: Vec<&(Done, u64)> = summary.failures.values().collect();
        let worst = summary.failures.keys().map(|(outcome, _)| *outcome);
        let worst = Outcome::worst(worst);
        failures.sort_by_key(|(done, count)| (done.report.outcome == worst, *count));
        if self == Format::Github {
            annotations::of(summary).iter().for_each(say);
            full.known_findings().iter().for_each(|finding| say(finding.github()));
            failures.clear();
        }
        for (at, (done, count)) in failures.iter().enumerate() {
            let screen = done.screen(*count);
            if at + 1 < failures.len() {
                let Done { scenario, seed, report, .. } = done;
                let more = if *count > 1 { format!(" and {} more", count - 1) } else { String::new() };
                say(format!("FAILED {scenario} with seed {seed}{more}: {}", report.signature));
                say(format!("       {}", done.replay));
            } else {
                say("");
                screen.lines().iter().for_each(say);
            }
        }
    }

    pub(super) fn is_quiet(self) -> bool {
        self == Format::Json && !io::stderr().is_terminal()
    }
}
