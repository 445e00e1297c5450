//! Annotations for GitHub Actions.
//!
//! GitHub keeps ten errors of a step and cuts each at 4,096 characters. So the worst failure comes first, and the replay command
//! is at the top of each.

use super::screen::FailureScreen;
use super::totals::Totals;
use crate::outcome::line::Line;
use crate::text::printable;

/// An annotation for each signature: the worst outcome first, and within an outcome the most frequent.
pub(crate) fn of(summary: &Totals) -> Vec<String> {
    let failures = summary.worst_first();
    failures.iter().map(|(done, count)| annotation(&done.file, &done.screen(*count))).collect()
}

/// One line of GitHub's log that attaches `screen` to the scenario's `file`.
fn annotation(file: &str, screen: &FailureScreen<'_>) -> String {
    let title = format!("{} in {} with seed {}", screen.report.outcome, screen.scenario, screen.seed);
    let mut lines = screen.lines();
    // The replay command moves from the last line to the one below the heading.
    lines[1..].rotate_right(1);
    let file = &crate::text::in_repository(file);
    let line = match screen.report.failed_line().map(Line::of) {
        Some(Line::Own(line @ 1..) | Line::Wait { rule: line }) => format!(",line={line}"),
        _ => String::new(),
    };
    format!("::error file={}{line},title={}::{}", property(file), property(&title), message(&lines.join("\n")))
}

/// A warning that belongs to no file.
pub(crate) fn warning(text: &str) -> String {
    format!("::warning::{}", message(text))
}

fn message(text: &str) -> String {
    text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
}

fn property(text: &str) -> String {
    message(&printable(text)).replace(':', "%3A").replace(',', "%2C")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::outcome::report::Report;
    use crate::report::totals::Done;

    #[test]
    fn the_worst_is_first_and_each_is_one_line_with_the_replay_command_on_top() {
        let mut summary = Totals::default();
        let outcomes =
            [Outcome::Vacuous, Outcome::Liveness, Outcome::Safety, Outcome::Panic, Outcome::Safety, Outcome::Safety];
        for (seed, outcome) in (1..).zip(outcomes) {
            summary.add(Done {
                scenario: "x".into(),
                file: "a,b/x.toml".into(),
                seed,
                cell: None,
                report: Report::failed(outcome, if seed < 5 { "rare" } else { "usual: 100%" }, "two\nlines"),
                directory: None,
                replay: format!("sim replay x --seed {seed}"),
            });
        }
        let annotations = of(&summary);
        let order = [("safety", 5), ("safety", 3), ("panic", 4), ("liveness", 2), ("vacuous", 1)];
        assert_eq!(annotations.len(), order.len());
        for (line, (outcome, seed)) in annotations.iter().zip(order) {
            let start = format!(
                "::error file=a%2Cb/x.toml,title={outcome} in x with seed {seed}::FAILED x with seed {seed}: {outcome}\
                 %0A  replay      sim replay x --seed {seed}%0A"
            );
            assert!(line.starts_with(&start) && !line.contains('\n'), "{line}");
        }
        assert!(annotations[0].contains("100%25"));
    }
}
