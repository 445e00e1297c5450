//! The report that CI systems read: JUnit's XML. A scenario is a test case, for what such a system shows over time goes by
//! names, and seeds are others each time.

use std::fmt::Write;

use super::directory::RunFile;
use super::policy::Finding;
use super::summary::Summary;
use super::text::{counted, outcomes};
use super::totals::{Done, OfScenario, Totals};
use crate::outcome::Outcome;

/// Failure screens that one scenario shows; of further kinds of failure there is the command.
const SCREENS: usize = 5;

/// What a test case has to say.
enum Said {
    Nothing,
    Skipped(String),
    /// It passed with a warning.
    Warning(String),
    Bad {
        is_error: bool,
        kind: &'static str,
        message: String,
        text: String,
    },
}

/// The report. Its times are those of processors: seeds run side by side.
pub(crate) fn xml(full: &Summary, run: &RunFile) -> String {
    let (summary, decisive) = (full.all(), full.decisive());
    let (findings, known) = (full.findings(), full.known_findings());
    let unused = full.denied_files();
    let mut cases: Vec<(&str, &str, u64, Said)> = summary
        .scenarios
        .iter()
        .map(|(name, one)| (name.as_str(), one.file.as_str(), one.cpu_ms, said(name, &decisive, &findings, &known)))
        .collect();
    for Finding { file, .. } in &unused {
        cases.push((file.as_str(), file.as_str(), 0, said(file, &decisive, &unused, &[])));
    }
    cases.extend(summary.gaps.iter().map(|gap| {
        let message = format!("missing: {gap}");
        let said = Said::Bad { is_error: true, kind: "harness", text: message.clone(), message };
        (gap.as_str(), "", 0, said)
    }));
    let count = |what: fn(&Said) -> bool| cases.iter().filter(|(.., said)| what(said)).count();
    let counts = format!(
        "tests=\"{}\" failures=\"{}\" errors=\"{}\" time=\"{}\"",
        cases.len(),
        count(|said| matches!(said, Said::Bad { is_error: false, .. })),
        count(|said| matches!(said, Said::Bad { is_error: true, .. })),
        seconds(summary.cpu_ms),
    );
    let skipped = count(|said| matches!(said, Said::Skipped(_)));
    let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_string();
    let _ = writeln!(
        xml,
        "<testsuites name=\"sim\" {counts}>\n  <testsuite name=\"scenarios\" {counts} skipped=\"{skipped}\">"
    );
    xml += "    <properties>\n";
    let seeds = summary.seeds.to_string();
    for (name, value) in
        [("command", &run.command), ("build", &run.build), ("seeds", &seeds), ("seedbed", &full.seedbed)]
    {
        let _ = writeln!(xml, "      <property name=\"{name}\" value=\"{}\"/>", escaped(value));
    }
    xml += "    </properties>\n";
    for (scenario, file, cpu_ms, said) in cases {
        let file = if file.is_empty() { String::new() } else { format!(" file=\"{}\"", escaped(file)) };
        let (name, time) = (escaped(scenario), seconds(cpu_ms));
        let _ = write!(xml, "    <testcase name=\"{name}\" classname=\"scenarios\"{file} time=\"{time}\"");
        let mut output = full.ledger.lines_of(Some(scenario)).join("\n");
        let mut body = match said {
            Said::Nothing => String::new(),
            Said::Skipped(why) => format!("<skipped>{}</skipped>", escaped(&why)),
            Said::Warning(text) => {
                output.insert_str(0, &text);
                String::new()
            }
            Said::Bad { is_error, kind, message, text } => {
                let tag = if is_error { "error" } else { "failure" };
                format!("<{tag} type=\"{kind}\" message=\"{}\">{}</{tag}>", escaped(&message), escaped(&text))
            }
        };
        if !output.is_empty() {
            let _ = write!(body, "<system-out>{}</system-out>", escaped(&output));
        }
        xml += &if body.is_empty() { "/>\n".to_string() } else { format!(">{body}</testcase>\n") };
    }
    let of_search = [full.ledger.lines_of(None), full.ledger.shares()].concat();
    if !of_search.is_empty() {
        let _ = writeln!(xml, "    <system-out>{}</system-out>", escaped(&of_search.join("\n")));
    }
    xml + "  </testsuite>\n</testsuites>\n"
}

fn said(name: &str, summary: &Totals, findings: &[Finding], known: &[Finding]) -> Said {
    let one: &OfScenario = &summary.scenarios.get(name).cloned().unwrap_or_default();
    let findings: Vec<&Finding> = findings.iter().chain(known).filter(|finding| finding.scenario == name).collect();
    let notes: String = findings.iter().map(|finding| finding.line() + "\n").collect();
    let errors = findings.iter().filter(|finding| finding.is_error).map(|finding| finding.outcome);
    let worst = Outcome::worst(errors.chain([summary.policy.outcome(one)]));
    let is_known = known.iter().any(|finding| finding.scenario == name);
    let was_cut_off = findings.iter().any(|finding| finding.outcome == Outcome::Harness);
    let denied = findings.iter().find(|finding| finding.is_error && finding.outcome == worst);
    let message = match (one.examples.get(&worst), denied) {
        (Some(example), _) if one.failed() == 0 => example.signature.clone(),
        (Some(example), _) => {
            let of = counted(one.seeds(), "seed");
            format!("{} of {of} failed; with seed {}: {}", one.failed(), example.seed, example.signature)
        }
        (None, Some(denied)) => denied.message.clone(),
        (None, None) if one.seeds() == 0 && !is_known && !was_cut_off => {
            return Said::Skipped("no seed of it ran".to_string());
        }
        (None, None) if !one.outcomes.contains_key(&Outcome::Pass) => return Said::Skipped(notes),
        (None, None) if !notes.is_empty() => return Said::Warning(notes),
        (None, None) => return Said::Nothing,
    };
    let mut text = if one.seeds() == 0 { notes } else { format!("{}\n{notes}", outcomes(&one.outcomes)) };
    for (outcome, example) in &one.examples {
        let _ = writeln!(text, "{outcome} with seed {}: {}\n  {}", example.seed, example.signature, example.replay);
    }
    let shown = summary.failures.values().filter(|(done, _)| done.scenario == name).take(SCREENS);
    for (done, alike) in shown.collect::<Vec<&(Done, u64)>>() {
        let _ = write!(text, "\n{}\n", done.screen(*alike).lines().join("\n"));
    }
    Said::Bad { is_error: worst == Outcome::Harness, kind: worst.name(), message, text }
}

fn seconds(ms: u64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// Text as XML has it, within an element and within quotes. Control characters cannot be in XML at all.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\n' | '\t' => escaped.push(c),
            '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
            _ => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::totals::tests::done;

    #[test]
    fn a_scenario_is_a_test_case_and_what_is_in_it_cannot_break_the_report() {
        let mut summary = Totals::default();
        summary.scenarios.insert("idle".into(), OfScenario::default());
        summary.add(done(2, Outcome::Pass, ""));
        let mut failed = done(3, Outcome::Safety, "raft: a<b && \"c\"\u{1b}");
        failed.report.cpu_ms = 1500;
        summary.add(failed);
        summary.add(Done { scenario: "y".into(), ..done(4, Outcome::Harness, "harness: wall limit") });
        summary.add(Done { scenario: "z".into(), ..done(4, Outcome::Pass, "") });
        summary.gaps.push("part 2/2 of cargo sim run --seeds 1..9".into());
        let run = RunFile {
            v: 1,
            part: None,
            command: "cargo sim run --seeds 1..9".into(),
            build: "b".into(),
            commit: "c".into(),
            interrupted: false,
            summary: None,
        };
        let xml = xml(&summary.into(), &run);
        let has = |part: &str| assert!(xml.contains(part), "{part}\n{xml}");
        has("tests=\"5\" failures=\"1\" errors=\"2\" time=\"1.560\" skipped=\"1\"");
        has("<testcase name=\"idle\" classname=\"scenarios\" time=\"0.000\"><skipped>no seed of it ran<");
        has("<testcase name=\"z\" classname=\"scenarios\" file=\"scenarios/x.toml\" time=\"0.020\"/>");
        has(
            "<failure type=\"safety\" message=\"1 of 2 seeds failed; with seed 3: raft: a&lt;b &amp;&amp; &quot;c&quot;\u{fffd}\">",
        );
        has("<error type=\"harness\" message=\"1 of 1 seed failed; with seed 4: harness: wall limit\">");
        has("cargo sim replay x --seed 3");
        has("message=\"missing: part 2/2 of cargo sim run --seeds 1..9\"");
        // Each element that is opened is closed; text has no sign that opens one.
        let (mut open, mut rest) = (Vec::new(), xml.split_once("?>").unwrap().1);
        while let Some((_, after)) = rest.split_once('<') {
            let (tag, behind) = after.split_once('>').unwrap();
            match tag.strip_prefix('/') {
                Some(name) => assert_eq!(open.pop(), Some(name)),
                None if tag.ends_with('/') => {}
                None => open.push(tag.split(' ').next().unwrap()),
            }
            rest = behind;
        }
        assert!(open.is_empty(), "{open:?}");
    }
}
