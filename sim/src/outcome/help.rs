//! The links from messages about vacuous runs to the manual. Each section there has the causes and the edits. Pure.
//!
//! The links are written out in full, so that the test `manual` finds and follows each one.

use super::account::Kind;

/// For seeds that are vacuous by chance.
pub(crate) const SOME_SEEDS: &str = "sim/docs/vacuous.md#only-some-seeds-are-vacuous";

/// For an exploration, an upgrade, real processes, and a scenario that must fail.
pub(crate) const OTHER_RUNS: &str = "sim/docs/vacuous.md#another-kind-of-run-is-vacuous";

impl Kind {
    /// The section about a demand of this kind that was not checked.
    pub(crate) fn help(self) -> &'static str {
        match self {
            Kind::Rule => "sim/docs/vacuous.md#a-rule-missed",
            Kind::Fault | Kind::Environment => "sim/docs/vacuous.md#a-fault-had-no-effect",
            Kind::Claim => "sim/docs/vacuous.md#a-claim-did-not-happen",
            Kind::Reply | Kind::Workload | Kind::Query | Kind::Oracle => "sim/docs/vacuous.md#a-check-did-not-run",
            Kind::Source | Kind::Sink => "sim/docs/vacuous.md#a-source-or-a-sink-did-no-work",
            Kind::Ending => "sim/docs/vacuous.md#an-ending-was-skipped",
            Kind::Snapshot | Kind::Cell => "sim/docs/vacuous.md#no-seed-checked-a-cell-or-a-snapshot",
            Kind::Write | Kind::View | Kind::Fill => "sim/docs/vacuous.md#an-item-did-less-than-the-file-says",
            Kind::Branch => OTHER_RUNS,
        }
    }
}

/// The message, followed by the command that prints the link's section.
pub(crate) fn linked(message: &str, link: &str) -> String {
    format!("{message}. See {}", command(link))
}

/// `sim help vacuous a-rule-missed`, in backticks. Reports store it, so it does not depend on the program's path.
pub(crate) fn command(link: &str) -> String {
    match topic(link) {
        (page, "") => format!("`sim help {page}`"),
        (page, section) => format!("`sim help {page} {section}`"),
    }
}

/// The topic of the page that a link leads to, and its section. That is empty for a whole page.
pub(crate) fn topic(link: &str) -> (&str, &str) {
    let (path, section) = link.split_once('#').unwrap_or((link, ""));
    let mut names = path.trim_end_matches(".md").rsplit('/');
    let page = match (names.next().unwrap_or_default(), names.next()) {
        ("README", Some("world")) => "world",
        ("README", None | Some("..")) => "readme",
        (page, _) => page,
    };
    (page, section)
}
