//! Every `sim` and `seedbed` command in the workflows, scripts and docs is parsed by the program's own grammar.
//!
//! Not checked: what a command does, and the values of shell variables, which count as `1`.

#[path = "../../../engine/src/bin/seedbed/args.rs"]
mod seedbed;

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap::error::ErrorKind;

/// A command, or a mention of one in running text.
#[derive(Debug)]
struct Written {
    line: usize,
    /// The program, then its arguments.
    words: Vec<String>,
    /// Running text may leave out required arguments: "`seedbed sql` prints a table".
    is_mention: bool,
}

/// What a command may follow in a shell line or a workflow.
const BEFORE: &[&str] = &["run:", "do", "then", "until", "if", "--wrap", "replay", ";", "|", "&", "$"];

/// The commands in a file: in its code spans, and in lines that are code.
fn commands(text: &str, is_markdown: bool) -> Vec<Written> {
    let mut found = Vec::new();
    let mut prose = String::new();
    let mut is_fenced = false;
    let mut lines = text.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let is_fence = is_markdown && line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        let is_code =
            if is_markdown { is_fenced || line.starts_with("    ") } else { !line.trim_start().starts_with('#') };
        if is_code && !is_fence {
            let mut line = line.to_string();
            // A backslash or an open quote continues a command.
            while line.ends_with('\\') || (line.contains("seedbed sql") && line.matches('"').count() % 2 == 1) {
                let Some((_, next)) = lines.next() else { break };
                line = format!("{} {next}", line.trim_end_matches('\\'));
                prose.push('\n');
            }
            found.extend(in_shell_line(&line).into_iter().map(|words| Written {
                line: at + 1,
                words,
                is_mention: false,
            }));
        } else if !is_fence {
            prose += line.trim_start_matches(['#', ' ']);
        }
        prose.push('\n');
    }
    let mut line = 1;
    for (at, part) in prose.split('`').enumerate() {
        if at % 2 == 1 {
            found.extend(in_shell_line(&part.replace('\n', " ")).into_iter().map(|words| Written {
                line,
                words,
                is_mention: true,
            }));
        }
        line += part.matches('\n').count();
    }
    found
}

fn in_shell_line(line: &str) -> Vec<Vec<String>> {
    let spaced = without_variables(line).replace(';', " ; ").replace(['|', '&', '>'], " | ");
    let words = shlex::split(&spaced).unwrap_or_else(|| spaced.split_whitespace().map(str::to_string).collect());
    let mut found = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let before = at.checked_sub(1).map(|before| words[before].as_str());
        let is_first = before.is_none_or(|before| BEFORE.contains(&before));
        let program = match (before, word.as_str()) {
            (Some("cargo"), "sim" | "sim-fast" | "sim-quick") => "sim",
            (Some("cargo"), "real" | "real-quick") => "seedbed",
            (_, "sim" | "seedbed") if is_first => word,
            (_, "bin/sim" | "target/debug/sim") if is_first => "sim",
            (Some("run"), "/tmp/sim") => "sim",
            (_, "bin/seedbed" | "target/real/release/seedbed") if is_first => "seedbed",
            (Some("--wrap"), quoted) => {
                found.extend(in_shell_line(quoted));
                continue;
            }
            _ => continue,
        };
        let arguments = words[at + 1..].iter().take_while(|word| !matches!(word.as_str(), ";" | "|" | ".."));
        found.push([program.to_string()].into_iter().chain(arguments.cloned()).collect());
    }
    found
}

/// The line with `1` for each `$NAME`, `${{ expression }}` and `$((sum))`.
fn without_variables(line: &str) -> String {
    let Some((before, after)) = line.split_once('$') else { return line.to_string() };
    let closing = [("{{", "}}"), ("((", "))"), ("{", "}")].into_iter().find(|(open, _)| after.starts_with(open));
    let rest = match closing {
        Some((_, close)) => after.split_once(close).map_or("", |(_, rest)| rest),
        None => after.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_'),
    };
    format!("{before}{}{}", if rest.len() == after.len() { "$" } else { "1" }, without_variables(rest))
}

/// Why the program would refuse the command.
fn refusal(written: &Written, scenarios: &Path) -> Option<String> {
    // The header of a failure screen's columns begins with the word `sim`.
    if written.words.get(1).is_some_and(|word| word == "n1") {
        return None;
    }
    let is_sim = written.words[0] == "sim";
    let grammar = if is_sim { sim::internal::grammar() } else { seedbed::Args::command().version("any") };
    let is_placeholder = |word: &str| word.starts_with(char::is_uppercase) && !word.contains(char::is_lowercase);
    let words = written.words.iter().map(|word| if is_placeholder(word) { "1" } else { word });
    match grammar.try_get_matches_from(words) {
        Ok(matches) => {
            let (_, arguments) = matches.subcommand()?;
            let mut names = arguments.try_get_many::<String>("scenarios").ok()??;
            let project = sim::internal::Project { root: scenarios.parent()?.to_path_buf() };
            let is_missing = |name: &&String| {
                *name != "1" && !name.contains(['/', '.']) && project.select(std::slice::from_ref(*name)).is_err()
            };
            names.find(is_missing).map(|name| format!("there is no scenario {name}"))
        }
        Err(err) => {
            let is_incomplete = err.to_string().contains("a value is required")
                || matches!(
                    err.kind(),
                    ErrorKind::MissingRequiredArgument | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                );
            let is_fine = matches!(err.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
                || written.is_mention && is_incomplete;
            (!is_fine).then(|| err.to_string().lines().next().unwrap_or_default().to_string())
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The docs, workflows and scripts below `folder`.
fn documents(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let has_extension = |known: &[&str]| path.extension().is_some_and(|own| known.iter().any(|one| own == *one));
        if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
            found.extend(documents(&path));
        } else if has_extension(&["md", "yml", "yaml", "sh"]) || folder == root().join(".ci") {
            found.push(path);
        }
    }
    found
}

#[test]
fn every_command_in_the_workflows_scripts_and_docs_is_accepted() {
    let mut refused = Vec::new();
    let mut with_commands = Vec::new();
    let tutorial = fs::read_to_string(root().join("sim/docs/tutorial.md")).unwrap();
    for path in documents(root()) {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let text = fs::read_to_string(&path).unwrap();
        for mut written in commands(&text, name.ends_with(".md")) {
            // The reader saves these scenarios, so they are not in this project.
            let is_quoted = |word: &&mut String| {
                [&text, &tutorial].iter().any(|page| page.contains(&format!("project file: scenarios/{word}.toml")))
            };
            written.words.iter_mut().filter(is_quoted).for_each(|word| word.push_str(".toml"));
            let refusal = refusal(&written, &root().join("scenarios"));
            refused.extend(refusal.map(|why| format!("{name}:{}: {}: {why}", written.line, written.words.join(" "))));
            with_commands.push(name.clone());
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    let pages = ["README.md", "engine/docs/operations.md", "sim/docs/tutorial.md", "sim/docs/debugging.md"];
    for name in pages.into_iter().chain([".ci/run", ".github/workflows/nightly.yml", ".github/workflows/search.yml"]) {
        assert!(with_commands.iter().any(|found| found == name), "no command was found in {name}");
    }
}

#[test]
fn a_wrong_command_is_found_wherever_it_is_written() {
    for (text, is_markdown, why) in [
        ("      - run: cargo sim fuzz --for 1y --out part", false, "'1y' for '--for"),
        ("cargo sim run --seeds \"$from..$((from + 9))\" --shard ${{ matrix.shard }}/0 || true", false, "--shard"),
        ("step \"doctor\" cargo sim doctor \\\n  --seed git", false, "'--seed'"),
        ("Use `cargo sim-fast run\nno_such_scenario`.", true, "there is no scenario no_such_scenario"),
        ("    sbatch --wrap 'sim run --shards 1/8'", true, "'--shards'"),
        ("    for n in 1 2; do seedbed serve n$n.toml & done", true, "'n1.toml'"),
        ("```\ncargo real sql --timeout 5x --config n1.toml \"SELECT 1\"\n```", true, "'5x' for '--timeout"),
        ("    target/debug/sim merge", true, "required"),
    ] {
        let found = commands(text, is_markdown);
        let refusals: Vec<String> = found.iter().filter_map(|one| refusal(one, &root().join("scenarios"))).collect();
        assert!(refusals.len() == 1 && refusals[0].contains(why), "{text}: {found:?}: {refusals:?}");
    }
}

#[test]
fn a_timeout_of_seedbed_is_a_duration_or_a_number_of_seconds() {
    for (text, seconds) in [("45", 45), ("2min", 120), ("1h 30m", 5_400)] {
        let words = ["seedbed", "sql", "--config", "n1.toml", "--timeout", text, "SELECT 1"];
        let seedbed::Command::Sql { timeout, .. } = <seedbed::Args as clap::Parser>::parse_from(words).command else {
            panic!("{words:?}");
        };
        assert_eq!(timeout.as_secs(), seconds);
    }
}
