//! Turns a link to the manual into the `sim help` command that prints it. Pure.
//!
//! Write each link in full, so that the test `manual` finds and follows it.

/// What a vacuous run is, its common causes, and how to allow rare ones.
pub(crate) const VACUOUS: &str = "sim/docs/oracles.md#vacuous-runs";

/// The message, followed by the command that prints the link's section.
pub(crate) fn linked(message: &str, link: &str) -> String {
    format!("{message}. See {}", command(link))
}

/// `sim help oracles vacuous-runs`, in backticks. Reports store it, so it does not depend on the program's path.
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
